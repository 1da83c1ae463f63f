//! Finds a seed as soon as it runs again. A seed is a node at a join address. It often has no join address
//! itself.
//!
//! The node dials its failed members. This module covers the two other cases: a seed that was down when this
//! node started, and a seed that has left to restart. It pings them for a while, which costs less than a
//! join. In many container networks the name of a seed exists only while the seed runs. So a node without live peers
//! also repeats failed lookups.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::slice;
use std::task::Poll;
use std::time::{Duration, Instant};

use serfdom_proto::serf::Status;
use serfdom_proto::swim::{Address, Name, Peer};

use crate::node::auto_join::joiner::{JoiningNode, KnownMember};
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::random::random;
use crate::node::auto_join::sources::{self, Sources};
use crate::node::error::Error;
use crate::node::join::{JoinFailure, JoinFailures, Joined};
use crate::resolve::ResolveError;
use crate::runtime::timeout_at;

/// Time between two rounds of pings.
const ROUND: Duration = Duration::from_millis(500);
/// Pings to one seed by the whole cluster in a round.
const PINGS_PER_ROUND: f64 = 3.0;
/// How long a seed is pinged. Afterwards only the joins of `retry_interval` remain.
const PING_TIME: Duration = Duration::from_secs(10 * 60);
/// Time between two lookups of a name that did not resolve. They end with [`PING_TIME`] too.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// Most seeds that are pinged. A host name can resolve to many addresses.
const SEEDS_MAX: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seed {
    /// It has accepted a join, or is a live member.
    Present,
    /// It is pinged until this time.
    Awaited(Instant),
    /// It is not pinged until it is present again.
    Ignored,
}

/// The resolved join addresses of a node.
pub(super) struct Seeds {
    node: JoiningNode,
    sources: Sources,
    seeds: BTreeMap<Address, Seed>,
    /// The join addresses and sources whose lookup has failed, each with the time until which it is repeated.
    unresolved: BTreeMap<String, Instant>,
    next_round: Instant,
    next_lookup: Instant,
}

impl Seeds {
    pub(super) fn new(node: &JoiningNode, sources: Sources) -> Self {
        let now = node.now();
        Self {
            node: node.clone(),
            sources,
            seeds: BTreeMap::new(),
            unresolved: BTreeMap::new(),
            next_round: now,
            next_lookup: now + LOOKUP_INTERVAL,
        }
    }

    /// Records the result of a join of all addresses.
    pub(super) fn note(&mut self, result: &Result<Joined, Error>) {
        match result {
            Ok(joined) => self.replace_seeds(&joined.contacted, &joined.failed),
            Err(Error::NotJoined(JoinFailures(failures))) => self.replace_seeds(&[], failures),
            Err(_) => {}
        }
    }

    fn replace_seeds(&mut self, contacted: &[Address], failures: &[JoinFailure]) {
        // A host name may resolve to other addresses each time.
        let unreached: Vec<_> = failures.iter().filter_map(unreached_address).collect();
        self.seeds.retain(|address, _| unreached.contains(&address));
        let unresolved: Vec<_> = failures.iter().filter_map(unresolved_name).collect();
        self.unresolved.retain(|text, _| unresolved.contains(&text));

        for address in contacted.iter().take(SEEDS_MAX) {
            self.seeds.insert(address.clone(), Seed::Present);
        }
        self.note_failures(failures);
    }

    /// Starts to await the unreached addresses and the unresolved names that are not awaited yet.
    pub(super) fn note_failures(&mut self, failures: &[JoinFailure]) {
        let end = self.node.now() + PING_TIME;
        for address in failures.iter().filter_map(unreached_address).take(SEEDS_MAX) {
            self.seeds.entry(address.clone()).or_insert(Seed::Awaited(end));
        }
        for text in failures.iter().filter_map(unresolved_name).take(SEEDS_MAX) {
            self.unresolved.entry(text.clone()).or_insert(end);
        }
    }

    /// Waits for this time, and joins each seed that answers meanwhile.
    pub(super) async fn wait(&mut self, time: Duration) {
        let end = self.node.deadline(time);
        while let Some(address) = self.next_answer_before(end).await {
            self.join(address).await;
        }
    }

    /// Waits for a future, and joins each seed that answers meanwhile.
    pub(super) async fn wait_for<T>(&mut self, future: impl Future<Output = T>) -> T {
        let join_seeds = async {
            loop {
                let address = self.next_answer().await;
                self.join(address).await;
            }
        };
        tokio::select! {
            biased;
            output = future => output,
            never = join_seeds => never,
        }
    }

    /// Waits for this time, or until a seed answers. A seed ends only one such wait early.
    pub(super) async fn wait_for_answer(&mut self, time: Duration) {
        if let Some(address) = self.next_answer_before(self.node.deadline(time)).await {
            self.seeds.insert(address, Seed::Ignored);
        }
    }

    async fn join(&mut self, address: Address) {
        let name = former_name(&self.node.joiner.members_at(slice::from_ref(&address)), &address);

        if let Err(error) = self.node.join_peer(Peer { addr: address.clone(), name }).await {
            self.node.report(JoinProgress::SeedFailed(&error));
            if let Some(seed) = self.seeds.get_mut(&address) {
                *seed = seed.after_failed_join(self.node.now());
            }
            return;
        }

        // A seed that is leaving still answers for a moment.
        if status_at(&self.node.joiner.members_at(slice::from_ref(&address)), &address) != Some(Status::Left)
        {
            self.node.report(JoinProgress::SeedJoined(&address.to_string()));
            self.seeds.insert(address, Seed::Present);
        }
    }

    async fn next_answer_before(&mut self, end: Instant) -> Option<Address> {
        let runtime = self.node.endpoint.runtime().clone();
        timeout_at(&*runtime, end, self.next_answer()).await
    }

    /// Returns the next awaited seed that answers a ping.
    async fn next_answer(&mut self) -> Address {
        let mut changes = self.node.joiner.members_version();
        changes.mark_unchanged();

        loop {
            self.node.endpoint.runtime().sleep_until(self.next_round).await;
            let addresses: Vec<Address> = self.seeds.keys().cloned().collect();
            let members = self.node.joiner.members_at(&addresses);
            let now = self.node.now();
            // Also limits how often a large member list is searched.
            self.next_round = now + ROUND;

            for (address, seed) in &mut self.seeds {
                *seed = seed.next(status_at(&members, address), now);
            }

            if self.seeds.values().any(Seed::is_awaited) {
                if let Some(address) = self.ping_awaited(&members).await {
                    return address;
                }
            } else if self.node.joiner.counts().alive <= 1 && self.unresolved.values().any(|end| now < *end) {
                // A lookup can take seconds, so it must not delay pings.
                self.look_up_unresolved(now).await;
            } else if changes.changed().await.is_err() {
                return pending().await;
            }
        }
    }

    /// Pings the awaited seeds. The live members share the work. Returns the first seed that answers. An ack that
    /// takes longer than a round counts too.
    async fn ping_awaited(&self, members: &[KnownMember]) -> Option<Address> {
        let alive = self.node.joiner.counts().alive;

        let mut pings = Vec::new();
        for (address, seed) in &self.seeds {
            if seed.is_awaited() && random() * alive as f64 <= PINGS_PER_ROUND {
                let peer = Peer { addr: address.clone(), name: former_name(members, address) };
                pings.push((address, self.node.joiner.ping(peer)));
            }
        }

        poll_fn(|cx| {
            for index in (0..pings.len()).rev() {
                let (address, ping) = &mut pings[index];
                match ping.as_mut().poll(cx) {
                    Poll::Ready(true) => return Poll::Ready(Some((*address).clone())),
                    Poll::Ready(false) => drop(pings.swap_remove(index)),
                    Poll::Pending => {}
                }
            }
            if pings.is_empty() { Poll::Ready(None) } else { Poll::Pending }
        })
        .await
    }

    /// Repeats the failed lookups if they are due, and starts to await the addresses that they return.
    async fn look_up_unresolved(&mut self, now: Instant) {
        if now < self.next_lookup {
            return;
        }
        self.next_lookup = now + LOOKUP_INTERVAL;

        let mut texts: Vec<String> = self.unresolved.keys().cloned().collect();
        texts.retain(|text| self.sources.iter().all(|source| source.name() != text));
        let targets = self.node.endpoint.resolve(texts).await;
        self.unresolved.retain(|text, _| !targets.has_resolved(text));
        self.await_peers(targets.peers(), now);

        for source in self.sources.clone().iter() {
            // A slow source must not delay the pings of an address that is already found.
            if !self.unresolved.contains_key(source.name()) || self.seeds.values().any(Seed::is_awaited) {
                continue;
            }

            let peers = sources::resolve(&self.node, source).await.peers();
            if !peers.is_empty() {
                self.unresolved.remove(source.name());
                self.await_peers(peers, now);
            }
        }
    }

    fn await_peers(&mut self, peers: Vec<Peer>, now: Instant) {
        let room = SEEDS_MAX.saturating_sub(self.seeds.len());
        for peer in peers.into_iter().take(room) {
            self.seeds.entry(peer.addr).or_insert(Seed::Awaited(now + PING_TIME));
        }
    }
}

impl Seed {
    fn is_awaited(&self) -> bool {
        matches!(self, Self::Awaited(_))
    }

    /// A leaving seed can end between its ack and the join. So a failure only halves the time that is left.
    fn after_failed_join(self, now: Instant) -> Self {
        match self {
            Self::Awaited(end) => Self::Awaited(now + end.saturating_duration_since(now) / 2),
            seed => seed,
        }
    }

    /// The state for the current status of the member at the seed's address.
    fn next(self, status: Option<Status>, now: Instant) -> Self {
        match (self, status) {
            (_, Some(Status::Alive | Status::Leaving)) => Self::Present,
            // The node dials a failed member itself. If that member then counts as left, an operator has
            // removed it.
            (_, Some(Status::Failed)) => Self::Ignored,
            (Self::Present, Some(Status::Left)) => Self::Awaited(now + PING_TIME),
            (Self::Awaited(end), _) if end <= now => Self::Ignored,
            (seed, _) => seed,
        }
    }
}

/// The status of the member at an address. A live member may have taken it over from one that is gone.
fn status_at(members: &[KnownMember], address: &Address) -> Option<Status> {
    members_at(members, address).map(|member| member.status).min()
}

/// The name of the member that has left this address. Pings and joins name it, because another cluster may
/// reuse the address.
fn former_name(members: &[KnownMember], address: &Address) -> Option<Name> {
    let former = members_at(members, address).find(|member| member.status == Status::Left);
    former.map(|member| member.name.clone())
}

fn members_at<'a>(members: &'a [KnownMember], address: &'a Address) -> impl Iterator<Item = &'a KnownMember> {
    members.iter().filter(|member| member.addr.same_socket(address))
}

/// The address of a failed join, if no node has accepted the connection. A node that has rejected the join
/// would log each ping.
fn unreached_address(failure: &JoinFailure) -> Option<&Address> {
    match failure {
        JoinFailure::Contact { address, reason } if reason.to_string().starts_with("dial ") => Some(address),
        _ => None,
    }
}

/// The text of a failed join, if it is valid and its lookup has failed.
fn unresolved_name(failure: &JoinFailure) -> Option<&String> {
    match failure {
        JoinFailure::Resolve { address, reason: ResolveError::Lookup { .. } } => Some(address),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_is_given_up_only_after_several_failed_joins() {
        let start = Instant::now();
        let mut seed = Seed::Awaited(start + PING_TIME);
        let mut joins = 0;
        while seed != Seed::Ignored {
            let now = start + ROUND * joins;
            seed = seed.after_failed_join(now).next(Some(Status::Left), now + ROUND);
            joins += 1;
        }
        assert_eq!(joins, 10);
    }

    #[test]
    fn seed_is_awaited_after_its_leave_but_not_after_a_forced_one() {
        use Status::{Alive, Failed, Leaving, Left};
        let now = Instant::now();
        let after = |statuses: &[Status]| {
            statuses.iter().fold(Seed::Present, |seed, status| seed.next(Some(*status), now))
        };
        assert_eq!(after(&[Alive, Leaving, Left, Left]), Seed::Awaited(now + PING_TIME));
        assert_eq!(after(&[Alive, Failed, Left]), Seed::Ignored);
        assert_eq!(after(&[Failed, Alive, Left]), Seed::Awaited(now + PING_TIME));
        assert_eq!(after(&[Left]).next(Some(Left), now + PING_TIME), Seed::Ignored);
    }
}
