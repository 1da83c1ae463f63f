//! Dissemination: gossip rounds, broadcasts piggybacked on pings and acks, and the assembly of datagrams.

use crate::prelude::*;
use crate::swim::{
    Address, CommandId, Cx, Encoding, Gossip, Instant, Member, Name, Origin, Output, Peer, Phase, Recipient,
    Slot, State, Transmit,
};
use crate::wire::packet::{MAX_PARTS, Outbound, pack_compound, seal_packet};
use crate::wire::{Checksum, Compression, Kind, Value, Writer, encrypt, swim};

/// Overhead of each part of a compound message, in bytes.
pub(crate) const PART_OVERHEAD: usize = 2;
/// Length of the header of a compound message, in bytes.
const COMPOUND_OVERHEAD: usize = 2;
/// Shorter datagrams are not compressed: a lone ping or ack never shrinks, and trying dominates the idle CPU time.
const COMPRESS_MIN: usize = 256;
/// Largest payload of a UDP datagram over IPv4, in bytes.
const DATAGRAM_MAX: usize = 65_507;

/// The messages of one datagram while it is assembled. Kept to reuse its memory.
#[derive(Debug, Default)]
pub(crate) struct Parts {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Parts {
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }

    pub(crate) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Adds a message, given in pieces.
    fn push(&mut self, pieces: &[&[u8]]) {
        pieces.iter().for_each(|piece| self.bytes.extend_from_slice(piece));
        self.ends.push(self.bytes.len());
    }

    /// Encodes and adds a message. Returns its length.
    pub(crate) fn write(&mut self, kind: Kind, write: impl FnOnce(&mut Writer<'_>)) -> usize {
        let start = self.bytes.len();
        swim::put(&mut self.bytes, kind, write);
        self.ends.push(self.bytes.len());
        self.bytes.len() - start
    }

    pub(crate) fn pop(&mut self) {
        self.ends.pop();
        self.bytes.truncate(self.ends.last().copied().unwrap_or_default());
    }

    fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = core::iter::once(&0).chain(&self.ends);
        starts.zip(&self.ends).map(|(start, end)| &self.bytes[*start..*end])
    }
}

impl Gossip {
    pub(crate) fn send_direct(&mut self, cx: &mut Cx<'_>, to: &Peer, message: &[u8], piggyback: bool) {
        self.parts.clear();
        self.parts.push(&[message]);
        self.send_with_broadcasts(cx, to, piggyback);
    }

    /// Sends the messages in `parts`. With `piggyback`, the datagram is filled with broadcasts.
    pub(crate) fn send_with_broadcasts(&mut self, cx: &mut Cx<'_>, to: &Peer, piggyback: bool) {
        if piggyback {
            let sealed = !self.keyring.is_empty() && self.config.verify_outgoing;
            let parts = self.parts.bytes.len() + self.parts.ends.len() * PART_OVERHEAD;
            let recipient = self.recipient(&to.addr, self.find_at(to));
            let recipient = Recipient { piggybacked: true, counts: true, ..recipient };
            self.add_broadcasts(cx, recipient, self.room(sealed, parts));
        }
        self.send_parts(to, Encoding::COMMON);
    }

    /// Returns the member with the name and the address of this peer.
    pub(crate) fn find_at(&self, peer: &Peer) -> Option<Slot> {
        let slot = self.members.find(peer.name.as_ref()?.as_bytes())?;
        (self.members[slot].addr == peer.addr).then_some(slot)
    }

    /// Queues a message about a node, in place of an older one. A message that fits into no gossip datagram is not
    /// queued: it would never be sent, but keep the gossip rounds going. Push/pull still transfers its content.
    pub(crate) fn broadcast(&mut self, message: &[u8], node: Name, from: Origin, waiter: Option<CommandId>) {
        if message.len() > self.broadcast_max() {
            self.stats.oversized += 1;
            self.queue.withdraw(&node, waiter);
        } else {
            self.queue.push(message, Some(node), from, waiter);
        }
    }

    /// Length of the longest message that fits into every gossip datagram, whatever its checksum.
    pub(crate) fn broadcast_max(&self) -> usize {
        let checksums = self.config.checksums.iter().map(|checksum| checksum.overhead());
        let checksum = checksums.fold(Checksum::Crc32.overhead(), usize::max);
        self.room(!self.keyring.is_empty(), checksum + PART_OVERHEAD)
    }

    /// Runs one gossip round: sends queued messages to a few members.
    pub(crate) fn gossip_round(&mut self, cx: &mut Cx<'_>, phase: Phase) {
        let sent_before = self.stats.packets_sent;
        let (me, now) = (self.me, cx.now);
        let mut targets: Vec<Slot> = Vec::new();
        if phase == Phase::Urgent {
            // Each node also sends new messages to a neighbour in the ring. Random recipients alone miss a few members.
            self.schedule.sent_backwards = !self.schedule.sent_backwards;
            targets.extend(self.members.neighbours(me, !self.schedule.sent_backwards).next());
        }
        let (keep, more) = (self.config.gossip_to_the_dead, self.config.gossip_nodes - targets.len());
        let fit = |slot: Slot, m: &Member| !targets.contains(&slot) && gets_gossip(now, m, keep);
        targets.extend(self.members.walk(me, &mut self.schedule.recipient, more, &fit));
        let backlog = self.queue.backlog(PART_OVERHEAD).and(cx.delegate.backlog(PART_OVERHEAD));
        // Under load the ordinary ticks cannot send all repairs, so these also fill the rest of urgent datagrams.
        let repairs = backlog.in_phase(Some(Phase::Repair)).bytes;
        let sends_all = phase == Phase::Urgent && repairs > self.config.packet_size;
        for target in targets {
            if self.queue.is_empty() && !cx.delegate.has_broadcasts() {
                break;
            }
            let encoding = self.encoding(target);
            let room = self.room(!self.keyring.is_empty(), encoding.checksum.map_or(0, Checksum::overhead));
            let to = self.members[target].peer();
            let recipient = self.recipient(&to.addr, Some(target));
            let recipient = Recipient { phase: (!sends_all).then_some(phase), ..recipient };
            self.parts.clear();
            self.add_broadcasts(cx, recipient, room);
            // All queued messages may have come from this member. Then this sends nothing.
            self.send_parts(&to, encoding);
        }
        if phase == Phase::Urgent {
            self.schedule.pacer.sent(now, self.stats.packets_sent - sent_before, self.config.gossip_interval);
        }
    }

    /// `member` is the member at this address, if known.
    fn recipient(&self, addr: &Address, member: Option<Slot>) -> Recipient {
        let is_present = |slot: Slot| !self.members[slot].state.is_gone();
        let is_peer = member.is_some_and(|slot| slot != self.me && is_present(slot));
        let others = self.members.present() - usize::from(is_present(self.me)) - usize::from(is_peer);
        let counts = others == 0 || member.is_none_or(is_present);
        Recipient { peer: Origin::at(addr), others, counts, piggybacked: false, phase: None }
    }

    /// The bytes of a datagram that are left after label, encryption, compound header and `used` bytes.
    fn room(&self, sealed: bool, used: usize) -> usize {
        let label = if self.config.label.is_empty() { 0 } else { 2 + self.config.label.len() };
        let encryption = if sealed { encrypt::OVERHEAD } else { 0 };
        self.config.packet_size.saturating_sub(label + encryption + COMPOUND_OVERHEAD + used)
    }

    /// Adds broadcasts of the gossip layer and of the layer above to `parts`, up to `limit` bytes.
    fn add_broadcasts(&mut self, cx: &mut Cx<'_>, to: Recipient, limit: usize) {
        let times = self.transmissions();
        let overhead = PART_OVERHEAD + 1;
        let waiting = [self.queue.backlog(PART_OVERHEAD), cx.delegate.backlog(overhead)];
        let waiting = waiting.map(|backlog| backlog.in_phase(to.phase));
        self.fair_share.divide(limit, waiting, |queue_index, room| {
            if queue_index == 0 {
                return self.queue.take(to, PART_OVERHEAD, room, times, |m| self.parts.push(&[m]));
            }
            let mut used = 0;
            if room > overhead {
                cx.delegate.broadcasts(to, overhead, room, &mut |m| {
                    used += overhead + m.len();
                    self.parts.push(&[&[Kind::User as u8], m]);
                });
            }
            used
        });
    }

    fn send_parts(&mut self, to: &Peer, encoding: Encoding) {
        let parts = mem::take(&mut self.parts);
        if parts.ends.len() == 1 {
            self.transmit(to, &parts.bytes, encoding);
        } else {
            self.send_messages(to, &parts.iter().collect::<Vec<_>>(), encoding);
        }
        self.parts = parts;
    }

    /// Sends messages in one datagram, or in several if there are more than [`MAX_PARTS`].
    pub(crate) fn send_messages(&mut self, to: &Peer, messages: &[&[u8]], encoding: Encoding) {
        let mut packed = mem::take(&mut self.packed);
        for messages in messages.chunks(MAX_PARTS) {
            if let [message] = messages {
                self.transmit(to, message, encoding);
            } else {
                packed.clear();
                pack_compound(messages, &mut packed);
                self.transmit(to, &packed, encoding);
            }
        }
        self.packed = packed;
    }

    fn transmit(&mut self, to: &Peer, payload: &[u8], Encoding { algorithm, checksum }: Encoding) {
        if self.config.require_node_names && to.name().is_empty() {
            self.stats.bad_messages += 1;
            return;
        }
        let mut bytes = self.buffers.pop().unwrap_or_default();
        let key = self.keyring.primary().filter(|_| self.config.verify_outgoing);
        let compress = (self.config.compression && payload.len() >= COMPRESS_MIN).then_some(algorithm);
        let rules = Outbound { label: &self.config.label, key, compress, checksum };
        seal_packet(payload, &rules, &self.nonce.next(&mut self.rng), &mut self.compressor, &mut bytes);
        if bytes.len() > DATAGRAM_MAX {
            self.stats.oversized += 1;
            return;
        }
        self.stats.packets_sent += 1;
        self.stats.udp_sent += bytes.len() as u64;
        let is_additional =
            compress.is_some_and(|c| c != Compression::Lzw) || checksum.is_some_and(|c| c != Checksum::Crc32);
        self.stats.additional_codec_sent += u64::from(is_additional);
        let Peer { addr, name } = to.clone();
        self.outputs.push_back(Output::Datagram(Transmit { to: addr, node: name, bytes }));
    }

    pub(crate) fn send_user(&mut self, to: &Peer, message: &[u8]) {
        // Use the encoding that every member reads: a message that cannot be read would be lost without notice.
        let encoding = self.find_at(to).map_or(Encoding::COMMON, |slot| self.common_encoding(slot));
        self.send_messages(to, &[&[&[Kind::User as u8], message].concat()], encoding);
    }
}

/// Whether a member gets gossip. A member that died within the time `keep` gets it, so that it can refute.
pub(crate) fn gets_gossip(now: Instant, m: &Member, keep: Duration) -> bool {
    match m.state {
        State::Alive | State::Suspect => true,
        State::Dead => m.since.is_some_and(|since| now.since(since) <= keep),
        State::Left => false,
    }
}

pub(crate) fn encode<'a>(kind: Kind, message: &impl Value<'a>) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    swim::put(&mut out, kind, |w| message.write(w));
    out
}
