//! Random scenarios: the nodes, the network, and a list of timed actions. A scenario is drawn from a seed.
//! The seed and the numbers of the kept actions are enough to replay it.

use std::time::Duration;

use serfdom_proto::swim::{Instant, Rng};

use crate::{Attack, Latency, Link, NodeIndex, Stall, random};

/// No action happens before this time, so that the cluster can form.
pub(crate) const FORMED: Instant = Instant::from_nanos(20_000_000_000);

/// An action of a scenario: a fault, a command or a hostile message.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Action {
    /// The process of a node is killed.
    Kill(NodeIndex),
    /// The host of a node loses power.
    PowerOff(NodeIndex),
    /// A node that is down starts again. If its snapshot file names no other members, it joins the running nodes.
    Start(NodeIndex),
    /// A node stalls for this time.
    Stall(NodeIndex, Stall, Duration),
    /// A node needs this time for each received message, for 20 seconds.
    Slow(NodeIndex, Duration),
    /// The clock of a node runs faster or slower, in parts per million.
    Pace(NodeIndex, i32),
    /// A node leaves. Its process ends 22 seconds later.
    Leave(NodeIndex),
    /// The first node force-leaves the second one. The flag also prunes it.
    ForceLeave(NodeIndex, NodeIndex, bool),
    /// A node changes its tags.
    Tags(NodeIndex),
    /// A node fires a user event.
    Event(NodeIndex),
    /// A node sends a query to all members.
    Query(NodeIndex),
    /// All packets from the first node to the second one are lost.
    Cut(NodeIndex, NodeIndex),
    /// The cluster is split into two partitions. Bit `i % 32` of the number is the partition of node `i`.
    Split(u32),
    /// The connection of a node becomes lossy: the share lost of outgoing and of incoming packets.
    Bad(NodeIndex, f64, f64),
    /// The firewall of a node refuses all incoming streams.
    Refuse(NodeIndex),
    /// Every link loses this share of packets.
    Loss(f64),
    /// All network faults end, and no link loses packets.
    Heal,
    /// A hostile message is sent.
    Attack(Attack),
    /// A node receives up to 64 datagrams and one stream message again that any node received earlier. The
    /// number selects the first one in the record.
    Replay(NodeIndex, u32),
    /// A node and its snapshot file are lost. A node with another name starts at the same address.
    Replace(NodeIndex),
}

/// The nodes, the network and the actions of a simulation. [`run_scenario`](crate::run_scenario) runs it.
///
/// # Examples
///
/// ```
/// use serfdom_sim::{Scenario, run_scenario};
///
/// // A scenario with three nodes, reduced to its first two actions.
/// let scenario = Scenario::draw(7, 3).keeping(&[0, 1]);
/// assert_eq!(scenario.actions.len(), 2);
///
/// match run_scenario(&scenario, None) {
///     Ok(completed) => println!("digest {:016x} after {:?}", completed.digest, completed.time),
///     Err(violation) => panic!("seed {}: {violation}", scenario.seed),
/// }
/// ```
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The seed that the scenario was drawn from.
    pub seed: u64,
    /// Number of nodes.
    pub nodes: usize,
    /// The link between all nodes.
    pub link: Link,
    /// Whether failed and left members are removed within 2 minutes instead of after a day.
    pub forgetful: bool,
    /// Whether nodes keep a snapshot file and read it when they restart.
    pub files: bool,
    /// The actions with their times. They are not sorted by time: see [`Scenario::draw`].
    pub actions: Vec<(Instant, Action)>,
}

impl Scenario {
    /// Draws the scenario of a seed, with 3 to `most` nodes. Half of the scenarios have hostile actions. These are last
    /// in the list and use their own random numbers, so the other actions are the same with and without them.
    pub fn draw(seed: u64, most: usize) -> Self {
        let rng = &mut random(seed, 0x7363_656e, 0);
        let (nodes, link, forgetful) = (3 + rng.below(most.max(3) - 2), draw_link(rng), rng.below(4) == 0);
        let (count, mut last, mut actions) = (5 + rng.below(40), FORMED, Vec::new());
        // A third of the scenarios have one kind of fault only.
        let theme = (rng.below(3) == 0).then(|| pick(rng, &THEMES));
        for _ in 0..count {
            last += Duration::from_millis(rng.below(6000) as u64);
            actions.push((last, draw_action(rng, nodes, theme)));
        }
        let (files, rng) = (rng.below(2) == 0, &mut random(seed, 0x686f_7374, 0));
        let hostile = if rng.below(2) == 0 { 1 + rng.below(16) } else { 0 };
        for _ in 0..hostile {
            actions.push((FORMED + rng.duration(last.since(FORMED)), draw_hostile_action(rng, nodes)));
        }
        Self { seed, nodes, link, forgetful, files, actions }
    }

    /// The same scenario with only these actions, given by their numbers.
    pub fn keeping(&self, kept: &[usize]) -> Self {
        let actions = kept.iter().filter_map(|i| self.actions.get(*i).copied()).collect();
        Self { actions, ..self.clone() }
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len())]
}

fn draw_link(rng: &mut Rng) -> Link {
    let ms = Duration::from_millis;
    let latency = match rng.below(4) {
        0 => Latency::Fixed(Duration::from_micros(200)),
        1 => Latency::Uniform(ms(1), ms(30)),
        2 => Latency::Normal { mean: ms(20), deviation: ms(8) },
        _ => Latency::LogNormal { median: ms(15), sigma: 0.8 },
    };
    let (jitter, loss) = (ms(pick(rng, &[0, 2])), pick(rng, &[0.0, 0.0, 0.01, 0.05]));
    let (duplication, reordering) = (pick(rng, &[0.0, 0.0, 0.05]), pick(rng, &[0.0, 0.0, 0.1]));
    Link { latency, jitter, loss, duplication, reordering, ..Link::lan() }
}

/// The kinds of [`draw_action`] that a scenario with one theme draws from.
const THEMES: [&[usize]; 5] = [
    &[0, 0, 1, 2, 2, 2, 6, 8],            // restarts
    &[11, 11, 12, 12, 13, 14, 15, 15, 9], // network faults
    &[3, 3, 3, 4, 5, 9, 10],              // slow processes
    &[6, 7, 7, 8, 2, 0, 9],               // operator commands
    &[8, 9, 9, 10],                       // events and queries without faults
];

fn draw_action(rng: &mut Rng, nodes: usize, theme: Option<&[usize]>) -> Action {
    let (at, ms) = (rng.below(nodes), Duration::from_millis);
    let other = (at + 1 + rng.below(nodes - 1)) % nodes;
    let kind = if let Some(kinds) = theme { pick(rng, kinds) } else { rng.below(18) };
    match kind {
        0 => Action::Kill(at),
        1 => Action::PowerOff(at),
        2 => Action::Start(at),
        3 => Action::Stall(at, pick(rng, &[Stall::Frozen, Stall::Deaf]), ms(100 << rng.below(10))),
        4 => Action::Slow(at, ms(1 << rng.below(9))),
        5 => Action::Pace(at, pick(rng, &[-100_000, -500, 500, 100_000])),
        6 => Action::Leave(at),
        7 => Action::ForceLeave(at, other, rng.below(3) == 0),
        8 => Action::Tags(at),
        10 => Action::Query(at),
        11 => Action::Cut(at, other),
        12 => Action::Split(rng.next_u32()),
        13 => Action::Bad(at, pick(rng, &[0.0, 0.8, 1.0]), pick(rng, &[0.0, 0.8, 1.0])),
        14 => Action::Loss(pick(rng, &[0.0, 0.1, 0.3])),
        15 => Action::Heal,
        _ => Action::Event(at),
    }
}

fn draw_hostile_action(rng: &mut Rng, nodes: usize) -> Action {
    match rng.below(9) {
        0 => Action::Replay(rng.below(nodes), rng.next_u32()),
        1 => Action::Replace(rng.below(nodes)),
        2 => Action::Refuse(rng.below(nodes)),
        _ => Action::Attack(Attack::draw(rng, nodes)),
    }
}
