//! The index of each result. It is the Unix time in milliseconds at which the agent first saw that result, so it also
//! rises across a restart. A forgotten result gets a higher index, which costs its client one needless answer.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Instant, UNIX_EPOCH};

use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_TYPE, HeaderValue};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use serde::Serialize;
use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum size of the encoded results that are kept for further clients, in bytes. One larger result is kept alone.
const ANSWERS_MAX: usize = 8 << 20;
/// The memory for the indexes of results that no client waits for, in bytes. It holds about 15,000 of them.
const IDLE_MAX: usize = 8 << 20;
/// The memory of an entry without its URL, in bytes.
const ENTRY_SIZE: usize = 512;

/// An encoded result. Clones share the body.
#[derive(Clone, Debug)]
pub(super) struct Answer {
    status: StatusCode,
    content_type: Option<&'static str>,
    body: Bytes,
    /// Differs between results that need different indexes.
    hash: u64,
}

impl Answer {
    pub(super) fn json(value: &impl Serialize, is_pretty: bool) -> Self {
        let mut body = Vec::new();
        let written = if is_pretty {
            let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
            let mut output = serde_json::Serializer::with_formatter(&mut body, formatter);
            value.serialize(&mut output).map(|()| body.push(b'\n'))
        } else {
            serde_json::to_writer(&mut body, value)
        };
        written.expect("the objects have string keys");

        Self::new(StatusCode::OK, Some("application/json"), body.into_boxed_slice().into())
    }

    /// Other members write these bytes, so a browser must not render them.
    pub(super) fn raw(body: Bytes) -> Self {
        Self::new(StatusCode::OK, Some("application/octet-stream"), body)
    }

    pub(super) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, None, Bytes::new())
    }

    /// Makes the index also follow something that the body does not show.
    pub(super) fn also_following(self, other: &Self) -> Self {
        Self { hash: xxh3_64_with_seed(&other.hash.to_le_bytes(), self.hash), ..self }
    }

    fn new(status: StatusCode, content_type: Option<&'static str>, body: Bytes) -> Self {
        let hash = xxh3_64_with_seed(&body, status.as_u16().into());
        Self { status, content_type, body, hash }
    }
}

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        let mut response = (self.status, Body::from(self.body)).into_response();
        if let Some(content_type) = self.content_type {
            response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        }
        response
    }
}

/// The indexes of the results that clients have asked for, by their query.
pub(super) struct Indexes<Q> {
    entries: HashMap<Q, Entry>,
    /// The latest time that the clock has shown. Indexes do not fall if the clock is set back.
    clock: u64,
    /// The sum of the kept bodies, in bytes.
    answers_size: usize,
    /// The memory of the entries that were added since [`Self::forget_oldest`], in bytes.
    added_size: usize,
}

struct Entry {
    /// Each receiver is a client that waits.
    index: watch::Sender<u64>,
    hash: u64,
    answer: Option<Answer>,
    /// Whether the result may have changed since it was encoded.
    is_outdated: bool,
    body_size: usize,
    own_size: usize,
    used: Instant,
}

impl Entry {
    fn is_awaited(&self) -> bool {
        self.index.receiver_count() > 0
    }

    /// Returns the number of bytes that this frees.
    fn drop_answer(&mut self) -> usize {
        self.answer.take().map_or(0, |answer| answer.body.len())
    }
}

impl<Q> Default for Indexes<Q> {
    fn default() -> Self {
        Self { entries: HashMap::new(), clock: 1, answers_size: 0, added_size: 0 }
    }
}

impl<Q: Clone + Eq + Hash> Indexes<Q> {
    /// The index and the answer of a query, unless it must be encoded.
    pub(super) fn get(&mut self, query: &Q) -> Option<(u64, Answer)> {
        let entry = self.entries.get_mut(query)?;
        entry.used = Instant::now();
        Some((*entry.index.borrow(), entry.answer.clone()?))
    }

    /// The size of the last answer to a query, in bytes.
    pub(super) fn last_size(&self, query: &Q) -> Option<usize> {
        self.entries.get(query).map(|entry| entry.body_size)
    }

    /// Stores the current answer, and returns its index. Wakes the clients of the query if it differs from the last.
    pub(super) fn set(&mut self, query: &Q, url_length: usize, answer: Answer) -> u64 {
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
        self.clock = self.clock.max(now);

        let body_size = answer.body.len();
        if self.answers_size + body_size > ANSWERS_MAX {
            self.answers_size -= self.entries.values_mut().map(Entry::drop_answer).sum::<usize>();
        }
        if self.added_size > IDLE_MAX / 2 {
            self.forget_oldest();
        }

        let entry = self.entries.entry(query.clone()).or_insert_with(|| {
            let own_size = ENTRY_SIZE + url_length;
            self.added_size += own_size;
            let (index, used) = (watch::Sender::new(self.clock), Instant::now());
            Entry { index, hash: answer.hash, answer: None, is_outdated: false, body_size, own_size, used }
        });
        if entry.hash != answer.hash {
            entry.index.send_modify(|index| *index = self.clock.max(*index + 1));
        }

        self.answers_size = self.answers_size - entry.drop_answer() + body_size;
        (entry.hash, entry.body_size, entry.is_outdated) = (answer.hash, body_size, false);
        entry.answer = Some(answer);
        *entry.index.borrow()
    }

    /// The receiver reports the next change of the index of a query.
    pub(super) fn subscribe(&self, query: &Q) -> Option<watch::Receiver<u64>> {
        self.entries.get(query).map(|entry| entry.index.subscribe())
    }

    pub(super) fn mark_outdated(&mut self, is_concerned: impl Fn(&Q) -> bool) {
        for (_, entry) in self.entries.iter_mut().filter(|(query, _)| is_concerned(query)) {
            entry.is_outdated = true;
            self.answers_size -= entry.drop_answer();
        }
    }

    /// The queries that a client waits for, and whose result may have changed.
    pub(super) fn awaited_and_outdated(&self) -> Vec<Q> {
        let entries = self.entries.iter().filter(|(_, entry)| entry.is_outdated && entry.is_awaited());
        entries.map(|(query, _)| query.clone()).collect()
    }

    pub(super) fn is_any_awaited(&self) -> bool {
        self.entries.values().any(Entry::is_awaited)
    }

    /// Wakes all clients, although no index has changed.
    pub(super) fn wake_all(&self) {
        self.entries.values().for_each(|entry| entry.index.send_modify(|_| {}));
    }

    /// Keeps the results that clients wait for, and of the others the most recently used, up to [`IDLE_MAX`].
    fn forget_oldest(&mut self) {
        let idle = self.entries.values().filter(|entry| !entry.is_awaited());
        let mut idle: Vec<_> = idle.map(|entry| (entry.used, entry.own_size)).collect();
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
    use super::*;

    fn text(body: &'static str) -> Answer {
        Answer::raw(Bytes::from_static(body.as_bytes()))
    }

    #[test]
    fn index_rises_only_with_its_own_result() {
        let mut indexes = Indexes::default();
        let first = indexes.set(&1, 0, text("a"));
        let waiting = indexes.subscribe(&1).expect("it is known");

        indexes.set(&2, 0, text("b"));
        indexes.mark_outdated(|_| true);
        assert_eq!(indexes.awaited_and_outdated(), [1]);
        assert_eq!(indexes.set(&1, 0, text("a")), first);
        assert_eq!(waiting.has_changed().ok(), Some(false));

        let empty = indexes.set(&1, 0, text(""));
        assert!(first < empty && empty < indexes.set(&1, 0, Answer::not_found()));
        assert_eq!(waiting.has_changed().ok(), Some(true));
    }

    #[test]
    fn memory_is_bounded_but_awaited_results_keep_their_index() {
        let mut indexes = Indexes::default();
        let first = indexes.set(&0, 0, text("a"));
        let _waiting = indexes.subscribe(&0);

        let large = Answer::raw(vec![0; 64 << 10].into());
        for query in 1..10_000 {
            indexes.set(&query, 4096, large.clone());
            assert!(indexes.answers_size <= ANSWERS_MAX && indexes.entries.len() < 2 * IDLE_MAX / 4096);
        }
        assert_eq!(indexes.set(&0, 0, text("a")), first);
    }
}
