//! Requests to one member. The request and the response each travel on a stream of their own.

mod signed;

use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use self::signed::Call;
use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::event::Event;
use crate::serf::extension::{self, Header, Kind};
use crate::serf::members::table::Table;
use crate::serf::output::streams::is_within_share;
use crate::serf::request::{BODY_MAX, Request, RequestError, RequestKey};
use crate::serf::trust::records::Need;
use crate::serf::trust::{Proof, Role, TrustError};
use crate::swim::{
    Address, CommandId, ExchangeError, Host, Instant, LoggedName, Name, Peer, Severity, TimeMap, Topic,
};
use crate::wire::value::messages;
use crate::wire::{Malformed, Reader};

/// Most bytes of a message: the longest body, and room for the longest names.
pub(crate) const MESSAGE_MAX: usize = BODY_MAX + (64 << 10);
/// Most requests to one member that wait for a response; see [`is_within_share`].
const SENT_MAX: usize = 4096;
/// Most requests of one peer that wait for a response of this node.
const OPEN_MAX: usize = 4096;
/// Most bytes in the bodies of those requests.
const OPEN_BYTES_MAX: usize = 64 << 20;
/// A request stays open for at most this time, on both sides.
const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// Most bytes of the reason for a rejection.
const REASON_MAX: usize = 512;

messages! {
    #[derive(Copy)]
    struct WireRequest<'a> {
        /// The name of the recipient. Another node may have its address by now.
        to: &'a [u8] = T,
        /// The gossip port of the sender, for a recipient that does not list it yet.
        port: u16 = P,
        timeout_millis: u64 = M,
        body: &'a [u8] = B,
        proof: &'a [u8] = S if is_set,
    }

    #[derive(Copy)]
    struct WireResponse<'a> {
        /// The response, or the reason for the rejection.
        body: &'a [u8] = B,
        is_rejection: bool = R if is_set,
        proof: &'a [u8] = S if is_set,
    }
}

/// The requests that this node has sent, and those that it has to answer.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    /// By the ID of the message, ordered by their timeouts.
    sent: TimeMap<u64, Sent>,
    /// Ordered by their timeouts.
    open: TimeMap<RequestKey, Open>,
    open_bytes: usize,
    last_key: u64,
    /// When the last response should have arrived.
    answered_at: Instant,
}

#[derive(Debug)]
struct Sent {
    id: u64,
    command: CommandId,
    to: Name,
    /// The proof of the request, which the signature of the response must cover.
    proof: Option<Proof>,
}

#[derive(Debug)]
struct Open {
    /// `None` if this node has sent the request itself.
    requester: Option<Peer>,
    id: u64,
    bytes: usize,
    call: Call,
}

/// A request of this node.
#[derive(Debug)]
pub(crate) struct NewRequest<'a> {
    pub(crate) to: Name,
    pub(crate) body: &'a [u8],
    pub(crate) timeout: Duration,
}

impl Requests {
    // Requests of this node

    pub(crate) fn send(
        &mut self,
        cx: &mut Context,
        table: &Table,
        command: CommandId,
        request: NewRequest<'_>,
    ) -> Result<(), RequestError> {
        let NewRequest { to, body, timeout } = request;
        let timeout = timeout.min(TIMEOUT_MAX);
        if body.len() > BODY_MAX {
            return Err(RequestError::TooLong(body.len()));
        }
        let Some(record) = table.get(to.as_bytes()).filter(|record| record.status().is_present()) else {
            return Err(RequestError::NoMember(to));
        };
        let is_local = cx.is_me(to.as_bytes());
        if !is_local && !record.reads_state() {
            return Err(RequestError::Unsupported(to));
        }
        let to_member = || self.sent.values().filter(|sent| sent.to == to).count();
        if !is_within_share(1, to_member, self.sent.len(), SENT_MAX) {
            return Err(RequestError::TooManyRequests);
        }

        cx.stats.requests_sent += 1;
        let id = cx.rng.next_u64();
        let proof = if is_local { None } else { signed::sign_call(cx, &to, id, body) };
        self.sent.insert(id, cx.now() + timeout, Sent { id, command, to, proof: proof.clone() });
        if is_local {
            let role = cx.verifier.as_ref().and_then(|it| it.authorize_own(Need::Invitation).ok().cloned());
            let call = Call { from: cx.name().clone(), proof: Vec::new() };
            self.open(cx, role, Open { requester: None, id, bytes: body.len(), call }, body, timeout);
            return Ok(());
        }

        let timeout_millis = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
        let request = WireRequest {
            to: record.name().as_bytes(),
            port: cx.config().gossip.advertise.port,
            timeout_millis,
            body,
            proof: proof.as_ref().map_or(&[], Proof::as_bytes),
        };
        let message = extension::encode(cx, Kind::Request, id, 0, &request);
        if !cx.send_reliably(record.to_peer(), message, id) {
            self.sent.remove(&id);
            return Err(RequestError::TooManyRequests);
        }
        Ok(())
    }

    /// Frees the slot of a request whose caller is gone.
    pub(crate) fn abandon(&mut self, cx: &mut Context, command: CommandId) {
        for sent in self.sent.remove_where(|sent| sent.command == command) {
            cx.streams.remove_waiting(|message| message.request == sent.id);
            cx.fail(command, Failure::Request(RequestError::Timeout));
        }
    }

    /// Fails a request whose stream has failed.
    pub(crate) fn request_failed(&mut self, cx: &mut Context, id: u64, error: ExchangeError) {
        if let Some(sent) = self.sent.remove(&id) {
            cx.fail(sent.command, Failure::Request(RequestError::Stream(error)));
        }
    }

    /// Fails the requests to a member that has failed or left.
    pub(crate) fn stop_waiting_for(&mut self, cx: &mut Context, name: &Name) {
        for sent in self.sent.remove_where(|sent| sent.to == *name) {
            cx.fail(sent.command, Failure::Request(RequestError::NoMember(sent.to)));
        }
    }

    fn receive_response(
        &mut self,
        cx: &mut Context,
        source: &Host,
        header: Header<'_>,
        response: WireResponse<'_>,
    ) {
        let Some((_, sent)) = self.sent.get(&header.id).filter(|(_, sent)| sent.to.as_bytes() == header.from)
        else {
            cx.stats.late_answers += 1;
            return;
        };

        // A refused response leaves the request open, because the true one may follow.
        if signed::verify_reply(cx, source, sent, response).is_ok() || !cx.enforces_roles() {
            self.complete(cx, header.id, response);
        }
    }

    fn complete(&mut self, cx: &mut Context, id: u64, response: WireResponse<'_>) {
        let Some(sent) = self.sent.remove(&id) else { return };

        if response.is_rejection {
            let reason = String::from_utf8_lossy(&response.body[..response.body.len().min(REASON_MAX)]);
            cx.fail(sent.command, Failure::Request(RequestError::Rejected(reason.into())));
        } else {
            cx.complete(sent.command, Outcome::Response(response.body.into()));
        }
    }

    // Requests of peers

    /// Handles a request or a response that has come from the address `source`.
    pub(crate) fn receive(
        &mut self,
        cx: &mut Context,
        table: &Table,
        source: &Address,
        kind: Kind,
        header: Header<'_>,
        body: &mut Reader<'_>,
    ) -> Result<(), Malformed> {
        if kind == Kind::Response {
            let response = WireResponse::read(body)?;
            check_body(response.body)?;
            self.receive_response(cx, &source.host, header, response);
            return Ok(());
        }

        let request = WireRequest::read(body)?;
        check_body(request.body)?;
        if !cx.is_me(request.to) {
            let text = format_args!(
                "request for '{}' refused: it is not this node from={source}",
                LoggedName(request.to)
            );
            cx.notice(Severity::Warn, Topic::BadStream, text);
            return Ok(());
        }

        // A request may arrive before the join of its sender.
        let from = Name::from(header.from);
        let requester = match table.get(header.from) {
            Some(record) if record.status().is_present() => record.to_peer(),
            _ => Peer::new(Address { host: source.host.clone(), port: request.port }, from.clone()),
        };
        let proof = if request.proof.len() == Proof::LEN { request.proof.to_vec() } else { Vec::new() };
        let call = Call { from, proof };
        let bytes = header.from.len() + request.body.len();
        let open = Open { requester: Some(requester), id: header.id, bytes, call };

        let role = match signed::verify_call(cx, &source.host, header, request) {
            Ok(role) => role,
            // Send no rejection, because the sender would take it for the result of the original call.
            Err(TrustError::Repeated) => return Ok(()),
            Err(_) if !cx.enforces_roles() => None,
            Err(error) => {
                if signed::must_reject(cx, &source.host, &error) {
                    self.send_response(cx, open, Err(&error.to_string()));
                }
                return Ok(());
            }
        };
        self.open(cx, role, open, request.body, Duration::from_millis(request.timeout_millis));
        Ok(())
    }

    /// Reports a request to the driver, or rejects it at a limit.
    fn open(&mut self, cx: &mut Context, role: Option<Role>, open: Open, body: &[u8], timeout: Duration) {
        let own = || self.open.values().filter(|other| other.call.from == open.call.from);
        if !is_within_share(1, || own().count(), self.open.len(), OPEN_MAX)
            || !is_within_share(
                open.bytes,
                || own().map(|other| other.bytes).sum(),
                self.open_bytes,
                OPEN_BYTES_MAX,
            )
        {
            cx.stats.requests_refused += 1;
            cx.notice(
                Severity::Warn,
                Topic::Limit,
                format_args!("request refused: too many wait for a response"),
            );
            return self.send_response(cx, open, Err("too many requests wait for a response"));
        }

        cx.stats.requests_received += 1;
        self.last_key += 1;
        let key = RequestKey(self.last_key);
        let timeout = timeout.min(TIMEOUT_MAX);
        let from = open.call.from.clone();
        self.open_bytes += open.bytes;
        self.open.insert(key, cx.now() + timeout, open);
        cx.outbox.push(Event::Request(Request { key, from, body: Arc::from(body), timeout, role }));
    }

    /// Sends the response to a request, or the reason for its rejection.
    pub(crate) fn respond(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        response: Result<&[u8], &str>,
    ) -> Result<(), RequestError> {
        if let Ok(body) = response
            && body.len() > BODY_MAX
        {
            return Err(RequestError::TooLong(body.len()));
        }

        let open = self.open.remove(&key).ok_or(RequestError::Closed)?;
        self.open_bytes -= open.bytes;
        self.send_response(cx, open, response);
        Ok(())
    }

    fn send_response(&mut self, cx: &mut Context, open: Open, response: Result<&[u8], &str>) {
        let response = match response {
            Ok(body) => WireResponse { body, is_rejection: false, proof: &[] },
            Err(reason) => WireResponse {
                body: &reason.as_bytes()[..reason.floor_char_boundary(REASON_MAX)],
                is_rejection: true,
                proof: &[],
            },
        };
        let Some(requester) = open.requester else {
            cx.stats.late_answers += u64::from(self.sent.get(&open.id).is_none());
            return self.complete(cx, open.id, response);
        };

        let proof = signed::sign_reply(cx, &open.call, response);
        let response = WireResponse { proof: proof.as_ref().map_or(&[], Proof::as_bytes), ..response };
        let message = extension::encode(cx, Kind::Response, open.id, 0, &response);
        cx.send_reliably(requester, message, 0);
        self.answered_at = cx.now() + cx.config().gossip.probe_timeout;
    }

    // Deadlines

    /// When all responses of this node should have arrived. `None` while a request is open.
    pub(crate) fn answered_at(&self) -> Option<Instant> {
        (self.open.len() == 0).then_some(self.answered_at)
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        let sent = self.sent.first().map(|(due, _)| due);
        sent.into_iter().chain(self.open.first().map(|(due, _)| due)).min()
    }

    pub(crate) fn remove_expired(&mut self, cx: &mut Context) {
        let now = cx.now();
        while let Some((_, id, sent)) = self.sent.pop_if(|due| due <= now) {
            cx.streams.remove_waiting(|message| message.request == id);
            cx.fail(sent.command, Failure::Request(RequestError::Timeout));
        }
        while let Some((_, _, open)) = self.open.pop_if(|due| due <= now) {
            self.open_bytes -= open.bytes;
        }
    }

    /// Fails all requests of this node.
    pub(crate) fn cancel(&mut self, cx: &mut Context) {
        for sent in mem::take(self).sent.remove_where(|_| true) {
            cx.fail(sent.command, Failure::Shutdown);
        }
    }
}

fn check_body(body: &[u8]) -> Result<(), Malformed> {
    if body.len() > BODY_MAX { Err(Malformed::TooLong(body.len())) } else { Ok(()) }
}
