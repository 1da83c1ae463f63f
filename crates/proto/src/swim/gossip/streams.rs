//! Requests and replies on streams.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::Gossip;
use super::merges::{Merge, Sender};
use super::steps::Job;
use crate::swim::command::{CommandId, Failure, Outcome};
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::detector::recovery::stream_ping_sender;
use crate::swim::detector::responder::admit_ping;
use crate::swim::exchange::push_pull::{self, StateHeader};
use crate::swim::exchange::request::{Ended, IDENTIFY_SEQ, Purpose, Reply, Request};
use crate::swim::exchange::schedule;
use crate::swim::exchange::stream_limit::StreamLimit;
use crate::swim::exchange::streams::{Connected, encode_error, report_bad_request};
use crate::swim::exchange_error::{ExchangeError, ExchangeResult};
use crate::swim::identity::Address;
use crate::swim::link::sealer::{Direction, Link, STREAM_MESSAGE_MAX};
use crate::swim::machine::{StreamEvent, StreamId};
use crate::swim::member::Member;
use crate::swim::message::encode;
use crate::wire::codecs::Codecs;
use crate::wire::compress::Deflation;
use crate::wire::stream::{Inflating, Progress, StreamMessage, StreamReader};
use crate::wire::swim::{Ack, Kind, Ping};

/// Most peers with another key that are kept for the driver. It needs just one to fetch the current key from.
const KEY_MISMATCHES_MAX: usize = 8;

impl Gossip {
    pub(super) fn handle_stream_event(&mut self, cx: &mut Cx<'_>, id: StreamId, event: StreamEvent<'_>) {
        cx.certificate = self.streams.certificate(id);
        let mut refused_ping = None;

        let ended = match event {
            StreamEvent::Accepted { from } => {
                self.streams.accept(&mut self.env, id, from);
                return self.enforce_stream_limit(StreamLimit::Streams);
            }
            StreamEvent::Certificate(certificate) => return self.streams.set_certificate(id, certificate),
            StreamEvent::Connected => self.send_request(cx, id),
            StreamEvent::Data(bytes) => return self.receive_stream_data(cx, id, bytes),
            StreamEvent::Written => {
                if self.streams.is_replying(id)
                    && let Some((from, reader)) = self.streams.take_state(id)
                {
                    return self.merge_at_once(cx, reader, Sender::AnsweredClient { id, from });
                }
                self.streams.handle_written(&mut self.env, id)
            }
            StreamEvent::Ended => self.streams.handle_end(&mut self.env, id),
            StreamEvent::Failed(error) => {
                if self.streams.has_unhandled_reply(id) {
                    self.finish_jobs(cx);
                    self.env.discard_actions(id);
                }
                self.streams.fail(&mut self.env, id, ExchangeError::Io(error))
            }
            StreamEvent::Refused(error) => {
                refused_ping = self.streams.dialled_ping(id);
                self.streams.fail(&mut self.env, id, ExchangeError::ConnectionRefused(error))
            }
        };

        if let Some(ended) = ended {
            self.finish_request(cx, ended);
        }
        if let Some(seq) = refused_ping {
            self.handle_refused_ping(cx, seq);
        }
    }

    pub(super) fn enforce_stream_limit(&mut self, limit: StreamLimit) {
        if self.streams.may_exceed(self.env.config(), limit) {
            self.view.index_hosts();
            self.streams.enforce(&mut self.env, self.view.members(), limit);
        }
    }

    /// Writes the request of a stream that has connected.
    fn send_request(&mut self, cx: &mut Cx<'_>, id: StreamId) -> Option<Ended> {
        let Connected { purpose, peer, mut message, began } =
            self.streams.mark_connected(&mut self.env, id)?;
        let member = self.view.members().find_peer(&peer);

        if let Some(slot) = member {
            self.stream_ports.record_open_port(slot);
            self.prober.record_connection(slot);
            // The time to connect is a round trip, unless it is so long that TCP must have resent a packet.
            // Push/pulls don't count, because `began` may be the start of an earlier stream of the same join.
            let time = self.env.now().since(began);
            let is_round_trip = !purpose.is_push_pull() && time <= self.env.config().probe_timeout;
            let round_trip = if is_round_trip { Some(time) } else { None };
            self.record_contact(cx, slot, round_trip);
            self.record_site_answer(cx, slot);
        }

        let members = self.view.members();
        if purpose.is_push_pull() {
            let header = StateHeader { join: purpose != Purpose::Sync, codecs: self.env.config().codecs() };
            message = push_pull::encode_state(&mut self.env, cx, members, header);
        }
        if message.len() > STREAM_MESSAGE_MAX {
            return self.streams.abort_with(&mut self.env, id, ExchangeError::StateTooLarge);
        }

        // Only a periodic push/pull uses the codecs that the member reported. The peer of a join may be
        // another node than before, and a request without a reply would fail unnoticed.
        let codecs = match member {
            Some(slot) if purpose == Purpose::Sync => members[slot].codecs,
            _ => Codecs::NONE,
        };
        if let Purpose::Bulk(_) = purpose {
            let sealed = self.link.seal_uncompressed(&mut self.env, &message, Direction::Request);
            self.write_sealed(id, Direction::Request, sealed);
        } else {
            self.write(cx, id, Direction::Request, message, codecs);
        }
        None
    }

    /// Writes a message, compressed with one of the peer's `codecs`.
    fn write(
        &mut self,
        cx: &mut Cx<'_>,
        id: StreamId,
        direction: Direction,
        message: Vec<u8>,
        codecs: Codecs,
    ) {
        let is_state = message.first() == Some(&(Kind::PushPull as u8));
        if is_state && Link::compresses_in_steps(self.env.config(), &message, codecs) {
            return self.run_in_steps(cx, Job::Write(id, direction, Deflation::new(message)));
        }

        let sealed = self.link.seal_for_stream(&mut self.env, &message, direction, codecs);
        self.write_sealed(id, direction, sealed);
    }

    pub(super) fn write_sealed(&mut self, id: StreamId, direction: Direction, sealed: Vec<u8>) {
        match direction {
            Direction::Request => self.streams.write_request(&mut self.env, id, sealed),
            Direction::Reply => self.streams.write_reply(&mut self.env, id, sealed),
        }
    }

    fn receive_stream_data(&mut self, cx: &mut Cx<'_>, id: StreamId, bytes: &[u8]) {
        if !self.streams.is_reading(id) {
            return;
        }

        // The limit may close this stream, too.
        self.enforce_stream_limit(StreamLimit::Bytes { receiver: id, more: bytes.len() });
        let Some(reader) = self.streams.take_reader(id) else { return };
        let Some(job) = self.read_stream(cx, id, reader, None, bytes) else { return };

        self.streams.end_reading(&mut self.env, id);
        // Only a large message needs a further step to be read.
        match job {
            Job::Read(..) => self.run_in_steps(cx, job),
            Job::Merge(merge) => match merge.queue(&mut self.env, &mut self.streams) {
                Some(merge) => self.run_at_once(cx, Job::Merge(merge)),
                None => self.schedule_step(Duration::ZERO),
            },
            Job::Write(..) => self.run_at_once(cx, job),
        }
    }

    /// Reads further bytes, and handles a complete message. Returns the work that is left.
    pub(super) fn read_stream(
        &mut self,
        cx: &mut Cx<'_>,
        id: StreamId,
        mut reader: StreamReader,
        mut inflating: Inflating,
        bytes: &[u8],
    ) -> Option<Job> {
        match (
            self.link.read_stream(&mut self.env, &mut reader, &mut inflating, bytes),
            self.streams.client(id),
        ) {
            (Ok(Progress::NeedsBytes), _) => self.streams.restore_reader(id, reader),
            (Ok(Progress::NeedsStep), _) => return Some(Job::Read(id, reader, inflating)),
            (Ok(Progress::Complete), client) => {
                let sender = match client {
                    Some(from) => self.serve(cx, id, from, reader.message()?),
                    None => self.receive_reply(cx, id, reader.message()?),
                };
                return Some(Job::Merge(Box::new(Merge::new(cx, reader, sender?))));
            }
            (Err(error), Some(from)) if error.reply => {
                report_bad_request(&mut self.env, &from, error.reason);
                self.send_reply(cx, id, encode_error(error.reason), Codecs::NONE);
            }
            (Err(error), _) => {
                let ended = self.streams.abort_with(&mut self.env, id, error.reason.into())?;
                self.finish_request(cx, ended);
            }
        }
        None
    }

    /// Handles the request of a peer, and writes the reply if there is one. Returns the sender of a state to merge.
    fn serve(
        &mut self,
        cx: &mut Cx<'_>,
        id: StreamId,
        from: Address,
        request: StreamMessage<'_>,
    ) -> Option<Sender> {
        match request {
            StreamMessage::PushPull(_) => return Some(Sender::Client { id, from }),
            StreamMessage::Ping(ping) => {
                if admit_ping(&mut self.env, &from, &ping, ping.seq == IDENTIFY_SEQ) {
                    self.serve_ping(cx, id, &from, &ping);
                    return None;
                }
            }
            StreamMessage::User([]) => {}
            StreamMessage::User(bytes) => cx.notify_message(&from, bytes),
            StreamMessage::Ack(_) | StreamMessage::Err(_) => {
                self.env.stats.bad_streams += 1;
                report_bad_request(&mut self.env, &from, "expected a request, got a reply");
            }
        }
        self.streams.close(&mut self.env, id);
        None
    }

    fn serve_ping(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, ping: &Ping<'_>) {
        // Skip the ping that verifies the name before a join, because its sender starts a push/pull next.
        if ping.seq != IDENTIFY_SEQ
            && let Some(sender) = stream_ping_sender(cx, ping)
        {
            self.handle_named_ping(cx, from, sender);
        }

        let ack = encode(Kind::Ack, &Ack { seq: ping.seq, ..Ack::default() });
        self.send_reply(cx, id, ack, Codecs::NONE);
    }

    /// Writes a reply, compressed with one of the peer's `codecs`. A reply that is too long is not sent.
    pub(super) fn send_reply(&mut self, cx: &mut Cx<'_>, id: StreamId, reply: Vec<u8>, codecs: Codecs) {
        if reply.len() > STREAM_MESSAGE_MAX {
            self.streams.close(&mut self.env, id);
            return;
        }
        self.write(cx, id, Direction::Reply, reply, codecs);
    }

    /// Handles the reply to a request of this node. Returns the sender of a state to merge.
    fn receive_reply(&mut self, cx: &mut Cx<'_>, id: StreamId, reply: StreamMessage<'_>) -> Option<Sender> {
        let request = self.streams.close(&mut self.env, id)?;
        match request.interpret(reply) {
            Reply::Identified(join) => {
                self.streams.dial_push_pull(&mut self.env, request.peer, Purpose::Join(join), request.began);
            }
            Reply::State => return Some(Sender::Server(request)),
            Reply::Final(result) => {
                let ended = request.end(&mut self.env, result);
                self.finish_request(cx, ended);
            }
        }
        None
    }

    /// Passes the result of a request to the part or the command that started it.
    pub(super) fn finish_request(&mut self, cx: &mut Cx<'_>, ended: Ended) {
        if ended.is_answer_of_remote_host(self.env.config()) {
            self.recovery.record_host_answer(self.env.now());
        }

        let Ended { request, result } = ended;
        if result.as_ref().is_err_and(ExchangeError::is_key_mismatch)
            && self.key_mismatches.len() < KEY_MISMATCHES_MAX
        {
            self.key_mismatches.push(request.peer.clone());
        }

        self.list_repair.end_pull(&mut self.env, request.stream, result.is_err());

        match (request.purpose, result) {
            (Purpose::Ping(_), result) => self.prober.record_stream_result(request.stream, &result),
            (Purpose::Verify, result) => {
                if let Some(verified) = self.view.end_verification(&mut self.env, cx, &request.peer, &result)
                {
                    cx.origin = verified.origin;
                    self.apply_alive(cx, &Claim::alive(&verified.identity, verified.incarnation));
                }
                self.dial_unverified();
            }
            (Purpose::User(id) | Purpose::Bulk(id), Ok(())) => self.env.finish_command(id, Outcome::Ok),
            (Purpose::User(id) | Purpose::Bulk(id), Err(error)) => {
                self.env.finish_command(id, Outcome::Failed(Failure::Stream(error)));
            }
            (Purpose::Sync, Ok(())) => {}
            (Purpose::Sync, Err(error)) => {
                // The member may have failed to read the state. Do not use its codecs until it reports them
                // again.
                self.view.set_codecs(&request.peer, Codecs::NONE);
                push_pull::report_failed_sync(&mut self.env, &request.peer.addr, &error);
            }
            (Purpose::Identify(id) | Purpose::Join(id), result) => {
                let result = if self.has_joined_meanwhile(&request, &result) { Ok(()) } else { result };
                self.joins.record_result(id, request, result);
                self.advance_join(id);
            }
        }
    }

    /// Whether a seed was too busy to answer, but another member of its cluster has sent the member list in the meantime.
    /// Joining again would only add to the seed's load.
    fn has_joined_meanwhile(&self, request: &Request, result: &ExchangeResult) -> bool {
        let is_seed = |it: &Member| !it.state.is_gone() && it.addr.same_socket(&request.peer.addr);
        matches!(result, Err(ExchangeError::Closed | ExchangeError::Io(_) | ExchangeError::Timeout))
            && request.has_connected
            && self.last_merge > request.began
            && self.view.members().iter().any(is_seed)
    }

    pub(super) fn advance_join(&mut self, id: CommandId) {
        for peer in self.joins.advance(&mut self.env, id) {
            self.streams.dial_for_join(&mut self.env, id, peer);
        }
    }

    pub(super) fn repeat_join(&mut self, id: CommandId) {
        if let Some(first) = self.joins.repetition(id) {
            self.streams.dial_push_pull(&mut self.env, first.peer.clone(), Purpose::Join(id), first.began);
        }
    }

    pub(super) fn begin_periodic_push_pull(&mut self) {
        let now = self.env.now();
        if let Some(peer) = schedule::choose_peer(&mut self.env, &self.view) {
            self.streams.dial_push_pull(&mut self.env, peer, Purpose::Sync, now);
        }
        schedule::set_timer(&mut self.env, self.view.members(), now);
    }
}
