//! The checks of the node. The names of the failing ones are the value of the tag `failing`.

use std::collections::BTreeMap;
use std::mem;
use std::time::Duration;

use serfdom_proto::swim::Instant;
use serfdom_proto::trees::CollectTree;

use super::actions::{Change, CheckKey, Effects, Event};
use super::handover::{HandedNodeCheck, HandedNodeChecks};
use crate::check::Check;
use crate::check::state::{State, log_result};
use crate::names::stable_hash;
use crate::service::CheckResult;

/// Minimum time between two changes of the tag. Each change is gossiped to all members.
const TAG_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct NodeChecks {
    checks: Vec<Check>,
    /// By name.
    states: BTreeMap<String, State>,
    /// When each check that has a result makes its next attempt, by name.
    next_attempts: BTreeMap<String, Instant>,
    /// The latest errors with the output of their commands, by name.
    outputs: BTreeMap<String, String>,
    /// The value of the tag, which follows the states with a delay.
    tag: String,
    /// The earliest time of its next change.
    next_tag_change: Option<Instant>,
    /// Whether the last change of the tag waits for its write.
    is_tag_unwritten: bool,
    /// The tag takes the first results together. Otherwise the first of them would delay the others.
    has_had_all_results: bool,
    /// Whether the node starts with the tag of the last agent.
    is_tag_handed_over: bool,
    effects: Effects,
    pub(super) events: Vec<Event>,
}

impl NodeChecks {
    /// Each check fails until its first result, so that the node receives no traffic before its services are ready.
    pub(super) fn new(checks: Vec<Check>) -> Self {
        let mut effects = Effects::default();
        for check in &checks {
            effects.start_check(None, check);
        }

        Self {
            states: checks
                .iter()
                .map(|check| (check.name.clone(), State::without_result(true)))
                .collect_tree(),
            next_attempts: BTreeMap::new(),
            outputs: BTreeMap::new(),
            tag: String::new(),
            next_tag_change: None,
            is_tag_unwritten: false,
            has_had_all_results: checks.is_empty(),
            is_tag_handed_over: false,
            checks,
            effects,
            events: Vec::new(),
        }
    }

    pub(super) fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// The results for other members.
    pub(super) fn results(&self) -> Vec<CheckResult> {
        self.states.iter().map(|(name, state)| state.result(name)).collect()
    }

    /// The names of the checks that fail only for lack of a result.
    pub(super) fn pending(&self) -> impl Iterator<Item = String> {
        self.states.iter().filter(|(_, state)| !state.is_decided()).map(|(name, _)| name.clone())
    }

    pub(super) fn take_effects(&mut self) -> Effects {
        mem::take(&mut self.effects)
    }

    /// Replaces the checks, and starts all of them anew. A check with a known name keeps its state.
    pub(super) fn replace(&mut self, checks: Vec<Check>) {
        if checks == self.checks {
            return;
        }
        let before = self.results();

        // Until its first result, a new check leaves the node as it is: in service or not.
        let new = State::without_result(!self.failing().is_empty());
        let state_of = |check: &Check| self.states.get(&check.name).unwrap_or(&new).clone();
        self.states = checks.iter().map(|check| (check.name.clone(), state_of(check))).collect_tree();

        self.outputs.retain(|name, _| self.states.contains_key(name));
        self.list_checks();

        self.next_attempts.clear();
        for check in mem::replace(&mut self.checks, checks) {
            self.effects.stop_check(None, &check.name);
        }
        for check in &self.checks {
            self.effects.start_check(None, check);
        }
        self.note_changes_since(&before);
    }

    /// Records the result of an attempt, unless the check has been replaced meanwhile.
    pub(super) fn record_attempt(&mut self, check: &Check, result: &Result<(), String>, now: Instant) {
        if !self.checks.contains(check) {
            return;
        }
        let before = self.results();
        let name = &check.name;
        let Some(state) = self.states.get_mut(name) else { return };

        self.next_attempts.insert(name.clone(), now + check.every);

        let error = result.as_ref().err();
        if let Some(error) = error {
            self.outputs.insert(name.clone(), error.clone());
            self.events.push(Event::Output { check: name.clone(), error: error.clone() });
        }

        let has_changed = state.record(check, error.map(|error| check.test.without_output(error)));
        self.events.push(Event::Result {
            check: CheckKey::new(None, name),
            has_failed: error.is_some(),
            is_failing: state.is_failing(),
        });
        log_result(format_args!("check '{name}'"), result, has_changed);
        self.note_changes_since(&before);
    }

    fn list_checks(&mut self) {
        let checks = self.states.iter().map(|(name, state)| (name.clone(), state.is_failing())).collect();
        self.events.push(Event::Checks { service: None, checks });
    }

    fn note_changes_since(&mut self, before: &[CheckResult]) {
        let has_all_results = self.pending().next().is_none();
        self.has_had_all_results |= has_all_results;

        let after = self.results();
        let status = |result: &CheckResult| (result.name.clone(), result.status());
        if !after.iter().map(status).eq(before.iter().map(status)) {
            self.effects.announce(Change::Status);
        } else if after != before {
            self.effects.announce(Change::Text);
        }
    }

    // A restart

    /// `None` for a check whose attempt is due at once.
    pub(super) fn next_attempt(&self, name: &str) -> Option<Instant> {
        self.next_attempts.get(name).copied()
    }

    pub(super) fn handover(&self, now: Instant) -> HandedNodeChecks {
        let time_until = |time: Instant| time.since(now);

        let mut checks = BTreeMap::new();
        for check in &self.checks {
            let handed = HandedNodeCheck {
                state: (&self.states[&check.name]).into(),
                output: self.outputs.get(&check.name).cloned(),
                next_attempt_in: self.next_attempt(&check.name).map(time_until),
                fingerprint: fingerprint(check),
            };
            checks.insert(check.name.clone(), handed);
        }
        HandedNodeChecks {
            checks,
            tag: self.tag.clone(),
            tag_changes_in: self.next_tag_change.map(time_until),
        }
    }

    /// Takes the states of the last agent, by the rules of [`Self::replace`].
    pub(super) fn take_over(&mut self, handed: &HandedNodeChecks, now: Instant) {
        let was_failing = handed.checks.values().any(|known| State::from(&known.state).is_failing());

        for check in &self.checks {
            let name = &check.name;
            let Some(known) = handed.checks.get(name) else {
                self.states.insert(name.clone(), State::without_result(was_failing));
                continue;
            };

            self.states.insert(name.clone(), State::from(&known.state));
            if let Some(output) = &known.output {
                self.outputs.insert(name.clone(), output.clone());
                self.events.push(Event::Output { check: name.clone(), error: output.clone() });
            }
            if let Some(time) = known.next_attempt_in
                && known.fingerprint == fingerprint(check)
            {
                self.next_attempts.insert(name.clone(), now + time.min(check.every));
            }
        }
        self.list_checks();
        self.has_had_all_results = self.states.values().all(State::is_decided);

        // The tags leave room only for the names of the current checks.
        if handed.tag.split_terminator(',').all(|name| self.states.contains_key(name)) {
            self.tag.clone_from(&handed.tag);
            self.is_tag_handed_over = true;
            self.next_tag_change = handed.tag_changes_in.map(|time| now + time.min(TAG_INTERVAL));
        }
    }

    // The tag

    /// The value of the tag with which the node starts.
    pub(super) fn first_tag(&mut self) -> String {
        if !self.is_tag_handed_over {
            self.tag = self.failing();
        }
        self.tag.clone()
    }

    /// Returns the new value of the tag, if a change is due.
    pub(super) fn poll_tag(&mut self, now: Instant) -> Option<String> {
        if !self.is_tag_outdated() || self.next_tag_change.is_some_and(|earliest| now < earliest) {
            return None;
        }

        self.tag = self.failing();
        self.next_tag_change = Some(now + TAG_INTERVAL);
        self.is_tag_unwritten = true;
        Some(self.tag.clone())
    }

    /// The interval counts from the write of a change, which may have waited for another one.
    pub(super) fn record_tag_write(&mut self, now: Instant) {
        if mem::take(&mut self.is_tag_unwritten) {
            self.next_tag_change = Some(now + TAG_INTERVAL);
        }
    }

    /// The time of a change of the tag that [`Self::poll_tag`] has held back.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.is_tag_outdated() { self.next_tag_change } else { None }
    }

    fn is_tag_outdated(&self) -> bool {
        self.has_had_all_results && self.tag != self.failing()
    }

    fn failing(&self) -> String {
        let failing = self.states.iter().filter(|(_, state)| state.is_failing());
        let names: Vec<&str> = failing.map(|(name, _)| name.as_str()).collect();
        names.join(",")
    }
}

/// Another version may have another hash for the same check. That only brings one attempt forward.
fn fingerprint(check: &Check) -> u64 {
    stable_hash(&[format!("{check:?}").as_bytes()])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::formats::{SECOND, config};

    fn checks(names: &[&str]) -> Vec<Check> {
        let check = |name| json!({"name": name, "tcp": "a:1", "falls": 1, "rises": 1});
        config(&json!({"checks": names.iter().map(check).collect::<Vec<_>>()})).checks
    }

    fn attempt(node: &mut NodeChecks, index: usize, has_failed: bool) {
        let check = node.checks[index].clone();
        node.record_attempt(&check, &if has_failed { Err("refused".into()) } else { Ok(()) }, Instant::ZERO);
    }

    #[test]
    fn tag_is_set_only_on_change_and_at_most_every_five_seconds() {
        let (mut node, start) = (NodeChecks::new(checks(&["web"])), Instant::ZERO);
        let attempts = BTreeMap::from([(1, true), (2, false), (7, true), (8, false), (20, true), (30, true)]);

        let mut sent = Vec::new();
        for second in 0..40 {
            let now = start + second * SECOND;
            match attempts.get(&second) {
                Some(has_failed) => attempt(&mut node, 0, *has_failed),
                None if node.next_deadline() == Some(now) => {}
                None => continue,
            }
            sent.extend(node.poll_tag(now).map(|value| format!("{second}:{value}")));
        }
        assert_eq!(sent, ["1:web", "6:", "20:web"]);
    }

    #[test]
    fn interval_of_the_tag_counts_from_a_late_write() {
        let (mut node, start) = (NodeChecks::new(checks(&["web"])), Instant::ZERO);
        attempt(&mut node, 0, true);
        assert!(node.poll_tag(start).is_some());

        node.record_tag_write(start + 4 * SECOND);
        // This write has other tags.
        node.record_tag_write(start + 6 * SECOND);
        attempt(&mut node, 0, false);

        assert_eq!(node.next_deadline(), Some(start + 4 * SECOND + TAG_INTERVAL));
    }

    #[test]
    fn tag_takes_the_first_results_together() {
        let (mut node, now) = (NodeChecks::new(checks(&["a", "b"])), Instant::ZERO);
        assert_eq!(node.first_tag(), "a,b");

        attempt(&mut node, 0, false);
        assert_eq!(node.poll_tag(now), None);

        attempt(&mut node, 1, false);
        assert_eq!(node.poll_tag(now).as_deref(), Some(""));
    }

    #[test]
    fn result_of_a_replaced_check_is_ignored() {
        let mut node = NodeChecks::new(checks(&["a"]));
        let replaced = node.checks[0].clone();
        node.replace(vec![Check { every: 60 * SECOND, ..replaced.clone() }]);

        node.record_attempt(&replaced, &Ok(()), Instant::ZERO);

        assert_eq!(Vec::from_iter(node.pending()), ["a"]);
    }
}
