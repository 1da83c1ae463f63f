//! Settings of a node: those of its sockets and files, and those of the protocol.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use derive_more::{Deref, DerefMut};
use serfdom_proto::serf;
use serfdom_proto::swim::{self, Name};

use crate::condition::TransitionObserver;
use crate::resolve::{Resolver, SystemResolver};
use crate::runtime::Runtime;
use crate::stats::MetricsObserver;
use crate::transport::{Transport, UdpTcp};

/// The default port for gossip.
pub const DEFAULT_PORT: u16 = 7946;
/// Also stands for the advertised address until the sockets are bound.
const DEFAULT_BIND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT);
/// Holds the events of a large cluster whose members all join at once, in less than a megabyte.
const EVENT_QUEUE: usize = 2048;

/// The settings of a [`crate::Serf`]. Start with a profile, such as [`Config::lan`], and change single fields.
///
/// It dereferences to the [settings of the Serf layer](serf::Config), such as `tags`, `policies` and
/// `reconnect_timeout`. Their field `gossip` has the [settings of the gossip layer](swim::Config), such as `name`,
/// `keys`, `label` and `probe_interval`.
///
/// ```
/// let mut config = serfdom::Config::lan("web-1");
/// config.bind = "10.0.0.7:7946".parse()?;
/// config.tags.insert("role".into(), "web".into());
/// config.gossip.keys = vec![serfdom::Key::new(&[7; 32])?];
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// The fields below determine `store_keys`, `snapshot`, `stored_state`, `report_transitions`, `gossip.advertise`,
/// `gossip.bind_port` and `gossip.verify_names`. A node overwrites those at its start.
#[derive(Debug, Clone, Deref, DerefMut)]
pub struct Config {
    /// The address to bind, for datagrams and streams. Port 0 picks a free port. A wildcard address listens
    /// on IPv4 and IPv6. Default: `0.0.0.0:7946`.
    pub bind: SocketAddr,
    /// The IP address that peers use to reach this node. Defaults to the bound address or, if that is a
    /// wildcard, to a private address of this host. The node then [follows](crate::transport::advertise) the host's address.
    pub advertise: Option<IpAddr>,
    /// The port that peers use to reach this node. Defaults to the bound port.
    pub advertise_port: Option<u16>,
    /// The transport for gossip. Defaults to [`UdpTcp`]. All nodes of a cluster need the same transport.
    pub transport: Arc<dyn Transport>,
    /// The runtime for the node's tasks. Defaults to the tokio runtime in which the node is started.
    pub runtime: Option<Arc<dyn Runtime>>,
    /// Resolves the addresses passed to [`crate::Serf::join`]. Defaults to [`SystemResolver`].
    pub resolver: Arc<dyn Resolver>,
    /// The addresses that the node joins by itself. None by default.
    pub join: JoinConfig,
    /// Capacity of each subscriber's [event queue](crate::Events). Default: 2048.
    pub event_queue: usize,
    /// The keyring file. The node rewrites it whenever a key query changes its keys. The node does not read
    /// it: the initial keys are `gossip.keys`.
    pub keyring_file: Option<PathBuf>,
    /// The snapshot file, which stores members and clocks for the next start; see [`crate::Serf::start`]. The
    /// file is created if it is missing, but its directory must exist. Nodes must not share a file.
    pub snapshot_path: Option<PathBuf>,
    /// The directory in which the node stores the shared values and part 0 of its own member state. A write is on
    /// the disk before it is confirmed. A missing directory is created, for this user only. Nodes cannot share one. Without
    /// it, which is the default, the state is only in memory.
    ///
    /// The directory records the name of its node. A copy that starts under another name and without join
    /// addresses ignores the members of the snapshot, so it stays apart from the cluster of the original.
    pub data_dir: Option<PathBuf>,
    /// Whether the node starts although its data directory or its snapshot file is damaged, or cannot be written. It
    /// then keeps a damaged file aside, starts with what it can read, and gets the rest from its peers. Writes of
    /// state fail until the disk works again. [`crate::Serf::data_dir_problems`] reports all this. A newer format,
    /// and a directory that another node uses, still fail the start. Off by default.
    pub survives_bad_disk: bool,
    /// Whether a node that has left rejoins the members in its snapshot at the next start. Off by default.
    pub rejoin_after_leave: bool,
    /// The sites whose instances a pick adds, in this order, when the node's own `site` has too few. After them come all.
    pub site_failover: Vec<String>,
    /// The instances that a zone or site needs for picks to stay in it. Default: 1.
    pub local_minimum: usize,
    /// Whether the node rejects the drains and weights that operators request through an agent. Off by default.
    pub disable_remote_maintenance: bool,
    /// Called after every iteration of the driver loop with the current statistics. None by default.
    pub metrics: Option<MetricsObserver>,
    /// Called for each change of a member. None by default.
    pub transitions: Option<TransitionObserver>,
    /// For the agent: the address that its previous process had chosen, to keep if the host still has it.
    #[doc(hidden)]
    pub former_address: Option<IpAddr>,
    /// For the agent: whether it has found the former owner of the data directory running.
    #[doc(hidden)]
    pub has_running_original: bool,
    /// The settings of the protocol. Write `config.tags` for `config.serf.tags`.
    #[deref]
    #[deref_mut]
    pub serf: serf::Config,
    #[doc(hidden)]
    pub _non_exhaustive: NonExhaustive,
}

/// The settings of a [`crate::Membership`]. Its fields and profiles are those of [`Config`], without the Serf layer.
///
/// ```
/// let mut config = serfdom::MembershipConfig::lan("cache-1");
/// config.bind = "10.0.0.7:7946".parse()?;
/// config.gossip.meta = b"rack 7".to_vec();
/// # Ok::<(), std::net::AddrParseError>(())
/// ```
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// The address to bind, for datagrams and streams. Port 0 picks a free port. A wildcard address listens
    /// on IPv4 and IPv6. Default: `0.0.0.0:7946`.
    pub bind: SocketAddr,
    /// The IP address that peers use to reach this member. Defaults to the bound address or, if that is a
    /// wildcard, to a private address of this host. The node then [follows](crate::transport::advertise) the host's address.
    pub advertise: Option<IpAddr>,
    /// The port that peers use to reach this member. Defaults to the bound port.
    pub advertise_port: Option<u16>,
    /// The transport for gossip. Defaults to [`UdpTcp`]. All members of a pool need the same transport.
    pub transport: Arc<dyn Transport>,
    /// The runtime for the member's tasks. Defaults to the tokio runtime in which the member is started.
    pub runtime: Option<Arc<dyn Runtime>>,
    /// Resolves the addresses passed to [`crate::Membership::join`]. Defaults to [`SystemResolver`].
    pub resolver: Arc<dyn Resolver>,
    /// The addresses that the member joins by itself. None by default.
    pub join: JoinConfig,
    /// Capacity of each subscriber's [event queue](crate::Events). Default: 2048.
    pub event_queue: usize,
    /// All other settings: name, metadata, keys, label, failure detection, gossip, limits.
    pub gossip: swim::Config,
    #[doc(hidden)]
    pub _non_exhaustive: NonExhaustive,
}

/// The addresses that a node joins by itself, in any form that [`Serf::join`](crate::Serf::join) accepts. By
/// default there are none.
///
/// Each attempt resolves the addresses anew. Between the attempts, the node pings addresses that were down twice a
/// second, and joins as soon as one answers. Without a live peer or an address to ping, it repeats failed lookups
/// every 2 s. Both end after 10 minutes.
///
/// The node follows these seeds for as long as it runs. It joins one that restarts, and looks up host names again in
/// case the servers behind them return at other addresses. It also keeps calling addresses that have never answered,
/// because they may belong to another part of a split cluster. It logs a warning for each address that an attempt
/// doesn't reach, so install a logger.
///
/// If you use shared values, give the seeds a [`Config::data_dir`]. Seeds that all lose their values and then write new
/// ones have begun another store, which stays apart until you [merge](crate::SharedValues::merge) or
/// [discard](crate::SharedValues::discard) one side.
///
/// ```
/// let mut config = serfdom::Config::lan("web-1");
/// config.join.retry = vec!["10.0.0.1".into(), "10.0.0.2".into()];
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JoinConfig {
    /// Like [`JoinConfig::retry`], but the start of the node waits until one of these addresses has answered, and up to
    /// 250 ms more for the others. If none answers, the node logs a warning and starts anyway.
    pub start: Vec<String>,
    /// The node joins these addresses in the background until one answers, and again whenever it has no live
    /// peer. If all its peers have left, it waits for them to return instead.
    pub retry: Vec<String>,
    /// The time between two attempts or lookups, from 1 s to a year. Default: 30 s. After a node has lost its peers, the
    /// time doubles up to 5 minutes.
    pub retry_interval: Duration,
    /// The failed retries after which a node that has never joined and has no live peer logs an error and stops
    /// trying. Default: 0, no limit.
    pub retry_max_attempts: u64,
}

impl Default for JoinConfig {
    fn default() -> Self {
        let retry_interval = Duration::from_secs(30);
        Self { start: Vec::new(), retry: Vec::new(), retry_interval, retry_max_attempts: 0 }
    }
}

impl JoinConfig {
    pub(crate) fn is_empty(&self) -> bool {
        self.start.is_empty() && self.retry.is_empty()
    }
}

/// Programs cannot name this type. So they start from a profile, and a new setting breaks none of them.
#[derive(Debug, Clone, Copy)]
pub struct NonExhaustive;

impl Config {
    /// For nodes in one network: failures are detected within seconds, with five gossip rounds a second.
    pub fn lan(name: impl Into<Name>) -> Self {
        Self::new(swim::Config::lan(name.into(), DEFAULT_BIND.into()))
    }

    /// For nodes connected over a wide area network: longer timeouts and intervals.
    pub fn wan(name: impl Into<Name>) -> Self {
        Self::new(swim::Config::wan(name.into(), DEFAULT_BIND.into()))
    }

    /// For nodes on one machine: short timeouts and intervals.
    pub fn local(name: impl Into<Name>) -> Self {
        Self::new(swim::Config::local(name.into(), DEFAULT_BIND.into()))
    }

    /// For nodes in one rack. A failure is detected within a second, at ten times the idle traffic of
    /// [`Self::lan`]. A node that is unreachable for a second is declared failed, too. Use it on all members
    /// of a cluster, because the node with the shortest timeouts decides for the others.
    pub fn fast(name: impl Into<Name>) -> Self {
        let mut config = Self::new(swim::Config::fast(name.into(), DEFAULT_BIND.into()));
        // The query timeout counts gossip intervals. These are four times shorter, but responders are not faster.
        config.serf.query_timeout_mult *= 4;
        config
    }

    fn new(gossip: swim::Config) -> Self {
        Self {
            bind: DEFAULT_BIND,
            advertise: None,
            advertise_port: None,
            transport: Arc::new(UdpTcp),
            runtime: None,
            resolver: Arc::new(SystemResolver),
            join: JoinConfig::default(),
            event_queue: EVENT_QUEUE,
            keyring_file: None,
            snapshot_path: None,
            data_dir: None,
            survives_bad_disk: false,
            rejoin_after_leave: false,
            site_failover: Vec::new(),
            local_minimum: 1,
            disable_remote_maintenance: false,
            metrics: None,
            transitions: None,
            former_address: None,
            has_running_original: false,
            serf: serf::Config::new(gossip),
            _non_exhaustive: NonExhaustive,
        }
    }
}

impl MembershipConfig {
    /// For members in one network: failures are detected within seconds, with five gossip rounds a second.
    pub fn lan(name: impl Into<Name>) -> Self {
        Config::lan(name).into()
    }

    /// For members connected over a wide area network: longer timeouts and intervals.
    pub fn wan(name: impl Into<Name>) -> Self {
        Config::wan(name).into()
    }

    /// For members on one machine: short timeouts and intervals.
    pub fn local(name: impl Into<Name>) -> Self {
        Config::local(name).into()
    }

    /// For members in one rack: a failure is detected within a second. [`Config::fast`] describes the cost.
    pub fn fast(name: impl Into<Name>) -> Self {
        Config::fast(name).into()
    }
}

/// Drops the settings that only the Serf layer uses.
impl From<Config> for MembershipConfig {
    fn from(config: Config) -> Self {
        let Config {
            bind, advertise, advertise_port, transport, runtime, resolver, join, event_queue, ..
        } = config;
        let (gossip, _non_exhaustive) = (config.serf.gossip, NonExhaustive);
        Self {
            bind,
            advertise,
            advertise_port,
            transport,
            runtime,
            resolver,
            join,
            event_queue,
            gossip,
            _non_exhaustive,
        }
    }
}
