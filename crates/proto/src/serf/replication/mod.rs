//! Keeps the replicated state of this node equal to that of its peers.
//!
//! There is no leader and no log. Every node holds the entries itself, and each entry has a *stamp*, which is
//! roughly the time of its write. When two entries have the same key, the higher stamp wins, so nodes that
//! have seen the same entries agree, whatever order they arrived in. Gossip spreads a change quickly, but can
//! lose it. So nodes also exchange *digests*, which are checksums of all their entries, and a node whose
//! digest differs runs a *repair* to pull what it lacks.
//!
//! Most of the remaining code answers three questions that this simple scheme leaves open. When does a node
//! that has just started know enough to serve reads (`sync/catch_up.rs`)? When is it safe to forget a
//! deletion (`values/floor.rs`)? And does a peer belong to this cluster at all (`values/kinship.rs`)?
//!
//! | Modules | Content |
//! |---|---|
//! | `replica` | routes messages, commands and deadlines to the parts below |
//! | `sync` | getting what gossip has not brought, and knowing when that is done |
//! | `writes`, `accepted` | the way of a write: checks, stamp and disk |
//! | `sets` | finds the entries of a set in one of the next three parts |
//! | `values` | the shared values, with their cluster ID, floor, dates, copies and handover |
//! | `states` | the states of the members, and their further parts |
//! | `records` | what the admin key has signed |
//! | `messages`, `news` | the messages, and the gossip about a changed entry |
//! | `set`, `store`, `index`, `merge` | what all sets have in common: entries, digests and checks |
//! | `quorum` | the thresholds of votes |
//!
#![cfg_attr(doc, doc = include_str!("README.md"))]

mod accepted;
mod index;
mod merge;
pub(super) mod messages;
mod news;
mod quorum;
mod records;
pub(super) mod replica;
mod set;
mod sets;
mod states;
mod store;
mod sync;
mod values;
mod writes;
