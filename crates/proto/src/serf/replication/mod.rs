//! Keeps the replicated state of this node equal to that of its peers.
//!
//! | Modules | Content |
//! |---|---|
//! | `index`, `store`, `set`, `sets`, `parts` | the entries, their digests, and the rules for merging |
//! | `messages`, `news` | the messages, and the gossip about a changed entry |
//! | `fetch`, `repair`, `catch_up` | getting what gossip has not brought, and knowing when that is done |
//! | `batch`, `storage`, `writer`, `copies`, `arrivals` | the way of a write: checks, disk, further members |
//! | `clocks`, `kinship` | which date and which peers can be trusted |
//! | `comparison`, `handover`, `rounds` | whether peers have the values: before an end, and before a decision |
//! | `replica` | routes messages and deadlines to these parts |
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod arrivals;
mod batch;
mod catch_up;
mod clocks;
mod comparison;
mod copies;
mod fetch;
mod handover;
mod index;
mod kinship;
pub(super) mod messages;
mod news;
mod parts;
mod repair;
pub(super) mod replica;
mod rounds;
mod set;
mod sets;
mod storage;
mod store;
mod writer;
