//! `dnssrv+NAME`: the targets of SRV records. The C library looks up only addresses, so this module asks the servers.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::{Message, MessageBuilder, Name, ParsedName, Rtype};
use domain::rdata::Srv;
use serfdom_support::text::os_error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;

use super::resolv_conf::ResolvConf;
use super::{is_host_name, srv_name};

/// Size of the buffer for a datagram. Without EDNS, a server should send at most 512 bytes.
const DATAGRAM_MAX: usize = 4096;

type Packet = Message<Vec<u8>>;

/// Why a name has given no address.
#[derive(Debug, thiserror::Error)]
pub(super) enum LookupError {
    #[error("dnssrv+ does not work on Windows; use a host name or exec=")]
    Windows,
    #[error("not a domain name")]
    InvalidName,
    #[error(transparent)]
    Thread(#[from] JoinError),
    #[error("timed out after {0:?}")]
    Timeout(Duration),
    #[error("no SRV records")]
    NoRecords,
    /// One name of the search list has no records, and another one was rejected.
    #[error("no SRV records, and {0}")]
    PartlyRejected(Box<Self>),
    #[error("{0}; /etc/resolv.conf {1}")]
    WithFlaw(Box<Self>, String),
    #[error("no answer from {0}: {1}")]
    NoAnswer(SocketAddr, String),
    #[error("{0} answered {1} for {2}")]
    Rejected(SocketAddr, Rcode, String),
}

/// Returns `HOST.:PORT` for each record, and at least one. A join contacts all, so priority and weight do not matter.
pub(super) async fn look_up(name: &str, limit: Duration) -> Result<Vec<String>, LookupError> {
    if cfg!(windows) {
        return Err(LookupError::Windows);
    }
    let (name, port) = srv_name(name).ok_or(LookupError::InvalidName)?;

    // The file can change while the agent runs.
    let conf = spawn_blocking(ResolvConf::read).await?;
    let flaw = conf.flaw;

    let result = timeout(limit, search(conf, name, port)).await;
    result.unwrap_or(Err(LookupError::Timeout(limit))).map_err(|error| match flaw {
        Some(flaw) => LookupError::WithFlaw(Box::new(error), flaw.to_string()),
        None => error,
    })
}

/// The domains for which this machine's first name server has an answer, out of `example.com` and the search list.
///
/// It asks for names that no cache can have. "No such name" proves that the server has reached the next one.
pub async fn answered_domains() -> BTreeSet<String> {
    let conf = spawn_blocking(ResolvConf::read).await.expect("reading doesn't panic");
    let is_answered = async |domain: &str| {
        let name = format!("serf-setup-{:08x}.{domain}.", getrandom::u32().unwrap_or_default());
        let Some(query) = query(&name) else { return false };
        let response = timeout(conf.timeout, exchange(conf.servers[0], &query, conf.is_tcp_only)).await;
        matches!(response, Ok(Ok(it)) if [Rcode::NOERROR, Rcode::NXDOMAIN].contains(&it.header().rcode()))
    };

    let mut answered = BTreeSet::new();
    for domain in conf.domains.iter().map(String::as_str).chain(["example.com"]) {
        if is_answered(domain).await {
            answered.insert(domain.to_owned());
        }
    }
    answered
}

/// Tries the names of the search list until one has records.
async fn search(mut conf: ResolvConf, name: &str, port: Option<u16>) -> Result<Vec<String>, LookupError> {
    let mut rejection = None;
    let mut is_denied = false;

    for candidate in conf.candidates(name) {
        // A search domain can make a name too long.
        let Some(query) = query(&candidate) else { continue };
        match ask_servers(&mut conf, &query, &candidate).await.map(|response| targets(&response, port)) {
            Ok(targets) if targets.is_empty() => is_denied = true,
            Ok(targets) => return Ok(targets),
            // Each further name would take another timeout.
            Err(failure @ LookupError::NoAnswer(..)) => return Err(failure),
            Err(failure) => rejection = rejection.or(Some(failure)),
        }
    }

    Err(match rejection {
        Some(rejection) if is_denied => LookupError::PartlyRejected(Box::new(rejection)),
        Some(rejection) => rejection,
        None => LookupError::NoRecords,
    })
}

fn query(name: &str) -> Option<Packet> {
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_id(getrandom::u32().unwrap_or_default() as u16);
    builder.header_mut().set_rd(true);

    let mut question = builder.question();
    question.push((Name::vec_from_str(name).ok()?, Rtype::SRV)).ok()?;
    Some(question.into_message())
}

/// Asks the servers in turn. One that fails moves to the end, so that it delays no other name of the search list.
async fn ask_servers(conf: &mut ResolvConf, query: &Packet, name: &str) -> Result<Packet, LookupError> {
    let mut tries_left = conf.attempts * conf.servers.len();
    let mut rejection = None;

    loop {
        let server = conf.servers[0];
        let failure = match timeout(conf.timeout, exchange(server, query, conf.is_tcp_only)).await {
            Ok(Ok(response)) => match response.header().rcode() {
                Rcode::NOERROR | Rcode::NXDOMAIN => return Ok(response),
                code => LookupError::Rejected(server, code, name.to_owned()),
            },
            Ok(Err(error)) => LookupError::NoAnswer(server, os_error(&error)),
            Err(_) => LookupError::NoAnswer(server, "i/o timeout".to_owned()),
        };

        conf.servers.rotate_left(1);
        tries_left -= 1;
        if tries_left == 0 {
            return Err(rejection.unwrap_or(failure));
        }
        if matches!(failure, LookupError::Rejected(..)) {
            rejection = Some(failure);
        }
    }
}

async fn exchange(server: SocketAddr, query: &Packet, is_tcp_only: bool) -> io::Result<Packet> {
    if !is_tcp_only {
        let response = over_udp(server, query).await?;
        if !response.header().tc() {
            return Ok(response);
        }
    }
    over_tcp(server, query).await
}

async fn over_udp(server: SocketAddr, query: &Packet) -> io::Result<Packet> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query.as_slice()).await?;

    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        let len = socket.recv(&mut buffer).await?;
        if let Some(response) = response_to(query, buffer[..len].to_vec()) {
            return Ok(response);
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &Packet) -> io::Result<Packet> {
    let mut stream = TcpStream::connect(server).await?;
    let len = query.as_slice().len() as u16;
    stream.write_all(&[&len.to_be_bytes()[..], query.as_slice()].concat()).await?;

    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    response_to(query, bytes).ok_or_else(|| io::Error::other("the response does not match the query"))
}

fn response_to(query: &Packet, bytes: Vec<u8>) -> Option<Packet> {
    Message::from_octets(bytes).ok().filter(|response| response.is_answer(query))
}

/// The targets in a response. The owner of a record is not compared, because the name may be an alias.
fn targets(response: &Packet, port: Option<u16>) -> Vec<String> {
    let Ok(answer) = response.answer() else { return Vec::new() };

    let mut targets = Vec::new();
    for record in answer.limit_to_in::<Srv<ParsedName<_>>>().map_while(Result::ok) {
        let host = record.data().target().to_string();
        let (host, port) = (host.trim_end_matches('.'), port.unwrap_or_else(|| record.data().port()));

        // RFC 2782 forbids an address as the target, but some servers send one. The target "." means "no service".
        if host.parse::<Ipv4Addr>().is_ok() {
            targets.push(format!("{host}:{port}"));
        } else if is_host_name(host) {
            // The final dot keeps the search list from being applied to the target.
            targets.push(format!("{host}.:{port}"));
        }
    }
    targets
}
