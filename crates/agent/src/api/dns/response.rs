//! Computes the response to a DNS query. This module has no I/O.

use std::collections::HashSet;
use std::net::IpAddr;

use domain::base::iana::{Class, Opcode, OptRcode};
use domain::base::message_builder::{AnswerBuilder, PushError, RecordSectionBuilder};
use domain::base::rdata::ComposeRecordData;
use domain::base::record::ComposeRecord;
use domain::base::wire::Composer;
use domain::base::{Header, Message, MessageBuilder, Name, Rtype, ToName, Ttl};
use domain::rdata::{A, Aaaa, Ns, Ptr, Soa, Srv, Txt};
use serfdom_proto::swim::Rng;

use super::edns::{Edns, Malformed};
use super::zone::{Host, Lookup, Zone};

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
/// Size of a compressed name in bytes.
const POINTER_SIZE: usize = 2;
/// The first position that a compressed name cannot refer to.
const POINTER_LIMIT: usize = 1 << 14;
/// The name of the question, compressed.
const QUESTION: &[u8] = &pointer(HEADER_SIZE);

/// Members of the zone, in the order of the answer.
type Hosts<'a> = &'a mut dyn Iterator<Item = usize>;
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
    by_distance: impl FnOnce() -> &'a [usize],
) -> Result<Vec<u8>, &'static str> {
    let query = Message::from_octets(query).map_err(|_| "it is shorter than a DNS header")?;
    // Two servers could otherwise answer each other forever.
    if query.header().qr() {
        return Err("it is a response");
    }
    let Ok(message) = MessageBuilder::from_target(Vec::with_capacity(2 * UDP_MIN));
    let mut message = message.question();
    // A compressed question would make the response longer than the query. `is_compressed` misses a name that
    // begins with a pointer.
    let question = query.sole_question().ok().filter(|it| !it.qname().is_compressed());
    let question = question.filter(|it| query.as_slice()[HEADER_SIZE] < 0xc0 && message.push(it).is_ok());
    let (edns, is_malformed) = match Edns::of(&query) {
        Ok(edns) => (edns, false),
        Err(Malformed(edns)) => (edns, true),
    };
    let udp_size = edns.map_or(0, |edns| edns.udp_size.into()).max(UDP_MIN);
    let limit = if let Transport::Udp(max) = transport { udp_size.min(max) } else { u16::MAX.into() };
    // The limit of the builder is exclusive. An OPT record has the fields, and the root as its name.
    message.set_push_limit((limit + 1).saturating_sub(if edns.is_some() { 1 + FIELDS_SIZE } else { 0 }));
    let answer = message.answer();
    let mut response = Response { zone, transport, server, answer, targets: Vec::new(), has_ns: false };
    let code = match question {
        _ if query.header().opcode() != Opcode::QUERY => OptRcode::NOTIMP,
        _ if is_malformed => OptRcode::FORMERR,
        _ if edns.is_some_and(|edns| edns.version > 0) => OptRcode::BADVERS,
        None => OptRcode::FORMERR,
        Some(it) if ![Class::IN, Class::ANY].contains(&it.qclass()) => OptRcode::REFUSED,
        Some(it) if [Rtype::AXFR, Rtype::IXFR].contains(&it.qtype()) => OptRcode::REFUSED,
        Some(it) => response.push_answers(&it.qname().to_canonical_name(), it.qtype(), rng, by_distance),
    };
    Ok(response.finish(query.header(), code, edns))
}

/// Yields members in random order. It costs time only for the members that are taken.
fn shuffled(mut hosts: Vec<usize>, rng: &mut Rng) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || (!hosts.is_empty()).then(|| hosts.swap_remove(rng.below(hosts.len()))))
}

/// Yields members in the order that they have in `all`.
fn in_order(hosts: &[usize], all: &[usize]) -> impl Iterator<Item = usize> {
    let mut is_selected = vec![false; all.len()];
    hosts.iter().for_each(|&host| is_selected[host] = true);
    all.iter().copied().filter(move |&host| is_selected[host])
}

struct Response<'a> {
    zone: &'a Zone,
    answer: AnswerBuilder<Vec<u8>>,
    transport: Transport,
    /// The address of the name server. The client reaches it, which is not true of every advertised address.
    server: IpAddr,
    /// Whether the answer has the NS record. The address of the name server then goes into the additional section.
    has_ns: bool,
    /// The targets of SRV records, with their positions. Their addresses go into the additional section.
    targets: Vec<(&'a Host, usize)>,
}

impl Response<'_> {
    /// Adds the records for a name in lower case. Returns the response code.
    fn push_answers<'a>(
        &mut self,
        name: &Name<Vec<u8>>,
        rtype: Rtype,
        rng: &mut Rng,
        by_distance: impl FnOnce() -> &'a [usize],
    ) -> OptRcode {
        let (zone, labels) = (self.zone, name.iter().filter(|label| !label.is_root()));
        let labels: Vec<_> = labels.map(|it| str::from_utf8(it.as_slice()).unwrap_or("\u{fffd}")).collect();
        let written = match zone.lookup(&labels) {
            Err(code) => return code,
            Ok(Lookup::Apex) => self.push_apex(rtype),
            Ok(Lookup::NameServer) => match (rtype, self.server) {
                (Rtype::A, IpAddr::V4(_)) | (Rtype::AAAA, IpAddr::V6(_)) | (Rtype::ANY, _) => {
                    push_address(&mut self.answer, QUESTION, self.server)
                }
                _ => Ok(()),
            },
            Ok(Lookup::Parent) => Ok(()),
            Ok(Lookup::Reverse(_)) if ![Rtype::PTR, Rtype::ANY].contains(&rtype) => return OptRcode::REFUSED,
            Ok(Lookup::Reverse(hosts)) => {
                let mut names = hosts.iter().map(|&host| &zone.hosts[host].name);
                names.try_for_each(|name| self.answer.push(Record(QUESTION, Ptr::new(name))))
            }
            Ok(Lookup::Members { mut hosts, service, nearest }) => {
                if [Rtype::A, Rtype::AAAA].contains(&rtype) {
                    zone.retain_family(&mut hosts, rtype == Rtype::A);
                }
                let mut hosts: Hosts<'_> =
                    if nearest { &mut in_order(&hosts, by_distance()) } else { &mut shuffled(hosts, rng) };
                match rtype {
                    Rtype::SRV => self.push_services(hosts, service, nearest),
                    Rtype::A | Rtype::AAAA | Rtype::ANY => self.push_addresses(hosts),
                    Rtype::TXT => (&mut hosts).try_for_each(|host| self.push_tags(host)),
                    _ => Ok(()),
                }
            }
        };
        // Over TCP the client cannot get more, so the records that fit are the answer.
        self.answer.header_mut().set_tc(written.is_err() && self.transport != Transport::Tcp);
        OptRcode::NOERROR
    }

    fn push_apex(&mut self, rtype: Rtype) -> Pushed {
        if [Rtype::SOA, Rtype::ANY].contains(&rtype) {
            self.answer.push(soa(self.zone))?;
        }
        if [Rtype::NS, Rtype::ANY].contains(&rtype) {
            self.answer.push(Record(QUESTION, Ns::new(&self.zone.name_server)))?;
            self.has_ns = true;
        }
        Ok(())
    }

    fn push_addresses(&mut self, hosts: Hosts<'_>) -> Pushed {
        let mut shared = HashSet::new();
        let hosts = hosts.map(|host| &self.zone.hosts[host]);
        let mut distinct = hosts.filter(|host| !host.shares_ip || shared.insert(host.ip));
        distinct.try_for_each(|host| push_address(&mut self.answer, QUESTION, host.ip))
    }

    /// Adds one SRV record for each member that has the port. With `ranked`, earlier members have priority.
    fn push_services(&mut self, hosts: Hosts<'_>, service: &str, ranked: bool) -> Pushed {
        let zone = self.zone;
        let mut services = hosts.filter_map(|host| Some((&zone.hosts[host], zone.port(host, service)?)));
        let mut chosen = Vec::new();
        let (mut end, limit) = (self.answer.as_slice().len(), self.answer.push_limit().unwrap_or_default());
        let (mut addresses, mut with_addresses) = (0, 0);
        let is_complete = services.all(|(host, port)| {
            // Priority, weight and port come before the target.
            let target = end + POINTER_SIZE + FIELDS_SIZE + 6;
            end = target + host.name.len();
            addresses += if target < POINTER_LIMIT { POINTER_SIZE } else { host.name.len() };
            addresses += FIELDS_SIZE + if host.ip.is_ipv4() { 4 } else { 16 };
            with_addresses += usize::from(end + addresses < limit);
            chosen.push((host, port, target));
            end < limit
        });
        if !is_complete {
            // The client gets only some of the members. With their addresses, it needs no further queries.
            chosen.truncate(with_addresses.max(1));
        }
        for (rank, (host, port, target)) in (1..).zip(chosen) {
            let priority = if ranked { rank } else { 1 };
            self.answer.push(Record(QUESTION, Srv::new(priority, 1, port, &host.name)))?;
            self.targets.push((host, target));
        }
        if is_complete { Ok(()) } else { Err(PushError::LimitExceeded) }
    }

    /// Adds the TXT record of a member: `node=HOSTNAME`, and `KEY=VALUE` for each tag that fits into a string.
    fn push_tags(&mut self, host: usize) -> Pushed {
        let (entry, mut strings) = (self.zone.entry(host), Vec::with_capacity(UDP_MIN));
        let tags = entry.tags.iter().map(|(key, value)| (key.as_str(), value));
        for (key, value) in [("node", &entry.hostname)].into_iter().chain(tags) {
            let Ok(len) = u8::try_from(key.len() + 1 + value.len()) else { continue };
            [&[len], key.as_bytes(), b"=", value.as_bytes()].iter().for_each(|part| strings.extend(*part));
        }
        Txt::from_octets(strings).map_or(Ok(()), |text| self.answer.push(Record(QUESTION, text)))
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
        if is_negative && authority.push(soa(self.zone)).is_err() {
            authority.header_mut().set_tc(true);
        }
        let mut additional = authority.additional();
        if self.has_ns {
            let _ = push_address(&mut additional, self.zone.name_server.as_slice(), self.server);
        }
        // Missing additional records are not a truncation (RFC 2181, section 9).
        let _ = self.targets.iter().try_for_each(|&(host, position)| {
            let owner = if position < POINTER_LIMIT { &pointer(position) } else { host.name.as_slice() };
            push_address(&mut additional, owner, host.ip)
        });
        if let Some(edns) = edns {
            // The limit has left room for this record.
            additional.clear_push_limit();
            let _ = additional.opt(|opt| {
                opt.set_udp_payload_size(ANNOUNCED_SIZE);
                opt.set_dnssec_ok(edns.dnssec_ok);
                opt.set_rcode(code);
                Ok(())
            });
        }
        additional.finish()
    }
}

/// A record with its owner in wire format, which is usually a [`pointer()`]. The positions of all names are known
/// here. The compressors of `domain` search for them, which takes most of the time of a long response.
struct Record<'a, D>(&'a [u8], D);

impl<D: ComposeRecordData> ComposeRecord for Record<'_, D> {
    fn compose_record<T: Composer + ?Sized>(&self, target: &mut T) -> Result<(), T::AppendError> {
        target.append_slice(self.0)?;
        self.1.rtype().compose(target)?;
        Class::IN.compose(target)?;
        TTL.compose(target)?;
        self.1.compose_len_rdata(target)
    }
}

/// Refers to the name at this position of the message (RFC 1035, section 4.1.4).
const fn pointer(position: usize) -> [u8; POINTER_SIZE] {
    (0xc000 | position as u16).to_be_bytes()
}

fn push_address(to: &mut impl RecordSectionBuilder<Vec<u8>>, owner: &[u8], ip: IpAddr) -> Pushed {
    match ip {
        IpAddr::V4(ip) => to.push(Record(owner, A::new(ip))),
        IpAddr::V6(ip) => to.push(Record(owner, Aaaa::new(ip))),
    }
}

/// The zone has no secondary servers, so only the last field, the TTL of negative answers, has an effect.
fn soa(zone: &Zone) -> impl ComposeRecord {
    (&zone.apex, TTL, Soa::new(&zone.apex, &zone.apex, 1.into(), Ttl::HOUR, Ttl::MINUTE, Ttl::DAY, TTL))
}
