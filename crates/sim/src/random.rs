//! Random numbers that depend only on a seed.

use serfdom_proto::swim::Rng;

/// Creates a random number generator for one purpose. The same arguments give the same numbers on every
/// platform.
pub fn random(seed: u64, purpose: u64, number: u64) -> Rng {
    let words = [seed, purpose, number, 0x7365_7266_2d73_696d].map(u64::to_le_bytes);
    let mut bytes = [0; 32];
    bytes.copy_from_slice(words.as_flattened());

    let mut rng = Rng::from_seed(bytes);
    // The first 32 bytes of similar seeds resemble each other, so they are skipped.
    rng.seed();
    rng
}
