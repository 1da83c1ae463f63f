//! What `serf deploy` and `serf query -at-a-time` share: they choose a batch of members that can be spared, act on it,
//! and wait until it is back.
//!
//! A batch waits for the whole previous one. With a sliding window, the other slots would reach all nodes before a slow
//! failure shows.

pub(crate) mod planner;
pub(crate) mod recovery;
pub(crate) mod report;
pub(crate) mod spares;
pub(crate) mod wait;

use serfdom_agent::config::duration::GoDuration;
pub(crate) use serfdom_discovery::names::NAMES_SHOWN;

use crate::command::Result;
use crate::flags::Flags;

/// Maximum size of a batch. An agent accepts this many pending calls from one client.
pub(crate) const BATCH_MAX: usize = 256;

pub(crate) struct Options<'a> {
    /// Only for the connections to the agent.
    pub(crate) flags: &'a Flags,
    pub(crate) batch_size: usize,
    /// With zero, nothing waits.
    pub(crate) health_timeout: GoDuration,
    pub(crate) allows_outage: bool,
}

impl<'a> Options<'a> {
    pub(crate) fn of(flags: &'a Flags) -> Result<Self> {
        let size = flags.given("at-a-time").map_or(Ok(1), |_| usize::try_from(flags.integer("at-a-time")));
        let Ok(batch_size @ 1..=BATCH_MAX) = size else {
            return Err(format!("Error: -at-a-time must be between 1 and {BATCH_MAX}").into());
        };

        let health_timeout = flags.duration("health-timeout");
        if health_timeout.as_nanos() < 0 {
            return Err(
                "Error: -health-timeout is negative; set it to how long a node may take to recover".into()
            );
        }
        Ok(Self { flags, batch_size, health_timeout, allows_outage: flags.is_on("allow-outage") })
    }
}
