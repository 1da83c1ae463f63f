//! The received queries that this node can still answer.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::message::encode;
use crate::serf::query::{QueryKey, RespondError};
use crate::swim::{Address, Instant, Name};
use crate::wire::MessageKind;
use crate::wire::serf::{FLAG_ACK, QueryResponse};

/// Most queries held for answers: this many from members, and as many from other addresses. At 100 queries a
/// second they last longer than the default timeout in large clusters. At the limit the oldest query is
/// dropped.
const RECEIVED_MAX: usize = 4096;

/// The sender of a query, and where it expects acks and responses.
#[derive(Debug, Clone)]
pub(super) struct QueryOrigin {
    pub(super) ltime: u64,
    pub(super) id: u32,
    pub(super) addr: Address,
    /// Whether the query came from `addr`. Otherwise another node forwarded it, or the address is forged.
    pub(super) is_sender: bool,
    /// Whether a member of this name is on the host of `addr`.
    pub(super) is_member: bool,
    /// Empty if the query has no name.
    pub(super) name: Name,
    pub(super) relay_factor: u8,
}

impl QueryOrigin {
    pub(super) fn ack<'a>(&self, me: &'a Name) -> QueryResponse<'a> {
        QueryResponse { flags: FLAG_ACK, ..self.response(me, &[]) }
    }

    pub(super) fn response<'a>(&self, me: &'a Name, payload: &'a [u8]) -> QueryResponse<'a> {
        let payload = if payload.is_empty() { None } else { Some(payload.into()) };
        QueryResponse { ltime: self.ltime, id: self.id, from: me.as_bytes(), flags: 0, payload }
    }
}

#[derive(Debug)]
struct ReceivedQuery {
    origin: QueryOrigin,
    deadline: Instant,
    is_answered: bool,
}

/// Queries that can be answered, in the order of their arrival. Queries of members have a separate limit.
#[derive(Debug, Default)]
pub(super) struct ReceivedQueries {
    members: BTreeMap<QueryKey, ReceivedQuery>,
    others: BTreeMap<QueryKey, ReceivedQuery>,
    last_key: u64,
}

impl ReceivedQueries {
    pub(super) fn insert(&mut self, now: Instant, origin: QueryOrigin, timeout: Duration) -> QueryKey {
        let queries = if origin.is_member { &mut self.members } else { &mut self.others };
        let is_expired = |query: &ReceivedQuery| query.deadline < now;
        while queries.len() >= RECEIVED_MAX || queries.values().next().is_some_and(is_expired) {
            queries.pop_first();
        }

        self.last_key += 1;
        let key = QueryKey(self.last_key);
        queries.insert(key, ReceivedQuery { origin, deadline: now + timeout, is_answered: false });
        key
    }

    pub(super) fn origin(&self, key: QueryKey) -> Option<&QueryOrigin> {
        let query = self.members.get(&key).or_else(|| self.others.get(&key))?;
        Some(&query.origin)
    }

    /// Whether the response with this payload exceeds the size limit. False for a query that is not held.
    pub(super) fn is_too_long(&self, cx: &Context, key: QueryKey, payload: &[u8]) -> bool {
        let Some(origin) = self.origin(key) else { return false };

        let message = encode(MessageKind::QueryResponse, &origin.response(cx.name(), payload));
        message.len() > cx.config().query_response_size_limit
    }

    /// Marks a query as answered, unless it cannot be answered with this payload. Returns its sender.
    pub(super) fn mark_answered(
        &mut self,
        cx: &Context,
        key: QueryKey,
        payload: &[u8],
    ) -> Result<QueryOrigin, RespondError> {
        if self.is_too_long(cx, key, payload) {
            return Err(RespondError::TooLong(cx.config().query_response_size_limit));
        }

        let query = self.members.get_mut(&key).or_else(|| self.others.get_mut(&key));
        let query = query.ok_or(RespondError::PastDeadline)?;
        if query.is_answered {
            return Err(RespondError::AlreadySent);
        }
        if cx.now() > query.deadline {
            return Err(RespondError::PastDeadline);
        }

        query.is_answered = true;
        Ok(query.origin.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(id: u32, is_member: bool) -> QueryOrigin {
        let addr = Address::new(&[10, 0, 0, 1], 1);
        QueryOrigin { ltime: 1, id, addr, is_sender: true, is_member, name: "a".into(), relay_factor: 0 }
    }

    #[test]
    fn queries_are_held_until_their_deadline_or_displaced_by_newer_ones() {
        let mut held = ReceivedQueries::default();
        let at = |s| Instant::ZERO + Duration::from_secs(s);
        let short = held.insert(at(0), origin(1, true), Duration::from_secs(1));
        let long = held.insert(at(0), origin(2, true), Duration::MAX);
        held.insert(at(1), origin(3, true), Duration::ZERO);
        assert!(held.members.contains_key(&short), "at its deadline it may be answered");
        held.insert(at(2), origin(4, true), Duration::ZERO);
        assert!(!held.members.contains_key(&short) && held.members.contains_key(&long));
        for id in 0..2 * RECEIVED_MAX as u32 {
            held.insert(at(3), origin(id, false), Duration::MAX);
        }
        assert!(held.members.contains_key(&long), "others do not displace the queries of members");
        for id in 0..2 * RECEIVED_MAX as u32 {
            held.insert(at(3), origin(id, true), Duration::MAX);
        }
        assert!(!held.members.contains_key(&long));
        assert_eq!((held.members.len(), held.others.len()), (RECEIVED_MAX, RECEIVED_MAX));
    }
}
