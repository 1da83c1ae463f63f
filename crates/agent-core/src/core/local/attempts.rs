//! The task that makes the attempts of one check.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use serfdom_checks::{attempt, tcp_addresses};
use serfdom_discovery::check::port::PortWatch;
use serfdom_discovery::check::{Check, Outcome, Standing};
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::service::CheckStatus;
use tokio::sync::watch;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep, sleep_until, timeout_at};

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
        let services = || self.shared.read(|local| local.ports_of(&self.key));
        loop {
            watch.observe(port.is_open(services), self.shared.now());
            let before = self.standing();
            let extra = watch.extra_attempt(&self.check, before);
            let extra = extra.map(|time| sleep_until(self.shared.real_time(time).max(self.earliest)));
            let is_extra = tokio::select! {
                biased;
                _ = ticks.tick() => false,
                Some(()) = OptionFuture::from(extra) => true,
                () = port.changed() => continue,
            };

            let mut outcome = self.attempt(is_extra, &mut ticks).await;
            let has_failed = outcome.status == CheckStatus::Failing;
            if has_failed {
                outcome.is_local = port.is_local;
                outcome.evidence.closed_ports = port.closed_among(&services(), outcome.evidence.symptom);
            } else if before.is_failing {
                // The further successes that `rises` asks for keep their distance from this one.
                ticks.reset();
            }
            watch.record(has_failed, self.shared.now());
            self.shared.change(|local, now| local.record_attempt(&self.key, &self.check, outcome, now));

            // A name may resolve by now, or the machine may have got the address.
            if before.is_failing && !self.standing().is_failing {
                port = self.find_port().await;
            }
        }
    }

    /// An extra attempt gives way to a regular one, so that it never delays the verdict.
    async fn attempt(&self, mut is_extra: bool, ticks: &mut Interval) -> Outcome {
        loop {
            tokio::select! {
                outcome = attempt(&self.check) => return Outcome { is_extra, ..outcome },
                _ = ticks.tick(), if is_extra => is_extra = false,
            }
        }
    }

    async fn find_port(&self) -> Port {
        self.shared.ports.watch(Box::pin(tcp_addresses(&self.check)).await)
    }

    fn standing(&self) -> Standing {
        self.shared.read(|local| local.services().standing(&self.key, &self.check))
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

            self.shared.change(|local, now| {
                if !has_failed {
                    local.forget_results(&self.key, check);
                }
                local.record_attempt(&self.key, check, outcome, now);
            });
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
