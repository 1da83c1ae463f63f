//! Keeps the inventory current. Events and lists name the containers to inspect, and only an inspection removes one.
//!
//! The requests run side by side, so a container that blocks the engine delays neither signals nor other containers.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use chrono::{DateTime, Utc};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use super::container::{Container, SIGKILL, State, signal_number};
use super::engine::{Engine, EngineError, Event, Scope};
use super::inventory::{Inventory, STOP_MAX};
use super::problems::Problems;

/// Time between two inspections of all containers, which make up for lost events.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
/// Time between two lists of Podman's running containers. Podman has no event for the beginning of a stop.
const PODMAN_INTERVAL: Duration = Duration::from_millis(500);
/// Podman stores the result of a `HEALTHCHECK` after it has sent the event.
const PODMAN_HEALTH_DELAY: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of inspections at a time. Each takes a connection.
const INSPECTIONS_MAX: usize = 16;

/// Also returns a message for each container that cannot be inspected.
pub(super) async fn read_once(engine: &Engine) -> Result<(Inventory, Vec<String>), EngineError> {
    let (mut inventory, mut failures) = (Inventory::default(), Vec::new());
    for id in engine.list(Scope::Started).await? {
        match engine.inspect(&id).await {
            Ok(found) => _ = inventory.update(&id, found),
            Err(error) => failures.push(inspection_failure(&id, &error)),
        }
    }
    Ok((inventory, failures))
}

fn inspection_failure(id: &str, error: &EngineError) -> String {
    format!("cannot inspect the container {id:.12}: {error}")
}

/// The inventory stays as it is while the engine cannot be reached.
pub(super) async fn follow(engine: &Engine, inventory: &watch::Sender<Inventory>) -> Infallible {
    let mut outage = Problems::default();
    loop {
        let Err(error) = Session::new(engine, inventory).run(&mut outage).await;
        outage.set([format!("keeping the services until the engine responds: {error}")]);
        set_failures(inventory, outage.current().collect());
        sleep(RETRY_INTERVAL).await;
    }
}

fn set_failures(inventory: &watch::Sender<Inventory>, failures: Vec<String>) {
    inventory.send_if_modified(|inventory| {
        std::mem::replace(&mut inventory.failures, failures) != inventory.failures
    });
}

enum Response {
    List(Scope, Result<Vec<String>, EngineError>),
    Inspection(String, Box<Result<Option<Container>, EngineError>>),
}

/// The work during one subscription to the events.
struct Session<'a> {
    engine: &'a Engine,
    is_podman: bool,
    inventory: &'a watch::Sender<Inventory>,
    requests: FuturesUnordered<LocalBoxFuture<'a, Response>>,
    /// When each container needs an inspection.
    due: BTreeMap<String, Instant>,
    /// A container has one inspection at a time, so an old result never replaces a newer one.
    inspecting: BTreeSet<String>,
    /// The containers of the last full list that have no result yet. `None` while no list is under way.
    awaited: Option<BTreeSet<String>>,
    /// The containers whose last inspection has failed.
    failures: BTreeMap<String, Problems>,
}

impl<'a> Session<'a> {
    fn new(engine: &'a Engine, inventory: &'a watch::Sender<Inventory>) -> Self {
        Self {
            engine,
            is_podman: false,
            inventory,
            requests: FuturesUnordered::new(),
            due: BTreeMap::new(),
            inspecting: BTreeSet::new(),
            awaited: None,
            failures: BTreeMap::new(),
        }
    }

    async fn run(mut self, outage: &mut Problems) -> Result<Infallible, EngineError> {
        let mut events = self.engine.events().await?;
        self.is_podman = events.is_podman;
        if self.is_podman {
            self.list_after(PODMAN_INTERVAL, Scope::Running);
        } else {
            // Only these show a stop that is under way, so they must precede the first inspection.
            let past = self.engine.past_events(STOP_MAX).await?;
            past.into_iter().filter(|event| event.action == "kill").for_each(|event| self.on_event(event));
        }
        self.list_after(Duration::ZERO, Scope::Started);

        loop {
            let next_inspection = self.start_inspections();
            tokio::select! {
                biased;
                event = events.next() => self.on_event(event?),
                Some(response) = self.requests.next() => match response {
                    Response::List(Scope::Started, ids) => {
                        self.on_full_list(ids?);
                        outage.end("connected to the engine");
                    }
                    Response::List(Scope::Running, ids) => self.on_running_list(ids),
                    Response::Inspection(id, result) => self.on_inspection(id, *result),
                },
                () = sleep_until(next_inspection) => {}
            }

            let failures = self.failures.values().chain([&*outage]).flat_map(Problems::current);
            set_failures(self.inventory, failures.collect());
            if self.awaited.take_if(|awaited| awaited.is_empty()).is_some() {
                self.inventory.send_modify(|inventory| inventory.is_complete = true);
            }
        }
    }

    fn list_after(&mut self, delay: Duration, scope: Scope) {
        let engine = self.engine;
        self.requests.push(Box::pin(async move {
            sleep(delay).await;
            Response::List(scope, engine.list(scope).await)
        }));
    }

    fn inspect_after(&mut self, delay: Duration, id: String) {
        let time = Instant::now() + delay;
        self.due.entry(id).and_modify(|due| *due = time.min(*due)).or_insert(time);
    }

    /// Starts the inspections that are due. Returns the time for the next call.
    fn start_inspections(&mut self) -> Instant {
        let (engine, now) = (self.engine, Instant::now());
        let room = INSPECTIONS_MAX - self.inspecting.len();
        let ready = self.due.extract_if(.., |id, due| *due <= now && !self.inspecting.contains(id));

        for (id, _) in ready.take(room).collect::<Vec<_>>() {
            self.inspecting.insert(id.clone());
            self.requests.push(Box::pin(async move {
                let result = engine.inspect(&id).await;
                Response::Inspection(id, Box::new(result))
            }));
        }
        self.due.values().copied().filter(|due| *due > now).fold(now + LIST_INTERVAL, Instant::min)
    }

    fn on_event(&mut self, Event { action, actor, time, .. }: Event) {
        // Docker appends details, as in `health_status: healthy`.
        let action = action.split(':').next().unwrap_or_default();

        let attributes = actor.attributes.unwrap_or_default();
        let time = DateTime::from_timestamp_nanos(time);

        let signal = match action {
            "kill" => attributes.get("signal").and_then(|it| signal_number(it)),
            "die" => Some(SIGKILL),
            _ => None,
        };
        if let Some(signal) = signal {
            self.inventory.send_if_modified(|inventory| inventory.record_signal(&actor.id, signal, time));
        }

        if matches!(action, "kill" | "stop") {
            self.inventory.send_if_modified(|inventory| inventory.record_stop(&actor.id, signal, time));
        }

        if action == "die" {
            // Podman may have no event for a stop, which would then look like a crash.
            let code = attributes.get("exitCode").filter(|_| !self.is_podman);
            if let Some(code) = code.and_then(|code| code.parse().ok()) {
                self.inventory.send_modify(|inventory| inventory.record_exit(&actor.id, code, time));
            }

            let dependants = self.inventory.borrow().in_network_of(&actor.id);
            for id in dependants {
                self.inspect_after(Duration::ZERO, id);
            }
        }

        match action {
            "start" | "restart" | "restore" | "rename" | "health_status" | "pause" | "unpause" | "die"
            | "stop" | "destroy" | "remove" => self.inspect_after(Duration::ZERO, actor.id),
            "exec_died" => self.inspect_after(PODMAN_HEALTH_DELAY, actor.id),
            _ => {}
        }
    }

    fn on_full_list(&mut self, listed: Vec<String>) {
        self.list_after(LIST_INTERVAL, Scope::Started);
        self.inventory.send_modify(|inventory| inventory.forget_old_signals(Utc::now()));

        let mut ids: BTreeSet<_> = listed.into_iter().collect();
        ids.extend(self.inventory.borrow().entries().map(|entry| entry.id.to_owned()));
        for id in &ids {
            self.inspect_after(Duration::ZERO, id.clone());
        }
        self.awaited = Some(ids);
    }

    /// Inspects the containers that are ready but not listed, or listed but not ready.
    fn on_running_list(&mut self, listed: Result<Vec<String>, EngineError>) {
        self.list_after(PODMAN_INTERVAL, Scope::Running);
        // Podman's list can fail while it removes a container. The full list reports an error that lasts.
        let Ok(listed) = listed else { return };

        let inventory = self.inventory.borrow();
        let ready = inventory.entries().filter(|entry| entry.state == State::Ready);
        let ready: BTreeSet<_> = ready.map(|entry| entry.id.to_owned()).collect();

        for id in ready.symmetric_difference(&listed.into_iter().collect()) {
            self.inspect_after(Duration::ZERO, id.clone());
        }
    }

    fn on_inspection(&mut self, id: String, result: Result<Option<Container>, EngineError>) {
        self.inspecting.remove(&id);
        match result {
            Ok(found) => {
                self.inventory.send_if_modified(|inventory| inventory.update(&id, found));
                self.failures.remove(&id);
                if let Some(awaited) = &mut self.awaited {
                    awaited.remove(&id);
                }
            }
            Err(error) => {
                let problem = inspection_failure(&id, &error);
                self.failures.entry(id.clone()).or_default().set([problem]);
                self.inspect_after(RETRY_INTERVAL, id);
            }
        }
    }
}
