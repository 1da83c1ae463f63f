//! Pings to members that this node has lost recently. A restarted node may have no state and no join address, so only
//! its former peers can find it. A ping costs far less than the push/pull of `reconnect.rs`, so it can be frequent.
//!
//! In each round, the whole cluster sends about [`PINGS_PER_ROUND`] pings to each lost member. That number halves
//! every [`HALF_LIFE`]. A ping names the member and carries no gossip. An ack starts a push/pull.

use crate::prelude::*;
use crate::serf::{Node, NodeState, Task};
use crate::swim::{Address, CommandId, Cx, ExchangeError, Instant, LoggedName, Name, Peer, Rng, Severity};

/// Time between two rounds.
const ROUND: Duration = Duration::from_millis(500);
/// With this many, all nodes together miss a member in three rounds once in 8,000 times.
const PINGS_PER_ROUND: f64 = 3.0;
/// Most machines reboot in this time.
const HALF_LIFE: Duration = Duration::from_secs(5 * 60);
/// After this many halvings, pings would be rarer than the calls of `reconnect.rs`.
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
pub(crate) struct Recall {
    lost: VecDeque<LostMember>,
    next_round: Instant,
    /// The pings that wait for an ack.
    pings: BTreeMap<CommandId, Peer>,
    /// One push/pull starts per round, because it usually brings back all members of a partition.
    has_joined_in_round: bool,
}

impl Recall {
    pub(crate) fn insert(&mut self, now: Instant, name: &Name, addr: &Address) {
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

    pub(crate) fn remove(&mut self, name: &[u8]) {
        self.lost.retain(|member| member.name.as_bytes() != name);
    }

    /// Stops the pings to an address that another node uses. That node would log each of them.
    pub(crate) fn remove_address(&mut self, addr: &Address) {
        self.lost.retain(|member| member.addr != *addr);
    }

    /// Chooses the members to ping in this round. `present` nodes, this one included, share the work.
    fn begin_round(&mut self, now: Instant, age_max: Duration, present: usize, rng: &mut Rng) -> Vec<Peer> {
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

    /// Handles the end of a ping. Returns the member to exchange states with, if any.
    fn ping_ended(&mut self, id: CommandId, has_answered: bool) -> Option<Peer> {
        let peer = self.pings.remove(&id)?;
        if !has_answered || self.has_joined_in_round {
            return None;
        }

        let member = self.lost.iter_mut().find(|member| member.name.as_bytes() == peer.name())?;
        member.setbacks += 1;
        self.has_joined_in_round = true;
        Some(peer)
    }
}

impl Node {
    /// The time of the next round. None while no member is lost, and if this node does not probe.
    pub(crate) fn recall_at(&self) -> Option<Instant> {
        let serf = &self.serf;
        let is_enabled = serf.state == NodeState::Alive && !serf.config.gossip.probe_interval.is_zero();
        (is_enabled && !serf.recall.lost.is_empty()).then_some(serf.recall.next_round)
    }

    pub(crate) fn recall_round(&mut self) {
        let serf = &mut self.serf;
        let (now, age_max) = (serf.now, serf.config.reconnect_timeout);
        for peer in serf.recall.begin_round(now, age_max, serf.table.present(), &mut serf.rng) {
            let id = self.add_task(Task::Recall, None);
            self.serf.recall.pings.insert(id, peer.clone());
            self.gossip.ping_on_request(&mut Cx::new(now, &mut self.serf, None), id, peer, false);
        }
    }

    pub(crate) fn recall_ping_ended(&mut self, id: CommandId, has_answered: bool) {
        let Some(peer) = self.serf.recall.ping_ended(id, has_answered) else { return };
        if self.state() != NodeState::Alive {
            return;
        }

        self.serf.stats.reconnects += 1;
        let text = format_args!("attempting reconnect to {} {}", LoggedName(peer.name()), peer.addr);
        self.serf.log(Severity::Info, text);
        self.gossip_join(Task::Reconnect, vec![peer]);
    }

    /// Handles the failures of a call to a lost member.
    pub(crate) fn reconnect_failed(&mut self, failures: &[(Address, ExchangeError)]) {
        for (addr, error) in failures {
            let is_other_node = matches!(
                error,
                ExchangeError::OtherNode(_) | ExchangeError::Remote(_) | ExchangeError::Malformed(_)
            );
            if is_other_node {
                self.serf.recall.remove_address(addr);
            }
        }
    }
}

#[cfg(test)]
mod tests {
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
                recall.pings.insert(CommandId(1), peer);
                joins += u32::from(recall.ping_ended(CommandId(1), true).is_some());
            }
        }
        assert_eq!(joins, HALVINGS_MAX);
    }
}
