//! A server whose application restarts, hangs and crashes on a timetable, and has a limited capacity.

use std::ops::Range;
use std::time::Duration;

use serde_json::json;
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::local::state::LocalConfig;
use serfdom_discovery::testing::formats::config;
use serfdom_proto::swim::{Instant, Rng};

use super::TICK;
use super::application::SERVICE;
use super::attempts::{Condition, Endpoint, PORT, Place};

pub(super) const PRIMARY: &str = "primary";
const HELPER: &str = "helper";
/// A server that queues requests rejects those that would have to wait longer, in seconds.
const BACKLOG_MAX: f64 = 9.5;

/// What a server runs, and how it is checked.
#[derive(Clone, Copy)]
pub(super) struct Setup {
    pub(super) layout: Layout,
    /// The interval and the timeout of its checks, in seconds.
    pub(super) every: u32,
    pub(super) timeout: u32,
    /// Whether it answers with an error when it is busy. Otherwise requests wait in a queue.
    pub(super) sheds_load: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// The application has the service's port, and a check of the node tests the helper.
    Plain,
    /// A proxy has the service's port, and the check goes to the application behind it.
    Proxied,
    /// A firewall rule forwards the service's port, so the agent sees no listener.
    Forwarded,
    /// The check of the helper belongs to the service.
    Sidecar,
}

pub(super) struct Server {
    pub(super) site: &'static str,
    is_primary: bool,
    setup: Setup,
    /// When the application is not up.
    pub(super) faults: Vec<(Range<Instant>, Condition)>,
    /// When the helper is down. Clients don't need it.
    pub(super) helper_restart: Range<Instant>,
    /// The share of the requests that fail whatever the load.
    pub(super) error_rate: f64,
    /// The work in its queue, in seconds.
    backlog: f64,
    /// The share of the requests that fail without a fault, and what a check meets then.
    loss: f64,
    strain: Condition,
}

impl Setup {
    /// The agent's defaults.
    pub(super) const PLAIN: Self = Self { layout: Layout::Plain, every: 5, timeout: 5, sheds_load: false };
}

impl Server {
    pub(super) fn new(site: &'static str, is_primary: bool, setup: Setup) -> Self {
        Self {
            site,
            is_primary,
            setup,
            faults: Vec::new(),
            helper_restart: Instant::ZERO..Instant::ZERO,
            error_rate: 0.0,
            backlog: 0.0,
            loss: 0.0,
            strain: Condition::Up,
        }
    }

    pub(super) fn config(&self) -> LocalConfig {
        let [every, timeout] = [self.setup.every, self.setup.timeout].map(|seconds| format!("{seconds}s"));
        let check = |name: &str| json!({"name": name, "tcp": "localhost", "every": every, "timeout": timeout, "default_falls": 3});
        let (of_node, of_service) = match self.setup.layout {
            Layout::Sidecar => (vec![], vec![check("http"), check(HELPER)]),
            _ => (vec![check(HELPER)], vec![check("http")]),
        };

        let tags = if self.is_primary { vec![PRIMARY] } else { Vec::new() };
        let service = json!({"name": SERVICE, "port": PORT, "tags": tags, "checks": of_service});
        config(&json!({"tags": {"site": self.site}, "checks": of_node, "services": [service]}))
    }

    pub(super) fn target(&self, key: &CheckKey, now: Instant) -> Endpoint {
        let application = self.fault(now).unwrap_or(self.strain);
        let is_port_closed = application == Condition::Closed && self.setup.layout != Layout::Proxied;
        if key.name == HELPER {
            let condition =
                if self.helper_restart.contains(&now) { Condition::Closed } else { Condition::Up };
            return Endpoint { condition, place: Place::Local, is_port_closed };
        }

        let place = if self.setup.layout == Layout::Forwarded { Place::Forwarded } else { Place::Local };
        Endpoint { condition: application, place, is_port_closed }
    }

    /// Takes the requests of one tick. With a `load` of 1, they need all of its capacity.
    pub(super) fn serve(&mut self, load: f64, rng: &mut Rng) {
        if !self.setup.sheds_load {
            self.backlog = (self.backlog + (load - 1.0) * TICK.as_secs_f64()).clamp(0.0, BACKLOG_MAX);
        }
        let is_full = self.setup.sheds_load || self.backlog >= BACKLOG_MAX;
        let rejected = if is_full && load > 1.0 { 1.0 - 1.0 / load } else { 0.0 };
        self.loss = rejected.max(self.error_rate);

        self.strain = if self.loss > 0.0 && rng.duration(Duration::from_secs(1)).as_secs_f64() < self.loss {
            Condition::Errors
        } else {
            Condition::Up
        };
        if self.backlog > f64::from(self.setup.timeout) {
            self.strain = Condition::Hung;
        }
    }

    /// The share of its requests that fail.
    pub(super) fn loss(&self, now: Instant) -> f64 {
        if self.fault(now).is_some() { 1.0 } else { self.loss }
    }

    fn fault(&self, now: Instant) -> Option<Condition> {
        let fault = self.faults.iter().find(|(time, _)| time.contains(&now));
        fault.map(|(_, condition)| *condition).filter(|condition| *condition != Condition::Up)
    }
}
