//! How the setting `checks` enters the table of checks: at a start, at a reload and from a handover.

use std::collections::BTreeMap;

use serfdom_proto::swim::Instant;

use super::Services;
use super::results::listing;
use super::running_check::{RunningCheck, any_fails};
use crate::check::Check;
use crate::local::actions::{Change, Event};
use crate::local::handover::HandedNodeCheck;
use crate::names::stable_hash;
use crate::service::CheckResult;

impl Services {
    /// The checks that set the tag `failing`, sorted by name.
    pub fn tag_checks(&self) -> impl Iterator<Item = &Check> {
        self.checks.setting_tag().iter().filter_map(|running| running.check.attempts())
    }

    pub(in crate::local) fn tag_results(&self) -> Vec<CheckResult> {
        self.checks.setting_tag().iter().map(RunningCheck::result).collect()
    }

    /// Each check fails until its first result, so that the node receives no traffic before it is ready.
    pub(in crate::local) fn start_tag_checks(&mut self, checks: &[Check], now: Instant) {
        self.set_tag_checks(checks, &BTreeMap::new(), true, now);
    }

    /// Replaces the checks from the setting `checks` at a reload. A check whose name stays keeps its state.
    pub(in crate::local) fn reload_tag_checks(&mut self, checks: &[Check], now: Instant) {
        if self.tag_checks().count() == checks.len() && self.tag_checks().all(|check| checks.contains(check))
        {
            return;
        }

        let mut known = self.tag_checks_handover(now);
        for (name, check) in &mut known {
            self.effects.stop_check(None, name);
            check.next_attempt_in = None;
        }
        self.set_tag_checks(checks, &known, any_fails(self.checks.setting_tag()), now);
        self.effects.announce(Change::Status);
    }

    /// Starts the checks with the states that the previous agent had, by the same rules as at a reload.
    pub(in crate::local) fn take_over_tag_checks(
        &mut self,
        checks: &[Check],
        handed: &BTreeMap<String, HandedNodeCheck>,
        now: Instant,
    ) {
        let was_failing = handed.values().any(|known| known.state.is_failing());
        self.set_tag_checks(checks, handed, was_failing, now);
    }

    pub(in crate::local) fn tag_checks_handover(&self, now: Instant) -> BTreeMap<String, HandedNodeCheck> {
        let mut checks = BTreeMap::new();
        for (running, check) in self.checks.setting_tag().iter().zip(self.tag_checks()) {
            let handed = HandedNodeCheck {
                state: running.state.clone(),
                output: running.private_error.clone(),
                next_attempt_in: running.next_attempt.map(|time| time.since(now)),
                fingerprint: fingerprint(check),
            };
            checks.insert(check.name.clone(), handed);
        }
        checks
    }

    /// Sets the checks, with their states from `known`. A new check fails until its first result only if
    /// `is_failing`, so that it doesn't change the health of the node.
    fn set_tag_checks(
        &mut self,
        checks: &[Check],
        known: &BTreeMap<String, HandedNodeCheck>,
        is_failing: bool,
        now: Instant,
    ) {
        let mut row: Vec<RunningCheck> = Vec::new();
        for check in checks {
            let mut running = RunningCheck::setting_tag(check.clone(), is_failing, now);
            if let Some(known) = known.get(&check.name) {
                running.state = known.state.clone();
                running.private_error.clone_from(&known.output);
                if known.fingerprint == fingerprint(check) {
                    running.next_attempt = known.next_attempt_in.map(|time| now + time.min(check.every));
                }
            }

            if let Some(error) = running.private_error.clone() {
                self.events.push(Event::Output { check: check.name.clone(), error });
            }
            self.effects.start_check(None, check);
            row.insert(row.partition_point(|other| other.check.name < check.name), running);
        }

        self.events.push(listing(None, &row));
        self.checks.replace_setting_tag(row);
    }
}

/// A hash of a check's definition. Another version may hash the same check differently, which only brings one
/// attempt forward.
fn fingerprint(check: &Check) -> u64 {
    stable_hash(&[format!("{check:?}").as_bytes()])
}
