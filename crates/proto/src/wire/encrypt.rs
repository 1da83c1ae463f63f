//! The encryption envelope: AES-GCM with one of several keys. The caller chooses nonces, additional
//! authenticated data and the position of the envelope in the packet or stream.
//!
//! Format: `version | nonce(12) | ciphertext | tag(16)`. HashiCorp's memberlist also has a version 0 with padding,
//! which it sends only with gossip protocol version 1. This crate does not support it.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;

use aes_gcm::aead::KeyInit;
use aes_gcm::aead::consts::U12;
use aes_gcm::aes::Aes192;
use aes_gcm::{AeadInOut, Aes128Gcm, Aes256Gcm, AesGcm, Tag};
use base64ct::{Base64, Encoding};
use zeroize::Zeroizing;

use crate::wire::error::Malformed;

const NONCE_BYTES: usize = 12;
/// Version and nonce.
const HEADER_BYTES: usize = 1 + NONCE_BYTES;
const TAG_BYTES: usize = 16;
/// The only supported version of the envelope.
const VERSION: u8 = 1;

/// Number of bytes that an envelope adds.
pub const OVERHEAD: usize = HEADER_BYTES + TAG_BYTES;

/// A gossip key of 16, 24 or 32 bytes, which selects AES-128, AES-192 or AES-256.
///
/// Clones share the key schedule, which is wiped when the last one is dropped. `Debug` does not print the key.
///
/// ```
/// use serfdom_proto::wire::encrypt::{InvalidKeyLength, Key};
///
/// let key = Key::new(&[7; 32])?;
/// assert_eq!(format!("{key:?}"), "Key(32 bytes)");
///
/// assert_eq!(Key::new(b"too short"), Err(InvalidKeyLength));
/// assert_eq!("MDEyMzQ1Njc4OWFiY2RlZg==\n".parse(), Ok(Key::new(b"0123456789abcdef")?));
/// # Ok::<(), InvalidKeyLength>(())
/// ```
#[derive(Clone, derive_more::Debug)]
#[debug("Key({} bytes)", _0.bytes.len())]
pub struct Key(Arc<Schedule>);

struct Schedule {
    bytes: Zeroizing<Vec<u8>>,
    cipher: Cipher,
}

enum Cipher {
    Aes128(Aes128Gcm),
    Aes192(AesGcm<Aes192, U12>),
    Aes256(Aes256Gcm),
}

/// The key does not have 16, 24 or 32 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("key size must be 16, 24 or 32 bytes")]
pub struct InvalidKeyLength;

/// The text is not a key in base64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a key must be 16, 24 or 32 bytes in base64, as `serf keygen` prints it")]
#[non_exhaustive]
pub struct ParseKeyError;

/// Reads the output of `serf keygen`, with or without its line break.
impl core::str::FromStr for Key {
    type Err = ParseKeyError;

    fn from_str(text: &str) -> Result<Self, ParseKeyError> {
        let mut buffer = Zeroizing::new([0; 32]);
        let bytes = Base64::decode(text.trim(), &mut *buffer).map_err(|_| ParseKeyError)?;
        Self::new(bytes).map_err(|_| ParseKeyError)
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl Key {
    /// Creates a key from its raw bytes.
    ///
    /// # Errors
    /// [`InvalidKeyLength`] unless there are 16, 24 or 32 bytes.
    pub fn new(bytes: &[u8]) -> Result<Self, InvalidKeyLength> {
        let cipher = match bytes.len() {
            16 => Aes128Gcm::new_from_slice(bytes).map(Cipher::Aes128),
            24 => AesGcm::new_from_slice(bytes).map(Cipher::Aes192),
            _ => Aes256Gcm::new_from_slice(bytes).map(Cipher::Aes256),
        };
        let cipher = cipher.map_err(|_| InvalidKeyLength)?;
        Ok(Self(Arc::new(Schedule { bytes: Zeroizing::new(bytes.to_vec()), cipher })))
    }

    /// The raw bytes of the key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns whether the tag is valid. If not, `text` is unchanged.
    fn decrypt(&self, nonce: &[u8; NONCE_BYTES], aad: &[u8], text: &mut [u8], tag: &Tag) -> bool {
        match &self.0.cipher {
            Cipher::Aes128(cipher) => cipher.decrypt_inout_detached(nonce.into(), aad, text.into(), tag),
            Cipher::Aes192(cipher) => cipher.decrypt_inout_detached(nonce.into(), aad, text.into(), tag),
            Cipher::Aes256(cipher) => cipher.decrypt_inout_detached(nonce.into(), aad, text.into(), tag),
        }
        .is_ok()
    }
}

impl PartialEq for Key {
    /// Compares in constant time.
    fn eq(&self, other: &Self) -> bool {
        let (left, right) = (self.as_bytes(), other.as_bytes());
        left.len() == right.len() && left.iter().zip(right).fold(0, |sum, (a, b)| sum | (a ^ b)) == 0
    }
}

impl Eq for Key {}

/// Appends version and nonce. Append the plaintext next, then call [`finish`] to encrypt it.
pub(crate) fn begin(nonce: &[u8; NONCE_BYTES], out: &mut Vec<u8>) {
    out.push(VERSION);
    out.extend_from_slice(nonce);
}

/// Encrypts `out[from..]`, which follows version and nonce, and appends the tag.
pub(crate) fn finish(key: &Key, nonce: &[u8; NONCE_BYTES], aad: &[u8], out: &mut Vec<u8>, from: usize) {
    let text = &mut out[from..];
    let tag = match &key.0.cipher {
        Cipher::Aes128(cipher) => cipher.encrypt_inout_detached(nonce.into(), aad, text.into()),
        Cipher::Aes192(cipher) => cipher.encrypt_inout_detached(nonce.into(), aad, text.into()),
        Cipher::Aes256(cipher) => cipher.encrypt_inout_detached(nonce.into(), aad, text.into()),
    };
    out.extend_from_slice(&tag.expect("AES-GCM accepts up to 64 GiB"));
}

/// Decrypts an envelope in place with the first of `keys` that authenticates it. Returns the position of the
/// plaintext. `aad` is the additional authenticated data that the sender used.
///
/// # Errors
/// After an error, the buffer is unchanged. The checks have this order:
/// - [`Malformed::EncryptedEmpty`] if `sealed` is empty.
/// - [`Malformed::EncryptionVersion`] if its first byte is not 1.
/// - [`Malformed::EncryptedTooShort`] if it has fewer than [`OVERHEAD`] bytes.
/// - [`Malformed::NoMatchingKey`] if no key authenticates it.
pub fn open(keys: &[Key], aad: &[u8], sealed: &mut [u8]) -> Result<Range<usize>, Malformed> {
    match sealed.first() {
        None => return Err(Malformed::EncryptedEmpty),
        Some(&VERSION) => {}
        Some(&other) => return Err(Malformed::EncryptionVersion(other)),
    }
    let too_short = Malformed::EncryptedTooShort(sealed.len());
    let ([_, nonce @ ..], rest) = sealed.split_first_chunk_mut::<HEADER_BYTES>().ok_or(too_short)?;
    let (text, tag) = rest.split_last_chunk_mut::<TAG_BYTES>().ok_or(too_short)?;
    if !keys.iter().any(|key| key.decrypt(nonce, aad, text, &Tag::from(*tag))) {
        return Err(Malformed::NoMatchingKey);
    }
    Ok(HEADER_BYTES..HEADER_BYTES + text.len())
}
