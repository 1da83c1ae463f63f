//! Runs the template engine in a child process. The system then ends a template that is endless, fills the memory or
//! overflows the stack, such as one that prints a list that contains itself.
//!
//! Both sides exchange lines of JSON: the job, any number of queries with their answers, and the result.

use std::io;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serfdom_support::platform::process::{limit_this_process, this_program};
use serfdom_support::text::os_error;

use crate::TemplateError::{self, Render};
use crate::engine::{Job, Rendered, render};
use crate::limits::{CPU_MAX, MEMORY_MAX, STEPS_MAX};
use crate::query::{AskError, Query, Row};
use crate::snapshot::Snapshot;
use crate::source::Source;

/// The argument that makes the program a worker.
const ARGUMENT: &str = "-template-worker";
/// The size of the buffer for answers in bytes, which is that of a pipe on Linux.
const BUFFER_SIZE: usize = 64 << 10;
/// Whether this program can be started as a worker.
static IS_ENABLED: AtomicBool = AtomicBool::new(false);

#[derive(Deserialize, Serialize)]
enum FromWorker {
    Query(Query),
    Done(Result<Rendered, String>),
}

#[derive(Deserialize, Serialize)]
enum Answer {
    Row(Row),
    End(Result<(), AskError>),
}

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
    let job: Job = receive(&mut io::stdin().lock())?;

    let ask = |query: &Query| ask_parent(query).unwrap_or_else(|error| Err(error.to_string().into()));
    tell_parent(&FromWorker::Done(render(job, Box::new(ask), None).map_err(|error| error.to_string())))
}

fn ask_parent(query: &Query) -> io::Result<Result<Vec<Row>, AskError>> {
    tell_parent(&FromWorker::Query(query.clone()))?;

    let mut input = io::stdin().lock();
    let mut rows = Vec::new();
    loop {
        match receive(&mut input)? {
            Answer::Row(row) => rows.push(row),
            Answer::End(result) => return Ok(result.map(|()| rows)),
        }
    }
}

fn tell_parent(message: &FromWorker) -> io::Result<()> {
    let mut output = BufWriter::with_capacity(BUFFER_SIZE, io::stdout().lock());
    send(&mut output, message)?;
    output.flush()
}

/// Reads a template, and checks its text.
pub(crate) fn load(path: &str) -> Result<Source, TemplateError> {
    let mut source = Source::read(path).map_err(Render)?;
    let checked = run((source.clone(), None), None)?;
    source.uses_round_trips = checked.uses_round_trips;
    source.mistakes = checked.mistakes;
    Ok(source)
}

/// Runs a job, and blocks until it has ended. A job without an input needs no snapshot.
pub(crate) fn run(job: Job, snapshot: Option<Snapshot>) -> Result<Rendered, TemplateError> {
    if !IS_ENABLED.load(Relaxed) {
        let ask = move |query: &Query| {
            let mut rows = Vec::new();
            answer(snapshot.as_ref(), query, &mut |row| rows.push(row))?;
            Ok(rows)
        };
        return render(job, Box::new(ask), Some(STEPS_MAX));
    }

    let path = &job.0.path;
    let start_error = |error| Render(format!("{path}: cannot start a process: {}", os_error(&error)));
    let mut command = this_program().map_err(start_error)?;
    command.arg(ARGUMENT).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(start_error)?;

    let pipes = child.stdin.take().zip(child.stdout.take());
    let result = pipes.and_then(|(input, output)| {
        let input = BufWriter::with_capacity(BUFFER_SIZE, input);
        exchange(&job, snapshot.as_ref(), input, BufReader::new(output)).ok()
    });
    // Each failure shows as incomplete output. The exit status may be gone if the agent is process 1.
    let _ = child.wait();

    result.unwrap_or_else(|| {
        let limits = format!("{CPU_MAX} s of CPU time or {MEMORY_MAX} MiB of memory");
        Err(Render(format!("{path}: the template has crashed, or needs more than {limits}; simplify it")))
    })
}

fn exchange(
    job: &Job,
    snapshot: Option<&Snapshot>,
    mut to_worker: impl Write,
    mut from_worker: impl BufRead,
) -> io::Result<Result<Rendered, TemplateError>> {
    send(&mut to_worker, job)?;

    loop {
        to_worker.flush()?;
        let query = match receive(&mut from_worker)? {
            FromWorker::Query(query) => query,
            FromWorker::Done(result) => return Ok(result.map_err(Render)),
        };

        // A broken pipe also fails the end of the answer.
        let result = answer(snapshot, &query, &mut |row| _ = send(&mut to_worker, &Answer::Row(row)));
        send(&mut to_worker, &Answer::End(result))?;
    }
}

fn answer(snapshot: Option<&Snapshot>, query: &Query, send: &mut dyn FnMut(Row)) -> Result<(), AskError> {
    snapshot.ok_or(AskError::Unrequested)?.answer(query, send)
}

fn send(output: &mut impl Write, message: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *output, message)?;
    output.write_all(b"\n")
}

fn receive<T: DeserializeOwned>(input: &mut impl BufRead) -> io::Result<T> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
