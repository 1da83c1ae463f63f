//! The further parts of member states.

use serfdom_proto::serf::state::{MEMBER_STATE_BYTES_MAX, MemberState, StateError, Write};
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{
    MS, SECOND, await_agreement, cluster, cluster_with_disks, heal, newcomer, node, repairs, restart, write,
};

/// Sets keys of 700 bytes, as services with the tags of a proxy have. Their numbers select their parts.
fn set(sim: &mut Sim, at: NodeIndex, numbers: impl IntoIterator<Item = usize>) {
    let change = |number: usize| {
        let value = (0..700).map(|index| (number * 31 + index * index) as u8).collect();
        (1 + (number % 255) as u8, format!("k{number}"), Some(value))
    };
    write(sim, at, Write::member_state_parts(numbers.into_iter().map(change))).unwrap();
}

fn keys(state: &MemberState) -> usize {
    state.further_parts().map(|(_, part)| part.iter().count()).sum()
}

/// The number of keys in the parts of the node `of`, as the node `at` shows them.
fn shown(sim: &Sim, at: NodeIndex, of: NodeIndex) -> Option<usize> {
    node(sim, at).member_state(sim.name(of).as_bytes()).unwrap().as_ref().map(keys)
}

#[test]
fn change_beside_2000_keys_needs_no_stream() {
    let sim = &mut cluster(5);
    set(sim, 0, 0..2000);
    await_agreement(sim, 3 * SECOND);
    sim.run(10 * SECOND);
    let before = (repairs(sim), sim.traffic.stream_bytes);

    set(sim, 0, [2000]);
    await_agreement(sim, 100 * MS);

    assert_eq!(shown(sim, 4, 0), Some(2001));
    assert_eq!((repairs(sim), sim.traffic.stream_bytes), before);
}

#[test]
fn new_node_shows_no_member_state_until_it_has_all_parts() {
    let sim = &mut cluster(3);
    set(sim, 0, 0..2000);
    await_agreement(sim, 3 * SECOND);
    sim.run(10 * SECOND);

    let new = sim.add(newcomer(3)).unwrap();
    sim.join(new, 1);
    assert!(sim.until(2 * SECOND, MS / 10, |sim| node(sim, new).member_state(b"").is_ok()));

    assert_eq!(shown(sim, new, 0), Some(2000));
}

#[test]
fn parts_are_hidden_with_their_member_and_return_with_it() {
    let sim = &mut cluster(4);
    set(sim, 3, 0..300);
    await_agreement(sim, 3 * SECOND);

    sim.network.cuts.extend((0..3).flat_map(|at| [(at, 3), (3, at)]));
    assert!(sim.until(60 * SECOND, SECOND, |sim| shown(sim, 0, 3).is_none()));
    assert_eq!(node(sim, 0).state_digests()[1], 0);
    set(sim, 3, 300..310);

    heal(sim);
    assert_eq!(shown(sim, 0, 3), Some(310));
}

#[test]
fn restarted_member_withdraws_its_former_parts() {
    let sim = &mut cluster_with_disks(3);
    set(sim, 2, 0..300);
    await_agreement(sim, 3 * SECOND);

    sim.kill(2);
    restart(sim, 2, 0);
    set(sim, 2, [7]);

    assert!(sim.until(3 * SECOND, 10 * MS, |sim| (0..2).all(|at| shown(sim, at, 2) == Some(1))));
}

#[test]
fn write_that_overfills_one_part_changes_none() {
    let sim = &mut cluster(1);
    let change = |part, size| (part, "k".to_owned(), Some(vec![0; size]));

    let result = write(
        sim,
        0,
        Write::member_state_parts([change(0, 1), change(1, 1), change(2, MEMBER_STATE_BYTES_MAX)]),
    );

    assert!(matches!(result, Err(StateError::MemberStateTooLarge { .. })));
    assert!(node(sim, 0).local_state().is_empty());
}

#[test]
fn changes_in_flight_rarely_begin_a_repair() {
    let sim = &mut cluster(3);
    set(sim, 0, 0..100);
    await_agreement(sim, 3 * SECOND);
    sim.run(10 * SECOND);
    let before = repairs(sim);

    // About every fifth digest crosses a change.
    for number in 100..10_000 {
        write(sim, 0, Write::member_state_parts([(1, "k".into(), Some(format!("{number}").into()))]))
            .unwrap();
        sim.run(4 * MS);
    }

    assert!(repairs(sim) - before <= 20, "{} repairs for 120 probes", repairs(sim) - before);
    await_agreement(sim, 100 * MS);
}
