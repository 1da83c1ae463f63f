//! Recognizes signed events, queries and calls that the node has accepted before.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::serf::trust::Proof;
use crate::wire::{Dialect, Malformed, Reader, Writer};

/// How far the time of a message may be from the clock of its receiver.
pub(crate) const WINDOW: Duration = Duration::from_secs(5 * 60);

/// Most messages of one signer that are remembered.
const PER_SIGNER_MAX: usize = 16_384;

/// The accepted messages within the window, by their signer.
#[derive(Debug, Default)]
pub(super) struct Replays {
    signers: BTreeMap<u64, Seen>,
    /// The date from which on the next message removes the old ones.
    next_sweep: u64,
}

#[derive(Debug, Default)]
struct Seen {
    /// The time of each message, and the start of its signature.
    messages: BTreeSet<(u64, u64)>,
    /// Messages before this time count as seen, because they may have been removed.
    start: u64,
}

impl Seen {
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
        seen.is_some_and(|seen| proof.time() < seen.start || seen.messages.contains(&key_of(proof)))
    }

    pub(super) fn insert(&mut self, date: u64, proof: &Proof) {
        let window = WINDOW.as_nanos() as u64;
        if date >= self.next_sweep {
            self.next_sweep = date.saturating_add(window);
            for seen in self.signers.values_mut() {
                seen.remove_while(|_, time| time < date.saturating_sub(window));
            }
        }

        let seen = self.signers.entry(proof.signer()).or_default();
        seen.messages.insert(key_of(proof));
        seen.remove_while(|len, _| len > PER_SIGNER_MAX);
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
