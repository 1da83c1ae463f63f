//! Replays requests that were sent to Go Serf agents (see `testdata/README.md`). The node must send the same
//! replies, and none where the agents sent none.

use std::collections::BTreeMap;

use serde_json::Value;
use serfdom_proto::swim::{Address, Config, State, StreamEvent};
use serfdom_proto::wire::encrypt::Key;

use crate::support::{hex, read_entries, text_hex};
use crate::swim::rig::{Above, Decoded, NodeClaim, Reply, Rig, ack, read_stream};

struct Case {
    name: String,
    proto: String,
    agent: String,
    request: Vec<u8>,
    /// The recorded reply, and whether an independent encoder made the same bytes from its decoded content.
    reply: Option<(Vec<u8>, bool)>,
}

fn cases() -> Vec<Case> {
    let case = |v: &Value| {
        let replies = v["replies"].as_array().unwrap();
        assert!(replies.len() <= 1);
        Case {
            name: v["name"].as_str().unwrap().to_string(),
            proto: v["context"]["proto"].as_str().unwrap().to_string(),
            agent: v["context"]["agent_name"].as_str().unwrap_or("alpha").to_string(),
            request: text_hex(&v["hex"]),
            reply: replies.first().map(|r| (text_hex(&r["hex"]), r["reencode"].as_str() == Some("exact"))),
        }
    };
    read_entries("probe_exchanges.json").iter().map(case).collect()
}

fn local(last: u8, port: u16) -> Address {
    Address::new(&[127, 0, 0, last], port)
}

fn key() -> Key {
    Key::new(b"0123456789abcdef").unwrap()
}

/// A node configured like the recorded agent: local profile, no tags, `beta` as its only other member.
fn agent(case: &Case, seed: u8) -> Rig {
    let secret = case.agent == "secret";
    let config = Config {
        meta: hex("ff80").to_vec(),
        delegate_versions: [2, 5, 5],
        compression: false,
        keys: if secret { vec![key()] } else { vec![] },
        probe_interval: std::time::Duration::ZERO,
        push_pull_interval: std::time::Duration::ZERO,
        ..Config::local(case.agent.as_str().into(), local(1, 18046))
    };
    let mut rig = Rig::seeded(config, seed);
    if !secret {
        let beta =
            NodeClaim::named("beta", local(2, 18047), 1).meta(hex("ff80")).versions(&[1, 5, 2, 2, 5, 5]);
        rig.receive(&beta.message());
        // Send pings until nothing is queued.
        for _ in 0..20 {
            rig.receive_from(
                &local(2, 18047),
                &crate::swim::rig::ping(1, "", Some((&local(2, 18047), "beta"))),
            );
        }
        assert_eq!(rig.gossip.queued(), 0);
    }
    rig.forget();
    rig
}

#[test]
fn replies_match_recorded_replies_of_go_agents() {
    let mut done: BTreeMap<String, usize> = BTreeMap::new();
    for case in cases() {
        let group = case.name.split('/').nth(1).unwrap().to_string();
        match group.as_str() {
            "udp_ping" => direct_ping(&case),
            "indirect_ping" => indirect_ping(&case),
            "push_pull" => push_pull(&case),
            "tcp_ping" if case.name.ends_with("from-agent-after-udp-timeout") => from_the_agent(&case),
            "tcp_ping" | "stream_error" | "user_stream" => request(&case),
            other => panic!("an entry of an unknown group: {other}"),
        }
        *done.entry(group).or_default() += 1;
    }
    let want = [
        ("indirect_ping", 10),
        ("push_pull", 2),
        ("stream_error", 14),
        ("tcp_ping", 10),
        ("udp_ping", 10),
        ("user_stream", 2),
    ];
    assert_eq!(done.iter().map(|(k, v)| (k.as_str(), *v)).collect::<Vec<_>>(), want);
}

fn direct_ping(case: &Case) {
    assert_eq!(case.proto, "udp");
    let mut rig = agent(case, 1);
    let reply = case.reply.as_ref();
    // The payload comes from the delegate. It is a coordinate.
    if let Some((bytes, _)) = reply {
        let Decoded::Ack { payload, .. } = &rig.open(bytes)[0] else { panic!("{}", case.name) };
        rig.above.layer().payload = payload.clone();
    }
    let from = local(9, 40_000);
    rig.receive_from(&from, &case.request);
    let to = if case.name.contains("/source-redirect") {
        local(9, 18045)
    } else if case.name.contains("/source-other-socket") {
        local(9, 18049)
    } else {
        from
    };
    let got: Vec<_> = rig.raw.iter().map(|t| (t.to.clone(), t.bytes.clone())).collect();
    let want: Vec<_> = reply.iter().map(|(bytes, _)| (to.clone(), bytes.clone())).collect();
    assert_eq!(got, want, "{}", case.name);
}

fn indirect_ping(case: &Case) {
    let mut rig = agent(case, 1);
    let puppet = local(9, 18045);
    rig.receive_from(&puppet, &case.request);
    // The node pings the target. `beta` answers to its own name, `ghost` does not exist.
    let (to, decoded) = rig.sent.pop().expect("the ping to the target");
    rig.forget();
    let Decoded::Ping { seq, node, .. } = &decoded[0] else { panic!("{decoded:?}") };
    if to == local(2, 18047) && node == "beta" {
        rig.receive_from(&to, &ack(*seq, Some(b"a coordinate that is not passed on")));
    }
    rig.millis(1000);
    let got: Vec<_> = rig.raw.iter().map(|t| (t.to.clone(), t.bytes.clone())).collect();
    let want: Vec<_> = case.reply.iter().map(|(bytes, _)| (puppet.clone(), bytes.clone())).collect();
    assert_eq!(got, want, "{}", case.name);
}

/// Sends one request on a new stream and returns the reply. Panics if the stream stays open.
fn exchange(rig: &mut Rig, request: &[u8]) -> Option<Vec<u8>> {
    let id = rig.accept_from(local(9, 40_000));
    rig.stream(id, StreamEvent::Data(request));
    let written = rig.written(id);
    if written.is_some() {
        rig.stream(id, StreamEvent::Written);
    }
    // Some requests are incomplete to this node until the sender closes the stream.
    if !rig.is_closed(id) {
        rig.stream(id, StreamEvent::Ended);
    }
    assert!(rig.is_closed(id));
    written
}

fn request(case: &Case) {
    let mut rig = agent(case, 1);
    let got = exchange(&mut rig, &case.request);
    let Some((want, exact)) = &case.reply else {
        return assert_eq!(got, None, "{}", case.name);
    };
    let got = got.unwrap_or_else(|| panic!("{}: no answer", case.name));
    let keys = rig.gossip.keyring().keys().to_vec();
    let (mut recorded, actual) = (read_stream(want, b"", &keys, false), read_stream(&got, b"", &keys, false));
    if let (Reply::Error(text), true) = (&mut recorded, case.name.starts_with("0.9.4")) {
        // Later releases start these error texts with a lower-case letter, and so does this node.
        text[..1].make_ascii_lowercase();
    } else if keys.is_empty() && *exact {
        assert_eq!(&got, want, "{}", case.name);
    }
    assert_eq!(recorded, actual, "{}", case.name);
    assert_eq!(got.len(), want.len(), "{}: all but the nonce and what it changes", case.name);
}

fn push_pull(case: &Case) {
    let (want, exact) = case.reply.as_ref().unwrap();
    let Reply::State { nodes, user, .. } = read_stream(want, b"", &[], false) else { panic!() };
    let mut rig = agent(case, 1);
    rig.above.layer().state = user.clone();
    let got = exchange(&mut rig, &case.request).expect("a state");
    let Reply::State { nodes: our_nodes, user: our_user, .. } = read_stream(&got, b"", &[], false) else {
        panic!()
    };
    // Other implementations send the nodes in any order.
    let has_same_order = our_nodes == nodes;
    let sorted = |mut nodes: Vec<_>| {
        nodes.sort_by_key(|node| format!("{node:?}"));
        nodes
    };
    assert_eq!((sorted(our_nodes), our_user), (sorted(nodes), user));
    // Release 0.9.4 wrote the length of the user state as an unsigned integer of the same width.
    if has_same_order && case.name.starts_with("0.10") && *exact {
        assert_eq!(&got, want, "{}", case.name);
    }
    assert_eq!(got.len(), want.len());
    // The node has merged the state in the request.
    assert_eq!((rig.state("puppet"), &rig.member("puppet").addr), (State::Alive, &local(9, 18045)));
    assert_eq!(rig.above.layer().merge_checks, [1]);
    rig.forget();
}

/// The ping that an agent sends on a stream to a member that does not answer datagrams.
fn from_the_agent(case: &Case) {
    let config = Config { compression: false, ..Config::local("alpha".into(), local(1, 18046)) };
    let mut rig = Rig::begin(config, Above::default());
    rig.receive(&NodeClaim::named("puppet", local(9, 18045), 1).message());
    let (seq, _) = rig.next_probe();
    rig.forget();
    rig.millis(200);
    let (id, to) = rig.dialled()[0].clone();
    assert_eq!(to, local(9, 18045));
    rig.stream(id, StreamEvent::Connected);
    let (actual, recorded) = (rig.written(id).unwrap(), case.request.clone());
    let (Reply::Ping(mut actual), Reply::Ping(recorded)) =
        (read_stream(&actual, b"", &[], true), read_stream(&recorded, b"", &[], true))
    else {
        panic!("no pings")
    };
    // The sequence number is random. All other fields must match.
    let Decoded::Ping { seq: number, .. } = recorded else { panic!() };
    if let Decoded::Ping { seq, .. } = &mut actual {
        *seq = number;
    }
    assert_eq!(actual, recorded, "{}", case.name);
    let (reply, _) = case.reply.as_ref().unwrap();
    assert_eq!(read_stream(reply, b"", &[], false), Reply::Ack { seq: number, payload: None });
    rig.stream(id, StreamEvent::Data(&ack(seq, None)));
    rig.millis(1000);
    assert_eq!(rig.state("puppet"), State::Alive);
}
