//! Whether the shared values of a node are those of its cluster. Those of an old data directory may not be.

use std::fmt;

use serfdom::{Name, Serf, StateError};

use crate::text::{list, logged_name};

/// The key in the section `serf` of `serf info` that exists only while templates must wait for the values.
pub const UNCONFIRMED_KEY: &str = "values_unconfirmed";

const NAMED_MAX: usize = 10;

/// The commands that end the wait.
pub const WAYS_OUT: &str = "start the members that are down, remove lost ones with `serf \
    force-leave NAME`, or continue with this node's values with `serf kv accept`";

/// The node has not caught up with the values of its cluster. The text names what it waits for, and the ways out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unconfirmed {
    /// Silent members and seeds.
    awaited: Vec<String>,
}

impl Unconfirmed {
    /// `None` if the values are confirmed or served as possibly stale, or if the node exchanges none.
    pub fn of(serf: &Serf) -> Option<Self> {
        let status = serf.values().status();
        if status.is_confirmed || status.is_possibly_stale || !exchanges_state(serf) {
            return None;
        }
        Some(Self { awaited: status.awaited })
    }
}

impl fmt::Display for Unconfirmed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "this node has not caught up with its cluster yet, and waits for {}: {WAYS_OUT}",
            describe_awaited(&self.awaited)
        )
    }
}

/// The absent members and silent seeds, as words.
pub fn describe_awaited(awaited: &[String]) -> String {
    if awaited.is_empty() {
        return "a peer with the values".to_owned();
    }
    list(awaited.iter().map(|name| logged_name(name.as_bytes())))
}

/// Some of these members as words, and how many more there are.
pub fn first_names(names: &[Name]) -> String {
    let shown = list(names.iter().take(NAMED_MAX).map(|name| logged_name(name.as_bytes())));
    match names.len().saturating_sub(NAMED_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

/// The absent members that are not among the failed ones of `serf members`, because they were lost before its start.
pub fn unlisted_absent(serf: &Serf) -> Vec<Name> {
    let mut names = serf.absent_members();
    names.retain(|name| serf.member(name).is_none());
    names
}

/// False with an old protocol version, or with tags that leave no room for the mark.
pub fn exchanges_state(serf: &Serf) -> bool {
    !matches!(serf.values().get(""), Err(StateError::Unmarked))
}
