//! A member as service discovery sees it.

use std::net::IpAddr;

use serfdom::{Member, Status, Tags};

use super::health::Health;
use super::names::hostname_of;
use super::tags;
use crate::support::text::lossy;

/// A member with an IP address. Invalid UTF-8 in its name and tags is replaced by U+FFFD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// A name that is safe in DNS and in configuration files. It is the node name if that is valid and unique.
    pub(crate) hostname: String,
    /// The advertised address.
    pub(crate) ip: IpAddr,
    pub(crate) status: Status,
    pub(crate) health: Health,
    pub(crate) tags: Tags,
}

impl Node {
    /// Returns `None` for a member without an IP address.
    pub(super) fn of(member: &Member) -> Option<Self> {
        let ip = member.addr.host.ip()?;
        let tags = tags::of(member);
        Some(Self {
            name: lossy(member.name.as_bytes()),
            hostname: hostname_of(member.name.as_bytes()),
            ip,
            status: member.status,
            health: Health::of(&tags),
            tags,
        })
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }

    /// Whether the member is alive, passes its checks and is not drained.
    pub(crate) fn is_available(&self) -> bool {
        self.is_alive() && self.health.is_in_service()
    }

    /// The port of a service; see [`tags::port`].
    pub(crate) fn port(&self, service: &str) -> Option<u16> {
        tags::port(&self.tags, service)
    }
}
