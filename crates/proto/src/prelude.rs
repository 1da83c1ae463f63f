//! The parts of the standard library that most modules need. A `no_std` crate must import even `Vec`.

pub(crate) use alloc::borrow::Cow;
pub(crate) use alloc::boxed::Box;
pub(crate) use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
pub(crate) use alloc::string::{String, ToString};
pub(crate) use alloc::sync::Arc;
pub(crate) use alloc::vec::Vec;
pub(crate) use alloc::{format, vec};
pub(crate) use core::time::Duration;
pub(crate) use core::{fmt, mem};

pub(crate) use derive_more::{Deref, Display};
