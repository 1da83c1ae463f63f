//! Limits the CPU time that invalid signatures can take.

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::swim::{Host, Instant};

const PERIOD: Duration = Duration::from_secs(1);

/// Most invalid signatures of one source in a period. An honest node forwards none.
const FAILURES_MAX: u32 = 8;

/// Most sources with invalid signatures in a period. Addresses are easily forged, so all further sources are refused.
const SOURCES_MAX: usize = 128;

/// The invalid signatures of the current period, by the host or the IPv6 network that has sent them.
#[derive(Debug, Default)]
pub(super) struct Budget {
    failures: BTreeMap<Host, u32>,
    period_end: Instant,
}

impl Budget {
    /// Whether the node verifies a signature from this source.
    pub(super) fn admits(&mut self, now: Instant, source: &Host) -> bool {
        if now >= self.period_end {
            self.failures.clear();
            self.period_end = now + PERIOD;
        }

        match self.failures.get(&source.network()) {
            Some(count) => *count < FAILURES_MAX,
            None => self.failures.len() < SOURCES_MAX,
        }
    }

    pub(super) fn record_failure(&mut self, source: &Host) {
        *self.failures.entry(source.network()).or_default() += 1;
    }
}
