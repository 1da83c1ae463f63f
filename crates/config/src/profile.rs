//! Profiles: sets of timings for gossip.

use std::time::Duration;

/// A set of timings for gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "lowercase")]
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

impl Profile {
    pub(crate) const ALL: [Self; 4] = [Self::Lan, Self::Wan, Self::Local, Self::Fast];

    /// The profile's configuration for a node with this name.
    pub(crate) fn node(self, name: &str) -> serfdom::Config {
        let mut config = match self {
            Self::Lan => serfdom::Config::lan(name),
            Self::Wan => serfdom::Config::wan(name),
            Self::Local => serfdom::Config::local(name),
            Self::Fast => serfdom::Config::fast(name),
        };
        // Events are held back, so that handlers and RPC streams receive similar events together: for at most 3 s, or
        // until no event has arrived for 1 s.
        let periods = (Duration::from_secs(3), Duration::from_secs(1));
        (config.user_coalesce_period, config.user_quiescent_period) = periods;
        (config.coalesce_period, config.quiescent_period) = match self {
            // Failures are detected within a second, so their events should not be held back longer.
            Self::Fast => (Duration::from_millis(500), Duration::from_millis(100)),
            _ => periods,
        };
        config.protocol_version = serfdom::proto::serf::PROTOCOL_VERSION_MAX;
        config
    }
}
