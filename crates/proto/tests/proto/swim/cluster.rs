//! Clusters in memory: joins, leaves, failures, restarts, partitions and encryption.

use serfdom_proto::swim::{Address, Command, Config, Event, KeyChange, Outcome, Peer, State};
use serfdom_proto::wire::encrypt::Key;

use crate::swim::net::{Net, address, config, name, secs};
use crate::swim::rig::{Above, Notified};

#[test]
fn two_nodes_join_and_know_each_other() {
    let mut net = Net::of(2);
    assert_eq!(net.join(1, 0), Ok(1));
    for i in 0..2 {
        assert_eq!(net.node(i).members().present(), 2);
        assert_eq!(net.joined_events(i, 0) + net.joined_events(i, 1), 2);
    }
}

#[test]
fn twenty_nodes_converge() {
    Net::joined(20);
}

#[test]
fn leave_succeeds_and_reaches_all_members() {
    let mut net = Net::joined(5);
    let id = net.command(3, |id| Command::Leave { id, timeout: secs(5.0) });
    assert_eq!(net.outcome(3, id), Outcome::Ok);
    net.until(secs(10.0), "left everywhere", |net| (0..5).all(|i| net.state(i, 3) == Some(State::Left)));
}

#[test]
fn stopped_node_is_dead_everywhere_and_alive_after_its_return() {
    let mut net = Net::joined(5);
    net.suspend(2);
    let others = [0, 1, 3, 4];
    net.until(secs(60.0), "dead everywhere", |net| {
        others.iter().all(|i| net.state(*i, 2) == Some(State::Dead))
    });
    net.resume(2);
    net.until(secs(60.0), "alive everywhere", |net| {
        others.iter().all(|i| net.state(*i, 2) == Some(State::Alive))
    });
    assert_eq!(net.joined_events(0, 2), 2);
}

#[test]
fn idle_node_wakes_once_a_second_and_single_node_never() {
    let mut net = Net::joined(3);
    net.pass(secs(30.0));
    let before = [0, 1, 2].map(|i| net.process(i).wakes);
    net.pass(secs(60.0));
    for (i, before) in before.into_iter().enumerate() {
        // One probe a second, and now and then a push/pull in either direction.
        let wakes = net.process(i).wakes - before;
        assert!(wakes <= 68, "{wakes} wakes in a minute");
    }
    let mut lone = Net::of(1);
    lone.pass(secs(3600.0));
    assert_eq!(lone.process(0).wakes, 0);
}

fn has_members(net: &Net, at: usize, n: usize) -> bool {
    net.node(at).members().present() == n
}

fn outcome_of_keys(net: &mut Net, node: usize, change: KeyChange) {
    let id = net.command(node, |id| Command::Keyring { id, change });
    assert_eq!(net.outcome(node, id), Outcome::Ok);
}

fn key(byte: u8) -> Key {
    Key::new(&[byte; 16]).unwrap()
}

#[test]
fn join_exchanges_meta_data_in_both_directions() {
    let mut net = Net::new();
    for i in 0..2 {
        net.add(Config { meta: format!("meta{i}").into_bytes(), ..config(i) });
    }
    assert_eq!(net.join(1, 0), Ok(1));
    for at in 0..2 {
        let members = net.node(at).members();
        assert_eq!((members.present(), members.known()), (2, 2));
        for of in 0..2 {
            assert_eq!(&*members.get(name(of).as_bytes()).unwrap().meta, format!("meta{of}").as_bytes());
        }
    }
}

/// Gossip and probes are off, so that only push/pulls can spread the members.
#[test]
fn periodic_push_pull_spreads_all_members() {
    let mut net = Net::new();
    for i in 0..4 {
        net.add(Config { gossip_interval: secs(0.0), probe_interval: secs(0.0), ..config(i) });
    }
    (1..4).for_each(|i| assert_eq!(net.join(i, 0), Ok(1)));
    assert!(has_members(&net, 0, 4) && has_members(&net, 1, 2));
    net.until(secs(180.0), "all know all", |net| (0..4).all(|i| has_members(net, i, 4)));
}

#[test]
fn nodes_join_over_ipv6() {
    let mut net = Net::new();
    for i in 0..2 {
        let mut host = [0; 16];
        (host[0], host[15]) = (0xfd, i as u8);
        net.add(Config { advertise: Address::new(&host, 7946), ..config(i) });
    }
    assert_eq!(net.join(1, 0), Ok(1));
    assert!(has_members(&net, 0, 2) && has_members(&net, 1, 2));
    net.pass(secs(30.0));
    assert!(has_members(&net, 0, 2) && has_members(&net, 1, 2));
}

/// The excluded node has no allow list itself, so it lists the others.
#[test]
fn node_outside_allowed_networks_is_not_listed() {
    let mut net = Net::new();
    let networks = vec!["10.0.0.0/8".parse().unwrap()];
    for (i, host) in [[10, 1, 0, 1], [10, 2, 0, 1], [172, 16, 0, 1]].iter().enumerate() {
        let allowed_networks = if i < 2 { networks.clone() } else { Vec::new() };
        net.add(Config { advertise: Address::new(host, 7946), allowed_networks, ..config(i) });
    }
    assert_eq!(net.join(1, 0), Ok(1));
    assert_eq!(net.join(2, 0), Ok(1));
    net.pass(secs(20.0));
    assert!(has_members(&net, 0, 2) && has_members(&net, 1, 2));
    assert_eq!((net.state(0, 2), net.state(1, 2)), (None, None));
    assert_eq!((net.state(2, 0).is_some(), net.state(2, 1).is_some()), (true, true));
}

#[test]
fn node_outside_its_own_allowed_networks_is_not_listed() {
    let mut net = Net::new();
    let networks = vec!["10.0.0.0/31".parse().unwrap()];
    for i in 0..3 {
        net.add(Config { allowed_networks: networks.clone(), ..config(i) });
    }
    assert_eq!(net.join(1, 0), Ok(1));
    assert_eq!(net.join(2, 0), Ok(1));
    net.pass(secs(20.0));
    assert!((0..3).all(|at| has_members(&net, at, 2)));
    assert!((0..2).all(|at| net.state(at, 2).is_none()));
}

#[test]
fn each_side_can_reject_merge_for_itself() {
    for (refusing, fails) in [([true, true], true), ([true, false], false), ([false, true], true)] {
        let mut net = Net::new();
        let above = [Above::default(), Above::default()];
        for (i, above) in above.iter().enumerate() {
            above.layer().refuse_merge = refusing[i].then(|| "custom merge canceled".to_string());
            net.add_with(config(i), Box::new(above.clone()));
        }
        let joined = net.join(1, 0);
        assert_eq!(joined.is_err(), fails);
        assert!(joined.err().is_none_or(|reason| reason.contains("custom merge canceled")));
        for (i, above) in above.iter().enumerate() {
            assert_eq!(has_members(&net, i, 1), refusing[i], "each can refuse for itself only");
            assert_eq!(above.layer().merge_checks.len(), 1);
        }
    }
}

#[test]
fn join_succeeds_although_policy_rejects_claims() {
    let mut net = Net::new();
    let above = [Above::default(), Above::default()];
    for (i, above) in above.iter().enumerate() {
        net.add_with(config(i), Box::new(above.clone()));
        above.layer().refuse_alive = Some("custom alive canceled".into());
    }
    assert_eq!(net.join(1, 0), Ok(1));
    for (i, above) in above.iter().enumerate() {
        assert!(has_members(&net, i, 1) && above.layer().alive_checks > 1);
    }
}

#[test]
fn nodes_with_different_protocol_versions_form_one_cluster() {
    for (a, b) in [(2, 1), (2, 3), (3, 2), (3, 1), (2, 5)] {
        let mut net = Net::new();
        net.add(Config { protocol_version: a, ..config(0) });
        net.add(Config { protocol_version: b, ..config(1) });
        assert_eq!(net.join(1, 0), Ok(1), "{a} and {b}");
        net.pass(secs(10.0));
        assert!(has_members(&net, 0, 2) && has_members(&net, 1, 2));
    }
}

#[test]
fn leave_in_cluster_of_two_causes_no_failed_probe() {
    let mut net = Net::joined(2);
    let id = net.command(1, |id| Command::Leave { id, timeout: secs(5.0) });
    assert_eq!(net.outcome(1, id), Outcome::Ok);
    assert!(has_members(&net, 0, 1) && has_members(&net, 1, 1));
    assert_eq!((net.state(0, 1), net.state(1, 1)), (Some(State::Left), Some(State::Left)));
    net.pass(secs(30.0));
    assert_eq!(net.node(0).stats().failed_probes, 0);
    net.pass(secs(60.0));
    assert_eq!(net.state(0, 1), None, "forgotten in time");
}

#[test]
fn stopped_node_is_dead_after_probe_and_suspicion() {
    let mut net = Net::joined(2);
    net.suspend(1);
    let took = net.until(secs(20.0), "found dead", |net| net.state(0, 1) == Some(State::Dead));
    assert!(took >= secs(5.0), "not before a probe and four seconds of suspicion: {took:?}");
}

#[test]
fn new_meta_data_reaches_all_members() {
    let mut net = Net::joined(3);
    for i in 0..3 {
        let meta = vec![i as u8; 3];
        let id = net.command(i, |id| Command::UpdateMeta { id, meta, timeout: secs(5.0) });
        assert_eq!(net.outcome(i, id), Outcome::Ok);
    }
    net.until(secs(5.0), "everywhere", |net| {
        (0..9).all(|k| {
            let (at, of) = (k / 3, k % 3);
            *net.node(at).members().get(name(of).as_bytes()).unwrap().meta == [of as u8; 3]
        })
    });
}

#[test]
fn delegate_broadcasts_and_states_are_delivered() {
    let mut net = Net::new();
    let above = [Above::default(), Above::default()];
    for (i, above) in above.iter().enumerate() {
        above.layer().state = format!("state{i}").into_bytes();
        net.add_with(config(i), Box::new(above.clone()));
    }
    for i in 0..256_u16 {
        above[0].layer().broadcasts.push_back(i.to_be_bytes().to_vec());
    }
    assert_eq!(net.join(1, 0), Ok(1));
    for (i, other) in [(0, "state1"), (1, "state0")] {
        let notifications = above[i].notifications();
        assert!(notifications.contains(&Notified::RemoteState(other.into(), true)), "{notifications:?}");
    }
    net.pass(secs(5.0));
    let got =
        above[1].notifications().iter().filter(|t| matches!(t, Notified::Message(m) if m.len() == 2)).count();
    assert_eq!(got, 256);
}

#[test]
fn messages_are_delivered_by_datagram_and_by_stream() {
    let mut net = Net::joined(2);
    for (from, to) in [(0, 1), (1, 0)] {
        let peer = || Peer { addr: address(to), name: Some(name(to)) };
        net.command(from, |_| Command::Send { to: peer(), bytes: b"quick".to_vec() });
        let id = net.command(from, |id| Command::SendReliable { id, to: peer(), bytes: vec![7; 100_000] });
        assert_eq!(net.outcome(from, id), Outcome::Ok);
        net.pass(secs(1.0));
        let got: Vec<usize> = net
            .events(to)
            .iter()
            .filter_map(|e| if let Event::Message { bytes, .. } = e { Some(bytes.len()) } else { None })
            .collect();
        assert_eq!(got, [5, 100_000]);
        let id = net.command(from, |id| Command::Ping { id, peer: peer() });
        assert_eq!(net.outcome(from, id), Outcome::Pong(secs(0.002)));
    }
}

#[test]
fn nodes_with_same_name_are_reported_as_conflict() {
    let mut net = Net::of(1);
    net.add(config(1));
    net.add(Config { name: name(1), advertise: address(2), ..config(2) });
    assert_eq!((net.join(1, 0), net.join(2, 0)), (Ok(1), Ok(1)));
    let conflict = |e: &&Event| {
        matches!(e, Event::Conflict { existing, other }
            if existing.addr == address(1) && *other == address(2) && existing.name == name(1))
    };
    assert!(net.events(0).iter().find(conflict).is_some());
    assert!(net.node(0).members().present() == 2);
}

#[test]
fn encrypted_cluster_rejects_node_with_other_key() {
    let mut net = Net::new();
    for i in 0..17 {
        let keys = vec![key(if i == 16 { 2 } else { 1 })];
        net.add(Config { keys, compression: i % 2 == 0, ..config(i) });
    }
    (1..16).for_each(|i| assert_eq!(net.join(i, 0), Ok(1)));
    net.until(secs(10.0), "all know all", |net| (0..16).all(|i| has_members(net, i, 16)));
    let reason = net.join(16, 0).unwrap_err();
    assert!(reason.contains("no installed keys could decrypt"), "{reason}");
    // Rotate the key while all nodes run.
    (0..16).for_each(|i| outcome_of_keys(&mut net, i, KeyChange::Install(key(2))));
    (0..16).for_each(|i| outcome_of_keys(&mut net, i, KeyChange::Use(key(2))));
    (0..16).for_each(|i| outcome_of_keys(&mut net, i, KeyChange::Remove(key(1))));
    assert_eq!(net.join(16, 0), Ok(1));
    net.until(secs(10.0), "all know all", |net| (0..17).all(|i| has_members(net, i, 17)));
}

/// Only one node changes its configuration at a time. It restarts for that and joins again.
#[test]
fn encryption_is_enabled_step_by_step_without_separating_nodes() {
    // Has a key, `verify_incoming`, `verify_outgoing`.
    let steps = [(false, true, true), (true, false, false), (true, false, true), (true, true, true)];
    let with = |i: usize, (keyed, verify_incoming, verify_outgoing): (bool, bool, bool)| {
        let keys = if keyed { vec![key(1)] } else { vec![] };
        Config { keys, verify_incoming, verify_outgoing, ..config(i) }
    };
    for pair in steps.windows(2) {
        for (a, b) in [(pair[0], pair[1]), (pair[1], pair[0]), (pair[1], pair[1])] {
            let mut net = Net::new();
            net.add(with(0, a));
            net.add(with(1, b));
            assert_eq!(net.join(1, 0), Ok(1), "{a:?} {b:?}");
            net.pass(secs(30.0));
            assert!(has_members(&net, 0, 2) && has_members(&net, 1, 2), "{a:?} {b:?}");
            assert_eq!(net.node(0).stats().failed_probes, 0);
        }
    }
    // Nodes that are several steps apart cannot join.
    let mut net = Net::new();
    net.add(with(0, steps[0]));
    net.add(with(1, steps[3]));
    assert!(net.join(1, 0).is_err());
}

#[test]
fn nodes_with_different_labels_cannot_join() {
    for keys in [vec![], vec![key(1)]] {
        let mut net = Net::new();
        for (i, label) in [&b"blue"[..], b"blue", b"", b"green"].iter().enumerate() {
            net.add(Config { label: label.to_vec(), keys: keys.clone(), ..config(i) });
        }
        assert_eq!(net.join(1, 0), Ok(1));
        assert!(net.join(2, 0).is_err() && net.join(3, 0).is_err());
        assert!(net.join(0, 2).is_err() && net.join(0, 3).is_err());
        net.pass(secs(10.0));
        assert!(
            has_members(&net, 0, 2)
                && has_members(&net, 1, 2)
                && has_members(&net, 2, 1)
                && has_members(&net, 3, 1)
        );
    }
}

/// The node is back before its failure is detected, with other meta data and with incarnation 1.
#[test]
fn new_meta_data_of_quickly_restarted_node_reaches_all_members() {
    let mut net = Net::joined(3);
    let restarted = Config { meta: b"new".to_vec(), ..config(2) };
    net.restart(2, restarted);
    assert_eq!(net.join(2, 0), Ok(1));
    net.until(secs(10.0), "seen everywhere", |net| {
        (0..3).all(|i| &*net.node(i).members().get(name(2).as_bytes()).unwrap().meta == b"new")
    });
    assert_eq!(net.node(2).local().incarnation, 2);
}

/// No datagram reaches the node, but its streams work.
#[test]
fn node_reachable_only_by_streams_stays_alive() {
    let mut net = Net::joined(4);
    net.block_datagrams_to(3);
    net.pass(secs(120.0));
    assert!((0..3).all(|i| net.state(i, 3) == Some(State::Alive)));
    let text = |e: &Event| matches!(e, Event::Notice(n) if n.text.contains("UDP probes failed"));
    assert!((0..3).any(|i| net.events(i).iter().any(text)));
}

/// Each half declares the other one dead. Members gossip to dead members for a while, which reconnects the
/// halves after a short partition.
#[test]
fn short_partition_heals_without_join() {
    let mut net = Net::joined(6);
    cut_in_halves(&mut net);
    net.until(secs(40.0), "the others are gone", |net| (0..6).all(|i| has_members(net, i, 3)));
    net.restore_links();
    net.until(secs(60.0), "all are back", |net| (0..6).all(|i| has_members(net, i, 6)));
}

fn cut_in_halves(net: &mut Net) {
    for (a, b) in (0..3).flat_map(|a| (3..6).map(move |b| (a, b))) {
        net.cut(a, b);
    }
}

/// After a long partition each half has dropped the other one from its member list, and remembers its members
/// as dead.
#[test]
fn one_join_heals_long_partition() {
    let mut net = Net::joined(6);
    cut_in_halves(&mut net);
    net.pass(secs(300.0));
    assert!((0..6).all(|at| net.node(at).members().known() == 3));
    net.restore_links();
    assert_eq!(net.join(0, 3), Ok(1));
    net.until(secs(10.0), "both halves are one cluster", |net| (0..6).all(|i| has_members(net, i, 6)));
}

/// A machine that was suspended resumes with a list of members, some of which have died since.
#[test]
fn dead_member_is_not_revived_by_a_suspended_node() {
    let mut net = Net::joined(6);
    net.suspend(0);
    net.suspend(1);
    net.pass(secs(300.0));
    assert!((2..6).all(|at| net.node(at).members().known() == 4));
    net.resume(0);
    net.until(secs(120.0), "the suspended node is back", |net| {
        (2..6).all(|at| net.state(at, 0) == Some(State::Alive))
    });
    net.pass(secs(120.0));
    assert!((2..6).all(|at| net.joined_events(at, 1) == 1));
}

/// The new process starts at incarnation 1.
#[test]
fn restarted_member_rejoins_at_once_after_long_absence() {
    let mut net = Net::joined(6);
    net.suspend(5);
    net.pass(secs(300.0));
    assert!((0..5).all(|at| net.state(at, 5).is_none()));
    net.restart(5, config(5));
    assert_eq!(net.join(5, 0), Ok(1));
    net.until(secs(2.0), "it is back", |net| (0..6).all(|i| has_members(net, i, 6)));
}

#[test]
fn cluster_of_64_nodes_converges_and_detects_failures() {
    const N: usize = 64;
    let mut net = Net::of(N);
    let joins: Vec<_> = (1..N).map(|i| (i, net.start_join(i, 0))).collect();
    net.until(secs(15.0), "all know all", |net| (0..N).all(|i| has_members(net, i, N)));
    for (i, id) in joins {
        assert!(matches!(net.outcome(i, id), Outcome::Joined { contacted, .. } if contacted.len() == 1));
    }
    assert!((0..N).all(|i| !net.events(i).iter().any(|e| matches!(e, Event::Left(_)))));
    let dead = [1, 17, 32, 50, 63];
    dead.iter().for_each(|i| net.suspend(*i));
    let living: Vec<usize> = (0..N).filter(|i| !dead.contains(i)).collect();
    net.until(secs(60.0), "the dead are missed", |net| {
        living.iter().all(|i| has_members(net, *i, N - dead.len()))
    });
    for i in living {
        assert!(dead.iter().all(|d| net.state(i, *d) == Some(State::Dead)));
    }
}

/// Lifeguard keeps a lossy network from causing false positives.
#[test]
fn packet_loss_of_10_percent_causes_no_false_positives() {
    let mut net = Net::joined(16);
    net.set_loss(0.1);
    net.pass(secs(300.0));
    assert!(net.testbed.traffic().lost > 500);
    for i in 0..16 {
        assert!(!net.events(i).iter().any(|e| matches!(e, Event::Left(_))));
    }
}

#[test]
fn same_seed_gives_same_run() {
    let story = |seed| {
        let mut net = Net::seeded(12, seed);
        net.set_loss(0.05);
        (1..12).for_each(|i| {
            net.start_join(i, 0);
        });
        net.pass(secs(20.0));
        net.suspend(5);
        net.pass(secs(40.0));
        (net.testbed.digest(), net.testbed.traffic().datagrams)
    };
    assert_eq!(story(0), story(0));
    assert_ne!(story(0), story(1));
}
