//! The faults that `serf doctor` tells apart, with their texts. `docs/doctor.md` lists the codes.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serfdom_client::message::Finding;

/// A fault of a peer, of the path to it, or of the local node. `ago` is in seconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    ConversionError(String),
    Refused,
    Unreachable,
    TcpBlocked,
    UdpBlocked,
    InboundUdpBlocked { port: u16 },
    PeerHasNoKey,
    LocalNodeHasNoKey,
    KeysDiffer,
    PeerHasNoLabel,
    LabelsDiffer,
    RpcPort,
    OtherProgram,
    PeerSilent,
    PeerSlow(Duration),
    SizeLimit { full: usize, limit: usize },
    DuplicateName { name: String, here: SocketAddr, there: SocketAddr },
    OtherNodeAnswers,
    Replaced,
    LocalNameTaken(SocketAddr),
    NotListed,
    PeerAdvertisesUnreachable(SocketAddr),
    LocalAdvertisesUnreachable(SocketAddr),
    BehindNat,
    BoundToLoopback(IpAddr),
    NameClaimed { ago: u64 },
    Stalled { ago: u64 },
    ClockJumped { ago: u64, seconds: i64 },
}

impl Fault {
    /// Describes the fault. The problem is a sentence about `node`, whose name may be empty.
    pub(super) fn finding(&self, node: &[u8], address: &str) -> Finding {
        let (code, problem, remedy) = self.texts();
        let (node, address) = (node.into(), address.into());
        Finding { code: code.into(), node, address, problem: problem.into(), remedy: remedy.into() }
    }

    fn texts(&self) -> (&'static str, String, String) {
        const SAME_KEY: &str = "Set the same 'encrypt_key' on both nodes, or compare `serf keys -list`.";
        const SAME_LABEL: &str = "Set the same 'gossip.label' on both nodes.";
        const GOSSIP_PORT: &str = "Use the port of its -bind, which is 7946 by default.";
        const CHECK_LOAD: &str = "Check the load, the CPU limit and the swap of its machine.";
        const ADVERTISE_THERE: &str = "Set -advertise on that node to an address that all members can reach.";
        macro_rules! texts {
            ($code:literal, $problem:literal, $remedy:literal) => {
                ($code, format!($problem), format!($remedy))
            };
        }
        match self {
            Self::ConversionError(error) => texts!(
                "invalid-address",
                "The address cannot be used: {error}.",
                "Write HOST or HOST:PORT, and check DNS."
            ),
            Self::Refused => texts!(
                "unreachable",
                "Its machine refuses connections to this port.",
                "Start its agent and check the port. Remove a member that is gone with `serf force-leave`."
            ),
            Self::Unreachable => texts!(
                "unreachable",
                "It answers neither UDP nor TCP.",
                "Check that its machine runs, that firewalls allow this port, and that its -advertise is right."
            ),
            Self::TcpBlocked => texts!(
                "tcp-blocked",
                "It answers UDP, but not TCP.",
                "Allow TCP to this port in all firewalls on the way."
            ),
            Self::UdpBlocked => texts!(
                "udp-blocked",
                "It answers TCP, but not UDP.",
                "Allow UDP to and from this port in all firewalls on the way."
            ),
            Self::InboundUdpBlocked { port } => texts!(
                "udp-blocked",
                "Its UDP packets do not reach this node.",
                "Allow UDP to port {port} of this machine in all firewalls on the way."
            ),
            Self::PeerHasNoKey => {
                texts!("wrong-key", "It has no encryption key, but this node has one.", "{SAME_KEY}")
            }
            Self::LocalNodeHasNoKey => {
                texts!("wrong-key", "It requires encryption, but this node has no key.", "{SAME_KEY}")
            }
            Self::KeysDiffer => {
                texts!("wrong-key", "It uses another encryption key than this node.", "{SAME_KEY}")
            }
            Self::PeerHasNoLabel => {
                texts!("wrong-label", "It has no label, but this node has one.", "{SAME_LABEL}")
            }
            Self::LabelsDiffer => texts!(
                "wrong-label",
                "It closes connections without a reply, as an agent with another label does.",
                "{SAME_LABEL} If they are the same, check that an agent listens there."
            ),
            Self::RpcPort => {
                texts!("wrong-port", "This is the port for commands, not for gossip.", "{GOSSIP_PORT}")
            }
            Self::OtherProgram => {
                texts!("wrong-port", "The reply from this port is not gossip.", "{GOSSIP_PORT}")
            }
            Self::PeerSilent => texts!(
                "overloaded",
                "It accepts connections, but does not reply.",
                "{CHECK_LOAD} Also check that the port belongs to an agent."
            ),
            Self::PeerSlow(time) => {
                texts!("overloaded", "It needs {time:.0?} to answer a ping.", "{CHECK_LOAD}")
            }
            Self::SizeLimit { full, limit: 0 } => texts!(
                "packet-size",
                "UDP packets of {full} bytes do not reach it, but very small ones do.",
                "Correct the MTU of the path."
            ),
            Self::SizeLimit { full, limit } => texts!(
                "packet-size",
                "UDP packets of {full} bytes do not reach it, but packets of {limit} bytes do.",
                "Correct the MTU of the path, or set 'gossip.udp_buffer_size' to {limit} on all nodes."
            ),
            Self::DuplicateName { name, here, there } => texts!(
                "duplicate-name",
                "It knows '{name}' at {there}, but this node knows that name at {here}.",
                "Give one of the two nodes another name with -node."
            ),
            Self::LocalNameTaken(address) => texts!(
                "duplicate-name",
                "It knows another node with the name of this node, at {address}.",
                "Give one of the two nodes another name with -node."
            ),
            Self::NotListed => texts!(
                "not-listed",
                "It answers, but does not list this node as alive.",
                "Check its 'gossip.cidrs_allowed' and 'gossip.max_members', and read its log."
            ),
            Self::Replaced => texts!(
                "unreachable",
                "It has failed, and another member has its address now.",
                "Remove it with `serf force-leave`."
            ),
            Self::OtherNodeAnswers => texts!(
                "wrong-advertise",
                "A node with another name answers at this address.",
                "{ADVERTISE_THERE} Remove a member that is gone with `serf force-leave`."
            ),
            Self::PeerAdvertisesUnreachable(address) => texts!(
                "wrong-advertise",
                "It advertises {address}, where this node cannot reach it.",
                "{ADVERTISE_THERE}"
            ),
            Self::LocalAdvertisesUnreachable(address) => texts!(
                "wrong-advertise",
                "It cannot reach this node at the advertised address {address}.",
                "Correct -advertise on this node, or forward UDP and TCP from that address."
            ),
            Self::BehindNat => texts!(
                "wrong-advertise",
                "It cannot reach this node, which is behind NAT or in a container.",
                "Forward the gossip port for UDP and TCP, and set -advertise on this node to the outer address."
            ),
            Self::BoundToLoopback(ip) => texts!(
                "wrong-advertise",
                "It cannot reach this node, which listens only on {ip}.",
                "Set -bind on this node to an address of the network, or to 0.0.0.0."
            ),
            Self::NameClaimed { ago } => texts!(
                "duplicate-name",
                "It saw a second address for the name of a member {ago}s ago.",
                "Find 'Conflicting address' in its log. Rename one of the two nodes, unless the member has moved."
            ),
            Self::Stalled { ago } => texts!(
                "overloaded",
                "It was more than 500ms late for a timer {ago}s ago, so members may report it as failed.",
                "{CHECK_LOAD}"
            ),
            Self::ClockJumped { ago, seconds } => texts!(
                "clock-jump",
                "Its system clock jumped by {seconds:+}s, {ago}s ago.",
                "Do not suspend the machine, and let NTP adjust the clock gradually."
            ),
        }
    }
}
