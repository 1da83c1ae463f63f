//! The messages that cross the network, and the entries of the schedule.

use serfdom_proto::swim::{Address, StreamEvent};

use crate::network::NodeIndex;

/// Something that happens at a simulated time.
#[derive(Debug)]
pub(super) enum Scheduled {
    /// A machine has a waiting message or a deadline.
    Wake(NodeIndex),
    /// The next waiting host gets the shared cores.
    Turn,
    /// A message reaches its host.
    Arrival(Message),
    /// An end of a connection sends its lost packets again.
    Retransmission(EndId),
    /// The stall with this number ends.
    Resume { at: NodeIndex, stall: u32 },
    /// A disk write ends. `start_count` identifies the process that began it.
    WriteEnd { at: NodeIndex, start_count: u32 },
    /// The same for a write of replicated state.
    StateWriteEnd { at: NodeIndex, start_count: u32 },
}

/// A message in flight.
#[derive(Debug)]
pub(super) enum Message {
    Datagram { from: NodeIndex, to: NodeIndex, bytes: Vec<u8> },
    Stream { to: EndId, item: StreamItem },
}

/// Identifies one end of a connection. The end that dialled has an even number, its opposite the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EndId(u64);

impl EndId {
    /// The end that dialled the connection with this number.
    pub(super) fn dialling(connection: u64) -> Self {
        Self(2 * connection)
    }

    pub(super) fn opposite(self) -> Self {
        Self(self.0 ^ 1)
    }

    pub(super) fn is_accepting(self) -> bool {
        self.0 % 2 == 1
    }
}

/// What one end of a connection receives.
#[derive(Debug)]
pub(super) enum StreamItem {
    Dial,
    Connected,
    Data(Vec<u8>),
    /// The operating system has accepted a write. This item is local and does not cross the network.
    Written,
    End,
    Reset(ResetReason),
}

impl StreamItem {
    /// The event that a machine receives for this item. `peer` is the address of the opposite end.
    pub(super) fn to_event(&self, peer: &Address) -> StreamEvent<'_> {
        match self {
            Self::Dial => StreamEvent::Accepted { from: peer.clone() },
            Self::Connected => StreamEvent::Connected,
            Self::Data(bytes) => StreamEvent::Data(bytes),
            Self::Written => StreamEvent::Written,
            Self::End => StreamEvent::Ended,
            Self::Reset(reason @ ResetReason::Refused) => StreamEvent::Refused(reason.to_string()),
            Self::Reset(reason) => StreamEvent::Failed(reason.to_string()),
        }
    }

    /// The number that stands for the kind of this item in the digest of a run.
    pub(super) fn digest_code(&self) -> u64 {
        match self {
            Self::Dial => 1,
            Self::Connected => 2,
            Self::Data(_) => 3,
            Self::Written => 4,
            Self::End => 5,
            Self::Reset(_) => 6,
        }
    }
}

/// Why a connection has failed.
#[derive(Debug, Clone, Copy, derive_more::Display)]
pub(super) enum ResetReason {
    #[display("connection refused")]
    Refused,
    #[display("no route to host")]
    NoRoute,
    #[display("connection reset by peer")]
    ByPeer,
}
