//! Merges the full state of a peer, which is its whole member list and the state of the layer above.
//!
//! In a *push/pull*, two nodes send each other their full states over a stream, to join or to make up for
//! lost gossip. The *client* dials and sends its state, and the *server* replies with its own. Each then
//! treats every record in the other's list as a claim that gossip might have brought, with one exception: a
//! member that the peer lists as dead only becomes suspect here. The peer may have been cut off, so the
//! member gets a chance to refute that.
//!
//! A list can have thousands of records, and a node that answered no pings while it merged them would be
//! suspected itself. So a merge is divided into [steps](super::steps), between which the node may do other
//! work. A server first builds its reply, so that it doesn't send the client's own records back. Both sides
//! then check the state, apply its claims in batches, and pass the rest to the layer above. A state that
//! fails the check changes nothing.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::{Gossip, Merged};
use crate::swim::certificate::PeerCertificate;
use crate::swim::cx::Cx;
use crate::swim::env::Env;
use crate::swim::exchange::push_pull::{self, Initiator, StateHeader};
use crate::swim::exchange::request::{Purpose, Request};
use crate::swim::exchange::stream_limit::StreamLimit;
use crate::swim::exchange::streams::Streams;
use crate::swim::exchange_error::ExchangeError;
use crate::swim::finding::Evidence;
use crate::swim::identity::Address;
use crate::swim::link::codecs::codecs_for_reply;
use crate::swim::machine::StreamId;
use crate::swim::member::State;
use crate::swim::message::record_claim;
use crate::swim::origin::Origin;
use crate::wire::codecs::Codecs;
use crate::wire::stream::{PushPull, StreamMessage, StreamReader};
use crate::wire::swim::{Accusation, NodeState};

/// The limits of one step: how many claims it applies, and how many of them may change a member.
pub(super) const CLAIMS_PER_STEP: usize = 2048;
const CHANGES_PER_STEP: u64 = 192;

/// Where a state comes from.
#[derive(Debug)]
pub(super) enum Sender {
    /// A peer has dialled this node, and waits for a reply.
    Client { id: StreamId, from: Address },
    /// The same, but the peer has its reply already.
    AnsweredClient { id: StreamId, from: Address },
    /// A peer has replied to this request.
    Server(Request),
}

impl Sender {
    /// The address of the peer. The temporary port of a client is replaced with 0.
    fn contact(&self) -> Address {
        match self {
            Self::Client { from, .. } | Self::AnsweredClient { from, .. } => {
                Address { port: 0, ..from.clone() }
            }
            Self::Server(request) => request.peer.addr.clone(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Merge {
    /// Holds the peer's complete state.
    reader: StreamReader,
    sender: Sender,
    certificate: Option<Arc<dyn PeerCertificate>>,
    next: Step,
    /// The state of this node, for a client.
    reply: Vec<u8>,
    /// The number of members before the first claim.
    known_before: usize,
    merged: Merged,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// The reply precedes the claims, so that it does not repeat the peer's own state.
    BuildReply,
    Check,
    /// Applies the claims from this offset on.
    Claims(usize),
    Finish,
}

impl Merge {
    pub(super) fn new(cx: &Cx<'_>, reader: StreamReader, sender: Sender) -> Self {
        Self {
            next: if matches!(sender, Sender::Client { .. }) { Step::BuildReply } else { Step::Check },
            reader,
            sender,
            certificate: cx.certificate.clone(),
            reply: Vec::new(),
            known_before: 0,
            merged: Merged::Completely,
        }
    }

    /// Puts a client's state back into its stream, to wait for its turn. Any other merge is returned unchanged.
    pub(super) fn queue(self: Box<Self>, env: &mut Env, streams: &mut Streams) -> Option<Box<Self>> {
        let Sender::Client { id, .. } = self.sender else { return Some(self) };
        streams.queue(env, id, self.reader);
        None
    }

    /// Makes the sender the peer of the current input.
    fn describe_sender(&self, cx: &mut Cx<'_>) {
        cx.certificate.clone_from(&self.certificate);
        // The peer listens on a dialled address. The address of an accepted stream has a temporary port.
        (cx.origin, cx.connected_host) = match &self.sender {
            Sender::Client { from, .. } | Sender::AnsweredClient { from, .. } => {
                (Origin::UNKNOWN, Some(from.clone()))
            }
            Sender::Server(request) => (Origin::at(&request.peer.addr), Some(request.peer.addr.clone())),
        };
    }
}

impl Gossip {
    /// Runs the next step of a merge. Returns the merge unless it has ended. A refused state changes nothing.
    pub(super) fn advance_merge(&mut self, cx: &mut Cx<'_>, mut merge: Box<Merge>) -> Option<Box<Merge>> {
        merge.describe_sender(cx);
        let Some(StreamMessage::PushPull(mut state)) = merge.reader.message() else { return None };
        if let Sender::Server(request) = &merge.sender {
            // The flag of the request counts, not that of the reply: only this node can tell whether it is joining.
            state.join = request.purpose != Purpose::Sync;
        }

        let is_reply = matches!(merge.sender, Sender::Server(_));
        merge.next = match merge.next {
            Step::BuildReply => {
                self.enforce_stream_limit(StreamLimit::Replies);
                let codecs = codecs_for_reply(self.env.config(), state.codecs);
                let header = StateHeader { join: state.join, codecs };
                merge.reply = push_pull::encode_state(&mut self.env, cx, self.view.members(), header);
                Step::Check
            }
            Step::Check => {
                if let Err(error) = push_pull::check_state(&self.env, cx, self.view.members(), &state) {
                    self.end_merge(cx, merge.sender, merge.reply, state.codecs, Err(error));
                    return None;
                }
                if let Sender::Client { id, .. } = merge.sender
                    && (self.streams.has_ended(id) || !self.streams.is_open(id))
                {
                    // The peer may have given up, so its state is only merged once the reply is written.
                    let codecs = state.codecs;
                    self.streams.restore_reader(id, merge.reader);
                    self.send_reply(cx, id, merge.reply, codecs);
                    return None;
                }
                merge.known_before = self.view.members().known();
                Step::Claims(0)
            }
            Step::Claims(offset) => {
                let next = self.apply_claims(cx, &state, offset, is_reply, &mut merge.merged);
                if push_pull::has_joined_larger_cluster(merge.known_before, self.view.members()) {
                    // The members of the joined cluster list each other already, so broadcasts about them are not
                    // urgent.
                    self.disseminator.end_urgent_phase(&self.env, &self.view);
                }
                next
            }
            Step::Finish => {
                // Neither the empty state of `serf doctor` nor a join with this node itself is a contact.
                if state.node_count() > 0 && self.view.members().known() > 1 {
                    self.own_address.record_contact(&self.env, merge.sender.contact());
                    self.last_merge = self.env.now();
                }
                let initiator = if is_reply { Initiator::Local } else { Initiator::Peer };
                push_pull::finish_merge(&mut self.env, cx, &state, initiator);
                self.end_merge(cx, merge.sender, merge.reply, state.codecs, Ok(merge.merged));
                return None;
            }
        };
        Some(merge)
    }

    fn apply_claims(
        &mut self,
        cx: &mut Cx<'_>,
        state: &PushPull<'_>,
        mut offset: usize,
        is_reply: bool,
        merged: &mut Merged,
    ) -> Step {
        let changes =
            |gossip: &Self| gossip.env.stats.alive + gossip.env.stats.suspect + gossip.env.stats.dead;
        let changes_max = changes(self) + CHANGES_PER_STEP;

        for _ in 0..CLAIMS_PER_STEP {
            let Some(node) = state.next_node(&mut offset) else { return Step::Finish };
            if is_reply
                && node.name == self.env.config().name.as_bytes()
                && let Some(claim) = record_claim(self.env.config(), &node)
            {
                self.read_own_record(&claim, state.join);
            }
            if self.apply_record(cx, &node) == Merged::AwaitingRefutation {
                *merged = Merged::AwaitingRefutation;
            }
            if changes(self) >= changes_max {
                break;
            }
        }
        Step::Claims(offset)
    }

    fn apply_record(&mut self, cx: &mut Cx<'_>, node: &NodeState<'_>) -> Merged {
        let Some(claim) = record_claim(self.env.config(), node) else { return Merged::Completely };
        let by_itself = Accusation { incarnation: claim.incarnation, node: claim.name, from: claim.name };
        match claim.state {
            State::Alive => return self.apply_alive(cx, &claim),
            // Dead members become suspect first, so that they can refute.
            State::Suspect | State::Dead => {
                let me = self.env.config().name.clone();
                self.apply_suspect(cx, &Accusation { from: me.as_bytes(), ..by_itself });
            }
            State::Left => {
                self.view.record_unlisted_leave(self.env.now(), &claim);
                self.apply_dead(cx, &by_itself, Evidence::Unknown);
            }
        }
        Merged::Completely
    }

    /// Replies to a client, or ends the request. `codecs` are those of the peer.
    fn end_merge(
        &mut self,
        cx: &mut Cx<'_>,
        sender: Sender,
        reply: Vec<u8>,
        codecs: Codecs,
        result: Result<Merged, ExchangeError>,
    ) {
        match sender {
            Sender::Client { id, from } => {
                if let Err(error) = result
                    && let Some(reason) = push_pull::report_rejected_request(&mut self.env, cx, &from, &error)
                {
                    return self.send_reply(cx, id, reason, Codecs::NONE);
                }
                self.send_reply(cx, id, reply, codecs);
            }
            Sender::AnsweredClient { id, .. } => _ = self.streams.close(&mut self.env, id),
            Sender::Server(request) => self.end_push_pull(cx, request, codecs, result),
        }
    }

    fn end_push_pull(
        &mut self,
        cx: &mut Cx<'_>,
        request: Request,
        codecs: Codecs,
        result: Result<Merged, ExchangeError>,
    ) {
        if result.is_ok() {
            let accusation = self.recovery.handle_reply(&self.env, self.view.members(), &request.peer);
            self.send_all(cx, accusation);
        }

        if request.purpose == Purpose::Sync {
            self.view.set_codecs(&request.peer, codecs);
        }
        if let Purpose::Join(join) = request.purpose
            && result == Ok(Merged::AwaitingRefutation)
            && self.joins.schedule_repetition(&mut self.env, join, &request)
        {
            return;
        }
        let ended = request.end(&mut self.env, result.map(|_| ()));
        self.finish_request(cx, ended);
    }
}
