//! Commands of the driver, each of which gets exactly one outcome, and checks of the configuration.

use std::time::Duration;

use serfdom_proto::swim::{
    Address, Command, CommandId, Config, ConfigError, Failure, Gossip, Instant, IpNet, KeyChange,
    KeyringError, META_MAX, Outcome, Peer, State,
};
use serfdom_proto::wire::encrypt::Key;

use crate::swim::net::address;
use crate::swim::rig::{Above, Decoded, NodeClaim, Notified, Rig, dead, rig_config, suspect};

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, probe_interval: Duration::ZERO, ..rig_config() }
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 16]).unwrap()
}

fn secs(s: u64) -> Duration {
    Duration::from_secs(s)
}

fn leave(id: CommandId) -> Command {
    Command::Leave { id, timeout: secs(5) }
}

fn update(meta: &[u8], timeout: Duration) -> impl FnOnce(CommandId) -> Command {
    let meta = meta.to_vec();
    move |id| Command::UpdateMeta { id, meta, timeout }
}

#[test]
fn leave_of_single_node_succeeds_at_once() {
    let mut rig = Rig::with(config());
    let id = rig.command(leave);
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
    assert_eq!(rig.gossip.local().state, State::Left);
    assert!(rig.above.notifications().contains(&Notified::Left("me".into(), State::Left)));
}

#[test]
fn leave_succeeds_after_its_last_transmission() {
    let mut rig = Rig::among(3, config());
    let id = rig.command(leave);
    let again = rig.command(leave);
    assert_eq!((rig.outcome(id), rig.outcome(again)), (None, Some(Outcome::Ok)));
    rig.pass(secs(2));
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
    let goodbye = Decoded::Dead { inc: 1, node: "me".into(), from: "me".into() };
    let times = rig.sent.iter().filter(|(_, decoded)| decoded.contains(&goodbye)).count();
    assert_eq!(times, 4, "four times with up to nine members");
    // After that the node ignores all claims about itself, but answers pings.
    rig.forget();
    rig.receive(&suspect("me", 9, "x"));
    rig.receive(&dead("me", 9, "x"));
    rig.receive(&NodeClaim::named("me", address(1), 9).message());
    assert_eq!(
        (rig.gossip.local().state, rig.gossip.queued(), rig.above.notifications()),
        (State::Left, 0, vec![])
    );
    assert!(rig.queued().is_empty());
    let id = rig.command(update(b"x", secs(1)));
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::Left)));
}

#[test]
fn leave_without_gossip_times_out() {
    let mut rig = Rig::among(3, Config { gossip_interval: Duration::ZERO, ..config() });
    let id = rig.command(leave);
    rig.millis(4999);
    assert_eq!(rig.outcome(id), None);
    rig.millis(1);
    assert_eq!(rig.outcome(id), Some(Outcome::Failed(Failure::Timeout)));
    // The leave is sent later, which does not add a second outcome.
    (0..10).for_each(|_| drop(rig.queued()));
    assert_eq!((rig.gossip.queued(), rig.outcome(id)), (0, Some(Outcome::Failed(Failure::Timeout))));
}

#[test]
fn leave_does_not_wait_for_gone_members() {
    let mut rig = Rig::among(3, config());
    rig.receive(&dead("n2", 1, "x"));
    rig.receive(&dead("n3", 1, "n3"));
    let id = rig.command(leave);
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
}

#[test]
fn new_meta_data_applies_at_once_and_command_ends_after_last_transmission() {
    let mut rig = Rig::among(3, config());
    let id = rig.command(update(b"new", Duration::ZERO));
    assert_eq!((&*rig.gossip.local().meta, rig.gossip.local().incarnation), (&b"new"[..], 2));
    assert_eq!(rig.above.notifications(), [Notified::Updated("me".into(), b"new".to_vec())]);
    assert_eq!(rig.outcome(id), None);
    rig.pass(secs(2));
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
    let is_update = |s: &Decoded| matches!(s, Decoded::Alive { inc: 2, meta, .. } if meta == b"new");
    assert!(rig.sent.iter().any(|(_, decoded)| decoded.iter().any(is_update)));
    // A newer update replaces the queued one and thereby ends its command.
    let first = rig.command(update(b"a", Duration::ZERO));
    let second = rig.command(update(b"b", Duration::ZERO));
    assert_eq!((rig.outcome(first), rig.outcome(second)), (Some(Outcome::Ok), None));
    let long = rig.command(update(&[0; META_MAX + 1], secs(1)));
    assert_eq!(rig.outcome(long), Some(Outcome::Failed(Failure::MetaTooLong(META_MAX + 1))));
    assert_eq!(&*rig.gossip.local().meta, b"b");
}

/// Nothing is broadcast if the policy rejects the local node's claim, or if a leaving node was never in the
/// member list.
#[test]
fn command_without_broadcast_ends_at_once() {
    let above = Above::default();
    let mut rig = Rig::begin(config(), above.clone());
    rig.receive(&NodeClaim::of(2, 1).message());
    above.layer().refuse_alive = Some("frozen".into());
    let id = rig.command(update(b"x", Duration::ZERO));
    let answer = rig.outcome(id);
    assert!(matches!(&answer, Some(Outcome::Failed(f)) if f.to_string().contains("frozen")), "{answer:?}");
    assert_eq!((&*rig.gossip.local().meta, &rig.gossip.config().meta[..]), (&b""[..], &b""[..]));
    let above = Above::default();
    above.layer().refuse_alive = Some("nobody".into());
    let mut rig = Rig::begin(config(), above.clone());
    above.layer().refuse_alive = None;
    rig.receive(&NodeClaim::of(2, 1).message());
    let id = rig.command(|id| Command::Leave { id, timeout: Duration::ZERO });
    assert_eq!(rig.outcome(id), Some(Outcome::Ok));
}

#[test]
fn keyring_can_be_changed_while_running() {
    let mut rig = Rig::with(Config { keys: vec![key(1)], ..config() });
    let mut change = |change| {
        let id = rig.command(|id| Command::Keyring { id, change });
        rig.outcome(id).unwrap()
    };
    assert_eq!(change(KeyChange::Install(key(2))), Outcome::Ok);
    assert_eq!(change(KeyChange::Install(key(2))), Outcome::Ok);
    let refused = |e| Outcome::Failed(Failure::Key(e));
    assert_eq!(change(KeyChange::Remove(key(1))), refused(KeyringError::IsPrimary));
    assert_eq!(change(KeyChange::Use(key(3))), refused(KeyringError::NotInRing));
    assert_eq!(change(KeyChange::Use(key(2))), Outcome::Ok);
    assert_eq!(change(KeyChange::Remove(key(1))), Outcome::Ok);
    assert_eq!(rig.gossip.keyring().keys(), [key(2)]);
}

#[test]
fn config_values_outside_their_limits_are_rejected() {
    let made = |config: Config| Gossip::new(config, [0; 32], Instant::ZERO, &mut ()).map(|_| ());
    assert_eq!(Config::lan("a".into(), address(1)).protocol_version, 2);
    for version in 1..=5 {
        assert_eq!(made(Config { protocol_version: version, ..config() }), Ok(()));
    }
    for version in [0, 6] {
        let refused = made(Config { protocol_version: version, ..config() });
        assert_eq!(refused, Err(ConfigError::ProtocolVersion(version)));
    }
    assert_eq!(made(Config { label: vec![0; 255], ..config() }), Ok(()));
    assert_eq!(made(Config { label: vec![0; 256], ..config() }), Err(ConfigError::LabelTooLong(256)));
    assert_eq!(made(Config { meta: vec![0; 513], ..config() }), Err(ConfigError::MetaTooLong(513)));
    let name = "n".repeat(100_000);
    assert!(made(Config { name: name.as_str().into(), ..config() }).is_err(), "no datagram holds that");
    let endless = Config {
        probe_interval: Duration::MAX,
        gossip_interval: Duration::MAX,
        push_pull_interval: Duration::MAX,
        probe_timeout: Duration::MAX,
        stream_timeout: Duration::MAX,
        gossip_to_the_dead: Duration::MAX,
        gossip_nodes: usize::MAX,
        indirect_checks: usize::MAX,
        suspicion_mult: u32::MAX,
        suspicion_max_timeout_mult: u32::MAX,
        retransmit_mult: u32::MAX,
        awareness_max_multiplier: u32::MAX,
        ..config()
    };
    let mut rig = Rig::with(endless);
    rig.receive(&NodeClaim::of(2, 1).message());
    rig.receive(&suspect("n2", 1, "x"));
    rig.pass(secs(20));
}

#[test]
fn configured_keys_enable_encryption() {
    assert!(Rig::with(config()).gossip.keyring().is_empty());
    let rig = Rig::with(Config { keys: vec![key(1), key(2)], ..config() });
    assert_eq!(rig.gossip.keyring().primary(), Some(&key(1)));
    assert!(Key::new(&[0; 3]).is_err() && Key::new(&[0; 38]).is_err() && Key::new(&[]).is_err());
}

#[test]
fn new_node_lists_itself_with_configured_values() {
    let advertise = Address::new(&[127, 0, 1, 99], 8080);
    let config = Config {
        advertise: advertise.clone(),
        bind_port: 7946,
        protocol_version: 3,
        delegate_versions: [12, 24, 18],
        meta: b"web".to_vec(),
        ..config()
    };
    let rig = Rig::with(config);
    let all: Vec<_> = rig.gossip.members().iter().collect();
    assert_eq!(all.len(), 1);
    assert_eq!((&all[0].addr, all[0].versions), (&advertise, [1, 5, 3, 12, 24, 18]));
    assert_eq!((all[0].state, all[0].incarnation, &*all[0].meta), (State::Alive, 1, &b"web"[..]));
    assert_eq!(rig.gossip.config().protocol_version, 3);
    assert_eq!(rig.above.notifications(), [Notified::Joined("me".into())]);
}

#[test]
fn allowed_networks_restrict_member_addresses() {
    let listed = |networks: &[&str], host: &str| {
        let networks = networks.iter().map(|n| n.parse::<IpNet>().unwrap()).collect();
        let config = Config {
            allowed_networks: networks,
            // Only the address of `n2` matters in this test.
            advertise: address(1),
            ..config()
        };
        let host: std::net::IpAddr = host.parse().unwrap();
        let addr = Address::from(std::net::SocketAddr::new(host, 7946));
        let mut rig = Rig::with(config);
        // For records of a push/pull only the claimed address is checked, not the sender's.
        rig.request(&crate::swim::rig::push_pull(false, &[NodeClaim::of(2, 1).at(addr)], b""));
        rig.has_member("n2")
    };
    let hosts = [
        "127.0.0.1",
        "127.0.0.5",
        "10.0.0.3",
        "172.16.12.13",
        "192.168.2.7",
        "fe80::38bc:4dff:fe62:b1ae",
        "::1",
    ];
    let table: [(&[&str], [bool; 7]); 5] = [
        (&[], [true; 7]),
        (&["0.0.0.0/0"], [true, true, true, true, true, false, false]),
        (&["::/0"], [false, false, false, false, false, true, true]),
        (&["127.0.0.0/8", "::1/128"], [true, true, false, false, false, false, true]),
        (&["10.0.0.0/30", "192.168.2.7/32"], [false, false, true, false, true, false, false]),
    ];
    for (networks, want) in table {
        for (host, want) in hosts.iter().zip(want) {
            assert_eq!(listed(networks, host), want, "{host} with {networks:?}");
        }
    }
}

/// For alive messages in a datagram, the address of the sender is checked too.
#[test]
fn claims_from_outside_the_allowed_networks_are_dropped() {
    let networks = vec!["10.0.0.0/16".parse().unwrap()];
    let mut rig = Rig::with(Config { allowed_networks: networks, ..config() });
    rig.receive(&NodeClaim::of(2, 1).message());
    assert!(!rig.has_member("n2"), "the sender is 10.9.9.9");
    rig.receive_from(&address(7), &NodeClaim::of(2, 1).message());
    assert!(rig.has_member("n2"));
    rig.receive_from(&address(7), &NodeClaim::of(3, 1).at(Address::new(&[10, 8, 0, 3], 1)).message());
    assert!(!rig.has_member("n3"));
    // An IPv4-mapped IPv6 address is treated as the IPv4 address.
    let mapped = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 0, 0, 4];
    rig.receive_from(&Address::new(&mapped, 1), &NodeClaim::of(4, 1).at(Address::new(&mapped, 1)).message());
    assert!(rig.has_member("n4"));
}

/// The message has a checksum only if the peer's name and address are those of a member.
#[test]
fn sent_message_has_its_own_datagram() {
    let mut rig = Rig::among(2, config());
    rig.receive(&NodeClaim::of(3, 1).message());
    let send = |to| move |_| Command::Send { to, bytes: b"abc".to_vec() };
    let peer = rig.peer(2);
    rig.command(send(peer));
    rig.command(send(Peer { addr: address(2), name: None }));
    rig.command(send(Peer { addr: address(9), name: Some("n2".into()) }));
    let lengths: Vec<_> = rig.raw.iter().map(|t| t.bytes.len()).collect();
    assert_eq!(lengths, [9, 4, 4]);
    assert!(rig.sent.iter().all(|(_, decoded)| decoded == &[Decoded::User(b"abc".to_vec())]));
    // A message that no datagram can hold is dropped and counted.
    rig.forget();
    let to = rig.peer(2);
    rig.command(|_| Command::Send { to, bytes: vec![0; 65_600] });
    assert!(rig.raw.is_empty());
    assert_eq!(rig.gossip.stats().oversized, 1);
}
