//! The one list of peers to call: members that this node has lost, and the addresses of its join lists.
//!
//! A restarted node may have no state and no join address, so only its peers can find it. They ping it in rounds, and
//! an ack starts a push/pull. A ping costs far less than a push/pull, so it can be frequent. Rare push/pulls follow
//! when the pings have ended.
//!
//! | Module | Job |
//! |---|---|
//! | `contact` | an entry, the reasons, and the rate of each reason |
//! | `surroundings` | the member list of either layer |
//! | `list` | stores the entries, and draws those to call |
//! | `schedule` | when a join list is joined and looked up |
//! | `calls` | the timers; returns the pings, push/pulls and reports to the owner |
//!
//! [`Membership`](crate::swim::Membership) and the Serf layer each own a [`Contacts`]. Only the Serf layer adds members.

mod calls;
mod contact;
mod list;
mod schedule;
mod surroundings;
#[cfg(test)]
mod tests;

pub(crate) use calls::{Contacts, Step};
pub(crate) use contact::ContactReason;
pub(crate) use list::Callee;
pub(crate) use surroundings::{MemberList, Occupant, Others, Surroundings};
