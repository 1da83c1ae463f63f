//! The two formats of a check.

/// The format in which a check is written. It selects the rules for URLs and responses, and the keys in remedies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The agent's own. A check behaves like curl.
    Native,
    /// A check behaves like a client in Go.
    Consul,
}

impl Dialect {
    pub(crate) fn user_agent(self) -> &'static str {
        match self {
            Self::Native => "serf-check",
            // Access rules and log filters match this name.
            Self::Consul => "Consul Health Check",
        }
    }
}
