//! The state of the shared values as a document for clients.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom_client::remote::values::Status;
use serfdom_support::text::{lossy, rfc3339};

use super::ValueStore;

fn date(nanos: u64) -> String {
    rfc3339(UNIX_EPOCH + Duration::from_nanos(nanos))
}

impl ValueStore {
    /// It leaves out the problems of the data directory, which take a look at the disk.
    pub(in crate::core) fn status(&self) -> Status {
        let serf = &self.serf;
        let node = serf.values().status();
        let mut status = Status::default();

        status.confirmed = node.is_confirmed;
        status.readable = node.is_readable;
        status.possibly_stale = node.is_possibly_stale;
        status.off = node.is_off;
        status.withheld = node.lacks_withheld_values;
        status.lacks_disks = node.is_only_in_memory && !node.is_off && self.disks.load(Relaxed) > 0;
        status.absent = serf.absent_members().iter().map(|name| lossy(name.as_bytes())).collect();
        status.awaited = node.awaited;
        status.lag_seconds = node.lag.map(|lag| lag.as_secs());

        status.cluster = node.cluster.map(|id| format!("{id:016x}"));
        status.foreign = node.foreign.iter().map(|name| lossy(name.as_bytes())).collect();
        status.apart = node.is_apart;
        if let Some(foreign) = node.foreign_cluster.filter(|_| !node.foreign.is_empty()) {
            status.began = node.cluster.map(date);
            status.foreign_began = Some(date(foreign));
        }

        status.keys = node.keys;
        status.service_keys = serf.values().keys(PLAN_PREFIX, "").map_or(0, |keys| keys.len());
        status.bytes = node.bytes;
        status.deletions = node.deletions;
        status.deletion_bytes = node.deletion_bytes;
        status.forgotten_until = node.forgotten_until.map(date);
        status.obstacle = node.obstacle.map(|obstacle| obstacle.to_string());

        status.wrong_clocks =
            node.wrong_clocks.iter().map(|(name, seconds)| (lossy(name.as_bytes()), *seconds)).collect();
        status.dropped = node.dropped;
        status.retained = node.retained;
        status.retained_elsewhere =
            node.retained_elsewhere.iter().map(|name| lossy(name.as_bytes())).collect();
        status
    }
}
