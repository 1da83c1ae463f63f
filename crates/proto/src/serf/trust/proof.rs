//! Proofs, and the bytes that their signatures cover.

use alloc::sync::Arc;
use alloc::vec::Vec;

use zeroize::Zeroizing;

const VERSION: u8 = 1;
const DOMAIN: &[u8] = b"serfdom 1";

/// The version, the ID of the signer, and the time.
const HEAD_LEN: usize = 1 + 8 + 8;
const SIGNATURE_LEN: usize = 64;

/// Most bytes of an attachment: a name, or an address and tags.
const ATTACHMENT_MAX: usize = 1024;

/// The signer of records.
pub(crate) const ADMIN_ID: u64 = 0;

pub(crate) type PublicKey = [u8; 32];

/// A scheme of signatures. A driver lends it to this crate, which has no cryptography for signatures.
pub trait Signatures: Send + Sync {
    /// The public key for a secret one.
    fn public_key(&self, secret: &[u8; 32]) -> [u8; 32];
    /// The same input must give the same signature.
    fn sign(&self, secret: &[u8; 32], message: &[u8]) -> [u8; 64];
    /// Whether the secret key for `public` has signed the message.
    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool;
}

/// A signature with its signer, its time and its attachment. Cloning does not copy it.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Proof({:016x})", self.signer())]
pub struct Proof(Arc<[u8]>);

impl Proof {
    /// The length without an attachment.
    pub const LEN: usize = HEAD_LEN + SIGNATURE_LEN;

    /// Returns `None` for another version, and for a wrong length. It does not verify.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let is_valid = (Self::LEN..=Self::LEN + ATTACHMENT_MAX).contains(&bytes.len()) && bytes[0] == VERSION;
        is_valid.then(|| Self(bytes.into()))
    }

    /// The encoded proof.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The ID of the invitation, or 0 for the admin key.
    pub fn signer(&self) -> u64 {
        self.number_at(1)
    }

    /// The date of the signer, in nanoseconds.
    pub(crate) fn time(&self) -> u64 {
        self.number_at(9)
    }

    pub(crate) fn signature(&self) -> &[u8] {
        &self.0[HEAD_LEN..Self::LEN]
    }

    /// What the message has no field for: the sender of an event, or the address and tags of a member.
    pub(crate) fn attachment(&self) -> &[u8] {
        &self.0[Self::LEN..]
    }

    fn number_at(&self, start: usize) -> u64 {
        self.0[start..].first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
    }
}

/// What a signature is about.
#[derive(Clone, Copy)]
pub(crate) enum Statement<'a> {
    Entry {
        set: u8,
        key: &'a [u8],
        stamp: u64,
        flags: u64,
        time: u64,
        writer: &'a [u8],
        value: Option<&'a [u8]>,
    },
    /// The encoded event without its proof.
    Event(&'a [u8]),
    /// The encoded query without its proof.
    Query(&'a [u8]),
    Call {
        from: &'a [u8],
        to: &'a [u8],
        id: u64,
        body: &'a [u8],
    },
    Reply {
        caller: &'a [u8],
        call_proof: &'a [u8],
        is_rejection: bool,
        body: &'a [u8],
    },
    /// The member with this name runs, and is not leaving.
    Alive(&'a [u8]),
}

/// The scheme of a cluster, and its admin's public key. Each signature covers that key, so it is valid in one cluster only.
#[derive(Clone, Copy)]
pub(crate) struct Scheme {
    pub(crate) signatures: &'static dyn Signatures,
    pub(crate) admin: PublicKey,
}

impl Scheme {
    pub(crate) fn sign(
        &self,
        signer: u64,
        secret: &[u8; 32],
        time: u64,
        statement: Statement<'_>,
        attachment: &[u8],
    ) -> Proof {
        let head = [&[VERSION][..], &signer.to_be_bytes(), &time.to_be_bytes()].concat();
        let signature = self.signatures.sign(secret, &self.signed_bytes(&head, statement, attachment));
        Proof([&head[..], &signature, attachment].concat().into())
    }

    pub(crate) fn verify(&self, public: &PublicKey, proof: &Proof, statement: Statement<'_>) -> bool {
        let signed = self.signed_bytes(&proof.0[..HEAD_LEN], statement, proof.attachment());
        self.signatures.verify(public, &signed, proof.signature())
    }

    /// A query may contain a gossip key, so the result is zeroed when it is dropped.
    fn signed_bytes(&self, head: &[u8], statement: Statement<'_>, attachment: &[u8]) -> Zeroizing<Vec<u8>> {
        let encode = |kind: u8, fields: &[&[u8]]| {
            let start = [DOMAIN, &[kind], &self.admin, head];
            let fields = || fields.iter().chain([&attachment]);
            let len = start.iter().chain(fields()).map(|part| 4 + part.len()).sum();

            let mut bytes = Zeroizing::new(Vec::with_capacity(len));
            for part in start {
                bytes.extend_from_slice(part);
            }
            for field in fields() {
                bytes.extend_from_slice(&(field.len() as u32).to_be_bytes());
                bytes.extend_from_slice(field);
            }
            bytes
        };

        match statement {
            Statement::Entry { set, key, stamp, flags, time, writer, value } => {
                let numbers = [stamp, flags, time].map(u64::to_be_bytes);
                let kind = [set, u8::from(value.is_none())];
                encode(1, &[&kind, key, numbers.as_flattened(), writer, value.unwrap_or_default()])
            }
            Statement::Event(message) => encode(2, &[message]),
            Statement::Query(message) => encode(3, &[message]),
            Statement::Call { from, to, id, body } => encode(4, &[from, to, &id.to_be_bytes(), body]),
            Statement::Reply { caller, call_proof, is_rejection, body } => {
                encode(5, &[caller, call_proof, &[u8::from(is_rejection)], body])
            }
            Statement::Alive(name) => encode(6, &[name]),
        }
    }
}

/// A short name for a public key: the ID of an invitation, or of a cluster.
pub(crate) fn id_of(key: &PublicKey) -> u64 {
    key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes)).max(ADMIN_ID + 1)
}
