//! The way of a write into any set: its checks, its stamp, and the disk.

pub(super) mod batch;
pub(super) mod storage;
pub(super) mod writer;
