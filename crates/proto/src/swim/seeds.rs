//! The interface for join lists. The node decides when to look up and join the entries of a list, and calls its
//! addresses in between. The driver only resolves the entries, and passes their addresses in.
//!
//! ```text
//!   Follow ─► Attempt ─► the driver resolves and joins ─► Found, Attempted ─► Joined, Retry or GaveUp
//!             LookUp  ─► the driver resolves           ─► Found
//! ```
//!
//! A list has one `Attempt` or `LookUp` at a time.

use alloc::vec::Vec;
use core::time::Duration;

use crate::swim::exchange_error::ExchangeError;
use crate::swim::identity::{Address, Peer};

/// A command for a join list. It has no outcome.
#[derive(Debug)]
#[non_exhaustive]
pub enum SeedCommand {
    /// Begin to follow the list.
    Follow(SeedSettings),
    /// Replace the addresses of one origin.
    Found {
        /// The entries that were resolved.
        origin: SeedOrigin,
        /// Their addresses. At most [`Self::SEEDS_MAX`] are used.
        seeds: Vec<(Peer, SeedState)>,
        /// Whether the lookup of an entry has failed, and is worth repeating.
        has_failed_lookup: bool,
    },
    /// End the join that [`SeedEvent::Attempt`] has requested.
    Attempted {
        /// Whether an address has answered.
        has_answer: bool,
    },
    /// Forget the list and its addresses.
    Forget,
    /// These addresses belong to one host name, so they count as one seed. That holds for all lists.
    SameHost(Vec<Address>),
}

impl SeedCommand {
    /// Most addresses of one origin that a node calls between its attempts.
    pub const SEEDS_MAX: usize = 256;
}

/// How a node follows a join list.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct SeedSettings {
    /// What the list is for.
    pub purpose: SeedPurpose,
    /// The time between two attempts.
    pub interval: Duration,
    /// The failed retries after which the first join is given up. 0 means no limit.
    pub retries_max: u64,
    /// Whether the list has entries of [`SeedOrigin::Sources`].
    pub has_sources: bool,
    /// Whether a Serf node ignores the user events from before a join.
    pub ignore_old: bool,
}

impl SeedSettings {
    /// A list without sources and without a limit of retries, whose joins ignore old events.
    pub fn new(purpose: SeedPurpose, interval: Duration) -> Self {
        Self { purpose, interval, retries_max: 0, has_sources: false, ignore_old: true }
    }
}

/// What a join list is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedPurpose {
    /// The list is joined until an address answers, and again whenever the node has lost all peers.
    Join,
    /// Like `Join`, after an address of an earlier list has answered.
    Rejoin,
    /// The addresses that did not answer an earlier join. Each is called until it answers, and
    /// again after its member has left.
    Remainder,
}

/// The two kinds of entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedOrigin {
    /// Addresses and host names.
    Names,
    /// Entries that return other addresses each time, such as a command.
    Sources,
}

/// What the driver has seen of an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedState {
    /// It was only looked up.
    Untried,
    /// No node has accepted the connection.
    Down,
    /// A node has accepted the connection, but not the join.
    Rejecting,
    /// It has accepted the join.
    Answered,
}

/// A request to the driver, or a report, about a join list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SeedEvent {
    /// Resolve all entries, and join their addresses.
    Attempt {
        /// Whether no address has answered yet. Otherwise no other member is alive.
        is_first: bool,
    },
    /// Resolve the entries of this origin.
    LookUp(SeedOrigin),
    /// The attempt has succeeded.
    Joined,
    /// The attempt has failed, or the node is still alone. The next one follows after this time at the latest.
    Retry(Duration),
    /// The last attempt has failed. The node has forgotten the list.
    GaveUp,
    /// The node has joined this address between the attempts.
    SeedJoined(Address),
    /// A join between the attempts has failed.
    SeedFailed(Vec<(Address, ExchangeError)>),
}

/// The number of a join list. The driver chooses it.
pub(crate) type ListId = u64;
