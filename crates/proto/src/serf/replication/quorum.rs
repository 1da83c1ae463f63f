//! The thresholds of votes.

use core::cmp::Ordering;

pub(super) fn compare_with_half(votes: usize, size: usize) -> Ordering {
    (2 * votes).cmp(&size)
}

/// More than half. Two such groups always share a member.
pub(super) fn is_majority(votes: usize, size: usize) -> bool {
    compare_with_half(votes, size).is_gt()
}

/// A group of at least half shares a member with every majority.
pub(super) fn is_at_least_half(votes: usize, size: usize) -> bool {
    compare_with_half(votes, size).is_ge()
}
