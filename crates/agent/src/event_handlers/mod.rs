//! Event handlers: the scripts that an agent runs for events. A script receives the event on its standard
//! input. What it prints is logged, and is the response to a query.
//!
//! Scripts run one after another, in the order of events, and for each event in the order of the
//! configuration. Others stop waiting for a script that takes too long; see [`scheduler`]. Reading events
//! never waits for a script.

pub(crate) mod conditions;
mod input;
mod process;
mod scheduler;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::OptionFuture;
use serfdom::{Event, Events, Serf};
use serfdom_proto::wire::tags;
use tokio::sync::{mpsc, watch};
use tokio::task::{self, JoinHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use self::conditions::confirm_majority;
use self::input::{HandlerEvent, LocalNode};
use self::process::{InputGuard, ScriptRun};
use self::scheduler::Scheduler;
use crate::catalog::LiveCatalog;
use crate::events::{EventFilter, EventHandlers};
use crate::logging::log_limiter::LogLimiter;
use crate::telemetry::Telemetry;
use crate::text::logged_name;

/// How long the agent waits at its end for running scripts to receive their input. They continue without it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The event handlers of an agent.
#[derive(Debug)]
pub(crate) struct Handlers {
    active: watch::Sender<Arc<EventHandlers>>,
    runner: Mutex<Option<JoinHandle<()>>>,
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
        let active = watch::Sender::new(Arc::new(handlers));
        let (input_guard, inputs_written) = mpsc::channel(1);
        let runner = Runner {
            serf: serf.clone(),
            telemetry: telemetry.clone(),
            catalog: catalog.clone(),
            active: active.subscribe(),
            scheduler: Scheduler::new(),
            drops: LogLimiter::new("agent", log::Level::Warn),
            running: JoinSet::new(),
            scripts: HashMap::new(),
            patience: None,
            local_node: LocalNode { name: serf.name().as_bytes().to_vec(), ..LocalNode::default() },
            input_guard,
            inputs_written,
        };
        Self { active, runner: Mutex::new(Some(tokio::spawn(runner.run(events)))) }
    }

    /// Replaces the handlers from the next event on. Runs that are already queued do not change.
    pub(crate) fn replace(&self, handlers: EventHandlers) {
        self.active.send_replace(Arc::new(handlers));
    }

    /// The handlers as `serf info` shows them, by event. The event always contains a colon. Of several
    /// handlers for the same event, only the last is shown.
    pub(crate) fn entries(&self) -> BTreeMap<String, String> {
        let entry = |filter: &EventFilter| format!("{}:{}", filter.kind, filter.name);
        let handlers = self.active.borrow();
        handlers.list.iter().map(|handler| (entry(&handler.filter), handler.script.to_string())).collect()
    }

    /// Waits until the last events are processed and running scripts have received their input, but not
    /// longer than [`SHUTDOWN_TIMEOUT`]. Call this after the node has shut down. The scripts are not stopped.
    pub(crate) async fn finish(&self) {
        let runner = self.runner.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(runner) = runner {
            let _ = timeout(SHUTDOWN_TIMEOUT, runner).await;
        }
    }
}

/// Returns the program that a command line runs, without assignments and arguments, which may be secret.
/// Returns `sh` for a command line that is more complex.
pub(crate) fn program(script: &str) -> &str {
    let is_plain = |c: char| c.is_alphanumeric() || "_./+-".contains(c);
    for word in script.split_ascii_whitespace() {
        let (name, rest) = word.split_at(word.find(|c| !is_plain(c)).unwrap_or(word.len()));
        if let Some(value) = rest.strip_prefix('=').filter(|_| !name.is_empty()) {
            if value.chars().all(|c| is_plain(c) || ":,@%=".contains(c)) {
                continue;
            }
            return "sh";
        }
        let ends = rest.is_empty() || rest.starts_with([';', '&', '|', '<', '>']);
        return if ends && !name.is_empty() { name } else { "sh" };
    }
    "sh"
}

/// An event for a script, and the handler settings at that time.
#[derive(Debug)]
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
    scheduler: Scheduler<Job>,
    /// Limits the log lines about events that are dropped for slow scripts.
    drops: LogLimiter,
    running: JoinSet<()>,
    scripts: HashMap<task::Id, Arc<str>>,
    /// When the other scripts stop waiting for the one that runs.
    patience: Option<Instant>,
    /// The local node, with the tags that it had at the last run.
    local_node: LocalNode,
    input_guard: InputGuard,
    inputs_written: mpsc::Receiver<()>,
}

impl Runner {
    /// Runs until the node has shut down.
    async fn run(mut self, mut events: Events) {
        loop {
            while let Some((script, job)) = self.scheduler.next() {
                self.start(script, job);
            }
            let patience = self.patience.map(sleep_until);
            tokio::select! {
                event = events.recv() => {
                    let Some(event) = event else { break };
                    if let Event::Lagged(count) = event {
                        log::warn!(target: "agent", "event handlers are too slow: dropped {count} events");
                    } else {
                        self.enqueue(event);
                    }
                }
                Some(ended) = self.running.join_next_with_id() => {
                    let id = ended.map_or_else(|error| error.id(), |(id, ())| id);
                    if let Some(script) = self.scripts.remove(&id)
                        && self.scheduler.finish(&script)
                    {
                        self.patience = None;
                    }
                }
                Some(()) = OptionFuture::from(patience) => {
                    self.patience = None;
                    if let Some(script) = self.scheduler.unblock_others() {
                        log::warn!(
                            target: "agent",
                            "script '{script}' is still running: other scripts no longer wait for it"
                        );
                    }
                }
            }
        }
        let waiting = self.scheduler.waiting();
        if waiting > 0 {
            log::warn!(target: "agent", "shutting down: dropped {waiting} queued event handler runs");
        }
        drop(self.input_guard);
        self.inputs_written.recv().await;
    }

    /// Logs an event, and queues all handlers whose filter matches it.
    fn enqueue(&mut self, event: Event) {
        let event = Arc::new(event);
        let Some(input) = HandlerEvent::of(&event) else { return };
        let logged_name = logged_name(input.name);
        match input.kind {
            "user" => log::info!(target: "agent", "Received event: user-event: {logged_name}"),
            "query" => log::info!(target: "agent", "Received event: query: {logged_name}"),
            kind => log::info!(target: "agent", "Received event: {kind}"),
        }
        let (name, size) = (String::from_utf8_lossy(input.name), input.size());
        let of_members = !input.members.is_empty();
        let handlers = self.active.borrow().clone();
        for handler in handlers.list.iter().filter(|handler| handler.filter.admits(input.kind, &name)) {
            let Some(event) = handler.conditions.select(&event, || self.catalog.get()) else {
                log::debug!(target: "agent", "skipped script '{}': 'where' or 'one_of' does not match", handler.script);
                continue;
            };
            let job = Job { event, handlers: handlers.clone(), majority: handler.conditions.majority };
            let dropped = self.scheduler.enqueue(&handler.script, of_members, size, job);
            if dropped > 0 {
                self.telemetry.count(|agent| agent.dropped_handler_events += dropped);
                let script = &handler.script;
                self.drops.log(format_args!("script '{script}' is too slow: dropped its oldest event"));
            }
        }
    }

    fn start(&mut self, script: Arc<str>, job: Job) {
        let EventHandlers { patience, timeout, json, .. } = *job.handlers;
        // After the node has shut down, scripts receive its last known tags.
        if let Some(me) = self.serf.local_member() {
            self.local_node.tags = tags::decode(&me.meta).0;
        }
        // All queued events have an input.
        let input = HandlerEvent::of(&job.event).unwrap_or_default();
        let run = ScriptRun {
            script: script.clone(),
            kind: input.kind,
            environment: self.local_node.environment(&input, json),
            stdin: if json { self.local_node.json(&job.event) } else { input.text() },
            timeout,
        };
        let (input_guard, telemetry, command) =
            (self.input_guard.clone(), self.telemetry.clone(), script.clone());
        let majority = job.majority.map(|minimum| (self.serf.clone(), self.catalog.get(), minimum));
        let task = self.running.spawn(async move {
            if let Some((serf, catalog, minimum)) = majority
                && let Err(reason) = confirm_majority(&serf, &catalog, minimum).await
            {
                telemetry.count(|agent| agent.handler_runs_without_majority += 1);
                return log::warn!(target: "agent", "skipped script '{command}', which needs a majority: {reason}");
            }
            let start = Instant::now();
            let response = run.execute(input_guard).await;
            telemetry.record_script_run(&command, start.elapsed());
            if let (Event::Query(query), Some(response)) = (&*job.event, response)
                && let Err(error) = query.respond(response).await
            {
                let name = logged_name(query.name.as_bytes());
                log::warn!(target: "agent", "Failed to respond to query 'query: {name}': {error}");
            }
        });
        self.scripts.insert(task.id(), script);
        if patience.is_zero() {
            self.scheduler.unblock_others();
        } else {
            self.patience = Instant::now().checked_add(patience);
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
