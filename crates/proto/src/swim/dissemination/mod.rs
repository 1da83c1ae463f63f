//! Dissemination of broadcasts.
//!
//! A node sends a new message at once to four members: both of its neighbours on one [ring](route), and its successors on
//! two more. So every member has at least two senders and usually four, whatever the size of the cluster and the names.
//! A node sends to further members if the message starts there, if it has noticed packet loss, or if one of the four is
//! HashiCorp's agent. In a cluster of up to 16 members, the origin of a message sends it to all of them.
//!
//! Losses are repaired in two ways. Claims about members can do no harm when they arrive late, so their remaining
//! transmissions ride on pings and acks for seconds. An event or a query runs handlers, so it is only [repeated](repeats) for
//! a moment, and only if a neighbour seems to lack it.
//!
//! [`disseminator::Disseminator`] owns the queues of the gossip layer, the fair share between these and the layer above,
//! and the pacing of gossip rounds.

pub(super) mod disseminator;
pub(super) mod fair_share;
mod pacing;
pub(super) mod queue;
pub(super) mod repeats;
pub(super) mod route;
