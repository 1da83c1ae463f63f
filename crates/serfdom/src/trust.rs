//! Invitations and roles. A stolen member then cannot send events, announce tags or write values beyond its role.
//!
//! Needs the feature `trust`.
//!
//! An [`AdminKey`] signs roles and invitations, and no node needs it to run. Each node starts with its
//! [`Credential`] in [`Config::credential`](crate::proto::serf::Config::credential). It then signs what it sends, and checks
//! what it receives. Agents use the same credentials, and `docs/reference/security.md` has the rules and their limits.
//!
//! ```
//! use serfdom::trust::{self, Right, Role};
//! use serfdom::{Config, Serf};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let admin = trust::generate_admin_key()?;
//!
//! let mut config = Config { bind: "127.0.0.1:0".parse()?, ..Config::local("ops") };
//! config.credential = Some(trust::create_credential(&admin, "ops", Role::ADMIN)?);
//! let (ops, _) = Serf::start(config).await?;
//!
//! let role = Role::new("web").with(Right::Value, "status/web/*");
//! ops.trust().define_role(&admin, &role).await?;
//! let credential = ops.trust().invite(&admin, "web-*", "web").await?;
//!
//! let mut config = Config { bind: "127.0.0.1:0".parse()?, ..Config::local("web-1") };
//! config.credential = Some(trust::read_credential(&credential.to_text())?);
//! let (web, _) = Serf::start(config).await?;
//! web.join([ops.local_addr().to_string()]).await?;
//! web.caught_up().await?;
//!
//! web.values().put("status/web/1", "up").await?;
//! assert!(web.user_event("deploy", "v2", false).await.is_err());
//! # Ok(()) }
//! ```
//!
//! | Of a node that enforces roles | Has |
//! |---|---|
//! | member events, [`Serf::member_states`], [`Serf::member_updates`], [`Trust::members`] | only verified members, with the signed tags that their roles allow |
//! | user events, queries, shared values | only what the role of the sender allows |
//! | [`Serf::incoming_requests`] | the requests of any invitation. Check [`Request::role`](crate::Request::role) |
//! | [`Serf::members`], [`Serf::conditions`], transitions, the responses to queries | unsigned claims |

use std::time::{SystemTime, UNIX_EPOCH};

use ring::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use serfdom_proto::serf::state::{Entry, Write};
pub use serfdom_proto::serf::trust::{
    AdminKey, Credential, Invitation, Right, Role, Status, TrustError, VerifiedMember,
};
use serfdom_proto::serf::trust::{Record, Room, Signatures};
use serfdom_proto::serf::{Command, Failure, Node, Outcome, UserEvent};
use serfdom_proto::swim::Name;
use zeroize::Zeroizing;

use crate::driver::Driver;
use crate::identity::{Identity, NodeAddress};
use crate::node::error::Error;
use crate::node::serf::Serf;
use crate::node::serf::handler::SerfHandler;
#[doc(hidden)]
pub use crate::node::serf::key_exchange::admission::{Admission, ask_for_admission};
#[doc(hidden)]
pub use crate::store::keyring::key_fingerprint;

struct Ed25519;

impl Ed25519 {
    fn pair(secret: &[u8; 32]) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(secret).expect("any 32 bytes are a seed")
    }
}

impl Signatures for Ed25519 {
    fn public_key(&self, secret: &[u8; 32]) -> [u8; 32] {
        Self::pair(secret).public_key().as_ref().try_into().expect("a public key has 32 bytes")
    }

    fn sign(&self, secret: &[u8; 32], message: &[u8]) -> [u8; 64] {
        Self::pair(secret).sign(message).as_ref().try_into().expect("a signature has 64 bytes")
    }

    fn verify(&self, public: &[u8; 32], message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, public).verify(message, signature).is_ok()
    }
}

fn random_secret() -> Result<Zeroizing<[u8; 32]>, TrustError> {
    let mut secret = Zeroizing::new([0; 32]);
    getrandom::fill(&mut *secret).map_err(|error| {
        TrustError::Invalid(format!("the operating system returned no random bytes: {error}"))
    })?;
    Ok(secret)
}

/// Creates the key of a new cluster. Keep [its text](AdminKey::to_text) secret, and off the members.
///
/// # Errors
/// The operating system provides no random bytes.
pub fn generate_admin_key() -> Result<AdminKey, TrustError> {
    Ok(AdminKey::new(&Ed25519, &*random_secret()?))
}

/// Reads the result of [`AdminKey::to_text`], such as the file `admin.key` of `serf trust init`.
///
/// # Errors
/// The text is no admin key, or is damaged.
pub fn read_admin_key(text: &str) -> Result<AdminKey, TrustError> {
    AdminKey::from_text(&Ed25519, text)
}

/// Creates an invitation without a node, such as that of the first member. `names` is a name, or a prefix followed by `*`.
/// Peers receive its record when its node joins them. [`Trust::invite`] spreads the record at once.
///
/// # Errors
/// `names` or `role` is invalid, or the operating system provides no random bytes.
pub fn create_credential(admin: &AdminKey, names: &str, role: &str) -> Result<Credential, TrustError> {
    admin.invite(names, role, &*random_secret()?)
}

/// Reads the result of [`Credential::to_text`], such as the setting `identity` of an invitation from `serf invite`.
///
/// # Errors
/// The text is no credential, or is damaged.
pub fn read_credential(text: &str) -> Result<Credential, TrustError> {
    Credential::from_text(&Ed25519, text)
}

impl<I: Identity, A: NodeAddress> Serf<I, A> {
    /// Reads the roles and the verified members, and changes roles and invitations.
    ///
    /// Needs the feature `trust`.
    pub fn trust(&self) -> Trust<'_> {
        Trust { driver: self.driver(), seeded_date: self.clock().seeded_date() }
    }
}

/// The roles and invitations of a cluster. Returned by [`Serf::trust`].
///
/// Any node can invite. The other changes need a node with the role `admin` that has caught up. Before it takes a right away,
/// that node signs the affected values again and waits until its live peers have stored them. The change returns their keys,
/// because a thief may have written them. A member keeps any value that the admin has missed, and reports it in its
/// [status](crate::proto::serf::state::Status::retained).
///
/// # Panics
/// Each method panics if a [callback](Serf#callbacks) of this node calls it.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("Trust")]
pub struct Trust<'a> {
    driver: &'a Driver<SerfHandler>,
    /// The date of a seeded in-memory network.
    seeded_date: Option<SystemTime>,
}

impl Trust<'_> {
    /// Whether the node has a credential, and is not in the audit mode.
    pub fn is_enforcing(self) -> bool {
        self.driver.read(|node| node.config().credential.is_some() && !node.config().trust_audit)
    }

    /// The records of this node, and its latest refusals. `None` without a credential. This reads all shared values.
    pub fn status(self) -> Option<Status> {
        self.driver.read(Node::trust_status)
    }

    /// A member with its signed tags and its role, or why it is not verified. `None` if no member has this name.
    pub fn member(self, name: impl Into<Name>) -> Option<Result<VerifiedMember, TrustError>> {
        let name = name.into();
        self.driver.read(|node| node.verify_member(name.as_bytes()))
    }

    /// The verified members with any status, sorted by name.
    pub fn members(self) -> Vec<VerifiedMember> {
        self.driver.read(|node| {
            node.members()
                .iter()
                .filter_map(|member| node.verify_member(member.name.as_bytes())?.ok())
                .collect()
        })
    }

    /// The verified sender of a user event. Call it soon after the event: the node keeps only the latest ones.
    pub fn sender_of(self, event: &UserEvent) -> Option<Name> {
        self.driver.read(|node| node.sender_of(event))
    }

    /// Creates an invitation for a name, or for a prefix followed by `*`, and spreads its record.
    ///
    /// # Errors
    /// Those of [`create_credential`] and of [`Trust::define_role`].
    ///
    /// # Cancel safety
    /// If you drop the future, the invitation may be listed although nobody has its credential.
    pub async fn invite(self, admin: &AdminKey, names: &str, role: &str) -> Result<Credential, Error> {
        let credential = create_credential(admin, names, role).map_err(failed)?;
        self.add_record(credential.record().clone()).await?;
        Ok(credential)
    }

    /// Creates or replaces a role.
    ///
    /// # Errors
    /// The role is invalid, or the key is that of another cluster. Or this node lacks the role `admin`, has not caught up,
    /// cannot store the change, or has shut down.
    ///
    /// # Cancel safety
    /// If you drop the future, the change may still take effect. It is safe to repeat.
    pub async fn define_role(self, admin: &AdminKey, role: &Role) -> Result<Vec<String>, Error> {
        let record =
            admin.define_role(role, self.next_role_stamp(&self.required_status()?)).map_err(failed)?;
        self.add_record(record).await
    }

    /// Ends the rights of an invitation for good. Its holder still has the gossip key, and reads everything until that
    /// is replaced.
    ///
    /// # Errors
    /// Those of [`Trust::define_role`], or this node has that invitation.
    ///
    /// # Cancel safety
    /// If you drop the future, the change may still take effect. It is safe to repeat.
    pub async fn revoke(self, admin: &AdminKey, invitation: u64) -> Result<Vec<String>, Error> {
        self.add_record(admin.revoke(invitation)).await
    }

    /// Signs the values of this node that lack a valid signature, and returns their keys. Then it frees the room of the
    /// deletions that are older than their retention. No other key is affected, so members may be away.
    ///
    /// # Errors
    /// Those of [`Trust::define_role`], or a member runs a release before 0.4.
    ///
    /// # Cancel safety
    /// If you drop the future, the change may still take effect. It is safe to repeat.
    pub async fn collect(self, admin: &AdminKey) -> Result<Vec<String>, Error> {
        let until = self.next_floor(&self.required_status()?);
        let (stamp, keys) = self.current_floor();
        let signed = self.write(Write::record_with(admin.collect(stamp, &keys), None, true)).await?;

        while let Some((number, deletions)) = self.plan_forgetting(until)? {
            self.add_record(admin.forget(number, &deletions)).await?;
        }
        Ok(signed)
    }

    /// The same as [`Trust::collect`].
    ///
    /// # Errors
    /// Those of [`Trust::collect`].
    ///
    /// # Cancel safety
    /// If you drop the future, the change may still take effect. It is safe to repeat.
    #[deprecated(since = "0.4.0", note = "`collect` no longer needs any member's confirmation")]
    pub async fn force_collect(self, admin: &AdminKey) -> Result<Vec<String>, Error> {
        self.collect(admin).await
    }

    fn required_status(self) -> Result<Status, Error> {
        self.status().ok_or_else(|| failed(TrustError::NoCredential))
    }

    /// [`Status::digest`], without reading the values.
    #[doc(hidden)]
    pub fn records_digest(self) -> u64 {
        self.driver.read(Node::records_digest)
    }

    /// See [`Node::settled_records_digest`].
    #[doc(hidden)]
    pub fn settled_records_digest(self) -> u64 {
        self.driver.read(Node::settled_records_digest)
    }

    /// See [`Node::records`].
    #[doc(hidden)]
    pub fn records(self) -> Vec<Record> {
        self.driver.read(Node::records)
    }

    /// See [`Node::current_floor`].
    #[doc(hidden)]
    pub fn current_floor(self) -> (u64, Vec<u8>) {
        self.driver.read(Node::current_floor).unwrap_or_default()
    }

    /// See [`Node::plan_forgetting`].
    ///
    /// # Errors
    /// Those of that function.
    #[doc(hidden)]
    pub fn plan_forgetting(self, until: u64) -> Result<Option<(u64, Vec<u8>)>, Error> {
        self.driver.read(|node| node.plan_forgetting(until, Room::default())).map_err(failed)
    }

    /// See [`Node::plan_collection`]. The stamp is 0 if there is no plan.
    #[doc(hidden)]
    pub fn plan_collection(self, status: &Status) -> (u64, Vec<u8>) {
        let until = self.next_floor(status);
        self.driver.read(|node| node.plan_collection(until)).unwrap_or_default()
    }

    /// The [retained values](Node::retained_values) after a key, as long as they `fit`.
    #[doc(hidden)]
    pub fn retained_values(self, after: &str, fit: impl FnMut(&Entry) -> bool) -> Vec<Entry> {
        self.driver.read(|node| node.retained_values(after).take_while(fit).collect())
    }

    /// The stamp for the next version of a role.
    #[doc(hidden)]
    pub fn next_role_stamp(self, status: &Status) -> u64 {
        date_of(self.seeded_date.unwrap_or_else(SystemTime::now)).max(status.role_stamp + 1)
    }

    /// The stamp up to which the next collection forgets deletions.
    #[doc(hidden)]
    pub fn next_floor(self, status: &Status) -> u64 {
        let retention = self.driver.read(|node| node.config().deletion_retention);
        let last = status.collected_until.unwrap_or_default();
        self.seeded_date
            .unwrap_or_else(SystemTime::now)
            .checked_sub(retention)
            .map_or(0, date_of)
            .max(last + 1)
    }

    /// Adds a record that another process has signed.
    ///
    /// # Errors
    /// Those of [`Trust::revoke`].
    #[doc(hidden)]
    pub async fn add_record(self, record: Record) -> Result<Vec<String>, Error> {
        self.write(Write::record(record)).await
    }

    /// Adds the records of a backup or of a peer, and waits until the disk has them.
    ///
    /// # Errors
    /// Another admin key has signed one, or the node has no credential, cannot store them, or has shut down.
    #[doc(hidden)]
    pub async fn merge_records(self, records: Vec<Record>) -> Result<(), Error> {
        self.write(Write::records(records)).await.map(drop)
    }

    /// Runs the write of a record or an adoption. Returns the keys of the values that it has signed.
    ///
    /// # Errors
    /// Those of [`Trust::revoke`] and [`Trust::collect`].
    #[doc(hidden)]
    pub async fn write(self, write: Write) -> Result<Vec<String>, Error> {
        match self.driver.requests().execute(|id| Command::Write { id, write }).await? {
            Outcome::Rewritten(keys) => Ok(keys.iter().map(Name::to_string).collect()),
            _ => Ok(Vec::new()),
        }
    }

    /// Counts and logs a request that the role of its sender does not allow.
    #[doc(hidden)]
    pub fn record_refusal(self, sender: Name, error: TrustError) {
        // After the end of the node, no counter is read.
        let _ = self.driver.requests().send(Command::RecordRefusal { sender, error });
    }
}

fn date_of(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}

fn failed(error: TrustError) -> Error {
    Error::Failed(Failure::Trust(error))
}
