//! A server with the agent's default checks, whose application restarts, hangs and crashes on a timetable.

use std::ops::Range;

use serde_json::json;
use serfdom_discovery::local::state::LocalConfig;
use serfdom_discovery::testing::formats::config;
use serfdom_proto::swim::Instant;

use super::application::{PORT, SERVICE};
use super::attempts::Condition;

pub(super) const PRIMARY: &str = "primary";

pub(super) struct Server {
    pub(super) site: &'static str,
    pub(super) is_primary: bool,
    /// When the application is not up.
    pub(super) faults: Vec<(Range<Instant>, Condition)>,
    /// When the helper is down that the check of the node tests. Clients don't need it.
    pub(super) helper_restart: Range<Instant>,
}

impl Server {
    pub(super) fn config(&self) -> LocalConfig {
        let check = |name: &str| json!({"name": name, "tcp": "localhost", "every": "5s", "timeout": "5s", "default_falls": 3});
        let tags = if self.is_primary { vec![PRIMARY] } else { Vec::new() };
        let service = json!({"name": SERVICE, "port": PORT, "tags": tags, "checks": [check("http")]});
        config(&json!({"tags": {"site": self.site}, "checks": [check("helper")], "services": [service]}))
    }

    pub(super) fn application(&self, now: Instant) -> Condition {
        let fault = self.faults.iter().find(|(time, _)| time.contains(&now));
        fault.map_or(Condition::Up, |(_, condition)| *condition)
    }

    pub(super) fn helper(&self, now: Instant) -> Condition {
        if self.helper_restart.contains(&now) { Condition::Closed } else { Condition::Up }
    }
}
