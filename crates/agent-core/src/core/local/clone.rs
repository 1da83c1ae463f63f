//! Notices that a node which has started as renamed is the clone of another one's disk.

use std::time::Duration;

use serfdom::{Name, Serf, Status};
use tokio::time::timeout;

use super::handle::LocalNode;

/// How long after its join a renamed node expects an original. Later, a new machine may take the free name.
const WATCH_TIME: Duration = Duration::from_secs(120);
const PING_PAUSE: Duration = Duration::from_secs(1);

/// Removes the inherited registrations and drain if the former owner of the data directory answers after the join. The
/// search before the start misses an original that is down or cut off, or that has a newer gossip key.
pub async fn watch_for_original(serf: Serf, local: LocalNode, name: Name) {
    let mut members = serf.watch_members();
    while serf.live_members().len() < 2 {
        if members.changed().await.is_none() {
            return;
        }
    }

    let search = async {
        while !answers_elsewhere(&serf, &name).await {
            if let Ok(None) = timeout(PING_PAUSE, members.changed()).await {
                return false;
            }
        }
        true
    };
    if timeout(WATCH_TIME, search).await == Ok(true) {
        log::warn!(target: "agent", "the data directory is a clone, because its former owner is running, so its registrations and its drain are removed: node={name}");
        local.drop_restored().await;
    }
}

async fn answers_elsewhere(serf: &Serf, name: &Name) -> bool {
    let Some(member) = serf.member(name.clone()).filter(|it| it.status == Status::Alive) else {
        return false;
    };
    let is_here = serf.local_member().is_some_and(|local| local.addr == member.addr);
    !is_here && serf.ping((&member).into()).await.is_ok()
}
