//! Two complete nodes in a simulated network. One of them gets the input. Afterwards each must receive the
//! events and the writes of the other.

use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Event, Query};
use serfdom_proto::swim::Address;
use serfdom_proto::wire::swim::{self, Accusation, Kind};
use serfdom_sim::{Attack, Base, Claim, Number, RawMessage, Sim};

use crate::forged;

/// Time limit for an event. It covers two push/pulls, in case gossip does not reach the node.
const LATE: Duration = Duration::from_secs(90);
/// The shared value that the seeds forge, and that the nodes write afterwards.
const KEY: &str = "k";

/// Input: datagrams, streams, pauses and commands, each after a byte for its kind and two for its length.
pub fn node(mut bytes: &[u8]) {
    let mut sim = cluster();
    while let [kind, low, high, rest @ ..] = bytes {
        let length = u16::from_le_bytes([*low, *high]);
        let (part, after) = rest.split_at(rest.len().min(usize::from(length)));
        bytes = after;
        let from = if kind & 1 == 0 { sim.addr(1) } else { stranger() };
        match kind / 2 % 4 {
            0 => sim.inject(0, RawMessage { from, bytes: part.to_vec(), stream: false }),
            1 => sim.inject(0, RawMessage { from, bytes: part.to_vec(), stream: true }),
            2 => sim.run(Duration::from_millis(u64::from(length))),
            _ => {
                let payload = part.to_vec();
                sim.command(0, |id| match kind / 8 % 3 {
                    0 => Command::UserEvent { id, name: "deploy".into(), payload, coalesce: false },
                    1 => Command::Query { id, query: Query::new("load").with_payload(payload) },
                    _ => {
                        let value = String::from_utf8_lossy(&payload).into_owned();
                        Command::SetTags { id, tags: [("role".to_owned(), value)].into() }
                    }
                });
            }
        }
    }
    // As in HashiCorp's Serf, an event is old if it is far behind a forged time. So that time must reach both nodes first.
    sim.until(LATE, Duration::from_secs(1), |sim| {
        let times: Vec<_> = sim.nodes().map(|node| node.gauges().event_time).collect();
        times[0] == times[1]
    });

    // The second event shows that the Lamport clocks still work after the first one.
    for honest in [&b"honest 1"[..], b"honest 2"] {
        for (from, to) in [(1, 0), (0, 1)] {
            let payload = honest.to_vec();
            let name = format!("from-{from}").as_str().into();
            sim.command(from, |id| Command::UserEvent { id, name, payload, coalesce: false });
            let until = sim.now() + LATE;
            let is_it = |event: &Event| {
                matches!(event, Event::User(event) if *event.payload == *honest
                    && event.name.as_bytes() == format!("from-{from}").as_bytes())
            };
            loop {
                let (at, event) =
                    sim.advance(until).unwrap_or_else(|| panic!("{to} does not receive an event of {from}"));
                if at == to && is_it(&event) {
                    break;
                }
            }
        }
    }
    check_state(&mut sim);
}

/// The nodes must agree on the replicated state, and each must be able to replace a value.
fn check_state(sim: &mut Sim) {
    // Long tags of the input may have displaced the mark.
    sim.command(0, |id| Command::SetTags { id, tags: [].into() });

    let step = Duration::from_millis(100);
    let agrees = |sim: &Sim| {
        let digests: Vec<_> = sim.nodes().map(|node| node.state_digests()).collect();
        digests[0] == digests[1]
    };
    for from in [1, 0] {
        assert!(sim.until(LATE, step, agrees), "the nodes do not agree on the state");

        let honest = format!("honest {from}").into_bytes();
        sim.command(from, |id| Command::Write { id, write: Write::put(KEY, honest.clone()) });
        let has_arrived = |sim: &Sim| {
            let entry = sim.node(1 - from).and_then(|node| node.value(KEY).ok()?);
            entry.is_some_and(|entry| entry.value.as_deref() == Some(&honest))
        };
        assert!(sim.until(LATE, step, has_arrived), "the write of {from} does not arrive");
    }
}

fn cluster() -> Sim {
    let mut sim = Sim::new(1);
    for at in 0..2 {
        sim.add(Sim::lan(at)).expect("settings that work");
    }
    sim.introduce_all();
    sim
}

fn stranger() -> Address {
    Address::new(&[10, 9, 9, 9], 7946)
}

/// Every hostile message of the simulator, with values around the limits of its counter.
pub(crate) fn seeds() -> Vec<(String, Vec<u8>)> {
    let sim = cluster();
    let near = |base, offset: i128| [-1, 0, 1].map(|step| Number { base, offset: offset + step });
    let mut numbers =
        vec![Number { base: Base::Highest, offset: -1 }, Number { base: Base::Highest, offset: 0 }];
    numbers.extend(near(Base::Seen, 0));
    numbers.extend(near(Base::Lowest, 1 << 31));
    numbers.extend(near(Base::Lowest, 1 << 63));
    numbers.extend(near(Base::Highest, -(1 << 32)));
    let mut seeds = Vec::new();
    for claim in Claim::ALL {
        for number in &numbers {
            for about in [0, 1] {
                let about = Some(about);
                let attack = Attack { to: 0, to_all: false, from: None, about, claim, number: *number };
                let forged = attack.forge(&sim, 1).expect("it is up").message;
                let kind = 1 + 2 * u8::from(forged.stream);
                let length = u16::try_from(forged.bytes.len()).expect("a short message").to_le_bytes();
                // Repeat the message after a pause, when the first one may have taken effect.
                let part = [&[kind, length[0], length[1]][..], &forged.bytes].concat();
                let pause = [4, 0x00, 0x20];
                seeds.push((format!("{attack:?}"), [&part[..], &pause, &part].concat()));
            }
        }
    }
    seeds.extend(reachability_seeds(&sim));
    seeds.extend(state_seeds());
    seeds
}

/// Each message about replicated state and requests, with stamps around their limits. The second node sends them.
fn state_seeds() -> Vec<(String, Vec<u8>)> {
    let subjects =
        [(forged::VALUES, KEY), (forged::MEMBER_STATES, "n0000"), (forged::MEMBER_STATES, "n0001")];

    let mut seeds = Vec::new();
    for (set, key) in subjects {
        for stamp in [1, u64::MAX / 2, u64::MAX] {
            // A step needs the entry before it, so each input continues the previous one.
            let mut input = Vec::new();
            for message in forged::all_kinds(set, key.as_bytes(), stamp) {
                let is_large = message.len() > 1000;
                let bytes = if is_large { forged::stream(&message) } else { forged::datagram(&message) };
                input.push(2 * u8::from(is_large));
                input.extend(u16::try_from(bytes.len()).expect("a short message").to_le_bytes());
                input.extend(bytes);
                seeds.push((format!("state {:x} of {key} at {stamp}", message[0]), input.clone()));
            }
        }
    }
    seeds
}

/// A report of each node as unreachable, and a request to observe it. The second node sends them.
fn reachability_seeds(sim: &Sim) -> Vec<(String, Vec<u8>)> {
    let mut seeds = Vec::new();
    for about in 0..2 {
        let mut input = Vec::new();
        for message in [report(sim, about), observation_request(sim, about)] {
            let length = u16::try_from(message.len()).expect("a short message");
            input.push(0);
            input.extend(length.to_le_bytes());
            input.extend(message);
        }
        seeds.push((format!("reachability of node {about}"), input));
    }
    seeds
}

fn report(sim: &Sim, about: usize) -> Vec<u8> {
    let mut message = Vec::new();
    swim::put(&mut message, Kind::Nack, |writer| {
        writer.map(1);
        writer.str(b"Unreachable");
        Accusation { incarnation: 1, node: sim.name(about).as_bytes(), from: sim.name(1).as_bytes() }
            .write(writer);
    });
    message
}

fn observation_request(sim: &Sim, about: usize) -> Vec<u8> {
    let mut message = Vec::new();
    swim::put(&mut message, Kind::IndirectPing, |writer| {
        writer.map(7);
        writer.str(b"Observe");
        writer.bool(true);
        for (node, [name, host, port]) in
            [(about, ["Node", "Target", "Port"]), (1, ["SourceNode", "SourceAddr", "SourcePort"])]
        {
            writer.str(name.as_bytes());
            writer.str(sim.name(node).as_bytes());
            writer.str(host.as_bytes());
            writer.bytes(sim.addr(node).host.as_bytes());
            writer.str(port.as_bytes());
            writer.uint(sim.addr(node).port.into());
        }
    });
    message
}
