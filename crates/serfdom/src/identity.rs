//! Custom types for names and addresses. On the wire and in the state machines, a name is a byte string and
//! an address is address bytes with a port, as in other implementations.

use std::fmt;
use std::hash::Hash;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};

use serfdom_proto::swim::{Address, Host, Name};

/// The program's type for node names, such as a UUID, a public key or a number. It is `I` in [`crate::Serf`].
///
/// The encoding must be canonical: `from_name(n)?.to_name() == n`. Names that do not round-trip are rejected,
/// so two names never map to one identity. Names should have up to 128 letters, digits, dashes and dots, as
/// `validate_node_names` requires. Empty names and names above 255 bytes cause problems in
/// many places. The example `custom_identity` shows further implementations.
///
/// ```
/// use std::fmt;
///
/// use serfdom::{ConversionError, Identity, Name};
///
/// #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
/// struct Slot(u16);
///
/// impl fmt::Display for Slot {
///     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
///         write!(f, "{}", self.0)
///     }
/// }
///
/// impl Identity for Slot {
///     fn to_name(&self) -> Name {
///         self.to_string().as_str().into()
///     }
///
///     fn from_name(name: &Name) -> Result<Self, ConversionError> {
///         let text = str::from_utf8(name.as_bytes()).map_err(ConversionError::new)?;
///         text.parse().map(Slot).map_err(ConversionError::new)
///     }
/// }
///
/// assert_eq!(Slot::from_name(&"7".into()), Ok(Slot(7)));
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
    /// The name is not a value of this type. The node then rejects the peer.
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
    ///
    /// # Errors
    /// The address is not a value of this type. The node then rejects the peer.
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
pub(crate) fn convert_name<I: Identity>(name: &Name) -> Result<I, ConversionError> {
    let identity = I::from_name(name)?;
    let written = identity.to_name();
    if written != *name {
        return Err(ConversionError::new(format_args!("not in canonical form: use '{written}'")));
    }
    Ok(identity)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A number with several spellings, of which only one is canonical.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub(crate) struct Number(pub(crate) u32);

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

    #[test]
    fn names_round_trip_or_are_rejected() {
        let round_trip = |name: &[u8]| convert_name::<String>(&name.into()).map(|name| name.to_name());
        for name in ["", "web-1", "Hürbel", &"x".repeat(128)] {
            assert_eq!(convert_name::<Name>(&name.into()), Ok(name.into()));
            assert_eq!(round_trip(name.as_bytes()), Ok(name.into()));
        }
        assert_eq!(convert_name::<Name>(&b"\xff"[..].into()), Ok(Name::from(&b"\xff"[..])));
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
            let found =
                convert_name::<Number>(&name.into()).map(|number| number.0).map_err(|e| e.to_string());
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
}
