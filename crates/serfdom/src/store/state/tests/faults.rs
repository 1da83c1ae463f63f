//! Crashes, power failures and failing steps on a simulated file system.

use std::io::ErrorKind;

use serfdom_proto::serf::state::Stored;
use serfdom_proto::swim::Rng;

use super::{PATH, additions, incomplete, open, sum, value, values, whole};
use crate::store::state::file::REWRITE_MIN;
use crate::store::testing::{Fault, Step, World};

const REWRITTEN: &str = "/state.log.compact";

fn full(after: usize) -> Fault {
    Fault { kind: ErrorKind::StorageFull, after }
}

/// Writes [`additions`] with a rewrite in between, until a step fails. Returns the number of confirmed additions.
fn write_additions(world: &World) -> usize {
    let mut file = open(world);
    for (confirmed, addition) in additions().into_iter().enumerate() {
        if confirmed == 7 {
            let _ = file.rewrite();
        }
        if file.add(addition).is_err() {
            return confirmed;
        }
    }
    additions().len()
}

#[test]
fn confirmed_additions_survive_a_kill_or_a_power_failure_at_any_byte() {
    let additions = additions();
    let (opened, finished) = (World::default(), World::default());
    open(&opened);
    write_additions(&finished);

    for fuel in opened.spent()..=finished.spent() {
        let world = World::default();
        world.stop_after(fuel);
        let confirmed = write_additions(&world);

        let allowed = [sum(&additions[..confirmed]), sum(&additions[..additions.len().min(confirmed + 1)])];
        assert!(allowed.contains(&open(&world.after_kill()).to_stored()), "stopped after {fuel}");

        // Zeros end the claim of completeness.
        let allowed = allowed.map(incomplete);
        for left in world.after_power_loss() {
            assert!(allowed.contains(&incomplete(open(&left).to_stored())), "stopped after {fuel}");
            assert_eq!(left.file(REWRITTEN), None);
        }
    }
}

#[test]
fn full_disk_keeps_nothing_of_an_addition_and_accepts_it_later() {
    let first = values([value("a", 1, b"kept")]);
    let second = values([value("a", 2, b"new"), value("b", 2, b"new")]);

    for room in 0..70 {
        let world = World::default();
        let mut file = open(&world);
        file.add(first.clone()).unwrap();
        let before = world.file(PATH);

        world.fail(move |step, _| (step == Step::Append).then(|| full(room)));
        assert_eq!(file.add(second.clone()).unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!((world.file(PATH), file.to_stored()), (before, first.clone()));

        world.heal();
        file.add(second.clone()).unwrap();
        assert_eq!(open(&world.after_kill()).to_stored(), sum(&[first.clone(), second.clone()]));
    }
}

#[test]
fn file_opens_on_a_full_disk() {
    let world = World::default();
    world.fail(|step, _| matches!(step, Step::Append | Step::Sync).then(|| full(0)));

    let mut file = open(&world);
    assert!(file.add(additions().remove(0)).is_err());

    world.heal();
    file.add(additions().remove(0)).unwrap();
}

#[test]
fn addition_that_was_not_synced_is_removed_even_without_truncation() {
    let world = World::default();
    let mut file = open(&world);
    file.add(values([value("a", 1, b"kept")])).unwrap();

    let mut syncs = 0;
    world.fail(move |step, _| {
        syncs += usize::from(step == Step::Sync);
        (step == Step::Truncate || (step == Step::Sync && syncs == 1)).then(|| full(0))
    });
    assert!(file.add(values([value("a", 2, b"rejected")])).is_err());

    assert_eq!(open(&world.after_kill()).to_stored(), values([value("a", 1, b"kept")]));
}

#[test]
fn randomly_failing_disk_loses_no_confirmed_addition() {
    for seed in 0..20 {
        let world = World::default();
        let mut file = open(&world);
        let mut rng = Rng::from_seed([seed; 32]);
        world.fail(move |_, bytes| (rng.below(5) == 0).then(|| full(rng.below(bytes + 1))));

        let mut confirmed = Vec::new();
        for stamp in 1..60 {
            if stamp % 3 == 0 {
                let _ = file.rewrite();
            }
            let addition = values([value(&format!("k{}", stamp % 7), stamp, b"v")]);
            if file.add(addition.clone()).is_err() {
                continue;
            }

            confirmed.push(addition);
            for left in world.after_power_loss() {
                assert_eq!(open(&left).to_stored(), sum(&confirmed), "seed {seed}, stamp {stamp}");
            }
        }
        assert!(confirmed.len() > 10);
    }
}

#[test]
fn known_addition_writes_nothing() {
    let world = World::default();
    write_additions(&world);
    let mut file = open(&world);
    let spent = world.spent();

    let mut known = sum(&additions());
    known.history.clear();
    file.add(known).unwrap();
    file.add(Stored::default()).unwrap();

    assert_eq!(world.spent(), spent);
}

#[test]
fn whole_addition_replaces_all_values_or_none() {
    let mut expected = values([value("only", 20, b"new")]);
    expected.member_state = sum(&additions()).member_state;
    expected.lineage = sum(&additions()).lineage;

    for failing in [Step::Create, Step::Append, Step::Sync, Step::Rename, Step::SyncName] {
        let world = World::default();
        write_additions(&world);
        let mut file = open(&world);

        world.fail(move |step, _| (step == failing).then(|| full(3)));
        file.add(whole(expected.values.clone())).unwrap_err();
        assert_eq!(file.to_stored(), sum(&additions()), "{failing:?}");
        assert_eq!(open(&world.after_kill()).to_stored(), sum(&additions()), "{failing:?}");

        world.heal();
        file.add(whole(expected.values.clone())).unwrap();
        for left in world.after_power_loss() {
            assert_eq!(open(&left).to_stored(), expected, "{failing:?}");
        }
    }
}

/// Twenty of these exceed [`REWRITE_MIN`]. The values differ, because the history merges equal ones.
fn large(key: u64, stamp: u64) -> Stored {
    values([value(&format!("k{key:02}"), stamp, &[stamp as u8; REWRITE_MIN as usize / 20])])
}

#[test]
fn rewrite_is_due_when_more_than_half_is_obsolete() {
    let world = World::default();
    let mut file = open(&world);
    // The value and its ten former versions are not obsolete.
    for stamp in 1..=22 {
        file.add(large(0, stamp)).unwrap();
        assert!(!file.is_rewrite_due());
    }

    file.add(large(0, 23)).unwrap();
    assert!(file.is_rewrite_due());
    let before = world.file(PATH).unwrap().len();
    file.rewrite().unwrap();

    assert!(world.file(PATH).unwrap().len() < before / 2 && !file.is_rewrite_due());
    assert_eq!(open(&world.after_kill()).to_stored(), file.to_stored());
}

#[test]
fn failed_rewrite_loses_nothing_and_is_repeated_after_further_additions() {
    let world = World::default();
    let mut file = open(&world);
    world.fail(|step, _| (step == Step::Rename).then(|| full(0)));

    let mut attempts = Vec::new();
    for stamp in 1..=45 {
        file.add(large(0, stamp)).unwrap();
        if file.is_rewrite_due() {
            file.rewrite().unwrap_err();
            attempts.push(stamp);
        }
    }

    assert_eq!((attempts, world.file(REWRITTEN)), (vec![23, 43], None));
    assert_eq!(open(&world.after_kill()).to_stored().values, large(0, 45).values);
}
