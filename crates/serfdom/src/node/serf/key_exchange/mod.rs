//! The key exchange, in which a valid invitation fetches the current gossip key from a member. `README.md` in this
//! folder has the rules and what stays open.

pub(crate) mod admission;
mod client;
mod decision;
mod format;
mod local;
mod offer;
mod proofs;
mod server;
mod session;
#[cfg(test)]
mod tests;
mod tls;
mod view;

use std::io;
use std::sync::Arc;

use serfdom_proto::serf::Node;
use serfdom_proto::serf::trust::Record;
use serfdom_proto::swim::{Address, ExchangeError, Peer};
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::mpsc;

use self::client::{Client, Job, PEERS_MAX};
use self::local::Local;
use self::offer::{Accepts, FetchError};
use self::proofs::RotationProof;
use self::session::SessionError;
use self::view::Records;
use crate::config::Config;
use crate::driver::requests::RequestSender;
use crate::node::endpoint::Binding;
use crate::node::serf::handler::{SerfHandler, TurnObserver};
use crate::store::keyring::key_fingerprint;

/// Most of its former keys that a running node remembers.
const USED_KEYS_MAX: usize = 64;

/// The key exchange of one node. It does not keep the node running.
#[derive(Clone)]
pub(super) struct KeyExchange {
    local: Arc<Local>,
    client: Arc<Client>,
    jobs: mpsc::Sender<Job>,
}

impl KeyExchange {
    /// Adds the exchange to the sockets of a node that has a credential and a key, and starts its task.
    pub(super) async fn start(
        config: &Config,
        mut binding: Binding,
        requests: RequestSender<SerfHandler>,
    ) -> (Binding, Option<Self>) {
        let credential = config.serf.credential.clone().filter(|_| !binding.gossip.keys.is_empty());
        let Some(credential) = credential else { return (binding, None) };

        let local =
            Arc::new(Local::open(credential, config, binding.endpoint.clone(), requests.clone()).await);
        let client =
            Arc::new(Client::new(local.clone(), &binding.sockets.dialer, binding.gossip.stream_timeout));
        let (jobs, queue) = mpsc::channel(PEERS_MAX);
        binding.sockets.listener = server::listen(binding.sockets.listener, local.clone(), jobs.clone());

        let exchange = Self { local, client: client.clone(), jobs };
        let ignore_old = !config.serf.replay_events;
        binding.endpoint.runtime().spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = requests.closed() => {}
                _ = client.run(queue, ignore_old) => {}
            }
        }));
        (binding, Some(exchange))
    }

    pub(super) fn watcher(&self) -> TurnObserver {
        let mut watcher = KeyWatcher { exchange: self.clone(), primary: None, needs_proof: false };
        Box::new(move |node| watcher.after_turn(node))
    }

    /// Lets the next join ask these peers, even if their last handshake has failed.
    pub(super) fn end_pauses(&self, peers: &[Peer]) {
        self.client.end_pauses(peers);
    }

    /// Whether a member has recently refused this node because its invitation is revoked.
    pub(super) fn is_refused(&self) -> bool {
        self.client.is_refused()
    }

    /// Whether the proof of a key shows that its admin did not have this revocation.
    pub(super) fn predates_revocation(&self, key: &Key, invitation: u64) -> bool {
        self.local.proof_of(key).is_some_and(|proof| !proof.rotation.follows_revocation_of(invitation))
    }

    /// The invitation of the admin that has signed for a key.
    pub(super) fn signer_of(&self, key: &Key) -> Option<u64> {
        self.local.proof_of(key).map(|proof| proof.signer)
    }

    /// The invitations that get no key while this one is the primary key.
    pub(super) fn excluded(&self, primary: &Key) -> Vec<u64> {
        self.local.excluded(primary)
    }

    /// Asks those peers of a failed join that have another key. Returns whether the join is worth repeating.
    pub(super) async fn fetch_for_join(
        &self,
        peers: &[Peer],
        failed: &mut [(Address, ExchangeError)],
    ) -> bool {
        let mismatches: Vec<_> =
            failed.iter_mut().filter(|(_, error)| error.is_key_mismatch()).take(PEERS_MAX).collect();

        let mut accepts = Accepts::Any;
        for (address, error) in mismatches {
            let Some(peer) = peers.iter().find(|peer| peer.addr == *address) else { continue };
            match self.client.fetch(peer, accepts, false).await {
                // This seed may be stale or revoked, so the others can still prove that they know better.
                Ok(()) => accepts = Accepts::Proven,
                // Neither `serf join` nor an agent whose start fails shows the log.
                Err(reason @ (FetchError::Refused(_) | FetchError::Session(SessionError::Foreign))) => {
                    *error = ExchangeError::Io(format!("{error}; fetched no encryption key: {reason}"));
                }
                Err(_) => {}
            }
        }
        accepts == Accepts::Proven
    }

    /// Returns the proof for a new key, and the records that each member must store before it.
    pub(super) async fn sign_rotation(
        &self,
        key: &Key,
        excluded: &[u64],
    ) -> io::Result<(Vec<u8>, Vec<Record>)> {
        let local = &self.local;
        let keys = local.keys().await?;
        let mut current: Vec<_> = keys.iter().map(key_fingerprint).collect();
        current.extend(local.used_keys.lock().iter());
        // An admin may sign for the current key again.
        current.retain(|fingerprint| *fingerprint != key_fingerprint(key));
        let records = local.read(Records::of).await?;

        let mut excluded = [excluded, &local.excluded(&keys[0])[..]].concat();
        excluded.retain(|id| !records.revoked.contains(id));
        excluded.sort_unstable();
        excluded.dedup();

        let now = local.endpoint.clock().now().as_nanos();
        let proof =
            local.proofs.lock().await.sign(&local.credential, key, &current, records.revoked, excluded, now);
        Ok((proof, records.preceding))
    }

    /// Stores some of those records, and the proof with the last of them.
    pub(super) async fn prepare_rotation(&self, records: &[Record], proof: Option<&[u8]>) -> io::Result<()> {
        let local = &self.local;
        let Some(proof) = proof else { return local.store_records(records, Vec::new()).await };
        let proof = RotationProof::verify(&local.credential, proof)
            .ok_or_else(|| io::Error::other("no member with the role 'admin' has signed the rotation"))?;
        local.store_records(records, proof.rotation.revoked.clone()).await?;

        let mut proofs = local.proofs.lock().await;
        proofs.add(proof, &local.keys().await?[0]);
        local.store_proofs(&proofs).await;
        Ok(())
    }
}

/// Follows a node, and queues the work of its exchange.
struct KeyWatcher {
    exchange: KeyExchange,
    primary: Option<Key>,
    /// Whether the node has yet to look for the proof of that key.
    needs_proof: bool,
}

impl KeyWatcher {
    fn after_turn(&mut self, node: &mut Node) {
        let KeyExchange { local, jobs, .. } = &self.exchange;
        let mismatches = node.take_key_mismatches();
        let Some(key) = node.gossip().keyring().keys().first() else { return };
        for peer in mismatches {
            // If the queue is full, the node's next call to the peer brings it up again.
            let _ = jobs.try_send(Job::Mismatch(peer, key.clone()));
        }

        if self.primary.as_ref() != Some(key) {
            let mut used = local.used_keys.lock();
            used.insert(0, key_fingerprint(key));
            used.truncate(USED_KEYS_MAX);
            (self.primary, self.needs_proof) = (Some(key.clone()), true);
        }

        if self.needs_proof && node.member_count() > 1 && view::has_member_states(node) {
            self.needs_proof = jobs.try_send(Job::FindProof).is_err();
        }
    }
}
