//! Whole, torn and damaged files.

use std::path::Path;

use serfdom_proto::serf::state::{KEY_MAX, Lineage, MEMBER_STATE_KEYS_MAX, VALUE_MAX};

use super::{
    PATH, additions, additions_of_format_1, additions_of_format_2, complete, deletion, incomplete,
    member_state, open, sum, value, values,
};
use crate::store::state::file::{OnDamage, StateFile};
use crate::store::state::format::{HEADER_LEN, ReadError, Record, VERSION, frame, header};
use crate::store::testing::World;

const FORMAT_1: &[u8] = include_bytes!("../../../../../../compatibility/formats/state-1.bin");
const FORMAT_2: &[u8] = include_bytes!("../../../../../../compatibility/formats/state-2.bin");
const FORMAT_3: &[u8] = include_bytes!("../../../../../../compatibility/formats/state-3.bin");
const DAMAGED: &str = "/state.log.damaged-1";

/// The file of [`additions`], and the offsets at which its records end.
fn written() -> (Vec<u8>, Vec<usize>) {
    let world = World::default();
    let mut file = open(&world);

    let mut ends = Vec::new();
    for addition in additions() {
        file.add(addition).unwrap();
        ends.push(world.file(PATH).unwrap().len());
    }
    (world.file(PATH).unwrap(), ends)
}

/// Returns the error for a file, and checks that the file is unchanged.
fn rejection(bytes: &[u8]) -> ReadError {
    let world = World::with(PATH, bytes);
    let Err(error) = StateFile::open(world.clone(), Path::new(PATH), OnDamage::Fail) else {
        panic!("opened {bytes:02x?}")
    };
    assert_eq!(world.file(PATH).unwrap(), bytes);
    error
}

fn damaged_at(bytes: &[u8]) -> usize {
    match rejection(bytes) {
        ReadError::Damaged { offset, .. } => offset as usize,
        other => panic!("{other:?}"),
    }
}

#[test]
fn file_of_format_1_opens_whole_and_is_migrated_by_its_first_addition() {
    let world = World::with(PATH, FORMAT_1);
    let mut file = open(&world);
    file.add(complete()).unwrap();
    assert_eq!(file.to_stored(), sum(&additions_of_format_1()));
    assert_eq!((file.to_stored().history.len(), world.file(PATH).unwrap()), (2, FORMAT_1.to_vec()));

    for addition in additions().split_off(additions_of_format_1().len()) {
        file.add(addition).unwrap();
    }

    assert!(world.file(PATH).unwrap().starts_with(&header(VERSION)));
    assert_eq!(open(&world.after_kill()).to_stored(), sum(&additions()));
}

#[test]
fn interrupted_migration_of_format_1_loses_nothing() {
    let before = additions_of_format_1().len();
    let allowed = [sum(&additions()[..before]), sum(&additions()[..=before])];

    for fuel in 0.. {
        let world = World::with(PATH, FORMAT_1);
        let mut file = open(&world);
        world.stop_after(fuel);
        let result = file.add(additions().remove(before));

        for left in world.after_power_loss() {
            let found = incomplete(open(&left).to_stored());
            assert!(allowed.iter().any(|sum| incomplete(sum.clone()) == found), "stopped after {fuel}");
        }
        if result.is_ok() {
            break;
        }
    }
}

#[test]
fn file_of_format_2_opens_whole_and_is_migrated_by_its_first_addition() {
    let world = World::with(PATH, FORMAT_2);
    let mut file = open(&world);
    assert_eq!(file.to_stored(), sum(&additions_of_format_2()));

    for addition in additions().split_off(additions_of_format_2().len()) {
        file.add(addition).unwrap();
    }

    assert!(world.file(PATH).unwrap().starts_with(&header(VERSION)));
    assert_eq!(open(&world.after_kill()).to_stored(), sum(&additions()));
}

#[test]
fn file_of_format_3_opens_whole() {
    assert_eq!(open(&World::with(PATH, FORMAT_3)).to_stored(), sum(&additions()));
}

#[test]
fn written_file_has_format_3() {
    assert_eq!(written().0, FORMAT_3);
}

#[test]
fn rewrite_keeps_the_history_and_the_lineage() {
    let mut addition = values([value("a", 10, b"1"), deletion("a", 11), value("a", 12, b"2")]);
    addition.lineage = Some(Lineage::default());
    let expected = sum(&[additions(), vec![addition.clone()]].concat());
    let world = World::with(PATH, FORMAT_3);
    let mut file = open(&world);

    file.add(addition).unwrap();
    assert_eq!(open(&world.after_kill()).to_stored(), expected);

    file.rewrite().unwrap();
    assert_eq!(open(&world.after_kill()).to_stored(), expected);
}

#[test]
fn write_of_the_same_value_keeps_no_second_copy() {
    let mut file = open(&World::default());

    file.add(values([value("a", 10, b"1"), value("a", 11, b"2"), value("a", 12, b"2")])).unwrap();

    let stored = file.to_stored();
    assert_eq!((stored.history, stored.values), (vec![value("a", 10, b"1")], vec![value("a", 12, b"2")]));
}

#[test]
fn largest_records_are_read_again() {
    let mut state = Vec::new();
    for key in 0..MEMBER_STATE_KEYS_MAX {
        state.extend(b"\xa4".iter().chain(format!("{key:04}").as_bytes()).chain(b"\xactwelve bytes"));
    }
    let entry = value(&"k".repeat(KEY_MAX), u64::MAX, &[0; VALUE_MAX]).with_origin("w".repeat(255).into(), 1);
    let additions = [values([entry]), member_state(&state)];
    let world = World::default();

    let mut file = open(&world);
    for addition in additions.clone() {
        file.add(addition).unwrap();
    }

    assert_eq!(open(&world).to_stored(), sum(&additions));
}

#[test]
fn older_entry_does_not_revive_a_deleted_key() {
    let records = [deletion("k", 2), value("k", 1, b"old")].map(|entry| Record::Entry(entry).encode());
    let world = World::with(PATH, &[header(VERSION), records.concat()].concat());

    assert_eq!(open(&world).to_stored(), values([deletion("k", 2)]));
}

#[test]
fn file_that_is_cut_or_zeroed_from_any_byte_keeps_its_whole_records() {
    let (bytes, ends) = written();

    for cut in 0..=bytes.len() {
        let whole = ends.iter().filter(|end| **end <= cut).count();
        // The header is synced alone.
        let zeroed_lens = if cut < HEADER_LEN { [HEADER_LEN; 2] } else { [bytes.len(), bytes.len() + 100] };

        for len in [cut, zeroed_lens[0], zeroed_lens[1]] {
            let mut torn = bytes[..cut].to_vec();
            torn.resize(len, 0);
            let world = World::with(PATH, &torn);

            let mut file = open(&world);
            let is_zeroed = cut >= HEADER_LEN && len > cut;
            let kept = sum(&additions()[..whole]);
            let kept = if is_zeroed { incomplete(kept) } else { kept };
            assert_eq!(file.to_stored(), kept, "cut at {cut} of {len}");
            assert_eq!(open(&world.after_kill()).to_stored(), kept, "cut at {cut} of {len}");

            for addition in &additions()[whole..] {
                file.add(addition.clone()).unwrap();
            }
            file.add(complete()).unwrap();
            assert_eq!(open(&world.after_kill()).to_stored(), sum(&additions()), "cut at {cut} of {len}");
            assert!(is_zeroed || world.file(PATH).unwrap() == bytes, "cut at {cut} of {len}");
        }
    }
}

#[test]
fn every_flipped_bit_and_byte_is_reported_at_its_record() {
    let (bytes, ends) = written();

    for at in 0..bytes.len() {
        let start = ends.iter().copied().chain([0, HEADER_LEN]).filter(|start| *start <= at).max().unwrap();
        for mask in [1, 2, 4, 8, 16, 32, 64, 128, 255] {
            let mut flipped = bytes.clone();
            flipped[at] ^= mask;
            assert_eq!(damaged_at(&flipped), start, "byte {at}, mask {mask}");
        }
    }
}

#[test]
fn file_is_kept_aside_if_its_zeros_may_cover_several_writes() {
    let (bytes, ends) = written();

    for (from, is_kept) in [(ends[5], true), (ends[5] + 10, true), (bytes.len() - 3, false)] {
        let mut zeroed = bytes.clone();
        zeroed[from..].fill(0);
        let world = World::with(PATH, &zeroed);

        assert!(!open(&world).to_stored().is_complete);
        assert_eq!(world.file(DAMAGED), is_kept.then_some(zeroed));
    }
}

#[test]
fn damaged_file_is_kept_aside_and_its_earlier_records_stay() {
    let (mut bytes, ends) = written();
    bytes[ends[5] + 10] ^= 1;
    let world = World::with(PATH, &bytes);

    let file = StateFile::open(world.clone(), Path::new(PATH), OnDamage::KeepAside).unwrap();

    let kept = incomplete(sum(&additions()[..6]));
    assert_eq!((file.to_stored(), world.file(DAMAGED)), (kept.clone(), Some(bytes)));
    assert_eq!(open(&world.after_kill()).to_stored(), kept);
}

#[test]
fn zeros_before_a_record_are_damage() {
    let (mut bytes, ends) = written();
    bytes[ends[1]..ends[2]].fill(0);

    assert_eq!(damaged_at(&bytes), ends[1]);
}

#[test]
fn foreign_file_is_reported() {
    for bytes in [&b"x"[..], b"{}\n", b"alive: n1 10.0.0.1:7946\nclock: 7\n", &[0; 4096], &header(0)] {
        assert_eq!(damaged_at(bytes), 0);
    }
}

#[test]
fn newer_format_is_reported() {
    let bytes = [&header(4)[..], b"anything"].concat();

    assert!(matches!(rejection(&bytes), ReadError::NewerFormat(4)));
}

#[test]
fn record_beyond_the_limits_is_damage_despite_its_checksums() {
    let len = u32::MAX.to_le_bytes();
    let endless = [len, crc32fast::hash(&len).to_le_bytes()].concat();
    let entries =
        [value("", 1, b""), value(&"k".repeat(KEY_MAX + 1), 1, b""), value("k", 1, &[1; VALUE_MAX + 1])];
    let bodies = [&b""[..], b"\x01short", b"\x03\xa1k", b"\x04more", b"\x05", b"\x07", b"\x08"];

    let entries = entries.map(|entry| Record::Entry(entry).encode());
    for record in entries.into_iter().chain(bodies.map(frame)).chain([endless]) {
        assert_eq!(damaged_at(&[header(VERSION), record].concat()), HEADER_LEN);
    }
}
