//! The bytes of the messages, of a rotation's proof, and of the file of proofs. Nothing here verifies a signature.
//!
//! Each is a sequence of fields, and each field follows its length in four bytes. Numbers are big-endian.

use std::net::SocketAddr;

/// The first field of each kind. A new version gets another one.
const REQUEST: &[u8] = b"serfdom key request 1";
const OFFER: &[u8] = b"serfdom key offer 1";
const REFUSAL: &[u8] = b"serfdom key refusal 1";
const ROTATION: &[u8] = b"serfdom rotation 1";
const FILE: &[u8] = b"serfdom rotations 1";

/// Most fields in one sequence, and so most revocations in an offer.
const FIELDS_MAX: usize = 1 << 17;

/// What a client sends after the handshake.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Request<'a> {
    pub(super) label: &'a [u8],
    /// Where the server can ask in turn, because the key of the client may be the newer one.
    pub(super) callback: Option<SocketAddr>,
}

impl<'a> Request<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let callback = self.callback.map(|address| address.to_string()).unwrap_or_default();
        join(&[REQUEST, self.label, callback.as_bytes()])
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let [REQUEST, label, callback] = split(bytes)?[..] else { return None };
        let callback = match callback {
            [] => None,
            text => Some(str::from_utf8(text).ok()?.parse().ok()?),
        };
        Some(Self { label, callback })
    }
}

/// Why a server keeps its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error("the invitation is revoked; create a new one with `serf invite`")]
    Revoked = 1,
    #[error("the labels differ")]
    OtherLabel = 2,
    #[error("the member that was asked does not have the roles and revocations of its cluster yet")]
    NotCaughtUp = 3,
    #[error("the member that was asked has 'trust_audit', or is revoked")]
    NotServing = 4,
    #[error("`serf keys -rotate -exclude` has shut the invitation out; create a new one with `serf invite`")]
    Excluded = 5,
}

/// What a server sends.
#[derive(PartialEq, Eq)]
pub(super) enum Reply<'a> {
    /// The primary key. `proof` is empty if the server has none for it.
    Offer {
        key: &'a [u8],
        proof: &'a [u8],
        records: Vec<&'a [u8]>,
    },
    Refusal(Refusal),
}

impl<'a> Reply<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Offer { key, proof, records } => join(&[&[OFFER, key, proof], &records[..]].concat()),
            Self::Refusal(refusal) => join(&[REFUSAL, &[*refusal as u8]]),
        }
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        match split(bytes)?[..] {
            [OFFER, key, proof, ref records @ ..] => {
                Some(Self::Offer { key, proof, records: records.to_vec() })
            }
            [REFUSAL, &[code]] => {
                let all = [
                    Refusal::Revoked,
                    Refusal::OtherLabel,
                    Refusal::NotCaughtUp,
                    Refusal::NotServing,
                    Refusal::Excluded,
                ];
                all.into_iter().find(|refusal| *refusal as u8 == code).map(Self::Refusal)
            }
            _ => None,
        }
    }
}

/// What an admin member declares about a key that it has created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rotation {
    /// The SHA-256 hash of the key.
    pub(super) key_hash: [u8; 32],
    /// In nanoseconds, and above that of each rotation that the admin knew of.
    pub(super) date: u64,
    /// The fingerprints of the keys before it, newest first.
    pub(super) retired: Vec<u64>,
    /// The invitations that were revoked before it, sorted.
    pub(super) revoked: Vec<u64>,
    /// The valid invitations that may not fetch the key. An empty list takes no field.
    pub(super) excluded: Vec<u64>,
}

impl Rotation {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = join(&[
            ROTATION,
            &self.key_hash,
            &self.date.to_be_bytes(),
            &pack(&self.retired),
            &pack(&self.revoked),
        ]);
        if !self.excluded.is_empty() {
            bytes.extend(join(&[&pack(&self.excluded)]));
        }
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let fields = split(bytes)?;
        let [ROTATION, key_hash, date, retired, revoked, ref rest @ ..] = fields[..] else { return None };
        let excluded = match rest {
            [] => Vec::new(),
            [ids] if !ids.is_empty() => unpack(ids)?,
            _ => return None,
        };
        Some(Self {
            excluded,
            key_hash: key_hash.try_into().ok()?,
            date: u64::from_be_bytes(date.try_into().ok()?),
            retired: unpack(retired)?,
            revoked: unpack(revoked).filter(|ids| ids.is_sorted_by(|a, b| a < b))?,
        })
    }

    pub(super) fn follows_revocation_of(&self, invitation: u64) -> bool {
        self.revoked.binary_search(&invitation).is_ok()
    }
}

/// An encoded [`Rotation`] with its signature, and with the record of the signer's invitation.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Signed<'a> {
    pub(super) rotation: &'a [u8],
    pub(super) signature: &'a [u8],
    pub(super) signer: &'a [u8],
}

impl<'a> Signed<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        join(&[self.rotation, self.signature, self.signer])
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let [rotation, signature, signer] = split(bytes)?[..] else { return None };
        Some(Self { rotation, signature, signer })
    }
}

/// The member from which a node has fetched a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) fingerprint: u64,
    pub(super) invitation: u64,
}

/// The content of the file beside the keyring.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Stored<'a> {
    pub(super) source: Option<Source>,
    pub(super) proofs: Vec<&'a [u8]>,
}

impl<'a> Stored<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let source = self.source.map(|it| pack(&[it.fingerprint, it.invitation])).unwrap_or_default();
        let mut bytes = join(&[&[FILE, &source], &self.proofs[..]].concat());
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let fields = split(body).filter(|_| crc32fast::hash(body).to_be_bytes() == *checksum)?;
        let [FILE, source, ref proofs @ ..] = fields[..] else { return None };

        let source = match unpack(source)?[..] {
            [] => None,
            [fingerprint, invitation] => Some(Source { fingerprint, invitation }),
            _ => return None,
        };
        Some(Self { source, proofs: proofs.to_vec() })
    }
}

fn join(fields: &[&[u8]]) -> Vec<u8> {
    // Allocated at full size: a growing buffer would leave copies of a key in memory.
    let mut bytes = Vec::with_capacity(fields.iter().map(|field| 4 + field.len()).sum());
    for field in fields {
        bytes.extend((field.len() as u32).to_be_bytes());
        bytes.extend_from_slice(field);
    }
    bytes
}

fn split(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() && fields.len() < FIELDS_MAX {
        let (len, rest) = bytes.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*len) as usize)?;
        fields.push(field);
        bytes = rest;
    }
    bytes.is_empty().then_some(fields)
}

fn pack(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn unpack(bytes: &[u8]) -> Option<Vec<u64>> {
    let (numbers, rest) = bytes.as_chunks();
    rest.is_empty().then(|| numbers.iter().copied().map(u64::from_be_bytes).collect())
}
