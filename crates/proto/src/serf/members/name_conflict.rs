//! Decides who owns a name that two addresses claim. When another node claims the name of this node, this node queries the members
//! for their address under the name. It shuts down if more than half of all live members have another
//! address.
//!
//! The query goes to each member directly. They list the name at another address, so to them this node is a stranger,
//! and they don't answer a stranger's query that others have passed on.
//!
//! A majority of the responses is not enough, because a single response could come from an invented member.
//! Each member has one vote, which counts only if it comes from the member's own address.
//!
//! The members also name another address if this node has just moved from there. So this node shuts down only
//! if a node with its name answers a ping at that address.

use alloc::vec::Vec;
use core::mem;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::joins::Joins;
use crate::serf::member::{Member, Versions};
use crate::serf::members::disputes::Disputes;
use crate::serf::members::table::Table;
use crate::serf::message::{decode, encode};
use crate::serf::query::{INTERNAL_PREFIX, Query};
use crate::swim::{Address, Identity, LoggedName, Name, Peer, Severity, Topic};
use crate::wire::serf::{self, ConflictResponse};
use crate::wire::{List, MessageKind, tags};

/// The internal query for the address of a name, without [`INTERNAL_PREFIX`].
pub(crate) const QUERY_NAME: &str = "conflict";

/// Most pings to the winner of a vote. More than one, because datagrams get lost.
const WINNER_PINGS: u32 = 5;

#[derive(Debug, Default)]
struct Votes {
    /// Members that list a node of this name.
    all: usize,
    /// Members that list this node under the name.
    ours: usize,
    /// The address in the last vote for another node.
    other: Option<Address>,
}

/// A vote that this node has lost.
#[derive(Debug)]
struct Defeat {
    all: usize,
    ours: usize,
    winner: Address,
    pings: u32,
    awaits_ack: bool,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The conflict query starts after the current input, which may be a full state with further members.
    Due,
    /// The conflict query is running.
    Voting(Votes),
    /// This node pings the winner of the vote.
    Defeated(Defeat),
    /// The winner has answered, so this node must shut down.
    NameLost,
}

/// The disputes about all names, and the progress of resolving a conflict about this node's own name.
#[derive(Debug, Default)]
pub(crate) struct NameConflict {
    pub(crate) disputes: Disputes,
    stage: Stage,
}

impl NameConflict {
    /// Whether another node has won the name of this node.
    pub(crate) fn is_name_lost(&self) -> bool {
        matches!(self.stage, Stage::NameLost)
    }

    /// Logs that a node at the address `other` claims the name of a member. The gossip layer keeps the known
    /// one. If the name is that of this node, a vote becomes due, unless a resolution is running.
    pub(crate) fn report(&mut self, cx: &mut Context, table: &Table, existing: &Identity, other: &Address) {
        cx.stats.conflicts += 1;
        // The policy is called for other members too.
        let resolves = is_resolution_enabled(cx, table, existing, other);

        if !cx.is_me(existing.name.as_bytes()) {
            let name = LoggedName(existing.name.as_bytes());
            let addr = &existing.addr;
            let text = format_args!("Name conflict for '{name}' both {addr} and {other} are claiming");
            cx.notice(Severity::Warn, Topic::Conflict, text);
            return;
        }

        let text = format_args!(
            "Node name conflicts with another node at {other}. Names must be unique! \
             (Resolution enabled: {resolves})"
        );
        cx.notice(Severity::Error, Topic::Conflict, text);
        if resolves && matches!(self.stage, Stage::Idle) && cx.is_alive() {
            self.stage = Stage::Due;
        }
    }

    /// Returns the conflict query if a vote is due.
    pub(crate) fn take_due_query(&mut self, me: &Name) -> Option<Query> {
        let Stage::Due = self.stage else { return None };
        self.stage = Stage::Idle;

        let query = Query::new([INTERNAL_PREFIX, QUERY_NAME].concat());
        Some(query.with_payload(me.as_bytes()).until_timeout())
    }

    /// Opens the vote if the conflict query has `started`.
    pub(crate) fn begin_vote(&mut self, cx: &mut Context, started: Result<(), Failure>) {
        match started {
            Ok(()) => self.stage = Stage::Voting(Votes::default()),
            Err(err) => {
                let text = format_args!("failed to start name conflict resolution: {err}");
                cx.notice(Severity::Error, Topic::Conflict, text);
            }
        }
    }

    /// Counts a member's response about the name of this node.
    pub(crate) fn add_vote(&mut self, cx: &mut Context, table: &Table, from: &Name, payload: &[u8]) {
        // The other claimant of the name has no vote, nor have members that are gone.
        if cx.is_me(from.as_bytes()) || !table.is_present(from.as_bytes()) {
            return;
        }

        let member = match decode::<ConflictResponse<'_>>(MessageKind::ConflictResponse, payload) {
            Ok(Some(member)) => member,
            // A member that lists no node of this name abstains.
            Ok(None) => return,
            Err(err) => {
                let from = LoggedName(from.as_bytes());
                cx.reject_malformed(format_args!("conflict response from '{from}'"), &err);
                return;
            }
        };

        let Stage::Voting(votes) = &mut self.stage else { return };
        let owner = Address::new(&member.addr, member.port);
        votes.all += 1;
        if cx.is_our_address(&owner) {
            votes.ours += 1;
        } else {
            votes.other = Some(owner);
        }
    }

    /// Evaluates the votes. If this node has lost, [`NameConflict::begin_ping`] returns the winner.
    pub(crate) fn end_vote(&mut self, cx: &mut Context, table: &Table, joins: &Joins) {
        let Stage::Voting(votes) = &mut self.stage else { return };
        let Votes { all, ours, other } = mem::take(votes);
        self.stage = Stage::Idle;

        if all == 0 || ours > all / 2 {
            cx.log(Severity::Info, format_args!("majority in name conflict resolution [{ours} / {all}]"));
            return;
        }

        let is_local_present = table.is_present(cx.name().as_bytes());
        let others = table.present() - usize::from(is_local_present);
        // A node that has not joined a cluster votes for itself, so that a single unknown node cannot outvote
        // it. A node that has joined is the newcomer, so a single member may outvote it.
        let voters = if joins.has_joined() { others } else { others + 1 };
        let against = all - ours;
        if against <= voters / 2 {
            let text = format_args!(
                "name conflict is not resolved: {against} of {voters} members report another owner of this \
                 name; this node shuts down only if more than half do"
            );
            cx.log(Severity::Warn, text);
            return;
        }

        if let Some(winner) = other {
            self.stage = Stage::Defeated(Defeat { all, ours, winner, pings: 0, awaits_ack: false });
        }
    }

    /// Returns the winner of a lost vote as the target of a ping, unless a ping is running.
    pub(crate) fn begin_ping(&mut self, me: &Name) -> Option<Peer> {
        let Stage::Defeated(defeat) = &mut self.stage else { return None };
        if defeat.awaits_ack {
            return None;
        }

        defeat.awaits_ack = true;
        defeat.pings += 1;
        Some(Peer::new(defeat.winner.clone(), me.clone()))
    }

    /// Gives up the name, because the winner of the vote has answered a ping.
    pub(crate) fn winner_answered(&mut self, cx: &mut Context) {
        let Stage::Defeated(Defeat { all, ours, .. }) = self.stage else { return };
        self.stage = Stage::NameLost;

        let text = format_args!("minority in name conflict resolution, quitting [{ours} / {all}]");
        cx.log(Severity::Warn, text);
        cx.outbox.flush();
        cx.outbox.push(Event::NameLost { ours, all });
    }

    /// Allows the next ping to the winner of the vote. After the last one, this node keeps its name.
    pub(crate) fn ping_failed(&mut self, cx: &mut Context) {
        let Stage::Defeated(defeat) = &mut self.stage else { return };
        if defeat.pings < WINNER_PINGS {
            defeat.awaits_ack = false;
            return;
        }

        let winner = &defeat.winner;
        let text = format_args!("keeping the node name: no node with this name answers at {winner}");
        cx.log(Severity::Info, text);
        self.stage = Stage::Idle;
    }
}

/// Whether to query the cluster for the owner of a name that a node at another address also claims.
fn is_resolution_enabled(cx: &Context, table: &Table, existing: &Identity, claimant: &Address) -> bool {
    let configured = cx.config().enable_name_conflict_resolution;
    let Some(policy) = &cx.config().policies.conflict else { return configured };

    let member = Member::new(existing, table.status(existing.name.as_bytes()));
    policy(&member, claimant, configured)
}

/// The response to a query for the address of a name. Nodes that claim the name themselves do not respond.
pub(crate) fn response(cx: &Context, table: &Table, name: &[u8]) -> Option<Vec<u8>> {
    if cx.is_me(name) {
        return None;
    }
    let Some(record) = table.get(name) else {
        return Some(encode(MessageKind::ConflictResponse, &ConflictResponse::None));
    };

    let (decoded, _) = tags::decode(&record.identity().meta);
    let tags: Vec<(&[u8], &[u8])> =
        decoded.iter().map(|(key, value)| (key.as_slice(), value.as_slice())).collect();
    let versions = Versions::from(record.identity().versions);
    let member = serf::Member {
        name: record.name().as_bytes(),
        addr: record.addr().host.as_bytes().into(),
        port: record.addr().port,
        tags: List::of(&tags),
        status: record.status() as i64,
        protocol_min: versions.protocol_min,
        protocol_max: versions.protocol_max,
        protocol_cur: versions.protocol_cur,
        delegate_min: versions.delegate_min,
        delegate_max: versions.delegate_max,
        delegate_cur: versions.delegate_cur,
    };
    Some(encode(MessageKind::ConflictResponse, &Some(member)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{address, context, members};

    fn after_join() -> Joins {
        let mut joins = Joins::default();
        joins.mark_joined();
        joins
    }

    /// A conflict in which the only other member has voted for a node at another address.
    fn outvoted(cx: &mut Context, joins: &Joins) -> NameConflict {
        let members = members(&["a"]);
        let winner =
            serf::Member { addr: (&[10, 0, 0, 9][..]).into(), port: 7946, ..serf::Member::default() };
        let vote = encode(MessageKind::ConflictResponse, &Some(winner));

        let mut conflict = NameConflict::default();
        conflict.begin_vote(cx, Ok(()));
        conflict.add_vote(cx, members.table(), &"a".into(), &vote);
        conflict.end_vote(cx, members.table(), joins);
        conflict
    }

    #[test]
    fn single_member_outvotes_only_a_node_that_has_joined() {
        let cx = &mut context();
        assert!(outvoted(cx, &Joins::default()).begin_ping(&"me".into()).is_none());

        let mut conflict = outvoted(cx, &after_join());
        assert_eq!(conflict.begin_ping(&"me".into()).unwrap().addr, address(9));
        conflict.winner_answered(cx);
        assert!(conflict.is_name_lost());
    }

    #[test]
    fn name_is_kept_if_the_winner_answers_no_ping() {
        let cx = &mut context();
        let mut conflict = outvoted(cx, &after_join());
        for _ in 0..WINNER_PINGS {
            assert!(conflict.begin_ping(&"me".into()).is_some());
            assert!(conflict.begin_ping(&"me".into()).is_none(), "one ping runs at a time");
            conflict.ping_failed(cx);
        }
        assert!(matches!(conflict.stage, Stage::Idle));
    }
}
