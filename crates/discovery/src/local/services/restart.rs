//! How the checks and their deadlines survive a restart, with a handover and without one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serfdom_proto::swim::Instant;

use super::entry::Detached;
use super::{Services, log_replacement};
use crate::definition::admission::AdmissionError;
use crate::definition::{Definition, owner_name};
use crate::local::actions::CheckKey;
use crate::local::error::RegistryError;
use crate::local::handover::HandedService;
use crate::local::stored::Stored;

impl Services {
    /// Resumes the checks after [`Self::restore`]. `report_age` is the time since the last report of an
    /// earlier run, if it is stored.
    pub(in crate::local) fn resume(&mut self, report_age: Option<Duration>, now: Instant) {
        for id in self.ids(|entry| !entry.definition.checks.is_empty()) {
            let before = self.stored(&id);
            self.checks.change(&id, |checks| {
                for running in checks {
                    running.resume(report_age, now);
                }
            });

            if self.stored(&id) != before {
                log::warn!(target: "agent", "{} starts as failing: its last report is older than its ttl", owner_name(&id));
                self.effects.save_service(&id);
            }
            self.list_checks(&id);
        }

        // Otherwise each restart would extend the last report.
        if report_age.is_some() {
            self.effects.renews_ttl = false;
        }
    }

    /// Moves the end of each `ttl` and `remove_after`, for a time in which no report could arrive.
    pub(in crate::local) fn delay_clocks(&mut self, delay: Duration) {
        for id in self.ids(|entry| !entry.definition.checks.is_empty()) {
            self.checks.change(&id, |checks| {
                for running in checks {
                    running.delay_clocks(delay);
                }
            });
        }
    }

    /// `None` for a check whose attempt is due at once.
    pub(in crate::local) fn next_attempt(&self, key: &CheckKey) -> Option<Instant> {
        self.checks.find(key).and_then(|(_, running)| running.next_attempt)
    }

    pub(in crate::local) fn handover(&self, now: Instant) -> BTreeMap<String, HandedService> {
        self.entries
            .iter()
            .map(|entry| {
                let id = entry.definition.id();
                let mut handed = entry.handover(self.checks.defined(id), now);
                handed.is_held = self.deploys.is_held(id);
                (id.to_owned(), handed)
            })
            .collect()
    }

    /// Adds the configured services. Each replaces the previous agent's service with its ID, as at a reload.
    pub(in crate::local) fn take_over_configured(
        &mut self,
        configured: &[Definition],
        handed: &BTreeMap<String, HandedService>,
        now: Instant,
    ) {
        for definition in configured {
            let previous = handed.get(definition.id()).map(|service| self.previous(service, definition, now));
            self.insert_after(definition.clone(), previous, now);
            if handed.get(definition.id()).is_some_and(|service| service.is_held) {
                self.deploys.hold(definition.id());
            }
        }
    }

    /// Restores the checks that clients have added. Call it after [`Self::take_over_configured`].
    pub(in crate::local) fn take_over_added_checks(
        &mut self,
        handed: &BTreeMap<String, HandedService>,
        node: &Result<(), AdmissionError>,
        now: Instant,
    ) {
        for (id, service) in handed {
            if let Some(definition) = self.with_earlier_checks(id, &service.added_checks(), node) {
                let previous = self.previous(service, &definition, now);
                self.detach(id);
                self.insert_after(definition, Some(previous), now);
            }
        }
    }

    /// Adds the registered services of the previous agent, by the rules of [`Self::restore`]. Returns the IDs
    /// of those that it leaves out.
    pub(in crate::local) fn take_over_registered(
        &mut self,
        handed: &BTreeMap<String, HandedService>,
        node: &Result<(), AdmissionError>,
        now: Instant,
    ) -> BTreeSet<String> {
        let mut omitted = BTreeSet::new();
        for (id, service) in handed.iter().filter(|(_, service)| service.is_registered) {
            if self.entries.get(id).is_some() {
                log_replacement(id);
                continue;
            }

            let result = match node {
                Ok(()) => self.take_over_registration(service, now),
                Err(problem) => Err(problem.clone().into()),
            };
            if let Err(problem) = result {
                self.omit(id, problem);
                omitted.insert(id.clone());
            }
        }
        omitted
    }

    fn take_over_registration(&mut self, service: &HandedService, now: Instant) -> Result<(), RegistryError> {
        let definition = service.definition(self.formats)?;
        self.entries.check_room(&definition, &self.tag_results()).map_err(AdmissionError::from)?;

        let previous = Detached::from_handover(definition.clone(), service, now);
        self.insert_after(definition, Some(previous), now);
        Ok(())
    }

    /// Requests a write of the services that the file lacks or has in another state, except for the omitted ones.
    pub(in crate::local) fn save_differences(&mut self, file: &Stored, omitted: &BTreeSet<String>) {
        let mut ids = self.ids(|_| true);
        ids.extend(file.services.keys().filter(|id| !omitted.contains(*id)).cloned());

        for id in ids {
            if self.stored(&id) != file.services.get(&id).cloned().unwrap_or_default() {
                self.effects.save_service(&id);
            }
        }
    }

    /// The previous agent's entry for a service that a definition of the configuration replaces.
    fn previous(&self, service: &HandedService, definition: &Definition, now: Instant) -> Detached {
        // The old definition may refer to a file that is gone. The checks then keep their states by name.
        let old = service.definition(self.formats).unwrap_or_else(|_| definition.clone());
        Detached::from_handover(old, service, now)
    }
}
