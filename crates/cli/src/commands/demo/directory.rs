//! The temporary directory, in which the machines remember their versions.
//!
//! A killed demo can't remove it, and a machine can't know whether another one still writes there. So a process of its
//! own keeps the directory. Its standard input is the standard error of all machines, and only ends when they and the
//! demo have exited.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, BufRead, BufReader, PipeWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use crate::output::error_line;

/// Turns `serf demo` into the keeper of the directory.
pub(super) const KEEPER_VARIABLE: &str = "SERFDOM_DEMO_KEEPER";

pub(super) struct Directory {
    /// `None` without a writable place, as in the container image. The demo then has no deploys.
    pub(super) path: Option<String>,
    keeper: PipeWriter,
}

impl Directory {
    pub(super) fn create(program: &Path) -> io::Result<Self> {
        let (input, keeper) = io::pipe()?;
        let mut command = Command::new(program);
        command.args(["demo", "directory"]).env(KEEPER_VARIABLE, "1").stdin(input).stdout(Stdio::piped());
        // A signal from the terminal must not end it before the machines.
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);

        let output = command.spawn()?.stdout.expect("the output is a pipe");
        let mut answer = String::new();
        BufReader::new(output).read_line(&mut answer)?;
        Ok(Self { path: serde_json::from_str(&answer)?, keeper })
    }

    /// The directory stays for as long as a process has this as its standard error.
    pub(super) fn hold(&self) -> io::Result<PipeWriter> {
        self.keeper.try_clone()
    }
}

impl Drop for Directory {
    // The keeper would only do this after the demo has exited.
    fn drop(&mut self) {
        let _ = self.path.as_ref().map(std::fs::remove_dir_all);
    }
}

/// Creates the directory, prints its path as JSON, and removes it at the end of the input.
pub(super) fn keep() {
    let path = std::env::temp_dir().join(format!("serf-demo-{:016x}", RandomState::new().hash_one(0)));
    let path = path.to_str().filter(|path| std::fs::create_dir(path).is_ok());
    // It only fails if the demo has been killed, and then the input ends too.
    let _ = writeln!(io::stdout(), "{}", serde_json::json!(path));

    for line in io::stdin().lock().split(b'\n').map_while(Result::ok) {
        error_line(&String::from_utf8_lossy(&line));
    }
    let _ = path.map(std::fs::remove_dir_all);
}
