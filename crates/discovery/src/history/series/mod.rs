//! When an action extends an earlier entry: as a batch of a rolling deploy, a key of an import, or a repetition.

#[cfg(test)]
mod tests;

use std::mem;
use std::time::Duration;

use serfdom_proto::swim::Name;

use super::action::Action;
use super::entry::{Change, Entry, Topic};
use super::queue::Queues;

/// Longest pause between equal actions that share an entry.
const REPEAT_GAP: Duration = Duration::from_secs(10);
/// Longest pause between two batches of a rolling deploy, which may wait for a reboot.
const BATCH_GAP: Duration = Duration::from_secs(30 * 60);
/// The writes within this time share an entry. A longer pause ends it.
const WRITE_GAP: Duration = Duration::from_secs(2);
/// For this long, an entry with many keys also absorbs writes under other prefixes.
const IMPORT_TIME: Duration = Duration::from_secs(60);
/// Longest pause within an entry with many keys.
const IMPORT_GAP: Duration = Duration::from_secs(5);

/// The time within which `NAME_ENTRIES_MAX` and `SENDER_ENTRIES_MAX` count the entries of a sender.
const BUSY_WINDOW: Duration = Duration::from_secs(10 * 60);
/// After this many entries for one name, the next entry absorbs all actions with that name.
const NAME_ENTRIES_MAX: usize = 8;
/// After this many entries in one topic, the next entry absorbs all actions with new names.
const SENDER_ENTRIES_MAX: usize = 50;
/// The pause that ends the entry of a busy sender. A job that runs once a minute stays in one entry.
const BUSY_GAP: Duration = Duration::from_secs(90);

/// What has become of an action.
pub enum Added {
    /// The caller must record this entry.
    New(Box<Entry>),
    /// It has extended an entry, which now spans this time.
    Extended(Duration),
}

/// A put or a deletion of a shared value.
pub struct Write {
    pub key: String,
    pub is_deleted: bool,
    pub sender: Option<String>,
    pub token: Option<String>,
    /// See [`Action::first`].
    pub time: u64,
}

/// A deploy's start names its own sender, while a rolling query's outcome usually names another member.
fn is_start_of_deploy(entry: &Entry) -> bool {
    entry.is_deploy() && entry.action.as_ref().is_some_and(|action| action.name == action.sender)
}

/// Adds the action of an entry, which has happened at `time`.
pub fn add(queues: &mut Queues, mut entry: Entry, time: u64) -> Added {
    if let Some(action) = &mut entry.action {
        (action.first, action.last) = (time, time);
    }
    // These never share an entry, because each matters to an audit or has an effect on the peers.
    if matches!(entry.topic, Topic::Security | Topic::Prune) || is_start_of_deploy(&entry) {
        return Added::New(Box::new(entry));
    }
    classify(queues, &mut entry);

    let is_reload = entry.topic == Topic::Reload;
    let is_related =
        |other: &&mut Entry| other.subject == entry.subject && (is_reload || shares_sender(other, &entry));
    if let Some(latest) = queues.of_topic_mut(entry.topic).rfind(is_related)
        && let (Some(series), Some(action)) = (&mut latest.action, &entry.action)
        // A reload that changes something must not vanish among those that don't.
        && (!is_reload || series.fingerprint == action.fingerprint)
        && extend(series, action)
    {
        latest.is_written = false;
        return Added::Extended(series.span());
    }
    Added::New(Box::new(entry))
}

fn shares_sender(a: &Entry, b: &Entry) -> bool {
    let (Some(of_a), Some(of_b)) = (&a.action, &b.action) else { return false };
    a.change == b.change && a.cause == b.cause && of_a.sender == of_b.sender && of_a.token == of_b.token
}

/// Adds the action to the series if it belongs there, and returns whether it does.
fn extend(series: &mut Action, action: &Action) -> bool {
    let pause = pause(series, action.last);
    let is_equal = series.fingerprint == action.fingerprint && series.text == action.text;
    let is_next_batch = !series.targets.is_empty()
        && !action.targets.is_empty()
        && action.targets.iter().all(|target| !series.targets.contains(target));
    let is_repeat = is_equal && series.targets == action.targets && pause <= REPEAT_GAP;

    if is_equal && is_next_batch && series.repeats == 0 && pause <= BATCH_GAP {
        series.targets.extend_from_slice(&action.targets);
        series.last = action.last;
        series.limit();
    } else if is_repeat || series.is_busy && pause <= BUSY_GAP {
        let Action { first, repeats, is_busy, .. } = mem::take(series);
        *series = Action { first, repeats: repeats.saturating_add(1), is_busy, ..action.clone() };
    } else {
        return false;
    }
    true
}

/// Adds a write. `local` stands in for an unknown writer.
pub fn add_write(queues: &mut Queues, write: &Write, local: &Name) -> Added {
    // Keys such as `jobs/17` and `jobs/18` are one series.
    let name: String = write.key.chars().filter(|character| !character.is_ascii_digit()).collect();
    let is_running = |series: &Action| {
        let gap = if series.keys.is_large() { IMPORT_GAP } else { WRITE_GAP };
        pause(series, write.time) <= if series.is_busy { BUSY_GAP } else { gap }
    };
    let has_key = |series: &Action| {
        series.keys.repeats(&write.key) || series.is_busy && series.name.as_ref() == Some(&name)
    };
    let is_young = |series: &Action| {
        let age = Duration::from_micros(write.time.abs_diff(series.first));
        age <= if series.keys.is_large() { IMPORT_TIME } else { WRITE_GAP }
    };

    let extended = extend_keys(queues, write, &|series| is_running(series) && has_key(series))
        .or_else(|| extend_keys(queues, write, &|series| is_running(series) && is_young(series)));
    if let Some(extended) = extended {
        return extended;
    }

    let mut entry = entry_of_write(write, name, local);
    classify(queues, &mut entry);
    let is_flood = entry.subject.series.is_none();
    extend_keys(queues, write, &|series| is_flood && series.name.is_none() && is_running(series))
        .unwrap_or_else(|| Added::New(Box::new(entry)))
}

fn entry_of_write(write: &Write, name: String, local: &Name) -> Entry {
    let mut action = Action {
        name: Some(name),
        first: write.time,
        last: write.time,
        sender: write.sender.clone(),
        token: write.token.clone(),
        ..Action::default()
    };
    action.keys.add(&write.key, write.is_deleted);

    let node = write.sender.as_deref().map_or_else(|| local.clone(), Name::from);
    Entry::of_action(&node, Change::ValuesChanged, Topic::Values, action)
}

/// Adds a write to the latest series of the same writer for which `takes` is true.
fn extend_keys(queues: &mut Queues, write: &Write, takes: &dyn Fn(&Action) -> bool) -> Option<Added> {
    let is_match =
        |series: &Action| series.sender == write.sender && series.token == write.token && takes(series);
    let entry =
        queues.of_topic_mut(Topic::Values).rfind(|entry| entry.action.as_deref().is_some_and(is_match))?;
    let series = entry.action.as_mut()?;

    series.keys.add(&write.key, write.is_deleted);
    series.last = series.last.max(write.time);
    entry.is_written = false;
    Some(Added::Extended(series.span()))
}

/// Sets `is_busy` if the sender has many recent entries. If it uses a flood of names, an action with a new
/// name also loses that name, so that all such actions share an entry.
fn classify(queues: &Queues, entry: &mut Entry) {
    let Some(action) = &mut entry.action else { return };
    let is_of_sender = |other: &&Entry| {
        (other.change, &other.cause, &other.subject.node) == (entry.change, &entry.cause, &entry.subject.node)
    };

    let (mut of_sender, mut of_name) = (0, 0);
    let (mut is_known, mut is_flooding) = (false, false);
    for series in
        queues.of_topic(entry.topic).filter(is_of_sender).filter_map(|other| other.action.as_deref())
    {
        let (pause, has_name) = (pause(series, action.last), series.name == action.name);
        of_sender += usize::from(pause <= BUSY_WINDOW);
        of_name += usize::from(pause <= BUSY_WINDOW && has_name);
        is_known |= has_name;
        is_flooding |= series.name.is_none() && pause <= BUSY_GAP;
    }

    let has_free_names = matches!(entry.change, Change::Query | Change::Event | Change::ValuesChanged);
    if has_free_names && !is_known && (is_flooding || of_sender >= SENDER_ENTRIES_MAX) {
        (action.name, entry.subject.series) = (None, None);
    }
    action.is_busy = action.name.is_none() || of_name >= NAME_ENTRIES_MAX;
}

/// How far a time lies outside a series. Writes arrive in any order.
fn pause(series: &Action, time: u64) -> Duration {
    Duration::from_micros(time.saturating_sub(series.last).max(series.first.saturating_sub(time)))
}
