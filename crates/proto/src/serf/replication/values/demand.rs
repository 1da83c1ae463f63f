//! How many members must confirm a write, given who is there at this moment.
//!
//! Copies are simple: the writer names their number, and any member counts. Disks are for the writer who only wants
//! the write to survive the loss of a machine. Their number then follows the cluster, which includes its absent members.
//! With two disks wanted:
//!
//! | disks in the cluster | the write is confirmed when it is on |
//! |---|---|
//! | none | never |
//! | one | that disk |
//! | two | both, or one if the other is down or stays silent, so that a pair survives a reboot |
//! | more, or the node has yet to meet its cluster | two |

use crate::serf::command::{Failure, Outcome};
use crate::serf::context::Context;
use crate::serf::keeping::Keeping;
use crate::serf::member::Status;
use crate::serf::members::table::{Record, Table};
use crate::serf::replication::values::kinship::Kinship;
use crate::serf::state::error::StateError;
use crate::serf::state::write::Durability;

/// All numbers include this node, if its copy counts.
#[derive(Debug, Clone, Copy)]
pub(super) struct Demand {
    /// 1 if the copy of this node counts, or else 0.
    pub(super) own: usize,
    /// With this many confirmations, the write ends at once.
    pub(super) wanted: usize,
    /// This many are enough when its time is up.
    least: usize,
}

impl Demand {
    /// How a write with this many confirmations ends, unless it has to wait for more.
    pub(super) fn outcome(self, confirmed: usize, is_overdue: bool) -> Option<Outcome> {
        if confirmed >= self.wanted || (is_overdue && confirmed >= self.least) {
            return Some(Outcome::Ok);
        }
        let error = StateError::TooFewCopies { wanted: self.least, confirmed };
        is_overdue.then_some(Outcome::Failed(Failure::State(error)))
    }
}

impl Durability {
    /// Whether the copy of this member counts. A member that is leaving takes its disk along.
    pub(super) fn counts(self, member: &Record) -> bool {
        match self {
            Self::Copies(_) => true,
            Self::Disks(_) => member.keeping() == Keeping::Disk && member.status() == Status::Alive,
        }
    }

    pub(super) fn demand(self, cx: &Context, table: &Table, kinship: &Kinship) -> Demand {
        match self {
            Self::Copies(wanted) => Demand { own: 1, wanted, least: wanted },
            Self::Disks(wanted) => Disks::count(cx, table, kinship, wanted).demand(wanted),
        }
    }

    /// Fails if the live members can't meet the demand.
    pub(super) fn check(self, cx: &mut Context, table: &Table, kinship: &Kinship) -> Result<(), StateError> {
        match self {
            Self::Copies(..=1) => Ok(()),
            Self::Copies(wanted) => {
                let members = 1 + kinship.peers(cx, table).take(wanted - 1).count();
                if members < wanted { Err(StateError::TooFewMembers { wanted, members }) } else { Ok(()) }
            }
            Self::Disks(wanted) => {
                let result = Disks::count(cx, table, kinship, wanted).check(wanted);
                result.map_err(|error| if kinship.lacks_members { StateError::NotCaughtUp } else { error })
            }
        }
    }
}

/// Whether a live or an absent member keeps the values on a disk.
pub(super) fn has_disks(cx: &Context, table: &Table, kinship: &Kinship) -> bool {
    Disks::count(cx, table, kinship, 0).all > 0
}

/// The members with a disk. Counting ends as soon as further ones would change nothing.
struct Disks {
    own: usize,
    alive: usize,
    all: usize,
}

impl Disks {
    fn count(cx: &Context, table: &Table, kinship: &Kinship, wanted: usize) -> Self {
        let counts = |member: &&Record| Durability::Disks(wanted).counts(member);
        let own = table.get(cx.name().as_bytes()).filter(counts).map_or(0, |_| 1);
        let unknown = if kinship.lacks_members { wanted + 1 } else { 0 };
        let mut disks = Self { own, alive: own, all: own + kinship.absent_disks() + unknown };

        for peer in kinship.present(table).filter(counts).filter(|member| member.name() != cx.name()) {
            if disks.alive > wanted {
                break;
            }
            disks.all += 1;
            disks.alive += usize::from(!peer.is_unreachable() && kinship.is_peer(peer));
        }
        disks
    }

    fn demand(&self, wanted: usize) -> Demand {
        let least = wanted.min(self.all.saturating_sub(1)).max(1);
        Demand { own: self.own, wanted: wanted.min(self.alive).max(least), least }
    }

    fn check(&self, wanted: usize) -> Result<(), StateError> {
        let least = self.demand(wanted).least;
        match self.all {
            0 => Err(StateError::NoDisk),
            _ if self.alive < least => Err(StateError::TooFewDisks { wanted: least, alive: self.alive }),
            _ => Ok(()),
        }
    }
}
