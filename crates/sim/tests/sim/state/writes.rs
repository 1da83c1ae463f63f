//! Writes, and the ways by which they spread.

use std::time::Duration;

use serfdom_proto::serf::state::{StateError, VALUE_MAX, Write};
use serfdom_proto::serf::{Command, Event, Status};
use serfdom_proto::wire::serf::{self, Join, Leave, MessageKind};
use serfdom_proto::wire::swim::{self, Accusation, Alive, Kind};
use serfdom_sim::{Link, RawMessage, Sim, Stall};

use crate::state::{
    MS, SECOND, YEAR, await_agreement, begin_write, cluster, forged, formed, heal, node, own_key, put,
    register, registered, repairs, restart, value, write,
};

#[test]
fn small_write_reaches_all_nodes_by_gossip_with_one_event_each() {
    let sim = &mut cluster(50);
    begin_write(sim, 0, Write::put("k", "v").with_flags(7));

    let until = sim.now() + 20 * MS;
    let mut events = 0;
    while let Some((_, event)) = sim.advance(until) {
        events += usize::from(matches!(event, Event::ValueChanged(_)));
    }
    assert_eq!((events, repairs(sim)), (50, 0));
    assert_eq!(node(sim, 49).value("k").unwrap().unwrap().flags, 7);
}

#[test]
fn repeated_write_reports_no_change() {
    let sim = &mut cluster(2);
    put(sim, 0, "k", "v");
    register(sim, 0, "k", "v");
    let [_, member_states] = node(sim, 0).state_digests();
    sim.run(SECOND);

    begin_write(sim, 1, Write::put("k", "v"));
    begin_write(sim, 0, own_key("k", "v"));

    let until = sim.now() + SECOND;
    while let Some((_, event)) = sim.advance(until) {
        assert!(!matches!(event, Event::ValueChanged(_) | Event::MemberStateChanged(_)), "{event:?}");
    }
    assert!(sim.nodes().all(|node| node.state_digests()[1] == member_states));
    assert_eq!(node(sim, 0).value("k").unwrap().unwrap().writer, sim.name(1));
}

#[test]
fn prefix_selects_the_listed_and_the_deleted_keys() {
    let sim = &mut cluster(3);
    for key in ["b/2", "a", "b/1", "c"] {
        put(sim, 0, key, "v");
    }
    await_agreement(sim, SECOND);
    let keys = |sim: &Sim, prefix| -> Vec<_> {
        node(sim, 2).values(prefix).unwrap().map(|entry| entry.key.to_string()).collect()
    };
    assert_eq!(keys(sim, "b/"), ["b/1", "b/2"]);

    write(sim, 1, Write::delete_prefix("b/")).unwrap();
    await_agreement(sim, SECOND);
    assert_eq!(keys(sim, ""), ["a", "c"]);
}

#[test]
fn large_values_and_states_are_fetched_without_a_repair() {
    let sim = &mut cluster(20);
    // The first value of a cluster also settles its ID, with digests.
    put(sim, 0, "first", "v");
    sim.run(SECOND);
    let large = "v".repeat(VALUE_MAX);
    for key in ["a", "b", "c", "d", "e", "f"] {
        put(sim, 0, key, &large);
    }
    register(sim, 1, "k", &large[1..]);

    await_agreement(sim, 200 * MS);
    assert_eq!((value(sim, 19, "f"), repairs(sim)), (Some(&*large), 0));
    assert_eq!(registered(sim, 19, 1, "k").as_deref(), Some(&large[1..]));
}

#[test]
fn small_changes_of_a_large_state_do_not_transfer_all_of_it() {
    let mut config = Sim::lan(0);
    config.gossip.push_pull_interval = Duration::ZERO;
    let sim = &mut formed(20, &config);
    register(sim, 0, "large", &"v".repeat(4000));
    sim.run(4 * SECOND);

    let before = sim.traffic.stream_bytes;
    for text in ["1", "2", "3"] {
        register(sim, 0, "load", text);
        await_agreement(sim, 100 * MS);
        assert_eq!(registered(sim, 19, 0, "load").as_deref(), Some(text));
    }
    write(sim, 0, Write::member_state([("load".to_owned(), None)])).unwrap();
    await_agreement(sim, 100 * MS);
    assert_eq!(registered(sim, 19, 0, "load"), None);
    assert!(sim.traffic.stream_bytes - before < 4000, "a node has fetched the whole state");
}

#[test]
fn burst_of_writes_on_a_lossy_network_arrives() {
    let sim = &mut cluster(10);
    sim.network.link = Link { reordering: 0.2, duplication: 0.1, ..Link::lossy(0.05) };
    register(sim, 0, "large", &"v".repeat(4000));
    for n in 0..1500 {
        put(sim, n % 2, &format!("k{n}"), "v");
        register(sim, 0, "n", &(n / 10).to_string());
    }

    await_agreement(sim, 15 * SECOND);
    assert_eq!(node(sim, 9).values("").unwrap().count(), 1500);
}

#[test]
fn lost_gossip_is_repaired_within_three_seconds() {
    let sim = &mut cluster(10);
    sim.network.partitions.insert(9, 1);
    put(sim, 0, "k", "v");
    register(sim, 9, "k", "v");
    sim.run(400 * MS);

    sim.network.heal();
    await_agreement(sim, 3 * SECOND);
}

#[test]
fn healed_partition_agrees_on_the_last_writes() {
    let sim = &mut cluster(20);
    put(sim, 0, "deleted", "v");
    sim.run(SECOND);
    sim.network.partitions = (0..10).map(|at| (at, 1)).collect();
    put(sim, 0, "k", "first");
    register(sim, 0, "k", "v");
    sim.run(60 * SECOND);
    put(sim, 19, "k", "second");
    write(sim, 19, Write::delete("deleted")).unwrap();

    heal(sim);
    assert_eq!((value(sim, 0, "k"), value(sim, 0, "deleted")), (Some("second"), None));
    assert_eq!(registered(sim, 19, 0, "k").as_deref(), Some("v"));
}

#[test]
fn later_write_wins_against_a_clock_that_is_a_year_ahead() {
    let sim = &mut cluster(3);
    sim.set_clock(0, sim.now() + YEAR);
    restart(sim, 0, 1);
    put(sim, 0, "k", "ahead");
    await_agreement(sim, 3 * SECOND);
    assert_eq!(value(sim, 1, "k"), Some("ahead"));

    put(sim, 1, "k", "correct");
    put(sim, 1, "other", "correct");
    await_agreement(sim, SECOND);
    assert_eq!(value(sim, 0, "k"), Some("correct"));
    assert!(node(sim, 0).value("other").unwrap().unwrap().stamp <= sim.now().as_nanos());
}

#[test]
fn state_of_a_member_restarted_with_its_clock_set_back_wins() {
    for new in [Some("new"), None] {
        let sim = &mut cluster(4);
        sim.set_clock(0, sim.now() + YEAR);
        restart(sim, 0, 1);
        register(sim, 0, "k", "old");
        await_agreement(sim, 3 * SECOND);

        sim.set_clock(0, sim.now());
        restart(sim, 0, 1);
        if let Some(new) = new {
            register(sim, 0, "k", new);
        }
        await_agreement(sim, 3 * SECOND);
        assert_eq!(registered(sim, 3, 0, "k").as_deref(), new);
    }
}

#[test]
fn leave_rejoin_and_new_state_may_arrive_in_any_order() {
    for order in 0..120 {
        let sim = &mut cluster(2);
        register(sim, 1, "k", "old");
        sim.run(10 * MS);

        let mut messages = leave_and_rejoin(sim);
        let mut rest = order;
        while !messages.is_empty() {
            let count = messages.len();
            let bytes = messages.remove(rest % count);
            rest /= count;
            sim.inject(0, RawMessage { from: sim.addr(1), bytes, stream: false });
        }
        assert_eq!(registered(sim, 0, 1, "k").as_deref(), Some("new"), "order {order}");
    }
}

/// The five messages with which the second node leaves, joins again, and sets its state.
fn leave_and_rejoin(sim: &Sim) -> Vec<Vec<u8>> {
    let member = node(sim, 1).gossip().local();
    let node = member.name.as_bytes();
    let left = Accusation { incarnation: member.incarnation, node, from: node };
    let alive = Alive {
        incarnation: member.incarnation + 1,
        node,
        addr: member.addr.host.as_bytes().into(),
        port: member.addr.port,
        meta: Some(member.meta[..].into()),
        vsn: Some(member.versions[..].into()),
    };
    let state = forged::member_state("k", "new");

    let mut messages = vec![Vec::new(), Vec::new(), vec![Kind::User as u8], vec![Kind::User as u8]];
    swim::put(&mut messages[0], Kind::Dead, |writer| left.write(writer));
    swim::put(&mut messages[1], Kind::Alive, |writer| alive.write(writer));
    serf::put(&mut messages[2], MessageKind::Leave, |writer| {
        Leave { ltime: 10, node, prune: false }.write(writer)
    });
    serf::put(&mut messages[3], MessageKind::Join, |writer| Join { ltime: 11, node }.write(writer));
    messages.push(forged::datagram(&forged::entry(
        forged::MEMBER_STATES,
        node,
        sim.now().as_nanos(),
        Some(&state),
    )));
    messages
}

#[test]
fn state_goes_with_a_member_that_leaves() {
    let sim = &mut cluster(3);
    register(sim, 0, "k", "v");
    sim.command(0, |id| Command::Leave { id });
    sim.run(10 * SECOND);

    assert_eq!(node(sim, 1).member_state(sim.name(0).as_bytes()), Ok(None));
    assert_eq!((node(sim, 1).member_states().unwrap().len(), node(sim, 1).state_digests()), (2, [0, 0]));

    let before = repairs(sim);
    sim.run(30 * SECOND);
    assert_eq!(repairs(sim), before);
}

#[test]
fn state_of_a_member_that_has_failed_by_mistake_returns_without_a_transfer() {
    let sim = &mut cluster(4);
    register(sim, 3, "k", "v");
    sim.run(SECOND);
    sim.stall(3, Stall::Frozen);
    assert!(sim.until(60 * SECOND, SECOND, |sim| sim.status(0, 3) == Status::Failed));
    assert_eq!(registered(sim, 0, 3, "k"), None);

    sim.resume(3);
    let until = sim.now() + 60 * SECOND;
    while sim.status(0, 3) != Status::Alive {
        assert!(sim.step(until));
    }
    assert_eq!(registered(sim, 0, 3, "k").as_deref(), Some("v"));
}

#[test]
fn write_waits_for_its_copies() {
    for text in ["v".to_owned(), "v".repeat(VALUE_MAX)] {
        let sim = &mut cluster(10);
        write(sim, 0, Write::put("k", text).with_copies(10)).unwrap();
        assert!((0..10).all(|at| value(sim, at, "k").is_some()));
    }
}

#[test]
fn write_with_too_few_copies_fails() {
    let sim = &mut cluster(3);
    let too_many = write(sim, 0, Write::put("k", "v").with_copies(4));
    assert_eq!(
        (too_many, value(sim, 0, "k")),
        (Err(StateError::TooFewMembers { wanted: 4, members: 3 }), None)
    );

    sim.power_off(2);
    let began = sim.now();
    let late = write(sim, 0, Write::put("k", "v").with_copies(3).with_timeout(2 * SECOND));
    assert_eq!(late, Err(StateError::TooFewCopies { wanted: 3, confirmed: 2 }));
    assert_eq!((sim.now().since(began), value(sim, 1, "k")), (2 * SECOND, Some("v")));
}
