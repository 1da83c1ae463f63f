//! The changes that clients make to the services.

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::queue::rejected;
use super::{Local, Phase};
use crate::config::service::Definition;
use crate::core::local::actions::{Target, Write, WriteError};
use crate::core::local::error::RegistryError;
use crate::core::local::replies::{Client, Reply, ServiceResult, Volatile};
use crate::core::local::services::{Report, Services};
use crate::core::local::stored::StoredService;

/// The reason why a change does not survive a restart, for an agent without a data directory.
const NO_DATA_DIR: &str = "set data_dir to keep it";

/// Returns the service to register. It sees the services after all earlier registrations, and may edit one of them.
pub(super) type Define = Box<dyn FnOnce(&Services) -> Result<Definition, RegistryError> + Send>;

/// A change that must keep its order with registrations.
pub(super) enum ServiceChange {
    Register(Define),
    Deregister(String),
}

/// The registration that the running write of the file has.
pub(super) struct StoringService {
    definition: Definition,
    /// What the write has of the service.
    stored: StoredService,
    /// Whether the write has further changes.
    has_other_changes: bool,
    client: oneshot::Sender<ServiceResult>,
}

impl Local {
    /// Adds a service, or replaces the registered one with its ID. It takes effect when it is stored.
    pub(in crate::core::local) fn register(
        &mut self,
        define: Define,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        self.enqueue(ServiceChange::Register(define), now)
    }

    /// Removes a registered service. A full disk does not prevent that, but causes a warning.
    pub(in crate::core::local) fn deregister(
        &mut self,
        id: &str,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        self.enqueue(ServiceChange::Deregister(id.to_owned()), now)
    }

    /// Records the report of an application. Its reply does not wait for the disk.
    pub(in crate::core::local) fn report(
        &mut self,
        report: Report<'_>,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        if let Err(error) = self.check_running().and_then(|()| self.services.report(report, now)) {
            return rejected(error);
        }

        let (client, receiver) = oneshot::channel();
        self.reply_after(Reply::to(Client::Service(client)), &[Target::MemberState], now);
        receiver
    }

    /// Drains one service, or ends its drain. An empty reason leaves that of a drain as it is.
    pub(in crate::core::local) fn set_drain(
        &mut self,
        id: &str,
        is_drained: bool,
        reason: &str,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        if let Err(error) =
            self.check_running().and_then(|()| self.services.set_drain(id, is_drained, reason))
        {
            return rejected(error);
        }

        let (client, receiver) = oneshot::channel();
        let reply = Reply::to(Client::Service(client));
        let reply = if is_drained {
            reply.warning_of(Volatile::Drain, self.missing_data_dir())
        } else {
            reply.warning_of(Volatile::EndOfServiceDrain, None)
        };
        self.reply_after(reply, &[Target::MemberState, Target::ServicesFile], now);
        receiver
    }

    pub(super) fn end_storing_service(&mut self, result: &Result<(), WriteError>, now: Instant) {
        if let Some(StoringService { definition, stored, client, .. }) = self.storing_service.take() {
            match result {
                Ok(()) => self.end_registration(definition, &stored, client, now),
                Err(error) => _ = client.send(Err(RegistryError::NotSaved(error.to_string()))),
            }
        }
        self.advance_service_changes(now);
    }

    pub(super) fn is_storing_only_a_registration(&self) -> bool {
        self.storing_service.as_ref().is_some_and(|storing| !storing.has_other_changes)
    }

    /// Empties the queue at the stop.
    pub(super) fn end_service_changes(&mut self, now: Instant) {
        while let Some((change, client)) = self.service_changes.pop() {
            let storing = self.storing_service.as_ref().map(|storing| storing.definition.id());
            match change {
                ServiceChange::Deregister(id) if storing != Some(&id) => {
                    self.remove_service(&id, client, now)
                }
                _ => _ = client.send(Err(RegistryError::ShuttingDown)),
            }
        }
    }

    fn enqueue(&mut self, change: ServiceChange, now: Instant) -> oneshot::Receiver<ServiceResult> {
        if let Err(error) = self.check_running() {
            return rejected(error);
        }

        let receiver = self.service_changes.push(change);
        self.advance_service_changes(now);
        receiver
    }

    fn advance_service_changes(&mut self, now: Instant) {
        while !self.schedule.is_running(Target::ServicesFile)
            && let Some((change, client)) = self.service_changes.pop()
        {
            match change {
                ServiceChange::Register(define) => self.begin_registration(define, client, now),
                ServiceChange::Deregister(id) => self.remove_service(&id, client, now),
            }
        }
    }

    fn begin_registration(&mut self, define: Define, client: oneshot::Sender<ServiceResult>, now: Instant) {
        let admitted = define(&self.services).and_then(|definition| self.admit(definition));
        let definition = match admitted {
            Ok(definition) => definition,
            Err(error) => return drop(client.send(Err(error))),
        };

        // An application may repeat its registration often, also on a full disk.
        if !self.schedule.has(Target::ServicesFile) || self.services.has(&definition) {
            return self.add_service(definition, client, now);
        }

        // The write also has the other changes so far.
        self.take_effects(now);
        let mut stored = self.services.stored(definition.id());
        stored.set_registration(&definition.written);
        let mut changes = self.take_unsaved();
        changes.services.insert(definition.id().to_owned(), stored.clone());

        let has_other_changes = self.schedule.is_outdated(Target::ServicesFile);
        self.begin_write(Write::ServicesFile(changes), now);
        self.storing_service = Some(StoringService { definition, stored, has_other_changes, client });
    }

    /// `stored` is what the file has of the service.
    fn end_registration(
        &mut self,
        definition: Definition,
        stored: &StoredService,
        client: oneshot::Sender<ServiceResult>,
        now: Instant,
    ) {
        let id = definition.id().to_owned();
        // A reload or longer tags may have taken the ID or the room meanwhile.
        match self.admit(definition) {
            Ok(definition) => self.add_service(definition, client, now),
            Err(error) => _ = client.send(Err(error)),
        }

        if self.services.stored(&id) != *stored {
            self.unsaved.add([id]);
            self.schedule.request(Target::ServicesFile, now);
        }
    }

    fn admit(&self, definition: Definition) -> Result<Definition, RegistryError> {
        self.check_node()?;
        self.services.check_registration(&definition, &self.node_checks.results())?;
        Ok(definition)
    }

    fn add_service(&mut self, definition: Definition, client: oneshot::Sender<ServiceResult>, now: Instant) {
        self.services.register(definition, now);

        let reply =
            Reply::to(Client::Service(client)).warning_of(Volatile::Registration, self.missing_data_dir());
        self.reply_after(reply, &[Target::MemberState], now);
    }

    fn remove_service(&mut self, id: &str, client: oneshot::Sender<ServiceResult>, now: Instant) {
        if let Err(error) = self.services.deregister(id) {
            return drop(client.send(Err(error)));
        }

        let reply = Reply::to(Client::Service(client)).warning_of(Volatile::Deregistration, None);
        self.reply_after(reply, &[Target::MemberState, Target::ServicesFile], now);
    }

    fn check_running(&self) -> Result<(), RegistryError> {
        if self.phase == Phase::Running { Ok(()) } else { Err(RegistryError::ShuttingDown) }
    }

    fn missing_data_dir(&self) -> Option<String> {
        if self.schedule.has(Target::ServicesFile) { None } else { Some(NO_DATA_DIR.to_owned()) }
    }
}
