//! Applies claims about members, and passes their changes to the parts.

use core::time::Duration;

use super::{Gossip, Merged};
use crate::swim::cx::Cx;
use crate::swim::delegate::{Claim, Notification};
use crate::swim::detector::recovery::{AccusingPeer, notify_of_unknown_accuser};
use crate::swim::finding::{Evidence, Finding};
use crate::swim::identity::Address;
use crate::swim::member::{Slot, State};
use crate::swim::members::incarnation::INCARNATION_TRUSTED;
use crate::swim::members::update::{AliveOutcome, Change, Unreachable, Update};
use crate::swim::message::{alive_claim, direct_accusation};
use crate::swim::reachability::inquiry::{Trigger, is_inquirer};
use crate::swim::reachability::observation::ReportedDeath;
use crate::swim::suspicion::shortest;
use crate::swim::time::Instant;
use crate::wire::swim::{Accusation, Alive, Kind};

/// Members that restart together have refuted the deaths of their former runs after this many probe intervals.
/// Like a suspicion, that takes longer in a large cluster and under load.
const YOUNG_INTERVALS: u32 = 2;

impl Gossip {
    pub(super) fn receive_alive(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        alive: &Alive<'_>,
        pause: Option<Duration>,
    ) {
        if !self.env.config().allows(&from.host) {
            self.env.stats.refused_claims += 1;
            return;
        }

        let running = self.paused_peer(alive.node).and_then(|slot| self.pauses.until(slot));
        self.apply_alive(cx, &alive_claim(self.env.config(), alive));
        if let Some(duration) = pause {
            // A further announcement does not extend a pause.
            let remaining = running.map_or(duration, |until| until.since(self.env.now()));
            self.receive_pause(cx, alive, duration.min(remaining));
        }
    }

    pub(super) fn receive_suspect(&mut self, cx: &mut Cx<'_>, from: &Address, accusation: &Accusation<'_>) {
        // An outdated suspicion is normal and needs no direct answer, unless this node's incarnation is so
        // high that peers accept it only in steps.
        let own = self.view.local().incarnation;
        let has_missed_refutation = accusation.incarnation < own && own > INCARNATION_TRUSTED;
        self.apply_suspect(cx, accusation);
        self.answer_accusation(cx, accusation, AccusingPeer { addr: from, has_missed_refutation });
    }

    pub(super) fn receive_dead(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        accusation: &Accusation<'_>,
        evidence: Evidence,
    ) {
        if self.accused_from_afar(accusation).is_some() {
            return self.apply_suspect(cx, accusation);
        }
        if evidence == Evidence::Silence && self.is_unsuspected(accusation.node) {
            self.apply_suspect(cx, accusation);
            // If the member is really dead, peers have ended their suspicions, so no confirmation will come.
            return self.view.shorten_suspicion(&mut self.env, accusation);
        }
        if evidence == Evidence::Refusal
            && let Some(slot) = self.possibly_restarted(accusation)
        {
            let members = self.view.members();
            let reporter = members.share_name(accusation.from);
            let death = ReportedDeath { incarnation: accusation.incarnation, reporter };
            let pings = self.observations.test_death(&mut self.env, members, slot, death);
            return self.send_pings(cx, pings);
        }

        // A peer reports this node's name as dead to invite it to take the name over from another address.
        if accusation.node == self.env.config().name.as_bytes() {
            self.own_address.record_listed_elsewhere(false);
        }

        let has_missed_refutation = accusation.incarnation < self.view.local().incarnation;
        self.apply_dead(cx, accusation, evidence);
        self.answer_accusation(cx, accusation, AccusingPeer { addr: from, has_missed_refutation });
    }

    /// Whether this node lists a peer as alive, or has only just begun to suspect it. A silent member is
    /// suspected for seconds before its death, so a node that declares such a peer dead was probably cut off.
    fn is_unsuspected(&self, name: &[u8]) -> bool {
        let Some(slot) = self.view.members().find(name) else { return false };
        let member = &self.view.members()[slot];
        let is_recent = |since| self.env.now().since(since) < self.env.config().probe_timeout;
        let is_new = member.state == State::Suspect && member.since.is_some_and(is_recent);
        (member.state == State::Alive || is_new) && slot != self.view.me() && !self.pauses.is_paused(slot)
    }

    /// The member that is reported to have ended or left, if this node has only just started. The news may then be
    /// older than this node, and about the former run of a member that has restarted with it.
    fn possibly_restarted(&self, accusation: &Accusation<'_>) -> Option<Slot> {
        let slot = self.view.members().find(accusation.node)?;
        let member = &self.view.members()[slot];
        let interval = self.env.wait(self.env.config().probe_interval);
        let is_young = self.env.uptime() < shortest(YOUNG_INTERVALS, self.view.members().known(), interval);
        let would_die = !member.state.is_gone()
            && member.incarnation <= accusation.incarnation
            && slot != self.view.me()
            && !self.pauses.is_paused(slot);
        (is_young && would_die).then_some(slot)
    }

    fn answer_accusation(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>, peer: AccusingPeer<'_>) {
        notify_of_unknown_accuser(&self.env, cx, &self.view, accusation, peer.addr);
        if let Some(refutation) =
            self.recovery.answer_accusation(&self.env, &self.view, accusation.node, peer)
        {
            self.send(cx, refutation);
        }
    }

    pub(super) fn apply_alive(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>) -> Merged {
        if claim.name == self.env.config().name.as_bytes() {
            let address = claim.addr();
            if self.own_address.is_former(&address) {
                return Merged::Completely;
            }
            // A claim on a stream doesn't show where peers list this node, which may have dialled itself.
            if cx.connected_host.is_none() && address.same_socket(&self.view.local().addr) {
                self.own_address.record_listed_here();
            }
        }

        let before = self.view.members().get(claim.name).map(|member| member.state);
        match self.view.apply_alive(&mut self.env, cx, claim) {
            AliveOutcome::Ignored => {}
            AliveOutcome::Applied(update) => {
                let has_joined = before.is_none_or(State::is_gone);
                if has_joined && !self.record_join(cx, claim.name) {
                    self.disseminator.withdraw(&update.broadcast.subject);
                    self.handle_change(cx, update.change);
                } else {
                    self.spread(cx, update);
                }
            }
            AliveOutcome::Unverified => self.dial_unverified(),
            AliveOutcome::NeedsRoom(claim) => {
                // At the limit, members that are gone are forgotten early.
                self.forget_gone(Duration::ZERO);
                if let Some(update) = self.view.add_member(&mut self.env, cx, &claim) {
                    self.spread(cx, update);
                }
            }
            AliveOutcome::Conflict { slot, claimant } => {
                // Peers that have missed a move pass on the old address, so their word doesn't show a second node.
                if cx.comes_from(&claimant) || (slot == self.view.me() && self.own_address.is_name_taken()) {
                    let name = &self.view.members()[slot].name;
                    cx.notify(Notification::Disputed { name, other: &claimant });
                }

                let needs_check = self.recovery.record_claimant(&self.env, &self.view, slot, claimant);
                if needs_check {
                    self.begin_check(cx, slot);
                    self.inquire(cx, slot, Trigger::Peer);
                    self.suspect_if_moved(cx, slot);
                }
            }
            AliveOutcome::Outdated { known } => self.request_refutation(cx, claim, known),
            AliveOutcome::Departed { last } => {
                self.request_refutation(cx, claim, last);
                return Merged::AwaitingRefutation;
            }
        }
        Merged::Completely
    }

    pub(super) fn apply_suspect(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>) {
        if self.paused_peer(accusation.node).is_some() {
            return;
        }
        if let Some(update) = self.view.apply_suspect(&mut self.env, cx, accusation) {
            self.spread(cx, update);
        }
    }

    pub(super) fn apply_dead(&mut self, cx: &mut Cx<'_>, accusation: &Accusation<'_>, evidence: Evidence) {
        if let Some(slot) = self.paused_peer(accusation.node)
            && accusation.from != accusation.node
            && accusation.incarnation >= self.view.members()[slot].incarnation
            && self.pauses.hold_death(
                slot,
                Finding { evidence, reporter: self.view.members().share_name(accusation.from) },
            )
        {
            return;
        }

        let is_leave = accusation.from == accusation.node;
        let successor = if is_leave { self.possibly_restarted(accusation) } else { None };
        let Some(update) = self.view.apply_dead(&mut self.env, cx, accusation, evidence) else { return };
        self.spread(cx, update);

        // Gossip skips members that have left, so tell this one directly. It only refutes if it has restarted.
        if let Some(member) = successor.map(|slot| &self.view.members()[slot]) {
            let accusation =
                direct_accusation(self.env.config(), Kind::Dead, member.incarnation, member.peer());
            self.send(cx, accusation);
        }
    }

    pub(super) fn suspect_unreachable(&mut self, cx: &mut Cx<'_>, unreachable: Unreachable) {
        if self.pauses.is_paused(unreachable.slot) {
            return;
        }
        if let Some(update) = self.view.suspect_unreachable(&mut self.env, cx, unreachable) {
            self.spread(cx, update);
        }
    }

    /// Accuses a member directly, because its refutation may have been lost. Returns false if its suspicion ends now.
    fn call_before_death(&mut self, cx: &mut Cx<'_>, slot: Slot) -> bool {
        let config = self.env.config();
        let travel = self.round_trips.waits(config, self.view.members(), slot).travel;
        let answer_time = self.env.wait(config.gossip_interval.max(travel));
        if !self.view.begin_last_call(&mut self.env, slot, answer_time) {
            return false;
        }

        let member = &self.view.members()[slot];
        let accusation = direct_accusation(self.env.config(), Kind::Dead, member.incarnation, member.peer());
        self.send(cx, accusation);
        true
    }

    pub(super) fn expire_suspicion(&mut self, cx: &mut Cx<'_>, slot: Slot, due: Instant) {
        if self.call_before_death(cx, slot) {
            return;
        }

        // Peers have witnessed a verdict, so this node's own connection is not what has failed.
        let last_answer =
            if self.verdicts.contains(slot) { self.env.now() } else { self.recovery.last_answer() };
        let Some(expiry) = self.view.expire_suspicion(&mut self.env, cx, slot, due, last_answer) else {
            return;
        };

        self.spread(cx, expiry.update);
        if let Some(accusation) = expiry.direct_accusation {
            self.disseminator.withdraw(&self.view.members()[slot].name);
            self.send(cx, accusation);
        }
    }

    fn request_refutation(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>, known: u32) {
        let accusation = self.recovery.request_refutation(&self.env, cx, claim, known);
        self.send_all(cx, accusation);
    }

    /// Queues the broadcast of an update, and passes its change to the other parts.
    pub(super) fn spread(&mut self, cx: &mut Cx<'_>, update: Update) {
        let broadcast = self.with_own_pause(update.broadcast);
        // Peers count the accusers, so a confirmation must not replace the accusation that is still queued.
        if matches!(update.change, Change::Confirmed) {
            self.disseminator.keep_urgent(&broadcast.subject);
        }
        self.disseminator.enqueue(&mut self.env, &self.link, broadcast, None);
        self.handle_change(cx, update.change);
    }

    pub(super) fn handle_change(&mut self, cx: &mut Cx<'_>, change: Change) {
        if let Change::Alive(slot) | Change::Moved(slot) | Change::Gone(slot) = change
            && slot != self.view.me()
        {
            self.pauses.remove(&mut self.env, slot);
        }

        match change {
            Change::SuspectedLocally | Change::Confirmed => {}
            Change::Alive(slot) => self.end_verdict(cx, slot),
            Change::Moved(slot) => {
                self.stream_ports.forget_port(slot);
                self.round_trips.forget(slot);
                self.end_verdict(cx, slot);
            }
            Change::SuspectedByPeer(slot) => {
                self.begin_check(cx, slot);
                if self.detects_unreachable(cx) && is_inquirer(cx, &self.view, slot) {
                    self.inquire(cx, slot, Trigger::Peer);
                }
            }
            Change::Gone(slot) => {
                self.recovery.schedule_invitation(&mut self.env, &self.view.members()[slot]);
                self.end_verdict(cx, slot);
                self.sites.member_gone(&mut self.env, self.view.members(), slot);
            }
            Change::Refuted => self.prober.change_health(self.env.config(), 1),
        }
    }

    /// Forgets the members that have been gone for longer than `keep`, in all parts.
    pub(super) fn forget_gone(&mut self, keep: Duration) {
        for forgotten in self.view.forget_gone(self.env.now(), keep, self.prober.target()) {
            // Without recipients, the broadcasts about forgotten members would accumulate.
            self.disseminator.withdraw(&forgotten.member.name);
            self.stream_ports.forget_port(forgotten.slot);
            self.round_trips.forget(forgotten.slot);
            self.prober.forget(forgotten.slot);
            self.sites.forget(forgotten.slot);
        }
    }

    pub(super) fn dial_unverified(&mut self) {
        while let Some(peer) = self.view.start_verification(&mut self.env) {
            self.streams.dial_for_verification(&mut self.env, peer);
        }
    }
}
