//! The deadlines of a gossip machine.

use crate::swim::command::CommandId;
use crate::swim::machine::{Reason, StreamId};
use crate::swim::member::Slot;

/// The purpose of a deadline. There is at most one deadline for each purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    ProbeTick,
    /// The probed member has not answered at once: ping it over a stream as well.
    ProbeUnanswered,
    /// The ack is late: ping the probed member again.
    ProbeRepeat,
    /// The time for a direct ack is over.
    ProbeTimeout,
    ProbeDeadline,
    /// The timeout of an indirect ping on behalf of another node.
    Relay(u32),
    /// The timeout of a ping that a command requested.
    Ping(u32),
    /// The next round of an inquiry (`reachability/inquiry.rs`).
    Inquiry(Slot),
    /// The next ping or the end of an observation (`reachability/observation.rs`).
    Observation(Slot),
    /// The next accusation of an unreachable member, or the lapse of the verdict.
    Verdict(Slot),
    /// The next step of the test of a site, or the next call of a lost one (`reachability/sites.rs`).
    Sites,
    Suspicion(Slot),
    /// The end of the pause that a member has announced.
    Pause(Slot),
    GossipTick,
    /// A gossip datagram is sent again, because a neighbour hasn't echoed it (`dissemination/repeats.rs`).
    Repeat,
    /// The next urgent round, which does not wait for the gossip tick.
    UrgentGossip,
    PushPull,
    /// The next round of digests of the member list (`exchange/list_repair.rs`).
    ListDigests,
    /// The push/pull with a peer whose digest has shown further members.
    ListPull,
    Verification,
    /// Nodes that claim the names of dead members may take them over (`detector/recovery.rs`).
    Claimants,
    /// The next announcement of this node's new address (`gossip/own_address.rs`).
    Move,
    Stream(StreamId),
    /// The next step of the work on a large full state (`gossip/steps.rs`).
    Step,
    Command(CommandId),
    /// The second state exchange of a join is due.
    JoinAgain(CommandId),
    /// A join contacts the peers again that have closed its streams.
    JoinRetry(CommandId),
}

impl Timer {
    pub(crate) fn reason(self) -> Reason {
        match self {
            Self::ProbeTick | Self::Verification => Reason::Probe,
            Self::ProbeUnanswered | Self::ProbeTimeout | Self::ProbeDeadline => Reason::Ack,
            Self::Relay(_) | Self::Ping(_) => Reason::Ack,
            Self::ProbeRepeat | Self::Inquiry(_) | Self::Observation(_) | Self::Sites => Reason::Ack,
            Self::Suspicion(_) | Self::Verdict(_) | Self::Pause(_) | Self::Claimants => Reason::Suspicion,
            Self::GossipTick | Self::Repeat | Self::UrgentGossip => Reason::Gossip,
            Self::Move => Reason::Gossip,
            Self::PushPull | Self::ListDigests | Self::ListPull | Self::Step => Reason::PushPull,
            Self::Stream(_) => Reason::Stream,
            Self::Command(_) | Self::JoinAgain(_) | Self::JoinRetry(_) => Reason::Command,
        }
    }
}
