//! The parts of the standard library that most modules of `wire` need. A `no_std` crate must import even `Vec`.

pub(crate) use alloc::borrow::Cow;
pub(crate) use alloc::collections::BTreeMap;
pub(crate) use alloc::string::String;
pub(crate) use alloc::sync::Arc;
pub(crate) use alloc::vec::Vec;
pub(crate) use alloc::{format, vec};
pub(crate) use core::fmt;
