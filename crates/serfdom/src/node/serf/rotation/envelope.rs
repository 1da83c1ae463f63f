//! Encrypts a new gossip key for one member.
//!
//! The stream that carries the key is encrypted with the old key, which the excluded machine has. So both agents agree
//! on a secret with X25519 first, and recorded traffic does not reveal the new key. Only invitations
//! authenticate the public keys. Without them, an attacker that has the old key and can change packets can replace them.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;
use serde::{Deserialize, Serialize};
use serfdom_proto::wire::encrypt::Key;
use zeroize::Zeroizing;

/// Separates the derived secret from those of other protocols.
const CONTEXT: &[u8] = b"serfdom key rotation 1";
/// Each secret encrypts one message, so the nonce can be constant.
const NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// A public key of X25519.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub struct PublicKey([u8; 32]);

/// A pair of keys for one envelope.
pub struct KeyPair {
    private: EphemeralPrivateKey,
    pub public: PublicKey,
}

impl KeyPair {
    pub fn generate() -> Result<Self, Unspecified> {
        let private = EphemeralPrivateKey::generate(&X25519, &SystemRandom::new())?;
        let public = PublicKey(private.compute_public_key()?.as_ref().try_into()?);
        Ok(Self { private, public })
    }

    /// The cipher that the owner of `peer` derives too. It is bound to the public keys of both sides.
    fn agree(self, peer: PublicKey) -> Result<LessSafeKey, Unspecified> {
        let (own, peer) = (self.public.0, peer.0);
        let (low, high) = (own.min(peer), own.max(peer));
        let info: [&[u8]; 2] = [&low, &high];

        agree_ephemeral(self.private, &UnparsedPublicKey::new(&X25519, peer), |shared| {
            let secret = Salt::new(HKDF_SHA256, CONTEXT).extract(shared);
            let key = UnboundKey::from(secret.expand(&info, &AES_256_GCM)?);
            Ok(LessSafeKey::new(key))
        })?
    }
}

/// A gossip key that only the owner of one [`KeyPair`] can read.
#[derive(Debug, Clone, Deserialize, Serialize)]
pub struct Envelope {
    sender: PublicKey,
    sealed: Vec<u8>,
}

impl Envelope {
    pub fn seal(key: &Key, recipient: PublicKey) -> Result<Self, Unspecified> {
        let pair = KeyPair::generate()?;
        let sender = pair.public;
        let cipher = pair.agree(recipient)?;

        // Allocated at full size: a growing vector would leave a copy of the key in memory.
        let mut sealed = Vec::with_capacity(key.as_bytes().len() + AES_256_GCM.tag_len());
        sealed.extend(key.as_bytes());
        cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(NONCE), Aad::empty(), &mut sealed)?;
        Ok(Self { sender, sealed })
    }

    pub fn open(self, recipient: KeyPair) -> Result<Key, Unspecified> {
        let cipher = recipient.agree(self.sender)?;

        let mut bytes = Zeroizing::new(self.sealed);
        let key = cipher.open_in_place(Nonce::assume_unique_for_key(NONCE), Aad::empty(), &mut bytes)?;
        Key::new(key).map_err(|_| Unspecified)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sealed() -> (Envelope, KeyPair) {
        let recipient = KeyPair::generate().unwrap();
        (Envelope::seal(&Key::new(&[7; 32]).unwrap(), recipient.public).unwrap(), recipient)
    }

    #[test]
    fn only_the_recipient_opens_an_envelope() {
        let (envelope, recipient) = sealed();

        assert!(!envelope.sealed.starts_with(&[7; 32]));
        assert!(envelope.clone().open(KeyPair::generate().unwrap()).is_err());
        assert_eq!(envelope.open(recipient).unwrap().as_bytes(), [7; 32]);
    }

    #[test]
    fn changed_envelope_is_rejected() {
        let (mut envelope, recipient) = sealed();
        envelope.sealed[0] ^= 1;

        assert!(envelope.open(recipient).is_err());
    }

    #[test]
    fn public_key_that_makes_the_secret_known_is_rejected() {
        assert!(Envelope::seal(&Key::new(&[7; 32]).unwrap(), PublicKey([0; 32])).is_err());
    }
}
