//! The random number generator of the state machines. The caller provides the seed, so that a run can be repeated.

use core::time::Duration;

use rand_core::{Rng as _, SeedableRng};
use rand_pcg::Pcg64;

/// A PCG XSL 128/64 generator. The same seed gives the same sequence on every platform. Not suitable for secrets.
#[derive(Debug, Clone)]
pub struct Rng(Pcg64);

impl Rng {
    /// Creates a generator from a seed.
    pub fn from_seed(seed: [u8; 32]) -> Self {
        Self(Pcg64::from_seed(seed))
    }

    /// Returns a random seed for another generator.
    pub fn seed(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        self.0.fill_bytes(&mut seed);
        seed
    }

    /// Returns a random 64-bit number.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random 32-bit number.
    pub fn next_u32(&mut self) -> u32 {
        self.0.next_u32()
    }

    /// Returns a uniform number in `[0, bound)`, or 0 if `bound` is 0. Uses Lemire's multiplication without
    /// the rejection step: for bounds below 2^32 the bias is below 2^-32.
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.next_u64()) * bound as u128) >> 64) as usize
    }

    /// Returns a uniform number in `[0, 1)`.
    pub fn unit(&mut self) -> f64 {
        (self.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Returns a uniform duration in `[0, limit)`.
    pub fn duration(&mut self, limit: Duration) -> Duration {
        limit.mul_f64(self.unit())
    }

    /// Shuffles the items (Fisher–Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            let j = self.below(i + 1);
            items.swap(i, j);
        }
    }
}
