//! The agent's side of one connection, as a state machine without I/O.

use std::mem;

use serfdom_proto::wire::Malformed;
use serfdom_proto::wire::msgpack::Reader;
use subtle::ConstantTimeEq;

use crate::frame::FrameDecoder;
use crate::message::RequestHeader;
use crate::{BadMessage, Command, Request, Text, Value, reply};

/// The supported protocol version, which a `handshake` must request.
pub const VERSION: i32 = 1;
/// Maximum size of a request in bytes, header and body together. The largest legitimate requests take a few KiB.
pub const REQUEST_BYTES_MAX: usize = 128 * 1024;
/// Maximum size of a request before the client has completed the handshake and authenticated. It bounds the
/// memory that many unauthenticated connections can use.
const EARLY_REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Number of wrong tokens after which the connection is closed. Those after a successful authentication do not count.
pub const WRONG_TOKENS_MAX: u32 = 3;

/// The server side of one accepted connection. It takes received bytes and returns what to do next.
///
/// A connection responds by itself to `handshake`, `auth`, unknown commands, and requests that arrive before the
/// client is admitted. It returns all other requests as [`Step::Request`]. The server responds before it calls
/// [`next_step`](Self::next_step) again, so responses keep the order of the requests.
///
/// Read from the socket again only when `next_step` returns `None`. The buffer then holds part of a single
/// request: at most [`REQUEST_BYTES_MAX`] and one read.
///
/// ```
/// use serfdom_client::message::MembersResponse;
/// use serfdom_client::{Connection, Request, Step, reply, reply_with};
/// use tokio::io::{AsyncReadExt, AsyncWriteExt};
/// use tokio::net::TcpStream;
///
/// async fn serve(mut stream: TcpStream, token: &str) -> std::io::Result<()> {
///     let mut connection = Connection::new(token);
///     let mut chunk = [0; 4096];
///
///     loop {
///         let count = stream.read(&mut chunk).await?;
///         if count == 0 {
///             if let Some(reason) = connection.end() {
///                 eprintln!("{reason}");
///             }
///             return Ok(());
///         }
///
///         connection.receive(&chunk[..count]);
///         while let Some(step) = connection.next_step() {
///             let response = match step {
///                 Step::Request { seq, request: Request::Members } => {
///                     reply_with(seq, "", &MembersResponse::default())
///                 }
///                 Step::Request { seq, .. } => reply(seq, "Unsupported command"),
///                 Step::Reply { bytes, .. } => bytes,
///                 Step::Close(reason) => {
///                     eprintln!("{reason}");
///                     return stream.shutdown().await;
///                 }
///             };
///             stream.write_all(&response).await?;
///         }
///     }
/// }
/// ```
#[derive(Debug)]
pub struct Connection {
    token: Text,
    decoder: FrameDecoder,
    stage: Stage,
    has_handshake: bool,
    authenticated: bool,
    wrong_tokens: u32,
}

/// The next value to read from the connection. `room` is its maximum size in bytes.
#[derive(Debug)]
enum Stage {
    Header,
    /// The body, if the command has one, of an accepted request.
    Body {
        command: Command,
        seq: u64,
        room: usize,
    },
    /// The body of a request that has already been rejected. It is skipped.
    RejectedBody {
        room: usize,
    },
    /// No further value. The reason is kept until it is returned as the last step.
    Closed(Option<CloseReason>),
}

/// What the server must do next.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Execute the request, and respond to `seq` with [`reply`] or [`reply_with`](crate::reply_with).
    Request {
        /// Sequence number that the client chose. The response and all records of a stream repeat it.
        seq: u64,
        /// The decoded request. Never `handshake` or `auth`.
        request: Request,
    },
    /// Send these bytes, and log the warning.
    Reply {
        /// A complete encoded response.
        bytes: Vec<u8>,
        /// The text to log if the client sent a wrong token, or a command before it authenticated.
        warning: Option<&'static str>,
    },
    /// Log the reason and close the connection. This is the last step. Shut down the sending side first, and keep
    /// reading for a moment: closing a socket with unread bytes resets it, which can discard the last reply.
    Close(CloseReason),
}

/// Why the agent closes a connection.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloseReason {
    /// A request header is invalid. The client gets no response.
    #[error("failed to decode request header: {0}")]
    BadHeader(BadMessage),
    /// A request body is invalid. The client gets no response.
    #[error("Failed to evaluate request: decode failed: {0}")]
    BadBody(BadMessage),
    /// The first command was not `handshake`. The client has received an error response.
    #[error("Failed to evaluate request: Handshake required")]
    HandshakeRequired,
    /// The client sent [`WRONG_TOKENS_MAX`] wrong tokens. Each has received an error response.
    #[error("Failed to evaluate request: {WRONG_TOKENS_MAX} wrong tokens")]
    WrongTokens,
    /// The command does not exist. The client has received an error response.
    #[error("Failed to evaluate request: command '{}' not recognized", excerpt(.0))]
    UnknownCommand(Text),
}

impl Connection {
    /// Creates the state of a new connection. If the agent's `token` is empty, clients need not authenticate.
    pub fn new(token: impl Into<Text>) -> Self {
        let (token, decoder, stage) = (token.into(), FrameDecoder::default(), Stage::Header);
        Self { authenticated: token.is_empty(), token, decoder, stage, has_handshake: false, wrong_tokens: 0 }
    }

    /// Appends received bytes, in pieces of any size.
    pub fn receive(&mut self, bytes: &[u8]) {
        if !matches!(self.stage, Stage::Closed(_)) {
            self.decoder.receive(bytes);
        }
    }

    /// Returns the next step, or `None` if more bytes are needed or the connection is closed.
    pub fn next_step(&mut self) -> Option<Step> {
        self.next_step_with(|_| false)
    }

    /// Like [`next_step`](Self::next_step), for an agent that accepts several tokens. If a client that has
    /// not authenticated sends a token other than the one given to `new`, `is_token` decides whether it is
    /// valid. If so, the connection accepts only that token from then on.
    #[doc(hidden)]
    pub fn next_step_with(&mut self, is_token: impl Fn(&[u8]) -> bool) -> Option<Step> {
        self.advance(&is_token).unwrap_or_else(|reason| {
            (self.stage, self.decoder) = (Stage::Closed(None), FrameDecoder::default());
            Some(Step::Close(reason))
        })
    }

    /// Ends the connection after the client has closed its side, and after the last step. Returns the reason to log if
    /// the last request is incomplete.
    pub fn end(&mut self) -> Option<CloseReason> {
        let truncated = BadMessage::from(Malformed::Truncated);
        match mem::replace(&mut self.stage, Stage::Closed(None)) {
            Stage::Header => self.decoder.peek().map(|_| CloseReason::BadHeader(truncated)),
            Stage::Body { .. } | Stage::RejectedBody { .. } => Some(CloseReason::BadBody(truncated)),
            Stage::Closed(_) => None,
        }
    }

    /// Returns the number of wrong tokens sent before authentication. A server should delay its response to each.
    pub fn wrong_tokens(&self) -> u32 {
        self.wrong_tokens
    }

    /// Returns whether the client has completed the handshake and, if a token is set, authenticated. A server
    /// should close connections that are not admitted within a time limit.
    pub fn is_admitted(&self) -> bool {
        self.has_handshake && self.authenticated
    }

    fn advance(&mut self, is_token: &dyn Fn(&[u8]) -> bool) -> Result<Option<Step>, CloseReason> {
        loop {
            match self.stage {
                Stage::Header => {
                    let most = if self.is_admitted() { REQUEST_BYTES_MAX } else { EARLY_REQUEST_BYTES_MAX };
                    let bytes = next_record(&mut self.decoder, most).map_err(CloseReason::BadHeader)?;
                    let Some(bytes) = bytes else { return Ok(None) };
                    let (header, room) = (Value::decode(&mut Reader::new(bytes)), most - bytes.len());
                    let header = header.map_err(|error| CloseReason::BadHeader(error.into()))?;
                    if let Some(rejection) = self.check_header(header, room) {
                        return Ok(Some(rejection));
                    }
                }
                Stage::Body { command, seq, room } => {
                    let decoder = &mut self.decoder;
                    let bytes =
                        if command.has_body() { next_record(decoder, room) } else { Ok(Some(&[][..])) };
                    let Some(bytes) = bytes.map_err(CloseReason::BadBody)? else { return Ok(None) };
                    let request = command.decode_body(&mut Reader::new(bytes));
                    let request = request.map_err(|error| CloseReason::BadBody(error.into()))?;
                    self.stage = Stage::Header;
                    return Ok(Some(self.accept(seq, request, is_token)));
                }
                Stage::RejectedBody { room } => match self.decoder.next_value(room) {
                    Ok(Some(_)) => self.stage = Stage::Header,
                    incomplete => return incomplete.map(|_| None).map_err(CloseReason::BadBody),
                },
                Stage::Closed(ref mut reason) => return reason.take().map_or(Ok(None), Err),
            }
        }
    }

    /// Returns a step if the request is rejected, else `None`: its body follows.
    fn check_header(&mut self, header: RequestHeader, room: usize) -> Option<Step> {
        let (command, seq) = (Command::from_name(header.command.as_bytes()), header.seq);
        let (error, warning) = match command {
            _ if !self.has_handshake && command != Some(Command::Handshake) => {
                self.stage = Stage::Closed(Some(CloseReason::HandshakeRequired));
                ("Handshake required", None)
            }
            _ if !self.authenticated && !matches!(command, Some(Command::Handshake | Command::Auth)) => {
                if command.is_some_and(Command::has_body) {
                    self.stage = Stage::RejectedBody { room };
                }
                ("Authentication required", Some("Client sending commands before auth"))
            }
            None => {
                self.stage = Stage::Closed(Some(CloseReason::UnknownCommand(header.command)));
                ("Unsupported command", None)
            }
            Some(command) => {
                self.stage = Stage::Body { command, seq, room };
                return None;
            }
        };
        Some(Step::Reply { bytes: reply(seq, error), warning })
    }

    fn accept(&mut self, seq: u64, request: Request, is_token: &dyn Fn(&[u8]) -> bool) -> Step {
        let (error, warning) = match request {
            Request::Handshake(request) if request.version != VERSION => ("Unsupported IPC version", None),
            Request::Handshake(_) if self.has_handshake => ("Handshake already performed", None),
            Request::Handshake(_) => {
                self.has_handshake = true;
                ("", None)
            }
            // The comparison takes constant time, so its duration reveals only the length of the token.
            Request::Auth(auth) if auth.auth_key.as_bytes().ct_eq(self.token.as_bytes()).into() => {
                self.authenticated = true;
                ("", None)
            }
            Request::Auth(auth) if !self.authenticated && is_token(auth.auth_key.as_bytes()) => {
                self.token = auth.auth_key;
                self.authenticated = true;
                ("", None)
            }
            // A wrong token does not revoke an earlier authentication.
            Request::Auth(_) => {
                self.wrong_tokens += u32::from(!self.authenticated);
                if self.wrong_tokens >= WRONG_TOKENS_MAX {
                    self.stage = Stage::Closed(Some(CloseReason::WrongTokens));
                }
                ("Invalid authentication token", Some("Client sent a wrong token"))
            }
            request => return Step::Request { seq, request },
        };
        Step::Reply { bytes: reply(seq, error), warning }
    }
}

/// Takes the next record once it is complete. Any other type is rejected at its first byte, so that a string
/// that announces gigabytes is not buffered.
fn next_record(decoder: &mut FrameDecoder, room: usize) -> Result<Option<&[u8]>, BadMessage> {
    match decoder.peek() {
        None | Some(0x80..=0x9f | 0xc0 | 0xdc..=0xdf) => decoder.next_value(room),
        Some(0xc1) => Err(Malformed::Reserved.into()),
        Some(head) => Err(Malformed::WrongType(head).into()),
    }
}

/// Formats an unknown command name for the log: at most 64 characters, with control characters escaped.
fn excerpt(name: &Text) -> String {
    let shown = |c: char| if c.is_control() { c.escape_default().to_string() } else { c.to_string() };
    String::from_utf8_lossy(name.as_bytes()).chars().take(64).map(shown).collect()
}
