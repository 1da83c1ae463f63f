//! A node for cluster tests. It stands for what a real transport adds to the inputs of a machine: short
//! reads, certificates, and the decoders of another implementation.

use std::collections::BTreeMap;
use std::sync::Arc;

use serfdom_proto::swim::{
    Address, Command, Event, Input, Instant, Machine, Membership, Name, Output, PeerCertificate,
    StreamAction, StreamEvent, StreamId,
};

use crate::swim::certificates::certificate;
use crate::swim::net::name;

/// Most bytes of a stream that the node reads at once, so that long messages arrive in pieces.
const READ_SIZE: usize = 1000;

/// A [`Membership`] with counters of its inputs.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) membership: Membership,
    /// Number of wake-ups by a deadline.
    pub(crate) wakes: usize,
    /// Whether the node stands for another implementation, which cannot read additional codecs.
    pub(crate) is_foreign: bool,
    /// Number of received datagrams and pieces of streams with an additional codec.
    pub(crate) additional_codecs: usize,
    /// The address of the peer of each stream, if the node verifies names.
    peers: BTreeMap<StreamId, Address>,
}

impl Process {
    pub(crate) fn new(membership: Membership) -> Self {
        Self { membership, wakes: 0, is_foreign: false, additional_codecs: 0, peers: BTreeMap::new() }
    }

    /// A node that verifies names receives the certificate of each peer.
    fn verifies_names(&self) -> bool {
        self.membership.gossip().config().verify_names
    }

    fn receive_datagram(&mut self, now: Instant, from: Address, bytes: &mut [u8]) {
        self.inspect_codec(bytes);

        let input = if self.verifies_names() {
            Input::CertifiedDatagram { certificate: certificate_at(&from), from, bytes }
        } else {
            Input::Datagram { from, bytes }
        };
        self.membership.handle(now, input);
    }

    fn receive_data(&mut self, now: Instant, id: StreamId, bytes: &[u8]) {
        if let Some(peer) = self.peers.get(&id) {
            let event = StreamEvent::Certificate(certificate_at(peer));
            self.membership.handle(now, Input::Stream { id, event });
        }

        for piece in bytes.to_vec().chunks_mut(READ_SIZE) {
            self.inspect_codec(piece);
            self.membership.handle(now, Input::Stream { id, event: StreamEvent::Data(piece) });
        }
    }

    fn record_peer(&mut self, id: StreamId, peer: &Address) {
        if self.verifies_names() {
            self.peers.insert(id, peer.clone());
        }
    }

    /// Counts an additional codec, and makes it unreadable if the node stands for another implementation.
    fn inspect_codec(&mut self, bytes: &mut [u8]) {
        let Some(position) = additional_codec_at(bytes) else { return };
        self.additional_codecs += 1;

        if self.is_foreign {
            // No codec has this number.
            bytes[position] = 0xee;
        }
    }
}

impl Machine for Process {
    type Command = Command;
    type Event = Event;

    fn handle(&mut self, now: Instant, input: Input<'_, Command>) {
        match &input {
            Input::Timeout => self.wakes += 1,
            Input::Stream { id, event: StreamEvent::Accepted { from } } => self.record_peer(*id, from),
            _ => {}
        }

        match input {
            Input::Datagram { from, bytes } => self.receive_datagram(now, from, bytes),
            Input::Stream { id, event: StreamEvent::Data(bytes) } => self.receive_data(now, id, bytes),
            input => self.membership.handle(now, input),
        }
    }

    fn poll(&mut self) -> Output<Event> {
        let output = self.membership.poll();

        if let Output::Stream { id, action: StreamAction::Dial { to, node } } = &output {
            self.record_peer(*id, to);

            if self.verifies_names()
                && let Some(expected) = node
            {
                assert_eq!(*expected, name_at(to), "a transport with certificates rejects this peer");
            }
        }
        output
    }

    fn recycle(&mut self, buffer: Vec<u8>) {
        self.membership.recycle(buffer);
    }
}

/// The name of the node with this address, which [`crate::swim::net::address`] has returned.
fn name_at(addr: &Address) -> Name {
    let &[_, _, high, low] = addr.host.as_bytes() else { panic!("{addr} is not an IPv4 address") };
    name(u16::from_be_bytes([high, low]).into())
}

/// The certificate of the node with this address.
fn certificate_at(addr: &Address) -> Arc<dyn PeerCertificate> {
    certificate(&name_at(addr).to_string())
}

/// Returns the position of a codec that HashiCorp's Serf does not support, in a plain datagram or the start
/// of a plain stream. This is the number of the compression algorithm, or the type of the checksum.
pub(crate) fn additional_codec_at(bytes: &[u8]) -> Option<usize> {
    if bytes.first() == Some(&0xf0) {
        return Some(0);
    }
    let crc = if bytes.first() == Some(&0x0c) { 5 } else { 0 };
    let envelope = b"\x09\x82\xa4Algo";
    let algorithm = crc + envelope.len();
    let is_one = bytes.get(crc..)?.starts_with(envelope) && *bytes.get(algorithm)? != 0;
    is_one.then_some(algorithm)
}
