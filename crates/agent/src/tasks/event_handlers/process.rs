//! One run of a script: starts it, writes its input, reads its output, and ends it after the timeout.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt::Display;
use std::future::pending;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem};

use futures_util::FutureExt;
use serfdom_agent_core::problems::Fault;
use serfdom_client::remote::queries::{HandlerResult, HandlerStatus};
use serfdom_config::events::VALUES_KIND;
use serfdom_support::platform::process::ProcessTree;
use serfdom_support::shell;
use serfdom_support::shell::exit_description;
use serfdom_support::text::{os_error, printable};
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStdin, Command};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// Maximum number of bytes of output in a response and in the log, as in HashiCorp's agent.
pub(super) const KEPT_MAX: usize = 8192;
/// A run that takes longer is logged as a warning.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Time between SIGTERM and SIGKILL.
const TERMINATION_GRACE: Duration = Duration::from_secs(2);
/// How long a run waits for the end of its output after the shell has exited. A script may leave a short job in the
/// background whose output belongs to the response, or a daemon that keeps the output open for good.
const BACKGROUND_WAIT: Duration = Duration::from_secs(5);

/// A script, and what it receives for one event of the type `kind`.
pub(super) struct ScriptRun {
    pub(super) script: Arc<str>,
    pub(super) kind: &'static str,
    pub(super) environment: Vec<(OsString, OsString)>,
    pub(super) stdin: Vec<u8>,
    pub(super) timeout: Option<Duration>,
    /// Maximum number of bytes of output to keep: at least [`KEPT_MAX`].
    pub(super) kept: usize,
}

/// What a run has for the origin of a query, or for the watch of a handler of values.
pub(super) struct Ended {
    /// The last [`KEPT_MAX`] bytes of the output, if the script succeeded in time and printed anything.
    pub(super) response: Option<Vec<u8>>,
    pub(super) result: HandlerResult,
    pub(super) timed_out: bool,
}

/// How a run has ended.
struct Outcome {
    status: ExitStatus,
    /// The last [`ScriptRun::kept`] bytes of the output.
    output: Vec<u8>,
    /// The size of the whole output, in bytes.
    total: u64,
    timed_out: bool,
}

impl Outcome {
    /// The last [`KEPT_MAX`] bytes of the output.
    fn short_output(&self) -> &[u8] {
        &self.output[self.output.len().saturating_sub(KEPT_MAX)..]
    }
}

impl ScriptRun {
    /// Runs the script, and drops `input_guard` as soon as it has received its input. The timeout does not
    /// apply after `shutdown`, because scripts outlive the agent.
    pub(super) async fn execute(&self, input_guard: impl Send, shutdown: impl Future) -> Ended {
        let outcome = match self.run_to_end(input_guard, shutdown).await {
            Ok(outcome) => outcome,
            Err(error) => {
                self.log_failure(os_error(&error));
                let result = HandlerResult::failed(format!("the handler cannot start: {}", os_error(&error)));
                return Ended { response: None, result, timed_out: false };
            }
        };
        self.log_outcome(&outcome);

        let result = self.result(&outcome);
        let is_response = result.status == HandlerStatus::Ok && outcome.total > 0;
        let response = is_response.then(|| outcome.short_output().to_vec());
        Ended { response, result, timed_out: outcome.timed_out }
    }

    /// What a run says about its handler. The exit code for a query is an answer, which its sender sees.
    pub(super) fn fault(&self, result: &HandlerResult) -> Option<Fault> {
        let (program, error) = (self.program(), result.reason.clone());
        match result.exit_code {
            _ if result.status == HandlerStatus::Ok
                || (self.kind == "query" && !lacks_program(&self.script)) =>
            {
                None
            }
            Some(126 | 127) => Some(Fault::HandlerBroken { program, error }),
            _ => Some(Fault::HandlerFailing { program, error }),
        }
    }

    /// The arguments may be secret.
    pub(super) fn program(&self) -> String {
        shell::program(&self.script).to_owned()
    }

    fn result(&self, outcome: &Outcome) -> HandlerResult {
        let Outcome { status, output, total, timed_out } = outcome;

        let mut result = match self.timeout {
            Some(limit) if *timed_out => {
                HandlerResult::failed(format!("ended by event_handler_timeout after {limit:?}"))
            }
            _ if status.success() => HandlerResult::new(HandlerStatus::Ok, ""),
            _ => HandlerResult::failed(exit_description(*status)),
        };

        result.exit_code = if *timed_out { None } else { status.code() };
        result.output = String::from_utf8_lossy(output).into_owned();
        result.omitted_bytes = total - output.len() as u64;
        result
    }

    fn log_outcome(&self, outcome: &Outcome) {
        let script = &self.script;
        let Outcome { status, total, .. } = outcome;
        let output = outcome.short_output();

        let target = if self.kind == VALUES_KIND { "agent::private" } else { "agent" };
        log::debug!(target: target, "Event '{}' script output: {}", self.kind, escape_for_log(output));
        if *total > self.kept as u64 {
            log::warn!(
                target: "agent",
                "Script '{script}' generated {total} bytes of output, truncated to {}",
                self.kept
            );
        }

        if !status.success() {
            self.log_failure(exit_description(*status));
        }

        // With these codes the shell reports a command that is not executable or not found. Its message names
        // it.
        if matches!(status.code(), Some(126 | 127))
            && let Some(line) = String::from_utf8_lossy(output).lines().last()
        {
            log::error!(target: target, "script '{script}' cannot run a command: {}", printable(line));
        }
    }

    fn log_failure(&self, error: impl Display) {
        log::error!(target: "agent", "Error invoking script '{}': {error}", self.script);
    }

    /// Waits until the shell has exited, and then a little for processes that have the output open.
    async fn run_to_end(&self, input_guard: impl Send, shutdown: impl Future) -> io::Result<Outcome> {
        let mut processes = ProcessTree::default();
        let (mut child, mut output, _reservation) =
            shell::spawn(&self.script, |command| self.prepare(command, &processes))?;
        processes.attach(&child);
        let stdin = child.stdin.take();
        let mut timed_out = false;

        let exit = async {
            tokio::select! {
                biased;
                status = child.wait() => return status,
                () = self.timeout_expires(shutdown) => timed_out = true,
            }
            self.terminate(processes).await;
            child.wait().await
        };

        let end = async {
            let status = tokio::select! {
                status = exit => status,
                never = output.read(self.kept).then(|()| pending()) => never,
            };
            if timeout(BACKGROUND_WAIT, output.read(self.kept)).await.is_err() {
                self.warn_of_open_output();
            }
            status
        };

        // The run does not wait for these two, and does not end with them.
        let input_and_warning = async {
            tokio::join!(biased; self.write_input(stdin, input_guard), self.warn_if_slow());
            pending::<Infallible>().await
        };

        let status = tokio::select! {
            status = end => status?,
            never = input_and_warning => match never {},
        };
        let outcome =
            Outcome { status, output: mem::take(&mut output.tail).into(), total: output.total, timed_out };
        output.discard_the_rest();
        Ok(outcome)
    }

    async fn timeout_expires(&self, shutdown: impl Future) {
        let Some(limit) = self.timeout else { return pending().await };

        let is_shut_down = timeout(limit, shutdown).await.is_ok();
        if is_shut_down {
            pending().await
        }
    }

    fn prepare(&self, command: &mut Command, processes: &ProcessTree) {
        for (name, value) in &self.environment {
            command.env(name, value);
        }
        command.stdin(Stdio::piped());

        // Without a timeout it stays in the agent's process group, as scripts may expect: Ctrl-C interrupts
        // both.
        if self.timeout.is_some() {
            processes.prepare(command);
        }
    }

    async fn write_input(&self, stdin: Option<ChildStdin>, _input_guard: impl Send) {
        let Some(mut stdin) = stdin else { return };
        let Err(error) = stdin.write_all(&self.stdin).await else { return };

        // The other events have a line for each member or key, and many scripts do not read all of them.
        if matches!(self.kind, "user" | "query") {
            log::error!(target: "agent", "Error writing payload: {}", os_error(&error));
        }
    }

    async fn warn_if_slow(&self) {
        sleep(SLOW_AFTER).await;
        log::warn!(target: "agent", "Script '{}' slow, execution exceeding {SLOW_AFTER:?}", self.script);
    }

    fn warn_of_open_output(&self) {
        log::warn!(
            target: "agent",
            "script '{}' has exited, but a background process still has its output open, which delayed later events by \
             {BACKGROUND_WAIT:?}; redirect that output, as in `app >/dev/null 2>&1 &`",
            self.script
        );
    }

    /// Returns after SIGTERM. SIGKILL follows even if the run has ended by then.
    async fn terminate(&self, mut processes: ProcessTree) {
        log::error!(target: "agent", "script '{}' timed out, terminating it", self.script);
        let terminated = spawn_blocking(move || {
            processes.terminate();
            processes
        });
        let Ok(mut processes) = terminated.await else { return };

        tokio::spawn(async move {
            sleep(TERMINATION_GRACE).await;
            let _ = spawn_blocking(move || processes.kill()).await;
        });
    }
}

/// Whether a script begins with the path of a file that doesn't exist.
pub(super) fn lacks_program(script: &str) -> bool {
    let program = shell::program(script);
    program.contains('/') && std::fs::metadata(program).is_err()
}

/// Formats output for the log. Keeps newlines and tabs, and escapes other control characters.
fn escape_for_log(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);

    let mut lines = Vec::new();
    for line in text.split('\n') {
        let columns: Vec<_> = line.split('\t').map(printable).collect();
        lines.push(columns.join("\t"));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(script: &str) -> ScriptRun {
        ScriptRun {
            script: script.into(),
            kind: "query",
            environment: Vec::new(),
            stdin: Vec::new(),
            timeout: None,
            kept: KEPT_MAX,
        }
    }

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(future)
    }

    fn run_to_end(run: &ScriptRun) -> io::Result<Outcome> {
        block_on(run.run_to_end((), pending::<()>()))
    }

    fn response(run: ScriptRun) -> Option<String> {
        let response = block_on(run.execute((), pending::<()>())).response;
        response.map(|response| String::from_utf8_lossy(&response).into_owned())
    }

    #[test]
    fn output_of_successful_script_is_the_response() {
        let long = "x".repeat(20_000);
        for (script, stdin, want) in [
            (r"printf 'the answer\n'", "", Some("the answer\n")),
            ("echo out; echo err >&2; echo out", "", Some("out\nerr\nout\n")),
            ("echo failing; exit 3", "", None),
            ("echo killed; kill -9 $$", "", None),
            ("cat", "line1\nline2\n", Some("line1\nline2\n")),
            ("cat >/dev/null", "x\n", None),
            ("exec <&- >&- 2>&-", "not read", None),
            ("/nonexistent/script", "", None),
            ("syntax error (", "", None),
            ("cat; cat", &long, Some(&long[..KEPT_MAX])),
            ("printf 'first '; (printf later) & exit 0", "", Some("first later")),
        ] {
            let run = ScriptRun { stdin: stdin.into(), ..run(script) };
            assert_eq!(response(run).as_deref(), want, "{script}");
        }
    }

    #[test]
    fn script_inherits_the_environment_of_the_agent() {
        let environment = vec![("SERF_EVENT".into(), "user".into()), ("A".into(), "1=2 3".into())];
        let run = ScriptRun { environment, ..run(r#"printf %s "$SERF_EVENT|$A|${PATH:+inherited}""#) };
        assert_eq!(response(run).as_deref(), Some("user|1=2 3|inherited"));
    }

    #[test]
    fn nul_byte_in_environment_or_script_is_an_error() {
        let odd = ScriptRun { environment: vec![("SERF_USER_EVENT".into(), "a\0b".into())], ..run("echo x") };
        assert_eq!(run_to_end(&odd).err().map(|error| error.kind()), Some(io::ErrorKind::InvalidInput));
        assert!(run_to_end(&run("echo \0")).is_err());
    }

    #[test]
    fn run_ends_when_all_processes_have_closed_the_output() {
        let done = run_to_end(&run("(sleep 0.2; echo background) & echo shell")).expect("it ran");
        assert_eq!(done.output, b"shell\nbackground\n");
        // The run does not wait for a process whose output goes elsewhere.
        let done = run_to_end(&run("sleep 1000 >/dev/null 2>&1 & echo $!")).expect("it ran");
        let pid = String::from_utf8(done.output).expect("a number");
        let killed = std::process::Command::new("kill").arg(pid.trim()).status().expect("kill is there");
        assert!(killed.success(), "it still runs");
    }

    #[test]
    fn endless_output_is_read_and_only_its_end_is_kept() {
        let done = run_to_end(&run("head -c 5000000 /dev/zero; printf END")).expect("it ran");
        assert_eq!(done.total, 5_000_003);
        let output = done.output;
        assert!(output.len() == KEPT_MAX && output.ends_with(b"\0END"));
    }

    /// Whether a process has this variable in its environment. Always false without `/proc`.
    fn exists(variable: &str) -> bool {
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let mut environments = processes.filter_map(|p| std::fs::read(p.path().join("environ")).ok());
        environments.any(|e| e.split(|&byte| byte == 0).any(|v| v == variable.as_bytes()))
    }

    #[test]
    fn script_is_ended_after_timeout_with_all_its_processes() {
        for (n, script) in [
            "echo x; sleep 1000",
            "sleep 1000 & sleep 1000 & wait",
            "trap '' TERM; while :; do sleep 0.01; done",
            "yes",
            "exec >&- 2>&-; sleep 1000",
            "trap 'exit 0' TERM; echo x; while :; do sleep 0.01; done",
        ]
        .into_iter()
        .enumerate()
        {
            let marker = format!("{}-{n}", std::process::id());
            let environment = vec![("SERF_TEST_RUN".into(), marker.clone().into())];
            let run = ScriptRun { timeout: Some(Duration::from_millis(100)), environment, ..run(script) };
            assert!(run_to_end(&run).expect("it ran").timed_out, "{script}");
            let end = std::time::Instant::now() + Duration::from_secs(60);
            while exists(&format!("SERF_TEST_RUN={marker}")) {
                assert!(std::time::Instant::now() < end, "something is left of: {script}");
                std::thread::sleep(Duration::from_millis(10)); // between polls
            }
            assert_eq!(response(run), None, "{script}");
        }
    }

    #[test]
    fn daemon_of_a_successful_script_outlives_the_run_and_the_timeout() {
        let marker = format!("{}-daemon", std::process::id());
        let environment = vec![("SERF_TEST_RUN".into(), marker.clone().into())];
        let script = "sleep 1000 2>&1 >/dev/null & echo $!";
        let run = ScriptRun { timeout: Some(BACKGROUND_WAIT / 2), environment, ..run(script) };

        let pid = response(run).expect("the run has succeeded");

        assert!(!cfg!(target_os = "linux") || exists(&format!("SERF_TEST_RUN={marker}")));
        assert!(
            std::process::Command::new("kill").arg(pid.trim()).status().expect("kill is there").success()
        );
    }

    #[test]
    fn exit_status_is_described_as_in_go() {
        for (script, want) in [
            ("exit 3", "exit status 3"),
            ("kill -9 $$", "signal: killed"),
            ("kill -TERM $$", "signal: terminated"),
            ("/nonexistent", "exit status 127"),
        ] {
            assert_eq!(exit_description(run_to_end(&run(script)).expect("it ran").status), want);
        }
        assert_eq!(escape_for_log(b"a\x1b[31m\nb\tc\xff\n"), "a\\x1b[31m\nb\tc\u{fffd}\n");
    }
}
