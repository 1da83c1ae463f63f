//! The state of a running agent, and the [`operations`] through which its servers change it.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

// The layers, from the lowest. A module imports only from those before it.
pub mod model;
pub mod problems;
pub mod telemetry;

pub mod history;

pub mod doctor;

pub mod core;

pub mod operations;
