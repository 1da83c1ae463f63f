//! Invitations and roles in whole clusters. Node 0 has the role `admin`, and the others have `web`.

mod calls;
mod clocks;
mod costs;
#[allow(dead_code, reason = "the random scenario uses more of it")]
#[path = "../../../src/runner/theft/forgery.rs"]
mod forgery;
mod groups;
mod members;
mod order;
mod records;
mod relays;
mod restoration;
mod retention;
mod roles;
mod rollout;
mod starts;
mod tags;
mod theft;

use std::iter;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::trust::{AdminKey, Credential, Record, Right, Role, Signatures};
use serfdom_proto::serf::{Command, Config, Event, Node, Outcome};
use serfdom_proto::swim::{Address, CommandId, Name};
use serfdom_sim::{ModelSignatures, NodeIndex, RawMessage, Sim};

use self::forgery::Signer;
use crate::state::{begin_write, outcome};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
/// Longer than an invalid value stays readable, and than the time of an event is accepted.
const SIX_MINUTES: Duration = Duration::from_secs(360);
/// It covers two exchanges of full states.
const FULL_STATES: Duration = Duration::from_secs(65);

const ADMIN_SECRET: [u8; 32] = [0; 32];

fn admin() -> AdminKey {
    AdminKey::new(&ModelSignatures, &ADMIN_SECRET)
}

fn web() -> Role {
    Role::new("web")
        .with(Right::Service, "web")
        .with(Right::Tag, "role=web")
        .with(Right::Value, "status/*")
        .with(Right::Event, "ready")
        .with(Right::Query, "load")
}

fn secret(at: NodeIndex) -> [u8; 32] {
    [at as u8 + 1; 32]
}

fn credential_of(admin: &AdminKey, at: NodeIndex) -> Credential {
    let role = if at == 0 { Role::ADMIN } else { "web" };
    admin.invite(&format!("n{at:04}"), role, &secret(at)).unwrap()
}

/// The key of a node's invitation.
fn signer(at: NodeIndex) -> Signer {
    Signer::new(&ModelSignatures, ModelSignatures.public_key(&ADMIN_SECRET), secret(at))
}

/// A node with disks, but without a credential. It does not compress, so a test can read its messages.
fn plain(at: NodeIndex) -> Config {
    let mut config = Sim::lan(at);
    config.stored_state = Some(Stored::default());
    config.snapshot = Some(Replay::new(false).finish());
    config.awaits_join = at > 0;
    config.gossip.compression = false;
    config
}

fn invited(at: NodeIndex) -> Config {
    Config { credential: Some(credential_of(&admin(), at)), ..plain(at) }
}

fn cluster(nodes: usize) -> Sim {
    formed(1, nodes, invited)
}

/// A cluster at rest, which has the role `web`.
fn formed(seed: u64, nodes: usize, config: impl Fn(NodeIndex) -> Config) -> Sim {
    let mut sim = Sim::new(seed);
    sim.add(config(0)).unwrap();
    add_record(&mut sim, 0, admin().define_role(&web(), 1).unwrap());

    for at in 1..nodes {
        sim.add(config(at)).unwrap();
        sim.join(at, 0);
    }
    await_agreement(&mut sim);
    sim.run(3 * SECOND);
    sim
}

fn add_newcomer(sim: &mut Sim) -> NodeIndex {
    let at = sim.add(invited(sim.node_count())).unwrap();
    sim.join(at, 0);
    at
}

fn restart(sim: &mut Sim, at: NodeIndex, to: NodeIndex) {
    sim.start_with(at, |config| config.awaits_join = true).unwrap();
    sim.join(at, to);
}

#[track_caller]
fn node(sim: &Sim, at: NodeIndex) -> &Node {
    sim.node(at).unwrap()
}

fn date(sim: &Sim) -> u64 {
    sim.now().as_nanos()
}

/// Whether the running nodes have caught up, list each other, and have the same records and state.
fn agrees(sim: &Sim) -> bool {
    let view = |node: &Node| (node.trust_status().map(|status| status.digest), node.state_digests());
    let first = sim.nodes().next().map(view);
    let running = sim.nodes().count();

    sim.nodes().all(|node| {
        let is_ready = node.values_status().is_confirmed && node.member_state(b"").is_ok();
        is_ready && node.member_count() - node.gauges().failed >= running && Some(view(node)) == first
    })
}

#[track_caller]
fn await_agreement(sim: &mut Sim) {
    assert!(sim.until(120 * SECOND, 100 * MS, agrees), "the nodes do not agree");
}

#[track_caller]
fn write(sim: &mut Sim, at: NodeIndex, write: Write) {
    let id = begin_write(sim, at, write);
    assert_eq!(outcome(sim, id), Outcome::Ok);
}

/// Sets the keys `status/0` and so on.
#[track_caller]
fn put_many(sim: &mut Sim, at: NodeIndex, count: usize) {
    for number in 1..count {
        begin_write(sim, at, Write::put(format!("status/{number}"), "up"));
    }
    write(sim, at, Write::put("status/0", "up"));
}

/// Returns the keys of the values that the node has written anew.
#[track_caller]
fn add_record(sim: &mut Sim, at: NodeIndex, record: Record) -> Vec<Name> {
    let id = begin_write(sim, at, Write::record(record));
    match outcome(sim, id) {
        Outcome::Rewritten(keys) => keys,
        other => panic!("{other:?}"),
    }
}

fn fire(sim: &mut Sim, at: NodeIndex, name: &str, payload: &str) -> CommandId {
    sim.command(at, |id| Command::UserEvent {
        id,
        name: name.into(),
        payload: payload.into(),
        coalesce: false,
    })
}

#[track_caller]
fn value<'a>(sim: &'a Sim, at: NodeIndex, key: &str) -> Option<&'a str> {
    let entry = node(sim, at).value(key).unwrap()?;
    Some(str::from_utf8(entry.value.as_deref()?).unwrap())
}

#[track_caller]
fn value_count(sim: &Sim, at: NodeIndex) -> usize {
    node(sim, at).values("").unwrap().count()
}

/// Delivers a Serf message from an address that no node has.
fn inject(sim: &mut Sim, at: NodeIndex, message: &[u8]) {
    inject_from(sim, at, Address::new(&[10, 9, 9, 9], 7946), message);
}

fn inject_from(sim: &mut Sim, at: NodeIndex, from: Address, message: &[u8]) {
    sim.inject(at, RawMessage { from, bytes: forgery::datagram(message), stream: false });
}

/// The Serf messages of this type that nodes have received since [`Sim::record`].
fn overheard(sim: &Sim, kind: u8) -> Vec<Vec<u8>> {
    let recorded = sim.recorded().into_iter().flatten();
    let messages = recorded.flat_map(|raw| forgery::unpack(&raw.bytes, raw.stream));
    messages.filter(|message| message.first() == Some(&kind)).collect()
}

/// Runs for a time, and returns the events for which a handler or a watcher would run, each with its node.
fn effects(sim: &mut Sim, time: Duration) -> Vec<(NodeIndex, String)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let describe = |event| match event {
        Event::Member(event) => Some(format!("{} {}", event.kind, event.members[0].name)),
        Event::User(event) => Some(format!("event {} {}", event.name, text(&event.payload))),
        Event::Query(query) => {
            Some(format!("query {} {} from {}", query.name, text(&query.payload), query.source))
        }
        Event::Request(call) => Some(format!("call {} from {}", text(&call.body), call.from)),
        Event::ValueChanged(key) => Some(format!("value {key}")),
        _ => None,
    };

    let until = sim.now() + time;
    iter::from_fn(|| sim.advance(until)).filter_map(|(at, event)| Some((at, describe(event)?))).collect()
}

/// The [`effects`] on one node.
fn effects_at(sim: &mut Sim, at: NodeIndex, time: Duration) -> Vec<String> {
    effects(sim, time).into_iter().filter(|(other, _)| *other == at).map(|(_, text)| text).collect()
}

const NOTHING: [&str; 0] = [];
