//! Limits UDP responses. The source address of a query can be forged, to flood another host with the responses.

use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr::{self, V4, V6};
use std::time::{Duration, Instant};

/// Maximum size of a UDP response to this machine, in bytes. It is the most that a datagram holds.
const LOOPBACK_MAX: usize = 65_507;
/// Maximum size of a UDP response to a private address, in bytes. It is the size that HAProxy's manual suggests.
const PRIVATE_MAX: usize = 8192;
/// Bytes by which the responses to one private address may exceed its queries in one [`WINDOW`].
const BUDGET: usize = 128 << 10;
const WINDOW: Duration = Duration::from_secs(1);
/// Number of budgets. Addresses share them by a hash, so forged addresses cannot grow the table.
const BUCKETS: usize = 1024;

/// The budgets of all clients. A client without a budget gets a truncated response, and repeats its query over TCP.
pub(super) struct ResponseLimit {
    hasher: RandomState,
    window_start: Instant,
    spent: Vec<usize>,
}

impl ResponseLimit {
    pub(super) fn new(now: Instant) -> Self {
        Self { hasher: RandomState::new(), window_start: now, spent: vec![0; BUCKETS] }
    }

    /// The maximum size of the next response in bytes. 0 allows no records.
    pub(super) fn allowed(&mut self, now: Instant, client: IpAddr) -> usize {
        if now.duration_since(self.window_start) >= WINDOW {
            self.window_start = now;
            self.spent.fill(0);
        }
        match self.spent_by(client) {
            Some(spent) if *spent < BUDGET => PRIVATE_MAX,
            None if client.to_canonical().is_loopback() => LOOPBACK_MAX,
            _ => 0,
        }
    }

    /// Records by how many bytes a response has exceeded its query.
    pub(super) fn spend(&mut self, client: IpAddr, bytes: usize) {
        self.spent_by(client).into_iter().for_each(|spent| *spent += bytes);
    }

    /// The spent part of a client's budget. Only private addresses have a budget.
    fn spent_by(&mut self, client: IpAddr) -> Option<&mut usize> {
        let is_private = match client.to_canonical() {
            // Overlay networks use 100.64.0.0/10 (RFC 6598).
            V4(ip) => ip.is_private() || ip.is_link_local() || matches!(ip.octets(), [100, 64..128, ..]),
            V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
        };
        is_private.then(|| &mut self.spent[self.hasher.hash_one(client) as usize % BUCKETS])
    }
}
