//! Runs the template engine in a child process. The system then ends a template that is endless, fills the memory or
//! overflows the stack, such as one that prints a list that contains itself.

use std::io::{self, Read, Write};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::engine::{Job, Rendered, render};
use super::limits::{CPU_MAX, MEMORY_MAX, STEPS_MAX};
use crate::support::platform::process::{limit_this_process, this_program};
use crate::support::text::os_error;

/// The argument that makes the program a worker.
const ARGUMENT: &str = "-template-worker";
/// Whether this program can be started as a worker.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Makes templates run in child processes of this program. Call it first in `main`: in such a child process, it
/// renders one template and exits. Without this call, a rendering has a limit of 10 million steps in place of the
/// limits of time and memory, and a faulty template can end the program.
pub fn enable_workers() {
    if std::env::args_os().nth(1).is_some_and(|argument| argument == ARGUMENT) {
        std::process::exit(serve().is_err().into());
    }
    IS_ENABLED.store(true, Relaxed);
}

fn serve() -> io::Result<()> {
    limit_this_process(CPU_MAX, MEMORY_MAX << 20);
    let job: Job = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
    io::stdout().write_all(&serde_json::to_vec(&render(job, None))?)?;
    io::stdout().flush()
}

/// Runs a job, and blocks until it has ended.
pub(super) fn run(job: Job) -> Result<Rendered, String> {
    if !IS_ENABLED.load(Relaxed) {
        return render(job, Some(STEPS_MAX));
    }
    let (path, output) = (&job.0.path, exchange(&job));
    let output = output.map_err(|error| format!("{path}: cannot start a process: {}", os_error(&error)))?;
    serde_json::from_slice(&output).map_err(|_| {
        let limits = format!("{CPU_MAX} s of CPU time or {MEMORY_MAX} MiB of memory");
        format!("{path}: the template has crashed, or needs more than {limits}; simplify it")
    })?
}

fn exchange(job: &Job) -> io::Result<Vec<u8>> {
    let mut command = this_program()?;
    command.arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let (input, mut output) = (serde_json::to_vec(job)?, Vec::new());
    let mut child = command.spawn()?;
    // Each failure shows as incomplete output. The exit status may be gone if the agent is process 1.
    let _ = child.stdin.take().map(|mut pipe| pipe.write_all(&input));
    let _ = child.stdout.take().map(|mut pipe| pipe.read_to_end(&mut output));
    let _ = child.wait();
    Ok(output)
}
