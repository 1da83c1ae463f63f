//! Finds a seed as soon as it runs again. A seed is a node at a join address. It often has no join address
//! itself.
//!
//! The node dials its failed members. This module covers the two other cases: a seed that was down when this
//! agent started, and a seed that has left to restart. It pings them for a while, which costs less than a
//! join.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use serfdom::{Address, Error, JoinFailure, JoinFailures, Joined, Member, Name, Peer, Serf, Status};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{join_quietly, on_one_line, random};

/// Time between two rounds of pings.
const ROUND: Duration = Duration::from_millis(500);
/// Pings to one seed by the whole cluster in a round.
const PINGS_PER_ROUND: f64 = 3.0;
/// How long a seed is pinged. Afterwards only the joins of `retry_interval` remain.
const PING_TIME: Duration = Duration::from_secs(10 * 60);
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

/// The resolved join addresses of an agent.
pub(super) struct Seeds {
    serf: Serf,
    replay: bool,
    seeds: BTreeMap<Address, Seed>,
    next_round: Instant,
}

impl Seeds {
    pub(super) fn new(serf: &Serf, replay: bool) -> Self {
        Self { serf: serf.clone(), replay, seeds: BTreeMap::new(), next_round: Instant::now() }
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

        for address in contacted.iter().take(SEEDS_MAX) {
            self.seeds.insert(address.clone(), Seed::Present);
        }
        self.note_failures(failures);
    }

    /// Starts to await the unreached addresses that are not seeds yet.
    pub(super) fn note_failures(&mut self, failures: &[JoinFailure]) {
        for address in failures.iter().filter_map(unreached_address).take(SEEDS_MAX) {
            self.seeds.entry(address.clone()).or_insert_with(|| Seed::Awaited(Instant::now() + PING_TIME));
        }
    }

    /// Waits for this time, and joins each seed that answers meanwhile.
    pub(super) async fn wait(&mut self, time: Duration) {
        let end = deadline(time);
        while let Ok(address) = timeout_at(end, self.next_answer()).await {
            self.join(address).await;
        }
    }

    /// Waits for this time, or until a seed answers. A seed ends only one such wait early.
    pub(super) async fn wait_for_answer(&mut self, time: Duration) {
        if let Ok(address) = timeout_at(deadline(time), self.next_answer()).await {
            self.seeds.insert(address, Seed::Ignored);
        }
    }

    async fn join(&mut self, address: Address) {
        let target = match former_name(&self.serf.members(), &address) {
            Some(name) => format!("{name}/{address}"),
            None => address.to_string(),
        };

        if let Err(error) = join_quietly(&self.serf, &[&target], self.replay).await {
            log::debug!(target: "agent", "error joining: {}", on_one_line(&error));
            if let Some(seed) = self.seeds.get_mut(&address) {
                *seed = seed.after_failed_join(Instant::now());
            }
            return;
        }

        // A seed that is leaving still answers for a moment.
        if status_at(&self.serf.members(), &address) != Some(Status::Left) {
            log::info!(target: "agent", "joined {address} in the background");
            self.seeds.insert(address, Seed::Present);
        }
    }

    /// Returns the next awaited seed that answers a ping.
    async fn next_answer(&mut self) -> Address {
        let mut changes = self.serf.watch_members();
        loop {
            sleep_until(self.next_round).await;
            let members = self.serf.members();
            let now = Instant::now();
            // Also limits how often a large member list is built.
            self.next_round = now + ROUND;

            for (address, seed) in &mut self.seeds {
                *seed = seed.next(status_at(&members, address), now);
            }

            if !self.seeds.values().any(Seed::is_awaited) {
                if changes.changed().await.is_none() {
                    return std::future::pending().await;
                }
                continue;
            }

            let mut pings = self.ping_awaited(&members);
            // An ack that takes longer than a round counts too, so the round waits for all pings.
            while let Some(answer) = pings.next().await {
                if let Some(address) = answer {
                    return address;
                }
            }
        }
    }

    /// Pings the awaited seeds. The live members share the work. Yields the address of each seed that
    /// answers.
    fn ping_awaited(
        &self,
        members: &[Member],
    ) -> FuturesUnordered<impl Future<Output = Option<Address>> + use<>> {
        let alive = members.iter().filter(|member| member.status == Status::Alive).count();

        let pings = FuturesUnordered::new();
        for (address, seed) in &self.seeds {
            if seed.is_awaited() && random() * alive as f64 <= PINGS_PER_ROUND {
                let peer = Peer { addr: address.clone(), name: former_name(members, address) };
                pings.push(ping(self.serf.clone(), peer));
            }
        }
        pings
    }
}

/// Returns the address of the peer if it answers.
async fn ping(serf: Serf, peer: Peer) -> Option<Address> {
    let address = peer.addr.clone();
    serf.ping(peer).await.ok()?;
    Some(address)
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
fn status_at(members: &[Member], address: &Address) -> Option<Status> {
    members_at(members, address).map(|member| member.status).min()
}

/// The name of the member that has left this address. Pings and joins name it, because another cluster may
/// reuse the address.
fn former_name(members: &[Member], address: &Address) -> Option<Name> {
    let former = members_at(members, address).find(|member| member.status == Status::Left);
    former.map(|member| member.name.clone())
}

fn members_at<'a>(members: &'a [Member], address: &'a Address) -> impl Iterator<Item = &'a Member> {
    members
        .iter()
        .filter(|member| member.addr.port == address.port && member.addr.host.ip() == address.host.ip())
}

/// The address of a failed join, if no node has accepted the connection. A node that has rejected the join
/// would log each ping.
fn unreached_address(failure: &JoinFailure) -> Option<&Address> {
    match failure {
        JoinFailure::Contact { address, reason } if reason.to_string().starts_with("dial ") => Some(address),
        _ => None,
    }
}

/// The end of a wait. A setting may exceed the range of the clock.
fn deadline(time: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    Instant::now() + time.min(YEAR)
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
