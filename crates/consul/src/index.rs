//! The index and the answer of each result. A forgotten result gets a higher index, which costs its client one needless
//! answer.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

use tokio::sync::watch;

use crate::answer::{Answer, Indexed};
use crate::floor::IndexFloor;
use crate::revision::{Basis, Revision};

/// Maximum size of the encoded results that are kept for further clients, in bytes. One larger result is kept alone.
const ANSWERS_MAX: usize = 8 << 20;
/// The memory for the indexes of results that no client waits for, in bytes. It holds about 15,000 of them.
const IDLE_MAX: usize = 8 << 20;
/// The memory of an entry without its URL, in bytes.
const ENTRY_SIZE: usize = 512;

/// The indexes of the results that clients have asked for, by their query.
pub(crate) struct Indexes<Q> {
    entries: HashMap<Q, Entry>,
    floor: Arc<IndexFloor>,
    /// The sum of the kept bodies, in bytes.
    answers_size: usize,
    /// The memory of the entries that were added since [`Self::forget_oldest`], in bytes.
    added_size: usize,
}

struct Entry {
    /// Each receiver is a client that waits.
    changes: watch::Sender<()>,
    revision: Revision,
    answer: Option<Answer>,
    /// Whether the result may have changed since it was encoded.
    is_outdated: bool,
    body_size: usize,
    own_size: usize,
    used: Instant,
}

impl Entry {
    fn is_awaited(&self) -> bool {
        self.changes.receiver_count() > 0
    }

    /// Returns the number of bytes that this frees.
    fn drop_answer(&mut self) -> usize {
        self.answer.take().map_or(0, |answer| answer.size())
    }
}

impl<Q: Clone + Eq + Hash> Indexes<Q> {
    pub(crate) fn new(floor: Arc<IndexFloor>) -> Self {
        Self { entries: HashMap::new(), floor, answers_size: 0, added_size: 0 }
    }

    /// The result of a query, unless it must be encoded.
    pub(crate) fn get(&mut self, query: &Q) -> Option<Indexed> {
        let entry = self.entries.get_mut(query)?;
        entry.used = Instant::now();
        Some(Indexed { answer: entry.answer.clone()?, revision: entry.revision.clone() })
    }

    /// What the next result of a query follows. `known` is the index of the request, or 0.
    pub(crate) fn basis(&self, query: &Q, known: u64) -> Basis {
        let previous = self.entries.get(query).map(|entry| entry.revision.clone());
        Basis { previous, floor: self.floor.get(), known }
    }

    /// The size of the last answer to a query, in bytes.
    pub(crate) fn last_size(&self, query: &Q) -> Option<usize> {
        self.entries.get(query).map(|entry| entry.body_size)
    }

    /// Stores the current result. Wakes the clients of the query if it differs from the last.
    pub(crate) fn set(&mut self, query: &Q, url_length: usize, Indexed { revision, answer }: Indexed) {
        self.floor.reserve(revision.index());

        let body_size = answer.size();
        if self.answers_size + body_size > ANSWERS_MAX {
            self.answers_size -= self.entries.values_mut().map(Entry::drop_answer).sum::<usize>();
        }
        if self.added_size > IDLE_MAX / 2 {
            self.forget_oldest();
        }

        let entry = self.entries.entry(query.clone()).or_insert_with(|| {
            let own_size = ENTRY_SIZE + url_length;
            self.added_size += own_size + revision.items_size();
            Entry {
                changes: watch::Sender::new(()),
                revision: revision.clone(),
                answer: None,
                is_outdated: false,
                body_size,
                own_size,
                used: Instant::now(),
            }
        });
        if entry.revision.hashes != revision.hashes {
            entry.changes.send_replace(());
        }

        self.added_size += revision.items_size().saturating_sub(entry.revision.items_size());
        self.answers_size = self.answers_size - entry.drop_answer() + body_size;
        (entry.revision, entry.body_size, entry.is_outdated) = (revision, body_size, false);
        entry.answer = Some(answer);
    }

    /// The receiver reports the next change of the result of a query.
    pub(crate) fn subscribe(&self, query: &Q) -> Option<watch::Receiver<()>> {
        self.entries.get(query).map(|entry| entry.changes.subscribe())
    }

    pub(crate) fn mark_outdated(&mut self, is_concerned: impl Fn(&Q) -> bool) {
        for (_, entry) in self.entries.iter_mut().filter(|(query, _)| is_concerned(query)) {
            entry.is_outdated = true;
            self.answers_size -= entry.drop_answer();
        }
    }

    /// Drops some answers, so that their next request encodes them. That wakes no client.
    pub(crate) fn drop_answers(&mut self, is_concerned: impl Fn(&Q) -> bool) {
        for (_, entry) in self.entries.iter_mut().filter(|(query, _)| is_concerned(query)) {
            self.answers_size -= entry.drop_answer();
        }
    }

    /// The queries that a client waits for, and whose result may have changed.
    pub(crate) fn awaited_and_outdated(&self) -> Vec<Q> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.is_outdated && entry.is_awaited());
        entries.map(|(query, _)| query.clone()).collect()
    }

    pub(crate) fn is_any_awaited(&self) -> bool {
        self.entries.values().any(Entry::is_awaited)
    }

    /// Wakes all clients, although no index has changed.
    pub(crate) fn wake_all(&self) {
        self.entries.values().for_each(|entry| entry.changes.send_replace(()));
    }

    /// Keeps the results that clients wait for, and of the others the most recently used, up to [`IDLE_MAX`].
    fn forget_oldest(&mut self) {
        let idle = self.entries.values().filter(|entry| !entry.is_awaited());
        let mut idle: Vec<_> =
            idle.map(|entry| (entry.used, entry.own_size + entry.revision.items_size())).collect();
        idle.sort_unstable();

        let mut kept = 0;
        let newest_forgotten = idle.into_iter().rev().find(|(_, size)| {
            kept += size;
            kept > IDLE_MAX
        });
        if let Some((limit, _)) = newest_forgotten {
            self.entries.retain(|_, entry| {
                let is_kept = entry.used > limit || entry.is_awaited();
                if !is_kept {
                    self.floor.raise(entry.revision.index());
                    self.answers_size -= entry.drop_answer();
                }
                is_kept
            });
        }
        self.added_size = 0;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    fn set(indexes: &mut Indexes<u32>, query: u32, url_length: usize, answer: Answer) -> u64 {
        let result = answer.after(indexes.basis(&query, 0));
        indexes.set(&query, url_length, result.clone());
        result.revision.index()
    }

    fn text(body: &'static str) -> Answer {
        Answer::raw(Bytes::from_static(body.as_bytes()))
    }

    #[test]
    fn index_rises_only_with_its_own_result() {
        let mut indexes = Indexes::new(Arc::default());
        let first = set(&mut indexes, 1, 0, text("a"));
        let waiting = indexes.subscribe(&1).expect("it is known");

        set(&mut indexes, 2, 0, text("b"));
        indexes.mark_outdated(|_| true);
        assert_eq!(indexes.awaited_and_outdated(), [1]);
        assert_eq!(set(&mut indexes, 1, 0, text("a")), first);
        assert_eq!(waiting.has_changed().ok(), Some(false));

        let empty = set(&mut indexes, 1, 0, text(""));
        assert!(first < empty && empty < set(&mut indexes, 1, 0, Answer::not_found()));
        assert_eq!(waiting.has_changed().ok(), Some(true));
    }

    #[test]
    fn memory_is_bounded_but_awaited_results_keep_their_index() {
        let mut indexes = Indexes::new(Arc::default());
        let first = set(&mut indexes, 0, 0, text("a"));
        let _waiting = indexes.subscribe(&0);
        let forgotten = ["a", "b", "a", "b"].map(|body| set(&mut indexes, 10_000, 0, text(body)))[3];

        let large = Answer::raw(vec![0; 64 << 10].into());
        for query in 1..10_000 {
            set(&mut indexes, query, 4096, large.clone());
            assert!(indexes.answers_size <= ANSWERS_MAX && indexes.entries.len() < 2 * IDLE_MAX / 4096);
        }
        assert_eq!(set(&mut indexes, 0, 0, text("a")), first);
        assert!(set(&mut indexes, 10_000, 0, text("a")) > forgotten);
    }
}
