//! A member as service discovery sees it.

use std::cmp::Ordering;
use std::iter;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serfdom_proto::serf::{Member, Status, Tags};
use serfdom_proto::swim::Name;
use serfdom_proto::text::lossy;

use crate::health::{FAILING_TAG, HealthStatus, Verdict, verdict_of_tags};
use crate::names::hostname_of;
use crate::outages::Outage;
use crate::service::announcement::Announcement;
use crate::service::{CheckResult, Service};
use crate::tags;
use crate::text_map::TextMap;

/// A member with an IP address. Invalid UTF-8 in its name and tags is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The name as the member sends it. Unlike `name`, it is unique.
    pub id: Name,
    pub name: String,
    /// A name that is safe in DNS and in configuration files. It is the node name if that is valid and unique.
    pub hostname: String,
    /// The advertised address.
    pub ip: IpAddr,
    gossip_port: u16,
    /// See [`Member::agent_run`].
    pub(crate) agent_run: Option<u32>,
    /// Whether it is an agent of Serfdom, and neither one of HashiCorp's nor an embedded node.
    pub(crate) is_agent: bool,
    pub status: Status,
    /// See [`Member::run_id`].
    pub run_id: Option<u64>,
    /// The problems that its tags announce.
    pub tagged: Verdict,
    pub tags: TextMap,
    /// Present if the member is unreachable. The outage guard reads it, and event handlers ignore it.
    pub outage: Option<Box<Outage>>,
    /// The announced services sorted by ID, and then the one from the tags `service` and `port`. Versions of
    /// a node share the services that have not changed.
    pub services: Box<[Arc<Service>]>,
    /// The checks of the node, if it announces them.
    pub(crate) announced_checks: Box<[CheckResult]>,
    /// Why the node is drained. It may be empty, and counts only while the node is drained.
    pub drain_reason: Box<str>,
    /// `None` if there is nothing to report, as for most members.
    pub(crate) remarks: Option<Box<Remarks>>,
}

/// The parts of a member's state that only the list of problems needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remarks {
    /// The record in which it announces its problems.
    pub(crate) problems: Vec<u8>,
    /// The names of the services that its role doesn't allow.
    pub(crate) beyond_role: Vec<String>,
}

impl Node {
    /// Returns `None` for a member without an IP address.
    pub fn of(member: &Member) -> Option<Self> {
        let ip = member.addr.host.ip()?;
        Some(Self {
            run_id: member.run_id(),
            agent_run: member.agent_run(),
            is_agent: member.accepts_calls(),
            gossip_port: member.addr.port,
            ..Self::new(member.name.clone(), ip, member.status, tags::of(member))
        })
    }

    pub fn new(id: Name, ip: IpAddr, status: Status, tags: Tags) -> Self {
        let tagged = verdict_of_tags(&tags);
        let tags = TextMap::from(tags);
        Self {
            name: lossy(id.as_bytes()),
            hostname: hostname_of(id.as_bytes()),
            id,
            ip,
            status,
            tagged,
            outage: None,
            run_id: None,
            agent_run: None,
            is_agent: false,
            gossip_port: 0,
            remarks: None,
            services: Service::of_tags(&tags).into_iter().map(Arc::new).collect(),
            announced_checks: Box::default(),
            drain_reason: Box::default(),
            tags,
        }
    }

    /// Adds what the member announces. An announced service replaces the one from the tags `service` and
    /// `port` if it has the same name.
    pub fn with_announcement(self, announcement: Announcement) -> Self {
        let Announcement { mut services, node_checks, drain_reason } = announcement;
        if let Some(mut of_tags) = Service::of_tags(&self.tags)
            && !services.iter().any(|service| service.has_name(&of_tags.name))
        {
            while services.iter().any(|service| service.id == of_tags.id) {
                of_tags.id.push_str(".tag");
            }
            services.push(Arc::new(of_tags));
        }
        Self {
            services: services.into(),
            announced_checks: node_checks.into(),
            drain_reason: drain_reason.into(),
            ..self
        }
    }

    /// What the member has announced, as it was passed to [`Self::with_announcement`].
    pub fn announcement(&self) -> Announcement {
        let of_tags = self.services.last().is_some_and(|service| service.is_from_tags);
        Announcement {
            services: self.services[..self.services.len() - usize::from(of_tags)].to_vec(),
            node_checks: self.announced_checks.to_vec(),
            drain_reason: self.drain_reason.to_string(),
        }
    }

    /// `None` if it has none.
    pub(crate) fn without_suspicions(&self) -> Option<Self> {
        if self.suspicion().is_none() && !self.services.iter().any(|service| self.suspects(service)) {
            return None;
        }

        let mut node = self.clone();
        let of_services = node.services.iter_mut().flat_map(|service| &mut Arc::make_mut(service).checks);
        node.announced_checks.iter_mut().chain(of_services).for_each(|check| check.suspicion = None);
        Some(node)
    }

    /// The services whose instances differ between two versions of a node: those of the older one, and of the newer.
    pub fn changed_services<'a>(older: Option<&'a Self>, newer: Option<&'a Self>) -> [Vec<&'a Service>; 2] {
        let (Some(older), Some(newer)) = (older, newer) else {
            return [older, newer].map(Self::all_services);
        };
        if !newer.has_member_of(older) {
            return [Some(older), Some(newer)].map(Self::all_services);
        }

        let mut changed = [Vec::new(), Vec::new()];
        for [old, new] in newer.services_since(older).filter(|pair| !is_unchanged(*pair)) {
            changed[0].extend(old.map(Arc::as_ref));
            changed[1].extend(new.map(Arc::as_ref));
        }
        changed
    }

    /// The services of a node. A missing node has none.
    pub fn all_services(node: Option<&Self>) -> Vec<&Service> {
        node.iter().flat_map(|node| &node.services).map(Arc::as_ref).collect()
    }

    /// Whether two versions of a node are equal, apart from their services, gossip port, `agent_run`,
    /// `is_agent` and `remarks`.
    pub fn has_member_of(&self, other: &Self) -> bool {
        let Self {
            id,
            name,
            hostname,
            ip,
            status,
            tagged,
            tags,
            outage,
            run_id,
            services: _,
            agent_run: _,
            is_agent: _,
            gossip_port: _,
            remarks: _,
            announced_checks,
            drain_reason,
        } = self;
        (id, name, hostname, ip, status)
            == (&other.id, &other.name, &other.hostname, &other.ip, &other.status)
            && (tagged, tags, outage, run_id) == (&other.tagged, &other.tags, &other.outage, &other.run_id)
            && (announced_checks, drain_reason) == (&other.announced_checks, &other.drain_reason)
    }

    /// The services of an older version and of this one, paired by ID. A shared service takes no time to compare.
    pub fn services_since<'a>(
        &'a self,
        older: &'a Self,
    ) -> impl Iterator<Item = [Option<&'a Arc<Service>>; 2]> {
        let (mut old, mut new) = (older.services.iter().peekable(), self.services.iter().peekable());
        iter::from_fn(move || {
            let order = match (old.peek(), new.peek()) {
                (Some(old), Some(new)) if Arc::ptr_eq(old, new) => Ordering::Equal,
                (Some(old), Some(new)) => (old.is_from_tags, &old.id).cmp(&(new.is_from_tags, &new.id)),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (None, None) => return None,
            };
            Some([old.next_if(|_| order.is_le()), new.next_if(|_| order.is_ge())])
        })
    }

    pub fn gossip_address(&self) -> SocketAddr {
        SocketAddr::new(self.ip, self.gossip_port)
    }

    pub fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }

    /// The port of a service; see [`tags::port`].
    pub fn port(&self, service: &str) -> Option<u16> {
        tags::port(self.tags.iter(), service)
    }

    /// The checks of the node. An announced result is newer than the tag `failing`, which changes at most once in 5 s.
    pub fn checks(&self) -> impl Iterator<Item = CheckResult> {
        let failing =
            |name: &str| CheckResult { name: name.into(), is_failing: true, ..CheckResult::default() };
        self.announced_checks.iter().cloned().chain(self.only_in_tag().map(failing))
    }

    /// Whether one of [`Self::checks`] fails.
    pub fn has_failing_check(&self) -> bool {
        self.announced_checks.iter().any(|check| check.is_failing)
            || (self.tagged.has(HealthStatus::Failing) && self.only_in_tag().next().is_some())
    }

    /// The announced checks in Consul's format. The tag `failing` has no room for their IDs.
    pub fn consul_checks(&self) -> impl Iterator<Item = &CheckResult> {
        self.announced_checks.iter().filter(|check| check.details.is_some())
    }

    /// The names in the tag `failing` that have no announced result.
    fn only_in_tag(&self) -> impl Iterator<Item = &str> {
        let tag = self.tags.get(FAILING_TAG).filter(|names| !names.is_empty());
        let names = tag.into_iter().flat_map(|names| names.split(','));
        names.filter(|name| self.announced_checks.iter().all(|check| check.name != *name))
    }
}

/// Whether a pair from [`Node::services_since`] is the same service. It compares the pointers first, because
/// `==` would read all fields.
pub fn is_unchanged(pair: [Option<&Arc<Service>>; 2]) -> bool {
    matches!(pair, [Some(old), Some(new)] if Arc::ptr_eq(old, new) || old == new)
}
