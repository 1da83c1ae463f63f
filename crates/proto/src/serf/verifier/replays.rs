//! Recognizes signed events, queries and calls that the node has accepted before.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::trust::Proof;
use crate::wire::{Dialect, Malformed, Reader, Writer};

/// How far the time of a message may be from the clock of its receiver.
pub(crate) const WINDOW: Duration = Duration::from_secs(5 * 60);
const WINDOW_NANOS: u64 = WINDOW.as_nanos() as u64;

/// Most messages of one signer that are remembered.
const PER_SIGNER_MAX: usize = 16_384;

/// This many messages of a signer outlast the window, because a clock that is set back makes their time valid again.
const PER_SIGNER_MIN: usize = 64;

/// The accepted messages within the window, by their signer.
#[derive(Debug, Default)]
pub(super) struct Replays {
    signers: BTreeMap<u64, Seen>,
    /// The date at which old messages were last removed.
    last_sweep: u64,
}

#[derive(Debug, Default)]
struct Seen {
    /// The time of each message, and the start of its signature.
    messages: BTreeSet<(u64, u64)>,
    /// Messages before this time are refused, because they may have been removed.
    start: u64,
}

impl Seen {
    /// Lowers a `start` that is in the future because the clock was set back. Until then it would block the signer.
    fn follow_clock(&mut self, date: u64) {
        // `start` can only be rightly ahead of the date if the signer has reached `PER_SIGNER_MAX`.
        let lead = if self.messages.len() >= PER_SIGNER_MAX { WINDOW_NANOS + 1 } else { 0 };
        if self.start > date.saturating_add(lead) {
            self.start = date.saturating_sub(WINDOW_NANOS);
        }
    }

    /// Enforces the limit. Messages from before the clock was set back must not displace the current ones.
    fn make_room(&mut self, date: u64) {
        let is_future = |(time, _): &(u64, u64)| *time > date.saturating_add(WINDOW_NANOS);
        if self.messages.len() > PER_SIGNER_MAX && self.messages.last().is_some_and(is_future) {
            self.messages.pop_last();
        }
        self.remove_while(|len, _| len > PER_SIGNER_MAX);
    }

    fn remove_while(&mut self, must_remove: impl Fn(usize, u64) -> bool) {
        while let Some(&(time, _)) = self.messages.first()
            && must_remove(self.messages.len(), time)
        {
            self.messages.pop_first();
            self.start = self.start.max(time.saturating_add(1));
        }
    }
}

impl Replays {
    pub(super) fn contains(&self, proof: &Proof) -> bool {
        let seen = self.signers.get(&proof.signer());
        seen.is_some_and(|seen| seen.messages.contains(&key_of(proof)))
    }

    /// Whether the node may have accepted this message, and removed it since.
    pub(super) fn may_have_forgotten(&mut self, date: u64, proof: &Proof) -> bool {
        let Some(seen) = self.signers.get_mut(&proof.signer()) else { return false };

        seen.follow_clock(date);
        proof.time() < seen.start
    }

    pub(super) fn insert(&mut self, date: u64, proof: &Proof) {
        if date.abs_diff(self.last_sweep) >= WINDOW_NANOS {
            self.last_sweep = date;
            for seen in self.signers.values_mut() {
                seen.remove_while(|len, time| {
                    len > PER_SIGNER_MIN && time < date.saturating_sub(WINDOW_NANOS)
                });
            }
        }

        let seen = self.signers.entry(proof.signer()).or_default();
        seen.messages.insert(key_of(proof));
        seen.make_room(date);
    }

    /// Appends MessagePack numbers: for each signer its ID, its start, the number of its messages, and their keys.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let mut writer = Writer::new(out, Dialect::Gossip);
        for (signer, Seen { messages, start }) in &self.signers {
            let keys = messages.iter().flat_map(|(time, signature)| [*time, *signature]);
            for number in [*signer, *start, messages.len() as u64].into_iter().chain(keys) {
                writer.uint(number);
            }
        }
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        let mut replays = Self::default();
        while !reader.rest().is_empty() {
            let seen = replays.signers.entry(reader.uint()?).or_default();
            seen.start = reader.uint()?;
            for _ in 0..reader.uint::<u64>()? {
                seen.messages.insert((reader.uint()?, reader.uint()?));
            }
        }
        Ok(replays)
    }
}

fn key_of(proof: &Proof) -> (u64, u64) {
    (proof.time(), proof.signature().first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes)))
}
