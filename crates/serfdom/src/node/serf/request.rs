//! The requests that members send to this node, and the responses to them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serfdom_proto::serf::trust::Role;
use serfdom_proto::serf::{self, Command, RequestKey};
use serfdom_proto::swim::Name;

use crate::clock::Clock;
use crate::identity::{Identity, convert_name};
use crate::node::commands::Commands;
use crate::node::error::Error;
use crate::node::subscription::{self, EventSender, Events, Overflow};

/// A request that a member has sent to this node with [`Serf::request`](crate::Serf::request). Dropping it without a
/// response rejects it, so its sender does not wait in vain.
///
/// ```
/// use serfdom::Serf;
///
/// async fn echo(serf: &Serf) {
///     let mut requests = serf.incoming_requests();
///     while let Some(request) = requests.recv().await {
///         if let Err(error) = request.respond(&*request.body).await {
///             eprintln!("{} gets no response: {error}", request.from);
///         }
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
#[non_exhaustive]
pub struct Request<I = Name> {
    /// The name of the sender.
    pub from: I,
    /// The body. It may be empty.
    pub body: Arc<[u8]>,
    /// When the sender stops waiting, on the [runtime's clock](crate::runtime::Runtime::now).
    pub deadline: Instant,
    /// The role of the sender. `None` unless this node has a credential, and has verified the request.
    pub role: Option<Role>,
    #[debug(skip)]
    responder: Responder,
}

impl<I> Request<I> {
    /// Sends the response. Returns when the node has begun to send it, so a shutdown right afterwards can lose it.
    ///
    /// # Errors
    /// Nothing was sent: the body is longer than 1 MiB, the request is answered already, or the deadline has passed.
    /// Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn respond(&self, body: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.responder.send(Ok(body.into())).await
    }

    /// Lets the request fail for its sender, with this reason. The reason is cut after 512 bytes.
    ///
    /// # Errors
    /// The request is answered already, the deadline has passed, or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn reject(&self, reason: impl Into<String>) -> Result<(), Error> {
        self.responder.send(Err(reason.into())).await
    }
}

/// Answers one request, at the latest when it is dropped. The node ignores all answers but the first.
struct Responder {
    key: RequestKey,
    node: Commands,
    /// The reason for the rejection at the drop.
    reason: &'static str,
}

impl Responder {
    async fn send(&self, response: Result<Vec<u8>, String>) -> Result<(), Error> {
        self.node.execute(|id| Command::Reply { id, key: self.key, response }).await?;
        Ok(())
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        let response = Err(self.reason.into());
        self.node.send(|id| Command::Reply { id, key: self.key, response });
    }
}

/// The sending side of the program's queue of requests, whatever its type for names.
pub(super) trait Recipient: Send {
    /// Adds a request to the queue, unless the program has dropped it.
    fn deliver(&self, request: Request, now: Instant);
}

impl<I: Identity> Recipient for EventSender<Request<I>> {
    fn deliver(&self, request: Request, now: Instant) {
        let Request { from, body, deadline, role, mut responder } = request;
        if !self.is_open() {
            return;
        }
        let Ok(from) = convert_name(&from) else {
            responder.reason = "its program does not accept the name of the sender";
            return;
        };

        self.retain(|waiting| waiting.deadline > now);
        responder.reason = "its program has not responded";
        self.send(Request { from, body, deadline, role, responder });
    }
}

/// Creates the queue of requests. The node limits the open requests, and the queue drops expired ones.
pub(super) fn queue<I: Identity>() -> (Box<dyn Recipient>, Events<Request<I>>) {
    let (sender, requests) = subscription::queue(usize::MAX, Overflow::unreported());
    (Box::new(sender), requests)
}

/// Passes a request to the program, or rejects it.
pub(super) fn deliver(
    recipient: Option<&dyn Recipient>,
    request: serf::Request,
    node: Commands,
    clock: &Clock,
) {
    let serf::Request { key, from, body, timeout, role, .. } = request;
    let responder = Responder { key, node, reason: "its program does not handle requests" };
    if let Some(recipient) = recipient {
        let request = Request { from, body, deadline: clock.deadline(timeout), role, responder };
        recipient.deliver(request, clock.deadline(Duration::ZERO));
    }
}
