//! Responses to the pings and indirect pings of other nodes.

use core::mem;

use crate::swim::config::ALIAS_PREFIX;
use crate::swim::cx::Cx;
use crate::swim::detector::acks::{AckBatch, Acks};
use crate::swim::detector::relays::{Relay, Relays};
use crate::swim::detector::requester::{Requester, is_member_at, is_routable, named_peer};
use crate::swim::env::Env;
use crate::swim::identity::{Address, LoggedName, Peer};
use crate::swim::limits::CLAIM_MAX;
use crate::swim::log::{Severity, Topic};
use crate::swim::member::Slot;
use crate::swim::members::table::Members;
use crate::swim::message::{Outgoing, Piggyback, encode_ping};
use crate::swim::quota::Quota;
use crate::wire::packet::Opened;
use crate::wire::swim::{IndirectPing, Ping};

/// Bytes per second that all addresses without a known member get beyond the bytes they sent. The source
/// address of a datagram is easily forged: without this limit, an attacker could amplify traffic to a third
/// party. HashiCorp's Serf has no such limit.
const UNPROVEN_BYTES: u32 = 256;
/// Largest ack that this node relays, in bytes.
const RELAYED_ACK_LEN: usize = 32;

/// Answers pings and relays indirect pings, within one limit for addresses without a known member.
#[derive(Debug)]
pub(crate) struct Responder {
    batch: AckBatch,
    relays: Relays,
    /// Whether the current datagram has had an indirect ping already. It may cause only one.
    has_relayed: bool,
    unproven: Quota,
}

/// A ping on behalf of another node.
#[derive(Debug)]
pub(crate) struct RelayedPing {
    pub(crate) ping: Outgoing,
    /// The target, if it is a member and another member cannot reach it.
    pub(crate) unreachable_member: Option<Slot>,
}

impl Responder {
    pub(crate) fn new() -> Self {
        Self {
            batch: AckBatch::default(),
            relays: Relays::default(),
            has_relayed: false,
            unproven: Quota::new(UNPROVEN_BYTES),
        }
    }

    /// Starts the response to a datagram of `received` bytes.
    pub(crate) fn begin_datagram(&mut self, datagram: &Opened<'_>, received: usize) {
        self.batch.reset(datagram, received);
        self.has_relayed = false;
    }

    /// The acks to all pings of the current datagram.
    pub(crate) fn acks(&self) -> Option<Acks<'_>> {
        self.batch.acks()
    }

    /// Adds the ack to a ping. Returns the requester if it is not a member but has pinged this node by name,
    /// once for each datagram.
    pub(crate) fn answer_ping(
        &mut self,
        env: &mut Env,
        cx: &mut Cx<'_>,
        members: &Members,
        from: &Address,
        ping: &Ping<'_>,
    ) -> Option<Peer> {
        let Some(requester) = Requester::new(members, from, cx.trusted_source(&ping.source)) else {
            env.stats.bad_messages += 1;
            return None;
        };

        let is_first = self.batch.recipient().is_none();
        if !self.batch.add(env, cx, members, &mut self.unproven, &requester, ping) {
            env.stats.dropped_answers += 1;
            return None;
        }

        if is_first && !requester.is_member && !ping.node.is_empty() {
            return self.batch.recipient().cloned();
        }
        None
    }

    /// Begins to relay an indirect ping, unless it is invalid or exceeds a limit.
    pub(crate) fn begin_relay(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        members: &Members,
        from: &Address,
        request: &IndirectPing<'_>,
    ) -> Option<RelayedPing> {
        let port = if request.port == 0 { env.config().bind_port } else { request.port };
        let target = Address::new(&request.target, port);
        // No member has such a long name, or a non-IP address in an IP network.
        let is_valid = request.node.len() <= CLAIM_MAX && is_routable(&target, from);
        let requester = match Requester::new(members, from, cx.trusted_source(&request.source)) {
            Some(requester) if is_valid => requester,
            _ => {
                env.stats.bad_messages += 1;
                return None;
            }
        };

        let seq = env.next_seq();
        let message = encode_ping(env.config(), seq, request.node);

        // Bytes sent to addresses without a known member count towards their shared quota.
        let ack_len = if requester.is_member || requester.is_sender { 0 } else { RELAYED_ACK_LEN };
        let ping_len = if is_member_at(members, request.node, &target) { 0 } else { message.len() };
        if !self.admit_relay(env, ack_len + ping_len) {
            env.stats.dropped_answers += 1;
            return None;
        }

        let relay = Relay {
            requester: requester.peer(members),
            requester_seq: request.seq,
            wants_nack: request.nack,
        };
        self.relays.insert(env, seq, relay);

        // Piggyback no broadcasts: the target is probably down, and they would be lost.
        let to = named_peer(members, target, request.node);
        let ping = Outgoing { to, message, piggyback: Piggyback::Nothing };
        let unreachable_member = if requester.is_member { members.find(request.node) } else { None };
        Some(RelayedPing { ping, unreachable_member })
    }

    /// Counts a relay that sends `unproven` bytes to addresses without a known member. Returns false if it
    /// exceeds a limit.
    fn admit_relay(&mut self, env: &Env, unproven: usize) -> bool {
        let has_relayed = mem::replace(&mut self.has_relayed, true);
        if has_relayed || env.config().limits.max_relays == 0 {
            return false;
        }
        unproven == 0 || self.unproven.take_many(env.now(), unproven)
    }

    /// Whether the ping of a relay has this sequence number.
    pub(crate) fn has_relay(&self, seq: u32) -> bool {
        self.relays.contains(seq)
    }

    /// Ends a relay after the ack of its target. Returns the ack for the requester.
    pub(crate) fn end_relay(&mut self, env: &mut Env, members: &Members, seq: u32) -> Option<Outgoing> {
        self.relays.end_with_ack(env, members, seq)
    }

    /// Ends a relay without an ack. Returns the nack, if the requester expects one.
    pub(crate) fn time_out_relay(&mut self, members: &Members, seq: u32) -> Option<Outgoing> {
        self.relays.time_out(members, seq)
    }
}

/// Returns true if a ping is meant for this node. Logs it otherwise, but without a warning if the sender only checks a name.
pub(crate) fn admit_ping(env: &mut Env, from: &Address, ping: &Ping<'_>, is_name_check: bool) -> bool {
    let aliases = env.alias.iter().chain(&env.seed_aliases);
    let is_for_me =
        ping.node.is_empty() || aliases.chain([&env.config().name]).any(|name| name.as_bytes() == ping.node);
    if !is_for_me {
        let text = format_args!("Got ping for unexpected node '{}' from={from}", LoggedName(ping.node));
        // A starting node pings its own alias to find out whether it is a copy, so such pings are expected.
        let is_expected = is_name_check || ping.node.starts_with(ALIAS_PREFIX.as_bytes());
        env.log(if is_expected { Severity::Debug } else { Severity::Warn }, Topic::BadPacket, text);
    }
    is_for_me
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{address, cx, env, peer, slot, view};
    use crate::wire::swim::Source;

    const PLAINTEXT: Opened<'static> = Opened { payload: &[], encrypted: false };

    fn source(peer: &Peer) -> Source<'_> {
        Source { addr: peer.addr.host.as_bytes().into(), port: peer.addr.port, node: peer.name() }
    }

    #[test]
    fn only_acks_to_a_member_take_broadcasts() {
        let mut env = env();
        let view = view(&mut env, 2);
        let mut responder = Responder::new();

        for (sender, is_member) in [(peer(1), true), (peer(9), false)] {
            let ping = Ping { seq: 1, node: b"n0", source: source(&sender), ..Ping::default() };
            responder.begin_datagram(&PLAINTEXT, 100);
            let unknown =
                responder.answer_ping(&mut env, &mut cx(&mut ()), view.members(), &sender.addr, &ping);

            let acks = responder.acks().unwrap();
            assert_eq!(acks.to, &sender);
            assert_eq!(acks.takes_broadcasts, is_member);
            assert_eq!(unknown.is_none(), is_member);
        }
    }

    #[test]
    fn acks_to_a_forged_source_stay_within_the_quota() {
        let mut env = env();
        let view = view(&mut env, 1);
        let mut responder = Responder::new();
        let third_party = peer(8);
        let ping = Ping { seq: 1, source: source(&third_party), ..Ping::default() };

        let mut sent = 0;
        for _ in 0..100 {
            responder.begin_datagram(&PLAINTEXT, 1000);
            responder.answer_ping(&mut env, &mut cx(&mut ()), view.members(), &address(9), &ping);
            sent += responder.acks().map_or(0, |acks| acks.parts.size());
        }

        assert!((200..=UNPROVEN_BYTES as usize).contains(&sent), "{sent} bytes");
    }

    #[test]
    fn datagram_causes_only_one_relay() {
        let mut env = env();
        let view = view(&mut env, 3);
        let mut responder = Responder::new();
        let sender = peer(1);
        let target = address(2);
        let request = IndirectPing {
            seq: 5,
            target: target.host.as_bytes().into(),
            port: target.port,
            node: b"n2",
            nack: true,
            source: source(&sender),
        };

        responder.begin_datagram(&PLAINTEXT, 100);
        let mut relay =
            || responder.begin_relay(&mut env, &cx(&mut ()), view.members(), &sender.addr, &request);

        let first = relay().unwrap();
        assert_eq!(first.ping.to, peer(2));
        assert_eq!(first.unreachable_member, Some(slot(&view, 2)));
        assert!(relay().is_none());
    }
}
