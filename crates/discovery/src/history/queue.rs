//! The latest entries of each topic.

use std::collections::{BTreeMap, VecDeque};

use super::entry::{Entry, Subject, Topic};

/// Maximum number of entries of one topic. An entry takes about 1.5 KiB if all its texts have their maximum length.
pub const ENTRIES_MAX: usize = 1000;
/// Maximum number of entries of one topic for one member, service or check, so that one that flaps can't push
/// out the others.
pub const SUBJECT_ENTRIES_MAX: usize = 50;
/// When a topic of actions is full, the subject with the most entries loses one, if it has more than this.
const SPARED_ENTRIES: usize = 5;

/// The queues of all topics.
#[derive(Default)]
pub struct Queues {
    by_topic: BTreeMap<Topic, Queue>,
    /// The number of entries that earlier runs have dropped.
    dropped_before: u64,
    /// When this history began, in microseconds since 1970. It is 0 if an older release has stored it.
    pub origin: u64,
}

impl Queues {
    pub fn with_dropped(dropped_before: u64) -> Self {
        Self { by_topic: BTreeMap::new(), dropped_before, origin: 0 }
    }

    pub fn push(&mut self, entry: Entry) {
        self.by_topic.entry(entry.topic).or_default().push(entry);
    }

    /// Adds a stored entry. One that was stored again with more details replaces its earlier version.
    pub fn restore(&mut self, entry: Entry) {
        let earlier = if entry.action.is_some() {
            self.series_mut(&entry)
        } else {
            self.latest_mut(entry.topic, &entry.subject)
        };
        match earlier {
            Some(latest) if (latest.position, latest.change) == (entry.position, entry.change) => {
                *latest = entry
            }
            _ => self.push(entry),
        }
    }

    /// The entries, topic by topic.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.by_topic.values().flat_map(|queue| &queue.entries)
    }

    /// The entries of one topic, in the order of their addition.
    pub fn of_topic(&self, topic: Topic) -> impl DoubleEndedIterator<Item = &Entry> {
        self.by_topic.get(&topic).into_iter().flat_map(|queue| &queue.entries)
    }

    /// Like [`Self::of_topic`]. The caller must not change their subjects.
    pub fn of_topic_mut(&mut self, topic: Topic) -> impl DoubleEndedIterator<Item = &mut Entry> {
        self.by_topic.get_mut(&topic).into_iter().flat_map(|queue| &mut queue.entries)
    }

    /// The kept entry for the same series of actions as `entry`, if there is one.
    pub fn series_mut(&mut self, entry: &Entry) -> Option<&mut Entry> {
        let id = |entry: &Entry| entry.action.as_ref().map(|action| action.first);
        self.of_topic_mut(entry.topic).rfind(|other| id(other) == id(entry) && other.subject == entry.subject)
    }

    pub fn latest_mut(&mut self, topic: Topic, subject: &Subject) -> Option<&mut Entry> {
        self.by_topic.get_mut(&topic)?.latest_mut(subject)
    }

    /// Returns copies of the selected entries, the oldest first, and marks them as written.
    pub fn mark_written(&mut self, is_selected: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let mut selected = Vec::new();
        for entry in self.by_topic.values_mut().flat_map(|queue| &mut queue.entries) {
            if is_selected(entry) {
                entry.is_written = true;
                selected.push(entry.clone());
            }
        }

        selected.sort_by_key(|entry| entry.position);
        selected
    }

    /// The number of entries that newer ones have replaced.
    pub fn dropped(&self) -> u64 {
        self.dropped_before.saturating_add(self.by_topic.values().map(|queue| queue.dropped).sum())
    }
}

#[derive(Default)]
struct Queue {
    /// The oldest first.
    entries: VecDeque<Entry>,
    /// The number of entries of each subject that has some. It saves a search for most new entries.
    counts: BTreeMap<Subject, usize>,
    dropped: u64,
}

impl Queue {
    /// Adds an entry. At a limit, it replaces the oldest entry of its subject, or else an old one of any.
    fn push(&mut self, entry: Entry) {
        let count = self.counts.entry(entry.subject.clone()).or_default();
        *count += 1;
        let mut replaced = None;
        if *count > SUBJECT_ENTRIES_MAX {
            replaced = self.entries.iter().position(|other| other.subject == entry.subject);
        } else if self.entries.len() == ENTRIES_MAX {
            replaced = Some(self.least_needed(entry.action.is_some()).unwrap_or(0));
        }

        if let Some(position) = replaced {
            self.drop_entry(position);
        }
        self.entries.push_back(entry);
    }

    /// The position of the entry to drop from a full queue. Periodic jobs must not push out a rare deploy,
    /// and a wave of joins must not hide that a service is gone.
    fn least_needed(&self, has_actions: bool) -> Option<usize> {
        if !has_actions {
            return self.entries.iter().take(ENTRIES_MAX / 2).position(|entry| entry.services.is_empty());
        }

        let frequent = self.counts.iter().filter(|(_, count)| **count > SPARED_ENTRIES);
        let (busiest, _) = frequent.max_by_key(|(_, count)| **count)?;
        self.entries.iter().position(|entry| entry.subject == *busiest)
    }

    fn drop_entry(&mut self, position: usize) {
        let Some(Entry { subject, .. }) = self.entries.remove(position) else { return };
        self.dropped += 1;

        match self.counts.get_mut(&subject) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.counts.remove(&subject)),
        }
    }

    /// The latest entry of a subject.
    fn latest_mut(&mut self, subject: &Subject) -> Option<&mut Entry> {
        if !self.counts.contains_key(subject) {
            return None;
        }
        self.entries.iter_mut().rfind(|entry| entry.subject == *subject)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn subject_without_entries_is_forgotten() {
        let mut queue = Queue::default();
        for n in 0..3 * ENTRIES_MAX {
            queue.push(Entry::of_stall(&(n / 2).to_string().into(), Duration::ZERO));
        }

        assert_eq!(queue.counts.len(), ENTRIES_MAX / 2);
        assert_eq!(queue.counts.values().sum::<usize>(), ENTRIES_MAX);
    }
}
