//! The other files of a data directory, and changes by other programs.

use std::fs;
use std::path::Path;
use std::time::Duration;

use serfdom_proto::serf::state::{Entry, Lineage, Stored};
use serfdom_proto::wire::encrypt::Key;

use super::{member_state, value, values, whole};
use crate::store::state::owner::Owner;
use crate::store::state::{self, Claimant, DataDir, OnDamage, Options};
use crate::testing::Directory;

const OWNER_1: &str = include_str!("../../../../../../compatibility/formats/owner-1.txt");
const OWNER_1_MACHINE: &str = include_str!("../../../../../../compatibility/formats/owner-1-machine.txt");

fn claimant(name: &str, label: &str, keys: &[u8]) -> Claimant {
    let keys = keys.iter().map(|byte| Key::new(&[*byte; 16]).unwrap()).collect();
    Claimant { name: name.into(), label: label.into(), keys, ..Claimant::default() }
}

/// Opens and claims a directory. Returns it with what its node starts with.
fn start(path: &Path, claimant: Claimant) -> (DataDir, Stored) {
    let mut directory = DataDir::open(path, Options { claimant, ..Options::default() }).unwrap();
    let stored = directory.to_stored();
    directory.claim().unwrap();
    (directory, stored)
}

fn stored_values(path: &Path) -> Vec<Entry> {
    let (stored, damage) = state::read(path).unwrap();
    assert!(damage.is_none(), "{damage:?}");
    stored.values
}

#[test]
fn owner_of_format_1_is_read_and_written() {
    let mut claimant = claimant("web-2", "prod", &[1]);
    claimant.keys.push(Key::new(&[2; 32]).unwrap());
    let mut owner = Owner::new(&claimant, "inode 1234".to_owned());
    owner.former_name = Some("web-1".into());
    owner.has_moved = true;
    owner.has_foreign_snapshot = true;

    assert_eq!(owner.encode(), OWNER_1);
    assert_eq!(Owner::decode(OWNER_1), Some(owner));
    assert_eq!(Owner::decode(&OWNER_1.replace("1234", "1235")), None);
}

#[test]
fn owner_of_format_1_with_birth_and_machine_is_read_and_written() {
    let mut owner = Owner::new(&claimant("web-2", "prod", &[]), "inode 1234".to_owned());
    owner.birth = Some(1_767_225_600_123_456_789);
    owner.machine = Some(0x0123_4567_89ab_cdef);

    assert_eq!(owner.encode(), OWNER_1_MACHINE);
    assert_eq!(Owner::decode(OWNER_1_MACHINE), Some(owner));
}

#[test]
fn other_label_or_no_common_key_is_a_move() {
    for (before, after, has_moved) in [
        (claimant("a", "", &[]), claimant("a", "", &[]), false),
        (claimant("a", "x", &[1, 2]), claimant("a", "x", &[3, 2]), false),
        (claimant("a", "x", &[1]), claimant("a", "y", &[1]), true),
        (claimant("a", "x", &[1]), claimant("a", "x", &[2]), true),
        (claimant("a", "x", &[]), claimant("a", "x", &[2]), true),
        (claimant("a", "x", &[1]), claimant("a", "x", &[]), true),
    ] {
        let directory = Directory::new();
        assert!(!start(directory.path(), before).1.has_moved);
        assert_eq!(start(directory.path(), after).1.has_moved, has_moved);
    }
}

#[test]
fn move_is_reported_until_a_lineage_is_stored() {
    let directory = Directory::new();
    start(directory.path(), claimant("a", "staging", &[]));
    start(directory.path(), claimant("a", "prod", &[]));

    let (mut opened, stored) = start(directory.path(), claimant("a", "prod", &[]));
    assert!(stored.has_moved);
    let mut addition = Stored::default();
    addition.lineage = Some(Lineage::default());
    opened.add(addition).unwrap();
    drop(opened);

    assert!(!start(directory.path(), claimant("a", "prod", &[])).1.has_moved);
}

#[test]
fn rotation_of_the_keys_is_no_move() {
    let directory = Directory::new();
    let (mut opened, _) = start(directory.path(), claimant("a", "", &[1]));
    opened.set_keys(&[Key::new(&[2; 16]).unwrap()]);
    drop(opened);

    assert!(!start(directory.path(), claimant("a", "", &[2])).1.has_moved);
}

#[test]
fn former_name_is_reported_again_after_a_crash_or_a_short_run() {
    let directory = Directory::new();
    let former_name = |name| start(directory.path(), claimant(name, "", &[])).1.former_name;
    assert_eq!(["a", "b", "b", "b"].map(former_name), [None, Some("a".into()), Some("a".into()), None]);

    for seconds in [1, 119, 120] {
        let (mut opened, stored) = start(directory.path(), claimant("c", "", &[]));
        assert_eq!(stored.former_name, Some("b".into()));
        opened.close(Duration::from_secs(seconds));
    }
    assert_eq!(former_name("c"), None);
}

#[test]
fn equal_inode_is_a_copy_if_both_runs_know_different_births() {
    let owner = |name: &str, birth: Option<u128>| {
        let mut owner = Owner::new(&claimant(name, "", &[]), "inode 12".to_owned());
        owner.birth = birth;
        Owner::decode(&owner.encode()).unwrap()
    };

    for (before, now, is_copy) in
        [(Some(1), Some(2), true), (Some(1), Some(1), false), (None, Some(2), false), (Some(1), None, false)]
    {
        assert_eq!(owner("b", now).is_copy_of(&owner("a", before)), is_copy);
    }
}

#[test]
fn new_name_on_another_machine_is_a_copy_if_both_runs_know_their_machine() {
    let owner = |name: &str, machine: Option<u64>| {
        let mut owner = Owner::new(&claimant(name, "", &[]), "inode 12".to_owned());
        owner.machine = machine;
        Owner::decode(&owner.encode()).unwrap()
    };

    assert!(owner("b", Some(2)).is_copy_of(&owner("a", Some(1))));
    for (name, now, before) in [("a", Some(2), Some(1)), ("b", Some(1), Some(1)), ("b", Some(2), None)] {
        assert!(!owner(name, now).is_copy_of(&owner("a", before)), "{name} {now:?} {before:?}");
    }
}

#[cfg(unix)]
#[test]
fn copy_drops_the_member_state_and_uses_no_snapshot_elsewhere_until_it_has_a_join_address() {
    let (original, copy) = (Directory::new(), Directory::new());
    let (mut opened, _) = start(original.path(), claimant("a", "", &[]));
    opened.add(member_state(b"\xa4role\xa3web")).unwrap();
    for name in ["state.log", "owner", "lock"] {
        fs::copy(original.path().join(name), copy.path().join(name)).unwrap();
    }
    let snapshot = original.write("snapshot", "alive: a 127.0.0.1:1\n");
    assert!(state::is_copy(copy.path(), &claimant("rescue", "", &[])));

    for has_join_addresses in [false, false, true] {
        let claimant = Claimant { has_join_addresses, ..claimant("rescue", "", &[]) };
        let options = Options { claimant, snapshot_path: Some(snapshot.clone()), ..Options::default() };
        let mut opened = DataDir::open(copy.path(), options).unwrap();

        let stored = opened.to_stored();
        assert_eq!((stored.member_state, stored.former_name), (None, None));
        assert_eq!(opened.has_foreign_snapshot(), !has_join_addresses);
        opened.claim().unwrap();
    }
    assert!(snapshot.exists() && !state::is_copy(copy.path(), &claimant("rescue", "", &[])));
}

#[test]
fn dropped_values_get_one_file_before_they_are_replaced() {
    let directory = Directory::new();
    let (mut opened, _) = start(directory.path(), Claimant::default());
    let old = [value("a\"\u{1}", 1, b"x\\\n"), Entry::new("b".into(), 1, 7, Some(b"\xff"[..].into()))];
    opened.add(values(old.clone())).unwrap();
    let mut addition = whole([value("c", 2, b"new")]);
    addition.dropped = old.to_vec();

    let obstacle = directory.path().join("state.log.compact");
    fs::create_dir(&obstacle).unwrap();
    opened.add(addition.clone()).unwrap_err();
    assert_eq!(stored_values(directory.path()), old);
    fs::remove_dir(&obstacle).unwrap();
    opened.add(addition.clone()).unwrap();

    let expected = r#"{"values": [
  {"key": "a\"\u0001", "value": "x\\\n"},
  {"key": "b", "value_base64": "/w==", "flags": 7}
]}
"#;
    assert_eq!(fs::read_to_string(directory.path().join("dropped-values-1.json")).unwrap(), expected);
    assert!(!directory.path().join("dropped-values-2.json").exists());
    assert_eq!(stored_values(directory.path()), addition.values);
}

#[cfg(unix)]
#[test]
fn file_that_another_program_has_changed_is_written_again() {
    let changes: [fn(&Path); 5] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::remove_dir_all(path.parent().unwrap()).unwrap(),
        |path| fs::write(path, b"serf").unwrap(),
        |path| fs::write(path, [1; 1000]).unwrap(),
        |path| {
            let other = path.with_extension("other");
            fs::write(&other, vec![1; fs::read(path).unwrap().len()]).unwrap();
            fs::rename(other, path).unwrap();
        },
    ];

    for change in changes {
        let parent = Directory::new();
        let path = parent.path().join("data");
        let (mut opened, _) = start(&path, Claimant::default());
        opened.add(values([value("a", 1, b"1")])).unwrap();

        change(&path.join("state.log"));
        let foreign = fs::read(path.join("state.log")).ok();
        opened.add(values([value("b", 2, b"2")])).unwrap();

        assert_eq!(stored_values(&path), [value("a", 1, b"1"), value("b", 2, b"2")]);
        assert_eq!(fs::read(path.join("state.log.changed-1")).ok(), foreign);
        assert!(path.join("owner").exists() && DataDir::open(&path, Options::default()).is_err());
    }
}

#[test]
fn file_that_appears_after_the_start_is_kept_aside() {
    let parent = Directory::new();
    let (path, other) = (parent.write("data", ""), parent.path().join("other"));
    start(&other, Claimant::default()).0.add(values([value("unread", 1, b"")])).unwrap();

    let options = Options { on_damage: OnDamage::KeepAside, ..Options::default() };
    let mut opened = DataDir::open(&path, options).unwrap();
    opened.add(values([value("a", 2, b"")])).unwrap_err();

    fs::remove_file(&path).unwrap();
    fs::rename(&other, &path).unwrap();
    opened.add(values([value("a", 2, b"")])).unwrap();

    assert_eq!(stored_values(&path), [value("a", 2, b"")]);
    assert!(path.join("state.log.changed-1").exists());
}

#[test]
fn file_that_the_start_could_not_read_is_never_replaced() {
    let directory = Directory::new();
    let (path, other) = (directory.path().join("state.log"), directory.path().join("other"));
    start(directory.path(), Claimant::default()).0.add(values([value("intact", 1, b"")])).unwrap();
    // Not even root can read a directory as a file.
    fs::rename(&path, &other).unwrap();
    fs::create_dir(&path).unwrap();

    let options = Options { on_damage: OnDamage::KeepAside, ..Options::default() };
    let mut opened = DataDir::open(directory.path(), options).unwrap();
    assert!(opened.to_stored().is_damaged);
    fs::remove_dir(&path).unwrap();
    fs::rename(&other, &path).unwrap();

    let error = opened.add(values([value("a", 2, b"")])).unwrap_err();
    assert!(error.to_string().contains("restart the node"), "{error}");
    assert_eq!(stored_values(directory.path()), [value("intact", 1, b"")]);
}

#[test]
fn start_reports_damage_and_zeros_but_no_interrupted_write() {
    for (tail, is_damaged) in [(&[1_u8; 3][..], false), (&[0; 40][..], true), (&[1; 40][..], true)] {
        let directory = Directory::new();
        start(directory.path(), Claimant::default()).0.add(values([value("a", 1, b"")])).unwrap();
        let path = directory.path().join("state.log");
        fs::write(&path, [fs::read(&path).unwrap().as_slice(), tail].concat()).unwrap();

        let options = Options { on_damage: OnDamage::KeepAside, ..Options::default() };
        assert_eq!(DataDir::open(directory.path(), options).unwrap().to_stored().is_damaged, is_damaged);
    }
}
