//! Probes, observations, and the answers to pings.

use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use crate::swim::cx::Cx;
use crate::swim::detector::ping::{PingOwner, Pings, StreamPing};
use crate::swim::detector::probe::{ProbeEnd, RelayChoice};
use crate::swim::detector::responder::admit_ping;
use crate::swim::detector::stream_ports::observes;
use crate::swim::exchange::request::Purpose;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Address, Peer};
use crate::swim::link::codecs::Encoding;
use crate::swim::machine::StreamId;
use crate::swim::member::Slot;
use crate::swim::members::update::Symptom;
use crate::swim::message::Piggyback;
use crate::swim::reachability::inquiry::Trigger;
use crate::swim::reachability::observation::ReportedDeath;
use crate::swim::time::Instant;
use crate::wire::swim::{Accusation, Ack, IndirectPing, Kind, Nack, Ping};

impl Gossip {
    pub(super) fn handle_probe_tick(&mut self, cx: &mut Cx<'_>) {
        // After a leave, a peer would take a ping for this node's return, and its answer could make the next
        // process at this address rejoin the cluster.
        if self.view.has_left() {
            return;
        }

        for ping in self.stream_ports.test_ports(&mut self.env, &self.view) {
            self.dial_ping(ping);
        }
        self.watch_sites(cx);

        let may_begin = self.prober.record_tick();
        if may_begin {
            self.begin_probe(cx);
        } else {
            let ping = self.prober.ping_again(&mut self.env, self.view.members());
            self.send_all(cx, ping);
        }
    }

    fn begin_probe(&mut self, cx: &mut Cx<'_>) {
        let is_cycle_complete = self.prober.advance_cycle(self.view.members());
        if is_cycle_complete {
            self.forget_gone(self.env.config().gossip_to_the_dead);
        }

        let Some(ping) = self.prober.begin(&mut self.env, cx, &self.view, &self.round_trips) else { return };
        let Some(target) = self.prober.target().filter(|_| ping.piggyback == Piggyback::Broadcasts) else {
            return self.send(cx, ping);
        };

        let target = &self.view.members()[target];
        let digest = self.list_digest_for_probe(cx, target);
        let attachment =
            cx.delegate.probe_attachment(target).map(|it| [&[Kind::User as u8], &it[..]].concat());
        let messages =
            [Some(&ping.message[..]), digest.as_deref(), attachment.as_deref()].into_iter().flatten();
        let parts = self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, &ping.to, messages);
        self.link.send_parts(&mut self.env, &ping.to, parts, Encoding::COMMON);
    }

    pub(super) fn repeat_probe(&mut self, cx: &mut Cx<'_>) {
        let Some(repeat) = self.prober.repeat(&mut self.env, self.view.members()) else { return };
        self.send(cx, repeat.ping);
        if repeat.is_first
            && let Some(target) = self.prober.target()
        {
            self.test_site_of(cx, target);
        }
        if repeat.is_inquiry_due {
            self.inquire_into_probe_target(cx);
        }
    }

    pub(super) fn dial_probe_target(&mut self) {
        if let Some(ping) = self.prober.stream_ping(self.view.members()) {
            let stream = self.dial_ping(ping);
            self.prober.attach_stream(stream);
        }
    }

    pub(super) fn ping_indirectly(&mut self, cx: &mut Cx<'_>, choice: RelayChoice) {
        let requests = self.prober.ask_relays(&mut self.env, &self.view, choice);
        self.send_all(cx, requests);
    }

    pub(super) fn end_probe_at_deadline(&mut self, cx: &mut Cx<'_>) {
        let end = self.prober.end_at_deadline(&mut self.env, cx, self.view.members());
        self.finish_probe(cx, end);
    }

    fn finish_probe(&mut self, cx: &mut Cx<'_>, end: ProbeEnd) {
        // The next probe may have the same target, so the suspicion must begin first.
        if let Some(unreachable) = end.unreachable {
            if end.is_host_silent {
                self.end_pause(cx, unreachable.slot);
            }
            self.suspect_unreachable(cx, unreachable);

            // A silent host has its verdict by now, unless most of its observers are down too.
            let is_local = self.view.members().remote_site(unreachable.slot).is_none();
            let lacks_verdict = !self.verdicts.contains(unreachable.slot);
            if end.is_host_silent && is_local && (lacks_verdict || self.are_most_unreachable()) {
                self.look_for_outage(cx);
            }
        }
        if let Some(stream) = end.stream {
            self.streams.abort(&mut self.env, stream);
        }
        if end.is_next_due {
            self.begin_probe(cx);
        }
    }

    /// Checks a member that a peer cannot reach, if this node observes it.
    pub(super) fn begin_check(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        if observes(self.env.config(), &self.view, slot) && !self.observations.is_running(slot) {
            let members = self.view.members();
            let round_trip = self.round_trips.get(self.env.config(), members, slot);
            let pings = self.observations.begin(&mut self.env, members, slot, Vec::new(), round_trip);
            self.send_pings(cx, pings);
        }
    }

    pub(super) fn advance_observation(&mut self, cx: &mut Cx<'_>, slot: Slot, due: Instant) {
        let death = self.observations.reported_death(slot).cloned();
        let (pings, symptom) = self.observations.time_out(&mut self.env, self.view.members(), slot, due);
        self.send_pings(cx, pings);

        if let Some(ReportedDeath { incarnation, reporter }) = death.filter(|_| symptom.is_some()) {
            let name = self.view.members()[slot].name.clone();
            let accusation = Accusation { incarnation, node: name.as_bytes(), from: reporter.as_bytes() };
            return self.apply_dead(cx, &accusation, Evidence::Refusal);
        }

        // Silence only confirms an existing suspicion. It doesn't count if this node's own probes fail too,
        // because this node's connection may be the cause.
        let may_confirm = self.prober.health() == 0 && self.view.suspects().any(|suspect| suspect == slot);
        if let Some(symptom) = symptom.filter(|symptom| *symptom == Symptom::Refusal || may_confirm) {
            self.suspect(cx, slot, symptom);
        }
    }

    /// Records an ack of a member. A refusal before it came from a firewall or a restart, so the port needs a new test.
    fn record_ack(&mut self, cx: &mut Cx<'_>, slot: Slot, round_trip: Option<Duration>) {
        if self.observations.is_refused(slot) {
            self.stream_ports.forget_port(slot);
        }
        self.record_contact(cx, slot, round_trip);
        self.record_answer(cx);
    }

    fn dial_ping(&mut self, ping: StreamPing) -> StreamId {
        self.streams.dial_ping(&mut self.env, ping.to, Purpose::Ping(ping.seq), ping.due)
    }

    /// Pings and dials a member.
    pub(super) fn send_pings(&mut self, cx: &mut Cx<'_>, pings: Pings) {
        self.send_all(cx, pings.datagrams);
        if let Some(ping) = pings.stream {
            self.dial_ping(ping);
        }
    }

    /// The part that waits for the ping with this number. It receives the ack, the nack or the refusal.
    fn owner_of(&self, seq: u32) -> Option<PingOwner> {
        let observation = |(member, sent)| PingOwner::Observation { member, sent };

        (self.prober.target_of(seq).map(PingOwner::Probe))
            .or_else(|| self.inquiries.member_of(seq).map(PingOwner::Inquiry))
            .or_else(|| self.observations.ping_of(seq).map(observation))
            .or_else(|| self.pending.has_ping(seq).then_some(PingOwner::Command))
            .or_else(|| self.responder.has_relay(seq).then_some(PingOwner::Relay))
            .or_else(|| self.verdicts.member_of(seq).map(PingOwner::Verdict))
            .or_else(|| self.sites.has_ping(seq).then_some(PingOwner::Site))
    }

    pub(super) fn handle_refused_ping(&mut self, cx: &mut Cx<'_>, seq: u32) {
        match self.owner_of(seq) {
            Some(PingOwner::Probe(target)) => {
                self.ping_indirectly(cx, RelayChoice::Observers);
                self.begin_check(cx, target);
            }
            Some(PingOwner::Inquiry(slot)) => self.inquiries.record_refusal(slot),
            Some(PingOwner::Site) => self.receive_site_refusal(cx, seq),
            // A paused member's refusal counts as an answer, because it shows that the host is up. The
            // inquirer may have missed the pause, or may have got no refusal itself.
            Some(PingOwner::Observation { member, .. }) if self.pauses.is_paused(member) => {
                self.record_contact(cx, member, None);
            }
            // A refusal is evidence only if this node, or the reporter of a death, has seen the port open.
            Some(PingOwner::Observation { member, .. })
                if self.stream_ports.has_open_port(member)
                    || self.observations.reported_death(member).is_some() =>
            {
                self.observations.record_refusal(&mut self.env, member);
            }
            _ => {}
        }
    }

    pub(super) fn receive_ping(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        ping: &Ping<'_>,
        probe_time: Instant,
    ) {
        if !admit_ping(&mut self.env, from, ping, false) {
            return;
        }

        // Only a member's probe carries a time, and it shows that the cluster lists this node here.
        if probe_time != Instant::ZERO {
            self.own_address.record_listed_here();
        }

        self.env.follow_probe_time(probe_time);
        self.view.restrict_codecs(cx.trusted_source(&ping.source).node, from, ping.codecs);
        if let Some(sender) = self.responder.answer_ping(&mut self.env, cx, self.view.members(), from, ping) {
            self.handle_named_ping(cx, from, sender);
        }
    }

    pub(super) fn handle_named_ping(&mut self, cx: &mut Cx<'_>, from: &Address, sender: Peer) {
        let accusation = self.recovery.handle_named_ping(&self.env, cx, &self.view, from, sender);
        self.send_all(cx, accusation);
    }

    pub(super) fn receive_indirect_ping(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        request: &IndirectPing<'_>,
    ) {
        let members = self.view.members();
        let Some(relayed) = self.responder.begin_relay(&mut self.env, cx, members, from, request) else {
            return;
        };

        self.send(cx, relayed.ping);
        let Some(slot) = relayed.unreachable_member else { return };
        self.begin_check(cx, slot);

        let requester = self.view.members().get(request.source.node);
        if requester.is_some_and(|requester| !cx.detects_unreachable(requester)) {
            self.inquire(cx, slot, Trigger::Peer);
        }
    }

    pub(super) fn receive_ack(&mut self, cx: &mut Cx<'_>, from: &Address, ack: &Ack<'_>) {
        let Some(owner) = self.owner_of(ack.seq) else {
            self.record_late_ack(from, ack);
            return;
        };
        match owner {
            PingOwner::Probe(target) => self.receive_probe_ack(cx, from, ack, target),
            PingOwner::Inquiry(slot) => {
                self.inquiries.end(&mut self.env, slot);
                self.record_answer(cx);
            }
            PingOwner::Site => self.receive_site_ack(cx, from, ack.seq),
            PingOwner::Observation { member, sent } => {
                self.record_ack(cx, member, Some(self.env.now().since(sent)));
            }
            PingOwner::Verdict(slot) => self.verdicts.record_ack(&mut self.env, slot),
            PingOwner::Command => self.pending.end_ping(&mut self.env, ack.seq),
            PingOwner::Relay => {
                let relayed = self.responder.end_relay(&mut self.env, self.view.members(), ack.seq);
                self.send_all(cx, relayed);
            }
        }
    }

    fn receive_probe_ack(&mut self, cx: &mut Cx<'_>, from: &Address, ack: &Ack<'_>, target: Slot) {
        self.own_address.record_reached();
        if !cx.may_claim_for(self.view.members()[target].name.as_bytes()) {
            self.prober.record_relayed_ack();
            return self.record_answer(cx);
        }

        self.view.learn_codecs(target, from, ack.codecs);
        let end = self.prober.end_with_ack(&mut self.env, cx, self.view.members(), ack);
        if end.round_trip.is_some() {
            self.prober.take_first_ping(ack.seq);
        } else if !self.record_late_ack(from, ack) {
            self.disseminator.record_loss(&self.env);
        }
        self.record_ack(cx, target, end.round_trip);
        self.verdicts.record_ack(&mut self.env, target);
        self.finish_probe(cx, end);
    }

    /// Measures the round trip of a probe's first ping, if the member itself has sent the ack. Returns whether it has.
    fn record_late_ack(&mut self, from: &Address, ack: &Ack<'_>) -> bool {
        let Some(ping) = self.prober.take_first_ping(ack.seq) else { return false };
        let members = self.view.members();
        let is_direct = from.same_socket(&members[ping.target].addr);
        if is_direct {
            let time = self.env.now().since(ping.sent);
            self.round_trips.record_late(&self.env, members, ping.target, time);
        }
        is_direct
    }

    pub(super) fn receive_nack(&mut self, cx: &mut Cx<'_>, from: &Address, nack: Nack) {
        match self.owner_of(nack.seq) {
            Some(PingOwner::Probe(_)) => self.record_answer(cx),
            Some(PingOwner::Inquiry(slot)) => {
                self.record_answer(cx);
                if let Some(confirmed) = self.inquiries.record_nack(&mut self.env, &self.verdicts, slot, from)
                {
                    self.declare_unreachable(cx, confirmed);
                }
            }
            _ => {}
        }
    }

    pub(super) fn record_answer(&mut self, cx: &mut Cx<'_>) {
        self.prober.record_answer();
        let accusations = self.recovery.record_answer(&self.env, &self.view);
        self.send_all(cx, accusations);
    }
}
