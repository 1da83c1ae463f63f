//! Applies the changes of members, and passes them to the parts and to the driver.

use alloc::boxed::Box;

use super::Layer;
use crate::serf::condition::{Cause, Transition, TransitionKind};
use crate::serf::delivery::cutoff::Listing;
use crate::serf::event::{Event, MemberChange, MemberEventKind};
use crate::serf::mark;
use crate::serf::member::Member;
use crate::serf::members::LeaveOutcome;
use crate::serf::members::intents::IntentSource;
use crate::serf::members::table::Record;
use crate::serf::queries::outgoing::Requester;
use crate::swim::{self, Address, Finding, Name};
use crate::wire::serf::Leave;

impl Layer {
    /// Adds live members from another source, without gossip and events.
    pub(crate) fn add_members(&mut self, members: &[swim::Member]) {
        // The node counts as joined, so no push/pull decides which events are new.
        self.cutoff.make_final();
        self.members.add_silently(self.cx.now(), members);
        self.recovery.state_merged(self.cx.now(), self.members.table(), Listing::ThisNode);
        self.replica.found_cluster();
    }

    pub(super) fn member_joined(&mut self, member: &swim::Member) {
        let name = member.name.as_bytes();
        self.recovery.member_alive(&mut self.cx, &member.identity);

        if self.members.table().get(name).is_none()
            && let Some(removal) = self.members.make_room(self.cx.config())
        {
            self.report_change(&removal);
        }

        self.site_member_joins(&member.identity);
        let previous = self.members.table().get(name).map(Record::to_member);
        let change = self.members.mark_joined(&mut self.cx, &member.identity);
        self.report_change_from(previous, &change);

        let is_flapping = self.flapping.record_answer(&self.cx, &member.name);
        if is_flapping {
            self.set_reachability(&member.name, Cause::Flapping);
        }
        self.apply_site(&member.name);
    }

    pub(super) fn member_gone(&mut self, member: &swim::Member, cause: Cause) {
        let name = member.name.as_bytes();
        let Some(change) = self.members.mark_gone(&mut self.cx, name, cause) else { return };
        self.report_change(&change);

        if let Some(removal) = self.members.complete_prune(name) {
            self.report_change(&removal);
        }
    }

    pub(super) fn member_updated(&mut self, member: &swim::Member) {
        let Some(record) = self.members.table().get(member.name.as_bytes()) else { return };
        let previous = record.to_member();
        let is_hidden = mark::is_only_difference(record.identity(), &member.identity);

        let before = record.identity().clone();
        self.site_member_joins(&member.identity);

        let Some(change) = self.members.update(&mut self.cx, &member.identity) else { return };
        self.persistence.record_keeping(&member.identity);

        let run = change.to_member().run_id();
        let state = self.replica.member_state(member.name.as_bytes());
        if run != previous.run_id() && state.clone().of_run(run) != state.of_run(previous.run_id()) {
            self.cx.outbox.push(Event::MemberStateChanged(member.name.clone()));
        }
        if is_hidden {
            self.replica.member_changed(&mut self.cx, self.members.table(), &member.name);
        } else {
            self.report_change_from(Some(previous), &change);
        }
        self.site_member_removed(&before);
        self.apply_site(&member.name);
    }

    pub(super) fn member_unreachable(&mut self, name: &Name, finding: &Finding) {
        self.flapping.record_outage(&self.cx, name);
        self.set_reachability(name, Cause::of(finding));
    }

    pub(super) fn member_answered(&mut self, name: &Name) {
        let is_flapping = self.flapping.record_answer(&self.cx, name);
        if is_flapping {
            self.set_reachability(name, Cause::Flapping);
        } else {
            self.return_to_service(name);
        }
    }

    pub(super) fn set_reachability(&mut self, name: &Name, cause: Cause) {
        let is_covered = matches!(cause, Cause::Site { .. });
        let has_changed = self.members.set_reachability(&mut self.cx, name.as_bytes(), cause);
        if has_changed {
            self.sites.set_covered(name, is_covered);
            self.replica.member_changed(&mut self.cx, self.members.table(), name);
            self.report_transition(TransitionKind::State, name, None);
        }
    }

    fn report_transition(&mut self, kind: TransitionKind, name: &Name, previous: Option<Member>) {
        if self.cx.config().report_transitions
            && let Some(record) = self.members.table().get(name.as_bytes())
        {
            let transition =
                Transition { kind, member: record.to_member(), previous, condition: record.condition() };
            self.cx.outbox.push(Event::Transition(Box::new(transition)));
        }
    }

    pub(super) fn report_change(&mut self, change: &MemberChange) {
        self.report_change_from(None, change);
    }

    /// Passes a change of the member table on to the other parts and to the driver. `previous` is the member
    /// before a join or an update.
    fn report_change_from(&mut self, previous: Option<Member>, change: &MemberChange) {
        self.record_in_roster(change);

        let cx = &mut self.cx;
        let name = &change.identity.name;
        if let Some(moved) = previous.as_ref().filter(|it| !it.addr.same_socket(&change.identity.addr)) {
            self.conflict.disputes.record_move(cx.now(), name, &moved.addr);
        }
        if change.is_departure() {
            self.conflict.disputes.close(name);
            self.queries.stop_waiting_for(cx, name);
            self.requests.stop_waiting_for(cx, name);
            cx.streams.remove_waiting(|message| message.to.name() == name.as_bytes());
            if let Some(verifier) = &mut cx.verifier {
                verifier.member_gone(name);
            }
        }
        if change.kind == MemberEventKind::Leave {
            self.replica.member_left(cx, &change.identity);
        }
        self.replica.member_changed(cx, self.members.table(), name);

        self.members.log_change(cx, change);
        if change.kind == MemberEventKind::Failed
            && let Some(absence) = self.roster.get(name.as_bytes())
        {
            self.persistence.record_failure(name, absence);
        }
        self.persistence.record_member(cx, self.members.table(), change);
        if cx.enforces_roles() {
            self.verified_events.record_changes([name.clone()]);
        } else {
            cx.outbox.member_event(cx.now(), change);
        }

        self.recovery.member_changed(cx, change);
        if change.is_departure() || change.kind == MemberEventKind::Reap {
            self.sites.set_covered(name, false);
        }
        if matches!(change.kind, MemberEventKind::Leave | MemberEventKind::Reap) {
            self.site_member_removed(&change.identity);
        }
        match change.kind {
            MemberEventKind::Reap => self.member_reaped(change),
            MemberEventKind::Update => self.report_transition(TransitionKind::Update, name, previous),
            _ => self.report_transition(TransitionKind::State, name, previous),
        }
    }

    fn member_reaped(&mut self, change: &MemberChange) {
        self.flapping.remove(&change.identity.name);
        if let Some(coordinates) = &mut self.coordinates {
            coordinates.remove(&change.identity.name);
        }

        if self.cx.config().report_transitions {
            let transition = Transition::of_reap(change.to_member(), change.is_forced, self.cx.now());
            self.cx.outbox.push(Event::Transition(Box::new(transition)));
        }
    }

    /// Applies a leave intent. Returns whether it is new and should be gossiped on.
    pub(super) fn apply_leave(&mut self, leave: &Leave<'_>) -> bool {
        let outcome = self.members.apply_leave(&mut self.cx, leave, IntentSource::Message);
        self.report_leave(leave.node, outcome)
    }

    /// Passes on what a leave intent about `name` has done. Returns whether the intent is new.
    pub(super) fn report_leave(&mut self, name: &[u8], outcome: LeaveOutcome) -> bool {
        match outcome {
            LeaveOutcome::Ignored => false,
            LeaveOutcome::UnknownMember(intent) => {
                self.roster.apply_leave(self.cx.now(), name, intent.ltime);
                if self.roster.get(name).is_none() {
                    self.recovery.stop_waiting_for(&mut self.cx, name);
                }
                self.members.buffer_intent(&mut self.cx, name, intent)
            }
            LeaveOutcome::Applied { change, must_prune } => {
                if let Some(change) = change {
                    self.report_change(&change);
                }
                if must_prune && let Some(removal) = self.members.prune(name) {
                    self.report_change(&removal);
                }
                true
            }
        }
    }

    /// Called when the cluster no longer lists this node's name at another address.
    pub(crate) fn name_regained(&mut self) {
        self.conflict.disputes.explain_by_move(self.cx.now(), self.cx.name());
        self.gossip_own_state();
    }

    pub(super) fn name_claimed_twice(&mut self, existing: &swim::Member, other: &Address) {
        if self.cx.enforces_roles() {
            self.verified_events.ask_claimant(&mut self.cx, &existing.name, other);
        }
        self.conflict.report(&mut self.cx, self.members.table(), &existing.identity, other);
    }

    pub(crate) fn begin_due_vote(&mut self) {
        if let Some(query) = self.conflict.take_due_query(self.cx.name()) {
            let started = self.start_query(Requester::NameConflict, &query);
            self.conflict.begin_vote(&mut self.cx, started);
        }
    }
}
