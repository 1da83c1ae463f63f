//! The interface between a state machine and its driver: two calls, `handle` and `poll`. The
//! [front page](crate) shows the loop that runs them.
//!
//! The machine decides what is sent on streams. The driver only dials, transfers bytes and reports the results.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::swim::certificate::PeerCertificate;
use crate::swim::identity::{Address, Name};
use crate::swim::time::Instant;

/// The capacity that a drained event queue keeps. A full state of a large cluster queues thousands of events at once.
pub(crate) const EVENTS_KEPT: usize = 256;

/// A state machine that a driver can run. The [front page](crate) has the loop of a driver as an example.
pub trait Machine {
    /// The commands of the program.
    type Command;
    /// The events that the machine reports to the program.
    type Event;

    /// Processes one input. `now` must never decrease between calls.
    fn handle(&mut self, now: Instant, input: Input<'_, Self::Command>);

    /// Returns the next action for the driver. [`Output::Timeout`] means that there is none until the next input.
    fn poll(&mut self) -> Output<Self::Event>;

    /// Takes 8 bytes of randomness from the operating system, for the nonces of the cipher. A driver should call this
    /// each time it wakes up. Then the copies of a running virtual machine do not use the same nonces.
    fn add_entropy(&mut self, _random: [u8; 8]) {}

    /// Takes back the buffer of a sent datagram, which saves an allocation. Optional.
    fn recycle(&mut self, _buffer: Vec<u8>) {}
}

/// An input of a machine.
#[derive(Debug)]
pub enum Input<'a, C> {
    /// The deadline of the last [`Output::Timeout`] has passed.
    Timeout,
    /// A datagram was received.
    Datagram {
        /// The socket address of the sender.
        from: Address,
        /// The whole datagram. It is decrypted in place.
        bytes: &'a mut [u8],
    },
    /// A datagram was received on a connection whose peer has presented a certificate.
    CertifiedDatagram {
        /// The socket address of the sender.
        from: Address,
        /// The certificate of the sender.
        certificate: Arc<dyn PeerCertificate>,
        /// The whole datagram. It is decrypted in place.
        bytes: &'a mut [u8],
    },
    /// An event on a stream.
    Stream {
        /// The number of the stream.
        id: StreamId,
        /// What has happened on the stream.
        event: StreamEvent<'a>,
    },
    /// A command of the program.
    Command(C),
}

/// An action for the driver.
#[derive(Debug)]
pub enum Output<E> {
    /// Send this datagram from the bound gossip socket.
    Datagram(Transmit),
    /// Execute an action on a stream.
    Stream {
        /// The number of the stream.
        id: StreamId,
        /// What the driver must do with the stream.
        action: StreamAction,
    },
    /// Report an event to the program.
    Event(E),
    /// No action is left. Call [`Machine::handle`] with [`Input::Timeout`] at this time, if there is one.
    Timeout(Option<Instant>, Reason),
}

/// One datagram to send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Transmit {
    /// The address to send to.
    pub to: Address,
    /// The name of the recipient, if known. For transports that verify names.
    pub node: Option<Name>,
    /// The whole datagram.
    pub bytes: Vec<u8>,
}

/// The number of a stream. Streams that the machine dials have even numbers, streams that the driver accepts
/// have odd ones. Each side counts upwards and never reuses a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// An event on a stream.
#[derive(Debug)]
pub enum StreamEvent<'a> {
    /// A peer connected to the gossip port. The driver chooses the odd number of the stream.
    Accepted {
        /// The socket address of the peer.
        from: Address,
    },
    /// A dialled stream is connected.
    Connected,
    /// The peer presented this certificate. Only some transports report it, before the first [`StreamEvent::Data`].
    Certificate(Arc<dyn PeerCertificate>),
    /// Bytes were received.
    Data(&'a [u8]),
    /// All bytes written so far have been passed to the network.
    Written,
    /// The peer has closed its sending side: no more bytes will arrive.
    Ended,
    /// Dialling failed, or the stream broke. Its number is no longer valid.
    Failed(String),
    /// The peer's host refused the connection: no process listens on the port. The number is no longer valid.
    Refused(String),
}

/// An action on a stream. Every stream ends with `Close`, `Abort`, [`StreamEvent::Failed`] or [`StreamEvent::Refused`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamAction {
    /// Connect to a peer. Then report [`StreamEvent::Connected`], [`StreamEvent::Failed`] or
    /// [`StreamEvent::Refused`].
    Dial {
        /// The address to connect to.
        to: Address,
        /// The name of the node that is expected there, if known. For transports that verify names.
        node: Option<Name>,
    },
    /// Write these bytes, then report [`StreamEvent::Written`].
    Write(Vec<u8>),
    /// Write all pending bytes, then close. Report no more events.
    Close,
    /// Close at once. Report no more events.
    Abort,
}

/// The purpose of the deadline in [`Output::Timeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Reason {
    /// There is no deadline: the machine waits for input.
    Idle,
    /// The next probe starts.
    Probe,
    /// A ping or an indirect ping times out.
    Ack,
    /// A suspected member is declared dead.
    Suspicion,
    /// The next gossip round starts.
    Gossip,
    /// The next push/pull with a random member starts.
    PushPull,
    /// A stream times out.
    Stream,
    /// A command times out.
    Command,
    /// The queue lengths are checked, or coalesced events are reported.
    Queue,
    /// Members that have been gone long enough are removed.
    Reap,
    /// The next attempt to reconnect to a failed member starts.
    Reconnect,
    /// State is written to the snapshot file.
    Record,
    /// Replicated state is repaired or stored, or a write asks for its copies.
    State,
}
