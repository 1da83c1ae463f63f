//! The two secrets: the key of the admin, and the credential of a member.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use base64ct::{Base64UrlUnpadded, Encoding};
use zeroize::Zeroizing;

use crate::serf::trust::collected::Collection;
use crate::serf::trust::error::TrustError;
use crate::serf::trust::floor::Floor;
use crate::serf::trust::proof::{ADMIN_ID, Proof, Scheme, Signatures, Statement, id_of};
use crate::serf::trust::record::{
    Content, INVITATION_STAMP, Intent, Invitation, RECORD_MAX, REVOCATION_STAMP, Record, statement_of,
};
use crate::serf::trust::role::{Right, Role, covers_name, is_pattern};
use crate::swim::Name;

const ADMIN_PREFIX: &str = "serfdom-admin-1.";
const CREDENTIAL_PREFIX: &str = "serfdom-1.";

/// Most bytes of the name of a member. The writer of a value must have room for it.
const NAME_MAX: usize = 128;

/// Most bytes of the name of a role.
const ROLE_NAME_MAX: usize = 64;

/// The secret key that signs the roles and invitations of one cluster. No node needs it to run.
#[derive(Clone, derive_more::Debug)]
#[debug("AdminKey({:016x})", self.cluster())]
pub struct AdminKey {
    scheme: Scheme,
    secret: Zeroizing<[u8; 32]>,
}

impl AdminKey {
    /// `secret` must be random.
    #[doc(hidden)]
    pub fn new(signatures: &'static dyn Signatures, secret: &[u8; 32]) -> Self {
        let scheme = Scheme { signatures, admin: signatures.public_key(secret) };
        Self { scheme, secret: Zeroizing::new(*secret) }
    }

    /// The ID of the cluster: the start of the public key.
    pub fn cluster(&self) -> u64 {
        id_of(&self.scheme.admin)
    }

    /// The key as one line of text. It is a secret.
    pub fn to_text(&self) -> Zeroizing<String> {
        encode_secret(ADMIN_PREFIX, &[&*self.secret, &self.scheme.admin])
    }

    /// Reads the result of [`AdminKey::to_text`].
    ///
    /// # Errors
    /// The text is no admin key, or is damaged.
    #[doc(hidden)]
    pub fn from_text(signatures: &'static dyn Signatures, text: &str) -> Result<Self, TrustError> {
        let bytes = decode_secret(ADMIN_PREFIX, "an admin key", text)?;
        let (secret, public) = bytes.split_first_chunk().ok_or_else(damaged)?;

        let key = Self::new(signatures, secret);
        if key.scheme.admin == public { Ok(key) } else { Err(damaged()) }
    }

    /// Creates an invitation. `secret` must be random.
    ///
    /// # Errors
    /// The pattern of names or the name of the role is invalid.
    #[doc(hidden)]
    pub fn invite(&self, names: &str, role: &str, secret: &[u8; 32]) -> Result<Credential, TrustError> {
        check_role_name(role)?;
        let has_blank = names.contains(|character: char| character.is_whitespace() || character.is_control());
        if !is_pattern(names) || names.len() > NAME_MAX || has_blank {
            return Err(TrustError::Invalid(format!(
                "invalid name '{names}': write one name of up to {NAME_MAX} bytes without blanks, or a prefix that ends with '*'"
            )));
        }

        let key = self.scheme.signatures.public_key(secret);
        let invitation = Invitation { id: id_of(&key), names: names.into(), role: role.into(), key };
        let record = self.sign(&Content::Invitation(invitation.clone()), INVITATION_STAMP);
        Ok(Credential(Arc::new(Parts {
            scheme: self.scheme,
            secret: Zeroizing::new(*secret),
            invitation,
            record,
        })))
    }

    /// Signs a role. It replaces a record of the same name with a lower stamp.
    ///
    /// # Errors
    /// The name or a pattern is invalid, or the role is too large.
    #[doc(hidden)]
    pub fn define_role(&self, role: &Role, stamp: u64) -> Result<Record, TrustError> {
        check_role_name(role.name())?;
        if role.is_admin() {
            return Err(TrustError::Invalid("the role 'admin' has all rights, and cannot be changed".into()));
        }
        role.patterns().try_for_each(|(right, pattern)| check_pattern(right, pattern))?;

        let record = self.sign(&Content::Role(role.clone()), stamp);
        if record.value.as_ref().is_some_and(|value| value.len() > RECORD_MAX) {
            let text = format!("the patterns take more than {RECORD_MAX} bytes: combine them into prefixes");
            return Err(TrustError::Invalid(text));
        }
        Ok(record)
    }

    /// Signs the end of an invitation.
    #[doc(hidden)]
    pub fn revoke(&self, invitation: u64) -> Record {
        self.sign(&Content::Revocation(invitation), REVOCATION_STAMP)
    }

    /// Signs that values and deletions up to this stamp are invalid, as version 0.2 does.
    #[doc(hidden)]
    pub fn raise_floor(&self, floor: u64) -> Record {
        self.collect(floor, &[])
    }

    /// Signs the result of [`Node::plan_forgetting`](crate::serf::Node::plan_forgetting).
    #[doc(hidden)]
    pub fn forget(&self, number: u64, deletions: &[u8]) -> Record {
        self.sign(&Content::Collection(Collection::read(number, deletions)), number)
    }

    /// Signs a [floor](crate::serf::Node::current_floor).
    #[doc(hidden)]
    pub fn collect(&self, stamp: u64, keys: &[u8]) -> Record {
        self.sign(&Content::Floor(Floor::read(stamp, keys)), stamp)
    }

    /// Signs that a role no longer exists.
    #[doc(hidden)]
    pub fn delete_role(&self, name: &str, stamp: u64) -> Record {
        self.sign(&Content::DeletedRole(name.into()), stamp)
    }

    /// Signs that a revocation has begun.
    #[doc(hidden)]
    pub fn begin_revocation(
        &self,
        invitation: u64,
        names: &str,
        exposed_keys: Vec<u64>,
        stamp: u64,
    ) -> Record {
        self.sign(&Content::Intent(Intent { invitation, names: names.into(), exposed_keys, stamp }), stamp)
    }

    fn sign(&self, content: &Content, stamp: u64) -> Record {
        let (key, value) = (content.key(), content.value());
        let proof =
            self.scheme.sign(ADMIN_ID, &self.secret, stamp, statement_of(&key, stamp, value.as_deref()), &[]);
        Record { key, stamp, value: value.map(Arc::from), proof }
    }
}

fn check_role_name(name: &str) -> Result<(), TrustError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if (1..=ROLE_NAME_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let text = format!("invalid role '{name}': use 1 to {ROLE_NAME_MAX} letters, digits, '-', '_' and '.'");
    Err(TrustError::Invalid(text))
}

fn check_pattern(right: Right, pattern: &str) -> Result<(), TrustError> {
    let remedy = if !is_pattern(pattern) {
        "write one name, or one prefix that ends with '*'"
    } else if right == Right::Tag && !pattern.contains(['=', '*']) {
        "write KEY=VALUE, or KEY=* for any value"
    } else {
        return Ok(());
    };
    Err(TrustError::Invalid(format!("'{pattern}' is not a pattern for the right '{right}': {remedy}")))
}

/// An invitation with its secret key, and with the public key of the admin. It is all that a node needs to sign and to
/// verify, and it never expires.
#[derive(Clone, derive_more::Debug)]
#[debug("Credential({:016x})", _0.invitation.id)]
pub struct Credential(Arc<Parts>);

struct Parts {
    scheme: Scheme,
    secret: Zeroizing<[u8; 32]>,
    invitation: Invitation,
    record: Record,
}

impl Credential {
    /// The public part.
    pub fn invitation(&self) -> &Invitation {
        &self.0.invitation
    }

    /// The ID of its cluster: see [`AdminKey::cluster`].
    pub fn cluster(&self) -> u64 {
        id_of(&self.0.scheme.admin)
    }

    /// The record of the invitation.
    #[doc(hidden)]
    pub fn record(&self) -> &Record {
        &self.0.record
    }

    /// The credential as one line of text. It is a secret.
    pub fn to_text(&self) -> Zeroizing<String> {
        let Parts { scheme, secret, record, .. } = &*self.0;
        encode_secret(CREDENTIAL_PREFIX, &[&scheme.admin, &**secret, &record.to_bytes()])
    }

    /// Reads the result of [`Credential::to_text`], and verifies it.
    ///
    /// # Errors
    /// The text is no credential, or is damaged.
    #[doc(hidden)]
    pub fn from_text(signatures: &'static dyn Signatures, text: &str) -> Result<Self, TrustError> {
        let bytes = decode_secret(CREDENTIAL_PREFIX, "an identity", text)?;
        Self::from_bytes(signatures, &bytes).ok_or_else(damaged)
    }

    fn from_bytes(signatures: &'static dyn Signatures, bytes: &[u8]) -> Option<Self> {
        let (admin, rest) = bytes.split_first_chunk()?;
        let (secret, rest) = rest.split_first_chunk()?;
        let record = Record::from_bytes(rest)?;
        let Content::Invitation(invitation) = record.content()? else { return None };

        let scheme = Scheme { signatures, admin: *admin };
        let is_whole = invitation.key == signatures.public_key(secret)
            && scheme.verify(admin, &record.proof, record.statement());
        is_whole
            .then(|| Self(Arc::new(Parts { scheme, secret: Zeroizing::new(*secret), invitation, record })))
    }

    /// The invitation in an encoded record, if the admin key of this cluster has signed it. It may be revoked.
    #[doc(hidden)]
    pub fn verify_invitation(&self, record: &[u8]) -> Option<Invitation> {
        let record = Record::from_bytes(record)?;
        let Content::Invitation(invitation) = record.content()? else { return None };

        let scheme = self.scheme();
        scheme.verify(&scheme.admin, &record.proof, record.statement()).then_some(invitation)
    }

    /// Signs for the driver's key exchange. The message must not begin with `serfdom 1`, as those of proofs do.
    #[doc(hidden)]
    pub fn sign_bytes(&self, message: &[u8]) -> [u8; 64] {
        self.scheme().signatures.sign(&self.0.secret, message)
    }

    /// Whether the holder of an invitation has made this signature with [`Credential::sign_bytes`].
    #[doc(hidden)]
    pub fn verify_bytes(&self, signer: &Invitation, message: &[u8], signature: &[u8]) -> bool {
        self.scheme().signatures.verify(&signer.key, message, signature)
    }

    pub(crate) fn check_name(&self, name: &Name) -> Result<(), TrustError> {
        let names = &self.invitation().names;
        if name.as_bytes().len() > NAME_MAX {
            let text =
                format!("the name of a member with an invitation has at most {NAME_MAX} bytes: shorten it");
            return Err(TrustError::Invalid(text));
        }
        if !covers_name(names, name.as_bytes()) {
            return Err(TrustError::WrongName { names: names.clone(), name: name.clone() });
        }
        Ok(())
    }

    pub(crate) fn scheme(&self) -> &Scheme {
        &self.0.scheme
    }

    pub(crate) fn sign(&self, time: u64, statement: Statement<'_>, attachment: &[u8]) -> Proof {
        self.scheme().sign(self.invitation().id, &self.0.secret, time, statement, attachment)
    }
}

fn encode_secret(prefix: &str, parts: &[&[u8]]) -> Zeroizing<String> {
    let bytes = Zeroizing::new(parts.concat());
    let encoded = Zeroizing::new(Base64UrlUnpadded::encode_string(&bytes));
    Zeroizing::new([prefix, &encoded].concat())
}

/// Errors never include the text, because it is a secret.
fn decode_secret(prefix: &str, what: &str, text: &str) -> Result<Zeroizing<Vec<u8>>, TrustError> {
    let text = text.trim();
    let Some(encoded) = text.strip_prefix(prefix) else {
        let reason = if text.starts_with(ADMIN_PREFIX) {
            "it is the admin key, which must never be given to an agent".into()
        } else if text.starts_with("serfdom-") {
            format!("it is not {what} that this version reads")
        } else {
            format!("it is not {what}, which begins with '{prefix}'")
        };
        return Err(TrustError::Invalid(reason));
    };

    Base64UrlUnpadded::decode_vec(encoded).map(Zeroizing::new).map_err(|_| damaged())
}

fn damaged() -> TrustError {
    TrustError::Invalid("it is truncated or damaged: copy it again".into())
}
