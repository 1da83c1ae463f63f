//! The selectors of each kind of object. A field that the agent never sets, such as one of the mesh, is empty.

use self::Shape::{Flag, List, Map, Number, Object, Text};

/// The type of what a selector names.
#[derive(Clone, Copy)]
pub(crate) enum Shape {
    Text,
    Number,
    Flag,
    List(&'static Self),
    Map(&'static Self),
    Object(&'static [(&'static str, Self)]),
}

pub(crate) const NODE: Shape = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("Partition", Text),
    ("PeerName", Text),
    ("Locality", LOCALITY),
    ("TaggedAddresses", Map(&Text)),
    ("Meta", Map(&Text)),
]);

pub(crate) const SERVICE: Shape = Object(&[
    ("ID", Text),
    ("Service", Text),
    ("Kind", Text),
    ("Tags", List(&Text)),
    ("Address", Text),
    ("TaggedAddresses", Map(&ADDRESS)),
    ("Meta", Map(&Text)),
    ("Port", Number),
    ("Ports", List(&PORT)),
    ("SocketPath", Text),
    ("Weights", WEIGHTS),
    ("EnableTagOverride", Flag),
    ("Locality", LOCALITY),
    ("PeerName", Text),
    ("Proxy", PROXY),
    ("Connect", CONNECT),
]);

pub(crate) const CHECK: Shape = Object(&[
    ("Node", Text),
    ("CheckID", Text),
    ("Name", Text),
    ("Status", Text),
    ("Notes", Text),
    ("Output", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", List(&Text)),
    ("Type", Text),
    ("Interval", Text),
    ("Timeout", Text),
    ("ExposedPort", Number),
    ("PeerName", Text),
]);

/// An item of `health/service`.
pub(crate) const HEALTH_ENTRY: Shape =
    Object(&[("Node", NODE), ("Service", SERVICE), ("Checks", List(&CHECK))]);

/// An item of `catalog/service`.
pub(crate) const FLAT_ENTRY: Shape = Object(&[
    ("ID", Text),
    ("Node", Text),
    ("Address", Text),
    ("Datacenter", Text),
    ("PeerName", Text),
    ("TaggedAddresses", Map(&Text)),
    ("NodeMeta", Map(&Text)),
    ("ServiceKind", Text),
    ("ServiceID", Text),
    ("ServiceName", Text),
    ("ServiceTags", List(&Text)),
    ("ServiceAddress", Text),
    ("ServiceTaggedAddresses", Map(&ADDRESS)),
    ("ServiceWeights", WEIGHTS),
    ("ServiceMeta", Map(&Text)),
    ("ServicePort", Number),
    ("ServicePorts", List(&PORT)),
    ("ServiceSocketPath", Text),
    ("ServiceEnableTagOverride", Flag),
    ("ServiceLocality", LOCALITY),
    ("ServiceProxy", PROXY),
    ("ServiceConnect", CONNECT),
]);

pub(crate) const MEMBER: Shape = Object(&[
    ("Name", Text),
    ("Addr", Text),
    ("Port", Number),
    ("Tags", Map(&Text)),
    ("Status", Number),
    ("ProtocolMin", Number),
    ("ProtocolMax", Number),
    ("ProtocolCur", Number),
    ("DelegateMin", Number),
    ("DelegateMax", Number),
    ("DelegateCur", Number),
]);

const ADDRESS: Shape = Object(&[("Address", Text), ("Port", Number)]);
const PORT: Shape = Object(&[("Name", Text), ("Port", Number), ("Default", Flag)]);
const WEIGHTS: Shape = Object(&[("Passing", Number), ("Warning", Number)]);
const LOCALITY: Shape = Object(&[("Region", Text), ("Zone", Text)]);
const CONNECT: Shape = Object(&[("Native", Flag)]);
const MESH_GATEWAY: Shape = Object(&[("Mode", Text)]);
const TRANSPARENT_PROXY: Shape = Object(&[("OutboundListenerPort", Number), ("DialedDirectly", Flag)]);
const PROXY: Shape = Object(&[
    ("DestinationServiceName", Text),
    ("DestinationServiceID", Text),
    ("LocalServiceAddress", Text),
    ("LocalServicePort", Number),
    ("LocalServiceSocketPath", Text),
    ("Mode", Text),
    ("MeshGateway", MESH_GATEWAY),
    ("Expose", Object(&[("Checks", Flag), ("Paths", List(&EXPOSED_PATH))])),
    ("TransparentProxy", TRANSPARENT_PROXY),
    ("Upstreams", List(&UPSTREAM)),
    ("AccessLogs", ACCESS_LOGS),
    ("EnvoyExtensions", List(&ENVOY_EXTENSION)),
]);
const EXPOSED_PATH: Shape = Object(&[
    ("Path", Text),
    ("Protocol", Text),
    ("ListenerPort", Number),
    ("LocalPathPort", Number),
    ("ParsedFromCheck", Flag),
]);
const ACCESS_LOGS: Shape = Object(&[
    ("Enabled", Flag),
    ("DisableListenerLogs", Flag),
    ("Type", Text),
    ("Path", Text),
    ("JSONFormat", Text),
    ("TextFormat", Text),
]);
const ENVOY_EXTENSION: Shape =
    Object(&[("Name", Text), ("Required", Flag), ("ConsulVersion", Text), ("EnvoyVersion", Text)]);
const UPSTREAM: Shape = Object(&[
    ("DestinationType", Text),
    ("DestinationNamespace", Text),
    ("DestinationPartition", Text),
    ("DestinationPeer", Text),
    ("DestinationName", Text),
    ("Datacenter", Text),
    ("LocalBindAddress", Text),
    ("LocalBindPort", Number),
    ("LocalBindSocketPath", Text),
    ("LocalBindSocketMode", Text),
    ("MeshGateway", MESH_GATEWAY),
]);
