//! Requests and replies on streams, and the merge of full states.

use super::{Gossip, Merged};
use crate::swim::command::{CommandId, Failure, Outcome};
use crate::swim::cx::Cx;
use crate::swim::delegate::Claim;
use crate::swim::detector::recovery::stream_ping_sender;
use crate::swim::detector::responder::admit_ping;
use crate::swim::exchange::push_pull::{self, Initiator, StateHeader};
use crate::swim::exchange::request::{Ended, IDENTIFY_SEQ, Purpose, Reply, Request};
use crate::swim::exchange::stream_limit::StreamLimit;
use crate::swim::exchange::streams::{Connected, encode_error, report_bad_request};
use crate::swim::exchange_error::ExchangeError;
use crate::swim::finding::Evidence;
use crate::swim::identity::Address;
use crate::swim::link::codecs::codecs_for_reply;
use crate::swim::link::sealer::{Direction, STREAM_MESSAGE_MAX};
use crate::swim::machine::{StreamEvent, StreamId};
use crate::swim::member::State;
use crate::swim::message::{encode, record_claim};
use crate::swim::origin::Origin;
use crate::wire::codecs::Codecs;
use crate::wire::stream::{PushPull, StreamMessage};
use crate::wire::swim::{Accusation, Ack, Kind, Ping};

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
            StreamEvent::Data(bytes) => self.receive_stream_data(cx, id, bytes),
            StreamEvent::Written => self.streams.handle_written(&mut self.env, id),
            StreamEvent::Ended => self.streams.handle_end(&mut self.env, id),
            StreamEvent::Failed(error) => self.streams.fail(&mut self.env, id, ExchangeError::Io(error)),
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

    fn enforce_stream_limit(&mut self, limit: StreamLimit) {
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
            self.checks.record_open_port(slot);
            self.prober.record_connection(slot);
            // The streams of a join share their start. A longer time shows that TCP has repeated a packet.
            let time = self.env.now().since(began);
            let is_round_trip = !purpose.is_push_pull() && time <= self.env.config().probe_timeout;
            let round_trip = if is_round_trip { Some(time) } else { None };
            self.record_contact(cx, slot, round_trip);
            self.record_site_answer(cx, slot);
        }
        if let Purpose::Ping(seq) = purpose {
            self.checks.end_with_connection(&mut self.env, seq);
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
        let sealed = match purpose {
            Purpose::Bulk(_) => self.link.seal_uncompressed(&mut self.env, &message),
            _ => self.link.seal_for_stream(&mut self.env, &message, Direction::Request, codecs),
        };
        self.streams.write_request(&mut self.env, id, sealed);
        None
    }

    fn receive_stream_data(&mut self, cx: &mut Cx<'_>, id: StreamId, bytes: &[u8]) -> Option<Ended> {
        if !self.streams.is_reading(id) {
            return None;
        }

        // The limit may close this stream, too.
        self.enforce_stream_limit(StreamLimit::Bytes { receiver: id, more: bytes.len() });
        let mut reader = self.streams.take_reader(id)?;

        let result = self.link.read_stream(&mut self.env, &mut reader, bytes);
        match (result, self.streams.client(id)) {
            (Ok(None), _) => self.streams.restore_reader(id, reader),
            (Ok(Some(request)), Some(from)) => self.serve(cx, id, &from, request),
            (Ok(Some(reply)), None) => return self.receive_reply(cx, id, reply),
            (Err(error), Some(from)) if error.reply => {
                report_bad_request(&mut self.env, &from, error.reason);
                self.send_reply(id, &encode_error(error.reason), Codecs::NONE);
            }
            (Err(error), _) => return self.streams.abort_with(&mut self.env, id, error.reason.into()),
        }
        None
    }

    /// Handles the request of a peer, and writes the reply if there is one.
    fn serve(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, request: StreamMessage<'_>) {
        match request {
            StreamMessage::PushPull(state) => return self.serve_push_pull(cx, id, from, &state),
            StreamMessage::Ping(ping) => {
                if admit_ping(&mut self.env, from, &ping) {
                    return self.serve_ping(cx, id, from, &ping);
                }
            }
            StreamMessage::User([]) => {}
            StreamMessage::User(bytes) => cx.notify_message(from, bytes),
            StreamMessage::Ack(_) | StreamMessage::Err(_) => {
                self.env.stats.bad_streams += 1;
                report_bad_request(&mut self.env, from, "expected a request, got a reply");
            }
        }
        self.streams.close(&mut self.env, id);
    }

    fn serve_ping(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, ping: &Ping<'_>) {
        // A peer that only verifies the name exchanges states next.
        if ping.seq != IDENTIFY_SEQ
            && let Some(sender) = stream_ping_sender(cx, ping)
        {
            self.handle_named_ping(cx, from, sender);
        }

        let ack = encode(Kind::Ack, &Ack { seq: ping.seq, ..Ack::default() });
        self.send_reply(id, &ack, Codecs::NONE);
    }

    fn serve_push_pull(&mut self, cx: &mut Cx<'_>, id: StreamId, from: &Address, state: &PushPull<'_>) {
        self.enforce_stream_limit(StreamLimit::Replies);
        cx.connected_host = Some(from.clone());

        // Build the reply before the merge, so that it does not repeat the peer's own state.
        let header =
            StateHeader { join: state.join, codecs: codecs_for_reply(self.env.config(), state.codecs) };
        let local_state = push_pull::encode_state(&mut self.env, cx, self.view.members(), header);

        if let Err(error) = self.merge(cx, state, Initiator::Peer)
            && let Some(reason) = push_pull::report_rejected_request(&mut self.env, cx, from, &error)
        {
            return self.send_reply(id, &reason, Codecs::NONE);
        }
        self.send_reply(id, &local_state, state.codecs);
    }

    /// Writes a reply, compressed with one of the peer's `codecs`. A reply that is too long is not sent.
    fn send_reply(&mut self, id: StreamId, reply: &[u8], codecs: Codecs) {
        if reply.len() > STREAM_MESSAGE_MAX {
            self.streams.close(&mut self.env, id);
            return;
        }
        let sealed = self.link.seal_for_stream(&mut self.env, reply, Direction::Reply, codecs);
        self.streams.write_reply(&mut self.env, id, sealed);
    }

    /// Handles the reply to a request of this node. Returns `None` if another stream continues the exchange.
    fn receive_reply(&mut self, cx: &mut Cx<'_>, id: StreamId, reply: StreamMessage<'_>) -> Option<Ended> {
        let request = self.streams.close(&mut self.env, id)?;
        match request.interpret(reply) {
            Reply::Identified(join) => {
                self.streams.dial_push_pull(&mut self.env, request.peer, Purpose::Join(join), request.began);
                None
            }
            Reply::State(state) => self.receive_state(cx, request, &state),
            Reply::Final(result) => Some(request.end(&mut self.env, result)),
        }
    }

    fn receive_state(&mut self, cx: &mut Cx<'_>, request: Request, state: &PushPull<'_>) -> Option<Ended> {
        // The peer listens on a dialled address. The address of an accepted stream has a temporary port.
        cx.origin = Origin::at(&request.peer.addr);
        cx.connected_host = Some(request.peer.addr.clone());
        let merged = self.merge(cx, state, Initiator::Local);
        if merged.is_ok() {
            let accusation = self.recovery.handle_reply(&self.env, self.view.members(), &request.peer);
            self.send_all(cx, accusation);
            self.report_exchange(cx, &request);
        }

        if request.purpose == Purpose::Sync {
            self.view.set_codecs(&request.peer, state.codecs);
        }
        if let Purpose::Join(join) = request.purpose
            && merged == Ok(Merged::AwaitingRefutation)
            && self.joins.schedule_repetition(&mut self.env, join, &request)
        {
            return None;
        }
        Some(request.end(&mut self.env, merged.map(|_| ())))
    }

    /// Merges the state of a peer. An error changes nothing.
    fn merge(
        &mut self,
        cx: &mut Cx<'_>,
        state: &PushPull<'_>,
        initiator: Initiator,
    ) -> Result<Merged, ExchangeError> {
        push_pull::check_state(&self.env, cx, self.view.members(), state)?;
        self.expect_members(cx, state.node_count());

        let me = self.env.config().name.clone();
        let known_before = self.view.members().known();
        let own = self.view.local().incarnation;
        let mut merged = Merged::Completely;
        for node in state.nodes() {
            let Some(claim) = record_claim(self.env.config(), &node) else { continue };
            let accusation_by = |from| Accusation { incarnation: claim.incarnation, node: claim.name, from };
            match claim.state {
                State::Alive => {
                    if self.apply_alive(cx, &claim) == Merged::AwaitingRefutation {
                        merged = Merged::AwaitingRefutation;
                    }
                }
                // Dead members become suspect first, so that they can refute.
                State::Suspect | State::Dead => self.apply_suspect(cx, &accusation_by(me.as_bytes())),
                State::Left => {
                    self.view.record_unlisted_leave(self.env.now(), &claim);
                    self.apply_dead(cx, &accusation_by(claim.name), Evidence::Unknown);
                }
            }
        }

        self.announce_return(cx, own);
        if push_pull::has_joined_larger_cluster(known_before, self.view.members()) {
            // The members of the joined cluster list each other already, so broadcasts about them are not
            // urgent.
            self.disseminator.end_urgent_phase(&self.env, &self.view);
        }
        push_pull::finish_merge(&mut self.env, cx, state, initiator);
        Ok(merged)
    }

    /// Passes the result of a request to the part or the command that started it.
    pub(super) fn finish_request(&mut self, cx: &mut Cx<'_>, ended: Ended) {
        if ended.is_answer_of_remote_host(self.env.config()) {
            self.recovery.record_host_answer(self.env.now());
        }

        let Ended { request, result } = ended;
        if request.purpose.is_push_pull() {
            let duration = self.env.now().since(request.began);
            self.surge.end_pull(&mut self.env, duration);
        }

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
                self.joins.record_result(id, request, result);
                self.advance_join(id);
            }
        }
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
        if let Some(peer) = self.push_pulls.choose_peer(&mut self.env, &self.view) {
            let now = self.env.now();
            self.streams.dial_push_pull(&mut self.env, peer, Purpose::Sync, now);
        }
        self.push_pulls.schedule_next(&mut self.env, self.view.members());
    }
}
