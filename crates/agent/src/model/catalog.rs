//! The catalog: the members as DNS, templates, service discovery and conditions of event handlers see them.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom_client::message::Member;

/// The tag with the names of a member's failing checks, separated by commas. It is absent while all checks pass.
pub const FAILING_TAG: &str = "failing";
/// The tag that is `true` while a member is drained.
pub const DRAINED_TAG: &str = "drained";
/// The reason for the operator while [`Catalog::awaits_join`] is set.
pub const AWAITS_JOIN: &str = "the agent has found no other member yet";
/// As the status in the RPC command `members-filtered`, it selects the members of the catalog. The error is
/// [`AWAITS_JOIN`] while they are incomplete. Other agents take it for an expression, which matches no member.
pub const CATALOG_STATUS: &str = "serfdom:catalog";
/// Maximum length of a DNS label in bytes (RFC 1035, section 2.3.4).
pub(crate) const LABEL_MAX: usize = 63;
/// Maximum length of a host name in bytes. Two of them fit into one DNS name: a member's and the domain.
const HOSTNAME_MAX: usize = 120;

/// Estimated round-trip times from the local node, by member name.
pub type RoundTrips = HashMap<String, Duration>;

/// The members of a cluster at one time.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Catalog {
    /// The name of the local node.
    pub local: String,
    /// All members that have an IP address, with any status, sorted by name.
    pub entries: Vec<Entry>,
    /// Whether the agent has no full member list of its cluster yet. The entries may then be incomplete.
    pub awaits_join: bool,
}

/// A member. Invalid UTF-8 in its name and tags is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Entry {
    /// The node name.
    pub name: String,
    /// A name that is safe in DNS and in configuration files. It is the node name if that is valid and unique.
    pub hostname: String,
    /// The advertised address.
    pub ip: IpAddr,
    /// `alive`, `leaving`, `left` or `failed`.
    pub status: String,
    /// The tags.
    pub tags: BTreeMap<String, String>,
}

impl Catalog {
    /// Creates a catalog from the members that an agent lists.
    pub fn new(local: String, members: impl IntoIterator<Item = Member>, awaits_join: bool) -> Self {
        let mut entries: Vec<_> = members.into_iter().filter_map(|member| Entry::of(&member)).collect();
        // Node names may differ only in case, but host names may not. Live members and lower case have priority.
        entries.sort_by(|a, b| (b.status == "alive", &b.hostname).cmp(&(a.status == "alive", &a.hostname)));
        let (mut taken, mut conflicts) = (HashSet::new(), 0_u64);
        for entry in &mut entries {
            if !taken.insert(entry.hostname.to_ascii_lowercase()) {
                let derived = derive_hostname(entry.hostname.as_bytes());
                entry.hostname.clone_from(&derived);
                // A member can choose a name that derives to itself, so only a counter is sure to end this loop.
                while !taken.insert(entry.hostname.to_ascii_lowercase()) {
                    conflicts += 1;
                    entry.hostname = format!("{derived}-{conflicts}");
                }
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Self { local, entries, awaits_join }
    }

    /// The [available](Entry::is_available) members that match the selector.
    pub fn available<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(|entry| entry.is_available() && selector.matches(&entry.tags))
    }

    /// The local node.
    pub fn local_entry(&self) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name == self.local)
    }

    /// The round-trip time to a member, if there is an estimate. It is zero for the local node.
    pub(crate) fn round_trip(&self, name: &str, round_trips: &RoundTrips) -> Option<Duration> {
        if name == self.local { Some(Duration::ZERO) } else { round_trips.get(name).copied() }
    }
}

impl Entry {
    fn of(member: &Member) -> Option<Self> {
        let (name, bytes) = (member.name.to_string(), member.name.as_bytes());
        let hostname = if is_hostname(&name) { name.clone() } else { derive_hostname(bytes) };
        let tags = member.tags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        Some(Self { name, hostname, ip: member.ip()?, status: member.status.to_string(), tags })
    }

    /// Whether the member is alive, passes its checks and is not drained.
    pub fn is_available(&self) -> bool {
        self.status == "alive"
            && self.tags.get(FAILING_TAG).is_none_or(String::is_empty)
            && self.tags.get(DRAINED_TAG).is_none_or(|value| value != "true")
    }

    /// The port in the tag `port_SERVICE` or, without that tag, in `port`. The service matches in any case.
    /// `None` if both tags are missing, or if the value is not a port.
    pub fn port(&self, service: &str) -> Option<u16> {
        let mut named = self.tags.iter().filter_map(|(key, port)| Some((key.strip_prefix("port_")?, port)));
        let named = named.find_map(|(name, port)| name.eq_ignore_ascii_case(service).then_some(port));
        parse_port(named.or_else(|| self.tags.get("port"))?)
    }
}

/// The tags that a member must have. The value `*` matches any value without control characters, but in a port
/// tag only a valid port. As text, it is `KEY=VALUE,KEY=VALUE`. An empty one is `*`, and matches all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Selector(pub BTreeMap<String, String>);

/// A text is not a selector.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid selector {0:?}: write KEY=VALUE with each key once, as in role=web,port=*")]
pub struct InvalidSelector(String);

impl Selector {
    /// Whether a member with these tags is selected.
    pub fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        self.0.iter().all(|(key, wanted)| match tags.get(key) {
            Some(value) if wanted == "*" => !is_invalid_port(key, value) && !has_control_character(value),
            value => value == Some(wanted),
        })
    }
}

impl FromStr for Selector {
    type Err = InvalidSelector;

    fn from_str(text: &str) -> Result<Self, InvalidSelector> {
        let mut tags = BTreeMap::new();
        for pair in text.split(',').filter(|_| text != "*") {
            let (key, value) = pair.trim().split_once('=').unwrap_or_default();
            if key.is_empty() || tags.insert(key.to_owned(), value.to_owned()).is_some() {
                return Err(InvalidSelector(text.to_owned()));
            }
        }
        Ok(Self(tags))
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<_> = self.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
        if pairs.is_empty() { f.write_str("*") } else { f.write_str(&pairs.join(",")) }
    }
}

/// Whether the text has a line break, or another control character than the tab.
pub(crate) fn has_control_character(text: &str) -> bool {
    text.contains(|c: char| c.is_control() && c != '\t' || matches!(c, '\u{2028}' | '\u{2029}'))
}

/// Whether a tag is `port` or `port_NAME`, but its value is not a port.
pub(crate) fn is_invalid_port(key: &str, value: &str) -> bool {
    (key == "port" || key.starts_with("port_")) && parse_port(value).is_none()
}

/// Parses a number from 1 to 65535 that consists only of digits.
pub(crate) fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port != 0 && !text.starts_with('+'))
}

/// Whether the text is at most 120 bytes of DNS labels, each of letters, digits, `_` and inner `-`.
pub(crate) fn is_hostname(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=LABEL_MAX).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    text.len() <= HOSTNAME_MAX && text.split('.').all(is_label)
}

/// Validates the name of a check or a template.
pub(crate) fn validate_name(name: &str) -> Result<(), String> {
    let error = || format!("'name' is {name:?}; set a short name of letters, digits, '-' and '_'");
    is_hostname(name).then_some(()).ok_or_else(error)
}

/// Makes a host name from any name: its first letters and digits, and a hash of all of it.
fn derive_hostname(name: &[u8]) -> String {
    let readable: String =
        name.iter().copied().map(char::from).filter(char::is_ascii_alphanumeric).take(40).collect();
    let readable = if readable.is_empty() { "node" } else { &readable };
    format!("{readable}-{:08x}", stable_hash(&[name]) as u32)
}

/// Replaces all characters but ASCII letters and digits with `_`, for labels of Prometheus and groups of Ansible.
pub fn identifier(text: &str) -> String {
    text.replace(|character: char| !character.is_ascii_alphanumeric(), "_")
}

/// A hash that is the same on all agents and in all versions: XXH64 of each part, seeded with the previous hash.
pub(crate) fn stable_hash(parts: &[&[u8]]) -> u64 {
    parts.iter().fold(0, |seed, part| xxhash_rust::xxh64::xxh64(part, seed))
}

#[cfg(test)]
pub(crate) mod tests;
