//! The state of a node's shared values, as clients and the list of problems get it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serfdom_proto::serf::Certainty;
use serfdom_proto::text::{list, logged_name};

/// The state of an agent's values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Status {
    /// Whether the values are those of the cluster.
    pub confirmed: bool,
    /// Whether reads succeed: the values are confirmed, or from a complete data directory.
    pub readable: bool,
    /// Whether the agent has stopped waiting for its cluster, and serves values that are not confirmed.
    pub possibly_stale: bool,
    /// Whether the agent exchanges no values, because its gossip is open to the network without a key.
    pub off: bool,
    /// Whether the agent is new, and can't get the values of a member because one of the two is `off`.
    pub withheld: bool,
    /// Whether the agent rejects writes, because no member has a data directory.
    pub lacks_disks: bool,
    /// The members that have failed, or have not answered since the agent started. It may not list them as members.
    pub absent: Vec<String>,
    /// Until the values are confirmed: the names of silent members and the addresses of silent seeds, at most 16.
    pub awaited: Vec<String>,
    /// For how long the agent has differed from its peers, and could not repair that. `None` below 5 s.
    pub lag_seconds: Option<u64>,
    /// The cluster ID in 16 hex digits. `None` until it is settled.
    pub cluster: Option<String>,
    /// The live members with the values of another cluster. The agent exchanges no values with them.
    pub foreign: Vec<String>,
    /// Whether at least half of the live members are foreign.
    pub apart: bool,
    /// While there are foreign members: the date of the first write in the agent's cluster, and in theirs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub began: Option<String>,
    /// See [`Status::began`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub foreign_began: Option<String>,
    /// The number of live keys.
    pub keys: usize,
    /// How many of them have the versions and minimums of services. Only a client with all rights can read those.
    pub service_keys: usize,
    /// The bytes of the live keys and their values.
    pub bytes: usize,
    /// The number of deletions that the agent keeps.
    pub deletions: usize,
    /// The bytes of their keys.
    pub deletion_bytes: usize,
    /// Deletions up to this date are forgotten. It is in the form of RFC 3339, in UTC.
    pub forgotten_until: Option<String>,
    /// Why deletions are not forgotten, although they take more than half of their budget.
    pub obstacle: Option<String>,
    /// The members whose date is this many seconds ahead of the cluster's. A negative number is a date behind it.
    pub wrong_clocks: BTreeMap<String, i64>,
    /// The number of live values that the agent has dropped since its start.
    pub dropped: u64,
    /// The values and deletions that the agent accepted before their writer lost its right, and that no admin has signed.
    pub retained: usize,
    /// The members that retain other values than the agent. While there are some, its copy may be incomplete.
    pub retained_elsewhere: Vec<String>,
    /// The troubles of the data directory, each with its path and remedy.
    pub data_dir_problems: Vec<String>,
}

impl Status {
    #[doc(hidden)]
    pub fn certainty(&self) -> Certainty {
        match (self.confirmed, self.readable) {
            _ if self.off => Certainty::NotExchanged,
            (true, _) => Certainty::Confirmed,
            (false, true) if self.possibly_stale => Certainty::PossiblyStale,
            (false, true) => Certainty::FromDisk,
            (false, false) => Certainty::Waiting,
        }
    }
}

/// Lists the absent members and silent seeds for a message.
pub fn describe_awaited(awaited: &[String]) -> String {
    if awaited.is_empty() {
        return "a peer with the values".to_owned();
    }
    list(awaited.iter().map(|name| logged_name(name.as_bytes())))
}
