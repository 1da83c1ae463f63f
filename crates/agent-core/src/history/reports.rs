//! How an agent reports its latest actions to the others: as records in its member state. They cannot observe these
//! themselves, because an event and a role have no sender, and a query reaches only the members that it selects.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::OptionFuture;
use serde::{Deserialize, Serialize};
use serfdom::trust::Right;
use serfdom::{Name, Serf};
use serfdom_discovery::history::action::keys::KeySummary;
use serfdom_discovery::history::action::{Action, micros};
use serfdom_discovery::history::entry::{Change, Entry, shortened};
use serfdom_discovery::history::reports::announced_topic;
use serfdom_discovery::history::series::Added;
use serfdom_discovery::service::announcement::{ACTION_PREFIX, AnnouncedState, NAME_PREFIX, part_of};
use tokio::time::{sleep, sleep_until};

use super::{History, State};

/// How long members that were away can learn of an action. After that, an idle agent has no such record.
const LIFETIME: Duration = Duration::from_secs(15 * 60);
/// Maximum size of all records of an agent. Every member stores them.
const BYTES_MAX: usize = 8192;
/// The actions within this time share the next write.
const WRITE_PAUSE: Duration = Duration::from_millis(100);

#[derive(Deserialize, Serialize)]
struct Report {
    /// `None` for the start of a deploy, and the outcome of a rolling query. Older agents skip such a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    change: Option<Change>,
    action: Action,
}

impl History {
    /// Has extended entries stored, and keeps the records current, until the node has shut down.
    pub(super) async fn report_actions(self, serf: Serf) {
        let mut next_update = self.state().next_update.subscribe();
        loop {
            let time = *next_update.borrow_and_update();
            tokio::select! {
                Some(()) = OptionFuture::from(time.map(wait_until)) => {}
                _ = next_update.changed() => continue,
                () = serf.closed() => return,
            }

            let records = self.state().begin_update();
            let origin = self.state().queues.origin;
            let names = self.state().registry.records(origin);
            write_records(&serf, NAME_PREFIX, names).await;
            write_records(&serf, ACTION_PREFIX, records).await;
            sleep(WRITE_PAUSE).await;
        }
    }
}

/// A timer would round a time that is due up to the next millisecond, and the report would miss the datagrams of its action.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        sleep_until(time.into()).await;
    }
}

/// Each record has a key of its own, so that gossip carries only those that have changed.
async fn write_records(serf: &Serf, prefix: &str, mut records: BTreeMap<String, Vec<u8>>) {
    let (state, part) = (serf.member_states().local(), part_of(prefix));

    let mut changes = Vec::new();
    for (key, old) in state.part(part).into_iter().flat_map(|part| part.iter()) {
        let new = records.remove(key);
        if key.starts_with(prefix) && new.as_deref() != Some(old) {
            changes.push((part, key.to_owned(), new));
        }
    }
    changes.extend(records.into_iter().map(|(key, record)| (part, key, Some(record))));

    if !changes.is_empty()
        && let Err(error) = serf.member_states().update_parts(changes).await
    {
        log::debug!(target: "agent", "cannot announce the latest changes: records={prefix} error={error}");
    }
}

/// The entries for the records of a member that have changed. It leaves out those that are invalid or beyond its role.
pub(super) fn read(node: &Name, before: Option<&AnnouncedState>, state: &AnnouncedState) -> Vec<Entry> {
    let mut bytes = 0;
    let records = state.changed_actions(before).into_iter().take_while(|record| {
        bytes += record.len();
        bytes <= BYTES_MAX
    });
    records.filter_map(|record| decode(node, state, record)).collect()
}

fn decode(node: &Name, state: &AnnouncedState, record: &[u8]) -> Option<Entry> {
    let Report { change, mut action } = serde_json::from_slice(record).ok()?;
    (action.payload, action.keys) = (None, KeySummary::default());
    // Only a weight is set for another member.
    if change != Some(Change::WeightChanged) {
        action.sender = Some(node.to_string());
    }

    let Some(change) = change else {
        let may_deploy = action.service.as_ref().is_some_and(|service| state.allows(Right::Deploy, service));
        return (may_deploy || state.may_send_queries()).then(|| Entry::of_deploy_action(node, action));
    };
    let is_allowed = match (change, &action.name) {
        (Change::Query, Some(name)) => state.allows(Right::Query, name),
        (Change::Event, Some(name)) => state.allows(Right::Event, name),
        (Change::ServiceDeregistered, name) => state.allows(Right::Service, name.as_ref()?),
        (Change::WeightChanged, _) => state.allows(Right::Service, action.service.as_ref()?),
        _ => true,
    };
    let topic = announced_topic(change).filter(|_| is_allowed)?;
    Some(Entry::of_action(node, change, topic, action))
}

impl State {
    /// Wakes the writer of the file, and returns the records of this node by key.
    fn begin_update(&self) -> BTreeMap<String, Vec<u8>> {
        self.next_update.send_replace(None);
        if self.queues.entries().any(|entry| !entry.is_written) {
            self.changes.send_replace(());
        }

        let (local, now) = (shortened(&self.local), micros(SystemTime::now()));
        let age = |action: &Action| Duration::from_micros(now.abs_diff(action.last));
        let is_own = |entry: &&Entry| {
            announced_topic(entry.change) == Some(entry.topic) && entry.subject.node == local
        };
        let own = self.queues.entries().filter(is_own).filter_map(|entry| {
            Some(((!entry.is_deploy()).then_some(entry.change), entry.action.as_deref()?))
        });
        let mut recent: Vec<_> = own.filter(|(_, action)| age(action) < LIFETIME).collect();
        recent.sort_by_key(|(_, action)| age(action));
        if let Some((_, latest)) = recent.first() {
            self.update_after(LIFETIME - age(latest));
        }

        let (mut records, mut room) = (BTreeMap::new(), BYTES_MAX);
        for (change, action) in recent {
            let report = Report { change, action: Action { payload: None, ..action.clone() } };
            let record = serde_json::to_vec(&report).expect("all keys are strings");
            if record.len() <= room {
                room -= record.len();
                records.insert(format!("{ACTION_PREFIX}{}", action.first), record);
            }
        }
        records
    }

    /// Adds or updates an entry that [`read`] has returned.
    pub(super) fn add_report(&mut self, entry: Entry) {
        let Some(action) = &entry.action else { return };
        if entry.subject.node == shortened(&self.local) {
            return;
        }

        if let Some(known) = self.queues.series_mut(&entry) {
            let span = action.span();
            (known.action, known.is_written) = (entry.action, false);
            self.keep(Added::Extended(span));
        } else if action.last >= self.horizon {
            match (entry.change, &entry.subject.series) {
                (Change::Removed, Some(member)) => self.follow_prune(member),
                (Change::ServiceDeregistered, Some(service)) => self.retire(&service.to_string()),
                _ => {}
            }
            self.keep(Added::New(Box::new(entry)));
        }
    }
}
