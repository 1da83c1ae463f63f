//! Keeps the roster up to date, passes its changes on, and ends the wait for absent members.

use alloc::string::ToString;
use alloc::vec::Vec;

use super::Layer;
use crate::serf::absence::AbsenceKind;
use crate::serf::event::{MemberChange, MemberEventKind};
use crate::serf::extension;
use crate::serf::member::Status;
use crate::serf::members::table::Record;
use crate::serf::replication::replica::Set;
use crate::serf::state::{self, StateError};
use crate::swim::{Name, Peer, Severity};

/// The peers that get a push/pull at once when members are dismissed. Each of them passes the news on.
const INFORMED_PEERS: usize = 4;
/// Most silent members and seeds in the status.
const AWAITED_MAX: usize = 16;

// The roster
impl Layer {
    pub(crate) fn absent_members(&self) -> impl Iterator<Item = &Name> {
        self.roster.absent().map(|(name, _)| name)
    }

    pub(crate) fn expired_members(&self) -> impl Iterator<Item = &Name> {
        self.roster.expired()
    }

    pub(super) fn record_in_roster(&mut self, change: &MemberChange) {
        let (table, name) = (self.members.table(), &change.identity.name);
        if name == self.cx.name() {
            return;
        }

        match (change.kind, table.get(name.as_bytes())) {
            (MemberEventKind::Join, _) => {
                if self
                    .roster
                    .get(name.as_bytes())
                    .is_some_and(|absence| absence.kind == AbsenceKind::Expired)
                {
                    self.replica.expired_member_returned(self.cx.now(), name, table);
                }
                let is_listed = |name: &Name| table.get(name.as_bytes()).is_some();
                self.roster.member_alive(&self.cx, &change.identity, is_listed);
            }
            (MemberEventKind::Failed, Some(record)) => self.roster.member_gone(record, AbsenceKind::Failed),
            (MemberEventKind::Leave, Some(record)) => self.roster.member_gone(record, AbsenceKind::Left),
            // The program's reap policy may remove a failed member before its roster entry expires.
            (MemberEventKind::Reap, _) if change.status == Status::Failed => self.roster.expire(name),
            _ => {}
        }
    }

    /// Handles a member that has just failed, while no peer answered.
    pub(super) fn member_failed_in_silence(&mut self, name: &Name) {
        let table = self.members.table();
        let Some(record) = table.get(name.as_bytes()) else { return };

        self.recovery.member_failed_in_silence(&mut self.cx, table, record.identity());
        if self.recovery.silent().get(name.as_bytes()).is_some() {
            self.roster.member_gone(record, AbsenceKind::Unheard);
        }
    }

    pub(super) fn merge_roster(&mut self, state: &[u8]) {
        let leaves =
            self.roster.merge(&self.cx, self.members.table(), self.replica.authority(&self.cx), state);
        for (name, ltime) in leaves {
            let outcome = self.members.merge_left(&mut self.cx, name, ltime);
            self.report_leave(name, outcome);
        }
    }

    /// Handles the `force-leave` of a name that is not listed. Once the last absent member or silent seed is
    /// removed, this node no longer expects a cluster.
    pub(super) fn remove_unlisted(&mut self, name: &Name) {
        let has_silent_seeds = |layer: &Self| layer.seeds().is_none_or(|seeds| seeds.silent > 0);
        let (missed_members, missed_seeds) = (self.roster.misses_members(), has_silent_seeds(self));

        self.roster.force_leave(self.cx.now(), name, self.members.time());
        self.follow_roster();

        if !self.roster.misses_members() && (missed_members || (missed_seeds && !has_silent_seeds(self))) {
            self.recovery.stop_expecting_cluster();
        }
    }

    /// Passes the changes of the roster to the snapshot, the contacts and the replica.
    pub(crate) fn follow_roster(&mut self) {
        self.roster.expire_due(&self.cx);
        let changed = self.roster.take_changed();
        let table = self.members.table();

        for name in &changed {
            let absence = self.roster.get(name.as_bytes());
            self.persistence.record_absence(name, absence);
            if let Some(absence) = absence.filter(|_| table.get(name.as_bytes()).is_none()) {
                self.recovery.follow_absence(&mut self.cx, name, absence);
            }
        }
        if !changed.is_empty() {
            self.absent_count = self.absent_members().count();
            self.replica.follow_roster(&self.cx, table, &self.roster);
        }
    }

    /// Returns the peers that must get the roster at once.
    pub(crate) fn take_roster_recipients(&mut self) -> Vec<Peer> {
        if !self.roster.take_news() {
            return Vec::new();
        }
        extension::readers(&mut self.cx, self.members.table())
            .take(INFORMED_PEERS)
            .map(Record::to_peer)
            .collect()
    }
}

// The wait
impl Layer {
    /// Whether this node may lack members, or their states.
    fn awaits_members(&self) -> bool {
        let table = self.members.table();
        let lacks_states = self.caught_up_replica(Set::MemberStates).err() == Some(StateError::NotCaughtUp);
        self.recovery.awaits_state(&self.cx, table) || (table.len() > 1 && lacks_states)
    }

    /// Whether this node has waited long enough to serve the members that it knows, although there may be others.
    pub(crate) fn has_partial_view(&self) -> bool {
        self.patience.is_over() && self.awaits_members()
    }

    /// Whether the values are confirmed, or are the best that this node could get in time.
    pub(crate) fn serves_values(&self) -> bool {
        !self.awaits_values() || self.replica.is_possibly_stale()
    }

    pub(crate) fn advance_wait(&mut self) {
        let is_waiting = self.awaits_members() || self.awaits_values();
        if self.patience.advance(&self.cx, is_waiting) {
            let time = self.cx.config().stale_after;
            let text = format_args!(
                "this node has not caught up with its cluster in {time:.0?}: its members may be incomplete, and its \
                 values are possibly stale or still unreadable; start the absent members, or force out those \
                 that are gone for good absent={}",
                self.absent_count
            );
            self.cx.log(Severity::Warn, text);
        }
        if self.patience.is_over() {
            self.replica.serve_stale();
        }

        // Even with a longer `stale_after`, the wait ends once the absent members have expired.
        let has_waited = self.patience.is_over() || self.patience.has_outlasted_roster(&self.cx);
        if has_waited
            && self.recovery.awaits_state(&self.cx, self.members.table())
            && !self.recovery.is_alone()
        {
            self.go_on_if_last_member();
        }
    }

    fn go_on_if_last_member(&mut self) {
        let knows_its_cluster =
            self.roster.has_former_peers() || self.roster.is_accepted() || self.replica.has_settled_disk();
        if knows_its_cluster && !self.roster.misses_members() {
            let text = format_args!(
                "all former members have left or expired: this node goes on as a cluster of one"
            );
            self.cx.log(Severity::Warn, text);
            self.recovery.stop_expecting_cluster();
            self.patience.advance(&self.cx, self.awaits_members() || self.awaits_values());
        }
    }

    pub(crate) fn values_status(&self) -> state::Status {
        let table = self.members.table();
        let mut status = self.replica.status(&self.cx, table, self.cluster());
        if !status.is_confirmed && self.cx.config().exchanges_values {
            let holders = self.roster.absent().filter(|(_, absence)| absence.keeping.has_values());
            let seeds = self.recovery.sort_seeds(table, &self.roster).silent;
            let names = holders.map(|(name, _)| name.to_string());
            status.awaited = names.chain(seeds.iter().map(ToString::to_string)).take(AWAITED_MAX).collect();
        }
        status
    }
}
