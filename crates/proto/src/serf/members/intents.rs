//! Join and leave intents: their order, and the buffer for those about unknown members.
//!
//! The wire format identifies a member only by its name, so an intent of an impostor applies to the real
//! member too.
//!
//! Later intents replace earlier ones. Peers choose the Lamport times, so all times from [`TRUSTED_MAX`] on
//! count as one last time. Otherwise a peer could send a leave that its subject cannot refute with a later
//! join. At the last time the order of intents is unknown, and the gossip layer decides. A live member is
//! then not leaving, and a failed one may be declared to have left.

use crate::serf::lamport::TRUSTED_MAX;
use crate::swim::TimeMap;
use crate::swim::{Instant, Name};

/// Memory limit of [`IntentBuffer`] in bytes. About 40,000 intents fit, several times the size of the largest
/// clusters.
const BYTES_MAX: usize = 6 << 20;
/// Approximate cost of an intent in bytes, without its name.
const ENTRY_BYTES: usize = 120;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentKind {
    Join,
    Leave,
}

/// Where the Lamport time of an intent is from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IntentSource {
    /// A join or leave message.
    Message,
    /// A push/pull. Full states do not distinguish join times from leave times, so the intent may really be
    /// of the other kind.
    FullState,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Intent {
    pub(crate) kind: IntentKind,
    pub(crate) ltime: u64,
    pub(crate) source: IntentSource,
}

impl Intent {
    pub(super) fn new(kind: IntentKind, ltime: u64, source: IntentSource) -> Self {
        Self { kind, ltime: ltime.min(TRUSTED_MAX), source }
    }

    /// Whether this intent replaces the known one, which has this time and source.
    ///
    /// It must be later, with one exception. A push/pull has the time of a member's latest intent but not its
    /// kind, so the receiver assumes a join. A leave with the same time then replaces it, once. Otherwise the
    /// member would be shown as failed.
    pub(super) fn supersedes(&self, known_ltime: u64, known_source: IntentSource) -> bool {
        let reveals_leave = self.kind == IntentKind::Leave
            && self.source == IntentSource::Message
            && known_source == IntentSource::FullState;
        self.ltime > known_ltime || (self.ltime == known_ltime && reveals_leave)
    }
}

/// The latest intents about unknown members. An intent often arrives before the gossip layer reports its
/// member.
#[derive(Debug, Default)]
pub(super) struct IntentBuffer {
    intents: TimeMap<Name, Intent>,
    bytes: usize,
}

impl IntentBuffer {
    pub(super) fn get(&self, name: &[u8]) -> Option<&Intent> {
        self.intents.get(name).map(|(_, intent)| intent)
    }

    /// Stores an intent if it supersedes the stored one of the same name. Returns whether it did.
    pub(super) fn upsert(&mut self, now: Instant, name: &[u8], intent: Intent) -> bool {
        let is_new = match self.get(name) {
            None => true,
            // At the last time the order is unknown, and a join wins.
            Some(known) if known.ltime == TRUSTED_MAX && intent.ltime == TRUSTED_MAX => {
                known.kind == IntentKind::Leave && intent.kind == IntentKind::Join
            }
            Some(known) => intent.supersedes(known.ltime, known.source),
        };
        if !is_new {
            return false;
        }

        let replaced = self.intents.insert(name.into(), now, intent);
        if replaced.is_none() {
            self.bytes += name.len() + ENTRY_BYTES;
        }
        true
    }

    pub(super) fn exceeds_limit(&self) -> bool {
        self.bytes > BYTES_MAX
    }

    /// Drops the oldest intents while they exceed the memory limit, or while their arrival `is_expired`.
    pub(super) fn purge(&mut self, is_expired: impl Fn(Instant) -> bool) {
        while let Some((_, name, _)) = self.intents.pop_if(|at| self.bytes > BYTES_MAX || is_expired(at)) {
            self.bytes -= name.as_bytes().len() + ENTRY_BYTES;
        }
    }

    /// When the oldest intent was received.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.intents.first().map(|(at, _)| at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use core::time::Duration;

    fn intent(kind: IntentKind, ltime: u64) -> Intent {
        Intent { kind, ltime, source: IntentSource::Message }
    }

    #[test]
    fn empty_buffer_has_no_intents() {
        let buffer = IntentBuffer::default();
        assert!(buffer.get(b"foo").is_none() && buffer.oldest().is_none());
    }

    #[test]
    fn later_intent_of_either_kind_replaces_the_earlier_one() {
        let mut buffer = IntentBuffer::default();
        assert!(buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Join, 1)));
        assert!(buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Leave, 2)));
        assert!(buffer.upsert(Instant::ZERO, b"baz", intent(IntentKind::Join, 3)));
        assert!(buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Join, 4)));
        assert!(!buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Join, 0)));
        assert!(!buffer.upsert(Instant::ZERO, b"bar", intent(IntentKind::Leave, 4)));
        assert_eq!(buffer.get(b"foo"), Some(&intent(IntentKind::Join, 1)));
        assert_eq!(buffer.get(b"bar"), Some(&intent(IntentKind::Join, 4)));
        assert_eq!(buffer.get(b"nope"), None);
    }

    #[test]
    fn leave_replaces_join_from_push_pull_of_the_same_time_once() {
        let mut buffer = IntentBuffer::default();
        buffer.upsert(
            Instant::ZERO,
            b"foo",
            Intent { source: IntentSource::FullState, ..intent(IntentKind::Join, 7) },
        );
        assert!(!buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Join, 7)));
        assert!(buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Leave, 7)));
        assert!(!buffer.upsert(Instant::ZERO, b"foo", intent(IntentKind::Leave, 7)));
    }

    #[test]
    fn only_intents_older_than_the_age_are_purged() {
        let mut buffer = IntentBuffer::default();
        let second = |s| Instant::ZERO + Duration::from_secs(s);
        for (name, at) in [("old", 0), ("edge", 4), ("new", 9)] {
            buffer.upsert(second(at), name.as_bytes(), intent(IntentKind::Join, 1));
        }
        buffer.purge(|at| at <= second(3));
        assert!(buffer.get(b"old").is_none());
        assert!(buffer.get(b"edge").is_some() && buffer.get(b"new").is_some());
        assert_eq!(buffer.oldest(), Some(second(4)));
    }

    #[test]
    fn full_buffer_drops_the_oldest_intent() {
        let mut buffer = IntentBuffer::default();
        let (at, leave) = (Instant::from_nanos, intent(IntentKind::Leave, 1));
        let mut kept = 0;
        while buffer.upsert(at(kept), format!("invented-{kept:08}").as_bytes(), leave)
            && buffer.bytes <= BYTES_MAX
        {
            kept += 1;
        }
        buffer.purge(|_| false);
        assert!(kept > 40_000 && buffer.bytes <= BYTES_MAX, "{kept}");
        assert!(buffer.get(format!("invented-{kept:08}").as_bytes()).is_some());
        assert!(buffer.get(b"invented-00000000").is_none() && buffer.get(b"invented-00000001").is_some());
        // An update makes an entry the newest one.
        assert!(buffer.upsert(at(kept + 1), b"invented-00000001", intent(IntentKind::Join, 2)));
        assert!(buffer.upsert(at(kept + 2), b"new-000000000000", leave) && buffer.bytes > BYTES_MAX);
        buffer.purge(|_| false);
        assert!(buffer.get(b"invented-00000001").is_some() && buffer.get(b"invented-00000002").is_none());
        buffer.purge(|_| true);
        assert_eq!((buffer.bytes, buffer.intents.len()), (0, 0));
    }

    #[test]
    fn join_replaces_leave_at_the_last_time_but_not_the_reverse() {
        let mut buffer = IntentBuffer::default();
        for (kind, want) in [
            (IntentKind::Leave, true),
            (IntentKind::Leave, false),
            (IntentKind::Join, true),
            (IntentKind::Leave, false),
            (IntentKind::Join, false),
        ] {
            assert_eq!(buffer.upsert(Instant::ZERO, b"foo", intent(kind, TRUSTED_MAX)), want);
        }
    }
}
