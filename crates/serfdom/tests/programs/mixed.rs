//! Replicated state and requests in a cluster with HashiCorp's agents.
//!
//! The tests are skipped without `/usr/bin/serf`. The variable `SERF_PEER` names another program, such as a release
//! of Serfdom without replicated state.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use serfdom::{Config, Error, Failure, RequestError, Serf};
use serfdom_testing::{Directory, skip};

use crate::wait::{LIMIT, until, within};

/// Parts of the lines that an agent logs in any cluster. Probes can fail on a busy machine.
const USUAL_LINES: [&str; 11] = [
    "Serf agent starting",
    "agent: joining: ",
    "agent: joined: ",
    "agent.ipc: Accepted client",
    "EventMemberJoin",
    "Received event: member-join",
    "Received event: user-event: barrier",
    "has failed, no acks received",
    "Refuting a suspect message",
    "Was able to connect to",
    "Failed fallback ping",
];

fn program() -> Option<PathBuf> {
    if let Some(program) = std::env::var_os("SERF_PEER") {
        return Some(program.into());
    }
    let program = PathBuf::from("/usr/bin/serf");
    if !program.exists() {
        skip(&format!("{} is not installed (apt-get install serf)", program.display()));
        return None;
    }
    Some(program)
}

/// Port 0 of a loopback address that only this process uses. Each caller has its own `host`.
fn any_port(host: u8) -> SocketAddr {
    let pid = std::process::id();
    ([127, 64 + (pid % 128) as u8, (pid / 128 % 250) as u8 + 1, host], 0).into()
}

/// An address for an agent. Nodes use [`any_port`]: a child process can keep this port open until its `exec`.
fn free_address(host: u8) -> SocketAddr {
    TcpListener::bind(any_port(host)).unwrap().local_addr().unwrap()
}

/// An agent with a handler for all events. It is killed when dropped.
struct Agent {
    child: Child,
    address: SocketAddr,
    rpc: SocketAddr,
    dir: Directory,
}

impl Agent {
    async fn start(name: &str, address: SocketAddr, rpc: SocketAddr, seed: Option<SocketAddr>) -> Self {
        let dir = Directory::new();
        let log = File::create(dir.path().join("log")).unwrap();

        let mut command = Command::new(program().unwrap());
        command.args(["agent", &format!("-node={name}"), &format!("-bind={address}")]);
        command.args([&format!("-rpc-addr={rpc}"), "-log-level=info"]);
        // HashiCorp's agent can log an error if a handler does not read its input.
        command.arg("-event-handler=cat >/dev/null; echo $SERF_EVENT $SERF_USER_EVENT >>handled");
        command.args(seed.map(|seed| format!("-join={seed}")));
        command.current_dir(dir.path()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);

        let agent = Self { child: command.spawn().unwrap(), address, rpc, dir };
        until(|| agent.read("log").contains("EventMemberJoin")).await;
        agent
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).unwrap_or_default()
    }

    /// The log lines that the agent would not write in a cluster of its own kind.
    fn unusual_lines(&self) -> Vec<String> {
        let log = self.read("log");
        let has_level = |line: &&str| ["[INFO]", "[WARN]", "[ERR"].iter().any(|level| line.contains(level));
        let is_unusual = |line: &&str| !USUAL_LINES.iter().any(|usual| line.contains(usual));
        log.lines().filter(has_level).filter(is_unusual).map(str::to_owned).collect()
    }

    fn alive_members(&self) -> usize {
        let mut command = Command::new(program().unwrap());
        command.args(["members", "-status=alive", &format!("-rpc-addr={}", self.rpc)]);
        String::from_utf8_lossy(&command.output().unwrap().stdout).lines().count()
    }

    /// Waits until the agent has handled a new event, and so the messages before it.
    async fn barrier(&self, sender: &Serf, number: u8) {
        let name = format!("barrier-{number}");
        within(sender.user_event(name.as_str(), [], false)).await.unwrap();
        until(|| self.read("handled").contains(&name)).await;
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

async fn start(name: &str, bind: SocketAddr, seed: Option<SocketAddr>) -> Serf {
    let (node, _) = Serf::start(Config { bind, ..Config::lan(name) }).await.unwrap();
    within(node.join(seed.map(|seed| seed.to_string()))).await.unwrap();
    node
}

fn has_value(node: &Serf, key: &str, bytes: &[u8]) -> bool {
    matches!(node.values().get(key), Ok(Some(value)) if *value.bytes == *bytes)
}

fn has_state(node: &Serf, member: &str, key: &str, bytes: &[u8]) -> bool {
    matches!(node.member_states().get(member), Ok(Some(state)) if state.get(key) == Some(bytes))
}

async fn assert_request_is_unsupported(node: &Serf, member: &str) {
    let expected = Error::Failed(Failure::Request(RequestError::Unsupported(member.into())));
    assert_eq!(node.request(member, "ping", LIMIT).await, Err(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nodes_that_join_through_agents_share_state_and_the_agents_report_nothing() {
    if program().is_none() {
        return;
    }
    let large = vec![7; 60_000];
    let first = Agent::start("go-1", free_address(1), free_address(2), None).await;
    let second = Agent::start("go-2", free_address(3), free_address(4), Some(first.address)).await;
    until(|| second.alive_members() == 2).await;

    // The second node gets these by a repair.
    let a = start("a", any_port(5), Some(first.address)).await;
    within(a.caught_up()).await.unwrap();
    a.values().put("early", "1").await.unwrap();
    a.member_states().set("large", large.clone()).await.unwrap();

    let b = start("b", any_port(6), Some(second.address)).await;
    until(|| has_value(&b, "early", b"1") && has_state(&b, "a", "large", &large)).await;

    for (writer, reader, name) in [(&a, &b, "a"), (&b, &a, "b")] {
        for bytes in [&b"small"[..], &large[1..]] {
            writer.values().put(name, bytes).await.unwrap();
            writer.member_states().set("large", bytes).await.unwrap();
            until(|| has_value(reader, name, bytes) && has_state(reader, name, "large", bytes)).await;
        }

        let mut requests = writer.incoming_requests();
        let echo = async {
            let request = requests.recv().await.unwrap();
            request.respond(&*request.body).await.unwrap();
        };
        let (response, ()) = tokio::join!(reader.request(name, large.clone(), LIMIT), within(echo));
        assert!(response.unwrap() == large);
    }

    for (node, name) in [(&a, "go-1"), (&a, "go-2"), (&b, "go-1"), (&b, "go-2")] {
        // A coordinate comes with an ack, so the agent has answered a probe of this node.
        until(|| node.cached_coordinate(name).is_some()).await;
        assert!(node.member_states().get(name).unwrap().unwrap().is_empty());
        assert_request_is_unsupported(node, name).await;
    }

    for (agent, number) in [(&first, 1), (&second, 2)] {
        agent.barrier(&a, number).await;
        assert_eq!(agent.alive_members(), 4);
        assert_eq!(agent.unusual_lines(), [""; 0]);

        let handled = agent.read("handled");
        let is_usual = |line: &str| line == "member-join" || line.starts_with("user barrier-");
        assert!(handled.lines().all(is_usual), "{handled}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn agent_that_replaces_a_node_has_no_state_and_receives_none() {
    if program().is_none() {
        return;
    }
    let a = start("a", any_port(11), None).await;
    let b = start("b", any_port(12), Some(a.local_addr())).await;
    let old = start("replaced", any_port(13), Some(a.local_addr())).await;
    old.member_states().set("role", "cache").await.unwrap();
    until(|| [&a, &b].iter().all(|node| has_state(node, "replaced", "role", b"cache"))).await;

    old.shutdown().await;
    let agent = Agent::start("replaced", old.local_addr(), free_address(14), Some(a.local_addr())).await;
    for node in [&a, &b] {
        until(|| matches!(node.member_states().get("replaced"), Ok(Some(state)) if state.is_empty())).await;
        assert_request_is_unsupported(node, "replaced").await;
    }

    // Until now the nodes could take the agent for its predecessor.
    agent.barrier(&a, 1).await;
    let lines_before = agent.unusual_lines().len();

    for bytes in [vec![1], vec![2; 60_000]] {
        a.values().with_copies(2).put("key", bytes.clone()).await.unwrap();
        b.member_states().set("key", bytes.clone()).await.unwrap();
        until(|| has_state(&a, "b", "key", &bytes)).await;
    }
    agent.barrier(&a, 2).await;

    let new_lines = agent.unusual_lines().split_off(lines_before);
    assert!(new_lines.iter().all(|line| line.contains("Received event: member-update")), "{new_lines:?}");
    assert_eq!(agent.alive_members(), 3);
}
