//! The names that SRV answers have pointed to. A proxy such as Caddy looks up the target for each connection, and may
//! keep the record after the member has left. Its requests would fail, although the server may still be running.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use domain::base::Name;
use foldhash::fast::RandomState;

/// How long a client may keep an answer, despite its TTL of 0. Caddy and Prometheus refresh within a minute by default.
pub(crate) const HOLD_TIME: Duration = Duration::from_secs(300);

/// It has at most the targets of the zone during the last two [`HOLD_TIME`]s.
pub(crate) struct RecentTargets {
    /// The names are in wire format and in lower case.
    by_name: HashMap<Box<[u8]>, Target, RandomState>,
    now: Instant,
    next_sweep: Instant,
}

struct Target {
    ip: IpAddr,
    expires_at: Instant,
}

impl RecentTargets {
    pub(crate) fn new(now: Instant) -> Self {
        Self { by_name: HashMap::default(), now, next_sweep: now }
    }

    /// Sets the time of the following calls.
    pub(crate) fn advance_to(&mut self, now: Instant) {
        self.now = now;
        if now >= self.next_sweep {
            self.by_name.retain(|_, target| target.expires_at > now);
            self.next_sweep = now + HOLD_TIME;
        }
    }

    pub(crate) fn insert(&mut self, name: &Name<Vec<u8>>, ip: IpAddr) {
        let target = Target { ip, expires_at: self.now + HOLD_TIME };
        match self.by_name.get_mut(name.as_slice()) {
            Some(known) => *known = target,
            None => _ = self.by_name.insert(name.as_slice().into(), target),
        }
    }

    pub(crate) fn get(&self, name: &Name<Vec<u8>>) -> Option<IpAddr> {
        let target = self.by_name.get(name.as_slice())?;
        (target.expires_at > self.now).then_some(target.ip)
    }
}
