//! Queries sent by this node: their recipients, their responses, and when they end.
//!
//! Each member may send one ack and one response. A query ends with its timeout. It ends earlier if every
//! recipient that is still present has sent what the query asked for.

use zeroize::Zeroizing;

use crate::prelude::*;
use crate::serf::queries::filter;
use crate::serf::{Certificate, Delivery, Event, Failure, Outcome, Query, QueueKind, Serf};
use crate::swim::{Address, CommandId, LoggedName, Name, Origin, Severity, Topic, retransmit_limit};
use crate::time_map::TimeMap;
use crate::wire::serf::{FLAG_ACK, QueryResponse};
use crate::wire::{List, MessageKind, serf};

/// First version of the Serf protocol with queries.
const QUERIES_SINCE: u8 = 4;
/// Most names stored for running queries, at about 40 bytes each. It allows a hundred concurrent queries in a cluster
/// of ten thousand nodes, and thousands in a small one. At the limit, a new query ends the oldest one.
const NAMES_MAX: usize = 1 << 20;
/// Cost of a query itself, in names.
const QUERY_NAMES: usize = 16;
/// Most response bytes accepted for one query: six times what ten thousand nodes send at most by default.
const BYTES_MAX: usize = 64 << 20;

/// A reply to a query of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueryReply<I = Name> {
    /// A recipient confirms that it received the query.
    Ack {
        /// The name of the recipient.
        from: I,
    },
    /// A recipient responded.
    Response {
        /// The name of the recipient.
        from: I,
        /// The response. Empty if the recipient sent no data.
        payload: Vec<u8>,
    },
}

impl<I> QueryReply<I> {
    /// The node that replied.
    pub fn sender(&self) -> &I {
        let (Self::Ack { from } | Self::Response { from, .. }) = self;
        from
    }
}

/// Why a query of this node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueryOutcome {
    /// Every recipient that is still present has answered.
    Complete,
    /// The timeout expired.
    TimedOut,
    /// The caller closed the query, the node was shut down, or a new query exceeded the limit of running queries.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requester {
    /// A [`crate::serf::Command::Query`] with this id.
    Caller(CommandId),
    /// The resolution of a conflict about this node's name.
    NameConflict,
}

#[derive(Debug)]
pub(crate) struct PendingQuery {
    requester: Requester,
    wants_acks: bool,
    /// Expected responders with missing replies. The query ends when none is left. None: it runs until its timeout.
    missing: Option<BTreeSet<Name>>,
    /// Unlike `missing`, this and `responded` include members that were not expected.
    acked: BTreeSet<Name>,
    responded: BTreeSet<Name>,
    /// Response bytes received so far.
    bytes: usize,
}

impl PendingQuery {
    fn cost(&self) -> usize {
        QUERY_NAMES + self.missing.as_ref().map_or(0, BTreeSet::len) + self.acked.len() + self.responded.len()
    }

    fn is_complete(&self) -> bool {
        self.missing.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Records a reply. Returns false if it was not requested, or is a duplicate.
    fn reply(&mut self, from: &Name, is_ack: bool) -> bool {
        if is_ack && !self.wants_acks {
            return false;
        }
        let replies = if is_ack { &mut self.acked } else { &mut self.responded };
        let is_news = replies.insert(from.clone());
        let has_all = self.responded.contains(from) && (!self.wants_acks || self.acked.contains(from));
        if has_all && let Some(missing) = &mut self.missing {
            missing.remove(from);
        }
        is_news
    }
}

#[derive(Debug, Default)]
pub(crate) struct PendingQueries {
    pub(crate) queries: BTreeMap<Key, PendingQuery>,
    pub(crate) deadlines: TimeMap<Key>,
    /// Number of stored names, as counted for [`NAMES_MAX`].
    names: usize,
}

/// Lamport time and number of a query. The pair is unique.
type Key = (u64, u32);

impl Serf {
    /// Timeout of queries that do not set one, with this number of members present.
    pub(crate) fn default_query_timeout(&self, present: usize) -> Duration {
        self.config.gossip.gossip_interval * retransmit_limit(self.config.query_timeout_mult, present)
    }

    /// Starts a query. [`Outcome::QueryStarted`] is reported before any reply.
    pub(crate) fn start_query(&mut self, requester: Requester, query: &Query) -> Result<(), Failure> {
        if self.config.protocol_version < QUERIES_SINCE {
            return Err(Failure::NotSupported);
        }
        // The table lacks the local node if its own policy rejects it.
        let present = self.table.present().max(1);
        let timeout =
            query.timeout.filter(|t| !t.is_zero()).unwrap_or_else(|| self.default_query_timeout(present));
        let filters = filter::encode(query);
        let source = self.name().clone();
        let addr = self.config.gossip.advertise.clone();
        let ltime = self.query_clock.time();
        let mut id = self.rng.next_u32() >> 1;
        // The Lamport clock stops at its maximum, so a time can repeat.
        while self.pending_queries.queries.contains_key(&(ltime, id)) {
            id = self.rng.next_u32() >> 1;
        }
        let wire = serf::Query {
            ltime,
            id,
            addr: addr.host.as_bytes().into(),
            port: addr.port,
            source_node: source.as_bytes(),
            filters: if filters.is_empty() { List::absent() } else { List::of(&filters) },
            flags: if query.ack { FLAG_ACK } else { 0 },
            relay_factor: query.relay_factor,
            timeout: timeout.as_nanos().try_into().unwrap_or(i64::MAX),
            name: query.name.as_bytes(),
            payload: (!query.payload.is_empty()).then(|| query.payload.as_slice().into()),
        };
        // The payload may contain an encryption key. A growing vector would leave copies of it in memory.
        let mut message = Zeroizing::new(Vec::with_capacity(self.queues.room));
        serf::put(&mut message, MessageKind::Query, |w| wire.write(w));
        // A query that does not fit in a datagram reaches no other node.
        let limits = [self.config.query_size_limit, self.queues.room];
        if let Some(limit) = limits.into_iter().find(|limit| message.len() > *limit) {
            return Err(Failure::QueryTooLong(limit));
        }
        let missing = if query.until_timeout { None } else { self.expected_responders(query) };
        let (acked, responded) = (BTreeSet::new(), BTreeSet::new());
        let query = PendingQuery { requester, wants_acks: query.ack, missing, acked, responded, bytes: 0 };
        while self.pending_queries.names + query.cost() > NAMES_MAX {
            let mut queries = self.pending_queries.queries.iter();
            let oldest = queries.find(|(_, query)| query.requester != Requester::NameConflict);
            let (&key, _) = oldest.ok_or(Failure::TooManyQueries)?;
            self.end(key, QueryOutcome::Closed);
        }
        self.pending_queries.names += query.cost();
        let key = (ltime, id);
        self.pending_queries.queries.insert(key, query);
        self.pending_queries.deadlines.set(key, self.now + timeout);
        if let Requester::Caller(id) = requester {
            let outcome = Outcome::QueryStarted { ltime, timeout, present };
            self.outbox.push(Event::Done { id, outcome });
        }
        self.broadcast(QueueKind::OwnQuery, &message, None, Origin::UNKNOWN);
        // This comes last, because the local node may be the only recipient and answer immediately.
        self.receive_query(&Address::new(&wire.addr, wire.port), &wire, Delivery::Gossiped);
        self.end_if_complete(key);
        Ok(())
    }

    /// Handles a reply. `sender` is the address of its datagram, or None if it was relayed or is from this node. A peer
    /// with a certificate can only answer for itself, so relayed replies do not count where names are verified.
    pub(crate) fn receive_answer(
        &mut self,
        certificate: Certificate<'_>,
        sender: Option<&Address>,
        answer: &QueryResponse<'_>,
    ) {
        if certificate.is_some_and(|certificate| !certificate.carries(answer.from)) {
            return self.refuse_answer(answer, "the sender's certificate does not contain that name");
        }
        let key = (answer.ltime, answer.id);
        let Some(query) = self.pending_queries.queries.get_mut(&key) else {
            self.stats.late_answers += 1;
            return;
        };
        let Some(member) = self.table.get(answer.from) else {
            return self.refuse_answer(answer, "the sender is not a member");
        };
        let from = member.name.clone();
        // Only the host is compared: NAT can change the port.
        let is_from_member = || sender.is_some_and(|sender| member.addr.same_host(sender));
        if query.requester == Requester::NameConflict && !is_from_member() {
            return self.refuse_answer(answer, "the vote was not sent from the address of the member");
        }
        let is_ack = answer.flags & FLAG_ACK != 0;
        let (requester, before) = (query.requester, query.cost());
        let is_news = query.reply(&from, is_ack);
        self.pending_queries.names = self.pending_queries.names + query.cost() - before;
        let count = match (is_ack, is_news) {
            (true, true) => &mut self.stats.query_acks,
            (true, false) => &mut self.stats.query_duplicate_acks,
            (false, true) => &mut self.stats.query_responses,
            (false, false) => &mut self.stats.query_duplicate_responses,
        };
        *count += 1;
        if !is_news {
            return;
        }
        let payload = answer.payload.as_deref().unwrap_or_default();
        query.bytes += payload.len();
        match requester {
            _ if query.bytes > BYTES_MAX => self.stats.dropped_answers += 1,
            Requester::NameConflict => self.vote(&from, payload),
            Requester::Caller(id) if is_ack => {
                self.outbox.push(Event::QueryReply { id, answer: QueryReply::Ack { from } });
            }
            Requester::Caller(id) => {
                let answer = QueryReply::Response { from, payload: payload.to_vec() };
                self.outbox.push(Event::QueryReply { id, answer });
            }
        }
        self.end_if_complete(key);
    }

    fn refuse_answer(&mut self, answer: &QueryResponse<'_>, reason: &str) {
        self.stats.refused_answers += 1;
        let from = LoggedName(answer.from);
        self.notice(Severity::Debug, Topic::Serf, format_args!("response from '{from}' refused: {reason}"));
    }

    /// Stops waiting for replies of a member that failed or left.
    pub(crate) fn stop_waiting_for(&mut self, name: &Name) {
        let PendingQueries { queries, names, .. } = &mut self.pending_queries;
        for missing in queries.values_mut().filter_map(|query| query.missing.as_mut()) {
            *names -= usize::from(missing.remove(name));
        }
        let complete: Vec<Key> =
            queries.iter().filter(|(_, query)| query.is_complete()).map(|(key, _)| *key).collect();
        complete.into_iter().for_each(|key| self.end(key, QueryOutcome::Complete));
    }

    pub(crate) fn end_due_queries(&mut self) {
        while let Some((_, key, ())) = self.pending_queries.deadlines.pop_if(|due| due <= self.now) {
            self.end(key, QueryOutcome::TimedOut);
        }
    }

    pub(crate) fn close_query(&mut self, id: CommandId) {
        let mut queries = self.pending_queries.queries.iter();
        if let Some((&key, _)) = queries.find(|(_, query)| query.requester == Requester::Caller(id)) {
            self.end(key, QueryOutcome::Closed);
        }
    }

    pub(crate) fn close_queries(&mut self) {
        while let Some((&key, _)) = self.pending_queries.queries.first_key_value() {
            self.end(key, QueryOutcome::Closed);
        }
    }

    fn end_if_complete(&mut self, key: Key) {
        if self.pending_queries.queries.get(&key).is_some_and(PendingQuery::is_complete) {
            self.end(key, QueryOutcome::Complete);
        }
    }

    fn end(&mut self, key: Key, reason: QueryOutcome) {
        let Some(query) = self.pending_queries.queries.remove(&key) else { return };
        self.pending_queries.deadlines.cancel(key);
        self.pending_queries.names -= query.cost();
        match query.requester {
            Requester::Caller(id) => self.outbox.push(Event::QueryEnded { id, reason }),
            Requester::NameConflict if reason == QueryOutcome::TimedOut => self.count_votes(),
            Requester::NameConflict => {}
        }
    }
}
