//! The list of contacts, and the choice of those to call.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::slice;
use core::time::Duration;

use crate::swim::contacts::contact::{Contact, ContactReason, HALVINGS_MAX};
use crate::swim::contacts::surroundings::{Occupant, Surroundings};
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::seeds::{ListId, SeedCommand, SeedOrigin, SeedState};
use crate::swim::time::Instant;

/// Most missing members. The one that was lost first is dropped first.
pub(super) const MISSING_MAX: usize = 256;
/// Most bytes of the name and the host of a member that is pinged or missing.
pub(super) const MEMBER_LEN_MAX: usize = 512;
/// If more members than this are lost, each gets fewer pings, so that the total stays the same.
const PINGED_MEMBERS: usize = 256;
/// Most pings of one node in a round, to members and to seeds.
pub(super) const MEMBER_PINGS_MAX: usize = 8;
const SEED_PINGS_MAX: usize = 64;

/// The seeds that get periodic push/pulls.
pub(super) const CALLED_SEEDS: [ContactReason; 2] = [ContactReason::Seed, ContactReason::LeftSeed];

/// A contact that has been chosen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Callee {
    pub(crate) peer: Peer,
    /// The join list of a seed. `None` for a member.
    pub(crate) list: Option<ListId>,
}

/// The lost members by name, and the seeds by address.
#[derive(Debug, Default)]
pub(super) struct ContactList {
    /// Only missing members need a limit here. The member table and the snapshot limit the number of the rest.
    members: BTreeMap<Name, Contact>,
    /// The missing members, by the time of their loss.
    missing: BTreeSet<(Instant, Name)>,
    seeds: Vec<Seed>,
    /// The addresses of each host name that has several, latest first.
    hosts: VecDeque<Vec<Address>>,
}

#[derive(Debug)]
struct Seed {
    list: ListId,
    origin: SeedOrigin,
    contact: Contact,
}

// Members
impl ContactList {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty() && self.seeds.is_empty()
    }

    pub(super) fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    pub(super) fn members(&self, reason: ContactReason) -> impl Iterator<Item = &Peer> {
        self.members.values().filter(move |contact| contact.reason == reason).map(|contact| &contact.peer)
    }

    pub(super) fn member(&self, name: &[u8]) -> Option<&Peer> {
        self.members.get(name).map(|contact| &contact.peer)
    }

    pub(super) fn insert_member(&mut self, now: Instant, name: &Name, addr: &Address, reason: ContactReason) {
        let mut contact = Contact::new(Peer::new(addr.clone(), name.clone()), reason, now);
        contact.may_ping = has_usable_name(&contact.peer);

        self.remove_member(name.as_bytes());
        self.members.insert(name.clone(), contact);
    }

    pub(super) fn remove_member(&mut self, name: &[u8]) {
        if let Some((name, contact)) = self.members.remove_entry(name) {
            self.missing.remove(&(contact.since, name));
        }
    }

    /// Changes the reason of a member, if it has the one in `from`.
    pub(super) fn change_reason(&mut self, name: &Name, from: ContactReason, to: ContactReason) {
        if let Some(contact) = self.members.get_mut(name)
            && contact.reason == from
        {
            contact.reason = to;
        }
    }

    /// Marks a lost member as missing, so that it is still called although it is not listed.
    pub(super) fn mark_missing(&mut self, name: &Name) {
        let Some(contact) = self.members.get_mut(name) else { return };
        if !has_usable_name(&contact.peer) {
            return self.remove_member(name.as_bytes());
        }

        contact.reason = ContactReason::Missing;
        self.missing.insert((contact.since, name.clone()));
        if self.missing.len() > MISSING_MAX
            && let Some((_, oldest)) = self.missing.pop_first()
        {
            self.members.remove(&oldest);
        }
    }
}

/// Whether a peer has a name that is short enough to keep. Without a name, any node at the address would answer.
fn has_usable_name(peer: &Peer) -> bool {
    let len = peer.name().len();
    len > 0 && len + peer.addr.host.as_bytes().len() <= MEMBER_LEN_MAX
}

// Seeds
impl ContactList {
    /// Replaces the seeds of one origin. An address that stays keeps its age.
    pub(super) fn replace_seeds(
        &mut self,
        cx: &Surroundings<'_>,
        list: ListId,
        origin: SeedOrigin,
        found: &[(Peer, SeedState)],
    ) {
        let former: Vec<Seed> =
            self.seeds.extract_if(.., |seed| seed.list == list && seed.origin == origin).collect();

        for (peer, state) in found.iter().take(SeedCommand::SEEDS_MAX) {
            let former =
                former.iter().map(|seed| &seed.contact).find(|contact| contact.peer.addr == peer.addr);
            let is_known = *state == SeedState::Answered || cx.members.occupant(&peer.addr) != Occupant::None;
            let reason = match origin {
                _ if is_known => ContactReason::KnownSeed,
                SeedOrigin::Names => ContactReason::Seed,
                SeedOrigin::Sources => ContactReason::ListedSeed,
            };

            let mut contact = match former {
                Some(former) if !is_unanswered(former) => former.clone(),
                Some(former) if !is_known && former.may_ping => former.clone(),
                _ => Contact::new(peer.clone(), reason, cx.now),
            };
            if is_unanswered(&contact) {
                // A node that has peers does not ping an address that was only looked up. It tries a push/pull first.
                let is_awaited = former.map_or_else(|| cx.members.present() <= 1, |former| former.may_ping);
                contact.may_ping = *state == SeedState::Down || (*state == SeedState::Untried && is_awaited);
            }
            self.seeds.push(Seed { list, origin, contact });
        }

        // Lookups often miss a seed while it restarts, so keep it if its member is present or has just left.
        let is_awaited = |Seed { contact, .. }: &Seed| {
            let has_left = contact.reason == ContactReason::LeftSeed;
            found.iter().all(|(peer, _)| peer.addr != contact.peer.addr)
                && (has_left && contact.pings(cx.now, Duration::MAX).is_some()
                    || cx.members.occupant(&contact.peer.addr) == Occupant::Present)
        };
        self.seeds.extend(former.into_iter().filter(is_awaited).take(SeedCommand::SEEDS_MAX));
    }

    pub(super) fn remove_seeds(&mut self, list: ListId) {
        self.seeds.retain(|seed| seed.list != list);
    }

    pub(super) fn has_seeds(&self, list: ListId, is_wanted: impl Fn(&Contact) -> bool) -> bool {
        self.seeds.iter().any(|seed| seed.list == list && is_wanted(&seed.contact))
    }

    pub(super) fn record_host(&mut self, mut addresses: Vec<Address>) {
        addresses.truncate(SeedCommand::SEEDS_MAX);
        self.hosts.retain(|known| known.iter().any(|addr| !addresses.contains(addr)));
        self.hosts.push_front(addresses);
        self.hosts.truncate(SeedCommand::SEEDS_MAX);
    }

    /// The addresses of each seed that is given by address or host name, and whether one of them has ever answered.
    pub(super) fn fixed_seeds(&self) -> Vec<(&[Address], bool)> {
        let mut seeds: Vec<(&[Address], bool)> = Vec::new();
        for Seed { contact, .. } in self.seeds.iter().filter(|seed| seed.origin == SeedOrigin::Names) {
            let host = self.hosts.iter().find(|addresses| addresses.contains(&contact.peer.addr));
            let addresses = host.map_or_else(|| slice::from_ref(&contact.peer.addr), Vec::as_slice);
            match seeds.iter_mut().find(|(known, _)| *known == addresses) {
                Some((_, has_answered)) => *has_answered |= !is_unanswered(contact),
                None => seeds.push((addresses, !is_unanswered(contact))),
            }
        }
        seeds
    }

    /// Ends the calls to the seeds at the address of a live member.
    pub(super) fn mark_known(&mut self, addr: &Address) {
        for seed in self.seeds_at(addr) {
            seed.contact.reason = ContactReason::KnownSeed;
        }
    }

    /// Begins to call the seeds at the address of a member that has left. Returns whether there is such a seed.
    pub(super) fn mark_left(&mut self, now: Instant, name: &Name, addr: &Address) -> bool {
        let mut is_seed = false;
        for seed in self.seeds_at(addr) {
            let peer = Peer::new(seed.contact.peer.addr.clone(), name.clone());
            seed.contact = Contact::new(peer, ContactReason::LeftSeed, now);
            is_seed = true;
        }
        is_seed
    }

    /// Records a push/pull with a seed. Returns whether to report it as a join. It is no join if the seed is leaving
    /// and still answers for a moment, or if a source may have listed a second address of a member.
    pub(super) fn record_seed_join(&mut self, cx: &Surroundings<'_>, addr: &Address) -> bool {
        let is_member = cx.members.occupant(addr) == Occupant::Present;
        let mut is_news = false;
        for seed in self.seeds_at(addr) {
            if seed.contact.reason == ContactReason::LeftSeed {
                seed.contact.setbacks = 0;
            } else {
                seed.contact.reason = ContactReason::KnownSeed;
                is_news |= is_member || seed.origin == SeedOrigin::Names;
            }
        }
        is_news
    }

    fn seeds_at<'a>(&'a mut self, addr: &'a Address) -> impl Iterator<Item = &'a mut Seed> {
        self.seeds.iter_mut().filter(|seed| seed.contact.peer.addr.same_socket(addr))
    }
}

fn is_unanswered(contact: &Contact) -> bool {
    matches!(contact.reason, ContactReason::Seed | ContactReason::ListedSeed)
}

// Calls
impl ContactList {
    /// Chooses the contacts to ping in this round. `None` if the pings to all of them have ended.
    pub(super) fn draw_pings(
        &mut self,
        cx: &mut Surroundings<'_>,
        member_age_max: Duration,
    ) -> Option<Vec<Callee>> {
        let now = cx.now;
        let members: Vec<_> = (self.members.values())
            .filter_map(|contact| Some((contact, None, contact.pings(now, member_age_max)?)))
            .collect();
        let seeds: Vec<_> = (self.seeds.iter())
            .filter_map(|seed| {
                Some((&seed.contact, Some(seed.list), seed.contact.pings(now, Duration::MAX)?))
            })
            .collect();
        if members.is_empty() && seeds.is_empty() {
            return None;
        }

        let share = PINGED_MEMBERS as f64 / members.len().max(PINGED_MEMBERS) as f64;
        let mut chosen = Vec::new();
        for (candidates, share, pings_max) in
            [(members, share, MEMBER_PINGS_MAX), (seeds, 1.0, SEED_PINGS_MAX)]
        {
            let mut drawn = candidates;
            drawn.retain(|(contact, _, pings)| {
                if contact.is_shared() { cx.draws_share_of(pings * share) } else { cx.rng.unit() < *pings }
            });
            cx.rng.shuffle(&mut drawn);
            drawn.truncate(pings_max);
            chosen.extend(
                drawn.iter().map(|(contact, list, _)| Callee { peer: contact.peer.clone(), list: *list }),
            );
        }

        chosen.retain(|callee| {
            let is_taken_over = cx.members.occupant(&callee.peer.addr) == Occupant::Present;
            if is_taken_over {
                self.end_pings(&callee.peer.addr);
            }
            !is_taken_over
        });
        Some(chosen)
    }

    /// Chooses the lost member for a periodic push/pull, if this node makes one.
    pub(super) fn draw_member(&mut self, cx: &mut Surroundings<'_>) -> Option<(Peer, ContactReason)> {
        let reasons = [ContactReason::Failed, ContactReason::Silent, ContactReason::Missing];
        let Contact { peer, reason, .. } = draw(cx, &reasons, self.members.values())?.clone();

        if reason == ContactReason::Missing && cx.members.occupant(&peer.addr) == Occupant::Present {
            // Another member has taken over the address.
            self.remove_member(peer.name());
            return None;
        }
        Some((peer, reason))
    }

    /// Chooses the seed of a list for a periodic push/pull, if this node makes one.
    pub(super) fn draw_seed(&self, cx: &mut Surroundings<'_>, list: ListId) -> Option<Peer> {
        let seeds = self.seeds.iter().filter(|seed| seed.list == list).map(|seed| &seed.contact);
        Some(draw(cx, &CALLED_SEEDS, seeds)?.peer.clone())
    }

    /// Counts a contact's ack as a setback, until its member returns. Returns false if it needs no more calls.
    pub(super) fn record_ack(&mut self, callee: &Callee) -> bool {
        let Some(contact) = self.get_mut(callee) else { return false };
        contact.setbacks = contact.setbacks.saturating_add(1);
        contact.reason != ContactReason::KnownSeed
    }

    /// Ends the pings to a seed, until it has been a member.
    pub(super) fn use_up_pings(&mut self, callee: &Callee) {
        if let Some(contact) = self.get_mut(callee) {
            contact.setbacks = HALVINGS_MAX;
        }
    }

    /// Ends the pings to an address that another node uses.
    pub(super) fn end_pings(&mut self, addr: &Address) {
        let seeds = self.seeds.iter_mut().map(|seed| &mut seed.contact);
        for contact in self.members.values_mut().chain(seeds) {
            contact.may_ping &= !contact.peer.addr.same_socket(addr);
        }
    }

    /// Ends the pings to one name, but not to its address, because the node there may be another lost member.
    pub(super) fn end_pings_to_name(&mut self, name: &Name) {
        let seeds = self.seeds.iter_mut().map(|seed| &mut seed.contact);
        for contact in seeds.chain(self.members.get_mut(name)) {
            contact.may_ping &= contact.peer.name.as_ref() != Some(name);
        }
    }

    fn get_mut(&mut self, callee: &Callee) -> Option<&mut Contact> {
        let Some(list) = callee.list else { return self.members.get_mut(callee.peer.name()) };
        let is_callee = |seed: &&mut Seed| seed.list == list && seed.contact.peer.addr == callee.peer.addr;
        self.seeds.iter_mut().find(is_callee).map(|seed| &mut seed.contact)
    }
}

/// Chooses one of the contacts with these reasons, at the rates of the reasons.
fn draw<'a>(
    cx: &mut Surroundings<'_>,
    reasons: &[ContactReason],
    contacts: impl Iterator<Item = &'a Contact> + Clone,
) -> Option<&'a Contact> {
    let with = |reason: ContactReason| contacts.clone().filter(move |contact| contact.reason == reason);
    let wanted = |reason: ContactReason| with(reason).count() * reason.rate().push_pulls;
    let granted = |reason: ContactReason| wanted(reason).min(reason.rate().push_pulls_max);

    let calls: usize = reasons.iter().map(|reason| granted(*reason)).sum();
    if !cx.draws_share_of(calls as f64) {
        return None;
    }

    let mut reason_of_each_call =
        reasons.iter().flat_map(|reason| core::iter::repeat_n(*reason, granted(*reason)));
    let reason = reason_of_each_call.nth(cx.rng.below(calls))?;
    let mut candidates: Vec<&Contact> = with(reason).collect();
    cx.rng.shuffle(&mut candidates);

    if granted(reason) < wanted(reason) {
        // Prefer recent losses: members of another part of the cluster disappear together, and older
        // entries are often machines that no longer exist.
        candidates.sort_by_key(|contact| Reverse(contact.since));
        let newest = 1 + cx.rng.below(candidates.len());
        candidates.truncate(newest);
    }
    candidates.get(cx.rng.below(candidates.len())).copied()
}
