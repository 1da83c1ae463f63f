//! The local node as both sides of an exchange use it: its credential, its proofs and its disk.

use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::trust::{Credential, Record};
use serfdom_proto::serf::{Command, Node};
use serfdom_proto::swim::LogLimiter;
use serfdom_proto::wire::encrypt::Key;
use tokio::sync::oneshot;

use super::proofs::{Proofs, RotationProof};
use super::tls::Configs;
use crate::config::Config;
use crate::driver::requests::{Closed, RequestSender};
use crate::mutex::Mutex;
use crate::node::endpoint::Endpoint;
use crate::node::serf::handler::SerfHandler;
use crate::runtime::unblock;
use crate::store::files;

/// Follows the name of the keyring file in that of the file of proofs.
const SUFFIX: &str = ".rotations";
/// Most records that the node verifies in one turn.
const RECORDS_PER_WRITE: usize = 64;
/// Most warnings of each side in 10 seconds.
const WARNINGS_MAX: u32 = 3;

/// It does not keep the node running.
pub(super) struct Local {
    pub(super) credential: Credential,
    pub(super) tls: Configs,
    pub(super) label: Vec<u8>,
    pub(super) endpoint: Endpoint,
    pub(super) requests: RequestSender<SerfHandler>,
    /// The lock also lets one fetch at a time decide and change the keys.
    pub(super) proofs: tokio::sync::Mutex<Proofs>,
    /// A copy for readers, which must not wait for the disk.
    published: Mutex<Proofs>,
    /// The fingerprints of the latest primary keys of this process, newest first.
    pub(super) used_keys: Mutex<Vec<u64>>,
    /// The file of proofs. `None` without a keyring file.
    pub(super) path: Option<PathBuf>,
}

impl Local {
    pub(super) async fn open(
        credential: Credential,
        config: &Config,
        endpoint: Endpoint,
        requests: RequestSender<SerfHandler>,
    ) -> Self {
        let mut path = config.keyring_file.clone();
        let mut proofs = Proofs::default();
        if let Some(path) = &mut path {
            path.as_mut_os_string().push(SUFFIX);
            let (file, credential) = (path.clone(), credential.clone());
            let read = unblock(&**endpoint.runtime(), move || {
                files::remove_leftovers(&file);
                Proofs::read(&file, &credential)
            });
            match read.await {
                Some(Ok(stored)) => proofs = stored,
                Some(Err(error)) => {
                    log::warn!(target: "serf", node:% = endpoint.name(); "ignoring {}: {error}", path.display());
                }
                None => {}
            }
        }

        let tls = Configs::new(&credential, credential.record().to_bytes());
        let label = config.serf.gossip.label.clone();
        Self {
            credential,
            tls,
            label,
            endpoint,
            requests,
            published: Mutex::new(proofs.clone()),
            proofs: proofs.into(),
            used_keys: Mutex::default(),
            path,
        }
    }

    /// Reads the node in its next turn.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Node) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (sender, result) = oneshot::channel();
        self.requests.run(move |_, node| drop(sender.send(read(node)))).map_err(io::Error::other)?;
        result.await.map_err(|_| io::Error::other(Closed))
    }

    /// The keys, with the primary one first. A node that starts with a key always has one.
    pub(super) async fn keys(&self) -> io::Result<Vec<Key>> {
        self.read(|node| node.gossip().keyring().keys().to_vec()).await
    }

    /// Verifies and stores records. Then checks that the node has each of the `revoked` invitations among them.
    pub(super) async fn store_records(&self, records: &[Record], revoked: Vec<u64>) -> io::Result<()> {
        for records in records.chunks(RECORDS_PER_WRITE) {
            let write = Write::records(records.to_vec());
            self.requests.execute(|id| Command::Write { id, write }).await.map_err(io::Error::other)?;
        }

        match self.read(move |node| revoked.into_iter().find(|id| !node.is_revoked(*id))).await? {
            Some(id) => Err(io::Error::other(format!("the revocation of {id:016x} is missing"))),
            None => Ok(()),
        }
    }

    pub(super) fn proof_of(&self, key: &Key) -> Option<Arc<RotationProof>> {
        self.published.lock().of(key)
    }

    pub(super) fn excluded(&self, primary: &Key) -> Vec<u64> {
        self.published.lock().excluded(primary)
    }

    /// A failure is only logged, because a node without a proof asks a peer for it after its next start.
    pub(super) async fn store_proofs(&self, proofs: &Proofs) {
        *self.published.lock() = proofs.clone();
        let Some(path) = &self.path else { return };
        let (file, content) = (path.clone(), proofs.encode());

        let written = unblock(&**self.endpoint.runtime(), move || files::replace(&file, &content)).await;
        if let Some(Err(error)) = written {
            self.log(log::Level::Warn, format_args!("cannot write {}: {error}", path.display()));
        }
    }

    pub(super) fn log(&self, level: log::Level, text: fmt::Arguments<'_>) {
        log::log!(target: "serf", level, node:% = self.endpoint.name(); "{text}");
    }

    pub(super) fn warn(&self, limiter: &Mutex<LogLimiter>, text: fmt::Arguments<'_>) {
        let admitted = limiter.lock().admit(self.endpoint.clock().now(), WARNINGS_MAX);
        if let Some(suppressed) = admitted {
            self.log(log::Level::Warn, format_args!("{text}{suppressed}"));
        }
    }
}
