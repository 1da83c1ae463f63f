//! The entry point of all requests.

use serde::Deserialize;
use serde_json::{Map, Value, json};
use serfdom_sim::{Link, Scenario, profile, run_scenario};

use crate::cluster::Cluster;
use crate::request::{Request, Result, within};

/// Maximum number of nodes. Each node lists all others: 1000 nodes take about 150 MB.
pub const NODES_MAX: usize = 1000;

/// One instance of the module. It has no cluster until the first `create` request.
#[derive(Debug, Default)]
pub struct Module {
    cluster: Option<Cluster>,
}

impl Module {
    /// Carries out a request. Returns null if it has no result.
    ///
    /// # Errors
    ///
    /// The request or one of its values is invalid, or a node rejects it. The cluster is then unchanged.
    pub fn call(&mut self, request: &[u8]) -> Result<Value> {
        let invalid = |reason| format!("invalid request: {reason}");
        let fields: Map<String, Value> = serde_json::from_slice(request).map_err(invalid)?;
        match Request::deserialize(&fields).map_err(invalid)? {
            Request::Create { nodes, seed, profile: name, formed, link } => {
                let nodes = within("nodes", nodes, 1..=NODES_MAX)?;
                let profile = profile(&name).ok_or("profile must be lan, wan, local or fast")?;
                self.cluster = Some(Cluster::new(nodes, seed.0, profile, formed, link.apply(Link::lan())?)?);
                Ok(Value::Null)
            }
            Request::Scenario { seed, nodes } => {
                let scenario = Scenario::draw(seed.0, within("nodes", nodes, 3..=32)?);
                let run = run_scenario(&scenario, None).map_err(|violation| violation.to_string())?;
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
