//! Runs the checks of an agent. The names of the failing checks are the value of the tag `failing`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::checks::Check;
use crate::core::Core;
use crate::core::tags::TagsError;
use crate::history::History;
use crate::telemetry::Telemetry;

/// Minimum time between two changes of the tag. Each change is gossiped to all members.
const TAG_INTERVAL: Duration = Duration::from_secs(5);

/// The state of each check, by name.
type States = BTreeMap<String, State>;

/// The running checks of an agent. Dropping this stops them.
pub(crate) struct Checks {
    telemetry: Telemetry,
    history: History,
    checks: Vec<Check>,
    states: watch::Sender<States>,
    runners: JoinSet<()>,
    /// The task that updates the tag. It starts with the first check.
    publisher: JoinSet<()>,
}

impl Checks {
    /// Starts the checks. Each fails until its first result, so that the node receives no traffic before its services
    /// are ready. [`Self::update_tag`] must follow.
    pub(crate) fn start(telemetry: Telemetry, history: History, checks: Vec<Check>) -> Self {
        let states = checks.iter().map(|check| (check.name.clone(), State::without_result(true))).collect();
        let mut this = Self {
            telemetry,
            history,
            checks,
            states: watch::Sender::new(states),
            runners: JoinSet::new(),
            publisher: JoinSet::new(),
        };

        this.start_runners();
        this
    }

    /// The current value of the tag.
    pub(crate) fn failing(&self) -> String {
        failing(&self.states.borrow())
    }

    /// The names of the checks that have no result yet.
    pub(crate) fn pending(&self) -> Vec<String> {
        let states = self.states.borrow();
        let pending = states.iter().filter(|(_, state)| !state.has_result);
        pending.map(|(name, _)| name.clone()).collect()
    }

    /// Starts to update the tag of the node, whose current value is `announced`.
    pub(crate) fn update_tag(&mut self, core: &Arc<Core>, announced: String) {
        if self.checks.is_empty() || !self.publisher.is_empty() {
            return;
        }

        let core = core.clone();
        let set_tag = async move |failing| core.set_failing_checks(failing).await;
        self.publisher.spawn(publish(self.states.subscribe(), announced, set_tag));
    }

    /// Replaces the checks. A check with a known name keeps its state.
    pub(crate) fn replace(&mut self, core: &Arc<Core>, checks: Vec<Check>) {
        if checks == self.checks {
            return;
        }

        self.states.send_modify(|states| {
            // Until its first result, a new check leaves the node as it is: in service or not.
            let new = State::without_result(!failing(states).is_empty());
            let state_of = |check: &Check| states.get(&check.name).copied().unwrap_or(new);
            *states = checks.iter().map(|check| (check.name.clone(), state_of(check))).collect();
        });
        let is_kept = |name: &str| checks.iter().any(|check| check.name == name);
        self.telemetry.count(|agent| agent.checks.retain(|name, _| is_kept(name)));
        self.history.retain_check_errors(is_kept);

        self.checks = checks;
        self.start_runners();
        // These may be the first checks.
        self.update_tag(core, String::new());
    }

    /// Replaces the tasks, which stops the previous ones.
    fn start_runners(&mut self) {
        self.runners = JoinSet::new();
        for check in &self.checks {
            self.runners.spawn(run(
                check.clone(),
                self.states.clone(),
                self.telemetry.clone(),
                self.history.clone(),
            ));
        }
    }

    /// Waits until no check fails only for lack of a result.
    pub(crate) fn first_results(&self) -> impl Future<Output = ()> + use<> {
        first_results(self.states.subscribe())
    }

    /// Stops the checks, and kills their commands.
    pub(crate) async fn finish(&mut self) {
        self.publisher.abort_all();
        self.runners.shutdown().await;
    }
}

/// The value of the tag.
fn failing(states: &States) -> String {
    let failing = states.iter().filter(|(_, state)| state.is_failing);
    let names: Vec<&str> = failing.map(|(name, _)| name.as_str()).collect();
    names.join(",")
}

#[derive(Clone, Copy)]
struct State {
    is_failing: bool,
    has_result: bool,
    /// Number of results in a row that contradict `is_failing`.
    streak: u32,
}

impl State {
    fn without_result(is_failing: bool) -> Self {
        Self { is_failing, has_result: false, streak: 0 }
    }

    /// Records the result of an attempt. Returns whether it is the first one or changes `is_failing`.
    fn record(&mut self, check: &Check, has_failed: bool) -> bool {
        self.streak = if has_failed == self.is_failing { 0 } else { self.streak + 1 };

        let streak_needed = if has_failed { check.falls } else { check.rises };
        let decides = !self.has_result || self.streak >= streak_needed;
        if decides {
            *self = Self { is_failing: has_failed, has_result: true, streak: 0 };
        }
        decides
    }
}

async fn run(check: Check, states: watch::Sender<States>, telemetry: Telemetry, history: History) {
    let name = &check.name;
    let mut ticks = interval(check.every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let result = check.attempt().await;
        let has_failed = result.is_err();
        if let Err(error) = &result {
            history.set_check_error(name, error);
        }

        let has_changed = states.send_if_modified(|states| {
            let Some(state) = states.get_mut(name) else { return false };
            let has_changed = state.record(&check, has_failed);
            telemetry.count(|agent| {
                agent.checks.entry(name.clone()).or_default().record(has_failed, state.is_failing)
            });
            has_changed
        });
        match result {
            Ok(()) if has_changed => log::info!(target: "agent", "check '{name}' is passing"),
            Ok(()) => {}
            Err(reason) if has_changed => log::warn!(target: "agent", "check '{name}' is failing: {reason}"),
            Err(reason) => log::debug!(target: "agent", "an attempt of check '{name}' failed: {reason}"),
        }
    }
}

async fn first_results(mut states: watch::Receiver<States>) {
    let is_decided = |state: &State| state.has_result || !state.is_failing;
    let _ = states.wait_for(|states| states.values().all(is_decided)).await;
}

/// Calls `set_tag` when the value of the tag differs from `announced`, at most once in [`TAG_INTERVAL`].
async fn publish(
    mut states: watch::Receiver<States>,
    mut announced: String,
    set_tag: impl AsyncFn(String) -> Result<(), TagsError>,
) {
    // The first results are announced together. Otherwise the first of them would delay the others.
    first_results(states.clone()).await;

    loop {
        announced = match states.wait_for(|states| failing(states) != announced).await {
            Ok(states) => failing(&states),
            Err(_) => return,
        };

        if let Err(error) = set_tag(announced.clone()).await {
            log::warn!(target: "agent", "the results of the checks have not reached other members yet: {error}");
        }
        sleep(TAG_INTERVAL).await;
    }
}
