//! Exchanges over streams: one request, at most one reply, then the server closes the stream. Streams carry
//! push/pulls, pings where datagrams are lost, and user messages that need reliable delivery.
//!
//! | Part | Job |
//! |---|---|
//! | [`streams::Streams`] | the open streams, their timeouts and their limits |
//! | [`join::Joins`] | the peers that each join command has contacted and has yet to contact |
//! | [`schedule`] | the times of the periodic push/pulls |
//! | [`join_budget::JoinBudget`] | how many joins this node passes on |
//! | [`list_repair::ListRepair`] | the digests and push/pulls that bring the members which gossip has missed |

pub(super) mod join;
pub(super) mod join_budget;
pub(super) mod list_repair;
pub(super) mod push_pull;
pub(super) mod request;
pub(super) mod schedule;
pub(super) mod stream_limit;
pub(super) mod streams;
