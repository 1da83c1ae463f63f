//! The table of all settings of the node and of the agent: one row for each key.
//!
//! Files, variables, the flags of `serf agent`, `-check-config`, the reload and the tables in `docs/reference/configuration.md`
//! all follow these rows. The agent's rows are here because the library accepts the agent's files, but no unknown key.

use std::time::Duration;

use super::error::ValueError;
pub use super::error::VariableError;
use super::field::Field::{
    Factor, Fieldless, List, Off, Size, Switch, Tags, Text, Time, Version, ZeroOrTime,
};
pub use super::row::{Flag, Owner, Row};
use super::row::{agent, node, shared};
use super::value_type::ValueType as Type;
pub use super::value_type::ValueType;
use super::{parse, setters};

/// The rows of one table in the manual.
#[derive(Debug)]
#[non_exhaustive]
pub struct Group {
    /// The heading of the table.
    pub title: &'static str,
    /// The rows, in the order of the table.
    pub rows: &'static [Row],
}

/// What an environment variable sets.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Variable {
    /// The row of the key.
    pub row: &'static Row,
    /// Whether the value of the variable is the path of a file with a secret.
    pub names_file: bool,
}

/// All rows, in the order of the manual.
pub fn rows() -> impl Iterator<Item = &'static Row> {
    GROUPS.iter().flat_map(|group| group.rows)
}

/// Finds the row of a key in any case.
pub const fn find(key: &str) -> Option<&'static Row> {
    // The table of flags is a constant, so iterators are not available.
    let mut groups = GROUPS;
    while let [group, other_groups @ ..] = groups {
        let mut rows = group.rows;
        while let [row, other_rows @ ..] = rows {
            if row.key.eq_ignore_ascii_case(key) {
                return Some(row);
            }
            rows = other_rows;
        }
        groups = other_groups;
    }
    None
}

/// The keys whose value is an object with further keys, such as `gossip`.
pub fn objects() -> Vec<&'static str> {
    let mut objects = Vec::new();
    for (parent, _) in rows().filter_map(|row| row.key.split_once('.')) {
        if !objects.contains(&parent) {
            objects.push(parent);
        }
    }
    objects
}

/// Finds a variable by its full name, such as `SERF_NODE_NAME`.
pub fn variable(name: &str) -> Option<Variable> {
    let name = name.strip_prefix("SERF_")?;

    if let Some(stem) = name.strip_suffix("_FILE")
        && let Some(row) = rows().find(|row| row.is_secret && row.variable_name() == stem)
    {
        return Some(Variable { row, names_file: true });
    }

    let row = rows().find(|row| row.variable_name() == name)?;
    Some(Variable { row, names_file: false })
}

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);
const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

fn assign<T>(field: &mut T, value: T) -> Result<(), ValueError> {
    *field = value;
    Ok(())
}

/// All settings. A range excludes values that cannot work, or are so extreme that they are probably mistakes.
#[rustfmt::skip]
pub static GROUPS: &[Group] = &[
    Group { title: "Identity", rows: &[
        node("node_name", Text("string", |c, name| assign(&mut c.gossip.name, name.into())),
            "name of this node, unique in the cluster; by default, the host name")
            .owner(Owner::Both).verbatim()
            .flag("node", "NAME", "The name of this node, which must be unique in the cluster. Default: \
                the host name."),
        node("tags", Tags,
            "names and values that all members can read; [at most 509 bytes](limits.md#members-and-tags) when encoded")
            .owner(Owner::Both).verbatim().reloads(),
        agent("tags_file", Type::Text, "file that stores tags across restarts; not together with `tags`")
            .verbatim()
            .library_rejects("copy its content to 'tags'")
            .flag("tags-file", "PATH", "Load tags from this file, and save changes to it. You cannot also \
                set tags elsewhere in the configuration."),
        // This row follows `tags`, so that it overrides them.
        node("role", Text("string", |c, role| assign(c.tags.entry("role".into()).or_default(), role.into())),
            "deprecated: sets the tag `role`").owner(Owner::Both).verbatim().reloads()
            .flag("role", "ROLE", "Set the role tag. Deprecated: use -tag role=ROLE."),
    ] },
    Group { title: "Sites", rows: &[
        node("site", Text("string", |c, name| assign(&mut c.site, Some(name.into()))),
            "[site](../guides/two-sites.md) of this node, such as a datacenter; it becomes the tag `site`")
            .owner(Owner::Both)
            .flag("site", "NAME", "The site that this node is in, such as a datacenter or a region."),
        node("zone", Text("string", |c, name| assign(&mut c.zone, Some(name.into()))),
            "zone of this node within its site; it becomes the tag `zone`")
            .owner(Owner::Both)
            .flag("zone", "NAME", "The zone that this node is in, within its site. Needs -site."),
        shared("site_failover", Type::List, setters::site_failover,
            "sites that [local answers](discovery.md#local-answers) add, in this order")
            .reloads()
            .flag("site-failover", "NAME", "Fail over to this site when the ones before it have too few \
                instances for a local lookup. Needs -site."),
        shared("local_minimum", Type::Number, setters::local_minimum,
            "available instances that a group needs to be the local answer")
            .default("1").reloads()
            .flag("local-minimum", "N", "Make local lookups search further away until they find this many \
                available instances. Needs -site."),
    ] },
    Group { title: "Network", rows: &[
        node("bind", Text("address", parse::bind),
            "address for gossip: `HOST`, `HOST:PORT`, `IPV6` or `[IPV6]:PORT`; default port 7946")
            .owner(Owner::Agent).default("0.0.0.0")
            .flag("bind", "ADDRESS", "Listen for other members on this address: HOST, HOST:PORT, IPV6 or \
                [IPV6]:PORT.")
            .flag_default("0.0.0.0:7946"),
        agent("interface", Type::Text, "network interface to bind to; an address in `bind` must belong to it")
            .library_rejects("set 'bind' to the address")
            .flag("iface", "NAME", "Bind to the address of this network interface. With -bind, the interface must \
                have that address. Also used for -discover."),
        node("advertise", Text("address", parse::advertise),
            "address at which other members reach this node, if it differs from the bound address")
            .owner(Owner::Agent)
            .flag("advertise", "ADDRESS", "Tell other members to reach this node at this address, for \
                example behind NAT. Default: the bind address."),
        node("profile", Text("lan, wan, local or fast", |_, name| parse::profile(name, "").map(drop)),
            "timings: `lan`, `wan`, `local` (one machine) or [`fast`](#the-profile-fast)")
            .owner(Owner::Agent).default("lan")
            .flag("profile", "PROFILE", "Tune the timings for your network: lan, wan, local (one machine) \
                or fast (one rack). The fast profile detects failures within a second, and must be set on \
                all nodes."),
    ] },
    Group { title: "Joining", rows: &[
        shared("retry_join", Type::Addresses, setters::retry,
            "members to [join in the background](joining.md): addresses, `dnssrv+NAME` or `exec=COMMAND`")
            .reloads()
            .flag("retry-join", "ADDRESS", "Keep trying to join this member in the background, and find \
                it again if it restarts or moves. Use dnssrv+NAME to look up SRV records, or exec=COMMAND \
                to get addresses from a command."),
        shared("retry_interval", Type::Duration, setters::retry_interval, "time between these retries, at least 1 s")
            .default("30s")
            .flag("retry-interval", "DURATION", "How long to wait between -retry-join attempts, at least 1s."),
        shared("retry_max_attempts", Type::Number, setters::retry_max_attempts,
            "failed retries of the first `retry_join` before the agent exits; by default, no limit")
            .flag("retry-max", "N", "Give up and exit if -retry-join has not succeeded after this many \
                retries. Default: no limit."),
        shared("start_join", Type::Addresses, setters::start,
            "members to join at the start; the agent exits if none answers")
            .flag("join", "ADDRESS", "Join this member at startup. The agent exits if none of the addresses answers."),
        shared("replay_on_join", Type::Boolean, setters::replay, "deliver user events from before the join")
            .switch("replay", "Also deliver user events that were sent before the join."),
        agent("discover", Type::Text, "cluster name for [multicast DNS](joining.md#multicast-dns)").verbatim()
            .library_warns("only the agent has multicast DNS; set 'retry_join'")
            .flag("discover", "CLUSTER", "Use multicast DNS to find and join other agents that were given \
                the same cluster name."),
        agent("mdns.interface", Type::Text, "network interface for multicast DNS; by default, `interface`")
            .flag("mdns-iface", "NAME", "Use this network interface for -discover. Default: the interface of \
                -iface."),
        agent("mdns.disable_ipv4", Type::Boolean, "send no multicast DNS questions over IPv4")
            .switch("mdns-disable-ipv4", "Do not use IPv4 for -discover."),
        agent("mdns.disable_ipv6", Type::Boolean, "send no multicast DNS questions over IPv6")
            .switch("mdns-disable-ipv6", "Do not use IPv6 for -discover."),
    ] },
    Group { title: "Encryption and access", rows: &[
        node("encrypt_key", Text("string", |c, text| assign(&mut c.gossip.keys, vec![parse::key(text)?])),
            "key for gossip: base64 of 16, 24 or 32 bytes, from `serf keygen`").owner(Owner::Agent).secret()
            .flag("encrypt", "KEY", "Encrypt traffic between members with this key from `serf keygen`. \
                Other users can see it in the process list, so prefer -encrypt-file."),
        node("keyring_file", Text("path", |c, path| assign(&mut c.keyring_file, Some(path.into()))),
            "file that stores keys across restarts; with `encrypt_key` only if `keyring_create` is true")
            .owner(Owner::Both).verbatim()
            .flag("keyring-file", "PATH", "Load encryption keys from this file, and save changes to it. To \
                combine it with -encrypt, set 'keyring_create'."),
        node("keyring_create", Fieldless,
            "create a missing `keyring_file` with `encrypt_key`; an existing file overrides `encrypt_key`")
            .owner(Owner::Both),
        agent("open_network", Type::Boolean,
            "[trust the network](security.md#open-networks): allow values and deploys without a key, and other hosts without `rpc_auth`")
            .switch("open-network", "Trust everyone who can reach this agent. Allows the key-value store and deploys \
                without an encryption key, and lets other hosts use them without 'rpc_auth'."),
        agent("rpc_addr", Type::Text, "[address for commands](security.md#access): `HOST:PORT` or `unix:PATH`")
            .default("127.0.0.1:7373").for_commands()
            .flag("rpc-addr", "ADDRESS", "Listen for commands on this address: HOST:PORT, or unix:PATH for a \
                socket that only the agent's own user can use."),
        agent("rpc_auth", Type::Text, "token that clients must present").verbatim().secret().for_commands(),
        agent("rpc_socket_public", Type::Boolean,
            "let every local user connect to the Unix socket in `rpc_addr`, so that they can use a token; needs `rpc_auth`"),
        agent("tokens", Type::Tokens, "[tokens with limited rights](security.md#tokens), from `serf token`; needs `rpc_auth`")
            .reloads(),
        node("identity", Text("string", parse::identity),
            "secret of this member's [invitation](security.md#invitations), from `serf invite`; needs `data_dir`")
            .owner(Owner::Agent).secret(),
        node("trust_audit", Switch(|c| &mut c.trust_audit),
            "with `identity`: accept everything, and [count what would be refused](security.md#turn-it-on-in-a-running-cluster)")
            .owner(Owner::Both),
        agent("tls_cert_file", Type::Text, "PEM file with the certificate for [TLS](security.md#tls) on `http_addr` and `consul_addr`")
            .verbatim().reloads(),
        agent("tls_key_file", Type::Text, "PEM file with the private key of that certificate").verbatim().reloads(),
        shared("disable_remote_maintenance", Type::Boolean, setters::disable_remote_maintenance,
            "reject [drains, weights, reloads and restarts](security.md#remote-maintenance) that other members request")
            .reloads().switch("disable-remote-maintenance", "Do not let other members drain this node, \
                change its weights or restart it."),
    ] },
    Group { title: "Storage", rows: &[
        node("data_dir", Text("path", |c, path| assign(&mut c.data_dir, Some(path.into()))),
            "directory for all that the node keeps across restarts; see [Data directory](#data-directory)")
            .owner(Owner::Both).verbatim()
            .flag("data-dir", "PATH", "Keep the snapshot, drains, registered services and key-value store in \
                this directory, so that they survive a restart. The agent creates it if it is missing."),
        agent("write_disks", Type::Number,
            "[disks that a client's write must reach](values.md#writing): 2, 1, or 0 if a restart may lose it")
            .default("2").zero_is_value().reloads(),
        node("snapshot_path", Text("path", |c, path| assign(&mut c.snapshot_path, Some(path.into()))),
            "file that stores members and clocks across restarts; see [Snapshot](running.md#snapshot)")
            .owner(Owner::Both).verbatim()
            .flag("snapshot", "PATH", "Save members and event times to this file, so that the agent can \
                rejoin after a restart without delivering events twice. Default: a file in -data-dir."),
    ] },
    Group { title: "Services and discovery", rows: &[
        agent("services", Type::Services, "[services](../services.md) of this node, each with its own checks")
            .reloads(),
        agent("checks", Type::Checks, "[checks](checks.md#settings) of the node, which affect all its services")
            .reloads(),
        agent("templates", Type::Templates, "[templates](../templates.md) for files that follow the cluster")
            .reloads(),
        agent("dns_addr", Type::Text, "address of the [DNS server](discovery.md#dns); disabled if not set")
            .flag("dns-addr", "HOST:PORT", "Answer DNS queries for names such as web.service.serf on this \
                address. HOST defaults to 127.0.0.1, PORT to 8600. Default: off."),
        agent("dns_domain", Type::Text, "domain that the DNS server answers for").default("serf"),
        agent("dns_address_limit", Type::Number,
            "most addresses in one DNS answer, which [spreads the load](../guides/dns.md#spread-the-load); all if not set")
            .reloads(),
        agent("http_addr", Type::Text, "address of the [HTTP API](http-api.md); disabled if not set")
            .flag("http-addr", "HOST:PORT", "Serve the HTTP API and Prometheus metrics on this address. HOST \
                defaults to 127.0.0.1, PORT to 7374. Default: off."),
    ] },
    Group { title: "Clients of Consul", rows: &[
        agent("consul_addr", Type::Text,
            "address of Consul's API, or `:` for `127.0.0.1:8500`; disabled if not set")
            .flag("consul-addr", "HOST:PORT", "Serve Consul's API on this address, and Consul's names on the DNS \
                server. HOST defaults to 127.0.0.1, PORT to 8500, so ':' is Consul's usual address. Default: \
                off."),
        agent("consul_config_dir", Type::Text,
            "directory with Consul's HCL and JSON files, whose services and checks become those of this node")
            .verbatim().reloads()
            .flag("consul-config-dir", "PATH", "Read services from Consul's HCL and JSON files in this directory."),
        agent("consul_datacenter", Type::Text, "name of the datacenter in Consul's API and DNS names; `site` replaces the default")
            .default("dc1")
            .flag("consul-datacenter", "NAME", "The datacenter name to use in Consul's API and DNS names. \
                If you set -site, that becomes the default."),
    ] },
    Group { title: "Events and queries", rows: &[
        agent("event_handlers", Type::Handlers,
            "commands to run for events; see [event handlers](../event-handlers.md)").reloads()
            .flag("event-handler", "HANDLER", "Run this event handler; see above."),
        agent("event_handler_timeout", Type::Duration, "the agent kills an event handler after this time")
            .reloads(),
        // The default is longer than most scripts run, which keeps the order of HashiCorp's Serf. A hung script
        // blocks others this long.
        agent("event_handler_patience", Type::Duration,
            "how long event handlers wait for one another; `0s`: they do not wait")
            .default("30s").zero_is_value().reloads(),
        agent("event_handler_json", Type::Boolean, "pass events to event handlers as JSON").reloads(),
        node("user_event_size_limit", Size(0, 9216, |c| &mut c.user_event_size_limit),
            "largest user event, in bytes"),
        node("query_size_limit", Size(0, u64::MAX, |c| &mut c.query_size_limit), "largest encoded query, in bytes"),
        node("query_response_size_limit", Size(0, u64::MAX, |c| &mut c.query_response_size_limit),
            "largest encoded query response, in bytes"),
    ] },
    Group { title: "Leaving and returning", rows: &[
        agent("leave_on_terminate", Type::Boolean, "leave the cluster on SIGTERM").reloads(),
        agent("skip_leave_on_interrupt", Type::Boolean, "stop without a leave on SIGINT").reloads(),
        node("rejoin_after_leave", Switch(|c| &mut c.rejoin_after_leave),
            "rejoin the members in the snapshot even after a leave; see [Snapshot](running.md#snapshot)")
            .switch("rejoin", "Rejoin the cluster at startup, even after `serf leave`. Needs -data-dir or \
                -snapshot."),
        node("broadcast_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.broadcast_timeout),
            "how long a leave, a forced leave or a change of tags waits until it has spread; at least 1 s")
            .owner(Owner::Both).default("5s")
            .flag("broadcast-timeout", "DURATION", "How long to wait for a leave or a tag change to reach \
                other members, at least 1s."),
        node("reconnect_interval", Time(Duration::ZERO, Duration::MAX, |c| &mut c.reconnect_interval),
            "time between attempts to reach a failed member"),
        node("reconnect_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.reconnect_timeout),
            "how long failed members stay listed; see [Partitions](../failures.md#the-network-splits)"),
        node("stale_after", Time(ms(1000), Duration::MAX, |c| &mut c.stale_after),
            "how long a starting agent waits for most of its cluster before it serves possibly stale data").strict(),
        node("tombstone_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.tombstone_timeout),
            "how long members that left stay listed"),
        node("deletion_retention", Time(ms(1000), YEAR, |c| &mut c.deletion_retention),
            "least time for which the deletion of a key in the [key-value store](../values.md) is remembered").strict(),
    ] },
    Group { title: "Log and metrics", rows: &[
        agent("log_level", Type::Text, "lowest level to print: `trace`, `debug`, `info`, `warn`, `err`")
            .default("INFO").reloads()
            .flag("log-level", "LEVEL", "Print log lines of this level and above: trace, debug, info, warn or \
                err.")
            .flag_default("info"),
        agent("log_format", Type::Text, "`text` or `json`; see [Log](running.md#log)").default("text")
            .flag("log-format", "FORMAT", "Print all output as text, or as json with one object per line."),
        agent("enable_syslog", Type::Boolean, "also send the log to syslog")
            .switch("syslog", "Also send the log to syslog."),
        agent("syslog_facility", Type::Text, "syslog facility").default("LOCAL0"),
        agent("statsd_addr", Type::Text, "statsd server for metrics"),
        agent("statsite_addr", Type::Text, "statsite server for [metrics](metrics.md)"),
    ] },
    Group { title: "Rarely needed", rows: &[
        node("protocol", Version, "Serf protocol version")
            .flag("protocol", "N", "Use this version of the Serf protocol, 2 to 5. Default: 5.")
            .flag_default("-1"),
        node("enable_compression", Switch(|c| &mut c.gossip.compression), "compress messages"),
        node("disable_coordinates", Switch(|c| &mut c.disable_coordinates),
            "disable network coordinates, and with them `serf rtt` for this node"),
        node("disable_name_resolution", Off(|c| &mut c.enable_name_conflict_resolution),
            "keep running when a majority assigns this node's name to another node"),
        node("validate_node_names", Switch(|c| &mut c.validate_node_names),
            "accept only names of up to 128 letters, digits, dots and dashes"),
        agent("MsgpackUseNewTimeFormat", Type::Boolean, "no effect; accepted for old files").reloads(),
    ] },
    Group { title: "Failure detection", rows: &[
        node("gossip.probe_interval", Time(ms(10), HOUR, |c| &mut c.gossip.probe_interval),
            "time between probes, and time limit of a probe"),
        node("gossip.probe_timeout", Time(ms(1), HOUR, |c| &mut c.gossip.probe_timeout),
            "wait for a direct answer before other members probe; best below half of `probe_interval`"),
        node("gossip.suspicion_mult", Factor(1, 1000, |c| &mut c.gossip.suspicion_mult),
            "shortest suspicion: this × max(1, log₁₀ of members) × `probe_interval`"),
        node("gossip.suspicion_max_timeout_mult", Factor(1, 1000, |c| &mut c.gossip.suspicion_max_timeout_mult),
            "longest suspicion, if no other member confirms it: this × the shortest"),
        node("gossip.indirect_checks", Size(0, 64, |c| &mut c.gossip.indirect_checks),
            "members that are asked to probe a silent member"),
        node("gossip.observers", Size(0, 64, |c| &mut c.gossip.observers),
            "members that check a member when a peer cannot reach it; with 0, the node lists no member as unreachable"),
        node("gossip.disable_tcp_pings", Switch(|c| &mut c.gossip.disable_stream_pings),
            "do not probe silent members over TCP"),
        node("gossip.disable_tcp_pings_for_node", List("list of node names",
            |c, names| assign(&mut c.gossip.stream_ping_exempt, names.iter().map(|&name| name.into()).collect())),
            "members that are never probed over TCP").verbatim(),
        node("gossip.awareness_max_multiplier", Factor(1, 1000, |c| &mut c.gossip.awareness_max_multiplier),
            "a node with a poor health score probes up to this many times slower; 1 disables that"),
        node("gossip.buddy", Switch(|c| &mut c.gossip.buddy),
            "include the suspicion in probes, so that the suspected member can refute it at once"),
        node("gossip.flap_timeout", ZeroOrTime(ms(1), WEEK, |c| &mut c.flap_timeout),
            "a failed member that returns within this time counts as flapping, in metrics only"),
    ] },
    Group { title: "Admission of members", rows: &[
        node("gossip.label", Text("string of at most 255 bytes", parse::label),
            "nodes with different labels ignore each other").verbatim(),
        node("gossip.cidrs_allowed", List("list of networks such as \"10.0.0.0/8\"",
            |c, texts| assign(&mut c.gossip.allowed_networks, parse::networks(texts)?)),
            "networks that members may be in; if not set, all"),
        node("gossip.gossip_verify_incoming", Switch(|c| &mut c.gossip.verify_incoming),
            "with a key: reject unencrypted messages"),
        node("gossip.gossip_verify_outgoing", Switch(|c| &mut c.gossip.verify_outgoing),
            "with a key: encrypt messages"),
        node("gossip.require_node_names", Switch(|c| &mut c.gossip.require_node_names),
            "send only to nodes with a known name; join addresses then need the form `NODE/HOST:PORT`"),
        node("gossip.dead_node_reclaim_time", ZeroOrTime(ms(1), WEEK, |c| &mut c.gossip.dead_node_reclaim),
            "after this time, a node at another address may take the name of a failed member; `0s`: at once"),
        node("gossip.reap_interval", Time(ms(100), HOUR, |c| &mut c.reap_interval),
            "time between removals of expired members"),
        node("gossip.recent_intent_timeout", Time(ms(1000), WEEK, |c| &mut c.recent_intent_timeout),
            "how long the join or leave of an unknown member is kept"),
    ] },
    Group { title: "Spread of messages", rows: &[
        node("gossip.gossip_interval", Time(ms(5), MINUTE, |c| &mut c.gossip.gossip_interval),
            "time between the repeats of a message that a member may have missed"),
        node("gossip.gossip_pause", ZeroOrTime(ms(1), MINUTE, |c| &mut c.gossip.gossip_pause),
            "shortest time between rounds with new messages, which do not wait for `gossip_interval`"),
        node("gossip.gossip_nodes", Size(1, 64, |c| &mut c.gossip.gossip_nodes),
            "a node passes on a new message to one member more than this"),
        node("gossip.retransmit_mult", Factor(1, 1000, |c| &mut c.gossip.retransmit_mult),
            "each message is sent at most this × ⌈log₁₀(members + 1)⌉ times, unless it seems lost or starts at this node"),
        node("gossip.gossip_to_the_dead_time", ZeroOrTime(ms(1), WEEK, |c| &mut c.gossip.gossip_to_the_dead),
            "how long failed members still receive gossip"),
        node("gossip.push_pull_interval", ZeroOrTime(ms(100), WEEK, |c| &mut c.gossip.push_pull_interval),
            "time between exchanges of the full state, longer in large clusters; `0s` disables them"),
        node("gossip.leave_propagate_delay", ZeroOrTime(ms(1), MINUTE, |c| &mut c.leave_propagate_delay),
            "pause at the end of a leave, while it spreads"),
        node("gossip.tcp_timeout", Time(ms(10), HOUR, |c| &mut c.gossip.stream_timeout),
            "longest duration of a connection"),
        node("gossip.udp_buffer_size", Size(512, 65_507, |c| &mut c.gossip.packet_size),
            "largest datagram in bytes; raise it only in networks with jumbo frames"),
        node("gossip.compression", List("list of lzw, lz4, snappy, zstd, brotli",
            |c, names| assign(&mut c.gossip.algorithms, parse::codecs(names)?)),
            "algorithms to prefer to LZW, the best first; see [codecs](../../crates/serfdom/src/manual/codecs.md)"),
        node("gossip.checksums", List("list of crc32, xxh32, xxh64, xxh3, murmur3",
            |c, names| assign(&mut c.gossip.checksums, parse::codecs(names)?)),
            "checksums to prefer to CRC-32, the best first"),
    ] },
    Group { title: "Delivery of events", rows: &[
        node("gossip.coalesce_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.coalesce_period),
            "longest time that member events are held, to be delivered together; `0s` disables that"),
        node("gossip.quiescent_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.quiescent_period),
            "held events are delivered after this time without a new one; at most `coalesce_period`"),
        node("gossip.user_coalesce_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.user_coalesce_period),
            "like `coalesce_period`, for user events"),
        node("gossip.user_quiescent_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.user_quiescent_period),
            "like `quiescent_period`, for user events"),
        node("gossip.query_timeout_mult", Factor(1, 1000, |c| &mut c.query_timeout_mult),
            "query timeout: this × ⌈log₁₀(members + 1)⌉ × `gossip_interval`"),
        node("gossip.event_buffer", Size(1, 1 << 16, |c| &mut c.event_buffer),
            "Lamport times for which user events are remembered; same value on all nodes"),
        node("gossip.query_buffer", Size(1, 1 << 16, |c| &mut c.query_buffer), "the same for queries"),
        node("gossip.event_queue", Size(16, 1 << 20, |c| &mut c.event_queue), "events kept for a slow subscriber"),
    ] },
    Group { title: "Memory and queues", rows: &[
        node("gossip.max_members", Size(1, 1 << 24, |c| &mut c.gossip.limits.max_members), "known nodes"),
        node("gossip.max_streams", Size(1, 1 << 20, |c| &mut c.gossip.limits.max_streams),
            "open connections from peers"),
        node("gossip.max_stream_bytes", Size(1 << 16, 1 << 40, |c| &mut c.gossip.limits.max_stream_bytes),
            "bytes buffered for all connections"),
        node("gossip.max_inflated_packet", Size(1 << 16, 1 << 30, |c| &mut c.gossip.limits.max_inflated_packet),
            "bytes of a decompressed datagram"),
        node("gossip.max_relays", Size(0, 1 << 20, |c| &mut c.gossip.limits.max_relays),
            "pending probes on behalf of other members"),
        node("gossip.max_queue_depth", Size(16, 1 << 20, |c| &mut c.max_queue_depth), "messages in each queue"),
        node("gossip.min_queue_depth", Size(0, 1 << 20, |c| &mut c.min_queue_depth),
            "if not 0, replaces `max_queue_depth` by twice the number of members, but at least this"),
        node("gossip.queue_depth_warning", Size(1, 1 << 20, |c| &mut c.queue_depth_warning),
            "queue length that logs a warning"),
        node("gossip.queue_check_interval", Time(ms(100), HOUR, |c| &mut c.queue_check_interval),
            "time between checks of the message queues"),
    ] },
];
