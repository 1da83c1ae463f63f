//! Hosts on a virtual network, in virtual time.

pub(crate) mod host;
pub(crate) mod streams;
