//! Tells a renamed or moved node from the clone of a whole disk. Their data directories look the same, but the original of
//! a clone still runs. Its name proves nothing, because a replacement can have that too. So each data directory has a
//! random ID, and a node also answers the pings for the ID of its own.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serfdom::internal::{LastOwner, is_own_address};
use serfdom::proto::serf::snapshot::Replay;
use serfdom::proto::swim::Address;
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

/// Whether the node that has last used the data directory is running elsewhere. It changes nothing.
pub async fn has_running_original(config: &Config) -> bool {
    let Some(owner) = serfdom::internal::last_owner(&config.node) else { return false };
    let doctor = Doctor::new(config, watch::channel(JoinList::new(&[])).1);

    // The members from before a leave count too, because an image is often made while the agent is stopped.
    let mut replay = Replay::new(true);
    if let Some(path) = config.node.snapshot_path.as_ref().filter(|path| path.is_file()) {
        replay.feed(&files::read_own(path).unwrap_or_default());
    }
    let (former, others): (Vec<_>, Vec<_>) =
        replay.finish().known.into_iter().partition(|(name, _)| *name == owner.name);

    // An ordinary restart has nobody to look for, and must not wait for silent peers.
    let is_renamed = owner.name != config.node.gossip.name;
    if !is_renamed && former.iter().all(|(_, address)| doctor.is_own(address)) {
        return false;
    }

    let known = former.iter().chain(others.iter().take(ASKED_MAX)).map(|(_, address)| address.to_string());
    // Commands and SRV lookups could use up the whole wait.
    let retry_join = JoinList::new(&config.settings.retry_join);
    let seeds = config.settings.start_join.iter().chain(retry_join.addresses()).take(PEERS_MAX).cloned();
    let addresses: Vec<String> = known.chain(seeds).collect();

    let mut searches: FuturesUnordered<_> = addresses.iter().map(|text| doctor.find(&owner, text)).collect();
    let first = async {
        loop {
            if let Some(address) = searches.next().await? {
                return Some(address);
            }
        }
    };
    let Ok(Some(address)) = timeout(WAIT, first).await else { return false };

    let name = &owner.name;
    log::warn!(target: "agent", "the data directory is a clone, because its former owner is still running: node={name} address={address}");
    true
}

impl Doctor {
    /// Whether the node is about to advertise this address, or may choose it among those of its machine.
    fn is_own(&self, address: &Address) -> bool {
        let Some(address) = address.socket_addr() else { return true };
        let own = self.local.address;
        if !own.ip().is_unspecified() {
            return own == address;
        }
        own.port() == address.port() && is_own_address(address)
    }

    /// The address at which the owner answers: that of `peer`, or the one that the peer lists for its name.
    async fn find(&self, owner: &LastOwner, peer: &str) -> Option<SocketAddr> {
        let id = owner.installation.as_bytes();
        let peer = self.resolve(peer).await.ok()?.address;
        if self.prober.answers(peer, id).await {
            return Some(peer);
        }

        let listed =
            self.prober.members(peer).await.into_iter().find(|node| node.name == owner.name.as_bytes())?;
        self.prober.answers(listed.address, id).await.then_some(listed.address)
    }
}
