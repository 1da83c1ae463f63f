//! The DNS records that announce this node, and the reading of other members' records (RFC 6763).

use std::net::{IpAddr, SocketAddr};

use simple_dns::rdata::{A, AAAA, PTR, RData, SRV, TXT};
use simple_dns::{
    CLASS, Label, Name, OPCODE, Packet, PacketFlag, QTYPE, Question, RCODE, ResourceRecord, SimpleDnsError,
    TYPE, header_buffer,
};

/// The name under which all services are listed.
const CATALOGUE: &str = "_services._dns-sd._udp.local";
/// Maximum length of a DNS name, encoded, in bytes.
const NAME_MAX: usize = 255;
/// Maximum length of a label in a DNS name, in bytes.
const LABEL_MAX: usize = 63;
/// Maximum length of a node or host name, in bytes. With the name of the service, it must fit into a DNS
/// name.
const INSTANCE_MAX: usize = 128;
/// Maximum number of questions, and of records, in a message. Discovery needs far fewer.
const ENTRIES_MAX: u32 = 128;
/// Maximum number of members taken from one answer.
const FOUND_MAX: usize = 32;
/// How long caches may keep a record, in seconds.
const TTL: u32 = 120;

/// The announcement of this node as a member of its cluster.
#[derive(Debug)]
pub(super) struct Service {
    catalogue: Name<'static>,
    /// The name that all members of the cluster share.
    service: Name<'static>,
    instance: Name<'static>,
    host: Name<'static>,
    address: SocketAddr,
    text: TXT<'static>,
}

/// The members in a response.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Found {
    pub(super) addresses: Vec<SocketAddr>,
    /// A query for each member whose address is missing.
    pub(super) follow_ups: Vec<Vec<u8>>,
}

/// The name that all members of the cluster share. `None` if it does not fit into a DNS name.
pub(crate) fn service_name(cluster: &str) -> Option<Name<'static>> {
    let dotted = format!("_serf_{cluster}._tcp.local");
    let fits = dotted.split('.').all(|label| (1..=LABEL_MAX).contains(&label.len()));
    (fits && dotted.len() + 2 <= NAME_MAX).then(|| name(&dotted))
}

/// Creates a name from text. Cuts each label to [`LABEL_MAX`], and skips empty labels.
fn name(dotted: &str) -> Name<'static> {
    let labels = dotted.split('.').filter(|label| !label.is_empty());
    let labels = labels.map(|label| &label[..label.floor_char_boundary(LABEL_MAX)]);
    Name::new_with_labels(&labels.map(|it| Label::new_unchecked(it.as_bytes().to_vec())).collect::<Vec<_>>())
}

/// Like [`name`], for a node or host name of any length. `default` replaces an empty name.
fn instance_name(dotted: &str, default: &str) -> Name<'static> {
    let name = name(&dotted[..dotted.floor_char_boundary(INSTANCE_MAX)]);
    if name.get_labels().is_empty() { self::name(default) } else { name }
}

impl Service {
    /// Returns `None` if the cluster's name does not fit into a DNS name.
    pub(super) fn new(cluster: &str, node: &str, host: &str, address: SocketAddr) -> Option<Self> {
        let service = service_name(cluster)?;
        // The instance and host names only distinguish members, so they may be shortened.
        let instance = instance_name(node, "serf");
        let text = TXT::new().with_string(&format!("Serf '{cluster}' cluster")).ok()?.into_owned();
        Some(Self {
            catalogue: name(CATALOGUE),
            instance: Name::new_with_labels(&[instance.get_labels(), service.get_labels()].concat()),
            service,
            host: instance_name(host, "localhost"),
            address,
            text,
        })
    }

    /// Returns the answer to a query, or `None` if the query is not about this node. No record is repeated,
    /// however many questions ask for it.
    pub(super) fn answer(&self, query: &[u8]) -> Result<Option<Vec<u8>>, SimpleDnsError> {
        let query = parse(query)?;
        let mut records: Vec<ResourceRecord<'_>> = Vec::new();
        for record in query.questions.iter().flat_map(|question| self.records(question)) {
            if !records.contains(&record) {
                records.push(record);
            }
        }
        if query.has_flags(PacketFlag::RESPONSE) || records.is_empty() {
            return Ok(None);
        }
        // As in HashiCorp's Serf, the answer has the ID of the query only if the sender accepts a unicast
        // response.
        let id = if query.questions.iter().any(|q| q.unicast_response) { query.id() } else { 0 };
        let mut answer = Packet::new_reply(id);
        answer.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        answer.answers = records;
        answer.build_bytes_vec_compressed().map(Some)
    }

    fn records(&self, question: &Question<'_>) -> Vec<ResourceRecord<'_>> {
        let is = |name: &Name<'_>, types: &[TYPE]| {
            let has_type = |kind: &TYPE| question.qtype == QTYPE::TYPE(*kind);
            question.qname == *name && (question.qtype == QTYPE::ANY || types.iter().any(has_type))
        };
        let record = |name: &Name<'static>, data| ResourceRecord::new(name.clone(), CLASS::IN, TTL, data);
        // Priority and weight are the same for all members.
        let server = SRV { priority: 10, weight: 1, port: self.address.port(), target: self.host.clone() };
        let server = record(&self.instance, RData::SRV(server));
        let (address_type, address) = match self.address.ip().to_canonical() {
            IpAddr::V4(ip) => (TYPE::A, RData::A(A { address: ip.into() })),
            IpAddr::V6(ip) => (TYPE::AAAA, RData::AAAA(AAAA { address: ip.into() })),
        };
        let address = record(&self.host, address);
        let text = record(&self.instance, RData::TXT(self.text.clone()));
        if is(&self.catalogue, &[TYPE::PTR]) {
            vec![record(&self.catalogue, RData::PTR(PTR(self.service.clone())))]
        } else if is(&self.service, &[TYPE::PTR]) {
            vec![record(&self.service, RData::PTR(PTR(self.instance.clone()))), server, address, text]
        } else if is(&self.instance, &[TYPE::PTR]) {
            // HashiCorp's Serf asks for a PTR record here if an answer was incomplete.
            vec![server, address, text]
        } else if is(&self.instance, &[TYPE::SRV]) {
            vec![server, address]
        } else if is(&self.instance, &[TYPE::TXT]) {
            vec![text]
        } else if is(&self.instance, &[address_type]) || is(&self.host, &[address_type]) {
            vec![address]
        } else {
            Vec::new()
        }
    }

    /// Returns the query for other members.
    pub(super) fn query(&self) -> Vec<u8> {
        query_for(&self.service, TYPE::PTR.into())
    }

    /// Returns the members of this cluster in a response, without this node.
    pub(super) fn members(&self, response: &[u8]) -> Result<Found, SimpleDnsError> {
        let response = parse(response)?;
        let mut found = Found::default();
        if !response.has_flags(PacketFlag::RESPONSE) {
            return Ok(found);
        }
        let records = || response.answers.iter().chain(&response.additional_records);
        let address_of = |host: &Name<'_>| -> Option<IpAddr> {
            records().filter(|record| record.name == *host).find_map(|record| match &record.rdata {
                RData::A(a) => Some(IpAddr::V4(a.address.into())),
                RData::AAAA(aaaa) => Some(IpAddr::V6(aaaa.address.into()).to_canonical()),
                _ => None,
            })
        };
        let address_of_instance = |instance: &Name<'_>| -> Option<SocketAddr> {
            records().filter(|record| record.name == *instance).find_map(|record| match &record.rdata {
                RData::SRV(srv) if srv.port != 0 => Some((address_of(&srv.target)?, srv.port).into()),
                _ => None,
            })
        };
        let mut instances: Vec<&Name<'_>> = Vec::new();
        for record in records() {
            let instance = match &record.rdata {
                RData::PTR(PTR(instance)) if record.name == self.service => instance,
                RData::SRV(_) => &record.name,
                _ => continue,
            };
            if !instance.is_subdomain_of(&self.service) || instances.contains(&instance) {
                continue;
            }
            if instances.len() == FOUND_MAX {
                break;
            }
            instances.push(instance);
            match address_of_instance(instance) {
                Some(address) if found.addresses.contains(&address) || address == self.address => {}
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
    let counts = [
        header_buffer::questions(bytes)?,
        header_buffer::answers(bytes)?,
        header_buffer::name_servers(bytes)?,
        header_buffer::additional_records(bytes)?,
    ];
    let is_standard = header_buffer::opcode(bytes)? == OPCODE::StandardQuery
        && header_buffer::rcode(bytes)? == RCODE::NoError;
    if !is_standard || counts.into_iter().map(u32::from).sum::<u32>() > ENTRIES_MAX {
        return Err(SimpleDnsError::InvalidHeaderData);
    }
    Packet::parse(bytes)
}
