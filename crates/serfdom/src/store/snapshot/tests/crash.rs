//! Simulated crashes after every step and every byte. A restart must continue from the file that is left.

use std::path::Path;
use std::sync::Arc;

use serfdom_proto::serf::snapshot::{Replay, Snapshot, Write};

use super::{PATH, append, open, replace};
use crate::store::snapshot::file::{SnapshotFile, StepError};
use crate::store::testing::{Fault, Step, World};

/// The content of a snapshot: known members, and the Lamport clocks of members, events and queries.
type Content = (Vec<(String, String)>, [u64; 3]);

fn content_of(snapshot: &Snapshot) -> Content {
    let known = snapshot.known.iter().map(|(name, addr)| (name.to_string(), addr.to_string())).collect();
    (known, [snapshot.member_clock, snapshot.event_clock, snapshot.query_clock])
}

fn read(text: &str) -> Snapshot {
    let mut replay = Replay::new(false);
    replay.feed(text.as_bytes());
    replay.finish()
}

#[test]
fn sync_fails_until_the_name_of_a_new_file_is_on_the_disk() {
    let world = World::default();
    let fault = Fault { kind: std::io::ErrorKind::Other, after: 0 };
    world.fail(move |step, _| (step == Step::SyncName).then_some(fault));
    let mut file = open(&world);
    assert!(file.write(&append(BEGIN, true)).is_err());

    world.heal();
    file.write(&append("", true)).unwrap();

    assert!(world.after_power_loss().iter().all(|left| left.file(PATH).is_some()));
}

const BEGIN: &str = "alive: me 127.0.0.1:1\nclock: 5\n";

/// A sequence of writes of every kind. An empty entry is a rewrite of the file.
fn story() -> Vec<Write> {
    let mut total = BEGIN.to_owned();
    let mut writes = Vec::new();
    for (lines, sync) in [
        ("alive: a 127.0.0.2:7946\n", false),
        ("event-clock: 1\nquery-clock: 9\n", true),
        ("not-alive: a\nalive: b b 127.0.0.3:7946\nclock: 17\n", false),
        ("", false),
        ("event-clock: 2\n", false),
        ("", false),
        ("alive: c 127.0.0.4:7946\n", false),
        ("", true),
        ("not-alive: b b\nclock: 18\n", false),
        ("leave\nclock: 19\n", true),
        ("", true),
    ] {
        if lines.is_empty() && !sync {
            let (known, [member, event, query]) = content_of(&read(&total));
            let alive: String = known.iter().map(|(name, addr)| format!("alive: {name} {addr}\n")).collect();
            writes.push(replace(&format!(
                "{alive}clock: {member}\nevent-clock: {event}\nquery-clock: {query}\n"
            )));
        } else {
            total += lines;
            writes.push(append(lines, sync));
        }
    }
    writes
}

/// The content of the file after each line of the story.
fn states() -> Vec<Content> {
    let mut text = BEGIN.to_owned();
    let mut states = vec![content_of(&read(&text))];
    for write in story() {
        if let Write::Append { lines, .. } = write {
            for line in std::str::from_utf8(&lines).unwrap().lines() {
                text += line;
                text += "\n";
                states.push(content_of(&read(&text)));
            }
        }
    }
    states
}

/// Runs the story until it ends or the crash. Returns the number of lines that were written, synced and
/// attempted.
fn play(world: &World) -> (usize, usize, usize) {
    let (mut done, mut safe, mut begun) = (0, 0, 0);
    let Ok((mut writer, _)) = SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)) else {
        return (0, 0, 0);
    };
    for write in story() {
        let (lines, sync) = match &write {
            Write::Append { lines, sync } => (lines.iter().filter(|b| **b == b'\n').count(), *sync),
            Write::Replace { .. } => (0, true),
        };
        begun += lines;
        if writer.write(&write).is_err() {
            assert!(world.has_stopped());
            break;
        }
        done += lines;
        if sync {
            safe = done;
        }
    }
    (done, safe, begun)
}

/// Restarts the writer. The content must be one of `allowed`, and the next line must be written correctly.
fn restart(world: &World, allowed: &[Content], context: &dyn Fn() -> String) {
    let (mut writer, snapshot) =
        SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).expect("it starts");
    let got = content_of(&snapshot);
    assert!(allowed.contains(&got), "{}: {got:?} is none of {allowed:?}", context());
    writer.write(&append("event-clock: 77\n", true)).expect("it goes on");
    let mut expected = got;
    expected.1[1] = 77;
    let (_, snapshot) =
        SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).expect("it starts again");
    assert_eq!(content_of(&snapshot), expected, "{}", context());
    assert_eq!(snapshot.torn, 0, "{}", context());
    assert!(world.file(&format!("{PATH}.compact")).is_none(), "{}: nothing is left behind", context());
}

fn begin() -> World {
    World::with(PATH, format!("{BEGIN}event-clock: 99").as_bytes())
}

#[test]
fn written_lines_survive_crash_at_any_byte() {
    let states = states();
    let whole = begin();
    let lines = play(&whole).0;
    assert_eq!(lines + 1, states.len());
    let total = whole.spent();
    assert!(total > 300, "{total}");
    for fuel in 0..=total {
        let world = begin();
        world.stop_after(fuel);
        let (done, safe, begun) = play(&world);
        let kill = world.after_kill();
        restart(&kill, &states[done..=begun], &|| format!("killed after {fuel} of {total}"));
        for (i, world) in world.after_power_loss().iter().enumerate() {
            restart(world, &states[safe..=begun], &|| format!("power lost after {fuel} of {total}, way {i}"));
        }
    }
}

#[test]
fn crash_at_first_start_does_not_affect_next_start() {
    for fuel in 0..200 {
        let world = World::default();
        world.stop_after(fuel);
        if let Ok((mut writer, _)) = SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)) {
            let _ = writer.write(&append("event-clock: 1\n", true));
        }
        let nothing = content_of(&Snapshot::default());
        let mut something = nothing.clone();
        something.1[1] = 1;
        let done = fuel > 0 && !world.has_stopped();
        let allowed = if done { vec![something] } else { vec![nothing, something] };
        restart(&world.after_kill(), &allowed, &|| format!("killed after {fuel}"));
        for world in world.after_power_loss() {
            restart(&world, &allowed, &|| format!("power lost after {fuel}"));
        }
    }
}

/// Lets each step fail, once or permanently, and appends after some bytes. Written lines must be kept, a
/// failed write must leave nothing or all of it, and the next line must be written correctly.
#[test]
fn failed_step_loses_no_written_lines() {
    let healthy = begin();
    play(&healthy);
    for kept in [false, true] {
        for failing in 0..80 {
            for after in [0, 1, 9, 30] {
                let world = begin();
                let mut step = 0;
                world.fail(move |kind, _| {
                    step += 1;
                    let now = step - 1 == failing || (kept && step > failing);
                    // Opening and reading always succeed.
                    let spared = matches!(kind, Step::Open | Step::Read);
                    (now && !spared).then_some(Fault { kind: std::io::ErrorKind::StorageFull, after })
                });
                let mut writer = open(&world);
                // Lines that were not written are repeated with the next write, as `Node` does.
                let mut waiting = String::new();
                let mut text = BEGIN.to_owned();
                for write in story() {
                    let write = match write {
                        Write::Append { lines, sync } => {
                            waiting += std::str::from_utf8(&lines).unwrap();
                            append(&waiting, sync)
                        }
                        replace => replace,
                    };
                    let before = read(&text);
                    match (writer.write(&write), &write) {
                        (Ok(()), Write::Append { .. }) => text += &std::mem::take(&mut waiting),
                        // A rewrite in this story includes the waiting lines.
                        (Ok(()), Write::Replace { content }) => {
                            text = String::from_utf8(content.to_vec()).unwrap();
                            waiting.clear();
                        }
                        // If truncation fails, lines may be repeated. The final content is correct anyway.
                        (Err(_), _) if kept => {}
                        (Err(_), _) => {
                            let left = world.after_kill();
                            let (_, snapshot) =
                                SnapshotFile::open(left, Path::new(PATH), Replay::new(false)).unwrap();
                            let got = content_of(&snapshot);
                            let all = match &write {
                                Write::Append { .. } => format!("{text}{waiting}"),
                                Write::Replace { content } => String::from_utf8(content.to_vec()).unwrap(),
                            };
                            let allowed = [content_of(&before), content_of(&read(&all))];
                            assert!(allowed.contains(&got), "step {failing}, {after}: {got:?} {allowed:?}");
                        }
                    }
                }
                world.heal();
                writer.write(&append(&waiting, true)).unwrap();
                let (_, snapshot) =
                    SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).unwrap();
                assert_eq!(
                    content_of(&snapshot),
                    *states().last().unwrap(),
                    "step {failing}, {after}, {kept}"
                );
            }
        }
    }
}

#[test]
fn partial_line_is_terminated_if_truncation_fails() {
    let world = begin();
    world.fail(|step, _| {
        (step == Step::Truncate).then_some(Fault { kind: std::io::ErrorKind::PermissionDenied, after: 0 })
    });
    let mut writer = open(&world);
    writer.write(&append("query-clock: 1\n", false)).unwrap();
    let file = |world: &World| String::from_utf8(world.file(PATH).unwrap()).unwrap();
    assert_eq!(file(&world), format!("{BEGIN}event-clock: 99 \nquery-clock: 1\n"));
    let mut failures = 1;
    world.fail(move |step, _| match step {
        Step::Truncate => Some(Fault { kind: std::io::ErrorKind::PermissionDenied, after: 0 }),
        Step::Append if failures > 0 => {
            failures -= 1;
            Some(Fault { kind: std::io::ErrorKind::StorageFull, after: 8 })
        }
        _ => None,
    });
    writer.write(&append("query-clock: 2\n", false)).unwrap_err();
    // The writer must not truncate a partial line later, even though truncation works again.
    world.heal();
    writer.write(&append("query-clock: 2\n", false)).unwrap();
    assert!(file(&world).ends_with("query-clock: 1\nquery-cl \nquery-clock: 2\n"), "{}", file(&world));
}

#[test]
fn file_shared_by_two_processes_is_not_truncated() {
    let world = begin();
    world.share();
    let (mut writer, snapshot) =
        SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).unwrap();
    assert!(writer.is_shared() && snapshot.torn == 15);
    writer.write(&append("clock: 6\n", false)).unwrap();
    let file = String::from_utf8(world.file(PATH).unwrap()).unwrap();
    assert_eq!(file, format!("{BEGIN}event-clock: 99 \nclock: 6\n"));
}

#[test]
fn leftover_rewrite_is_removed_or_recovered() {
    let left = format!("{PATH}.compact");
    let world = World::with(PATH, BEGIN.as_bytes());
    world.put(&left, b"clock: 1\nclo");
    let (writer, snapshot) = SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).unwrap();
    assert_eq!((snapshot.member_clock, writer.is_recovered()), (5, false));
    assert_eq!(world.file(&left), None);

    let world = World::with(&left, BEGIN.as_bytes());
    let (writer, snapshot) = SnapshotFile::open(world.clone(), Path::new(PATH), Replay::new(false)).unwrap();
    assert_eq!((snapshot.member_clock, writer.is_recovered()), (5, true));
    assert_eq!((world.file(&left), world.file(PATH)), (None, Some(BEGIN.into())));

    // If the leftover file cannot be removed, the node still starts, and a later rewrite works.
    let world = World::with(PATH, BEGIN.as_bytes());
    world.put(&left, b"x");
    world.fail(|step, _| {
        (step == Step::Remove).then_some(Fault { kind: std::io::ErrorKind::PermissionDenied, after: 0 })
    });
    let mut writer = open(&world);
    assert_eq!(writer.write(&replace("clock: 7\n")).unwrap_err().step, "create");
    world.heal();
    writer.write(&replace("clock: 7\n")).unwrap();
    assert_eq!((world.file(&left), world.file(PATH)), (None, Some(b"clock: 7\n".to_vec())));
}

#[test]
fn failed_rewrite_step_is_named_and_keeps_the_file() {
    for (failing, name, replaced) in [
        (Step::Create, "create", false),
        (Step::Append, "write", false),
        (Step::Sync, "sync", false),
        (Step::Rename, "rename", false),
        (Step::SyncName, "sync the directory of", true),
    ] {
        let world = World::with(PATH, BEGIN.as_bytes());
        let mut writer = open(&world);
        world.fail(move |step, _| {
            (step == failing).then_some(Fault { kind: std::io::ErrorKind::StorageFull, after: 3 })
        });
        let StepError { step: failed_step, error } = writer.write(&replace("clock: 7\n")).unwrap_err();
        assert_eq!((failed_step, error.kind()), (name, std::io::ErrorKind::StorageFull));
        let file = if replaced { "clock: 7\n" } else { BEGIN };
        assert_eq!(world.file(PATH), Some(file.into()));
        assert_eq!(world.file(&format!("{PATH}.compact")), None);
        // The writer continues with the correct file.
        world.heal();
        let lines: Arc<[u8]> = (&b"clock: 8\n"[..]).into();
        writer.write(&Write::Append { lines, sync: false }).unwrap();
        assert_eq!(world.file(PATH), Some(format!("{file}clock: 8\n").into()));
    }
}
