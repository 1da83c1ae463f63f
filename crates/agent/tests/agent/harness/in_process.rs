//! Agents that run in the process of the test, through [`Agent::start`].

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::{Arc, mpsc};
use std::thread::{self, JoinHandle};

use serde_json::{Value, json};
use serfdom_agent::config::{Config, HostNames, RpcAddress, Sources, load};
use serfdom_agent::{Agent, StartError};
use serfdom_testing::Directory;
use tokio::sync::oneshot;

use super::host::{Host, own_ip};
use super::logger;

const LOG_FILE: &str = "log";

/// An agent on a thread of its own, so that the test may block. Dropping it shuts the agent down without a leave.
pub(crate) struct InProcess {
    // The agent stops before its directory is removed.
    _thread: AgentThread,
    host: Host,
    addresses: Addresses,
}

impl InProcess {
    /// Starts an agent with the profile `local`, free ports, and these settings of a configuration file.
    ///
    /// All agents share the working directory of the test. So paths and scripts write `$DIR` for the agent's directory.
    pub(crate) fn start(name: &str, settings: Value) -> Self {
        let directory = Directory::new();
        let config = config(&directory, name, settings);
        let log = File::options().append(true).create(true).open(directory.path().join(LOG_FILE));

        let (thread, addresses) = AgentThread::start(config, log.expect("a log file"));
        let host = Host {
            name: name.to_owned(),
            gossip: addresses.gossip.to_string(),
            rpc: addresses.rpc.to_string(),
            directory,
            log_file: LOG_FILE.to_owned(),
        };
        Self { _thread: thread, host, addresses }
    }

    /// Starts an agent with the HTTP API, on loopback unless `settings` has `http_addr`. Also returns its address.
    pub(crate) fn with_http(name: &str, settings: Value) -> (Self, String) {
        let agent = Self::start(name, merged(json!({"http_addr": ":0"}), settings));
        let address = agent.http();
        (agent, address)
    }

    /// Starts an agent with both the HTTP API and Consul's API. Also returns the address of Consul's API.
    pub(crate) fn with_consul(name: &str, settings: Value) -> (Self, String) {
        let (agent, _) = Self::with_http(name, merged(json!({"consul_addr": ":0"}), settings));
        let address = reachable(agent.addresses.consul.expect("Consul's API is enabled")).to_string();
        (agent, address)
    }

    pub(crate) fn http(&self) -> String {
        reachable(self.addresses.http.expect("the HTTP API is enabled")).to_string()
    }

    pub(crate) fn dns(&self) -> SocketAddr {
        reachable(self.addresses.dns.expect("DNS is enabled"))
    }
}

impl Deref for InProcess {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

fn config(directory: &Directory, name: &str, settings: Value) -> Config {
    let any_port = format!("{}:0", own_ip());
    let defaults = json!({"node_name": name, "profile": "local", "bind": any_port, "rpc_addr": any_port});
    let text = with_writes(&merged(defaults, settings))
        .to_string()
        .replace("$DIR", &directory.path().to_string_lossy());

    let files = vec![directory.write("config.json", &text)];
    let loaded = load(&Sources { files, ..Sources::default() }, HostNames::Resolve);
    loaded.into_config().expect("a valid configuration")
}

/// Lets an agent without a data directory accept writes of values, unless the settings say otherwise.
pub(crate) fn with_writes(settings: &Value) -> Value {
    let defaults = if settings.get("data_dir").is_some() { json!({}) } else { json!({"write_disks": 0}) };
    merged(defaults, settings.clone())
}

fn merged(mut defaults: Value, settings: Value) -> Value {
    let Value::Object(settings) = settings else { panic!("{settings} is not an object") };
    defaults.as_object_mut().expect("an object").extend(settings);
    defaults
}

/// Replaces 0.0.0.0 by the loopback address.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address
}

/// The addresses of a running agent, with their actual ports.
struct Addresses {
    gossip: SocketAddr,
    rpc: SocketAddr,
    http: Option<SocketAddr>,
    consul: Option<SocketAddr>,
    dns: Option<SocketAddr>,
}

impl Addresses {
    fn of(agent: &Agent) -> Self {
        let RpcAddress::Tcp(rpc) = *agent.rpc_addr() else { panic!("RPC is not on TCP") };
        Self {
            gossip: agent.node().local_addr(),
            rpc,
            http: agent.http_addr(),
            consul: agent.consul_addr(),
            dns: agent.dns_addr(),
        }
    }
}

/// The thread of an agent. Dropping it waits for the end of the agent.
struct AgentThread {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl AgentThread {
    fn start(config: Config, log: File) -> (Self, Addresses) {
        let (report, started) = mpsc::channel();
        let (stop, stop_requested) = oneshot::channel();

        let thread = thread::spawn(move || {
            let log = Arc::new(log);
            logger::attach(log.clone());

            let mut runtime = tokio::runtime::Builder::new_current_thread();
            runtime.enable_all().on_thread_start(move || logger::attach(log.clone()));
            runtime.build().expect("a runtime").block_on(run(config, report, stop_requested));
        });

        let addresses = started.recv().expect("the start ends").expect("the agent starts");
        (Self { stop: Some(stop), thread: Some(thread) }, addresses)
    }
}

impl Drop for AgentThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        let has_panicked = self.thread.take().is_some_and(|thread| thread.join().is_err());
        assert!(!has_panicked || thread::panicking(), "the agent has panicked");
    }
}

/// Runs an agent until it leaves, or the sender of `stop_requested` is dropped.
async fn run(
    config: Config,
    report: mpsc::Sender<Result<Addresses, StartError>>,
    stop_requested: oneshot::Receiver<()>,
) {
    let mut agent = match Agent::start(config).await {
        Ok(agent) => agent,
        Err(error) => return report.send(Err(error)).expect("the test waits"),
    };
    report.send(Ok(Addresses::of(&agent))).expect("the test waits");

    tokio::select! {
        _ = agent.stopped() => {}
        _ = stop_requested => {}
    }
    agent.shutdown().await;
}
