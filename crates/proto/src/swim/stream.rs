//! Exchanges over streams: one request, at most one reply, then the server closes the stream. Streams carry
//! push/pulls, pings where datagrams are lost, and user messages that need reliable delivery.
//!
//! A stream is removed from the table while an event is handled, and inserted again only if the handler
//! returns it. So no code path can leave a finished stream in the table.

use crate::prelude::*;
use crate::swim::{
    Address, CommandId, Cx, ExchangeError, Failure, Gossip, Instant, Origin, Outcome, Output, Peer,
    PeerCertificate, Severity, StreamAction, StreamEvent, StreamId, StreamPort, Timer, Topic,
    UNKNOWN_HOSTS_PART, encode, stream_to_close,
};
use crate::wire::stream::{StreamMessage, StreamReader, StreamSeal, seal_stream};
use crate::wire::swim::{Ack, ErrReply, Ping, UserHeader};
use crate::wire::{Codecs, Compression, Kind};

/// Largest message that is sent, in bytes before encryption. The encrypted form stays below the limit of
/// peers (20 MiB).
const MESSAGE_MAX: usize = (20 << 20) - 64;
/// Longest error text accepted from a peer, in bytes.
const ERROR_TEXT_MAX: usize = 512;
/// Push/pull replies written at the same time, as in memberlist.
const REPLIES_MAX: usize = 127;
/// Sequence number of a ping that only verifies a peer's name. Not random, as the ack arrives on the same
/// stream.
const IDENTIFY_SEQ: u32 = 1;

/// The result of a handler: the exchange, unless it has ended.
type Continued = Option<Exchange>;

/// A stream and its exchange.
#[derive(Debug)]
pub(crate) struct Exchange {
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
    /// A user message.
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
        let ping =
            encode(Kind::Ping, &Ping { seq, node: to.name(), source: self.source(), ..Ping::default() });
        self.dial(now, to, Role::Dialling(purpose, ping), due)
    }

    pub(crate) fn send_user_reliably(&mut self, cx: &mut Cx<'_>, id: CommandId, to: Peer, message: &[u8]) {
        if message.len() > MESSAGE_MAX {
            return self.done(id, Outcome::Failed(Failure::MessageTooLong(message.len())));
        }
        let mut request = encode(Kind::User, &UserHeader { len: message.len() as i64 });
        request.extend_from_slice(message);
        self.dial(
            cx.now,
            to,
            Role::Dialling(Purpose::User(id), request),
            cx.now + self.config.stream_timeout,
        );
    }

    fn dial(&mut self, began: Instant, peer: Peer, role: Role, due: Instant) -> StreamId {
        let id = StreamId(self.next_stream);
        self.next_stream += 2;
        self.timers.set(Timer::Stream(id), due);
        self.stream_action(id, StreamAction::Dial { to: peer.addr.clone(), node: peer.name.clone() });
        let reader = StreamReader::new(false);
        self.streams.insert(id, Exchange { role, reader, peer, began, certificate: None });
        id
    }

    pub(crate) fn stream_event(&mut self, cx: &mut Cx<'_>, id: StreamId, event: StreamEvent<'_>) {
        if let StreamEvent::Accepted { from } = event {
            return self.accepted(cx, id, from);
        }
        // Events of a closed stream may still arrive.
        let Some(mut exchange) = self.streams.remove(&id) else { return };
        cx.certificate.clone_from(&exchange.certificate);

        let continued = match event {
            StreamEvent::Accepted { .. } => None,
            StreamEvent::Certificate(certificate) => {
                exchange.certificate = Some(certificate);
                Some(exchange)
            }
            StreamEvent::Connected => self.connected(cx, id, exchange),
            StreamEvent::Data(bytes) => self.data(cx, id, exchange, bytes),
            StreamEvent::Written => self.written(cx, id, exchange),
            // A client may close its side while this node writes the reply. A peer may also read a user
            // message and close the stream before the driver reports the message as written.
            StreamEvent::Ended
                if matches!(exchange.role, Role::Replying | Role::Requesting(Purpose::User(_))) =>
            {
                Some(exchange)
            }
            StreamEvent::Ended => {
                self.stream_action(id, StreamAction::Close);
                self.broken(cx, id, &exchange, ExchangeError::Closed)
            }
            StreamEvent::Failed(why) => self.broken(cx, id, &exchange, ExchangeError::Io(why)),
            StreamEvent::Refused(why) => {
                self.broken(cx, id, &exchange, ExchangeError::ConnectionRefused(why));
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
        self.streams.insert(id, Exchange { role, reader, peer, began: cx.now, certificate: None });
        if self.accepted_streams().count() > self.config.limits.max_streams {
            self.close_one(cx, "too many streams are open", |_, _| 1);
        }
    }

    /// The streams that peers opened. They have odd numbers.
    fn accepted_streams(&self) -> impl Iterator<Item = (StreamId, &Exchange)> {
        self.streams.iter().map(|(id, exchange)| (*id, exchange)).filter(|(id, _)| !id.0.is_multiple_of(2))
    }

    /// Closes one accepted stream, chosen by [`stream_to_close`]. `amount` returns how much a stream uses of
    /// the resource that `why` names. Returns false if no stream uses any.
    fn close_one(&mut self, cx: &Cx<'_>, why: &str, amount: impl Fn(StreamId, &Exchange) -> usize) -> bool {
        self.members.index_hosts();
        let streams = self.accepted_streams().map(|(id, e)| (id, &e.peer.addr, amount(id, e)));
        let Some(id) = stream_to_close(streams, |peer| self.members.has_host(peer)) else { return false };
        let from = self.streams[&id].peer.addr.clone();
        self.abort(id);
        self.stats.dropped_streams += 1;
        let text = format_args!("stream closed: {why} from={from}");
        self.notice(cx.now, Severity::Warn, Topic::Limit, text);
        true
    }

    /// Closes streams while they buffer too many bytes, now that `id` has received `more`. There is one limit
    /// for all streams together, and a lower one for streams from hosts without a known member.
    fn limit_buffers(&mut self, cx: &Cx<'_>, id: StreamId, more: usize) {
        let max = self.config.limits.max_stream_bytes;
        let buffered = |at, e: &Exchange| e.reader.buffered() + if at == id { more } else { 0 };
        loop {
            self.members.index_hosts();
            let all: usize = self.streams.iter().map(|(id, e)| buffered(*id, e)).sum();
            let unknown = self.accepted_streams().filter(|(_, e)| !self.members.has_host(&e.peer.addr));
            let unknown: usize = unknown.map(|(id, e)| buffered(id, e)).sum();
            if (all <= max && unknown <= max / UNKNOWN_HOSTS_PART)
                || !self.close_one(cx, "streams buffer too many bytes", buffered)
            {
                return;
            }
        }
    }

    fn connected(&mut self, cx: &mut Cx<'_>, id: StreamId, mut exchange: Exchange) -> Continued {
        let Role::Dialling(purpose, mut request) = exchange.role else { return Some(exchange) };
        exchange.role = Role::Requesting(purpose);
        let member = self.find_at(&exchange.peer);
        if let Some(slot) = member {
            self.members.stream_ports.insert(slot, StreamPort::Answers);
        }
        if let Purpose::Ping(seq) = purpose {
            self.check_connected(seq);
        }
        if matches!(purpose, Purpose::Sync | Purpose::Join(_)) {
            request = self.local_state(cx, purpose != Purpose::Sync, self.config.codecs());
            self.restart_timeout(cx, id);
        }
        if request.len() > MESSAGE_MAX {
            self.stream_action(id, StreamAction::Abort);
            return self.broken(cx, id, &exchange, ExchangeError::StateTooLarge);
        }
        // Only a periodic push/pull uses the codecs that the member reported. The peer of a join may be
        // another node than before, and a request without a reply would fail unnoticed.
        let member = member.filter(|_| purpose == Purpose::Sync);
        self.write(id, &request, true, member.map_or(Codecs::NONE, |slot| self.members[slot].codecs));
        Some(exchange)
    }

    fn restart_timeout(&mut self, cx: &Cx<'_>, id: StreamId) {
        self.timers.set(Timer::Stream(id), cx.now + self.config.stream_timeout);
    }

    fn written(&mut self, cx: &mut Cx<'_>, id: StreamId, exchange: Exchange) -> Continued {
        match exchange.role {
            Role::Replying => {
                self.stream_action(id, StreamAction::Close);
                return None;
            }
            Role::Requesting(Purpose::User(_)) => {
                self.stream_action(id, StreamAction::Close);
                self.ended(cx, id, &exchange, Ok(()));
                return None;
            }
            Role::Requesting(Purpose::Sync | Purpose::Join(_)) => self.restart_timeout(cx, id),
            _ => {}
        }
        Some(exchange)
    }

    fn data(&mut self, cx: &mut Cx<'_>, id: StreamId, mut exchange: Exchange, bytes: &[u8]) -> Continued {
        if matches!(exchange.role, Role::Replying | Role::Dialling(..)) {
            // No further data is expected from the peer.
            return Some(exchange);
        }
        let received = exchange.reader.buffered() + bytes.len();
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
            Ok(Some(message)) if is_serving => self.serve(cx, id, exchange, message),
            Ok(Some(message)) => {
                self.stream_action(id, StreamAction::Close);
                self.replied(cx, id, exchange, message);
                None
            }
            Err(error) => {
                self.stats.bad_streams += 1;
                if is_serving && error.reply {
                    self.bad_stream(cx, error.what, &exchange);
                    return self.reply(cx, id, exchange, &error_reply(error.what), Codecs::NONE);
                }
                self.stream_action(id, StreamAction::Abort);
                self.broken(cx, id, &exchange, error.what.into())
            }
        }
    }

    fn bad_stream(&mut self, cx: &Cx<'_>, why: impl fmt::Display, exchange: &Exchange) {
        let text = format_args!("failed to receive: {why} from={}", exchange.peer.addr);
        self.notice(cx.now, Severity::Error, Topic::BadStream, text);
    }

    /// Handles a request, and writes the reply if there is one.
    fn serve(
        &mut self,
        cx: &mut Cx<'_>,
        id: StreamId,
        exchange: Exchange,
        message: StreamMessage<'_>,
    ) -> Continued {
        let from = &exchange.peer.addr;
        let mut theirs = Codecs::NONE;
        let reply = match message {
            StreamMessage::Ping(ping) if ping.node.is_empty() || ping.node == self.config.name.as_bytes() => {
                Some(encode(Kind::Ack, &Ack { seq: ping.seq, ..Ack::default() }))
            }
            StreamMessage::Ping(ping) => {
                self.wrong_ping_target(cx, ping.node, from);
                None
            }
            StreamMessage::User(bytes) => {
                if !bytes.is_empty() {
                    cx.notify_message(from, bytes);
                }
                None
            }
            StreamMessage::PushPull(remote) => {
                let is_replying = |e: &Exchange| matches!(e.role, Role::Replying);
                if self.streams.values().filter(|e| is_replying(e)).count() >= REPLIES_MAX {
                    let why = "too many push/pull replies are being written";
                    self.close_one(cx, why, |_, e| usize::from(is_replying(e)));
                }
                cx.connected_host = Some(from.clone());
                // Build the reply before the merge, so that it does not repeat the peer's own state.
                theirs = remote.codecs;
                let mut reply = self.local_state(cx, remote.join, self.codecs_for(theirs));
                if let Err(error) = self.merge_state(cx, &remote, remote.join, false) {
                    let text = format_args!("Failed push/pull merge: {error} from={from}");
                    self.notice(cx.now, Severity::Error, Topic::PushPull, text);
                    if matches!(error, ExchangeError::MergeRefused(_)) && cx.delegate.explains_refusals() {
                        (reply, theirs) = (error_reply(error), Codecs::NONE);
                    }
                }
                (reply.len() <= MESSAGE_MAX).then_some(reply)
            }
            StreamMessage::Ack(_) | StreamMessage::Err(_) => {
                self.stats.bad_streams += 1;
                self.bad_stream(cx, "expected a request, got a reply", &exchange);
                None
            }
        };
        let Some(reply) = reply else {
            self.stream_action(id, StreamAction::Close);
            return None;
        };
        self.reply(cx, id, exchange, &reply, theirs)
    }

    /// Writes a reply. The stream is closed afterwards.
    fn reply(&mut self, cx: &Cx<'_>, id: StreamId, to: Exchange, reply: &[u8], theirs: Codecs) -> Continued {
        self.write(id, reply, false, theirs);
        self.restart_timeout(cx, id);
        Some(Exchange { role: Role::Replying, ..to })
    }

    /// Handles the reply to a request of this node.
    fn replied(&mut self, cx: &mut Cx<'_>, id: StreamId, exchange: Exchange, message: StreamMessage<'_>) {
        let Role::Requesting(purpose) = exchange.role else { return };
        let result = match (purpose, message) {
            (Purpose::Identify(join), StreamMessage::Ack(_)) => {
                return self.push_pull(cx, exchange.peer, Purpose::Join(join), exchange.began);
            }
            (Purpose::Ping(seq), StreamMessage::Ack(ack)) if ack.seq == seq => Ok(()),
            (Purpose::Verify, StreamMessage::Ack(_)) => Ok(()),
            (Purpose::Sync | Purpose::Join(_), StreamMessage::PushPull(remote)) => {
                // This node dialled the peer, so this is the address that the peer listens on. The address of
                // an accepted stream has a temporary port.
                cx.origin = Origin::at(&exchange.peer.addr);
                cx.connected_host = Some(exchange.peer.addr.clone());
                let merged = self.merge_state(cx, &remote, purpose != Purpose::Sync, true);
                if let Some(slot) = self.find_at(&exchange.peer).filter(|_| purpose == Purpose::Sync) {
                    self.members[slot].codecs = remote.codecs;
                }
                if let Purpose::Join(join) = purpose
                    && merged.is_ok()
                    && cx.awaits_refutation
                    && let Some(task) = self.joins.get_mut(&join)
                    && task.second.is_none()
                {
                    task.second = Some((exchange.peer, exchange.began));
                    // Most refutations arrive within one gossip interval.
                    self.timers.set(Timer::JoinAgain(join), cx.now + self.config.gossip_interval);
                    return;
                }
                merged
            }
            (_, StreamMessage::Err(reply)) => {
                let text = &reply.error[..reply.error.len().min(ERROR_TEXT_MAX)];
                Err(ExchangeError::Remote(String::from_utf8_lossy(text).into()))
            }
            _ => Err(ExchangeError::UnexpectedReply),
        };
        self.ended(cx, id, &exchange, result);
    }

    /// Handles a stream that ended before the expected message arrived.
    fn broken(
        &mut self,
        cx: &mut Cx<'_>,
        id: StreamId,
        exchange: &Exchange,
        why: ExchangeError,
    ) -> Continued {
        let is_eof = why == ExchangeError::Closed;
        match exchange.role {
            Role::Serving if exchange.reader.buffered() == 0 && is_eof => {}
            Role::Serving | Role::Replying => {
                self.stats.bad_streams += u64::from(is_eof);
                self.bad_stream(cx, why, exchange);
            }
            // A node does not answer a ping for another name.
            Role::Requesting(Purpose::Identify(_)) if is_eof => {
                self.ended(cx, id, exchange, Err(ExchangeError::OtherNode(exchange.peer.name().into())));
            }
            Role::Dialling(..) | Role::Requesting(_) => self.ended(cx, id, exchange, Err(why)),
        }
        None
    }

    pub(crate) fn stream_timed_out(&mut self, cx: &mut Cx<'_>, id: StreamId) {
        let Some(exchange) = self.streams.remove(&id) else { return };
        self.stats.slow_streams += 1;
        self.stream_action(id, StreamAction::Abort);
        let why = match exchange.role {
            Role::Dialling(..) => ExchangeError::DialTimeout(exchange.peer.addr.clone()),
            _ => ExchangeError::Timeout,
        };
        self.broken(cx, id, &exchange, why);
    }

    /// Reports the result of an exchange to the command or task that started it.
    fn ended(&mut self, cx: &mut Cx<'_>, id: StreamId, it: &Exchange, result: Result<(), ExchangeError>) {
        let Exchange { role: Role::Dialling(purpose, _) | Role::Requesting(purpose), peer, began, .. } = it
        else {
            return;
        };
        if matches!(purpose, Purpose::Sync | Purpose::Identify(_) | Purpose::Join(_)) {
            self.stats.push_pull_time.record(cx.now.since(*began));
        }
        match *purpose {
            Purpose::Ping(_) => self.stream_pinged(id, result.is_ok()),
            Purpose::Verify => self.call_ended(cx, peer, result.is_ok()),
            Purpose::User(command) => {
                let failed = |why| Outcome::Failed(Failure::Stream(why));
                self.done(command, result.map_or_else(failed, |()| Outcome::Ok));
            }
            Purpose::Sync => {
                if let Err(why) = result {
                    // The member may have failed to read the state. Do not use its special codecs until it
                    // reports them again.
                    if let Some(slot) = self.find_at(peer) {
                        self.members[slot].codecs = Codecs::NONE;
                    }
                    let text = format_args!("Push/Pull with {} failed: {why}", peer.addr);
                    self.notice(cx.now, Severity::Error, Topic::PushPull, text);
                }
            }
            Purpose::Identify(join) | Purpose::Join(join) => {
                if let Some(task) = self.joins.get_mut(&join) {
                    task.active -= 1;
                    match result {
                        Ok(()) => task.contacted.push(peer.addr.clone()),
                        Err(why) => task.failed.push((peer.addr.clone(), why)),
                    }
                }
                self.continue_join(cx, join);
            }
        }
    }

    /// Writes a message, compressed with an algorithm that `theirs` lists. `ours` is true if this node
    /// dialled the stream: then the message starts with the label header.
    fn write(&mut self, id: StreamId, plain: &[u8], ours: bool, theirs: Codecs) {
        let algorithm = self.algorithm(theirs);
        let out = self.sealed(plain, ours, algorithm, MESSAGE_MAX);
        self.stats.additional_codec_sent +=
            u64::from(self.config.compression && algorithm != Compression::Lzw);
        self.stats.stream_sent += out.len() as u64;
        self.stream_action(id, StreamAction::Write(out));
    }

    /// Encodes a message for the wire. Does not compress it if the result would be longer than `most` bytes.
    fn sealed(&mut self, plain: &[u8], ours: bool, algorithm: Compression, most: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let nonce = self.nonce.next(&mut self.rng);
        let mut seal = StreamSeal {
            label: &self.config.label,
            send_label_header: ours,
            key: if self.config.verify_outgoing { self.keyring.primary() } else { None },
            compress: self.config.compression.then_some(algorithm),
        };
        seal_stream(plain, &seal, &nonce, &mut self.compressor, &mut out);
        if seal.compress.is_some() && out.len() > most {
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

fn error_reply(why: impl fmt::Display) -> Vec<u8> {
    encode(Kind::Err, &ErrReply { error: why.to_string().as_bytes() })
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
