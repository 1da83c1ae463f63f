//! Key management for the whole cluster. A node sends a key query; every node changes its own keyring and
//! responds with the result.

use std::io;

#[cfg(feature = "trust")]
use serfdom_proto::serf::trust::Record;
use serfdom_proto::serf::{Command, KeyOperation, KeyReport, QueryReply};
use serfdom_proto::swim::{Address, Name};
use serfdom_proto::wire::encrypt::Key;

use crate::identity::{Identity, NodeAddress};
use crate::node::error::Error;
use crate::node::serf::Serf;
#[cfg(feature = "trust")]
use crate::node::serf::key_exchange::KeyExchange;
use crate::node::serf::local_keys::{store_keys, use_keys};

/// Lists and changes the keys of all nodes. Returned by [`Serf::keys`].
///
/// Replace a key in three steps: install the new key, use it, remove the old one. Every node must complete a
/// step before the next one begins.
///
/// ```
/// use serfdom::{Key, Serf};
///
/// async fn rotate(serf: &Serf, old: &Key, new: &Key) -> Result<(), Box<dyn std::error::Error>> {
///     serf.keys().install(new).await?.check()?;
///     serf.keys().use_primary(new).await?.check()?;
///     serf.keys().remove(old).await?.check()?;
///     Ok(())
/// }
/// ```
///
/// A call fails only if its query could not be sent. Failures of single nodes are in the report; see
/// [`KeyReport::check`].
///
/// A member that has failed or left misses a change, and does not count as a failure: look for such members
/// in [`Serf::members`]. [`KeyReport::stores_keys`] shows which nodes lose a change at their next start.
#[derive(Debug)]
pub struct KeyManager<'a, I = Name, A = Address> {
    serf: &'a Serf<I, A>,
    relay_factor: u8,
}

impl<'a, I, A> KeyManager<'a, I, A> {
    pub(super) fn new(serf: &'a Serf<I, A>) -> Self {
        Self { serf, relay_factor: 0 }
    }
}

impl<I: Identity, A: NodeAddress> KeyManager<'_, I, A> {
    /// Sends each response through this number of other nodes as well, in case the direct one is lost.
    #[must_use]
    pub fn with_relays(self, relay_factor: u8) -> Self {
        Self { relay_factor, ..self }
    }

    /// Adds a key to the keyring of all nodes. A node that already has the key reports success.
    ///
    /// A node fails if the key does not have 16, 24 or 32 bytes, or if it runs without encryption. A node
    /// with a [`keyring_file`](crate::Config::keyring_file) writes the file before it reports success.
    ///
    /// # Errors
    /// The query was not sent, and no key changed; see [`Serf::query`].
    ///
    /// # Cancel safety
    /// If you drop the future, members may still apply the change. It is safe to repeat.
    pub async fn install(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Install, key.as_ref()).await
    }

    /// Makes all nodes encrypt with this key. A node fails if the key is not installed.
    ///
    /// # Errors
    /// The query was not sent, and no key changed; see [`Serf::query`].
    ///
    /// # Cancel safety
    /// If you drop the future, members may still apply the change. It is safe to repeat.
    pub async fn use_primary(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Use, key.as_ref()).await
    }

    /// Removes a key from all keyrings. A node that encrypts with the key fails. A node without it reports
    /// success.
    ///
    /// # Errors
    /// The query was not sent, and no key changed; see [`Serf::query`].
    ///
    /// # Cancel safety
    /// If you drop the future, members may still apply the change. It is safe to repeat.
    pub async fn remove(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Remove, key.as_ref()).await
    }

    /// Lists the keys of all nodes.
    ///
    /// # Errors
    /// The query was not sent; see [`Serf::query`].
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn list(&self) -> Result<KeyReport<I>, Error> {
        let _lock = self.serf.key_lock().read().await;
        self.query(KeyOperation::List, b"").await
    }

    /// The keys of this node. It encrypts with the first one. Empty if encryption is disabled.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn local(&self) -> Vec<Key> {
        self.serf.read(|node| node.gossip().keyring().keys().to_vec())
    }

    /// Makes this node reject all key queries, or accept them again. For the agent's exclusion of a member.
    ///
    /// # Errors
    /// The node has shut down.
    #[doc(hidden)]
    pub async fn set_locked(&self, is_locked: bool) -> Result<(), Error> {
        self.serf.execute(|id| Command::LockKeys { id, is_locked }).await?;
        Ok(())
    }

    /// Replaces the keys of this node alone: first in its keyring file, then in memory. The keys must be
    /// [locked](Self::set_locked).
    ///
    /// # Errors
    /// The node has no keyring file or cannot write it, and its keys are unchanged. Or it has shut down.
    #[doc(hidden)]
    pub async fn replace_local(&self, primary: &Key, others: &[Key]) -> io::Result<()> {
        let mut keys = vec![primary.clone()];
        keys.extend(others.iter().filter(|key| *key != primary).cloned());

        let requests = self.serf.inner.driver.requests();
        store_keys(requests, keys.clone()).await?;
        use_keys(requests, &self.local(), &keys).await
    }

    async fn change(&self, operation: KeyOperation, key: &[u8]) -> Result<KeyReport<I>, Error> {
        let _lock = self.serf.key_lock().write().await;
        self.query(operation, key).await
    }

    async fn query(&self, operation: KeyOperation, key: &[u8]) -> Result<KeyReport<I>, Error> {
        let query = operation.query(key).with_relays(self.relay_factor);
        let mut replies = self.serf.query(query).await?;

        let mut report = KeyReport::new(replies.present());
        while report.num_resp < report.num_nodes {
            let Some(reply) = replies.next().await else { break };
            let QueryReply::Response { from, payload } = reply else { continue };
            if let Some(warning) = report.add(from, &payload) {
                log::warn!(target: "serf", node:% = self.serf.name(); "{}", warning.escape_debug());
            }
        }
        Ok(report)
    }
}

/// The part of the key exchange in the agent's rotation.
#[cfg(feature = "trust")]
#[doc(hidden)]
impl KeyManager<'_> {
    /// Whether this node fetches a key that it has missed.
    pub fn can_fetch(&self) -> bool {
        self.serf.inner.key_exchange.is_some()
    }

    /// Whether the primary key is from a rotation whose admin did not have this revocation.
    pub fn predates_revocation(&self, invitation: u64) -> bool {
        self.exchange().is_ok_and(|exchange| exchange.predates_revocation(&self.local()[0], invitation))
    }

    /// The invitation of the admin that has signed for the primary key.
    pub fn signer(&self) -> Option<u64> {
        self.exchange().ok()?.signer_of(&self.local()[0])
    }

    /// The invitations that a rotation has excluded, so that they fetch no key.
    pub fn excluded_invitations(&self) -> Vec<u64> {
        self.exchange().map(|exchange| exchange.excluded(&self.local()[0])).unwrap_or_default()
    }

    /// Signs that `key` replaces all earlier keys, and that the `excluded` invitations may fetch no key any more.
    /// Returns that proof, and the records that precede the key.
    ///
    /// # Errors
    /// The node has no credential or no key, or has shut down.
    pub async fn sign_rotation(&self, key: &Key, excluded: &[u64]) -> io::Result<(Vec<u8>, Vec<Record>)> {
        self.exchange()?.sign_rotation(key, excluded).await
    }

    /// Stores the result of [`Self::sign_rotation`]. The records may come in several calls, with the proof in the last.
    ///
    /// # Errors
    /// Those of [`Self::sign_rotation`]. Or a signature is invalid, a revocation is missing, or the disk fails.
    pub async fn prepare_rotation(&self, records: &[Record], proof: Option<&[u8]>) -> io::Result<()> {
        self.exchange()?.prepare_rotation(records, proof).await
    }

    /// Whether a member has recently refused this node the key, because its invitation is revoked.
    #[doc(hidden)]
    pub fn is_refused_as_revoked(&self) -> bool {
        self.exchange().is_ok_and(KeyExchange::is_refused)
    }

    fn exchange(&self) -> io::Result<&KeyExchange> {
        self.serf
            .inner
            .key_exchange
            .as_ref()
            .ok_or_else(|| io::Error::other("it has no invitation or no key"))
    }
}
