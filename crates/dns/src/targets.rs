//! The targets of SRV records: each endpoint once, and as many as fit into the response.

use std::iter::successors;
use std::net::IpAddr;
use std::ops::Range;

use domain::base::Name;
use domain::base::message_builder::AdditionalBuilder;

use crate::alias::{Alias, Aliases, Place};
use crate::host::{Host, Naming};
use crate::index::HostId;
use crate::wire::{FIELDS_SIZE, POINTER_LIMIT, POINTER_SIZE, Pushed, SRV_FIELDS_SIZE, pointer, push_address};
use crate::zone::Zone;

/// About as many targets as fit into 512 bytes.
const USUAL_TARGETS: usize = 16;

/// The hosts that get an SRV record.
pub(crate) struct Selection<'a> {
    pub(crate) targets: Vec<Target<'a>>,
    /// Whether all hosts with the port fit.
    pub(crate) is_complete: bool,
}

/// The host that an SRV record refers to.
pub(crate) struct Target<'a> {
    pub(crate) name: &'a Name<Vec<u8>>,
    pub(crate) port: u16,
    pub(crate) weight: u16,
    addresses: Addresses,
    /// The position of the name in the message.
    position: usize,
    /// The index of the previous target in the same [`bucket`].
    previous: Option<u16>,
}

/// What the additional section has for a target.
enum Addresses {
    Own(IpAddr),
    BehindAlias(Box<[IpAddr]>),
    /// An earlier target has the same name.
    Repeated,
}

impl<'a> Selection<'a> {
    /// Chooses among the hosts by the sizes that their records will have. `room` is the free part of the message.
    pub(crate) fn of(
        zone: &'a Zone,
        hosts: &mut dyn Iterator<Item = HostId>,
        port_name: &str,
        naming: Naming,
        room: Range<usize>,
    ) -> Self {
        // Resolvers discard additional records of other domains, so an SRV answer never waits for them.
        let mut no_addresses = |_: &Name<Vec<u8>>| None;
        let mut aliases = Aliases::new(zone, &mut no_addresses);

        let mut answer_end = room.start;
        let mut addresses_size = 0;
        // The number of hosts that fit together with their addresses.
        let mut with_addresses = 0;
        let mut targets: Vec<Target<'a>> = Vec::with_capacity(USUAL_TARGETS);
        let mut last_in_bucket = [None; 256];

        for id in hosts {
            let host = zone.host(id);
            let Some(port) = port_of(host, port_name, naming) else { continue };
            let (name, addresses) = match host.ip {
                Some(ip) => (host.name(naming), Addresses::Own(ip)),
                None => match aliases.follow(id) {
                    Alias { place: Place::Itself, .. } => {
                        (zone.host(host.member).name(naming), Addresses::Own(host.node.ip))
                    }
                    Alias { addresses, .. } => (host.name(naming), Addresses::BehindAlias(addresses.into())),
                },
            };

            let last = &mut last_in_bucket[bucket(name)];
            let position = answer_end + POINTER_SIZE + FIELDS_SIZE + SRV_FIELDS_SIZE;
            let target = Target { name, port, weight: host.weight, addresses, position, previous: *last };
            let Some(target) = target.without_repetition(&mut targets) else { continue };

            answer_end = position + name.len();
            addresses_size += target.addresses_size();
            if answer_end + addresses_size < room.end {
                with_addresses += 1;
            }
            // A message has room for fewer than 65,535 records.
            *last = Some(targets.len() as u16);
            targets.push(target);

            if answer_end >= room.end {
                // The client gets only some of the hosts. With their addresses, it needs no further queries.
                targets.truncate(with_addresses.max(1));
                return Self { targets, is_complete: false };
            }
        }
        Self { targets, is_complete: true }
    }
}

impl Target<'_> {
    /// `None` if an earlier target has the same endpoint. That one gets the higher weight.
    fn without_repetition(mut self, earlier: &mut [Self]) -> Option<Self> {
        let in_bucket =
            || successors(self.previous, |&at| earlier[usize::from(at)].previous).map(usize::from);
        let has_name = |at: usize| earlier[at].name.as_slice().eq_ignore_ascii_case(self.name.as_slice());
        if !in_bucket().any(has_name) {
            return Some(self);
        }

        let same = in_bucket().find(|&at| earlier[at].port == self.port && has_name(at));
        if let Some(at) = same {
            earlier[at].weight = earlier[at].weight.max(self.weight);
            return None;
        }
        self.addresses = Addresses::Repeated;
        Some(self)
    }

    /// The address for which the zone has made up the name. `None` for a host name, and for a repeated name.
    pub(crate) fn own_address(&self) -> Option<IpAddr> {
        if let Addresses::Own(ip) = self.addresses { Some(ip) } else { None }
    }

    fn addresses(&self) -> &[IpAddr] {
        match &self.addresses {
            Addresses::Own(ip) => std::slice::from_ref(ip),
            Addresses::BehindAlias(addresses) => addresses,
            Addresses::Repeated => &[],
        }
    }

    /// The size of the records that [`Self::push_addresses`] adds, in bytes.
    fn addresses_size(&self) -> usize {
        let owner_size = if self.position < POINTER_LIMIT { POINTER_SIZE } else { self.name.len() };
        let size = |ip: &IpAddr| owner_size + FIELDS_SIZE + if ip.is_ipv4() { 4 } else { 16 };
        self.addresses().iter().map(size).sum()
    }

    pub(crate) fn push_addresses(&self, additional: &mut AdditionalBuilder<Vec<u8>>) -> Pushed {
        let owner =
            if self.position < POINTER_LIMIT { &pointer(self.position) } else { self.name.as_slice() };
        self.addresses().iter().try_for_each(|&ip| push_address(additional, owner, ip))
    }
}

/// In Consul's domain, an instance without a port has the port 0.
fn port_of(host: &Host, port_name: &str, naming: Naming) -> Option<u16> {
    host.port(port_name).or_else(|| (naming == Naming::Consul && host.service.is_some()).then_some(0))
}

/// A hash of the first label in any case, below 256. Unlike a hash set, it needs no allocation and reads few bytes.
fn bucket(name: &Name<Vec<u8>>) -> usize {
    let bytes = name.first().as_slice().iter();
    bytes.fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.to_ascii_lowercase())).into()
}
