//! Routes the messages of peers to their parts.

use super::Layer;
use crate::serf::delivery::duplicates::Delivery;
use crate::serf::events::{self, check_length};
use crate::serf::extension::{self, Header};
use crate::serf::keys::operation::KeyOperation;
use crate::serf::members::intents::IntentSource;
use crate::serf::members::is_join_withheld;
use crate::serf::members::name_conflict;
use crate::serf::message::Certificate;
use crate::serf::output::broadcast::QueueKind;
use crate::serf::queries::{self, InternalQuery, Receipt, log_respond_error};
use crate::serf::replication;
use crate::serf::requests;
use crate::serf::snapshot::record::Clock;
use crate::serf::trust::{Proof, TrustError};
use crate::swim::{Address, LoggedName, Origin, Severity, Topic};
use crate::wire::serf::{self, Join, Leave, QueryResponse, UserEvent};
use crate::wire::{Malformed, MessageKind, Reader};

/// Largest query or response accepted. Both are sent in datagrams, so no valid one is longer.
const DATAGRAM_MAX: usize = 64 << 10;

impl Layer {
    /// Handles a message from a peer. Unreadable messages are counted and logged.
    pub(super) fn receive(&mut self, from: &Address, certificate: Certificate<'_>, bytes: &[u8]) {
        if let Err(err) = self.route(from, certificate, bytes) {
            self.cx.reject_malformed(format_args!("message from {from}"), &err);
        }
    }

    /// Passes a message to its part. New messages are forwarded byte for byte, which preserves fields of
    /// later versions.
    fn route(&mut self, from: &Address, certificate: Certificate<'_>, bytes: &[u8]) -> Result<(), Malformed> {
        if let Some(kind) = bytes.first().and_then(|byte| extension::Kind::try_from(*byte).ok()) {
            return self.route_extension(from, certificate, kind, bytes);
        }

        let (kind, body) = MessageKind::split(bytes)?;
        let room = self.cx.queues.room();
        let length_max = match kind {
            MessageKind::Query | MessageKind::QueryResponse | MessageKind::Relay => DATAGRAM_MAX,
            // A longer intent cannot be gossiped, so its subject could not refute it.
            MessageKind::Leave | MessageKind::Join => room,
            _ => usize::MAX,
        };
        if bytes.len() > length_max {
            return Err(Malformed::TooLong(bytes.len()));
        }

        let via = if bytes.len() > room { Delivery::Direct } else { Delivery::Gossiped };
        let reader = &mut Reader::new(body);
        let (queue, must_forward) = match kind {
            MessageKind::Leave => {
                let leave = Leave::read(reader)?;
                let is_new = self.apply_leave(&leave);
                self.members.answer_leave(&mut self.cx, leave.node, from);
                (QueueKind::Intent, is_new)
            }
            MessageKind::Join => {
                let join = Join::read(reader)?;
                let is_withheld = is_join_withheld(&self.cx, self.members.table(), join.node);
                let is_new = self.members.apply_join(&mut self.cx, &join, IntentSource::Message);
                (QueueKind::Intent, is_new && !is_withheld)
            }
            MessageKind::UserEvent => {
                let event = UserEvent::read(reader)?;
                check_length(&event)?;
                if self.hold_if_early(from, bytes) {
                    return Ok(());
                }
                let verified = events::verify(&mut self.cx, &from.host, &event, bytes);
                if self.refuses(verified.as_ref().err(), from, bytes) {
                    return Ok(());
                }
                (QueueKind::Event, self.receive_event(&event, verified.unwrap_or_default(), via))
            }
            MessageKind::Query => {
                let query = serf::Query::read(reader)?;
                if self.hold_if_early(from, bytes) {
                    return Ok(());
                }
                let verified = queries::signed::verify(&mut self.cx, &from.host, &query, bytes);
                if self.refuses(verified.as_ref().err(), from, bytes) {
                    return Ok(());
                }
                (QueueKind::Query, self.receive_query(from, &query, via))
            }
            MessageKind::QueryResponse => {
                self.receive_answer(from, certificate, &QueryResponse::read(reader)?);
                return Ok(());
            }
            MessageKind::Relay => {
                return self.queries.relay(&mut self.cx, self.members.table(), certificate, body);
            }
            // Other kinds are never sent as separate messages.
            other => return Err(Malformed::UnknownSerfKind(other as u8)),
        };

        if must_forward {
            self.cx.broadcast(queue, bytes, None, Origin::at(from));
        }
        Ok(())
    }

    /// Passes a message that HashiCorp's Serf does not have to its part.
    fn route_extension(
        &mut self,
        from: &Address,
        certificate: Certificate<'_>,
        kind: extension::Kind,
        bytes: &[u8],
    ) -> Result<(), Malformed> {
        self.cx.stats.state_messages += 1;
        let is_request = matches!(kind, extension::Kind::Request | extension::Kind::Response);
        let length_max = if is_request { requests::MESSAGE_MAX } else { replication::messages::MESSAGE_MAX };
        if bytes.len() > length_max {
            return Err(Malformed::TooLong(bytes.len()));
        }

        let body = &mut Reader::new(&bytes[1..]);
        let header = Header::read(body)?;
        if certificate.is_some_and(|certificate| !certificate.carries(header.from)) {
            self.cx.stats.refused_claims += 1;
            let text = format_args!(
                "message refused: the certificate lacks the name '{}' from={from}",
                LoggedName(header.from)
            );
            self.cx.notice(Severity::Warn, Topic::RefusedClaim, text);
            return Ok(());
        }

        let table = self.members.table();
        match kind {
            // A reply would pull a restarted node back into a cluster that it has left, and has not joined again.
            extension::Kind::AliveRequest if table.len() <= 1 && !self.recovery.first_state().is_merged() => {
            }
            extension::Kind::AliveRequest => {
                self.verified_events.receive_question(&mut self.cx, from, header)
            }
            extension::Kind::Alive => {
                let state = self.replica.state_proof(header.from);
                self.verified_events.receive_reply(&mut self.cx, table, header, body.str()?, state);
            }
            _ if is_request => self.requests.receive(&mut self.cx, table, from, kind, header, body)?,
            _ => self.replica.receive(&mut self.cx, table, &from.host, kind, header, body)?,
        }
        Ok(())
    }

    /// Whether this error keeps a user event or a query from being delivered now. If the signer's invitation
    /// or role is unknown, the message is held until the next record arrives.
    fn refuses(&mut self, error: Option<&TrustError>, from: &Address, bytes: &[u8]) -> bool {
        let Some(error) = error.filter(|_| self.cx.enforces_roles()) else { return false };
        if error.is_early() {
            self.early.hold(&mut self.cx, from, bytes);
        }
        true
    }

    /// Holds a user event or a query of another node until a full state shows whether it is new. Returns whether it did.
    fn hold_if_early(&mut self, from: &Address, bytes: &[u8]) -> bool {
        let expects_state =
            self.cx.config().awaits_join || self.recovery.first_state().has_just_started(&self.cx);
        let is_early = expects_state && !self.cutoff.is_decided();
        if is_early {
            self.early.hold(&mut self.cx, from, bytes);
        }
        is_early
    }

    pub(super) fn release_early_messages(&mut self) {
        for message in self.early.release(self.cx.now()) {
            self.receive(&message.from, None, &message.bytes);
        }
    }

    /// Returns whether to forward the event.
    fn receive_event(&mut self, event: &UserEvent<'_>, proof: Option<Proof>, via: Delivery) -> bool {
        let admission = self.events.receive(&mut self.cx, &self.cutoff, event, proof, via);
        self.persistence.record_message(Clock::Event, admission);
        admission.is_accepted()
    }

    /// Returns whether to forward the query.
    fn receive_query(&mut self, from: &Address, query: &serf::Query<'_>, via: Delivery) -> bool {
        let receipt =
            self.queries.receive(&mut self.cx, self.members.table(), &self.cutoff, from, query, via);
        let is_refused = receipt.internal.as_ref().is_some_and(|query| self.key_queries.refuses(&query.name));
        let must_forward = receipt.must_forward && !is_refused;
        self.report_receipt(receipt);
        must_forward
    }

    /// Passes on what a received query has done.
    pub(super) fn report_receipt(&mut self, receipt: Receipt) {
        self.persistence.record_message(Clock::Query, receipt.admission);
        if let Some(query) = receipt.internal {
            self.route_internal_query(query);
        }
    }

    fn route_internal_query(&mut self, query: InternalQuery) {
        let cx = &mut self.cx;
        let table = self.members.table();
        let name = query.name.as_bytes();

        if let Some(operation) = KeyOperation::from_query_name(name) {
            self.key_queries.push(query.key, operation, query.payload);
        } else if name == name_conflict::QUERY_NAME.as_bytes() {
            if let Some(response) = name_conflict::response(cx, table, &query.payload)
                && let Err(err) = self.queries.respond(cx, table, query.key, &response)
            {
                log_respond_error(cx, "name conflict", err);
            }
        } else {
            let name = LoggedName(name);
            cx.notice(Severity::Warn, Topic::Serf, format_args!("unhandled internal query '{name}'"));
        }
    }

    fn receive_answer(&mut self, from: &Address, certificate: Certificate<'_>, answer: &QueryResponse<'_>) {
        let table = self.members.table();
        if let Some(vote) = self.queries.receive_answer(&mut self.cx, table, certificate, from, answer) {
            self.conflict.add_vote(&mut self.cx, table, &vote.from, vote.payload);
        }
    }
}
