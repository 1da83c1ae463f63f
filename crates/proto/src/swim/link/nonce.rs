//! Nonces for the cipher.

use crate::swim::rng::Rng;

/// Generates nonces from eight random bytes and a counter. The bytes change with new entropy, and when the
/// counter overflows. Fully random nonces would repeat sooner, because all nodes share one key.
#[derive(Debug)]
pub(super) struct NonceSource {
    prefix: u64,
    count: u32,
}

impl NonceSource {
    pub(super) fn new(rng: &mut Rng) -> Self {
        Self { prefix: rng.next_u64(), count: 0 }
    }

    pub(super) fn add_entropy(&mut self, random: [u8; 8]) {
        self.prefix = u64::from_be_bytes(random);
    }

    pub(super) fn next(&mut self, rng: &mut Rng) -> [u8; 12] {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.prefix.to_be_bytes());
        nonce[8..].copy_from_slice(&self.count.to_be_bytes());

        self.count = self.count.wrapping_add(1);
        if self.count == 0 {
            self.prefix = rng.next_u64();
        }
        nonce
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_changes_when_the_counter_overflows() {
        let mut rng = Rng::from_seed([1; 32]);
        let mut source = NonceSource { prefix: 7, count: u32::MAX - 1 };

        let [first, last, wrapped] = [(); 3].map(|()| source.next(&mut rng));

        assert_eq!(first[..8], last[..8]);
        assert_ne!(first[8..], last[8..]);
        assert_ne!(wrapped[..8], last[..8]);
    }
}
