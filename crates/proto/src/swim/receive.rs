//! Received datagrams: opens them, and passes each message to its handler.

use crate::prelude::*;
use crate::swim::{Address, Claim, Cx, Gossip, Origin, Severity, State, Topic};
use crate::wire::packet::open_packet;
use crate::wire::swim::{Ack, IndirectPing, Nack, Ping};
use crate::wire::{Kind, Malformed, Reader, swim};

impl Gossip {
    /// Opens a datagram, handles its messages, and sends the acks to its pings.
    pub(crate) fn datagram(&mut self, cx: &mut Cx<'_>, from: &Address, bytes: &mut [u8]) {
        self.stats.packets_received += 1;
        let received = bytes.len();
        self.stats.udp_received += received as u64;
        let opened = match open_packet(bytes, &self.keyring.inbound(&self.config)) {
            Ok(opened) => opened,
            Err(what) => {
                self.stats.bad_packets += 1;
                let text = format_args!("packet refused: {what} from={from}");
                return self.notice(cx.now, Severity::Error, Topic::BadPacket, text);
            }
        };
        self.stats.plaintext += u64::from(!opened.encrypted && !self.keyring.is_empty());
        let authentic = opened.encrypted;
        // Acks to unknown addresses may use three quarters of the received bytes. The rest covers overhead
        // that is not counted.
        (self.acks.allowance, self.acks.relays) = (received * 3 / 4, false);
        cx.origin = Origin::at(from);
        let mut unpacker = mem::take(&mut self.unpacker);
        let most = self.config.limits.max_inflated_packet;
        unpacker.for_each_message(opened.payload, most, &mut |message| {
            let result = message.and_then(|(kind, body)| self.message(cx, from, authentic, kind, body));
            if let Err(what) = result {
                self.stats.bad_messages += 1;
                let text = format_args!("message refused: {what} from={from}");
                self.notice(cx.now, Severity::Error, Topic::BadPacket, text);
            }
        });
        self.unpacker = unpacker;
        self.send_acks(cx);
    }

    /// Passes a message to its handler. `authentic` is true if its datagram was encrypted.
    fn message(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        authentic: bool,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let r = &mut Reader::new(body);
        match kind {
            Kind::Ping => self.on_ping(cx, from, authentic, &Ping::read(r)?),
            Kind::IndirectPing => self.on_indirect_ping(cx, from, &IndirectPing::read(r)?),
            Kind::Ack => self.on_ack(cx, from, &Ack::read(r)?),
            Kind::Nack => self.on_nack(from, Nack::read(r)?.seq),
            Kind::Suspect => {
                let a = swim::Accusation::read(r)?;
                self.suspect(cx, a.incarnation, a.node, a.from);
                self.answer_accusation(cx, a.node, from);
            }
            Kind::Dead => {
                let a = swim::Accusation::read(r)?;
                self.dead(cx, a.incarnation, a.node, a.from, None);
                self.answer_accusation(cx, a.node, from);
            }
            Kind::Alive => {
                let a = swim::Alive::read(r)?;
                if !self.config.allows(&from.host) {
                    self.stats.refused_claims += 1;
                    return Ok(());
                }
                let claim = Claim {
                    name: a.node,
                    host: &a.addr,
                    port: self.port_or_ours(a.port),
                    meta: a.meta.as_deref().unwrap_or_default(),
                    versions: a.vsn.as_deref().unwrap_or_default(),
                    state: State::Alive,
                    incarnation: a.incarnation,
                };
                self.alive(cx, &claim);
            }
            Kind::User => cx.notify_message(from, body),
            _ => return Err(Malformed::UnexpectedKind(kind)),
        }
        Ok(())
    }

    /// Returns `port`, or the bind port of this node if `port` is 0 or this node speaks protocol version 1.
    pub(crate) fn port_or_ours(&self, port: u16) -> u16 {
        if port == 0 || self.config.protocol_version < 2 { self.config.bind_port } else { port }
    }
}
