//! Property tests that feed arbitrary input to a node. It must not panic or leave, and it must keep its
//! tables small, close every stream and still answer.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use serfdom_proto::swim::{Command, Config, Event, State, StreamAction, StreamEvent, StreamId};
use serfdom_proto::wire::encrypt::Key;

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Rig, ack, compound, dead, indirect_ping, nack, ping, push_pull, rig_config, seal,
    seal_request, suspect, unknown_peer, user,
};

/// One step of a test: an input, a pause or a command.
#[derive(Debug, Clone)]
enum Action {
    Datagram(Vec<u8>),
    Accept(u64),
    Data(u64, Vec<u8>),
    Written(u64),
    Connected(u64),
    Ended(u64),
    Failed(u64),
    Pass(u64),
    Jump(u64),
    Command(u8),
}

/// Valid messages about the members and the local node, with incarnations and sequence numbers of all sizes.
fn valid() -> impl Strategy<Value = Vec<u8>> {
    let name = prop_oneof![Just("me".to_string()), (2..6_u8).prop_map(|i| format!("n{i}")), ".{0,8}"];
    let number = prop_oneof![0..4_u32, (u32::MAX - 3)..=u32::MAX, any::<u32>()];
    (0..12_u8, name.clone(), name, number, vec(any::<u8>(), 0..40), any::<bool>()).prop_map(
        |(kind, node, from, number, bytes, flag)| {
            let i = usize::from(bytes.first().copied().unwrap_or(3) % 8);
            let life = || NodeClaim::named(&node, address(if flag { i } else { 1 }), number).meta(&bytes);
            match kind {
                0 => ping(number, &node, flag.then_some((&unknown_peer(), &from))),
                1 => indirect_ping(number, (&address(i), &node), flag.then_some((&address(9), &from)), flag),
                2 => ack(number, flag.then_some(&bytes)),
                3 => nack(number),
                4 => suspect(&node, number, &from),
                5 => dead(&node, number, &from),
                6 => life().message(),
                7 => user(&bytes),
                8 => compound(&[suspect(&node, number, &from), life().message(), ping(number, "", None)]),
                9 => seal(&dead(&node, number, &from), b"", None, true, flag),
                10 => push_pull(flag, &[life(), life().state(State::Dead), NodeClaim::of(i, number)], &bytes),
                _ => seal_request(&push_pull(flag, &[life().state(State::Left)], &bytes), b"", None, true),
            }
        },
    )
}

/// Valid messages, some of them with changed or missing bytes, and random bytes.
fn bytes() -> impl Strategy<Value = Vec<u8>> {
    let mutated =
        (valid(), vec((any::<prop::sample::Index>(), any::<u8>()), 0..4), any::<prop::sample::Index>())
            .prop_map(|(mut bytes, changes, cut)| {
                for (at, to) in changes {
                    let at = at.index(bytes.len());
                    bytes[at] = to;
                }
                if cut.index(8) == 0 {
                    bytes.truncate(cut.index(bytes.len()));
                }
                bytes
            });
    prop_oneof![3 => valid(), 3 => mutated, 1 => vec(any::<u8>(), 0..60), 1 => (0..15_u8, vec(any::<u8>(), 0..60))
        .prop_map(|(kind, rest)| [vec![kind], rest].concat())]
}

fn deed() -> impl Strategy<Value = Action> {
    // The node gives even IDs to its own streams, and accepted streams have odd ones. This range covers both.
    let id = || 0..12_u64;
    prop_oneof![
        6 => bytes().prop_map(Action::Datagram),
        2 => id().prop_map(Action::Accept),
        3 => (id(), bytes()).prop_map(|(id, bytes)| Action::Data(id, bytes)),
        1 => id().prop_map(Action::Written),
        1 => id().prop_map(Action::Connected),
        1 => id().prop_map(Action::Ended),
        1 => id().prop_map(Action::Failed),
        2 => (0..3000_u64).prop_map(Action::Pass),
        1 => (0..100_000_u64).prop_map(Action::Jump),
        1 => any::<u8>().prop_map(Action::Command),
    ]
}

fn command(rig: &mut Rig, which: u8) -> bool {
    let i = usize::from(which / 8);
    let (peer, bytes) = (rig.peer(i), vec![which; i]);
    match which % 8 {
        0 | 1 => rig.command(|id| Command::Join { id, peers: vec![peer; i] }),
        2 => rig.command(|id| Command::UpdateMeta { id, meta: bytes, timeout: Duration::from_secs(1) }),
        3 | 4 => rig.command(|id| Command::Ping { id, peer }),
        5 => rig.command(|id| Command::SendReliable { id, to: peer, bytes }),
        _ => {
            rig.command(|_| Command::Send { to: peer, bytes });
            return false;
        }
    };
    true
}

fn story(deeds: Vec<Action>, config: Config) {
    let key = config.keys.first().cloned();
    let mut rig = Rig::among_sealed(5, config, key.as_ref());
    let mut commands = 0;
    let mut accepted = BTreeSet::new();
    for deed in deeds {
        match deed {
            Action::Datagram(bytes) => {
                rig.receive(&bytes);
                if key.is_some() {
                    rig.receive(&seal(&bytes, b"", key.as_ref(), false, false));
                }
            }
            Action::Accept(id) => {
                accepted.insert(StreamId(id));
                rig.stream(StreamId(id), StreamEvent::Accepted { from: unknown_peer() });
            }
            Action::Data(id, bytes) => rig.stream(StreamId(id), StreamEvent::Data(&bytes)),
            Action::Written(id) => rig.stream(StreamId(id), StreamEvent::Written),
            Action::Connected(id) => rig.stream(StreamId(id), StreamEvent::Connected),
            Action::Ended(id) => rig.stream(StreamId(id), StreamEvent::Ended),
            Action::Failed(id) => rig.stream(StreamId(id), StreamEvent::Failed("broken".into())),
            Action::Pass(ms) => rig.millis(ms),
            Action::Jump(ms) => rig.jump(Duration::from_millis(ms)),
            Action::Command(which) => commands += usize::from(command(&mut rig, which)),
        }
        let me = rig.gossip.local();
        assert_eq!((me.state, me.name.as_bytes()), (State::Alive, &b"me"[..]));
        assert!(rig.gossip.queued() <= rig.gossip.members().known(), "one message for each member");
    }
    // After all deadlines no stream is open, and each command has its outcome.
    rig.pass(Duration::from_secs(120));
    let answered = rig.events.iter().filter(|e| matches!(e, Event::Done { .. })).count();
    assert_eq!(answered, commands, "each command once");
    let ended: Vec<StreamId> = rig
        .actions
        .iter()
        .filter(|(_, action)| matches!(action, StreamAction::Close | StreamAction::Abort))
        .map(|(id, _)| *id)
        .collect();
    assert!(ended.len() <= ended.iter().collect::<BTreeSet<_>>().len() + accepted.len() * 20);
    rig.forget();
    for id in 0..12 {
        // The node has forgotten all earlier streams.
        rig.stream(StreamId(id), StreamEvent::Data(b"\x00\x80"));
        assert_eq!(rig.written(StreamId(id)), None);
    }
    rig.forget();
    let asks = seal(&ping(77, "me", None), b"", key.as_ref(), false, false);
    rig.receive(&asks);
    // An accusation precedes the ack if the story has left a failed member without a name.
    assert!(rig.sent.iter().any(|(_, messages)| matches!(messages[0], Decoded::Ack { seq: 77, .. })));
}

impl Rig {
    fn among_sealed(n: usize, config: Config, key: Option<&Key>) -> Self {
        let mut rig = Self::with(config);
        (2..=n).for_each(|i| rig.receive(&seal(&NodeClaim::of(i, 1).message(), b"", key, false, false)));
        assert_eq!(rig.gossip.members().known(), n);
        rig.forget();
        rig
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_input_does_not_harm_plain_node(deeds in vec(deed(), 1..60)) {
        story(deeds, Config { stream_timeout: Duration::from_secs(2), ..rig_config() });
    }

    #[test]
    fn arbitrary_input_does_not_harm_encrypted_node(deeds in vec(deed(), 1..25)) {
        let key = Key::new(&[5; 16]).unwrap();
        let base = rig_config();
        story(deeds, Config { stream_timeout: Duration::from_secs(2), keys: vec![key], compression: true, ..base });
    }

    #[test]
    fn arbitrary_datagrams_leave_local_node_alive(packets in vec(vec(any::<u8>(), 0..200), 1..50)) {
        let mut rig = Rig::among(3, rig_config());
        packets.iter().for_each(|p| rig.receive(p));
        prop_assert!(rig.gossip.members().known() <= 3 + packets.len());
        prop_assert_eq!(rig.gossip.local().state, State::Alive);
    }
}

/// The names reach from one byte to more than a datagram holds.
#[test]
fn members_with_names_of_any_length_are_probed_and_declared_dead() {
    for len in [1, 500, 1300, 1400, 5000, 16_384, 16_385, 33_000, 65_536, 300_000] {
        let mut rig = Rig::with(Config { disable_stream_pings: true, ..rig_config() });
        let life = NodeClaim { name: vec![b'n'; len], ..NodeClaim::of(2, 1) };
        rig.request(&push_pull(true, &[life.clone(), NodeClaim::of(3, 1)], b""));
        rig.receive(&suspect("n3", 1, &"f".repeat(len)));
        rig.pass(Duration::from_secs(60));
        assert!(rig.raw.iter().all(|t| t.bytes.len() <= 65_507));
        assert!(rig.gossip.members().present() == 1, "{len}");
    }
}
