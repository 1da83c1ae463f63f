//! Event handlers: the scripts that an agent runs for events, in the order of the configuration. A script receives the
//! event on its standard input. Its output is logged, and answers a query. Reading events never waits for a script.

mod backlog;
mod input;
mod process;
mod scheduler;
mod values;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::OptionFuture;
use serfdom::{Event, Events, Name, Serf};
use serfdom_agent_core::core::Core;
use serfdom_agent_core::core::catalog::LiveCatalog;
use serfdom_agent_core::core::queries::majority::confirm_majority;
use serfdom_agent_core::core::queries::results::{PendingResult, Results};
use serfdom_agent_core::problems::{Fault, Reports, Source};
use serfdom_agent_core::telemetry::Telemetry;
use serfdom_client::remote::queries::{HandlerResult, HandlerStatus, OUTPUT_MAX};
use serfdom_config::events::VALUES_KIND;
use serfdom_config::handlers::{EventHandler, EventHandlers};
use serfdom_proto::wire::tags;
use serfdom_support::logging::log_limiter::LogLimiter;
use serfdom_support::text::logged_name;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use self::input::{HandlerEvent, LocalNode};
use self::process::{KEPT_MAX, ScriptRun};
use self::scheduler::{Scheduler, Subject};
pub(crate) use self::values::HandledValues;
use self::values::{RunEnd, ValueWatches, ValuesEvent};

/// How long the agent waits at its end for running scripts to receive their input. They continue without it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long [`Handlers::wait_for_scripts`] waits. The systemd unit allows 90 s for the whole stop.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(20);

/// A queued run starts within this time after the end of the one before it.
const NEXT_RUN_TIME: Duration = Duration::from_millis(10);

/// How long a dropped event counts as a problem.
const DROP_LIFETIME: Duration = Duration::from_secs(60);

/// A run that takes longer counts as a problem until it ends.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// How often the agent looks whether the majority for a skipped handler is back.
const MAJORITY_INTERVAL: Duration = Duration::from_secs(5);

/// A reload gives each handler a fresh start, unless its program or its majority is still missing.
pub(crate) fn clear_faults(reports: &Reports, handlers: &EventHandlers) {
    let is_broken =
        |script: &str| handlers.list.iter().any(|it| *it.script == *script) && process::lacks_program(script);
    let is_kept = |script: &str, min| {
        handlers.list.iter().any(|it| *it.script == *script && it.conditions.majority() == Some(min))
    };
    reports.clear(|source| match source {
        Source::Handler(script) => !is_broken(script),
        Source::Majority(script, min) => !is_kept(script, *min),
        _ => false,
    });
}

/// Withdraws the report of a skipped handler when the majority is back, because its next event may never come.
async fn await_majority(serf: Serf, catalog: Arc<LiveCatalog>, reports: Reports, source: Source, min: usize) {
    while timeout(MAJORITY_INTERVAL, serf.closed()).await.is_err()
        && reports.count_sources(|other| *other == source) > 0
    {
        if confirm_majority(serf.clone(), catalog.listed(), min).await.is_ok() {
            return reports.set(source, None);
        }
    }
}

/// The event handlers of an agent.
pub(crate) struct Handlers {
    /// The runner holds a receiver, and so does each run until it has written its input.
    active: watch::Sender<Arc<EventHandlers>>,
    /// Each run holds a receiver until its end.
    runs: watch::Sender<()>,
    handled: HandledValues,
}

impl Handlers {
    /// Starts to log events, and to run scripts for them. `handled` is that of the previous agent.
    pub(crate) fn start(
        core: &Core,
        events: Events,
        handlers: EventHandlers,
        handled: HandledValues,
    ) -> Self {
        let (serf, catalog) = (core.node(), core.catalog());
        let active = watch::Sender::new(Arc::new(handlers));
        let runs = watch::Sender::new(());
        let runner = Runner {
            serf: serf.clone(),
            telemetry: core.telemetry().clone(),
            results: core.query_results().clone(),
            catalog: catalog.clone(),
            active: active.subscribe(),
            runs: runs.clone(),
            scheduler: Scheduler::new(),
            value_watches: ValueWatches::new(serf, catalog, &handled),
            drops: LogLimiter::new("agent", log::Level::Warn),
            local: LocalNode { name: serf.name().as_bytes().to_vec(), ..LocalNode::default() },
        };

        tokio::spawn(runner.run(events));
        Self { active, runs, handled }
    }

    /// Completes when no script runs or waits, or after the limit.
    pub(crate) fn idle(&self, limit: Duration) -> impl Future<Output = ()> + use<> {
        let runs = self.runs.clone();
        async move {
            let idle = async {
                while !runs.is_closed() {
                    runs.closed().await;
                    sleep(NEXT_RUN_TIME).await;
                }
            };
            if timeout(limit, idle).await.is_err() {
                let count = runs.receiver_count();
                log::warn!(target: "agent", "restarting: {count} event handlers are still running after {limit:?}");
            }
        }
    }

    /// It is complete after [`Self::finish`].
    pub(crate) fn handled_values(&self) -> HandledValues {
        self.handled.clone()
    }

    /// Replaces the handlers from the next event on. Runs that are already queued do not change.
    pub(crate) fn replace(&self, handlers: EventHandlers) {
        self.active.send_replace(Arc::new(handlers));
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
            log::warn!(target: "agent", "shutting down: {count} event handlers are still running after \
                {COMPLETION_TIMEOUT:?}");
        }
    }
}

/// An event for a script, and the handler settings at that time.
struct Job {
    cause: Cause,
    handlers: Arc<EventHandlers>,
    /// The minimum size of the majority, if the run needs one.
    majority: Option<usize>,
    /// Present if the origin of a query waits for the result.
    result: Option<PendingResult>,
}

enum Cause {
    /// With its verified sender.
    Event(Arc<Event>, Option<Name>),
    Values(ValuesEvent),
}

/// The task that receives events and starts scripts.
struct Runner {
    serf: Serf,
    telemetry: Telemetry,
    results: Results,
    catalog: Arc<LiveCatalog>,
    active: watch::Receiver<Arc<EventHandlers>>,
    runs: watch::Sender<()>,
    scheduler: Scheduler<Job>,
    value_watches: ValueWatches,
    /// Limits the log lines about events that are dropped for slow scripts.
    drops: LogLimiter,
    /// The local node, with the tags that it had at the last run.
    local: LocalNode,
}

impl Runner {
    /// Runs until the node has shut down.
    async fn run(mut self, mut events: Events) {
        let mut running = JoinSet::new();
        let mut patience_end = None;
        self.value_watches.replace(&self.active.borrow().list);

        loop {
            while let Some((script, job)) = self.scheduler.next() {
                patience_end = Instant::now().checked_add(job.handlers.patience);
                if job.handlers.patience.is_zero() {
                    self.scheduler.unblock();
                }
                // After a panic in one run, the next run of its script still starts.
                let run = AssertUnwindSafe(self.start(script.clone(), job)).catch_unwind();
                running.spawn(run.map(|_| script));
            }

            let patience = if self.scheduler.is_blocked() { patience_end.map(sleep_until) } else { None };
            tokio::select! {
                event = events.recv() => match event {
                    Some(Event::Lagged(count)) => {
                        log::warn!(target: "agent", "event handlers are too slow: dropped {count} events");
                        self.report_drop();
                        self.value_watches.check_tags();
                    }
                    Some(event) => {
                        if self.needs_all_members() {
                            self.catalog.settled().await;
                        }
                        self.enqueue(Arc::new(event));
                    }
                    None => break,
                },
                Some((script, event)) = self.value_watches.next() => self.enqueue_values(&script, event),
                Ok(()) = self.active.changed() => self.value_watches.replace(&self.active.borrow().list),
                Some(Ok(script)) = running.join_next() => self.scheduler.finish(&script),
                Some(()) = OptionFuture::from(patience) => {
                    let script = self.scheduler.unblock().unwrap_or_default();
                    log::warn!(target: "agent", "script '{script}' is still running: other scripts no longer wait for it");
                }
            }
        }

        let waiting = self.scheduler.waiting();
        if waiting > 0 {
            log::warn!(target: "agent", "shutting down: dropped {waiting} queued event handler runs");
        }
        self.value_watches.finish().await;
        // The runs still read the output of their scripts, which would otherwise receive SIGPIPE.
        running.detach_all();
    }

    fn report_drop(&self) {
        self.telemetry.reports().set_for(DROP_LIFETIME, Source::HandlerQueue, Some(Fault::HandlerSlow));
    }

    fn needs_all_members(&self) -> bool {
        self.active.borrow().list.iter().any(|handler| handler.conditions.need_all_members())
    }

    /// Logs an event, and queues all handlers whose filter matches it.
    fn enqueue(&mut self, event: Arc<Event>) {
        let Some(input) = HandlerEvent::of(&event) else { return };
        let sender = self.sender_of(&event);
        let from =
            sender.as_ref().map(|name| format!(" from={}", logged_name(name.as_bytes()))).unwrap_or_default();
        match input.kind {
            "user" => {
                log::info!(target: "agent", "Received event: user-event: {}{from}", logged_name(input.name))
            }
            "query" => {
                log::info!(target: "agent", "Received event: query: {}{from}", logged_name(input.name))
            }
            kind => log::info!(target: "agent", "Received event: {kind}"),
        }

        if input.members.iter().any(|member| member.name == *self.serf.name()) {
            self.value_watches.check_tags();
        }

        let name = String::from_utf8_lossy(input.name);
        let size = input.size();
        let subject = if input.members.is_empty() { Subject::Other } else { Subject::Members };
        let handlers = self.active.borrow().clone();
        let collector = match &*event {
            Event::Query(query) => self.results.collect(query),
            _ => None,
        };

        let admitted = handlers.list.iter().filter(|handler| handler.filter.admits(input.kind, &name));
        for EventHandler { filter, script, conditions } in admitted {
            let result = collector.as_ref().map(|collector| collector.add_handler(!filter.name.is_empty()));
            let selected = if conditions.are_selective() {
                conditions.select(&event, &self.catalog.listed())
            } else {
                Some(event.clone())
            };
            let Some(event) = selected else {
                log::debug!(target: "agent", "skipped script '{script}': 'where' or 'one_of' does not match");
                if let Some(result) = result {
                    let reason = "'where' or 'one_of' of the handler does not select this node";
                    result.report(HandlerResult::new(HandlerStatus::Skipped, reason));
                }
                continue;
            };

            let job = Job {
                cause: Cause::Event(event, sender.clone()),
                handlers: handlers.clone(),
                majority: conditions.majority(),
                result,
            };
            let dropped = self.scheduler.enqueue(script, subject, size, job);
            if dropped > 0 {
                self.telemetry.count(|agent| agent.dropped_handler_events += dropped);
                self.drops.log(format_args!("script '{script}' is too slow: dropped its oldest event"));
                self.report_drop();
            }
        }
    }

    /// The verified sender of a user event or a query. The audit mode accepts queries with any name as their source.
    fn sender_of(&self, event: &Event) -> Option<Name> {
        match event {
            Event::User(event) => self.serf.trust().sender_of(event),
            Event::Query(query) => self.serf.trust().is_enforcing().then(|| query.source.clone()),
            _ => None,
        }
    }

    fn enqueue_values(&mut self, script: &Arc<str>, event: ValuesEvent) {
        let prefix = logged_name(event.prefix.as_bytes());
        log::info!(target: "agent::private", "Received event: {VALUES_KIND}: prefix={prefix} keys={}", event.changes.len());

        // The values share their memory with the node.
        let handlers = self.active.borrow().clone();
        let job = Job { cause: Cause::Values(event), handlers, majority: None, result: None };
        self.scheduler.enqueue(script, Subject::Values, 0, job);
    }

    fn start(&mut self, script: Arc<str>, job: Job) -> impl Future<Output = ()> + use<> {
        let EventHandlers { timeout, json, .. } = *job.handlers;
        // After the node has shut down, scripts receive its last known tags.
        if let Some(local) = self.serf.local_member() {
            self.local.tags = tags::decode(&local.meta).0;
        }

        let kept = if job.result.is_some() { OUTPUT_MAX } else { KEPT_MAX };
        let run = match &job.cause {
            Cause::Event(event, sender) => {
                // All queued events have an input.
                let input =
                    HandlerEvent { sender: sender.as_ref(), ..HandlerEvent::of(event).unwrap_or_default() };
                let environment = self.local.environment(&input, json);
                let stdin = if json { self.local.json(event, sender.as_ref()) } else { input.text() };
                ScriptRun { script, kind: input.kind, environment, stdin, timeout, kept }
            }
            Cause::Values(event) => {
                let environment = self.local.values_environment(event, json);
                let stdin = self.local.values_input(event, json);
                ScriptRun { script, kind: VALUES_KIND, environment, stdin, timeout, kept }
            }
        };

        let serf = self.serf.clone();
        let telemetry = self.telemetry.clone();
        let majority = job.majority.map(|min| confirm_majority(serf.clone(), self.catalog.listed(), min));
        let catalog = self.catalog.clone();
        let input_guard = self.active.clone();
        let run_guard = self.runs.subscribe();

        async move {
            let _run_guard = run_guard;
            if let Some((Err(reason), min)) = OptionFuture::from(majority).await.zip(job.majority) {
                let (reports, source) = (telemetry.reports(), Source::Majority(run.script.clone(), min));
                if reports.count_sources(|other| *other == source) == 0 {
                    tokio::spawn(await_majority(serf, catalog, reports.clone(), source.clone(), min));
                }
                reports.set(
                    source,
                    Some(Fault::HandlerSkipped { program: run.program(), reason: reason.to_string() }),
                );

                telemetry.count(|agent| agent.handler_runs_without_majority += 1);
                log::warn!(target: "agent", "skipped script '{}', which needs a majority: {reason}", run.script);
                if let Some(result) = job.result {
                    result.report(HandlerResult::failed(format!("the handler needs a majority: {reason}")));
                }
                return;
            }

            let start = Instant::now();
            let report =
                |fault: Option<Fault>| telemetry.reports().set(Source::Handler(run.script.clone()), fault);
            let mut execution = std::pin::pin!(run.execute(input_guard, serf.closed()));
            let ended = match timeout_at(start + STUCK_AFTER, &mut execution).await {
                Ok(ended) => ended,
                Err(_) => {
                    report(Some(Fault::HandlerStuck { program: run.program() }));
                    execution.await
                }
            };
            telemetry.record_script_run(&run.script, start.elapsed());
            report(run.fault(&ended.result));

            if let Cause::Event(event, _) = &job.cause
                && let Event::Query(query) = &**event
                && let Some(response) = ended.response
                && let Err(error) = query.respond(response).await
            {
                let name = logged_name(query.name.as_bytes());
                // The result has the output that is too long for a response.
                let level = if job.result.is_some() { log::Level::Debug } else { log::Level::Warn };
                log::log!(target: "agent", level, "Failed to respond to query 'query: {name}': {error}");
            }
            if let Cause::Values(event) = job.cause {
                event.finish(match ended.result.status {
                    HandlerStatus::Ok => RunEnd::Succeeded,
                    _ if ended.timed_out => RunEnd::TimedOut,
                    _ => RunEnd::Failed,
                });
            }
            if let Some(result) = job.result {
                result.report(ended.result);
            }
        }
    }
}
