//! The records that the admin key signs, and their encoding.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::serf::trust::collected::Collection;
use crate::serf::trust::floor::Floor;
use crate::serf::trust::proof::{Proof, PublicKey, Statement, id_of};
use crate::serf::trust::role::{Right, Role};
use crate::swim::Name;
use crate::wire::value::messages;
use crate::wire::{Dialect, List, Reader, Value, Writer};

/// The number of the set of records.
pub(crate) const RECORD_SET: u8 = 3;

/// Most bytes in the value of a record.
pub(crate) const RECORD_MAX: usize = 64 << 10;

/// An invitation is written once, so its stamp is fixed.
pub(super) const INVITATION_STAMP: u64 = 1;

/// A revocation has the highest stamp of any clock, so it always wins.
pub(super) const REVOCATION_STAMP: u64 = u64::MAX / 2;

pub(crate) const ROLE_PREFIX: &str = "role/";
const INVITATION_PREFIX: &str = "invitation/";
const INTENT_PREFIX: &str = "revoking/";
pub(crate) const COLLECTION_PREFIX: &str = "collected/";
const FLOOR_KEY: &str = "floor";

messages! {
    struct WireRole<'a> {
        patterns: List<'a, WirePattern<'a>> = P,
    }

    #[derive(Copy)]
    struct WirePattern<'a> {
        right: u8 = R,
        pattern: &'a [u8] = P,
    }

    struct WireInvitation<'a> {
        key: &'a [u8] = K,
        names: &'a [u8] = N,
        role: &'a [u8] = R,
    }

    struct WireIntent<'a> {
        names: &'a [u8] = N,
        /// 8 bytes for each fingerprint.
        keys: &'a [u8] = K,
    }

    struct WireRecord<'a> {
        key: &'a [u8] = K,
        stamp: u64 = T,
        value: &'a [u8] = V,
        is_deleted: bool = D,
        proof: &'a [u8] = P,
    }
}

/// The permission for one machine, or for a group, to be a member with a role.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Invitation {
    /// The start of its public key. Texts show it as 16 hexadecimal digits.
    pub id: u64,
    /// The name of the member, or a prefix followed by `*` for a group.
    pub names: String,
    /// The name of its role.
    pub role: String,
    pub(crate) key: PublicKey,
}

/// What an admin has set out to revoke. It precedes the revocation, so every member can tell whether that was finished.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Intent {
    /// The ID of the invitation.
    pub invitation: u64,
    /// The member name or prefix of the invitation. It is kept here because the revocation doesn't contain it.
    pub names: String,
    /// The fingerprints of the gossip keys that must be replaced.
    pub exposed_keys: Vec<u64>,
    /// The stamp of the record.
    pub stamp: u64,
}

/// What a record declares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Role(Role),
    DeletedRole(String),
    Invitation(Invitation),
    /// The invitation with this ID has ended.
    Revocation(u64),
    Intent(Intent),
    Floor(Floor),
    Collection(Collection),
}

impl Content {
    /// Returns `None` for a record of a later version.
    pub(crate) fn read(key: &[u8], stamp: u64, value: Option<&[u8]>) -> Option<Self> {
        let key = str::from_utf8(key).ok()?;
        if key == FLOOR_KEY {
            return Some(Self::Floor(Floor::read(stamp, value.unwrap_or_default())));
        }
        if key.starts_with(COLLECTION_PREFIX) {
            return Some(Self::Collection(Collection::read(stamp, value?)));
        }
        if let Some(name) = key.strip_prefix(ROLE_PREFIX) {
            return match value {
                Some(value) => read_role(name, value).map(Self::Role),
                None => (name != Role::ADMIN).then(|| Self::DeletedRole(name.into())),
            };
        }
        if let Some(id) = key.strip_prefix(INTENT_PREFIX) {
            return read_intent(u64::from_str_radix(id, 16).ok()?, stamp, value?).map(Self::Intent);
        }

        let id = u64::from_str_radix(key.strip_prefix(INVITATION_PREFIX)?, 16).ok()?;
        match value {
            Some(value) => read_invitation(value).filter(|found| found.id == id).map(Self::Invitation),
            None => Some(Self::Revocation(id)),
        }
    }

    pub(super) fn key(&self) -> Name {
        match self {
            Self::Role(role) => format!("{ROLE_PREFIX}{}", role.name()).into(),
            Self::Invitation(Invitation { id, .. }) | Self::Revocation(id) => {
                format!("{INVITATION_PREFIX}{id:016x}").into()
            }
            Self::DeletedRole(name) => format!("{ROLE_PREFIX}{name}").into(),
            Self::Intent(intent) => format!("{INTENT_PREFIX}{:016x}", intent.invitation).into(),
            Self::Floor(_) => FLOOR_KEY.into(),
            // The hash keeps the records of two admins apart.
            Self::Collection(it) => format!("{COLLECTION_PREFIX}{}-{:016x}", it.number, it.hash()).into(),
        }
    }

    pub(super) fn value(&self) -> Option<Vec<u8>> {
        match self {
            Self::Role(role) => {
                let to_wire =
                    |(right, pattern)| WirePattern { right: right as u8, pattern: str::as_bytes(pattern) };
                let patterns: Vec<_> = role.patterns().map(to_wire).collect();
                Some(encode(&WireRole { patterns: List::of(&patterns) }))
            }
            Self::Invitation(Invitation { key, names, role, .. }) => {
                Some(encode(&WireInvitation { key, names: names.as_bytes(), role: role.as_bytes() }))
            }
            Self::Intent(Intent { names, exposed_keys, .. }) => {
                let keys: Vec<u8> = exposed_keys.iter().flat_map(|key| key.to_be_bytes()).collect();
                Some(encode(&WireIntent { names: names.as_bytes(), keys: &keys }))
            }
            Self::Revocation(_) | Self::DeletedRole(_) => None,
            Self::Floor(floor) => Some(floor.value()),
            Self::Collection(collection) => Some(collection.value()),
        }
    }
}

/// A right of a later version is left out.
fn read_role(name: &str, value: &[u8]) -> Option<Role> {
    let mut role = Role::new(name);
    for WirePattern { right, pattern } in WireRole::read(&mut Reader::new(value)).ok()?.patterns.iter() {
        if let Ok(right) = Right::try_from(right) {
            role = role.with(right, str::from_utf8(pattern).ok()?);
        }
    }
    Some(role)
}

fn read_invitation(value: &[u8]) -> Option<Invitation> {
    let wire = WireInvitation::read(&mut Reader::new(value)).ok()?;
    let key = wire.key.try_into().ok()?;
    let text = |bytes| str::from_utf8(bytes).ok().map(String::from);
    Some(Invitation { id: id_of(&key), names: text(wire.names)?, role: text(wire.role)?, key })
}

fn read_intent(invitation: u64, stamp: u64, value: &[u8]) -> Option<Intent> {
    let wire = WireIntent::read(&mut Reader::new(value)).ok()?;
    let exposed_keys = wire.keys.as_chunks().0.iter().map(|key| u64::from_be_bytes(*key)).collect();
    Some(Intent { invitation, names: str::from_utf8(wire.names).ok()?.into(), exposed_keys, stamp })
}

fn encode<'a>(message: &impl Value<'a>) -> Vec<u8> {
    let mut bytes = Vec::new();
    message.write(&mut Writer::new(&mut bytes, Dialect::Gossip));
    bytes
}

/// A role, an invitation, a revocation or a collection, with the signature of the admin key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub(crate) key: Name,
    pub(crate) stamp: u64,
    pub(crate) value: Option<Arc<[u8]>>,
    pub(crate) proof: Proof,
}

impl Record {
    /// `role/NAME`, `invitation/ID`, `revoking/ID`, `collected/ID` or `floor`.
    pub fn key(&self) -> &Name {
        &self.key
    }

    /// Of two records with one key, the higher stamp wins.
    pub fn stamp(&self) -> u64 {
        self.stamp
    }

    /// Encodes the record, to pass it to a node.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(&WireRecord {
            key: self.key.as_bytes(),
            stamp: self.stamp,
            value: self.value.as_deref().unwrap_or_default(),
            is_deleted: self.value.is_none(),
            proof: self.proof.as_bytes(),
        })
    }

    /// Reads the result of [`Record::to_bytes`]. It does not verify.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let wire = WireRecord::read(&mut Reader::new(bytes)).ok()?;
        if wire.value.len() > RECORD_MAX {
            return None;
        }

        let value = (!wire.is_deleted).then(|| wire.value.into());
        let record =
            Self { key: wire.key.into(), stamp: wire.stamp, value, proof: Proof::from_bytes(wire.proof)? };
        record.content().map(|_| record)
    }

    pub(crate) fn content(&self) -> Option<Content> {
        Content::read(self.key.as_bytes(), self.stamp, self.value.as_deref())
    }

    pub(crate) fn statement(&self) -> Statement<'_> {
        statement_of(&self.key, self.stamp, self.value.as_deref())
    }
}

/// A record travels as an entry without flags and writer.
pub(super) fn statement_of<'a>(key: &'a Name, stamp: u64, value: Option<&'a [u8]>) -> Statement<'a> {
    Statement::Entry {
        set: RECORD_SET,
        key: key.as_bytes(),
        stamp,
        flags: 0,
        time: stamp,
        writer: &[],
        value,
    }
}
