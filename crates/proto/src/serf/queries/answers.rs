//! Sends acks and responses to other nodes, directly and through relays, and relays those of other nodes.
//!
//! A query carries the address for its answers, so each kind of datagram has a quota.

use alloc::vec::Vec;

use crate::serf::context::Context;
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::message::encode;
use crate::serf::queries::incoming::QueryOrigin;
use crate::swim::{Address, Host, LoggedName, Peer, Quota, Severity, Topic};
use crate::wire::MessageKind;
use crate::wire::serf::{QueryResponse, RelayHeader, UdpAddr};

/// Most acks sent to members per second. The limit is far above the usual number of queries. It stops one
/// datagram with ten thousand queries from causing as many acks.
const ACK_QUOTA: u32 = 2048;
/// Most relay messages sent for this node's responses per second, enough for four queries with the highest
/// relay factor. Relays are the largest amplification that a single query can cause.
const RELAY_QUOTA: u32 = 1024;
/// Most bytes of query responses sent per second to all addresses that belong to no known member. A query
/// carries the address for its responses, so an attacker can enter the address of a third party.
const UNPROVEN_BYTES: u32 = 4 << 10;
/// First gossip protocol version whose members can relay.
const RELAYS_SINCE: u8 = 5;
/// In smaller clusters all candidates for relays are collected. Random draws could miss some of them.
const SMALL_CLUSTER: usize = 64;

#[derive(Debug)]
pub(super) struct AnswerSender {
    acks: Quota,
    relays: Quota,
    unproven: Quota,
}

impl AnswerSender {
    pub(super) fn new() -> Self {
        Self {
            acks: Quota::new(ACK_QUOTA),
            relays: Quota::new(RELAY_QUOTA),
            unproven: Quota::new(UNPROVEN_BYTES),
        }
    }

    /// Charges an ack to its quota. Returns whether it may be sent.
    pub(super) fn admit_ack(&mut self, cx: &mut Context, origin: &QueryOrigin) -> bool {
        // Acks to other addresses are limited in `admit_datagram`. They must not use up the quota for
        // members.
        if !origin.is_member || self.acks.take(cx.now()) {
            return true;
        }

        cx.stats.dropped_answers += 1;
        false
    }

    /// Sends an ack or a response to the address in the query, and through relays if the query asks for them.
    pub(super) fn send(
        &mut self,
        cx: &mut Context,
        table: &Table,
        origin: &QueryOrigin,
        answer: &QueryResponse<'_>,
    ) {
        // A query could name a third party as its sender, and have all members send answers there.
        let name = origin.name.as_bytes();
        if !origin.is_sender && !table.is_member_at(&origin.addr, name) {
            cx.stats.refused_answers += 1;
            return;
        }

        let message = encode(MessageKind::QueryResponse, answer);
        if self.admit_datagram(cx, table, &origin.addr, name, message.len()) {
            self.send_to_relays(cx, table, origin, &message);
            cx.send(Peer::new(origin.addr.clone(), origin.name.clone()), message);
        }
    }

    /// Forwards the encoded answer of another node to the node with this address and name.
    pub(super) fn relay(&mut self, cx: &mut Context, table: &Table, to: Address, name: &[u8], answer: &[u8]) {
        if self.admit_datagram(cx, table, &to, name, answer.len()) {
            cx.stats.relayed += 1;
            cx.send(Peer::new(to, name.into()), answer.to_vec());
        }
    }

    /// Returns whether `len` bytes may be sent to an address that a peer chose. Addresses of non-members are
    /// charged to a small quota that they share.
    fn admit_datagram(
        &mut self,
        cx: &mut Context,
        table: &Table,
        addr: &Address,
        name: &[u8],
        len: usize,
    ) -> bool {
        let is_member = table.is_member_at(addr, name);
        if addr.port == 0 || (!is_member && matches!(addr.host, Host::Other(_))) {
            cx.stats.refused_answers += 1;
            let text = format_args!("cannot send to '{}' at {addr}: invalid address", LoggedName(name));
            cx.notice(Severity::Debug, Topic::Serf, text);
            return false;
        }

        if !is_member && !self.unproven.take_many(cx.now(), len) {
            cx.stats.dropped_answers += 1;
            return false;
        }
        true
    }

    /// Sends an answer to as many relays as the query requests.
    fn send_to_relays(&mut self, cx: &mut Context, table: &Table, origin: &QueryOrigin, answer: &[u8]) {
        let wanted = usize::from(origin.relay_factor);
        if wanted == 0 || table.len() <= wanted {
            return;
        }

        let addr =
            UdpAddr { ip: origin.addr.host.as_bytes().into(), port: origin.addr.port.into(), zone: b"" };
        let mut message =
            encode(MessageKind::Relay, &RelayHeader { addr, dest_name: origin.name.as_bytes() });
        message.extend_from_slice(answer);

        let len = message.len();
        if len > cx.config().query_response_size_limit {
            cx.stats.dropped_relays += 1;
            let text = format_args!(
                "response of {len} bytes with its relay header is too long to relay, sent directly only"
            );
            cx.notice(Severity::Warn, Topic::Limit, text);
            return;
        }

        for at in choose_relays(cx, table, origin) {
            if !self.relays.take(cx.now()) {
                cx.stats.dropped_relays += 1;
                return;
            }
            cx.stats.relays_asked += 1;
            cx.send(table[at].to_peer(), message.clone());
        }
    }
}

/// Chooses random members as relays, and returns their indices. This node and the sender of the query are
/// excluded.
fn choose_relays(cx: &mut Context, table: &Table, origin: &QueryOrigin) -> Vec<usize> {
    let wanted = usize::from(origin.relay_factor);
    let me = cx.name().clone();
    let can_relay = |at: usize| {
        let member = &table[at];
        member.status() == Status::Alive
            && member.identity().protocol_max() >= RELAYS_SINCE
            && *member.name() != me
            && *member.name() != origin.name
    };

    let size = table.len();
    if size < SMALL_CLUSTER.max(3 * wanted) {
        let mut candidates: Vec<usize> = (0..size).filter(|at| can_relay(*at)).collect();
        cx.rng.shuffle(&mut candidates);
        candidates.truncate(wanted);
        return candidates;
    }

    let mut chosen = Vec::new();
    for _ in 0..3 * size {
        let at = cx.rng.below(size);
        if can_relay(at) && !chosen.contains(&at) {
            chosen.push(at);
        }
        if chosen.len() == wanted {
            break;
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::tests::{address, context, members};

    #[test]
    fn only_answers_to_non_members_use_the_small_quota() {
        let cx = &mut context();
        let members = members(&["a"]);
        let mut sender = AnswerSender::new();
        let answer = [0; UNPROVEN_BYTES as usize];

        for _ in 0..2 {
            sender.relay(cx, members.table(), address(2), b"a", &answer);
            sender.relay(cx, members.table(), address(9), b"a", &answer);
        }

        let recipients: Vec<Address> = cx.take_datagrams().into_iter().map(|sent| sent.to.addr).collect();
        assert_eq!(recipients, [address(2), address(9), address(2)]);
        assert_eq!(cx.stats.dropped_answers, 1);
    }
}
