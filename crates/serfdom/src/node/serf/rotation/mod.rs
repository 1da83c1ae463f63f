//! A member's part in a key rotation that an agent leads. The agent and embedded nodes share it, and it is not for programs.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    reason = "only the agent uses these items"
)]

pub mod envelope;
mod exclusion_file;
pub mod participant;
pub mod preparation;
