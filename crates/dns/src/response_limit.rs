//! Limits UDP responses. The source address of a query can be forged, to flood another host with the
//! responses.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Maximum size of a UDP response to a loopback address, in bytes. It is the most that a datagram holds.
const LOOPBACK_MAX: usize = 65_507;
/// Maximum size of a UDP response to a trusted address, in bytes. It is the size that HAProxy's manual
/// suggests.
const TRUSTED_MAX: usize = 8192;
/// Bytes by which the responses to one trusted address may exceed its queries in one [`WINDOW`].
const BUDGET: usize = 128 << 10;
const WINDOW: Duration = Duration::from_secs(1);
/// Number of budgets. Addresses share them by a hash, so forged addresses cannot grow the table.
const BUCKETS: usize = 1024;

/// The budgets of all clients. Private addresses, those of members and those of this machine are trusted, and
/// have one. A client without a budget gets a truncated response, and repeats its query over TCP.
pub(crate) struct ResponseLimit {
    hasher: RandomState,
    window_start: Instant,
    spent: Vec<usize>,
    /// The addresses of this machine. They are read at most once in a window, and only for a public client.
    own_addresses: Option<HashSet<IpAddr>>,
}

impl ResponseLimit {
    pub(crate) fn new(now: Instant) -> Self {
        Self { hasher: RandomState::new(), window_start: now, spent: vec![0; BUCKETS], own_addresses: None }
    }

    /// The maximum size of the next response in bytes. 0 allows no records.
    pub(crate) fn allowed(
        &mut self,
        now: Instant,
        client: IpAddr,
        is_member: impl FnOnce(IpAddr) -> bool,
    ) -> usize {
        if now.duration_since(self.window_start) >= WINDOW {
            self.window_start = now;
            self.spent.fill(0);
            self.own_addresses = None;
        }

        let client = client.to_canonical();
        if client.is_loopback() {
            return LOOPBACK_MAX;
        }

        let is_trusted = is_private(client) || is_member(client) || self.is_own(client);
        if is_trusted && *self.spent_by(client) < BUDGET { TRUSTED_MAX } else { 0 }
    }

    /// Records by how many bytes a response has exceeded its query.
    pub(crate) fn spend(&mut self, client: IpAddr, bytes: usize) {
        let client = client.to_canonical();
        if !client.is_loopback() {
            *self.spent_by(client) += bytes;
        }
    }

    /// The spent part of a client's budget.
    fn spent_by(&mut self, client: IpAddr) -> &mut usize {
        let bucket = self.hasher.hash_one(client) as usize % BUCKETS;
        &mut self.spent[bucket]
    }

    fn is_own(&mut self, client: IpAddr) -> bool {
        self.own_addresses.get_or_insert_with(read_own_addresses).contains(&client)
    }
}

fn read_own_addresses() -> HashSet<IpAddr> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.iter().map(|interface| interface.ip()).collect()
}

fn is_private(ip: IpAddr) -> bool {
    match ip {
        // Overlay networks use 100.64.0.0/10 (RFC 6598).
        IpAddr::V4(ip) => ip.is_private() || ip.is_link_local() || matches!(ip.octets(), [100, 64..128, ..]),
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_unicast_link_local(),
    }
}
