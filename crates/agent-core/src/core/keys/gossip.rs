//! The steps of a rotation as key queries, which HashiCorp's agents and embedded nodes answer too.

use std::collections::{BTreeMap, BTreeSet};

use base64ct::{Base64, Encoding};
use serfdom::proto::serf::KeyOperation;
use serfdom::{Key, Name, Serf};
use serfdom_config::keyring::decode_base64;
use serfdom_support::text::printable;
use zeroize::Zeroizing;

use super::faults::Faults;

/// A query is sent up to this many times, because a datagram with a response can be lost.
const ATTEMPTS: usize = 3;
/// Most lists of keys in the removal. A response has room for 17 keys.
const LISTS_MAX: usize = 16;
/// The only message of a member that is no error begins with this.
const TRUNCATED: &str = "truncated key list";

/// The members that must answer each query.
pub(super) struct KeyQueries<'a> {
    pub(super) serf: &'a Serf,
    pub(super) members: &'a BTreeSet<Name>,
}

/// The responses to all attempts of one query.
#[derive(Default)]
struct Responses {
    /// Whether each member has a keyring file. `None` if it does not report that.
    stores_keys: BTreeMap<Name, Option<bool>>,
    /// The listed keys of all members, in base64.
    keys: BTreeSet<String>,
    primary_keys: BTreeSet<String>,
}

impl KeyQueries<'_> {
    /// Returns whether each member has a keyring file. `None` if it does not report that.
    pub(super) async fn install(&self, key: &Key) -> Result<BTreeMap<Name, Option<bool>>, Faults> {
        Ok(self.ask(KeyOperation::Install, key.as_bytes()).await?.stores_keys)
    }

    pub(super) async fn make_primary(&self, key: &Key) -> Result<(), Faults> {
        self.ask(KeyOperation::Use, key.as_bytes()).await.map(drop)
    }

    pub(super) async fn remove_others(&self, key: &Key) -> Result<(), Faults> {
        for _ in 0..LISTS_MAX {
            let others = self.other_keys(key).await?;
            if others.is_empty() {
                break;
            }

            for other in others {
                let other = decode_base64(&other).map_err(|_| Faults::of("a member lists an invalid key"))?;
                self.ask(KeyOperation::Remove, &Zeroizing::new(other)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn verify(&self, key: &Key) -> Result<(), Faults> {
        if self.other_keys(key).await?.is_empty() {
            return Ok(());
        }
        Err(Faults::of("members still have other keys: see `serf keys -list`"))
    }

    /// Fails unless all members encrypt with `key`. The removal of another primary key would split the cluster.
    async fn other_keys(&self, key: &Key) -> Result<BTreeSet<String>, Faults> {
        let encoded = Zeroizing::new(Base64::encode_string(key.as_bytes()));
        let Responses { mut keys, primary_keys, .. } = self.ask(KeyOperation::List, b"").await?;
        if primary_keys.iter().any(|primary| *primary != *encoded) {
            return Err(Faults::of(
                "a member has another primary key: it has just joined, or ran `serf keys -use`",
            ));
        }

        keys.remove(&*encoded);
        Ok(keys)
    }

    /// Repeats a query until each member has answered it once.
    async fn ask(&self, operation: KeyOperation, key: &[u8]) -> Result<Responses, Faults> {
        let mut responses = Responses::default();
        let mut silent = self.members.clone();
        let mut faults = Faults::default();

        for _ in 0..ATTEMPTS {
            let keys = self.serf.keys();
            let report = match operation {
                KeyOperation::Install => keys.install(key).await,
                KeyOperation::Use => keys.use_primary(key).await,
                KeyOperation::Remove => keys.remove(key).await,
                KeyOperation::List => keys.list().await,
            };
            let report = report.map_err(Faults::of)?;

            for (member, message) in &report.messages {
                if silent.remove(member) && !message.starts_with(TRUNCATED) {
                    faults.add(member, printable(message));
                }
            }
            silent.retain(|member| !report.stores_keys.contains_key(member));
            responses.stores_keys.extend(report.stores_keys);
            responses.keys.extend(report.keys.into_keys());
            responses.primary_keys.extend(report.primary_keys.into_keys());

            if silent.is_empty() {
                break;
            }
        }

        for member in &silent {
            faults.add(member, "no response; start it, or remove it with `serf force-leave`");
        }
        faults.into_result().map(|()| responses)
    }
}
