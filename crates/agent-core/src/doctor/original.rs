//! Tells a renamed node from the clone of a whole disk. Their data directories look the same, but the original of a clone
//! still runs.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serfdom::proto::serf::snapshot::Replay;
use serfdom_config::Config;
use serfdom_config::seeds::JoinList;
use serfdom_support::files;
use tokio::sync::watch;
use tokio::time::timeout;

use super::{Doctor, PEERS_MAX};

/// The old address of a recreated container is silent, so its start waits this long.
const WAIT: Duration = Duration::from_millis(1500);
/// The members of the snapshot that are asked where the original is now.
const ASKED_MAX: usize = 4;

/// Whether the data directory was last used under another name, and a node with that name answers. It changes nothing.
pub async fn has_running_original(config: &Config) -> bool {
    let Some(name) = serfdom::internal::former_name(&config.node) else { return false };
    let doctor = Doctor::new(config, watch::channel(JoinList::new(&[])).1);

    // The members from before a leave count too, because an image is often made while the agent is stopped.
    let mut replay = Replay::new(true);
    if let Some(path) = config.node.snapshot_path.as_ref().filter(|path| path.is_file()) {
        replay.feed(&files::read_own(path).unwrap_or_default());
    }
    let (former, others): (Vec<_>, Vec<_>) =
        replay.finish().known.into_iter().partition(|(it, _)| *it == name);

    let known = former.iter().chain(others.iter().take(ASKED_MAX)).map(|(_, address)| address.to_string());
    // Commands and SRV lookups could use up the whole wait.
    let retry_join = JoinList::new(&config.settings.retry_join);
    let seeds = config.settings.start_join.iter().chain(retry_join.addresses()).take(PEERS_MAX).cloned();
    let addresses: Vec<String> = known.chain(seeds).collect();

    let mut searches: FuturesUnordered<_> =
        addresses.iter().map(|text| doctor.find(name.as_bytes(), text)).collect();
    let first = async {
        loop {
            if let Some(address) = searches.next().await? {
                return Some(address);
            }
        }
    };
    let Ok(Some(address)) = timeout(WAIT, first).await else { return false };

    log::warn!(target: "agent", "the data directory is a clone, because its former owner is still running: node={name} address={address}");
    true
}

impl Doctor {
    /// The address at which a node with this name answers: that of `peer`, or the one that the peer lists for the name.
    async fn find(&self, name: &[u8], peer: &str) -> Option<SocketAddr> {
        let peer = self.resolve(peer).await.ok()?.address;
        if self.prober.answers(peer, name).await {
            return Some(peer);
        }

        let listed = self.prober.members(peer).await.into_iter().find(|node| node.name == name)?;
        self.prober.answers(listed.address, name).await.then_some(listed.address)
    }
}
