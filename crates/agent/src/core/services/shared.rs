//! Carries out what a change of the table needs: it runs checks and timers, writes the member state, and stores the
//! file. A task exists only while it has work, and all waiting tasks end with the registry.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use serfdom::{NodeState, Serf};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::error::RegistryError;
use super::file::{ServicesFile, Stored};
use super::table::{Change, Table};
use crate::checks::Check;
use crate::checks::outcome::Outcome;
use crate::checks::service::Kind;
use crate::model::service::announcement::is_record;
use crate::support::files::FileError;

/// The delay of a change of only an error's text, which is gossiped to all members, and of a write that has failed.
pub(super) const DELAY: Duration = Duration::from_secs(5);

pub(super) struct Shared {
    state: Mutex<State>,
    /// The node, once it has started. Until then, another agent may own the data directory.
    serf: OnceLock<Serf>,
    pub(super) file: Option<ServicesFile>,
    /// Locked while the file is written, and until a registration that is in it is in the table too.
    pub(super) saving: tokio::sync::Mutex<()>,
    /// Locked while the member state is written, so that an older one cannot overwrite a newer one.
    announcing: tokio::sync::Mutex<()>,
    /// Whether no check fails only for lack of a result.
    pub(super) has_results: watch::Sender<bool>,
}

pub(super) struct State {
    pub(super) table: Table,
    is_stopped: bool,
    /// Whether a task will call [`Shared::announce`] at once.
    is_announcement_due: bool,
    /// Whether a task will call [`Shared::save`] at once.
    is_save_due: bool,
    /// Whether a task will call both after [`DELAY`].
    is_delayed_write_due: bool,
    delayed_write: JoinSet<()>,
    /// Whether the last attempt has failed. The next one then waits, and its failure is not logged.
    is_announcement_failing: bool,
    is_save_failing: bool,
}

impl Shared {
    pub(super) fn start(table: Table, file: Option<ServicesFile>) -> Arc<Self> {
        let state = State {
            table,
            is_stopped: false,
            is_announcement_due: false,
            is_save_due: false,
            is_delayed_write_due: false,
            delayed_write: JoinSet::new(),
            is_announcement_failing: false,
            is_save_failing: false,
        };
        let shared = Arc::new(Self {
            state: Mutex::new(state),
            serf: OnceLock::new(),
            file,
            saving: tokio::sync::Mutex::new(()),
            announcing: tokio::sync::Mutex::new(()),
            has_results: watch::Sender::new(true),
        });

        shared.change_all(|_| {});
        shared
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Allows timers and writes. Reports cannot arrive before, so their time begins here.
    pub(super) fn attach(self: &Arc<Self>, serf: &Serf) {
        self.serf.get_or_init(|| serf.clone());

        let now = Instant::now();
        self.change_all(|table| {
            for running in table.entries.values_mut().flat_map(|entry| &mut entry.checks) {
                running.restart_clocks(now);
            }
        });
    }

    /// Fails if the node could not announce a change.
    pub(super) fn check_running(&self) -> Result<(), RegistryError> {
        let is_alive = self.serf.get().is_some_and(|serf| serf.state() == NodeState::Alive);
        if is_alive && !self.state().is_stopped { Ok(()) } else { Err(RegistryError::ShuttingDown) }
    }

    /// Ends all checks and timers, and kills their commands.
    pub(super) async fn stop(&self) {
        let mut tasks = Vec::new();
        {
            let mut state = self.state();
            state.is_stopped = true;
            tasks.push(mem::take(&mut state.delayed_write));
            for entry in state.table.entries.values_mut() {
                tasks.push(mem::take(&mut entry.timer));
                tasks.extend(entry.checks.iter_mut().map(|running| mem::take(&mut running.attempts)));
            }
        }

        tasks.iter_mut().for_each(JoinSet::abort_all);
        for mut task in tasks {
            task.shutdown().await;
        }
    }

    // Changes

    /// Changes the service with this ID, or no service, and starts the work that follows from it.
    pub(super) fn change<T>(self: &Arc<Self>, id: Option<&str>, change: impl FnOnce(&mut Table) -> T) -> T {
        let mut state = self.state();
        let result = change(&mut state.table);

        if let Some(id) = id {
            self.start_tasks(&mut state, id);
        }
        self.start_writes(&mut state);
        result
    }

    /// Like [`Self::change`], for any number of services.
    pub(super) fn change_all(self: &Arc<Self>, change: impl FnOnce(&mut Table)) {
        let mut state = self.state();
        change(&mut state.table);

        let ids: Vec<String> = state.table.entries.keys().cloned().collect();
        for id in ids {
            self.start_tasks(&mut state, &id);
        }
        self.start_writes(&mut state);
    }

    /// Starts the checks of a service that do not run yet, and sets its timer.
    fn start_tasks(self: &Arc<Self>, state: &mut State, id: &str) {
        let Some(entry) = state.table.entries.get_mut(id) else { return };
        if state.is_stopped {
            return;
        }

        for running in entry.checks.iter_mut().filter(|running| running.attempts.is_empty()) {
            if let Kind::Attempts(check) = &running.check.kind {
                running.attempts.spawn(make_attempts(Arc::downgrade(self), id.to_owned(), check.clone()));
            }
        }

        entry.timer = JoinSet::new();
        if let Some(deadline) = entry.next_deadline()
            && self.serf.get().is_some()
        {
            entry.timer.spawn(wait_for_deadline(Arc::downgrade(self), id.to_owned(), deadline));
        }
    }

    /// Starts the writes that the table needs. The tasks log their errors.
    fn start_writes(self: &Arc<Self>, state: &mut State) {
        self.has_results.send_replace(state.table.pending().next().is_none());
        if state.is_stopped || self.serf.get().is_none() {
            return;
        }

        let is_urgent = state.table.unannounced == Change::Status;
        if is_urgent && !mem::replace(&mut state.is_announcement_due, true) {
            let shared = self.clone();
            tokio::spawn(async move { shared.announce().await });
        }

        let is_unsaved = state.table.is_unsaved && self.file.is_some();
        if is_unsaved && !state.is_save_failing && !mem::replace(&mut state.is_save_due, true) {
            let shared = self.clone();
            tokio::spawn(async move { shared.save().await });
        }

        if state.table.unannounced == Change::Text {
            self.write_later(state);
        }
    }

    fn write_later(self: &Arc<Self>, state: &mut State) {
        if !state.is_stopped && !mem::replace(&mut state.is_delayed_write_due, true) {
            state.delayed_write = JoinSet::new();
            state.delayed_write.spawn(write_after_delay(Arc::downgrade(self)));
        }
    }

    // The member state

    /// Returns when the member state has all changes but those of the texts of errors. Do not drop the future.
    pub(super) async fn announce(self: &Arc<Self>) -> Result<(), serfdom::Error> {
        let Some(serf) = self.serf.get() else { return Ok(()) };
        let _announcing = self.announcing.lock().await;

        let announcement = {
            let mut state = self.state();
            state.is_announcement_due = false;
            if state.table.unannounced != Change::Status && !state.is_announcement_failing {
                return Ok(());
            }
            state.table.unannounced = Change::None;
            state.table.announcement()
        };

        let records = announcement.encode();
        let current = serf.member_states().local();
        let removed = current.iter().filter(|(key, _)| is_record(key) && !records.contains_key(*key));
        let mut changes: Vec<_> = removed.map(|(key, _)| (key.to_owned(), None)).collect();
        for (key, record) in records {
            if current.get(&key) != Some(&record) {
                changes.push((key, Some(record)));
            }
        }
        let result = if changes.is_empty() { Ok(()) } else { serf.member_states().update(changes).await };

        let mut state = self.state();
        let was_failing = mem::replace(&mut state.is_announcement_failing, result.is_err());
        if let Err(error) = &result
            && serf.state() == NodeState::Alive
        {
            // A node without services may have tags that leave no room for a state. Its tag has the results.
            if !was_failing && !announcement.services.is_empty() {
                log::warn!(target: "agent", "failed to announce the services: {error}");
            }
            self.write_later(&mut state);
        }
        result
    }

    // The file

    /// Returns when the file has all changes of the table. Do not drop the future.
    pub(super) async fn save(self: &Arc<Self>) -> Result<(), FileError> {
        if self.serf.get().is_none() {
            return Ok(());
        }
        let _saving = self.saving.lock().await;

        let stored = {
            let mut state = self.state();
            state.is_save_due = false;
            if !mem::take(&mut state.table.is_unsaved) {
                return Ok(());
            }
            state.table.stored()
        };
        let result = self.write(stored).await;

        let mut state = self.state();
        let was_failing = mem::replace(&mut state.is_save_failing, result.is_err());
        match &result {
            Ok(()) => self.start_writes(&mut state),
            Err(error) => {
                if !was_failing {
                    log::warn!(target: "agent", "failed to store the services: {error}");
                }
                state.table.is_unsaved = true;
                self.write_later(&mut state);
            }
        }
        result
    }

    /// Writes the file, if there is one. The caller has locked `saving`.
    pub(super) async fn write(&self, stored: Stored) -> Result<(), FileError> {
        match &self.file {
            Some(file) => file.write(stored).await,
            None => Ok(()),
        }
    }
}

async fn make_attempts(shared: Weak<Shared>, id: String, check: Box<Check>) {
    let record = |outcome: Outcome| {
        if let Some(shared) = shared.upgrade() {
            shared.change(Some(&id), |table| table.record_attempt(&id, &check, outcome, Instant::now()));
        }
    };
    check.repeat(record).await;
}

async fn wait_for_deadline(shared: Weak<Shared>, id: String, deadline: Instant) {
    sleep_until(deadline).await;
    if let Some(shared) = shared.upgrade() {
        shared.change(Some(&id), |table| table.handle_deadlines(&id, Instant::now()));
    }
}

async fn write_after_delay(shared: Weak<Shared>) {
    sleep(DELAY).await;
    let Some(shared) = shared.upgrade() else { return };

    let mut state = shared.state();
    state.is_delayed_write_due = false;
    if state.table.unannounced == Change::Text || state.is_announcement_failing {
        state.table.note(Change::Status);
    }
    shared.start_writes(&mut state);

    if state.is_save_failing {
        let shared = shared.clone();
        tokio::spawn(async move { shared.save().await });
    }
}
