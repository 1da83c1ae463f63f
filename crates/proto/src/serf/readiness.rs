//! How complete the view of a node is. You wait for a [`Readiness`], and judge an answer by its [`Knowledge`].

/// The phases through which a node goes after its start, in their order. Each has what the previous one waited for.
///
/// A node that is [cut off](crate::serf::Gauges::cut_off) keeps its phase, and its last complete list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Readiness {
    /// The node has or expects a cluster, but has merged no full member list.
    Joining,
    /// The member list only seems complete. A node that has restarted without state lists one member, and two after a
    /// peer has joined it. It only learns of its cluster when former peers ping it, so it waits for those pings.
    Settling,
    /// The member list is complete.
    HasMembers,
    /// The node has the states of all members, or exchanges no state.
    HasMemberStates,
    /// The node also has the shared values.
    HasState,
}

/// How far the answers of a node can be trusted, at one moment.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Knowledge {
    /// The member list.
    pub members: Certainty,
    /// The states of the members, which carry their services. They are only complete if the member list is.
    pub services: Certainty,
    /// The shared values.
    pub values: Certainty,
    /// Whether at least half of the members have the values of another cluster, so that the node exchanges none with them.
    pub is_apart: bool,
}

/// What a node has of one part of its cluster.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Certainty {
    /// It waits for its cluster.
    #[default]
    Waiting,
    /// It has reached a peer, and waits a moment for the others.
    Settling,
    /// It waits for its cluster, and has a copy on its disk that may be outdated.
    FromDisk,
    /// It has stopped waiting, and serves the little that it has.
    Partial,
    /// It has stopped waiting, and serves all that it had when it last saw its cluster.
    PossiblyStale,
    /// It has caught up.
    Confirmed,
    /// It will get nothing, because its protocol is old or its tags are too long.
    NotExchanged,
}

impl Certainty {
    /// Whether the node has nothing more to wait for.
    pub fn is_whole(self) -> bool {
        matches!(self, Self::PossiblyStale | Self::Confirmed | Self::NotExchanged)
    }

    /// Whether the node answers without its cluster. It then must not claim that something doesn't exist.
    pub fn is_unconfirmed(self) -> bool {
        matches!(self, Self::Partial | Self::PossiblyStale)
    }
}

impl Knowledge {
    /// `is_partial` is whether the node has stopped waiting for members or their states.
    pub fn of_phase(phase: Readiness, is_partial: bool) -> Self {
        let certainty = |wanted| match (phase >= wanted, is_partial) {
            (true, true) if phase >= Readiness::HasMemberStates => Certainty::PossiblyStale,
            (true, _) => Certainty::Confirmed,
            (false, true) => Certainty::Partial,
            (false, false) if phase == Readiness::Settling => Certainty::Settling,
            (false, false) => Certainty::Waiting,
        };
        Self {
            members: certainty(Readiness::HasMembers),
            services: certainty(Readiness::HasMemberStates),
            values: if phase == Readiness::HasState { Certainty::Confirmed } else { Certainty::Waiting },
            is_apart: false,
        }
    }

    /// The phase that the node has reached.
    pub fn phase(self) -> Readiness {
        match [self.members, self.services, self.values].map(Certainty::is_whole) {
            [false, ..] if self.members == Certainty::Settling => Readiness::Settling,
            [false, ..] => Readiness::Joining,
            [true, false, _] => Readiness::HasMembers,
            [true, true, false] => Readiness::HasMemberStates,
            [true, true, true] => Readiness::HasState,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Certainty::{Confirmed, Partial, PossiblyStale, Waiting};
    use super::Readiness::{HasMemberStates, HasMembers, HasState, Joining};
    use super::*;

    #[test]
    fn each_phase_has_its_certainty_of_members_and_services() {
        for (phase, waiting, overdue) in [
            (Joining, [Waiting; 2], [Partial; 2]),
            (Readiness::Settling, [Certainty::Settling; 2], [Partial; 2]),
            (HasMembers, [Confirmed, Waiting], [Confirmed, Partial]),
            (HasMemberStates, [Confirmed; 2], [PossiblyStale; 2]),
            (HasState, [Confirmed; 2], [PossiblyStale; 2]),
        ] {
            let [early, late] = [false, true].map(|is_partial| Knowledge::of_phase(phase, is_partial));
            assert_eq!([early, late].map(|it| [it.members, it.services]), [waiting, overdue], "{phase:?}");
            assert_eq!(early.phase(), phase);
            assert!(late.services.is_unconfirmed() && !early.services.is_unconfirmed(), "{phase:?}");
        }
    }
}
