//! A member as service discovery sees it.

use std::net::IpAddr;

use serfdom::{Member, Name, Status, Tags};
use serfdom_client::remote::health::{HealthStatus, Verdict};

use super::health::{FAILING_TAG, verdict_of_tags};
use super::names::hostname_of;
use super::outages::{Outage, Rank};
use super::service::announcement::Announcement;
use super::service::{CheckResult, Service};
use super::tags;
use super::text_map::TextMap;
use crate::support::text::lossy;

/// A member with an IP address. Invalid UTF-8 in its name and tags is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    /// The name as the member sends it. Unlike `name`, it is unique.
    pub(crate) id: Name,
    pub(crate) name: String,
    /// A name that is safe in DNS and in configuration files. It is the node name if that is valid and unique.
    pub(crate) hostname: String,
    /// The advertised address.
    pub(crate) ip: IpAddr,
    pub(crate) status: Status,
    /// The problems that its tags announce.
    pub(crate) tagged: Verdict,
    pub(crate) tags: TextMap,
    /// Present if the member is unreachable. Service discovery applies it to each selection. Event handlers ignore it.
    pub(crate) outage: Option<Box<Outage>>,
    /// The announced services sorted by ID, and then the one of the tags.
    pub(crate) services: Box<[Service]>,
    /// The checks of the node, if it announces them.
    announced_checks: Box<[CheckResult]>,
    /// Why the node is drained. It may be empty, and counts only while the node is drained.
    pub(crate) drain_reason: Box<str>,
}

impl Node {
    /// Returns `None` for a member without an IP address.
    pub(crate) fn of(member: &Member) -> Option<Self> {
        let ip = member.addr.host.ip()?;
        Some(Self::new(member.name.clone(), ip, member.status, tags::of(member)))
    }

    pub(super) fn new(id: Name, ip: IpAddr, status: Status, tags: Tags) -> Self {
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
            services: Service::of_tags(&tags).into_iter().collect(),
            announced_checks: Box::default(),
            drain_reason: Box::default(),
            tags,
        }
    }

    /// Adds what the member announces. A service replaces the one of the tags if it has the same name.
    pub(crate) fn with_announcement(self, announcement: Announcement) -> Self {
        let Announcement { mut services, node_checks, drain_reason } = announcement;
        if let Some(mut of_tags) = Service::of_tags(&self.tags)
            && !services.iter().any(|service| service.has_name(&of_tags.name))
        {
            while services.iter().any(|service| service.id == of_tags.id) {
                of_tags.id.push_str(".tag");
            }
            services.push(of_tags);
        }
        Self {
            services: services.into(),
            announced_checks: node_checks.into(),
            drain_reason: drain_reason.into(),
            ..self
        }
    }

    /// The argument of [`Self::with_announcement`].
    pub(crate) fn announcement(&self) -> Announcement {
        let services = self.services.iter().filter(|service| !service.is_from_tags);
        Announcement {
            services: services.cloned().collect(),
            node_checks: self.announced_checks.to_vec(),
            drain_reason: self.drain_reason.to_string(),
        }
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }

    /// `None` for a reachable member.
    pub(crate) fn rank(&self) -> Option<Rank> {
        self.outage.as_ref().map(|outage| outage.rank)
    }

    /// The port of a service; see [`tags::port`].
    pub(crate) fn port(&self, service: &str) -> Option<u16> {
        tags::port(self.tags.iter(), service)
    }

    /// The checks of the node. An announced result is newer than the tag `failing`, which changes at most once in 5 s.
    pub(crate) fn checks(&self) -> impl Iterator<Item = CheckResult> {
        let failing =
            |name: &str| CheckResult { name: name.into(), is_failing: true, ..CheckResult::default() };
        self.announced_checks.iter().cloned().chain(self.only_in_tag().map(failing))
    }

    /// Whether one of [`Self::checks`] fails.
    pub(crate) fn has_failing_check(&self) -> bool {
        self.announced_checks.iter().any(|check| check.is_failing)
            || (self.tagged.has(HealthStatus::Failing) && self.only_in_tag().next().is_some())
    }

    /// The names in the tag `failing` that have no announced result.
    fn only_in_tag(&self) -> impl Iterator<Item = &str> {
        let tag = self.tags.get(FAILING_TAG).filter(|names| !names.is_empty());
        let names = tag.into_iter().flat_map(|names| names.split(','));
        names.filter(|name| self.announced_checks.iter().all(|check| check.name != *name))
    }
}
