//! Tests on the real file system: permissions, links, locks and errors.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;

use serfdom_proto::serf::snapshot::Replay;

use super::{append, replace};
use crate::store::disk::FileSystem;
use crate::store::snapshot::SnapshotWriter;
use crate::store::snapshot::file::{SnapshotFile, StepError};
use crate::testing::{Directory, within};

fn open(path: &Path) -> SnapshotFile<FileSystem> {
    SnapshotFile::open(FileSystem, path, Replay::new(false)).expect("it opens").0
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("it is there").permissions().mode() & 0o777
}

#[test]
fn rewrite_keeps_the_mode() {
    let directory = Directory::new();
    let path = directory.path().join("snap");
    let mut writer = open(&path);
    // Readable by all users, as far as the umask allows.
    assert_eq!(mode(&path) & 0o600, 0o600);
    assert_eq!(mode(&path) & 0o133, 0);
    for wanted in [mode(&path), 0o640] {
        fs::set_permissions(&path, fs::Permissions::from_mode(wanted)).unwrap();
        writer.write(&replace("clock: 7\n")).unwrap();
        assert_eq!(mode(&path), wanted);
    }
    writer.write(&append("clock: 8\n", true)).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "clock: 7\nclock: 8\n");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "nothing is left behind");
}

#[test]
fn rewrite_keeps_the_owner() {
    let directory = Directory::new();
    let path = directory.path().join("snap");
    let mut writer = open(&path);
    if chown(&path, Some(4321), Some(1234)).is_err() {
        return serfdom_testing::skip("only root can change the owner of a file");
    }
    writer.write(&replace("clock: 7\n")).unwrap();
    let now = fs::metadata(&path).unwrap();
    assert_eq!((now.uid(), now.gid()), (4321, 1234));
}

#[test]
fn torn_line_is_truncated_before_next_write() {
    let directory = Directory::new();
    let path = directory.write("snap", "clock: 7\nalive: a 127.0.0.1:79");
    let mut writer = open(&path);
    writer.write(&append("clock: 8\n", false)).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "clock: 7\nclock: 8\n");
}

#[test]
fn symlink_is_kept_by_rewrite() {
    let directory = Directory::new();
    let target = directory.write("elsewhere/snap", "clock: 1\n");
    let link = directory.path().join("snap");
    symlink(&target, &link).unwrap();
    let mut writer = open(&link);
    writer.write(&replace("clock: 7\n")).unwrap();
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    assert_eq!(fs::read_to_string(&target).unwrap(), "clock: 7\n");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 2);
    // This also works for a link whose target does not exist yet.
    let nowhere = directory.path().join("elsewhere/new");
    let link = directory.path().join("other");
    symlink(&nowhere, &link).unwrap();
    let mut writer = open(&link);
    writer.write(&replace("clock: 7\n")).unwrap();
    assert!(fs::symlink_metadata(&link).unwrap().is_symlink() && nowhere.is_file());
}

#[test]
fn second_writer_detects_the_first_even_after_rewrite() {
    let directory = Directory::new();
    let path = directory.path().join("snap");
    let mut first = open(&path);
    assert!(!first.is_shared());
    assert!(open(&path).is_shared());
    first.write(&replace("clock: 7\n")).unwrap();
    assert!(open(&path).is_shared());
    drop(first);
    assert!(!open(&path).is_shared());
}

#[test]
fn path_that_is_not_a_regular_file_is_rejected() {
    let directory = Directory::new();
    for (path, reason) in [
        (directory.path().join("no/snap"), "No such file or directory"),
        (directory.path().to_owned(), "Is a directory"),
        ("/dev/null".into(), "not a regular file"),
    ] {
        let StepError { step, error } =
            SnapshotFile::open(FileSystem, &path, Replay::new(false)).unwrap_err();
        assert_eq!(step, "open");
        assert!(error.to_string().starts_with(reason), "{}", error);
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn writer_reads_the_file_and_reports_each_write() {
    let directory = Directory::new();
    let path = directory.write("snap", "clock: 5\n");
    let (writer, snapshot) = SnapshotWriter::open(path.clone(), false, false).await.unwrap();
    assert_eq!(snapshot.member_clock, 5);

    let (sender, result) = tokio::sync::oneshot::channel();
    writer.write(append("clock: 6\n", false), |written| drop(sender.send(written)));

    within(result).await.unwrap().unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "clock: 5\nclock: 6\n");
}

#[tokio::test]
async fn writer_that_survives_a_bad_disk_opens_the_file_at_a_later_write() {
    let directory = Directory::new();
    let path = directory.path().join("missing/snap");
    assert!(SnapshotWriter::open(path.clone(), false, false).await.is_err());

    let (writer, _) = SnapshotWriter::open(path.clone(), false, true).await.unwrap();
    assert!(writer.failure().get().is_some());
    fs::create_dir(directory.path().join("missing")).unwrap();

    let (sender, result) = tokio::sync::oneshot::channel();
    writer.write(append("clock: 6\n", true), |written| drop(sender.send(written)));

    within(result).await.unwrap().unwrap();
    assert_eq!((fs::read_to_string(&path).unwrap().as_str(), writer.failure().get()), ("clock: 6\n", None));
}

#[test]
fn removed_file_is_created_again_by_next_rewrite() {
    let directory = Directory::new();
    let path = directory.path().join("snap");
    let mut writer = open(&path);
    fs::remove_file(&path).unwrap();
    writer.write(&append("clock: 6\n", false)).unwrap();
    writer.write(&replace("clock: 7\n")).unwrap();
    writer.write(&append("clock: 8\n", false)).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "clock: 7\nclock: 8\n");
}
