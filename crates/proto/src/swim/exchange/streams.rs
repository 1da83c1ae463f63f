//! The open streams: their states, their timeouts and their limits.
//!
//! ```text
//!   a peer dials:     Serving ──request──► Replying ──written──► closed
//!                        └──a full state──► Waiting ──its turn──► Serving
//!   this node dials:  Dialling ──connected──► Requesting ──reply, or a user message is written──► closed
//! ```
//!
//! A peer that has closed its side has either given up, or only says that its request is complete. Nothing but a write tells
//! which, because a closed socket answers it with a reset. So such a peer gets the first byte of its reply, and a moment later
//! the rest. Its state is merged only if that write succeeds.
//!
//! A stream leaves the table when it ends, and its timer is cancelled. Events of a closed stream may still
//! arrive, and are ignored.

use alloc::collections::BTreeMap;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::{fmt, mem};

use crate::swim::certificate::PeerCertificate;
use crate::swim::command::{CommandId, Failure, Outcome};
use crate::swim::config::Config;
use crate::swim::detector::ping::first_wait;
use crate::swim::env::Env;
use crate::swim::exchange::request::{Ended, IDENTIFY_SEQ, Purpose, Request};
use crate::swim::exchange::stream_limit::{StreamLimit, Usage, stream_to_close};
use crate::swim::exchange_error::ExchangeError;
use crate::swim::identity::{Address, Peer};
use crate::swim::link::sealer::STREAM_MESSAGE_MAX;
use crate::swim::log::{Severity, Topic};
use crate::swim::machine::{Output, StreamAction, StreamId};
use crate::swim::members::table::Members;
use crate::swim::message::{encode, local_source};
use crate::swim::time::Instant;
use crate::swim::timer::Timer;
use crate::wire::stream::StreamReader;
use crate::wire::swim::{ErrReply, Kind, Ping, UserHeader};

/// Push/pull replies written at the same time, as in memberlist.
const REPLIES_MAX: usize = 127;
/// Hosts without a known member share an eighth of [`crate::swim::Limits::max_stream_bytes`]: 16 MiB by
/// default, or about 60 full states of 2,000 members. That many states wait at a seed when many members
/// return at once. HashiCorp's Serf has no such limit.
const UNKNOWN_HOSTS_PART: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// The number of the stream that this node dialled last.
    last_dialled: u64,
}

#[derive(Debug)]
struct Stream {
    role: Role,
    reader: StreamReader,
    /// Whether the whole message of the peer has arrived, and is handled in steps.
    has_message: bool,
    /// Whether the peer has closed its side after its message.
    has_ended: bool,
    /// The peer. Its name is unknown if the peer dialled this node.
    peer: Peer,
    /// See [`Request::began`].
    began: Instant,
    certificate: Option<Arc<dyn PeerCertificate>>,
}

#[derive(Debug)]
enum Role {
    /// A peer dialled this node, and its request is not complete yet.
    Serving,
    /// The full state of the peer waits for its turn.
    Waiting,
    /// The peer has closed its side, and has been sent the first byte of the reply. Holds the other bytes.
    Testing(Vec<u8>),
    /// This node writes its reply. Then the stream is closed.
    Replying,
    /// This node dials, and sends this message once connected. It is empty for a push/pull.
    Dialling { purpose: Purpose, message: Vec<u8> },
    /// This node writes its request, or waits for the reply.
    Requesting(Purpose),
}

/// A dialled stream that is ready for its request.
#[derive(Debug)]
pub(crate) struct Connected {
    pub(crate) purpose: Purpose,
    pub(crate) peer: Peer,
    /// The request. It is empty for a push/pull, whose state is built only now so that it is current.
    pub(crate) message: Vec<u8>,
    /// See [`Request::began`].
    pub(crate) began: Instant,
}

impl Stream {
    fn new(role: Role, reader: StreamReader, peer: Peer, began: Instant) -> Self {
        Self { role, reader, has_message: false, has_ended: false, peer, began, certificate: None }
    }

    /// Whether the stream ends as soon as this node's message is written.
    fn ends_when_written(&self) -> bool {
        matches!(self.role, Role::Replying | Role::Requesting(Purpose::User(_) | Purpose::Bulk(_)))
    }

    /// The request of a stream that this node has dialled.
    fn into_request(self, id: StreamId) -> Option<Request> {
        let (Role::Dialling { purpose, .. } | Role::Requesting(purpose)) = self.role else { return None };
        let has_connected = matches!(self.role, Role::Requesting(_));
        Some(Request { stream: id, purpose, peer: self.peer, began: self.began, has_connected })
    }

    /// How much the stream `id` uses of the resource that `limit` restricts.
    fn usage(&self, id: StreamId, limit: StreamLimit) -> usize {
        match limit {
            StreamLimit::Streams => 1,
            StreamLimit::Replies => usize::from(matches!(self.role, Role::Testing(_) | Role::Replying)),
            StreamLimit::Bytes { receiver, more } if receiver == id => self.reader.buffered() + more,
            StreamLimit::Bytes { .. } => self.reader.buffered(),
        }
    }
}

impl Streams {
    // Streams that this node dials.

    /// Dials a peer for a push/pull. `began` is the start of the whole exchange.
    pub(crate) fn dial_push_pull(
        &mut self,
        env: &mut Env,
        peer: Peer,
        purpose: Purpose,
        began: Instant,
    ) -> StreamId {
        env.stats.streams_dialled += 1;
        let role = Role::Dialling { purpose, message: Vec::new() };
        self.dial(env, peer, role, began, default_deadline(env))
    }

    /// Dials a peer of a join. If its name is known, a ping verifies the name before the push/pull.
    pub(crate) fn dial_for_join(&mut self, env: &mut Env, join: CommandId, peer: Peer) {
        if peer.name().is_empty() || env.config().disable_stream_pings {
            self.dial_push_pull(env, peer, Purpose::Join(join), env.now());
        } else {
            env.stats.streams_dialled += 1;
            self.dial_ping(env, peer, Purpose::Identify(join), default_deadline(env));
        }
    }

    /// Dials a peer for the ping that verifies a claim.
    pub(crate) fn dial_for_verification(&mut self, env: &mut Env, peer: Peer) {
        self.dial_ping(env, peer, Purpose::Verify, default_deadline(env));
    }

    /// Dials a peer for a ping. A node with another name does not answer.
    pub(crate) fn dial_ping(
        &mut self,
        env: &mut Env,
        peer: Peer,
        purpose: Purpose,
        due: Instant,
    ) -> StreamId {
        let seq = if let Purpose::Ping(seq) = purpose { seq } else { IDENTIFY_SEQ };
        let ping = Ping { seq, node: peer.name(), source: local_source(env.config()), ..Ping::default() };
        let role = Role::Dialling { purpose, message: encode(Kind::Ping, &ping) };
        self.dial(env, peer, role, env.now(), due)
    }

    /// Dials a peer for a user message. The command fails at once if the message is too long.
    pub(crate) fn dial_for_message(&mut self, env: &mut Env, id: CommandId, peer: Peer, bytes: &[u8]) {
        if bytes.len() > STREAM_MESSAGE_MAX {
            return env.finish_command(id, Outcome::Failed(Failure::MessageTooLong(bytes.len())));
        }

        self.dial_with_message(env, Purpose::User(id), peer, bytes);
    }

    /// Dials a peer for a user message that is within the limit.
    pub(crate) fn dial_with_message(&mut self, env: &mut Env, purpose: Purpose, peer: Peer, bytes: &[u8]) {
        let mut message = encode(Kind::User, &UserHeader { len: bytes.len() as i64 });
        message.extend_from_slice(bytes);
        let role = Role::Dialling { purpose, message };
        self.dial(env, peer, role, env.now(), default_deadline(env));
    }

    fn dial(&mut self, env: &mut Env, peer: Peer, role: Role, began: Instant, due: Instant) -> StreamId {
        self.last_dialled += 2;
        let id = StreamId(self.last_dialled);
        env.timers.set(Timer::Stream(id), due);
        emit(env, id, StreamAction::Dial { to: peer.addr.clone(), node: peer.name.clone() });

        let reader = StreamReader::new(false);
        self.open.insert(id, Stream::new(role, reader, peer, began));
        id
    }

    /// The sequence number of the ping for which a stream is being dialled.
    pub(crate) fn dialled_ping(&self, id: StreamId) -> Option<u32> {
        match self.open.get(&id)?.role {
            Role::Dialling { purpose: Purpose::Ping(seq), .. } => Some(seq),
            _ => None,
        }
    }

    /// Records that a dialled stream is connected. [`Streams::write_request`] must follow.
    pub(crate) fn mark_connected(&mut self, env: &mut Env, id: StreamId) -> Option<Connected> {
        let stream = self.open.get_mut(&id)?;
        let Role::Dialling { purpose, message } = &mut stream.role else { return None };
        let connected = Connected {
            purpose: *purpose,
            peer: stream.peer.clone(),
            message: mem::take(message),
            began: stream.began,
        };

        stream.role = Role::Requesting(connected.purpose);
        if connected.purpose.is_push_pull() {
            restart_timeout(env, id);
        }
        Some(connected)
    }

    pub(crate) fn write_request(&self, env: &mut Env, id: StreamId, sealed: Vec<u8>) {
        emit(env, id, StreamAction::Write(sealed));
    }

    // Streams that peers dial.

    /// Adds a stream that a peer has opened. [`StreamLimit::Streams`] must be enforced afterwards.
    pub(crate) fn accept(&mut self, env: &mut Env, id: StreamId, from: Address) {
        env.stats.streams_accepted += 1;
        if self.open.contains_key(&id) {
            // The driver used a number twice. The existing stream continues.
            return;
        }
        if !is_accepted(id) {
            return emit(env, id, StreamAction::Abort);
        }

        restart_timeout(env, id);
        let peer = Peer { addr: from, name: None };
        self.open.insert(id, Stream::new(Role::Serving, StreamReader::new(true), peer, env.now()));
    }

    /// Lets a full state wait for its turn. That lasts at most half of the peer's timeout, so that no reply is built for a
    /// peer that is about to give up. A joining peer then tries again.
    pub(crate) fn queue(&mut self, env: &mut Env, id: StreamId, reader: StreamReader) {
        if let Some(stream) = self.open.get_mut(&id) {
            (stream.role, stream.reader) = (Role::Waiting, reader);
            env.set_timer(Timer::Stream(id), env.config().stream_timeout / 2);
        }
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.open.values().any(|stream| matches!(stream.role, Role::Waiting))
    }

    /// Returns the oldest stream that waits.
    pub(crate) fn admit_next(&mut self, env: &mut Env) -> Option<StreamId> {
        let (id, stream) = self.open.iter_mut().find(|(_, stream)| matches!(stream.role, Role::Waiting))?;
        stream.role = Role::Serving;
        restart_timeout(env, *id);
        Some(*id)
    }

    /// Removes the full state that a stream of a peer holds, and returns it with the peer's address.
    pub(crate) fn take_state(&mut self, id: StreamId) -> Option<(Address, StreamReader)> {
        let stream = self.open.get_mut(&id).filter(|stream| stream.reader.message().is_some())?;
        Some((stream.peer.addr.clone(), mem::take(&mut stream.reader)))
    }

    /// Whether the peer has closed its side, and may have given up.
    pub(crate) fn has_ended(&self, id: StreamId) -> bool {
        self.open.get(&id).is_some_and(|stream| stream.has_ended)
    }

    /// Whether all of the reply has been passed to the driver.
    pub(crate) fn is_replying(&self, id: StreamId) -> bool {
        self.open.get(&id).is_some_and(|stream| matches!(stream.role, Role::Replying))
    }

    /// The address of the peer, if this node waits for its request.
    pub(crate) fn client(&self, id: StreamId) -> Option<Address> {
        let stream = self.open.get(&id)?;
        if matches!(stream.role, Role::Serving) { Some(stream.peer.addr.clone()) } else { None }
    }

    /// Writes a reply. The stream is closed afterwards. If it still holds the peer's state, only the first
    /// byte is written for now, to test whether the peer has given up.
    pub(crate) fn write_reply(&mut self, env: &mut Env, id: StreamId, mut sealed: Vec<u8>) {
        let Some(stream) = self.open.get_mut(&id) else { return };
        if matches!(stream.role, Role::Serving) && stream.reader.message().is_some() {
            stream.role = Role::Testing(sealed.split_off(1));
            env.set_timer(Timer::Stream(id), env.wait(first_wait(env.config())));
        } else {
            stream.role = Role::Replying;
            restart_timeout(env, id);
        }
        emit(env, id, StreamAction::Write(sealed));
    }

    // All streams.

    pub(crate) fn certificate(&self, id: StreamId) -> Option<Arc<dyn PeerCertificate>> {
        self.open.get(&id)?.certificate.clone()
    }

    pub(crate) fn set_certificate(&mut self, id: StreamId, certificate: Arc<dyn PeerCertificate>) {
        if let Some(stream) = self.open.get_mut(&id) {
            stream.certificate = Some(certificate);
        }
    }

    /// Whether received bytes are read. Otherwise they are ignored.
    pub(crate) fn is_reading(&self, id: StreamId) -> bool {
        self.open.get(&id).is_some_and(|stream| {
            !stream.has_message && matches!(stream.role, Role::Serving | Role::Requesting(_))
        })
    }

    /// Whether a complete reply has yet to be processed. The reply stays valid even if the connection breaks.
    pub(crate) fn has_unhandled_reply(&self, id: StreamId) -> bool {
        self.open.get(&id).is_some_and(|stream| stream.has_message && !is_accepted(id))
    }

    pub(crate) fn is_open(&self, id: StreamId) -> bool {
        self.open.contains_key(&id)
    }

    /// Records that the message of the peer is complete. Further bytes and the end of the stream are ignored.
    pub(crate) fn end_reading(&mut self, env: &mut Env, id: StreamId) {
        if let Some(stream) = self.open.get_mut(&id) {
            stream.has_message = true;
            restart_timeout(env, id);
        }
    }

    /// Removes the reader of a stream. A complete message borrows it while its handler uses the table.
    pub(crate) fn take_reader(&mut self, id: StreamId) -> Option<StreamReader> {
        Some(mem::take(&mut self.open.get_mut(&id)?.reader))
    }

    /// Takes back a reader whose message is incomplete, or must wait.
    pub(crate) fn restore_reader(&mut self, id: StreamId, reader: StreamReader) {
        if let Some(stream) = self.open.get_mut(&id) {
            stream.reader = reader;
        }
    }

    /// Handles the report that all bytes are written.
    pub(crate) fn handle_written(&mut self, env: &mut Env, id: StreamId) -> Option<Ended> {
        let stream = self.open.get(&id)?;
        if stream.ends_when_written() {
            let request = self.close(env, id)?;
            return Some(request.end(env, Ok(())));
        }

        if matches!(stream.role, Role::Requesting(purpose) if purpose.is_push_pull()) {
            restart_timeout(env, id);
        }
        None
    }

    /// Handles the report that the peer has closed its sending side.
    pub(crate) fn handle_end(&mut self, env: &mut Env, id: StreamId) -> Option<Ended> {
        // A client may close its side while this node writes the reply. A peer may also read a user message
        // and close the stream before the driver reports the message as written.
        let stream = self.open.get_mut(&id)?;
        if stream.ends_when_written() || stream.has_message {
            stream.has_ended = true;
            return None;
        }
        emit(env, id, StreamAction::Close);
        self.fail(env, id, ExchangeError::Closed)
    }

    pub(crate) fn time_out(&mut self, env: &mut Env, id: StreamId) -> Option<Ended> {
        let stream = self.open.get_mut(&id)?;
        let error = match &mut stream.role {
            Role::Testing(rest) => {
                let rest = mem::take(rest);
                self.write_reply(env, id, rest);
                return None;
            }
            Role::Dialling { .. } => ExchangeError::DialTimeout(stream.peer.addr.clone()),
            _ => ExchangeError::Timeout,
        };
        env.stats.slow_streams += 1;
        self.abort_with(env, id, error)
    }

    /// Closes a stream whose exchange is complete. Returns its request if this node has dialled it.
    pub(crate) fn close(&mut self, env: &mut Env, id: StreamId) -> Option<Request> {
        let stream = self.remove(env, id)?;
        emit(env, id, StreamAction::Close);
        stream.into_request(id)
    }

    /// Aborts a stream that is no longer needed. It has no result.
    pub(crate) fn abort(&mut self, env: &mut Env, id: StreamId) {
        if self.remove(env, id).is_some() {
            emit(env, id, StreamAction::Abort);
        }
    }

    /// Aborts an open stream because of an error.
    pub(crate) fn abort_with(&mut self, env: &mut Env, id: StreamId, error: ExchangeError) -> Option<Ended> {
        emit(env, id, StreamAction::Abort);
        self.fail(env, id, error)
    }

    /// Removes a stream that has ended before the expected message arrived.
    pub(crate) fn fail(&mut self, env: &mut Env, id: StreamId, mut error: ExchangeError) -> Option<Ended> {
        let stream = self.remove(env, id)?;
        let is_eof = error == ExchangeError::Closed;
        match stream.role {
            Role::Serving if is_eof && stream.reader.buffered() == 0 => {}
            Role::Serving | Role::Waiting | Role::Testing(_) | Role::Replying => {
                if is_eof {
                    env.stats.bad_streams += 1;
                }
                report_bad_request(env, &stream.peer.addr, &error);
            }
            // A node does not answer a ping for another name.
            Role::Requesting(Purpose::Identify(_)) if is_eof => {
                error = ExchangeError::OtherNode(stream.peer.name().into());
            }
            Role::Dialling { .. } | Role::Requesting(_) => {}
        }

        let request = stream.into_request(id)?;
        Some(request.end(env, Err(error)))
    }

    fn remove(&mut self, env: &mut Env, id: StreamId) -> Option<Stream> {
        let stream = self.open.remove(&id)?;
        env.timers.cancel(Timer::Stream(id));
        Some(stream)
    }

    // Limits.

    /// Whether a limit may be exceeded. Then [`Streams::enforce`] must follow.
    pub(crate) fn may_exceed(&self, config: &Config, limit: StreamLimit) -> bool {
        match limit {
            StreamLimit::Streams => self.accepted(limit).count() > config.limits.max_streams,
            StreamLimit::Replies => self.total(limit) >= REPLIES_MAX,
            StreamLimit::Bytes { .. } => {
                self.total(limit) > config.limits.max_stream_bytes / UNKNOWN_HOSTS_PART
            }
        }
    }

    /// Closes accepted streams until a limit is kept. `members` must have its index of hosts.
    pub(crate) fn enforce(&mut self, env: &mut Env, members: &Members, limit: StreamLimit) {
        match limit {
            StreamLimit::Streams | StreamLimit::Replies => {
                self.close_one(env, members, limit);
            }
            StreamLimit::Bytes { .. } => {
                while !self.buffers_fit(env.config(), members, limit) && self.close_one(env, members, limit) {
                }
            }
        }
    }

    /// There is one limit for the bytes of all streams together, and a lower one for streams from hosts
    /// without a known member.
    fn buffers_fit(&self, config: &Config, members: &Members, limit: StreamLimit) -> bool {
        let max = config.limits.max_stream_bytes;
        let unknown = self.accepted(limit).filter(|usage| !members.has_host(usage.peer));
        let unknown: usize = unknown.map(|usage| usage.amount).sum();
        self.total(limit) <= max && unknown <= max / UNKNOWN_HOSTS_PART
    }

    /// Closes the accepted stream that [`stream_to_close`] chooses. Returns false if no such stream uses the
    /// limited resource.
    fn close_one(&mut self, env: &mut Env, members: &Members, limit: StreamLimit) -> bool {
        let Some(id) = stream_to_close(self.accepted(limit), |peer| members.has_host(peer)) else {
            return false;
        };
        let from = self.open[&id].peer.addr.clone();
        self.abort(env, id);

        env.stats.dropped_streams += 1;
        let text = format_args!("stream closed: {} from={from}", limit.reason());
        env.log(Severity::Warn, Topic::Limit, text);
        true
    }

    /// What all streams together use of a limited resource.
    fn total(&self, limit: StreamLimit) -> usize {
        self.open.iter().map(|(id, stream)| stream.usage(*id, limit)).sum()
    }

    /// What each stream that a peer opened uses of a limited resource.
    fn accepted(&self, limit: StreamLimit) -> impl Iterator<Item = Usage<'_>> {
        let accepted = self.open.iter().filter(|(id, _)| is_accepted(**id));
        accepted.map(move |(&id, stream)| Usage {
            id,
            peer: &stream.peer.addr,
            amount: stream.usage(id, limit),
        })
    }
}

pub(crate) fn report_bad_request(env: &mut Env, from: &Address, error: impl fmt::Display) {
    env.log(Severity::Error, Topic::BadStream, format_args!("failed to receive: {error} from={from}"));
}

pub(crate) fn encode_error(error: impl fmt::Display) -> Vec<u8> {
    encode(Kind::Err, &ErrReply { error: error.to_string().as_bytes() })
}

/// Streams that peers opened have odd numbers.
fn is_accepted(id: StreamId) -> bool {
    !id.0.is_multiple_of(2)
}

fn default_deadline(env: &Env) -> Instant {
    env.now() + env.config().stream_timeout
}

fn restart_timeout(env: &mut Env, id: StreamId) {
    env.set_timer(Timer::Stream(id), env.config().stream_timeout);
}

fn emit(env: &mut Env, id: StreamId, action: StreamAction) {
    env.emit(Output::Stream { id, action });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::fixtures::{address, config, env, env_with, outputs, peer, view};

    const FIRST_DIALLED: StreamId = StreamId(2);

    #[test]
    fn end_of_an_identifying_stream_means_another_node() {
        let mut env = env();
        let mut streams = Streams::default();
        streams.dial_for_join(&mut env, CommandId(1), peer(1));
        streams.mark_connected(&mut env, FIRST_DIALLED).unwrap();

        let ended = streams.handle_end(&mut env, FIRST_DIALLED).unwrap();

        assert_eq!(ended.request.purpose, Purpose::Identify(CommandId(1)));
        assert_eq!(ended.result, Err(ExchangeError::OtherNode("n1".into())));
        assert!(streams.open.is_empty() && env.timers.first().is_none());
    }

    #[test]
    fn user_message_succeeds_when_written_even_if_the_peer_closes_first() {
        let mut env = env();
        let mut streams = Streams::default();
        streams.dial_for_message(&mut env, CommandId(1), peer(1), b"hello");
        streams.mark_connected(&mut env, FIRST_DIALLED).unwrap();

        assert!(streams.handle_end(&mut env, FIRST_DIALLED).is_none());
        assert_eq!(streams.handle_written(&mut env, FIRST_DIALLED).unwrap().result, Ok(()));
    }

    #[test]
    fn stream_of_an_unknown_host_is_closed_at_the_limit() {
        let mut config = config();
        config.limits.max_streams = 1;
        let mut env = env_with(config);
        let mut view = view(&mut env, 2);
        view.index_hosts();
        let mut streams = Streams::default();

        streams.accept(&mut env, StreamId(1), address(1));
        assert!(!streams.may_exceed(env.config(), StreamLimit::Streams));
        streams.accept(&mut env, StreamId(3), address(9));
        assert!(streams.may_exceed(env.config(), StreamLimit::Streams));
        streams.enforce(&mut env, view.members(), StreamLimit::Streams);

        assert!(matches!(
            outputs(&mut env)[0],
            Output::Stream { id: StreamId(3), action: StreamAction::Abort }
        ));
        assert!(streams.is_reading(StreamId(1)));
    }
}
