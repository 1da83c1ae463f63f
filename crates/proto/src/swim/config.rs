//! Settings of the gossip layer: the three profiles of memberlist, and a faster one.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use ipnet::IpNet;

use crate::sealed::NonExhaustive;
use crate::swim::identity::{Address, Host, Identity, Interner, Name};
use crate::swim::limits::CLAIM_MAX;
use crate::wire::checksum::Checksum;
use crate::wire::codecs::Codecs;
use crate::wire::compress::Compression;
use crate::wire::encrypt::Key;

/// Maximum length of a node's meta data, in bytes.
pub const META_MAX: usize = 512;
/// The prefix of a node's alias. A node with a copied data directory pings the alias to find the original.
#[doc(hidden)]
pub const ALIAS_PREFIX: &str = "installation ";

/// The alias of all nodes that have this entry in their join list.
#[doc(hidden)]
pub fn seed_alias(entry: &str) -> Name {
    alloc::format!("{ALIAS_PREFIX}with the seed {entry}").into()
}

/// Maximum length of a label, in bytes.
pub const LABEL_MAX: usize = 255;
/// Lowest supported gossip protocol version.
pub const PROTOCOL_MIN: u8 = 1;
/// Highest supported gossip protocol version.
pub const PROTOCOL_MAX: u8 = 5;
/// The default of [`Config::packet_size`], as in HashiCorp's Serf.
const PACKET_SIZE: usize = 1400;
/// An MTU of 1,280 without the headers of IPv6 and UDP.
const TUNNEL_PACKET_SIZE: usize = 1232;

/// The settings of the gossip layer. Start from a profile, such as [`Config::lan`], and change single fields.
///
/// ```
/// use std::time::Duration;
///
/// use serfdom_proto::swim::{Address, Config};
///
/// let advertise = Address::new(&[10, 0, 0, 1], 7946);
/// let config = Config { probe_interval: Duration::from_secs(2), ..Config::lan("web-1".into(), advertise) };
///
/// assert_eq!(config.bind_port, 7946);
/// ```
#[derive(Debug, Clone)]
pub struct Config {
    /// Name of this node, unique in the cluster. It may be any bytes: peers compare names byte by byte.
    pub name: Name,
    /// The address at which peers reach this node. It is announced to all members and sent in pings. Keep its byte form
    /// across restarts: for peers, the 4-byte and the 16-byte form of an IPv4 address are different addresses.
    pub advertise: Address,
    /// Replaces port 0 in messages of peers.
    pub bind_port: u16,
    /// Meta data that is announced with the name and the address; at most [`META_MAX`] bytes.
    pub meta: Vec<u8>,
    /// The gossip protocol version to use, 1 to 5. Serf uses 2.
    pub protocol_version: u8,
    /// Protocol versions of the layer above: minimum, maximum, current.
    pub delegate_versions: [u8; 3],
    /// Prefix of every packet and stream; at most [`LABEL_MAX`] bytes, empty for none. Nodes reject packets
    /// and streams with a different label. Encryption also authenticates the label.
    pub label: Vec<u8>,

    /// Maximum lifetime of a stream. For a push/pull, the time starts anew with each direction.
    pub stream_timeout: Duration,
    /// Number of members that are asked to ping a member that does not answer.
    pub indirect_checks: usize,
    /// Multiplier for the transmissions of each message: it is sent at most this many times ⌈log₁₀(n + 1)⌉, unless it seems lost.
    /// The origin of a message may send it more often: in a cluster of up to 16, to every member.
    pub retransmit_mult: u32,
    /// Multiplier for the minimum duration of a suspicion: this × max(1, log₁₀ n) × [`Config::probe_interval`].
    pub suspicion_mult: u32,
    /// Maximum duration of a suspicion, as a multiple of the minimum.
    pub suspicion_max_timeout_mult: u32,
    /// Time between push/pulls with a random member, scaled by [`crate::swim::push_pull_scale`]. Zero disables them.
    pub push_pull_interval: Duration,
    /// Time to wait for a direct ack before other members are asked.
    pub probe_timeout: Duration,
    /// Time between probes, and the time limit of each probe. Zero disables probes.
    pub probe_interval: Duration,
    /// Number of observers of each member. They check the member when a peer cannot reach it. 0 disables these checks,
    /// and this node then lists no member as unreachable.
    pub observers: usize,
    /// How much longer an observer waits before it confirms that a member is unreachable. Zero by default: a host
    /// accepts TCP connections for a paused process. Raise it if streams connect only while the process runs.
    pub pause_tolerance: Duration,
    /// Whether a ping to a suspected member carries the suspicion, for a prompt refutation (Lifeguard's buddy system).
    pub buddy: bool,
    /// Disables pings over streams, which are sent when a member does not answer datagrams.
    pub disable_stream_pings: bool,
    /// Names of members that are never pinged over a stream.
    pub stream_ping_exempt: Vec<Name>,
    /// Exclusive upper limit of the health score (Lifeguard). A probe takes up to this many probe intervals.
    pub awareness_max_multiplier: u32,
    /// Time between the repeats of a message that a member may have missed. Zero disables gossip.
    pub gossip_interval: Duration,
    /// Minimum time between gossip rounds with new messages, which do not wait for
    /// [`Config::gossip_interval`]. A longer pause collects more messages in each datagram.
    pub gossip_pause: Duration,
    /// A node passes on a new message to one member more than this. Each round of repairs goes to this many.
    pub gossip_nodes: usize,
    /// How long dead members still get gossip, so that they can refute. They are forgotten afterwards.
    pub gossip_to_the_dead: Duration,
    /// Whether packets and streams that no key decrypts are rejected. Without keys it has no effect.
    pub verify_incoming: bool,
    /// Whether packets and streams are encrypted. Without keys it has no effect.
    pub verify_outgoing: bool,
    /// Whether to compress. Packets are compressed only if that makes them smaller, streams always.
    pub compression: bool,
    /// Compression algorithms to use in addition to LZW, the preferred one first. Each member gets the first one that
    /// it supports, too. Only algorithms of this build are allowed ([`Compression::is_built`]). All profiles leave the
    /// list empty: then only LZW is used, and nothing is announced. See [`crate::wire::codecs`] for the negotiation.
    pub algorithms: Vec<Compression>,
    /// Checksums of datagrams to use in addition to CRC-32. The rules of [`Config::algorithms`] apply.
    pub checksums: Vec<Checksum>,
    /// Encryption keys. The first one encrypts, all of them decrypt. Empty by default, which disables encryption: then
    /// every host that reaches the port can read and change the cluster's state.
    pub keys: Vec<Key>,
    /// Maximum size of a datagram that is filled with gossip, in bytes. Default: 1,400. Up to that size, only a single
    /// large message makes a datagram longer than 1,232 bytes, which pass a tunnel with an MTU of 1,280.
    pub packet_size: usize,
    /// Time after which a node at another address may take over the name of a dead node. Zero for never, unless
    /// the delegate [releases such names](crate::swim::Delegate::releases_dead_names) at once, as the Serf layer does.
    pub dead_node_reclaim: Duration,
    /// Whether a new member is accepted only after a connection on which its certificate carries its name. This needs a
    /// transport that verifies certificates. With any other transport, the node would accept no members.
    pub verify_names: bool,
    /// Whether to refuse to send to a node without a known name.
    pub require_node_names: bool,
    /// The networks that members may be in. An empty list allows all addresses.
    pub allowed_networks: Vec<IpNet>,
    /// Limits that protect against floods and invented members.
    pub limits: Limits,
    /// Storage for the identities of members, shared by the nodes of one process. Without it, each node has copies.
    pub interner: Option<Arc<dyn Interner>>,
    #[doc(hidden)]
    pub _non_exhaustive: NonExhaustive,
}

/// Limits that HashiCorp's Serf lacks. The defaults never affect an honest peer.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Maximum number of known nodes. Dead and left ones make room early; further nodes are rejected.
    pub max_members: usize,
    /// Maximum number of open streams that peers started. At the limit, the oldest stream of the network with
    /// the most streams is closed. Streams of members are closed last.
    pub max_streams: usize,
    /// Maximum number of bytes that are buffered for all streams. Hosts without a known member may use an eighth
    /// of it. At the limit, the largest stream of the network that uses most is closed.
    pub max_stream_bytes: usize,
    /// Maximum size of a datagram after decompression, in bytes.
    pub max_inflated_packet: usize,
    /// Maximum number of indirect pings for other nodes that wait for an ack.
    pub max_relays: usize,
    #[doc(hidden)]
    pub _non_exhaustive: NonExhaustive,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            // The limit of HashiCorp's Serf for one push/pull.
            max_members: 1 << 20,
            // Half of the usual limit of file descriptors for a process.
            max_streams: 512,
            // Enough for several states of the maximum size.
            max_stream_bytes: 128 << 20,
            // A datagram has at most 64 KiB, so honest ones stay far below this.
            max_inflated_packet: 1 << 20,
            max_relays: 1024,
            _non_exhaustive: NonExhaustive,
        }
    }
}

impl Config {
    /// For nodes in one network: detects failures within seconds, and gossips five times a second.
    pub fn lan(name: Name, advertise: Address) -> Self {
        Self {
            name,
            bind_port: advertise.port,
            advertise,
            meta: Vec::new(),
            protocol_version: 2,
            delegate_versions: [0, 0, 0],
            label: Vec::new(),
            stream_timeout: Duration::from_secs(10),
            indirect_checks: 3,
            retransmit_mult: 4,
            suspicion_mult: 4,
            suspicion_max_timeout_mult: 6,
            push_pull_interval: Duration::from_secs(30),
            probe_timeout: Duration::from_millis(500),
            probe_interval: Duration::from_secs(1),
            // More observers than a suspicion needs confirmations: in a mixed cluster, not every observer checks.
            observers: 6,
            pause_tolerance: Duration::ZERO,
            buddy: true,
            disable_stream_pings: false,
            stream_ping_exempt: Vec::new(),
            awareness_max_multiplier: 8,
            gossip_interval: Duration::from_millis(200),
            gossip_pause: Duration::from_millis(3),
            gossip_nodes: 3,
            gossip_to_the_dead: Duration::from_secs(30),
            verify_incoming: true,
            verify_outgoing: true,
            compression: true,
            algorithms: Vec::new(),
            checksums: Vec::new(),
            keys: Vec::new(),
            packet_size: PACKET_SIZE,
            dead_node_reclaim: Duration::ZERO,
            verify_names: false,
            require_node_names: false,
            allowed_networks: Vec::new(),
            limits: Limits::default(),
            interner: None,
            _non_exhaustive: NonExhaustive,
        }
    }

    /// The size up to which datagrams are filled; see [`Config::packet_size`].
    #[doc(hidden)]
    #[must_use]
    pub fn usual_packet_size(&self) -> usize {
        if self.packet_size > PACKET_SIZE {
            self.packet_size
        } else {
            self.packet_size.min(TUNNEL_PACKET_SIZE)
        }
    }

    /// For nodes that are far apart: longer timeouts and less traffic.
    pub fn wan(name: Name, advertise: Address) -> Self {
        Self {
            stream_timeout: Duration::from_secs(30),
            suspicion_mult: 6,
            push_pull_interval: Duration::from_secs(60),
            probe_timeout: Duration::from_secs(3),
            probe_interval: Duration::from_secs(5),
            gossip_interval: Duration::from_millis(500),
            gossip_pause: Duration::from_millis(50),
            gossip_nodes: 4,
            gossip_to_the_dead: Duration::from_secs(60),
            ..Self::lan(name, advertise)
        }
    }

    /// For nodes on one machine: shorter timeouts.
    pub fn local(name: Name, advertise: Address) -> Self {
        Self {
            stream_timeout: Duration::from_secs(1),
            indirect_checks: 1,
            retransmit_mult: 2,
            suspicion_mult: 3,
            push_pull_interval: Duration::from_secs(15),
            probe_timeout: Duration::from_millis(200),
            gossip_interval: Duration::from_millis(100),
            gossip_to_the_dead: Duration::from_secs(15),
            ..Self::lan(name, advertise)
        }
    }

    /// For nodes in one rack: detects failures within a second, with ten probes per second. A node that
    /// pauses for as long is declared dead, too. See `docs/reference/measurements.md` for the costs.
    pub fn fast(name: Name, advertise: Address) -> Self {
        Self {
            stream_timeout: Duration::from_secs(2),
            push_pull_interval: Duration::from_secs(15),
            // A nack arrives after twice this time, which must be before the probe ends.
            probe_timeout: Duration::from_millis(40),
            probe_interval: Duration::from_millis(100),
            suspicion_mult: 3,
            gossip_interval: Duration::from_millis(50),
            gossip_to_the_dead: Duration::from_secs(15),
            ..Self::lan(name, advertise)
        }
    }

    /// The [`Identity::versions`] that this node announces.
    pub(crate) fn versions(&self) -> [u8; 6] {
        let [min, max, current] = self.delegate_versions;
        [PROTOCOL_MIN, PROTOCOL_MAX, self.protocol_version, min, max, current]
    }

    /// The compression algorithms and checksums that this node announces to peers.
    pub fn codecs(&self) -> Codecs {
        let algorithms: &[Compression] = if self.compression { &self.algorithms } else { &[] };
        Codecs::of(algorithms, &self.checksums)
    }

    pub(crate) fn share(&self, identity: Identity) -> Arc<Identity> {
        match &self.interner {
            Some(interner) => interner.intern(identity),
            None => Arc::new(identity),
        }
    }

    /// Whether a member may have this address.
    pub(crate) fn allows(&self, host: &Host) -> bool {
        let contains = |network: &IpNet| host.ip().is_some_and(|ip| network.contains(&ip));
        self.allowed_networks.is_empty() || self.allowed_networks.iter().any(contains)
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        if !(PROTOCOL_MIN..=PROTOCOL_MAX).contains(&self.protocol_version) {
            return Err(ConfigError::ProtocolVersion(self.protocol_version));
        }
        if self.label.len() > LABEL_MAX {
            return Err(ConfigError::LabelTooLong(self.label.len()));
        }
        if self.meta.len() > META_MAX {
            return Err(ConfigError::MetaTooLong(self.meta.len()));
        }
        if self.name.as_bytes().len() > CLAIM_MAX {
            return Err(ConfigError::NameTooLong(self.name.as_bytes().len()));
        }
        if !(128..=65_507).contains(&self.packet_size) {
            return Err(ConfigError::PacketSize(self.packet_size));
        }
        if self.awareness_max_multiplier == 0 {
            return Err(ConfigError::Zero("awareness_max_multiplier"));
        }
        if let Some(algorithm) = self.algorithms.iter().find(|algorithm| !algorithm.is_built()) {
            return Err(ConfigError::AlgorithmNotBuilt(*algorithm));
        }
        if let Some(checksum) = self.checksums.iter().find(|checksum| !checksum.is_built()) {
            return Err(ConfigError::ChecksumNotBuilt(*checksum));
        }
        Ok(())
    }
}

/// An invalid setting in a [`Config`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// [`Config::protocol_version`] is not between [`PROTOCOL_MIN`] and [`PROTOCOL_MAX`].
    #[error("gossip protocol version {0} is not in the range [1, 5]")]
    ProtocolVersion(u8),
    /// [`Config::label`] has this many bytes, more than [`LABEL_MAX`].
    #[error("the label is {0} bytes long; the limit is 255")]
    LabelTooLong(usize),
    /// [`Config::meta`] has this many bytes, more than [`META_MAX`].
    #[error("the meta data is {0} bytes long; the limit is 512")]
    MetaTooLong(usize),
    /// [`Config::name`] has this many bytes, more than 16 KiB.
    #[error("the name is {0} bytes long; the limit is 16384")]
    NameTooLong(usize),
    /// [`Config::packet_size`] is too small for a message, or too large for UDP.
    #[error("a packet size of {0} bytes is not in the range [128, 65507]")]
    PacketSize(usize),
    /// [`Config::algorithms`] has an algorithm that this build lacks.
    #[error("compression {0} is unavailable: this build lacks the feature '{feature}'", feature = .0.feature().unwrap_or_default())]
    AlgorithmNotBuilt(Compression),
    /// [`Config::checksums`] has a checksum that this build lacks.
    #[error("checksum {0} is unavailable: this build lacks the feature '{feature}'", feature = .0.feature().unwrap_or_default())]
    ChecksumNotBuilt(Checksum),
    /// The setting of this name is 0.
    #[error("{0} must not be 0")]
    Zero(&'static str),
}
