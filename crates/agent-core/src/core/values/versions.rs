//! Numbers the changes of the shared values, for readers that keep results. One watch serves all of them.
//!
//! Readers pull, so there is no task. The first reader creates the watch.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use serfdom::{Error, ValueWatch};
use tokio::task::unconstrained;

/// The number of steps whose keys a version keeps. A reader that follows the values is one or two steps behind.
const STEPS_MAX: usize = 16;
/// The number of keys that a step keeps. A larger step, such as an import, counts as a change of all keys.
const STEP_KEYS_MAX: usize = 1024;

/// The sorted keys that have changed in one step. `None` stands for all keys.
type StepKeys = Option<Arc<[String]>>;
/// Waits for the next step. It owns the watch, and any number of readers can poll it.
type NextStep = Shared<BoxFuture<'static, Result<Step, Error>>>;

#[derive(Clone)]
struct Step {
    keys: StepKeys,
    next: NextStep,
}

/// A point in the sequence of changes.
#[derive(Clone, Default)]
pub struct Version {
    number: u64,
    /// The latest step is first.
    steps: Arc<[StepKeys]>,
}

/// The keys that may differ between two versions.
pub struct ChangedKeys(Vec<StepKeys>);

/// Follows a watch.
pub(super) struct Versions {
    current: Version,
    next: NextStep,
}

impl Versions {
    pub(super) fn new(watch: ValueWatch) -> Self {
        Self { current: Version::default(), next: next_step(watch) }
    }

    /// The version that includes all writes so far.
    pub(super) fn current(&mut self) -> Version {
        while let Some(Ok(step)) = self.next.clone().now_or_never() {
            let earlier = self.current.steps.iter().take(STEPS_MAX - 1).cloned();
            let steps = std::iter::once(step.keys).chain(earlier).collect();

            self.current = Version { number: self.current.number + 1, steps };
            self.next = step.next;
        }
        self.current.clone()
    }

    /// Waits for the first change after this call.
    pub(super) fn next_change(&mut self) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        self.current();
        self.next.clone().map(|step| step.map(drop))
    }
}

fn next_step(mut watch: ValueWatch) -> NextStep {
    let step = async move {
        // The budget of a busy task must not hide a write from `Versions::current`.
        let changes = unconstrained(watch.changed()).await?;

        let is_small = changes.len() <= STEP_KEYS_MAX;
        let keys = is_small.then(|| changes.into_iter().map(|change| change.key).collect());
        Ok(Step { keys, next: next_step(watch) })
    };
    step.boxed().shared()
}

impl Version {
    /// Rises with each step, from 0 at the first request.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// `None` if both versions are the same.
    pub fn changes_since(&self, older: &Self) -> Option<ChangedKeys> {
        if self.number == older.number {
            return None;
        }

        let count = self.number.checked_sub(older.number).and_then(|count| usize::try_from(count).ok());
        let steps = count.and_then(|count| self.steps.get(..count));
        Some(ChangedKeys(steps.map_or_else(|| vec![None], <[_]>::to_vec)))
    }
}

impl ChangedKeys {
    pub fn has(&self, key: &str) -> bool {
        self.any_from(key, |first| first == key)
    }

    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.any_from(prefix, |first| first.starts_with(prefix))
    }

    /// Tests the first key of each step that does not sort before `start`.
    fn any_from(&self, start: &str, matches: impl Fn(&str) -> bool) -> bool {
        self.0.iter().any(|step| {
            let Some(keys) = step else { return true };
            let first = keys.partition_point(|key| key.as_str() < start);
            keys.get(first).is_some_and(|key| matches(key))
        })
    }
}
