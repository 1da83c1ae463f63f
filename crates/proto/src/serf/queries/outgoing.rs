//! Queries sent by this node: their recipients, their responses, and when they end.
//!
//! Each member may send one ack and one response. A query ends with its timeout. It ends earlier if every
//! recipient that is still present has sent what the query asked for.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::serf::command::Failure;
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::members::table::Table;
use crate::serf::message::Certificate;
use crate::serf::query::{Query, QueryOutcome, QueryReply};
use crate::swim::{Address, CommandId, Instant, LoggedName, Name, Rng, Severity, TimeMap, Topic};
use crate::wire::serf::{FLAG_ACK, QueryResponse};

/// Most names stored for running queries, at about 40 bytes each. It allows a hundred concurrent queries in a
/// cluster of ten thousand nodes, and thousands in a small one. At the limit, a new query ends the oldest
/// one.
const NAMES_MAX: usize = 1 << 20;
/// Cost of a query itself, in names.
const QUERY_NAMES: usize = 16;
/// Most response bytes accepted for one query: six times what ten thousand nodes send at most by default.
const BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A [`crate::serf::Command::Query`] with this id.
    Caller(CommandId),
    /// The resolution of a conflict about this node's name.
    NameConflict,
}

/// Identifies a query of this node. Earlier queries are ordered first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueryId {
    pub(super) ltime: u64,
    /// A random number.
    pub(super) number: u32,
}

/// The first response of a member to the query of [`Requester::NameConflict`].
#[derive(Debug)]
pub(crate) struct Vote<'a> {
    pub(crate) from: Name,
    pub(crate) payload: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplyKind {
    Ack,
    Response,
}

#[derive(Debug)]
pub(super) struct PendingQuery {
    requester: Requester,
    wants_acks: bool,
    /// Expected responders with missing replies. The query ends when none is left. None: it runs until its
    /// timeout.
    missing: Option<BTreeSet<Name>>,
    /// Unlike `missing`, this and `responded` include members that were not expected.
    acked: BTreeSet<Name>,
    responded: BTreeSet<Name>,
    /// Response bytes received so far.
    bytes: usize,
}

impl PendingQuery {
    /// Without `expected` responders, the query runs until its timeout.
    pub(super) fn new(requester: Requester, query: &Query, expected: Option<BTreeSet<Name>>) -> Self {
        Self {
            requester,
            wants_acks: query.ack,
            missing: expected,
            acked: BTreeSet::new(),
            responded: BTreeSet::new(),
            bytes: 0,
        }
    }

    fn cost(&self) -> usize {
        QUERY_NAMES + self.missing.as_ref().map_or(0, BTreeSet::len) + self.acked.len() + self.responded.len()
    }

    fn is_complete(&self) -> bool {
        self.missing.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Records a reply. Returns false if it was not requested, or is a duplicate.
    fn add_reply(&mut self, from: &Name, kind: ReplyKind) -> bool {
        let is_new = match kind {
            ReplyKind::Ack if !self.wants_acks => return false,
            ReplyKind::Ack => self.acked.insert(from.clone()),
            ReplyKind::Response => self.responded.insert(from.clone()),
        };

        let has_all = self.responded.contains(from) && (!self.wants_acks || self.acked.contains(from));
        if has_all && let Some(missing) = &mut self.missing {
            missing.remove(from);
        }
        is_new
    }
}

/// The running queries of this node.
#[derive(Debug, Default)]
pub(super) struct PendingQueries {
    queries: BTreeMap<QueryId, PendingQuery>,
    deadlines: TimeMap<QueryId>,
    /// Number of stored names, as counted for [`NAMES_MAX`].
    names: usize,
}

impl PendingQueries {
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.queries.len()
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| at)
    }

    /// Draws an id that no running query has. The Lamport clock stops at its maximum, so a time can repeat.
    pub(super) fn draw_id(&self, rng: &mut Rng, ltime: u64) -> QueryId {
        loop {
            let id = QueryId { ltime, number: rng.next_u32() >> 1 };
            if !self.queries.contains_key(&id) {
                return id;
            }
        }
    }

    /// Adds a query. Closes the oldest queries of callers while the names exceed their limit.
    pub(super) fn insert(
        &mut self,
        cx: &mut Context,
        id: QueryId,
        query: PendingQuery,
        deadline: Instant,
    ) -> Result<(), Failure> {
        while self.names + query.cost() > NAMES_MAX {
            let oldest = self.find(|requester| requester != Requester::NameConflict);
            let oldest = oldest.ok_or(Failure::TooManyQueries)?;
            self.end(cx, oldest, QueryOutcome::Closed);
        }

        self.names += query.cost();
        self.queries.insert(id, query);
        self.deadlines.set(id, deadline);
        Ok(())
    }

    /// Handles a reply, and reports it to the caller of the query. A reply to the conflict query is returned.
    ///
    /// `sender` is the address of its datagram, or None if it was relayed or is from this node. Without it, a
    /// reply is never a vote. A peer with a certificate can only answer for itself, so relayed replies do not
    /// count where names are verified.
    pub(super) fn receive<'a>(
        &mut self,
        cx: &mut Context,
        table: &Table,
        certificate: Certificate<'_>,
        sender: Option<&Address>,
        answer: &'a QueryResponse<'_>,
    ) -> Option<Vote<'a>> {
        if certificate.is_some_and(|certificate| !certificate.carries(answer.from)) {
            refuse(cx, answer, "the sender's certificate does not contain that name");
            return None;
        }
        let query_id = QueryId { ltime: answer.ltime, number: answer.id };
        let Some(query) = self.queries.get_mut(&query_id) else {
            cx.stats.late_answers += 1;
            return None;
        };
        let Some(member) = table.get(answer.from) else {
            refuse(cx, answer, "the sender is not a member");
            return None;
        };
        // Only the host is compared: NAT can change the port.
        let is_from_member = || sender.is_some_and(|sender| member.addr().same_host(sender));
        if query.requester == Requester::NameConflict && !is_from_member() {
            refuse(cx, answer, "the vote was not sent from the address of the member");
            return None;
        }

        let from = member.name().clone();
        let kind = if answer.flags & FLAG_ACK != 0 { ReplyKind::Ack } else { ReplyKind::Response };
        self.names -= query.cost();
        let is_new = query.add_reply(&from, kind);
        self.names += query.cost();

        match kind {
            ReplyKind::Ack if is_new => cx.stats.query_acks += 1,
            ReplyKind::Ack => cx.stats.query_duplicate_acks += 1,
            ReplyKind::Response if is_new => cx.stats.query_responses += 1,
            ReplyKind::Response => cx.stats.query_duplicate_responses += 1,
        }
        if !is_new {
            return None;
        }

        let payload = answer.payload.as_deref().unwrap_or_default();
        query.bytes += payload.len();
        match query.requester {
            _ if query.bytes > BYTES_MAX => cx.stats.dropped_answers += 1,
            // The conflict query runs until its timeout, so it is never complete.
            Requester::NameConflict => return Some(Vote { from, payload }),
            Requester::Caller(id) => {
                let answer = match kind {
                    ReplyKind::Ack => QueryReply::Ack { from },
                    ReplyKind::Response => QueryReply::Response { from, payload: payload.to_vec() },
                };
                cx.outbox.push(Event::QueryReply { id, answer });
            }
        }
        self.end_if_complete(cx, query_id);
        None
    }

    /// Stops waiting for replies of a member that failed or left.
    pub(super) fn stop_waiting_for(&mut self, cx: &mut Context, name: &Name) {
        let mut complete = Vec::new();
        for (id, query) in self.queries.iter_mut() {
            if let Some(missing) = &mut query.missing
                && missing.remove(name)
            {
                self.names -= 1;
            }
            if query.is_complete() {
                complete.push(*id);
            }
        }

        for id in complete {
            self.end(cx, id, QueryOutcome::Complete);
        }
    }

    pub(super) fn end_if_complete(&mut self, cx: &mut Context, id: QueryId) {
        if self.queries.get(&id).is_some_and(PendingQuery::is_complete) {
            self.end(cx, id, QueryOutcome::Complete);
        }
    }

    /// Ends the first query whose timeout has expired, and returns its requester.
    pub(super) fn end_next_expired(&mut self, cx: &mut Context) -> Option<Requester> {
        let (_, id, ()) = self.deadlines.pop_if(|at| at <= cx.now())?;
        self.end(cx, id, QueryOutcome::TimedOut)
    }

    pub(super) fn close(&mut self, cx: &mut Context, command: CommandId) {
        if let Some(id) = self.find(|requester| requester == Requester::Caller(command)) {
            self.end(cx, id, QueryOutcome::Closed);
        }
    }

    pub(super) fn close_all(&mut self, cx: &mut Context) {
        while let Some((&id, _)) = self.queries.first_key_value() {
            self.end(cx, id, QueryOutcome::Closed);
        }
    }

    fn find(&self, matches: impl Fn(Requester) -> bool) -> Option<QueryId> {
        self.queries.iter().find(|(_, query)| matches(query.requester)).map(|(id, _)| *id)
    }

    fn end(&mut self, cx: &mut Context, id: QueryId, reason: QueryOutcome) -> Option<Requester> {
        let query = self.queries.remove(&id)?;
        self.deadlines.cancel(id);
        self.names -= query.cost();

        if let Requester::Caller(id) = query.requester {
            cx.outbox.push(Event::QueryEnded { id, reason });
        }
        Some(query.requester)
    }
}

fn refuse(cx: &mut Context, answer: &QueryResponse<'_>, reason: &str) {
    cx.stats.refused_answers += 1;
    let from = LoggedName(answer.from);
    cx.notice(Severity::Debug, Topic::Serf, format_args!("response from '{from}' refused: {reason}"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{address, context, members};

    const ID: QueryId = QueryId { ltime: 1, number: 7 };

    fn pending(cx: &mut Context, requester: Requester, expected: Option<BTreeSet<Name>>) -> PendingQueries {
        let mut pending = PendingQueries::default();
        let query = PendingQuery::new(requester, &Query::new("load"), expected);
        pending.insert(cx, ID, query, cx.now()).unwrap();
        pending
    }

    fn response(from: &[u8]) -> QueryResponse<'_> {
        QueryResponse { ltime: ID.ltime, id: ID.number, from, flags: 0, payload: None }
    }

    #[test]
    fn query_ends_and_frees_its_names_when_each_recipient_has_responded_or_is_gone() {
        let cx = &mut context();
        let members = members(&["a", "b"]);
        let expected = BTreeSet::from(["a".into(), "b".into()]);
        let mut pending = pending(cx, Requester::Caller(CommandId(1)), Some(expected));

        pending.receive(cx, members.table(), None, None, &response(b"a"));
        assert_eq!(pending.len(), 1);

        pending.stop_waiting_for(cx, &"b".into());
        assert_eq!((pending.len(), pending.names, pending.next_timeout()), (0, 0, None));
    }

    #[test]
    fn vote_is_returned_once_and_only_from_the_address_of_the_member() {
        let cx = &mut context();
        let members = members(&["a"]);
        let mut pending = pending(cx, Requester::NameConflict, None);

        let vote = response(b"a");
        for (sender, is_vote) in
            [(None, false), (Some(address(9)), false), (Some(address(2)), true), (Some(address(2)), false)]
        {
            assert_eq!(pending.receive(cx, members.table(), None, sender.as_ref(), &vote).is_some(), is_vote);
        }
        assert_eq!(pending.end_next_expired(cx), Some(Requester::NameConflict));
    }
}
