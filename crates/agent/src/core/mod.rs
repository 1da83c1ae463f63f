//! The state of a running agent.

pub(crate) mod catalog;
pub(crate) mod member_filter;
mod settling;
pub(crate) mod tags;
