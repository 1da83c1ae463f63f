//! The labelled containers of the engine, the signals that they have received, and how they have ended.

use std::collections::BTreeMap;

use chrono::{DateTime, TimeDelta, Utc};

use super::container::{Container, SIGKILL, State};
use super::parser::is_labelled;

/// A container that still runs this long after the signal to stop has ignored it, and returns into service.
pub(super) const STOP_MAX: TimeDelta = TimeDelta::minutes(10);

#[derive(Default)]
pub(super) struct Inventory {
    /// By ID.
    containers: BTreeMap<String, Container>,
    /// For each ID, the last time of each signal. Docker lists a container as running while it stops.
    signals: BTreeMap<String, BTreeMap<u8, DateTime<Utc>>>,
    /// By ID, with the time at which each became known.
    ends: BTreeMap<String, (End, DateTime<Utc>)>,
    /// Whether all containers of one list have been inspected.
    pub(super) is_complete: bool,
    /// Why the inventory may be out of date.
    pub(super) failures: Vec<String>,
}

/// Why the process of a container has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// Someone has told the engine to stop it. Its exit code does not matter, and is often 137 or 143.
    Requested,
    /// It has exited by itself with this code, which is not 0. Running out of memory gives 137.
    Crash(i64),
}

/// A labelled container that has a process.
pub(super) struct Entry<'a> {
    pub(super) id: &'a str,
    pub(super) container: &'a Container,
    pub(super) state: State,
    pub(super) started_at: DateTime<Utc>,
}

impl Inventory {
    /// Records the result of an inspection. Returns whether it is a change.
    pub(super) fn update(&mut self, id: &str, found: Option<Container>) -> bool {
        match found.filter(|it| it.state().is_some() && is_labelled(&it.config.labels)) {
            Some(mut container) => {
                if let Some(earlier) = self.containers.get(id) {
                    container.restore_health(earlier);
                }
                let is_restarted = self.ends.get(id).is_some_and(|(_, time)| *time < container.started_at());
                if is_restarted {
                    self.ends.remove(id);
                }
                self.containers.insert(id.to_owned(), container.clone()) != Some(container) || is_restarted
            }
            None => self.containers.remove(id).is_some(),
        }
    }

    /// Returns whether the container is in the inventory.
    pub(super) fn record_signal(&mut self, id: &str, signal: u8, time: DateTime<Utc>) -> bool {
        self.signals.entry(id.to_owned()).or_default().insert(signal, time);
        self.containers.contains_key(id)
    }

    pub(super) fn record_exit(&mut self, id: &str, code: i64, time: DateTime<Utc>) {
        if code != 0 && self.containers.contains_key(id) {
            self.ends.entry(id.to_owned()).or_insert((End::Crash(code), time));
        }
    }

    /// Records the event `stop` or `kill`, which may come before or after the exit. Only `kill` has a signal.
    /// Returns whether it is a change.
    pub(super) fn record_stop(&mut self, id: &str, signal: Option<u8>, time: DateTime<Utc>) -> bool {
        let is_stop = match self.containers.get(id) {
            Some(container) => {
                signal.is_none_or(|signal| [SIGKILL, container.stop_signal()].contains(&signal))
            }
            None => self.ends.contains_key(id),
        };
        if is_stop {
            self.ends.insert(id.to_owned(), (End::Requested, time));
        }
        is_stop
    }

    pub(super) fn ends(&self) -> impl Iterator<Item = (&str, End)> {
        self.ends.iter().map(|(id, (end, _))| (id.as_str(), *end))
    }

    pub(super) fn forget_old_signals(&mut self, now: DateTime<Utc>) {
        self.ends.retain(|_, (_, time)| (now - *time).abs() < STOP_MAX);
        self.signals.retain(|_, signals| {
            signals.retain(|_, time| (now - *time).abs() < STOP_MAX);
            !signals.is_empty()
        });
    }

    /// The IDs of the containers that use the network of this one.
    pub(super) fn in_network_of(&self, owner: &str) -> Vec<String> {
        let is_owned =
            |container: &Container| container.network_owner.as_ref().is_some_and(|it| it.id == owner);
        self.containers
            .iter()
            .filter(|(_, container)| is_owned(container))
            .map(|(id, _)| id.clone())
            .collect()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        self.containers.iter().filter_map(|(id, container)| {
            let started_at = container.started_at();

            // A signal before the start was meant for an earlier process.
            let is_stopping = self.signals.get(id).into_iter().flatten().any(|(signal, time)| {
                *time > started_at && [SIGKILL, container.stop_signal()].contains(signal)
            });
            let state = if is_stopping { State::Stopping } else { container.state()? };
            Some(Entry { id, container, state, started_at })
        })
    }
}
