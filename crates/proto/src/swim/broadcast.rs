//! The terms in which the gossip layer and the layer above share datagrams for their broadcasts.

use crate::swim::origin::Origin;

/// The messages that a gossip round sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Messages with urgent transmissions left. Such rounds follow each other closely.
    Urgent,
    /// Messages without urgent transmissions left. An ordinary tick does not send urgent messages: it would
    /// replace an urgent round, and the recipients of successive urgent rounds complement each other.
    Repair,
}

/// The recipient of a datagram, as far as it matters for the choice of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recipient {
    /// The recipient's address. Messages that came from it are not sent to it.
    pub peer: Origin,
    /// Number of other members that are not gone. If it is 0, messages that came from the recipient are
    /// finished.
    pub others: usize,
    /// Whether messages sent to it count as transmitted. False for a dead member while others are alive: it
    /// gets gossip so that it can refute, but most likely does not receive it.
    pub counts: bool,
    /// Whether the messages are piggybacked on a ping or an ack. Gossip rounds vary their recipients by
    /// themselves.
    pub piggybacked: bool,
    /// The messages to send. `None` for all.
    pub phase: Option<Phase>,
}

impl Recipient {
    /// A recipient with an unknown address, in a cluster with other members.
    pub const ANY: Self =
        Self { peer: Origin::UNKNOWN, others: 1, counts: true, piggybacked: false, phase: None };
}

/// The size of the queued messages, including the overhead of each message.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Bytes of all messages.
    pub bytes: usize,
    /// Bytes of messages with urgent transmissions left. For these, the next gossip round does not wait for
    /// the tick.
    pub urgent: usize,
    /// Bytes of the message that is sent next. The longest one, if several queues are added up.
    pub next: usize,
}

impl Backlog {
    /// Adds up two backlogs.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            urgent: self.urgent.saturating_add(other.urgent),
            next: self.next.max(other.next),
        }
    }

    /// The part of the backlog that a round of this phase can send. All of it if `phase` is None.
    pub(crate) fn in_phase(self, phase: Option<Phase>) -> Self {
        let bytes = match phase {
            None => self.bytes,
            Some(Phase::Urgent) => self.urgent,
            Some(Phase::Repair) => self.bytes.saturating_sub(self.urgent),
        };
        Self { bytes, ..self }
    }
}
