//! `serf demo`, with pipes in place of a terminal. `tests/integration/guides/quickstart.py` runs it on a terminal.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::Write;
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use serfdom_testing::Directory;

use crate::agents::{Program, cli};
use crate::harness::http::{connect, get};
use crate::harness::wait::{WAIT_MAX, until};

const ALL_BACK: &str = "passing. In rotation: web-1, web-2, web-3\n";
/// The demo itself, the keeper of its directory, and four machines.
const PROCESSES: usize = 6;

struct Demo {
    process: Child,
    /// Its working, home and temporary directory, which holds the file with its output.
    directory: Directory,
}

impl Demo {
    fn spawn(input: Stdio) -> Self {
        let directory = Directory::new();
        let process = Command::new(Program::Ours.path())
            .arg("demo")
            .current_dir(directory.path())
            .envs(["HOME", "TMPDIR", "PATH"].map(|name| (name, directory.path())))
            // The settings of the user's real agent must not reach the demo.
            .envs([("SERF_CONFIG_ENV", "1"), ("SERF_DATA_DIR", "data"), ("SERF_RPC_AUTH", "secret")])
            .stdin(input)
            .stdout(File::create(directory.path().join("output")).expect("a file"))
            .spawn()
            .expect("the program starts");
        Self { process, directory }
    }

    fn started(input: Stdio) -> Self {
        let demo = Self::spawn(input);
        demo.wait_for(0, "Ctrl-C");
        demo
    }

    fn output(&self) -> String {
        fs::read_to_string(self.directory.path().join("output")).expect("the output")
    }

    fn wait_for(&self, offset: usize, text: &str) {
        until(&format!("the demo prints {text:?}"), || self.output()[offset..].contains(text).then_some(()));
    }

    /// Types a line, and waits for the answer.
    fn enter(&self, line: impl AsRef<[u8]>, answer: &str) {
        let offset = self.output().len();
        let mut input = self.process.stdin.as_ref().expect("a pipe");
        input.write_all(&[line.as_ref(), b"\n"].concat()).expect("the demo reads");
        self.wait_for(offset, answer);
    }

    /// The address in the first line with this text.
    fn address(&self, label: &str) -> String {
        self.wait_for(0, "Ctrl-C");
        let output = self.output();
        let line = output.lines().find(|line| line.contains(label)).expect(label);
        line[line.find("127.0.0.1:").expect("an address")..].trim_end_matches('/').to_owned()
    }

    /// Counts the processes that run in its directory, whoever their parent is.
    fn processes(&self) -> usize {
        let directory = self.directory.path().canonicalize().expect("it exists");
        let all = fs::read_dir("/proc").expect("the processes").flatten();
        all.filter(|entry| entry.path().join("cwd").read_link().is_ok_and(|path| path == directory)).count()
    }

    fn files(&self) -> Vec<OsString> {
        let files = fs::read_dir(self.directory.path()).expect("it exists").flatten();
        files.map(|file| file.file_name()).collect()
    }

    fn signal(&self, signal: &str) {
        let status = Command::new("kill").args([signal, &self.process.id().to_string()]).status();
        assert!(status.expect("kill is there").success());
    }

    /// Waits for the exit code, and checks that no process and no file is left.
    fn end(&mut self) -> Option<i32> {
        let status = until("the demo ends", || self.process.try_wait().expect("a child"));
        until("all machines end", || (self.processes() == 0).then_some(()));
        assert_eq!(self.files(), ["output"]);
        status.code()
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("{}", self.output());
        }
    }
}

#[test]
fn killed_machine_leaves_the_rotation_and_returns_even_if_its_ports_are_taken() {
    let mut demo = Demo::started(Stdio::piped());
    let address = demo.address("web-2");

    demo.enter("kill web-2", "web-2: failed. In rotation: web-1, web-3\n");
    assert_eq!(demo.processes(), PROCESSES - 1);
    demo.enter("break web-2", "web-2 is down.");

    let _other_program = until("the port is free", || TcpListener::bind(&address).ok());
    demo.enter("revive web-2", ALL_BACK);
    assert_eq!(get(&demo.address("has moved"), "/").body, "Hello from web-2\n");

    demo.enter("quit", "");
    assert_eq!(demo.end(), Some(0));
}

#[test]
fn broken_web_server_fails_its_health_check_until_it_is_revived() {
    let demo = Demo::started(Stdio::piped());
    let address = demo.address("web-1");
    let _idle_browser = connect(&address);

    demo.enter("crash web-3", "web-3: failing. In rotation: web-1, web-2\n");
    demo.enter("break web-3", "web-3 is already crashed.");
    demo.enter("revive web-3", "web-3: passing. In rotation: web-1, web-2, web-3\n");

    demo.enter("break web-1", "web-1: failing. In rotation: web-2, web-3\n");
    assert_eq!(get(&address, "/").status, 500);

    demo.enter("revive web-1", ALL_BACK);
    assert_eq!(get(&address, "/").status, 200);
}

#[test]
fn demo_without_input_runs_until_a_signal_and_leaves_nothing_behind() {
    for (signal, code) in [("-KILL", None), ("-TERM", None), ("-INT", Some(0))] {
        let mut demo = Demo::started(Stdio::null());
        cli(Program::Ours, "drain", &demo.address("SERF_RPC_ADDR"), &["-node=web-3", "on"]);
        demo.wait_for(0, "web-3: drained.");
        assert_eq!(demo.processes(), PROCESSES);

        demo.signal(signal);
        assert_eq!(demo.end(), code, "{signal}");
    }
}

#[test]
fn demo_that_is_killed_while_it_starts_leaves_nothing_behind() {
    // What a kill interrupts depends on timing, so it takes many.
    for attempt in 0..40 {
        let mut demo = Demo::spawn(Stdio::null());
        let start = Instant::now();
        // The pauses of `until` would miss the moment after the directory appears.
        while demo.files() == ["output"] {
            assert!(start.elapsed() < WAIT_MAX, "the demo has no directory");
        }
        until("the next process starts", || (demo.processes() > attempt % PROCESSES).then_some(()));

        demo.process.kill().expect("it runs");
        assert_eq!(demo.end(), None);
    }
}

#[test]
fn two_demos_run_side_by_side_and_cannot_merge() {
    let [mut one, other] = [Stdio::null(), Stdio::null()].map(Demo::spawn);
    let members = get(&other.address("web UI"), "/v1/members").json();
    let seed = members["members"][0]["addr"].as_str().expect("an address");
    assert!(seed.starts_with("127.0.0.1:"), "{seed}");

    let join = cli(Program::Ours, "join", &one.address("SERF_RPC_ADDR"), &[seed]);
    assert!(String::from_utf8_lossy(&join.stdout).starts_with("Error joining"), "{join:?}");

    one.signal("-KILL");
    one.end();
    assert_eq!(other.processes(), PROCESSES);
    assert_eq!(get(&other.address("web-1"), "/").status, 200);
}

#[test]
fn bad_input_gets_an_explanation_and_stops_no_machine() {
    let demo = Demo::started(Stdio::piped());

    demo.enter("\u{feff} help \r", "crash a machine");
    demo.enter("kill", "doesn't understand 'kill'");
    demo.enter("kill lb-1", "'lb-1' is not a web server. Choose one of web-1, web-2, web-3.");
    demo.enter(b"kill \xff\x1b", "'\u{fffd}\\x1b' is not a web server");
    demo.enter(format!("kill web-1{}kill web-2", " ".repeat(100_000)), " ...'");
    demo.enter("revive web-1", "web-1 is already running.");
    assert_eq!(demo.processes(), PROCESSES);
}

#[test]
fn demo_ends_with_an_error_when_its_own_agent_leaves() {
    let mut demo = Demo::started(Stdio::null());
    cli(Program::Ours, "leave", &demo.address("SERF_RPC_ADDR"), &[]);

    assert_eq!(demo.end(), Some(1));
    assert!(demo.output().contains("lb-1 no longer answers"));
}
