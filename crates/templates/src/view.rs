//! The public form of the catalog, for templates and for commands that receive members over RPC.
//!
//! These structs are exhaustive, so they get no new field. Additions go into [`Node`].

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serfdom::Status;
use serfdom_client::message::{Member, parse_status};
use serfdom_discovery::health::{Verdict, verdict_of_tags};
use serfdom_discovery::names::{Candidate, hostname_of, make_unique};
use serfdom_discovery::node::Node;
use serfdom_discovery::selector::Selector;
use serfdom_discovery::{catalog, tags};

/// The members of a cluster at one time.
///
/// ```
/// # use {serfdom_templates::view::Catalog, serfdom_discovery::selector::Selector};
/// use serfdom_client::message::Member;
///
/// let member = Member {
///     name: "web-1".into(),
///     addr: Some(vec![10, 0, 0, 7]),
///     status: "alive".into(),
///     tags: [("role", "web"), ("port", "8080")].into_iter().collect(),
///     ..Member::default()
/// };
/// let catalog = Catalog::new("web-1".into(), [member], false);
///
/// let selector: Selector = "role=web".parse()?;
/// let ports: Vec<_> = catalog.available(&selector).map(|entry| entry.port("http")).collect();
/// assert_eq!(ports, [Some(8080)]);
/// # Ok::<(), serfdom_discovery::selector::InvalidSelector>(())
/// ```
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
        let mut entries: Vec<_> =
            members.into_iter().filter_map(|member| Entry::of_record(&member)).collect();
        entries.sort_by(|a, b| a.name.cmp(&b.name));

        let candidates = entries.iter_mut().map(|entry| Candidate {
            is_alive: entry.status() == Status::Alive,
            hostname: &mut entry.hostname,
        });
        make_unique(candidates.collect());

        Self { local, entries, awaits_join }
    }

    #[doc(hidden)]
    pub fn of(catalog: &catalog::Catalog) -> Self {
        Self {
            local: catalog.local_name().to_owned(),
            entries: catalog.nodes().map(Entry::of_node).collect(),
            awaits_join: !catalog.knowledge().members.is_whole(),
        }
    }

    /// The [available](Entry::is_available) members that match the selector. Unreachable ones are included:
    /// [`Outages::withdrawn`](crate::outages::Outages::withdrawn) names those that leave the selection.
    pub fn available<'a>(&'a self, selector: &'a Selector) -> impl Iterator<Item = &'a Entry> {
        self.entries.iter().filter(|entry| entry.is_available() && selector.matches(&entry.tags))
    }

    /// The local node.
    pub fn local_entry(&self) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.name == self.local)
    }
}

impl Entry {
    fn of_record(member: &Member) -> Option<Self> {
        Some(Self {
            name: member.name.to_string(),
            hostname: hostname_of(member.name.as_bytes()),
            ip: member.ip()?,
            status: member.status.to_string(),
            tags: member.tags.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        })
    }

    pub(crate) fn of_node(node: &Node) -> Self {
        Self {
            name: node.name.clone(),
            hostname: node.hostname.clone(),
            ip: node.ip,
            status: node.status.to_string(),
            tags: node.tags.to_map(),
        }
    }

    pub(crate) fn to_node(&self) -> Node {
        let mut node = Node::new(self.name.as_str().into(), self.ip, self.status(), self.tags.clone());
        node.hostname.clone_from(&self.hostname);
        node
    }

    /// The field `status` as a type. A text that names no status is [`Status::None`].
    pub fn status(&self) -> Status {
        parse_status(self.status.as_bytes())
    }

    /// Whether the member is alive, passes its checks and is not drained.
    pub fn is_available(&self) -> bool {
        (Verdict::of_status(self.status()) | verdict_of_tags(&self.tags)).is_in_service()
    }

    /// The port in the tag `port_SERVICE` or, without that tag, in `port`. The service matches in any case.
    /// `None` if both tags are missing, or if the value is not a port.
    pub fn port(&self, service: &str) -> Option<u16> {
        tags::port(self.tags.iter().map(|(key, value)| (key.as_str(), value.as_str())), service)
    }
}

#[cfg(test)]
mod tests {
    use serfdom_discovery::testing::node;

    use super::Entry;

    #[test]
    fn entry_is_available_exactly_when_its_node_is() {
        let alive =
            ["alive", "alive failing=", "alive drained=false", "alive failing=web", "alive drained=true"];
        for state in alive.into_iter().chain(["leaving", "left", "failed"]) {
            let node = node(&format!("a 10.0.0.1 {state}"));
            assert_eq!(Entry::of_node(&node).is_available(), node.is_available(), "{state}");
        }
    }
}
