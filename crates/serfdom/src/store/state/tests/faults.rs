//! Crashes, power failures and failing steps on a simulated file system.

use std::io::ErrorKind;

use serfdom_proto::serf::state::Stored;
use serfdom_proto::swim::Rng;

use super::{PATH, history, open, sum, value, values};
use crate::store::state::file::REWRITE_MIN;
use crate::store::testing::{Fault, Step, World};

const REWRITTEN: &str = "/state.log.compact";

fn full(after: usize) -> Fault {
    Fault { kind: ErrorKind::StorageFull, after }
}

/// Writes [`history`] with a rewrite in between, until a step fails. Returns the number of confirmed additions.
fn write_history(world: &World) -> usize {
    let mut file = open(world);
    for (confirmed, addition) in history().into_iter().enumerate() {
        if confirmed == 7 {
            let _ = file.rewrite();
        }
        if file.add(addition).is_err() {
            return confirmed;
        }
    }
    history().len()
}

#[test]
fn confirmed_additions_survive_a_kill_or_a_power_failure_at_any_byte() {
    let history = history();
    let (opened, finished) = (World::default(), World::default());
    open(&opened);
    write_history(&finished);

    for fuel in opened.spent()..=finished.spent() {
        let world = World::default();
        world.stop_after(fuel);
        let confirmed = write_history(&world);

        let allowed = [sum(&history[..confirmed]), sum(&history[..history.len().min(confirmed + 1)])];
        for left in world.after_power_loss().into_iter().chain([world.after_kill()]) {
            assert!(allowed.contains(&open(&left).to_stored()), "stopped after {fuel}");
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
        assert_eq!(open(&world.after_kill()).to_stored(), second);
    }
}

#[test]
fn file_opens_on_a_full_disk() {
    let world = World::default();
    world.fail(|step, _| matches!(step, Step::Append | Step::Sync).then(|| full(0)));

    let mut file = open(&world);
    assert!(file.add(history().remove(0)).is_err());

    world.heal();
    file.add(history().remove(0)).unwrap();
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
    write_history(&world);
    let mut file = open(&world);
    let spent = world.spent();

    file.add(sum(&history())).unwrap();
    file.add(Stored::default()).unwrap();

    assert_eq!(world.spent(), spent);
}

/// Twenty of these exceed [`REWRITE_MIN`].
fn large(key: u64, stamp: u64) -> Stored {
    values([value(&format!("k{key:02}"), stamp, &[7; REWRITE_MIN as usize / 20])])
}

#[test]
fn rewrite_is_due_when_more_than_half_is_obsolete() {
    let world = World::default();
    let mut file = open(&world);
    for stamp in 0..60 {
        file.add(large(stamp % 30, stamp)).unwrap();
        assert!(!file.is_rewrite_due());
    }

    file.add(large(0, 60)).unwrap();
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

    assert_eq!((attempts, world.file(REWRITTEN)), (vec![20, 40], None));
    assert_eq!(open(&world.after_kill()).to_stored(), large(0, 45));
}
