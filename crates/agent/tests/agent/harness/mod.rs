//! Agents under test, and clients of their servers. The tests of the `serf` program include this module too.

#![allow(dead_code, reason = "each of the two test programs uses a part of it")]

pub(crate) mod checks;
pub(crate) mod consul;
pub(crate) mod dns;
pub(crate) mod host;
pub(crate) mod http;
pub(crate) mod in_process;
mod logger;
pub(crate) mod rpc;
pub(crate) mod wait;
