//! Queries of other nodes: which ones can still be answered, and how acks and responses are sent and relayed.

use crate::prelude::*;
use crate::serf::{Certificate, QueryKey, Serf, Status, decode, encode};
use crate::swim::{Address, Host, Instant, LoggedName, Name, Peer, Severity, Topic};
use crate::wire::serf::{QueryResponse, RelayHeader, UdpAddr};
use crate::wire::{Malformed, MessageKind, Reader};

/// Most queries held for answers: this many from members, and as many from other addresses. At 100 queries a second
/// they last longer than the default timeout in large clusters. At the limit the oldest query is dropped.
const RECEIVED_MAX: usize = 4096;
/// First gossip protocol version whose members can relay.
const RELAYS_SINCE: u8 = 5;
/// In smaller clusters all candidates are collected. Random draws could miss some of them.
const SMALL: usize = 64;

/// Why a response was not sent. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RespondError {
    /// The encoded response exceeds `query_response_size_limit`. Nothing was sent; a shorter one is still accepted.
    #[error("response exceeds limit of {0} bytes")]
    TooLong(usize),
    /// This node has already responded. Each node may respond once.
    #[error("response already sent")]
    AlreadySent,
    /// The query has timed out, or newer queries have displaced it. Nothing was sent.
    #[error("response is past the deadline")]
    PastDeadline,
}

/// The sender of a query, and where it expects acks and responses.
#[derive(Debug, Clone)]
pub(crate) struct QueryOrigin {
    pub(crate) ltime: u64,
    pub(crate) id: u32,
    pub(crate) addr: Address,
    /// Whether the query came from `addr`. Otherwise another node forwarded it, or the address is forged.
    pub(crate) is_sender: bool,
    /// Whether a member of this name is on the host of `addr`.
    pub(crate) is_member: bool,
    /// Empty if the query has no name.
    pub(crate) name: Name,
    pub(crate) relay_factor: u8,
}

#[derive(Debug)]
struct Query {
    origin: QueryOrigin,
    deadline: Instant,
    answered: bool,
}

/// Queries that can be answered, in the order of their arrival. Queries of members have a separate limit.
#[derive(Debug, Default)]
pub(crate) struct ReceivedQueries {
    members: BTreeMap<QueryKey, Query>,
    others: BTreeMap<QueryKey, Query>,
    last: u64,
}

impl ReceivedQueries {
    pub(crate) fn insert(&mut self, now: Instant, origin: QueryOrigin, timeout: Duration) -> QueryKey {
        let queries = if origin.is_member { &mut self.members } else { &mut self.others };
        let is_expired = |query: &Query| query.deadline < now;
        while queries.len() >= RECEIVED_MAX || queries.values().next().is_some_and(is_expired) {
            queries.pop_first();
        }
        self.last += 1;
        let key = QueryKey(self.last);
        queries.insert(key, Query { origin, deadline: now + timeout, answered: false });
        key
    }

    fn get_mut(&mut self, key: QueryKey) -> Option<&mut Query> {
        self.members.get_mut(&key).or_else(|| self.others.get_mut(&key))
    }

    /// The name of the node that sent a query. Empty if it is unknown.
    pub(crate) fn sender(&mut self, key: QueryKey) -> Name {
        self.get_mut(key).map(|query| query.origin.name.clone()).unwrap_or_default()
    }
}

impl Serf {
    pub(crate) fn respond(&mut self, key: QueryKey, payload: &[u8]) -> Result<(), RespondError> {
        let limit = self.config.query_response_size_limit;
        let me = self.name().clone();
        let query = self.received_queries.get_mut(key).ok_or(RespondError::PastDeadline)?;
        if encode(MessageKind::QueryResponse, &query.origin.answer(&me, 0, payload)).len() > limit {
            return Err(RespondError::TooLong(limit));
        }
        if query.answered {
            return Err(RespondError::AlreadySent);
        }
        if self.now > query.deadline {
            return Err(RespondError::PastDeadline);
        }
        query.answered = true;
        let origin = query.origin.clone();
        self.send_answer(&origin, 0, payload);
        Ok(())
    }

    /// Sends an ack or a response to the address in the query, and through relays if the query asks for them.
    pub(crate) fn send_answer(&mut self, origin: &QueryOrigin, flags: u32, payload: &[u8]) {
        let me = self.name().clone();
        let answer = origin.answer(&me, flags, payload);
        let name = origin.name.as_bytes();
        if self.is_me(name) && self.is_our_address(&origin.addr) {
            return self.receive_answer(None, None, &answer);
        }
        // A query could name a third party as its sender, and have all members send answers there.
        if !origin.is_sender && !self.is_member_at(&origin.addr, name) {
            self.stats.refused_answers += 1;
            return;
        }
        let message = encode(MessageKind::QueryResponse, &answer);
        if self.may_send(&origin.addr, name, message.len()) {
            self.relay_to_others(origin, &message);
            self.datagrams.push((Peer::new(origin.addr.clone(), origin.name.clone()), message));
        }
    }

    pub(crate) fn is_our_address(&self, addr: &Address) -> bool {
        addr.same_socket(&self.config.gossip.advertise)
    }

    /// Whether a member of this name is on this host. The port may differ.
    pub(crate) fn is_member_at(&self, addr: &Address, name: &[u8]) -> bool {
        self.table.get(name).is_some_and(|member| member.addr.same_host(addr))
    }

    /// Whether `len` bytes may be sent to an address that a peer chose. Addresses of non-members share a small quota.
    fn may_send(&mut self, addr: &Address, name: &[u8], len: usize) -> bool {
        let is_member = self.is_member_at(addr, name);
        if addr.port == 0 || (!is_member && matches!(addr.host, Host::Other(_))) {
            self.stats.refused_answers += 1;
            let text = format_args!("cannot send to '{}' at {addr}: invalid address", LoggedName(name));
            self.notice(Severity::Debug, Topic::Serf, text);
            return false;
        }
        let is_allowed = is_member || self.unproven.take_many(self.now, len);
        self.stats.dropped_answers += u64::from(!is_allowed);
        is_allowed
    }

    /// Sends an answer to as many relays as the query requests.
    fn relay_to_others(&mut self, origin: &QueryOrigin, answer: &[u8]) {
        let wanted = usize::from(origin.relay_factor);
        if wanted == 0 || self.table.len() <= wanted {
            return;
        }
        let QueryOrigin { addr, name, .. } = origin;
        let addr = UdpAddr { ip: addr.host.as_bytes().into(), port: addr.port.into(), zone: b"" };
        let mut message = encode(MessageKind::Relay, &RelayHeader { addr, dest_name: name.as_bytes() });
        message.extend_from_slice(answer);
        if message.len() > self.config.query_response_size_limit {
            let len = message.len();
            self.stats.dropped_relays += 1;
            let text = format_args!(
                "response of {len} bytes with its relay header is too long to relay, sent directly only"
            );
            return self.notice(Severity::Warn, Topic::Limit, text);
        }
        for at in self.choose_relays(origin, wanted) {
            if !self.relays.take(self.now) {
                self.stats.dropped_relays += 1;
                return;
            }
            self.stats.relays_asked += 1;
            let relay = &self.table[at];
            self.datagrams.push((Peer::new(relay.addr.clone(), relay.name.clone()), message.clone()));
        }
    }

    /// Chooses random members as relays. This node and the sender of the query are excluded.
    fn choose_relays(&mut self, origin: &QueryOrigin, wanted: usize) -> Vec<usize> {
        let Self { table, rng, config, .. } = self;
        let fits = |at: &usize| {
            let member = &table[*at];
            member.status() == Status::Alive
                && member.protocol_max() >= RELAYS_SINCE
                && member.name != config.gossip.name
                && member.name != origin.name
        };
        let (n, mut chosen) = (table.len(), Vec::new());
        if n < SMALL.max(3 * wanted) {
            chosen.extend((0..n).filter(fits));
            rng.shuffle(&mut chosen);
            chosen.truncate(wanted);
            return chosen;
        }
        for at in (0..3 * n).map(|_| rng.below(n)).filter(fits) {
            chosen.extend((!chosen.contains(&at)).then_some(at));
            if chosen.len() == wanted {
                break;
            }
        }
        chosen
    }

    /// Forwards an answer of another node. Rejects other kinds, or an attacker could send any message to any address.
    pub(crate) fn relay(&mut self, certificate: Certificate<'_>, body: &[u8]) -> Result<(), Malformed> {
        let r = &mut Reader::new(body);
        let header = RelayHeader::read(r)?;
        let message = r.rest();
        let answer = decode(MessageKind::QueryResponse, message)?;
        let addr = Address::new(&header.addr.ip, u16::try_from(header.addr.port).unwrap_or(0));
        if self.is_me(header.dest_name) && self.is_our_address(&addr) {
            self.receive_answer(certificate, None, &answer);
        } else if self.may_send(&addr, header.dest_name, message.len()) {
            self.stats.relayed += 1;
            self.datagrams.push((Peer::new(addr, header.dest_name.into()), message.to_vec()));
        }
        Ok(())
    }
}

impl QueryOrigin {
    fn answer<'a>(&self, me: &'a Name, flags: u32, payload: &'a [u8]) -> QueryResponse<'a> {
        let payload = (!payload.is_empty()).then(|| payload.into());
        QueryResponse { ltime: self.ltime, id: self.id, from: me.as_bytes(), flags, payload }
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
