//! Commands as process 1, as in a container without an init program.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::process::{Command, Stdio};

use serfdom_testing::skip;

use crate::agents::{Agent, Program};
use crate::harness::host::Host;
use crate::harness::wait::until;
use crate::kv::kv;
use crate::service_discovery::KillOnDrop;

const SEPARATE: [&str; 4] = ["--pid", "--fork", "--kill-child", "--mount-proc"];
const O_NONBLOCK: i32 = 0o4000;

/// A command in its own process namespace. It writes to the file `output`.
struct Container(KillOnDrop);

impl Container {
    fn start(agent: &Host, arguments: &[&str]) -> Self {
        let output = File::create(agent.path("output")).expect("a file");
        // A shell makes its background jobs ignore SIGINT, and all their descendants inherit that.
        let mut command = Command::new("env");
        command
            .args(["--default-signal=INT", "unshare"])
            .args(SEPARATE)
            .arg(Program::Ours.path())
            .args(arguments);
        command.env("SERF_RPC_ADDR", &agent.rpc).current_dir(agent.path("")).stdin(Stdio::piped());
        command.stdout(output.try_clone().expect("a copy")).stderr(output);
        Self(KillOnDrop(command.spawn().expect("it starts")))
    }

    /// The ID of process 1 outside the namespace.
    fn first_process(&self) -> String {
        until("process 1 starts", || children(&self.0.0.id().to_string()).pop())
    }

    fn stop(mut self, signal: &str) -> Option<i32> {
        assert!(
            Command::new("kill").args([signal, &self.first_process()]).status().expect("it runs").success()
        );
        self.exit_code()
    }

    fn exit_code(&mut self) -> Option<i32> {
        until("process 1 exits", || self.0.0.try_wait().expect("a child")).code()
    }
}

/// They include zombies.
fn children(parent: &str) -> Vec<String> {
    let line = format!("\nPPid:\t{parent}\n");
    let is_child =
        |id: &String| fs::read_to_string(format!("/proc/{id}/status")).is_ok_and(|it| it.contains(&line));
    let entries = fs::read_dir("/proc").expect("a directory").flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).filter(is_child).collect()
}

fn agent_if_permitted() -> Option<Agent> {
    let tried = Command::new("unshare").args(SEPARATE).arg("true").stderr(Stdio::null()).status();
    if !tried.is_ok_and(|status| status.success()) {
        skip("process namespaces are not permitted here");
        return None;
    }
    Some(Agent::started(Program::Ours, "first", &["-data-dir=data"]))
}

fn wait_for_output(agent: &Host, text: &str) {
    until(&format!("the output has {text:?}"), || agent.read("output").contains(text).then_some(()));
}

#[test]
fn render_as_process_1_reaps_orphans_and_gets_the_exit_code_of_its_command() {
    let Some(agent) = agent_if_permitted() else { return };
    agent.write("in", "{{ kv('code', default=0) }}");
    let then = "-then=sleep 0.1 >/dev/null 2>&1 & exit $(cat out)";
    let render = Container::start(&agent, &["render", "in", "-to=out", "-wait=1ms", then]);
    wait_for_output(&agent, "updated out");

    kv(&agent, &["put", "code", "3"]);
    wait_for_output(&agent, "exit status 3");
    until("no zombie is left", || (children(&render.first_process()).len() <= 1).then_some(()));
    assert_eq!(render.stop("-TERM"), Some(0));
}

#[test]
fn commands_as_process_1_obey_the_stop_signals() {
    let Some(agent) = agent_if_permitted() else { return };
    kv(&agent, &["put", "key", "value"]);

    for (arguments, output) in [
        (&["monitor", "-log-level=debug"][..], "[INFO]"),
        (&["members", "-watch"], "first"),
        (&["kv", "watch"], "value"),
    ] {
        for (signal, code) in [("-TERM", 143), ("-INT", 0)] {
            let command = Container::start(&agent, arguments);
            wait_for_output(&agent, output);
            assert_eq!(command.stop(signal), Some(code), "{arguments:?} {signal}");
        }
    }
}

#[test]
fn commands_as_process_1_obey_the_stop_signals_while_their_start_hangs() {
    let Some(agent) = agent_if_permitted() else { return };
    let pipe = agent.path("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("it runs").success());

    for arguments in [["agent", "-config-file=pipe"], ["monitor", "-rpc-auth-file=pipe"]] {
        for (signal, code) in [("-TERM", 143), ("-INT", 130)] {
            let command = Container::start(&agent, &arguments);
            // This fails until the pipe has a reader, which then waits for data.
            let open = || File::options().write(true).custom_flags(O_NONBLOCK).open(&pipe).ok();
            let _writer = until("the command reads the pipe", open);
            assert_eq!(command.stop(signal), Some(code), "{arguments:?} {signal}");
        }
    }
}

#[test]
fn job_of_once_as_process_1_keeps_its_signals_and_its_exit_code() {
    let Some(agent) = agent_if_permitted() else { return };
    let once = |script| Container::start(&agent, &["once", "job", "--", "sh", "-c", script]);

    assert_eq!(once("(true &); exit 7").exit_code(), Some(7));

    for (script, signal, code) in [
        ("echo started; exec sleep 600", "-TERM", 143),
        ("trap 'exit 5' USR1; echo started; sleep 600 & wait", "-USR1", 5),
    ] {
        let job = once(script);
        wait_for_output(&agent, "started");
        assert_eq!(job.stop(signal), Some(code), "{script}");
    }
}
