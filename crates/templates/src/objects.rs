//! Members and instances as a template sees them.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use minijinja::Value;
use minijinja::value::{Enumerator, Object, ObjectRepr};
use serfdom_discovery::deploy::Deployment;
use serfdom_discovery::health::HealthStatus;
use serfdom_discovery::locality::{Group, Locality, SITE_TAG, ZONE_TAG};
use serfdom_discovery::outages::{Outage, Rank};
use serfdom_discovery::service::Service;
use serfdom_discovery::tags::parse_port;
use serfdom_support::text::{printable, rfc3339};

use crate::doubts::{Doubt, Doubts};
use crate::query::{InstanceRow, MemberRow};
use crate::view::Entry;

#[derive(Clone, Debug)]
pub(crate) struct Member {
    pub(crate) entry: Entry,
    pub(crate) is_available: bool,
    outage: Option<Outage>,
    /// Present if it is unreachable or suspect.
    pub(crate) rank: Option<Rank>,
    rtt: Option<Duration>,
    /// The tags are converted once, because nested loops read them very often.
    tags: OnceLock<Value>,
    doubts: Doubts,
}

#[derive(Debug)]
pub(crate) struct Instance {
    member: Arc<Member>,
    service: Service,
    status: String,
    is_available: bool,
    rank: Option<Rank>,
}

/// The tags of an instance.
#[derive(Debug)]
struct TagList(Arc<Instance>);

impl Member {
    pub(crate) fn new(
        MemberRow { entry, outage, suspicion }: MemberRow,
        rtt: Option<Duration>,
        doubts: Doubts,
    ) -> Arc<Self> {
        Arc::new(Self {
            is_available: entry.is_available(),
            entry,
            rank: Rank::worst(outage.iter().map(|outage| outage.rank).chain(suspicion)),
            outage,
            rtt,
            tags: OnceLock::new(),
            doubts,
        })
    }
}

impl Instance {
    pub(crate) fn new(row: InstanceRow, rtt: Option<Duration>, doubts: Doubts) -> Self {
        let InstanceRow { member, service, status, is_available, rank } = row;
        Self { member: Member::new(member, rtt, doubts), service, status, is_available, rank }
    }

    fn is_out_as_suspect(&self) -> bool {
        let has_failed = self.service.is_failing() || !self.member.is_available;
        self.status == HealthStatus::Failing.as_str() && self.rank.is_some() && !has_failed
    }
}

/// The round-trip time to a member, or to the member of an instance.
pub(crate) fn round_trip_to(value: &Value) -> Option<Duration> {
    match value.downcast_object_ref::<Instance>() {
        Some(instance) => instance.member.rtt,
        None => value.downcast_object_ref::<Member>()?.rtt,
    }
}

/// What decides whether a member or an instance is local.
pub(crate) struct Placement {
    /// The name of the service in lower case. It is empty for a member.
    pub(crate) service: String,
    /// The smallest group that includes it.
    pub(crate) group: Group,
    /// Whether it is available, and neither unreachable nor suspect.
    pub(crate) is_passing: bool,
}

/// `None` for a value that is neither a member nor an instance.
pub(crate) fn placement(value: &Value, locality: &Locality) -> Option<Placement> {
    let on_member = |member: &Member, service: String, is_available: bool, rank: Option<Rank>| {
        let tag = |key: &str| member.entry.tags.get(key).map(String::as_str);
        let group = locality.group_of_tags(tag(SITE_TAG), tag(ZONE_TAG));
        Placement { service, group, is_passing: is_available && member.outage.is_none() && rank.is_none() }
    };

    if let Some(instance) = value.downcast_object_ref::<Instance>() {
        return Some(on_member(
            &instance.member,
            instance.service.lower_name(),
            instance.is_available,
            instance.rank,
        ));
    }
    let member = value.downcast_object_ref::<Member>()?;
    Some(on_member(member, String::new(), member.is_available, member.rank))
}

/// Whether [`round_trip_to`] applies to a value.
pub(crate) fn is_on_a_member(value: &Value) -> bool {
    value.downcast_object_ref::<Instance>().is_some() || value.downcast_object_ref::<Member>().is_some()
}

impl Object for Member {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let entry = &self.entry;
        let endpoint = |port| SocketAddr::new(entry.ip, port).to_string();
        Some(match key.as_str()? {
            "name" => entry.name.as_str().into(),
            "hostname" => entry.hostname.as_str().into(),
            "addr" => entry.ip.to_string().into(),
            "status" => entry.status.as_str().into(),
            "available" => self.is_available.into(),
            "unreachable" => self.outage.is_some().into(),
            "unreachable_since" => rfc3339(self.outage.as_ref()?.rank.since).into(),
            "unreachable_reason" => printable(&self.outage.as_ref()?.reason).into(),
            "tags" => self.tags.get_or_init(|| Value::from_pairs(&entry.tags)).clone(),
            "endpoint" => endpoint(parse_port(entry.tags.get("port")?)?).into(),
            key => match key.strip_prefix("endpoint_") {
                Some(name) => endpoint(entry.port(name)?).into(),
                None => return self.doubts.missing(Doubt::MemberField, key),
            },
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&["name", "hostname", "addr", "status", "available", "tags"])
    }
}

impl Object for Instance {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let service = &self.service;
        let ip = self.member.entry.ip;
        Some(match key.as_str()? {
            "name" => service.safe_name().into(),
            "id" => service.safe_id().into(),
            "raw_name" => service.name.as_str().into(),
            "raw_id" => service.id.as_str().into(),
            "raw_addr" => service.address_text().into(),
            "ip" => service.details().host.is_empty().then(|| service.address_on(ip)).into(),
            "node" => Value::from_dyn_object(self.member.clone()),
            "addr" => service.address_on(ip).into(),
            "port" => service.port().into(),
            "endpoint" => service.endpoint_on(ip).unwrap_or_else(|| service.address_on(ip)).into(),
            "weight" => service.weight.into(),
            "tags" => Value::from_object(TagList(self.clone())),
            "meta" => Value::from_pairs(service.meta.iter()),
            "version" => Deployment::of(service).map(|it| it.release.version).unwrap_or_default().into(),
            "status" => self.status.as_str().into(),
            "available" => self.is_available.into(),
            "suspect" => self.is_out_as_suspect().into(),
            key => return self.member.doubts.missing(Doubt::InstanceField, key),
        })
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(&[
            "name",
            "id",
            "node",
            "addr",
            "port",
            "weight",
            "tags",
            "meta",
            "status",
            "available",
        ])
    }
}

impl Object for TagList {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Seq
    }

    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        match key.as_str() {
            Some(key) => self.0.member.doubts.missing(Doubt::KeyInTagList, key),
            None => Some(self.0.service.tags.get(key.as_usize()?)?.as_str().into()),
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Seq(self.0.service.tags.len())
    }
}
