//! Receives and sends datagrams, and runs the rounds of gossip.

use super::Gossip;
use crate::swim::broadcast::Phase;
use crate::swim::cx::Cx;
use crate::swim::detector::timed_ping::read_ping;
use crate::swim::dissemination::disseminator::Reach;
use crate::swim::dissemination::repeats::Echo;
use crate::swim::exchange::list_repair::ListDigest;
use crate::swim::identity::{Address, Peer};
use crate::swim::link::codecs::Encoding;
use crate::swim::log::{Severity, Topic};
use crate::swim::member::Slot;
use crate::swim::members::view::View;
use crate::swim::message::{Outgoing, Piggyback, read_evidence};
use crate::swim::origin::Origin;
use crate::swim::pauses::read_pause;
use crate::swim::reachability::messages::{read_report, read_warning, requests_observation};
use crate::swim::reachability::sites::Sites;
use crate::swim::reachability::verdicts::Verdicts;
use crate::wire::error::Malformed;
use crate::wire::msgpack::Reader;
use crate::wire::swim::{Accusation, Ack, Alive, IndirectPing, Kind, Nack};

impl Gossip {
    pub(super) fn receive_datagram(&mut self, cx: &mut Cx<'_>, from: &Address, bytes: &mut [u8]) {
        let received = bytes.len();
        let Some(opened) = self.link.open(&mut self.env, from, bytes) else { return };
        cx.origin = Origin::at(from);
        self.responder.begin_datagram(&opened, received);

        let max_inflated = self.env.config().limits.max_inflated_packet;
        let mut unpacker = self.link.take_unpacker();
        let mut is_gossip = true;
        unpacker.for_each_message(opened.payload, max_inflated, &mut |message| {
            is_gossip &= !matches!(message, Ok((Kind::Ping | Kind::IndirectPing | Kind::Ack, _)));
            let result = message.and_then(|(kind, body)| self.receive_message(cx, from, kind, body));
            if let Err(error) = result {
                self.env.stats.bad_messages += 1;
                let text = format_args!("message refused: {error} from={from}");
                self.env.log(Severity::Error, Topic::BadPacket, text);
            }
        });
        self.link.restore_unpacker(unpacker);

        if is_gossip {
            self.disseminator.record_echo(&mut self.env, &self.view, from, Echo::AnyGossip);
        }
        self.send_acks(cx);
    }

    fn receive_message(
        &mut self,
        cx: &mut Cx<'_>,
        from: &Address,
        kind: Kind,
        body: &[u8],
    ) -> Result<(), Malformed> {
        let reader = &mut Reader::new(body);
        match kind {
            Kind::Ping => {
                let (ping, probe_time) = read_ping(body)?;
                self.receive_ping(cx, from, &ping, probe_time);
            }
            Kind::IndirectPing => {
                let request = IndirectPing::read(reader)?;
                let is_observed = requests_observation(body) && self.observe(cx, &request);
                if !is_observed {
                    self.receive_indirect_ping(cx, from, &request);
                }
            }
            Kind::Ack => self.receive_ack(cx, from, &Ack::read(reader)?),
            Kind::Nack => {
                if let Some(verdict) = read_report(body) {
                    self.receive_report(cx, from, verdict);
                } else if let Some(warning) = read_warning(body) {
                    self.receive_warning(cx, warning);
                } else if let Some(list) = ListDigest::in_nack(body) {
                    self.receive_list_digest(cx, from, list);
                } else {
                    self.receive_nack(cx, from, Nack::read(reader)?);
                }
            }
            Kind::Alive => self.receive_alive(cx, from, &Alive::read(reader)?, read_pause(body)),
            Kind::Suspect => self.receive_suspect(cx, from, &Accusation::read(reader)?),
            Kind::Dead => self.receive_dead(cx, from, &Accusation::read(reader)?, read_evidence(body)),
            Kind::User => {
                if let echo @ Echo::Message(_) = Echo::of(cx.delegate, body) {
                    self.disseminator.record_echo(&mut self.env, &self.view, from, echo);
                }
                cx.notify_message(from, body);
            }
            _ => return Err(Malformed::UnexpectedKind(kind)),
        }
        Ok(())
    }

    pub(super) fn send(&mut self, cx: &mut Cx<'_>, outgoing: Outgoing) {
        let Outgoing { to, message, piggyback } = outgoing;
        match piggyback {
            Piggyback::Nothing => self.link.send(&mut self.env, &to, &message, Encoding::COMMON),
            Piggyback::Broadcasts => {
                let parts =
                    self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, &to, [&message[..]]);
                self.link.send_parts(&mut self.env, &to, parts, Encoding::COMMON);
            }
            Piggyback::Accusation(accusation) => {
                let encoding = self.common_encoding(&to);
                self.link.send_all(&mut self.env, &to, &[&message, &accusation], encoding);
            }
        }
    }

    pub(super) fn send_all(&mut self, cx: &mut Cx<'_>, messages: impl IntoIterator<Item = Outgoing>) {
        for outgoing in messages {
            self.send(cx, outgoing);
        }
    }

    fn send_acks(&mut self, cx: &mut Cx<'_>) {
        let Some(acks) = self.responder.acks() else { return };
        let parts = if acks.takes_broadcasts {
            self.disseminator.piggyback(&self.env, cx, &self.view, &self.link, acks.to, acks.parts.iter())
        } else {
            acks.parts
        };
        self.link.send_parts(&mut self.env, acks.to, parts, Encoding::COMMON);
    }

    pub(super) fn run_gossip_round(&mut self, cx: &mut Cx<'_>, phase: Phase) {
        let reach = |slot| reach(&self.view, &self.sites, &self.verdicts, slot);
        let mut round = self.disseminator.begin_round(&self.env, cx, &self.view, phase, &reach);
        while let Some(datagram) =
            self.disseminator.next_datagram(&mut self.env, cx, &self.view, &self.link, &mut round)
        {
            self.link.send_parts(&mut self.env, &datagram.to, datagram.parts, datagram.encoding);
        }
        self.disseminator.end_round(&self.env, cx, &self.view, round);
    }

    pub(super) fn repeat_gossip(&mut self, cx: &Cx<'_>) {
        let reach = |slot| reach(&self.view, &self.sites, &self.verdicts, slot);
        let repeat = self.disseminator.take_repeat(&mut self.env, cx, &self.view, &reach);
        let Some((parts, recipients)) = repeat else { return };

        for slot in recipients {
            let member = &self.view.members()[slot];
            let encoding = Encoding::for_gossip(self.env.config(), member);
            self.link.send_parts(&mut self.env, &member.peer(), &parts, encoding);
        }
    }

    pub(super) fn common_encoding(&self, to: &Peer) -> Encoding {
        let members = self.view.members();
        Encoding::common_for(members.find_peer(to).map(|slot| &members[slot]))
    }
}

fn reach(view: &View, sites: &Sites, verdicts: &Verdicts, slot: Slot) -> Reach {
    if sites.is_lost(view.members(), slot) {
        Reach::LostSite
    } else if verdicts.contains(slot) {
        Reach::Unreachable
    } else {
        Reach::Reachable
    }
}
