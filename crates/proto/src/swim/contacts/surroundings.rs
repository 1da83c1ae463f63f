//! What the contacts need to know about the local node.

use crate::swim::identity::Address;
use crate::swim::member::{Member, State};
use crate::swim::members::table::Members;
use crate::swim::rng::Rng;
use crate::swim::time::Instant;

/// The member list of the gossip layer or of the Serf layer.
pub(crate) trait MemberList {
    /// The number of members that have neither left nor failed, this node included.
    fn present(&self) -> usize;

    fn others(&self) -> Others;

    /// Whether a member has this address. It searches the whole list.
    fn occupant(&self, addr: &Address) -> Occupant;
}

/// The best state among the other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Others {
    Present,
    Failed,
    Left,
    None,
}

impl Others {
    /// The counts include this node, which is present.
    pub(crate) fn of(present: usize, failed: usize, left: usize) -> Self {
        match (present, failed, left) {
            (2.., _, _) => Self::Present,
            (_, 1.., _) => Self::Failed,
            (_, _, 1..) => Self::Left,
            _ => Self::None,
        }
    }
}

/// The member at an address. A present member may have taken it over from one that is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Occupant {
    Present,
    Gone,
    None,
}

/// The context that the owner of the contacts passes to their methods.
pub(crate) struct Surroundings<'a> {
    pub(crate) now: Instant,
    pub(crate) rng: &'a mut Rng,
    pub(crate) members: &'a dyn MemberList,
}

impl Surroundings<'_> {
    /// Decides at random whether this node makes one of the `calls` that the whole cluster should make. All
    /// members use the same odds, so the traffic does not grow with the cluster.
    pub(super) fn draws_share_of(&mut self, calls: f64) -> bool {
        self.rng.unit() * (self.members.present() as f64) < calls
    }
}

impl MemberList for Members {
    fn present(&self) -> usize {
        Self::present(self)
    }

    fn others(&self) -> Others {
        Others::of(Self::present(self), self.count(State::Dead), self.count(State::Left))
    }

    fn occupant(&self, addr: &Address) -> Occupant {
        let occupant =
            |member: &Member| if member.state.is_gone() { Occupant::Gone } else { Occupant::Present };
        self.iter()
            .filter(|member| member.addr.same_socket(addr))
            .map(occupant)
            .min()
            .unwrap_or(Occupant::None)
    }
}
