//! Name conflict resolution. When another node claims the name of this node, this node queries the members for their
//! address under the name. It shuts down if more than half of all live members have another address.
//!
//! Half of the responses would not be enough, because the only one could come from an invented member. Each
//! member has one vote, which counts only if it comes from the member's own address.
//!
//! The members also name another address if this node has just moved from there. So this node shuts down only if
//! a node with its name answers a ping at that address.

use crate::prelude::*;
use crate::serf::{Event, Node, NodeState, Query, QueryKey, Requester, Serf, Task, Versions, decode, encode};
use crate::swim::{Address, Cx, LoggedName, Name, Peer, Severity, Topic};
use crate::wire::serf::ConflictResponse;
use crate::wire::{List, MessageKind, serf};

/// The internal query for the address of a name.
const QUERY: &str = "_serf_conflict";

/// Most pings to the winner of a vote. More than one, because datagrams get lost.
const WINNER_PINGS: u32 = 5;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Votes {
    /// Members that list a node of this name.
    all: usize,
    /// Members that list this node under the name.
    ours: usize,
    /// The address in the last vote for another node.
    other: Option<Address>,
}

/// A vote that this node has lost.
#[derive(Debug)]
pub(crate) struct Defeat {
    all: usize,
    ours: usize,
    winner: Address,
    pings: u32,
    awaits_ack: bool,
}

impl Serf {
    /// Another node claims the name of this node. Starts a query about it, unless one is running.
    pub(crate) fn start_conflict_query(&mut self) {
        if self.votes.is_some() || self.defeat.is_some() || self.state != NodeState::Alive {
            return;
        }
        let query = Query::new(QUERY).with_payload(self.name().as_bytes()).until_timeout();
        match self.start_query(Requester::NameConflict, &query) {
            Ok(()) => self.votes = Some(Votes::default()),
            Err(err) => {
                let text = format_args!("failed to start name conflict resolution: {err}");
                self.notice(Severity::Error, Topic::Conflict, text);
            }
        }
    }

    /// Responds to a query for the address of a name. Nodes that claim the name themselves do not respond.
    pub(crate) fn answer_conflict_query(&mut self, query: QueryKey, name: &[u8]) {
        if self.is_me(name) {
            return;
        }
        let record = self.table.get(name);
        let tags = record.map(|record| crate::wire::tags::decode(&record.meta).0).unwrap_or_default();
        let tags: Vec<(&[u8], &[u8])> = tags.iter().map(|(k, v)| (k.as_slice(), v.as_slice())).collect();
        let member = record.map(|record| {
            let versions = Versions::from(record.versions);
            serf::Member {
                name: record.name.as_bytes(),
                addr: record.addr.host.as_bytes().into(),
                port: record.addr.port,
                tags: List::of(&tags),
                status: record.status() as i64,
                protocol_min: versions.protocol_min,
                protocol_max: versions.protocol_max,
                protocol_cur: versions.protocol_cur,
                delegate_min: versions.delegate_min,
                delegate_max: versions.delegate_max,
                delegate_cur: versions.delegate_cur,
            }
        });
        let sent = self.respond(query, &encode(MessageKind::ConflictResponse, &member));
        self.log_respond_error("name conflict", sent);
    }

    /// Counts a member's response about the name of this node.
    pub(crate) fn vote(&mut self, from: &Name, payload: &[u8]) {
        // The other claimant of the name has no vote, nor have members that are gone.
        if self.is_me(from.as_bytes()) || !self.is_present(from.as_bytes()) {
            return;
        }
        let member = match decode::<ConflictResponse<'_>>(MessageKind::ConflictResponse, payload) {
            Ok(Some(member)) => member,
            // A member that lists no node of this name abstains.
            Ok(None) => return,
            Err(err) => {
                let from = LoggedName(from.as_bytes());
                return self.unreadable(format_args!("conflict response from '{from}'"), &err);
            }
        };
        let owner = Address::new(&member.addr, member.port);
        let is_ours = self.is_our_address(&owner);
        let Some(votes) = &mut self.votes else { return };
        votes.all += 1;
        if is_ours {
            votes.ours += 1;
        } else {
            votes.other = Some(owner);
        }
    }

    /// Evaluates the votes. If this node has lost, [`Node::ping_winner`] follows.
    pub(crate) fn count_votes(&mut self) {
        let Some(Votes { all, ours, other }) = self.votes.take() else { return };
        if all == 0 || ours > all / 2 {
            let text = format_args!("majority in name conflict resolution [{ours} / {all}]");
            return self.log(Severity::Info, text);
        }
        let me = usize::from(self.is_present(self.name().as_bytes()));
        let others = self.table.present() - me;
        // A node that has not joined a cluster votes for itself, so that a single unknown node cannot outvote it. A
        // node that has joined is the newcomer, so a single member may outvote it.
        let voters = others + usize::from(!self.has_joined);
        let against = all - ours;
        if against <= voters / 2 {
            let text = format_args!(
                "name conflict is not resolved: {against} of {voters} members report another owner of this \
                 name; this node shuts down only if more than half do"
            );
            return self.log(Severity::Warn, text);
        }
        self.defeat = other.map(|winner| Defeat { all, ours, winner, pings: 0, awaits_ack: false });
    }

    /// Shuts this node down if the winner of the vote has answered.
    pub(crate) fn winner_pinged(&mut self, has_answered: bool) {
        let Some(defeat) = self.defeat.take() else { return };
        let Defeat { all, ours, ref winner, pings, .. } = defeat;
        if !has_answered && pings < WINNER_PINGS {
            self.defeat = Some(Defeat { awaits_ack: false, ..defeat });
            return;
        }
        if !has_answered {
            let text = format_args!("keeping the node name: no node with this name answers at {winner}");
            return self.log(Severity::Info, text);
        }

        let text = format_args!("minority in name conflict resolution, quitting [{ours} / {all}]");
        self.log(Severity::Warn, text);
        self.outbox.flush();
        self.outbox.push(Event::NameLost { ours, all });
        self.lost_name = true;
    }
}

impl Node {
    /// Pings the winner of a lost vote, unless a ping is running.
    pub(crate) fn ping_winner(&mut self) {
        let Some(defeat) = self.serf.defeat.as_mut().filter(|defeat| !defeat.awaits_ack) else { return };
        defeat.awaits_ack = true;
        defeat.pings += 1;

        let peer = Peer::new(defeat.winner.clone(), self.name().clone());
        let id = self.add_task(Task::PingWinner, None);
        self.gossip.ping_on_request(&mut Cx::new(self.serf.now, &mut self.serf, None), id, peer, false);
    }
}
