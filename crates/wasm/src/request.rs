//! The requests, and the limits of their values.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;
use serfdom_sim::{Latency, Link, NodeIndex};

/// Maximum simulated time of one step in milliseconds: one hour. A step cannot be interrupted.
pub(crate) const STEP_MAX: f64 = 3_600_000.0;
/// Maximum latency and jitter in milliseconds.
const LATENCY_MAX: f64 = 60_000.0;

/// A request: a JSON object, in which `do` is the name. `js/cluster.js` describes each one and has the defaults.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Request {
    Create { nodes: usize, seed: Seed, profile: String, formed: bool, link: LinkChange },
    Step { ms: f64 },
    Link(LinkChange),
    Cut { from: NodeIndex, to: NodeIndex, one_way: bool },
    Partition { parts: Parts },
    Heal {},
    Crash { node: NodeIndex },
    Restart { node: NodeIndex },
    Join { node: NodeIndex, to: NodeIndex },
    Leave { node: NodeIndex },
    Event { node: NodeIndex, name: String, payload: String },
    Query { node: NodeIndex, name: String, payload: String },
    Members { of: NodeIndex },
    Nodes {},
    Events {},
    Packets {},
    Digest {},
    Stats {},
    Scenario { seed: Seed, nodes: usize },
}

/// A seed. It may be a string, because JavaScript numbers cannot represent every 64-bit integer.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Seed(pub(crate) u64);

impl TryFrom<Value> for Seed {
    type Error = String;
    fn try_from(value: Value) -> Result<Self, String> {
        let seed = value.as_u64().or_else(|| value.as_str()?.parse().ok()).map(Self);
        seed.ok_or_else(|| format!("seed must be a whole number from 0 to {}, not {value}", u64::MAX))
    }
}

/// Settings of the link between all nodes, with times in milliseconds. Missing ones do not change.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LinkChange {
    latency: Option<f64>,
    jitter: Option<f64>,
    loss: Option<f64>,
}

impl LinkChange {
    pub(crate) fn apply(&self, link: Link) -> Result<Link> {
        let latency = self.latency.map(|ms| millis("latency", ms, LATENCY_MAX).map(Latency::Fixed));
        let latency = latency.unwrap_or(Ok(link.latency))?;
        let jitter = self.jitter.map_or(Ok(link.jitter), |ms| millis("jitter", ms, LATENCY_MAX))?;
        Ok(Link { latency, jitter, loss: within("loss", self.loss.unwrap_or(link.loss), 0.0..=1.0)?, ..link })
    }
}

/// The partition of each node, or the number of partitions of adjacent nodes.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "parts must be a whole number or a list of whole numbers")]
pub(crate) enum Parts {
    Count(usize),
    Each(Vec<u32>),
}

pub(crate) type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Returns the value if it is in the range.
pub(crate) fn within<T: PartialOrd + Display>(name: &str, value: T, range: RangeInclusive<T>) -> Result<T> {
    if range.contains(&value) {
        return Ok(value);
    }
    Err(format!("{name} must be {} to {}, not {value}", range.start(), range.end()).into())
}

/// Converts milliseconds to a duration. Fails if they are negative or above `most`.
pub(crate) fn millis(name: &str, ms: f64, most: f64) -> Result<Duration> {
    Ok(Duration::from_nanos((within(name, ms, 0.0..=most)? * 1e6) as u64))
}
