//! Exchanges over streams: one request, at most one reply, then the server closes the stream. Streams carry
//! push/pulls, pings where datagrams are lost, and user messages that need reliable delivery.
//!
//! A stream is removed from the table while an event is handled, and inserted again only if the handler
//! returns it. So no code path can leave a finished stream in the table.

use crate::prelude::*;
use crate::swim::{
    Address, CommandId, Cx, ExchangeError, ExchangeResult, Failure, Gossip, Instant, Origin, Outcome, Output,
    Peer, PeerCertificate, Severity, StreamAction, StreamEvent, StreamId, StreamPort, Timer, Topic,
    UNKNOWN_HOSTS_PART, encode, stream_to_close,
};
use crate::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use crate::wire::swim::{Ack, ErrReply, Ping, UserHeader};
use crate::wire::{Codecs, Compression, Kind};

/// Largest message that is sent, in bytes before encryption. Encrypted, it stays below the peers' limit of 20 MiB.
const MESSAGE_MAX: usize = (20 << 20) - 64;
/// Longest error text accepted from a peer, in bytes.
const ERROR_TEXT_MAX: usize = 512;
/// Push/pull replies written at the same time, as in memberlist.
const REPLIES_MAX: usize = 127;
/// Sequence number of a ping that only verifies a peer's name. Not random, as the ack arrives on the same stream.
const IDENTIFY_SEQ: u32 = 1;

/// The result of a handler: the exchange, unless it has ended.
type Continued = Option<Exchange>;

#[derive(Debug)]
pub(crate) struct Exchange {
    id: StreamId,
    role: Role,
    reader: StreamReader,
    /// The peer. Its name is unknown if the peer dialled this node.
    peer: Peer,
    /// When this node dialled. The streams of a join to one peer count as one exchange.
    began: Instant,
    certificate: Option<Arc<dyn PeerCertificate>>,
}

#[derive(Debug)]
enum Role {
    /// A peer dialled this node, and its request is not complete yet.
    Serving,
    /// This node writes its reply. Then the stream is closed.
    Replying,
    /// This node dials, and sends this request once connected. A push/pull builds its request only then.
    Dialling(Purpose, Vec<u8>),
    /// This node writes its request, or waits for the reply.
    Requesting(Purpose),
}

/// Why this node dials a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A periodic push/pull with a random member.
    Sync,
    /// The ping before the push/pull of a join: another node than the named peer may use the address now.
    Identify(CommandId),
    /// The push/pull of a join.
    Join(CommandId),
    /// A ping of a probe or of an observer's check, with its sequence number.
    Ping(u32),
    /// A ping that verifies a claim (`peer_certificate.rs`).
    Verify,
    User(CommandId),
}

impl Gossip {
    /// Dials a peer for a push/pull. The request is built after the stream connects, so that it is current.
    pub(crate) fn push_pull(&mut self, cx: &Cx<'_>, peer: Peer, purpose: Purpose, began: Instant) {
        self.stats.streams_dialled += 1;
        self.dial(began, peer, Role::Dialling(purpose, Vec::new()), cx.now + self.config.stream_timeout);
    }

    /// Pings a peer over a stream. A node with another name does not answer.
    pub(crate) fn stream_ping(&mut self, now: Instant, to: Peer, purpose: Purpose, due: Instant) -> StreamId {
        let seq = if let Purpose::Ping(seq) = purpose { seq } else { IDENTIFY_SEQ };
        let ping = Ping { seq, node: to.name(), source: self.source(), ..Ping::default() };
        let request = encode(Kind::Ping, &ping);
        self.dial(now, to, Role::Dialling(purpose, request), due)
    }

    pub(crate) fn send_user_reliably(&mut self, cx: &mut Cx<'_>, id: CommandId, to: Peer, message: &[u8]) {
        if message.len() > MESSAGE_MAX {
            return self.done(id, Outcome::Failed(Failure::MessageTooLong(message.len())));
        }
        let mut request = encode(Kind::User, &UserHeader { len: message.len() as i64 });
        request.extend_from_slice(message);
        let due = cx.now + self.config.stream_timeout;
        self.dial(cx.now, to, Role::Dialling(Purpose::User(id), request), due);
    }

    fn dial(&mut self, began: Instant, peer: Peer, role: Role, due: Instant) -> StreamId {
        let id = StreamId(self.next_stream);
        self.next_stream += 2;
        self.timers.set(Timer::Stream(id), due);
        self.stream_action(id, StreamAction::Dial { to: peer.addr.clone(), node: peer.name.clone() });
        let reader = StreamReader::new(false);
        self.streams.insert(id, Exchange { id, role, reader, peer, began, certificate: None });
        id
    }

    pub(crate) fn stream_event(&mut self, cx: &mut Cx<'_>, id: StreamId, event: StreamEvent<'_>) {
        if let StreamEvent::Accepted { from } = event {
            return self.accepted(cx, id, from);
        }
        // Events of a closed stream may still arrive.
        let Some(exchange) = self.streams.remove(&id) else { return };
        cx.certificate.clone_from(&exchange.certificate);
        let expects_no_data = matches!(exchange.role, Role::Replying | Role::Requesting(Purpose::User(_)));
        let continued = match event {
            StreamEvent::Accepted { .. } => None,
            StreamEvent::Certificate(peer) => Some(Exchange { certificate: Some(peer), ..exchange }),
            StreamEvent::Connected => self.connected(cx, exchange),
            StreamEvent::Data(bytes) => self.data(cx, exchange, bytes),
            StreamEvent::Written if expects_no_data => {
                self.stream_action(id, StreamAction::Close);
                self.ended(cx, &exchange, Ok(()))
            }
            StreamEvent::Written => {
                if let Role::Requesting(Purpose::Sync | Purpose::Join(_)) = exchange.role {
                    self.restart_timeout(cx, id);
                }
                Some(exchange)
            }
            // A client may close its side while this node writes the reply. A peer may also read a user
            // message and close the stream before the driver reports the message as written.
            StreamEvent::Ended if expects_no_data => Some(exchange),
            StreamEvent::Ended => {
                self.stream_action(id, StreamAction::Close);
                self.broken(cx, &exchange, ExchangeError::Closed)
            }
            StreamEvent::Failed(error) => self.broken(cx, &exchange, ExchangeError::Io(error)),
            StreamEvent::Refused(error) => {
                self.broken(cx, &exchange, ExchangeError::ConnectionRefused(error));
                if let Role::Dialling(Purpose::Ping(seq), _) = exchange.role {
                    self.stream_refused(cx, seq);
                }
                None
            }
        };
        match continued {
            Some(exchange) => drop(self.streams.insert(id, exchange)),
            None => self.timers.cancel(Timer::Stream(id)),
        }
    }

    fn accepted(&mut self, cx: &mut Cx<'_>, id: StreamId, from: Address) {
        self.stats.streams_accepted += 1;
        if self.streams.contains_key(&id) {
            // The driver used a number twice. The existing stream continues.
            return;
        }
        if id.0.is_multiple_of(2) {
            return self.stream_action(id, StreamAction::Abort);
        }
        self.restart_timeout(cx, id);
        let (role, reader, peer) = (Role::Serving, StreamReader::new(true), Peer { addr: from, name: None });
        self.streams.insert(id, Exchange { id, role, reader, peer, began: cx.now, certificate: None });
        if self.accepted_streams().count() > self.config.limits.max_streams {
            self.close_one(cx, "too many streams are open", |_| 1);
        }
    }

    /// The streams that peers opened. They have odd numbers.
    fn accepted_streams(&self) -> impl Iterator<Item = &Exchange> {
        self.streams.values().filter(|exchange| !exchange.id.0.is_multiple_of(2))
    }

    /// Closes one accepted stream, chosen by [`stream_to_close`]. `amount` returns how much a stream uses of
    /// the resource that `reason` names. Returns false if no stream uses any.
    fn close_one(&mut self, cx: &Cx<'_>, reason: &str, amount: impl Fn(&Exchange) -> usize) -> bool {
        self.members.index_hosts();
        let streams = self.accepted_streams().map(|e| (e.id, &e.peer.addr, amount(e)));
        let Some(id) = stream_to_close(streams, |peer| self.members.has_host(peer)) else { return false };
        let from = self.streams[&id].peer.addr.clone();
        self.abort(id);
        self.stats.dropped_streams += 1;
        let text = format_args!("stream closed: {reason} from={from}");
        self.notice(cx.now, Severity::Warn, Topic::Limit, text);
        true
    }

    /// Closes streams while they buffer too many bytes, now that `id` has received `more`. There is one limit
    /// for all streams together, and a lower one for streams from hosts without a known member.
    fn limit_buffers(&mut self, cx: &Cx<'_>, id: StreamId, more: usize) {
        let max = self.config.limits.max_stream_bytes;
        let buffered = |e: &Exchange| e.reader.buffered() + if e.id == id { more } else { 0 };
        loop {
            self.members.index_hosts();
            let all: usize = self.streams.values().map(buffered).sum();
            let unknown = self.accepted_streams().filter(|e| !self.members.has_host(&e.peer.addr));
            let unknown: usize = unknown.map(buffered).sum();
            let fits = all <= max && unknown <= max / UNKNOWN_HOSTS_PART;
            if fits || !self.close_one(cx, "streams buffer too many bytes", buffered) {
                return;
            }
        }
    }

    fn connected(&mut self, cx: &mut Cx<'_>, mut exchange: Exchange) -> Continued {
        let Role::Dialling(purpose, mut request) = exchange.role else { return Some(exchange) };
        exchange.role = Role::Requesting(purpose);
        let member = self.find_at(&exchange.peer);
        if let Some(slot) = member {
            self.members.stream_ports.insert(slot, StreamPort::Answers);
        }
        if let Purpose::Ping(seq) = purpose {
            // The process of the member is running.
            self.take_check(seq);
        }
        if matches!(purpose, Purpose::Sync | Purpose::Join(_)) {
            request = self.local_state(cx, purpose != Purpose::Sync, self.config.codecs());
            self.restart_timeout(cx, exchange.id);
        }
        if request.len() > MESSAGE_MAX {
            self.stream_action(exchange.id, StreamAction::Abort);
            return self.broken(cx, &exchange, ExchangeError::StateTooLarge);
        }
        // Only a periodic push/pull uses the codecs that the member reported. The peer of a join may be
        // another node than before, and a request without a reply would fail unnoticed.
        let codecs = member.filter(|_| purpose == Purpose::Sync).map(|slot| self.members[slot].codecs);
        self.write(exchange.id, &request, true, codecs.unwrap_or(Codecs::NONE));
        Some(exchange)
    }

    fn restart_timeout(&mut self, cx: &Cx<'_>, id: StreamId) {
        self.timers.set(Timer::Stream(id), cx.now + self.config.stream_timeout);
    }

    fn data(&mut self, cx: &mut Cx<'_>, mut exchange: Exchange, bytes: &[u8]) -> Continued {
        if matches!(exchange.role, Role::Replying | Role::Dialling(..)) {
            return Some(exchange);
        }
        let (id, received) = (exchange.id, exchange.reader.buffered() + bytes.len());
        let buffered: usize = self.streams.values().map(|e| e.reader.buffered()).sum();
        if buffered + received > self.config.limits.max_stream_bytes / UNKNOWN_HOSTS_PART {
            self.streams.insert(id, exchange);
            self.limit_buffers(cx, id, bytes.len());
            // This stream may be closed now, too.
            exchange = self.streams.remove(&id)?;
        }
        let is_serving = matches!(exchange.role, Role::Serving);
        let mut reader = mem::take(&mut exchange.reader);
        let message = reader.push(bytes, &self.keyring.inbound(&self.config), &mut self.compressor);
        if let Ok(Some(StreamMessage::PushPull(_))) = message {
            self.stats.states_received += 1;
            self.stats.state_bytes_received += received as u64;
        }
        match message {
            Ok(None) => Some(Exchange { reader, ..exchange }),
            Ok(Some(message)) if is_serving => self.serve(cx, exchange, message),
            Ok(Some(message)) => {
                self.stream_action(id, StreamAction::Close);
                self.replied(cx, exchange, message)
            }
            Err(error) => {
                self.stats.bad_streams += 1;
                if is_serving && error.reply {
                    self.bad_stream(cx, error.reason, &exchange);
                    return self.reply(cx, exchange, &error_reply(error.reason), Codecs::NONE);
                }
                self.stream_action(id, StreamAction::Abort);
                self.broken(cx, &exchange, error.reason.into())
            }
        }
    }

    fn bad_stream(&mut self, cx: &Cx<'_>, error: impl fmt::Display, exchange: &Exchange) {
        let text = format_args!("failed to receive: {error} from={}", exchange.peer.addr);
        self.notice(cx.now, Severity::Error, Topic::BadStream, text);
    }

    /// Handles a request, and writes the reply if there is one.
    fn serve(&mut self, cx: &mut Cx<'_>, exchange: Exchange, request: StreamMessage<'_>) -> Continued {
        let from = &exchange.peer.addr;
        match request {
            StreamMessage::Ping(ping) => {
                if self.check_ping_target(cx, &ping, from) {
                    // A peer that only verifies the name exchanges states next.
                    if ping.seq != IDENTIFY_SEQ {
                        self.pinged_over_stream(cx, from, &ping);
                    }
                    let ack = encode(Kind::Ack, &Ack { seq: ping.seq, ..Ack::default() });
                    return self.reply(cx, exchange, &ack, Codecs::NONE);
                }
            }
            StreamMessage::User([]) => {}
            StreamMessage::User(bytes) => cx.notify_message(from, bytes),
            StreamMessage::PushPull(remote) => {
                let replying = |e: &Exchange| usize::from(matches!(e.role, Role::Replying));
                if self.streams.values().map(replying).sum::<usize>() >= REPLIES_MAX {
                    self.close_one(cx, "too many push/pull replies are being written", replying);
                }
                cx.connected_host = Some(from.clone());
                // Build the reply before the merge, so that it does not repeat the peer's own state.
                let mut codecs = remote.codecs;
                let mut reply = self.local_state(cx, remote.join, self.codecs_for(codecs));
                if let Err(error) = self.merge(cx, &remote, false) {
                    let text = format_args!("Failed push/pull merge: {error} from={from}");
                    self.notice(cx.now, Severity::Error, Topic::PushPull, text);
                    if matches!(error, ExchangeError::MergeRefused(_)) && cx.delegate.explains_refusals() {
                        (reply, codecs) = (error_reply(error), Codecs::NONE);
                    }
                }
                if reply.len() <= MESSAGE_MAX {
                    return self.reply(cx, exchange, &reply, codecs);
                }
            }
            StreamMessage::Ack(_) | StreamMessage::Err(_) => {
                self.stats.bad_streams += 1;
                self.bad_stream(cx, "expected a request, got a reply", &exchange);
            }
        }
        self.stream_action(exchange.id, StreamAction::Close);
        None
    }

    /// Writes a reply. The stream is closed afterwards.
    fn reply(&mut self, cx: &Cx<'_>, exchange: Exchange, reply: &[u8], codecs: Codecs) -> Continued {
        self.write(exchange.id, reply, false, codecs);
        self.restart_timeout(cx, exchange.id);
        Some(Exchange { role: Role::Replying, ..exchange })
    }

    /// Handles the reply to a request of this node.
    fn replied(&mut self, cx: &mut Cx<'_>, exchange: Exchange, reply: StreamMessage<'_>) -> Continued {
        let Role::Requesting(purpose) = exchange.role else { return None };
        let result = match (purpose, reply) {
            (Purpose::Identify(join), StreamMessage::Ack(_)) => {
                self.push_pull(cx, exchange.peer, Purpose::Join(join), exchange.began);
                return None;
            }
            (Purpose::Ping(seq), StreamMessage::Ack(ack)) if ack.seq == seq => Ok(()),
            (Purpose::Verify, StreamMessage::Ack(_)) => Ok(()),
            (Purpose::Sync | Purpose::Join(_), StreamMessage::PushPull(mut remote)) => {
                // The peer listens on a dialled address. The address of an accepted stream has a temporary port.
                cx.origin = Origin::at(&exchange.peer.addr);
                cx.connected_host = Some(exchange.peer.addr.clone());
                // The flag of the request counts, not that of the reply: only this node knows whether it is joining.
                remote.join = purpose != Purpose::Sync;
                let merged = self.merge(cx, &remote, true);
                if let Some(slot) = self.find_at(&exchange.peer).filter(|_| purpose == Purpose::Sync) {
                    self.members[slot].codecs = remote.codecs;
                }
                if let Purpose::Join(join) = purpose
                    && merged.is_ok()
                    && cx.awaits_refutation
                    && let Some(task) = self.joins.get_mut(&join).filter(|task| task.second.is_none())
                {
                    task.second = Some((exchange.peer, exchange.began));
                    // Most refutations arrive within one gossip interval.
                    self.timers.set(Timer::JoinAgain(join), cx.now + self.config.gossip_interval);
                    return None;
                }
                merged
            }
            (_, StreamMessage::Err(reply)) => {
                let text = &reply.error[..reply.error.len().min(ERROR_TEXT_MAX)];
                Err(ExchangeError::Remote(String::from_utf8_lossy(text).into()))
            }
            _ => Err(ExchangeError::UnexpectedReply),
        };
        self.ended(cx, &exchange, result)
    }

    /// Handles a stream that ended before the expected message arrived.
    fn broken(&mut self, cx: &mut Cx<'_>, exchange: &Exchange, mut error: ExchangeError) -> Continued {
        let is_eof = error == ExchangeError::Closed;
        match exchange.role {
            Role::Serving if exchange.reader.buffered() == 0 && is_eof => {}
            Role::Serving | Role::Replying => {
                self.stats.bad_streams += u64::from(is_eof);
                self.bad_stream(cx, &error, exchange);
            }
            // A node does not answer a ping for another name.
            Role::Requesting(Purpose::Identify(_)) if is_eof => {
                error = ExchangeError::OtherNode(exchange.peer.name().into());
            }
            Role::Dialling(..) | Role::Requesting(_) => {}
        }
        self.ended(cx, exchange, Err(error))
    }

    pub(crate) fn stream_timed_out(&mut self, cx: &mut Cx<'_>, id: StreamId) {
        let Some(exchange) = self.streams.remove(&id) else { return };
        self.stats.slow_streams += 1;
        self.stream_action(id, StreamAction::Abort);
        let error = match exchange.role {
            Role::Dialling(..) => ExchangeError::DialTimeout(exchange.peer.addr.clone()),
            _ => ExchangeError::Timeout,
        };
        self.broken(cx, &exchange, error);
    }

    /// Ends an exchange. If this node dialled, reports the result to the command or task that started it.
    fn ended(&mut self, cx: &mut Cx<'_>, exchange: &Exchange, result: ExchangeResult) -> Continued {
        let (Role::Dialling(purpose, _) | Role::Requesting(purpose)) = exchange.role else { return None };
        let peer = &exchange.peer;
        // A refusal is an answer of the member's host. This host also refuses connections while it is cut off.
        let is_remote = peer.name.is_some() && !peer.addr.same_host(&self.config.advertise);
        if is_remote && matches!(result, Ok(()) | Err(ExchangeError::ConnectionRefused(_))) {
            self.recovery.host_answered(cx.now);
        }
        if matches!(purpose, Purpose::Sync | Purpose::Identify(_) | Purpose::Join(_)) {
            self.stats.push_pull_time.record(cx.now.since(exchange.began));
        }
        match (purpose, result) {
            (Purpose::Ping(_), result) => self.stream_pinged(exchange.id, result.is_ok()),
            (Purpose::Verify, result) => self.call_ended(cx, peer, result.is_ok()),
            (Purpose::User(id), Ok(())) => self.done(id, Outcome::Ok),
            (Purpose::User(id), Err(error)) => self.done(id, Outcome::Failed(Failure::Stream(error))),
            (Purpose::Sync, Ok(())) => {}
            (Purpose::Sync, Err(error)) => {
                // The member may have failed to read the state. Do not use its codecs until it reports them again.
                if let Some(slot) = self.find_at(peer) {
                    self.members[slot].codecs = Codecs::NONE;
                }
                let text = format_args!("Push/Pull with {} failed: {error}", peer.addr);
                self.notice(cx.now, Severity::Error, Topic::PushPull, text);
            }
            (Purpose::Identify(id) | Purpose::Join(id), result) => {
                let task = self.joins.get_mut(&id)?;
                task.active -= 1;
                match result {
                    Ok(()) => task.contacted.push(peer.addr.clone()),
                    Err(error) => task.failed.push((peer.addr.clone(), error)),
                }
                self.continue_join(cx, id);
            }
        }
        None
    }

    /// Writes a message, compressed with one of the peer's `codecs`. Only a request starts with the label header.
    fn write(&mut self, id: StreamId, plain: &[u8], is_request: bool, codecs: Codecs) {
        let algorithm = self.algorithm(codecs);
        let out = self.sealed(plain, is_request, algorithm, MESSAGE_MAX);
        let is_additional = self.config.compression && algorithm != Compression::Lzw;
        self.stats.additional_codec_sent += u64::from(is_additional);
        self.stats.stream_sent += out.len() as u64;
        self.stream_action(id, StreamAction::Write(out));
    }

    /// Encodes a message for the wire. Does not compress it if the result would be longer than `max` bytes.
    fn sealed(&mut self, plain: &[u8], is_request: bool, algorithm: Compression, max: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let key = self.keyring.primary().filter(|_| self.config.verify_outgoing);
        let compress = self.config.compression.then_some(algorithm);
        let mut seal = StreamSeal { label: &self.config.label, send_label_header: is_request, key, compress };
        seal_stream(plain, &seal, &self.nonce.next(&mut self.rng), &mut self.compressor, &mut out);
        if seal.compress.is_some() && out.len() > max {
            seal.compress = None;
            seal_stream(plain, &seal, &self.nonce.next(&mut self.rng), &mut self.compressor, &mut out);
        }
        out
    }

    pub(crate) fn abort(&mut self, id: StreamId) {
        if self.streams.remove(&id).is_some() {
            self.timers.cancel(Timer::Stream(id));
            self.stream_action(id, StreamAction::Abort);
        }
    }

    fn stream_action(&mut self, id: StreamId, action: StreamAction) {
        self.outputs.push_back(Output::Stream { id, action });
    }
}

fn error_reply(error: impl fmt::Display) -> Vec<u8> {
    encode(Kind::Err, &ErrReply { error: error.to_string().as_bytes() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::swim::Config;

    #[test]
    fn message_is_sent_uncompressed_if_compression_exceeds_the_limit() {
        let config = Config::lan("a".into(), Address::new(&[10, 0, 0, 1], 1));
        let mut node = Gossip::new(config, [0; 32], Instant::ZERO, &mut ()).unwrap();
        let mut rng = crate::swim::Rng::from_seed([1; 32]);
        let noise: Vec<u8> = (0..1000).map(|_| rng.next_u32() as u8).collect();
        assert!(
            node.sealed(&noise, true, Compression::Lzw, 2000).len() > 1100,
            "compression makes it larger"
        );
        assert_eq!(node.sealed(&noise, true, Compression::Lzw, 1010), noise);
    }
}
