//! The tag `failing`. It names the failing checks of the node, and follows their results with a delay.

use std::mem;
use std::time::Duration;

use serfdom_proto::swim::Instant;

use crate::service::CheckResult;

/// Minimum time between two changes of the tag. Each change is gossiped to all members.
const INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct FailingTag {
    value: String,
    /// The earliest time of the next change.
    next_change: Option<Instant>,
    /// Whether a change waits for that time.
    is_held_back: bool,
    /// Whether the last change waits for its write.
    is_unwritten: bool,
    /// The tag doesn't change until each check has a result, or the first result would delay the others.
    has_had_all_results: bool,
    is_handed_over: bool,
}

impl FailingTag {
    /// The value with which the node starts.
    pub(super) fn first(&mut self, results: &[CheckResult]) -> String {
        if !self.is_handed_over {
            self.value = names_of_failing(results);
        }
        self.value.clone()
    }

    /// Returns the new value, if a change is due.
    pub(super) fn poll(&mut self, results: &[CheckResult], now: Instant) -> Option<String> {
        self.has_had_all_results |= !results.iter().any(CheckResult::is_pending);
        let value = names_of_failing(results);

        let is_outdated = self.has_had_all_results && value != self.value;
        self.is_held_back = is_outdated && self.next_change.is_some_and(|earliest| now < earliest);
        if !is_outdated || self.is_held_back {
            return None;
        }

        self.value.clone_from(&value);
        self.next_change = Some(now + INTERVAL);
        self.is_unwritten = true;
        Some(value)
    }

    /// Restarts the interval when a change is written, because that write may have waited for another one.
    pub(super) fn record_write(&mut self, now: Instant) {
        if mem::take(&mut self.is_unwritten) {
            self.next_change = Some(now + INTERVAL);
        }
    }

    /// The time of a change that [`Self::poll`] has held back.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.next_change.filter(|_| self.is_held_back)
    }

    /// The value, and the time until it may change.
    pub(super) fn handover(&self, now: Instant) -> (String, Option<Duration>) {
        (self.value.clone(), self.next_change.map(|time| time.since(now)))
    }

    pub(super) fn take_over(
        &mut self,
        value: String,
        changes_in: Option<Duration>,
        results: &[CheckResult],
        now: Instant,
    ) {
        // The tags leave room only for the names of the current checks.
        if value.split_terminator(',').all(|name| results.iter().any(|result| result.name == name)) {
            self.value = value;
            self.is_handed_over = true;
            self.next_change = changes_in.map(|time| now + time.min(INTERVAL));
        }
    }
}

fn names_of_failing(results: &[CheckResult]) -> String {
    let names: Vec<&str> =
        results.iter().filter(|result| result.is_failing).map(|result| result.name.as_str()).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::check::state::State;
    use crate::testing::formats::SECOND;

    fn result(name: &str, has_failed: bool) -> CheckResult {
        let result = if has_failed { Err("refused".to_owned()) } else { Ok(()) };
        State::of(&result.into()).result(name)
    }

    #[test]
    fn tag_is_set_only_on_change_and_at_most_every_five_seconds() {
        let (mut tag, start) = (FailingTag::default(), Instant::ZERO);
        let attempts = BTreeMap::from([(1, true), (2, false), (7, true), (8, false), (20, true), (30, true)]);

        let (mut sent, mut results) = (Vec::new(), Vec::new());
        for second in 0..40 {
            let now = start + second * SECOND;
            match attempts.get(&second) {
                Some(has_failed) => results = vec![result("web", *has_failed)],
                None if tag.next_deadline() == Some(now) => {}
                None => continue,
            }
            sent.extend(tag.poll(&results, now).map(|value| format!("{second}:{value}")));
        }
        assert_eq!(sent, ["1:web", "6:", "20:web"]);
    }

    #[test]
    fn interval_of_the_tag_counts_from_a_late_write() {
        let (mut tag, start) = (FailingTag::default(), Instant::ZERO);
        assert!(tag.poll(&[result("web", true)], start).is_some());

        tag.record_write(start + 4 * SECOND);
        // This write has other tags.
        tag.record_write(start + 6 * SECOND);

        assert_eq!(tag.poll(&[result("web", false)], start + 6 * SECOND), None);
        assert_eq!(tag.next_deadline(), Some(start + 4 * SECOND + INTERVAL));
    }

    #[test]
    fn tag_takes_the_first_results_together() {
        let (mut tag, now) = (FailingTag::default(), Instant::ZERO);
        let pending = |name| State::without_result(true).result(name);
        assert_eq!(tag.first(&[pending("a"), pending("b")]), "a,b");

        assert_eq!(tag.poll(&[result("a", false), pending("b")], now), None);
        assert_eq!(tag.poll(&[result("a", false), result("b", false)], now).as_deref(), Some(""));
    }
}
