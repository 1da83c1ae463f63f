//! A cluster of [`Membership`] nodes on a [`Testbed`], with conveniences for tests. It keeps the events of
//! each node.

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{
    Address, Command, CommandId, Config, Delegate, Event, Gossip, Membership, Name, Outcome, Peer, State,
};
use serfdom_sim::{Fault, Latency, Link, Stall, Testbed};

use crate::swim::process::Process;

/// One-way latency of each packet.
const LATENCY: Duration = Duration::from_millis(1);

/// A cluster in memory. The same seed gives the same run.
pub(crate) struct Net {
    pub(crate) testbed: Testbed<Process>,
    /// The events of each node, including those before a restart.
    events: Vec<Vec<Event>>,
    seed: u8,
}

pub(crate) fn address(i: usize) -> Address {
    Address::new(&[10, 0, (i >> 8) as u8, i as u8], 7946)
}

pub(crate) fn name(i: usize) -> Name {
    format!("n{i}").as_str().into()
}

pub(crate) fn config(i: usize) -> Config {
    Config { compression: false, ..Config::lan(name(i), address(i)) }
}

pub(crate) fn secs(s: f64) -> Duration {
    Duration::from_secs_f64(s)
}

impl Net {
    pub(crate) fn new() -> Self {
        Self::of(0)
    }

    /// `n` nodes of the LAN profile, not joined.
    pub(crate) fn of(n: usize) -> Self {
        Self::seeded(n, 0)
    }

    /// The same, with another seed for the nodes. That of the network stays.
    pub(crate) fn seeded(n: usize, seed: u8) -> Self {
        let mut testbed = Testbed::new(0);
        testbed.network_mut().link =
            Link { latency: Latency::Fixed(LATENCY), jitter: Duration::ZERO, ..Link::lan() };

        let mut net = Self { testbed, events: Vec::new(), seed };
        for i in 0..n {
            net.add(config(i));
        }
        net
    }

    /// `n` nodes, not joined. Each has a certificate for its name, and verifies those of its peers.
    pub(crate) fn certified(n: usize) -> Self {
        let mut net = Self::new();
        for i in 0..n {
            net.add(Config { verify_names: true, ..config(i) });
        }
        net
    }

    /// `n` nodes of the LAN profile that have joined and list each other.
    pub(crate) fn joined(n: usize) -> Self {
        let mut net = Self::of(n);
        for i in 1..n {
            net.join(i, 0).expect("the first node answers");
        }

        net.until(secs(30.0), "all members know each other", |net| {
            net.nodes().all(|node| node.members().present() == n)
        });
        net.until(secs(30.0), "queues are empty", |net| net.nodes().all(|node| node.queued() == 0));
        net
    }

    pub(crate) fn add(&mut self, config: Config) -> usize {
        self.add_with(config, Box::new(()))
    }

    pub(crate) fn add_with(&mut self, config: Config, delegate: Box<dyn Delegate + Send>) -> usize {
        let mut seed = [self.seed; 32];
        seed[..8].copy_from_slice(&(self.node_count() as u64 + 1).to_le_bytes());

        let addr = config.advertise.clone();
        let process = self.create_process(config, seed, delegate);

        self.events.push(Vec::new());
        let node = self.testbed.add(addr, process);
        self.collect_events();
        node
    }

    /// Replaces the process of a node. Its streams are reset.
    pub(crate) fn restart(&mut self, node: usize, config: Config) {
        let process = self.create_process(config, [200 + node as u8; 32], Box::new(()));
        // A suspended process must not run again before it is replaced.
        self.testbed.network_mut().faults.remove(&node);
        self.testbed.start(node, process);
        self.collect_events();
    }

    fn create_process(&self, config: Config, seed: [u8; 32], delegate: Box<dyn Delegate + Send>) -> Process {
        let membership = Membership::new(config, seed, self.testbed.now(), delegate);
        Process::new(membership.expect("the configuration is valid"))
    }

    /// Suspends the whole host of a node: its deadlines wait, and all its packets are lost.
    pub(crate) fn suspend(&mut self, node: usize) {
        let fault = Fault { loss_in: 1.0, loss_out: 1.0, refuses_streams: false };
        self.testbed.network_mut().faults.insert(node, fault);
        self.testbed.stall(node, Stall::Frozen);
    }

    /// Ends [`Net::suspend`].
    pub(crate) fn resume(&mut self, node: usize) {
        self.testbed.network_mut().faults.remove(&node);
        self.testbed.resume(node);
        self.collect_events();
    }

    /// Loses all datagrams to this node, and to no other. Its streams still work.
    pub(crate) fn block_datagrams_to(&mut self, node: usize) {
        let pair_link = move |_, to, link| if to == node { Link { mtu: Some(0), ..link } } else { link };
        self.testbed.network_mut().pair_link = Some(Arc::new(pair_link));
    }

    /// Loses all packets between two nodes.
    pub(crate) fn cut(&mut self, a: usize, b: usize) {
        self.testbed.network_mut().cuts.extend([(a, b), (b, a)]);
    }

    /// Removes all cuts.
    pub(crate) fn restore_links(&mut self) {
        self.testbed.network_mut().cuts.clear();
    }

    /// Sets the share of packets that are lost, from 0 to 1.
    pub(crate) fn set_loss(&mut self, loss: f64) {
        self.testbed.network_mut().link.loss = loss;
    }

    pub(crate) fn command(&mut self, node: usize, make: impl FnOnce(CommandId) -> Command) -> CommandId {
        let id = self.testbed.command(node, make);
        self.collect_events();
        id
    }

    pub(crate) fn start_join(&mut self, node: usize, to: usize) -> CommandId {
        let peer = Peer { addr: self.testbed.addr(to).clone(), name: None };
        self.command(node, |id| Command::Join { id, peers: vec![peer] })
    }

    /// Joins and waits for the outcome. Returns the number of nodes contacted, or the error.
    pub(crate) fn join(&mut self, node: usize, to: usize) -> Result<usize, String> {
        let id = self.start_join(node, to);
        match self.outcome(node, id) {
            Outcome::Joined { contacted, failed } if contacted.is_empty() => Err(failed[0].1.to_string()),
            Outcome::Joined { contacted, .. } => Ok(contacted.len()),
            other => panic!("no answer to a join: {other:?}"),
        }
    }

    /// Runs until the command has an outcome.
    pub(crate) fn outcome(&mut self, node: usize, id: CommandId) -> Outcome {
        let find = |net: &Self| {
            net.events(node).iter().find_map(|e| match e {
                Event::Done { id: done, outcome } if *done == id => Some(outcome.clone()),
                _ => None,
            })
        };
        self.until(secs(120.0), "the command is answered", |net| find(net).is_some());
        find(self).expect("it was there")
    }

    /// Runs the cluster for this long.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.testbed.now() + time;
        while self.testbed.step(end) {
            self.collect_events();
        }
    }

    /// Runs until `holds` returns true, and returns the time needed. Panics if that exceeds `limit`.
    pub(crate) fn until(&mut self, limit: Duration, what: &str, holds: impl Fn(&Self) -> bool) -> Duration {
        let begin = self.testbed.now();
        while !holds(self) {
            let is_in_time = self.testbed.step(begin + limit);
            assert!(is_in_time, "not within {limit:?}: {what}");
            self.collect_events();
        }
        self.testbed.now().since(begin)
    }

    fn collect_events(&mut self) {
        while let Some((node, event)) = self.testbed.take_event() {
            self.events[node].push(event);
        }
    }

    pub(crate) fn node_count(&self) -> usize {
        self.testbed.host_count()
    }

    pub(crate) fn process(&self, node: usize) -> &Process {
        self.testbed.machine(node).expect("the node is up")
    }

    /// The gossip layer of a node.
    pub(crate) fn node(&self, node: usize) -> &Gossip {
        self.process(node).membership.gossip()
    }

    /// The gossip layers of all nodes.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Gossip> {
        self.testbed.machines().map(|process| process.membership.gossip())
    }

    /// All events that a node has reported.
    pub(crate) fn events(&self, node: usize) -> &[Event] {
        &self.events[node]
    }

    pub(crate) fn state(&self, at: usize, of: usize) -> Option<State> {
        self.node(at).members().get(name(of).as_bytes()).map(|m| m.state)
    }

    pub(crate) fn joined_events(&self, at: usize, of: usize) -> usize {
        let joined = |e: &&Event| matches!(e, Event::Joined(m) if m.name == name(of));
        self.events(at).iter().filter(joined).count()
    }
}
