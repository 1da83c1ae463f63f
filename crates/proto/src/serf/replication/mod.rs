//! Keeps the replicated state of this node equal to that of its peers.
//!
//! | Modules | Content |
//! |---|---|
//! | `index`, `store`, `sets` | the entries, their digests, and the rules for merging |
//! | `messages`, `news` | the messages, and the gossip about a changed entry |
//! | `fetch`, `repair`, `catch_up` | getting what gossip has not brought, and knowing when that is done |
//! | `batch`, `storage`, `writer`, `copies` | the way of a write: checks, disk, further members |
//! | `replica` | routes messages and deadlines to these parts |
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod batch;
mod catch_up;
mod copies;
mod fetch;
mod index;
pub(super) mod messages;
mod news;
mod repair;
pub(super) mod replica;
mod sets;
mod storage;
mod store;
mod writer;
