//! A running node gets a new address, and a second node starts under the name of a member.

use serfdom_proto::serf::{Command, Status as MemberStatus};
use serfdom_proto::swim::Address;
use serfdom_sim::{Link, NodeIndex, Sim};

use super::{MS, SECOND, await_agreement, cluster, node, register, registered};

fn address(number: u8) -> Address {
    Address::new(&[10, 9, 9, number], 7946)
}

/// Whether each node lists `of` as alive at its address, and has its state.
fn is_followed(sim: &Sim, of: NodeIndex) -> bool {
    (0..sim.node_count()).all(|at| {
        let member = node(sim, at).member(sim.name(of).as_bytes());
        member.is_some_and(|it| it.status == MemberStatus::Alive && it.addr == sim.addr(of))
            && registered(sim, at, of, "db").is_some()
    })
}

fn cluster_with_database(seed: u64, nodes: usize, link: Link) -> Sim {
    let mut sim = Sim::converged(seed, nodes, &Sim::lan(0), Link::lan()).unwrap();
    sim.run(1500 * MS);
    register(&mut sim, 1, "db", "5432");
    await_agreement(&mut sim, 5 * SECOND);
    sim.network.link = link;
    sim
}

#[test]
fn all_members_follow_a_move_at_once_and_never_go_back() {
    for seed in 0..10 {
        let sim = &mut cluster_with_database(seed, 12, Link::lan());
        sim.move_to(1, address(1));
        assert!(sim.until(SECOND, 10 * MS, |sim| is_followed(sim, 1)), "seed {seed}");
        assert!(!sim.until(70 * SECOND, 100 * MS, |sim| !is_followed(sim, 1)), "seed {seed}");
    }
}

#[test]
fn moves_are_followed_under_loss_also_if_they_overlap_or_return() {
    for seed in 0..20 {
        let sim = &mut cluster_with_database(seed, 8, Link::lossy(0.1));
        let first = sim.addr(1);
        sim.move_to(1, address(1));
        sim.move_to(2, address(2));
        sim.run(seed as u32 * 300 * MS);
        sim.move_to(1, first);

        let has_settled = |sim: &Sim| {
            is_followed(sim, 1) && sim.nodes().all(|node| node.members_at(&[address(2)]).len() == 1)
        };
        assert!(sim.until(45 * SECOND, 100 * MS, has_settled), "seed {seed}");
    }
}

#[test]
fn duplicate_neither_replaces_the_state_of_a_member_nor_leaves_for_it() {
    let sim = &mut cluster(4);
    register(sim, 1, "db", "5432");
    await_agreement(sim, 5 * SECOND);

    let mut config = Sim::lan(4);
    config.gossip.name = sim.name(1);
    config.enable_name_conflict_resolution = false;
    let twin = sim.add(config).unwrap();
    register(sim, twin, "db", "wrong");
    sim.join(twin, 0);

    let is_harmed = |sim: &Sim| {
        let has_original = |at| registered(sim, at, 1, "db").as_deref() == Some("5432");
        !(0..4).all(|at| sim.status(at, 1) == MemberStatus::Alive && has_original(at))
    };
    assert!(!sim.until(40 * SECOND, MS, is_harmed));
    sim.command(twin, |id| Command::Leave { id });
    assert!(!sim.until(40 * SECOND, MS, is_harmed));
}

#[test]
fn original_still_announces_its_leave_beside_a_duplicate() {
    let sim = &mut cluster(3);
    let mut config = Sim::lan(3);
    config.gossip.name = sim.name(1);
    config.enable_name_conflict_resolution = false;
    let twin = sim.add(config).unwrap();
    sim.join(twin, 1);
    sim.run(SECOND);
    sim.kill(twin);

    sim.command(1, |id| Command::Leave { id });
    assert!(sim.until(5 * SECOND, 10 * MS, |sim| sim.status(0, 1) == MemberStatus::Left));
}
