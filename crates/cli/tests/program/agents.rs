//! Agents under test: starts them, runs commands against them, and kills them when a test ends.

use std::net::{TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The program that an agent runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    /// The program of this project.
    Ours,
    /// HashiCorp's Serf.
    Go,
}

const GO: &str = "/usr/bin/serf";
/// Maximum time to wait for a condition. It is long because test machines may be heavily loaded.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(90);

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

/// Returns whether HashiCorp's agent is installed. If not, prints that the test is skipped.
pub(crate) fn hashicorp_serf_is_installed(test: &str) -> bool {
    let here = Path::new(GO).exists();
    if !here {
        eprintln!("{test}: skipped, {GO} is not installed (apt-get install serf)");
    }
    here
}

pub(crate) struct Agent {
    pub(crate) name: String,
    pub(crate) program: Program,
    pub(crate) gossip: String,
    pub(crate) rpc: String,
    flags: Vec<String>,
    dir: PathBuf,
    starts: u32,
    /// Shell commands that run before the agent starts.
    pub(crate) before: &'static str,
    /// Additional environment variables.
    pub(crate) environment: Vec<(&'static str, String)>,
    child: Option<Child>,
}

static NEXT: AtomicU32 = AtomicU32::new(0);

/// Returns a loopback address for this process, with a port that is free for TCP and UDP.
fn free_address() -> (String, u16) {
    let n = NEXT.fetch_add(1, Ordering::Relaxed) + 1;
    let pid = std::process::id();
    let host = format!("127.{}.{}.{}", 64 + pid % 128, pid / 128 % 250 + 1, n % 250 + 1);
    for _ in 0..50 {
        let tcp = TcpListener::bind((host.as_str(), 0)).expect("loopback addresses can be bound");
        let port = tcp.local_addr().expect("it is bound").port();
        if UdpSocket::bind((host.as_str(), port)).is_ok() {
            return (host, port);
        }
    }
    panic!("no free port on {host}");
}

impl Agent {
    pub(crate) fn new(program: Program, name: &str, flags: &[&str]) -> Self {
        let (host, port) = free_address();
        // Use another host: a port that is free there may still be the gossip port here.
        let (rpc_host, rpc_port) = free_address();
        let dir = std::env::temp_dir().join(format!("serf-test-{}-{host}-{port}-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a temporary directory");
        Self {
            name: name.into(),
            program,
            gossip: format!("{host}:{port}"),
            rpc: format!("{rpc_host}:{rpc_port}"),
            flags: flags.iter().map(ToString::to_string).collect(),
            dir,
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

    /// Returns the path of a file in the agent's working directory.
    pub(crate) fn path(&self, file: &str) -> PathBuf {
        self.dir.join(file)
    }

    /// Writes a file to the agent's working directory, so that flags can name it without a path.
    pub(crate) fn write(&self, file: &str, content: &str) {
        std::fs::write(self.path(file), content).expect("a file can be written");
    }

    /// Returns the content of such a file, or an empty string if it does not exist.
    pub(crate) fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path(file)).unwrap_or_default()).into_owned()
    }

    /// Starts the agent and waits until it responds to RPC.
    pub(crate) fn start(&mut self, more: &[&str]) {
        self.spawn(more);
        until(&format!("{} answers", self.name), || {
            let child = self.child.as_mut().expect("it was spawned");
            if let Some(status) = child.try_wait().expect("a child can be waited for") {
                panic!("{} ended with {status} at its start:\n{}", self.name, self.log());
            }
            self.cli("info", &[]).status.success().then_some(())
        });
    }

    pub(crate) fn spawn(&mut self, more: &[&str]) {
        self.starts += 1;
        let log = std::fs::File::create(self.log_path()).expect("a log file");
        let both = (log.try_clone().expect("a file can be shared").into(), log.into());
        self.spawn_with(more, both);
    }

    /// Starts the agent with its output connected to a pipe. The test does not read the pipe while the agent runs.
    pub(crate) fn spawn_unread(&mut self) -> ChildStdout {
        self.starts += 1;
        self.spawn_with(&[], (Stdio::piped(), Stdio::null()));
        self.child.as_mut().and_then(|child| child.stdout.take()).expect("a pipe")
    }

    fn spawn_with(&mut self, more: &[&str], (stdout, stderr): (Stdio, Stdio)) {
        let child = Command::new("sh")
            .args(["-c", &format!("{}exec \"$0\" \"$@\"", self.before), self.program.path(), "agent"])
            .args([
                format!("-node={}", self.name),
                format!("-bind={}", self.gossip),
                format!("-rpc-addr={}", self.rpc),
                "-profile=local".into(),
                "-log-level=debug".into(),
            ])
            .args(&self.flags)
            .args(more)
            .envs(self.environment.iter().map(|(name, value)| (name, value)))
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()
            .expect("the program starts");
        self.child = Some(child);
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join(format!("log.{}", self.starts))
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Runs a command of this project's program against the agent.
    pub(crate) fn cli(&self, command: &str, args: &[&str]) -> Output {
        cli(Program::Ours, command, &self.rpc, args)
    }

    /// Starts `serf monitor` for the agent.
    pub(crate) fn monitor(&self) -> Monitor {
        self.monitor_with(&[])
    }

    pub(crate) fn monitor_with(&self, flags: &[&str]) -> Monitor {
        let path = self.dir.join("monitor");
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

    /// Joins the cluster of another agent.
    pub(crate) fn join(&self, other: &Self) {
        let out = self.cli("join", &[&other.gossip]);
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        assert_eq!(
            text, "Successfully joined cluster by contacting 1 nodes.\n",
            "{} joins {}",
            self.name, other.name
        );
    }

    /// Returns the name, status and tags of each member as this agent sees them, sorted by name.
    pub(crate) fn members(&self) -> Vec<(String, String, String)> {
        let out = self.cli("members", &["-format=json"]);
        assert!(out.status.success(), "members: {}", String::from_utf8_lossy(&out.stdout));
        let doc: serde_json::Value = serde_json::from_slice(&out.stdout).expect("it is JSON");
        let text = |v: &serde_json::Value| v.as_str().unwrap_or_default().to_string();
        let mut members: Vec<_> = doc["members"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|m| {
                let mut tags: Vec<_> = m["tags"]
                    .as_object()
                    .into_iter()
                    .flatten()
                    .map(|(k, v)| format!("{k}={}", text(v)))
                    .collect();
                tags.sort();
                (text(&m["name"]), text(&m["status"]), tags.join(","))
            })
            .collect();
        members.sort();
        members
    }

    pub(crate) fn status_of(&self, name: &str) -> Option<String> {
        self.members().into_iter().find(|m| m.0 == name).map(|m| m.1)
    }

    pub(crate) fn wait_status(&self, name: &str, status: &str) {
        until(&format!("{name} is {status} to {}", self.name), || {
            (self.status_of(name).as_deref() == Some(status)).then_some(())
        });
    }

    pub(crate) fn wait_log(&self, text: &str) {
        until(&format!("{} logs {text:?}", self.name), || self.log().contains(text).then_some(()));
    }

    /// Returns the number of open files, or `None` on systems without `/proc`.
    pub(crate) fn open_files(&self) -> Option<usize> {
        let pid = self.child.as_ref().expect("it runs").id();
        std::fs::read_dir(format!("/proc/{pid}/fd")).ok().map(Iterator::count)
    }

    /// Returns the agent's anonymous memory, and the peak of its resident memory including the program, in
    /// KiB. `None` on systems without `/proc`.
    pub(crate) fn memory(&self) -> Option<(u64, u64)> {
        let pid = self.child.as_ref().expect("it runs").id();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
        let line = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        let number = |name: &str| line(name)?.trim().strip_suffix(" kB")?.parse().ok();
        Some((number("RssAnon:")?, number("VmHWM:")?))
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
    pub(crate) fn kill_after_probe_by(&mut self, peer: &Self) {
        let what = format!("{} has probed {}", peer.name, self.name);
        until(&what, || peer.cli("rtt", &[&self.name]).status.success().then_some(()));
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

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {} ({:?})\n{}", self.name, self.program, self.log());
        }
        let _ = std::fs::remove_dir_all(&self.dir);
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

/// Polls until `probe` returns a value. Panics after [`WAIT_MAX`].
pub(crate) fn until<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + WAIT_MAX;
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(Instant::now() < end, "not within {WAIT_MAX:?}: {what}");
        std::thread::sleep(Duration::from_millis(30)); // between polls
    }
}

/// Waits until all agents see each other as alive.
pub(crate) fn converge(agents: &[&Agent]) {
    for agent in agents {
        for other in agents {
            agent.wait_status(&other.name, "alive");
        }
    }
}
