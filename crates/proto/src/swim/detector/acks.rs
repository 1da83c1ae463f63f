//! The acks to all pings of one datagram. They are sent in one datagram to one address.

use alloc::vec::Vec;

use crate::swim::cx::Cx;
use crate::swim::detector::requester::Requester;
use crate::swim::env::Env;
use crate::swim::identity::Peer;
use crate::swim::link::codecs::codecs_for_reply;
use crate::swim::link::parts::{PART_OVERHEAD, Parts};
use crate::swim::members::table::Members;
use crate::swim::quota::Quota;
use crate::wire::packet::Opened;
use crate::wire::swim::{Ack, Kind, Nack, Ping};

/// Most acks to one datagram: the capacity of one compound message. Nested ones could hold thousands of
/// pings.
const ACKS_MAX: usize = 255;

/// The response to the datagram being processed.
#[derive(Debug, Default)]
pub(super) struct AckBatch {
    /// The recipient. `None` before the first ack.
    to: Option<Peer>,
    /// Whether the recipient is a member, or has shown that it has the encryption key.
    is_proven: bool,
    parts: Parts,
    /// The payload of the last ack. Kept to reuse its memory.
    payload: Vec<u8>,
    /// Bytes that acks to an address without a known member may still use.
    allowance: usize,
    /// Whether the datagram was encrypted.
    is_authentic: bool,
}

#[derive(Debug)]
pub(crate) struct Acks<'a> {
    pub(crate) to: &'a Peer,
    pub(crate) parts: &'a Parts,
    /// Whether the datagram may be filled with broadcasts.
    pub(crate) takes_broadcasts: bool,
}

impl AckBatch {
    /// Starts the response to a datagram of `received` bytes.
    pub(super) fn reset(&mut self, datagram: &Opened<'_>, received: usize) {
        self.to = None;
        self.parts.clear();
        self.is_authentic = datagram.encrypted;
        // Acks to unknown addresses may use three quarters of the received bytes. The rest covers their
        // overhead.
        self.allowance = received * 3 / 4;
    }

    pub(super) fn recipient(&self) -> Option<&Peer> {
        self.to.as_ref()
    }

    pub(super) fn acks(&self) -> Option<Acks<'_>> {
        Some(Acks { to: self.to.as_ref()?, parts: &self.parts, takes_broadcasts: self.is_proven })
    }

    /// Adds the ack to a ping. Returns false if a limit prevents that.
    ///
    /// Acks to an address without a known member are free while they go to the sender and the allowance
    /// lasts. Beyond that only the first ack is sent, if it is a full one or goes to another address. It uses
    /// the quota `unproven`.
    pub(super) fn add(
        &mut self,
        env: &Env,
        cx: &mut Cx<'_>,
        members: &Members,
        unproven: &mut Quota,
        requester: &Requester<'_>,
        ping: &Ping<'_>,
    ) -> bool {
        let has_other_recipient = self.to.as_ref().is_some_and(|first| first.addr != requester.addr);
        if self.parts.len() >= ACKS_MAX || has_other_recipient {
            return false;
        }

        let is_first = self.to.is_none();
        let is_proven = requester.is_member || self.is_authentic;
        let size = self.write_full_ack(env, cx, ping) + PART_OVERHEAD;
        let may_send_full_ack = is_proven
            || (is_first && (self.take_allowance(requester, size) || unproven.take_many(env.now(), size)));

        if !may_send_full_ack {
            // Fall back to the shortest possible ack: the sequence number alone, encoded like a nack.
            self.parts.pop();
            let size =
                self.parts.write(Kind::Ack, |writer| Nack { seq: ping.seq }.write(writer)) + PART_OVERHEAD;
            let may_send = self.take_allowance(requester, size)
                || (is_first && !requester.is_sender && unproven.take_many(env.now(), size));
            if !may_send {
                self.parts.pop();
                return false;
            }
        }

        if is_first {
            self.to = Some(requester.peer(members));
            self.is_proven = is_proven;
        }
        true
    }

    /// Adds an ack with the payload of the delegate. Returns its length.
    fn write_full_ack(&mut self, env: &Env, cx: &mut Cx<'_>, ping: &Ping<'_>) -> usize {
        self.payload.clear();
        let has_payload = cx.delegate.ack_payload(&mut self.payload);

        let ack = Ack {
            seq: ping.seq,
            payload: if has_payload { Some(self.payload[..].into()) } else { None },
            codecs: codecs_for_reply(env.config(), ping.codecs),
        };
        self.parts.write(Kind::Ack, |writer| ack.write(writer))
    }

    /// Takes `size` bytes of the allowance, which only acks to the sender may use.
    fn take_allowance(&mut self, requester: &Requester<'_>, size: usize) -> bool {
        if !requester.is_sender || size > self.allowance {
            return false;
        }
        self.allowance -= size;
        true
    }
}
