//! Tests of the state file: its bytes, a simulated file system with faults, and the real one.

mod bytes;
mod directory;
mod faults;
mod real;

use std::path::Path;

use serfdom_proto::serf::state::{Entry, History, Lineage, MemberState, Stored};
use serfdom_proto::serf::trust::Proof;

use crate::store::state::file::{OnDamage, StateFile};
use crate::store::testing::World;

/// Path of the state file in the simulated file system.
const PATH: &str = "/state.log";

fn open(world: &World) -> StateFile<World> {
    StateFile::open(world.clone(), Path::new(PATH), OnDamage::Fail).expect("it opens")
}

fn value(key: &str, stamp: u64, value: &[u8]) -> Entry {
    Entry::new(key.into(), stamp, 0, Some(value.into()))
}

fn deletion(key: &str, stamp: u64) -> Entry {
    Entry::new(key.into(), stamp, 0, None)
}

fn values(values: impl IntoIterator<Item = Entry>) -> Stored {
    let mut stored = Stored::default();
    stored.values.extend(values);
    stored
}

fn member_state(encoded: &[u8]) -> Stored {
    let mut stored = Stored::default();
    stored.member_state = Some(MemberState::from_bytes(encoded).expect("it is valid"));
    stored
}

fn complete() -> Stored {
    let mut stored = Stored::default();
    stored.is_complete = true;
    stored
}

/// A settled cluster ID, a floor, and a size of 3.
fn lineage() -> Stored {
    let numbers = [0x18fa_e277_0a77_6276_u64, 2, 0, u64::MAX].map(u64::to_le_bytes);
    let mut stored = Stored::default();
    stored.lineage =
        Some(Lineage::from_bytes(&[numbers.as_flattened(), &[3, 0, 0, 0, 3]].concat()).expect("valid"));
    stored
}

fn former(entry: Entry) -> Stored {
    let mut stored = Stored::default();
    stored.history.push(entry);
    stored
}

fn signed(mut entry: Entry) -> Entry {
    entry.proof = Proof::from_bytes(&Vec::from_iter(1..=Proof::LEN as u8));
    entry
}

fn record(entry: Entry) -> Stored {
    let mut stored = Stored::default();
    stored.records = vec![signed(entry)];
    stored
}

/// The additions of `compatibility/formats/state-3.bin`. Each is one record.
fn additions() -> Vec<Stored> {
    let mut additions = additions_of_format_2();
    additions.extend([
        record(value("invitation/1", 1, b"key")),
        values([signed(value("signed", 10, b"yes").with_origin("web-1 token=ci".into(), 10))]),
        values([signed(deletion("empty", 11))]),
        record(deletion("invitation/1", 12)),
    ]);
    additions
}

/// The additions of `compatibility/formats/state-2.bin`. Each is one record.
fn additions_of_format_2() -> Vec<Stored> {
    let mut additions = additions_of_format_1();
    additions.extend([
        values([value("color", 7, b"green").with_origin("web-1".into(), 6)]),
        former(value("forgotten", 8, b"once").with_origin("db".into(), 8)),
        former(deletion("forgotten", 9).with_origin("db".into(), 9)),
        lineage(),
    ]);
    additions
}

/// The additions of `compatibility/formats/state-1.bin`. Each is one record.
fn additions_of_format_1() -> Vec<Stored> {
    vec![
        values([value("color", 1, b"red")]),
        member_state(b"\xa4role\xa3web"),
        values([value("gone", 2, b"soon")]),
        complete(),
        values([value("empty", 3, b"")]),
        values([deletion("gone", 4)]),
        values([value("color", 5, b"blue")]),
        member_state(b"\xa4role\xa2db\xa4zone\xa1b"),
        values([Entry::new("größe".into(), 1 << 62, u64::MAX, Some(b"\xff\r\n\0\0\0"[..].into()))]),
    ]
}

/// The content of a file after some additions.
fn sum(additions: &[Stored]) -> Stored {
    let mut sum = Stored::default();
    let mut history = History::default();

    for addition in additions {
        for record in &addition.records {
            sum.records.retain(|old| old.key != record.key);
            sum.records.push(record.clone());
        }
        for entry in &addition.history {
            history.add(entry.clone());
        }
        for entry in &addition.values {
            if let Some(at) = sum.values.iter().position(|old| old.key == entry.key) {
                let former = sum.values.remove(at);
                if (&former.value, former.flags) != (&entry.value, entry.flags) {
                    history.add(former);
                }
            }
            sum.values.push(entry.clone());
        }
        sum.lineage = addition.lineage.or(sum.lineage);
        sum.member_state = addition.member_state.clone().or(sum.member_state);
        sum.is_complete |= addition.is_complete;
    }

    sum.values.sort_by(|a, b| a.key.cmp(&b.key));
    sum.history = history.iter().cloned().collect();
    sum
}

/// An addition that replaces all values.
fn whole(entries: impl IntoIterator<Item = Entry>) -> Stored {
    let mut stored = values(entries);
    stored.is_whole = true;
    stored
}

fn incomplete(mut stored: Stored) -> Stored {
    stored.is_complete = false;
    stored
}
