//! Failure detection. In every interval this node pings one member. Without an ack, it also pings the member
//! over a stream and through other members. A member that still does not respond becomes suspect.
//!
//! ```text
//!   tick ─► direct ping ──ack──► done, healthier
//!               │ probe_timeout / 10
//!               ▼
//!           stream ping ──refused──► indirect pings by the observers (`crash.rs`)
//!               │ probe_timeout
//!               ▼
//!           indirect pings by random members ──ack──► done, healthier
//!               │ interval × (score + 1)
//!               ▼
//!           stream answered? ──yes──► done (UDP seems blocked)
//!               │ no
//!               ▼
//!           suspect; our own health worsens by the nacks that are missing
//! ```

use crate::prelude::*;
use crate::swim::{
    Address, CLAIM_MAX, CommandId, Cx, Gossip, Host, Identity, Instant, LoggedName, Member, Notification,
    Outcome, PART_OVERHEAD, Parts, Peer, Purpose, Severity, Slot, State, StreamId, Timer, Topic, accusation,
    encode,
};
use crate::wire::Kind;
use crate::wire::swim::{Ack, IndirectPing, Nack, Ping, Source};

/// Most acks to one datagram: the capacity of one compound message. Nested ones could hold thousands of pings.
const ACKS_MAX: usize = 255;
/// First gossip protocol version whose nodes answer pings over a stream.
const STREAM_PING_SINCE: u8 = 3;
/// First gossip protocol version whose nodes send nacks.
const NACK_SINCE: u8 = 4;
/// Largest ack that this node relays, in bytes.
const RELAYED_ACK_LEN: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Probe {
    pub(crate) seq: u32,
    pub(crate) target: Slot,
    incarnation: u32,
    sent: Instant,
    deadline: Instant,
    has_asked_relays: bool,
    expected_nacks: usize,
    /// The relays that sent a nack.
    nacks: Vec<Address>,
    stream: Option<StreamId>,
    stream_answered: bool,
    /// An ack for the target came from a peer whose certificate does not carry the target's name.
    has_relayed_ack: bool,
}

/// The response to the datagram being processed: the acks to all its pings, in one datagram to one address.
#[derive(Debug, Default)]
pub(crate) struct AckBatch {
    /// The recipient, and whether broadcasts are piggybacked.
    to: Option<(Peer, bool)>,
    parts: Parts,
    payload: Vec<u8>,
    /// Bytes that acks to an address without a known member may still use.
    pub(crate) allowance: usize,
    /// Whether the datagram has caused an indirect ping already. It may cause only one.
    pub(crate) relays: bool,
    /// Whether the datagram was encrypted.
    pub(crate) is_authentic: bool,
}

/// A ping on behalf of another node.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The node that sent the indirect ping, and its sequence number.
    to: Peer,
    seq: u32,
    /// Whether that node expects a nack if there is no ack.
    nack: bool,
}

impl Gossip {
    pub(crate) fn next_seq(&mut self) -> u32 {
        self.seq = self.seq.wrapping_add(1);
        self.seq
    }

    pub(crate) fn probe_tick(&mut self, cx: &mut Cx<'_>) {
        self.dial_subjects(cx);
        if self.probe.is_some() {
            self.schedule.probe_overdue = true;
        } else {
            self.begin_probe(cx);
        }
    }

    /// Returns the member to probe next. Nodes with equal member lists and synchronized clocks probe different members
    /// in each interval, so each member is probed once. Otherwise the choice is effectively random.
    fn next_target(&mut self, cx: &Cx<'_>) -> Option<Slot> {
        self.schedule.probes += 1;
        if self.schedule.probes >= self.members.present() {
            self.schedule.probes = 0;
            self.forget_gone_for(cx.now, self.config.gossip_to_the_dead);
        }
        let interval = self.config.probe_interval.as_nanos().max(1);
        let cursor = (u128::from(cx.now.as_nanos()) / interval) as usize;
        self.members.present_at(self.me, cursor)
    }

    pub(crate) fn forget_gone_for(&mut self, now: Instant, keep: Duration) {
        let me = self.my_name();
        let probed = self.probe.as_ref().map(|probe| self.members[probe.target].name.clone());
        self.members.forget(|m| {
            let forget = m.state.is_gone()
                && m.name != me
                && Some(&m.name) != probed.as_ref()
                && m.since.is_none_or(|since| now.since(since) > keep);
            if forget {
                // Drop the broadcasts about a forgotten member. Without recipients they would accumulate.
                self.queue.withdraw(&m.name, None);
                self.departed.insert(now, m.name.clone(), m.incarnation);
            }
            forget
        });
    }

    fn begin_probe(&mut self, cx: &mut Cx<'_>) {
        let Some(target) = self.next_target(cx) else { return };
        let interval = self.config.probe_interval.saturating_mul(self.health + 1);
        self.stats.degraded_probes += u64::from(interval > self.config.probe_interval);
        let seq = self.next_seq();
        let (incarnation, sent) = (self.members[target].incarnation, cx.now);
        self.ping_member(cx, target, seq);
        let (timeout, deadline) = (sent + self.config.probe_timeout, sent + interval);
        if sent + self.first_wait() < timeout.min(deadline) && self.answers_streams(target) {
            self.timers.set(Timer::ProbeUnanswered, sent + self.first_wait());
        }
        if timeout < deadline {
            self.timers.set(Timer::ProbeTimeout, timeout);
        }
        self.timers.set(Timer::ProbeDeadline, deadline);
        self.probe = Some(Probe { seq, target, incarnation, sent, deadline, ..Probe::default() });
    }

    pub(crate) fn answers_streams(&self, slot: Slot) -> bool {
        let member = &self.members[slot];
        !self.config.disable_stream_pings
            && member.protocol_max() >= STREAM_PING_SINCE
            && !self.config.stream_ping_exempt.contains(&member.name)
    }

    /// Pings a member. With [`crate::swim::Config::buddy`], the ping of a suspected member carries the accusation.
    pub(crate) fn ping_member(&mut self, cx: &mut Cx<'_>, target: Slot, seq: u32) {
        let member = &self.members[target];
        let (to, name) = (member.peer(), member.name.as_bytes());
        let ping = self.ping_message(seq, name);
        if member.state == State::Alive || !self.config.buddy {
            return self.send_direct(cx, &to, &ping, true);
        }
        let suspect = accusation(Kind::Suspect, member.incarnation, name, self.config.name.as_bytes());
        self.send_messages(&to, &[&ping, &suspect], self.common_encoding(target));
    }

    /// Dials the stream port of a member that has not sent an ack within [`Gossip::first_wait`]; see `crash.rs`.
    pub(crate) fn probe_unanswered(&mut self, cx: &Cx<'_>) {
        let Some(probe) = self.probe.take() else { return };
        let (peer, purpose) = (self.members[probe.target].peer(), Purpose::Ping(probe.seq));
        let stream = Some(self.stream_ping(cx.now, peer, purpose, probe.deadline));
        self.probe = Some(Probe { stream, ..probe });
    }

    /// Asks other members to ping the target, once per probe: its `observers`, or else random members.
    pub(crate) fn ping_indirectly(&mut self, cx: &mut Cx<'_>, observers: bool) {
        let Some(mut probe) = self.probe.take_if(|probe| !probe.has_asked_relays) else { return };
        self.timers.cancel(Timer::ProbeTimeout);
        probe.has_asked_relays = true;
        let (seq, target) = (probe.seq, probe.target);
        let (me, max) = (self.me, self.config.indirect_checks);
        let can_relay = |slot: Slot, m: &Member| slot != me && slot != target && m.state == State::Alive;
        let relays = if observers {
            let observers = self.members.neighbours(target, true).take(self.config.observers);
            observers.filter(|slot| can_relay(*slot, &self.members[*slot])).take(max).collect()
        } else {
            self.members.random(me, &mut self.rng, max, &can_relay)
        };
        for relay in relays {
            let (to, nack) = (self.members[relay].peer(), self.members[relay].protocol_max() >= NACK_SINCE);
            probe.expected_nacks += usize::from(nack);
            let Identity { name, addr: Address { host, port }, .. } = &*self.members[target];
            let (target, node) = (host.as_bytes().into(), name.as_bytes());
            let message = IndirectPing { seq, target, port: *port, node, nack, source: self.source() };
            self.send_direct(cx, &to, &encode(Kind::IndirectPing, &message), true);
        }
        self.probe = Some(probe);
    }

    pub(crate) fn stream_pinged(&mut self, id: StreamId, answered: bool) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.stream == Some(id)) {
            probe.stream = None;
            probe.stream_answered |= answered;
        }
    }

    /// Ends a probe without an ack. The target becomes suspect, unless it answered the stream ping.
    pub(crate) fn probe_ended(&mut self, cx: &mut Cx<'_>) {
        let Some(probe) = self.probe.take() else { return };
        let name = self.members[probe.target].name.clone();
        let name = LoggedName(name.as_bytes());
        if probe.stream_answered {
            let text = format_args!(
                "Was able to connect to {name} over TCP but UDP probes failed, network may be misconfigured"
            );
            self.notice(cx.now, Severity::Warn, Topic::Probe, text);
            return self.finish_probe(cx, probe, -1);
        }
        self.stats.failed_probes += 1;
        let text = format_args!("Suspect {name} has failed, no acks received");
        self.notice(cx.now, Severity::Info, Topic::Probe, text);
        // The next probe may have the same target, so the suspicion must begin first.
        self.suspect_member(cx, probe.target, probe.incarnation);
        if probe.has_relayed_ack {
            self.update_suspicion(cx.now, probe.target, |suspicion| suspicion.is_prolonged = true);
        }
        let missing = if probe.expected_nacks == 0 { 1 } else { probe.expected_nacks - probe.nacks.len() };
        self.finish_probe(cx, probe, missing as i32);
    }

    fn finish_probe(&mut self, cx: &mut Cx<'_>, probe: Probe, health: i32) {
        self.stats.probe_time.record(cx.now.since(probe.sent));
        self.timers.cancel(Timer::ProbeUnanswered);
        self.timers.cancel(Timer::ProbeTimeout);
        self.timers.cancel(Timer::ProbeDeadline);
        if let Some(stream) = probe.stream {
            self.abort(stream);
        }
        self.change_health(health);
        if mem::take(&mut self.schedule.probe_overdue) {
            self.begin_probe(cx);
        }
    }

    /// Changes the health score of the local node. A higher score is worse.
    pub(crate) fn change_health(&mut self, delta: i32) {
        let max = self.config.awareness_max_multiplier - 1;
        self.health = self.health.saturating_add_signed(delta).min(max);
    }

    pub(crate) fn on_ping(&mut self, cx: &mut Cx<'_>, from: &Address, ping: &Ping<'_>) {
        if !self.check_ping_target(cx, ping, from) {
            return;
        }
        let source = cx.source(&ping.source);
        self.restrict_codecs(source.node, from, ping.codecs);
        let Some((to, is_member)) = self.answer_address(from, source) else { return };
        let is_full = self.acks.parts.len() >= ACKS_MAX;
        if is_full || self.acks.to.as_ref().is_some_and(|(first, _)| first.addr != to) {
            self.stats.dropped_answers += 1;
            return;
        }
        let is_proven = is_member || self.acks.is_authentic;
        self.acks.payload.clear();
        let payload = cx.delegate.ack_payload(&mut self.acks.payload).then(|| self.acks.payload[..].into());
        let ack = Ack { seq: ping.seq, payload, codecs: self.codecs_for(ping.codecs) };
        let len = self.acks.parts.write(Kind::Ack, |w| ack.write(w));
        let is_first = self.acks.to.is_none();
        if !(is_proven || is_first && self.may_answer(cx.now, from, &to, len, true)) {
            // Fall back to the shortest possible ack: the sequence number alone, encoded like a nack.
            self.acks.parts.pop();
            let len = self.acks.parts.write(Kind::Ack, |w| Nack { seq: ping.seq }.write(w));
            if !self.may_answer(cx.now, from, &to, len, false) {
                self.acks.parts.pop();
                self.stats.dropped_answers += 1;
                return;
            }
        }
        if !is_first {
            return;
        }
        let sender = self.named_peer(to, source.node);
        if !is_member && !ping.node.is_empty() {
            self.pinged_by_non_member(cx, from, &sender);
        }
        self.acks.to = Some((sender, is_proven));
    }

    /// Whether an ack of `len` bytes may be sent to an address without a known member. An ack to the sender is free
    /// while `AckBatch::allowance` bytes are left. Beyond that only the first ack is sent, if it is a full one
    /// (`payload`) or goes to another address. It uses a small quota per second that all such addresses share.
    fn may_answer(&mut self, now: Instant, from: &Address, to: &Address, len: usize, payload: bool) -> bool {
        let len = len + PART_OVERHEAD;
        if from == to && len <= self.acks.allowance {
            self.acks.allowance -= len;
            return true;
        }
        self.acks.to.is_none() && (payload || from != to) && self.unproven.take_many(now, len)
    }

    /// Sends the acks to all pings of one datagram together.
    pub(crate) fn send_acks(&mut self, cx: &mut Cx<'_>) {
        let Some((to, piggyback)) = self.acks.to.take() else { return };
        self.parts.clear();
        mem::swap(&mut self.parts, &mut self.acks.parts);
        self.send_with_broadcasts(cx, &to, piggyback);
    }

    /// Omits a name that is empty or longer than [`CLAIM_MAX`]. Allocates only if no member has the name.
    fn named_peer(&self, addr: Address, name: &[u8]) -> Peer {
        let shared = self.members.get(name).map(|member| member.name.clone());
        Peer { addr, name: shared.or_else(|| (1..=CLAIM_MAX).contains(&name.len()).then(|| name.into())) }
    }

    /// Whether a ping is meant for this node. Logs it if not.
    pub(crate) fn check_ping_target(&mut self, cx: &Cx<'_>, ping: &Ping<'_>, from: &Address) -> bool {
        let is_for_me = ping.node.is_empty() || ping.node == self.config.name.as_bytes();
        if !is_for_me {
            let text = format_args!("Got ping for unexpected node '{}' from={from}", LoggedName(ping.node));
            self.notice(cx.now, Severity::Warn, Topic::BadPacket, text);
        }
        is_for_me
    }

    /// Returns the address for the response to a ping, if a datagram can reach it, and whether a member has that host.
    fn answer_address(&mut self, from: &Address, source: &Source<'_>) -> Option<(Address, bool)> {
        let has_source = !source.addr.is_empty() && source.port != 0;
        let to = if has_source { Address::new(&source.addr, source.port) } else { from.clone() };
        if matches!(to.host, Host::Other(_)) && !matches!(from.host, Host::Other(_)) {
            self.stats.bad_messages += 1;
            return None;
        }
        let is_member = self.is_member_at(source.node, &to);
        Some((to, is_member))
    }

    /// Whether a member with this name has this host and is not gone.
    fn is_member_at(&self, name: &[u8], addr: &Address) -> bool {
        let member = self.members.get(name).filter(|m| !name.is_empty() && !m.state.is_gone());
        member.is_some_and(|m| m.addr.same_host(addr))
    }

    pub(crate) fn on_indirect_ping(&mut self, cx: &mut Cx<'_>, from: &Address, request: &IndirectPing<'_>) {
        let port = if request.port == 0 { self.config.bind_port } else { request.port };
        let target = Address::new(&request.target, port);
        // No member has such a long name, or a non-IP address in an IP network.
        let is_invalid = matches!(target.host, Host::Other(_)) && !matches!(from.host, Host::Other(_));
        if request.node.len() > CLAIM_MAX || is_invalid {
            self.stats.bad_messages += 1;
            return;
        }
        let source = cx.source(&request.source);
        let Some((to, sender_is_member)) = self.answer_address(from, source) else { return };
        let seq = self.next_seq();
        let ping = self.ping_message(seq, request.node);
        // Bytes sent to addresses without a known member count towards their shared quota.
        let ack_len = if sender_is_member || to == *from { 0 } else { RELAYED_ACK_LEN };
        let ping_len = if self.is_member_at(request.node, &target) { 0 } else { ping.len() };
        let (unproven, max) = (ack_len + ping_len, self.config.limits.max_relays);
        let may_relay = !mem::replace(&mut self.acks.relays, true) && max > 0;
        if !may_relay || (unproven > 0 && !self.unproven.take_many(cx.now, unproven)) {
            self.stats.dropped_answers += 1;
            return;
        }
        // Sequence numbers wrap around, so the next higher one in use is the oldest.
        if self.relays.len() >= max
            && let Some((&oldest, _)) = self.relays.range(seq..).chain(&self.relays).next()
        {
            self.relays.remove(&oldest);
            self.timers.cancel(Timer::Relay(oldest));
            self.stats.dropped_answers += 1;
        }
        self.timers.set(Timer::Relay(seq), cx.now + self.config.probe_timeout);
        let to = self.named_peer(to, source.node);
        self.relays.insert(seq, Relay { to, seq: request.seq, nack: request.nack });
        // Piggyback no broadcasts: the target is probably down, and they would be lost.
        self.send_direct(cx, &self.named_peer(target, request.node), &ping, false);
        if let Some(subject) = self.members.find(request.node).filter(|_| sender_is_member) {
            self.check(cx, subject);
        }
    }

    pub(crate) fn on_ack(&mut self, cx: &mut Cx<'_>, from: &Address, ack: &Ack<'_>) {
        let seq = ack.seq;
        if let Some(mut probe) = self.probe.take_if(|probe| probe.seq == seq) {
            if !cx.may_claim_for(self.members[probe.target].name.as_bytes()) {
                probe.has_relayed_ack = true;
                self.probe = Some(probe);
                // The ack counts as a nack: a relay responded, so this node's own connection works.
                return self.on_nack(cx.now, from, seq);
            }
            self.set_codecs(probe.target, from, ack.codecs);
            let rtt = cx.now.since(probe.sent);
            if !probe.has_asked_relays && rtt <= self.config.probe_timeout {
                let member = &self.members[probe.target];
                let payload = ack.payload.as_deref().unwrap_or_default();
                cx.notify(Notification::PingCompleted { member, rtt, payload });
            }
            if let Some(seq) = self.check_of(probe.target) {
                self.end_check(seq);
            }
            self.answered(cx.now);
            return self.finish_probe(cx, probe, -1);
        }
        if self.checks.contains_key(&seq) {
            self.answered(cx.now);
            self.end_check(seq);
        } else if let Some((id, sent)) = self.pings.remove(&seq) {
            self.timers.cancel(Timer::Ping(seq));
            self.done(id, Outcome::Pong(cx.now.since(sent)));
        } else if let Some(relay) = self.relays.remove(&seq) {
            self.timers.cancel(Timer::Relay(seq));
            self.send_relayed(cx, &relay.to, &encode(Kind::Ack, &Ack { seq: relay.seq, ..Ack::default() }));
        }
    }

    pub(crate) fn relay_timed_out(&mut self, cx: &mut Cx<'_>, seq: u32) {
        if let Some(Relay { to, seq, nack: true }) = self.relays.remove(&seq) {
            self.send_relayed(cx, &to, &encode(Kind::Nack, &Nack { seq }));
        }
    }

    fn send_relayed(&mut self, cx: &mut Cx<'_>, to: &Peer, message: &[u8]) {
        let member = to.name.as_ref().and_then(|n| self.members.get(n.as_bytes()));
        let piggyback = member.is_some_and(|m| m.addr.same_host(&to.addr));
        self.send_direct(cx, to, message, piggyback);
    }

    pub(crate) fn on_nack(&mut self, now: Instant, from: &Address, seq: u32) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.seq == seq) else { return };
        // Each relay counts once. Otherwise a malicious peer could improve this node's health with repeated nacks.
        if probe.nacks.len() < probe.expected_nacks && !probe.nacks.contains(from) {
            probe.nacks.push(from.clone());
        }
        self.answered(now);
    }

    /// Runs a ping command. Without `piggyback`, a peer that is down or foreign uses up and receives no gossip.
    pub(crate) fn ping_on_request(&mut self, cx: &mut Cx<'_>, id: CommandId, peer: Peer, piggyback: bool) {
        let seq = self.next_seq();
        self.timers.set(Timer::Ping(seq), cx.now + self.config.probe_timeout);
        self.pings.insert(seq, (id, cx.now));
        self.send_direct(cx, &peer, &self.ping_message(seq, peer.name()), piggyback);
    }

    pub(crate) fn source(&self) -> Source<'_> {
        let me = &self.members[self.me];
        Source { addr: me.addr.host.as_bytes().into(), port: me.addr.port, node: me.name.as_bytes() }
    }

    fn ping_message(&self, seq: u32, node: &[u8]) -> Vec<u8> {
        encode(Kind::Ping, &Ping { seq, node, source: self.source(), codecs: self.config.codecs() })
    }
}
