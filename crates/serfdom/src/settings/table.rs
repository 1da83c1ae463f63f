//! The settings of a node: the key, values, field and help text of each.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde_json::{Map, Value};
use serfdom_proto::swim::{IpNet, LABEL_MAX};

use crate::duration::{DurationError, GoDuration};
use crate::{Config, DEFAULT_PORT, Key, Name};

/// A setting of a node: a key of the agent's configuration files that sets a field of [`Config`].
#[derive(Debug)]
pub struct Setting {
    /// The key with its parent, such as `gossip.probe_interval`.
    pub key: &'static str,
    /// The effect, in one line of Markdown.
    pub help: &'static str,
    kind: Kind,
}

/// The type and range of the values, and the field that they set.
#[derive(Debug)]
enum Kind {
    /// A duration. With `zero`, zero is also allowed and means never or at once, depending on the key.
    Time {
        least: Duration,
        most: Duration,
        zero: bool,
        field: fn(&mut Config) -> &mut Duration,
    },
    Number {
        least: u64,
        most: u64,
        field: Number,
    },
    Switch(fn(&mut Config) -> &mut bool),
    /// Sets the field to the opposite.
    Off(fn(&mut Config) -> &mut bool),
    /// A boolean without a field. [`super::Settings::config`] reads it.
    Flag,
    Text {
        values: &'static str,
        set: fn(&mut Config, &str) -> Result<(), String>,
    },
    List {
        values: &'static str,
        set: fn(&mut Config, &[&str]) -> Result<(), String>,
    },
    Tags,
}

/// A field for a whole number.
#[derive(Debug)]
enum Number {
    Usize(fn(&mut Config) -> &mut usize),
    U32(fn(&mut Config) -> &mut u32),
    /// The Serf protocol version.
    Version,
}

/// Why a value is invalid. The message does not include the key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// The text is not a duration.
    #[error("must be a duration such as \"200ms\" or \"1m30s\": {0}")]
    Duration(#[from] DurationError),
    /// The value has the wrong type, is out of range, or is invalid in another way.
    #[error("{0}")]
    Other(String),
}

impl From<String> for InvalidValue {
    fn from(why: String) -> Self {
        Self::Other(why)
    }
}

impl Setting {
    const fn help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    /// The allowed values, such as `10ms to 1h`.
    pub fn values(&self) -> String {
        match self.kind {
            Kind::Time { most, .. } if most == Duration::MAX => "duration".to_owned(),
            Kind::Time { least, most, zero, .. } => {
                format!("{}{} to {}", if zero { "0s, or " } else { "" }, brief(least), brief(most))
            }
            Kind::Number { most: u64::MAX, .. } => "number".to_owned(),
            Kind::Number { least, most, .. } => format!("{least} to {most}"),
            Kind::Switch(_) | Kind::Off(_) | Kind::Flag => "true or false".to_owned(),
            Kind::Text { values, .. } | Kind::List { values, .. } => values.to_owned(),
            Kind::Tags => "object".to_owned(),
        }
    }

    /// The value in a configuration, as it is written in a file. `None` for texts and lists.
    pub fn get(&self, config: &mut Config) -> Option<Value> {
        Some(match &self.kind {
            Kind::Time { field, .. } => brief(*field(config)).into(),
            Kind::Number { field: Number::Usize(field), .. } => (*field(config)).into(),
            Kind::Number { field: Number::U32(field), .. } => (*field(config)).into(),
            Kind::Number { field: Number::Version, .. } => config.protocol_version.into(),
            Kind::Switch(field) => (*field(config)).into(),
            Kind::Off(field) => (!*field(config)).into(),
            Kind::Flag | Kind::Text { .. } | Kind::List { .. } | Kind::Tags => return None,
        })
    }

    /// Validates a value. Returns it as it is written in a file, or `None` if it leaves the default.
    pub(super) fn check(&self, value: Value) -> Result<Option<Value>, InvalidValue> {
        if self.is_unset(&value) {
            return Ok(None);
        }
        let mut config = Config::lan("");
        self.set(&mut config, &value)?;
        Ok(Some(self.get(&mut config).unwrap_or(value)))
    }

    /// Writes a value into its field.
    pub(super) fn set(&self, config: &mut Config, value: &Value) -> Result<(), InvalidValue> {
        match (&self.kind, value) {
            (Kind::Time { least, most, zero, field }, Value::String(text)) => {
                let fits = |time: Duration| (*least..=*most).contains(&time) || *zero && time.is_zero();
                *field(config) = self.time(text, fits)?;
            }
            (Kind::Number { least, most, field }, Value::Number(number)) => {
                let given = number.as_f64().unwrap_or(f64::MAX);
                let whole = given as u64;
                let fits = given >= 0.0 && given.fract() == 0.0 && (*least..=*most).contains(&whole);
                if self.is_strict() && !fits {
                    return Err(format!("must be a whole number, {}, not {given}", self.values()).into());
                }
                if given.abs() >= i64::MAX as f64 {
                    return Err("is out of range".to_owned().into());
                }
                match field {
                    Number::Usize(field) => *field(config) = whole.try_into().unwrap_or(usize::MAX),
                    Number::U32(field) => *field(config) = whole.try_into().unwrap_or(u32::MAX),
                    Number::Version => config.protocol_version = whole.try_into().unwrap_or(u8::MAX),
                }
            }
            (Kind::Switch(field), Value::Bool(on)) => *field(config) = *on,
            (Kind::Off(field), Value::Bool(on)) => *field(config) = !*on,
            (Kind::Flag, Value::Bool(_)) => {}
            (Kind::Text { set, .. }, Value::String(text)) => set(config, text)?,
            (Kind::List { set, .. }, Value::Array(items)) => {
                let mut texts = Vec::new();
                for (n, item) in items.iter().enumerate() {
                    let wrong = || format!("[{n}] must be a string, not {}", type_of(item));
                    texts.push(item.as_str().ok_or_else(wrong)?);
                }
                set(config, &texts)?;
            }
            (Kind::Tags, Value::Object(tags)) => {
                for (key, value) in tags {
                    let text = value.as_str();
                    let text =
                        text.ok_or_else(|| format!("[{key}] must be a string, not {}", type_of(value)))?;
                    config.tags.insert(key.clone(), text.to_owned());
                }
            }
            _ => return Err(format!("must be {}, not {}", self.expected(), type_of(value)).into()),
        }
        Ok(())
    }

    fn time(&self, text: &str, fits: impl Fn(Duration) -> bool) -> Result<Duration, InvalidValue> {
        let given: GoDuration = text.parse()?;
        let time = given.to_std();
        if self.is_strict() && (given.as_nanos() < 0 || !fits(time)) {
            return Err(format!("must be {}, not {given}", self.values()).into());
        }
        Ok(time)
    }

    /// Whether values out of range are rejected, and zero is a value. Keys outside of `gossip` follow
    /// HashiCorp's agent instead: zero leaves the default, a negative value counts as zero, fractions are
    /// dropped, and the range is checked when the node starts.
    fn is_strict(&self) -> bool {
        self.key.starts_with("gossip.")
    }

    /// Whether a value leaves the default.
    fn is_unset(&self, value: &Value) -> bool {
        match (&self.kind, value) {
            (_, Value::Null) => true,
            (Kind::Time { .. }, Value::String(text)) => {
                text.is_empty() || !self.is_strict() && text.parse().is_ok_and(GoDuration::is_zero)
            }
            (Kind::Text { .. }, Value::String(text)) => text.is_empty() && !self.is_strict(),
            (Kind::Number { field, .. }, Value::Number(number)) => {
                let number = number.as_f64().unwrap_or(f64::MAX).trunc();
                // A negative protocol version selects the default, too.
                !self.is_strict() && (number == 0.0 || matches!(field, Number::Version) && number < 0.0)
            }
            _ => false,
        }
    }

    fn expected(&self) -> &'static str {
        match self.kind {
            Kind::Time { .. } => "a string with a duration",
            Kind::Number { .. } => "a number",
            Kind::Switch(_) | Kind::Off(_) | Kind::Flag => "a boolean",
            Kind::Text { .. } => "a string",
            Kind::List { .. } => "a list of strings",
            Kind::Tags => "an object",
        }
    }

    /// Converts the text of an environment variable.
    pub(super) fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        let wrong = || format!("must be {}, not {text:?}", self.values());
        Ok(match self.kind {
            Kind::Number { .. } => text.parse::<i64>().map_err(|_| wrong())?.into(),
            Kind::Switch(_) | Kind::Off(_) | Kind::Flag => text.parse::<bool>().map_err(|_| wrong())?.into(),
            Kind::List { .. } => text.split(',').map(str::trim).collect(),
            Kind::Tags => {
                let pair = |pair: &str| {
                    let (key, value) = pair.split_once('=')?;
                    Some((key.trim().to_owned(), Value::from(value)))
                };
                let tags: Option<Map<_, _>> = text.split(',').map(pair).collect();
                tags.ok_or_else(|| format!("must be tags such as role=web,rack=7, not {text:?}"))?.into()
            }
            _ => text.into(),
        })
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(_) => "a string",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// Formats a duration without trailing zero units: `1h`, not `1h0m0s`.
fn brief(time: Duration) -> String {
    let mut text = GoDuration::from(time).to_string();
    for zeros in ["m0s", "h0m"] {
        if text.ends_with(zeros) {
            text.truncate(text.len() - 2);
        }
    }
    text
}

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

type TimeField = fn(&mut Config) -> &mut Duration;

const fn setting(key: &'static str, kind: Kind) -> Setting {
    Setting { key, help: "", kind }
}

const fn time(key: &'static str, least: Duration, most: Duration, field: TimeField) -> Setting {
    setting(key, Kind::Time { least, most, zero: false, field })
}

const fn zero_or(key: &'static str, least: Duration, most: Duration, field: TimeField) -> Setting {
    setting(key, Kind::Time { least, most, zero: true, field })
}

const fn any_time(key: &'static str, field: TimeField) -> Setting {
    time(key, Duration::ZERO, Duration::MAX, field)
}

const fn size(key: &'static str, least: u64, most: u64, field: fn(&mut Config) -> &mut usize) -> Setting {
    setting(key, Kind::Number { least, most, field: Number::Usize(field) })
}

const fn number(key: &'static str, least: u64, most: u64, field: fn(&mut Config) -> &mut u32) -> Setting {
    setting(key, Kind::Number { least, most, field: Number::U32(field) })
}

const fn switch(key: &'static str, field: fn(&mut Config) -> &mut bool) -> Setting {
    setting(key, Kind::Switch(field))
}

const fn text(
    key: &'static str,
    values: &'static str,
    set: fn(&mut Config, &str) -> Result<(), String>,
) -> Setting {
    setting(key, Kind::Text { values, set })
}

const fn list(
    key: &'static str,
    values: &'static str,
    set: fn(&mut Config, &[&str]) -> Result<(), String>,
) -> Setting {
    setting(key, Kind::List { values, set })
}

/// All settings of a node. A range excludes values that cannot work, and values so extreme that they are
/// probably mistakes.
pub(super) static SETTINGS: &[Setting] = &[
    text("node_name", "string", |c, name| {
        c.node_name = name.into();
        Ok(())
    })
    .help("name of this node, unique in the cluster; by default, the host name"),
    text("profile", "lan, wan, local or fast", |_, name| profile(name, "").map(drop))
        .help("timings: `lan`, `wan`, `local` (one machine) or [`fast`](#the-profile-fast)"),
    setting("tags", Kind::Tags)
        .help("names and values that all members can read; at most 512 bytes when encoded"),
    text("role", "string", |c, role| {
        c.tags.insert("role".to_owned(), role.to_owned());
        Ok(())
    })
    .help("deprecated: sets the tag `role`"),
    text("bind", "address", |c, text| {
        c.bind = address(text)?;
        Ok(())
    })
    .help("address for gossip: `HOST`, `HOST:PORT`, `IPV6` or `[IPV6]:PORT`; default port 7946"),
    text("advertise", "address", |c, text| {
        let addr = address(text)?;
        (c.advertise, c.advertise_port) = (Some(addr.ip()), Some(addr.port()));
        Ok(())
    })
    .help("address at which other members reach this node, if it differs from the bound address"),
    text("encrypt_key", "string", |c, text| {
        c.keys = vec![key(text)?];
        Ok(())
    })
    .help("key for gossip: base64 of 16, 24 or 32 bytes, from `serf keygen`"),
    text("keyring_file", "path", |c, path| {
        c.keyring_file = Some(path.into());
        Ok(())
    })
    .help("file that stores keys across restarts; with `encrypt_key` only if `keyring_create` is true"),
    setting("keyring_create", Kind::Flag)
        .help("create a missing `keyring_file` with `encrypt_key`; an existing file overrides `encrypt_key`"),
    text("snapshot_path", "path", |c, path| {
        c.snapshot_path = Some(path.into());
        Ok(())
    })
    .help("file that stores members and clocks across restarts; see [Snapshot](running.md#snapshot)"),
    switch("rejoin_after_leave", |c| &mut c.rejoin_after_leave)
        .help("rejoin the members in the snapshot even after a leave"),
    any_time("reconnect_interval", |c| &mut c.reconnect_interval)
        .help("time between attempts to reach a failed member"),
    any_time("reconnect_timeout", |c| &mut c.reconnect_timeout)
        .help("how long failed members stay listed; see [Partitions](running.md#partitions)"),
    any_time("tombstone_timeout", |c| &mut c.tombstone_timeout)
        .help("how long members that left stay listed"),
    any_time("broadcast_timeout", |c| &mut c.broadcast_timeout)
        .help("how long a leave, a forced leave or a change of tags waits until it has spread; at least 1 s"),
    setting("protocol", Kind::Number { least: 2, most: 5, field: Number::Version })
        .help("Serf protocol version"),
    size("query_size_limit", 0, u64::MAX, |c| &mut c.query_size_limit)
        .help("largest encoded query, in bytes"),
    size("query_response_size_limit", 0, u64::MAX, |c| &mut c.query_response_size_limit)
        .help("largest encoded query response, in bytes"),
    size("user_event_size_limit", 0, 9216, |c| &mut c.user_event_size_limit)
        .help("largest user event, in bytes"),
    setting("disable_name_resolution", Kind::Off(|c| &mut c.enable_name_conflict_resolution))
        .help("keep running when a majority assigns this node's name to another node"),
    switch("enable_compression", |c| &mut c.gossip.compression).help("compress messages"),
    switch("disable_coordinates", |c| &mut c.disable_coordinates)
        .help("disable network coordinates, and with them `serf rtt` for this node"),
    switch("validate_node_names", |c| &mut c.validate_node_names)
        .help("accept only names of up to 128 letters, digits, dots and dashes"),
    time("gossip.probe_interval", ms(10), HOUR, |c| &mut c.gossip.probe_interval)
        .help("time between probes, and time limit of a probe"),
    time("gossip.probe_timeout", ms(1), HOUR, |c| &mut c.gossip.probe_timeout)
        .help("wait for a direct answer before other members probe; best below half of `probe_interval`"),
    size("gossip.indirect_checks", 0, 64, |c| &mut c.gossip.indirect_checks)
        .help("members that are asked to probe a silent member"),
    size("gossip.observers", 0, 64, |c| &mut c.gossip.observers)
        .help("members that check a member when a peer cannot reach it; 0 disables these checks"),
    switch("gossip.disable_tcp_pings", |c| &mut c.gossip.disable_stream_pings)
        .help("do not probe silent members over TCP"),
    list("gossip.disable_tcp_pings_for_node", "list of node names", |c, names| {
        c.gossip.stream_ping_exempt = names.iter().copied().map(Name::from).collect();
        Ok(())
    })
    .help("members that are never probed over TCP"),
    number("gossip.suspicion_mult", 1, 1000, |c| &mut c.gossip.suspicion_mult)
        .help("shortest suspicion: this × max(1, log₁₀ of members) × `probe_interval`"),
    number("gossip.suspicion_max_timeout_mult", 1, 1000, |c| &mut c.gossip.suspicion_max_timeout_mult)
        .help("longest suspicion, if no other member confirms it: this × the shortest"),
    number("gossip.awareness_max_multiplier", 1, 1000, |c| &mut c.gossip.awareness_max_multiplier)
        .help("a node with a poor health score probes up to this many times slower; 1 disables that"),
    switch("gossip.buddy", |c| &mut c.gossip.buddy)
        .help("include the suspicion in probes, so that the suspected member can refute it at once"),
    time("gossip.gossip_interval", ms(5), MINUTE, |c| &mut c.gossip.gossip_interval)
        .help("time between gossip rounds while messages are queued"),
    zero_or("gossip.gossip_pause", ms(1), MINUTE, |c| &mut c.gossip.gossip_pause)
        .help("shortest time between rounds with new messages, which do not wait for `gossip_interval`"),
    size("gossip.gossip_nodes", 1, 64, |c| &mut c.gossip.gossip_nodes)
        .help("members that receive each gossip round"),
    zero_or("gossip.gossip_to_the_dead_time", ms(1), WEEK, |c| &mut c.gossip.gossip_to_the_dead)
        .help("how long dead members still receive gossip"),
    number("gossip.retransmit_mult", 1, 1000, |c| &mut c.gossip.retransmit_mult)
        .help("each message is sent this × ⌈log₁₀(members + 1)⌉ times"),
    zero_or("gossip.push_pull_interval", ms(100), WEEK, |c| &mut c.gossip.push_pull_interval)
        .help("time between exchanges of the full state, longer in large clusters; `0s` disables them"),
    time("gossip.tcp_timeout", ms(10), HOUR, |c| &mut c.gossip.stream_timeout)
        .help("longest duration of a connection"),
    size("gossip.udp_buffer_size", 512, 65_507, |c| &mut c.gossip.packet_size)
        .help("largest datagram in bytes; raise it only in networks with jumbo frames"),
    list("gossip.compression", "list of lzw, lz4, snappy, zstd, brotli", |c, names| {
        c.gossip.algorithms = parse_all(names)?;
        Ok(())
    })
    .help("algorithms to prefer to LZW, the best first; see [codecs](internals/codecs.md)"),
    list("gossip.checksums", "list of crc32, xxh32, xxh64, xxh3, murmur3", |c, names| {
        c.gossip.checksums = parse_all(names)?;
        Ok(())
    })
    .help("checksums to prefer to CRC-32, the best first"),
    text("gossip.label", "string of at most 255 bytes", |c, label| {
        if label.len() > LABEL_MAX {
            return Err(format!("must be at most {LABEL_MAX} bytes long, not {} bytes", label.len()));
        }
        c.label = label.into();
        Ok(())
    })
    .help("nodes with different labels ignore each other"),
    list("gossip.cidrs_allowed", "list of networks such as \"10.0.0.0/8\"", |c, networks| {
        c.gossip.allowed_networks = networks.iter().map(|text| network(text)).collect::<Result<_, _>>()?;
        Ok(())
    })
    .help("networks that members may be in; if not set, all"),
    zero_or("gossip.dead_node_reclaim_time", ms(1), WEEK, |c| &mut c.gossip.dead_node_reclaim)
        .help("after this time, a node at another address may take a dead node's name; `0s`: after `gossip_to_the_dead_time`"),
    switch("gossip.require_node_names", |c| &mut c.gossip.require_node_names)
        .help("send only to nodes with a known name; join addresses then need the form `NODE/HOST:PORT`"),
    switch("gossip.gossip_verify_incoming", |c| &mut c.gossip.verify_incoming)
        .help("with a key: reject unencrypted messages"),
    switch("gossip.gossip_verify_outgoing", |c| &mut c.gossip.verify_outgoing)
        .help("with a key: encrypt messages"),
    size("gossip.max_members", 1, 1 << 24, |c| &mut c.gossip.limits.max_members).help("known nodes"),
    size("gossip.max_streams", 1, 1 << 20, |c| &mut c.gossip.limits.max_streams)
        .help("open connections from peers"),
    size("gossip.max_stream_bytes", 1 << 16, 1 << 40, |c| &mut c.gossip.limits.max_stream_bytes)
        .help("bytes buffered for all connections"),
    size("gossip.max_inflated_packet", 1 << 16, 1 << 30, |c| &mut c.gossip.limits.max_inflated_packet)
        .help("bytes of a decompressed datagram"),
    size("gossip.max_relays", 0, 1 << 20, |c| &mut c.gossip.limits.max_relays)
        .help("pending probes on behalf of other members"),
    zero_or("gossip.leave_propagate_delay", ms(1), MINUTE, |c| &mut c.leave_propagate_delay)
        .help("pause at the end of a leave, while it spreads"),
    time("gossip.reap_interval", ms(100), HOUR, |c| &mut c.reap_interval)
        .help("time between removals of expired members"),
    zero_or("gossip.flap_timeout", ms(1), WEEK, |c| &mut c.flap_timeout)
        .help("a failed member that returns within this time counts as flapping, in metrics only"),
    time("gossip.recent_intent_timeout", SECOND, WEEK, |c| &mut c.recent_intent_timeout)
        .help("how long the join or leave of an unknown member is kept"),
    time("gossip.queue_check_interval", ms(100), HOUR, |c| &mut c.queue_check_interval)
        .help("time between checks of the message queues"),
    size("gossip.queue_depth_warning", 1, 1 << 20, |c| &mut c.queue_depth_warning)
        .help("queue length that logs a warning"),
    size("gossip.max_queue_depth", 16, 1 << 20, |c| &mut c.max_queue_depth).help("messages in each queue"),
    size("gossip.min_queue_depth", 0, 1 << 20, |c| &mut c.min_queue_depth)
        .help("if not 0, replaces `max_queue_depth` by twice the number of members, but at least this"),
    size("gossip.event_buffer", 1, 1 << 16, |c| &mut c.event_buffer)
        .help("Lamport times for which user events are remembered; same value on all nodes"),
    size("gossip.query_buffer", 1, 1 << 16, |c| &mut c.query_buffer).help("the same for queries"),
    size("gossip.event_queue", 16, 1 << 20, |c| &mut c.event_queue).help("events kept for a slow subscriber"),
    number("gossip.query_timeout_mult", 1, 1000, |c| &mut c.query_timeout_mult)
        .help("query timeout: this × ⌈log₁₀(members + 1)⌉ × `gossip_interval`"),
    zero_or("gossip.coalesce_period", ms(1), MINUTE, |c| &mut c.coalesce_period)
        .help("longest time that member events are held, to be delivered together; `0s` disables that"),
    zero_or("gossip.quiescent_period", ms(1), MINUTE, |c| &mut c.quiescent_period)
        .help("held events are delivered after this time without a new one; at most `coalesce_period`"),
    zero_or("gossip.user_coalesce_period", ms(1), MINUTE, |c| &mut c.user_coalesce_period)
        .help("like `coalesce_period`, for user events"),
    zero_or("gossip.user_quiescent_period", ms(1), MINUTE, |c| &mut c.user_quiescent_period)
        .help("like `quiescent_period`, for user events"),
];

/// The configuration of a profile.
pub(super) fn profile(profile: &str, node_name: &str) -> Result<Config, String> {
    match profile {
        "lan" => Ok(Config::lan(node_name)),
        "wan" => Ok(Config::wan(node_name)),
        "local" => Ok(Config::local(node_name)),
        "fast" => Ok(Config::fast(node_name)),
        _ => Err(format!("must be one of lan, wan, local, fast, not {profile:?}")),
    }
}

fn parse_all<T: FromStr<Err: Display>>(texts: &[&str]) -> Result<Vec<T>, String> {
    texts.iter().map(|text| text.parse().map_err(|why| format!("has an {why}"))).collect()
}

fn network(text: &str) -> Result<IpNet, String> {
    let expected = "expected an address and a prefix length, such as 10.0.0.0/8";
    let parse = |(ip, bits): (&str, &str)| IpNet::new(ip.parse().ok()?, bits.parse().ok()?).ok();
    text.trim()
        .split_once('/')
        .and_then(parse)
        .ok_or_else(|| format!("has an invalid network {text:?}: {expected}"))
}

/// An IP address with or without a port, or a port after a colon. Host names are not resolved.
fn address(text: &str) -> Result<SocketAddr, String> {
    let ip = |text: &str| text.parse::<IpAddr>().ok();
    let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let port = || Some(SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), text.strip_prefix(':')?.parse().ok()?));
    let found = text.parse().ok().or_else(|| Some(SocketAddr::new(ip(bare)?, DEFAULT_PORT))).or_else(port);
    found.ok_or_else(|| format!("must be an IP address such as 10.0.0.1 or 10.0.0.1:7946, not {text:?}"))
}

/// Parses an encryption key. Errors do not contain its text.
pub(super) fn key(text: &str) -> Result<Key, String> {
    let text: String = text.chars().filter(|c| !matches!(c, '\r' | '\n')).collect();
    let bytes =
        Base64::decode_vec(&text).map_err(|_| "must be a key in base64; create one with `serf keygen`")?;
    Key::new(&bytes)
        .map_err(|_| format!("must be a key of 16, 24 or 32 bytes in base64, not {}", bytes.len()))
}

#[cfg(test)]
impl Setting {
    /// A valid value that differs from the default, and the same as the text of a variable.
    pub(super) fn sample(&self) -> (Value, String) {
        let default = self.get(&mut Config::lan("n"));
        let other = |least: Value, most: Value| if default.as_ref() == Some(&most) { least } else { most };
        let value = match self.kind {
            Kind::Time { most, .. } if most == Duration::MAX => "7s".into(),
            Kind::Time { least, most, .. } => other(brief(least).into(), brief(most).into()),
            Kind::Number { most: u64::MAX, .. } => 7.into(),
            Kind::Number { least, most, .. } => other(least.into(), most.into()),
            Kind::Switch(_) | Kind::Off(_) | Kind::Flag => (default != Some(true.into())).into(),
            Kind::Tags => return (serde_json::json!({"a": "b", "c": ""}), "a=b, c=".to_owned()),
            Kind::Text { .. } | Kind::List { .. } => {
                let text = match self.key {
                    "profile" => "fast",
                    "bind" | "advertise" => "[::1]:80",
                    "encrypt_key" => "MDEyMzQ1Njc4OWFiY2RlZg==",
                    "gossip.compression" => "lzw",
                    "gossip.checksums" => "crc32",
                    _ => "10.0.0.0/8",
                };
                let is_list = matches!(self.kind, Kind::List { .. });
                let value = if is_list { Value::from_iter([text]) } else { text.into() };
                return (value, text.to_owned());
            }
        };
        let text = match &value {
            Value::String(text) => text.clone(),
            value => value.to_string(),
        };
        (value, text)
    }
}
