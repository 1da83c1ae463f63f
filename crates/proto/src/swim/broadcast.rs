//! The types with which the gossip layer and the layer above share datagrams for their broadcasts.

use crate::swim::origin::Origin;

/// The messages that a gossip round sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Messages with urgent transmissions left. Such rounds follow each other closely.
    Urgent,
    /// Messages without urgent transmissions left. An ordinary tick does not send urgent messages, because
    /// those have recipients of their own.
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
    /// Whether the messages are piggybacked on a ping or an ack. If so, their next transmission goes to
    /// another peer. Gossip rounds need no such rule, because they vary their recipients anyway.
    pub piggybacked: bool,
    /// The messages to send. `None` for all.
    pub phase: Option<Phase>,
    /// Its place in an urgent round. `None` if it only happens to get the datagram.
    pub(crate) lane: Option<Lane>,
}

/// The place of a recipient in an urgent round. A message is urgent until it has travelled on each of its lanes, which may
/// take several rounds if the datagrams are full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Lane {
    /// `None` for a member that is probably dead. Its copy of a message does not count as a transmission.
    pub(crate) index: Option<usize>,
    /// The number of lanes for a message of another node.
    pub(crate) forwarded: usize,
    /// The number of lanes for a message that starts at this node. At most [`Lane::MAX`].
    pub(crate) own: usize,
    /// Whether the recipient also gets the messages that came from it, as a sign that they have arrived.
    pub(crate) is_echo: bool,
}

impl Lane {
    /// A queued message has one bit for each lane.
    pub(crate) const MAX: usize = 63;
}

/// The group of members that gossips a message which HashiCorp's nodes would not pass on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readers {
    /// The members that read the reports of unreachable members and sites.
    Reports,
    State,
    Parts,
}

impl Readers {
    pub(crate) const ALL: [Self; 3] = [Self::Reports, Self::State, Self::Parts];
}

impl Recipient {
    /// A recipient with an unknown address, in a cluster with other members.
    pub const ANY: Self =
        Self { peer: Origin::UNKNOWN, others: 1, counts: true, piggybacked: false, phase: None, lane: None };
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
