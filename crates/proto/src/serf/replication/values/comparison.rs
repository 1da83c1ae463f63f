//! Finds out whether peers have the shared values of this node, even while writes continue.
//!
//! The obvious test is to wait for equal digests, but under constant writes that moment may never come. So a
//! comparison looks at the 256 buckets separately. Once a peer's sum for a bucket has matched, the peer has
//! everything that this node had in that bucket, or a newer version of it, and later writes don't change
//! that. This node therefore asks for the sums again and again, and ticks off each bucket that matches. The
//! peer has *agreed* when no bucket is left open, even if they never all matched at the same time.
//!
//! A comparison moves no entries itself. That's left to gossip and repairs.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::extension::{self, Kind};
use crate::serf::member::Status;
use crate::serf::members::table::Table;
use crate::serf::replication::index::BUCKETS;
use crate::serf::replication::messages::{Question, encode};
use crate::serf::replication::set::Set;
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::write::Durability;
use crate::swim::{Instant, Name, Peer, TimeMap};

/// The shortest time between two questions to one peer, whatever the probe timeout is.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Most peers that get their first question within one pause.
const ASKED_AT_ONCE: usize = 64;
/// Most peers that are asked beyond the wanted number, because others make no progress.
const SPARE_MAX: usize = 4;

/// The reply of a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Answer<'a> {
    pub(super) from: &'a [u8],
    pub(super) sums: &'a [u64],
    /// The buckets that the peer hasn't stored on its disk yet, and which therefore don't count as equal.
    pub(super) unstored: &'a [u8],
}

/// One comparison with any number of peers.
#[derive(Debug)]
pub(super) struct Comparison {
    pub(super) id: u64,
    question: Question,
    /// The buckets of each peer that have not been equal yet.
    open: BTreeMap<Name, Vec<u8>>,
    /// When each peer is asked next. A peer that has open buckets but isn't in here has been given up.
    questions: TimeMap<Name>,
    agreed: usize,
    last_progress: Instant,
    last_addition: Instant,
}

impl Comparison {
    pub(super) fn new(cx: &mut Context, question: Question) -> Self {
        Self {
            id: cx.rng.next_u64(),
            question,
            open: BTreeMap::new(),
            questions: TimeMap::default(),
            agreed: 0,
            last_progress: cx.now(),
            last_addition: cx.now(),
        }
    }

    pub(super) fn until(&self) -> u64 {
        self.question.until
    }

    /// The number of peers whose buckets have all been equal.
    pub(super) fn agreed(&self) -> usize {
        self.agreed
    }

    /// A peer that is still being asked.
    pub(super) fn pending(&self) -> Option<&Name> {
        self.questions.first().map(|(_, name)| name)
    }

    pub(super) fn has_agreed(&self, name: &Name) -> bool {
        self.open.get(name).is_some_and(Vec::is_empty)
    }

    /// When a bucket was last found equal.
    pub(super) fn last_progress(&self) -> Instant {
        self.last_progress
    }

    /// Includes a peer, unless it is included already.
    pub(super) fn add(&mut self, cx: &Context, name: &Name) {
        if self.open.contains_key(name) {
            return;
        }

        let turn = (self.questions.len() / ASKED_AT_ONCE) as u32;
        self.questions.insert(name.clone(), cx.now() + pause(cx).saturating_mul(turn), ());
        self.open.insert(name.clone(), (0..BUCKETS).map(|bucket| bucket as u8).collect());
        self.last_addition = cx.now();
    }

    /// Includes random peers until `wanted` have agreed or are being asked, and a further one if these make no progress.
    pub(super) fn add_any(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        durability: Durability,
        wanted: usize,
    ) {
        let included = self.agreed + self.questions.len();
        let is_stalled =
            cx.now().since(self.last_progress.max(self.last_addition)) >= cx.config().gossip.probe_timeout;
        let spare = usize::from(is_stalled && included < wanted + SPARE_MAX);
        let count = wanted.saturating_sub(included).max(spare);
        if count == 0 {
            return;
        }

        let candidates = (kinship.peers(cx, table))
            .filter(|record| durability.counts(record))
            .filter(|record| record.status() == Status::Alive && !self.open.contains_key(record.name()));
        let chosen: Vec<Name> = candidates.take(count).map(|record| record.name().clone()).collect();
        for name in &chosen {
            self.add(cx, name);
        }
        self.last_addition = cx.now();
    }

    pub(super) fn give_up(&mut self, name: &[u8]) {
        self.questions.remove(name);
    }

    /// Forgets a peer that is gone, unless it has agreed. If it returns, it can be included again.
    pub(super) fn remove(&mut self, name: &Name) {
        if self.questions.remove(name).is_some() {
            self.open.remove(name);
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        self.questions.first().map(|(due, _)| due)
    }

    /// Sends the questions that are due, and gives up the peers that are gone. Returns the asked peers.
    pub(super) fn ask(
        &mut self,
        cx: &mut Context,
        table: &Table,
        kinship: &Kinship,
        digest: u64,
    ) -> Vec<Peer> {
        let now = cx.now();
        let mut asked = Vec::new();
        while let Some((_, name, ())) = self.questions.pop_if(|due| due <= now) {
            let Some(peer) = extension::reader(cx, table, name.as_bytes()) else { continue };
            if kinship.is_foreign(&name) {
                continue;
            }

            let question = Question { digest, ..self.question };
            let message = encode(cx, Kind::SumsRequest, self.id, Set::Values, &question);
            cx.send_reliably(peer.clone(), message, 0);
            self.questions.insert(name, now + pause(cx).saturating_mul(5), ());
            asked.push(peer);
        }
        asked
    }

    /// Compares the sums of a peer with those of this node. Returns whether buckets are still open.
    pub(super) fn record(&mut self, cx: &Context, answer: Answer<'_>, own: &[u64]) -> bool {
        let Answer { from, sums, unstored } = answer;
        let Some(open) = self.open.get_mut(from) else { return false };
        if self.questions.remove(from).is_none() {
            return false;
        }

        let before = open.len();
        open.retain(|bucket| {
            sums.get(usize::from(*bucket)) != own.get(usize::from(*bucket)) || unstored.contains(bucket)
        });
        if open.len() < before {
            self.last_progress = cx.now();
        }

        if open.is_empty() {
            *open = Vec::new();
            self.agreed += 1;
        } else {
            self.questions.insert(from.into(), cx.now() + pause(cx), ());
        }
        !open.is_empty()
    }
}

/// The time between a reply and the next question.
fn pause(cx: &Context) -> Duration {
    (cx.config().gossip.probe_timeout / 5).max(PAUSE_MIN)
}
