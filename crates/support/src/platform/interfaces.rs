//! What only Linux tells about network interfaces.

use std::net::IpAddr;

/// The addresses with a limited lifetime, from DHCP or an IPv6 router. Empty if the system doesn't say.
pub fn leased_addresses() -> Vec<IpAddr> {
    #[cfg(target_os = "linux")]
    return linux::list().unwrap_or_default();
    #[cfg(not(target_os = "linux"))]
    Vec::new()
}

/// The MAC address of an interface, if it comes from the hardware. A container may get another one at each start.
#[cfg(target_os = "linux")]
pub fn lasting_hardware_address(interface: &str) -> Option<String> {
    const PERMANENT: &str = "0";

    let mut own = nix::ifaddrs::getifaddrs().ok()?.filter(|it| it.interface_name == interface);
    let address = own.find_map(|it| Some(it.address?.as_link_addr()?.to_string()))?;

    // In a network namespace, /sys may describe another interface of this name.
    let read = |name| std::fs::read_to_string(format!("/sys/class/net/{interface}/{name}")).ok();
    (read("address")?.trim() == address && read("addr_assign_type")?.trim() == PERMANENT).then_some(address)
}

#[cfg(not(target_os = "linux"))]
pub fn lasting_hardware_address(_: &str) -> Option<String> {
    None
}

/// `netlink-packet-route` has these two messages, but with 50,000 lines for others.
#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::net::IpAddr;

    use netlink_packet_core::{
        DecodeError, NetlinkDeserializable, NetlinkHeader, NetlinkSerializable, NlasIterator,
    };
    use nix::libc::{IFA_ADDRESS, IFA_F_PERMANENT, IFA_LOCAL, NETLINK_ROUTE, RTM_GETADDR};

    use crate::platform::netlink::Connection;

    /// The size of `struct ifaddrmsg`, whose third byte has the flags.
    const HEADER_BYTES: usize = 8;

    struct AllAddresses;

    impl NetlinkSerializable for AllAddresses {
        fn message_type(&self) -> u16 {
            RTM_GETADDR
        }

        fn buffer_len(&self) -> usize {
            HEADER_BYTES
        }

        fn serialize(&self, buffer: &mut [u8]) {
            buffer.fill(0);
        }
    }

    /// `None` for a permanent address.
    struct Lease(Option<IpAddr>);

    impl NetlinkDeserializable for Lease {
        type Error = DecodeError;

        fn deserialize(_: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
            let (header, attributes) =
                payload.split_at_checked(HEADER_BYTES).ok_or("the header is cut off")?;
            let attributes: Vec<_> = NlasIterator::new(attributes).collect::<Result<_, _>>()?;
            let ip_in = |kind| {
                let bytes = attributes.iter().find(|it| it.kind() == kind)?.value();
                <[u8; 4]>::try_from(bytes)
                    .map(IpAddr::from)
                    .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
                    .ok()
            };

            // On a point-to-point link, the second attribute is the address of the other end.
            let ip = ip_in(IFA_LOCAL).or_else(|| ip_in(IFA_ADDRESS));
            Ok(Self(ip.filter(|_| u32::from(header[2]) & IFA_F_PERMANENT == 0)))
        }
    }

    pub(super) fn list() -> io::Result<Vec<IpAddr>> {
        let mut leased = Vec::new();
        Connection::open(NETLINK_ROUTE)?.dump(AllAddresses, |Lease(ip)| leased.extend(ip))?;
        Ok(leased)
    }
}
