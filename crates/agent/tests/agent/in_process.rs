//! The handle of an agent: its start, reload and end.

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::{Value, json};
use serfdom::Status;
use serfdom_agent::config::{Config, HostNames, Loaded, RpcAddress, Sources, load};
use serfdom_agent::{Agent, ReloadError, StartError, StopReason, TagsError};
use serfdom_client::Client;
use serfdom_testing::passed_in_own_process;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::{interval, timeout};

use crate::harness::wait::WAIT_MAX;

const ANY_PORT: &str = "127.0.0.1:0";

fn loaded(name: &str, settings: &[(&'static str, Value)]) -> Loaded {
    let base = [
        ("node_name", json!(name)),
        ("profile", json!("local")),
        ("bind", json!(ANY_PORT)),
        ("rpc_addr", json!(ANY_PORT)),
    ];
    let flags = base.iter().chain(settings).map(|(key, value)| (*key, *key, value.clone())).collect();
    load(&Sources { flags, ..Sources::default() }, HostNames::Skip)
}

fn config(name: &str, settings: &[(&'static str, Value)]) -> Config {
    loaded(name, settings).into_config().expect("a valid configuration")
}

async fn start(name: &str, settings: &[(&'static str, Value)]) -> Agent {
    Agent::start(config(name, settings)).await.expect("it starts")
}

fn joining(seed: &Agent) -> (&'static str, Value) {
    ("start_join", json!([seed.node().local_addr()]))
}

fn rpc_address(agent: &Agent) -> SocketAddr {
    let RpcAddress::Tcp(address) = agent.rpc_addr() else { panic!("a TCP address") };
    *address
}

async fn client(agent: &Agent) -> Client {
    Client::connect(&rpc_address(agent).to_string(), "").await.expect("it accepts clients")
}

/// Returns the whole response.
async fn http_get(agent: &Agent, path: &str) -> String {
    let mut stream =
        TcpStream::connect(agent.http_addr().expect("HTTP is enabled")).await.expect("it listens");
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("a response");
    response
}

async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let polled = async {
        let mut ticks = interval(Duration::from_millis(10));
        while !condition().await {
            ticks.tick().await;
        }
    };
    timeout(WAIT_MAX, polled).await.unwrap_or_else(|_| panic!("timed out: {what}"));
}

fn status(observer: &Agent, name: &str) -> Option<Status> {
    observer.node().member(name).map(|member| member.status)
}

fn tag(observer: &Agent, name: &str, key: &str) -> Option<String> {
    observer.node().member(name)?.tags().remove(key)
}

/// An address at which a connection is refused. The socket keeps the port from other tests.
fn closed_port() -> (tokio::net::TcpSocket, SocketAddr) {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.bind(ANY_PORT.parse().expect("an address")).expect("a port");
    let address = socket.local_addr().expect("bound");
    (socket, address)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_agents_form_a_cluster_and_serve_their_own_clients() {
    let a = start("a", &[("http_addr", json!(ANY_PORT))]).await;
    let b = start("b", &[joining(&a), ("tags", json!({"role": "web", "port": "8080"}))]).await;

    let has_target = async || http_get(&a, "/v1/sd/prometheus").await.contains("127.0.0.1:8080");
    until("a publishes b", has_target).await;

    let drain = [("drained", "true")].into_iter().collect();
    client(&b).await.tags(drain, Vec::new()).await.expect("the tags are set");
    until("a publishes no member", async || http_get(&a, "/v1/sd/prometheus").await.ends_with("[]")).await;

    let members = client(&a).await.members().await.expect("a list");
    assert_eq!(members.iter().map(|member| member.name.to_string()).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!(tag(&a, "a", "drained"), None);
}

#[tokio::test]
async fn agent_refuses_a_monitor() {
    let agent = start("a", &[]).await;

    let error = client(&agent).await.monitor("info").await.map(drop).expect_err("there is no log");
    assert!(error.to_string().contains("part of another program"), "{error}");
}

#[tokio::test]
async fn agent_that_leaves_is_not_reported_as_failed() {
    let a = start("a", &[]).await;
    let mut b = start("b", &[joining(&a)]).await;

    b.leave().await.expect("it leaves");
    b.shutdown().await;
    until("b has left", async || status(&a, "b") == Some(Status::Left)).await;
}

#[tokio::test]
async fn leave_of_a_client_is_reported_to_the_owner() {
    let mut agent = start("a", &[]).await;

    client(&agent).await.leave().await.expect("it leaves");
    assert_eq!(timeout(WAIT_MAX, agent.stopped()).await, Ok(StopReason::Left));
    assert_eq!(agent.stopped().await, StopReason::Left, "the reason stays");
}

#[tokio::test]
async fn exhausted_retries_are_reported_to_the_owner() {
    let (_socket, closed) = closed_port();
    let retries =
        [("retry_join", json!([closed])), ("retry_max_attempts", json!(1)), ("retry_interval", json!("1s"))];
    let mut agent = start("a", &retries).await;

    assert_eq!(timeout(WAIT_MAX, agent.stopped()).await, Ok(StopReason::JoinFailed));
}

/// Ports of a host that no other test uses, so that they stay free after their agent has stopped.
fn own_host(n: u8) -> Vec<(&'static str, Value)> {
    let pid = std::process::id();
    let host = format!("127.{}.{}.{n}", 192 + pid % 63, pid / 63 % 250 + 1);
    let ports = [("bind", 17946), ("rpc_addr", 17373), ("http_addr", 17374), ("dns_addr", 18600)];
    ports.into_iter().map(|(key, port)| (key, json!(format!("{host}:{port}")))).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn addresses_are_free_after_a_shutdown() {
    if passed_in_own_process() {
        return;
    }

    let settings = own_host(1);
    for _ in 0..3 {
        let agent = start("a", &settings).await;
        let client = client(&agent).await;
        agent.shutdown().await;
        client.members().await.expect_err("the connection is closed");
    }
}

#[tokio::test]
async fn dropped_agent_stops_all_its_tasks() {
    let check = json!([{"name": "web", "run": "true"}]);
    let mut settings = own_host(2);
    let (_socket, closed) = closed_port();
    settings.extend([("checks", check), ("event_handlers", json!(["true"]))]);
    settings.extend([("retry_join", json!([closed])), ("statsite_addr", json!(closed))]);
    let agent = start("a", &settings).await;
    let gossip = agent.node().local_addr();
    let connection = TcpStream::connect(rpc_address(&agent)).await.expect("it listens");

    drop(agent);
    let metrics = tokio::runtime::Handle::current().metrics();
    until("all tasks have ended", async || metrics.num_alive_tasks() == 0).await;
    // A process that another test is starting holds a copy of the socket for a moment.
    until("the port is free", async || UdpSocket::bind(gossip).await.is_ok()).await;
    drop(connection);
}

#[tokio::test]
async fn failed_join_ends_the_start_and_frees_the_addresses() {
    if passed_in_own_process() {
        return;
    }

    let (_socket, closed) = closed_port();
    let mut settings = own_host(3);
    settings.push(("start_join", json!([closed])));

    let error = Agent::start(config("a", &settings)).await.expect_err("no address answers");
    assert!(matches!(error, StartError::Join(_)), "{error}");
    start("a", &own_host(3)).await;
}

#[tokio::test]
async fn failed_discovery_ends_the_start_and_frees_the_addresses() {
    if passed_in_own_process() {
        return;
    }

    let mut invalid = config("a", &own_host(4));
    invalid.settings.discover = "x".repeat(100);

    let error = Agent::start(invalid).await.expect_err("the name is too long");
    assert!(matches!(error, StartError::Discovery(_)), "{error}");
    start("a", &own_host(4)).await;
}

#[tokio::test]
async fn taken_port_is_reported_with_its_server_and_a_remedy() {
    let taken = TcpListener::bind(ANY_PORT).await.expect("a port");
    let address = taken.local_addr().expect("bound");

    for (key, server) in
        [("rpc_addr", "RPC"), ("http_addr", "HTTP"), ("dns_addr", "DNS"), ("consul_addr", "Consul")]
    {
        let error = Agent::start(config("a", &[(key, json!(address))])).await.expect_err("the port is taken");
        assert!(error.to_string().contains(&format!("'{key}'")), "{error}");
        let StartError::Listen(error) = error else { panic!("{error}") };
        assert_eq!((error.server, error.source.kind()), (server, std::io::ErrorKind::AddrInUse));
    }
}

#[tokio::test]
async fn reload_applies_tags_and_names_the_keys_that_need_a_restart() {
    let http = ("http_addr", json!(ANY_PORT));
    let mut agent = start("a", &[http.clone(), ("tags", json!({"role": "web"}))]).await;

    let new = loaded("renamed", &[http, ("tags", json!({"role": "db"}))]);
    let reloaded = agent.reload(new).await.expect("a valid configuration");
    assert_eq!(reloaded.restart_for, ["node_name"]);
    assert_eq!(tag(&agent, "a", "role").as_deref(), Some("db"));
}

#[tokio::test]
async fn invalid_reload_changes_nothing() {
    let mut agent = start("a", &[("tags", json!({"role": "web"}))]).await;

    let new = loaded("a", &[("tags", json!({"role": "db"})), ("event_handlers", json!(["no-such-event=x"]))]);
    let error = agent.reload(new).await.expect_err("the handler is invalid");
    assert!(matches!(error, ReloadError::Invalid(_)), "{error}");
    assert_eq!(tag(&agent, "a", "role").as_deref(), Some("web"));
}

#[tokio::test]
async fn reload_with_long_tags_applies_all_but_tags_and_checks() {
    let mut agent = start("a", &[("tags", json!({"role": "web"}))]).await;

    let new = [
        ("tags", json!({"role": "x".repeat(600)})),
        ("checks", json!([{"name": "web", "run": "false"}])),
        ("event_handlers", json!(["user=new-handler"])),
    ];
    let error = agent.reload(loaded("a", &new)).await.expect_err("the tags are too long");
    assert!(matches!(error, ReloadError::Tags(TagsError::TooLong)), "{error}");

    assert_eq!(tag(&agent, "a", "role").as_deref(), Some("web"));
    let stats = client(&agent).await.stats().await.expect("statistics");
    assert!(format!("{stats:?}").contains("new-handler"), "{stats:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn agent_can_run_in_a_task_of_its_own() {
    let life = async {
        let mut agent = Agent::start(config("a", &[])).await.expect("it starts");
        agent.reload(loaded("a", &[])).await.expect("a valid configuration");
        agent.leave().await.expect("it leaves");
        let node = agent.node().clone();
        agent.shutdown().await;
        node.state()
    };
    assert_eq!(tokio::spawn(life).await.expect("no panic"), serfdom::NodeState::Shutdown);
}
