//! The roster in a full state.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use super::{Roster, UNNAMED};
use crate::serf::absence::{Absence, AbsenceKind, NAME_MAX};
use crate::serf::context::Context;
use crate::serf::keeping::Keeping;
use crate::serf::lamport::TRUSTED_MAX;
use crate::serf::member::Status;
use crate::serf::members::left_members;
use crate::serf::members::table::Table;
use crate::serf::message::{append_key, decode};
use crate::swim::{Address, Name};
use crate::wire::serf::PushPull;
use crate::wire::value::messages;
use crate::wire::{List, MessageKind, Reader};

/// A roster with this many entries takes no further names from peers.
const REPORTED_MAX: usize = 4096;
/// Most bytes of the entries in a full state.
const SENT_BYTES_MAX: usize = 256 << 10;
/// Most bytes of an encoded entry, besides its name and its host.
const ENTRY_BYTES: usize = 56;

messages! {
    struct FullState<'a> {
        roster: WireRoster<'a> = R,
    }

    struct WireRoster<'a> {
        entries: List<'a, WireAbsence<'a>> = E,
        cluster: u64 = C if is_set,
        /// Whether the sender has caught up, and has left out no entry and no member.
        is_complete: bool = K if is_set,
    }

    #[derive(Copy)]
    struct WireAbsence<'a> {
        name: &'a [u8] = N,
        kind: &'a [u8] = K,
        /// In milliseconds.
        age: u64 = A,
        ltime: u64 = T if is_set,
        is_stateless: bool = S if is_set,
        is_in_memory: bool = M if is_set,
        host: &'a [u8] = H if is_set,
        port: u16 = P if is_set,
    }
}

/// What decides whether this node's roster overrules one that a peer has read from an old disk.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Authority {
    /// The cluster ID of its values, or 0.
    pub(crate) cluster: u64,
    pub(crate) is_caught_up: bool,
}

impl Roster {
    /// Adds the roster to the encoded full state of this node.
    pub(crate) fn append_to(&self, cx: &Context, own: Authority, state: &mut Vec<u8>) {
        if self.expiring.is_empty() && !own.is_caught_up {
            return;
        }

        let newest =
            self.expiring.iter().rev().map(|(_, name)| WireAbsence::of(cx, name, &self.entries[name]));
        let mut bytes = 0;
        let fits = |entry: &WireAbsence<'_>| {
            bytes += entry.name.len() + entry.host.len() + ENTRY_BYTES;
            bytes <= SENT_BYTES_MAX
        };
        let entries: Vec<_> = newest.take_while(fits).collect();

        let is_complete = self.knows_all(own) && entries.len() == self.expiring.len();
        append_key(
            state,
            "R",
            &WireRoster { entries: List::of(&entries), cluster: own.cluster, is_complete },
        );
    }

    /// Merges the roster in an encoded full state. Returns the leaves that concern the member table, with their Lamport
    /// times: those of failed members, and that of this node, which must refute it.
    pub(crate) fn merge<'a>(
        &mut self,
        cx: &Context,
        table: &Table,
        own: Authority,
        state: &'a [u8],
    ) -> Vec<(&'a [u8], u64)> {
        let body = &mut Reader::new(state.get(1..).unwrap_or_default());
        let theirs = FullState::read(body).unwrap_or_default().roster;
        let entries = || theirs.entries.iter().take(SENT_BYTES_MAX / ENTRY_BYTES);

        let is_same_cluster = theirs.cluster == own.cluster;
        let has_doubts = !own.is_caught_up || self.unnamed > 0;
        let confirmed = (is_same_cluster && theirs.is_complete && has_doubts).then(|| {
            let counted =
                entries().filter(|entry| AbsenceKind::parse(entry.kind).is_some_and(AbsenceKind::counts));
            counted.map(|entry| entry.name).chain(members_in(state)).collect()
        });
        if let Some(confirmed) = confirmed.as_ref().filter(|_| !own.is_caught_up) {
            self.expire_unheard_except(confirmed);
        }
        let knows_better = is_same_cluster && self.knows_all(own) && !theirs.is_complete;

        let mut leaves = Vec::new();
        for entry in entries() {
            let Some(absence) = entry.to_absence(cx) else { continue };
            match (table.status(entry.name), absence.kind) {
                (_, kind) if cx.is_me(entry.name) && !kind.counts() => {
                    leaves.push((entry.name, absence.ltime))
                }
                (Status::Failed, AbsenceKind::Left) => leaves.push((entry.name, absence.ltime)),
                (Status::None, AbsenceKind::Unheard) if knows_better => {}
                (Status::None, _) | (Status::Failed, AbsenceKind::Dismissed) => {
                    self.adopt(cx, &entry.name.into(), absence);
                }
                _ => {}
            }
        }

        // The peer may list members that this node has not added, because they are suspect.
        if let Some(confirmed) = confirmed.filter(|it| self.unnamed > 0 && !it.contains(UNNAMED)) {
            let unknown =
                confirmed.iter().filter(|name| table.get(name).is_none() && self.get(name).is_none());
            self.set_unnamed(cx.now(), unknown.count().min(self.unnamed));
        }
        // Other programs list failed members, and send no roster that would name them.
        let has_roster = theirs.cluster != 0 || theirs.is_complete;
        if has_roster && (!own.is_caught_up || self.unlisted > 0) {
            self.count_unlisted(table, state);
        }
        leaves
    }

    /// Whether this node may overrule a peer's roster. It doesn't know the members that were suspect when it joined.
    fn knows_all(&self, own: Authority) -> bool {
        own.is_caught_up && self.unlisted == 0
    }

    fn count_unlisted(&mut self, table: &Table, state: &[u8]) {
        let is_unknown = |name: &&[u8]| table.get(name).is_none() && self.get(name).is_none();
        let count = members_in(state).into_iter().filter(is_unknown).count();
        if mem::replace(&mut self.unlisted, count) != count {
            self.changed.insert(UNNAMED.into());
        }
    }

    fn expire_unheard_except(&mut self, confirmed: &BTreeSet<&[u8]>) {
        let unheard = self.named().filter(|(_, absence)| absence.kind == AbsenceKind::Unheard);
        for name in Vec::from_iter(unheard.map(|(name, _)| name.clone())) {
            if !confirmed.contains(name.as_bytes()) {
                self.expire(&name);
            }
        }
    }

    fn adopt(&mut self, cx: &Context, name: &Name, absence: Absence) {
        let known = self.entries.get(name);
        let absence = known.map_or_else(|| absence.clone(), |known| known.merge(&absence));
        let is_wanted = known.map_or(self.entries.len() < REPORTED_MAX, |known| *known != absence);
        // Each node counts its own unnamed members.
        if !is_wanted || (name.as_bytes() == UNNAMED && absence.kind != AbsenceKind::Dismissed) {
            return;
        }

        self.has_news |= absence.kind == AbsenceKind::Dismissed && known.is_some_and(|it| it.kind.counts());
        self.account_for(cx.now(), name, absence.keeping.has_values());
        self.set(name, absence);
    }
}

/// The members in a full state that have not left. This node may not list them yet, for example while they are suspect.
fn members_in(state: &[u8]) -> Vec<&[u8]> {
    let Ok(state) = decode::<PushPull<'_>>(MessageKind::PushPull, state) else { return Vec::new() };
    let left = left_members(&state);
    state.status_ltimes.iter().map(|(name, _)| name).filter(|name| !left.contains_key(name)).collect()
}

impl<'a> WireAbsence<'a> {
    fn of(cx: &Context, name: &'a Name, absence: &'a Absence) -> Self {
        Self {
            name: name.as_bytes(),
            kind: absence.kind.as_str().as_bytes(),
            age: cx.now().since(absence.since).as_millis() as u64,
            ltime: absence.ltime,
            is_stateless: absence.keeping == Keeping::Nowhere,
            is_in_memory: absence.keeping == Keeping::Memory,
            host: absence.addr.as_ref().map_or(&[], |addr| addr.host.as_bytes()),
            port: absence.addr.as_ref().map_or(0, |addr| addr.port),
        }
    }

    /// `None` if the entry is invalid or too old, or has an address that this node must not call.
    fn to_absence(self, cx: &Context) -> Option<Absence> {
        let kind = AbsenceKind::parse(self.kind).filter(|kind| *kind != AbsenceKind::Expired)?;
        let age = Duration::from_millis(self.age);
        if age >= cx.config().reconnect_timeout || self.name.len().max(self.host.len()) > NAME_MAX {
            return None;
        }

        let addr = (!self.host.is_empty()).then(|| Address::new(self.host, self.port));
        let is_allowed =
            addr.as_ref().map_or_else(|| !kind.counts(), |it| cx.config().gossip.allows(&it.host));
        let ltime = self.ltime.min(TRUSTED_MAX);
        let keeping = match (self.is_stateless, self.is_in_memory) {
            (true, _) => Keeping::Nowhere,
            (false, true) => Keeping::Memory,
            (false, false) => Keeping::Disk,
        };
        is_allowed.then(|| Absence { kind, since: cx.now() - age, ltime, keeping, addr })
    }
}
