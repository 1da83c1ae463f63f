//! The check before a rotation: which members receive the key, and whether one would be locked out.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom::{Member, Name, Serf, Status};
use serfdom_client::remote::keys::Options;

use super::faults::{Faults, first_of};
use super::gossip::KeyQueries;
use super::participant::{CHECK, Readiness};
use crate::core::peers::call_all;
use crate::support::text::{logged_name, printable};

/// Longest wait for the response of an agent.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

const ABSENT_REMEDY: &str = "start it, remove it with `serf force-leave`, or add -exclude for it";
const NO_KEYRING_FILE: &str =
    "no keyring_file, so a restart would lose the key; set keyring_file and keyring_create, and restart it";
const UNKNOWN_KEYRING_FILE: &str = "does not report whether it has a keyring_file, like HashiCorp's Serf; \
    if its configuration has one, add -assume-keyring-files";
const REPLACE_BEFORE_START: &str = "replace their keyring_file before they start: with the old key, they would join \
    the excluded machine, and `serf keys -install` would send it the new key";
const NO_CALLS: &str = "can receive a key only through gossip, where an excluded member reads it (HashiCorp's Serf, \
    Serfdom 48e933f, an embedded node, or tags of more than 509 bytes); upgrade it, or block the excluded machines in \
    the firewall of every member, remove them with `serf force-leave -prune`, and run `serf keys -rotate`";

/// A rotation that has passed the check.
pub(super) struct Plan<'a> {
    serf: &'a Serf,
    options: &'a Options,
    /// The members that receive the key, sorted by name.
    pub(super) recipients: Vec<Member>,
    /// Their names.
    pub(super) names: BTreeSet<Name>,
    /// The members that have left, and are not excluded.
    left: Vec<String>,
}

impl<'a> Plan<'a> {
    /// Changes no key.
    pub(super) async fn check(serf: &'a Serf, options: &'a Options) -> Result<Self, Faults> {
        check_local_node(serf, options)?;

        let mut plan =
            Self { serf, options, recipients: Vec::new(), names: BTreeSet::new(), left: Vec::new() };
        let mut faults = Faults::default();
        plan.select_recipients(&mut faults);
        plan.check_agents(&mut faults).await;
        faults.into_result()?;

        if !plan.is_direct() {
            plan.check_keyring_files().await?;
        }
        Ok(plan)
    }

    /// Whether the key travels only in calls, and never through gossip.
    pub(super) fn is_direct(&self) -> bool {
        self.options.is_direct || !self.options.excluded.is_empty()
    }

    pub(super) fn queries(&self) -> KeyQueries<'_> {
        KeyQueries { serf: self.serf, members: &self.names }
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        if self.left.is_empty() {
            return Vec::new();
        }

        let left = first_of(&self.left);
        let mut warnings =
            vec![format!("these members have left, and need the new key before they return: {left}")];
        if self.is_direct() {
            warnings.push(REPLACE_BEFORE_START.to_owned());
        }
        warnings
    }

    /// Fails with this reason for each member that has joined since the check.
    pub(super) fn check_newcomers(&self, reason: &str) -> Result<(), Faults> {
        let mut faults = Faults::default();
        for member in self.serf.members().iter() {
            let is_planned = self.names.contains(&member.name) || self.is_excluded(member);
            if !is_planned && member.status != Status::Left {
                faults.add(&member.name, reason);
            }
        }
        faults.into_result()
    }

    fn is_excluded(&self, member: &Member) -> bool {
        str::from_utf8(member.name.as_bytes()).is_ok_and(|name| self.options.excluded.contains(name))
    }

    fn select_recipients(&mut self, faults: &mut Faults) {
        let is_direct = self.is_direct();
        for member in self.serf.members().iter() {
            if self.is_excluded(member) {
                continue;
            }

            match member.status {
                Status::Left => self.left.push(logged_name(member.name.as_bytes())),
                Status::Leaving => faults.add(&member.name, "is leaving; wait until it has left"),
                Status::Failed | Status::None => faults.add(&member.name, has_failed()),
                Status::Alive => {
                    if is_direct && !member.accepts_calls() {
                        faults.add(&member.name, NO_CALLS);
                    }
                    self.names.insert(member.name.clone());
                    self.recipients.push(member.clone());
                }
            }
        }
    }

    async fn check_agents(&self, faults: &mut Faults) {
        let excluded = &self.options.excluded;
        let agents = self.recipients.iter().filter(|member| member.accepts_calls());
        let requests = agents.map(|member| (member.name.clone(), excluded)).collect();

        let mut unknown = excluded.clone();
        let mut most_alive = 0;
        for (member, result) in call_all::<Readiness>(self.serf, CHECK, requests, CHECK_TIMEOUT).await {
            match result {
                Ok(readiness) => {
                    self.check_agent(&member, &readiness, faults);
                    most_alive = most_alive.max(readiness.alive);

                    // An earlier run of the same command may have pruned the member.
                    let pruned = readiness.exclusion.map(|exclusion| exclusion.excluded).unwrap_or_default();
                    unknown.retain(|name| !readiness.listed.contains(name) && !pruned.contains(name));
                }
                Err(error) => faults.add(&member, format_args!("{error}; {ABSENT_REMEDY}")),
            }
        }

        let alive = self.names.len();
        if most_alive > alive {
            faults.add_general(format_args!(
                "members are still joining: this agent lists {alive}, and others up to {most_alive}; run the command \
                 again in a moment"
            ));
        }
        for name in unknown {
            faults.add(&name.into(), "no member has this name; see `serf members`");
        }
    }

    fn check_agent(&self, member: &Name, readiness: &Readiness, faults: &mut Faults) {
        let excluded = &self.options.excluded;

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
        if let Some(exclusion) = &readiness.exclusion
            && !exclusion.is_complete
            && !exclusion.excluded.is_subset(excluded)
        {
            faults.add(member, format_args!("an exclusion is incomplete; add {}", exclusion.flags()));
        }

        for failed in &readiness.failed {
            let failed = Name::from(failed);
            if self.serf.member(&failed).is_none() {
                faults.add(&failed, has_failed());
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

fn has_failed() -> String {
    format!("has failed, and would be locked out; {ABSENT_REMEDY}")
}

fn check_local_node(serf: &Serf, options: &Options) -> Result<(), Faults> {
    let reason = if serf.keys().local().is_empty() {
        "the cluster is not encrypted, so it has no key to replace; set encrypt_key on all members first"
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
