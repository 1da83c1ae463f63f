//! A model of signatures for simulations. It is not cryptography.

use serfdom_proto::serf::trust::Signatures;

use crate::digest::Digest;

/// A model of signatures: a quick hash of the public key and the message.
///
/// **It protects nothing**, because the public key is enough to compute a signature. It only shows whether a message has
/// changed, and which key has signed it. A simulated attacker must keep to the keys that it has stolen.
#[derive(Debug, Clone, Copy)]
pub struct ModelSignatures;

impl Signatures for ModelSignatures {
    fn public_key(&self, secret: &[u8; 32]) -> [u8; 32] {
        keyed_hash(secret, b"public key")
    }

    fn sign(&self, secret: &[u8; 32], message: &[u8]) -> [u8; 64] {
        keyed_hash(&self.public_key(secret), message)
    }

    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
        keyed_hash::<64>(public, message) == signature
    }
}

fn keyed_hash<const LEN: usize>(key: &[u8; 32], message: &[u8]) -> [u8; LEN] {
    let mut digest = Digest::new();
    digest.bytes(key);
    digest.bytes(message);

    let mut hash = [0; LEN];
    for word in hash.as_chunks_mut().0 {
        digest.word(LEN as u64);
        *word = digest.finish().to_le_bytes();
    }
    hash
}
