//! The start of the process: configuration, log, signals and banner.

use std::io::Write;
use std::pin::pin;
use std::time::Duration;
use std::{io, mem, thread};

use futures_util::stream;
use futures_util::stream::{BoxStream, StreamExt};
use log::Level::{Info, Warn};
use serfdom_agent_core::telemetry::Telemetry;
use serfdom_client::Address;
use serfdom_config as config;
use serfdom_config::followed::Following;
use serfdom_config::{Config, HostNames, Kind, Loaded, RpcAddress, Sources};
use serfdom_support::logging::syslog::{Syslog, SyslogError};
use serfdom_support::logging::{Log, format, stdout, syslog};
use serfdom_support::platform::{Signal, SignalKind, listen_for, reaper, restart};
use serfdom_support::shell::export_rpc_addr;
use tokio::task::spawn_blocking;

use super::banner::banner;
use super::console;
use super::early_stop::EarlyStop;
use super::handover::Header;
use crate::agent::Agent;
use crate::agent::error::StartError;
use crate::agent::restart::Inheritance;
use crate::agent::starting::{Bound, Starting};

/// How often an agent without an address looks for one.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Why the process ends before its agent runs. The text is the message for the operator.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProcessError {
    #[error("Error: a logger is already installed")]
    LoggerInstalled,
    #[error("Error: cannot start: {0}")]
    Runtime(io::Error),
    #[error("Error: cannot listen for signals: {0}")]
    Signals(io::Error),
    #[error("{0}")]
    Configuration(String),
    #[error(transparent)]
    Syslog(#[from] SyslogError),
    #[error(transparent)]
    Agent(#[from] StartError),
}

/// Loads the configuration, and applies it to the log.
pub(super) fn configure(sources: &Sources, log: &Log) -> Result<Config, ProcessError> {
    let loaded = load_with_address(sources);
    let config = &loaded.config;
    console::print_warnings(&loaded);

    // HashiCorp's agent reports the other errors after `Starting Serf agent...`.
    if loaded.error().is_some_and(|first| matches!(first.kind, Kind::Read | Kind::Decode | Kind::Value)) {
        check(&loaded)?;
    }

    log.set_level(config.log_level);
    if config.is_log_json {
        // JSON output has no banner that log lines could interrupt.
        log.release();
    }
    if config.settings.enable_syslog {
        log.set_syslog(Syslog::connect(&config.settings.syslog_facility, &syslog::SOCKETS)?);
    }
    console::print_product(config);
    console::print(Info, "Starting Serf agent...");
    log::info!(target: "agent", "Serf agent starting");

    check(&loaded)?;
    Ok(loaded.config)
}

/// Loads the configuration. If all that the agent lacks is an address on the interface that it follows, this waits for one.
fn load_with_address(sources: &Sources) -> Loaded {
    let mut is_reported = false;
    loop {
        let loaded = config::load(sources, HostNames::Resolve);
        format::set_json(loaded.config.is_log_json);
        let is_waiting = matches!(loaded.config.following, Following::Waiting);
        let Some(error) = loaded.error().filter(|error| is_waiting && error.key == "interface") else {
            return loaded;
        };

        if !mem::replace(&mut is_reported, true) {
            console::print(Warn, format!("Waiting for an address: {error}"));
            stdout::flush();
        }
        thread::sleep(ADDRESS_INTERVAL);
    }
}

fn check(loaded: &Loaded) -> Result<(), ProcessError> {
    match loaded.error_message() {
        Some(message) => Err(ProcessError::Configuration(message)),
        None => Ok(()),
    }
}

/// The signals that end or reload an agent, and those that announce a restart.
pub(super) struct Signals {
    pub(super) signals: Signal,
    pub(super) restarts: BoxStream<'static, ()>,
}

impl Signals {
    fn listen() -> Result<Self, ProcessError> {
        let listen = || {
            // The dump of the metrics gets its listener later. Until then, this one keeps the signal harmless.
            listen_for(SignalKind::DumpMetrics)?;
            Ok(Self { signals: Signal::listen_for_agent()?, restarts: restart::signals()? })
        };
        let listening = listen().map_err(ProcessError::Signals);
        restart::unblock_signals();
        listening
    }

    /// Begins with the signals and the children that the previous agent has left.
    pub(super) fn after_restart(header: &Header) -> Result<Self, ProcessError> {
        let mut listening = Self::listen()?;
        header.signals().for_each(|signal| listening.signals.put_back(signal));
        if header.must_pause {
            listening.restarts = stream::iter([()]).chain(listening.restarts).boxed();
        }
        reaper::reap_inherited().map_err(ProcessError::Signals)?;
        Ok(listening)
    }
}

/// Starts the agent, and prints its banner. Also returns the signals that have arrived or will arrive.
pub(super) async fn start(
    config: Config,
    log: &Log,
    inheritance: Inheritance,
    signals: Option<Signals>,
    early_stop: Option<EarlyStop>,
) -> Result<(Agent, Signals), ProcessError> {
    let starting = Starting::bind(config, Some(log.clone()), inheritance).await?;
    // The runtime has one thread, so no check has run yet.
    export_rpc_addr(address_for_scripts(&starting.bound().config.rpc_addr));

    // Until here a signal ends the process at once, even during a name lookup.
    let mut signals = signals.map_or_else(Signals::listen, Ok)?;
    drop(early_stop);
    let dumps = listen_for(SignalKind::DumpMetrics).map_err(ProcessError::Signals)?;
    reaper::start().map_err(ProcessError::Signals)?;
    tokio::spawn(dump_metrics(dumps, starting.telemetry().clone()));

    // The banner precedes a wait for checks, so that clients are queued meanwhile. Without that wait it follows all
    // errors of the start.
    let agent = if starting.has_checks() {
        print_banner(starting.bound())?;
        wait_for_checks(&starting, &mut signals.signals).await;
        starting.run(|_| Ok(())).await?
    } else {
        starting.run(print_banner).await?
    };
    Ok((agent, signals))
}

fn address_for_scripts(address: &RpcAddress) -> String {
    let path = match address {
        RpcAddress::Tcp(address) => return address.to_string(),
        RpcAddress::Unix(path) => path,
    };

    // A script may change its directory. But the absolute path may be too long for a socket.
    match std::path::absolute(path).map(|path| format!("unix:{}", path.display())) {
        Ok(absolute) if Address::parse(&absolute).is_ok() => absolute,
        _ => format!("unix:{}", path.display()),
    }
}

/// Opens the RPC port and prints the banner, with nothing in between. Scripts wait for one, and then rely on the other.
///
/// It blocks the thread until the banner is written, so that no task responds to a client before.
fn print_banner(bound: &Bound) -> Result<(), StartError> {
    let Bound { config, gossip, rpc } = bound;
    let rpc_port = rpc.tcp_address().map(|address| address.port());

    console::print(Info, "Starting Serf agent RPC...");
    stdout::write_after(rpc.listen_later(), &banner(config, *gossip, rpc_port));
    stdout::flush();

    // The port also opens if the output is blocked.
    rpc.listen()?;
    Ok(())
}

/// A signal that ends the agent ends the wait. Signals stay in `signals` for the running agent.
async fn wait_for_checks(starting: &Starting, signals: &mut Signal) {
    let mut results = pin!(starting.wait_for_checks());
    let mut caught = None;
    while matches!(caught, None | Some(SignalKind::Hangup)) {
        tokio::select! {
            () = &mut results => break,
            Some(signal) = signals.recv() => caught = Some(signal),
        }
    }

    if let Some(signal) = caught {
        signals.put_back(signal);
    }
}

/// Prints the metrics of the last minute to standard error at each signal.
async fn dump_metrics(mut signal: Signal, telemetry: Telemetry) {
    while signal.recv().await.is_some() {
        let text = telemetry.dump();
        // The reader may be slow.
        let _ = spawn_blocking(move || io::stderr().write_all(text.as_bytes())).await;
    }
}
