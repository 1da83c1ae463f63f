//! The task that makes the attempts of one check.

use std::sync::Arc;

use serfdom_checks::{attempt, repeat};
use serfdom_discovery::check::Check;
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::service::CheckStatus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::shared::Shared;

pub(super) struct Attempts {
    pub(super) shared: Arc<Shared>,
    pub(super) key: CheckKey,
    pub(super) check: Box<Check>,
}

impl Attempts {
    /// Runs until it is dropped. A check that begins with its agent has `agent_answers`, which becomes true when the
    /// agent can answer its clients.
    pub(super) async fn run(self, start: Instant, agent_answers: Option<watch::Receiver<bool>>) {
        match agent_answers {
            Some(agent_answers) => Box::pin(self.run_during_start(start, agent_answers)).await,
            None => sleep_until(start).await,
        }

        let Self { shared, key, check } = self;
        repeat(&check, |outcome| {
            shared.change(|local, now| local.record_attempt(&key, &check, outcome, now))
        })
        .await;
    }

    /// A health page may ask the agent, for example for the address of its database. Such a check fails until the agent
    /// answers, which says nothing about the service. So it is repeated as soon as the agent answers, and one success
    /// is enough. Returns when the first regular attempt is due.
    async fn run_during_start(&self, start: Instant, mut agent_answers: watch::Receiver<bool>) {
        let Self { shared, key, check } = self;
        let offset = start.saturating_duration_since(Instant::now());
        sleep_until(start).await;

        loop {
            let (is_early, next) = (!*agent_answers.borrow(), Instant::now() + check.every);
            let outcome = attempt(check).await;
            let has_failed = outcome.status == CheckStatus::Failing;

            shared.change(|local, now| {
                if !has_failed {
                    local.forget_results(key, check);
                }
                local.record_attempt(key, check, outcome, now);
            });
            if !(is_early && has_failed) {
                return sleep_until(next).await;
            }

            let answers = async {
                // The sender outlives this task.
                let _ = agent_answers.wait_for(|answers| *answers).await;
                // The checks keep their distance, so that they don't all connect at once.
                sleep(offset).await;
            };
            let _ = timeout_at(next, answers).await;
        }
    }
}
