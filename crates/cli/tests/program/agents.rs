//! Agents that run as processes, and commands against any agent.
//!
//! A test needs a process for signals, exit codes, console output, flags, environment variables, relative paths, limits of
//! files and memory, template workers, and HashiCorp's agent. Other tests use `InProcess`.

use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};

use serfdom_testing::{Directory, skip};

use crate::harness::host::{Host, free_address};
use crate::harness::wait::until;

/// The program that an agent runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    /// The program of this project.
    Ours,
    /// HashiCorp's Serf.
    Go,
}

const GO: &str = "/usr/bin/serf";
const NO_PROC: &str = "this system has no /proc";

impl Program {
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Ours => env!("CARGO_BIN_EXE_serf"),
            Self::Go => GO,
        }
    }
}

/// Encryption keys of 16 and 32 bytes.
pub(crate) const KEYS: [&str; 2] =
    ["MDEyMzQ1Njc4OWFiY2RlZg==", "MDEyMzQ1Njc4OWFiY2RlZmdoaWprbG1ub3BxcnN0dXY="];

/// Returns whether HashiCorp's agent is installed. If not, reports a skip.
pub(crate) fn hashicorp_serf_is_installed() -> bool {
    let here = Path::new(GO).exists();
    if !here {
        skip(&format!("{GO} is not installed (apt-get install serf)"));
    }
    here
}

/// The process of `serf agent`, whose working directory is that of its host. Dropping it kills the process.
pub(crate) struct Agent {
    host: Host,
    pub(crate) program: Program,
    flags: Vec<String>,
    /// Whether `-node` sets the name. Otherwise the configuration must have it.
    pub(crate) has_name_flag: bool,
    starts: u32,
    /// Shell commands that run before the agent starts.
    pub(crate) before: &'static str,
    /// Additional environment variables.
    pub(crate) environment: Vec<(&'static str, String)>,
    child: Option<Child>,
}

impl Agent {
    pub(crate) fn new(program: Program, name: &str, flags: &[&str]) -> Self {
        let host = Host {
            name: name.into(),
            gossip: free_address(),
            // It has another IP address: a port that is free on the same one may still be the gossip port.
            rpc: free_address(),
            directory: Directory::new(),
            log_file: "log.0".into(),
        };
        Self {
            host,
            program,
            flags: flags.iter().map(ToString::to_string).collect(),
            has_name_flag: true,
            starts: 0,
            before: "",
            environment: Vec::new(),
            child: None,
        }
    }

    pub(crate) fn started(program: Program, name: &str, flags: &[&str]) -> Self {
        let mut agent = Self::new(program, name, flags);
        agent.start(&[]);
        agent
    }

    /// Makes the agent serve RPC on a Unix socket in its directory.
    pub(crate) fn at_socket(mut self) -> Self {
        self.rpc = format!("unix:{}", self.socket().display());
        self
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.path("rpc.sock")
    }

    /// Starts the agent and waits until it responds to RPC.
    pub(crate) fn start(&mut self, more: &[&str]) {
        self.spawn(more);
        until(&format!("{} answers", self.name), || {
            let child = self.child.as_mut().expect("it was spawned");
            if let Some(status) = child.try_wait().expect("a child can be waited for") {
                panic!("{} ended with {status} at its start:\n{}", self.name, self.log());
            }
            self.host.request(async |client| client.stats().await).ok()
        });
    }

    pub(crate) fn spawn(&mut self, more: &[&str]) {
        self.starts += 1;
        self.log_file = format!("log.{}", self.starts);
        let log = std::fs::File::create(self.path(&self.log_file)).expect("a log file");
        let both = (log.try_clone().expect("a file can be shared").into(), log.into());
        self.spawn_with(more, both);
    }

    /// Starts the agent with its output connected to a pipe. The test does not read the pipe while the agent runs.
    pub(crate) fn spawn_unread(&mut self) -> ChildStdout {
        self.spawn_with(&[], (Stdio::piped(), Stdio::null()));
        self.child.as_mut().and_then(|child| child.stdout.take()).expect("a pipe")
    }

    fn spawn_with(&mut self, more: &[&str], (stdout, stderr): (Stdio, Stdio)) {
        let child = Command::new("sh")
            .args(["-c", &format!("{}exec \"$0\" \"$@\"", self.before), self.program.path(), "agent"])
            .args(self.has_name_flag.then(|| format!("-node={}", self.name)))
            .args([
                format!("-bind={}", self.gossip),
                format!("-rpc-addr={}", self.rpc),
                "-profile=local".into(),
                "-log-level=debug".into(),
            ])
            .args(&self.flags)
            .args(more)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .expect("the program starts");
        self.child = Some(child);
    }

    /// Starts `serf monitor` for the agent.
    pub(crate) fn monitor(&self) -> Monitor {
        self.monitor_with(&[])
    }

    pub(crate) fn monitor_with(&self, flags: &[&str]) -> Monitor {
        let path = self.path("monitor");
        let out = std::fs::File::create(&path).expect("a file for the output");
        let child = Command::new(Program::Ours.path())
            .args(["monitor", &format!("-rpc-addr={}", self.rpc)])
            .args(flags)
            .stdin(Stdio::null())
            .stdout(out)
            .spawn()
            .expect("the program starts");
        Monitor { child, path }
    }

    /// Returns the number of open files, or reports a skip on systems without `/proc`.
    pub(crate) fn open_files(&self) -> Option<usize> {
        let pid = self.child.as_ref().expect("it runs").id();
        std::fs::read_dir(format!("/proc/{pid}/fd")).inspect_err(|_| skip(NO_PROC)).ok().map(Iterator::count)
    }

    /// Returns the peak of the agent's resident memory in KiB. The program itself doesn't count, because its size
    /// depends on the build. It reports a skip on systems without `/proc`.
    pub(crate) fn peak_memory(&self) -> Option<u64> {
        let pid = self.child.as_ref().expect("it runs").id();
        let status =
            std::fs::read_to_string(format!("/proc/{pid}/status")).inspect_err(|_| skip(NO_PROC)).ok()?;
        let line = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        let number = |name: &str| line(name)?.trim().strip_suffix(" kB")?.parse::<u64>().ok();
        Some(number("VmHWM:").expect("the peak") - number("RssFile:").expect("the mapped files"))
    }

    /// Kills the agent without a graceful leave.
    pub(crate) fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Kills the agent after a peer has probed it. Only then does that peer take a refused connection for a crash, which
    /// saves the time of a suspicion.
    pub(crate) fn kill_after_probe_by(&mut self, peer: &Host) {
        let what = format!("{} has probed {}", peer.name, self.name);
        let name = self.name.as_str();
        until(&what, || peer.request(async |client| client.coordinate(name).await).ok().flatten());
        self.kill();
    }

    pub(crate) fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().expect("it runs").id().to_string();
        let done = Command::new("kill").args([signal, &pid]).status().expect("kill is there");
        assert!(done.success());
    }

    /// Waits for the agent to exit and returns its exit code.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        // Keep the child until it has exited: if it never does, `drop` kills it.
        let what = format!("{} ends", self.name);
        let child = self.child.as_mut().expect("it runs");
        let status = until(&what, || child.try_wait().expect("a child can be waited for"));
        self.child = None;
        status.code()
    }
}

impl Deref for Agent {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.host
    }
}

impl DerefMut for Agent {
    fn deref_mut(&mut self) -> &mut Host {
        &mut self.host
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Host {
    /// Runs a command of this project's program against the agent.
    pub(crate) fn cli(&self, command: &str, args: &[&str]) -> Output {
        cli(Program::Ours, command, &self.rpc, args)
    }
}

/// A running `serf monitor`.
pub(crate) struct Monitor {
    child: Child,
    path: PathBuf,
}

impl Monitor {
    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.path).unwrap_or_default()).into_owned()
    }

    pub(crate) fn wait_for(&self, text: &str) {
        until(&format!("the monitor shows {text:?}"), || self.output().contains(text).then_some(()));
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(crate) fn cli(program: Program, command: &str, rpc: &str, args: &[&str]) -> Output {
    Command::new(program.path())
        .arg(command)
        .arg(format!("-rpc-addr={rpc}"))
        .args(args)
        .stdin(Stdio::null())
        .output()
        .expect("the program starts")
}
