//! Custom types for names and addresses. On the wire and in the state machines, a name is a byte string and
//! an address is address bytes with a port, as in other implementations.

use std::fmt;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serfdom_proto::swim::Host;

use crate::{Address, Event, Member, MemberEvent, Name, Policies, QueryReply, Refusal};

/// Limit for the bytes of a rejected name in a message.
const SHOWN_MAX: usize = 128;

/// The program's type for node names, such as a UUID, a public key or a number. It is `I` in [`crate::Serf`].
///
/// The encoding must be canonical: `from_name(n)?.to_name() == n`. Names that do not round-trip are rejected,
/// so two names never map to one identity. Names should have up to 128 letters, digits, dashes and dots, as
/// `validate_node_names` requires. Empty names and names above 255 bytes cause problems in
/// many places. `docs/embedding.md` and the example `custom_identity` show implementations.
pub trait Identity: Clone + Eq + Ord + Hash + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Whether every name is valid. Names of peers are then not checked.
    const ACCEPTS_ALL: bool = false;

    /// The node's name on the wire.
    fn to_name(&self) -> Name;

    /// Converts a name from the wire. The result must depend only on the name. This runs on the node's task,
    /// with input from any peer, so it must be fast and must not panic.
    fn from_name(name: &Name) -> Result<Self, ConversionError>;
}

/// The program's type for node addresses. It is the second parameter of [`crate::Serf`]. With [`SocketAddrV4`], for
/// example, members with IPv6 addresses are rejected.
pub trait NodeAddress: Clone + Eq + Ord + Hash + fmt::Debug + fmt::Display + Send + Sync + 'static {
    /// Whether every address is valid. Addresses of peers are then not checked.
    const ACCEPTS_ALL: bool = false;

    /// The address on the wire.
    fn to_address(&self) -> Address;

    /// Converts an address from the wire. The rules of [`Identity::from_name`] apply.
    fn from_address(address: &Address) -> Result<Self, ConversionError>;
}

/// Why a name cannot be converted to an [`Identity`], or an address to a [`NodeAddress`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConversionError(Box<str>);

impl ConversionError {
    /// An error with this reason, in a few words. It is sent to the rejected peer.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(reason.to_string().into())
    }
}

/// Accepts all names.
impl Identity for Name {
    const ACCEPTS_ALL: bool = true;

    fn to_name(&self) -> Name {
        self.clone()
    }

    fn from_name(name: &Name) -> Result<Self, ConversionError> {
        Ok(name.clone())
    }
}

/// Accepts names in UTF-8.
impl Identity for String {
    fn to_name(&self) -> Name {
        self.as_str().into()
    }

    fn from_name(name: &Name) -> Result<Self, ConversionError> {
        Self::from_utf8(name.as_bytes().to_vec()).map_err(|_| ConversionError::new("not valid UTF-8"))
    }
}

/// Accepts all addresses.
impl NodeAddress for Address {
    const ACCEPTS_ALL: bool = true;

    fn to_address(&self) -> Address {
        self.clone()
    }

    fn from_address(address: &Address) -> Result<Self, ConversionError> {
        Ok(address.clone())
    }
}

/// Accepts IP addresses. An IPv4-mapped IPv6 address becomes an IPv4 address.
impl NodeAddress for SocketAddr {
    fn to_address(&self) -> Address {
        (*self).into()
    }

    fn from_address(address: &Address) -> Result<Self, ConversionError> {
        address.socket_addr().ok_or_else(|| ConversionError::new("not an IP address"))
    }
}

/// Accepts IPv4 addresses, including IPv4-mapped IPv6 addresses.
impl NodeAddress for SocketAddrV4 {
    fn to_address(&self) -> Address {
        SocketAddr::V4(*self).into()
    }

    fn from_address(address: &Address) -> Result<Self, ConversionError> {
        match address.host.ip() {
            Some(IpAddr::V4(ip)) => Ok(Self::new(ip, address.port)),
            _ => Err(ConversionError::new("not an IPv4 address")),
        }
    }
}

/// Accepts IPv6 addresses, including IPv4-mapped ones. Scope and flow information are not sent to peers.
impl NodeAddress for SocketAddrV6 {
    fn to_address(&self) -> Address {
        Address { host: Host::V6(self.ip().octets()), port: self.port() }
    }

    fn from_address(address: &Address) -> Result<Self, ConversionError> {
        match address.host {
            Host::V6(bytes) => Ok(Self::new(Ipv6Addr::from(bytes), address.port, 0, 0)),
            _ => Err(ConversionError::new("not an IPv6 address")),
        }
    }
}

/// Converts a name, and rejects it unless it round-trips.
pub(crate) fn identity<I: Identity>(name: &Name) -> Result<I, ConversionError> {
    let identity = I::from_name(name)?;
    let written = identity.to_name();
    if written != *name {
        return Err(ConversionError::new(format_args!("not in canonical form: use '{written}'")));
    }
    Ok(identity)
}

/// What the driver task needs to know of the program's types.
#[derive(Debug, Clone)]
pub(crate) struct NodeTypes {
    is_valid: fn(&Name) -> bool,
    /// The claims, queries and query responses that were rejected because of the program's types.
    rejected: Arc<AtomicU64>,
}

impl NodeTypes {
    /// Adds a policy that rejects members that do not fit these types. The program's own policy must accept them too.
    pub(crate) fn of<I: Identity, A: NodeAddress>(policies: &mut Policies) -> Self {
        let rejected = Arc::<AtomicU64>::default();
        if I::ACCEPTS_ALL && A::ACCEPTS_ALL {
            return Self { is_valid: |_| true, rejected };
        }
        let (other, counter) = (policies.identity.take(), rejected.clone());
        policies.identity = Some(Arc::new(move |claim| {
            let address = Address::new(claim.host, claim.port);
            let invalid = match (identity::<I>(&claim.name.into()), A::from_address(&address)) {
                (Err(error), _) => format!("name: {error}"),
                (_, Err(error)) => format!("address {address}: {error}"),
                _ => return other.as_ref().map_or(Ok(()), |other| other(claim)),
            };
            counter.fetch_add(1, Ordering::Relaxed);
            let name = Name::from(&claim.name[..claim.name.len().min(SHOWN_MAX)]);
            Err(Refusal(format!("member '{name}' has an invalid {invalid}")))
        }));
        Self { is_valid: |name| identity::<I>(name).is_ok(), rejected }
    }

    /// Whether a name can be converted. Counts the name if not.
    pub(crate) fn accept(&self, name: &Name) -> bool {
        let is_valid = (self.is_valid)(name);
        self.rejected.fetch_add(u64::from(!is_valid), Ordering::Relaxed);
        is_valid
    }

    pub(crate) fn rejected(&self) -> u64 {
        self.rejected.load(Ordering::Relaxed)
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
            (!members.is_empty()).then_some(Event::Member(MemberEvent { kind: *kind, members }))?
        }
        Event::User(event) => Event::User(event.clone()),
        Event::Query(event) => Event::Query(event.typed(identity(&event.source).ok()?)),
        Event::Lagged(count) => Event::Lagged(*count),
        Event::NameLost { ours, all } => Event::NameLost { ours: *ours, all: *all },
    })
}

pub(crate) fn reply<I: Identity>(reply: QueryReply) -> Option<QueryReply<I>> {
    let from = identity(reply.sender()).ok()?;
    match reply {
        QueryReply::Ack { .. } => Some(QueryReply::Ack { from }),
        QueryReply::Response { payload, .. } => Some(QueryReply::Response { from, payload }),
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

        fn from_name(name: &Name) -> Result<Self, ConversionError> {
            let text = str::from_utf8(name.as_bytes()).map_err(ConversionError::new)?;
            text.parse().map(Self).map_err(ConversionError::new)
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
        let round_trip = |name: &[u8]| identity::<String>(&name.into()).map(|name| name.to_name());
        for name in ["", "web-1", "Hürbel", &"x".repeat(128)] {
            assert_eq!(identity::<Name>(&name.into()), Ok(name.into()));
            assert_eq!(round_trip(name.as_bytes()), Ok(name.into()));
        }
        assert_eq!(identity::<Name>(&b"\xff"[..].into()), Ok(Name::from(&b"\xff"[..])));
        assert_eq!(round_trip(b"\xff").unwrap_err().to_string(), "not valid UTF-8");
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
        fn round_trip<A: NodeAddress>(address: &Address) -> Option<String> {
            A::from_address(address).ok().map(|a| format!("{a} = {:?}", a.to_address().host.as_bytes().len()))
        }
        let v6 = "[fd00::1]:7946".parse::<SocketAddr>().unwrap().into();
        let mapped = Address::new(&Ipv6Addr::from_bits(0xffff_0a00_0001).octets(), 7946);
        // Each row: the address, then the result for any IP address, IPv4 and IPv6, with the length on the wire.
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
            assert_eq!(round_trip::<SocketAddr>(&address).as_deref(), ip, "{address}");
            assert_eq!(round_trip::<SocketAddrV4>(&address).as_deref(), four, "{address}");
            assert_eq!(round_trip::<SocketAddrV6>(&address).as_deref(), six, "{address}");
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
        let check = |name: &[u8], host: &[u8]| {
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
        assert_eq!(check(b"1", &here), Ok(()));
        assert_eq!(check(b"3", &here), refused("not three"));
        assert_eq!(types.rejected(), 0);
        assert_eq!(
            check(b"web-1", &here),
            refused("member 'web-1' has an invalid name: invalid digit found in string")
        );
        assert_eq!(
            check(b"2", &[1; 16]),
            refused(
                "member '2' has an invalid address [101:101:101:101:101:101:101:101]:7946: \
                 not an IPv4 address"
            )
        );
        let long = check(&[b'x'; 60_000], &here).unwrap_err();
        assert!(long.len() < 300, "{}", long.len());
        assert_eq!(types.rejected(), 3);
        assert!(types.accept(&"1".into()) && !types.accept(&"01".into()) && !types.accept(&"".into()));
        assert_eq!(types.rejected(), 5);
    }

    #[test]
    fn events_and_replies_are_converted_to_custom_types() {
        let members = vec![plain("1", &[127, 0, 0, 1]), plain("x", &[127, 0, 0, 1]), plain("2", b"")];
        let event_in = Event::Member(MemberEvent { kind: MemberEventKind::Join, members });
        let Some(Event::Member(event)) = event::<Number, SocketAddr>(&event_in) else { panic!("no event") };
        assert_eq!(event.members.iter().map(|m| m.name.0).collect::<Vec<_>>(), [1]);
        let unconvertible = MemberEvent { kind: MemberEventKind::Join, members: vec![plain("x", b"")] };
        assert!(super::event::<Number, SocketAddr>(&Event::Member(unconvertible)).is_none());
        assert_eq!(reply(QueryReply::Ack { from: "7".into() }), Some(QueryReply::Ack { from: Number(7) }));
        assert_eq!(reply::<Number>(QueryReply::Ack { from: "x".into() }), None);
        let payload = b"hello".to_vec();
        let response = QueryReply::Response { from: "7".into(), payload: payload.clone() };
        assert_eq!(reply(response), Some(QueryReply::Response { from: Number(7), payload }));
    }
}
