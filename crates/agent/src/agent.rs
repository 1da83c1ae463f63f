//! The life cycle of an agent: start, signals, reload, leave and shutdown. Operators and scripts rely on the
//! messages that it prints.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::OptionFuture;
use serfdom::transport::{Transport, UdpTcp, advertise};
use serfdom::{Serf, StartError};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::catalog::LiveCatalog;
use crate::checks::{Checks, all_failing};
use crate::config::keyring::is_missing;
use crate::config::{self, Config, Diagnostic, HostNames, Kind, Loaded, RELOADED, Sources};
use crate::dns;
use crate::doctor::Doctor;
use crate::event_handlers::Handlers;
use crate::hints;
use crate::http::{self, Http};
use crate::join::{RetryJoin, join, retry_unreached};
use crate::logging::Log;
use crate::logging::console::{self, Banner, rpc_addr_shown};
use crate::logging::format::LogFormat;
use crate::logging::stdout;
use crate::logging::syslog::Syslog;
use crate::mdns;
use crate::platform::socket::SocketFile;
use crate::platform::{Signal, SignalKind, open_files, reaper, systemd};
use crate::rpc::encoded_members::MemberListCache;
use crate::rpc::listener::BoundListener;
use crate::rpc::member_filter::MemberFilter;
use crate::rpc::service::{self, Service, serve};
use crate::tag_store::{TagStore, with_failing};
use crate::telemetry::{self, Collectors, Telemetry};
use crate::templates::runner::TemplateRunner;
use crate::text::os_error;

/// Exit code after an error, or after a signal that ended the agent without a leave.
const FAILURE: u8 = 1;
/// Exit code after a leave, or if the node shut down by itself.
const SUCCESS: u8 = 0;
/// Minimum time for a graceful leave. A longer broadcast timeout and the pause after it extend the time.
const LEAVE_TIMEOUT_MIN: Duration = Duration::from_secs(3);

/// Runs an agent until it leaves, fails or is stopped. Returns the exit code: 0 if the node has left or shut
/// down by itself, otherwise 1.
pub fn run(sources: &Sources) -> u8 {
    stdout::start();
    let code = run_blocking(sources).unwrap_or_else(|message| {
        console::error(&message);
        FAILURE
    });
    stdout::flush();
    code
}

fn run_blocking(sources: &Sources) -> Result<u8, String> {
    open_files::raise_limit();
    let log = Log::new(stdout::write);
    log.install().map_err(|_| "Error: a logger is already installed")?;
    // One thread suffices: the node is a single task, and all other tasks do little.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("Error: cannot start: {error}"))?;
    let result = runtime.block_on(async {
        // If the start fails, the log may show the cause.
        let agent = Agent::start(sources, &log).await.inspect_err(|_| log.release())?;
        Ok(agent.run().await)
    });
    // Does not wait for name lookups that are still running.
    runtime.shutdown_background();
    result
}

/// A running agent.
struct Agent {
    /// The sources of the configuration, without the warnings that the start has printed.
    sources: Sources,
    config: Config,
    serf: Serf,
    service: Arc<Service>,
    /// The HTTP API, if it is enabled.
    http: Option<Http>,
    checks: Checks,
    templates: TemplateRunner,
    signals: Signals,
    /// Whether the service manager has been notified that the agent is ready.
    is_ready: bool,
    /// Receives a message when a client has made the node leave.
    left: mpsc::Receiver<()>,
    /// The addresses of `retry_join`, as of the last reload.
    retry_join: watch::Sender<Vec<String>>,
    /// Joins these addresses in the background. Ends after `retry_max_attempts` failures.
    retry_task: Option<JoinHandle<()>>,
    /// Sends metrics to the configured collectors.
    collectors: Collectors,
    /// The Unix socket for RPC clients. Its file is removed when the agent ends.
    _socket_file: Option<SocketFile>,
    /// Reads the configuration after SIGHUP.
    reload: Option<JoinHandle<Loaded>>,
    /// Whether SIGHUP has arrived again while the configuration is being read.
    reload_again: bool,
}

/// How the agent ends.
enum Shutdown {
    /// Leave the cluster first.
    Graceful,
    /// Shut down at once, with this exit code.
    Immediate(u8),
}

impl Shutdown {
    fn after_signal(is_graceful: bool) -> Self {
        if is_graceful { Self::Graceful } else { Self::Immediate(FAILURE) }
    }
}

impl Agent {
    /// Starts everything except the initial joins. The error is the text for the operator.
    async fn start(sources: &Sources, log: &Log) -> Result<Self, String> {
        let loaded = config::load(sources, HostNames::Resolve);
        stdout::set_format(loaded.config.log_format);
        print_warnings(&loaded);
        let checked = loaded.error_message().map_or(Ok(()), Err);
        if !loaded.error().is_some_and(Diagnostic::is_late) {
            checked.clone()?;
        }
        let config = loaded.config;
        log.set_level(config.log_level);
        if config.log_format == LogFormat::Json {
            // JSON output has no banner that log lines could interrupt.
            log.release();
        }
        if config.settings.enable_syslog {
            log.set_syslog(Syslog::connect(&config.settings.syslog_facility).map_err(|e| e.to_string())?);
        }
        console::status("Starting Serf agent...");
        log::info!(target: "agent", "Serf agent starting");
        checked?;
        restore(&config)?;
        // Bound before gossip starts: if the address is taken, no member has been contacted yet.
        let runtime = serfdom::runtime::current().map_err(|e| start_error(&e.into()))?;
        let rpc_listener = BoundListener::bind(&config.rpc_addr).map_err(|error| {
            match UdpTcp.bind(config.node.bind, &runtime) {
                // If both ports are taken, report the gossip port, as HashiCorp's agent does.
                Err(bind) => start_error(&bind.into()),
                Ok(_) => error,
            }
        })?;
        let http = http::listen(&config).await?;
        let dns = dns::listen(&config).await?;
        // Until here a signal ends the process at once, even during a name lookup.
        let signal_error = |error| format!("Error: cannot listen for signals: {error}");
        let signals = Signals::listen().map_err(signal_error)?;
        let dumps = Signal::listen(SignalKind::DumpMetrics).map_err(signal_error)?;
        reaper::start().map_err(signal_error)?;
        let (telemetry, collectors) = telemetry::start(&config);
        let failing = all_failing(&config.checks);
        let tags = with_failing(&config.node.tags, &failing);
        let mut settings = serfdom::Config { metrics: Some(telemetry.observer()), ..config.node.clone() };
        settings.tags = tags;
        let http_connections = if http.is_some() { http::LIMITS.connections } else { 0 };
        let dns_connections = if dns.is_some() { dns::LIMITS.connections } else { 0 };
        open_files::check_limit(
            settings.gossip.limits.max_streams
                + service::LIMITS.connections
                + http_connections
                + dns_connections,
        );
        let (serf, events) = Serf::start(settings).await.map_err(|e| start_error(&e))?;
        if config.node.advertise.is_none()
            && let Some(advertised) = serf.advertise_addr().socket_addr()
            && let Ok(interfaces) = advertise::interfaces()
            && let Some(warning) =
                hints::advertise_warning(config.node.bind.ip(), advertised.ip(), &interfaces)
        {
            log::warn!(target: "agent", "{warning}");
        }
        tokio::spawn(dump_metrics_on_signal(dumps, telemetry.clone()));
        let catalog = Arc::new(LiveCatalog::new(&serf, &telemetry, &config));
        let dns_addr = dns.map(|listener| listener.start(&catalog, &telemetry));
        let handlers = Handlers::start(&serf, &telemetry, &catalog, events, config.event_handlers.clone());
        mdns::start(&serf, &config).map_err(|e| format!("Error starting mDNS listener: {e}"))?;
        console::status("Starting Serf agent RPC...");

        let (leaving, left) = mpsc::channel(1);
        let tags_file =
            Some(config.settings.tags_file.as_str()).filter(|path| !path.is_empty()).map(PathBuf::from);
        let retry_join = watch::Sender::new(config.settings.retry_join.clone());
        let service = Arc::new(Service {
            serf: serf.clone(),
            token: config.settings.rpc_auth.clone().into_bytes(),
            handlers,
            tags: TagStore::new(tags_file, config.node.tags.clone(), failing),
            telemetry,
            log: log.clone(),
            member_filter: MemberFilter::default(),
            member_list: MemberListCache::default(),
            catalog,
            doctor: Doctor::new(&config, retry_join.subscribe()).into(),
            templates: watch::Sender::default(),
            left: leaving,
        });
        let rpc_addr = rpc_addr_shown(&config.settings.rpc_addr, rpc_listener.port());
        let http_addr = http.as_ref().map(|it| it.local_addr()).transpose().map_err(|e| e.to_string())?;
        console::print_banner(&Banner::new(&config, serf.local_addr(), &rpc_addr, http_addr, dns_addr));
        // Scripts that wait for the RPC port expect the banner in the output by then.
        let _ = tokio::task::spawn_blocking(stdout::flush).await;
        let (listener, _socket_file) = rpc_listener.open()?;
        tokio::spawn(serve(service.clone(), listener));
        let http = http.map(|listener| Http::start(service.clone(), listener));
        let checks = Checks::start(service.clone(), config.checks.clone());
        let mut templates = TemplateRunner::default();
        templates.replace(&service, &checks, config.templates.clone());
        Ok(Self {
            checks,
            templates,
            sources: Sources { warnings: Vec::new(), ..sources.clone() },
            retry_join,
            config,
            serf,
            service,
            http,
            signals,
            is_ready: false,
            left,
            retry_task: None,
            collectors,
            _socket_file,
            reload: None,
            reload_again: false,
        })
    }

    /// Runs the agent until it ends. Returns the exit code.
    async fn run(mut self) -> u8 {
        let end = match self.join_first().await {
            Ok(()) => {
                console::announce_log();
                self.service.log.release();
                systemd::ready(&self.serf).await;
                self.is_ready = true;
                let retry_join = RetryJoin::new(&self.serf, &self.config);
                self.retry_task = Some(tokio::spawn(retry_join.run(self.retry_join.subscribe())));
                self.wait_for_shutdown().await
            }
            Err(end) => end,
        };
        systemd::stopping().await;
        self.checks.finish().await;
        self.templates.replace(&self.service, &self.checks, Vec::new());
        let code = match end {
            Shutdown::Immediate(code) => code,
            Shutdown::Graceful => self.leave().await,
        };
        log::info!(target: "agent", "requesting serf shutdown");
        if code != SUCCESS {
            log::warn!(target: "serf", "Shutdown without a Leave");
        }
        self.serf.shutdown().await;
        if let Some(http) = self.http {
            http.finish().await;
        }
        self.service.handlers.finish().await;
        self.templates.finish().await;
        self.collectors.finish().await;
        log::info!(target: "agent", "shutdown complete");
        code
    }

    /// Does the initial joins. Handles signals and clients meanwhile, so that an operator need not wait for a
    /// join that cannot succeed.
    async fn join_first(&mut self) -> Result<(), Shutdown> {
        if self.config.settings.start_join.is_empty() {
            return Ok(());
        }
        let serf = self.serf.clone();
        let (addresses, replay) =
            (self.config.settings.start_join.clone(), self.config.settings.replay_on_join);
        console::status(&format!("Joining cluster...(replay: {replay})"));
        let joined = tokio::select! {
            joined = join(&serf, &addresses, replay) => joined,
            end = self.wait_for_shutdown() => {
                self.service.log.release();
                return Err(end);
            }
        };
        match joined {
            Ok(joined) => {
                let contacted = joined.contacted.len();
                console::detail(&format!("Join completed. Synced with {contacted} initial agents"));
                let interval = self.config.settings.retry_interval.to_std();
                tokio::spawn(retry_unreached(serf, joined.failed, interval));
                Ok(())
            }
            // The log stays hidden, because this message is complete.
            Err(error @ serfdom::Error::NotJoined(_)) => {
                console::error(&error.to_string());
                Err(Shutdown::Immediate(FAILURE))
            }
            // The node has left or shut down during the join. The same cause also ends the agent.
            Err(_) => {
                self.service.log.release();
                Err(self.wait_for_shutdown().await)
            }
        }
    }

    /// Handles signals until the agent has to end.
    async fn wait_for_shutdown(&mut self) -> Shutdown {
        loop {
            tokio::select! {
                Some(()) = self.left.recv() => return Shutdown::Immediate(SUCCESS),
                Some(_) = OptionFuture::from(self.retry_task.as_mut()) => return Shutdown::Immediate(FAILURE),
                () = self.serf.closed() => {
                    log::warn!(target: "agent", "Serf shutdown detected, quitting");
                    return Shutdown::Immediate(SUCCESS);
                }
                Some(loaded) = OptionFuture::from(self.reload.as_mut()) => {
                    self.reload = None;
                    if let Ok(loaded) = loaded {
                        self.apply(loaded);
                    }
                    if self.reload_again {
                        self.start_reload();
                    } else if self.is_ready {
                        systemd::reloaded().await;
                    }
                }
                Some(()) = self.signals.hangup.recv() => {
                    console::status("Caught signal: hangup");
                    // Only when ready: a manager takes the end of a reload for the end of the start.
                    if self.is_ready {
                        systemd::reloading().await;
                    }
                    self.start_reload();
                }
                Some(()) = self.signals.interrupt.recv() => {
                    console::status("Caught signal: interrupt");
                    return Shutdown::after_signal(!self.config.settings.skip_leave_on_interrupt);
                }
                Some(()) = self.signals.terminate.recv() => {
                    console::status("Caught signal: terminated");
                    return Shutdown::after_signal(self.config.settings.leave_on_terminate);
                }
            }
        }
    }

    /// Starts to read the configuration again. A pipe or file system that hangs delays only the reload.
    fn start_reload(&mut self) {
        self.reload_again = self.reload.is_some();
        if self.reload_again {
            console::warn("The configuration is still being read. It is read again afterwards");
            return;
        }
        console::status("Reloading configuration...");
        let sources = self.sources.clone();
        self.reload = Some(tokio::task::spawn_blocking(move || config::load(&sources, HostNames::Skip)));
    }

    /// Applies the settings that can change while the agent runs. An invalid configuration changes nothing.
    /// Three kinds of errors are skipped: an invalid log level, tags that are too long, and errors about
    /// settings that the agent keeps as they are, such as a keyring file that was deleted.
    fn apply(&mut self, loaded: Loaded) {
        print_warnings(&loaded);
        let restart_for = self.config.need_restart(&loaded.config);
        let is_log_level = |error: &&Diagnostic| error.kind == Kind::Value && error.key == "log_level";
        // The tag store reports the length of the tags.
        let is_long_tags = |error: &&Diagnostic| error.kind == Kind::Start && error.key == "tags";
        let is_kept = |error: &&Diagnostic| {
            let key = error.key.split('[').next().unwrap_or_default();
            let is_changed = restart_for.iter().any(|changed| changed.starts_with(key));
            error.kind >= Kind::Value && !is_changed && !RELOADED.contains(&key)
        };
        let mut errors = loaded.diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
        let is_skipped = |error: &&Diagnostic| is_log_level(error) || is_long_tags(error) || is_kept(error);
        if let Some(error) = errors.clone().find(|error| !is_skipped(error)) {
            console::error(&error.startup_message());
            console::error("Failed to reload configs");
            return;
        }
        for error in errors.clone().filter(is_kept) {
            console::warn(&format!("Warning: the next start of the agent will fail: {error}"));
        }
        match errors.find(is_log_level) {
            Some(error) => {
                let error = error.startup_message();
                console::error(&format!(
                    "{error}\n    (the log level is unchanged; all other changes are applied)"
                ));
            }
            None => self.service.log.set_level(loaded.config.log_level),
        }
        let config = loaded.config;
        if !restart_for.is_empty() {
            console::warn(&format!("Restart the agent to apply changes to: {}", restart_for.join(", ")));
        }
        self.service.handlers.replace(config.event_handlers);
        if *self.retry_join.borrow() != config.settings.retry_join {
            self.retry_join.send_replace(config.settings.retry_join);
        }
        self.config.settings.leave_on_terminate = config.settings.leave_on_terminate;
        self.config.settings.skip_leave_on_interrupt = config.settings.skip_leave_on_interrupt;
        let has_tags_file =
            !self.config.settings.tags_file.is_empty() || !config.settings.tags_file.is_empty();
        let (tags, check_names) =
            ((!has_tags_file).then_some(config.node.serf.tags), all_failing(&config.checks));
        // In the background: the update may take a while to spread, and must not delay signals.
        let service = self.service.clone();
        tokio::spawn(async move {
            if let Err(error) = service.tags.reload(&service.serf, tags, check_names).await {
                console::error(&format!("Failed to update tags: {error}"));
            }
        });
        self.checks.replace(config.checks);
        self.templates.replace(&self.service, &self.checks, config.templates);
    }

    /// Leaves the cluster. Gives up after a timeout, or at the next signal.
    async fn leave(&mut self) -> u8 {
        console::status("Gracefully shutting down agent...");
        log::info!(target: "agent", "requesting graceful leave from Serf");
        let node = &self.config.node;
        let timeout = LEAVE_TIMEOUT_MIN.max(node.broadcast_timeout + node.leave_propagate_delay);
        tokio::select! {
            result = self.serf.leave() => match result {
                Ok(()) => SUCCESS,
                Err(error) => {
                    console::error(&format!("Error: {error}"));
                    FAILURE
                }
            },
            () = tokio::time::sleep(timeout) => {
                log::warn!(target: "agent", "graceful leave timed out after {timeout:?}, exiting");
                FAILURE
            }
            Some(()) = self.signals.hangup.recv() => FAILURE,
            Some(()) = self.signals.interrupt.recv() => FAILURE,
            Some(()) = self.signals.terminate.recv() => FAILURE,
        }
    }
}

fn print_warnings(loaded: &Loaded) {
    let warnings = loaded.diagnostics.iter().filter(|diagnostic| !diagnostic.is_error());
    warnings.for_each(|warning| console::warn(&warning.startup_message()));
}

/// Logs what was read from the tags file and the keyring file. Creates a missing keyring file if configured.
fn restore(config: &Config) -> Result<(), String> {
    let (settings, node) = (&config.settings, &config.node);
    if !settings.tags_file.is_empty() && !node.tags.is_empty() {
        log::info!(target: "agent", "Restored {} tag(s) from {}", node.tags.len(), settings.tags_file);
    }
    let Some(path) = &node.keyring_file else { return Ok(()) };
    let shown = path.display();
    if !is_missing(path) {
        log::info!(target: "agent", "Restored keyring with {} keys from {shown}", node.gossip.keys.len());
        return Ok(());
    }
    serfdom::write_keyring(path, &node.gossip.keys).map_err(|error| {
        let error = os_error(&error);
        format!("Failed to setup the Serf agent: Failed to write keyring file: open {shown}: {error}")
    })?;
    log::info!(target: "agent", "Created keyring with the configured key in {shown}");
    Ok(())
}

fn start_error(error: &StartError) -> String {
    let what = match error {
        StartError::Bind(error) => {
            format!(
                "Failed to create memberlist: Could not set up network transport: failed to obtain an address: {error}"
            )
        }
        StartError::Advertise(error) => {
            format!("Failed to create memberlist: failed to get final advertise address: {error}")
        }
        error => error.to_string(),
    };
    let hint = hints::for_start(error).map(|hint| format!("\n    ({hint})")).unwrap_or_default();
    format!("Failed to start the Serf agent: Error creating Serf: {what}{hint}")
}

/// Prints the metrics of the last minute to standard error at each SIGUSR1. Writes on a blocking thread,
/// because the reader may be slow.
async fn dump_metrics_on_signal(mut signal: Signal, telemetry: Telemetry) {
    while signal.recv().await.is_some() {
        let text = telemetry.dump();
        let _ = tokio::task::spawn_blocking(move || io::stderr().write_all(text.as_bytes())).await;
    }
}

/// The signals that the agent handles.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl Signals {
    fn listen() -> io::Result<Self> {
        Signal::ignore_unused()?;
        Ok(Self {
            interrupt: Signal::listen(SignalKind::Interrupt)?,
            terminate: Signal::listen(SignalKind::Terminate)?,
            hangup: Signal::listen(SignalKind::Hangup)?,
        })
    }
}
