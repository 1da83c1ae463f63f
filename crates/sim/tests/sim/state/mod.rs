//! Replicated state and requests in whole clusters. All times are simulated.

mod addresses;
mod bad_input;
mod catching_up;
mod clocks;
mod closed;
mod clusters;
mod disks;
mod durability;
mod forged;
mod forgetting;
mod handover;
mod history;
mod limits;
mod mixed;
mod newcomers;
mod parts;
mod paths;
mod requests;
mod restarts;
mod roster;
mod waits;
mod writes;

use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Decision, StateError, Status, Stored, Write};
use serfdom_proto::serf::{Command, Config, Event, Failure, Node, Outcome};
use serfdom_proto::swim::CommandId;
use serfdom_sim::{Link, NodeIndex, Sim};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

fn cluster(nodes: usize) -> Sim {
    formed(nodes, &Sim::lan(0))
}

fn cluster_with_disks(nodes: usize) -> Sim {
    formed(nodes, &with_disk(0))
}

fn formed(nodes: usize, config: &Config) -> Sim {
    let mut sim = Sim::converged(1, nodes, config, Link::lan()).unwrap();
    sim.run(1500 * MS);
    sim
}

/// A cluster with one node of each of these kinds.
fn mixed_cluster(kinds: &[fn(NodeIndex) -> Config]) -> Sim {
    let mut sim = Sim::new(1);
    for (at, kind) in kinds.iter().enumerate() {
        sim.add(kind(at)).unwrap();
    }
    for at in 1..kinds.len() {
        sim.join(at, 0);
        sim.run(SECOND);
    }
    sim.run(3 * SECOND);
    sim
}

fn with_disk(at: NodeIndex) -> Config {
    Config { stored_state: Some(Stored::default()), ..Sim::lan(at) }
}

fn with_data_dir(at: NodeIndex) -> Config {
    Config { snapshot: Some(Replay::new(false).finish()), ..with_disk(at) }
}

/// A node that has join addresses.
fn newcomer(at: NodeIndex) -> Config {
    Config { awaits_join: true, ..Sim::lan(at) }
}

/// Like HashiCorp's agent, a node of Serf protocol 2 has no mark.
fn unmarked(at: NodeIndex) -> Config {
    Config { protocol_version: 2, ..Sim::lan(at) }
}

#[track_caller]
fn node(sim: &Sim, at: NodeIndex) -> &Node {
    sim.node(at).unwrap()
}

/// Starts a node that expects a cluster, and lets it join another one.
fn restart(sim: &mut Sim, at: NodeIndex, to: NodeIndex) {
    sim.start_with(at, |config| config.awaits_join = true).unwrap();
    sim.join(at, to);
}

/// Runs until a command has ended.
#[track_caller]
pub(crate) fn outcome(sim: &mut Sim, command: CommandId) -> Outcome {
    let until = sim.now() + 60 * SECOND;
    loop {
        if let (_, Event::Done { id, outcome }) = sim.advance(until).expect("the command ends")
            && id == command
        {
            return outcome;
        }
    }
}

pub(crate) fn begin_write(sim: &mut Sim, at: NodeIndex, write: Write) -> CommandId {
    sim.command(at, |id| Command::Write { id, write })
}

#[track_caller]
fn write(sim: &mut Sim, at: NodeIndex, write: Write) -> Result<(), StateError> {
    let id = begin_write(sim, at, write);
    state_result(sim, id)
}

#[track_caller]
fn decide(sim: &mut Sim, at: NodeIndex, decision: Decision) -> Result<(), StateError> {
    let id = sim.command(at, |id| Command::Decide { id, decision });
    state_result(sim, id)
}

#[track_caller]
fn status(sim: &Sim, at: NodeIndex) -> Status {
    node(sim, at).values_status()
}

#[track_caller]
fn state_result(sim: &mut Sim, id: CommandId) -> Result<(), StateError> {
    match outcome(sim, id) {
        Outcome::Ok => Ok(()),
        Outcome::Failed(Failure::State(error)) => Err(error),
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn put(sim: &mut Sim, at: NodeIndex, key: &str, value: &str) {
    write(sim, at, Write::put(key, value)).unwrap();
}

fn own_key(key: &str, value: &str) -> Write {
    Write::member_state([(key.to_owned(), Some(value.into()))])
}

/// Sets a key in the state of a node.
#[track_caller]
fn register(sim: &mut Sim, at: NodeIndex, key: &str, value: &str) {
    write(sim, at, own_key(key, value)).unwrap();
}

/// The shared value that a node shows.
#[track_caller]
fn value<'a>(sim: &'a Sim, at: NodeIndex, key: &str) -> Option<&'a str> {
    let entry = node(sim, at).value(key).unwrap()?;
    Some(str::from_utf8(entry.value.as_deref()?).unwrap())
}

/// A key in the state of the node `of`, as the node `at` shows it.
#[track_caller]
fn registered(sim: &Sim, at: NodeIndex, of: NodeIndex, key: &str) -> Option<String> {
    let state = node(sim, at).member_state(sim.name(of).as_bytes()).unwrap()?;
    Some(String::from_utf8(state.get(key)?.to_vec()).unwrap())
}

/// Whether all running nodes with the mark have caught up, and have the same state.
fn agrees(sim: &Sim) -> bool {
    let marked = || sim.nodes().filter(|node| node.config().protocol_version > 2);
    let digests = marked().next().map(Node::state_digests);
    marked().all(|node| {
        node.value("k").is_ok() && node.member_state(b"").is_ok() && Some(node.state_digests()) == digests
    })
}

#[track_caller]
fn await_agreement(sim: &mut Sim, limit: Duration) {
    assert!(sim.until(limit, 10 * MS, agrees), "no agreement within {limit:?}");
}

/// Heals the network, and waits until all nodes list each other. They must agree 5 s later.
#[track_caller]
fn heal(sim: &mut Sim) {
    sim.network.heal();
    let lists_all = |sim: &Sim| sim.nodes().all(|node| node.gauges().failed == 0);
    assert!(sim.until(120 * SECOND, 100 * MS, lists_all));
    await_agreement(sim, 5 * SECOND);
}

fn repairs(sim: &Sim) -> u64 {
    sim.nodes().map(|node| node.stats().state_repairs).sum()
}

/// Runs for this time, and returns the log lines of a node.
fn log(sim: &mut Sim, of: NodeIndex, time: Duration) -> Vec<String> {
    let until = sim.now() + time;
    let mut lines = Vec::new();
    while let Some((at, event)) = sim.advance(until) {
        if let Event::Notice(notice) = event
            && at == of
        {
            lines.push(notice.text);
        }
    }
    lines
}
