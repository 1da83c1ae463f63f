//! The services of this node: those of the configuration, and those that clients register.
//!
//! | module | job |
//! |---|---|
//! | `entry` | one service, with the states and deadlines of its checks |
//! | `table` | all services, and the rules for their changes |
//! | `shared` | the tasks: checks, timers, and writes of the member state and the file |
//! | `consul` | the changes that Consul's clients make |
//! | `file` | the file in the data directory |

mod consul;
mod entry;
mod error;
mod file;
mod shared;
mod table;
#[cfg(test)]
mod tests;

use std::panic::resume_unwind;
use std::sync::Arc;

use serfdom::Serf;
use tokio::time::Instant;

pub(crate) use self::consul::OtherChecks;
pub(crate) use self::error::RegistryError;
use self::file::{ReadError, ServicesFile};
use self::shared::Shared;
use self::table::Table;
use super::tags::TagStore;
use crate::checks::all_failing;
use crate::checks::service::{Origin, ServiceCheck};
use crate::config::reload::Plan;
use crate::config::service::{Definition, Written, all_passing, check_node, check_size};
use crate::config::{Config, ServiceSettings};
use crate::model::service::CheckResult;
use crate::model::service::announcement::Announcement;
use crate::telemetry::Telemetry;

/// The reason why a change does not survive a restart, for an agent without a data directory.
const NO_DATA_DIR: &str = "set data_dir to keep it";

/// The services of this node. Clones share them, and dropping the last one stops their checks.
///
/// When a call of a client returns, the member state of this node has the change. Only a new text for the error of a
/// check that fails already follows later. A call that is dropped midway runs to its end.
#[derive(Clone)]
pub(crate) struct Registry {
    shared: Arc<Shared>,
    tags: Arc<TagStore>,
    /// The version of the Serf protocol.
    protocol: u8,
}

/// The result of [`Registry::register`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) id: String,
    /// Set if a restart undoes the registration.
    pub(crate) warning: Option<String>,
}

impl Registry {
    // The start and the end

    /// Starts the checks of the configured services, and of those that the last run has stored. It writes nothing
    /// before [`Self::attach`].
    pub(crate) fn restore(
        config: &Config,
        tags: Arc<TagStore>,
        telemetry: Telemetry,
    ) -> Result<Self, ReadError> {
        let protocol = config.node.serf.protocol_version;
        let file = config.node.data_dir.as_deref().map(ServicesFile::in_directory);

        let now = Instant::now();
        let mut table = Table::new(&config.checks, telemetry);
        table.configure(config.services.clone(), now);
        if let Some(file) = &file {
            table.restore(file.read()?, &check_node(protocol, tags.allows_services()), now);
        }
        Ok(Self { shared: Shared::start(table, file), tags, protocol })
    }

    /// Announces the services on a node that has just started, and has locked the data directory.
    pub(crate) async fn attach(&self, serf: &Serf) {
        self.shared.attach(serf);
        self.announced().await;
    }

    /// Stops the checks, and completes the writes of the file. Later calls of clients fail.
    pub(crate) async fn finish(&self) {
        self.shared.stop().await;

        let shared = self.shared.clone();
        // The error is logged.
        let _ = tokio::spawn(async move { shared.save().await }).await;
    }

    // Clients

    /// Adds a service, or replaces the registered one with its ID. A drain stays, and so do the states of equal checks.
    pub(crate) async fn register(&self, settings: ServiceSettings) -> Result<Registered, RegistryError> {
        let id = settings.effective_id().to_owned();
        self.add(|_| Ok(Written::Native(settings))).await?;

        let warning = format!("the registration will not survive a restart of the agent: {NO_DATA_DIR}");
        Ok(Registered { id, warning: self.shared.file.is_none().then_some(warning) })
    }

    /// Removes a registered service. A full disk does not prevent that, but causes a warning.
    pub(crate) async fn deregister(&self, id: &str) -> Result<Option<String>, RegistryError> {
        self.shared.check_running()?;
        {
            // A change of its checks that waits for the disk would add the service again.
            let _saving = self.shared.saving.lock().await;
            self.shared.change(Some(id), |table| table.deregister(id))?;
        }

        let unsaved = self.announce_and_save().await?;
        Ok(unsaved.map(|reason| format!("the service may return after a restart of the agent: {reason}")))
    }

    /// Records the report of an application for its `ttl` check with this name, or for all. The error is its note.
    pub(crate) async fn report(
        &self,
        id: &str,
        check: Option<&str>,
        result: Result<(), String>,
    ) -> Result<(), RegistryError> {
        self.shared.check_running()?;
        self.shared.change(Some(id), |table| table.report(id, check, &result, Instant::now()))?;
        self.announce().await
    }

    /// Drains one service, or ends its drain. Returns a warning if a restart undoes that, as on a full disk.
    pub(crate) async fn set_drained(
        &self,
        id: &str,
        is_drained: bool,
    ) -> Result<Option<String>, RegistryError> {
        self.set_drain(id, is_drained, "").await
    }

    /// Like [`Self::set_drained`], with a reason for all members. It may be empty.
    pub(crate) async fn set_drain(
        &self,
        id: &str,
        is_drained: bool,
        reason: &str,
    ) -> Result<Option<String>, RegistryError> {
        self.shared.check_running()?;
        self.shared.change(Some(id), |table| {
            table.set_drained(id, is_drained).map(|()| table.set_drain_reason(id, reason))
        })?;

        let mut unsaved = self.announce_and_save().await?;
        if is_drained && self.shared.file.is_none() {
            unsaved = Some(NO_DATA_DIR.to_owned());
        }

        let result =
            if is_drained { "the drain will not survive" } else { "the service may be drained again after" };
        Ok(unsaved.map(|reason| format!("{result} a restart of the agent: {reason}")))
    }

    /// Announces why the node is drained, if it can have a member state. A failed write is logged and repeated.
    pub(crate) async fn set_node_drain_reason(&self, reason: &str) {
        let can_announce = check_node(self.protocol, self.tags.allows_services()).is_ok();
        let reason = if can_announce { reason } else { "" };

        if self.shared.change(None, |table| table.set_node_drain_reason(reason)) {
            let _ = self.announce_and_save().await;
        }
    }

    /// Registers the service that `write` returns. No other registration changes the table in between.
    async fn add(
        &self,
        write: impl FnOnce(&Table) -> Result<Written, RegistryError> + Send + 'static,
    ) -> Result<(), RegistryError> {
        let registry = self.clone();
        complete(async move {
            registry.store_and_add(write).await?;
            registry.shared.announce().await.map_err(RegistryError::NotAnnounced)
        })
        .await
    }

    /// Stores a registration, and only then adds it to the table.
    async fn store_and_add(
        &self,
        write: impl FnOnce(&Table) -> Result<Written, RegistryError>,
    ) -> Result<(), RegistryError> {
        let shared = &self.shared;
        let _saving = shared.saving.lock().await;
        shared.check_running()?;

        let written = write(&shared.state().table)?;
        let definition = written.validate(Origin::Client).map_err(RegistryError::Invalid)?;

        // A change of the tags finds no services before the first one is added, so it must wait.
        let _tags = if self.is_empty() { Some(self.tags.lock().await) } else { None };

        let mut stored = {
            let table = &shared.state().table;
            self.check_registration(table, &definition)?;
            table.stored()
        };
        // An application may repeat its registration often, also on a full disk.
        if !stored.contains(&written) {
            stored.remove(written.id());
            stored.insert(&written);
            shared.write(stored.clone()).await.map_err(|error| RegistryError::NotSaved(error.to_string()))?;
        }

        let id = definition.id().to_owned();
        shared.change(Some(&id), |table| {
            // A reload may have taken the ID or the room meanwhile.
            let result = self.check_registration(table, &definition);
            if result.is_ok() {
                table.register(definition, Instant::now());
            }
            table.is_unsaved |= table.stored() != stored;
            result
        })
    }

    fn check_registration(&self, table: &Table, definition: &Definition) -> Result<(), RegistryError> {
        check_node(self.protocol, self.tags.allows_services()).map_err(RegistryError::Invalid)?;
        table.check_registration(definition)
    }

    async fn announce(&self) -> Result<(), RegistryError> {
        let shared = self.shared.clone();
        complete(async move { shared.announce().await.map_err(RegistryError::NotAnnounced) }).await
    }

    /// Returns why the file lacks a change, if it does.
    async fn announce_and_save(&self) -> Result<Option<String>, RegistryError> {
        self.announce().await?;

        let shared = self.shared.clone();
        complete(async move { Ok(shared.save().await.err().map(|error| error.to_string())) }).await
    }

    // The agent

    pub(crate) fn is_empty(&self) -> bool {
        self.shared.state().table.entries.is_empty()
    }

    /// The services and the checks of the node, with all changes so far.
    pub(crate) fn announcement(&self) -> Announcement {
        self.shared.state().table.announcement()
    }

    /// Whether a service has a check that makes attempts.
    pub(crate) fn has_attempts(&self) -> bool {
        let state = self.shared.state();
        state.table.entries.values().flat_map(|entry| &entry.checks).any(|running| running.ttl().is_none())
    }

    /// The checks of the services that are neither drained nor failing, each with the ID of its service.
    pub(crate) fn checks_in_service(&self) -> Vec<(String, ServiceCheck)> {
        let mut checks = Vec::new();
        for (id, entry) in &self.shared.state().table.entries {
            if !entry.is_drained && !entry.is_failing() {
                checks.extend(entry.checks.iter().map(|running| (id.clone(), running.check.clone())));
            }
        }
        checks
    }

    /// The checks that fail only for lack of a result, as `ID/NAME`.
    pub(crate) fn pending(&self) -> Vec<String> {
        self.shared.state().table.pending().collect()
    }

    /// Waits until no check fails only for lack of a result, and the member state has the results.
    pub(crate) async fn first_results(&self) {
        let _ = self.shared.has_results.subscribe().wait_for(|has_results| *has_results).await;
        self.announced().await;
    }

    /// Waits until the member state has all changes. A failure is logged, and the write is repeated.
    pub(crate) async fn announced(&self) {
        let _ = self.announce().await;
    }

    /// Announces the results of the checks of the node.
    pub(crate) fn set_node_checks(&self, results: Vec<CheckResult>) {
        self.shared.change(None, |table| table.set_node_checks(results));
    }

    /// Checks that the running node has room for the services of a reload, together with the registered ones.
    pub(crate) fn check_reload(&self, plan: &Plan) -> Result<(), String> {
        let table = &self.shared.state().table;
        let registered: Vec<&Definition> = table.kept_by(&plan.services).collect();
        if plan.services.is_empty() && registered.is_empty() {
            return Ok(());
        }

        let has_room = self.tags.allows_services_after(plan.tags.clone(), &all_failing(&plan.checks));
        check_node(self.protocol, has_room)?;

        let count = registered.len();
        check_size(plan.services.iter().chain(registered), all_passing(&plan.checks))
            .map_err(|problem| format!("with {count} registered by clients, {problem}"))
    }

    /// Replaces the configured services with those of a plan that [`Self::check_reload`] has accepted.
    pub(crate) fn reload(&self, configured: Vec<Definition>) {
        self.shared.change_all(|table| table.configure(configured, Instant::now()));
    }
}

/// Runs a future to its end, even if the caller is dropped.
async fn complete<T: Send + 'static>(
    work: impl Future<Output = Result<T, RegistryError>> + Send + 'static,
) -> Result<T, RegistryError> {
    match tokio::spawn(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
        Err(_) => Err(RegistryError::ShuttingDown),
    }
}
