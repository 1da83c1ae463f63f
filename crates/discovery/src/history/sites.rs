//! One entry for the loss of a site and one for its return, from the changes of its members.
//!
//! The entries of these members get the topic [`Topic::SiteMember`], which only the history of one member lists.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use serfdom_proto::serf::{Cause, Status, TransitionKind};
use serfdom_proto::swim::Name;

use super::entry::{Change, Entry, MemberChange, Topic, shortened};

/// Maximum number of lost sites whose return gets an entry. Peers choose the names, and a site may never return.
const LOST_MAX: usize = 1000;

/// Tracks which sites are lost, and their members. All names are [`shortened`].
#[derive(Default)]
pub struct Sites {
    /// The sites whose latest entry is a loss, each with its number of members.
    lost: BTreeMap<Name, u64>,
    /// The members that are unreachable because of their site.
    members: BTreeSet<Name>,
    /// The number of members that each site has made unreachable in this iteration of the driver.
    silenced: BTreeMap<Name, u64>,
    /// The sites with a member that has become reachable in this iteration.
    answered: BTreeSet<Name>,
}

impl Sites {
    /// Rebuilds the state from the entries of earlier runs. `entries` has the oldest first.
    pub fn of(entries: &[Entry]) -> Self {
        let mut sites = Self::default();
        for entry in entries {
            match (entry.change, &entry.subject.site) {
                (Change::SiteLost, Some(site)) => sites.set_lost(site, entry.members.unwrap_or_default()),
                (Change::SiteReturned, Some(site)) => _ = sites.lost.remove(site),
                _ => _ = sites.follow_member(entry),
            }
        }
        sites
    }

    /// Follows a change of a member. Entries that the site's own entry stands for move to
    /// [`Topic::SiteMember`].
    pub fn follow(&mut self, change: &MemberChange<'_>, entries: &mut [Entry]) {
        for entry in entries {
            if self.follow_member(entry) {
                entry.topic = Topic::SiteMember;
            }
        }

        if change.kind != TransitionKind::State {
            return;
        }
        if !change.is_unreachable {
            self.follow_answer(change);
        } else if let Cause::Site { site } = change.cause {
            let site = shortened(&Name::from(site.as_str()));
            self.answered.remove(&site);
            *self.silenced.entry(site).or_default() += 1;
        }
    }

    /// Returns whether the entry of the member's site replaces this one.
    fn follow_member(&mut self, entry: &Entry) -> bool {
        let node = &entry.subject.node;
        if entry.change == Change::Unreachable && entry.cause.as_deref() == Some("site") {
            self.members.insert(node.clone());
            return true;
        }

        let was_lost = entry.action.is_none() && entry.change.is_of_state() && self.members.remove(node);
        was_lost && entry.change == Change::Reachable
    }

    /// After a long cut all members of a site have failed, so a join also ends its loss.
    fn follow_answer(&mut self, change: &MemberChange<'_>) {
        let has_losses = !self.lost.is_empty() || !self.silenced.is_empty();
        if has_losses
            && change.member.status == Status::Alive
            && let Some(site) = change.member.site()
        {
            self.answered.insert(shortened(&Name::from(site.as_str())));
        }
    }

    /// The entries for the changes since the last call. `local` is the name of the agent's node.
    pub fn take_entries(&mut self, local: &Name) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (site, members) in take(&mut self.silenced) {
            if !self.lost.contains_key(&site) {
                self.set_lost(&site, members);
                entries.push(site_entry(local, Change::SiteLost, site, members));
            }
        }

        for site in take(&mut self.answered) {
            if let Some(members) = self.lost.remove(&site) {
                entries.push(site_entry(local, Change::SiteReturned, site, members));
            }
        }
        entries
    }

    fn set_lost(&mut self, site: &Name, members: u64) {
        if self.lost.len() >= LOST_MAX {
            self.lost.pop_first();
        }
        self.lost.insert(site.clone(), members);
    }
}

/// The entry is listed under the local node, because each node decides for itself that a site is lost.
fn site_entry(local: &Name, change: Change, site: Name, members: u64) -> Entry {
    let state = if change == Change::SiteLost { "does not answer" } else { "answers again" };
    let noun = if members == 1 { "member" } else { "members" };

    let mut entry = Entry::new(local, change, Topic::Site);
    entry.reason = format!("site {site} {state} ({members} {noun})").into();
    entry.subject.site = Some(site);
    entry.members = Some(members);
    entry
}
