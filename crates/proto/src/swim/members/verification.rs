//! Verification of claims about other nodes, for transports with certificates.
//!
//! While [`Config::verify_names`](crate::swim::Config::verify_names) is on, a node's claim about itself is
//! accepted only on a connection whose certificate carries its name. All other claims are unverified.
//!
//! An unverified claim does not create a member, change an address or bring back a member that is gone. This
//! node first dials the address and sends a ping over the stream. The claim is accepted if the certificate
//! there carries the name and the node answers the ping. Until then it causes no event and is not forwarded.
//!
//! Up to [`DIALS_MAX`] dials run at the same time. A failed dial counts towards this limit for one more probe
//! interval, so that false claims do not cause frequent dials. The dials are shared fairly between peers.
//! Claims of the peer with the most waiting claims are dialled last, and dropped first when there are
//! [`CLAIMS_MAX`].

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::backoff::Backoff;
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::env::Env;
use crate::swim::exchange_error::ExchangeResult;
use crate::swim::identity::{Address, Host, Identity, LoggedName, Name, Peer};
use crate::swim::limits::USUAL_CLAIM_MAX;
use crate::swim::log::{Severity, Topic};
use crate::swim::origin::Origin;
use crate::swim::time::Instant;
use crate::swim::time_map::TimeMap;
use crate::swim::timer::Timer;

/// Maximum number of simultaneous dials.
const DIALS_MAX: usize = 32;
/// Maximum number of claims that wait for a dial or a retry. A joining node learns at most this many members
/// from its first peer, and the others from later push/pulls.
const CLAIMS_MAX: usize = 16_384;
/// Maximum number of dials for one claim. The pause between them starts at twice the probe interval, and
/// doubles.
const ATTEMPTS_MAX: u32 = 4;
/// Minimum time for which a failed dial counts towards [`DIALS_MAX`], whatever the probe interval is.
const RETRY_MIN: Duration = Duration::from_millis(100);

/// The node that a claim is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    name: Name,
    addr: Address,
}

/// The position of a claim in the order of dials. The fields are compared from first to last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// The number of stored claims of the same peer when this one arrived.
    earlier_of_peer: usize,
    /// The number of all claims before this one.
    arrival: u64,
}

/// A claim that a node is alive, with its own copy of the data.
#[derive(Debug)]
pub(crate) struct StoredClaim {
    pub(crate) identity: Identity,
    pub(crate) incarnation: u32,
    /// The peer that made the claim.
    pub(crate) origin: Origin,
}

#[derive(Debug)]
struct Entry {
    claim: StoredClaim,
    rank: Rank,
    failures: u32,
}

/// Claims of peers about other nodes that are not verified yet.
#[derive(Debug, Default)]
pub(super) struct Verifier {
    entries: BTreeMap<Subject, Entry>,
    /// Claims that wait for a dial, in the order of the dials.
    waiting: BTreeMap<Rank, Subject>,
    /// Claims whose last dial failed, ordered by the time of the next attempt.
    paused: TimeMap<Subject>,
    active_dials: usize,
    /// When the failed dials stop counting towards [`DIALS_MAX`], in ascending order.
    failed_dials: VecDeque<Instant>,
    /// The number of stored claims of each peer, by its [`Origin`].
    per_peer: BTreeMap<u32, usize>,
    /// Number of claims so far.
    arrivals: u64,
}

impl Verifier {
    /// Stores a claim until a dial has verified it. Returns true if it needs a further dial.
    pub(super) fn store(&mut self, env: &mut Env, claim: &Claim<'_>, origin: Origin) -> bool {
        // No node with a certificate can announce a larger claim. The limit keeps the waiting claims small.
        if claim.size() > USUAL_CLAIM_MAX {
            env.stats.unverified_claims += 1;
            return false;
        }

        let identity = claim.identity();
        let subject = Subject { name: identity.name.clone(), addr: identity.addr.clone() };
        if let Some(Entry { claim: stored, .. }) = self.entries.get_mut(&subject) {
            if claim.incarnation > stored.incarnation {
                stored.incarnation = claim.incarnation;
                stored.identity = identity;
            }
            return false;
        }

        if self.entries.len() >= CLAIMS_MAX && self.drop_one() {
            env.stats.unverified_claims += 1;
        }

        let of_peer = self.per_peer.entry(origin.0).or_default();
        let rank = Rank { earlier_of_peer: *of_peer, arrival: self.arrivals };
        *of_peer += 1;
        self.arrivals += 1;

        let claim = StoredClaim { identity, incarnation: claim.incarnation, origin };
        self.entries.insert(subject.clone(), Entry { claim, rank, failures: 0 });
        self.waiting.insert(rank, subject);
        true
    }

    /// Returns the next node to dial, and counts the dial as running. If no dial may start now, sets the
    /// timer for the next one.
    pub(super) fn start_dial(&mut self, env: &mut Env) -> Option<Peer> {
        let now = env.now();
        while let Some((_, subject, ())) = self.paused.pop_if(|due| due <= now) {
            if let Some(entry) = self.entries.get(&subject) {
                self.waiting.insert(entry.rank, subject);
            }
        }
        while self.failed_dials.pop_front_if(|until| *until <= now).is_some() {}

        if self.active_dials + self.failed_dials.len() < DIALS_MAX
            && let Some((_, Subject { name, addr })) = self.waiting.pop_first()
        {
            self.active_dials += 1;
            return Some(Peer { addr, name: Some(name) });
        }

        match self.next_dial_at() {
            Some(due) => env.timers.set(Timer::Verification, due.max(now)),
            None => env.timers.cancel(Timer::Verification),
        }
        None
    }

    /// The time of the next dial that cannot start now.
    fn next_dial_at(&self) -> Option<Instant> {
        let below_limit = if self.waiting.is_empty() { None } else { self.failed_dials.front().copied() };
        let retry = self.paused.first().map(|(due, _)| due);
        below_limit.into_iter().chain(retry).min()
    }

    /// Handles the end of a dial. Returns its claim if it is verified. Otherwise it is dialled again later.
    pub(super) fn end_dial(
        &mut self,
        env: &mut Env,
        cx: &Cx<'_>,
        peer: &Peer,
        result: &ExchangeResult,
    ) -> Option<StoredClaim> {
        self.active_dials -= 1;

        let subject = Subject { name: peer.name.clone()?, addr: peer.addr.clone() };
        if result.is_ok() && cx.is_certified(peer.name()) {
            return self.remove(&subject);
        }
        self.record_failure(env, subject);
        None
    }

    fn record_failure(&mut self, env: &mut Env, subject: Subject) {
        let Some(entry) = self.entries.get_mut(&subject) else { return };
        entry.failures += 1;

        let interval = env.config().probe_interval.min(env.config().stream_timeout).max(RETRY_MIN);
        self.failed_dials.push_back(env.now() + interval);

        if entry.failures < ATTEMPTS_MAX {
            self.waiting.remove(&entry.rank);
            let due = env.now() + Backoff::doubling(interval, ATTEMPTS_MAX).after(entry.failures);
            self.paused.insert(subject, due, ());
            return;
        }

        self.remove(&subject);
        env.stats.unverified_claims += 1;
        let text = format_args!(
            "ignoring the claim that '{}' is alive: no node with a certificate for that name answers at {}",
            LoggedName(subject.name.as_bytes()),
            subject.addr
        );
        env.log(Severity::Warn, Topic::RefusedClaim, text);
    }

    /// Drops claims that a node is alive if they are not newer than its death or leave.
    pub(super) fn withdraw(&mut self, name: &[u8], incarnation: u32) {
        if self.entries.is_empty() {
            return;
        }

        let lowest_address = Address { host: Host::V4([0; 4]), port: 0 };
        let first = Subject { name: name.into(), addr: lowest_address };
        let of_node = self.entries.range(first..).take_while(|(subject, _)| subject.name.as_bytes() == name);
        let outdated = of_node.filter(|(_, entry)| entry.claim.incarnation <= incarnation);
        let outdated: Vec<Subject> = outdated.map(|(subject, _)| subject.clone()).collect();

        for subject in &outdated {
            self.remove(subject);
        }
    }

    /// Drops a claim whose dial failed, or else one of the peer with the most claims. Returns false if all
    /// claims are being dialled.
    fn drop_one(&mut self) -> bool {
        let failed = self.paused.first().map(|(_, subject)| subject);
        let last = self.waiting.values().next_back();
        let Some(subject) = failed.or(last).cloned() else { return false };
        self.remove(&subject).is_some()
    }

    fn remove(&mut self, subject: &Subject) -> Option<StoredClaim> {
        let entry = self.entries.remove(subject)?;
        self.paused.remove(subject);
        self.waiting.remove(&entry.rank);

        let peer = entry.claim.origin.0;
        match self.per_peer.get_mut(&peer) {
            Some(claims) if *claims > 1 => *claims -= 1,
            _ => {
                self.per_peer.remove(&peer);
            }
        }
        Some(entry.claim)
    }
}

#[cfg(test)]
mod tests {
    use core::iter;

    use super::*;
    use crate::swim::exchange_error::ExchangeError;
    use crate::swim::fixtures::{env, identity, peer};

    fn store(verifier: &mut Verifier, env: &mut Env, node: u8, origin: u32) {
        assert!(verifier.store(env, &Claim::alive(&identity(node), 1), Origin(origin)));
    }

    fn start_dials(verifier: &mut Verifier, env: &mut Env) -> Vec<Peer> {
        iter::from_fn(|| verifier.start_dial(env)).collect()
    }

    #[test]
    fn flood_of_one_peer_does_not_delay_the_claim_of_another() {
        let mut env = env();
        let mut verifier = Verifier::default();
        for node in 1..100 {
            store(&mut verifier, &mut env, node, 1);
        }
        store(&mut verifier, &mut env, 200, 2);

        let dialled = start_dials(&mut verifier, &mut env);

        assert_eq!(dialled.len(), DIALS_MAX);
        assert_eq!(dialled[..3], [peer(1), peer(200), peer(2)]);
    }

    #[test]
    fn claim_is_dropped_after_its_last_failed_dial() {
        let mut env = env();
        let mut verifier = Verifier::default();
        store(&mut verifier, &mut env, 1, 1);

        for _ in 0..ATTEMPTS_MAX {
            assert_eq!(start_dials(&mut verifier, &mut env), [peer(1)]);
            let mut delegate = ();
            let cx = Cx::new(env.now(), &mut delegate, None);
            assert!(verifier.end_dial(&mut env, &cx, &peer(1), &Err(ExchangeError::Timeout)).is_none());
            assert_eq!(start_dials(&mut verifier, &mut env), [], "a retry waits");
            env.set_time(env.now() + Duration::from_secs(60));
        }

        assert_eq!(start_dials(&mut verifier, &mut env), []);
        assert_eq!(env.stats.unverified_claims, 1);
    }
}
