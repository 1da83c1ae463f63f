use alloc::string::{String, ToString};
use alloc::{format, vec};
use core::time::Duration;

use super::*;
use crate::serf::keeping::Keeping::{Disk, Memory, Nowhere};
use crate::serf::snapshot::Replay;
use crate::serf::snapshot::recorder::Recorder;
use crate::serf::tests::{address, context, identity, members};

const FORMAT_1: &str = include_str!("../../../../../compatibility/formats/snapshot-roster-1.txt");
const VALUES_1: &str = include_str!("../../../../../compatibility/formats/snapshot-values-1.txt");

fn read(file: &str) -> Snapshot {
    let mut replay = Replay::new(false);
    replay.feed(file.as_bytes());
    replay.finish()
}

fn absent(roster: &Roster) -> Vec<String> {
    roster.absent().map(|(name, _)| name.to_string()).collect()
}

/// A full state that has only a roster with these names.
fn state_with(cx: &Context, kind: AbsenceKind, names: impl IntoIterator<Item = String>) -> Vec<u8> {
    let mut roster = Roster::default();
    for name in names {
        roster
            .set(&name.into(), Absence { ltime: u64::MAX, ..Absence::new(kind, cx.now(), Some(address(9))) });
    }
    let mut state = vec![2, 0x80];
    roster.append_to(cx, Authority::default(), &mut state);
    state
}

#[test]
fn format_1_is_read_whole_and_written_alike() {
    let cx = &mut context();
    cx.set_now(Instant::ZERO + Duration::from_secs(1_798_617_000));
    let roster = Roster::restore(cx, &read(FORMAT_1), 9, None);
    assert_eq!(absent(&roster), ["a name with spaces", "web-2", "web-3"]);
    assert_eq!((roster.unnamed(), roster.removed_strangers()), (2, 1));

    let mut recorder = Recorder::new("me".into(), Snapshot::default());
    roster.entries.iter().for_each(|(name, absence)| recorder.set_absence(name, Some(absence.clone())));
    let Some(crate::serf::snapshot::Write::Append { lines, .. }) = recorder.close() else {
        panic!("no lines")
    };
    let written: BTreeSet<_> = str::from_utf8(&lines).unwrap().lines().collect();
    assert_eq!(written, FORMAT_1.lines().skip(2).collect());
}

#[test]
fn lines_about_values_are_read_whole_and_written_alike() {
    let keeping = |file: &str| {
        let roster = Roster::restore(&context(), &read(file), 0, None);
        Vec::from_iter(roster.absent().map(|(_, absence)| absence.keeping))
    };
    assert_eq!(keeping(VALUES_1), [Nowhere, Memory, Disk]);
    assert!(read(VALUES_1).lacks_withheld_values);
    // An older release has seen the member return, perhaps with a disk.
    assert_eq!(keeping(&format!("{VALUES_1}alive: sidecar 10.0.0.2:7946\n")), [Nowhere, Disk, Disk]);

    let mut recorder = Recorder::new("me".into(), Snapshot::default());
    for (host, name, keeping) in
        [(2, "sidecar", Memory), (3, "a name with spaces", Nowhere), (4, "web-4", Memory)]
    {
        recorder.add_member(&name.into(), &Address::new(&[10, 0, 0, host], 7946));
        recorder.set_keeping(&name.into(), keeping);
    }
    recorder.set_keeping(&"web-4".into(), Disk);
    recorder.set_withheld(true);
    let Some(crate::serf::snapshot::Write::Append { lines, .. }) = recorder.close() else {
        panic!("no lines")
    };
    assert_eq!(str::from_utf8(&lines), Ok(VALUES_1));
}

#[test]
fn damaged_line_is_skipped_and_a_date_in_the_future_counts_as_now() {
    let cx = &context();
    let snapshot = read(
        "# roster 1: failed x\n# roster 1: lost 1 1 1 - a\n# roster 2: later\n\
         # roster 1: failed 18446744073709551615 1 1 10.0.0.2:1 b\r\n",
    );
    let roster = Roster::restore(cx, &snapshot, 0, None);

    assert_eq!((snapshot.skipped_lines, absent(&roster)), (2, vec!["b".into()]));
    assert_eq!(roster.next_expiry(cx), Some(cx.now() + cx.config().reconnect_timeout));
}

#[test]
fn member_that_an_older_release_has_seen_return_is_not_removed() {
    let snapshot = read("# roster 1: left 0 1 1 10.0.0.2:1 a\nalive: a 10.0.0.2:1\n");
    assert_eq!(absent(&Roster::restore(&context(), &snapshot, 0, None)), ["a"]);
}

#[test]
fn huge_file_is_cut_and_levels_off() {
    let cx = &mut context();
    let file: String =
        (0..70_000).map(|n| format!("# roster 1: failed 9999999999 0 1 10.0.0.2:1 n{n}\n")).collect();
    let mut roster = Roster::restore(cx, &read(&file), 0, None);
    assert_eq!(roster.entries.len(), ROSTER_MAX);

    cx.set_now(cx.now() + cx.config().reconnect_timeout);
    roster.expire_due(cx);
    assert_eq!((roster.entries.len(), roster.misses_members()), (EXPIRED_MAX, false));
}

#[test]
fn forged_roster_has_no_effect_on_a_live_member() {
    let (cx, members) = (&context(), members(&["a"]));
    for kind in [AbsenceKind::Unheard, AbsenceKind::Failed, AbsenceKind::Dismissed, AbsenceKind::Left] {
        let mut roster = Roster::default();
        let state = state_with(cx, kind, ["a".into()]);
        assert_eq!(roster.merge(cx, members.table(), Authority::default(), &state), []);
        assert!(roster.entries.is_empty());
    }
}

#[test]
fn flood_of_forged_names_is_bounded_and_can_be_removed() {
    let (cx, members) = (&context(), members(&[]));
    let mut roster = Roster::restore(cx, &read("alive: real 10.0.0.2:1\n"), 0, None);
    for batch in 0..3 {
        let state = state_with(cx, AbsenceKind::Failed, (0..9000).map(|n| format!("{batch}-{n}")));
        assert!(state.len() < 300_000);
        roster.merge(cx, members.table(), Authority::default(), &state);
        roster.merge(cx, members.table(), Authority::default(), &state[..state.len() / 2]);
    }
    assert_eq!(roster.entries.len(), 4096);
    assert!(roster.get(b"real").is_some());

    roster.dismiss_all(cx.now(), 0);
    assert!(!roster.misses_members());
}

#[test]
fn unheard_members_from_before_a_leave_account_for_the_size_even_if_they_keep_no_values() {
    let cx = &context();
    let snapshot = read(
        "alive: a 10.0.0.2:7946\nalive: b 10.0.0.3:7946\n\
         # roster 1: unheard 0 0 1 10.0.0.2:7946 a\n# roster 1: unheard 0 0 1 10.0.0.3:7946 b\nleave\n",
    );
    let mut roster = Roster::restore(cx, &snapshot, 4, None);
    assert_eq!(roster.unnamed(), 3);

    // These have no mark, and the last one is a stranger.
    for (name, host) in [("a", 2), ("b", 3), ("c", 4)] {
        roster.member_alive(cx, &identity(name, host), |_| true);
    }

    assert_eq!(roster.unnamed(), 1);
}
