//! The output of an instance's `deploy` command: its end in memory, and all of it in a file.
//!
//! The file is only for people, so a deploy goes on without it if the disk is full.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use chrono::{Local, SecondsFormat};
use serfdom::files::create_private;
use serfdom_support::files::{FileError, directory_of};
use serfdom_support::shell::Log;
use tokio::task::spawn_blocking;

const DIRECTORY: &str = "deploy-logs";
/// A file of this size is renamed, and replaces the one that was renamed before.
const ROTATION_BYTES: u64 = 10 << 20;
/// How much of the output `serf deploy` and the agent's log get.
const TAIL_BYTES: usize = 1024;
const TAIL_LINES: usize = 15;

/// The output of one run.
pub(super) struct DeployLog {
    path: PathBuf,
    tail: VecDeque<u8>,
    total: u64,
    /// Why the file lacks some of the output.
    error: Option<FileError>,
}

impl DeployLog {
    /// Appends a heading for a run.
    pub(super) async fn begin(data_dir: &Path, id: &str, version: &str) -> Self {
        // On Windows, a colon would name a stream of the file.
        let path = data_dir.join(DIRECTORY).join(format!("{}.log", id.replace(':', "+")));
        let path = std::path::absolute(&path).unwrap_or(path);
        let mut log = Self { path, tail: VecDeque::new(), total: 0, error: None };

        let time = Local::now().to_rfc3339_opts(SecondsFormat::Secs, true);
        log.store(format!("==> {time} deploying {version}\n").into_bytes()).await;
        log
    }

    /// The end of the output. If that isn't all, a last line names the file.
    pub(super) fn tail(mut self) -> String {
        let is_whole = self.total == self.tail.len() as u64;
        let text = String::from_utf8_lossy(self.tail.make_contiguous());
        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let text = lines[lines.len().saturating_sub(TAIL_LINES)..].concat();
        if is_whole && lines.len() <= TAIL_LINES {
            return text;
        }

        let place = match &self.error {
            Some(error) => error.to_string(),
            None if self.total > ROTATION_BYTES => {
                format!("more of the output is in {}", self.path.display())
            }
            None => format!("the whole output is in {}", self.path.display()),
        };
        format!("{}\n[{place}]\n", text.trim_end())
    }

    async fn store(&mut self, bytes: Vec<u8>) {
        let path = self.path.clone();
        if let Ok(Err(error)) = spawn_blocking(move || append(&path, &bytes)).await {
            self.error = Some(FileError::of("write", &self.path)(error));
        }
    }
}

impl Log for DeployLog {
    async fn write(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        self.tail.extend(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
        self.store(bytes.to_vec()).await;
    }

    fn rest(&self) -> (&Path, u64) {
        (&self.path, ROTATION_BYTES)
    }
}

/// It opens the file each time, because a program that an earlier run has started may have filled and renamed it.
fn append(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The output may be secret, and must not follow a link.
    let mut file = match fs::symlink_metadata(path) {
        Ok(found) if found.is_file() && found.len() < ROTATION_BYTES => {
            File::options().append(true).open(path)?
        }
        Ok(found) if found.is_file() => {
            fs::rename(path, path.with_extension("log.1"))?;
            create_private(path)?
        }
        _ => {
            fs::create_dir_all(directory_of(path))?;
            create_private(path)?
        }
    };
    file.write_all(bytes)
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    /// Returns the tail of a run that prints this.
    async fn run(data_dir: &Path, version: &str, output: &str) -> String {
        let mut log = DeployLog::begin(data_dir, "web", version).await;
        for chunk in output.as_bytes().chunks(64 << 10) {
            log.write(chunk).await;
        }
        log.tail()
    }

    #[tokio::test]
    async fn tail_has_only_the_last_run_and_names_the_file_if_it_is_cut() {
        let directory = Directory::new();
        let data_dir = directory.path().join("data");
        let path = data_dir.join("deploy-logs/web.log");

        for long in
            ["cause\n".to_owned() + &"trace\n".repeat(TAIL_LINES), "cause".to_owned() + &"x".repeat(2000)]
        {
            let tail = run(&data_dir, "v1", &long).await;
            assert!(!tail.contains("cause") && tail.ends_with(&format!("{}]\n", path.display())), "{tail}");
        }
        assert_eq!(run(&data_dir, "v2", "no space left\n").await, "no space left\n");
        assert_eq!(run(&data_dir, "v3", "").await, "");

        let all = fs::read_to_string(path).expect("it exists");
        assert_eq!(all.matches("deploying v1\ncause").count(), 2, "{all}");
    }

    #[tokio::test]
    async fn endless_output_takes_two_files() {
        let directory = Directory::new();
        let data_dir = directory.path().join("data");
        let tail = run(&data_dir, "v1", &("x".repeat(3 * ROTATION_BYTES as usize) + "\nthe end")).await;
        assert!(tail.contains("the end\n[more of the output"), "{tail}");

        let files = fs::read_dir(data_dir.join(DIRECTORY)).expect("it exists").flatten();
        let sizes: Vec<u64> = files.flat_map(|file| file.metadata()).map(|it| it.len()).collect();
        assert!(
            sizes.len() == 2 && sizes.iter().all(|size| *size <= ROTATION_BYTES + (64 << 10)),
            "{sizes:?}"
        );
    }

    #[tokio::test]
    async fn tail_needs_no_file() {
        let directory = Directory::new();
        let data_dir = directory.write("data", "");

        assert_eq!(run(&data_dir, "v1", "no space left\n").await, "no space left\n");
        assert!(run(&data_dir, "v1", &"a line\n".repeat(100)).await.contains("a line\n[write "));
    }
}
