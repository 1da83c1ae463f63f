//! The requests, and the limits of their values.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::de::Error;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value, json};
use serfdom_sim::{Latency, Link, NodeIndex, Scenario, run_scenario};

use crate::cluster::Cluster;

/// Maximum number of nodes. Each node knows all others: 1000 nodes take about 150 MB.
pub const NODES_MAX: usize = 1000;
/// Maximum simulated time of one step in milliseconds: one hour. A step cannot be interrupted.
pub(crate) const STEP_MAX: f64 = 3_600_000.0;
/// Maximum latency and jitter in milliseconds.
const LATENCY_MAX: f64 = 60_000.0;

/// A request: a JSON object, in which `do` is the name. `Scenario` runs a random scenario, like `serf-sim replay`.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
pub(crate) enum Request {
    Create(Create),
    Step {
        ms: f64,
    },
    Link(LinkChange),
    Cut {
        from: NodeIndex,
        to: NodeIndex,
        one_way: bool,
    },
    Partition {
        parts: Parts,
    },
    Heal {},
    Crash {
        node: NodeIndex,
    },
    Restart {
        node: NodeIndex,
    },
    Join {
        node: NodeIndex,
        to: NodeIndex,
    },
    Leave {
        node: NodeIndex,
    },
    Event {
        node: NodeIndex,
        name: String,
        payload: String,
    },
    Query {
        node: NodeIndex,
        name: String,
        payload: String,
    },
    Members {
        of: NodeIndex,
    },
    Nodes {},
    Events {},
    Packets {},
    Digest {},
    Stats {},
    Scenario {
        #[serde(deserialize_with = "seed")]
        seed: u64,
        nodes: usize,
    },
}

/// The options of a new cluster. `cluster.js` has their defaults.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Create {
    pub(crate) nodes: usize,
    #[serde(deserialize_with = "seed")]
    pub(crate) seed: u64,
    pub(crate) profile: String,
    /// Whether the nodes know each other from the start. Otherwise each joins node 0.
    pub(crate) formed: bool,
    pub(crate) link: LinkChange,
}

/// Settings of the link between all nodes. Missing ones do not change.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LinkChange {
    /// In milliseconds.
    latency: Option<f64>,
    /// In milliseconds.
    jitter: Option<f64>,
    loss: Option<f64>,
}

impl LinkChange {
    pub(crate) fn apply(&self, link: &mut Link) -> Result<(), RequestError> {
        within("latency", self.latency.unwrap_or(0.0), 0.0..=LATENCY_MAX)?;
        within("jitter", self.jitter.unwrap_or(0.0), 0.0..=LATENCY_MAX)?;
        within("loss", self.loss.unwrap_or(0.0), 0.0..=1.0)?;
        link.latency = self.latency.map_or(link.latency, |latency| Latency::Fixed(millis(latency)));
        link.jitter = self.jitter.map_or(link.jitter, millis);
        link.loss = self.loss.unwrap_or(link.loss);
        Ok(())
    }
}

/// The partition of each node, or the number of partitions of adjacent nodes.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "parts must be a whole number or a list of whole numbers")]
pub(crate) enum Parts {
    Count(usize),
    Each(Vec<u32>),
}

/// Why a request was rejected. The cluster is unchanged.
pub(crate) type RequestError = Box<dyn std::error::Error + Send + Sync>;

/// One instance of the module. It has no cluster until the first `create` request.
#[derive(Debug, Default)]
pub struct Module {
    cluster: Option<Cluster>,
}

impl Module {
    /// Carries out a request. Returns null if the request has no result.
    ///
    /// # Errors
    /// If the request or one of its values is invalid, or a node rejects it. Then the cluster is unchanged.
    pub fn call(&mut self, request: &[u8]) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        let invalid = |reason| format!("invalid request: {reason}");
        let fields: Map<String, Value> = serde_json::from_slice(request).map_err(invalid)?;
        match Request::deserialize(&fields).map_err(invalid)? {
            Request::Create(create) => {
                self.cluster = Some(Cluster::new(&create)?);
                Ok(Value::Null)
            }
            Request::Scenario { seed, nodes } => {
                within("nodes", nodes, 3..=32)?;
                let run =
                    run_scenario(&Scenario::draw(seed, nodes), None).map_err(|reason| reason.to_string())?;
                let (digest, time) = (format!("{:016x}", run.digest), run.time.as_secs_f64() * 1e3);
                Ok(json!({ "digest": digest, "time": time, "steps": run.steps }))
            }
            request => {
                let cluster = self.cluster.as_mut().ok_or("there is no cluster: create one first")?;
                // These fields are indices of nodes in all requests.
                for name in ["node", "from", "to", "of"] {
                    let index = fields.get(name).and_then(Value::as_u64);
                    within(name, index.unwrap_or_default(), 0..=cluster.len() as u64 - 1)?;
                }
                cluster.perform(request)
            }
        }
    }
}

pub(crate) fn within<T: PartialOrd + Display>(
    name: &str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), RequestError> {
    if range.contains(&value) {
        return Ok(());
    }
    Err(format!("{name} must be {} to {}, not {value}", range.start(), range.end()).into())
}

/// Reads a seed. It may be a string, because JavaScript numbers cannot represent every 64-bit integer.
fn seed<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let value = Value::deserialize(deserializer)?;
    let seed = value.as_u64().or_else(|| value.as_str()?.parse().ok());
    let range = format_args!("a whole number from 0 to {}", u64::MAX);
    seed.ok_or_else(|| D::Error::custom(format!("seed must be {range}, not {value}")))
}

/// Converts milliseconds to a duration. The value must be within the limits of the requests.
pub(crate) fn millis(ms: f64) -> Duration {
    Duration::from_nanos((ms * 1e6) as u64)
}
