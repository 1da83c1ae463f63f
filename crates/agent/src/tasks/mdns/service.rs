//! The DNS records that announce this node, and the reading of other members' records (RFC 6763).

use std::net::{IpAddr, SocketAddr};

use simple_dns::header_buffer as header;
use simple_dns::rdata::{PTR, RData, SRV, TXT};
use simple_dns::{CLASS, Label, Name, OPCODE, Packet, PacketFlag, QTYPE, Question, RCODE, TYPE};
use simple_dns::{ResourceRecord, SimpleDnsError};

use crate::model::names::{LABEL_MAX, mdns_service_name};

/// Maximum length of a node or host name, in bytes. With the name of the service, it must fit into a DNS name.
const INSTANCE_MAX: usize = 128;
/// Maximum number of questions and records in a message. Discovery needs far fewer.
const ENTRIES_MAX: u32 = 128;
/// Maximum number of members taken from one answer.
const FOUND_MAX: usize = 32;
/// How long caches may keep a record, in seconds.
const TTL: u32 = 120;

/// The announcement of this node as a member of its cluster.
pub(super) struct Service {
    /// The name that all members of the cluster share.
    name: Name<'static>,
    address: SocketAddr,
    /// The records for each name and type. The first entry that matches a question counts.
    answers: [(Name<'static>, TYPE, Vec<ResourceRecord<'static>>); 7],
}

/// The members in a response.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Found {
    pub(super) addresses: Vec<SocketAddr>,
    /// A query for each member whose address is missing.
    pub(super) follow_ups: Vec<Vec<u8>>,
}

/// The name that all members of the cluster share. `None` if it does not fit into a DNS name.
pub(super) fn service_name(cluster: &str) -> Option<Name<'static>> {
    let dotted = mdns_service_name(cluster)?;
    let labels: Vec<_> = dotted.split('.').map(|label| Label::new_unchecked(label.as_bytes())).collect();
    Some(Name::new_with_labels(&labels).into_owned())
}

/// The labels of a node or host name, or `default` if it has none. The name only distinguishes members, so it is cut.
fn labels(dotted: &str, default: &'static str) -> Vec<Label<'static>> {
    let labels = dotted[..dotted.floor_char_boundary(INSTANCE_MAX)].split('.').filter(|it| !it.is_empty());
    let cut = |it: &str| Label::new_unchecked(it.as_bytes()[..it.floor_char_boundary(LABEL_MAX)].to_vec());
    let labels: Vec<_> = labels.map(cut).collect();
    if labels.is_empty() { vec![cut(default)] } else { labels }
}

impl Service {
    /// Returns `None` if the cluster's name does not fit into a DNS name.
    pub(super) fn new(cluster: &str, node: &str, host: &str, address: SocketAddr) -> Option<Self> {
        let name = service_name(cluster)?;
        let all_services = Name::new_unchecked("_services._dns-sd._udp.local");
        let instance = Name::new_with_labels(&[&labels(node, "serf"), name.get_labels()].concat());
        let host = Name::new_with_labels(&labels(host, "localhost"));
        let record = |name: &Name<'static>, data| ResourceRecord::new(name.clone(), CLASS::IN, TTL, data);
        // Priority and weight are the same for all members.
        let server = SRV { priority: 10, weight: 1, port: address.port(), target: host.clone() };
        let server = record(&instance, RData::SRV(server));
        let (ip_type, ip) = match address.ip().to_canonical() {
            IpAddr::V4(ip) => (TYPE::A, record(&host, RData::A(ip.into()))),
            IpAddr::V6(ip) => (TYPE::AAAA, record(&host, RData::AAAA(ip.into()))),
        };
        let text = TXT::new().with_string(&format!("Serf '{cluster}' cluster")).ok()?.into_owned();
        let text = record(&instance, RData::TXT(text));
        let to_service = record(&all_services, RData::PTR(PTR(name.clone())));
        let to_instance = record(&name, RData::PTR(PTR(instance.clone())));
        let answers = [
            (all_services, TYPE::PTR, vec![to_service]),
            (name.clone(), TYPE::PTR, vec![to_instance, server.clone(), ip.clone(), text.clone()]),
            // HashiCorp's Serf asks for a PTR record here if an answer was incomplete.
            (instance.clone(), TYPE::PTR, vec![server.clone(), ip.clone(), text.clone()]),
            (instance.clone(), TYPE::SRV, vec![server, ip.clone()]),
            (instance.clone(), TYPE::TXT, vec![text]),
            (instance, ip_type, vec![ip.clone()]),
            (host, ip_type, vec![ip]),
        ];
        Some(Self { name, address, answers })
    }

    /// Returns the answer to a query, or `None` if the query is not about this node. No record is repeated.
    pub(super) fn answer(&self, query: &[u8]) -> Result<Option<Vec<u8>>, SimpleDnsError> {
        let query = parse(query)?;
        // As in HashiCorp's Serf, the answer has the ID of the query only if the sender accepts a unicast response.
        let is_unicast = query.questions.iter().any(|question| question.unicast_response);
        let mut answer = Packet::new_reply(if is_unicast { query.id() } else { 0 });
        answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        for Question { qname, qtype, .. } in &query.questions {
            let is_asked = |kind: &TYPE| [QTYPE::ANY, QTYPE::TYPE(*kind)].contains(qtype);
            let found = self.answers.iter().find(|(name, kind, _)| name == qname && is_asked(kind));
            for record in found.into_iter().flat_map(|(.., records)| records) {
                if !answer.answers.contains(record) {
                    answer.answers.push(record.clone());
                }
            }
        }
        let is_due = !query.has_flags(PacketFlag::RESPONSE) && !answer.answers.is_empty();
        is_due.then(|| answer.build_bytes_vec_compressed()).transpose()
    }

    /// Returns the query for other members.
    pub(super) fn query(&self) -> Vec<u8> {
        query_for(&self.name, TYPE::PTR.into())
    }

    /// Returns the members of this cluster in a response, without this node.
    pub(super) fn members(&self, response: &[u8]) -> Result<Found, SimpleDnsError> {
        let response = parse(response)?;
        let is_response = response.has_flags(PacketFlag::RESPONSE);
        let records = || response.answers.iter().chain(&response.additional_records).filter(|_| is_response);
        let ip_of = |host: &Name<'_>| {
            records().filter(|record| record.name == *host).find_map(|record| match &record.rdata {
                RData::A(a) => Some(IpAddr::V4(a.address.into())),
                RData::AAAA(aaaa) => Some(IpAddr::V6(aaaa.address.into()).to_canonical()),
                _ => None,
            })
        };
        let (mut found, mut instances) = (Found::default(), Vec::new());
        for record in records() {
            let instance = match &record.rdata {
                RData::PTR(PTR(instance)) if record.name == self.name => instance,
                RData::SRV(_) => &record.name,
                _ => continue,
            };
            let is_new = instance.is_subdomain_of(&self.name) && !instances.contains(&instance);
            if !is_new || instances.len() == FOUND_MAX {
                continue;
            }
            instances.push(instance);
            let address = records().filter(|it| it.name == *instance).find_map(|it| match &it.rdata {
                RData::SRV(srv) if srv.port != 0 => Some(SocketAddr::new(ip_of(&srv.target)?, srv.port)),
                _ => None,
            });
            match address {
                Some(address) if address == self.address => {}
                Some(address) => found.addresses.push(address),
                None => found.follow_ups.push(query_for(instance, QTYPE::ANY)),
            }
        }
        Ok(found)
    }
}

fn query_for(name: &Name<'_>, kind: QTYPE) -> Vec<u8> {
    let mut query = Packet::new_query(0);
    query.questions.push(Question::new(name.clone(), kind, CLASS::IN.into(), false));
    query.build_bytes_vec_compressed().expect("a vector has room for a query")
}

/// Parses a standard query or a successful response. Limits its entries before it takes memory for them.
fn parse(bytes: &[u8]) -> Result<Packet<'_>, SimpleDnsError> {
    let sections = [header::questions, header::answers, header::name_servers, header::additional_records];
    let entries = sections.iter().map(|count| count(bytes).map(u32::from)).sum::<Result<u32, _>>()?;
    let is_standard =
        (header::opcode(bytes)?, header::rcode(bytes)?) == (OPCODE::StandardQuery, RCODE::NoError);
    if is_standard && entries <= ENTRIES_MAX {
        Packet::parse(bytes)
    } else {
        Err(SimpleDnsError::InvalidHeaderData)
    }
}
