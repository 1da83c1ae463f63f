//! One service of this node, with its drain and its weight. The table of checks has the states of its checks.

use std::collections::BTreeMap;

use serfdom_proto::swim::Instant;

use super::running_check::{RunningCheck, any_fails};
use crate::check::service::{Origin, public_line, public_reason};
use crate::check::state::State;
use crate::check::{Check, Outcome};
use crate::definition::Definition;
use crate::local::error::InvalidChange;
use crate::local::handover::HandedService;
use crate::local::stored::StoredService;
use crate::service::{CheckStatus, Service};

pub(super) struct LocalService {
    pub(super) definition: Definition,
    pub(super) is_drained: bool,
    /// Empty if the service is not drained, or no client has given a reason.
    pub(super) drain_reason: String,
    /// The weight that an operator has set in place of that of the definition.
    pub(super) weight: Option<u16>,
    /// Whether the registration comes from the data directory, and no client has repeated it since.
    pub(super) is_restored: bool,
    /// See [`Details::is_loopback_only`](crate::service::details::Details::is_loopback_only).
    pub(super) is_loopback_only: bool,
}

/// A service with its checks, while it is taken out of the tables to be replaced or removed.
pub(super) struct Detached {
    pub(super) entry: LocalService,
    /// In the order of the definition.
    pub(super) checks: Vec<RunningCheck>,
}

impl LocalService {
    pub(super) fn is_registered(&self) -> bool {
        self.definition.origin == Origin::Client
    }

    pub(super) fn counts_as_drained(&self) -> bool {
        self.is_drained || self.weight == Some(0)
    }

    /// The service as other members see it.
    pub(super) fn announced(&self, checks: &[RunningCheck]) -> Service {
        let checks = checks.iter().map(RunningCheck::result).collect();
        let mut service = Service { is_drained: self.is_drained, checks, ..self.definition.service.clone() };

        if !self.drain_reason.is_empty() {
            service.details.get_or_insert_default().drain_reason.clone_from(&self.drain_reason);
        }
        if self.is_loopback_only {
            service.details.get_or_insert_default().is_loopback_only = true;
        }
        if let Some(weight) = self.weight {
            service.override_weight(weight);
        }
        service
    }

    /// What must survive a restart.
    pub(super) fn stored(&self, checks: &[RunningCheck]) -> StoredService {
        let mut stored = StoredService::default();
        stored.set_definition(&self.definition);
        stored.weight = self.weight;
        stored.is_drained = self.is_drained;
        stored.drain_reason.clone_from(&self.drain_reason);

        for running in checks.iter().filter(|running| running.ttl().is_some()) {
            let (name, outcome) = (running.check.name.clone(), running.state.outcome());
            if outcome.status != CheckStatus::Passing || running.keeps_report() {
                stored.reports.insert(name, outcome);
            }
        }
        stored
    }

    /// Takes the drain, the weight and the reports from the last run.
    pub(super) fn restore(&mut self, checks: &mut [RunningCheck], stored: &StoredService) {
        self.weight = stored.weight;
        if stored.is_drained {
            self.is_drained = true;
            self.drain_reason = public_reason(&stored.drain_reason);
        }

        for running in checks.iter_mut().filter(|running| running.ttl().is_some()) {
            let name = running.check.name.as_str();
            let renamed = self.definition.renamed_checks.iter().find(|(_, current)| *current == name);
            let former = renamed.and_then(|(former, _)| stored.reports.get(former));
            if let Some(outcome) = stored.reports.get(name).or(former) {
                running.state = State::of(&Outcome::new(outcome.status, public_line(&outcome.output)));
            }
        }
    }

    pub(super) fn handover(&self, checks: &[RunningCheck], now: Instant) -> HandedService {
        let mut handed = HandedService::of(&self.definition);
        handed.weight = self.weight;
        handed.is_drained = self.is_drained;
        handed.is_loopback_only = self.is_loopback_only;
        handed.drain_reason.clone_from(&self.drain_reason);

        for running in checks {
            handed.checks.insert(running.check.name.clone(), running.handover(now));
        }
        handed
    }

    /// The positions of the checks that a report is for: the one with this name, or all that have a `ttl`.
    pub(super) fn reported_checks(
        &self,
        checks: &[RunningCheck],
        name: Option<&str>,
    ) -> Result<Vec<usize>, InvalidChange> {
        let name_at = |index: usize| checks[index].check.name.as_str();
        let id = self.definition.id();

        let all: Vec<usize> = (0..checks.len()).filter(|&index| checks[index].ttl().is_some()).collect();
        if all.is_empty() {
            return Err(InvalidChange::NoTtlCheck(id.to_owned()));
        }
        let Some(name) = name else { return Ok(all) };

        match all.iter().find(|&&index| name_at(index) == name) {
            Some(&index) => Ok(vec![index]),
            None => {
                let known = all.iter().map(|&index| name_at(index).to_owned()).collect();
                Err(InvalidChange::UnknownTtlCheck { id: id.to_owned(), name: name.to_owned(), known })
            }
        }
    }
}

impl Detached {
    /// Takes over the drain, the weight and the states of the checks from the service with the same ID.
    pub(super) fn new(definition: Definition, previous: Option<Self>, now: Instant) -> Self {
        let Some(Self { entry, checks: mut known }) = previous else {
            // A new service fails until its first results.
            let checks =
                definition.checks.iter().map(|check| RunningCheck::new(check.clone(), true, now)).collect();
            let entry = LocalService {
                definition,
                is_drained: false,
                drain_reason: String::new(),
                weight: None,
                is_restored: false,
                is_loopback_only: false,
            };
            return Self { entry, checks };
        };

        let reported = known.iter().filter(|running| running.keeps_report());
        let mut reports: BTreeMap<_, _> =
            reported.map(|it| (it.check.name.clone(), it.state.clone())).collect();

        // The results for another address or port prove nothing.
        let endpoint = |definition: &Definition| (definition.service.address_text(), definition.service.port);
        let has_moved = endpoint(&entry.definition) != endpoint(&definition);
        if has_moved {
            known.clear();
        }

        // Until its first result, a new check leaves the service as it is.
        let is_failing = has_moved || any_fails(&known);
        let mut checks = Vec::new();
        for check in &definition.checks {
            checks.push(match known.iter().position(|running| running.check == *check) {
                Some(index) => known.swap_remove(index),
                None => RunningCheck::new(check.clone(), is_failing, now)
                    .with_report(reports.remove(&check.name), now),
            });
        }
        Self { entry: LocalService { definition, ..entry }, checks }
    }

    /// The state that the previous agent had for this definition. Its checks are not started yet.
    pub(super) fn from_handover(definition: Definition, handed: &HandedService, now: Instant) -> Self {
        let Self { mut entry, mut checks } = Self::new(definition, None, now);
        entry.weight = handed.weight;
        entry.is_drained = handed.is_drained;
        entry.is_loopback_only = handed.is_loopback_only;
        entry.drain_reason.clone_from(&handed.drain_reason);

        for running in &mut checks {
            if let Some(check) = handed.checks.get(&running.check.name) {
                running.take_over(check, now);
            }
        }
        Self { entry, checks }
    }

    /// The checks that make attempts.
    pub(super) fn attempts(&self) -> impl Iterator<Item = &Check> {
        self.checks.iter().filter_map(|running| running.check.attempts())
    }
}
