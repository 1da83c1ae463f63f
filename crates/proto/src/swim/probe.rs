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
    Address, CLAIM_MAX, CommandId, Cx, Gossip, Host, Instant, LoggedName, Member, Name, Notification,
    Outcome, PART_OVERHEAD, Parts, Peer, Purpose, Severity, Slot, State, StreamId, Timer, Topic, accusation,
    encode,
};
use crate::wire::Kind;
use crate::wire::swim::{Ack, IndirectPing, Nack, Ping, Source};

/// Most acks to one datagram: as many as one compound message can hold pings. Nested compound messages could
/// hold thousands.
const ACKS_MAX: usize = 255;
/// First gossip protocol version whose nodes answer pings over a stream.
const STREAM_PING_SINCE: u8 = 3;
/// First gossip protocol version whose nodes send nacks.
const NACK_SINCE: u8 = 4;
/// Largest ack that this node relays, in bytes.
const RELAYED_ACK_LEN: usize = 32;

#[derive(Debug)]
pub(crate) struct Probe {
    pub(crate) seq: u32,
    pub(crate) target: Slot,
    incarnation: u32,
    sent: Instant,
    deadline: Instant,
    /// Whether no relay has been asked yet.
    is_direct: bool,
    expected_nacks: usize,
    /// The relays that sent a nack. Each counts once.
    nacks: Vec<Address>,
    pub(crate) stream: Option<StreamId>,
    stream_answered: bool,
    /// An ack for the target came from a peer whose certificate does not carry the target's name.
    has_relayed_ack: bool,
}

/// The response to the datagram being processed: the acks to all its pings, in one datagram to one address.
#[derive(Debug, Default)]
pub(crate) struct AckBatch {
    to: Option<Peer>,
    /// Whether broadcasts are piggybacked.
    piggyback: bool,
    parts: Parts,
    /// Buffer for the payload of an ack.
    payload: Vec<u8>,
    /// Bytes that acks to an address without a known member may still use. Starts at three quarters of the
    /// received datagram's size.
    pub(crate) allowance: usize,
    /// Whether the datagram has caused an indirect ping already. It may cause only one.
    pub(crate) relays: bool,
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

    /// Returns the member to probe next. Nodes with equal member lists and synchronized clocks probe
    /// different members in each interval, so each member is probed once. Otherwise the choice is effectively
    /// random.
    fn next_target(&mut self, cx: &Cx<'_>) -> Option<Slot> {
        self.schedule.probes += 1;
        if self.schedule.probes >= self.members.present() {
            self.schedule.probes = 0;
            self.forget_gone_for(cx.now, self.config.gossip_to_the_dead);
        }
        let interval = self.config.probe_interval.as_nanos().max(1);
        let mut cursor = (u128::from(cx.now.as_nanos()) / interval) as usize;
        self.members.walk(self.me, &mut cursor, 1, &|_, m| !m.state.is_gone()).pop()
    }

    pub(crate) fn forget_gone_for(&mut self, now: Instant, keep: Duration) {
        let me = self.my_name();
        let probed = self.probe.as_ref().map(|probe| self.members[probe.target].name.clone());
        let Self { queue, departed, .. } = self;
        self.members.forget(|m| {
            let forget = m.state.is_gone()
                && m.name != me
                && Some(&m.name) != probed.as_ref()
                && m.since.is_none_or(|since| now.since(since) > keep);
            if forget {
                // Drop the broadcasts about a forgotten member. Without recipients they would accumulate.
                queue.withdraw(&m.name, None);
                departed.insert(now, m.name.clone(), m.incarnation);
            }
            forget
        });
    }

    fn begin_probe(&mut self, cx: &mut Cx<'_>) {
        let Some(target) = self.next_target(cx) else { return };
        let interval = self.config.probe_interval.saturating_mul(self.health + 1);
        self.stats.degraded_probes += u64::from(interval > self.config.probe_interval);
        let seq = self.next_seq();
        let incarnation = self.members[target].incarnation;
        self.ping_member(cx, target, seq);
        let direct_ends = cx.now + self.config.probe_timeout;
        let deadline = cx.now + interval;
        let allowance = cx.now + self.first_wait();
        if allowance < direct_ends.min(deadline) && self.answers_streams(target) {
            self.timers.set(Timer::ProbeUnanswered, allowance);
        }
        if direct_ends < deadline {
            self.timers.set(Timer::ProbeTimeout, direct_ends);
        }
        self.timers.set(Timer::ProbeDeadline, deadline);
        self.probe = Some(Probe {
            seq,
            target,
            incarnation,
            sent: cx.now,
            deadline,
            is_direct: true,
            expected_nacks: 0,
            nacks: Vec::new(),
            stream: None,
            stream_answered: false,
            has_relayed_ack: false,
        });
    }

    pub(crate) fn answers_streams(&self, slot: Slot) -> bool {
        let member = &self.members[slot];
        !self.config.disable_stream_pings
            && member.protocol_max() >= STREAM_PING_SINCE
            && !self.config.stream_ping_exempt.contains(&member.name)
    }

    /// Pings a member. With [`crate::swim::Config::buddy`], the ping of a suspected member carries the accusation,
    /// so that the member can refute it at once.
    pub(crate) fn ping_member(&mut self, cx: &mut Cx<'_>, target: Slot, seq: u32) {
        let member = &self.members[target];
        let (to, state, incarnation) = (member.peer(), member.state, member.incarnation);
        let ping = self.ping_message(seq, member.name.as_bytes());
        if state == State::Alive || !self.config.buddy {
            self.send_direct(cx, &to, &ping, true);
        } else {
            let (node, me) = (self.members[target].name.as_bytes(), self.members[self.me].name.as_bytes());
            let suspect = accusation(Kind::Suspect, incarnation, node, me);
            self.send_messages(&to, &[&ping, &suspect], self.common_encoding(target));
        }
    }

    /// Dials the stream port of a member that has not sent an ack within [`Gossip::first_wait`]. If the
    /// process is gone, its host refuses the connection.
    pub(crate) fn probe_unanswered(&mut self, cx: &Cx<'_>) {
        let Some(Probe { seq, target, deadline, .. }) = self.probe else { return };
        let stream = self.stream_ping(cx.now, self.members[target].peer(), Purpose::Ping(seq), deadline);
        if let Some(probe) = &mut self.probe {
            probe.stream = Some(stream);
        }
    }

    /// Asks other members to ping the target, once per probe: its observers if `observers` is true, else
    /// random members.
    pub(crate) fn ping_indirectly(&mut self, cx: &mut Cx<'_>, observers: bool) {
        let Some(mut probe) = self.probe.take_if(|probe| probe.is_direct) else { return };
        self.timers.cancel(Timer::ProbeTimeout);
        probe.is_direct = false;
        let target = probe.target;
        let (name, addr) = (self.members[target].name.clone(), self.members[target].addr.clone());
        let (me, max) = (self.me, self.config.indirect_checks);
        let can_relay = |slot: Slot, m: &Member| slot != me && slot != target && m.state == State::Alive;
        let relays = if observers {
            let observers = self.observers(target).filter(|slot| can_relay(*slot, &self.members[*slot]));
            observers.take(max).collect()
        } else {
            self.members.random(me, &mut self.rng, max, &can_relay)
        };
        for relay in relays {
            let relay = &self.members[relay];
            let nack = relay.protocol_max() >= NACK_SINCE;
            probe.expected_nacks += usize::from(nack);
            let to = relay.peer();
            let message = IndirectPing {
                seq: probe.seq,
                target: addr.host.as_bytes().into(),
                port: addr.port,
                node: name.as_bytes(),
                nack,
                source: self.source(),
            };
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
        if probe.stream_answered {
            let text = format_args!(
                "Was able to connect to {} over TCP but UDP probes failed, network may be misconfigured",
                LoggedName(name.as_bytes())
            );
            self.notice(cx.now, Severity::Warn, Topic::Probe, text);
            return self.finish_probe(cx, probe, -1);
        }
        self.stats.failed_probes += 1;
        let missing = match probe.expected_nacks {
            0 => 1,
            expected => expected.saturating_sub(probe.nacks.len()),
        };
        let me = self.my_name();
        let text = format_args!("Suspect {} has failed, no acks received", LoggedName(name.as_bytes()));
        self.notice(cx.now, Severity::Info, Topic::Probe, text);
        // The next probe may have the same target, so the suspicion must begin first.
        self.suspect(cx, probe.incarnation, name.as_bytes(), me.as_bytes());
        if let Some(suspicion) =
            self.members.suspicions.get_mut(&probe.target).filter(|_| probe.has_relayed_ack)
        {
            suspicion.is_prolonged = true;
            self.reset_suspicion_timer(cx.now, probe.target);
        }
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

    pub(crate) fn on_ping(&mut self, cx: &mut Cx<'_>, from: &Address, authentic: bool, ping: &Ping<'_>) {
        if !ping.node.is_empty() && ping.node != self.config.name.as_bytes() {
            return self.wrong_ping_target(cx, ping.node, from);
        }
        let source = cx.source(&ping.source);
        self.restrict_codecs(source.node, from, ping.codecs);
        let Some((to, is_member)) = self.answer_address(from, source) else { return };
        let is_full = self.acks.parts.len() >= ACKS_MAX;
        if is_full || self.acks.to.as_ref().is_some_and(|first| first.addr != to) {
            self.stats.dropped_answers += 1;
            return;
        }
        let is_proven = is_member || authentic;
        let mut payload = mem::take(&mut self.acks.payload);
        payload.clear();
        let has_payload = cx.delegate.ack_payload(&mut payload);
        let (seq, codecs) = (ping.seq, self.codecs_for(ping.codecs));
        let ack = Ack { seq, payload: has_payload.then(|| payload.as_slice().into()), codecs };
        let len = self.acks.parts.write(Kind::Ack, |w| ack.write(w));
        self.acks.payload = payload;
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
        if is_first {
            self.acks.to = Some(Peer { addr: to, name: self.shared_name(source.node) });
            self.acks.piggyback = is_proven;
        }
    }

    /// Whether an ack of `len` bytes may be sent to an address without a known member. An ack to the sender
    /// is free while `AckBatch::allowance` bytes are left. Beyond that only the first ack is sent, if it is a
    /// full one (`payload`) or goes to another address. It uses a small quota per second that all such
    /// addresses share.
    fn may_answer(&mut self, now: Instant, from: &Address, to: &Address, len: usize, payload: bool) -> bool {
        let len = len + PART_OVERHEAD;
        if from == to && len <= self.acks.allowance {
            self.acks.allowance -= len;
            return true;
        }
        let is_first = self.acks.to.is_none();
        is_first && (payload || from != to) && self.unproven.take_many(now, len)
    }

    /// Sends the acks to all pings of one datagram together.
    pub(crate) fn send_acks(&mut self, cx: &mut Cx<'_>) {
        let Some(to) = self.acks.to.take() else { return };
        mem::swap(&mut self.parts, &mut self.acks.parts);
        self.send_with_broadcasts(cx, &to, self.acks.piggyback);
        mem::swap(&mut self.parts, &mut self.acks.parts);
        self.acks.parts.clear();
    }

    /// Returns a received name. Allocates only if no member has the name. `None` if it is empty or longer
    /// than [`CLAIM_MAX`].
    fn shared_name(&self, name: &[u8]) -> Option<Name> {
        match self.members.get(name) {
            Some(member) => Some(member.name.clone()),
            None => (1..=CLAIM_MAX).contains(&name.len()).then(|| name.into()),
        }
    }

    pub(crate) fn wrong_ping_target(&mut self, cx: &Cx<'_>, node: &[u8], from: &Address) {
        let node = LoggedName(node);
        let text = format_args!("Got ping for unexpected node '{node}' from={from}");
        self.notice(cx.now, Severity::Warn, Topic::BadPacket, text);
    }

    /// Returns the address for the response to a ping, and whether a known member has that host. `None` if a
    /// datagram cannot reach the address.
    fn answer_address(&mut self, from: &Address, source: &Source<'_>) -> Option<(Address, bool)> {
        let to = if source.addr.is_empty() || source.port == 0 {
            from.clone()
        } else {
            Address::new(&source.addr, source.port)
        };
        if matches!(to.host, Host::Other(_)) && !matches!(from.host, Host::Other(_)) {
            self.stats.bad_messages += 1;
            return None;
        }
        let is_member = self.is_member_at(source.node, &to);
        Some((to, is_member))
    }

    /// Whether a member with this name has this host and is not gone.
    fn is_member_at(&self, name: &[u8], addr: &Address) -> bool {
        !name.is_empty()
            && self.members.get(name).is_some_and(|m| !m.state.is_gone() && m.addr.same_host(addr))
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
        // Each datagram causes one indirect ping at most. Bytes sent to addresses without a known member
        // count towards their shared quota.
        let ack_len = if sender_is_member || to == *from { 0 } else { RELAYED_ACK_LEN };
        let ping_len = if self.is_member_at(request.node, &target) { 0 } else { ping.len() };
        let unproven = ack_len + ping_len;
        let max = self.config.limits.max_relays;
        if mem::replace(&mut self.acks.relays, true)
            || max == 0
            || (unproven > 0 && !self.unproven.take_many(cx.now, unproven))
        {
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
        let to = Peer { addr: to, name: self.shared_name(source.node) };
        self.relays.insert(seq, Relay { to, seq: request.seq, nack: request.nack });
        let target = Peer { addr: target, name: self.shared_name(request.node) };
        // Piggyback no broadcasts: the target is probably down, and they would be lost.
        self.send_direct(cx, &target, &ping, false);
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
                return self.on_nack(from, seq);
            }
            self.set_codecs(probe.target, from, ack.codecs);
            let rtt = cx.now.since(probe.sent);
            if probe.is_direct && rtt <= self.config.probe_timeout {
                let member = &self.members[probe.target];
                let payload = ack.payload.as_deref().unwrap_or_default();
                cx.notify(Notification::PingCompleted { member, rtt, payload });
            }
            self.end_check_of(probe.target);
            return self.finish_probe(cx, probe, -1);
        }
        if self.end_check(seq) {
            return;
        }
        if let Some((id, sent)) = self.pings.remove(&seq) {
            self.timers.cancel(Timer::Ping(seq));
            self.done(id, Outcome::Pong(cx.now.since(sent)));
        } else if let Some(Relay { to, seq: theirs, .. }) = self.relays.remove(&seq) {
            self.timers.cancel(Timer::Relay(seq));
            self.send_relayed(cx, &to, &encode(Kind::Ack, &Ack { seq: theirs, ..Ack::default() }));
        }
    }

    pub(crate) fn relay_timed_out(&mut self, cx: &mut Cx<'_>, seq: u32) {
        if let Some(Relay { to, seq: theirs, nack: true }) = self.relays.remove(&seq) {
            self.send_relayed(cx, &to, &encode(Kind::Nack, &Nack { seq: theirs }));
        }
    }

    fn send_relayed(&mut self, cx: &mut Cx<'_>, to: &Peer, message: &[u8]) {
        let member = to.name.as_ref().and_then(|n| self.members.get(n.as_bytes()));
        let piggyback = member.is_some_and(|m| m.addr.same_host(&to.addr));
        self.send_direct(cx, to, message, piggyback);
    }

    pub(crate) fn on_nack(&mut self, from: &Address, seq: u32) {
        if let Some(probe) = self.probe.as_mut().filter(|p| p.seq == seq && !p.is_direct) {
            // Each relay counts once. Otherwise a malicious peer could improve this node's health score with
            // repeated nacks.
            if probe.nacks.len() < probe.expected_nacks && !probe.nacks.contains(from) {
                probe.nacks.push(from.clone());
            }
        }
    }

    pub(crate) fn ping_on_request(&mut self, cx: &mut Cx<'_>, id: CommandId, peer: Peer) {
        let seq = self.next_seq();
        self.timers.set(Timer::Ping(seq), cx.now + self.config.probe_timeout);
        self.pings.insert(seq, (id, cx.now));
        self.send_direct(cx, &peer, &self.ping_message(seq, peer.name()), true);
    }

    pub(crate) fn source(&self) -> Source<'_> {
        let me = &self.members[self.me];
        Source { addr: me.addr.host.as_bytes().into(), port: me.addr.port, node: me.name.as_bytes() }
    }

    fn ping_message(&self, seq: u32, node: &[u8]) -> Vec<u8> {
        encode(Kind::Ping, &Ping { seq, node, source: self.source(), codecs: self.config.codecs() })
    }
}
