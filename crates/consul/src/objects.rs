//! Consul's JSON objects for nodes, services and checks. They borrow from the catalog.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use compact_str::CompactString;
use serde::{Serialize, Serializer};
use serfdom::Name;
use serfdom_agent_core::model::selection::Errors;
use serfdom_client::remote::health::HealthStatus::Drained;
use serfdom_config::consul::status::ConsulStatus;
use serfdom_discovery::definition::default_check_id;
use serfdom_discovery::deploy::exported_meta;
use serfdom_discovery::node::Node;
use serfdom_discovery::service::details::{NamedPort, ServiceLocality};
use serfdom_discovery::service::{CheckResult, LISTENER_CHECK, LOOPBACK_ONLY, Service};
use serfdom_discovery::text_map::TextMap;
use xxhash_rust::xxh3::xxh3_128;

/// The ID of the check that stands for the drain of a node.
pub(crate) const NODE_MAINTENANCE: &str = "_node_maintenance";
/// The same for a service, whose ID follows.
pub(crate) const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// A UUID that all agents derive from the name of a member.
#[derive(Clone, Copy)]
pub(crate) struct NodeId(u128);

pub(crate) fn node_id(name: &Name) -> NodeId {
    NodeId(xxh3_128(name.as_bytes()))
}

impl NodeId {
    /// The length of a UUID with its four hyphens.
    const LENGTH: usize = 36;

    pub(crate) fn is(self, text: &str) -> bool {
        text.len() == Self::LENGTH && self.to_string().eq_ignore_ascii_case(text)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d] =
            [(self.0 >> 96) as u32, (self.0 >> 64) as u32, (self.0 >> 32) as u32, self.0 as u32];
        write!(f, "{a:08x}-{:04x}-{:04x}-{:04x}-{:04x}{d:08x}", b >> 16, b as u16, c >> 16, c as u16)
    }
}

impl Serialize for NodeId {
    fn serialize<S: Serializer>(&self, output: S) -> Result<S::Ok, S::Error> {
        output.collect_str(self)
    }
}

/// Only whole results have an index here. Objects have these fields because clients decode them.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ObjectIndexes {
    create_index: u64,
    modify_index: u64,
}

const INDEXES: ObjectIndexes = ObjectIndexes { create_index: 1, modify_index: 1 };

/// The object `{}`.
#[derive(Clone, Copy, Default, Serialize)]
pub(crate) struct Empty {}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct NodeObject<'a> {
    #[serde(flatten)]
    identity: NodeIdentity<'a>,
    meta: &'a TextMap,
    #[serde(flatten)]
    indexes: ObjectIndexes,
}

impl<'a> NodeObject<'a> {
    pub(crate) fn new(node: &'a Node, datacenter: &'a str) -> Self {
        Self { identity: NodeIdentity::new(node, datacenter), meta: &node.tags, indexes: INDEXES }
    }
}

/// The fields that a node and a flat entry share.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentity<'a> {
    #[serde(rename = "ID")]
    id: NodeId,
    node: &'a str,
    address: IpAddr,
    datacenter: &'a str,
    #[serde(serialize_with = "node_addresses")]
    tagged_addresses: IpAddr,
}

impl<'a> NodeIdentity<'a> {
    fn new(node: &'a Node, datacenter: &'a str) -> Self {
        Self {
            id: node_id(&node.id),
            node: &node.name,
            address: node.ip,
            datacenter,
            tagged_addresses: node.ip,
        }
    }
}

/// The names under which `TaggedAddresses` has an IP address.
fn address_names(ip: IpAddr) -> [&'static str; 2] {
    if ip.is_ipv4() { ["lan_ipv4", "wan_ipv4"] } else { ["lan_ipv6", "wan_ipv6"] }
}

/// A member has one address for all networks.
fn node_addresses<S: Serializer>(ip: &IpAddr, output: S) -> Result<S::Ok, S::Error> {
    let [lan, wan] = address_names(*ip);
    output.collect_map(["lan", lan, "wan", wan].map(|name| (name, ip)))
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ServiceObject<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    service: &'a str,
    tags: &'a [CompactString],
    address: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tagged_addresses: BTreeMap<&'a str, AddressObject<'a>>,
    meta: Cow<'a, TextMap>,
    port: u16,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    ports: &'a [NamedPort],
    #[serde(skip_serializing_if = "str::is_empty")]
    socket_path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    locality: Option<&'a ServiceLocality>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) content_hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenter: Option<String>,
    #[serde(flatten)]
    in_catalog: Option<CatalogFields>,
}

/// The fields that only the catalog's form of a service has. They are the same for all services.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct CatalogFields {
    proxy: NoProxy,
    connect: Empty,
    #[serde(flatten)]
    indexes: ObjectIndexes,
}

/// The proxy of a service that is not in Consul's mesh.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NoProxy {
    mesh_gateway: Empty,
    expose: Empty,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AddressObject<'a> {
    address: Cow<'a, str>,
    port: u16,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u16,
    warning: u16,
}

impl<'a> ServiceObject<'a> {
    /// The form in the catalog.
    pub(crate) fn new(service: &'a Service) -> Self {
        let fields = CatalogFields { proxy: NoProxy::default(), connect: Empty {}, indexes: INDEXES };
        let mut object = Self { in_catalog: Some(fields), ..Self::local(service) };

        for name in service.address.into_iter().flat_map(address_names) {
            let own = || AddressObject { address: object.address.clone().into(), port: object.port };
            object.tagged_addresses.entry(name).or_insert_with(own);
        }
        object
    }

    /// The form of `agent/service/ID` and of `agent/health`.
    pub(crate) fn without_indexes(service: &'a Service) -> Self {
        Self { in_catalog: None, ..Self::new(service) }
    }

    /// Only the agent's own routes have this field. vmagent skips a service without it.
    pub(crate) fn in_datacenter(self, name: &str) -> Self {
        Self { datacenter: Some(name.to_owned()), ..self }
    }

    /// It changes with the content.
    pub(crate) fn hash(&self) -> String {
        format!("{:032x}", xxh3_128(&serde_json::to_vec(self).expect("all keys are strings")))
    }

    /// The form of `agent/services`.
    pub(crate) fn local(service: &'a Service) -> Self {
        let details = service.details();
        let addresses = details.tagged_addresses.iter();
        let addresses = addresses.map(|(name, it)| {
            (name.as_str(), AddressObject { address: it.address.as_str().into(), port: it.port })
        });

        Self {
            id: &service.id,
            service: &service.name,
            tags: &service.tags,
            address: service.address_text(),
            tagged_addresses: addresses.collect(),
            meta: exported_meta(service),
            port: service.port,
            ports: &details.ports,
            socket_path: &details.socket_path,
            locality: details.locality.as_deref(),
            weights: Weights { passing: service.weight, warning: service.warning_weight() },
            enable_tag_override: details.enable_tag_override,
            content_hash: None,
            datacenter: None,
            in_catalog: None,
        }
    }
}

/// An instance with the fields of its node and of its service side by side.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct FlatEntry<'a> {
    #[serde(flatten)]
    node: NodeIdentity<'a>,
    node_meta: &'a TextMap,
    service_kind: &'static str,
    #[serde(rename = "ServiceID")]
    service_id: &'a str,
    service_name: &'a str,
    service_tags: &'a [CompactString],
    service_address: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    service_tagged_addresses: BTreeMap<&'a str, AddressObject<'a>>,
    service_weights: Weights,
    service_meta: Cow<'a, TextMap>,
    service_port: u16,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    service_ports: &'a [NamedPort],
    #[serde(skip_serializing_if = "str::is_empty")]
    service_socket_path: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_locality: Option<&'a ServiceLocality>,
    service_enable_tag_override: bool,
    service_proxy: NoProxy,
    service_connect: Empty,
    #[serde(flatten)]
    indexes: ObjectIndexes,
}

impl<'a> FlatEntry<'a> {
    pub(crate) fn new(node: &'a Node, service: &'a Service, datacenter: &'a str) -> Self {
        let service = ServiceObject::new(service);
        Self {
            node: NodeIdentity::new(node, datacenter),
            node_meta: &node.tags,
            service_kind: "",
            service_id: service.id,
            service_name: service.service,
            service_tags: service.tags,
            service_address: service.address,
            service_tagged_addresses: service.tagged_addresses,
            service_weights: service.weights,
            service_meta: service.meta,
            service_port: service.port,
            service_ports: service.ports,
            service_socket_path: service.socket_path,
            service_locality: service.locality,
            service_enable_tag_override: service.enable_tag_override,
            service_proxy: NoProxy::default(),
            service_connect: Empty {},
            indexes: INDEXES,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CheckObject<'a> {
    pub(crate) node: &'a str,
    #[serde(rename = "CheckID")]
    pub(crate) check_id: Cow<'a, str>,
    pub(crate) name: Cow<'a, str>,
    pub(crate) status: ConsulStatus,
    pub(crate) notes: Cow<'a, str>,
    pub(crate) output: Cow<'a, str>,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: &'a str,
    pub(crate) service_name: &'a str,
    pub(crate) service_tags: &'a [CompactString],
    #[serde(rename = "Type")]
    pub(crate) kind: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) interval: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) timeout: &'a str,
    pub(crate) definition: Empty,
    #[serde(flatten)]
    pub(crate) indexes: ObjectIndexes,
}

impl<'a> CheckObject<'a> {
    /// A check of a node, without notes and output.
    pub(crate) fn of_node(
        node: &'a str,
        id: impl Into<Cow<'a, str>>,
        name: impl Into<Cow<'a, str>>,
        status: ConsulStatus,
    ) -> Self {
        Self {
            node,
            check_id: id.into(),
            name: name.into(),
            status,
            notes: Cow::default(),
            output: Cow::default(),
            service_id: "",
            service_name: "",
            service_tags: &[],
            kind: "",
            interval: "",
            timeout: "",
            definition: Empty {},
            indexes: INDEXES,
        }
    }

    fn of_result(node: &'a str, id: String, check: &'a CheckResult, is_kept: bool, errors: Errors) -> Self {
        Self {
            notes: check.notes().into(),
            output: output(check, errors).into(),
            kind: check.kind(),
            interval: check.details.as_ref().map_or("", |details| &details.interval),
            timeout: check.details.as_ref().map_or("", |details| &details.timeout),
            ..Self::of_node(node, id, check.title(), check.status_in_selection(is_kept).into())
        }
    }

    /// The check that stands for a drain. Clients look for its ID.
    fn maintenance(node: &'a str, id: impl Into<Cow<'a, str>>, name: &'a str, reason: &'a str) -> Self {
        Self {
            notes: reason.into(),
            kind: "maintenance",
            ..Self::of_node(node, id, name, ConsulStatus::Critical)
        }
    }
}

/// The checks of a node, without `serfHealth`. A suspect one is critical, unless the guard keeps the node in rotation.
pub(crate) fn node_checks(node: &Node, is_kept: bool, errors: Errors) -> Vec<CheckObject<'_>> {
    let mut checks = Vec::new();
    if node.verdict().has(Drained) {
        let name = "Node Maintenance Mode";
        checks.push(CheckObject::maintenance(&node.name, NODE_MAINTENANCE, name, &node.drain_reason));
    }

    checks.extend(node.checks().filter(|check| check.details.is_none()).map(|check| {
        let (id, name) = (check.name.to_string(), check.title().to_owned());
        let object = CheckObject::of_node(&node.name, id, name, check.status_in_selection(is_kept).into());
        CheckObject { output: output(&check, errors).to_owned().into(), ..object }
    }));
    checks.extend(
        node.consul_checks()
            .map(|check| CheckObject::of_result(&node.name, check.name.to_string(), check, is_kept, errors)),
    );
    checks
}

pub(crate) fn service_checks<'a>(
    node: &'a str,
    service: &'a Service,
    is_kept: bool,
    errors: Errors,
) -> Vec<CheckObject<'a>> {
    let maintenance = service.verdict().has(Drained).then(|| {
        let id = format!("{SERVICE_MAINTENANCE}{}", service.id);
        CheckObject::maintenance(node, id, "Service Maintenance Mode", &service.details().drain_reason)
    });
    let results = service
        .checks
        .iter()
        .enumerate()
        .map(|(at, check)| CheckObject::of_result(node, check_id(service, at), check, is_kept, errors));

    // Clients only drop an instance that has a critical check.
    let listener = (service.details().is_loopback_only && !is_kept).then(|| {
        let id = format!("service:{}:{LISTENER_CHECK}", service.id);
        let object = CheckObject::of_node(node, id, LISTENER_CHECK, ConsulStatus::Critical);
        CheckObject { output: LOOPBACK_ONLY.into(), ..object }
    });

    let of_service = |check| CheckObject {
        service_id: &service.id,
        service_name: &service.name,
        service_tags: &service.tags,
        ..check
    };
    maintenance.into_iter().chain(results).chain(listener).map(of_service).collect()
}

/// The ID of the check at this position. A check with details has its ID as its name.
fn check_id(service: &Service, index: usize) -> String {
    let check = &service.checks[index];
    if check.details.is_some() {
        check.name.to_string()
    } else {
        // The checks that clients have added follow, and do not count.
        let count = service.checks.iter().filter(|check| check.details.is_none()).count();
        default_check_id(&service.id, index, count)
    }
}

fn output(check: &CheckResult, errors: Errors) -> &str {
    if errors == Errors::Included { &check.error } else { "" }
}
