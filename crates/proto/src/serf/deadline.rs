//! The deadlines that the parts report. A deadline exists only while there is work for it.

use crate::swim::{Instant, Reason};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deadline {
    pub(crate) at: Instant,
    pub(crate) reason: Reason,
}

impl Deadline {
    pub(crate) fn of(at: Option<Instant>, reason: Reason) -> Option<Self> {
        at.map(|at| Self { at, reason })
    }

    /// Returns the earliest deadline. Of several with the same time, the first in the list gives the reason.
    pub(crate) fn earliest<const N: usize>(deadlines: [Option<Self>; N]) -> Option<Self> {
        deadlines.into_iter().flatten().min_by_key(|deadline| deadline.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_of_the_earliest_deadlines_gives_the_reason() {
        let at = |nanos, reason| Deadline::of(Some(Instant::from_nanos(nanos)), reason);
        let deadlines = [None, at(9, Reason::Reap), at(5, Reason::Queue), at(5, Reason::Record)];
        assert_eq!(Deadline::earliest(deadlines), at(5, Reason::Queue));
        assert_eq!(Deadline::earliest([Deadline::of(None, Reason::Reap)]), None);
    }
}
