//! The process of `serf agent`: logger, runtime, signals, service manager, console and exit code.
//!
//! Operators and scripts rely on its messages.

pub(crate) mod banner;
mod console;
mod early_stop;
mod handover;
mod ready;
mod reload;
mod restart;
mod start;
pub(crate) mod successor;

use std::future::pending;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture};
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, StreamExt};
use log::Level::{Error, Info};
use serfdom::JoinFailure;
use serfdom_agent_core::core::leave::NotHandedOver;
use serfdom_agent_core::core::restart::Phase;
use serfdom_config::Sources;
use serfdom_support::logging::{Log, stdout};
use serfdom_support::platform;
use serfdom_support::platform::{Signal, SignalKind, open_files, systemd};
use tokio::task::yield_now;

use self::early_stop::EarlyStop;
use self::handover::{Received, Suspended};
use self::reload::Reloader;
use self::restart::Successor;
use self::start::{ProcessError, Signals};
use self::successor::{Objection, Place};
use crate::agent::error::LeaveError;
use crate::agent::{Agent, StopReason};

/// Exit code after an error, after a signal that ended the agent without a leave, or if shared values may be lost.
const FAILURE: u8 = 1;
/// Exit code after a leave, or if the node shut down by itself.
const SUCCESS: u8 = 0;
/// How long a peer has to confirm the shared values in a restart. Clients wait meanwhile.
const VALUES_WAIT: Duration = Duration::from_secs(2);
/// The same without a data directory, if the next agent may not receive the values of this one.
const VOLATILE_VALUES_WAIT: Duration = Duration::from_secs(8);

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
    run_as(sources, None)
}

/// Like [`run`], for a program with the command line of `serf agent`. It also obeys `serf restart`.
pub fn run_program(sources: &Sources) -> u8 {
    run_as(sources, restart::program_path())
}

fn run_as(sources: &Sources, program: Option<PathBuf>) -> u8 {
    let code = run_blocking(sources, program).unwrap_or_else(|error| {
        console::print(Error, error.to_string());
        FAILURE
    });
    stdout::flush();
    code
}

fn run_blocking(sources: &Sources, program: Option<PathBuf>) -> Result<u8, ProcessError> {
    let received = Received::take();
    // A restarted agent is a member already, so a signal must not end it at once.
    let early_stop = match received.header {
        Some(_) => None,
        None => EarlyStop::start().map_err(ProcessError::Signals)?,
    };
    let program = program
        .map(|found| received.header.as_ref().and_then(|header| header.program.clone()).unwrap_or(found));
    open_files::raise_limit();
    let log = Log::new(stdout::write);
    log::set_boxed_logger(Box::new(log.clone())).map_err(|_| ProcessError::LoggerInstalled)?;
    // Watchers may request lower levels than the console shows.
    log::set_max_level(log::LevelFilter::Trace);

    // One thread suffices: the node is a single task, and all other tasks do little.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(ProcessError::Runtime)?;
    // Boxed, because each copy of this large future would leave pages of the stack in memory.
    let result = runtime.block_on(Box::pin(run_agent(sources, program, received, early_stop, &log)));
    // Does not wait for name lookups that are still running.
    runtime.shutdown_background();

    log.close_syslog();
    if result.is_err() {
        // The log may show why the start has failed.
        log.release();
    }
    result
}

async fn run_agent(
    sources: &Sources,
    program: Option<PathBuf>,
    mut received: Received,
    early_stop: Option<EarlyStop>,
    log: &Log,
) -> Result<u8, ProcessError> {
    let signals = received.header.as_ref().map(Signals::after_restart).transpose()?;
    // The watchdog keeps running during `serf restart`, and the next steps can block this thread.
    systemd::postpone_watchdog(ready::START_EXTENSION).await;
    let config = start::configure(sources, log)?;
    if let Some(problem) = &received.problem {
        log::warn!(target: "agent", "starting without the state of the previous agent: {problem}");
    }

    let successor =
        program.map(|program| Successor { program, sources: sources.clone(), place: Place::of(&config) });
    received.inheritance.handover.take_if(|handover| !handover.is_for(&config));
    let is_resumed = received.inheritance.handover.is_some();
    let (agent, Signals { signals, restarts }) =
        start::start(config, log, received.inheritance, signals, early_stop).await?;
    systemd::feed_watchdog();

    let reloader = Reloader::new(sources, agent.config());
    let mut process = Process { agent, signals, restarts, reloader, successor, log: log.clone() };
    Ok(match process.run_until_end(is_resumed).await {
        End::Restart => process.restart().await,
        End::Pause => process.pause().await,
        end => process.stop(end).await,
    })
}

/// How the agent ends.
enum End {
    /// It leaves the cluster first.
    Graceful,
    /// It shuts down at once, with this exit code.
    Immediate(u8),
    /// No address of `start_join` has answered. The log stays hidden, because the message about that is complete.
    NotJoined,
    /// It becomes the program on disk.
    Restart,
    /// It announces a pause and exits. The service manager starts the next agent.
    Pause,
}

/// A running agent, and what signals affect.
struct Process {
    agent: Agent,
    signals: Signal,
    restarts: BoxStream<'static, ()>,
    reloader: Reloader,
    /// `None` if the agent cannot replace itself.
    successor: Option<Successor>,
    log: Log,
}

impl Process {
    /// Handles signals until the agent has to end. An operator need not wait for a join that cannot succeed.
    async fn run_until_end(&mut self, is_resumed: bool) -> End {
        let mut restart =
            self.successor.clone().map(|successor| successor.accept_request(&self.agent).boxed());
        let mut reloads = self.agent.core().reloads().accept_requests();
        let mut first_join = Some(join_and_report(&self.agent, &self.log, is_resumed).boxed());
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
                            console::print(Error, serfdom_agent_core::core::join::as_list(&error));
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
                Some(()) = OptionFuture::from(restart.as_mut()) => return End::Restart,
                Some(()) = self.restarts.next() => {
                    console::print(Info, "Caught signal: alarm clock");
                    if !self.agent.core().is_stopping() {
                        return End::Pause;
                    }
                }
                Some(client) = reloads.recv(), if self.reloader.is_idle() => self.reloader.request_for(client).await,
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

    /// Becomes the program on disk. Returns the exit code if that fails.
    async fn restart(mut self) -> u8 {
        let Some(Successor { program, .. }) = self.successor else { return FAILURE };
        self.log.release();
        let core = self.agent.core().clone();
        let mut suspended = Suspended::of(self.agent, VALUES_WAIT).await;

        // The next agent obeys what has arrived meanwhile.
        platform::restart::block_signals();
        yield_now().await;
        if core.is_stopping() {
            suspended.header.add_signal(SignalKind::Interrupt);
        }
        suspended.header.must_pause = self.restarts.next().now_or_never().is_some();
        while let Some(Some(signal)) = self.signals.recv().now_or_never() {
            suspended.header.add_signal(signal);
        }
        self.log.close_syslog();
        let error = restart::replace_process(&program, suspended);
        console::print(Error, format!("Error: cannot restart: {error}"));
        FAILURE
    }

    /// Leaves the agent's state with the service manager. That restarts the agent whatever the check finds.
    async fn pause(self) -> u8 {
        self.log.release();
        let core = self.agent.core();
        core.restarts().set_phase(Phase::Preparing);
        let checked =
            OptionFuture::from(self.successor.as_ref().map(|successor| successor.check(core))).await;
        let is_next_broken = matches!(checked, Some(Err(Objection::Broken(_))));
        match checked {
            Some(Err(Objection::NeedsStop(reason))) => {
                console::print(Info, format!("Stopping without a pause: {reason}"));
                let leaves = self.reloader.signal_settings().leave_on_interrupt;
                return self.stop(if leaves { End::Graceful } else { End::Immediate(SUCCESS) }).await;
            }
            Some(Err(objection)) => console::print(Error, format!("Error: {objection}")),
            Some(Ok(_)) | None => {}
        }

        console::print(Info, "Pausing for a restart by the service manager...");
        self.agent.handlers_idle().await;
        let has_data_dir = self.agent.config().node.data_dir.is_some();
        let values_wait = if has_data_dir { VALUES_WAIT } else { VOLATILE_VALUES_WAIT };
        let mut suspended = Suspended::of(self.agent, values_wait).await;
        if is_next_broken {
            // The manager would hold them while it repeats the start, and clients would wait instead of being refused.
            suspended.close_sockets();
        }
        let Err(error) = platform::restart::store(suspended.parcel()) else { return SUCCESS };

        log::warn!(target: "agent", "the next agent starts without the state of this one: {error}");
        if has_data_dir || suspended.has_confirmed_values {
            return SUCCESS;
        }
        log::error!(target: "agent", "{}", NotHandedOver::Lost);
        FAILURE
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
                log::warn!(target: "agent", "exiting before another member has confirmed the latest values");
                return FAILURE;
            }
        };

        let code = match end {
            End::Graceful => self.leave().await,
            End::Immediate(code) => code,
            End::NotJoined | End::Restart | End::Pause => FAILURE,
        };

        self.agent.shutdown_with_scripts(end_of_wait_for_scripts(&mut self.signals)).await;
        if matches!(handed_over, Err(NotHandedOver::Lost)) { FAILURE } else { code }
    }

    /// Leaves the cluster. Gives up after a timeout, or at the next signal. Returns the exit code.
    async fn leave(&mut self) -> u8 {
        crate::agent::interruption::record(self.agent.config());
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

/// Joins `start_join`, and releases the log. Returns the addresses that have not answered. A resumed agent has its
/// cluster, and goes on without an answer.
fn join_and_report(
    agent: &Agent,
    log: &Log,
    is_resumed: bool,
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
        match join.await {
            Ok(Some(joined)) => {
                let count = joined.contacted.len();
                console::print_detail(&format!("Join completed. Synced with {count} initial agents"));
                unreached = joined.failed;
            }
            Ok(None) => {}
            Err(serfdom::Error::NotJoined(failures)) if is_resumed => unreached = failures.0,
            Err(error) => return Err(error),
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
