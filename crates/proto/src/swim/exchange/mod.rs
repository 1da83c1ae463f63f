//! Exchanges over streams.

pub(super) mod join;
pub(super) mod push_pull;
pub(super) mod stream_limit;
pub(super) mod streams;
