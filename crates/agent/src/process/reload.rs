//! Reloads at SIGHUP and for clients. The files are read on another thread, so a pipe or file system that hangs
//! delays only the reload.

use std::future::pending;
use std::mem;

use log::Level::{Error, Info, Warn};
use serfdom_agent_core::core::local::error::TagsError;
use serfdom_agent_core::core::reload::Request;
use serfdom_client::remote::reload::ReloadReport;
use serfdom_config as config;
use serfdom_config::changes::Fingerprint;
use serfdom_config::reload::SignalSettings;
use serfdom_config::{Config, Diagnostic, HostNames, Loaded, Sources};
use serfdom_support::logging::Log;
use serfdom_support::platform::systemd;
use serfdom_support::text::joined_lines;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};

use super::console;
use crate::agent::Agent;
use crate::agent::error::ReloadError;

pub(super) struct Reloader {
    sources: Sources,
    reading: Option<JoinHandle<Loaded>>,
    /// The client that waits for `reading`.
    client: Option<Request>,
    /// Whether SIGHUP has arrived again since `reading` began.
    is_requested_again: bool,
    /// The settings of the last valid configuration.
    signal_settings: SignalSettings,
    /// The settings in effect. `None` until the first reload.
    applied: Option<Fingerprint>,
}

impl Reloader {
    pub(super) fn new(sources: &Sources, config: &Config) -> Self {
        Self {
            // The start has printed the warnings about the command line.
            sources: Sources { warnings: Vec::new(), ..sources.clone() },
            reading: None,
            client: None,
            is_requested_again: false,
            signal_settings: SignalSettings::of(config),
            applied: None,
        }
    }

    pub(super) fn signal_settings(&self) -> SignalSettings {
        self.signal_settings
    }

    /// Starts to read the configuration, now or after the reading in progress.
    pub(super) async fn request(&mut self) {
        systemd::reloading().await;
        if self.reading.is_some() {
            console::print(Warn, "The configuration is still being read. It will be read again afterwards");
            self.is_requested_again = true;
        } else {
            self.start_reading();
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.reading.is_none()
    }

    /// Starts to read the configuration for a client. A reading in progress may be too old, so call it only while idle.
    pub(super) async fn request_for(&mut self, client: Request) {
        self.client = Some(client);
        self.request().await;
    }

    /// Waits for the end of a reading. The future may be dropped at any time. [`Self::apply`] must follow.
    pub(super) async fn loaded(&mut self) -> Result<Loaded, JoinError> {
        let Some(reading) = &mut self.reading else { return pending().await };
        let loaded = reading.await;
        self.reading = None;
        loaded
    }

    pub(super) async fn apply(&mut self, loaded: Result<Loaded, JoinError>, agent: &mut Agent, log: &Log) {
        let mut report = ReloadReport::default();
        match loaded {
            Ok(loaded) => self.apply_loaded(loaded, agent, log, &mut report),
            Err(error) => {
                console::print(Error, format!("Failed to reload configs: {error}"));
                report.errors.push(error.to_string());
            }
        }
        agent.core().report_reload(&report);
        if let Some(client) = self.client.take() {
            let _ = client.send(report);
        }

        if mem::take(&mut self.is_requested_again) {
            self.start_reading();
        } else {
            systemd::reloaded().await;
        }
    }

    fn start_reading(&mut self) {
        console::print(Info, "Reloading configuration...");
        let sources = self.sources.clone();
        self.reading = Some(spawn_blocking(move || config::load(&sources, HostNames::Skip)));
    }

    fn apply_loaded(&mut self, loaded: Loaded, agent: &mut Agent, log: &Log, report: &mut ReloadReport) {
        console::print_warnings(&loaded);
        report.warnings.clone_from(&loaded.config.warnings);
        report.warnings.extend(agent.core().forbidden_services(&loaded.config));

        let fingerprint = Fingerprint::of(&loaded.config);
        let plan = match agent.plan_reload(loaded) {
            Ok(plan) => plan,
            Err(error) => {
                console::print(Error, error.startup_message());
                console::print(Error, "Failed to reload configs");
                return report.errors.push(one_line(&error));
            }
        };

        for error in &plan.next_start_errors {
            console::print(Warn, format!("Warning: the next start of the agent will fail: {error}"));
            report.next_start_errors.push(one_line(error));
        }
        let mut rejected = Vec::new();
        match &plan.log_level {
            Ok(level) => log.set_level(*level),
            Err(error) => {
                let note = "the log level is unchanged; all other changes are applied";
                console::print(Error, format!("{}\n    ({note})", error.startup_message()));
                report.errors.push(one_line(error));
                rejected.push("log_level");
            }
        }
        if !plan.restart_for.is_empty() {
            let keys = plan.restart_for.join(", ");
            console::print(Warn, format!("Restart the agent to apply changes to: {keys}"));
        }
        self.signal_settings = plan.signals;
        report.restart_for.clone_from(&plan.restart_for);

        match agent.apply(plan) {
            // In the background: the tags may take a while to spread, and must not delay signals.
            Ok(publication) => drop(tokio::spawn(async { publication.await.map_err(print_tags_error) })),
            Err(error) => {
                report.errors.push(print_tags_error(error));
                rejected.extend(["tags", "checks"]);
            }
        }

        let applied = self.applied.get_or_insert_with(|| Fingerprint::of(agent.config()));
        report.changed = applied.advance(fingerprint, &rejected);
    }
}

fn print_tags_error(error: TagsError) -> String {
    let text = ReloadError::Tags(error).to_string();
    console::print(Error, text.clone());
    text
}

fn one_line(error: &Diagnostic) -> String {
    joined_lines(&error.to_string())
}
