//! The life cycle of an agent: start, signals, reload and shutdown. Operators and scripts rely on its messages.

pub(crate) mod hints;
mod startup;

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::OptionFuture;
use log::Level::{Error, Info, Warn};
use serfdom::transport::advertise;
use serfdom::{Serf, Tags};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinHandle, spawn_blocking};

use self::startup::{BoundTransport, print_banner, wait_for_checks};
use crate::agent::hints::{advertise_warning, start_error};
use crate::api::dns;
use crate::api::http::{self, Http};
use crate::api::rpc::listener::BoundListener;
use crate::api::rpc::service::{self, Service, serve};
use crate::checks::{Check, all_failing};
use crate::config::reload::{self, SignalSettings};
use crate::config::{self, Config, HostNames, Kind, Loaded, Sources, keyring};
use crate::core::catalog::LiveCatalog;
use crate::core::tags::TagStore;
use crate::doctor::Doctor;
use crate::support::logging::syslog::{self, Syslog};
use crate::support::logging::{Log, console, stdout};
use crate::support::platform::{Signal, SignalKind, open_files, reaper, systemd};
use crate::support::text::os_error;
use crate::tasks::checks::Checks;
use crate::tasks::event_handlers::Handlers;
use crate::tasks::join::{RetryJoin, join, retry_unreached};
use crate::tasks::mdns;
use crate::tasks::templates::TemplateRunner;
use crate::telemetry;

/// Exit code after an error, or after a signal that ended the agent without a leave.
const FAILURE: u8 = 1;
/// Exit code after a leave, or if the node shut down by itself.
const SUCCESS: u8 = 0;
/// Minimum time for a graceful leave. A longer broadcast timeout and the pause after it extend the time.
const LEAVE_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Runs an agent until it ends. Returns the exit code: 0 if the node has left or shut down by itself, otherwise 1.
pub fn run(sources: &Sources) -> u8 {
    let result = run_blocking(sources).inspect_err(|message| console::print(Error, message));
    stdout::flush();
    result.unwrap_or(FAILURE)
}

fn run_blocking(sources: &Sources) -> Result<u8, String> {
    open_files::raise_limit();
    let log = Log::new(stdout::write);
    log::set_boxed_logger(Box::new(log.clone())).map_err(|_| "Error: a logger is already installed")?;
    // Watchers may request lower levels than the console shows.
    log::set_max_level(log::LevelFilter::Trace);
    // One thread suffices: the node is a single task, and all other tasks do little.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("Error: cannot start: {error}"))?;
    let result = runtime.block_on(run_agent(sources, &log));
    // Does not wait for name lookups that are still running.
    runtime.shutdown_background();
    log.close_syslog();
    // If the start has failed, the log may show the cause.
    result.inspect_err(|_| log.release())
}

/// Loads the configuration, and applies it to the log. Creates a missing keyring file if configured.
fn configure(sources: &Sources, log: &Log) -> Result<Config, String> {
    let loaded = config::load(sources, HostNames::Resolve);
    console::IS_JSON.store(loaded.config.is_log_json, Relaxed);
    print_warnings(&loaded);
    let checked = loaded.error_message().map_or(Ok(()), Err);
    // HashiCorp's agent reports the other errors after `Starting Serf agent...`.
    if loaded.error().is_some_and(|error| error.kind < Kind::Setup) {
        checked.clone()?;
    }
    let Config { settings, node, .. } = &loaded.config;
    log.state().level = loaded.config.log_level;
    if loaded.config.is_log_json {
        // JSON output has no banner that log lines could interrupt.
        log.release();
    }
    let syslog = settings.enable_syslog.then(|| Syslog::connect(&settings.syslog_facility, &syslog::SOCKETS));
    log.state().syslog = syslog.transpose().map_err(|error| error.to_string())?;
    console::print(Info, "Starting Serf agent...");
    log::info!(target: "agent", "Serf agent starting");
    checked?;
    if !settings.tags_file.is_empty() && !node.tags.is_empty() {
        log::info!(target: "agent", "Restored {} tag(s) from {}", node.tags.len(), settings.tags_file);
    }
    for file in [&settings.keyring_file, &settings.tags_file] {
        serfdom::files::remove_leftovers(file.as_ref());
    }
    let (file, keys) = (&settings.keyring_file, &node.gossip.keys);
    if !file.is_empty() && keyring::is_missing(file.as_ref()) {
        let failed = format!("Failed to setup the Serf agent: Failed to write keyring file: open {file}");
        serfdom::write_keyring(file.as_ref(), keys)
            .map_err(|error| format!("{failed}: {}", os_error(&error)))?;
        log::info!(target: "agent", "Created keyring with the configured key in {file}");
    } else if !file.is_empty() {
        log::info!(target: "agent", "Restored keyring with {} keys from {file}", keys.len());
    }
    Ok(loaded.config)
}

/// Starts all parts of the agent, and stops them at its end. Returns the exit code, or the error of the start.
async fn run_agent(sources: &Sources, log: &Log) -> Result<u8, String> {
    let mut config = configure(sources, log)?;
    let tags = TagStore::restore(&config)?;
    // All are bound before gossip starts: if an address is taken, no member has been contacted yet. If several are
    // taken, the error names the gossip port, as in HashiCorp's agent.
    let gossip = BoundTransport::of(&config.node)?;
    let rpc_listener = BoundListener::bind(&config.rpc_addr)?;
    let http = http::listen(&config).await?;
    config.http_addr = http.as_ref().map(|it| it.local_addr()).transpose().map_err(|e| e.to_string())?;
    let dns = dns::listen(&config).await?;
    // Until here a signal ends the process at once, even during a name lookup. Only process 1 does not receive it.
    let signal_error = |error| format!("Error: cannot listen for signals: {error}");
    let mut signals = Signal::listen_for_agent().map_err(signal_error)?;
    let dumps = Signal::listen(SignalKind::DumpMetrics).map_err(signal_error)?;
    reaper::start().map_err(signal_error)?;
    let (telemetry, collectors) = telemetry::start(&config);
    tokio::spawn(dump_metrics_on_signal(dumps, telemetry.clone()));

    // The banner precedes a wait for checks, so that clients are queued meanwhile. Without that wait it follows all
    // errors of the start.
    config.dns_addr = dns.as_ref().map(dns::Listener::address);
    let has_early_banner = !config.checks.is_empty();
    if has_early_banner {
        print_banner(&config, gossip.address, &rpc_listener)?;
    }
    let mut checks = Checks::start(telemetry.clone(), config.checks.clone());
    wait_for_checks(&checks, &config.node.gossip, &mut signals).await;

    let failing = checks.failing();
    let mut node = serfdom::Config { metrics: Some(telemetry.observer()), ..config.node.clone() };
    node.transport = Arc::new(gossip);
    node.tags = tags.at_start(failing.clone());
    let http_connections = if http.is_some() { http::LIMITS.connections } else { 0 };
    let dns_connections = if dns.is_some() { dns::LIMITS.connections } else { 0 };
    let clients = service::LIMITS.connections + http_connections + dns_connections;
    open_files::check_limit(node.gossip.limits.max_streams + clients);
    let (serf, events) = Serf::start(node).await.map_err(start_error)?;
    if config.node.advertise.is_none()
        && let Some(advertised) = serf.advertise_addr().socket_addr()
        && let Ok(interfaces) = advertise::interfaces()
        && let Some(warning) = advertise_warning(config.node.bind.ip(), advertised.ip(), &interfaces)
    {
        log::warn!(target: "agent", "{warning}");
    }
    let catalog = Arc::new(LiveCatalog::new(&serf, &telemetry, &config));
    if let Some(listener) = dns {
        listener.start(&catalog, &telemetry);
    }
    let handlers = Handlers::start(&serf, &telemetry, &catalog, events, config.event_handlers.clone());
    mdns::start(&serf, &config).map_err(|e| format!("Error starting mDNS listener: {e}"))?;
    if !has_early_banner {
        print_banner(&config, serf.local_addr(), &rpc_listener)?;
    }

    let (leaving, left) = mpsc::channel(1);
    let (retry_join, addresses) = watch::channel(config.settings.retry_join.clone());
    let service = Arc::new(Service {
        serf: serf.clone(),
        token: config.settings.rpc_auth.clone().into_bytes(),
        handlers,
        tags,
        telemetry,
        log: log.clone(),
        member_filter: Default::default(),
        member_list: Default::default(),
        catalog,
        doctor: Doctor::new(&config, addresses.clone()).into(),
        templates: watch::Sender::default(),
        left: leaving,
    });
    // The file of a Unix socket is removed when the agent ends.
    let (listener, _socket_file) = rpc_listener.open()?;
    tokio::spawn(serve(service.clone(), listener));
    let http = http.map(|listener| Http::start(service.clone(), listener));
    checks.update_tag(&service, failing);
    let mut templates = TemplateRunner::default();
    templates.replace(&service, &checks, config.templates.clone());

    let mut agent = Agent { config: &config, service: &service, checks, templates, signals, retry_join };
    // Signals and clients are handled during the joins: an operator need not wait for a join that cannot succeed.
    let end = tokio::select! {
        () = join_cluster(&service, &config, addresses) => Shutdown::Immediate(FAILURE),
        end = agent.wait_for_shutdown(sources, left) => {
            log.release();
            end
        }
    };
    systemd::send("STOPPING=1").await;
    agent.checks.finish().await;
    agent.templates.replace(&service, &agent.checks, Vec::new());
    let code = match end {
        Shutdown::Immediate(code) => code,
        Shutdown::Graceful => agent.leave().await,
    };
    log::info!(target: "agent", "requesting serf shutdown");
    if code != SUCCESS {
        log::warn!(target: "serf", "Shutdown without a Leave");
    }
    serf.shutdown().await;
    OptionFuture::from(http.map(Http::finish)).await;
    tokio::join!(finish_handlers(&service.handlers, &mut agent.signals), agent.templates.finish());
    collectors.finish().await;
    log::info!(target: "agent", "shutdown complete");
    Ok(code)
}

/// Waits for the event handlers after the node has shut down. A signal ends the wait for their completion.
async fn finish_handlers(handlers: &Handlers, signals: &mut Signal) {
    handlers.finish().await;
    // A service manager kills the processes that outlive the agent.
    if systemd::has_manager() {
        tokio::select! {
            () = handlers.wait_for_scripts() => {}
            Some(_) = signals.recv() => {}
        }
    }
}

/// Joins `start_join`, reports that the agent is ready, and then joins `retry_join`. Returns only if a join has failed.
async fn join_cluster(service: &Service, config: &Config, retry_join: watch::Receiver<Vec<String>>) {
    let (serf, settings) = (&service.serf, &config.settings);
    if !settings.start_join.is_empty() {
        console::print(Info, format!("Joining cluster...(replay: {})", settings.replay_on_join));
        let joined = match join(serf, &settings.start_join, settings.replay_on_join).await {
            Ok(joined) => joined,
            // The log stays hidden, because this message is complete.
            Err(error @ serfdom::Error::NotJoined(_)) => return console::print(Error, error.to_string()),
            // The node has left or shut down during the join. The same cause also ends the agent.
            Err(_) => std::future::pending().await,
        };
        let text = format!("Join completed. Synced with {} initial agents", joined.contacted.len());
        stdout::write(&console::line(Info, "    ", &text));
        let interval = settings.retry_interval.to_std();
        tokio::spawn(retry_unreached(serf.clone(), joined.failed, interval, settings.replay_on_join));
    }
    if !config.is_log_json {
        stdout::write("\n==> Log data will now stream in as it occurs:\n\n");
    }
    service.log.release();
    systemd::ready(serf).await;
    RetryJoin::new(serf, config).run(retry_join).await;
}

/// How the agent ends.
enum Shutdown {
    /// Leave the cluster first.
    Graceful,
    /// Shut down at once, with this exit code.
    Immediate(u8),
}

/// The parts of a running agent that signals affect.
struct Agent<'a> {
    /// The configuration of the start.
    config: &'a Config,
    service: &'a Arc<Service>,
    checks: Checks,
    templates: TemplateRunner,
    signals: Signal,
    /// The addresses of `retry_join`, as of the last reload.
    retry_join: watch::Sender<Vec<String>>,
}

impl Agent<'_> {
    /// Handles signals until the agent has to end. `left` receives a message when a client has made the node leave.
    async fn wait_for_shutdown(&mut self, sources: &Sources, mut left: mpsc::Receiver<()>) -> Shutdown {
        // The settings of the last valid reload.
        let mut settings = SignalSettings::of(self.config);
        // The running reload, and whether SIGHUP has arrived again since its start.
        let (mut reload, mut reload_again) = (None, false);
        loop {
            tokio::select! {
                Some(()) = left.recv() => return Shutdown::Immediate(SUCCESS),
                () = self.service.serf.closed() => {
                    log::warn!(target: "agent", "Serf shutdown detected, quitting");
                    return Shutdown::Immediate(SUCCESS);
                }
                Some(loaded) = OptionFuture::from(reload.as_mut()) => {
                    match loaded {
                        Ok(loaded) => self.apply(loaded, &mut settings),
                        Err(error) => console::print(Error, format!("Failed to reload configs: {error}")),
                    }
                    reload = std::mem::take(&mut reload_again).then(|| start_reload(sources));
                    if reload.is_none() {
                        systemd::reloaded().await;
                    }
                }
                Some(signal) = self.signals.recv() => {
                    console::print(Info, format!("Caught signal: {signal}"));
                    match signal {
                        SignalKind::Interrupt if settings.leave_on_interrupt => return Shutdown::Graceful,
                        SignalKind::Terminate if settings.leave_on_terminate => return Shutdown::Graceful,
                        SignalKind::Hangup => systemd::reloading().await,
                        _ => return Shutdown::Immediate(FAILURE),
                    }
                    reload_again = reload.is_some();
                    if reload_again {
                        console::print(Warn, "The configuration is still being read. It is read again afterwards");
                    } else {
                        reload = Some(start_reload(sources));
                    }
                }
            }
        }
    }

    /// Applies the settings that can change while the agent runs. An invalid configuration changes nothing.
    /// Three kinds of errors are skipped: an invalid log level, tags that are too long (the checks then stay
    /// too), and errors about settings that the agent keeps as they are, such as a keyring file that was deleted.
    fn apply(&mut self, loaded: Loaded, current: &mut SignalSettings) {
        print_warnings(&loaded);
        let plan = match reload::plan(self.config, loaded) {
            Ok(plan) => plan,
            Err(error) => {
                console::print(Error, error.startup_message());
                return console::print(Error, "Failed to reload configs");
            }
        };
        for error in plan.next_start_errors {
            console::print(Warn, format!("Warning: the next start of the agent will fail: {error}"));
        }
        let note = "\n    (the log level is unchanged; all other changes are applied)";
        match plan.log_level {
            Err(error) => console::print(Error, error.startup_message() + note),
            Ok(level) => self.service.log.state().level = level,
        }
        if !plan.restart_for.is_empty() {
            let keys = plan.restart_for.join(", ");
            console::print(Warn, format!("Restart the agent to apply changes to: {keys}"));
        }
        self.service.handlers.replace(plan.event_handlers);
        if *self.retry_join.borrow() != plan.retry_join {
            self.retry_join.send_replace(plan.retry_join);
        }
        self.replace_tags_and_checks(plan.tags, plan.checks);
        self.templates.replace(self.service, &self.checks, plan.templates);
        *current = plan.signals;
    }

    /// Applies both or neither, because the tags and the names of the checks share one size limit.
    fn replace_tags_and_checks(&mut self, tags: Option<Tags>, checks: Vec<Check>) {
        let report = |error: String| console::print(Error, format!("Failed to update tags: {error}"));
        if let Err(error) = self.service.tags.reload(tags, all_failing(&checks)) {
            return report(error);
        }
        // In the background: the update may take a while to spread, and must not delay signals.
        let service = self.service.clone();
        tokio::spawn(async move { service.tags.publish(&service.serf).await.map_err(report) });
        self.checks.replace(self.service, checks);
    }

    /// Leaves the cluster. Gives up after a timeout, or at the next signal. Returns the exit code.
    async fn leave(&mut self) -> u8 {
        console::print(Info, "Gracefully shutting down agent...");
        log::info!(target: "agent", "requesting graceful leave from Serf");
        let node = &self.config.node;
        let timeout = LEAVE_TIMEOUT_MIN.max(node.broadcast_timeout + node.leave_propagate_delay);
        tokio::select! {
            result = tokio::time::timeout(timeout, self.service.serf.leave()) => match result {
                Ok(Ok(())) => return SUCCESS,
                Ok(Err(error)) => console::print(Error, format!("Error: {error}")),
                Err(_) => log::warn!(target: "agent", "graceful leave timed out after {timeout:?}, exiting"),
            },
            Some(_) = self.signals.recv() => {}
        }
        FAILURE
    }
}

/// Starts to read the configuration again. A pipe or file system that hangs delays only the reload.
fn start_reload(sources: &Sources) -> JoinHandle<Loaded> {
    console::print(Info, "Reloading configuration...");
    // The start has printed the warnings about the command line.
    let sources = Sources { warnings: Vec::new(), ..sources.clone() };
    spawn_blocking(move || config::load(&sources, HostNames::Skip))
}

fn print_warnings(loaded: &Loaded) {
    let warnings = loaded.diagnostics.iter().filter(|diagnostic| !diagnostic.is_error());
    warnings.for_each(|warning| console::print(Warn, warning.startup_message()));
}

/// Prints the metrics of the last minute to standard error at each SIGUSR1.
async fn dump_metrics_on_signal(mut signal: Signal, telemetry: telemetry::Telemetry) {
    while signal.recv().await.is_some() {
        let text = telemetry.dump();
        // The reader may be slow.
        let _ = spawn_blocking(move || io::stderr().write_all(text.as_bytes())).await;
    }
}
