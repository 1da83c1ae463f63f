//! Exchanges over streams: one request, at most one reply, then the server closes the stream. Streams carry
//! push/pulls, pings where datagrams are lost, and user messages that need reliable delivery.
//!
//! | Part | Job |
//! |---|---|
//! | [`streams::Streams`] | the open streams, their timeouts and their limits |
//! | [`join::Joins`] | the peers that each join command has contacted and has yet to contact |
//! | [`schedule::PushPullSchedule`] | the times of the periodic push/pulls |
//! | [`surge::Surge`] | the push/pulls that replace gossip while many members join |

pub(super) mod join;
pub(super) mod push_pull;
pub(super) mod request;
pub(super) mod schedule;
pub(super) mod stream_limit;
pub(super) mod streams;
pub(super) mod surge;
