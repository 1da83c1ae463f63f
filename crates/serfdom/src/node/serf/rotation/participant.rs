//! The part of each member in a rotation that excludes members, and the calls through which it takes part.
//!
//! From [`BEGIN`] until [`Action::End`], the node rejects all key queries, also after a restart. No response of a call
//! has a key. The excluded member can make these calls too, so each action checks the keyring, whatever the order of
//! the calls: the lock ends only when the key of the session is the only one.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Status;
use serfdom_proto::text::{list, logged_name};
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::Mutex;

use super::envelope::{Envelope, KeyPair, PublicKey};
use super::exclusion_file::{Exclusion, ExclusionFile, ReadError};
use super::preparation::Preparation;
use crate::config::Config;
use crate::node::serf::Serf;
use crate::store::files::FileError;

/// Takes the excluded names, and returns a [`Readiness`].
pub const CHECK: &str = "keys-check";
/// Takes the excluded names, and returns the [`PublicKey`] of a new session. That ends any earlier session.
pub const BEGIN: &str = "keys-begin";
/// Takes an [`Order`], and returns nothing.
pub const APPLY: &str = "keys-apply";

/// Most absent members that a [`Readiness`] names.
const NAMED_MAX: usize = 100;

/// What a member reports before a rotation.
#[derive(Debug, Deserialize, Serialize)]
pub struct Readiness {
    pub has_keyring_file: bool,
    /// Why the agent cannot write to the directory of that file.
    pub write_error: Option<String>,
    /// Whether the node neither accepts nor sends plain text.
    pub requires_encryption: bool,
    /// Whether the agent runs a rotation for a client.
    pub is_rotating: bool,
    pub exclusion: Option<Exclusion>,
    /// The excluded names that the agent lists.
    pub listed: BTreeSet<String>,
    /// The number of live members that are not excluded.
    pub alive: usize,
    /// The first absent members that are not excluded.
    pub failed: Vec<String>,
    /// Whether the node takes part in the key exchange. Agents up to 0.2.0 do not.
    #[serde(default)]
    pub can_fetch: bool,
}

impl Readiness {
    pub fn incomplete(&self) -> Option<&Exclusion> {
        self.exclusion.as_ref().filter(|exclusion| !exclusion.is_complete)
    }
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Order {
    /// The result of [`BEGIN`]. `None` for [`Action::Prepare`].
    pub session: Option<PublicKey>,
    pub action: Action,
}

#[derive(Debug, Clone, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// Store what precedes a new key. A rotation through gossip sends it too.
    Prepare(Preparation),
    /// Add this key, which becomes the key of the session.
    Install(Envelope),
    /// Encrypt with it.
    Use,
    /// Remove all other keys.
    Remove,
    /// Remove the excluded members.
    Prune,
    /// Confirm all of the above, and unlock the keys.
    End,
}

/// Why an agent rejects a call.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    #[error("it has no keyring_file")]
    NoKeyringFile,
    #[error("it has restarted, or another rotation has begun")]
    NoSession,
    #[error("its keys are not those of the previous step")]
    OutOfOrder,
    #[error("the key exchange has failed")]
    Exchange,
    #[error("it still lists an excluded member")]
    StillListed,
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Keyring(#[from] std::io::Error),
    #[error(transparent)]
    Node(#[from] crate::node::error::Error),
}

pub struct Participant {
    requires_encryption: bool,
    /// The lock lets one call at a time change the keys.
    state: Mutex<State>,
}

struct State {
    /// `None` without a keyring file.
    file: Option<ExclusionFile>,
    session: Option<Session>,
}

/// A session ends with the process. The next rotation has a new key, so it needs nothing from an earlier one.
struct Session {
    id: PublicKey,
    excluded: BTreeSet<String>,
    /// `None` after it has opened an envelope.
    pair: Option<KeyPair>,
    key: Option<Key>,
}

impl Participant {
    pub fn restore(config: &Config) -> Result<Self, ReadError> {
        let file = config.keyring_file.as_deref().map(ExclusionFile::beside).transpose()?;
        let state = State { file, session: None };

        if let Some(exclusion) = state.incomplete() {
            let command = match exclusion.flags() {
                flags if flags.is_empty() => "revoke".to_owned(),
                flags => format!("keys -rotate {flags}"),
            };
            log::warn!(target: "agent", "the keys are locked: complete `serf {command}`");
        }

        Ok(Self {
            requires_encryption: config.gossip.verify_incoming && config.gossip.verify_outgoing,
            state: Mutex::new(state),
        })
    }

    /// Fails as [`Self::restore`] would, but is safe beside a running node.
    pub fn check_file(config: &Config) -> Result<(), ReadError> {
        config.keyring_file.as_deref().map(ExclusionFile::inspect).transpose().map(drop)
    }

    /// Whether the node must start with locked keys.
    pub fn starts_locked(&mut self) -> bool {
        self.state.get_mut().incomplete().is_some()
    }

    pub async fn incomplete_exclusion(&self) -> BTreeSet<String> {
        self.state.lock().await.incomplete().map(|exclusion| exclusion.excluded.clone()).unwrap_or_default()
    }

    pub fn has_session(&self) -> bool {
        self.state.try_lock().map_or(true, |state| state.session.is_some())
    }

    pub async fn check(&self, serf: &Serf, excluded: &BTreeSet<String>, is_rotating: bool) -> Readiness {
        let state = self.state.lock().await;
        let write_error = state.file.as_ref().and_then(|file| file.check_access().err());
        let mut readiness = Readiness {
            has_keyring_file: state.file.is_some(),
            write_error: write_error.map(|error| error.to_string()),
            requires_encryption: self.requires_encryption,
            is_rotating,
            exclusion: state.exclusion().cloned(),
            listed: BTreeSet::new(),
            alive: 0,
            failed: Vec::new(),
            can_fetch: serf.keys().can_fetch(),
        };

        let members = serf.members();
        let mut absent = serf.absent_members();
        absent.retain(|name| serf.member(name).is_none());
        let listed = members.iter().map(|member| (&member.name, member.status));
        for (name, status) in listed.chain(absent.iter().map(|name| (name, Status::Failed))) {
            if let Some(name) = str::from_utf8(name.as_bytes()).ok().and_then(|it| excluded.get(it)) {
                readiness.listed.insert(name.clone());
            } else if status == Status::Alive {
                readiness.alive += 1;
            } else if status == Status::Failed && readiness.failed.len() < NAMED_MAX {
                readiness.failed.push(logged_name(name.as_bytes()));
            }
        }
        readiness
    }

    pub async fn begin(&self, serf: &Serf, excluded: BTreeSet<String>) -> Result<PublicKey, Rejection> {
        let mut state = self.state.lock().await;
        let pair = KeyPair::generate().map_err(|_| Rejection::Exchange)?;

        state.store(serf, Exclusion { excluded: excluded.clone(), is_complete: false }).await?;
        serf.keys().set_locked(true).await?;
        log::info!(target: "agent", "keys locked for a rotation that excludes {}", shown(&excluded));

        let id = pair.public;
        state.session = Some(Session { id, excluded, pair: Some(pair), key: None });
        Ok(id)
    }

    /// `set_excluded` receives the members that are about to be removed, and an empty set afterwards.
    pub async fn apply(
        &self,
        serf: &Serf,
        set_excluded: impl Fn(&BTreeSet<String>),
        order: Order,
    ) -> Result<(), Rejection> {
        let mut state = self.state.lock().await;
        let session = state.session.as_mut().filter(|session| Some(session.id) == order.session);
        let session = session.ok_or(Rejection::NoSession);

        match order.action {
            Action::Prepare(preparation) => Ok(preparation.store(serf).await?),
            Action::Install(envelope) => session?.install(serf, envelope).await,
            Action::Use => session?.make_primary(serf).await,
            Action::Remove => {
                let session = session?;
                session.remove_others(serf).await?;
                // The prune of another agent can arrive before the order for this one.
                set_excluded(&session.excluded);
                Ok(())
            }
            Action::Prune => session?.prune(serf).await,
            Action::End => {
                let session = session?;
                // Gossip that was under way at the first prune can have brought a member back.
                session.prune(serf).await?;

                let excluded = session.excluded.clone();
                state.store(serf, Exclusion { excluded: excluded.clone(), is_complete: true }).await?;
                state.session = None;
                set_excluded(&BTreeSet::new());
                serf.keys().set_locked(false).await?;
                log::info!(target: "agent", "key replaced without {}", shown(&excluded));
                Ok(())
            }
        }
    }
}

impl State {
    fn exclusion(&self) -> Option<&Exclusion> {
        self.file.as_ref()?.content()
    }

    fn incomplete(&self) -> Option<&Exclusion> {
        self.exclusion().filter(|exclusion| !exclusion.is_complete)
    }

    async fn store(&mut self, serf: &Serf, exclusion: Exclusion) -> Result<(), Rejection> {
        let file = self.file.as_mut().ok_or(Rejection::NoKeyringFile)?;
        Ok(file.store(serf.clock().runtime(), exclusion).await?)
    }
}

impl Session {
    async fn install(&mut self, serf: &Serf, envelope: Envelope) -> Result<(), Rejection> {
        let pair = self.pair.take().ok_or(Rejection::OutOfOrder)?;
        let key = envelope.open(pair).map_err(|_| Rejection::Exchange)?;

        let mut keys = serf.keys().local();
        let primary = keys.first().cloned().ok_or(Rejection::OutOfOrder)?;
        keys.push(key.clone());
        serf.keys().replace_local(&primary, &keys).await?;

        self.key = Some(key);
        Ok(())
    }

    async fn make_primary(&self, serf: &Serf) -> Result<(), Rejection> {
        Ok(serf.keys().replace_local(self.key()?, &serf.keys().local()).await?)
    }

    async fn remove_others(&self, serf: &Serf) -> Result<(), Rejection> {
        let key = self.key()?;
        if serf.keys().local().first() != Some(key) {
            return Err(Rejection::OutOfOrder);
        }
        Ok(serf.keys().replace_local(key, &[]).await?)
    }

    /// Fails unless the new key is the only one. A member with another valid key would return.
    async fn prune(&self, serf: &Serf) -> Result<(), Rejection> {
        if serf.keys().local() != [self.key()?.clone()] {
            return Err(Rejection::OutOfOrder);
        }

        for name in &self.excluded {
            serf.expel(name).await?;
            if serf.member(name).is_some() {
                return Err(Rejection::StillListed);
            }
        }
        Ok(())
    }

    fn key(&self) -> Result<&Key, Rejection> {
        self.key.as_ref().ok_or(Rejection::OutOfOrder)
    }
}

fn shown(names: &BTreeSet<String>) -> String {
    if names.is_empty() {
        return "a revoked invitation".to_owned();
    }
    list(names.iter().map(|name| logged_name(name.as_bytes())))
}
