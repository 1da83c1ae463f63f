//! The two files after crashes, damage, and changes by other programs.

use std::fs;

use serde_json::json;
use serfdom_config::service::Written;
use serfdom_support::journal::FULL_MIN;
use serfdom_testing::Directory;

use super::*;
use crate::core::local::stored::FileService;
use crate::core::local::testing::settings;

fn open(directory: &Directory) -> (ServiceFiles, usize) {
    let mut unused = Vec::new();
    (ServiceFiles::open(directory.path(), false, &mut unused).expect("readable"), unused.len())
}

fn change(names: impl IntoIterator<Item = impl ToString>, port: u16) -> FileState {
    let service = |name: String| {
        let mut stored = FileService::default();
        stored.set_registration(&Written::Native(settings(&name, port, json!([]))));
        (name, stored)
    };
    FileState {
        services: names.into_iter().map(|name| service(name.to_string())).collect(),
        ..FileState::default()
    }
}

/// Files whose log has the services `a`, `b` and `c`, beside 100 others.
fn with_log(directory: &Directory) -> ServiceFiles {
    let (mut files, _) = open(directory);
    files.write(change(0..100, 80)).expect("written");
    for name in ["a", "b", "c"] {
        files.write(change([name], 80)).expect("written");
    }
    files
}

fn names(files: &ServiceFiles) -> String {
    files.stored.services.keys().filter(|id| id.parse::<u8>().is_err()).cloned().collect()
}

#[test]
fn only_headers_need_format_4() {
    let directory = Directory::new();
    let mut files = with_log(&directory);
    let log = |files: &ServiceFiles| fs::read_to_string(files.log.path()).expect("a log");
    assert!(log(&files).starts_with(r#"{"format":3,"#));

    let checks = json!([{"http": "http://127.0.0.1/", "headers": {"Host": "shop.test"}}]);
    let mut service = FileService::default();
    service.set_registration(&Written::Native(settings("d", 80, checks)));
    let with_headers = FileState { services: [("d".to_owned(), service)].into(), ..FileState::default() };
    files.write(with_headers).expect("written");
    assert!(fs::read_to_string(&files.document).expect("a document").contains(r#""format": 4"#));

    files.write(change(["e"], 80)).expect("written");
    assert!(log(&files).starts_with(r#"{"format":4,"#));
    assert_eq!(open(&directory).0.stored, files.stored);
}

#[test]
fn few_services_need_no_log() {
    let directory = Directory::new();
    let (mut files, _) = open(&directory);
    files.write(FileState::default()).expect("nothing to write");
    assert!(!files.document.exists());

    for name in ["a", "b"] {
        files.write(change([name], 80)).expect("written");
    }
    assert_eq!((names(&open(&directory).0), files.log.path().exists()), ("ab".into(), false));
}

#[test]
fn change_leaves_the_document_alone_until_the_log_is_long() {
    let directory = Directory::new();
    let mut files = with_log(&directory);
    let document = fs::read(&files.document).expect("written");

    let mut port = 80;
    while files.log.path().exists() {
        assert_eq!(fs::read(&files.document).expect("kept"), document);
        assert!(fs::metadata(files.log.path()).expect("it exists").len() < 2 * FULL_MIN);
        port += 1;
        files.write(change(0..50, port)).expect("written");
    }

    assert!(port > 90);
    assert_eq!(open(&directory).0.stored, files.stored);
}

#[test]
fn crash_at_any_byte_of_the_last_line_loses_only_that() {
    let directory = Directory::new();
    let files = with_log(&directory);
    let log = fs::read(files.log.path()).expect("written");
    let last = serde_json::to_vec(&change(["c"], 80)).expect("JSON").len() + 1;

    for missing in 0..=last {
        directory.write(LOG_NAME, &log[..log.len() - missing]);
        let (files, unused) = open(&directory);
        assert_eq!((names(&files).as_str(), unused), (if missing <= 1 { "abc" } else { "ab" }, 0));
    }
}

#[test]
fn log_of_an_earlier_document_is_not_used() {
    let directory = Directory::new();
    let mut files = with_log(&directory);
    files
        .write(FileState { services: [("b".into(), FileService::default())].into(), ..FileState::default() })
        .expect("written");
    let log = fs::read(files.log.path()).expect("written");

    files.merge().expect("written");
    files.write(change(["a"], 81)).and_then(|()| files.merge()).expect("written");
    assert!(!files.log.path().exists());
    directory.write(LOG_NAME, &log);

    let (opened, unused) = open(&directory);
    assert_eq!((names(&opened), opened.stored, unused), ("ac".into(), files.stored, 1));
}

#[test]
fn log_is_used_beside_a_document_that_is_saved_again_or_damaged() {
    let directory = Directory::new();
    let document = fs::read_to_string(with_log(&directory).document).expect("written");

    for (content, services) in
        [(format!("\u{feff}{}", document.replace('\n', "\r\n")), 103), (String::new(), 3)]
    {
        directory.write(DOCUMENT_NAME, &content);
        assert_eq!(open(&directory).0.stored.services.len(), services);
    }
}

#[test]
fn damaged_log_keeps_its_name_until_it_is_merged() {
    let directory = Directory::new();
    let log = fs::read_to_string(with_log(&directory).log.path()).expect("written");
    directory.write(LOG_NAME, &(log + "\0"));

    let mut unused = Vec::new();
    ServiceFiles::open(directory.path(), false, &mut unused).expect("readable");
    unused.remove(0).set_aside(true);

    assert!(directory.path().join("services.log.damaged-1").exists());
    assert_eq!(names(&open(&directory).0), "abc");
}

#[test]
fn damage_is_reported_and_costs_only_its_lines() {
    let directory = Directory::new();
    let log = fs::read_to_string(with_log(&directory).log.path()).expect("written");

    for (content, wanted, error) in [
        (format!("\u{feff}{}\r\n", log.replace('\n', "\r\n")), "abc", ""),
        (log.replacen(r#"{"b""#, r#"["b""#, 1), "ac", "line 3 is not a valid service change"),
        (format!("{}\0\0\0", &log[..log.len() - 3]), "ab", "line 4 is not a valid service change"),
        (log.replacen("format", "f", 1), "abc", "missing field `format`"),
        (String::new(), "", "services.log is damaged"),
    ] {
        directory.write(LOG_NAME, &content);
        let (files, unused) = open(&directory);
        let found = check_services(directory.path()).err().map(|error| error.to_string()).unwrap_or_default();

        assert_eq!((names(&files).as_str(), unused), (wanted, usize::from(!error.is_empty())));
        assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{found}");
    }

    directory.write(LOG_NAME, "{\"format\":5}\n");
    assert!(matches!(check_services(directory.path()), Err(ReadError::Format { found: 5, .. })));
}

#[test]
fn file_that_another_program_removes_is_written_again() {
    for name in [DOCUMENT_NAME, LOG_NAME] {
        let directory = Directory::new();
        let mut files = with_log(&directory);
        fs::remove_file(directory.path().join(name)).expect("it exists");

        files.write(change(["d"], 80)).expect("written");

        assert_eq!((open(&directory).0.stored, names(&files)), (files.stored, "abcd".into()));
    }
}

#[test]
fn failed_write_leaves_nothing_of_its_change() {
    let directory = Directory::new();
    let mut files = with_log(&directory);
    fs::remove_file(files.log.path()).expect("it exists");
    fs::create_dir(files.log.path()).expect("the name is free");

    files.write(change(["rejected"], 80)).expect_err("the log is a directory");
    fs::remove_dir(files.log.path()).expect("it is empty");
    files.merge().expect("written");

    assert_eq!(names(&open(&directory).0), "abc");
}

#[test]
fn copy_of_a_directory_uses_neither_file() {
    let directory = Directory::new();
    with_log(&directory);

    let mut unused = Vec::new();
    let files = ServiceFiles::open(directory.path(), true, &mut unused).expect("readable");

    assert_eq!((files.stored, unused.len()), (FileState::default(), 2));
}
