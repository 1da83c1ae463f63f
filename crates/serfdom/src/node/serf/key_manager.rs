//! Key management for the whole cluster. A node sends a key query; every node changes its own keyring and
//! responds with the result.

use std::io;

use serfdom_proto::serf::{Command, KeyOperation, KeyReport, QueryReply};
use serfdom_proto::swim::{Address, KeyChange, Name};
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::oneshot;

use crate::identity::{Identity, NodeAddress};
use crate::node::error::Error;
use crate::node::serf::Serf;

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
/// [`KeyReport::check`]. Nodes that have received a change apply it even if the caller drops the future.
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
    pub async fn install(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Install, key.as_ref()).await
    }

    /// Makes all nodes encrypt with this key. A node fails if the key is not installed.
    ///
    /// # Errors
    /// The query was not sent, and no key changed; see [`Serf::query`].
    pub async fn use_primary(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Use, key.as_ref()).await
    }

    /// Removes a key from all keyrings. A node that encrypts with the key fails. A node without it reports
    /// success.
    ///
    /// # Errors
    /// The query was not sent, and no key changed; see [`Serf::query`].
    pub async fn remove(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change(KeyOperation::Remove, key.as_ref()).await
    }

    /// Lists the keys of all nodes.
    ///
    /// # Errors
    /// The query was not sent; see [`Serf::query`].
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
        self.store(keys.clone()).await?;

        let mut changes: Vec<_> = keys.iter().cloned().map(KeyChange::Install).collect();
        changes.push(KeyChange::Use(primary.clone()));
        changes.extend(self.local().into_iter().filter(|key| !keys.contains(key)).map(KeyChange::Remove));
        for change in changes {
            self.serf.execute(|id| Command::ChangeKeys { id, change }).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Writes the keyring file, after the changes of earlier key queries.
    async fn store(&self, keys: Vec<Key>) -> io::Result<()> {
        let (sender, written) = oneshot::channel();
        let queued = self.serf.inner.driver.requests().run(move |handler, _| {
            if let Some(writer) = handler.keyring_writer() {
                writer.write(keys, move |result| drop(sender.send(result)));
            }
        });
        queued.map_err(io::Error::other)?;

        let result = written.await.map_err(|_| io::Error::other("the keyring file was not written"))?;
        result.map_err(io::Error::other)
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
