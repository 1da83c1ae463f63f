//! The properties of the virtual network: which nodes reach each other, and with what latency and loss.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::Rng;

/// Index of a node in the simulation. 0 is the node that was added first.
pub type NodeIndex = usize;

/// A distribution of latencies.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Latency {
    /// Every packet takes this time.
    Fixed(Duration),
    /// Uniform between the two values.
    Uniform(Duration, Duration),
    /// A normal distribution, cut off at zero.
    Normal {
        /// The mean, before values below zero are cut off.
        mean: Duration,
        /// The standard deviation. About 95 % of the values are within twice this time of the mean.
        deviation: Duration,
    },
    /// A log-normal distribution. It has a heavy tail: few values are far above the median, at most 1000 times.
    LogNormal {
        /// The latency that half of the packets exceed.
        median: Duration,
        /// The standard deviation of the logarithm: 0.5 is moderate, 1 is extreme.
        sigma: f64,
    },
}

impl Latency {
    /// Draws a random latency. Uses `libm`, so that the same seed gives the same result on every platform.
    ///
    /// # Panics
    ///
    /// If the latency is too long for a [`Duration`].
    pub fn draw(&self, rng: &mut Rng) -> Duration {
        // The standard normal distribution, by the Box-Muller transform.
        let mut normal = || {
            let (a, b) = (1.0 - rng.unit(), rng.unit());
            libm::sqrt(-2.0 * libm::log(a)) * libm::cos(std::f64::consts::TAU * b)
        };
        match *self {
            Self::Fixed(time) => time,
            Self::Uniform(least, most) => least + rng.duration(most.saturating_sub(least)),
            Self::Normal { mean, deviation } => {
                Duration::from_secs_f64((mean.as_secs_f64() + deviation.as_secs_f64() * normal()).max(0.0))
            }
            Self::LogNormal { median, sigma } => median.mul_f64(libm::exp(sigma * normal()).min(1e3)),
        }
    }
}

/// The properties of a link from one node to another. Shares are between 0 and 1.
///
/// ```
/// use serfdom_sim::{Link, Sim};
///
/// let mut sim = Sim::new(1);
/// sim.network.link = Link { mtu: Some(1200), ..Link::lossy(0.05) };
/// ```
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Link {
    /// The latency of each packet.
    pub latency: Latency,
    /// The upper limit of a random delay that is added to the latency. Streams keep their order.
    pub jitter: Duration,
    /// Share of packets that are lost. Lost packets of streams are retransmitted, which takes time.
    pub loss: f64,
    /// Share of datagrams that are duplicated.
    pub duplication: f64,
    /// Share of datagrams that are delayed by up to 4 times their latency, so that later ones overtake them.
    pub reordering: f64,
    /// Bytes that a node can send per second. All links of the node that have a limit share it. `None` is unlimited.
    pub bandwidth: Option<u64>,
    /// Maximum payload of a datagram in bytes. Longer datagrams are lost. `None` is unlimited.
    pub mtu: Option<usize>,
}

impl Default for Link {
    fn default() -> Self {
        Self::lan()
    }
}

impl Link {
    /// A local network: 0.3 to 0.5 ms latency and no loss.
    pub fn lan() -> Self {
        Self::lossy(0.0)
    }

    /// [`Link::lan`] with this share of packets lost.
    pub fn lossy(loss: f64) -> Self {
        let (latency, jitter) = (Latency::Fixed(Duration::from_micros(300)), Duration::from_micros(200));
        Self { latency, jitter, loss, duplication: 0.0, reordering: 0.0, bandwidth: None, mtu: None }
    }

    /// The latency of one packet, without the delay by limited bandwidth.
    pub(crate) fn time(&self, rng: &mut Rng) -> Duration {
        let time = self.latency.draw(rng);
        if self.jitter.is_zero() { time } else { time + rng.duration(self.jitter) }
    }
}

/// Faults of one node's network connection.
///
/// ```
/// use serfdom_sim::{Fault, Sim};
///
/// let mut sim = Sim::new(1);
/// let deaf = sim.add(Sim::lan(0)).unwrap();
/// sim.network.faults.insert(deaf, Fault { loss_in: 1.0, ..Fault::default() });
/// ```
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Fault {
    /// Share of outgoing packets that are lost.
    pub loss_out: f64,
    /// Share of incoming packets that are lost.
    pub loss_in: f64,
    /// Whether the node's firewall refuses all incoming streams.
    pub refuses_streams: bool,
}

/// Returns the link from one node to another. The last argument is [`Network::link`].
pub type PairLink = Arc<dyn Fn(NodeIndex, NodeIndex, Link) -> Link + Send + Sync>;

/// The virtual network: which nodes can reach each other, and with what latency and loss.
///
/// # Examples
///
/// ```
/// use serfdom_sim::{Link, Network};
///
/// let mut network = Network { link: Link::lossy(0.5), ..Network::default() };
/// network.cuts.insert((0, 1));
/// assert_eq!(network.link(0, 1).loss, 1.0);
/// assert_eq!(network.link(1, 0).loss, 0.5);
/// ```
#[derive(Default, derive_more::Debug)]
pub struct Network {
    /// The link between all nodes.
    pub link: Link,
    /// Changes the link for single pairs of nodes. It can model zones, or positions on a map.
    #[debug(skip)]
    pub pair_link: Option<PairLink>,
    /// Nodes in different partitions cannot reach each other. A node that is not listed is in partition 0.
    pub partitions: BTreeMap<NodeIndex, u32>,
    /// Senders and recipients between which all packets are lost. The opposite direction is not affected.
    pub cuts: BTreeSet<(NodeIndex, NodeIndex)>,
    /// Faults of single nodes.
    pub faults: BTreeMap<NodeIndex, Fault>,
}

impl Network {
    /// Removes all partitions, cuts and faults of nodes. Links do not change.
    pub fn heal(&mut self) {
        (self.partitions, self.cuts, self.faults) = Default::default();
    }

    /// The link from one node to another. Its loss includes all faults. A node always reaches itself.
    pub fn link(&self, from: NodeIndex, to: NodeIndex) -> Link {
        let link = self.pair_link.as_ref().map_or(self.link, |pair_link| pair_link(from, to, self.link));
        let partition = |at| self.partitions.get(&at).copied().unwrap_or_default();
        let fault = |at| self.faults.get(&at).copied().unwrap_or_default();
        let is_cut = partition(from) != partition(to) || self.cuts.contains(&(from, to));
        let passing = (1.0 - link.loss) * (1.0 - fault(from).loss_out) * (1.0 - fault(to).loss_in);
        let loss = if is_cut { 1.0 } else { 1.0 - passing };
        Link { loss: if from == to { 0.0 } else { loss }, ..link }
    }
}

/// Counters of the network traffic since the start of the simulation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Traffic {
    /// Datagrams sent.
    pub datagrams: u64,
    /// Bytes of all datagrams and streams, headers included.
    pub bytes: u64,
    /// Datagrams that reached a node.
    pub delivered: u64,
    /// Datagrams lost in the network, duplicates and datagrams above the MTU included.
    pub lost: u64,
    /// Datagrams dropped because a buffer was full: at a stalled or slow node, or at a slow network interface.
    pub dropped: u64,
    /// Bytes sent over streams, headers included.
    pub stream_bytes: u64,
    /// Processed events of the simulation, such as deadlines, datagrams and stream data.
    pub steps: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drawn_latencies_have_the_expected_means() {
        let mut rng = Rng::from_seed([3; 32]);
        let ms = Duration::from_millis;
        let mean = |latency: Latency, rng: &mut Rng| {
            (0..20_000).map(|_| latency.draw(rng).as_secs_f64()).sum::<f64>() / 20_000.0
        };
        assert_eq!(Latency::Fixed(ms(7)).draw(&mut rng), ms(7));
        let uniform = mean(Latency::Uniform(ms(10), ms(30)), &mut rng);
        assert!((0.0198..0.0202).contains(&uniform), "{uniform}");
        let normal = mean(Latency::Normal { mean: ms(50), deviation: ms(5) }, &mut rng);
        assert!((0.0495..0.0505).contains(&normal), "{normal}");
        // The mean of a log-normal is the median times e^(sigma²/2).
        let heavy = mean(Latency::LogNormal { median: ms(40), sigma: 0.5 }, &mut rng);
        assert!((0.0440..0.0466).contains(&heavy), "{heavy}");
    }

    #[test]
    fn losses_combine_and_cuts_affect_one_direction() {
        let loss = |network: &Network, from, to| network.link(from, to).loss;
        let mut network = Network { link: Link::lossy(0.5), ..Network::default() };
        network.faults.insert(1, Fault { loss_out: 0.5, ..Fault::default() });
        assert_eq!((loss(&network, 0, 2), loss(&network, 1, 2), loss(&network, 2, 1)), (0.5, 0.75, 0.5));
        network.cuts.insert((0, 2));
        assert_eq!((loss(&network, 0, 2), loss(&network, 2, 0)), (1.0, 0.5));
        network.partitions.insert(3, 1);
        assert_eq!((loss(&network, 3, 0), loss(&network, 0, 3), loss(&network, 3, 3)), (1.0, 1.0, 0.0));
        network.heal();
        assert_eq!((loss(&network, 0, 2), loss(&network, 1, 2), loss(&network, 3, 0)), (0.5, 0.5, 0.5));
    }

    #[test]
    fn pair_link_makes_zones() {
        let between = |from, to, link| if from % 2 == to % 2 { link } else { Link { loss: 0.5, ..link } };
        let network = Network { pair_link: Some(Arc::new(between)), ..Network::default() };
        assert_eq!((network.link(0, 2).loss, network.link(0, 1).loss), (0.0, 0.5));
    }
}
