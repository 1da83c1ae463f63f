//! The DNS records that announce this node, and the reading of other members' records (RFC 6763).

use std::net::{IpAddr, SocketAddr};

use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AnswerBuilder, PushError, TreeCompressor};
use domain::base::name::NameBuilder;
use domain::base::rdata::ParseAnyRecordData;
use domain::base::wire::ParseError;
use domain::base::{Header, HeaderSection, MessageBuilder, ParsedName, RecordHeader, Rtype, ToName, Ttl};
use domain::dep::octseq::Parser;
use domain::rdata::{A, Aaaa, AllRecordData, Ptr, Srv, Txt};
use serfdom_discovery::names::{LABEL_MAX, mdns_service_name};

/// Maximum length of a node or host name, in bytes. With the name of the service, it must fit into a DNS
/// name.
const INSTANCE_MAX: usize = 128;
/// Maximum number of questions and records in a message. Discovery needs far fewer.
const ENTRIES_MAX: usize = 128;
/// Maximum number of members taken from one answer.
const FOUND_MAX: usize = 32;
/// How long caches may keep a record.
const TTL: Ttl = Ttl::from_secs(120);
/// The priority in the SRV record. It is the same for all members.
const PRIORITY: u16 = 10;
/// The weight in the SRV record. It is the same for all members.
const WEIGHT: u16 = 1;
/// The name that lists all services of a network (RFC 6763, section 9).
const ALL_SERVICES: &str = "_services._dns-sd._udp.local";
/// The bit of a class that is a flag. In a question it accepts a unicast response, and in a record it flushes
/// caches (RFC 6762, sections 18.12 and 18.13).
const CLASS_FLAG: u16 = 0x8000;
/// The classes that a record can have. 2 is CSNET.
const CLASSES: [Class; 5] = [Class::IN, Class::from_int(2), Class::CH, Class::HS, Class::NONE];

/// A DNS name. Comparisons ignore the case of ASCII letters.
type Name = domain::base::Name<Vec<u8>>;
/// Unlike the other compressors of `domain`, this one keeps the case of each name.
type Answer = AnswerBuilder<TreeCompressor<Vec<u8>>>;

/// Why a message is rejected. One invalid question or record rejects the whole message.
#[derive(Debug, thiserror::Error)]
pub(super) enum MessageError {
    #[error("it is not a standard query or a successful response")]
    Header,
    #[error("it has more than {ENTRIES_MAX} questions and records")]
    TooManyEntries,
    #[error("it has the unknown class {0}")]
    UnknownClass(u16),
    #[error("it asks for the unknown type {0}")]
    UnknownType(u16),
    #[error("it is malformed: {0}")]
    Malformed(#[from] ParseError),
}

/// The announcement of this node as a member of its cluster.
pub(super) struct Service {
    /// [`ALL_SERVICES`].
    all_services: Name,
    /// The name that all members of the cluster share.
    name: Name,
    /// The name of this node, below `name`. It is `name` itself if that leaves no room for another label.
    instance: Name,
    host: Name,
    address: Box<dyn Fn() -> SocketAddr + Send + Sync>,
    text: Txt<Vec<u8>>,
}

/// One of the records that announce this node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnRecord {
    /// PTR, from the list of all services to the cluster.
    ServicePointer,
    /// PTR, from the cluster to the instance.
    InstancePointer,
    /// SRV, with the host and the port of the instance.
    Server,
    /// A or AAAA, for the host.
    Address,
    /// TXT, for the instance.
    Text,
}

/// The members in a response.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Found {
    pub(super) addresses: Vec<SocketAddr>,
    /// A query for each member whose address is missing.
    pub(super) follow_ups: Vec<Vec<u8>>,
}

impl Service {
    /// Returns `None` if the cluster's name does not fit into a DNS name.
    pub(super) fn new(cluster: &str, node: &str, host: &str, address: SocketAddr) -> Option<Self> {
        let all_services = literal_name(ALL_SERVICES)?;
        let name = service_name(cluster)?;
        let instance = shortened_name(node, "serf", &name).unwrap_or_else(|| name.clone());
        let host = shortened_name(host, "localhost", &Name::root())?;
        let text = Txt::build_from_slice(format!("Serf '{cluster}' cluster").as_bytes()).ok()?;

        Some(Self { all_services, name, instance, host, address: Box::new(move || address), text })
    }

    /// Announces whatever address `current` returns, because that of a running node can change.
    pub(super) fn following(self, current: impl Fn() -> SocketAddr + Send + Sync + 'static) -> Self {
        Self { address: Box::new(current), ..self }
    }

    pub(super) fn address(&self) -> SocketAddr {
        (self.address)()
    }

    /// Whether this node has a name of its own. Other members cannot find it without one.
    pub(super) fn has_instance_name(&self) -> bool {
        self.instance != self.name
    }

    /// Returns the answer to a query, or `None` if the query is not about this node. No record is repeated.
    pub(super) fn answer(&self, query: &[u8]) -> Result<Option<Vec<u8>>, MessageError> {
        let query = Message::parse(query)?;
        if query.header.qr() {
            return Ok(None);
        }

        let mut records = Vec::new();
        for question in &query.questions {
            for &record in self.records_for(question) {
                if !records.contains(&record) {
                    records.push(record);
                }
            }
        }
        if records.is_empty() {
            return Ok(None);
        }

        // As in HashiCorp's Serf, the answer has the ID of the query only if the sender accepts a unicast
        // response.
        let accepts_unicast = query.questions.iter().any(|question| question.accepts_unicast);
        let id = if accepts_unicast { query.header.id() } else { 0 };
        Ok(Some(self.encode_answer(id, &records)))
    }

    /// Returns the query for other members.
    pub(super) fn query(&self) -> Vec<u8> {
        encode_query(&self.name, Rtype::PTR)
    }

    /// Returns the members of this cluster in a response, without this node.
    pub(super) fn members(&self, response: &[u8]) -> Result<Found, MessageError> {
        let response = Message::parse(response)?;
        let mut found = Found::default();
        if !response.header.qr() {
            return Ok(found);
        }

        for instance in response.instances_of(&self.name) {
            match response.address_of(instance) {
                Some(address) if address == self.address() => {}
                Some(address) => found.addresses.push(address),
                None => found.follow_ups.push(encode_query(instance, Rtype::ANY)),
            }
        }
        Ok(found)
    }

    /// The records that answer a question. For the type ANY, the first case with its name counts.
    fn records_for(&self, question: &Question) -> &'static [OwnRecord] {
        use OwnRecord::{Address, InstancePointer, Server, ServicePointer, Text};

        let ip_type = if self.address().ip().to_canonical().is_ipv4() { Rtype::A } else { Rtype::AAAA };

        if question.asks_for(&self.all_services, Rtype::PTR) {
            &[ServicePointer]
        } else if question.asks_for(&self.name, Rtype::PTR) {
            &[InstancePointer, Server, Address, Text]
        } else if question.asks_for(&self.instance, Rtype::PTR) {
            // HashiCorp's Serf asks for a PTR record here if an answer was incomplete.
            &[Server, Address, Text]
        } else if question.asks_for(&self.instance, Rtype::SRV) {
            &[Server, Address]
        } else if question.asks_for(&self.instance, Rtype::TXT) {
            &[Text]
        } else if question.asks_for(&self.instance, ip_type) || question.asks_for(&self.host, ip_type) {
            &[Address]
        } else {
            &[]
        }
    }

    fn encode_answer(&self, id: u16, records: &[OwnRecord]) -> Vec<u8> {
        let Ok(message) = MessageBuilder::from_target(TreeCompressor::new(Vec::new()));
        let mut answer = message.answer();

        let header = answer.header_mut();
        header.set_id(id);
        header.set_qr(true);
        header.set_aa(true);

        for &record in records {
            self.push_record(&mut answer, record).expect("a vector has room for an answer");
        }
        answer.finish().into_target()
    }

    fn push_record(&self, answer: &mut Answer, record: OwnRecord) -> Result<(), PushError> {
        match record {
            OwnRecord::ServicePointer => answer.push((&self.all_services, TTL, Ptr::new(&self.name))),
            OwnRecord::InstancePointer => answer.push((&self.name, TTL, Ptr::new(&self.instance))),
            OwnRecord::Server => {
                let server = Srv::new(PRIORITY, WEIGHT, self.address().port(), &self.host);
                answer.push((&self.instance, TTL, server))
            }
            OwnRecord::Address => match self.address().ip().to_canonical() {
                IpAddr::V4(ip) => answer.push((&self.host, TTL, A::new(ip))),
                IpAddr::V6(ip) => answer.push((&self.host, TTL, Aaaa::new(ip))),
            },
            OwnRecord::Text => answer.push((&self.instance, TTL, &self.text)),
        }
    }
}

fn encode_query(name: &Name, rtype: Rtype) -> Vec<u8> {
    let mut query = MessageBuilder::new_vec().question();
    query.push((name, rtype)).expect("a vector has room for a query");
    query.finish()
}

/// The name that all members of the cluster share. `None` if it does not fit into a DNS name.
pub(super) fn service_name(cluster: &str) -> Option<Name> {
    literal_name(&mdns_service_name(cluster)?)
}

/// Splits a name at each dot. A backslash is no escape, and a label may have any bytes.
fn literal_name(dotted: &str) -> Option<Name> {
    let mut name = NameBuilder::new_vec();
    for label in dotted.split('.') {
        name.append_label(label.as_bytes()).ok()?;
    }
    name.into_name().ok()
}

/// Puts the labels of a node or host name before `parent`, or `default` if it has none. The name only
/// distinguishes members, so it is cut. Returns `None` if `parent` leaves no room for a label.
fn shortened_name(dotted: &str, default: &str, parent: &Name) -> Option<Name> {
    let mut labels: Vec<_> = cut(dotted, INSTANCE_MAX).split('.').filter(|label| !label.is_empty()).collect();
    if labels.is_empty() {
        labels.push(default);
    }

    let mut name = NameBuilder::new_vec();
    for label in labels {
        // One byte precedes each label, for its length.
        let room = domain::base::Name::MAX_LEN.saturating_sub(name.len() + 1 + parent.len());
        let label = cut(label, room.min(LABEL_MAX));
        if label.is_empty() {
            break;
        }
        name.append_label(label.as_bytes()).ok()?;
    }

    if name.is_empty() {
        return None;
    }
    name.append_origin(parent).ok()
}

/// The whole characters in the first `max` bytes.
fn cut(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

/// A standard query or a successful response that has been received.
struct Message {
    header: Header,
    questions: Vec<Question>,
    /// The answers and the additional records.
    records: Vec<Record>,
}

struct Question {
    name: Name,
    rtype: Rtype,
    accepts_unicast: bool,
}

struct Record {
    owner: Name,
    data: RecordData,
}

/// What discovery needs of the data of a record.
enum RecordData {
    Pointer(Name),
    Server { host: Name, port: u16 },
    Address(IpAddr),
    Other,
}

impl Message {
    /// Parses all sections. Limits their entries before it takes memory for them.
    fn parse(bytes: &[u8]) -> Result<Self, MessageError> {
        let mut parser = Parser::from_ref(&bytes);
        let section = HeaderSection::parse(&mut parser)?;

        let header = *section.header();
        if header.opcode() != Opcode::QUERY || header.rcode() != Rcode::NOERROR || header.z() {
            return Err(MessageError::Header);
        }

        let counts = section.counts();
        let sizes = [counts.qdcount(), counts.ancount(), counts.nscount(), counts.arcount()];
        let entries: usize = sizes.into_iter().map(usize::from).sum();
        if entries > ENTRIES_MAX {
            return Err(MessageError::TooManyEntries);
        }

        let mut message = Self { header, questions: Vec::new(), records: Vec::new() };
        for _ in 0..counts.qdcount() {
            message.questions.push(Question::parse(&mut parser)?);
        }
        for _ in 0..counts.ancount() {
            message.records.push(Record::parse(&mut parser)?);
        }
        // The authority section is only validated.
        for _ in 0..counts.nscount() {
            Record::parse(&mut parser)?;
        }
        for _ in 0..counts.arcount() {
            message.records.push(Record::parse(&mut parser)?);
        }
        Ok(message)
    }

    /// The first [`FOUND_MAX`] distinct names below a service that its PTR records or SRV records have.
    fn instances_of(&self, service: &Name) -> Vec<&Name> {
        let mut instances = Vec::new();
        for record in &self.records {
            let instance = match &record.data {
                RecordData::Pointer(instance) if record.owner == *service => instance,
                RecordData::Server { .. } => &record.owner,
                _ => continue,
            };

            let is_below_service = instance.ends_with(service) && instance != service;
            if is_below_service && !instances.contains(&instance) {
                instances.push(instance);
            }
            if instances.len() == FOUND_MAX {
                break;
            }
        }
        instances
    }

    /// The address from the first SRV record of an instance that has a port, and a host with an address.
    fn address_of(&self, instance: &Name) -> Option<SocketAddr> {
        for record in &self.records {
            if record.owner == *instance
                && let RecordData::Server { host, port } = &record.data
                && *port != 0
                && let Some(ip) = self.ip_of(host)
            {
                return Some(SocketAddr::new(ip, *port));
            }
        }
        None
    }

    fn ip_of(&self, host: &Name) -> Option<IpAddr> {
        self.records.iter().find_map(|record| match record.data {
            RecordData::Address(ip) if record.owner == *host => Some(ip),
            _ => None,
        })
    }
}

impl Question {
    fn parse(parser: &mut Parser<'_, &[u8]>) -> Result<Self, MessageError> {
        let question = domain::base::Question::<ParsedName<&[u8]>>::parse(parser)?;

        let rtype = question.qtype();
        if rtype.to_mnemonic().is_none() {
            return Err(MessageError::UnknownType(rtype.to_int()));
        }

        let class = without_flag(question.qclass());
        if class != Class::ANY && !CLASSES.contains(&class) {
            return Err(MessageError::UnknownClass(class.to_int()));
        }

        let accepts_unicast = question.qclass().to_int() & CLASS_FLAG != 0;
        Ok(Self { name: question.qname().to_name(), rtype, accepts_unicast })
    }

    fn asks_for(&self, name: &Name, rtype: Rtype) -> bool {
        self.name == *name && (self.rtype == rtype || self.rtype == Rtype::ANY)
    }
}

impl Record {
    fn parse(parser: &mut Parser<'_, &[u8]>) -> Result<Self, MessageError> {
        let header = RecordHeader::<ParsedName<&[u8]>>::parse(parser)?;
        let data_parser = parser.parse_parser(header.rdlen().into()).map_err(ParseError::from)?;
        let data = RecordData::parse(header.rtype(), data_parser)?;

        // An OPT record has a size in place of its class.
        let class = without_flag(header.class());
        if header.rtype() != Rtype::OPT && !CLASSES.contains(&class) {
            return Err(MessageError::UnknownClass(class.to_int()));
        }

        Ok(Self { owner: header.owner().to_name(), data })
    }
}

impl RecordData {
    /// Validates the data of every type. Empty data and bytes after the last field are no errors.
    fn parse(rtype: Rtype, mut parser: Parser<'_, &[u8]>) -> Result<Self, ParseError> {
        if parser.remaining() == 0 {
            return Ok(Self::Other);
        }

        let data = AllRecordData::<&[u8], ParsedName<&[u8]>>::parse_any_rdata(rtype, &mut parser)?;
        Ok(match data {
            AllRecordData::Ptr(pointer) => Self::Pointer(pointer.ptrdname().to_name()),
            AllRecordData::Srv(server) => {
                Self::Server { host: server.target().to_name(), port: server.port() }
            }
            AllRecordData::A(address) => Self::Address(address.addr().into()),
            AllRecordData::Aaaa(address) => Self::Address(address.addr().to_canonical()),
            _ => Self::Other,
        })
    }
}

fn without_flag(class: Class) -> Class {
    Class::from_int(class.to_int() & !CLASS_FLAG)
}
