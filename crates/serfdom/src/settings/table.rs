//! The settings of a node: the key, values, field and help text of each.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use base64ct::{Base64, Encoding};
use serde_json::{Number, Value};
use serfdom_proto::swim::{IpNet, LABEL_MAX};
use serfdom_proto::wire::encrypt::Key;

use self::Kind::*;
use super::error::InvalidValue;
use crate::address::{self, HostPort};
use crate::config::{Config, DEFAULT_PORT};
use crate::duration::GoDuration;
use crate::text::{clean, json, variable};

/// A setting of a node: a key of the agent's configuration files that sets a field of [`Config`].
#[derive(Debug)]
pub struct Setting {
    /// The key with its parent, such as `gossip.probe_interval`.
    pub key: &'static str,
    /// The effect, in one line of Markdown.
    pub help: &'static str,
    kind: Kind,
}

/// The type of the values, their least and greatest one or their description, and the field that they set.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Time(Duration, Duration, Field<Duration>),
    /// Zero is also allowed. It means never or at once, depending on the key.
    ZeroOrTime(Duration, Duration, Field<Duration>),
    Size(u64, u64, Field<usize>),
    Factor(u64, u64, Field<u32>),
    /// The Serf protocol version.
    Version,
    Switch(Field<bool>),
    /// Sets the field to the opposite.
    Off(Field<bool>),
    /// A boolean without a field. [`crate::Settings::config`] reads it.
    Flag,
    Text(&'static str, fn(&mut Config, &str) -> Result<(), String>),
    List(&'static str, fn(&mut Config, &[&str]) -> Result<(), String>),
    Tags,
}

type Field<T> = fn(&mut Config) -> &mut T;

impl Setting {
    /// The allowed values, such as `10ms to 1h`.
    pub fn values(&self) -> String {
        match self.kind {
            Time(_, Duration::MAX, _) => "duration".to_owned(),
            Time(min, max, _) => format!("{} to {}", brief(min), brief(max)),
            ZeroOrTime(min, max, _) => format!("0s, or {} to {}", brief(min), brief(max)),
            Size(_, u64::MAX, _) => "number".to_owned(),
            Size(min, max, _) | Factor(min, max, _) => format!("{min} to {max}"),
            Version => "2 to 5".to_owned(),
            Switch(_) | Off(_) | Flag => "true or false".to_owned(),
            Text(values, _) | List(values, _) => values.to_owned(),
            Tags => "object".to_owned(),
        }
    }

    /// The value in a configuration, as it is written in a file. `None` for texts and lists.
    pub fn get(&self, config: &mut Config) -> Option<Value> {
        Some(match self.kind {
            Time(.., field) | ZeroOrTime(.., field) => brief(*field(config)).into(),
            Size(.., field) => (*field(config)).into(),
            Factor(.., field) => (*field(config)).into(),
            Version => config.protocol_version.into(),
            Switch(field) => (*field(config)).into(),
            Off(field) => (!*field(config)).into(),
            Flag | Text(..) | List(..) | Tags => return None,
        })
    }

    /// Writes a value into its field.
    pub(super) fn set(&self, config: &mut Config, value: &Value) -> Result<(), InvalidValue> {
        match (self.kind, value) {
            (Time(min, max, field) | ZeroOrTime(min, max, field), Value::String(text)) => {
                let given: GoDuration = text.parse()?;
                let is_zero = given.as_nanos() == 0 && matches!(self.kind, ZeroOrTime(..));
                if self.is_strict() && !is_zero && !(min.into()..=max.into()).contains(&given) {
                    return Err(format!("must be {}, not {given}", self.values()).into());
                }
                *field(config) = given.to_std();
            }
            (Size(min, max, field), Value::Number(n)) => *field(config) = self.number(n, min, max)? as usize,
            (Factor(min, max, field), Value::Number(n)) => *field(config) = self.number(n, min, max)? as u32,
            (Version, Value::Number(n)) => config.protocol_version = self.number(n, 2, 5)? as u8,
            (Switch(field), Value::Bool(on)) => *field(config) = *on,
            (Off(field), Value::Bool(on)) => *field(config) = !*on,
            (Flag, Value::Bool(_)) => {}
            (Text(_, set), Value::String(text)) => set(config, text)?,
            (List(_, set), Value::Array(items)) => {
                let texts = items.iter().enumerate().map(|(index, item)| string(index, item));
                set(config, &texts.collect::<Result<Vec<_>, _>>()?)?;
            }
            (Tags, Value::Object(tags)) => {
                for (key, value) in tags {
                    let text = if value.is_null() { "" } else { string(key, value)? };
                    config.tags.insert(key.clone(), text.to_owned());
                }
            }
            _ => return Err(format!("must be {}, not {}", self.expected(), type_of(value)).into()),
        }
        Ok(())
    }

    /// Validates a number. A cast to the type of its field saturates, and drops the fraction.
    fn number(&self, given: &Number, min: u64, max: u64) -> Result<f64, String> {
        let given = given.as_f64().unwrap_or(f64::MAX);
        let fits = given >= 0.0 && given.fract() == 0.0 && (min..=max).contains(&(given as u64));
        if self.is_strict() && !fits {
            return Err(format!("must be a whole number, {}, not {given}", self.values()));
        }
        if given.abs() < i64::MAX as f64 { Ok(given) } else { Err("is out of range".into()) }
    }

    /// Whether the range is enforced, and zero is a value. Keys outside of `gossip` follow HashiCorp's agent instead:
    /// zero leaves the default, negative means zero, fractions are dropped, and the node checks the range at its start.
    fn is_strict(&self) -> bool {
        self.key.starts_with("gossip.")
    }

    /// Whether a value leaves the default.
    pub(super) fn is_unset(&self, value: &Value) -> bool {
        match (self.kind, value) {
            (_, Value::Null) => true,
            (Time(..) | ZeroOrTime(..), Value::String(text)) if text.is_empty() => true,
            _ if self.is_strict() => false,
            (Time(..), Value::String(text)) => text.parse() == Ok(GoDuration::default()),
            (Text(..), Value::String(text)) => text.is_empty(),
            (Size(..), Value::Number(number)) => number.as_f64().is_some_and(|n| n.trunc() == 0.0),
            // A negative protocol version selects the default, too.
            (Version, Value::Number(number)) => number.as_f64().is_some_and(|n| n < 1.0),
            _ => false,
        }
    }

    fn expected(&self) -> &'static str {
        match self.kind {
            Time(..) | ZeroOrTime(..) => "a string with a duration",
            Size(..) | Factor(..) | Version => "a number",
            Switch(_) | Off(_) | Flag => "a boolean",
            Text(..) => "a string",
            List(..) => "a list of strings",
            Tags => "an object",
        }
    }

    /// Converts the text of an environment variable.
    pub(super) fn parse(&self, text: &str) -> Result<Value, InvalidValue> {
        let wrong = || format!("must be {}, not {text:?}", self.values());
        Ok(match self.kind {
            Size(..) | Factor(..) | Version => text.parse::<i64>().map_err(|_| wrong())?.into(),
            Switch(_) | Off(_) | Flag => variable::boolean(text).ok_or_else(wrong)?.into(),
            List(..) | Tags if variable::is_json(text) => {
                serde_json::from_str(text).map_err(|error| json::describe(text, &error))?
            }
            List(..) => variable::list(self.key, text).into(),
            Tags => {
                let wrong = |_| format!("must be tags such as role=web,rack=7, not {text:?}");
                variable::tags(text).map_err(wrong)?.into_iter().collect()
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

/// An item of a list or an object, which must be a string.
fn string(key: impl Display, value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| format!("[{key}] must be a string, not {}", type_of(value)))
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

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
const WEEK: Duration = Duration::from_secs(7 * 24 * 3600);

const fn row(key: &'static str, kind: Kind, help: &'static str) -> Setting {
    Setting { key, help, kind }
}

fn assign<T>(field: &mut T, value: T) -> Result<(), String> {
    *field = value;
    Ok(())
}

/// All settings of a node. A range excludes values that cannot work, or are so extreme that they are probably mistakes.
#[rustfmt::skip]
pub(super) static SETTINGS: &[Setting] = &[
    row("node_name", Text("string", |c, name| assign(&mut c.gossip.name, name.into())),
        "name of this node, unique in the cluster; by default, the host name"),
    row("profile", Text("lan, wan, local or fast", |_, name| profile(name, "").map(drop)),
        "timings: `lan`, `wan`, `local` (one machine) or [`fast`](#the-profile-fast)"),
    row("tags", Tags, "names and values that all members can read; at most 512 bytes when encoded"),
    row("role", Text("string", |c, role| assign(c.tags.entry("role".into()).or_default(), role.into())),
        "deprecated: sets the tag `role`"),
    row("bind", Text("address", bind),
        "address for gossip: `HOST`, `HOST:PORT`, `IPV6` or `[IPV6]:PORT`; default port 7946"),
    row("advertise", Text("address", advertise),
        "address at which other members reach this node, if it differs from the bound address"),
    row("encrypt_key", Text("string", |c, text| assign(&mut c.gossip.keys, vec![key(text)?])),
        "key for gossip: base64 of 16, 24 or 32 bytes, from `serf keygen`"),
    row("keyring_file", Text("path", |c, path| assign(&mut c.keyring_file, Some(path.into()))),
        "file that stores keys across restarts; with `encrypt_key` only if `keyring_create` is true"),
    row("keyring_create", Flag,
        "create a missing `keyring_file` with `encrypt_key`; an existing file overrides `encrypt_key`"),
    row("snapshot_path", Text("path", |c, path| assign(&mut c.snapshot_path, Some(path.into()))),
        "file that stores members and clocks across restarts; see [Snapshot](running.md#snapshot)"),
    row("data_dir", Text("path", |c, path| assign(&mut c.data_dir, Some(path.into()))),
        "directory for all that the node keeps across restarts; see [Data directory](#data-directory)"),
    row("rejoin_after_leave", Switch(|c| &mut c.rejoin_after_leave),
        "rejoin the members in the snapshot even after a leave"),
    row("reconnect_interval", Time(Duration::ZERO, Duration::MAX, |c| &mut c.reconnect_interval),
        "time between attempts to reach a failed member"),
    row("reconnect_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.reconnect_timeout),
        "how long failed members stay listed; see [Partitions](joining.md#partitions)"),
    row("tombstone_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.tombstone_timeout),
        "how long members that left stay listed"),
    row("broadcast_timeout", Time(Duration::ZERO, Duration::MAX, |c| &mut c.broadcast_timeout),
        "how long a leave, a forced leave or a change of tags waits until it has spread; at least 1 s"),
    row("protocol", Version, "Serf protocol version"),
    row("query_size_limit", Size(0, u64::MAX, |c| &mut c.query_size_limit),
        "largest encoded query, in bytes"),
    row("query_response_size_limit", Size(0, u64::MAX, |c| &mut c.query_response_size_limit),
        "largest encoded query response, in bytes"),
    row("user_event_size_limit", Size(0, 9216, |c| &mut c.user_event_size_limit),
        "largest user event, in bytes"),
    row("disable_name_resolution", Off(|c| &mut c.enable_name_conflict_resolution),
        "keep running when a majority assigns this node's name to another node"),
    row("enable_compression", Switch(|c| &mut c.gossip.compression), "compress messages"),
    row("disable_coordinates", Switch(|c| &mut c.disable_coordinates),
        "disable network coordinates, and with them `serf rtt` for this node"),
    row("validate_node_names", Switch(|c| &mut c.validate_node_names),
        "accept only names of up to 128 letters, digits, dots and dashes"),
    row("gossip.probe_interval", Time(ms(10), HOUR, |c| &mut c.gossip.probe_interval),
        "time between probes, and time limit of a probe"),
    row("gossip.probe_timeout", Time(ms(1), HOUR, |c| &mut c.gossip.probe_timeout),
        "wait for a direct answer before other members probe; best below half of `probe_interval`"),
    row("gossip.indirect_checks", Size(0, 64, |c| &mut c.gossip.indirect_checks),
        "members that are asked to probe a silent member"),
    row("gossip.observers", Size(0, 64, |c| &mut c.gossip.observers),
        "members that check a member when a peer cannot reach it; with 0, the node lists no member as unreachable"),
    row("gossip.disable_tcp_pings", Switch(|c| &mut c.gossip.disable_stream_pings),
        "do not probe silent members over TCP"),
    row("gossip.disable_tcp_pings_for_node", List("list of node names",
        |c, names| assign(&mut c.gossip.stream_ping_exempt, names.iter().map(|&name| name.into()).collect())),
        "members that are never probed over TCP"),
    row("gossip.suspicion_mult", Factor(1, 1000, |c| &mut c.gossip.suspicion_mult),
        "shortest suspicion: this × max(1, log₁₀ of members) × `probe_interval`"),
    row("gossip.suspicion_max_timeout_mult", Factor(1, 1000, |c| &mut c.gossip.suspicion_max_timeout_mult),
        "longest suspicion, if no other member confirms it: this × the shortest"),
    row("gossip.awareness_max_multiplier", Factor(1, 1000, |c| &mut c.gossip.awareness_max_multiplier),
        "a node with a poor health score probes up to this many times slower; 1 disables that"),
    row("gossip.buddy", Switch(|c| &mut c.gossip.buddy),
        "include the suspicion in probes, so that the suspected member can refute it at once"),
    row("gossip.gossip_interval", Time(ms(5), MINUTE, |c| &mut c.gossip.gossip_interval),
        "time between gossip rounds while messages are queued"),
    row("gossip.gossip_pause", ZeroOrTime(ms(1), MINUTE, |c| &mut c.gossip.gossip_pause),
        "shortest time between rounds with new messages, which do not wait for `gossip_interval`"),
    row("gossip.gossip_nodes", Size(1, 64, |c| &mut c.gossip.gossip_nodes),
        "members that receive each gossip round"),
    row("gossip.gossip_to_the_dead_time", ZeroOrTime(ms(1), WEEK, |c| &mut c.gossip.gossip_to_the_dead),
        "how long dead members still receive gossip"),
    row("gossip.retransmit_mult", Factor(1, 1000, |c| &mut c.gossip.retransmit_mult),
        "each message is sent this × ⌈log₁₀(members + 1)⌉ times"),
    row("gossip.push_pull_interval", ZeroOrTime(ms(100), WEEK, |c| &mut c.gossip.push_pull_interval),
        "time between exchanges of the full state, longer in large clusters; `0s` disables them"),
    row("gossip.tcp_timeout", Time(ms(10), HOUR, |c| &mut c.gossip.stream_timeout),
        "longest duration of a connection"),
    row("gossip.udp_buffer_size", Size(512, 65_507, |c| &mut c.gossip.packet_size),
        "largest datagram in bytes; raise it only in networks with jumbo frames"),
    row("gossip.compression", List("list of lzw, lz4, snappy, zstd, brotli",
        |c, names| assign(&mut c.gossip.algorithms, parse_all(names)?)),
        "algorithms to prefer to LZW, the best first; see [codecs](internals/codecs.md)"),
    row("gossip.checksums", List("list of crc32, xxh32, xxh64, xxh3, murmur3",
        |c, names| assign(&mut c.gossip.checksums, parse_all(names)?)),
        "checksums to prefer to CRC-32, the best first"),
    row("gossip.label", Text("string of at most 255 bytes", label),
        "nodes with different labels ignore each other"),
    row("gossip.cidrs_allowed", List("list of networks such as \"10.0.0.0/8\"",
        |c, texts| assign(&mut c.gossip.allowed_networks, texts.iter().map(network).collect::<Result<_, _>>()?)),
        "networks that members may be in; if not set, all"),
    row("gossip.dead_node_reclaim_time", ZeroOrTime(ms(1), WEEK, |c| &mut c.gossip.dead_node_reclaim),
        "after this time, a node at another address may take a dead node's name; `0s`: at once"),
    row("gossip.require_node_names", Switch(|c| &mut c.gossip.require_node_names),
        "send only to nodes with a known name; join addresses then need the form `NODE/HOST:PORT`"),
    row("gossip.gossip_verify_incoming", Switch(|c| &mut c.gossip.verify_incoming),
        "with a key: reject unencrypted messages"),
    row("gossip.gossip_verify_outgoing", Switch(|c| &mut c.gossip.verify_outgoing),
        "with a key: encrypt messages"),
    row("gossip.max_members", Size(1, 1 << 24, |c| &mut c.gossip.limits.max_members), "known nodes"),
    row("gossip.max_streams", Size(1, 1 << 20, |c| &mut c.gossip.limits.max_streams),
        "open connections from peers"),
    row("gossip.max_stream_bytes", Size(1 << 16, 1 << 40, |c| &mut c.gossip.limits.max_stream_bytes),
        "bytes buffered for all connections"),
    row("gossip.max_inflated_packet", Size(1 << 16, 1 << 30, |c| &mut c.gossip.limits.max_inflated_packet),
        "bytes of a decompressed datagram"),
    row("gossip.max_relays", Size(0, 1 << 20, |c| &mut c.gossip.limits.max_relays),
        "pending probes on behalf of other members"),
    row("gossip.leave_propagate_delay", ZeroOrTime(ms(1), MINUTE, |c| &mut c.leave_propagate_delay),
        "pause at the end of a leave, while it spreads"),
    row("gossip.reap_interval", Time(ms(100), HOUR, |c| &mut c.reap_interval),
        "time between removals of expired members"),
    row("gossip.flap_timeout", ZeroOrTime(ms(1), WEEK, |c| &mut c.flap_timeout),
        "a failed member that returns within this time counts as flapping, in metrics only"),
    row("gossip.recent_intent_timeout", Time(ms(1000), WEEK, |c| &mut c.recent_intent_timeout),
        "how long the join or leave of an unknown member is kept"),
    row("gossip.queue_check_interval", Time(ms(100), HOUR, |c| &mut c.queue_check_interval),
        "time between checks of the message queues"),
    row("gossip.queue_depth_warning", Size(1, 1 << 20, |c| &mut c.queue_depth_warning),
        "queue length that logs a warning"),
    row("gossip.max_queue_depth", Size(16, 1 << 20, |c| &mut c.max_queue_depth), "messages in each queue"),
    row("gossip.min_queue_depth", Size(0, 1 << 20, |c| &mut c.min_queue_depth),
        "if not 0, replaces `max_queue_depth` by twice the number of members, but at least this"),
    row("gossip.event_buffer", Size(1, 1 << 16, |c| &mut c.event_buffer),
        "Lamport times for which user events are remembered; same value on all nodes"),
    row("gossip.query_buffer", Size(1, 1 << 16, |c| &mut c.query_buffer), "the same for queries"),
    row("gossip.event_queue", Size(16, 1 << 20, |c| &mut c.event_queue), "events kept for a slow subscriber"),
    row("gossip.query_timeout_mult", Factor(1, 1000, |c| &mut c.query_timeout_mult),
        "query timeout: this × ⌈log₁₀(members + 1)⌉ × `gossip_interval`"),
    row("gossip.coalesce_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.coalesce_period),
        "longest time that member events are held, to be delivered together; `0s` disables that"),
    row("gossip.quiescent_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.quiescent_period),
        "held events are delivered after this time without a new one; at most `coalesce_period`"),
    row("gossip.user_coalesce_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.user_coalesce_period),
        "like `coalesce_period`, for user events"),
    row("gossip.user_quiescent_period", ZeroOrTime(ms(1), MINUTE, |c| &mut c.user_quiescent_period),
        "like `quiescent_period`, for user events"),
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
    texts.iter().map(|text| text.parse().map_err(|error| format!("has an {error}"))).collect()
}

fn bind(config: &mut Config, text: &str) -> Result<(), String> {
    let (ip, port) = ip_and_port(text)?;
    assign(&mut config.bind, SocketAddr::new(ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port))
}

fn advertise(config: &mut Config, text: &str) -> Result<(), String> {
    let (ip, port) = ip_and_port(text)?;
    (config.advertise, config.advertise_port) = (ip, Some(port));
    Ok(())
}

fn label(config: &mut Config, label: &str) -> Result<(), String> {
    if label.len() > LABEL_MAX {
        return Err(format!("must be at most {LABEL_MAX} bytes long, not {} bytes", label.len()));
    }
    assign(&mut config.gossip.label, label.into())
}

fn network(text: &&str) -> Result<IpNet, String> {
    let expected = "expected an address and a prefix length, such as 10.0.0.0/8";
    let parse = |(ip, bits): (&str, &str)| IpNet::new(ip.parse().ok()?, bits.parse().ok()?).ok();
    let network = text.trim().split_once('/').and_then(parse);
    network.ok_or_else(|| format!("has an invalid network {text:?}: {expected}"))
}

/// An IP address with or without a port, or a port after a colon. Host names are not resolved.
fn ip_and_port(text: &str) -> Result<(Option<IpAddr>, u16), String> {
    let wrong = || format!("must be an IP address such as 10.0.0.1 or 10.0.0.1:7946, not {text:?}");
    let HostPort { host, port } = HostPort::parse(text).map_err(|error| format!("{}: {error}", wrong()))?;
    let ip = match address::ip(host) {
        Ok(None) if host.is_empty() && port.is_some() => None,
        Ok(None) => return Err(wrong()),
        Ok(ip) => ip,
        Err(error) => return Err(format!("{}: {}", wrong(), error.reason)),
    };
    Ok((ip, port.map_or(Ok(DEFAULT_PORT), str::parse).map_err(|_| wrong())?))
}

/// Parses an encryption key. Errors do not contain its text.
pub(super) fn key(text: &str) -> Result<Key, String> {
    let bytes = Base64::decode_vec(&clean(text).replace(['\r', '\n'], ""));
    let bytes = bytes.map_err(|_| "must be a key in base64; create one with `serf keygen`")?;
    let len = bytes.len();
    Key::new(&bytes).map_err(|_| format!("must be a key of 16, 24 or 32 bytes in base64, not {len}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Setting {
        /// A valid value that differs from the default, and the same as the text of a variable.
        pub(in crate::settings) fn sample(&self) -> (Value, String) {
            let default = self.get(&mut Config::lan("n"));
            let other = |min: Value, max: Value| if default.as_ref() == Some(&max) { min } else { max };
            let value = match self.kind {
                Time(_, max, _) if max == Duration::MAX => "7s".into(),
                Time(min, max, _) | ZeroOrTime(min, max, _) => other(brief(min).into(), brief(max).into()),
                Version => 5.into(),
                Size(_, u64::MAX, _) => 7.into(),
                Size(min, max, _) | Factor(min, max, _) => other(min.into(), max.into()),
                Switch(_) | Off(_) | Flag => (default != Some(true.into())).into(),
                Tags => return (serde_json::json!({"a": "b", "c": ""}), "a=b, c=".to_owned()),
                Text(..) | List(..) => {
                    let text = match self.key {
                        "profile" => "fast",
                        "bind" | "advertise" => "[::1]:80",
                        "encrypt_key" => "MDEyMzQ1Njc4OWFiY2RlZg==",
                        "gossip.compression" => "lzw",
                        "gossip.checksums" => "crc32",
                        _ => "10.0.0.0/8",
                    };
                    let is_list = matches!(self.kind, List(..));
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
}
