//! Queries of this node and of other nodes, and their answers.
//!
//! A received query passes the duplicate filter and its own filters. It is then reported to the driver, or
//! returned to the caller if it is an internal one. This node receives its own queries too, and its answers
//! to them need no datagram.

mod answers;
mod filter;
mod incoming;
pub(super) mod outgoing;
pub(super) mod signed;

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::time::Duration;

use zeroize::Zeroizing;

use self::answers::AnswerSender;
use self::filter::FilterEvaluator;
use self::incoming::{QueryOrigin, ReceivedQueries};
use self::outgoing::{PendingQueries, PendingQuery, QueryId, Requester, Vote};
use crate::serf::command::{Failure, Outcome};
use crate::serf::config::Config;
use crate::serf::context::Context;
use crate::serf::delivery::cutoff::Cutoff;
use crate::serf::delivery::duplicates::{Admission, Delivery, DuplicateFilter, Subject};
use crate::serf::delivery::name_counts::NameCounts;
use crate::serf::event::Event;
use crate::serf::members::table::Table;
use crate::serf::message::{Certificate, Exchange, decode};
use crate::serf::output::broadcast::QueueKind;
use crate::serf::query::{INTERNAL_PREFIX, Query, QueryEvent, QueryKey, RespondError};
use crate::serf::snapshot::Snapshot;
use crate::swim::{Address, CommandId, Instant, Name, Origin, Peer, Severity, Topic, retransmit_limit};
use crate::wire::serf::{self, FLAG_ACK, FLAG_NO_BROADCAST, PushPull, QueryResponse, RelayHeader};
use crate::wire::{List, Malformed, MessageKind, Reader};

/// First version of the Serf protocol with queries.
const QUERIES_SINCE: u8 = 4;

/// A received query that this node answers itself.
#[derive(Debug)]
pub(crate) struct InternalQuery {
    pub(crate) key: QueryKey,
    /// The name without [`INTERNAL_PREFIX`].
    pub(crate) name: Name,
    /// It may contain an encryption key.
    pub(crate) payload: Zeroizing<Vec<u8>>,
}

/// The result of handling a received query.
#[derive(Debug)]
#[must_use]
pub(crate) struct Receipt {
    pub(crate) admission: Admission,
    /// Whether the query should be gossiped on.
    pub(crate) must_forward: bool,
    pub(crate) internal: Option<InternalQuery>,
}

/// A query of this node that was queued, and that this node has received too.
#[derive(Debug)]
#[must_use]
pub(crate) struct StartedQuery {
    /// For [`Queries::end_if_complete`], which must follow after the receipt has been handled.
    pub(crate) id: QueryId,
    pub(crate) receipt: Receipt,
}

/// The query clock, the queries that this node can answer, and those that it has sent.
#[derive(Debug)]
pub(crate) struct Queries {
    duplicates: DuplicateFilter,
    names: NameCounts,
    /// Queries of members have their own quotas, so that other senders cannot use them up.
    filters_of_members: FilterEvaluator,
    filters_of_others: FilterEvaluator,
    received: ReceivedQueries,
    sender: AnswerSender,
    pending: PendingQueries,
}

impl Queries {
    pub(crate) fn new(config: &Config, hash_seed: u64) -> Self {
        Self {
            duplicates: DuplicateFilter::new(Subject::Query, config.query_buffer, hash_seed),
            names: NameCounts::default(),
            filters_of_members: FilterEvaluator::new(),
            filters_of_others: FilterEvaluator::new(),
            received: ReceivedQueries::default(),
            sender: AnswerSender::new(),
            pending: PendingQueries::default(),
        }
    }

    pub(crate) fn restore(&mut self, snapshot: &Snapshot) {
        self.duplicates.clock_mut().restore(snapshot.query_clock);
    }

    /// The time of the query clock. It is all that a full state has about queries.
    pub(crate) fn time(&self) -> u64 {
        self.duplicates.time()
    }

    pub(crate) fn merge_clock(&mut self, state: &PushPull<'_>, exchange: Exchange) {
        self.duplicates.clock_mut().witness_clock(state.query_ltime, exchange.is_initiated);
    }

    pub(crate) fn take_names(&mut self) -> Vec<(Name, u64)> {
        self.names.take()
    }

    // Queries of this node

    /// Fails if the query is too long. The placeholder ID takes as many bytes as nearly all random IDs.
    pub(crate) fn check(&self, cx: &Context, table: &Table, query: &Query) -> Result<(), Failure> {
        let id = QueryId { ltime: self.time(), number: u32::MAX >> 1 };
        let me = Peer { addr: cx.config().gossip.advertise.clone(), name: Some(cx.name().clone()) };
        encode_query(cx, &on_wire(query, id, timeout_of(cx, table, query), &me, &filter::encode(query)))
            .map(drop)
    }

    /// Starts a query. [`Outcome::QueryStarted`] is reported before any reply.
    pub(crate) fn start(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cutoff: &Cutoff,
        requester: Requester,
        query: &Query,
    ) -> Result<StartedQuery, Failure> {
        if cx.config().protocol_version < QUERIES_SINCE {
            return Err(Failure::NotSupported);
        }

        let (present, timeout) = (cluster_size(table), timeout_of(cx, table, query));
        let id = self.pending.draw_id(&mut cx.rng, self.duplicates.time());

        let filters = filter::encode(query);
        let me = Peer { addr: cx.config().gossip.advertise.clone(), name: Some(cx.name().clone()) };
        let mut wire = on_wire(query, id, timeout, &me, &filters);
        let is_direct = requester == Requester::NameConflict;
        if is_direct {
            wire.flags |= FLAG_NO_BROADCAST;
        }
        let mut message = encode_query(cx, &wire)?;

        signed::sign(cx, wire.name, &mut message)?;
        // A query that does not fit in a datagram reaches no other node.
        if message.len() > cx.queues.room() {
            return Err(Failure::QueryTooLong(cx.queues.room()));
        }

        let expected = if query.until_timeout { None } else { filter::expected_responders(table, query) };
        self.pending.insert(cx, id, PendingQuery::new(requester, query, expected), cx.now() + timeout)?;
        if let Requester::Caller(command) = requester {
            cx.complete(command, Outcome::QueryStarted { ltime: id.ltime, timeout, present });
        }
        if is_direct {
            send_to_each_member(cx, table, &message);
        } else {
            cx.broadcast(QueueKind::OwnQuery, &message, None, Origin::UNKNOWN);
        }

        // This comes last, because the local node may be the only recipient and answer immediately.
        let from = Address::new(&wire.addr, wire.port);
        let receipt = self.receive(cx, table, cutoff, &from, &wire, Delivery::Gossiped);
        Ok(StartedQuery { id, receipt })
    }

    /// Handles an ack or a response that arrived in a datagram from `from`.
    pub(crate) fn receive_answer<'a>(
        &mut self,
        cx: &mut Context,
        table: &Table,
        certificate: Certificate<'_>,
        from: &Address,
        answer: &'a QueryResponse<'_>,
    ) -> Option<Vote<'a>> {
        self.pending.receive(cx, table, certificate, Some(from), answer)
    }

    pub(crate) fn end_if_complete(&mut self, cx: &mut Context, id: QueryId) {
        self.pending.end_if_complete(cx, id);
    }

    pub(crate) fn stop_waiting_for(&mut self, cx: &mut Context, name: &Name) {
        self.pending.stop_waiting_for(cx, name);
    }

    /// The next time to call [`Queries::end_next_expired`].
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.pending.next_timeout()
    }

    /// Ends the first query whose timeout has expired, and returns its requester.
    pub(crate) fn end_next_expired(&mut self, cx: &mut Context) -> Option<Requester> {
        self.pending.end_next_expired(cx)
    }

    pub(crate) fn close(&mut self, cx: &mut Context, command: CommandId) {
        self.pending.close(cx, command);
    }

    pub(crate) fn close_all(&mut self, cx: &mut Context) {
        self.pending.close_all(cx);
    }

    #[cfg(test)]
    pub(crate) fn running(&self) -> usize {
        self.pending.len()
    }

    // Received queries

    /// Receives a query. If it is new and for this node, sends its ack, and reports or returns it.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        table: &Table,
        cutoff: &Cutoff,
        from: &Address,
        query: &serf::Query<'_>,
        via: Delivery,
    ) -> Receipt {
        let is_broadcast = query.flags & FLAG_NO_BROADCAST == 0;
        let via = if is_broadcast { via } else { Delivery::Direct };
        // The key has the name, or an unsigned ping could make a signed query with its ID a duplicate.
        let admission =
            self.duplicates.admit(cx, cutoff.start().query, query.ltime, (query.id, query.name), via);
        if admission == Admission::Rejected {
            return Receipt { admission, must_forward: false, internal: None };
        }

        cx.stats.queries += 1;
        self.names.count(query.name);

        let internal = self.deliver(cx, table, from, query);
        Receipt { admission, must_forward: is_broadcast && admission.is_accepted(), internal }
    }

    /// Handles a new query, unless its filters exclude this node.
    fn deliver(
        &mut self,
        cx: &mut Context,
        table: &Table,
        from: &Address,
        query: &serf::Query<'_>,
    ) -> Option<InternalQuery> {
        let addr = Address::new(&query.addr, query.port);
        let is_member = table.is_member_at(&addr, query.source_node);
        let filters = if is_member { &mut self.filters_of_members } else { &mut self.filters_of_others };
        if !filters.evaluate(cx, query.filters) {
            return None;
        }

        let origin = QueryOrigin {
            ltime: query.ltime,
            id: query.id,
            is_sender: from.same_socket(&addr),
            addr,
            is_member,
            name: query.source_node.into(),
            relay_factor: query.relay_factor,
        };
        if query.flags & FLAG_ACK != 0 && self.sender.admit_ack(cx, &origin) {
            let me = cx.name().clone();
            self.send_answer(cx, table, &origin, &origin.ack(&me));
        }

        let internal_name = query.name.strip_prefix(INTERNAL_PREFIX.as_bytes());
        if internal_name == Some(b"ping") {
            // The ack is the whole answer.
            return None;
        }

        let source = origin.name.clone();
        let timeout = Duration::from_nanos(query.timeout.try_into().unwrap_or(0));
        let payload = query.payload.as_deref().unwrap_or_default();
        let key = self.received.insert(cx.now(), origin, timeout);
        if let Some(name) = internal_name {
            return Some(InternalQuery { key, name: name.into(), payload: payload.to_vec().into() });
        }

        let name = query.name.into();
        let event = QueryEvent { key, ltime: query.ltime, name, payload: payload.into(), source, timeout };
        cx.outbox.push(Event::Query(event));
        None
    }

    /// The name of the node that sent a query. Empty if it is unknown.
    pub(crate) fn sender_name(&self, key: QueryKey) -> Name {
        self.received.origin(key).map(|origin| origin.name.clone()).unwrap_or_default()
    }

    /// Whether [`Queries::respond`] would reject this payload for its length.
    pub(crate) fn is_response_too_long(&self, cx: &Context, key: QueryKey, payload: &[u8]) -> bool {
        self.received.is_too_long(cx, key, payload)
    }

    pub(crate) fn respond(
        &mut self,
        cx: &mut Context,
        table: &Table,
        key: QueryKey,
        payload: &[u8],
    ) -> Result<(), RespondError> {
        let origin = self.received.mark_answered(cx, key, payload)?;

        let me = cx.name().clone();
        self.send_answer(cx, table, &origin, &origin.response(&me, payload));
        Ok(())
    }

    fn send_answer(&mut self, cx: &mut Context, table: &Table, to: &QueryOrigin, answer: &QueryResponse<'_>) {
        if cx.is_me(to.name.as_bytes()) && cx.is_our_address(&to.addr) {
            self.pending.receive(cx, table, None, None, answer);
        } else {
            self.sender.send(cx, table, to, answer);
        }
    }

    /// Forwards an answer of another node. Rejects other kinds, or an attacker could send any message to any
    /// address.
    pub(crate) fn relay(
        &mut self,
        cx: &mut Context,
        table: &Table,
        certificate: Certificate<'_>,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let mut reader = Reader::new(body);
        let header = RelayHeader::read(&mut reader)?;
        let message = reader.rest();
        let answer = decode(MessageKind::QueryResponse, message)?;

        let port = u16::try_from(header.addr.port).unwrap_or(0);
        let addr = Address::new(&header.addr.ip, port);
        if cx.is_me(header.dest_name) && cx.is_our_address(&addr) {
            self.pending.receive(cx, table, certificate, None, &answer);
        } else {
            self.sender.relay(cx, table, addr, header.dest_name, message);
        }
        Ok(())
    }
}

/// Number of members that are present, at least 1: the table lacks the local node if its own policy rejects
/// it.
pub(crate) fn cluster_size(table: &Table) -> usize {
    table.present().max(1)
}

/// Timeout of queries that do not set one, with this number of members present.
pub(crate) fn default_timeout(config: &Config, present: usize) -> Duration {
    config.gossip.gossip_interval * retransmit_limit(config.query_timeout_mult, present)
}

/// Logs that the response to an internal query of this `kind` was not sent.
pub(crate) fn log_respond_error(cx: &mut Context, kind: &str, err: RespondError) {
    cx.notice(Severity::Error, Topic::Serf, format_args!("failed to respond to {kind} query: {err}"));
}

fn timeout_of(cx: &Context, table: &Table, query: &Query) -> Duration {
    let given = query.timeout.filter(|timeout| !timeout.is_zero());
    given.unwrap_or_else(|| default_timeout(cx.config(), cluster_size(table)))
}

fn on_wire<'a>(
    query: &'a Query,
    id: QueryId,
    timeout: Duration,
    origin: &'a Peer,
    filters: &'a [Cow<'static, [u8]>],
) -> serf::Query<'a> {
    serf::Query {
        ltime: id.ltime,
        id: id.number,
        addr: origin.addr.host.as_bytes().into(),
        port: origin.addr.port,
        source_node: origin.name.as_ref().map_or(&[], Name::as_bytes),
        filters: if filters.is_empty() { List::absent() } else { List::of(filters) },
        flags: if query.ack { FLAG_ACK } else { 0 },
        relay_factor: query.relay_factor,
        timeout: timeout.as_nanos().try_into().unwrap_or(i64::MAX),
        name: query.name.as_bytes(),
        payload: if query.payload.is_empty() { None } else { Some(Cow::Borrowed(&query.payload)) },
    }
}

fn send_to_each_member(cx: &mut Context, table: &Table, message: &[u8]) {
    for member in table.iter() {
        if member.status().is_present() && !cx.is_me(member.name().as_bytes()) {
            cx.send(member.to_peer(), message.to_vec());
        }
    }
}

/// Encodes a query of this node. Fails if it is too long.
fn encode_query(cx: &Context, query: &serf::Query<'_>) -> Result<Zeroizing<Vec<u8>>, Failure> {
    // The payload may contain an encryption key. A growing vector would leave copies of it in memory.
    let mut message = Zeroizing::new(Vec::with_capacity(cx.queues.room()));
    serf::put(&mut message, MessageKind::Query, |writer| query.write(writer));

    let limit = cx.config().query_size_limit;
    if message.len() > limit {
        return Err(Failure::QueryTooLong(limit));
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{address, config, context, members};

    #[test]
    fn internal_query_is_returned_once_and_not_reported() {
        let cx = &mut context();
        let members = members(&[]);
        let cutoff = Cutoff::new(&config());
        let mut queries = Queries::new(&config(), 1);
        let query = serf::Query { ltime: 3, name: b"_serf_list-keys", ..serf::Query::default() };

        let first = queries.receive(cx, members.table(), &cutoff, &address(2), &query, Delivery::Gossiped);
        assert!(first.must_forward);
        assert_eq!(first.internal.unwrap().name, "list-keys");

        let second = queries.receive(cx, members.table(), &cutoff, &address(2), &query, Delivery::Gossiped);
        assert!(!second.must_forward && second.internal.is_none());
        assert!(cx.outbox.pop().is_none());
    }
}
