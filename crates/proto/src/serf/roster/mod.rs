//! The members that belong to the cluster, but are not here.
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod exchange;
#[cfg(test)]
mod tests;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::mem;

pub(crate) use self::exchange::Authority;
use crate::serf::absence::{Absence, AbsenceKind, NAME_MAX, ROSTER_MAX};
use crate::serf::context::Context;
use crate::serf::lamport::TRUSTED_MAX;
use crate::serf::mark;
use crate::serf::members::table::Record;
use crate::serf::snapshot::{BeforeLeave, Snapshot};
use crate::swim::{Address, Identity, Instant, Name};

/// Most expired entries. A few are enough, because reaching one such member heals a partition.
const EXPIRED_MAX: usize = 256;
/// The entry for all members whose names this node lacks.
const UNNAMED: &[u8] = b"";

#[derive(Debug, Default)]
pub(crate) struct Roster {
    entries: BTreeMap<Name, Absence>,
    /// The entries that will expire and those that have, oldest first.
    expiring: BTreeSet<(Instant, Name)>,
    expired: BTreeSet<(Instant, Name)>,
    /// The number of members behind the entry [`UNNAMED`].
    unnamed: usize,
    /// The members that a peer has listed, and that this new node has not added, because they were suspect.
    unlisted: usize,
    before_leave: BeforeLeave,
    changed: BTreeSet<Name>,
    /// Whether members have been dismissed since the peers were last told. Gossip has no message for that.
    has_news: bool,
}

// Reading
impl Roster {
    pub(crate) fn get(&self, name: &[u8]) -> Option<&Absence> {
        self.entries.get(name)
    }

    fn named(&self) -> impl Iterator<Item = (&Name, &Absence)> {
        self.entries.iter().filter(|(name, _)| name.as_bytes() != UNNAMED)
    }

    /// The members that still count, sorted by name.
    pub(crate) fn absent(&self) -> impl Iterator<Item = (&Name, &Absence)> {
        self.named().filter(|(_, absence)| absence.kind.counts())
    }

    /// The members that no longer count, although nobody has seen them leave. They may well be running.
    pub(crate) fn expired(&self) -> impl Iterator<Item = &Name> {
        let expired = self.named().filter(|(_, it)| {
            matches!(it.kind, AbsenceKind::Expired | AbsenceKind::Dismissed) && it.addr.is_some()
        });
        expired.map(|(name, _)| name)
    }

    /// The number of further absent members, whose names this node lacks.
    pub(crate) fn unnamed(&self) -> usize {
        self.unnamed
    }

    pub(crate) fn unlisted(&self) -> usize {
        self.unlisted
    }

    pub(crate) fn misses_members(&self) -> bool {
        self.unnamed > 0 || self.absent().next().is_some()
    }

    /// Whether the roster shows that this node has had peers.
    pub(crate) fn has_former_peers(&self) -> bool {
        self.named().any(|(_, absence)| absence.addr.is_some())
    }

    /// Whether this node has had peers, and all of them were out of service before it lost sight of them.
    pub(crate) fn has_seen_all_go(&self) -> bool {
        self.has_former_peers() && self.entries.values().all(|absence| absence.kind != AbsenceKind::Unheard)
    }

    pub(crate) fn has_address(&self, addr: &Address) -> bool {
        self.entries.values().filter_map(|absence| absence.addr.as_ref()).any(|it| it.same_socket(addr))
    }

    /// Whether an operator has dismissed the absent members without a known name, including silent seeds.
    pub(crate) fn is_accepted(&self) -> bool {
        self.get(UNNAMED).is_some_and(|absence| absence.kind == AbsenceKind::Dismissed)
    }

    /// The number of unknown names that operators have removed. Each may be that of a silent seed.
    pub(crate) fn removed_strangers(&self) -> usize {
        self.named().filter(|(_, absence)| absence.addr.is_none()).count()
    }

    /// The names whose entries have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<Name> {
        mem::take(&mut self.changed)
    }

    /// Returns true once after members have been dismissed.
    pub(crate) fn take_news(&mut self) -> bool {
        mem::take(&mut self.has_news)
    }
}

// The start
impl Roster {
    /// Continues from a snapshot, and from the size of the cluster in the state file.
    pub(crate) fn restore(
        cx: &Context,
        snapshot: &Snapshot,
        size: usize,
        former_name: Option<&Name>,
    ) -> Self {
        let mut roster = Self { before_leave: snapshot.before_leave.clone(), ..Self::default() };
        let now = cx.now();
        let is_peer = |name: &Name| name != cx.name() && Some(name) != former_name;

        for (name, addr) in
            snapshot.known.iter().filter(|(name, addr)| is_peer(name) && !cx.is_our_address(addr))
        {
            // A leave intent from before the member's last recorded join must not remove it.
            let ltime =
                snapshot.joined_at.get(name).map_or(0, |clock| clock.saturating_add(1).min(TRUSTED_MAX));
            let unheard = Absence::new(AbsenceKind::Unheard, now, Some(addr.clone()));
            let keeping = snapshot.keeping.get(name).copied().unwrap_or(unheard.keeping);
            roster.set(name, Absence { ltime, keeping, ..unheard });
        }
        for (name, stored) in snapshot.roster.iter().filter(|(name, _)| is_peer(name)) {
            roster.set(name, Absence { since: stored.since.min(now), ..stored.clone() });
        }

        // The size may have been stored before the latest removals, so those names account for it too.
        let unnamed = size.saturating_sub(1 + roster.named().count());
        if !roster.is_accepted() {
            roster.set_unnamed(now, unnamed);
        }
        roster.expire_due(cx);
        roster
    }

    fn set_unnamed(&mut self, now: Instant, count: usize) {
        if count == 0 {
            self.expire(&UNNAMED.into());
        } else if self.get(UNNAMED).is_none_or(|absence| !absence.kind.counts()) {
            self.set(&UNNAMED.into(), Absence::new(AbsenceKind::Unheard, now, None));
        }
        if mem::replace(&mut self.unnamed, count) != count {
            self.changed.insert(UNNAMED.into());
        }
    }

    /// Counts one unnamed member fewer if this name is new, because it probably belongs to one of them.
    fn account_for(&mut self, now: Instant, name: &Name, has_values: bool) {
        if self.unnamed > 0 && has_values && !self.entries.contains_key(name) {
            self.set_unnamed(now, self.unnamed - 1);
        }
    }
}

// Changes of members
impl Roster {
    /// Handles a peer that has joined or returned. `is_listed` tells which names the member table has.
    pub(crate) fn member_alive(
        &mut self,
        cx: &Context,
        member: &Identity,
        is_listed: impl Fn(&Name) -> bool,
    ) {
        let is_in_size = |absence: &Absence| absence.keeping.has_values() && absence.kind.counts();
        // The stored size has a member that this node took for a disk, even if it turns out to keep no values.
        let was_in_size = self.before_leave.roster.remove(&member.name).is_some_and(|it| is_in_size(&it));
        self.account_for(cx.now(), &member.name, was_in_size || mark::keeping(&member.meta).has_values());
        self.remove(&member.name);

        if self.before_leave.members.contains(&member.name) {
            self.before_leave.members.clear();
            let unlisted = self.before_leave.roster.extract_if(.., |name, _| !is_listed(name));
            for (name, absence) in Vec::from_iter(unlisted) {
                if absence.addr.is_some() && self.get(name.as_bytes()).is_none() {
                    self.account_for(cx.now(), &name, is_in_size(&absence));
                    self.set(&name, Absence { since: absence.since.min(cx.now()), ..absence });
                }
            }
        }
    }

    /// Records a listed peer that has failed or left.
    pub(crate) fn member_gone(&mut self, record: &Record, kind: AbsenceKind) {
        let Some(since) = record.gone_since().filter(|_| record.name().as_bytes() != UNNAMED) else { return };
        let absence = Absence {
            ltime: record.status_ltime(),
            keeping: mark::keeping(&record.identity().meta),
            ..Absence::new(kind, since, Some(record.addr().clone()))
        };
        self.set(record.name(), absence);
    }

    /// Applies a leave intent about a member that is not listed, unless the member has joined since.
    pub(crate) fn apply_leave(&mut self, now: Instant, name: &[u8], ltime: u64) {
        if self.get(name).is_some_and(|known| known.kind != AbsenceKind::Left && known.ltime <= ltime) {
            self.force_leave(now, &name.into(), ltime);
        }
    }

    /// Removes a member that is not listed, whatever is known about it.
    pub(crate) fn force_leave(&mut self, now: Instant, name: &Name, ltime: u64) {
        if name.as_bytes() != UNNAMED {
            self.account_for(now, name, true);
            self.write_off(name, AbsenceKind::Left, now, ltime);
        }
    }

    /// Stops counting all absent members. `ltime` is the time of the latest intent in the cluster.
    pub(crate) fn dismiss_all(&mut self, now: Instant, ltime: u64) {
        let names: Vec<Name> = self.absent().map(|(name, _)| name.clone()).collect();
        for name in names.into_iter().chain([UNNAMED.into()]) {
            self.write_off(&name, AbsenceKind::Dismissed, now, ltime);
        }
        self.has_news = true;
    }

    fn write_off(&mut self, name: &Name, kind: AbsenceKind, now: Instant, ltime: u64) {
        let known = self.entries.get(name).cloned().unwrap_or_else(|| Absence::new(kind, now, None));
        self.set(name, Absence { kind, since: now, ltime: ltime.max(known.ltime), ..known });
    }
}

// Expiry and limits
impl Roster {
    pub(crate) fn next_expiry(&self, cx: &Context) -> Option<Instant> {
        self.expiring.first().map(|(since, _)| *since + cx.config().reconnect_timeout)
    }

    pub(crate) fn expire_due(&mut self, cx: &Context) {
        while cx.is_due(self.next_expiry(cx))
            && let Some((_, name)) = self.expiring.first().cloned()
        {
            self.expire(&name);
        }
    }

    pub(crate) fn expire(&mut self, name: &Name) {
        let Some(known) = self.entries.get(name) else { return };
        match known.kind {
            AbsenceKind::Expired => {}
            AbsenceKind::Left => self.remove(name),
            _ => self.set(name, Absence { kind: AbsenceKind::Expired, ..known.clone() }),
        }
    }

    fn set(&mut self, name: &Name, absence: Absence) {
        if name.as_bytes().len() > NAME_MAX {
            return;
        }

        self.remove(name);
        self.queue_of(&absence).insert((absence.since, name.clone()));
        self.entries.insert(name.clone(), absence);
        debug_assert_eq!(
            self.expiring.len() + self.expired.len(),
            self.entries.len(),
            "each entry must be in one queue"
        );
        self.changed.insert(name.clone());

        let is_full = self.expired.len() > EXPIRED_MAX || self.entries.len() > ROSTER_MAX;
        if is_full && let Some((_, oldest)) = self.expired.first().or_else(|| self.expiring.first()).cloned()
        {
            self.remove(&oldest);
        }
    }

    fn remove(&mut self, name: &Name) {
        let Some(absence) = self.entries.remove(name) else { return };
        let was_queued = self.queue_of(&absence).remove(&(absence.since, name.clone()));
        debug_assert!(was_queued, "an entry must be in the queue of its kind, with its time");
        self.changed.insert(name.clone());
        if name.as_bytes() == UNNAMED {
            self.unnamed = 0;
        }
    }

    fn queue_of(&mut self, absence: &Absence) -> &mut BTreeSet<(Instant, Name)> {
        if absence.kind == AbsenceKind::Expired { &mut self.expired } else { &mut self.expiring }
    }
}
