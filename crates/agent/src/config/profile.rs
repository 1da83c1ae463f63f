//! Profiles: sets of timings for gossip.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serfdom::proto::serf::PROTOCOL_VERSION_MAX;
use thiserror::Error;

/// A set of timings for gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// For a local network. The default.
    #[default]
    Lan,
    /// For nodes that are far apart.
    Wan,
    /// For nodes on one machine.
    Local,
    /// For nodes in one rack. Failures are detected within a second.
    Fast,
}

/// Default maximum time that an event is held back, so that handlers and RPC streams receive it together
/// with similar events.
const COALESCE_PERIOD: Duration = Duration::from_secs(3);
/// Default time without further events after which held-back events are delivered.
const QUIESCENT_PERIOD: Duration = Duration::from_secs(1);

impl Profile {
    /// The profile's configuration for a node with this name.
    pub(crate) fn node(self, name: &str) -> serfdom::Config {
        let mut config = match self {
            Self::Lan => serfdom::Config::lan(name),
            Self::Wan => serfdom::Config::wan(name),
            Self::Local => serfdom::Config::local(name),
            Self::Fast => serfdom::Config::fast(name),
        };
        (config.coalesce_period, config.quiescent_period) = match self {
            // Failures are detected within a second, so their events should not be held back longer.
            Self::Fast => (Duration::from_millis(500), Duration::from_millis(100)),
            _ => (COALESCE_PERIOD, QUIESCENT_PERIOD),
        };
        (config.user_coalesce_period, config.user_quiescent_period) = (COALESCE_PERIOD, QUIESCENT_PERIOD);
        config.protocol_version = PROTOCOL_VERSION_MAX;
        config
    }
}

/// The profile does not exist.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("Unknown profile: {0}")]
pub struct UnknownProfile(pub String);

impl FromStr for Profile {
    type Err = UnknownProfile;

    fn from_str(text: &str) -> Result<Self, UnknownProfile> {
        let all = [Self::Lan, Self::Wan, Self::Local, Self::Fast];
        let named = all.into_iter().find(|profile| profile.to_string() == text);
        named.ok_or_else(|| UnknownProfile(text.to_owned()))
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
            Self::Fast => "fast",
        })
    }
}
