//! Computes the response to a DNS query. This module has no I/O.

use std::collections::HashSet;
use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, OptRcode};
use domain::base::message_builder::{AdditionalBuilder, AnswerBuilder, PushError, RecordSectionBuilder};
use domain::base::rdata::ComposeRecordData;
use domain::base::record::ComposeRecord;
use domain::base::wire::Composer;
use domain::base::{Header, Message, MessageBuilder, Name, ParsedName, Question, Rtype, ToName, Ttl};
use domain::rdata::{A, Aaaa, Cname, Ns, Ptr, Soa, Srv, Txt};
use serfdom_proto::swim::Rng;

use super::consul::lookup_in_all_domains;
use super::edns::{Edns, Malformed};
use super::host::{Host, Naming};
use super::index::HostId;
use super::lookup::{Lookup, Order};
use super::zone::{Domain, Family, Zone};
use crate::model::catalog::Slot;

/// Size of a UDP response that every client accepts, in bytes (RFC 1035, section 4.2.1).
const UDP_MIN: usize = 512;
/// The size of a UDP query that EDNS announces, in bytes. It fits into one packet on all IPv6 paths.
const ANNOUNCED_SIZE: u16 = 1232;
/// Members change at any time, so clients must not cache records.
const TTL: Ttl = Ttl::ZERO;
/// Size of the header in bytes. The question follows it.
const HEADER_SIZE: usize = 12;
/// Size of the type, class, TTL and length of a record, in bytes.
const FIELDS_SIZE: usize = 10;
/// Size of the priority, weight and port of an SRV record, in bytes. The target follows them.
const SRV_FIELDS_SIZE: usize = 6;
/// Size of an OPT record without options, in bytes. It has the fields, and the root as its name.
const OPT_SIZE: usize = 1 + FIELDS_SIZE;
/// Size of a compressed name in bytes.
const POINTER_SIZE: usize = 2;
/// Size of an A record in bytes.
const ADDRESS_SIZE: usize = POINTER_SIZE + FIELDS_SIZE + 4;
/// The bits that mark the first byte of a compressed name.
const POINTER_MARK: u8 = 0xc0;
/// The first position that a compressed name cannot refer to.
const POINTER_LIMIT: usize = 1 << 14;
/// The name of the question, compressed.
const QUESTION: &[u8] = &pointer(HEADER_SIZE);

/// Hosts of the zone, in the order of the answer.
type Hosts<'a> = &'a mut dyn Iterator<Item = HostId>;
/// Adding records fails at the first one that does not fit.
type Pushed = Result<(), PushError>;

/// How a response reaches the client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    /// A datagram of at most this many bytes. Header and question are sent even if they are longer.
    Udp(usize),
    Tcp,
}

/// Answers a query, or returns why it gets no response. `server` is the address that the query was sent to.
/// `by_distance` returns all members, the nearest first.
pub(super) fn respond<'a>(
    zone: &Zone,
    query: &[u8],
    transport: Transport,
    server: IpAddr,
    rng: &mut Rng,
    by_distance: impl FnOnce() -> &'a [Slot],
) -> Result<Vec<u8>, &'static str> {
    let query = Message::from_octets(query).map_err(|_| "it is shorter than a DNS header")?;
    // Two servers could otherwise answer each other forever.
    if query.header().qr() {
        return Err("it is a response");
    }

    let Ok(message) = MessageBuilder::from_target(Vec::with_capacity(2 * UDP_MIN));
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
    };
    let code = if query.header().opcode() != Opcode::QUERY {
        OptRcode::NOTIMP
    } else if is_malformed {
        OptRcode::FORMERR
    } else if edns.is_some_and(|edns| edns.version > 0) {
        OptRcode::BADVERS
    } else if let Some(question) = &question {
        response.answer_question(question, rng, by_distance)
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

/// Yields hosts in random order. It costs time only for the hosts that are taken.
fn shuffled(mut hosts: Vec<HostId>, rng: &mut Rng) -> impl Iterator<Item = HostId> {
    std::iter::from_fn(move || {
        if hosts.is_empty() {
            return None;
        }
        let position = rng.below(hosts.len());
        Some(hosts.swap_remove(position))
    })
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
}

/// The host that an SRV record refers to.
struct Target<'a> {
    host: &'a Host,
    name: &'a Name<Vec<u8>>,
    port: u16,
    /// The position of the host's name in the message.
    position: usize,
}

impl<'z> Response<'z> {
    /// Adds the records that a question asks for. Returns the response code.
    fn answer_question<'a>(
        &mut self,
        question: &Question<ParsedName<&[u8]>>,
        rng: &mut Rng,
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
            Err(code) => return code,
        };

        let written = match found {
            Lookup::Apex => self.push_apex(rtype),
            Lookup::NameServer => self.push_single_address(rtype, self.server),
            Lookup::Address(ip) => self.push_single_address(rtype, ip),
            Lookup::Parent => Ok(()),
            Lookup::Reverse(hosts) if [Rtype::PTR, Rtype::ANY].contains(&rtype) => self.push_names(&hosts),
            Lookup::Reverse(_) => return OptRcode::REFUSED,
            Lookup::Hosts { mut hosts, port_name, order, naming, group } => {
                // A name has one CNAME record at most, and no addresses beside it (RFC 2181, section 10.1).
                let is_alias = [Rtype::A, Rtype::AAAA, Rtype::CNAME, Rtype::ANY].contains(&rtype)
                    && self.zone.have_host_names(&hosts, group);
                match rtype {
                    _ if is_alias => {}
                    Rtype::ANY => self.zone.retain_with_ip(&mut hosts),
                    Rtype::A => self.zone.retain_family(&mut hosts, Family::Ipv4),
                    Rtype::AAAA => self.zone.retain_family(&mut hosts, Family::Ipv6),
                    _ => {}
                }
                self.zone.withdraw_unreachable(&mut hosts, (rtype == Rtype::SRV).then_some(port_name));
                self.zone.retain_group(&mut hosts, group);

                let ordered: Hosts<'_> = match order {
                    Order::NearestFirst => &mut self.zone.in_order(&hosts, by_distance()),
                    Order::Random => &mut shuffled(hosts, rng),
                };
                match rtype {
                    _ if is_alias => self.push_alias(ordered),
                    Rtype::SRV => self.push_services(ordered, port_name, order, naming),
                    Rtype::A | Rtype::AAAA | Rtype::ANY => self.push_addresses(ordered),
                    Rtype::TXT if naming == Naming::Consul => self.push_node_metadata(ordered),
                    Rtype::TXT => self.push_tags(ordered),
                    _ => Ok(()),
                }
            }
        };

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

    /// Adds one PTR record for each member.
    fn push_names(&mut self, hosts: &[HostId]) -> Pushed {
        for &host in hosts {
            let name = self.zone.host(host).name(Naming::Native);
            self.answer.push(Record { owner: QUESTION, data: Ptr::new(name) })?;
        }
        Ok(())
    }

    /// Adds the address of each host. An address that hosts share appears once.
    fn push_addresses(&mut self, hosts: Hosts<'_>) -> Pushed {
        let mut added = HashSet::with_capacity(UDP_MIN / ADDRESS_SIZE);
        for host in hosts {
            if let Some(ip) = self.zone.host(host).ip
                && added.insert(ip)
            {
                push_address(&mut self.answer, QUESTION, ip)?;
            }
        }
        Ok(())
    }

    /// Adds a CNAME record with the host name of the first host.
    fn push_alias(&mut self, hosts: Hosts<'_>) -> Pushed {
        let Some(host) = hosts.next() else { return Ok(()) };
        let name = self.zone.host(host).name(Naming::Native);
        self.answer.push(Record { owner: QUESTION, data: Cname::new(name) })
    }

    /// Adds one SRV record for each host that has the port. In the order by distance, earlier hosts have priority.
    fn push_services(&mut self, hosts: Hosts<'_>, port_name: &str, order: Order, naming: Naming) -> Pushed {
        let selection = self.select_targets(hosts, port_name, naming);
        self.targets = selection.targets;

        for (index, target) in self.targets.iter().enumerate() {
            // A message has room for fewer than 65,535 records.
            let priority = match order {
                Order::NearestFirst => index as u16 + 1,
                Order::Random => 1,
            };
            let data = Srv::new(priority, target.host.weight, target.port, target.name);
            if let Err(error) = self.answer.push(Record { owner: QUESTION, data }) {
                self.targets.truncate(index);
                return Err(error);
            }
        }

        if selection.is_complete { Ok(()) } else { Err(PushError::LimitExceeded) }
    }

    /// Chooses the hosts for SRV records, by the sizes that their records will have.
    fn select_targets(&self, hosts: Hosts<'_>, port_name: &str, naming: Naming) -> Selection<'z> {
        let limit = self.answer.push_limit().unwrap_or_default();
        let mut answer_end = self.answer.as_slice().len();
        let mut addresses_size = 0;
        // The number of hosts that fit together with their addresses.
        let mut with_addresses = 0;
        let mut targets = Vec::new();

        for host in hosts {
            let host = self.zone.host(host);
            let Some(port) = host.port(port_name) else { continue };
            let position = answer_end + POINTER_SIZE + FIELDS_SIZE + SRV_FIELDS_SIZE;
            let target = Target { host, name: host.name(naming), port, position };

            answer_end = position + target.name.len();
            addresses_size += target.address_size();
            if answer_end + addresses_size < limit {
                with_addresses += 1;
            }
            targets.push(target);

            if answer_end >= limit {
                // The client gets only some of the hosts. With their addresses, it needs no further
                // queries.
                targets.truncate(with_addresses.max(1));
                return Selection { targets, is_complete: false };
            }
        }
        Selection { targets, is_complete: true }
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
            if target.push_address(&mut additional).is_err() {
                break;
            }
        }

        if let Some(edns) = edns {
            push_opt(&mut additional, code, edns);
        }
        additional.finish()
    }
}

/// The hosts that get an SRV record.
struct Selection<'a> {
    targets: Vec<Target<'a>>,
    /// Whether all hosts with the port fit.
    is_complete: bool,
}

impl Target<'_> {
    /// The size of the record that [`Self::push_address`] adds, in bytes.
    fn address_size(&self) -> usize {
        let Some(ip) = self.host.ip else { return 0 };
        let owner_size = if self.position < POINTER_LIMIT { POINTER_SIZE } else { self.name.len() };
        let ip_size = if ip.is_ipv4() { 4 } else { 16 };
        owner_size + FIELDS_SIZE + ip_size
    }

    fn push_address(&self, additional: &mut AdditionalBuilder<Vec<u8>>) -> Pushed {
        let Some(ip) = self.host.ip else { return Ok(()) };
        let owner =
            if self.position < POINTER_LIMIT { &pointer(self.position) } else { self.name.as_slice() };
        push_address(additional, owner, ip)
    }
}

/// The labels of a name as text, without the root label. A label that is not UTF-8 becomes U+FFFD.
fn text_labels(name: &Name<Vec<u8>>) -> Vec<&str> {
    let labels = name.iter().filter(|label| !label.is_root());
    labels.map(|label| str::from_utf8(label.as_slice()).unwrap_or("\u{fffd}")).collect()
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
            service.meta.iter().for_each(|(key, value)| append(key, value));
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

/// A record with its owner in wire format, which is usually a [`pointer()`]. The positions of all names are
/// known here. The compressors of `domain` search for them, which takes most of the time of a long response.
struct Record<'a, D> {
    owner: &'a [u8],
    data: D,
}

impl<D: ComposeRecordData> ComposeRecord for Record<'_, D> {
    fn compose_record<T: Composer + ?Sized>(&self, target: &mut T) -> Result<(), T::AppendError> {
        target.append_slice(self.owner)?;
        self.data.rtype().compose(target)?;
        Class::IN.compose(target)?;
        TTL.compose(target)?;
        self.data.compose_len_rdata(target)
    }
}

/// Refers to the name at this position of the message (RFC 1035, section 4.1.4).
const fn pointer(position: usize) -> [u8; POINTER_SIZE] {
    let [high, low] = (position as u16).to_be_bytes();
    [POINTER_MARK | high, low]
}

fn push_address(to: &mut impl RecordSectionBuilder<Vec<u8>>, owner: &[u8], ip: IpAddr) -> Pushed {
    match ip {
        IpAddr::V4(ip) => to.push(Record { owner, data: A::new(ip) }),
        IpAddr::V6(ip) => to.push(Record { owner, data: Aaaa::new(ip) }),
    }
}

/// The zone has no secondary servers, so only the last field, the TTL of negative answers, has an effect.
fn soa(domain: &Domain) -> impl ComposeRecord {
    const SERIAL: u32 = 1;
    const REFRESH: Ttl = Ttl::HOUR;
    const RETRY: Ttl = Ttl::MINUTE;
    const EXPIRE: Ttl = Ttl::DAY;

    let data = Soa::new(&domain.apex, &domain.apex, SERIAL.into(), REFRESH, RETRY, EXPIRE, TTL);
    (&domain.apex, TTL, data)
}
