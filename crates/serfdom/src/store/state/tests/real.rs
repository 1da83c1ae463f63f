//! Data directories on the real file system.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, fs};

use serfdom_proto::serf::state::Stored;
use tokio::sync::oneshot;

use super::{value, values};
use crate::runtime;
use crate::store::state::{self, DataDir, DataDirError, Options, StateWriter};
use crate::testing::{Directory, within};

/// Names the data directory of a child process.
const CHILD_DIRECTORY: &str = "SERFDOM_TEST_DATA_DIR";

/// An addition that replaces all earlier ones. About every twelfth causes a rewrite.
fn numbered(stamp: u64) -> Stored {
    values([value("k", stamp, &[stamp as u8; 32 << 10])])
}

async fn write(writer: &StateWriter, addition: Stored) {
    let (sender, result) = oneshot::channel();
    writer.write(addition, |written| drop(sender.send(written)));
    within(result).await.unwrap().unwrap();
}

async fn start(path: &Path) -> (StateWriter, Stored) {
    let runtime = runtime::current().unwrap();
    let (directory, stored) = state::open(path, Options::default(), &*runtime).await.unwrap();
    (StateWriter::start(directory, &runtime), stored)
}

#[tokio::test(start_paused = true)]
async fn writer_keeps_the_file_small_and_private_and_releases_it() {
    let parent = Directory::new();
    let path = parent.path().join("new/data");
    let (writer, _) = start(&path).await;

    for stamp in 1..=25 {
        write(&writer, numbered(stamp)).await;
    }
    assert!(matches!(DataDir::open(&path, Options::default()), Err(DataDirError::InUse { .. })));
    let flush = writer.flush();
    drop(writer);
    flush.wait(&*runtime::current().unwrap()).await;

    assert_eq!(start(&path).await.1.values, numbered(25).values);
    assert!(fs::metadata(path.join("state.log")).unwrap().len() < 15 * (32 << 10));
    #[cfg(unix)]
    for (name, mode) in [("", 0o700), ("state.log", 0o600), ("lock", 0o600), ("owner", 0o600)] {
        use std::os::unix::fs::MetadataExt;
        assert_eq!(fs::metadata(path.join(name)).unwrap().mode() & 0o777, mode, "{name}");
    }
}

#[test]
fn unusable_path_is_named() {
    let parent = Directory::new();
    let file = parent.write("file", "");

    let error = DataDir::open(&file, Options::default()).err().unwrap();

    assert_eq!(
        crate::text::with_causes(&error),
        format!("cannot use {} for the node's data: not a directory", file.display())
    );
    assert!(matches!(DataDir::open(Path::new(""), Options::default()), Err(DataDirError::Io { .. })));
}

/// Runs itself as a child process, which writes and prints each confirmed stamp until it is killed.
#[tokio::test]
async fn confirmed_writes_survive_a_killed_process() {
    if let Some(path) = env::var_os(CHILD_DIRECTORY) {
        let (writer, stored) = start(path.as_ref()).await;
        for stamp in stored.values.first().map_or(1, |entry| entry.stamp + 1)..u64::MAX {
            write(&writer, numbered(stamp)).await;
            println!("\nconfirmed {stamp}");
        }
    }

    let directory = Directory::new();
    for writes in 1..=10 {
        let mut child = Command::new(env::current_exe().unwrap())
            .args(["confirmed_writes_survive_a_killed_process", "--nocapture"])
            .env(CHILD_DIRECTORY, directory.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let mut stamps = lines.filter_map(|line| line.strip_prefix("confirmed ")?.parse::<u64>().ok());

        let before_kill = stamps.nth(writes - 1).expect("the child writes");
        assert!(matches!(
            DataDir::open(directory.path(), Options::default()),
            Err(DataDirError::InUse { .. })
        ));
        child.kill().unwrap();
        child.wait().unwrap();
        let confirmed = stamps.last().unwrap_or(before_kill);

        let stored = DataDir::open(directory.path(), Options::default()).unwrap().to_stored();
        let allowed = [numbered(confirmed).values, numbered(confirmed + 1).values];
        assert!(allowed.contains(&stored.values), "confirmed {confirmed}");
    }
}
