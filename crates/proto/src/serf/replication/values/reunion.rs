//! Protects the values of the majority when a few members return from a very long partition.
//!
//! Absent members stop counting after `reconnect_timeout`. After that, a few machines that were cut off can
//! take themselves for the whole cluster, and raise their floor. When they return, the usual rule would make
//! everyone else drop each older key that the few don't have, including what the majority wrote during the
//! partition (`floor.rs`).
//!
//! So this node notes which expired members have just returned. If a higher floor arrives soon afterwards,
//! and more than half of the cluster was already with this node, it takes the floor but keeps its values. The
//! price is that keys which only the few had deleted come back.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::serf::context::Context;
use crate::serf::members::table::Table;
use crate::serf::replication::quorum::is_majority;
use crate::serf::replication::values::kinship::Kinship;
use crate::swim::{Instant, Name};

/// For this long after members return, a higher floor is taken to be theirs. That is enough time to adopt it,
/// even with the largest store.
const REUNION_TIME: Duration = Duration::from_secs(10 * 60);
/// A member that has been in service for this long before the return is on the side of this node.
const STEADY_TIME: Duration = Duration::from_secs(60);
/// Probes carry digests, so a pause of up to this many probe intervals is no silence.
const PAUSE_INTERVALS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Reunion {
    /// The returned members whose floor may be higher, and when the last one returned.
    returned: BTreeSet<Name>,
    at: Instant,
    last_digests: Option<Instant>,
    /// The end of the last gap in digests so long that even this node's side may have forgotten a deletion.
    silent_until: Instant,
}

impl Reunion {
    pub(super) fn member_returned(&mut self, now: Instant, name: &Name, table: &Table) {
        self.returned.retain(|name| table.is_present(name.as_bytes()));
        self.returned.insert(name.clone());
        self.at = now;
    }

    pub(super) fn record_digests(&mut self, cx: &Context, from: &Name, has_higher_floor: bool) {
        if !has_higher_floor {
            self.returned.remove(from);
        }

        let (now, config) = (cx.now(), cx.config());
        let pause_max =
            config.deletion_retention.max(config.gossip.probe_interval.saturating_mul(PAUSE_INTERVALS));
        if self.last_digests.replace(now).is_some_and(|last| now.since(last) > pause_max) {
            self.silent_until = now;
        }
    }

    /// Whether a higher floor comes from returned members, and most of the cluster was with this node before.
    pub(super) fn outnumbers_returned(&self, now: Instant, table: &Table, kinship: &Kinship) -> bool {
        let is_steady = |since| self.at.since(since) >= STEADY_TIME;
        if self.returned.is_empty() || now.since(self.at) >= REUNION_TIME || !is_steady(self.silent_until) {
            return false;
        }

        let side = kinship.present(table).filter(|record| is_steady(record.condition().since));
        is_majority(side.count(), kinship.count_members(table))
    }
}
