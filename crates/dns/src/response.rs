//! Computes the response to a DNS query. This module has no I/O.

use std::collections::HashSet;
use std::mem;
use std::net::IpAddr;
use std::time::Instant;

use domain::base::iana::{Class, Opcode, OptRcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, PushError};
use domain::base::record::ComposeRecord;
use domain::base::{Header, Message, MessageBuilder, Name, ParsedName, Question, Rtype, ToName, Ttl};
use domain::rdata::{Cname, Ns, Ptr, Soa, Srv, Txt};
use foldhash::fast::RandomState;
use serfdom_discovery::catalog::Slot;
use serfdom_discovery::deploy::exported_meta;
use serfdom_proto::swim::Rng;

use crate::alias::{Aliases, Outside, Place};
use crate::consul::lookup_in_all_domains;
use crate::edns::{Edns, Malformed};
use crate::host::{Host, Naming};
use crate::index::HostId;
use crate::lookup::{Lookup, Order};
use crate::recent_targets::RecentTargets;
use crate::targets::{Selection, Target};
use crate::wire::{
    FIELDS_SIZE, HEADER_SIZE, POINTER_MARK, Pushed, QUESTION, Record, TTL, push_address, text_labels,
};
use crate::zone::{Domain, Family, Zone};

/// Size of a UDP response that every client accepts, in bytes (RFC 1035, section 4.2.1).
const UDP_MIN: usize = 512;
/// The size of a UDP query that EDNS announces, in bytes. It fits into one packet on all IPv6 paths.
const ANNOUNCED_SIZE: u16 = 1232;
/// Size of an OPT record without options, in bytes. It has the fields, and the root as its name.
const OPT_SIZE: usize = 1 + FIELDS_SIZE;

/// Hosts of the zone, in the order of the answer.
type Hosts<'a> = &'a mut dyn Iterator<Item = HostId>;

/// How a response reaches the client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    /// A datagram of at most this many bytes. Header and question are sent even if they are longer.
    Udp(usize),
    Tcp,
}

/// What one response leaves for the next. Reusing it saves several allocations.
pub(crate) struct Scratch {
    rng: Rng,
    message: Vec<u8>,
    /// The addresses in the answer, as numbers.
    addresses: HashSet<u128, RandomState>,
    pub(crate) recent_targets: RecentTargets,
}

impl Scratch {
    pub(crate) fn new(rng: Rng, now: Instant) -> Self {
        Self {
            rng,
            message: Vec::new(),
            addresses: HashSet::default(),
            recent_targets: RecentTargets::new(now),
        }
    }

    /// Takes back the buffer of a response that has been sent.
    pub(crate) fn recycle(&mut self, response: Vec<u8>) {
        self.message = response;
    }
}

/// Answers a query, or returns why it gets no response. `server` is the address that the query was sent to.
/// `by_distance` returns all members, the nearest first.
pub(crate) fn respond<'a>(
    zone: &Zone,
    query: &[u8],
    transport: Transport,
    server: IpAddr,
    scratch: &mut Scratch,
    by_distance: impl FnOnce() -> &'a [Slot],
    outside: Outside<'_>,
) -> Result<Vec<u8>, &'static str> {
    let query = Message::from_octets(query).map_err(|_| "it is shorter than a DNS header")?;
    // Two servers could otherwise answer each other forever.
    if query.header().qr() {
        return Err("it is a response");
    }

    let mut buffer = mem::take(&mut scratch.message);
    buffer.clear();
    buffer.reserve(2 * UDP_MIN);
    let Ok(message) = MessageBuilder::from_target(buffer);
    let mut message = message.question();
    let mut question = uncompressed_question(&query);
    if let Some(valid) = &question
        && message.push(valid).is_err()
    {
        question = None;
    }

    let parsed_edns = Edns::of(&query);
    let is_malformed = parsed_edns.is_err();
    let edns = parsed_edns.unwrap_or_else(|Malformed(edns)| edns);
    message.set_push_limit(push_limit(transport, edns));

    let answer = message.answer();
    let mut response = Response {
        zone,
        domain: &zone.domain,
        transport,
        server,
        answer,
        targets: Vec::new(),
        has_ns: false,
        wants_recursion: query.header().rd(),
        aliases: Aliases::new(zone, outside),
    };
    let code = if query.header().opcode() != Opcode::QUERY {
        OptRcode::NOTIMP
    } else if is_malformed {
        OptRcode::FORMERR
    } else if edns.is_some_and(|edns| edns.version > 0) {
        OptRcode::BADVERS
    } else if let Some(question) = &question {
        response.answer_question(question, scratch, by_distance)
    } else {
        OptRcode::FORMERR
    };

    Ok(response.finish(query.header(), code, edns))
}

/// The only question of a query. A compressed one is invalid: it would make the response longer than the
/// query.
fn uncompressed_question<'a>(query: &'a Message<&'a [u8]>) -> Option<Question<ParsedName<&'a [u8]>>> {
    let question = query.sole_question().ok()?;

    // `is_compressed` misses a name that begins with a pointer.
    let begins_with_pointer = query.as_slice()[HEADER_SIZE] >= POINTER_MARK;
    if begins_with_pointer || question.qname().is_compressed() {
        return None;
    }
    Some(question)
}

/// The size that a response must stay below, without its OPT record.
fn push_limit(transport: Transport, edns: Option<Edns>) -> usize {
    let accepted = match edns {
        Some(edns) => usize::from(edns.udp_size).max(UDP_MIN),
        None => UDP_MIN,
    };
    let size_max = match transport {
        Transport::Udp(allowed) => accepted.min(allowed),
        Transport::Tcp => usize::from(u16::MAX),
    };

    // The limit of the builder is exclusive.
    let limit = size_max + 1;
    if edns.is_some() { limit.saturating_sub(OPT_SIZE) } else { limit }
}

/// An address as one number, which is quicker to hash and to compare.
fn bits_of(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// Yields hosts in random order. It costs time only for the hosts that are taken.
fn shuffled(mut hosts: Vec<HostId>, rng: &mut Rng) -> impl Iterator<Item = HostId> {
    (0..hosts.len()).map(move |_| hosts.swap_remove(rng.below(hosts.len())))
}

/// A response whose answer section is being written.
struct Response<'a> {
    zone: &'a Zone,
    /// The domain of the question.
    domain: &'a Domain,
    answer: AnswerBuilder<Vec<u8>>,
    transport: Transport,
    /// The address of the name server. The client reaches it, which is not true of every advertised address.
    server: IpAddr,
    /// Whether the answer has the NS record. The address of the name server then goes into the additional
    /// section.
    has_ns: bool,
    /// The targets of SRV records. Their addresses go into the additional section.
    targets: Vec<Target<'a>>,
    /// Whether the query has the flag RD, as those of programs and of forwarders do.
    wants_recursion: bool,
    aliases: Aliases<'a>,
}

impl Response<'_> {
    /// Adds the records that a question asks for. Returns the response code.
    fn answer_question<'a>(
        &mut self,
        question: &Question<ParsedName<&[u8]>>,
        scratch: &mut Scratch,
        by_distance: impl FnOnce() -> &'a [Slot],
    ) -> OptRcode {
        let rtype = question.qtype();
        let is_internet = [Class::IN, Class::ANY].contains(&question.qclass());
        let is_transfer = [Rtype::AXFR, Rtype::IXFR].contains(&rtype);
        if !is_internet || is_transfer {
            return OptRcode::REFUSED;
        }

        let name = question.qname().to_canonical_name();
        let labels = text_labels(&name);
        self.domain = self.zone.domain_of(&labels);
        let found = match lookup_in_all_domains(self.zone, &labels) {
            Ok(found) => found,
            Err(code) => match scratch.recent_targets.get(&name) {
                Some(ip) => Lookup::Address(ip),
                None => return code,
            },
        };

        let mut has_own_address = false;
        let written = match found {
            Lookup::Apex => self.push_apex(rtype),
            Lookup::NameServer => self.push_single_address(rtype, self.server),
            Lookup::Address(ip) => self.push_single_address(rtype, ip),
            Lookup::Parent => Ok(()),
            Lookup::Reverse(names) if [Rtype::PTR, Rtype::ANY].contains(&rtype) => self.push_names(&names),
            Lookup::Reverse(_) => return OptRcode::REFUSED,
            Lookup::Hosts { mut hosts, port_name, order, naming, group } => {
                // A resolver that walks the tree asks for A first, and follows a CNAME away from the SRV records
                // (RFC 9156). It does not ask for recursion.
                let is_alias = [Rtype::A, Rtype::AAAA, Rtype::CNAME, Rtype::ANY].contains(&rtype)
                    && self.wants_recursion
                    && !labels[0].starts_with('_')
                    && self.zone.have_host_names(&hosts, group);
                let family = Family::of_type(rtype);
                let needs_port = rtype == Rtype::SRV && naming == Naming::Native;
                has_own_address = hosts.iter().any(|&id| self.zone.host(id).ip.is_some());

                self.zone.retain_family(&mut hosts, family);
                self.zone.apply_guard(&mut hosts, needs_port.then_some(port_name));
                self.zone.retain_group(&mut hosts, group);

                let ordered: Hosts<'_> = match order {
                    Order::NearestFirst => &mut self.zone.in_order(&hosts, by_distance()),
                    Order::Random => &mut shuffled(hosts, &mut scratch.rng),
                };
                match rtype {
                    _ if is_alias => self.push_alias(ordered, rtype),
                    Rtype::SRV => self.push_services(ordered, port_name, order, naming),
                    Rtype::A | Rtype::AAAA | Rtype::ANY => {
                        self.push_addresses(ordered, family, &mut scratch.addresses)
                    }
                    Rtype::TXT if naming == Naming::Consul => self.push_node_metadata(ordered),
                    Rtype::TXT => self.push_tags(ordered),
                    _ => Ok(()),
                }
            }
        };

        for target in &self.targets {
            if let Some(ip) = target.own_address() {
                scratch.recent_targets.insert(target.name, ip);
            }
        }

        // An empty answer would say that there is no address, and clients would not try again. But an address of the other
        // family is enough, because musl fails a whole lookup if one of its two queries fails.
        if written.is_ok()
            && self.answer.counts().ancount() == 0
            && !has_own_address
            && self.aliases.are_unknown()
        {
            return OptRcode::SERVFAIL;
        }

        // Over TCP the client cannot get more, so the records that fit are the answer.
        let is_truncated = written.is_err() && self.transport != Transport::Tcp;
        self.answer.header_mut().set_tc(is_truncated);
        OptRcode::NOERROR
    }

    fn push_apex(&mut self, rtype: Rtype) -> Pushed {
        if [Rtype::SOA, Rtype::ANY].contains(&rtype) {
            self.answer.push(soa(self.domain))?;
        }

        if [Rtype::NS, Rtype::ANY].contains(&rtype) {
            self.answer.push(Record { owner: QUESTION, data: Ns::new(&self.domain.name_server) })?;
            self.has_ns = true;
        }
        Ok(())
    }

    fn push_single_address(&mut self, rtype: Rtype, ip: IpAddr) -> Pushed {
        let own_type = if ip.is_ipv4() { Rtype::A } else { Rtype::AAAA };
        if [own_type, Rtype::ANY].contains(&rtype) {
            push_address(&mut self.answer, QUESTION, ip)?;
        }
        Ok(())
    }

    /// Adds one PTR record for each name.
    fn push_names(&mut self, names: &[Name<Vec<u8>>]) -> Pushed {
        for name in names {
            self.answer.push(Record { owner: QUESTION, data: Ptr::new(name) })?;
        }
        Ok(())
    }

    /// Adds the addresses of each host, also those behind a host name. An address that hosts share appears once.
    fn push_addresses(
        &mut self,
        hosts: Hosts<'_>,
        family: Family,
        added: &mut HashSet<u128, RandomState>,
    ) -> Pushed {
        added.clear();
        let limit = self.address_limit();

        for id in hosts {
            if added.len() >= limit {
                break;
            }
            let mut push = |ip: IpAddr| {
                if family.has(ip) && added.len() < limit && added.insert(bits_of(ip)) {
                    push_address(&mut self.answer, QUESTION, ip)
                } else {
                    Ok(())
                }
            };

            let host = self.zone.host(id);
            if let Some(ip) = host.ip {
                push(ip)?;
                host.second_ip.map_or(Ok(()), &mut push)?;
            } else {
                self.aliases.follow(id).addresses.into_iter().try_for_each(&mut push)?;
            }
        }
        Ok(())
    }

    fn address_limit(&self) -> usize {
        self.zone.settings.address_limit.map_or(usize::MAX, usize::from)
    }

    /// Adds a CNAME record and its addresses. A name has one such record at most (RFC 2181, section 10.1).
    fn push_alias(&mut self, hosts: Hosts<'_>, rtype: Rtype) -> Pushed {
        let Some((id, alias)) = self.aliases.choose(hosts, Family::of_type(rtype)) else { return Ok(()) };

        let mut owner = QUESTION.as_slice();
        if alias.place != Place::Itself {
            let name = self.zone.host(id).name(Naming::Native);
            self.answer.push(Record { owner, data: Cname::new(name) })?;
            owner = name.as_slice();
        }

        if rtype != Rtype::CNAME {
            for ip in alias.addresses.into_iter().take(self.address_limit()) {
                push_address(&mut self.answer, owner, ip)?;
            }
        }
        Ok(())
    }

    /// Adds one SRV record for each host that has the port. In the order by distance, earlier hosts have priority.
    fn push_services(&mut self, hosts: Hosts<'_>, port_name: &str, order: Order, naming: Naming) -> Pushed {
        let room = self.answer.as_slice().len()..self.answer.push_limit().unwrap_or_default();
        let selection = Selection::of(self.zone, hosts, port_name, naming, room);
        self.targets = selection.targets;

        for (index, target) in self.targets.iter().enumerate() {
            // A message has room for fewer than 65,535 records.
            let priority = match order {
                Order::NearestFirst => index as u16 + 1,
                Order::Random => 1,
            };
            let data = Srv::new(priority, target.weight, target.port, target.name);
            if let Err(error) = self.answer.push(Record { owner: QUESTION, data }) {
                self.targets.truncate(index);
                return Err(error);
            }
        }

        if selection.is_complete { Ok(()) } else { Err(PushError::LimitExceeded) }
    }

    /// Adds one TXT record for each host.
    fn push_tags(&mut self, hosts: Hosts<'_>) -> Pushed {
        for host in hosts {
            if let Ok(data) = Txt::from_octets(text_strings(self.zone.host(host))) {
                self.answer.push(Record { owner: QUESTION, data })?;
            }
        }
        Ok(())
    }

    /// Adds one TXT record for each tag of the first host's member, as Consul does for the metadata of a node.
    fn push_node_metadata(&mut self, hosts: Hosts<'_>) -> Pushed {
        let Some(host) = hosts.next() else { return Ok(()) };

        for (key, value) in self.zone.host(host).node.tags.iter() {
            let mut string = Vec::new();
            append_pair(&mut string, key, value);
            if !string.is_empty()
                && let Ok(data) = Txt::from_octets(string)
            {
                self.answer.push(Record { owner: QUESTION, data })?;
            }
        }
        Ok(())
    }

    /// Completes the header. Adds the authority section and the additional section, as far as they fit.
    fn finish(mut self, query: Header, code: OptRcode, edns: Option<Edns>) -> Vec<u8> {
        let is_authoritative = [OptRcode::NOERROR, OptRcode::NXDOMAIN].contains(&code);
        let header = self.answer.header_mut();
        header.set_id(query.id());
        header.set_qr(true);
        header.set_opcode(query.opcode());
        header.set_rd(query.rd());
        header.set_cd(query.cd());
        header.set_rcode(code.rcode());
        header.set_aa(is_authoritative);

        let is_negative = is_authoritative && !header.tc() && self.answer.counts().ancount() == 0;
        let mut authority = self.answer.authority();
        // A negative answer needs this record: resolvers take the TTL from it (RFC 2308, sections 3 and 5).
        if is_negative && authority.push(soa(self.domain)).is_err() {
            authority.header_mut().set_tc(true);
        }

        // Missing additional records are not a truncation (RFC 2181, section 9).
        let mut additional = authority.additional();
        if self.has_ns {
            let _ = push_address(&mut additional, self.domain.name_server.as_slice(), self.server);
        }
        for target in &self.targets {
            if target.push_addresses(&mut additional).is_err() {
                break;
            }
        }

        if let Some(edns) = edns {
            push_opt(&mut additional, code, edns);
        }
        additional.finish()
    }
}

/// `node=HOSTNAME`, and the tags of a member, or the ID, the tags and the metadata of an instance.
fn text_strings(host: &Host) -> Vec<u8> {
    let mut strings = Vec::with_capacity(UDP_MIN);
    let mut append = |key: &str, value: &str| append_pair(&mut strings, key, value);

    append("node", &host.node.hostname);
    match host.service() {
        None => host.node.tags.iter().for_each(|(key, value)| append(key, value)),
        Some(service) => {
            append("id", &service.id);
            service.tags.iter().for_each(|tag| append("tag", tag));
            exported_meta(service).iter().for_each(|(key, value)| append(key, value));
        }
    }
    strings
}

/// Appends `KEY=VALUE` to the data of a TXT record, if it fits into a string.
fn append_pair(strings: &mut Vec<u8>, key: &str, value: &str) {
    let Ok(len) = u8::try_from(key.len() + 1 + value.len()) else { return };

    strings.push(len);
    strings.extend_from_slice(key.as_bytes());
    strings.push(b'=');
    strings.extend_from_slice(value.as_bytes());
}

fn push_opt(additional: &mut AdditionalBuilder<Vec<u8>>, code: OptRcode, edns: Edns) {
    // The limit has left room for this record.
    additional.clear_push_limit();

    let _ = additional.opt(|opt| {
        opt.set_udp_payload_size(ANNOUNCED_SIZE);
        opt.set_dnssec_ok(edns.dnssec_ok);
        opt.set_rcode(code);
        Ok(())
    });
}

/// The zone has no secondary servers, so only the last field, the TTL of negative answers, has an effect.
fn soa(domain: &Domain) -> impl ComposeRecord {
    const SERIAL: u32 = 1;
    const REFRESH: Ttl = Ttl::HOUR;
    const RETRY: Ttl = Ttl::MINUTE;
    const EXPIRE: Ttl = Ttl::DAY;

    let data = Soa::new(&domain.name_server, &domain.mailbox, SERIAL.into(), REFRESH, RETRY, EXPIRE, TTL);
    (&domain.apex, TTL, data)
}
