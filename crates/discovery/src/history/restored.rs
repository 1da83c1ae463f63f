//! The state of members and services at the end of the history that earlier runs have stored.
//!
//! After a restart the node reports each member as new. The history compares that report with this state, and records
//! only the differences.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use serfdom_proto::serf::{Member, Status};
use serfdom_proto::swim::Name;

use super::entry::{
    Change, Entry, MemberChange, OF_ALL_SERVICES, PRUNED, RETURN_AFTER_FAILURE, RETURN_AFTER_LEAVE, Topic,
    shortened,
};

/// The services of one member, by ID.
pub type RestoredServices = BTreeMap<Name, RestoredService>;

/// What the stored history last knew of each member. All names are [`shortened`].
#[derive(Default)]
pub struct Restored {
    /// The members that the node has not reported yet.
    members: BTreeMap<Name, RestoredMember>,
    /// The stored services that their members have not announced in this run yet, by member.
    services: BTreeMap<Name, RestoredServices>,
    /// The last change of each member's state, until this run records another.
    onsets: BTreeMap<Name, (Change, SystemTime)>,
}

#[derive(Default)]
struct RestoredMember {
    /// The last change of its state. `None` if the limits have dropped that entry.
    state: Option<Change>,
    failing: BTreeSet<Name>,
    is_drained: bool,
}

#[derive(Default)]
pub struct RestoredService {
    pub name: Option<Name>,
    /// Its port and address, as the entry of its registration gives them. `None` if the limits have dropped
    /// that entry.
    pub endpoint: Option<Cow<'static, str>>,
    pub failing: BTreeSet<Name>,
    /// `None` unless it is drained.
    pub drain_reason: Option<String>,
}

impl Restored {
    /// `entries` has the oldest first.
    pub fn of(entries: &[Entry], local: &Name) -> Self {
        let local = shortened(local);

        let mut restored = Self::default();
        for entry in entries.iter().filter(|entry| entry.action.is_none() && entry.topic != Topic::Prune) {
            match &entry.subject.service_id {
                Some(id) => restored.follow_service(id, entry),
                None => restored.follow_member(entry, entry.subject.node == local),
            }
        }
        restored
    }

    fn follow_member(&mut self, entry: &Entry, is_local: bool) {
        let node = &entry.subject.node;
        let member = self.members.entry(node.clone()).or_default();

        match (entry.change, &entry.subject.check) {
            // The tag `failing` doesn't name checks in Consul's format, so the tags can't show that one
            // passes again.
            (Change::CheckFailing, _) if entry.reason == OF_ALL_SERVICES => {}
            (Change::CheckFailing, Some(check)) => _ = member.failing.insert(check.clone()),
            (Change::CheckPassing, Some(check)) => _ = member.failing.remove(check),
            (Change::Drained, _) => member.is_drained = true,
            (Change::Undrained, _) => member.is_drained = false,
            (Change::Restarted, _) => member.state = Some(Change::Joined),
            (Change::Removed | Change::Excluded, _) => {
                self.members.remove(node);
                self.onsets.remove(node);
            }
            (change, _) if change.is_of_state() => {
                member.state = Some(change);
                self.onsets.insert(node.clone(), (change, entry.time));
            }
            _ => {}
        }

        // This agent leaves at each stop, and keeps its services.
        if entry.change.ends_services() && !is_local {
            self.services.remove(node);
        }
    }

    fn follow_service(&mut self, id: &Name, entry: &Entry) {
        let services = self.services.entry(entry.subject.node.clone()).or_default();
        let service = services.entry(id.clone()).or_default();
        service.name.clone_from(&entry.service);

        match (entry.change, &entry.subject.check) {
            (Change::ServiceRegistered, _) => service.endpoint = Some(entry.reason.clone()),
            (Change::ServiceDeregistered, _) => _ = services.remove(id),
            (Change::ServiceFailing, Some(check)) => _ = service.failing.insert(check.clone()),
            (Change::ServicePassing, Some(check)) => _ = service.failing.remove(check),
            (Change::ServiceDrained, _) => service.drain_reason = Some(entry.reason.to_string()),
            (Change::ServiceUndrained, _) => service.drain_reason = None,
            _ => {}
        }
    }

    /// The entries for a change of a member. For its first change in this run, only those that the stored
    /// history lacks.
    pub fn new_entries(&mut self, change: &MemberChange<'_>) -> Vec<Entry> {
        let mut entries = change.entries();
        let node = &change.member.name;
        let Some(mut member) = self.members.remove(&shortened(node)) else { return entries };
        if change.previous.is_some() {
            return entries;
        }

        let has_tags = entries.first().is_some_and(|entry| entry.change == Change::Joined);
        entries.retain_mut(|entry| member.take_difference(entry));

        // The checks and the drain that remain in `member` are no longer in its tags, so they have ended.
        if has_tags {
            for check in member.failing {
                let mut entry = Entry::new(node, Change::CheckPassing, Topic::Check);
                entry.subject.check = Some(check);
                entries.push(entry);
            }
            if member.is_drained {
                entries.push(Entry::new(node, Change::Undrained, Topic::Drain));
            }
        }
        entries
    }

    /// Removes the services of a member, for the comparison with its state.
    pub fn take_services(&mut self, node: &Name) -> RestoredServices {
        self.services.remove(&shortened(node)).unwrap_or_default()
    }

    /// Puts back the services that the state of a member lacks. They may still arrive.
    pub fn keep_services(&mut self, node: &Name, services: RestoredServices) {
        if !services.is_empty() {
            self.services.insert(shortened(node), services);
        }
    }

    /// Removes the stored services that a member has not announced again, and returns an entry for each.
    pub fn deregistrations(&mut self, node: &Name) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (id, service) in self.take_services(node) {
            let mut entry = Entry::new(node, Change::ServiceDeregistered, Topic::Service);
            entry.subject.service_id = Some(id);
            entry.service = service.name;
            entries.push(entry);
        }
        entries
    }

    pub fn has_services(&self, node: &Name) -> bool {
        self.services.contains_key(&shortened(node))
    }

    /// The entries for the live members of the last run that a complete member list lacks.
    pub fn removals(&mut self, listed: &[Member]) -> Vec<Entry> {
        let listed: BTreeSet<Name> = listed.iter().map(|member| shortened(&member.name)).collect();

        let mut entries = Vec::new();
        self.members.retain(|node, member| {
            let is_missing = member.state.is_some_and(Change::is_live) && !listed.contains(node);
            if is_missing {
                let entry = Entry::new(node, Change::Removed, Topic::Membership);
                entries.push(Entry { reason: "failed or left while this agent was down".into(), ..entry });
            }
            !is_missing
        });
        entries
    }

    /// The entry for the prune of a member that left during an earlier run, and that the node has not reported since.
    pub fn prune(&mut self, node: &Name) -> Option<Entry> {
        let node = shortened(node);
        if self.members.get(&node)?.state != Some(Change::Left) {
            return None;
        }

        self.members.remove(&node);
        Some(Entry { reason: PRUNED.into(), ..Entry::new(&node, Change::Removed, Topic::Membership) })
    }

    /// Forgets the restored state that a new entry makes obsolete.
    pub fn outdate(&mut self, entry: &Entry) {
        if entry.action.is_some() {
            return;
        }

        if entry.change.is_of_state() {
            self.onsets.remove(&entry.subject.node);
        }
        if entry.change.ends_services() {
            self.services.remove(&entry.subject.node);
        }
    }

    /// When an earlier run has seen the member enter the state that it still has.
    pub fn onset(&self, member: &Member, is_unreachable: bool) -> Option<SystemTime> {
        let &(change, time) = self.onsets.get(&shortened(&member.name))?;

        let is_current = match change {
            Change::Joined | Change::Reachable => member.status == Status::Alive && !is_unreachable,
            Change::Unreachable | Change::Flapping => is_unreachable,
            Change::Failed => member.status == Status::Failed,
            _ => member.status == Status::Left,
        };
        is_current.then_some(time)
    }
}

impl RestoredMember {
    /// Returns whether an entry from the member's first change in this run is news, and adjusts one that is a
    /// return. Removes the check or the drain that the entry confirms.
    fn take_difference(&mut self, entry: &mut Entry) -> bool {
        match (entry.change, self.state) {
            (Change::CheckFailing, _) => {
                !entry.subject.check.as_ref().is_some_and(|check| self.failing.remove(check))
            }
            (Change::Drained, _) => !std::mem::take(&mut self.is_drained),
            (Change::Joined, Some(Change::Joined | Change::Reachable))
            | (Change::Left, Some(Change::ForcedOut)) => false,
            (Change::Joined, Some(Change::Unreachable | Change::Flapping)) => {
                *entry = Entry::of_answer(&entry.subject.node);
                true
            }
            (Change::Joined, Some(Change::Failed)) => {
                entry.reason = RETURN_AFTER_FAILURE.into();
                entry.topic = Topic::Failure;
                true
            }
            (Change::Joined, Some(_)) => {
                entry.reason = RETURN_AFTER_LEAVE.into();
                true
            }
            (change, state) => state != Some(change),
        }
    }
}
