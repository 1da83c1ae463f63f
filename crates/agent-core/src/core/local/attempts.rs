//! The task that makes the attempts of one check.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use serfdom_checks::{attempt, tcp_addresses};
use serfdom_discovery::check::port::{Judged, PortWatch, Situation};
use serfdom_discovery::check::{Check, Outcome};
use serfdom_discovery::definition::NODE_ID;
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::service::CheckStatus;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until, timeout_at};

use super::ports::Port;
use super::shared::Shared;

pub(super) struct Attempts {
    pub(super) shared: Arc<Shared>,
    pub(super) key: CheckKey,
    pub(super) check: Box<Check>,
    /// No attempt precedes this time, so that the checks of a start don't all connect at once.
    pub(super) earliest: Instant,
}

impl Attempts {
    /// Runs until it is dropped. A check that begins with its agent has `agent_answers`, which becomes true when the
    /// agent can answer its clients.
    pub(super) async fn run(self, start: Instant, agent_answers: Option<watch::Receiver<bool>>) {
        let start = match agent_answers {
            Some(agent_answers) => Box::pin(self.run_during_start(start, agent_answers)).await,
            None => start,
        };
        let mut ticks = interval_at(start, self.check.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let (mut port, mut watch) = (self.find_port().await, PortWatch::default());
        loop {
            watch.observe(port.is_open(), self.shared.now());
            let situation = self.situation(&watch).await;
            let extra = watch.extra_attempt(situation, self.shared.now());
            let extra = extra.map(|time| sleep_until(self.shared.real_time(time).max(self.earliest)));
            tokio::select! {
                biased;
                _ = ticks.tick() => {}
                Some(()) = OptionFuture::from(extra) => ticks.reset(),
                () = port.changed() => continue,
            }

            let outcome = attempt(&self.check).await;
            let situation = self.situation(&watch).await;
            let Judged { outcome, decides_alone } = watch.judge(outcome, situation, self.shared.now());
            self.record(outcome, decides_alone);

            // A name may resolve by now, or the machine may have got the address.
            if situation.is_failing && !self.is_failing() {
                port = self.find_port().await;
            }
        }
    }

    async fn find_port(&self) -> Port {
        self.shared.ports.watch(Box::pin(tcp_addresses(&self.check)).await)
    }

    fn is_failing(&self) -> bool {
        self.shared.read(|local| local.services().is_failing(&self.key))
    }

    /// It only reads the catalog after a crash, so an agent without one pays nothing for it.
    async fn situation(&self, watch: &PortWatch) -> Situation {
        let (is_failing, mut is_strict) = (self.is_failing(), false);
        if !self.check.has_own_falls
            && watch.has_suspicion(is_failing, self.shared.now())
            && let Some(catalog) = self.shared.catalog.get()
        {
            let id = Some(self.key.owner()).filter(|owner| *owner != NODE_ID);
            is_strict = catalog.current().await.has_spare_for(id);
        }
        Situation { is_failing, is_strict }
    }

    fn record(&self, outcome: Outcome, decides_alone: bool) {
        self.shared.change(|local, now| {
            if decides_alone {
                local.forget_results(&self.key, &self.check);
            }
            local.record_attempt(&self.key, &self.check, outcome, now);
        });
    }

    /// A health page may ask the agent, for example for the address of its database. Such a check fails until the agent
    /// answers, which says nothing about the service. So it is repeated as soon as the agent answers, and one success
    /// is enough. Returns the time of the first regular attempt.
    async fn run_during_start(&self, start: Instant, mut agent_answers: watch::Receiver<bool>) -> Instant {
        let check = &self.check;
        let offset = start.saturating_duration_since(Instant::now());
        sleep_until(start).await;

        loop {
            let (is_early, next) = (!*agent_answers.borrow(), Instant::now() + check.every);
            let outcome = attempt(check).await;
            let has_failed = outcome.status == CheckStatus::Failing;

            self.record(outcome, !has_failed);
            if !(is_early && has_failed) {
                return next;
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
