//! Event handlers: the scripts that an agent runs for events, in the order of the configuration. A script receives the
//! event on its standard input. Its output is logged, and answers a query. Reading events never waits for a script.

mod input;
mod majority;
mod process;
mod scheduler;

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use serfdom::{Event, Events, Serf};
use serfdom_proto::wire::tags;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use self::input::{HandlerEvent, LocalNode};
use self::majority::confirm_majority;
use self::process::ScriptRun;
use self::scheduler::Scheduler;
use crate::core::catalog::LiveCatalog;
use crate::model::events::EventFilter;
use crate::model::handlers::{EventHandler, EventHandlers};
use crate::support::logging::log_limiter::LogLimiter;
use crate::support::text::logged_name;
use crate::telemetry::Telemetry;

/// How long the agent waits at its end for running scripts to receive their input. They continue without it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long [`Handlers::wait_for_scripts`] waits. The systemd unit allows 30 s for the whole stop.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

/// The event handlers of an agent.
pub(crate) struct Handlers {
    /// The runner holds a receiver, and so does each run until it has written its input.
    active: watch::Sender<Arc<EventHandlers>>,
    /// Each run holds a receiver until its end.
    runs: watch::Sender<()>,
}

impl Handlers {
    /// Starts to log events, and to run scripts for them.
    pub(crate) fn start(
        serf: &Serf,
        telemetry: &Telemetry,
        catalog: &Arc<LiveCatalog>,
        events: Events,
        handlers: EventHandlers,
    ) -> Self {
        let (sender, active) = watch::channel(Arc::new(handlers));
        let (serf, telemetry, catalog) = (serf.clone(), telemetry.clone(), catalog.clone());
        let local = LocalNode { name: serf.name().as_bytes().to_vec(), ..LocalNode::default() };
        let (scheduler, drops) = (Scheduler::new(), LogLimiter::new("agent", log::Level::Warn));
        let runs = watch::Sender::new(());
        let runner = Runner { serf, telemetry, catalog, active, runs: runs.clone(), scheduler, drops, local };
        tokio::spawn(runner.run(events));
        Self { active: sender, runs }
    }

    /// Replaces the handlers from the next event on. Runs that are already queued do not change.
    pub(crate) fn replace(&self, handlers: EventHandlers) {
        self.active.send_replace(Arc::new(handlers));
    }

    /// The handlers as `serf info` shows them, by `KIND:NAME`. Of several for the same event, only the last is shown.
    pub(crate) fn entries(&self) -> BTreeMap<String, String> {
        let event = |filter: &EventFilter| format!("{}:{}", filter.kind, filter.name);
        self.active.borrow().list.iter().map(|it| (event(&it.filter), it.script.to_string())).collect()
    }

    /// Waits until the last events are processed and running scripts have received their input, but not
    /// longer than [`SHUTDOWN_TIMEOUT`]. Call this after the node has shut down. The scripts are not stopped.
    pub(crate) async fn finish(&self) {
        let _ = timeout(SHUTDOWN_TIMEOUT, self.active.closed()).await;
    }

    /// Waits until running scripts have ended, but not longer than [`COMPLETION_TIMEOUT`]. Call this after
    /// [`Self::finish`].
    pub(crate) async fn wait_for_scripts(&self) {
        if self.runs.is_closed() {
            return;
        }
        let count = self.runs.receiver_count();
        log::info!(target: "agent", "shutting down: waiting for {count} running event handlers");
        if timeout(COMPLETION_TIMEOUT, self.runs.closed()).await.is_err() {
            let count = self.runs.receiver_count();
            log::warn!(target: "agent", "shutting down: {count} event handlers still run after {COMPLETION_TIMEOUT:?}");
        }
    }
}

/// Returns the program that a command line runs, without assignments and arguments, which may be secret.
/// Returns `sh` for a command line that is more complex.
pub(crate) fn program(script: &str) -> &str {
    let is_plain = |c: char| c.is_alphanumeric() || "_./+-".contains(c);
    let is_assignment = |word: &&str| {
        let (name, value) = word.split_once('=').unwrap_or_default();
        let is_plain_value = value.chars().all(|c| is_plain(c) || ":,@%=".contains(c));
        !name.is_empty() && name.chars().all(is_plain) && is_plain_value
    };
    let word = script.split_ascii_whitespace().find(|word| !is_assignment(word)).unwrap_or_default();
    let name = word.split([';', '&', '|', '<', '>']).next().unwrap_or_default();
    if !name.is_empty() && name.chars().all(is_plain) { name } else { "sh" }
}

/// An event for a script, and the handler settings at that time.
struct Job {
    event: Arc<Event>,
    handlers: Arc<EventHandlers>,
    /// The minimum size of the majority, if the run needs one.
    majority: Option<usize>,
}

/// The task that receives events and starts scripts.
struct Runner {
    serf: Serf,
    telemetry: Telemetry,
    catalog: Arc<LiveCatalog>,
    active: watch::Receiver<Arc<EventHandlers>>,
    runs: watch::Sender<()>,
    scheduler: Scheduler<Job>,
    /// Limits the log lines about events that are dropped for slow scripts.
    drops: LogLimiter,
    /// The local node, with the tags that it had at the last run.
    local: LocalNode,
}

impl Runner {
    /// Runs until the node has shut down.
    async fn run(mut self, mut events: Events) {
        let (mut running, mut patience_end) = (JoinSet::new(), None);
        loop {
            while let Some((script, job)) = self.scheduler.next() {
                patience_end = Instant::now().checked_add(job.handlers.patience);
                if job.handlers.patience.is_zero() {
                    self.scheduler.blocking = None;
                }
                // After a panic in one run, the next run of its script still starts.
                let run = AssertUnwindSafe(self.start(script.clone(), job)).catch_unwind();
                running.spawn(run.map(|_| script));
            }
            let patience = patience_end.filter(|_| self.scheduler.blocking.is_some()).map(sleep_until);
            tokio::select! {
                event = events.recv() => match event {
                    Some(Event::Lagged(count)) => {
                        log::warn!(target: "agent", "event handlers are too slow: dropped {count} events");
                    }
                    Some(event) => {
                        if self.active.borrow().list.iter().any(|it| it.conditions.need_all_members()) {
                            self.catalog.settled().await;
                        }
                        self.enqueue(Arc::new(event));
                    }
                    None => break,
                },
                Some(Ok(script)) = running.join_next() => self.scheduler.finish(&script),
                Some(()) = OptionFuture::from(patience) => {
                    let it = self.scheduler.blocking.take().unwrap_or_default();
                    log::warn!(target: "agent", "script '{it}' is still running: other scripts no longer wait for it");
                }
            }
        }
        if let waiting @ 1.. = self.scheduler.waiting() {
            log::warn!(target: "agent", "shutting down: dropped {waiting} queued event handler runs");
        }
        // The runs still read the output of their scripts, which would otherwise receive SIGPIPE.
        running.detach_all();
    }

    /// Logs an event, and queues all handlers whose filter matches it.
    fn enqueue(&mut self, event: Arc<Event>) {
        let Some(input) = HandlerEvent::of(&event) else { return };
        match input.kind {
            "user" => log::info!(target: "agent", "Received event: user-event: {}", logged_name(input.name)),
            "query" => log::info!(target: "agent", "Received event: query: {}", logged_name(input.name)),
            kind => log::info!(target: "agent", "Received event: {kind}"),
        }
        let (name, size) = (String::from_utf8_lossy(input.name), input.size());
        let handlers = self.active.borrow().clone();
        let admitted = handlers.list.iter().filter(|handler| handler.filter.admits(input.kind, &name));
        for EventHandler { script, conditions, .. } in admitted {
            let selected = if conditions.are_selective() {
                conditions.select(&event, &self.catalog.listed())
            } else {
                Some(event.clone())
            };
            let Some(event) = selected else {
                log::debug!(target: "agent", "skipped script '{script}': 'where' or 'one_of' does not match");
                continue;
            };
            let job = Job { event, handlers: handlers.clone(), majority: conditions.majority() };
            if let dropped @ 1.. = self.scheduler.enqueue(script, !input.members.is_empty(), size, job) {
                self.telemetry.count(|agent| agent.dropped_handler_events += dropped);
                self.drops.log(format_args!("script '{script}' is too slow: dropped its oldest event"));
            }
        }
    }

    fn start(&mut self, script: Arc<str>, job: Job) -> impl Future<Output = ()> + use<> {
        let EventHandlers { timeout, json, .. } = *job.handlers;
        // After the node has shut down, scripts receive its last known tags.
        if let Some(local) = self.serf.local_member() {
            self.local.tags = tags::decode(&local.meta).0;
        }
        // All queued events have an input.
        let input = HandlerEvent::of(&job.event).unwrap_or_default();
        let environment = self.local.environment(&input, json);
        let stdin = if json { self.local.json(&job.event) } else { input.text() };
        let run = ScriptRun { script, kind: input.kind, environment, stdin, timeout };
        let (input_guard, serf, telemetry) = (self.active.clone(), self.serf.clone(), self.telemetry.clone());
        let majority = job.majority.map(|min| confirm_majority(serf.clone(), self.catalog.listed(), min));
        let run_guard = self.runs.subscribe();
        async move {
            let _run_guard = run_guard;
            if let Some(Err(reason)) = OptionFuture::from(majority).await {
                telemetry.count(|agent| agent.handler_runs_without_majority += 1);
                return log::warn!(target: "agent", "skipped script '{}', which needs a majority: {reason}", run.script);
            }
            let start = Instant::now();
            let response = run.execute(input_guard, serf.closed()).await;
            telemetry.record_script_run(&run.script, start.elapsed());
            if let (Event::Query(query), Some(response)) = (&*job.event, response)
                && let Err(error) = query.respond(response).await
            {
                let name = logged_name(query.name.as_bytes());
                log::warn!(target: "agent", "Failed to respond to query 'query: {name}': {error}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::program;

    #[test]
    fn program_of_command_line_shows_no_argument() {
        for (script, shown) in [
            ("/opt/deploy.sh --token=secret", "/opt/deploy.sh"),
            ("TOKEN=secret URL=http://x:secret@y/ curl -s", "curl"),
            ("true; echo secret", "true"),
            ("cat>secret", "cat"),
            ("TOKEN='a secret' ./run", "sh"),
            ("TOKEN=secret;./run", "sh"),
            ("TOKEN=secret", "sh"),
            ("\"/opt/my secret\" x", "sh"),
            ("run$SECRET", "sh"),
            ("(secret)", "sh"),
            ("", "sh"),
        ] {
            assert_eq!(program(script), shown, "{script}");
        }
    }
}
