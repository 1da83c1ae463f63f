//! The process of `serf agent`: logger, runtime, signals, service manager, console and exit code.
//!
//! Operators and scripts rely on its messages.

pub(crate) mod banner;
mod console;
mod ready;
mod reload;
mod start;

use std::future::pending;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use log::Level::{Error, Info};
use serfdom::JoinFailure;

use self::reload::Reloader;
use self::start::ProcessError;
use crate::agent::error::LeaveError;
use crate::agent::{Agent, StopReason};
use crate::config::Sources;
use crate::core::leave::NotHandedOver;
use crate::support::logging::{Log, stdout};
use crate::support::platform::{Signal, SignalKind, open_files, systemd};

/// Exit code after an error, after a signal that ended the agent without a leave, or if shared values may be lost.
const FAILURE: u8 = 1;
/// Exit code after a leave, or if the node shut down by itself.
const SUCCESS: u8 = 0;

/// Runs an agent as `serf agent` does, until it ends. Returns the exit code: 0 if the node has left or shut down by
/// itself, otherwise 1. It is also 1 if no peer has confirmed the shared values of an agent without a data directory.
///
/// It installs the logger and the signal handlers of the process, and prints to standard output. So a process can call
/// it only once, and not from a runtime. [`Agent::start`] has none of these effects.
///
/// ```no_run
/// use serfdom_agent::config::Sources;
///
/// let sources = Sources { files: vec!["/etc/serf".into()], ..Sources::default() };
/// std::process::exit(serfdom_agent::run(&sources).into());
/// ```
pub fn run(sources: &Sources) -> u8 {
    let code = run_blocking(sources).unwrap_or_else(|error| {
        console::print(Error, error.to_string());
        FAILURE
    });
    stdout::flush();
    code
}

fn run_blocking(sources: &Sources) -> Result<u8, ProcessError> {
    open_files::raise_limit();
    let log = Log::new(stdout::write);
    log::set_boxed_logger(Box::new(log.clone())).map_err(|_| ProcessError::LoggerInstalled)?;
    // Watchers may request lower levels than the console shows.
    log::set_max_level(log::LevelFilter::Trace);

    // One thread suffices: the node is a single task, and all other tasks do little.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ProcessError::Runtime)?;
    let result = runtime.block_on(run_agent(sources, &log));
    // Does not wait for name lookups that are still running.
    runtime.shutdown_background();

    log.close_syslog();
    if result.is_err() {
        // The log may show why the start has failed.
        log.release();
    }
    result
}

async fn run_agent(sources: &Sources, log: &Log) -> Result<u8, ProcessError> {
    let config = start::configure(sources, log)?;
    let (agent, signals) = start::start(config, log).await?;

    let reloader = Reloader::new(sources, agent.config());
    let mut process = Process { agent, signals, reloader, log: log.clone() };
    let end = process.run_until_end().await;
    Ok(process.stop(end).await)
}

/// How the agent ends.
enum End {
    /// It leaves the cluster first.
    Graceful,
    /// It shuts down at once, with this exit code.
    Immediate(u8),
    /// No address of `start_join` has answered. The log stays hidden, because the message about that is complete.
    NotJoined,
}

/// A running agent, and what signals affect.
struct Process {
    agent: Agent,
    signals: Signal,
    reloader: Reloader,
    log: Log,
}

impl Process {
    /// Handles signals until the agent has to end. An operator need not wait for a join that cannot succeed.
    async fn run_until_end(&mut self) -> End {
        let mut first_join = Some(join_and_report(&self.agent, &self.log).boxed());
        let mut start_report: Option<BoxFuture<'static, ()>> = None;
        loop {
            tokio::select! {
                Some(result) = OptionFuture::from(first_join.as_mut()) => {
                    first_join = None;
                    match result {
                        Ok(unreached) => {
                            self.agent.keep_joined(unreached);
                            start_report = Some(ready::report(self.agent.core().clone()).boxed());
                        }
                        Err(error @ serfdom::Error::NotJoined(_)) => {
                            console::print(Error, error.to_string());
                            return End::NotJoined;
                        }
                        // The node has left or shut down during the join. The same cause also ends the agent.
                        Err(_) => {}
                    }
                }
                Some(()) = OptionFuture::from(start_report.as_mut()) => start_report = None,
                reason = self.agent.stopped() => return match reason {
                    StopReason::Left | StopReason::NodeClosed => End::Immediate(SUCCESS),
                    StopReason::JoinFailed => End::Immediate(FAILURE),
                },
                loaded = self.reloader.loaded() => self.reloader.apply(loaded, &mut self.agent, &self.log).await,
                Some(signal) = self.signals.recv() => {
                    if let Some(end) = self.handle_signal(signal).await {
                        return end;
                    }
                }
            }
        }
    }

    async fn handle_signal(&mut self, signal: SignalKind) -> Option<End> {
        console::print(Info, format!("Caught signal: {signal}"));

        let settings = self.reloader.signal_settings();
        match signal {
            SignalKind::Interrupt if settings.leave_on_interrupt => Some(End::Graceful),
            SignalKind::Terminate if settings.leave_on_terminate => Some(End::Graceful),
            SignalKind::Hangup => {
                self.reloader.request().await;
                None
            }
            _ => Some(End::Immediate(FAILURE)),
        }
    }

    /// Stops the agent. Returns the exit code.
    async fn stop(mut self, end: End) -> u8 {
        if !matches!(end, End::NotJoined) {
            self.log.release();
        }
        self.agent.stop_tasks().await;
        systemd::send("STOPPING=1").await;

        if matches!(end, End::Graceful) {
            console::print(Info, "Gracefully shutting down agent...");
        }

        let handed_over = tokio::select! {
            biased;
            handed_over = self.agent.core().hand_over() => handed_over,
            // A shutdown would wait for the hand-over again.
            () = next_stop_signal(&mut self.signals) => {
                log::warn!(target: "agent", "exiting before another member has confirmed the shared values");
                return FAILURE;
            }
        };

        let code = match end {
            End::Graceful => self.leave().await,
            End::Immediate(code) => code,
            End::NotJoined => FAILURE,
        };

        self.agent.shutdown_with_scripts(end_of_wait_for_scripts(&mut self.signals)).await;
        if matches!(handed_over, Err(NotHandedOver::Lost)) { FAILURE } else { code }
    }

    /// Leaves the cluster. Gives up after a timeout, or at the next signal. Returns the exit code.
    async fn leave(&mut self) -> u8 {
        let left = tokio::select! {
            biased;
            left = self.agent.announce_leave() => left,
            Some(_) = self.signals.recv() => return FAILURE,
        };

        match left {
            Ok(()) => return SUCCESS,
            Err(error @ LeaveError::TimedOut(_)) => log::warn!(target: "agent", "{error}, exiting"),
            Err(error) => console::print(Error, format!("Error: {error}")),
        }
        FAILURE
    }
}

/// Joins `start_join`, and releases the log. Returns the addresses that have not answered.
fn join_and_report(
    agent: &Agent,
    log: &Log,
) -> impl Future<Output = Result<Vec<JoinFailure>, serfdom::Error>> + use<> {
    let config = agent.config();
    if !config.settings.start_join.is_empty() {
        console::print(Info, format!("Joining cluster...(replay: {})", config.settings.replay_on_join));
    }

    let join = agent.join_at_start();
    let is_log_json = config.is_log_json;
    let log = log.clone();
    async move {
        let mut unreached = Vec::new();
        if let Some(joined) = join.await? {
            let count = joined.contacted.len();
            console::print_detail(&format!("Join completed. Synced with {count} initial agents"));
            unreached = joined.failed;
        }

        if !is_log_json {
            stdout::write("\n==> Log data will now stream in as it occurs:\n\n");
        }
        log.release();
        Ok(unreached)
    }
}

/// Completes at the next signal other than SIGHUP. A late reload must not cost values.
async fn next_stop_signal(signals: &mut Signal) {
    loop {
        match signals.recv().await {
            Some(SignalKind::Hangup) => {}
            Some(_) => return,
            None => return pending().await,
        }
    }
}

/// Completes when the process should stop to wait for running event handlers.
async fn end_of_wait_for_scripts(signals: &mut Signal) {
    // Only a service manager kills the processes that outlive the agent.
    if !systemd::has_manager() {
        return;
    }
    if signals.recv().await.is_none() {
        pending().await
    }
}
