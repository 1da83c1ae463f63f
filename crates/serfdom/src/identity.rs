//! Custom types for names and addresses. On the wire and in the state machines, a name is a byte string and
//! an address is address bytes with a port, as in other implementations.

use std::fmt;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use serfdom_proto::serf::Node;
use serfdom_proto::swim::Host;

use crate::handle::Shared;
use crate::{Address, Event, Member, MemberEvent, Name, Policies, QueryReply, Refusal};

/// Limit for the bytes of a rejected name in a message.
const SHOWN_MAX: usize = 128;

/// The program's type for node names, such as a UUID, a public key or a number. It is the first parameter of
/// [`crate::Serf`].
///
/// The encoding must be canonical: `from_name(n)?.to_name() == n`. Names that do not round-trip are rejected,
/// so two names never map to one identity. Names should have up to 128 letters, digits, dashes and dots, as
/// [`crate::Config::validate_node_names`] requires. Empty names and names above 255 bytes cause problems in
/// many places.
///
/// ```
/// use std::fmt;
/// use serfdom::{Identity, InvalidIdentity, Name};
///
/// /// The position of a machine in a data center.
/// #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
/// struct Rack {
///     hall: u8,
///     row: u16,
/// }
///
/// impl fmt::Display for Rack {
///     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
///         write!(f, "{}-{}", self.hall, self.row)
///     }
/// }
///
/// impl Identity for Rack {
///     fn to_name(&self) -> Name {
///         self.to_string().as_str().into()
///     }
///
///     fn from_name(name: &Name) -> Result<Self, InvalidIdentity> {
///         let text = str::from_utf8(name.as_bytes()).map_err(InvalidIdentity::new)?;
///         let (hall, row) = text.split_once('-').ok_or_else(|| InvalidIdentity::new("no hall"))?;
///         Ok(Self {
///             hall: hall.parse().map_err(InvalidIdentity::new)?,
///             row: row.parse().map_err(InvalidIdentity::new)?,
///         })
///     }
/// }
///
/// use serfdom::{Config, Serf};
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let me = Rack { hall: 2, row: 117 };
/// let config = Config { bind: "127.0.0.1:0".parse()?, ..Config::lan(me.to_name()) };
/// let (serf, _) = Serf::<Rack>::start_typed(config).await?;
/// assert_eq!(serf.name(), &me);
/// assert!(serf.member(Rack { hall: 2, row: 118 }).is_none());
///
/// let error = Serf::<Rack>::start_typed(Config::lan("web-1")).await.unwrap_err();
/// assert_eq!(error.to_string(), "node name 'web-1': invalid digit found in string");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
pub trait Identity: Clone + Eq + Ord + Hash + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Whether every name is valid. Names of peers are then not checked.
    const ACCEPTS_ALL: bool = false;

    /// The node's name on the wire.
    fn to_name(&self) -> Name;

    /// Converts a name from the wire. The result must depend only on the name. This runs on the node's task,
    /// with input from any peer, so it must be fast and must not panic.
    ///
    /// # Errors
    /// The name is not valid for this type.
    fn from_name(name: &Name) -> Result<Self, InvalidIdentity>;
}

/// The program's type for node addresses. It is the second parameter of [`crate::Serf`].
///
/// This example uses [`SocketAddrV4`], so members with IPv6 addresses are rejected:
///
/// ```
/// use serfdom::{Config, Name, Serf};
/// use std::net::{Ipv4Addr, SocketAddrV4};
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let config = Config { bind: "127.0.0.1:0".parse()?, ..Config::lan("web-1") };
/// let (serf, _) = Serf::<Name, SocketAddrV4>::start_typed(config).await?;
/// assert_eq!(serf.members()[0].addr.ip(), &Ipv4Addr::LOCALHOST);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
pub trait NodeAddress: Clone + Eq + Ord + Hash + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Whether every address is valid. Addresses of peers are then not checked.
    const ACCEPTS_ALL: bool = false;

    /// The address on the wire.
    fn to_address(&self) -> Address;

    /// Converts an address from the wire. The result must depend only on the address. This runs on the node's
    /// task, with input from any peer, so it must be fast and must not panic.
    ///
    /// # Errors
    /// The address is not valid for this type.
    fn from_address(address: &Address) -> Result<Self, InvalidAddress>;
}

/// Why a name cannot be converted to an [`Identity`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidIdentity(Box<str>);

/// Why an address cannot be converted to a [`NodeAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidAddress(Box<str>);

impl InvalidIdentity {
    /// An error with this reason, in a few words. It is sent to the rejected peer.
    pub fn new(why: impl fmt::Display) -> Self {
        Self(why.to_string().into())
    }
}

impl InvalidAddress {
    /// An error with this reason, in a few words. It is sent to the rejected peer.
    pub fn new(why: impl fmt::Display) -> Self {
        Self(why.to_string().into())
    }
}

/// Accepts all names.
impl Identity for Name {
    const ACCEPTS_ALL: bool = true;

    fn to_name(&self) -> Name {
        self.clone()
    }

    fn from_name(name: &Name) -> Result<Self, InvalidIdentity> {
        Ok(name.clone())
    }
}

/// Accepts names in UTF-8.
impl Identity for String {
    fn to_name(&self) -> Name {
        self.as_str().into()
    }

    fn from_name(name: &Name) -> Result<Self, InvalidIdentity> {
        str::from_utf8(name.as_bytes())
            .map(str::to_owned)
            .map_err(|_| InvalidIdentity::new("not valid UTF-8"))
    }
}

/// Accepts all addresses.
impl NodeAddress for Address {
    const ACCEPTS_ALL: bool = true;

    fn to_address(&self) -> Address {
        self.clone()
    }

    fn from_address(address: &Address) -> Result<Self, InvalidAddress> {
        Ok(address.clone())
    }
}

/// Accepts IP addresses. An IPv4-mapped IPv6 address becomes an IPv4 address.
impl NodeAddress for SocketAddr {
    fn to_address(&self) -> Address {
        (*self).into()
    }

    fn from_address(address: &Address) -> Result<Self, InvalidAddress> {
        address.socket_addr().ok_or_else(|| InvalidAddress::new("not an IP address"))
    }
}

/// Accepts IPv4 addresses, including IPv4-mapped IPv6 addresses.
impl NodeAddress for SocketAddrV4 {
    fn to_address(&self) -> Address {
        SocketAddr::V4(*self).into()
    }

    fn from_address(address: &Address) -> Result<Self, InvalidAddress> {
        match address.host.ip() {
            Some(IpAddr::V4(ip)) => Ok(Self::new(ip, address.port)),
            _ => Err(InvalidAddress::new("not an IPv4 address")),
        }
    }
}

/// Accepts IPv6 addresses, including IPv4-mapped ones. Scope and flow information are not sent to peers.
impl NodeAddress for SocketAddrV6 {
    fn to_address(&self) -> Address {
        Address { host: Host::V6(self.ip().octets()), port: self.port() }
    }

    fn from_address(address: &Address) -> Result<Self, InvalidAddress> {
        match address.host {
            Host::V6(bytes) => Ok(Self::new(Ipv6Addr::from(bytes), address.port, 0, 0)),
            _ => Err(InvalidAddress::new("not an IPv6 address")),
        }
    }
}

/// Converts a name, and rejects it unless it round-trips.
pub(crate) fn identity<I: Identity>(name: &Name) -> Result<I, InvalidIdentity> {
    let identity = I::from_name(name)?;
    let written = identity.to_name();
    if written != *name {
        return Err(InvalidIdentity::new(format_args!("not in canonical form: use '{written}'")));
    }
    Ok(identity)
}

/// Counts the claims, queries and query responses rejected because of the program's types.
#[derive(Debug, Clone, Default)]
pub(crate) struct RejectedByType(Arc<AtomicU64>);

impl RejectedByType {
    pub(crate) fn count(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    pub(crate) fn total(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// What the driver task needs to know of the program's types.
#[derive(Debug, Clone)]
pub(crate) struct NodeTypes {
    /// Whether a name can be converted.
    is_valid: fn(&Name) -> bool,
    pub(crate) rejected: RejectedByType,
}

impl NodeTypes {
    /// Adds a [`TypeFilter`] for these types to the policies, unless the types accept everything.
    pub(crate) fn of<I: Identity, A: NodeAddress>(policies: &mut Policies) -> Self {
        let rejected = RejectedByType::default();
        if I::ACCEPTS_ALL && A::ACCEPTS_ALL {
            return Self { is_valid: |_| true, rejected };
        }
        let (other, counter) = (policies.identity.take(), rejected.clone());
        policies.identity = Some(Arc::new(move |claim| {
            let address = Address::new(claim.host, claim.port);
            let invalid = match (identity::<I>(&claim.name.into()), A::from_address(&address)) {
                (Err(why), _) => format!("name: {why}"),
                (_, Err(why)) => format!("address {address}: {why}"),
                _ => return other.as_ref().map_or(Ok(()), |other| other(claim)),
            };
            counter.count();
            let name = Name::from(&claim.name[..claim.name.len().min(SHOWN_MAX)]);
            Err(Refusal(format!("member '{name}' has an invalid {invalid}")))
        }));
        Self { is_valid: |name| identity::<I>(name).is_ok(), rejected }
    }

    /// Whether a name can be converted. Counts the name if not.
    pub(crate) fn accept(&self, name: &Name) -> bool {
        let is_valid = (self.is_valid)(name);
        if !is_valid {
            self.rejected.count();
        }
        is_valid
    }
}

/// The member list in the program's types.
pub(crate) struct MemberList<I, A>(Mutex<VersionedMembers<I, A>>);

/// Members, after the version of the node's list that they were made from.
type VersionedMembers<I, A> = (u64, Arc<[Member<I, A>]>);

impl<I: Identity, A: NodeAddress> MemberList<I, A> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new((0, Arc::new([]))))
    }

    /// The current list of the node. It is only made again after a change.
    pub(crate) fn get(&self, node: &Shared<Node>) -> Arc<[Member<I, A>]> {
        let mut list = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = node.lock(|node| {
            let version = node.members_version();
            (list.0 != version).then(|| (version, node.members()))
        });
        if let Some((version, members)) = changed {
            let mut typed = Vec::with_capacity(members.len());
            typed.extend(members.iter().filter_map(member));
            *list = (version, typed.into());
        }
        list.1.clone()
    }
}

// The functions below drop what cannot be converted. The type filter has already rejected such peers, so this
// only happens if a conversion is not deterministic.

pub(crate) fn member<I: Identity, A: NodeAddress>(member: &Member) -> Option<Member<I, A>> {
    let Member { name, addr, meta, status, versions } = member;
    let (name, addr) = (identity(name).ok()?, A::from_address(addr).ok()?);
    Some(Member { name, addr, meta: meta.clone(), status: *status, versions: *versions })
}

pub(crate) fn event<I: Identity, A: NodeAddress>(event: &Event) -> Option<Event<I, A>> {
    Some(match event {
        Event::Member(MemberEvent { kind, members }) => {
            let members: Vec<_> = members.iter().filter_map(member).collect();
            if members.is_empty() {
                return None;
            }
            Event::Member(MemberEvent { kind: *kind, members })
        }
        Event::User(event) => Event::User(event.clone()),
        Event::Query(event) => Event::Query(event.typed(identity(&event.source).ok()?)),
        Event::Lagged(count) => Event::Lagged(*count),
        Event::NameLost { ours, all } => Event::NameLost { ours: *ours, all: *all },
    })
}

pub(crate) fn reply<I: Identity>(reply: QueryReply) -> Option<QueryReply<I>> {
    match reply {
        QueryReply::Ack { from } => Some(QueryReply::Ack { from: identity(&from).ok()? }),
        QueryReply::Response { from, payload } => {
            Some(QueryReply::Response { from: identity(&from).ok()?, payload })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serfdom_proto::serf::{MemberEventKind, Status, Versions};
    use serfdom_proto::swim::State;

    use super::*;
    use crate::Claim;

    /// A number with several spellings, of which only one is canonical.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    struct Number(u32);

    impl fmt::Display for Number {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.fmt(f)
        }
    }

    impl Identity for Number {
        fn to_name(&self) -> Name {
            self.to_string().as_str().into()
        }

        fn from_name(name: &Name) -> Result<Self, InvalidIdentity> {
            let text = str::from_utf8(name.as_bytes()).map_err(InvalidIdentity::new)?;
            text.parse().map(Self).map_err(InvalidIdentity::new)
        }
    }

    fn plain(name: &str, host: &[u8]) -> Member {
        Member {
            name: name.into(),
            addr: Address::new(host, 7946),
            meta: Arc::from(&[][..]),
            status: Status::Alive,
            versions: Versions::default(),
        }
    }

    #[test]
    fn names_round_trip_or_are_rejected() {
        let back = |name: &[u8]| identity::<String>(&name.into()).map(|name| name.to_name());
        for name in ["", "web-1", "Hürbel", &"x".repeat(128)] {
            assert_eq!(identity::<Name>(&name.into()), Ok(name.into()));
            assert_eq!(back(name.as_bytes()), Ok(name.into()));
        }
        assert_eq!(identity::<Name>(&b"\xff"[..].into()), Ok(Name::from(&b"\xff"[..])));
        assert_eq!(back(b"\xff").unwrap_err().to_string(), "not valid UTF-8");
        for (name, number) in [
            ("0", Ok(0)),
            ("4294967295", Ok(u32::MAX)),
            ("4294967296", Err("number too large to fit in target type")),
            ("", Err("cannot parse integer from empty string")),
            ("web-1", Err("invalid digit found in string")),
            ("007", Err("not in canonical form: use '7'")),
            ("+7", Err("not in canonical form: use '7'")),
        ] {
            let found = identity::<Number>(&name.into()).map(|number| number.0).map_err(|e| e.to_string());
            assert_eq!(found, number.map_err(str::to_owned), "{name}");
        }
    }

    #[test]
    fn addresses_round_trip_or_are_rejected() {
        fn back<A: NodeAddress>(address: &Address) -> Option<String> {
            A::from_address(address).ok().map(|a| format!("{a} = {:?}", a.to_address().host.as_bytes().len()))
        }
        let v6 = "[fd00::1]:7946".parse::<SocketAddr>().unwrap().into();
        let mapped = Address::new(&Ipv6Addr::from_bits(0xffff_0a00_0001).octets(), 7946);
        // Each row: the address, then the result for any IP address, IPv4 and IPv6, with the length on the
        // wire.
        for (address, ip, four, six) in [
            (Address::new(&[10, 0, 0, 1], 7946), Some("10.0.0.1:7946 = 4"), Some("10.0.0.1:7946 = 4"), None),
            (
                mapped,
                Some("10.0.0.1:7946 = 4"),
                Some("10.0.0.1:7946 = 4"),
                Some("[::ffff:10.0.0.1]:7946 = 16"),
            ),
            (v6, Some("[fd00::1]:7946 = 16"), None, Some("[fd00::1]:7946 = 16")),
            (Address::new(b"", 7946), None, None, None),
            (Address::new(&[1; 32], 7946), None, None, None),
        ] {
            assert_eq!(back::<SocketAddr>(&address).as_deref(), ip, "{address}");
            assert_eq!(back::<SocketAddrV4>(&address).as_deref(), four, "{address}");
            assert_eq!(back::<SocketAddrV6>(&address).as_deref(), six, "{address}");
            assert_eq!(Address::from_address(&address), Ok(address));
        }
    }

    #[test]
    fn default_types_need_no_policy() {
        let mut policies = Policies::default();
        NodeTypes::of::<Name, Address>(&mut policies);
        assert!(policies.identity.is_none());
    }

    #[tokio::test]
    async fn member_list_is_made_once_for_each_change() {
        let bind = "127.0.0.1:0".parse().unwrap();
        let config = crate::Config { bind, ..crate::Config::lan("1") };
        let (serf, _) = crate::Serf::<Number, SocketAddr>::start_typed(config).await.unwrap();
        let first = serf.members();
        assert_eq!(first.iter().map(|m| (m.name.0, m.addr)).collect::<Vec<_>>(), [(1, serf.local_addr())]);
        assert!(Arc::ptr_eq(&first, &serf.members()));
        serf.set_tags([("role".into(), "web".into())].into()).await.unwrap();
        assert_eq!(serf.members()[0].tags()["role"], "web");
    }

    #[test]
    fn members_with_invalid_types_are_rejected_and_counted() {
        let not_three =
            |claim: &Claim<'_>| if claim.name == b"3" { Err(Refusal("not three".into())) } else { Ok(()) };
        let mut policies = Policies { identity: Some(Arc::new(not_three)), ..Policies::default() };
        let types = NodeTypes::of::<Number, SocketAddrV4>(&mut policies);
        let policy = policies.identity.unwrap();
        let asked = |name: &[u8], host: &[u8]| {
            let claim = Claim {
                name,
                host,
                port: 7946,
                meta: b"",
                versions: &[],
                state: State::Alive,
                incarnation: 1,
            };
            policy(&claim).map_err(|refusal| refusal.0)
        };
        let here = [127, 0, 0, 1];
        let refused = |text: &str| Err(text.to_owned());
        assert_eq!(asked(b"1", &here), Ok(()));
        assert_eq!(asked(b"3", &here), refused("not three"));
        assert_eq!(types.rejected.total(), 0);
        assert_eq!(
            asked(b"web-1", &here),
            refused("member 'web-1' has an invalid name: invalid digit found in string")
        );
        assert_eq!(
            asked(b"2", &[1; 16]),
            refused(
                "member '2' has an invalid address [101:101:101:101:101:101:101:101]:7946: \
                 not an IPv4 address"
            )
        );
        let long = asked(&[b'x'; 60_000], &here).unwrap_err();
        assert!(long.len() < 300, "{}", long.len());
        assert_eq!(types.rejected.total(), 3);
        assert!(types.accept(&"1".into()) && !types.accept(&"01".into()) && !types.accept(&"".into()));
        assert_eq!(types.rejected.total(), 5);
    }

    #[test]
    fn events_and_replies_are_converted_to_custom_types() {
        let members = vec![plain("1", &[127, 0, 0, 1]), plain("x", &[127, 0, 0, 1]), plain("2", b"")];
        let event_in = Event::Member(MemberEvent { kind: MemberEventKind::Join, members });
        let Some(Event::Member(event)) = event::<Number, SocketAddr>(&event_in) else { panic!("no event") };
        assert_eq!(event.members.iter().map(|m| m.name.0).collect::<Vec<_>>(), [1]);
        let strangers = MemberEvent { kind: MemberEventKind::Join, members: vec![plain("x", b"")] };
        assert!(super::event::<Number, SocketAddr>(&Event::Member(strangers)).is_none());
        assert_eq!(reply(QueryReply::Ack { from: "7".into() }), Some(QueryReply::Ack { from: Number(7) }));
        assert_eq!(reply::<Number>(QueryReply::Ack { from: "x".into() }), None);
        let payload = b"hello".to_vec();
        let response = QueryReply::Response { from: "7".into(), payload: payload.clone() };
        assert_eq!(reply(response), Some(QueryReply::Response { from: Number(7), payload }));
    }
}
