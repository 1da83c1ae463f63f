//! The context of one input: the delegate, and the peer that sent the input.

use alloc::borrow::Cow;
use alloc::collections::VecDeque;
use alloc::sync::Arc;

use crate::swim::certificate::PeerCertificate;
use crate::swim::command::Event;
use crate::swim::delegate::{Delegate, Notification};
use crate::swim::identity::{Address, Identity};
use crate::swim::origin::Origin;
use crate::swim::time::Instant;
use crate::wire::swim::Source;

/// The context of one input.
pub(crate) struct Cx<'a> {
    pub(super) delegate: &'a mut dyn Delegate,
    /// The peer that sent the current message.
    pub(super) origin: Origin,
    /// The peer address of the current stream.
    pub(super) connected_host: Option<Address>,
    /// The certificate of the peer that sent the current message, from transports with certificates.
    pub(super) certificate: Option<Arc<dyn PeerCertificate>>,
    /// Whether the current datagram has had a digest of a member list.
    pub(super) has_list_digest: bool,
    now: Instant,
    /// The events of a [`crate::swim::Membership`].
    events: Option<&'a mut VecDeque<Event>>,
}

impl<'a> Cx<'a> {
    pub(crate) fn new(
        now: Instant,
        delegate: &'a mut dyn Delegate,
        events: Option<&'a mut VecDeque<Event>>,
    ) -> Self {
        Self {
            delegate,
            origin: Origin::UNKNOWN,
            connected_host: None,
            certificate: None,
            has_list_digest: false,
            now,
            events,
        }
    }

    pub(super) fn now(&self) -> Instant {
        self.now
    }

    pub(super) fn notify(&mut self, notification: Notification<'_>) {
        if let Some(events) = &mut self.events {
            events.extend(to_event(&notification));
        }
        self.delegate.notify(self.now, notification);
    }

    pub(super) fn notify_message(&mut self, from: &Address, bytes: &[u8]) {
        let certificate = self.certificate.clone();
        self.notify(Notification::Message { from, certificate: certificate.as_deref(), bytes });
    }

    /// Whether the current message comes from this address. An accepted stream only shows its host.
    pub(super) fn comes_from(&self, address: &Address) -> bool {
        self.origin == Origin::at(address)
            || self.connected_host.as_ref().is_some_and(|peer| peer.same_host(address))
    }

    /// See [`Delegate::detects_unreachable`].
    pub(super) fn detects_unreachable(&self, member: &Identity) -> bool {
        self.delegate.detects_unreachable(member)
    }

    /// Whether the peer may make claims for the node of this name. Always true without a certificate.
    pub(super) fn may_claim_for(&self, name: &[u8]) -> bool {
        self.certificate.as_ref().is_none_or(|certificate| certificate.carries(name))
    }

    /// Whether the peer has presented a certificate with this name.
    pub(super) fn is_certified(&self, name: &[u8]) -> bool {
        self.certificate.as_ref().is_some_and(|certificate| certificate.carries(name))
    }

    /// Returns the source in a ping, or an empty one if the peer may not make claims for that node.
    pub(super) fn trusted_source<'s>(&self, source: &'s Source<'s>) -> &'s Source<'s> {
        const NONE: &Source<'static> = &Source { addr: Cow::Borrowed(&[]), port: 0, node: &[] };
        if self.may_claim_for(source.node) { source } else { NONE }
    }
}

/// The event for a notification, if it has one.
fn to_event(notification: &Notification<'_>) -> Option<Event> {
    let event = match *notification {
        Notification::Joined(member) => Event::Joined(member.clone()),
        Notification::Left(member) => Event::Left(member.clone()),
        Notification::Updated(member) => Event::Updated(member.clone()),
        Notification::Conflict { existing, other, .. } => {
            Event::Conflict { existing: existing.clone(), other: other.clone() }
        }
        Notification::Message { from, bytes, .. } => {
            Event::Message { from: from.clone(), bytes: bytes.to_vec() }
        }
        Notification::PingCompleted { member, rtt, payload } => {
            Event::PingCompleted { member: member.clone(), rtt, payload: payload.to_vec() }
        }
        Notification::RemoteState { .. }
        | Notification::LostInSilence(_)
        | Notification::LostUnconfirmed(_)
        | Notification::AnsweredOnlyByStream(_)
        | Notification::UnknownPeer(_)
        | Notification::ExchangedInSurge { .. }
        | Notification::SiteLost { .. }
        | Notification::SiteAnswered(_)
        | Notification::Dead { .. }
        | Notification::Unreachable { .. }
        | Notification::Disputed { .. }
        | Notification::Reachable(_) => return None,
    };
    Some(event)
}
