//! What a start reads from `history.log`, and what the writes leave of it.

use serfdom_discovery::history::entry::Change;
use serfdom_support::journal::FULL_MIN;
use serfdom_testing::Directory;

use super::*;

const FORMAT_1: &str = include_str!("../../../../../compatibility/formats/history-log-1.jsonl");
/// Its lines, without the header and a line that a later one replaces.
const ENTRIES: usize = 6;

/// Opens the file as the node `a`. The oldest entry is first.
fn open(directory: &Directory) -> (HistoryFile, Vec<Entry>) {
    let (file, mut queues) = HistoryFile::open(directory.path(), &"a".into());
    (file, queues.mark_written(|_| true))
}

fn names(directory: &Directory) -> Vec<String> {
    let files = fs::read_dir(directory.path()).expect("a directory").flatten();
    let mut names: Vec<_> = files.map(|file| file.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn format_1_is_read_whole_and_written_the_same() {
    let directory = Directory::new();
    let path = directory.write(FILE_NAME, FORMAT_1);
    assert_eq!(HistoryFile::open(directory.path(), &"a".into()).1.dropped(), 7);

    let (mut file, entries) = open(&directory);
    assert_eq!(entries[5].subject.node.as_bytes(), b"b\xff");
    file.rewrite(&entries, 7, 0).expect("written");

    let lines: Vec<_> = FORMAT_1.lines().collect();
    let written = fs::read_to_string(path).expect("text");
    assert_eq!(written.lines().collect::<Vec<_>>(), [0, 1, 2, 3, 5, 7, 6].map(|number| lines[number]));
}

#[test]
fn origin_is_stored_in_the_first_line() {
    let directory = Directory::new();
    directory.write(FILE_NAME, "{\"format\":1,\"node\":\"a\",\"dropped\":0,\"origin\":1795227110316000}\n");
    let (mut file, queues) = HistoryFile::open(directory.path(), &"a".into());
    assert_eq!(queues.origin, 1_795_227_110_316_000);

    file.rewrite(&[], 0, 5).expect("written");
    assert_eq!(HistoryFile::open(directory.path(), &"a".into()).1.origin, 5);
}

#[test]
fn entry_with_an_invalid_time_is_damage() {
    let directory = Directory::new();
    directory.write(FILE_NAME, &FORMAT_1.replacen(".000Z", "+0100", 1));

    let (mut file, entries) = open(&directory);
    file.rewrite(&entries, 0, 0).expect("written");
    assert_eq!(entries.len(), ENTRIES - 1);
    assert_eq!(names(&directory), [FILE_NAME, "history.log.damaged-1"]);
}

#[test]
fn torn_line_editors_and_later_versions_are_no_damage() {
    for text in [
        format!("{FORMAT_1}{{\"position\":9,\"ti"),
        format!("{FORMAT_1}\0\0\0\0"),
        format!("\u{feff}{}\r\n", FORMAT_1.replace('\n', "\r\n")),
        FORMAT_1.trim_end().to_owned(),
        FORMAT_1.replace("\"node\"", "\"later\":[1],\"node\""),
        format!(
            "{FORMAT_1}{}\n",
            r#"{"time":"2026-11-21T02:12:09Z","node":"a","change":"moved","topic":"stall"}"#
        ),
    ] {
        let directory = Directory::new();
        directory.write(FILE_NAME, &text);

        let (mut file, entries) = open(&directory);
        assert_eq!(entries.len(), ENTRIES, "{text}");
        file.rewrite(&entries, 0, 0).expect("written");
        assert_eq!(names(&directory), [FILE_NAME], "{text}");
    }
}

#[test]
fn unusable_file_is_kept_aside_by_the_first_write() {
    let long_line = "x".repeat(3 * LINE_MAX as usize);
    for (text, label, intact) in [
        (FORMAT_1.replace("{\"position\":2,", "?"), "damaged", ENTRIES - 1),
        (FORMAT_1.replacen('\n', &format!("\n{long_line}\n"), 1), "damaged", ENTRIES),
        ("text\n".to_owned(), "damaged", 0),
        (FORMAT_1.replace("\"format\":1,\"node\":\"a\"", "\"format\":2,\"node\":{}"), "newer", 0),
        (FORMAT_1.replacen("\"node\":\"a\"", "\"node\":\"other\"", 1), "copied", 0),
    ] {
        let directory = Directory::new();
        directory.write(FILE_NAME, &text);

        let (mut file, entries) = open(&directory);
        assert_eq!(entries.len(), intact, "{label}");
        assert_eq!(names(&directory), [FILE_NAME], "a start without the lock changes nothing");

        file.rewrite(&entries, 0, 0).expect("written");
        let kept = directory.path().join(format!("{FILE_NAME}.{label}-1"));
        assert_eq!(fs::read_to_string(kept).expect(label), text);
        assert_eq!(open(&directory).1.len(), intact);
    }
}

#[test]
fn long_or_changed_file_takes_no_more_lines() {
    let directory = Directory::new();
    let (mut file, _) = open(&directory);
    assert!(!file.takes_lines());

    file.rewrite(&[], 0, 0).expect("written");
    let entries = vec![Entry::of_start(&"a".into()); 100];
    while file.takes_lines() {
        file.append(&entries).expect("written");
    }
    let length = fs::metadata(file.journal.path()).expect("it exists").len();
    assert!((FULL_MIN..2 * FULL_MIN).contains(&length), "{length}");
    assert_eq!(open(&directory).1[0].change, Change::Joined);

    file.rewrite(&[], 0, 0).expect("written");
    directory.write(FILE_NAME, "");
    assert!(!file.takes_lines());
}

#[test]
fn failed_append_is_followed_by_a_rewrite() {
    let directory = Directory::new();
    let (mut file, _) = open(&directory);
    file.rewrite(&[], 0, 0).expect("written");

    fs::remove_file(file.journal.path()).expect("removed");
    assert!(file.append(&[]).is_err());
    assert!(!file.takes_lines());
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_read_the_file() {
    use std::os::unix::fs::PermissionsExt;

    let directory = Directory::new();
    let (mut file, _) = open(&directory);
    file.rewrite(&[], 0, 0).expect("written");
    assert_eq!(fs::metadata(file.journal.path()).expect("it exists").permissions().mode() & 0o777, 0o600);
}

#[test]
fn actions_are_read_whole_and_an_update_replaces_its_entry() {
    let fixture = include_str!("../../../../../compatibility/formats/history-log-1-actions.jsonl");
    let update = |text: &str| text.replace(r#""repeats":2"#, r#""repeats":3"#);
    let directory = Directory::new();
    let content = format!("{fixture}{}\n", update(fixture.lines().nth(1).expect("an entry")));
    let path = directory.write(FILE_NAME, content.as_str());

    let (mut file, entries) = open(&directory);
    file.rewrite(&entries, 0, 0).expect("written");
    assert_eq!(fs::read_to_string(path).expect("text"), update(fixture));
}
