//! Peer certificates: which claims a peer may make, and how other claims are verified.
//!
//! Transports with certificates report the certificate of each peer ([`crate::swim::PeerCertificate`]). While
//! [`Config::verify_names`](crate::swim::Config::verify_names) is on, a node's claim about itself is accepted only
//! on a connection whose certificate carries its name. All other claims are unverified.
//!
//! An unverified claim does not create a member, change an address or bring back a member that is gone. This
//! node first calls the address: it sends a ping over a stream. The claim is accepted if the certificate
//! there carries the name and the node answers the ping. Until then it causes no event and is not forwarded.
//!
//! Up to [`CALLS_MAX`] calls run at the same time. A failed call keeps its place for one probe interval, so
//! that false claims do not cause frequent calls. The places are shared fairly between peers. Claims of the
//! peer with the most waiting claims are called last, and dropped first when there are [`CLAIMS_MAX`].

use crate::prelude::*;
use crate::swim::{
    Address, Claim, Cx, Gossip, Host, Identity, Instant, LoggedName, Name, Origin, Peer, Purpose, Severity,
    TimeMap, Timer, Topic, USUAL_CLAIM_MAX,
};
use crate::wire::swim::Source;

/// Maximum number of simultaneous calls.
const CALLS_MAX: usize = 32;
/// Maximum number of claims that wait for a call or a retry. A joining node learns at most this many members
/// from its first peer, and the others from later push/pulls.
const CLAIMS_MAX: usize = 16_384;
/// Maximum number of calls for one claim. The pause between them starts at twice the probe interval, and doubles.
const ATTEMPTS_MAX: u32 = 4;
/// Minimum time for which a failed call keeps its place, whatever the probe interval is.
const RETRY_MIN: Duration = Duration::from_millis(100);

type Subject = (Name, Address);

/// Claims of peers about other nodes that are not verified yet.
#[derive(Debug, Default)]
pub(crate) struct Unverified {
    claims: BTreeMap<Subject, UnverifiedClaim>,
    /// Claims that wait for a call, in the order of the calls.
    waiting: BTreeSet<(Rank, Subject)>,
    /// Claims whose last call failed, ordered by the time of the next attempt.
    paused: TimeMap<Subject>,
    active_calls: usize,
    /// When the places of failed calls become free, in ascending order.
    reserved_until: VecDeque<Instant>,
    /// The number of claims of each peer.
    per_peer: BTreeMap<u32, usize>,
    /// Number of claims so far.
    count: u64,
}

/// The order of calls: first the number of claims that the same peer already had, then the age.
type Rank = (usize, u64);

#[derive(Debug)]
struct UnverifiedClaim {
    identity: Identity,
    incarnation: u32,
    /// The peer that made the claim.
    origin: Origin,
    rank: Rank,
    failures: u32,
}

impl Unverified {
    fn remove(&mut self, subject: &Subject) -> Option<UnverifiedClaim> {
        let claim = self.claims.remove(subject)?;
        self.paused.remove(subject);
        self.waiting.remove(&(claim.rank, subject.clone()));
        match self.per_peer.get_mut(&claim.origin.0) {
            Some(claims @ 2..) => *claims -= 1,
            _ => drop(self.per_peer.remove(&claim.origin.0)),
        }
        Some(claim)
    }

    /// Drops a claim if there are too many: one whose call failed, or else one of the peer with the most claims.
    fn make_room(&mut self) -> bool {
        if self.claims.len() < CLAIMS_MAX {
            return false;
        }
        let failed = self.paused.first().map(|(_, subject)| subject);
        let last = failed.or_else(|| self.waiting.last().map(|(_, subject)| subject)).cloned();
        last.is_some_and(|subject| self.remove(&subject).is_some())
    }

    /// Returns the next claim to verify, if a place is free.
    fn next(&mut self, now: Instant) -> Option<Subject> {
        while let Some((_, subject, ())) = self.paused.pop_if(|at| at <= now) {
            self.waiting.extend(self.claims.get(&subject).map(|claim| (claim.rank, subject)));
        }
        while self.reserved_until.pop_front_if(|until| *until <= now).is_some() {}
        if self.active_calls + self.reserved_until.len() >= CALLS_MAX {
            return None;
        }
        self.waiting.pop_first().map(|(_, subject)| subject)
    }

    /// Returns the time of the next call that cannot start now.
    fn due(&self) -> Option<Instant> {
        let place = self.reserved_until.front().filter(|_| !self.waiting.is_empty());
        place.copied().into_iter().chain(self.paused.first().map(|(at, _)| at)).min()
    }

    /// Drops claims that a node is alive if they are not newer than its death or leave.
    pub(crate) fn withdraw(&mut self, name: &[u8], incarnation: u32) {
        if self.claims.is_empty() {
            return;
        }
        let first = (Name::from(name), Address { host: Host::V4([0; 4]), port: 0 });
        let of_node = self.claims.range(first..).take_while(|((of, _), _)| of.as_bytes() == name);
        let old = of_node.filter(|(_, claim)| claim.incarnation <= incarnation);
        let old: Vec<Subject> = old.map(|(subject, _)| subject.clone()).collect();
        old.iter().for_each(|subject| drop(self.remove(subject)));
    }
}

impl Cx<'_> {
    /// Whether the peer may make claims for the node of this name. Always true for connections without a certificate.
    pub(crate) fn may_claim_for(&self, name: &[u8]) -> bool {
        self.certificate.as_ref().is_none_or(|certificate| certificate.carries(name))
    }

    fn is_certified(&self, name: &[u8]) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| certificate.carries(name))
    }

    /// Returns the source in a ping, or an empty one if the peer may not make claims for that node.
    pub(crate) fn source<'s>(&self, source: &'s Source<'s>) -> &'s Source<'s> {
        const NONE: &Source<'static> = &Source { addr: Cow::Borrowed(&[]), port: 0, node: &[] };
        if self.may_claim_for(source.node) { source } else { NONE }
    }
}

impl Gossip {
    /// Whether a claim that adds, moves or revives a member must be verified by a call.
    pub(crate) fn must_verify(&self, cx: &Cx<'_>, claim: &Claim<'_>) -> bool {
        self.config.verify_names && !cx.is_certified(claim.name)
    }

    /// Stores a claim until a call has verified it.
    pub(crate) fn verify(&mut self, cx: &mut Cx<'_>, claim: &Claim<'_>) {
        // No node with a certificate can announce more. The limit keeps the waiting claims small.
        if claim.size() > USUAL_CLAIM_MAX {
            self.stats.unverified_claims += 1;
            return;
        }
        let identity = claim.identity();
        let subject = (identity.name.clone(), identity.addr.clone());
        if let Some(known) = self.unverified.claims.get_mut(&subject) {
            if claim.incarnation > known.incarnation {
                known.incarnation = claim.incarnation;
                known.identity = identity;
            }
            return;
        }
        self.stats.unverified_claims += u64::from(self.unverified.make_room());
        let Unverified { claims, waiting, per_peer, count, .. } = &mut self.unverified;
        let (incarnation, origin) = (claim.incarnation, cx.origin);
        let per_peer = per_peer.entry(origin.0).or_default();
        let rank = (*per_peer, *count);
        *per_peer += 1;
        *count += 1;
        claims.insert(subject.clone(), UnverifiedClaim { identity, incarnation, origin, rank, failures: 0 });
        waiting.insert((rank, subject));
        self.call_unverified(cx.now);
    }

    /// Starts the calls that are due.
    pub(crate) fn call_unverified(&mut self, now: Instant) {
        while let Some((name, addr)) = self.unverified.next(now) {
            let peer = Peer { addr, name: Some(name) };
            self.stream_ping(now, peer, Purpose::Verify, now + self.config.stream_timeout);
            self.unverified.active_calls += 1;
        }
        match self.unverified.due() {
            Some(due) => self.timers.set(Timer::Verification, due.max(now)),
            None => self.timers.cancel(Timer::Verification),
        }
    }

    /// Handles the end of a call. Its claim is accepted, or called again later.
    pub(crate) fn call_ended(&mut self, cx: &mut Cx<'_>, peer: &Peer, answered: bool) {
        self.unverified.active_calls -= 1;
        let Peer { addr, name: Some(name) } = peer else { return };
        let subject = (name.clone(), addr.clone());
        if answered && cx.is_certified(name.as_bytes()) {
            if let Some(claim) = self.unverified.remove(&subject) {
                cx.origin = claim.origin;
                self.alive(cx, &Claim::alive(&claim.identity, claim.incarnation));
            }
        } else if let Some(claim) = self.unverified.claims.get_mut(&subject) {
            claim.failures += 1;
            let interval = self.config.probe_interval.min(self.config.stream_timeout).max(RETRY_MIN);
            self.unverified.reserved_until.push_back(cx.now + interval);
            if claim.failures < ATTEMPTS_MAX {
                self.unverified.waiting.remove(&(claim.rank, subject.clone()));
                let due = cx.now + interval.saturating_mul(1 << claim.failures);
                self.unverified.paused.insert(subject, due, ());
            } else {
                self.unverified.remove(&subject);
                self.stats.unverified_claims += 1;
                let text = format_args!(
                    "ignoring the claim that '{}' is alive: no node with a certificate for that name answers at {addr}",
                    LoggedName(name.as_bytes())
                );
                self.notice(cx.now, Severity::Warn, Topic::RefusedClaim, text);
            }
        }
        self.call_unverified(cx.now);
    }
}
