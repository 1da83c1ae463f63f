//! Nodes that follow a join list. All times are simulated.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_proto::serf::{Command, Event, Outcome, Status};
use serfdom_proto::swim::{
    CommandId, Peer, SeedCommand, SeedEvent, SeedOrigin, SeedPurpose, SeedSettings, SeedState,
};
use serfdom_sim::{Attack, Base, Claim, Link, NodeIndex, Number, Sim, Stall};

const SECOND: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_secs(30);
const LIST: u64 = 1;

/// A cluster with the part of a driver that resolves join lists.
struct Cluster {
    sim: Sim,
    /// The nodes that the entries stand for. Without one, a lookup fails.
    listed: Vec<NodeIndex>,
    /// Whether the lookup of a further entry always fails.
    has_unknown_name: bool,
    origin: SeedOrigin,
    attempts: BTreeMap<NodeIndex, CommandId>,
    events: Vec<SeedEvent>,
}

impl Cluster {
    fn of(sim: Sim, listed: &[NodeIndex]) -> Self {
        Self {
            sim,
            listed: listed.into(),
            has_unknown_name: false,
            origin: SeedOrigin::Names,
            attempts: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    /// Nodes that list only themselves.
    fn apart(seed: u64, nodes: usize, listed: &[NodeIndex]) -> Self {
        let mut sim = Sim::new(seed);
        (0..nodes).for_each(|at| _ = sim.add(Sim::lan(at)).unwrap());
        Self::of(sim, listed)
    }

    fn send(&mut self, at: NodeIndex, command: SeedCommand) {
        self.sim.command(at, |_| Command::Seeds(LIST, command));
    }

    fn follow(&mut self, nodes: impl IntoIterator<Item = NodeIndex>) {
        let mut settings = SeedSettings::new(SeedPurpose::Join, INTERVAL);
        settings.has_sources = self.origin == SeedOrigin::Sources;
        for at in nodes {
            self.send(at, SeedCommand::Follow(settings));
        }
    }

    fn peers(&self) -> Vec<Peer> {
        self.listed.iter().map(|at| Peer { addr: self.sim.addr(*at), name: None }).collect()
    }

    fn pass(&mut self, at: NodeIndex, origin: SeedOrigin, state: impl Fn(&Peer) -> SeedState) {
        let peers = if origin == self.origin { self.peers() } else { Vec::new() };
        let seeds = peers.into_iter().map(|peer| (peer.clone(), state(&peer))).collect();
        let has_failed_lookup = origin == self.origin && (self.listed.is_empty() || self.has_unknown_name);
        self.send(at, SeedCommand::Found { origin, seeds, has_failed_lookup });
    }

    fn run(&mut self, time: Duration) {
        let until = self.sim.now() + time;
        while let Some((at, event)) = self.sim.advance(until) {
            match event {
                Event::Seeds(LIST, event) => self.handle(at, event),
                Event::Done { id, outcome: Outcome::Joined { contacted, .. } }
                    if self.attempts.get(&at) == Some(&id) =>
                {
                    let has_answered = |peer: &Peer| contacted.contains(&peer.addr);
                    self.pass(at, self.origin, |peer| {
                        if has_answered(peer) { SeedState::Answered } else { SeedState::Down }
                    });
                    self.send(at, SeedCommand::Attempted { has_answer: !contacted.is_empty() });
                }
                _ => {}
            }
        }
    }

    fn handle(&mut self, at: NodeIndex, event: SeedEvent) {
        match event {
            SeedEvent::Attempt { .. } => {
                let peers = self.peers();
                let id = self.sim.command(at, |id| Command::Join { id, peers, ignore_old: true });
                self.attempts.insert(at, id);
            }
            SeedEvent::LookUp(origin) => self.pass(at, origin, |_| SeedState::Untried),
            _ => {}
        }
        self.events.push(event);
    }

    fn count(&self, is_wanted: impl Fn(&SeedEvent) -> bool) -> usize {
        self.events.iter().filter(|event| is_wanted(event)).count()
    }

    fn attempts(&self) -> usize {
        self.count(|event| matches!(event, SeedEvent::Attempt { .. }))
    }

    fn is_one(&self) -> bool {
        let running: Vec<_> = (0..self.sim.node_count()).filter(|at| self.sim.is_up(*at)).collect();
        running.iter().all(|at| running.iter().all(|of| self.sim.status(*at, *of) == Status::Alive))
    }

    fn leave(&mut self, at: NodeIndex) {
        self.sim.command(at, |id| Command::Leave { id });
        self.run(3 * SECOND);
        self.sim.kill(at);
    }
}

fn in_each_size(test: impl Fn(u64, usize)) {
    for nodes in [2, 3, 5, 20] {
        (0..3).for_each(|seed| test(seed, nodes));
    }
}

#[test]
fn seed_that_starts_late_is_joined_within_two_seconds() {
    in_each_size(|seed, nodes| {
        let mut cluster = Cluster::apart(seed, nodes, &[0]);
        cluster.sim.kill(0);
        cluster.follow(1..nodes);
        cluster.run(40 * SECOND);

        cluster.sim.start(0).unwrap();
        cluster.run(2 * SECOND);

        assert!(cluster.is_one(), "{nodes} nodes, seed {seed}");
    });
}

#[test]
fn seed_that_has_left_is_back_within_two_seconds_of_its_start() {
    in_each_size(|seed, nodes| {
        let mut cluster = Cluster::apart(seed, nodes, &[0]);
        cluster.follow(1..nodes);
        cluster.run(5 * SECOND);
        cluster.leave(0);
        cluster.run(40 * SECOND);

        cluster.sim.start(0).unwrap();
        cluster.run(2 * SECOND);

        assert!(cluster.is_one(), "{nodes} nodes, seed {seed}");
        assert_eq!(cluster.attempts(), nodes - 1, "no node joins again after a leave");
    });
}

#[test]
fn seed_that_has_left_is_awaited_while_its_source_lacks_it() {
    in_each_size(|seed, nodes| {
        let mut cluster = Cluster::apart(seed, nodes, &[0]);
        cluster.origin = SeedOrigin::Sources;
        cluster.follow(1..nodes);
        cluster.run(5 * SECOND);
        cluster.leave(0);
        cluster.listed.clear();
        cluster.run(100 * SECOND);

        cluster.sim.start(0).unwrap();
        cluster.run(2 * SECOND);

        assert!(cluster.is_one(), "{nodes} nodes, seed {seed}");
    });
}

#[test]
fn name_that_has_never_answered_is_looked_up_again() {
    let mut cluster = Cluster::apart(1, 4, &[0, 1]);
    cluster.sim.power_off(0);
    cluster.follow([2]);
    cluster.run(100 * SECOND);

    cluster.listed = vec![3, 1];
    cluster.run(INTERVAL + 2 * SECOND);

    assert!(cluster.is_one());
}

#[test]
fn name_that_has_failed_for_long_does_not_end_the_lookups_of_a_lost_seed() {
    let mut cluster = Cluster::apart(1, 3, &[0]);
    cluster.has_unknown_name = true;
    cluster.follow([1]);
    cluster.run(3600 * SECOND);
    cluster.sim.kill(0);
    cluster.listed.clear();
    cluster.run(200 * SECOND);

    cluster.listed = vec![2];
    cluster.run(3 * SECOND);

    assert!(cluster.is_one());
}

#[test]
fn another_node_at_the_address_of_a_seed_that_has_left_is_not_joined() {
    let mut cluster = Cluster::apart(1, 3, &[0]);
    cluster.follow(1..3);
    cluster.run(5 * SECOND);
    cluster.leave(0);

    cluster.sim.start_with(0, |config| config.gossip.name = "stranger".into()).unwrap();
    cluster.run(600 * SECOND);

    assert_eq!(cluster.sim.node(0).unwrap().member_count(), 1);
}

#[test]
fn seed_that_an_operator_has_removed_is_not_called() {
    let mut cluster = Cluster::apart(1, 3, &[0]);
    cluster.follow(1..3);
    cluster.run(5 * SECOND);
    cluster.sim.kill(0);
    cluster.run(5 * SECOND);
    let name = cluster.sim.name(0);
    cluster.sim.command(1, |id| Command::ForceLeave { id, name, prune: true });
    cluster.run(60 * SECOND);

    cluster.sim.start(0).unwrap();
    cluster.run(600 * SECOND);

    assert_eq!(cluster.sim.node(0).unwrap().member_count(), 1);
}

#[test]
fn name_that_resolves_late_is_looked_up_every_two_seconds() {
    let mut cluster = Cluster::apart(1, 2, &[]);
    cluster.follow([1]);
    cluster.run(21 * SECOND);
    assert_eq!(cluster.count(|event| matches!(event, SeedEvent::LookUp(_))), 10);

    cluster.listed = vec![0];
    cluster.run(2 * SECOND);

    assert!(cluster.is_one());
}

#[test]
fn address_that_has_never_answered_is_joined_after_the_pings_have_ended() {
    let mut cluster = Cluster::apart(1, 3, &[0, 1]);
    cluster.sim.power_off(0);
    cluster.follow([2]);
    cluster.run(3600 * SECOND);

    cluster.sim.start(0).unwrap();
    cluster.run(INTERVAL + 2 * SECOND);

    assert!(cluster.is_one());
    assert_eq!(cluster.count(|event| *event == SeedEvent::SeedJoined(cluster.sim.addr(0))), 1);
}

#[test]
fn few_members_check_a_source_and_find_the_other_group() {
    let mut cluster = Cluster::of(Sim::converged(1, 20, &Sim::lan(0), Link::lan()).unwrap(), &[0]);
    let other = cluster.sim.add(Sim::lan(20)).unwrap();
    cluster.origin = SeedOrigin::Sources;
    cluster.follow(0..20);
    cluster.run(5 * SECOND);

    // The checks are due after 30, 90 and 210 seconds.
    cluster.listed.push(other);
    cluster.run(220 * SECOND);

    assert!(cluster.is_one());
    let checks = cluster.count(|event| *event == SeedEvent::LookUp(SeedOrigin::Sources));
    assert!((3..20).contains(&checks), "{checks}");
}

#[test]
fn node_that_has_lost_all_peers_joins_again_with_growing_pauses() {
    let mut cluster = Cluster::apart(1, 3, &[0]);
    cluster.follow([1]);
    cluster.run(5 * SECOND);
    cluster.sim.kill(0);
    cluster.run(1200 * SECOND);
    assert!((7..=12).contains(&cluster.attempts()), "{:?}", cluster.events);

    cluster.listed = vec![2];
    cluster.run(300 * SECOND);

    assert!(cluster.is_one());
}

#[test]
fn first_join_is_given_up_after_its_last_retry() {
    let mut cluster = Cluster::apart(1, 2, &[0]);
    cluster.sim.kill(0);
    let mut settings = SeedSettings::new(SeedPurpose::Join, INTERVAL);
    settings.retries_max = 2;
    cluster.send(1, SeedCommand::Follow(settings));
    cluster.run(3 * INTERVAL);

    cluster.sim.start(0).unwrap();
    cluster.run(3 * INTERVAL);

    assert_eq!((cluster.attempts(), cluster.events.last()), (3, Some(&SeedEvent::GaveUp)));
    assert!(!cluster.is_one());
}

#[test]
fn four_of_five_that_leave_and_return_together_are_listed_within_two_seconds() {
    for seed in 0..200 {
        let mut cluster = Cluster::apart(seed, 5, &[0, 1, 2]);
        cluster.follow(0..5);
        cluster.run(5 * SECOND);

        for at in 0..4 {
            cluster.sim.command(at, |id| Command::Leave { id });
        }
        cluster.run(2 * SECOND);
        (0..4).for_each(|at| cluster.sim.kill(at));
        for turn in 0..4 {
            let at = (turn + seed as usize) % 4;
            cluster.sim.start(at).unwrap();
            cluster.follow([at]);
            cluster.run(Duration::from_millis(seed % 30));
        }

        cluster.run(2 * SECOND);
        assert!(cluster.is_one(), "seed {seed}");
    }
}

/// The event clocks after four nodes have joined a seed before its own join. `forged` is sent to the cluster first.
fn clocks_after_early_joins(seed: u64, forged: Option<Claim>) -> Vec<u64> {
    let mut sim = Sim::new(seed);
    (0..7).for_each(|at| _ = sim.add(Sim::lan(at)).unwrap());
    if let Some(claim) = forged {
        let number = Number { base: Base::Highest, offset: 0 };
        let attack = Attack { to: 0, to_all: false, from: None, about: None, claim, number };
        sim.inject(0, attack.forge(&sim, 1).unwrap().message);
        sim.run(SECOND);
    }
    sim.command(0, |id| Command::UserEvent { id, name: "deploy".into(), payload: vec![], coalesce: false });
    // The gossip of the event ends before the others join.
    sim.join(1, 0);
    sim.run(10 * SECOND);
    (3..7).for_each(|at| _ = sim.join(at, at - 1));
    sim.run(SECOND);

    sim.join(2, 0);
    sim.run(SECOND);
    sim.nodes().map(|node| node.gauges().event_time).collect()
}

#[test]
fn nodes_that_join_a_seed_before_its_own_join_get_the_clocks_of_the_cluster() {
    for seed in 0..10 {
        assert_eq!(clocks_after_early_joins(seed, None), [2; 7], "seed {seed}");
        assert_eq!(
            clocks_after_early_joins(seed, Some(Claim::EventClock)),
            [(1 << 63) + 1; 7],
            "seed {seed}"
        );
    }
}

#[test]
fn few_members_look_up_a_name_whatever_the_size_of_the_cluster() {
    let mut cluster = Cluster::of(Sim::converged(1, 40, &Sim::lan(0), Link::lan()).unwrap(), &[0]);
    cluster.follow(0..40);
    cluster.run(10 * INTERVAL + 5 * SECOND);

    let lookups = cluster.count(|event| matches!(event, SeedEvent::LookUp(_)));
    assert!((15..50).contains(&lookups), "{lookups}");
}

#[test]
fn node_that_peers_bring_into_the_cluster_of_its_slow_seed_does_not_join_again() {
    // The last node is the only member of another cluster.
    for (seed, is_joined) in [(0, true), (4, false)] {
        let mut cluster = Cluster::of(Sim::converged(1, 4, &Sim::lan(0), Link::lan()).unwrap(), &[seed]);
        cluster.sim.add(Sim::lan(4)).unwrap();
        cluster.run(5 * SECOND);
        cluster.sim.kill(3);
        cluster.run(5 * SECOND);

        cluster.sim.stall_for(seed, Stall::Frozen, 3 * SECOND);
        cluster.sim.start_with(3, |config| config.gossip.stream_timeout = 2 * SECOND).unwrap();
        cluster.follow([3]);
        cluster.run(5 * SECOND / 2);

        assert_eq!(cluster.sim.status(3, 1), Status::Alive);
        let expected = if is_joined { SeedEvent::Joined } else { SeedEvent::Retry(INTERVAL) };
        assert_eq!(cluster.events.last(), Some(&expected));
    }
}
