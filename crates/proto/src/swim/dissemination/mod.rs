//! Dissemination of broadcasts.
//!
//! A node sends a new message at once to its successor on each of three [rings](route). So every member has about three
//! senders, whatever the size of the cluster. The remaining transmissions of the message repair losses. They ride on pings
//! and acks, and get datagrams of their own only when they fill them. A node sends most transmissions at once instead if the
//! message starts there, if it has noticed packet loss, or if one of its successors is HashiCorp's agent.
//!
//! [`disseminator::Disseminator`] owns the queues of the gossip layer, the fair share between these and the layer above,
//! and the pacing of gossip rounds.

pub(super) mod disseminator;
pub(super) mod fair_share;
mod pacing;
pub(super) mod queue;
pub(super) mod route;
