//! The check before a key rotation: which members receive the new key, and whether one would be locked out.
//!
//! A rotation ends by removing the old key, and a member that has missed the new one can't talk to the
//! cluster after that. So the plan looks for such members before any key changes, for example one that has
//! failed, or that would lose the key in a restart. A failed member with a valid invitation is usually no
//! obstacle, because it fetches the key when it returns.
//!
//! The plan also chooses how the key travels. Gossip works with every agent, but anyone with the old key can
//! read it. So a rotation that has to shut a machine out sends the key *directly*, in a call to each
//! remaining member.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom::internal::rotation::participant::{CHECK, Readiness};
use serfdom::proto::serf::Calls;
use serfdom::proto::serf::trust::covers_name;
use serfdom::trust::{Invitation, Role};
use serfdom::{Member, Name, Serf, Status};
use serfdom_client::remote::keys::Options;
use serfdom_discovery::names::first_names;
use serfdom_support::text::{logged_name, lossy, printable};

use super::faults::{Faults, first_of};
use super::gossip::KeyQueries;
use crate::core::peers::call_all;
use crate::model::trust::key_fingerprints;

/// Longest wait for the response of an agent.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

const ABSENT_REMEDY: &str = "start it, remove it with `serf force-leave`, or add -exclude for it";
/// Where `-exclude` is no way out. `serf revoke` has no such flag.
const REMOVAL_REMEDY: &str = "start it, or remove it with `serf force-leave`";
const INVITED_REMEDY: &str = "if it is down, run the command again when `serf members` lists it as failed";
const STILL_INVITED: &str = "an excluded member has a valid invitation. No machine with that invitation may fetch a key \
    from now on, but a member that joins later may not know that; only `serf revoke` shuts it out completely";
const NO_KEYRING_FILE: &str =
    "no keyring_file, so a restart would lose the key; set keyring_file and keyring_create, and restart it";
const UNKNOWN_KEYRING_FILE: &str = "does not report whether it has a keyring_file, like HashiCorp's Serf; \
    if its configuration has one, add -assume-keyring-files";
const REPLACE_BEFORE_START: &str = "replace their keyring_file before they start: with the old key, they would join \
    the excluded machine, and `serf keys -install` would send it the new key";
const NO_CALLS: &str = "can receive a key only through gossip, where an excluded member reads it (HashiCorp's Serf, \
    an early Serfdom 0.1.0, an embedded node without the feature 'trust', or tags that leave no room for the mark); \
    upgrade it, or block the excluded machines in \
    the firewall of every member, remove them with `serf force-leave -prune`, and run `serf keys -rotate`";

/// Why a member with a valid invitation cannot fetch a key that it has missed, and the remedy.
#[derive(Clone, Copy, PartialEq, derive_more::Display)]
enum Obstacle {
    #[display("Serfdom 0.2.0 cannot fetch a key; {REMOVAL_REMEDY}")]
    OldRelease,
    #[display(
        "the invitation of an excluded member covers its name; give it a new invitation and {ABSENT_REMEDY}"
    )]
    ExcludedInvitation,
}

/// A rotation that has passed the check.
pub(super) struct Plan<'a> {
    serf: &'a Serf,
    options: &'a Options,
    /// The members that receive the key, sorted by name.
    pub(super) recipients: Vec<Member>,
    /// Their names.
    pub(super) names: BTreeSet<Name>,
    /// The recipients that can hand the key to others, so that they need a preparation.
    pub(super) key_servers: Vec<Name>,
    /// The valid invitations of the members that `-exclude` names.
    pub(super) excluded_invitations: Vec<u64>,
    /// The members that have left, are not excluded, and have no invitation.
    left: Vec<String>,
    /// The valid invitations. Empty unless this node enforces roles.
    invited: Vec<Invitation>,
    /// The invited members that have failed or left.
    absent: BTreeSet<Name>,
    /// Whether an interrupted rotation has locked the keys of a member, so that only calls can change them.
    has_locks: bool,
    /// Whether a revoked machine would read a key in gossip, and calls can avoid that.
    avoids_gossip: bool,
}

impl<'a> Plan<'a> {
    /// Changes no key.
    pub(super) async fn check(serf: &'a Serf, options: &'a Options) -> Result<Self, Faults> {
        check_local_node(serf, options)?;

        let trust = serf.trust().status();
        let invitations = trust.iter().filter(|trust| !trust.is_audit).flat_map(|trust| &trust.invitations);
        let mut plan = Self {
            serf,
            options,
            recipients: Vec::new(),
            names: BTreeSet::new(),
            key_servers: Vec::new(),
            excluded_invitations: Vec::new(),
            left: Vec::new(),
            invited: invitations.cloned().collect(),
            absent: BTreeSet::new(),
            has_locks: false,
            avoids_gossip: false,
        };

        if let Some(trust) = &trust {
            plan.exclude_invitations(&trust.invitations);
        }

        let mut faults = Faults::default();
        plan.select_recipients(&mut faults);

        let intents = trust.as_ref().map_or(&[][..], |trust| &trust.intents);
        let keys = key_fingerprints(serf, intents);
        plan.avoids_gossip =
            intents.iter().any(|intent| intent.exposed_keys.iter().any(|key| keys.contains(key)))
                && plan.recipients.iter().all(|member| member.answers(Calls::Keys));

        plan.check_agents(&mut faults).await;
        faults.into_result()?;

        // In the audit mode any member may rotate, but only an admin can sign for the key.
        if trust.is_none_or(|trust| trust.own.role != Role::ADMIN) {
            plan.key_servers.clear();
        }
        if !plan.is_direct() {
            plan.check_keyring_files().await?;
        }
        Ok(plan)
    }

    /// Whether the key travels only in calls, and never through gossip.
    pub(super) fn is_direct(&self) -> bool {
        self.options.is_direct || !self.options.excluded.is_empty() || self.has_locks || self.avoids_gossip
    }

    pub(super) fn queries(&self) -> KeyQueries<'_> {
        KeyQueries { serf: self.serf, members: &self.names }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.absence_warnings();
        warnings.extend(self.expiry_warning());
        if !self.excluded_invitations.is_empty() {
            warnings.push(STILL_INVITED.to_owned());
        }
        if self.left.is_empty() {
            return warnings;
        }

        let left = first_of(&self.left);
        warnings.push(format!("these members have left, and need the new key before they return: {left}"));
        if self.is_direct() {
            warnings.push(REPLACE_BEFORE_START.to_owned());
        }
        warnings
    }

    fn expiry_warning(&self) -> Option<String> {
        let mut expired = self.serf.expired_members();
        expired.retain(|name| !self.options.excluded.contains(&lossy(name.as_bytes())));

        let consequence = if self.invited.is_empty() {
            "need the new key before they return"
        } else {
            expired.retain(|name| self.is_invited(name));
            "keep the old key until they return"
        };
        let names = first_names(&expired);
        (!expired.is_empty())
            .then(|| format!("the agent has stopped waiting for these members, which {consequence}: {names}"))
    }

    fn absence_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for obstacle in [None, Some(Obstacle::OldRelease), Some(Obstacle::ExcludedInvitation)] {
            let absent = self.absent.iter().filter(|name| self.obstacle(name) == obstacle);
            let names: Vec<_> = absent.map(|name| logged_name(name.as_bytes())).collect();
            if names.is_empty() {
                continue;
            }

            let names = first_of(&names);
            let consequence = match obstacle {
                None => format!(
                    "keep the old key until they return and fetch the new one, which needs a version after 0.2.0: {names}"
                ),
                Some(Obstacle::OldRelease) => format!(
                    "run Serfdom 0.2.0, which cannot fetch the new key: {names}; upgrade them before they return"
                ),
                Some(Obstacle::ExcludedInvitation) => format!(
                    "cannot fetch the new key, because they share the invitation of an excluded member: {names}; give \
                     them a new invitation before they return"
                ),
            };
            warnings.push(format!("these members are down or cut off, and {consequence}"));
        }
        warnings
    }

    /// Fails with this reason for each member that has joined since the check, and cannot fetch the key.
    pub(super) fn check_newcomers(&self, reason: &str) -> Result<(), Faults> {
        let mut faults = Faults::default();
        for member in self.serf.members().iter() {
            let is_planned = self.names.contains(&member.name)
                || self.is_excluded(member)
                || self.absent.contains(&member.name);
            let can_fetch = self.is_invited(&member.name)
                && member.agent_version().is_some()
                && self.obstacle(&member.name).is_none();
            if !is_planned && !can_fetch && member.status != Status::Left {
                faults.add(&member.name, reason);
            }
        }
        faults.into_result()
    }

    fn is_excluded(&self, member: &Member) -> bool {
        str::from_utf8(member.name.as_bytes()).is_ok_and(|name| self.options.excluded.contains(name))
    }

    /// Without the signed state of an absent member, only its name shows its invitation.
    fn is_invited(&self, name: &Name) -> bool {
        self.invited.iter().any(|invitation| covers_name(&invitation.names, name.as_bytes()))
    }

    /// The invitation of a verified member. For any other name, those that it may have.
    fn invitations_of(&self, name: &Name, invitations: &[Invitation]) -> Vec<u64> {
        if let Some(Ok(member)) = self.serf.trust().member(name) {
            return vec![member.invitation];
        }
        invitations.iter().filter(|it| covers_name(&it.names, name.as_bytes())).map(|it| it.id).collect()
    }

    fn obstacle(&self, name: &Name) -> Option<Obstacle> {
        let earlier = self.serf.keys().excluded_invitations();
        let is_excluded = |id| self.excluded_invitations.contains(id) || earlier.contains(id);
        if self.invitations_of(name, &self.invited).iter().any(is_excluded) {
            return Some(Obstacle::ExcludedInvitation);
        }

        self.serf.member(name).filter(is_old_release).map(|_| Obstacle::OldRelease)
    }

    fn is_verified(&self, name: &Name) -> bool {
        matches!(self.serf.trust().member(name), Some(Ok(_)))
    }

    fn remedy(&self, absent: &Name) -> &'static str {
        match (self.is_invited(absent), self.options.is_direct) {
            (true, _) => INVITED_REMEDY,
            (false, true) => REMOVAL_REMEDY,
            (false, false) => ABSENT_REMEDY,
        }
    }

    fn add_failed(&mut self, name: &Name, faults: &mut Faults) {
        if !self.is_invited(name) {
            return faults
                .add(name, format_args!("has failed, and would be locked out; {}", self.remedy(name)));
        }

        // Only a revocation is urgent enough to lock a member out.
        match self.obstacle(name).filter(|_| !self.options.is_direct) {
            Some(obstacle) => {
                faults.add(name, format_args!("has failed, and would be locked out, because {obstacle}"))
            }
            None => _ = self.absent.insert(name.clone()),
        }
    }

    /// Otherwise an excluded machine would fetch the new key. `serf revoke` excludes only unverified members.
    fn exclude_invitations(&mut self, invitations: &[Invitation]) {
        let options = self.options;
        for name in options.excluded.iter().filter(|_| !options.is_direct) {
            self.excluded_invitations.extend(self.invitations_of(&name.into(), invitations));
        }
    }

    fn select_recipients(&mut self, faults: &mut Faults) {
        for member in self.serf.members().iter() {
            if self.is_excluded(member) {
                continue;
            }

            match member.status {
                Status::Left if self.is_invited(&member.name) => _ = self.absent.insert(member.name.clone()),
                Status::Left => self.left.push(logged_name(member.name.as_bytes())),
                Status::Leaving => faults.add(&member.name, "is leaving; wait until it has left"),
                Status::Failed | Status::None => self.add_failed(&member.name, faults),
                Status::Alive => {
                    self.names.insert(member.name.clone());
                    self.recipients.push(member.clone());
                }
            }
        }
    }

    async fn check_agents(&mut self, faults: &mut Faults) {
        let excluded = &self.options.excluded;
        let agents = self.recipients.iter().filter(|member| member.answers(Calls::Keys));
        let requests = agents.map(|member| (member.name.clone(), excluded)).collect();

        let results = call_all::<Readiness>(self.serf, CHECK, requests, CHECK_TIMEOUT).await;

        self.has_locks = !self.invited.is_empty()
            && results.iter().any(|(_, result)| result.as_ref().is_ok_and(|it| it.incomplete().is_some()));
        for member in self.recipients.iter().filter(|member| self.is_direct() && !member.answers(Calls::Keys))
        {
            faults.add(&member.name, NO_CALLS);
        }

        let mut unknown = excluded.clone();
        let (alive, mut most_alive) = (self.names.len(), 0);
        for (member, result) in results {
            match result {
                Ok(readiness) => {
                    self.check_agent(&member, &readiness, faults);
                    most_alive = most_alive.max(readiness.alive);

                    // An earlier run of the same command may have pruned the member.
                    let pruned = readiness.exclusion.map(|exclusion| exclusion.excluded).unwrap_or_default();
                    unknown.retain(|name| !readiness.listed.contains(name) && !pruned.contains(name));
                }
                // It was down already, and the cluster has found that out during the call.
                Err(_) if self.serf.member(&member).is_some_and(|it| it.status == Status::Failed) => {
                    self.names.remove(&member);
                    self.recipients.retain(|recipient| recipient.name != member);
                    self.add_failed(&member, faults);
                }
                Err(error) => faults.add(&member, format_args!("{error}; {}", self.remedy(&member))),
            }
        }

        if most_alive > alive {
            faults.add_general(format_args!(
                "members are still joining, or one has just failed: this agent lists {alive}, and others up to \
                 {most_alive}; run the command again in a moment"
            ));
        }
        // The names of `serf revoke` are not typed, and the run of another admin may have pruned them.
        for name in unknown.into_iter().filter(|_| !self.options.is_direct || self.invited.is_empty()) {
            faults.add(&name.into(), "no member has this name; see `serf members`");
        }
    }

    fn check_agent(&mut self, member: &Name, readiness: &Readiness, faults: &mut Faults) {
        let excluded = &self.options.excluded;
        // While the admin key is being replaced, a member in the audit mode may have the other one.
        if readiness.can_fetch && (!self.invited.is_empty() || self.is_verified(member)) {
            self.key_servers.push(member.clone());
        }

        // An agent sets this flag before it asks the others. Of two rotations, at least one therefore stops here.
        if readiness.is_rotating && member != self.serf.name() {
            faults.add(member, "runs another rotation; wait for its end");
        }
        if !readiness.has_keyring_file {
            faults.add(member, NO_KEYRING_FILE);
        }
        if let Some(error) = &readiness.write_error
            && self.is_direct()
        {
            faults.add(member, format_args!("{}; move its keyring_file to its data_dir", printable(error)));
        }
        if !readiness.requires_encryption && self.is_direct() {
            let remedy = "set gossip_verify_incoming and gossip_verify_outgoing to true";
            faults.add(member, format_args!("allows unencrypted gossip, which needs no key; {remedy}"));
        }
        // With roles, any admin can finish without the earlier names, unless one of them would receive the key.
        let is_recipient = |name: &String| !self.options.is_direct && self.names.contains(&Name::from(name));
        if let Some(exclusion) = readiness.incomplete()
            && (self.invited.is_empty() || exclusion.excluded.iter().any(is_recipient))
            && !exclusion.excluded.is_subset(excluded)
        {
            faults.add(member, format_args!("an exclusion is incomplete; add {}", exclusion.flags()));
        }

        for failed in &readiness.failed {
            let failed = Name::from(failed);
            if self.serf.member(&failed).is_none() {
                self.add_failed(&failed, faults);
            }
        }
    }

    /// Members without calls report their keyring file only after a change. So they install the key that they use.
    async fn check_keyring_files(&self) -> Result<(), Faults> {
        let mut faults = Faults::default();
        let keys = self.serf.keys().local();
        for (member, stores_keys) in self.queries().install(&keys[0]).await? {
            match stores_keys {
                Some(false) => faults.add(&member, NO_KEYRING_FILE),
                None if !self.options.assume_keyring_files => faults.add(&member, UNKNOWN_KEYRING_FILE),
                _ => {}
            }
        }
        faults.into_result()
    }
}

/// Whether the member is an agent with invitations, but without the key exchange.
fn is_old_release(member: &Member) -> bool {
    member.agent_version().is_some_and(|version| version.starts_with("0.2."))
}

fn check_local_node(serf: &Serf, options: &Options) -> Result<(), Faults> {
    let reason = if serf.keys().local().is_empty() {
        "the cluster is not encrypted, so it has no key to replace; follow \"Encrypt a running cluster\" in the manual"
    } else if options.excluded.iter().any(|name| *serf.name() == **name) {
        "an agent cannot exclude itself; run the command on a member that stays"
    } else if serf.stats().gauges.awaits_state {
        "this agent has not joined its cluster yet; wait, or run the command on another member"
    } else if !serf.local_member().is_some_and(|me| me.accepts_calls()) {
        "other agents cannot call this one: its tags exceed 509 bytes, or its protocol is 2; run the command on \
        another member"
    } else {
        return Ok(());
    };
    Err(Faults::of(reason))
}
