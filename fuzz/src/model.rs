//! The part of the agent's model that its multicast DNS code imports.

#[allow(dead_code, reason = "the agent uses more of it")]
#[path = "../../crates/agent/src/model/names.rs"]
pub(crate) mod names;
