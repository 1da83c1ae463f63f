//! Received datagrams: opens them, and passes each message to its handler.

use crate::prelude::*;
use crate::swim::{Address, Cx, Gossip, Origin, Severity, State, Topic};
use crate::wire::packet::open_packet;
use crate::wire::swim::{Accusation, Ack, Alive, IndirectPing, Nack, NodeState, Ping};
use crate::wire::{Kind, Malformed, Reader};

impl Gossip {
    pub(crate) fn datagram(&mut self, cx: &mut Cx<'_>, from: &Address, bytes: &mut [u8]) {
        self.stats.packets_received += 1;
        let received = bytes.len();
        self.stats.udp_received += received as u64;
        let opened = match open_packet(bytes, &self.keyring.inbound(&self.config)) {
            Ok(opened) => opened,
            Err(error) => {
                self.stats.bad_packets += 1;
                let text = format_args!("packet refused: {error} from={from}");
                return self.notice(cx.now, Severity::Error, Topic::BadPacket, text);
            }
        };
        self.stats.plaintext += u64::from(!opened.encrypted && !self.keyring.is_empty());
        self.acks.is_authentic = opened.encrypted;
        // Acks to unknown addresses may use three quarters of the received bytes. The rest covers their overhead.
        (self.acks.allowance, self.acks.relays) = (received * 3 / 4, false);
        cx.origin = Origin::at(from);
        let mut unpacker = mem::take(&mut self.unpacker);
        let max = self.config.limits.max_inflated_packet;
        unpacker.for_each_message(opened.payload, max, &mut |message| {
            let result = message.and_then(|(kind, body)| self.message(cx, from, kind, body));
            if let Err(error) = result {
                self.stats.bad_messages += 1;
                let text = format_args!("message refused: {error} from={from}");
                self.notice(cx.now, Severity::Error, Topic::BadPacket, text);
            }
        });
        self.unpacker = unpacker;
        self.send_acks(cx);
    }

    fn message(&mut self, cx: &mut Cx<'_>, from: &Address, kind: Kind, body: &[u8]) -> Result<(), Malformed> {
        let r = &mut Reader::new(body);
        match kind {
            Kind::Ping => self.on_ping(cx, from, &Ping::read(r)?),
            Kind::IndirectPing => self.on_indirect_ping(cx, from, &IndirectPing::read(r)?),
            Kind::Ack => self.on_ack(cx, from, &Ack::read(r)?),
            Kind::Nack => self.on_nack(cx.now, from, Nack::read(r)?.seq),
            Kind::Suspect => {
                let a = Accusation::read(r)?;
                self.suspect(cx, a.incarnation, a.node, a.from);
                self.answer_accusation(cx, a.node, from, false);
            }
            Kind::Dead => {
                let a = Accusation::read(r)?;
                let is_refuted = a.incarnation < self.local().incarnation;
                self.dead(cx, a.incarnation, a.node, a.from, None);
                self.answer_accusation(cx, a.node, from, is_refuted);
            }
            Kind::Alive => {
                let Alive { node: name, addr, port, meta, incarnation, vsn } = Alive::read(r)?;
                let node = NodeState { name, addr, port, meta, incarnation, state: State::Alive as i64, vsn };
                match self.claim(&node).filter(|_| self.config.allows(&from.host)) {
                    Some(claim) => self.alive(cx, &claim),
                    None => self.stats.refused_claims += 1,
                }
            }
            Kind::User => cx.notify_message(from, body),
            _ => return Err(Malformed::UnexpectedKind(kind)),
        }
        Ok(())
    }
}
