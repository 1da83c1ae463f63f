//! Tests of the state file: its bytes, a simulated file system with faults, and the real one.

mod bytes;
mod faults;
mod real;

use std::path::Path;

use serfdom_proto::serf::state::{Entry, MemberState, Stored};

use crate::store::state::file::StateFile;
use crate::store::testing::World;

/// Path of the state file in the simulated file system.
const PATH: &str = "/state.log";

fn open(world: &World) -> StateFile<World> {
    StateFile::open(world.clone(), Path::new(PATH)).expect("it opens")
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

/// The additions of `compatibility/formats/state-1.bin`. Each is one record.
fn history() -> Vec<Stored> {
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
    for addition in additions {
        for entry in &addition.values {
            sum.values.retain(|old| old.key != entry.key);
            sum.values.push(entry.clone());
        }
        sum.member_state = addition.member_state.clone().or(sum.member_state);
        sum.is_complete |= addition.is_complete;
    }
    sum.values.sort_by(|a, b| a.key.cmp(&b.key));
    sum
}
