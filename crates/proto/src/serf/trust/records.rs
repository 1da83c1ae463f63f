//! [`Records`]: what the records of a node allow. The result depends only on their content, not on their order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;

use crate::serf::query::INTERNAL_PREFIX;
use crate::serf::trust::collected::Collected;
use crate::serf::trust::error::TrustError;
use crate::serf::trust::floor::Floor;
use crate::serf::trust::proof::Proof;
use crate::serf::trust::record::{Content, Intent, Invitation};
use crate::serf::trust::role::{PLAN_PREFIX, Right, Role, covers_name};
use crate::serf::trust::tag_syntax::is_service_tag;

/// The decoded records.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    pub(crate) roles: BTreeMap<String, Role>,
    pub(crate) invitations: BTreeMap<u64, Invitation>,
    pub(crate) revoked: BTreeSet<u64>,
    pub(crate) intents: BTreeMap<u64, Intent>,
    pub(crate) floor: Floor,
    pub(crate) collected: Collected,
}

/// What a message needs from the role of its signer.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need<'a> {
    Invitation,
    Name(Right, &'a [u8]),
    Prefix(Right, &'a [u8]),
    Admin,
}

impl<'a> Need<'a> {
    pub(crate) fn of_query(name: &'a [u8]) -> Self {
        if name.starts_with(INTERNAL_PREFIX.as_bytes()) {
            Self::Admin
        } else {
            Self::Name(Right::Query, name)
        }
    }

    pub(crate) fn of_value(key: &'a [u8]) -> Self {
        let Some(rest) = key.strip_prefix(PLAN_PREFIX.as_bytes()) else {
            return Self::Name(Right::Value, key);
        };
        Self::Name(Right::Deploy, rest.splitn(2, |byte| *byte == b'/').last().unwrap_or(rest))
    }

    fn check(self, role: &Role) -> Result<(), TrustError> {
        match self {
            Self::Invitation => Ok(()),
            Self::Name(right, name) => role.require(right, name),
            Self::Prefix(right, prefix) if role.allows_prefix(right, prefix) => Ok(()),
            Self::Prefix(right, prefix) => Err(role.missing(right, &[prefix, b"*"].concat())),
            Self::Admin => role.require_admin(),
        }
    }
}

impl Role {
    /// Like [`Role::allows`].
    ///
    /// # Errors
    /// [`TrustError::NotPermitted`].
    pub fn require(&self, right: Right, name: &[u8]) -> Result<(), TrustError> {
        if self.allows(right, name) { Ok(()) } else { Err(self.missing(right, name)) }
    }

    /// Like [`Role::is_admin`].
    ///
    /// # Errors
    /// [`TrustError::NeedsAdmin`].
    pub fn require_admin(&self) -> Result<(), TrustError> {
        if self.is_admin() { Ok(()) } else { Err(TrustError::NeedsAdmin(self.name().into())) }
    }

    /// Like [`Role::allows_tag`].
    ///
    /// # Errors
    /// [`TrustError::NotPermitted`].
    pub fn require_tag(&self, key: &[u8], value: &[u8]) -> Result<(), TrustError> {
        match key {
            _ if self.allows_tag(key, value) => Ok(()),
            _ if is_service_tag(key) => Err(self.missing(Right::Service, value)),
            _ => Err(self.missing(Right::Tag, &[key, b"=", value].concat())),
        }
    }

    fn missing(&self, right: Right, name: &[u8]) -> TrustError {
        TrustError::NotPermitted { role: self.name().into(), right, name: name.into() }
    }
}

impl Default for Records {
    fn default() -> Self {
        let roles = [(Role::ADMIN.into(), Role::new(Role::ADMIN))].into();
        Self {
            roles,
            invitations: BTreeMap::new(),
            revoked: BTreeSet::new(),
            intents: BTreeMap::new(),
            floor: Floor::default(),
            collected: Collected::default(),
        }
    }
}

impl Records {
    /// Applies a record that supersedes the one of its key. Returns the invitations whose rights may have changed.
    pub(crate) fn apply(&mut self, content: Content) -> Vec<u64> {
        match content {
            Content::Role(role) => {
                let holders = self.holders_of(role.name());
                self.roles.insert(role.name().into(), role);
                holders
            }
            Content::DeletedRole(name) => {
                self.roles.remove(&name);
                self.holders_of(&name)
            }
            Content::Intent(intent) => {
                self.intents.insert(intent.invitation, intent);
                Vec::new()
            }
            Content::Invitation(invitation) => {
                let id = invitation.id;
                self.invitations.insert(id, invitation);
                [id].into()
            }
            Content::Revocation(id) => {
                self.invitations.remove(&id);
                self.revoked.insert(id);
                [id].into()
            }
            Content::Floor(floor) => {
                self.floor = floor;
                Vec::new()
            }
            Content::Collection(collection) => {
                self.collected.add(&collection);
                Vec::new()
            }
        }
    }

    /// The stamp that a new write of the key with this hash must exceed.
    pub(crate) fn floor_of(&self, hash: u64) -> u64 {
        self.collected.deleted_at(hash).unwrap_or_default().max(self.floor.stamp)
    }

    /// Whether a collection names a deletion of the key with this hash, at or after this stamp.
    pub(crate) fn has_deletion(&self, hash: u64, stamp: u64) -> bool {
        self.floor.has_deletion(hash, stamp) || self.collected.deleted_at(hash).is_some_and(|at| stamp <= at)
    }

    /// No collection says anything about a write after this stamp.
    pub(crate) fn collected_until(&self) -> u64 {
        self.floor.stamp.max(self.collected.latest_stamp())
    }

    fn holders_of(&self, role: &str) -> Vec<u64> {
        self.invitations.values().filter(|invitation| invitation.role == role).map(|it| it.id).collect()
    }

    pub(crate) fn can_invalidate_values(&self, content: &Content) -> bool {
        match content {
            Content::Role(new) => {
                let mut old = self.roles.get(new.name()).into_iter().flat_map(Role::patterns);
                let writes_values = |right| matches!(right, Right::Value | Right::Deploy);
                old.any(|old| writes_values(old.0) && !new.patterns().any(|new| new == old))
            }
            Content::DeletedRole(_) | Content::Revocation(_) | Content::Floor(_) => true,
            Content::Invitation(_) | Content::Intent(_) | Content::Collection(_) => false,
        }
    }

    pub(crate) fn invitation(&self, id: u64) -> Result<&Invitation, TrustError> {
        if self.revoked.contains(&id) {
            return Err(TrustError::Revoked(id));
        }
        self.invitations.get(&id).ok_or(TrustError::UnknownInvitation(id))
    }

    /// Checks that an invitation is for the name `author`, and that its role has what is needed. Returns that role.
    pub(crate) fn authorize(&self, id: u64, author: &[u8], need: Need<'_>) -> Result<&Role, TrustError> {
        let invitation = self.invitation(id)?;
        if !covers_name(&invitation.names, author) {
            return Err(TrustError::WrongName { names: invitation.names.clone(), name: author.into() });
        }

        let role = self.roles.get(&invitation.role);
        let role = role.ok_or_else(|| TrustError::UnknownRole(invitation.role.clone()))?;
        need.check(role).map(|()| role)
    }

    /// Checks a shared value whose signature is valid. `writer` is the name of its node. The role `admin` may sign for
    /// any writer, so that a value keeps its origin when it is written anew.
    pub(crate) fn authorize_value(
        &self,
        proof: Option<&Proof>,
        key: &[u8],
        writer: &[u8],
    ) -> Result<(), TrustError> {
        let id = proof.ok_or(TrustError::Unsigned)?.signer();
        if self.invitation(id)?.role == Role::ADMIN {
            return Ok(());
        }
        self.authorize(id, writer, Need::of_value(key)).map(drop)
    }
}
