//! What only the probes of `serf doctor` can find.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::machine::CHECK_LOAD;
use super::problem::{Problem, faults};

pub const UNREACHABLE: &str = "unreachable";

const SAME_KEY: &str = "Set the same 'encrypt_key' on both nodes, or compare `serf keys -list`.";
const SAME_LABEL: &str = "Set the same 'gossip.label' on both nodes.";
const GOSSIP_PORT: &str = "Use the port of its -bind, which is 7946 by default.";
const ADVERTISE_THERE: &str = "Set -advertise on that node to an address that all members can reach.";

faults! {
    /// The command can't reach its agent.
    Error "no-agent": NoAgent { error: String } "The agent cannot be reached: {error}.",
        "Start the agent, set -rpc-addr, or probe without an agent by passing -config-dir.";
    OwnAgentStopped { error: String, advice: String } "The agent cannot be reached: {error}.", "{advice}";
    SocketDenied "You do not have permission to use the agent's socket.",
        "Run the command as root or as the agent's user, or set -rpc-addr.";
    /// An address doesn't parse or resolve.
    Error "invalid-address": InvalidAddress { error: String } "The address cannot be used: {error}.",
        "Write HOST or HOST:PORT, and check DNS.";
    /// An SRV name or a command in the join list gives no address.
    Error "seed-source": NoSrvRecords { error: String } "It gives no address: {error}.",
        "Check the name and its SRV records, and the servers and search domains in /etc/resolv.conf.";
    CommandFailed { error: String, ago: u64 } "Its last run, {ago}s ago, gave no address: {error}.",
        "Run the command as the agent's user. It must print addresses, and exit with 0.";
    CommandNotRun "`serf doctor` does not run seed commands itself, and has no result from the agent for this one.",
        "Run the command yourself, and pass one of its addresses to `serf doctor`.";
    /// A peer answers neither UDP nor TCP. Unlike the member state `unreachable`, this finding also applies to a failed
    /// member, until you `force-leave` it.
    Error UNREACHABLE: Refused "Its machine refuses connections to this port.",
        "Start its agent and check the port. Remove a member that is gone with `serf force-leave`.";
    Unreachable "It answers neither UDP nor TCP.",
        "Check that its machine is up, that firewalls allow this port, and that its -advertise is right.";
    Replaced "It has failed, and another member has its address now.", "Remove it with `serf force-leave`.";
    /// A peer only answers UDP.
    Error "tcp-blocked": TcpBlocked "It answers UDP, but not TCP.", "Allow TCP to this port in all firewalls on the way.";
    /// A peer only answers TCP, or its datagrams don't arrive.
    Error "udp-blocked": UdpBlocked "It answers TCP, but not UDP.",
        "Allow UDP to and from this port in all firewalls on the way.";
    InboundUdpBlocked { port: u16 } "Its UDP packets do not reach this node.",
        "Allow UDP to port {port} of this machine in all firewalls on the way.";
    /// Large datagrams are dropped on the way.
    Error "packet-size": OnlyTinyPackets { full: usize }
        "UDP packets of {full} bytes do not reach it, but very small ones do.", "Correct the MTU of the path.";
    SizeLimit { full: usize, limit: usize }
        "UDP packets of {full} bytes do not reach it, but packets of {limit} bytes do.",
        "Correct the MTU of the path, or set 'gossip.udp_buffer_size' to {limit} on all nodes.";
    /// The encryption keys differ.
    Error "wrong-key": PeerHasNoKey "It has no encryption key, but this node has one.", "{SAME_KEY}";
    LocalNodeHasNoKey "It requires encryption, but this node has no key.", "{SAME_KEY}";
    KeysDiffer "It uses a different encryption key from this node.",
        "{SAME_KEY} If that node has a 'keyring_file', the file overrides its 'encrypt_key'.";
    KeyringsDiffer { file: String }
        "It uses a different encryption key from this node, whose file {file} overrides 'encrypt_key'.",
        "Compare `serf keys -list` on both nodes. Stop the agent with the wrong key, write [\"KEY\"] with the right \
         one into its keyring file, and start it.";
    KeyNotFetched "It lacks this node's encryption key, which a machine with a valid invitation fetches by itself.",
        "If `serf trust list` has no invitation for it, it is revoked or was never invited, so don't give it the \
         key, and remove it with `serf force-leave NAME`. Otherwise, the logs of both nodes say why it has fetched \
         none.";
    /// The labels differ.
    Error "wrong-label": PeerHasNoLabel "It has no label, but this node has one.", "{SAME_LABEL}";
    LabelsDiffer "It closes connections without a reply, which is what an agent with a different label does.",
        "{SAME_LABEL} If they are the same, check that an agent listens there.";
    /// Something else listens on that port.
    Error "wrong-port": RpcPort "This is the port for commands, not for gossip.", "{GOSSIP_PORT}";
    OtherProgram "The reply from this port is not gossip.", "{GOSSIP_PORT}";
    NoCommands "This port does not accept commands.",
        "Set -rpc-addr to the port for commands, 7373 by default, not to the gossip port.";
    /// A node can't be reached at the address that it advertises.
    Error "wrong-advertise": OtherNodeAnswers "A node with another name answers at this address.",
        "{ADVERTISE_THERE} Remove a member that is gone with `serf force-leave`.";
    PeerAdvertisesUnreachable { advertised: SocketAddr } "It advertises {advertised}, where this node cannot reach it.",
        "{ADVERTISE_THERE}";
    LocalAdvertisesUnreachable { advertised: SocketAddr }
        "It cannot reach this node at the advertised address {advertised}.",
        "Correct -advertise on this node, or forward UDP and TCP from that address.";
    BehindNat "It cannot reach this node, which is behind NAT or in a container.",
        "Forward the gossip port for UDP and TCP, and set -advertise on this node to the external address.";
    BoundToLoopback { ip: IpAddr } "It cannot reach this node, which listens only on {ip}.",
        "Set -bind on this node to an address that other machines can reach, or to 0.0.0.0.";
    /// A peer or the agent takes at least 500 ms to answer.
    Error "overloaded": PeerSilent "It accepts connections, but does not reply.",
        "{CHECK_LOAD} Also check that the port belongs to an agent.";
    PeerSlow { time: Duration } "It takes {time:.0?} to answer a ping.", "{CHECK_LOAD}";
    AgentSilent "The agent does not answer commands.",
        "Check the load of its machine, and that -rpc-addr is its address for commands.";
    NoReport "The agent has sent no report.", "Check the load of its machine.";
    /// A peer lists a name at another address.
    Error "duplicate-name": DuplicateName { name: String, here: SocketAddr, there: SocketAddr }
        "It has '{name}' listed at {there}, but this node has it at {here}.",
        "Give one of the two nodes another name with -node.";
    LocalNameTaken { there: SocketAddr } "It knows of another node with the same name as this one, at {there}.",
        "Give one of the two nodes another name with -node.";
    /// A member answers, but doesn't list this node.
    Error "not-listed": NotListed "It answers, but does not list this node as alive.",
        "Check its 'gossip.cidrs_allowed' and 'gossip.max_members', and read its log.";
    /// A member answers, although it is listed as failed.
    Error "failed-but-answers": FailedButAnswers "It answers, but this node lists it as failed.",
        "It should be back within seconds. Otherwise run `serf join` with its address, and read the logs of both \
         nodes.";
    /// An instance is in rotation and has a listener, but this machine can't connect to it.
    Warning "service-blocked": ServiceBlocked { service: String, error: String }
        "Its service '{service}' listens, but this machine cannot connect to it: {error}.",
        "If clients on this machine use it, allow TCP to that port in all firewalls on the way, and check that it \
         listens on that address.";
    /// [`serf setup -dns`](../guides/dns.md) has configured this machine's resolver, but programs no longer find our names.
    Error "names-unresolved": NamesUnresolved { name: String }
        "Programs on its machine can't look up the cluster's names: `getent ahosts {name}` doesn't find it.",
        "Run `serf setup -dns` there, which repairs the resolver or says what has changed. If you no longer need the \
         names, undo that flag as docs/reference/setup.md describes.";
    /// The agent has peers, but no member list.
    Error "not-joined": AwaitsState
        "It has not received the member list of its cluster, so it offers no service discovery.",
        "Check its join addresses, and allow TCP to the gossip port of the members.";
}
