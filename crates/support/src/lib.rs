//! Helpers that do not depend on an agent: text, files, the shell, the log, and the operating system.
//!
//! **This crate is internal, and any release may change it.** Use `serfdom-agent` instead.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    rustdoc::private_intra_doc_links,
    reason = "only the other crates of Serfdom use these items"
)]

pub mod bridge;
pub mod confirmation;
pub mod connection_limit;
pub mod exposure;
pub mod files;
pub mod hints;
pub mod journal;
pub mod json;
pub mod kept_sockets;
pub mod listen_error;
pub mod logging;
pub mod platform;
pub mod server;
pub mod shell;
pub mod text;

pub use serfdom_client::remote::duration_text;
