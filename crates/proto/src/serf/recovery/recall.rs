//! Pings to members that this node has lost recently. A restarted node may have no state and no join address,
//! so only its former peers can find it. A ping costs far less than the push/pull of `reconnect.rs`, so it
//! can be frequent.
//!
//! In each round, the whole cluster sends about [`PINGS_PER_ROUND`] pings to each lost member. That number
//! halves every [`HALF_LIFE`]. A ping names the member and carries no gossip. An ack starts a push/pull.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::{Address, Instant, Name, Peer, Rng};

/// Time between two rounds.
const ROUND: Duration = Duration::from_millis(500);
/// With this many, all nodes together miss a member in three rounds once in 8,000 times.
const PINGS_PER_ROUND: f64 = 3.0;
/// Most machines reboot in this time.
const HALF_LIFE: Duration = Duration::from_secs(5 * 60);
/// After this many halvings, pings would be rarer than the attempts of `reconnect.rs`.
const HALVINGS_MAX: u32 = 8;
/// Most pings of one node in a round.
const PINGS_MAX: usize = 8;
/// Most lost members that are stored. The oldest entry is dropped first.
const LOST_MAX: usize = 256;
/// Most bytes of the name and the host of a lost member together.
const LOST_LEN_MAX: usize = 512;

#[derive(Debug)]
struct LostMember {
    name: Name,
    addr: Address,
    since: Instant,
    /// Push/pulls that have not brought the member back. Each one counts as a halving.
    setbacks: u32,
}

impl LostMember {
    fn halvings(&self, now: Instant) -> u32 {
        let half_lives = now.since(self.since).as_secs() / HALF_LIFE.as_secs();
        self.setbacks.saturating_add(u32::try_from(half_lives).unwrap_or(u32::MAX))
    }
}

/// The recently lost members, and the pings to them.
#[derive(Debug, Default)]
pub(super) struct Recall {
    lost: VecDeque<LostMember>,
    next_round: Instant,
    /// One push/pull starts per round, because it usually brings back all members of a partition.
    has_joined_in_round: bool,
}

impl Recall {
    pub(super) fn insert(&mut self, now: Instant, name: &Name, addr: &Address) {
        let len = name.as_bytes().len();
        // Without a name, any node at the address would answer.
        if len == 0 || len + addr.host.as_bytes().len() > LOST_LEN_MAX {
            return;
        }

        if self.lost.is_empty() {
            self.next_round = now + ROUND;
        }
        self.remove(name.as_bytes());
        if self.lost.len() >= LOST_MAX {
            self.lost.pop_front();
        }
        self.lost.push_back(LostMember { name: name.clone(), addr: addr.clone(), since: now, setbacks: 0 });
    }

    pub(super) fn remove(&mut self, name: &[u8]) {
        self.lost.retain(|member| member.name.as_bytes() != name);
    }

    /// Stops the pings to an address that another node uses. That node would log each of them.
    pub(super) fn remove_address(&mut self, addr: &Address) {
        self.lost.retain(|member| member.addr != *addr);
    }

    /// The time of the next round. None while no member is lost.
    pub(super) fn next_round(&self) -> Option<Instant> {
        if self.lost.is_empty() { None } else { Some(self.next_round) }
    }

    /// Chooses the members to ping in this round. `present` nodes, this one included, share the work.
    pub(super) fn begin_round(
        &mut self,
        now: Instant,
        age_max: Duration,
        present: usize,
        rng: &mut Rng,
    ) -> Vec<Peer> {
        self.next_round = now + ROUND;
        self.has_joined_in_round = false;
        self.lost.retain(|member| member.halvings(now) < HALVINGS_MAX && now.since(member.since) < age_max);

        let mut chosen = Vec::new();
        for member in &self.lost {
            let pings = PINGS_PER_ROUND / f64::from(1 << member.halvings(now));
            if rng.unit() * (present as f64) < pings {
                chosen.push(Peer::new(member.addr.clone(), member.name.clone()));
            }
        }
        rng.shuffle(&mut chosen);
        chosen.truncate(PINGS_MAX);
        chosen
    }

    /// Handles the ack of a lost member. Returns whether to exchange states with it.
    pub(super) fn record_answer(&mut self, name: &[u8]) -> bool {
        if self.has_joined_in_round {
            return false;
        }
        let Some(member) = self.lost.iter_mut().find(|member| member.name.as_bytes() == name) else {
            return false;
        };

        member.setbacks += 1;
        self.has_joined_in_round = true;
        true
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    fn recall(members: usize) -> Recall {
        let mut recall = Recall::default();
        for i in 0..members {
            recall.insert(Instant::ZERO, &format!("n{i}").as_str().into(), &Address::new(&[10, 0, 0, 1], 1));
        }
        recall
    }

    /// The pings of one node in 1,000 rounds at this time.
    fn pings(recall: &mut Recall, time: Duration, present: usize) -> usize {
        let mut rng = Rng::from_seed([1; 32]);
        (0..1000)
            .map(|_| recall.begin_round(Instant::ZERO + time, Duration::MAX, present, &mut rng).len())
            .sum()
    }

    #[test]
    fn pings_fall_with_the_size_of_the_cluster_and_with_time() {
        let mut recall = recall(1);
        assert_eq!(pings(&mut recall, Duration::ZERO, 3), 1000);
        assert!((250..350).contains(&pings(&mut recall, Duration::ZERO, 10)));
        assert!((110..190).contains(&pings(&mut recall, HALF_LIFE, 10)));
        assert_eq!(pings(&mut recall, HALVINGS_MAX * HALF_LIFE, 1), 0);
        assert!(recall.lost.is_empty());
    }

    #[test]
    fn pings_and_stored_members_are_limited() {
        let mut recall = recall(LOST_MAX + 1);
        assert_eq!((recall.lost.len(), recall.lost[0].name == "n1"), (LOST_MAX, true));
        assert_eq!(pings(&mut recall, Duration::ZERO, 1), 1000 * PINGS_MAX);
    }

    #[test]
    fn member_that_answers_but_does_not_return_is_given_up() {
        let (mut recall, mut rng) = (recall(1), Rng::from_seed([1; 32]));
        let mut joins = 0;
        for _ in 0..10_000 {
            for peer in recall.begin_round(Instant::ZERO, Duration::MAX, 1, &mut rng) {
                joins += u32::from(recall.record_answer(peer.name()));
            }
        }
        assert_eq!(joins, HALVINGS_MAX);
    }
}
