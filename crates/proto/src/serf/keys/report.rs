//! The responses of all nodes to a key query.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::serf::config::Config;
use crate::swim::Name;
use crate::wire::serf::KeyResponse;
use crate::wire::value::messages;
use crate::wire::{List, MessageKind, Reader};

/// Limit for the number of different keys in a report. Nodes have a handful; more come from a faulty node.
const KEYS_MAX: usize = 4096;
/// Limit for the bytes of an invalid response that appear in the error message.
const SHOWN_MAX: usize = 32;

/// Values of [`KeysChanged::storage`].
const IN_FILE: &[u8] = b"file";
const IN_MEMORY: &[u8] = b"memory";

messages! {
    /// A [`KeyResponse`] to a successful change. HashiCorp's Serf skips the additional field without a log
    /// line.
    pub(super) struct KeysChanged<'a> {
        result: bool = Result,
        message: &'a [u8] = Message,
        keys: List<'a, &'a [u8]> = Keys,
        primary_key: &'a [u8] = PrimaryKey,
        /// Where the node keeps its keys.
        storage: &'a [u8] = Storage,
    }
}

impl KeysChanged<'_> {
    pub(super) fn new(config: &Config) -> Self {
        let storage = if config.store_keys { IN_FILE } else { IN_MEMORY };
        Self { result: true, storage, ..Self::default() }
    }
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
    /// The nodes that succeeded without a message, and whether each stores its keys for its next start.
    /// `None` if a node does not report that. Only responses to a change do, and none of HashiCorp's Serf.
    pub stores_keys: BTreeMap<I, Option<bool>>,
}

/// A key query did not succeed on all nodes. The messages are those of HashiCorp's Serf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// Some nodes failed; [`KeyReport::messages`] has the reasons.
    #[error("{failed}/{nodes} nodes reported failure")]
    Failed {
        /// Number of nodes that reported a failure.
        failed: usize,
        /// Number of nodes when the query began.
        nodes: usize,
    },
    /// Some nodes did not respond.
    #[error("{responded}/{nodes} nodes reported success")]
    Missing {
        /// Number of nodes that responded. All of them succeeded.
        responded: usize,
        /// Number of nodes when the query began.
        nodes: usize,
    },
}

impl<I: Ord> KeyReport<I> {
    /// A report for this number of nodes, without responses.
    pub fn new(num_nodes: usize) -> Self {
        Self {
            messages: BTreeMap::new(),
            num_nodes,
            num_resp: 0,
            num_err: 0,
            keys: BTreeMap::new(),
            primary_keys: BTreeMap::new(),
            stores_keys: BTreeMap::new(),
        }
    }

    /// Checks that every node responded and succeeded.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Failed`] if a node reported a failure. Otherwise returns [`KeyError::Missing`] if
    /// the number of responses differs from the number of nodes.
    pub fn check(&self) -> Result<(), KeyError> {
        let nodes = self.num_nodes;
        let responded = self.num_resp;
        match self.num_err {
            0 if responded == nodes => Ok(()),
            0 => Err(KeyError::Missing { responded, nodes }),
            failed => Err(KeyError::Failed { failed, nodes }),
        }
    }

    /// Adds the response of a node. Returns its warning, if it succeeded with one.
    pub fn add(&mut self, from: I, payload: &[u8]) -> Option<&str> {
        self.num_resp += 1;
        match self.count_keys(payload) {
            Ok(message) if message.is_empty() => {
                self.stores_keys.insert(from, stores_keys(payload));
                None
            }
            Ok(warning) => {
                let entry = self.messages.entry(from).insert_entry(warning);
                Some(entry.into_mut())
            }
            Err(reason) => {
                self.num_err += 1;
                self.messages.insert(from, reason);
                None
            }
        }
    }

    /// Counts the keys in a response. Returns its message, as an error if the node failed.
    fn count_keys(&mut self, payload: &[u8]) -> Result<String, String> {
        let Ok((MessageKind::KeyResponse, body)) = MessageKind::split(payload) else {
            // The first bytes show what kind of message the node sent instead.
            let beginning: Vec<String> = payload.iter().take(SHOWN_MAX).map(u8::to_string).collect();
            return Err(format!("Invalid key query response type: [{}]", beginning.join(" ")));
        };
        let response = KeyResponse::read(&mut Reader::new(body))
            .map_err(|err| format!("Failed to decode key query response: {err}"))?;

        for key in response.keys.iter() {
            count(&mut self.keys, key);
        }
        // Only responses to a list have a primary key.
        if !response.primary_key.is_empty() {
            count(&mut self.primary_keys, response.primary_key);
        }

        let message = String::from_utf8_lossy(response.message).into_owned();
        if response.result { Ok(message) } else { Err(message) }
    }
}

/// Whether the sender of a response stores its keys. `None` if the response does not report it.
fn stores_keys(payload: &[u8]) -> Option<bool> {
    let (_, body) = MessageKind::split(payload).ok()?;
    match KeysChanged::read(&mut Reader::new(body)).ok()?.storage {
        IN_FILE => Some(true),
        IN_MEMORY => Some(false),
        _ => None,
    }
}

fn count(keys: &mut BTreeMap<String, usize>, key: &[u8]) {
    let key = String::from_utf8_lossy(key).into_owned();
    if keys.len() < KEYS_MAX || keys.contains_key(&key) {
        *keys.entry(key).or_default() += 1;
    }
}
