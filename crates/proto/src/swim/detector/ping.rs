//! The pings that probes, inquiries and observations share.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::config::Config;
use crate::swim::identity::Peer;
use crate::swim::member::{Member, Slot, State};
use crate::swim::message::{Outgoing, Piggyback, encode, encode_ping};
use crate::swim::time::Instant;
use crate::wire::swim::{Accusation, Kind};

/// First gossip protocol version whose nodes answer pings over a stream.
const STREAM_PING_SINCE: u8 = 3;

/// A ping to send over a stream.
#[derive(Debug)]
pub(crate) struct StreamPing {
    pub(crate) to: Peer,
    pub(crate) seq: u32,
    /// When the stream times out.
    pub(crate) due: Instant,
}

/// The test of a member: the datagrams to send, and the stream to dial.
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Pings {
    pub(crate) datagrams: Vec<Outgoing>,
    pub(crate) stream: Option<StreamPing>,
}

impl Pings {
    /// A ping without broadcasts: the member is probably down, and they would be lost.
    pub(crate) fn to(config: &Config, member: &Member, seq: u32) -> Self {
        let message = encode_ping(config, seq, member.name.as_bytes());
        Self::of(Outgoing { to: member.peer(), message, piggyback: Piggyback::Nothing })
    }

    pub(crate) fn of(datagram: Outgoing) -> Self {
        Self { datagrams: [datagram].into(), stream: None }
    }

    /// Adds a ping over a stream, which times out at `due`.
    pub(crate) fn dial(&mut self, member: &Member, seq: u32, due: Instant) {
        self.stream = Some(StreamPing { to: member.peer(), seq, due });
    }
}

/// The part that waits for the answer to a ping. All pings share the sequence numbers, so a number has one owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PingOwner {
    Probe(Slot),
    Inquiry(Slot),
    Observation { member: Slot, sent: Instant },
    Verdict(Slot),
    Site,
    Command,
    Relay,
}

/// The wait for an ack before this node dials the stream port, or counts a refusal as evidence.
pub(crate) fn first_wait(config: &Config) -> Duration {
    config.probe_timeout / 10
}

pub(crate) fn answers_streams(config: &Config, member: &Member) -> bool {
    !config.disable_stream_pings
        && member.protocol_max() >= STREAM_PING_SINCE
        && !config.stream_ping_exempt.contains(&member.name)
}

/// The ping for a member. With [`Config::buddy`], the ping of a suspected member carries the accusation.
pub(crate) fn ping_of(config: &Config, member: &Member, seq: u32) -> Outgoing {
    let node = member.name.as_bytes();
    let piggyback = if member.state == State::Alive || !config.buddy {
        Piggyback::Broadcasts
    } else {
        let accusation = Accusation { incarnation: member.incarnation, node, from: config.name.as_bytes() };
        Piggyback::Accusation(encode(Kind::Suspect, &accusation))
    };
    Outgoing { to: member.peer(), message: encode_ping(config, seq, node), piggyback }
}
