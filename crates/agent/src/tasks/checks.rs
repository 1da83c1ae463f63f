//! Runs the checks of the node. The names of the failing checks are the value of the tag `failing`.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::checks::Check;
use crate::checks::state::{State, log_result};
use crate::core::Core;
use crate::core::services::Registry;
use crate::core::tags::TagsError;
use crate::history::History;
use crate::model::service::CheckResult;
use crate::telemetry::Telemetry;

/// Minimum time between two changes of the tag. Each change is gossiped to all members.
const TAG_INTERVAL: Duration = Duration::from_secs(5);

/// The state of each check, by name.
type States = BTreeMap<String, State>;

/// The running checks of an agent. Dropping this stops them.
pub(crate) struct Checks {
    observers: Observers,
    checks: Vec<Check>,
    states: watch::Sender<States>,
    runners: JoinSet<()>,
    /// The task that updates the tag. It starts with the first check.
    publisher: JoinSet<()>,
}

/// The parts that receive the result of each attempt.
#[derive(Clone)]
pub(crate) struct Observers {
    pub(crate) telemetry: Telemetry,
    pub(crate) history: History,
    pub(crate) services: Registry,
}

impl Checks {
    /// Starts the checks. Each fails until its first result, so that the node receives no traffic before its services
    /// are ready. [`Self::update_tag`] must follow.
    pub(crate) fn start(observers: Observers, checks: Vec<Check>) -> Self {
        let states = checks.iter().map(|check| (check.name.clone(), State::without_result(true))).collect();
        let mut this = Self {
            observers,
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
            let state_of = |check: &Check| states.get(&check.name).unwrap_or(&new).clone();
            *states = checks.iter().map(|check| (check.name.clone(), state_of(check))).collect();
        });
        let is_kept = |name: &str| checks.iter().any(|check| check.name == name);
        self.observers.telemetry.count(|agent| agent.checks.retain(|name, _| is_kept(name)));
        self.observers.history.retain_check_errors(is_kept);

        self.checks = checks;
        self.start_runners();
        // These may be the first checks.
        self.update_tag(core, String::new());
    }

    /// Replaces the tasks, which stops the previous ones.
    fn start_runners(&mut self) {
        self.observers.services.set_node_checks(results(&self.states.borrow()));

        self.runners = JoinSet::new();
        for check in &self.checks {
            self.runners.spawn(run(check.clone(), self.states.clone(), self.observers.clone()));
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

/// The results for other members.
fn results(states: &States) -> Vec<CheckResult> {
    states.iter().map(|(name, state)| state.result(name)).collect()
}

async fn run(check: Check, states: watch::Sender<States>, observers: Observers) {
    let Observers { telemetry, history, services } = observers;
    let name = &check.name;

    let record = |result: Result<(), String>| {
        let error = result.as_ref().err();
        if let Some(error) = error {
            history.set_check_error(name, error);
        }

        let has_changed = states.send_if_modified(|states| {
            let Some(state) = states.get_mut(name) else { return false };
            let has_changed = state.record(&check, error.map(|error| check.without_output(error)));
            telemetry.count(|agent| {
                agent.checks.entry(name.clone()).or_default().record(error.is_some(), state.is_failing)
            });
            services.set_node_checks(results(states));
            has_changed
        });
        log_result(format_args!("check '{name}'"), &result, has_changed);
    };
    check.repeat(|outcome| record(outcome.into_result())).await;
}

async fn first_results(mut states: watch::Receiver<States>) {
    let _ = states.wait_for(|states| states.values().all(State::is_decided)).await;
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
