//! Key management for the whole cluster. A node sends a key query; every node changes its own keyring and
//! responds with the result.

use std::collections::BTreeMap;

use serfdom_proto::wire::msgpack::Reader;
use serfdom_proto::wire::serf::{self, KeyRequest, KeyResponse, MessageKind};

use crate::{Address, Error, Identity, Key, Name, NodeAddress, Query, QueryReply, Serf};

/// Limit for the number of different keys in a report. Nodes have a handful; more come from a faulty node.
const KEYS_MAX: usize = 4096;
/// Limit for the bytes of an invalid response that appear in the error message.
const SHOWN_MAX: usize = 32;

/// Lists and changes the keys of all nodes. Returned by [`crate::Serf::keys`].
///
/// Replace a key in three steps: install the new key, use it, remove the old one. Every node must complete a
/// step before the next one begins.
///
/// ```
/// use serfdom::{Config, Key, Serf};
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let (old, new) = (Key::new(&[7; 32])?, Key::new(&[8; 32])?);
/// let config = Config { bind: "127.0.0.1:0".parse()?, keys: vec![old.clone()], ..Config::lan("web-1") };
/// let (serf, _) = Serf::start(config).await?;
///
/// serf.keys().install(&new).await?.check()?;
/// serf.keys().use_primary(&new).await?.check()?;
/// serf.keys().remove(&old).await?.check()?;
///
/// let report = serf.keys().list().await?;
/// report.check()?;
/// assert_eq!((report.keys.len(), report.num_nodes), (1, 1));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct KeyManager<'a, I = Name, A = Address> {
    serf: &'a Serf<I, A>,
    relay_factor: u8,
}

/// The responses to a key query.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyReport<I = Name> {
    /// Messages by node name: the reason for a failure, or a warning.
    pub messages: BTreeMap<I, String>,
    /// Number of nodes when the query began.
    pub num_nodes: usize,
    /// Number of nodes that responded.
    pub num_resp: usize,
    /// Number of nodes that reported a failure.
    pub num_err: usize,
    /// Only for a list: each key in base64, and the number of nodes that have it.
    pub keys: BTreeMap<String, usize>,
    /// Only for a list: each primary key in base64, and the number of nodes that encrypt with it.
    pub primary_keys: BTreeMap<String, usize>,
}

/// A key query did not succeed on all nodes. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// Some nodes failed; [`KeyReport::messages`] has the reasons.
    #[error("{failed}/{nodes} nodes reported failure")]
    Failed {
        /// Number of nodes that failed.
        failed: usize,
        /// Number of nodes in the cluster.
        nodes: usize,
    },
    /// Some nodes did not respond.
    #[error("{responded}/{nodes} nodes reported success")]
    Missing {
        /// Number of nodes that responded.
        responded: usize,
        /// Number of nodes in the cluster.
        nodes: usize,
    },
}

impl Default for KeyReport {
    fn default() -> Self {
        Self::of(0)
    }
}

impl<I: Ord> KeyReport<I> {
    /// A report for this number of nodes, without responses.
    fn of(num_nodes: usize) -> Self {
        Self {
            messages: BTreeMap::new(),
            num_nodes,
            num_resp: 0,
            num_err: 0,
            keys: BTreeMap::new(),
            primary_keys: BTreeMap::new(),
        }
    }

    /// Checks that every node succeeded.
    ///
    /// # Errors
    /// Some nodes failed, or did not respond.
    pub fn check(&self) -> Result<(), KeyError> {
        let nodes = self.num_nodes;
        if self.num_err > 0 {
            Err(KeyError::Failed { failed: self.num_err, nodes })
        } else if self.num_resp != nodes {
            Err(KeyError::Missing { responded: self.num_resp, nodes })
        } else {
            Ok(())
        }
    }

    fn take(&mut self, from: I, payload: &[u8]) {
        self.num_resp += 1;
        let Ok((MessageKind::KeyResponse, body)) = MessageKind::split(payload) else {
            // The first bytes show what kind of message the node sent instead.
            let beginning: Vec<String> = payload.iter().take(SHOWN_MAX).map(u8::to_string).collect();
            return self.fail(from, format!("Invalid key query response type: [{}]", beginning.join(" ")));
        };
        let response = match KeyResponse::read(&mut Reader::new(body)) {
            Ok(response) => response,
            Err(why) => return self.fail(from, format!("Failed to decode key query response: {why}")),
        };
        let message = String::from_utf8_lossy(response.message).into_owned();
        if !response.result {
            self.fail(from, message);
        } else if !message.is_empty() {
            log::warn!(target: "serf", "{}", message.escape_debug());
            self.messages.insert(from, message);
        }
        for key in response.keys.iter() {
            count(&mut self.keys, key);
        }
        // Only responses to a list have a primary key.
        if !response.primary_key.is_empty() {
            count(&mut self.primary_keys, response.primary_key);
        }
    }

    fn fail(&mut self, from: I, message: String) {
        self.num_err += 1;
        self.messages.insert(from, message);
    }
}

fn count(keys: &mut BTreeMap<String, usize>, key: &[u8]) {
    let key = String::from_utf8_lossy(key);
    if let Some(count) = keys.get_mut(&*key) {
        *count += 1;
    } else if keys.len() < KEYS_MAX {
        keys.insert(key.into_owned(), 1);
    }
}

impl<'a, I: Identity, A: NodeAddress> KeyManager<'a, I, A> {
    pub(crate) fn new(serf: &'a Serf<I, A>) -> Self {
        Self { serf, relay_factor: 0 }
    }

    /// Sends each response through this number of other nodes as well, in case the direct one is lost.
    #[must_use]
    pub fn with_relays(self, relay_factor: u8) -> Self {
        Self { relay_factor, ..self }
    }

    /// Adds a key to the keyring of all nodes. A node that already has the key reports success.
    ///
    /// A node fails if the key does not have 16, 24 or 32 bytes, or if it runs without encryption. A node
    /// with a [`crate::Config::keyring_file`] writes the file before it reports success.
    ///
    /// # Errors
    /// The query could not be sent. Failures of single nodes are in the report; see [`KeyReport::check`].
    pub async fn install(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change("_serf_install-key", key.as_ref()).await
    }

    /// Makes all nodes encrypt with this key. It must be installed.
    ///
    /// # Errors
    /// See [`KeyManager::install`].
    pub async fn use_primary(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change("_serf_use-key", key.as_ref()).await
    }

    /// Removes a key from the keyring of all nodes. A node that encrypts with the key fails. A node without
    /// it reports success.
    ///
    /// # Errors
    /// See [`KeyManager::install`].
    pub async fn remove(&self, key: impl AsRef<[u8]>) -> Result<KeyReport<I>, Error> {
        self.change("_serf_remove-key", key.as_ref()).await
    }

    /// Lists the keys of all nodes.
    ///
    /// # Errors
    /// See [`KeyManager::install`].
    pub async fn list(&self) -> Result<KeyReport<I>, Error> {
        let _lock = self.serf.shared.key_lock.read().await;
        self.query("_serf_list-keys", b"").await
    }

    /// The keys of this node. It encrypts with the first one. Empty if encryption is disabled.
    ///
    /// ```
    /// use serfdom::{Config, Key, Serf};
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// let keys = vec![Key::new(&[7; 32])?];
    /// let config = Config { bind: "127.0.0.1:0".parse()?, keys: keys.clone(), ..Config::lan("web-1") };
    /// let (serf, _) = Serf::start(config).await?;
    /// assert_eq!(serf.keys().local(), keys);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn local(&self) -> Vec<Key> {
        self.serf.handle.read(|node| node.gossip().keyring().keys().to_vec())
    }

    async fn change(&self, name: &str, key: &[u8]) -> Result<KeyReport<I>, Error> {
        let _lock = self.serf.shared.key_lock.write().await;
        self.query(name, key).await
    }

    async fn query(&self, name: &str, key: &[u8]) -> Result<KeyReport<I>, Error> {
        let mut payload = Vec::new();
        let request = KeyRequest { key: Some(key.into()) };
        serf::put(&mut payload, MessageKind::KeyRequest, |w| request.write(w));
        let query = Query::new(name).with_payload(payload).with_relays(self.relay_factor);
        let mut answers = self.serf.query(query).await?;
        let mut report = KeyReport::of(answers.present());
        while report.num_resp < report.num_nodes
            && let Some(answer) = answers.next().await
        {
            if let QueryReply::Response { from, payload } = answer {
                report.take(from, &payload);
            }
        }
        Ok(report)
    }
}
