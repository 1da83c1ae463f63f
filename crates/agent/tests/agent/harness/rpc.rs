//! An RPC client for tests that control when a client reads, writes and disconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use serfdom_client::message::{AuthRequest, EventRequest, RequestHeader, ResponseHeader, StreamRequest};
use serfdom_client::{Command, Request, ResponseBody, Value};
use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::{Dialect, Reader, Writer};

use super::host::Host;

pub(crate) const HANDSHAKE: &[u8] = b"\x82\xa7Command\xa9handshake\xa3Seq\x01\x81\xa7Version\x01";
/// The response to [`HANDSHAKE`].
const HANDSHAKE_RESPONSE: &[u8] = b"\x82\xa5Error\xa0\xa3Seq\x01";

pub(crate) fn connect(agent: &Host) -> TcpStream {
    let stream = TcpStream::connect(&agent.rpc).expect("the agent listens");
    stream.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout can be set");
    stream
}

pub(crate) fn connect_with_handshake(agent: &Host) -> TcpStream {
    let mut stream = connect(agent);
    stream.write_all(HANDSHAKE).expect("written");
    let mut response = [0; HANDSHAKE_RESPONSE.len()];
    stream.read_exact(&mut response).expect("a response");
    assert_eq!(response, HANDSHAKE_RESPONSE);
    stream
}

/// Reads until the agent closes the connection.
pub(crate) fn read_to_end(mut stream: TcpStream) -> Vec<u8> {
    let mut rest = Vec::new();
    match stream.read_to_end(&mut rest) {
        Ok(_) => {}
        // Data that arrives after the agent has closed the connection causes a reset.
        Err(error) => assert_eq!(error.kind(), ErrorKind::ConnectionReset),
    }
    rest
}

/// Checks that the agent responds to a new client.
pub(crate) fn assert_serves(agent: &Host) {
    assert!(agent.status_of(&agent.name).is_some());
}

fn encoded(command: &str, seq: u64, encode_body: impl FnOnce(&mut Writer<'_>)) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = Writer::new(&mut bytes, Dialect::Rpc);
    RequestHeader { command: command.into(), seq }.encode(&mut writer);
    encode_body(&mut writer);
    bytes
}

pub(crate) fn encode(seq: u64, request: &Request) -> Vec<u8> {
    encoded(request.command().name(), seq, |writer| request.encode_body(writer))
}

pub(crate) fn encode_auth(seq: u64, token: &str) -> Vec<u8> {
    encoded("auth", seq, |writer| AuthRequest { auth_key: token.into() }.encode(writer))
}

/// A response, or a record of a stream.
pub(crate) struct Message {
    pub(crate) seq: u64,
    pub(crate) error: String,
    pub(crate) is_record: bool,
    pub(crate) body: Option<Vec<u8>>,
}

/// A connection that decodes the messages of the agent.
pub(crate) struct RpcClient {
    pub(crate) stream: TcpStream,
    /// The command of each request, by its sequence number.
    commands: BTreeMap<u64, Command>,
    /// The sequence numbers that have a response. Further messages with such a number are records.
    answered: BTreeSet<u64>,
    bytes: Vec<u8>,
}

impl RpcClient {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self { stream, commands: BTreeMap::new(), answered: BTreeSet::new(), bytes: Vec::new() }
    }

    /// Connects a client and opens `count` event streams.
    pub(crate) fn with_streams(agent: &Host, kind: &str, count: u64) -> Self {
        let mut client = Self::new(connect_with_handshake(agent));
        client.pipeline(&Request::Stream(StreamRequest { kind: kind.into() }), count, || {});
        client
    }

    pub(crate) fn send(&mut self, seq: u64, request: &Request) {
        self.commands.insert(seq, request.command());
        self.stream.write_all(&encode(seq, request)).expect("written");
    }

    /// Sends `count` copies of a request, with the sequence numbers 0, 1 and so on, and reads the responses.
    /// `meanwhile` runs before the first read.
    pub(crate) fn pipeline(&mut self, request: &Request, count: u64, meanwhile: impl FnOnce()) {
        let mut stream = self.stream.try_clone().expect("a second handle");
        self.commands.extend((0..count).map(|seq| (seq, request.command())));
        thread::scope(|scope| {
            scope.spawn(move || {
                let requests: Vec<u8> = (0..count).flat_map(|seq| encode(seq, request)).collect();
                stream.write_all(&requests).expect("written");
            });
            meanwhile();
            for seq in 0..count {
                let message = self.next();
                assert_eq!((message.seq, &*message.error), (seq, ""));
            }
        });
    }

    /// Waits for the next message.
    pub(crate) fn next(&mut self) -> Message {
        loop {
            if let Some(message) = self.take() {
                return message;
            }
            let mut chunk = [0; 64 * 1024];
            match self.stream.read(&mut chunk) {
                Ok(0) => panic!("the agent has closed the connection"),
                Ok(count) => self.bytes.extend_from_slice(&chunk[..count]),
                Err(error) => assert_eq!(error.kind(), ErrorKind::Interrupted),
            }
        }
    }

    /// Reads once, for at most 200 ms, and returns the number of complete messages.
    pub(crate) fn count_messages(&mut self) -> usize {
        self.stream.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout can be set");
        let mut chunk = [0; 64 * 1024];
        match self.stream.read(&mut chunk) {
            Ok(count) => self.bytes.extend_from_slice(&chunk[..count]),
            Err(error) => {
                use ErrorKind::{Interrupted, TimedOut, WouldBlock};
                assert!(matches!(error.kind(), WouldBlock | TimedOut | Interrupted), "{error}");
            }
        }
        std::iter::from_fn(|| self.take()).count()
    }

    /// Removes the first message from the received bytes. Returns `None` if it is incomplete.
    fn take(&mut self) -> Option<Message> {
        fn complete<T>(result: Result<T, Malformed>) -> Option<T> {
            match result {
                Err(Malformed::Truncated) => None,
                other => Some(other.expect("MessagePack")),
            }
        }
        let mut reader = Reader::new(&self.bytes);
        let ResponseHeader { error, seq } = complete(ResponseHeader::decode(&mut reader))?;
        let command = self.commands.get(&seq);
        let is_record = command.is_some_and(|c| c.response_body() == ResponseBody::Records)
            && self.answered.contains(&seq);
        let start = reader.position();
        if is_record || command.is_some_and(|c| c.response_body() == ResponseBody::Body) {
            complete(reader.skip())?;
        }
        let end = reader.position();
        let body = (end > start).then(|| self.bytes[start..end].to_vec());
        self.bytes.drain(..end);
        self.answered.insert(seq);
        Some(Message { seq, error: error.to_string(), is_record, body })
    }
}

/// Fires `count` events with payloads of `size` bytes on one connection.
pub(crate) fn fire(agent: &Host, name: &str, count: usize, size: usize) {
    let event = EventRequest { name: name.into(), payload: Some(vec![b'x'; size]), coalesce: false };
    RpcClient::new(connect_with_handshake(agent)).pipeline(&Request::Event(event), count as u64, || {});
}
