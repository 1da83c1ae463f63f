//! Settings of a node. Each is either used by this crate or passed on to `serfdom-proto`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::Config as CoreConfig;

use crate::runtime::Runtime;
use crate::subscription::EVENT_QUEUE;
use crate::transport::{Transport, UdpTcp, advertise};
use crate::{Address, Key, MetricsObserver, Name, Policies, Resolver, StartError, SystemResolver, Tags};

/// The default port for gossip.
pub const DEFAULT_PORT: u16 = 7946;

/// The settings of a [`crate::Serf`]. Start with a profile, such as [`Config::lan`], and change single
/// fields:
///
/// ```
/// use serfdom::{Config, Tags};
/// let mut config = Config {
///     bind: "127.0.0.1:0".parse().unwrap(),
///     tags: Tags::from([("role".into(), "web".into())]),
///     ..Config::lan("web-1")
/// };
/// config.gossip.probe_interval = std::time::Duration::from_millis(500);
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    /// The node's name. Must be unique in the cluster.
    pub node_name: Name,
    /// The address to bind, for datagrams and streams. Port 0 picks a free port. A wildcard address listens
    /// on IPv4 and IPv6.
    pub bind: SocketAddr,
    /// The IP address that peers use to reach this node. Defaults to the bound address or, if that is a
    /// wildcard, to the first private address of this host. It should stay the same across restarts.
    pub advertise: Option<IpAddr>,
    /// The port that peers use to reach this node. Defaults to the bound port.
    pub advertise_port: Option<u16>,
    /// The transport for gossip. Defaults to [`UdpTcp`], which is unencrypted UDP and TCP. All nodes of a
    /// cluster need the same transport.
    pub transport: Arc<dyn Transport>,
    /// The runtime for the node's tasks. Defaults to the tokio runtime in which the node is started.
    pub runtime: Option<Arc<dyn Runtime>>,
    /// Resolves the addresses passed to [`crate::Serf::join`]. Defaults to [`SystemResolver`], which accepts
    /// IP addresses and host names.
    pub resolver: Arc<dyn Resolver>,
    /// The node's tags, which all members can read. At most 512 bytes when encoded.
    pub tags: Tags,
    /// Encryption keys. The node encrypts with the first one and decrypts with all of them. Empty by default,
    /// which disables encryption: then every host that reaches the port can read and change the cluster's
    /// state.
    pub keys: Vec<Key>,
    /// The keyring file. The node rewrites it whenever a key query changes its keys. The node does not read
    /// it: the initial keys are [`Config::keys`].
    pub keyring_file: Option<PathBuf>,
    /// The snapshot file, which stores members and clocks for the next start; see [`crate::Serf::start`]. The
    /// file is created if it is missing, but its directory must exist. Nodes must not share a file.
    pub snapshot_path: Option<PathBuf>,
    /// Whether a node that has left the cluster rejoins it at the next start, with the members in its
    /// snapshot. Off by default.
    pub rejoin_after_leave: bool,
    /// The cluster label, up to 255 bytes. Nodes ignore packets with a different label. Empty for none.
    pub label: Vec<u8>,
    /// The Serf protocol version to speak, 2 to 5.
    pub protocol_version: u8,
    /// Capacity of each subscriber's event queue. A full queue drops its oldest event and counts it.
    pub event_queue: usize,
    /// How long a leave, a forced leave or a change of tags waits until its message has been gossiped.
    pub broadcast_timeout: Duration,
    /// How long a leaving node keeps answering peers at the end, while its leave spreads.
    pub leave_propagate_delay: Duration,
    /// How often members past their [`Config::reconnect_timeout`] or [`Config::tombstone_timeout`] are
    /// removed.
    pub reap_interval: Duration,
    /// How often the node tries to reconnect to a failed member.
    pub reconnect_interval: Duration,
    /// How long failed members stay in the member list. After that, the cluster still tries to reach them
    /// from time to time, by name, unless an operator removed them.
    pub reconnect_timeout: Duration,
    /// How long members that left stay in the member list.
    pub tombstone_timeout: Duration,
    /// A failed member that returns within this time counts as flapping. This only affects a counter.
    pub flap_timeout: Duration,
    /// How often the lengths of the broadcast queues are checked.
    pub queue_check_interval: Duration,
    /// Length at which a broadcast queue causes a warning in the log.
    pub queue_depth_warning: usize,
    /// Capacity of each broadcast queue. Ignored if [`Config::min_queue_depth`] is not zero.
    pub max_queue_depth: usize,
    /// If not zero, the capacity of each broadcast queue is twice the number of members, but at least this
    /// value. It then replaces [`Config::max_queue_depth`].
    pub min_queue_depth: usize,
    /// How long an intent about an unknown member is kept.
    pub recent_intent_timeout: Duration,
    /// For how many Lamport times user events are remembered, to detect duplicates. Should be the same on all
    /// nodes.
    pub event_buffer: usize,
    /// For how many Lamport times queries are remembered, to detect duplicates. Should be the same on all
    /// nodes.
    pub query_buffer: usize,
    /// Whether a node without a snapshot delivers user events from before its start. This applies when
    /// another member starts the first push/pull. Off by default. [`crate::Serf::join`] and
    /// [`crate::Serf::join_and_replay`] override it.
    pub replay_events: bool,
    /// Whether the node is about to join a cluster. If so, it holds user events and queries of other nodes
    /// until the first push/pull, which shows which of them are old. Off by default: they are delivered at
    /// once.
    pub awaits_join: bool,
    /// The longest time that member events are held back to be delivered together; see
    /// [`Config::quiescent_period`]. If a member changes several times meanwhile, subscribers receive only
    /// the difference to its last event.
    pub coalesce_period: Duration,
    /// Held member events are delivered when no new one has arrived for this time. If this or
    /// [`Config::coalesce_period`] is zero, which is the default, each event is delivered at once.
    pub quiescent_period: Duration,
    /// Like [`Config::coalesce_period`], for user events that allow coalescing. Of the held events with one
    /// name, only the latest are delivered.
    pub user_coalesce_period: Duration,
    /// Like [`Config::quiescent_period`], for user events that allow coalescing.
    pub user_quiescent_period: Duration,
    /// The longest user event that this node sends, in bytes. Applies to name and payload together, and again
    /// to the encoded message. At most 9216. Events above about 1.3 kB do not fit into a datagram and spread
    /// only by push/pull.
    pub user_event_size_limit: usize,
    /// Multiplier for the default query timeout, which is this many gossip intervals times the number of
    /// decimal digits of the member count.
    pub query_timeout_mult: u32,
    /// The longest query that this node sends, in bytes, encoded. Queries above about 1.3 kB do not fit into
    /// a datagram and are always rejected.
    pub query_size_limit: usize,
    /// The longest query response that this node sends, in bytes, encoded. The same limit applies to a
    /// response that is wrapped for a relay.
    pub query_response_size_limit: usize,
    /// Whether to query the cluster when another node claims this node's name. If the majority names the
    /// other node, this one shuts down with an [`crate::Event::NameLost`].
    pub enable_name_conflict_resolution: bool,
    /// Whether names must consist of 1 to 128 letters, digits, dashes and dots.
    pub validate_node_names: bool,
    /// Disables network coordinates. Round-trip times can then not be estimated on this node, nor by other
    /// nodes for this one.
    pub disable_coordinates: bool,
    /// Callbacks that let the program decide, for example, which nodes may join.
    pub policies: Policies,
    /// Called after every iteration of the driver loop with the current statistics. None by default, which
    /// costs nothing.
    pub metrics: Option<MetricsObserver>,
    /// All other settings: failure detection, gossip, limits. Its `keys` and `label` are used if the fields
    /// above are empty. Its `name`, `advertise`, `bind_port`, `meta` and versions are overwritten by the
    /// fields above.
    pub gossip: serfdom_proto::swim::Config,
}

/// Creates a struct. Copies the fields that [`Config`] and [`CoreConfig`] have in common.
macro_rules! with_common_fields {
    ($from:expr, $type:ident { $($others:tt)* }) => {
        $type {
            tags: $from.tags,
            protocol_version: $from.protocol_version,
            broadcast_timeout: $from.broadcast_timeout,
            leave_propagate_delay: $from.leave_propagate_delay,
            reap_interval: $from.reap_interval,
            reconnect_interval: $from.reconnect_interval,
            reconnect_timeout: $from.reconnect_timeout,
            tombstone_timeout: $from.tombstone_timeout,
            flap_timeout: $from.flap_timeout,
            queue_check_interval: $from.queue_check_interval,
            queue_depth_warning: $from.queue_depth_warning,
            max_queue_depth: $from.max_queue_depth,
            min_queue_depth: $from.min_queue_depth,
            recent_intent_timeout: $from.recent_intent_timeout,
            event_buffer: $from.event_buffer,
            query_buffer: $from.query_buffer,
            replay_events: $from.replay_events,
            awaits_join: $from.awaits_join,
            coalesce_period: $from.coalesce_period,
            quiescent_period: $from.quiescent_period,
            user_coalesce_period: $from.user_coalesce_period,
            user_quiescent_period: $from.user_quiescent_period,
            user_event_size_limit: $from.user_event_size_limit,
            query_timeout_mult: $from.query_timeout_mult,
            query_size_limit: $from.query_size_limit,
            query_response_size_limit: $from.query_response_size_limit,
            enable_name_conflict_resolution: $from.enable_name_conflict_resolution,
            validate_node_names: $from.validate_node_names,
            disable_coordinates: $from.disable_coordinates,
            policies: $from.policies,
            $($others)*
        }
    };
}

impl Config {
    /// For nodes in one network: failures are detected within seconds, with five gossip rounds a second.
    pub fn lan(node_name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::lan(node_name.into(), placeholder()))
    }

    /// For nodes connected over a wide area network: longer timeouts and intervals.
    pub fn wan(node_name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::wan(node_name.into(), placeholder()))
    }

    /// For nodes on one machine: short timeouts and intervals.
    pub fn local(node_name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::local(node_name.into(), placeholder()))
    }

    /// For nodes in one rack. A failure is detected within a second, at ten times the idle traffic of
    /// [`Self::lan`]. A node that is unreachable for a second is declared failed, too. Use it on all members
    /// of a cluster, because the node with the shortest timeouts decides for the others.
    pub fn fast(node_name: impl Into<Name>) -> Self {
        let config = Self::over(serfdom_proto::swim::Config::fast(node_name.into(), placeholder()));
        // The query timeout counts gossip intervals. These are four times shorter here, but responders are
        // not faster.
        Self { query_timeout_mult: 4 * config.query_timeout_mult, ..config }
    }

    /// Takes the defaults of the Serf layer from `serfdom-proto`.
    fn over(gossip: serfdom_proto::swim::Config) -> Self {
        let core = CoreConfig::new(gossip);
        with_common_fields!(
            core,
            Self {
                node_name: core.gossip.name.clone(),
                bind: DEFAULT_BIND,
                advertise: None,
                advertise_port: None,
                keys: Vec::new(),
                keyring_file: None,
                snapshot_path: None,
                rejoin_after_leave: false,
                label: Vec::new(),
                transport: Arc::new(UdpTcp),
                resolver: Arc::new(SystemResolver),
                runtime: None,
                event_queue: EVENT_QUEUE,
                metrics: None,
                gossip: core.gossip,
            }
        )
    }

    /// Converts to the settings of [`serfdom_proto::serf::Node`], for programs that run it without sockets, such as a
    /// simulator. The address is a placeholder, because it is only known once the sockets are bound.
    #[must_use]
    pub fn into_protocol(self) -> CoreConfig {
        let gossip = serfdom_proto::swim::Config {
            name: self.node_name,
            // Keys in the gossip settings count too. Otherwise such a cluster would be unencrypted.
            keys: if self.keys.is_empty() { self.gossip.keys } else { self.keys },
            label: if self.label.is_empty() { self.gossip.label } else { self.label },
            ..self.gossip
        };
        with_common_fields!(
            self,
            CoreConfig {
                gossip: gossip.clone(),
                store_keys: self.keyring_file.is_some(),
                ..CoreConfig::new(gossip)
            }
        )
    }
}

/// The settings of a [`crate::Membership`]. Start with a profile, such as [`MembershipConfig::lan`], and
/// change single fields:
///
/// ```
/// use serfdom::MembershipConfig;
/// let mut config = MembershipConfig {
///     bind: "127.0.0.1:0".parse().unwrap(),
///     ..MembershipConfig::lan("web-1")
/// };
/// config.gossip.meta = b"rack 7".to_vec();
/// ```
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    /// The address to bind, for datagrams and streams. Port 0 picks a free port. A wildcard address listens
    /// on IPv4 and IPv6.
    pub bind: SocketAddr,
    /// The IP address that peers use to reach this member. Defaults to the bound address or, if that is a
    /// wildcard, to the first private address of this host. It should stay the same across restarts.
    pub advertise: Option<IpAddr>,
    /// The port that peers use to reach this member. Defaults to the bound port.
    pub advertise_port: Option<u16>,
    /// The transport for gossip. Defaults to [`UdpTcp`], which is unencrypted UDP and TCP. All members need
    /// the same transport.
    pub transport: Arc<dyn Transport>,
    /// The runtime for the member's tasks. Defaults to the tokio runtime in which the member is started.
    pub runtime: Option<Arc<dyn Runtime>>,
    /// Resolves the addresses passed to [`crate::Membership::join`]. Defaults to [`SystemResolver`], which
    /// accepts IP addresses and host names.
    pub resolver: Arc<dyn Resolver>,
    /// Capacity of each subscriber's event queue. A full queue drops its oldest event and counts it.
    pub event_queue: usize,
    /// All other settings: name, metadata, keys, label, failure detection, gossip, limits. Its `advertise`
    /// and `bind_port` are overwritten by the fields above.
    pub gossip: serfdom_proto::swim::Config,
}

impl MembershipConfig {
    /// For members in one network: failures are detected within seconds, with five gossip rounds a second.
    pub fn lan(name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::lan(name.into(), placeholder()))
    }

    /// For members connected over a wide area network: longer timeouts and intervals.
    pub fn wan(name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::wan(name.into(), placeholder()))
    }

    /// For members on one machine: short timeouts and intervals.
    pub fn local(name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::local(name.into(), placeholder()))
    }

    /// For members in one rack. A failure is detected within a second, at ten times the idle traffic of
    /// [`Self::lan`]. A member that is unreachable for a second is declared failed, too. Use it on all
    /// members, because the one with the shortest timeouts decides for the others.
    pub fn fast(name: impl Into<Name>) -> Self {
        Self::over(serfdom_proto::swim::Config::fast(name.into(), placeholder()))
    }

    fn over(gossip: serfdom_proto::swim::Config) -> Self {
        Self {
            bind: DEFAULT_BIND,
            advertise: None,
            advertise_port: None,
            transport: Arc::new(UdpTcp),
            resolver: Arc::new(SystemResolver),
            runtime: None,
            event_queue: EVENT_QUEUE,
            gossip,
        }
    }
}

const DEFAULT_BIND: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), DEFAULT_PORT);

/// Stands for the advertised address until the sockets are bound.
fn placeholder() -> Address {
    DEFAULT_BIND.into()
}

/// The name and addresses of a running node.
#[derive(Debug)]
pub(crate) struct Addresses {
    pub(crate) name: Name,
    /// The bound address.
    pub(crate) local: SocketAddr,
    /// The address that peers use.
    pub(crate) advertise: Address,
}

/// Determines the advertised address and writes it, and the bound port, into the gossip settings.
pub(crate) fn advertise_in(
    local: SocketAddr,
    ip: Option<IpAddr>,
    port: Option<u16>,
    gossip: &mut serfdom_proto::swim::Config,
) -> Result<Addresses, StartError> {
    let advertise = advertise::choose(ip, port, local, advertise::interfaces)?;
    gossip.advertise = advertise.clone();
    gossip.bind_port = local.port();
    Ok(Addresses { name: gossip.name.clone(), local, advertise })
}

/// A random seed for a state machine.
pub(crate) fn seed() -> Result<[u8; 32], StartError> {
    let mut seed = [0; 32];
    getrandom::fill(&mut seed).map_err(|error| StartError::Randomness(error.to_string()))?;
    Ok(seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If these keys were ignored, the cluster would be unencrypted without any warning.
    #[test]
    fn keys_in_gossip_settings_are_used() {
        let key = |byte| Key::new(&[byte; 16]).expect("a key of 16 bytes");
        let mut config = Config::lan("a");
        config.gossip.keys = vec![key(1)];
        config.gossip.label = b"blue".to_vec();
        let core = config.clone().into_protocol();
        assert_eq!((core.gossip.keys, &core.gossip.label[..]), (vec![key(1)], &b"blue"[..]));
        config.keys = vec![key(2)];
        assert_eq!(config.into_protocol().gossip.keys, [key(2)]);
    }
}
