//! Who has written a value, and what it was before.

use serfdom_proto::serf::state::Write;
use serfdom_sim::{NodeIndex, Sim};

use crate::state::{MS, SECOND, await_agreement, cluster_with_disks, node, put, write};

fn versions(sim: &Sim, at: NodeIndex) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (node(sim, at).value_versions("k"))
        .map(|entry| {
            format!("{} by {}", entry.value.as_deref().map_or_else(|| "deleted".into(), text), entry.writer)
        })
        .collect()
}

#[test]
fn quick_changes_are_in_the_history_of_a_peer_after_its_restart() {
    let sim = &mut cluster_with_disks(3);
    for (at, value) in [(0, "a"), (1, "b"), (1, "b")] {
        put(sim, at, "k", value);
        sim.run(10 * MS);
    }
    write(sim, 0, Write::delete("k")).unwrap();
    sim.run(SECOND);

    let expected = ["deleted by n0000", "b by n0001", "a by n0000"];
    assert_eq!(versions(sim, 2), expected);
    sim.start(2).unwrap();
    assert_eq!(versions(sim, 2), expected);
}

#[test]
fn keys_of_a_deleted_prefix_have_one_time_and_their_last_values() {
    let sim = &mut cluster_with_disks(2);
    for key in ["a/1", "a/2", "a/3", "b"] {
        put(sim, 0, key, key);
    }
    write(sim, 0, Write::delete("a/1")).unwrap();
    write(sim, 0, Write::delete_prefix("a/")).unwrap();
    write(sim, 0, Write::delete("a/1")).unwrap();
    await_agreement(sim, SECOND);

    let deleted: Vec<_> = node(sim, 0).deleted_values("").unwrap().collect();
    let [first, second, third] = deleted[..] else { panic!("{deleted:?}") };
    assert!(first.0.time < second.0.time && second.0.time == third.0.time);
    assert_eq!(third.1.value.as_deref(), Some(&b"a/3"[..]));
}
