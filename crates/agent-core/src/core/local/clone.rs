//! Notices that a node which has started as renamed is the clone of another one's disk.

use std::time::Duration;

use serfdom::internal::LastOwner;
use serfdom::proto::swim::Peer;
use serfdom::{Serf, Status};
use tokio::time::timeout;

use super::handle::LocalNode;

/// How long after its join a renamed node expects an original.
const WATCH_TIME: Duration = Duration::from_secs(120);
/// Any change of the members ends it. A node that is not the original logs each ping.
const PING_PAUSE: Duration = Duration::from_secs(5);

/// Sets the inherited registrations aside if the former owner of the data directory answers after the join. The
/// search before the start misses an original that is down or cut off, or that has a newer gossip key.
pub async fn watch_for_original(serf: Serf, local: LocalNode, owner: LastOwner) {
    let mut members = serf.watch_members();
    while serf.live_members().len() < 2 {
        if members.changed().await.is_none() {
            return;
        }
    }

    let search = async {
        while !answers_elsewhere(&serf, &owner).await {
            if let Ok(None) = timeout(PING_PAUSE, members.changed()).await {
                return false;
            }
        }
        true
    };
    if timeout(WATCH_TIME, search).await == Ok(true) {
        log::warn!(target: "agent", "the data directory is a clone, because its former owner is running: node={}", owner.name);
        local.drop_restored().await;
    }
}

/// A replacement that has only taken the name doesn't answer for the installation ID.
async fn answers_elsewhere(serf: &Serf, owner: &LastOwner) -> bool {
    let Some(member) = serf.member(owner.name.clone()).filter(|it| it.status == Status::Alive) else {
        return false;
    };
    serf.ping(Peer { addr: member.addr, name: Some(owner.installation.clone()) }).await.is_ok()
}
