//! Inquiries into silent members, and the verdicts on them.

use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use crate::swim::broadcast::Readers;
use crate::swim::cx::Cx;
use crate::swim::finding::Evidence;
use crate::swim::identity::{Address, Name};
use crate::swim::member::Slot;
use crate::swim::members::table::RingDirection;
use crate::swim::members::update::{Symptom, Unreachable};
use crate::swim::message::Verdict;
use crate::swim::origin::Origin;
use crate::swim::reachability::inquiry::{Confirmed, Progress, SWEPT_BY_SURVIVOR, Subject, Trigger};
use crate::swim::reachability::messages::encode_report;
use crate::swim::reachability::observation;
use crate::wire::swim::{Accusation, IndirectPing};

impl Gossip {
    pub(super) fn detects_unreachable(&self, cx: &Cx<'_>) -> bool {
        cx.detects_unreachable(self.view.local())
    }

    pub(super) fn inquire_into_probe_target(&mut self, cx: &mut Cx<'_>) {
        if let Some(target) = self.prober.take_inquiry() {
            self.inquire(cx, target, Trigger::Probe);
        }
    }

    pub(super) fn inquire(&mut self, cx: &mut Cx<'_>, slot: Slot, trigger: Trigger) {
        let members = self.view.members();
        let is_decided = self.verdicts.contains(slot) || self.sites.is_lost(members, slot);
        if !self.detects_unreachable(cx) || is_decided {
            return;
        }

        let ack_wait = self.env.wait(self.round_trips.waits(self.env.config(), members, slot).ack);
        let subject = Subject { slot, trigger, ack_wait, substitutes: self.substitutes_for(slot) };
        let pings = self.inquiries.begin(&mut self.env, cx, &self.view, subject);
        self.send_pings(cx, pings);
    }

    pub(super) fn advance_inquiry(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        match self.inquiries.time_out(&mut self.env, self.view.members(), &self.verdicts, slot) {
            Some(Progress::Pings(pings)) => self.send_pings(cx, pings),
            Some(Progress::Confirmed(confirmed)) => self.declare_unreachable(cx, confirmed),
            // Another member has answered meanwhile, so the silence says as much as a failed probe.
            Some(Progress::Inconclusive(began)) if self.recovery.last_answer() >= began => {
                self.suspect(cx, slot, Symptom::Silence);
            }
            Some(Progress::Inconclusive(_)) | None => {}
        }
    }

    /// Whether more than half of the other members of this node's site have a verdict.
    pub(super) fn are_most_unreachable(&self) -> bool {
        let others = || self.view.members().site_neighbours(self.view.me(), RingDirection::Backwards);
        others().filter(|slot| self.verdicts.contains(*slot)).count() * 2 > others().count()
    }

    /// Tests many members at once. If most are down, the survivors' probes would take a minute to accuse them all.
    pub(super) fn look_for_outage(&mut self, cx: &mut Cx<'_>) {
        let previous = self.view.members().site_neighbours(self.view.me(), RingDirection::Backwards);
        let unaccused = previous.filter(|slot| self.view.lacks_own_accusation(*slot));
        for slot in unaccused.take(SWEPT_BY_SURVIVOR).collect::<Vec<_>>() {
            if self.verdicts.contains(slot) {
                self.suspect(cx, slot, Symptom::Silence);
            } else {
                self.inquire(cx, slot, Trigger::Sweep);
            }
        }
    }

    /// Accuses the current incarnation of a member. That is the incarnation that was tested, because a new
    /// one would have ended the inquiry or the observation.
    pub(super) fn suspect(&mut self, cx: &mut Cx<'_>, slot: Slot, symptom: Symptom) {
        let incarnation = self.view.members()[slot].incarnation;
        self.suspect_unreachable(cx, Unreachable { slot, incarnation, symptom });
    }

    /// Observes a member for the inquiry of a peer. Returns false if this node is not one of its observers.
    pub(super) fn observe(&mut self, cx: &mut Cx<'_>, request: &IndirectPing<'_>) -> bool {
        let members = self.view.members();
        let is_from_afar =
            members.find(request.source.node).is_some_and(|it| members.remote_site(it).is_some());
        let Some(request) = observation::Request::new(self.env.config(), cx, &self.view, request) else {
            return false;
        };

        let target = request.target;
        let round_trip = self.round_trips.get(self.env.config(), members, target);
        let pings = self.observations.request(&mut self.env, members, request, round_trip);
        self.send_pings(cx, pings);

        // This site would ignore a report from the requester's site, so it needs an inquiry of its own.
        if is_from_afar {
            self.inquire_in_site(cx, target, Trigger::Sweep);
        }
        true
    }

    /// Records that a member has sent an ack, or that its host has accepted a connection.
    pub(super) fn record_contact(&mut self, cx: &mut Cx<'_>, slot: Slot, round_trip: Option<Duration>) {
        if let Some(time) = round_trip {
            self.round_trips.record(&self.env, self.view.members(), slot, time);
        }

        self.inquiries.end(&mut self.env, slot);
        let acks = self.observations.end_with_answer(&mut self.env, slot);
        self.send_all(cx, acks);
    }

    pub(super) fn declare_unreachable(&mut self, cx: &mut Cx<'_>, confirmed: Confirmed) {
        // The verdict on its site covers the member.
        if self.sites.is_silent(self.view.members(), confirmed.slot) {
            return;
        }

        let member = self.view.members()[confirmed.slot].clone();
        let me = self.view.local().name.clone();
        let accusation =
            Accusation { incarnation: member.incarnation, node: member.name.as_bytes(), from: me.as_bytes() };
        self.apply_verdict(cx, Verdict::new(&accusation, confirmed.evidence));

        // Too few of the member's own observers have answered, so much of the site is down.
        if confirmed.has_needed_substitute {
            self.suspect(cx, confirmed.slot, Symptom::Silence);
            self.look_for_outage(cx);
        }
    }

    pub(super) fn receive_report(&mut self, cx: &mut Cx<'_>, from: &Address, verdict: Verdict<'_>) {
        if verdict.node == self.env.config().name.as_bytes() {
            self.receive_suspect(cx, from, &verdict.accusation());
        } else if let Some(slot) = self.accused_from_afar(&verdict.accusation()) {
            self.inquire_in_site(cx, slot, Trigger::Peer);
        } else if self.detects_unreachable(cx) {
            self.apply_verdict(cx, verdict);
        }
    }

    fn apply_verdict(&mut self, cx: &mut Cx<'_>, verdict: Verdict<'_>) {
        // A paused member refuses connections while it restarts, which only shows that its host is up.
        if verdict.evidence == Evidence::Refusal as u8 && self.paused_peer(verdict.node).is_some() {
            return;
        }

        let Some(slot) = self.verdicts.apply(&mut self.env, cx, &self.view, &verdict) else { return };
        self.inquiries.end(&mut self.env, slot);

        let subject = self.view.members()[slot].name.clone();
        self.enqueue_report(Some(subject), &encode_report(verdict));

        for other in self.inquiries.begin_sweep(&self.env, &self.view, &self.verdicts) {
            self.inquire(cx, other, Trigger::Sweep);
        }
        self.end_pause(cx, slot);
        self.suspect_if_moved(cx, slot);
    }

    /// Suspects an unreachable member whose name is claimed from another address.
    pub(super) fn suspect_if_moved(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        let member = &self.view.members()[slot];
        if self.verdicts.contains(slot) && self.recovery.has_claimant(self.env.now(), member) {
            self.suspect(cx, slot, Symptom::Moved);
        }
    }

    /// Ends all work on the reachability of a member that has a new incarnation, or is gone.
    pub(super) fn end_verdict(&mut self, cx: &mut Cx<'_>, slot: Slot) {
        self.inquiries.end(&mut self.env, slot);
        self.observations.cancel(&mut self.env, slot);
        self.verdicts.end(&mut self.env, cx, &self.view, slot);
        self.disseminator.withdraw_report(&self.view.members()[slot].name);
    }

    /// Each node sends a report as widely as a message of its own, because no probe repairs its loss.
    pub(super) fn enqueue_report(&mut self, subject: Option<Name>, message: &[u8]) {
        let (env, link) = (&mut self.env, &self.link);
        self.disseminator.enqueue_for(env, link, Readers::Reports, subject, message, Origin::UNKNOWN);
    }
}
