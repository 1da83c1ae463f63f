//! The file that gets the output of an instance's `deploy` command.
//!
//! A pipe would close with the agent, and kill a program that the command has left running.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use chrono::{Local, SecondsFormat};
use serfdom::files::create_private;
use serfdom_support::files::FileError;

const DIRECTORY: &str = "deploy-logs";
/// A larger file is renamed before the next run, and replaces the one that was renamed before.
const ROTATION_BYTES: u64 = 10 << 20;
/// How much of the output `serf deploy` and the agent's log get.
const TAIL_BYTES: u64 = 1024;
const TAIL_LINES: usize = 15;

/// The part of the file that one run writes.
pub(super) struct DeployLog {
    path: PathBuf,
    start: u64,
}

impl DeployLog {
    /// Appends a heading for a run. Returns the file for its output too.
    pub(super) fn begin(data_dir: &Path, id: &str, version: &str) -> Result<(Self, File), FileError> {
        let directory = data_dir.join(DIRECTORY);
        fs::create_dir_all(&directory).map_err(FileError::of("create", &directory))?;

        // On Windows, a colon would name a stream of the file.
        let path = directory.join(format!("{}.log", id.replace(':', "+")));
        let (file, start) = open(&path, version).map_err(FileError::of("write", &path))?;
        Ok((Self { path, start }, file))
    }

    /// The end of the output. If that isn't all, a last line names the file.
    pub(super) fn tail(&self) -> String {
        let path = std::path::absolute(&self.path).unwrap_or_else(|_| self.path.clone());
        match self.read_tail() {
            Ok((text, true)) => text,
            Ok((text, false)) => {
                format!("{}\n[the whole output is in {}]\n", text.trim_end(), path.display())
            }
            Err(error) => format!("[{}]\n", FileError::of("read", &path)(error)),
        }
    }

    /// Also returns whether that is the whole output.
    fn read_tail(&self) -> io::Result<(String, bool)> {
        let mut file = File::open(&self.path)?;
        let start = self.start.max(file.metadata()?.len().saturating_sub(TAIL_BYTES));
        file.seek(SeekFrom::Start(start))?;

        let mut bytes = Vec::new();
        file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
        let text = String::from_utf8_lossy(&bytes);

        let lines: Vec<&str> = text.split_inclusive('\n').collect();
        let omitted = lines.len().saturating_sub(TAIL_LINES);
        Ok((lines[omitted..].concat(), start == self.start && omitted == 0))
    }
}

/// Returns the file, and its length after the heading.
fn open(path: &Path, version: &str) -> io::Result<(File, u64)> {
    if fs::metadata(path).is_ok_and(|file| file.len() > ROTATION_BYTES) {
        fs::rename(path, path.with_extension("log.1"))?;
    }

    // The output may be secret, and must not follow a link.
    let exists = fs::symlink_metadata(path).is_ok_and(|file| file.is_file());
    let mut file = if exists { File::options().append(true).open(path)? } else { create_private(path)? };

    let time = Local::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    file.write_all(format!("==> {time} deploying {version}\n").as_bytes())?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

#[cfg(test)]
mod tests {
    use serfdom_testing::Directory;

    use super::*;

    /// Returns the tail of a run that prints this.
    fn run(data_dir: &Path, version: &str, output: &str) -> String {
        let (log, mut file) = DeployLog::begin(data_dir, "web", version).expect("the directory is writable");
        file.write_all(output.as_bytes()).expect("it is open");
        log.tail()
    }

    #[test]
    fn tail_has_only_the_last_run_and_names_the_file_if_it_is_cut() {
        let directory = Directory::new();
        let data_dir = directory.path().join("data");
        let path = data_dir.join("deploy-logs/web.log");

        for long in
            ["cause\n".to_owned() + &"trace\n".repeat(TAIL_LINES), "cause".to_owned() + &"x".repeat(2000)]
        {
            let tail = run(&data_dir, "v1", &long);
            assert!(!tail.contains("cause") && tail.ends_with(&format!("{}]\n", path.display())), "{tail}");
        }
        assert_eq!(run(&data_dir, "v2", "no space left\n"), "no space left\n");
        assert_eq!(run(&data_dir, "v3", ""), "");

        let all = fs::read_to_string(path).expect("it exists");
        assert_eq!(all.matches("deploying v1\ncause").count(), 2, "{all}");
    }

    #[test]
    fn large_file_is_renamed_before_the_next_run() {
        let directory = Directory::new();
        let data_dir = directory.path().join("data");
        run(&data_dir, "v1", &"x".repeat(ROTATION_BYTES as usize));
        run(&data_dir, "v2", "");

        let size = |name| fs::metadata(data_dir.join(DIRECTORY).join(name)).expect("it exists").len();
        assert!(size("web.log") < 100 && size("web.log.1") > ROTATION_BYTES);
    }
}
