//! The changes that clients make to the services.

use std::mem;

use serfdom_proto::swim::Instant;
use tokio::sync::oneshot;

use super::queue::rejected;
use super::{Local, Phase};
use crate::definition::Definition;
use crate::local::actions::{Target, Write, WriteError};
use crate::local::error::RegistryError;
use crate::local::replies::{Client, Reply, ServiceResult, Volatile};
use crate::local::services::{Report, Services};
use crate::local::stored::StoredService;

/// Ends the warning that a change won't survive a restart, on an agent without a data directory.
const NO_DATA_DIR: &str = "set data_dir to keep it";
/// Maximum number of registrations in one write. It is limited because the node waits while they are checked.
const REGISTRATIONS_MAX: usize = 64;

/// Returns the service to register, and may edit an existing one. It is called again if an earlier registration may have
/// changed its result.
pub type Define = Box<dyn Fn(&Services) -> Result<Definition, RegistryError> + Send>;

/// Decides whether the client may remove the service that has this ID when its turn comes.
pub type Guard = Box<dyn Fn(&Services, &str) -> Result<(), RegistryError> + Send>;

/// A change that must keep its order with registrations.
pub(super) enum ServiceChange {
    Register(Define),
    Deregister(String, Option<Guard>),
}

/// The registrations in the running write of the services file.
#[derive(Default)]
pub(super) struct StoringServices {
    /// No two have the same ID.
    registrations: Vec<Registration>,
    /// Whether the write has further changes.
    has_other_changes: bool,
}

struct Registration {
    definition: Definition,
    /// The service as it is being written.
    stored: StoredService,
    client: oneshot::Sender<ServiceResult>,
}

impl StoringServices {
    pub(super) fn is_empty(&self) -> bool {
        self.registrations.is_empty()
    }

    fn has(&self, id: &str) -> bool {
        self.registrations.iter().any(|registration| registration.definition.id() == id)
    }

    /// Whether a failure of the write rejects all of its changes.
    pub(super) fn ends_with_write(&self) -> bool {
        let has_lease = self.registrations.iter().any(|registration| registration.definition.is_leased());
        !self.registrations.is_empty() && !self.has_other_changes && !has_lease
    }
}

impl Local {
    /// Adds a service, or replaces the registered one with its ID. It takes effect once it is stored. A
    /// service that only lasts while its client reports also takes effect if the write fails, with a warning.
    pub fn register(&mut self, define: Define, now: Instant) -> oneshot::Receiver<ServiceResult> {
        self.enqueue(ServiceChange::Register(define), now)
    }

    /// Removes a registered service. A full disk does not prevent that, but causes a warning.
    pub fn deregister(
        &mut self,
        id: &str,
        guard: Option<Guard>,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        self.enqueue(ServiceChange::Deregister(id.to_owned(), guard), now)
    }

    /// Records the report of an application. Its reply does not wait for the disk.
    pub fn report(&mut self, report: Report<'_>, now: Instant) -> oneshot::Receiver<ServiceResult> {
        if let Err(error) = self.check_running().and_then(|()| self.services.report(report, now)) {
            return rejected(error);
        }

        let (client, receiver) = oneshot::channel();
        self.reply_after(Reply::to(Client::Service(client)), &[Target::MemberState], now);
        receiver
    }

    /// Drains one service, or ends its drain. With an empty reason, a drained service keeps its reason.
    pub fn set_drain(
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

    /// Overrides the weight of one service. `None` restores that of its definition.
    pub fn set_weight(
        &mut self,
        id: &str,
        weight: Option<u16>,
        now: Instant,
    ) -> oneshot::Receiver<ServiceResult> {
        if let Err(error) = self.check_running().and_then(|()| self.services.set_weight(id, weight)) {
            return rejected(error);
        }

        let (client, receiver) = oneshot::channel();
        let unsaved = if weight.is_some() { self.missing_data_dir() } else { None };
        let reply = Reply::to(Client::Service(client)).warning_of(Volatile::Weight, unsaved);
        self.reply_after(reply, &[Target::MemberState, Target::ServicesFile], now);
        receiver
    }

    pub(super) fn end_storing_service(&mut self, result: &Result<(), WriteError>, now: Instant) {
        for Registration { definition, stored, client } in mem::take(&mut self.storing_services).registrations
        {
            match result {
                Ok(()) => self.end_registration(definition, &stored, client, now),
                Err(error) if definition.is_leased() => {
                    // The write is repeated.
                    self.unsaved.add([definition.id().to_owned()]);
                    self.add_if_admitted(definition, Some(error.to_string()), client, now);
                }
                Err(error) => _ = client.send(Err(RegistryError::NotSaved(error.to_string()))),
            }
        }
        self.advance_service_changes(now);
    }

    /// Empties the queue at the stop.
    pub(super) fn end_service_changes(&mut self, now: Instant) {
        while let Some((change, client)) = self.service_changes.pop() {
            match change {
                ServiceChange::Deregister(id, guard) if !self.storing_services.has(&id) => {
                    self.remove_service(&id, guard.as_ref(), client, now)
                }
                _ => _ = client.send(Err(RegistryError::ShuttingDown)),
            }
        }
    }

    /// Fails the changes that are not in effect yet, also those that are being stored.
    pub(super) fn abandon_service_changes(&mut self) {
        self.service_changes.fail_all(|| RegistryError::ShuttingDown);
        for registration in mem::take(&mut self.storing_services).registrations {
            let _ = registration.client.send(Err(RegistryError::ShuttingDown));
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

    /// Works through the queue. Registrations that have waited for one write share the next, unless one may
    /// depend on another.
    fn advance_service_changes(&mut self, now: Instant) {
        if self.schedule.is_running(Target::ServicesFile) {
            return;
        }

        while let Some((change, client)) = self.service_changes.pop() {
            let count = self.storing_services.registrations.len();
            match &change {
                ServiceChange::Register(define) if count < REGISTRATIONS_MAX => {
                    match define(&self.services).and_then(|definition| self.admit(definition)) {
                        Ok(definition)
                            if self.needs_write(&definition)
                                && (count == 0 || self.can_share_write(&definition)) =>
                        {
                            let mut stored = self.services.stored(definition.id());
                            stored.set_definition(&definition);
                            self.storing_services.registrations.push(Registration {
                                definition,
                                stored,
                                client,
                            });
                        }
                        Ok(definition) if count == 0 => {
                            self.add_service(definition, self.missing_data_dir(), client, now)
                        }
                        Err(error) if count == 0 => _ = client.send(Err(error)),
                        _ => {
                            self.service_changes.put_back(change, client);
                            break;
                        }
                    }
                }
                ServiceChange::Deregister(id, guard) if count == 0 => {
                    self.remove_service(id, guard.as_ref(), client, now)
                }
                _ => {
                    self.service_changes.put_back(change, client);
                    break;
                }
            }
        }

        if !self.storing_services.registrations.is_empty() {
            self.begin_storing_services(now);
        }
    }

    /// Whether a definition can join the next write. It can't if a registration in that write may change the
    /// definition, or the rights that it needs.
    fn can_share_write(&self, definition: &Definition) -> bool {
        let shares_check = |other: &Registration| {
            other.definition.check_ids.iter().any(|id| definition.check_ids.contains(id))
        };
        !self.storing_services.has(definition.id())
            && !self.storing_services.registrations.iter().any(shares_check)
            && !self.services.moves_checks(definition)
    }

    /// An unchanged registration needs no write, so an application can repeat it often, even on a full disk.
    fn needs_write(&self, definition: &Definition) -> bool {
        self.schedule.has(Target::ServicesFile) && !self.services.has(definition)
    }

    fn begin_storing_services(&mut self, now: Instant) {
        // The write also has the other changes so far.
        self.take_effects(now);
        let mut changes = self.take_unsaved();
        for Registration { definition, stored, .. } in &self.storing_services.registrations {
            changes.services.insert(definition.id().to_owned(), stored.clone());
        }

        self.storing_services.has_other_changes = self.schedule.is_outdated(Target::ServicesFile);
        self.begin_write(Write::ServicesFile(changes), now);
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
        self.add_if_admitted(definition, None, client, now);

        if self.services.stored(&id) != *stored {
            self.unsaved.add([id]);
            self.schedule.request(Target::ServicesFile, now);
        }
    }

    /// Checks a service again after its write, and adds it. A reload, longer tags or another registration may
    /// have taken its ID or its room meanwhile.
    fn add_if_admitted(
        &mut self,
        definition: Definition,
        unsaved: Option<String>,
        client: oneshot::Sender<ServiceResult>,
        now: Instant,
    ) {
        match self.admit(definition) {
            Ok(definition) => self.add_service(definition, unsaved, client, now),
            Err(error) => _ = client.send(Err(error)),
        }
    }

    fn admit(&self, definition: Definition) -> Result<Definition, RegistryError> {
        self.check_node()?;
        self.services.admit(definition)
    }

    /// `unsaved` is the reason why no file has the service.
    fn add_service(
        &mut self,
        definition: Definition,
        unsaved: Option<String>,
        client: oneshot::Sender<ServiceResult>,
        now: Instant,
    ) {
        // The file has this service, but not yet the one that loses a check to it.
        let mut targets = vec![Target::MemberState];
        if self.services.moves_checks(&definition) {
            targets.push(Target::ServicesFile);
        }
        self.services.register(definition, now);

        let reply = Reply::to(Client::Service(client)).warning_of(Volatile::Registration, unsaved);
        self.reply_after(reply, &targets, now);
    }

    fn remove_service(
        &mut self,
        id: &str,
        guard: Option<&Guard>,
        client: oneshot::Sender<ServiceResult>,
        now: Instant,
    ) {
        if let Err(refusal) = guard.map_or(Ok(()), |guard| guard(&self.services, id)) {
            return drop(client.send(Err(refusal)));
        }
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
