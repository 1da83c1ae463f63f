//! An entry of the roster, as the snapshot file stores it.

use crate::serf::keeping::Keeping;
use crate::swim::{Address, Instant};

/// Most entries of a roster. They suffice for a power failure of the largest cluster that we have measured.
pub(crate) const ROSTER_MAX: usize = 16_384;
/// Most bytes of a name or a host in the roster. A lost member with a longer one isn't pinged either.
pub(crate) const NAME_MAX: usize = 512;

/// What is known about a member that is not here. Of two reports with the same Lamport time, the later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AbsenceKind {
    /// It was in service when this node stopped or was cut off, and has not answered since.
    Unheard,
    /// It has been away for `reconnect_timeout`. Nodes still try to reach it, because it may be beyond a partition.
    Expired,
    /// The cluster has seen it fail.
    Failed,
    /// An operator has decided to go on without it. Nodes still try to reach it.
    Dismissed,
    /// It has left, or an operator has removed it.
    Left,
}

impl AbsenceKind {
    /// Whether the member still counts as a part of the cluster.
    pub(crate) fn counts(self) -> bool {
        matches!(self, Self::Unheard | Self::Failed)
    }

    /// The word in the file and on the wire.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Unheard => "unheard",
            Self::Expired => "expired",
            Self::Failed => "failed",
            Self::Dismissed => "dismissed",
            Self::Left => "left",
        }
    }

    pub(crate) fn parse(word: &[u8]) -> Option<Self> {
        let all = [Self::Unheard, Self::Expired, Self::Failed, Self::Dismissed, Self::Left];
        all.into_iter().find(|kind| kind.as_str().as_bytes() == word)
    }
}

/// A member that is not here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Absence {
    pub(crate) kind: AbsenceKind,
    /// When the member was lost, or when it left or was dismissed.
    pub(crate) since: Instant,
    /// The Lamport time of the latest intent about the member, or one at which it was still alive.
    pub(crate) ltime: u64,
    pub(crate) keeping: Keeping,
    /// `None` for a name that an operator has removed, although this node has never heard of it.
    pub(crate) addr: Option<Address>,
}

impl Absence {
    /// A member of which at most the address is known.
    pub(crate) fn new(kind: AbsenceKind, since: Instant, addr: Option<Address>) -> Self {
        Self { kind, since, ltime: 0, keeping: Keeping::Disk, addr }
    }

    /// Combines two reports about one member. Only a leave or a dismissal is ordered by its Lamport time, because the
    /// other kinds are stages of one absence.
    pub(crate) fn merge(&self, other: &Self) -> Self {
        let is_ordered = self.kind.max(other.kind) >= AbsenceKind::Dismissed;
        let rank = |absence: &Self| (if is_ordered { absence.ltime } else { 0 }, absence.kind);
        let winner = if rank(other) > rank(self) { other } else { self };
        Self { ltime: self.ltime.max(other.ltime), ..winner.clone() }
    }
}
