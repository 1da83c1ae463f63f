//! Nonces for the cipher.

use crate::swim::rng::Rng;

/// Generates nonces from eight random bytes and a counter. The bytes change with new entropy, and before the counter
/// repeats. All nodes share one key, so each counter starts at random: equal counters would leave only 64 bits to differ.
#[derive(Debug)]
pub(super) struct NonceSource {
    prefix: u64,
    count: u32,
    /// The nonces until the counter repeats.
    remaining: u32,
}

impl NonceSource {
    pub(super) fn new(rng: &mut Rng) -> Self {
        // The counter can start from the first prefix, because the driver replaces that prefix with entropy.
        let prefix = rng.next_u64();
        Self { prefix, count: prefix as u32, remaining: u32::MAX }
    }

    pub(super) fn add_entropy(&mut self, random: [u8; 8]) {
        self.prefix = u64::from_be_bytes(random);
    }

    pub(super) fn next(&mut self, rng: &mut Rng) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.prefix.to_be_bytes());
        nonce[8..].copy_from_slice(&self.count.to_be_bytes());

        self.count = self.count.wrapping_add(1);
        self.remaining -= 1;
        if self.remaining == 0 {
            self.prefix = rng.next_u64();
            self.remaining = u32::MAX;
        }
        nonce
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;

    use super::*;

    #[test]
    fn nodes_start_with_different_counters() {
        let first_counter = |seed| {
            let mut rng = Rng::from_seed([seed; 32]);
            NonceSource::new(&mut rng).next(&mut rng)[8..].to_vec()
        };

        assert_eq!((1..=100).map(first_counter).collect::<BTreeSet<_>>().len(), 100);
    }

    #[test]
    fn prefix_changes_before_the_counter_repeats() {
        let mut rng = Rng::from_seed([1; 32]);
        let mut source = NonceSource { prefix: 7, count: u32::MAX, remaining: 2 };

        let [first, last, anew] = [(); 3].map(|()| source.next(&mut rng));

        assert_eq!(first[..8], last[..8]);
        assert_ne!(first[8..], last[8..]);
        assert_ne!(anew[..8], last[..8]);
    }
}
