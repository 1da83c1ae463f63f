//! The node that gets the response to a ping or an indirect ping.

use crate::swim::identity::{Address, Host, Peer};
use crate::swim::limits::CLAIM_MAX;
use crate::swim::members::table::Members;
use crate::wire::swim::Source;

/// The node that a request names as its source, or else the sender of the datagram.
#[derive(Debug)]
pub(super) struct Requester<'a> {
    pub(super) addr: Address,
    /// Empty if it is unknown.
    pub(super) name: &'a [u8],
    /// Whether a present member has this name and this host.
    pub(super) is_member: bool,
    /// Whether the datagram came from this address.
    pub(super) is_sender: bool,
}

impl<'a> Requester<'a> {
    /// Returns `None` if no datagram can reach the source.
    pub(super) fn new(members: &Members, from: &Address, source: &Source<'a>) -> Option<Self> {
        let has_source = !source.addr.is_empty() && source.port != 0;
        let addr = if has_source { Address::new(&source.addr, source.port) } else { from.clone() };
        if !is_routable(&addr, from) {
            return None;
        }

        let is_member = is_member_at(members, source.node, &addr);
        let is_sender = addr == *from;
        Some(Self { addr, name: source.node, is_member, is_sender })
    }

    pub(super) fn peer(&self, members: &Members) -> Peer {
        named_peer(members, self.addr.clone(), self.name)
    }
}

/// Whether an address can exist in the network of the sender `from`. An IP network has only IP addresses.
pub(super) fn is_routable(addr: &Address, from: &Address) -> bool {
    !matches!(addr.host, Host::Other(_)) || matches!(from.host, Host::Other(_))
}

/// Whether a member with this name has this host and is not gone.
pub(super) fn is_member_at(members: &Members, name: &[u8], addr: &Address) -> bool {
    !name.is_empty()
        && members.get(name).is_some_and(|member| !member.state.is_gone() && member.addr.same_host(addr))
}

/// Omits a name that is empty or longer than [`CLAIM_MAX`]. Allocates only if no member has the name.
pub(super) fn named_peer(members: &Members, addr: Address, name: &[u8]) -> Peer {
    let name = match members.get(name) {
        Some(member) => Some(member.name.clone()),
        None if (1..=CLAIM_MAX).contains(&name.len()) => Some(name.into()),
        None => None,
    };
    Peer { addr, name }
}
