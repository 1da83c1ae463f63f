//! The rights of the clients of an agent without `rpc_auth`, other than root and the agent's user.
//!
//! They keep what HashiCorp's agent gives everyone, except the keys. What Serfdom adds can change what all machines run.

use serfdom_support::platform::clients::Origin;

use crate::tokens::{Need, Refusal, Right};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guest {
    /// It may also read, and register services.
    LocalUser,
    OtherHost,
}

impl Guest {
    /// `None` if a client from there has all rights.
    pub fn of(origin: Origin, is_network_open: bool) -> Option<Self> {
        match origin {
            Origin::Owner => None,
            Origin::OtherUser => Some(Self::LocalUser),
            Origin::OtherHost => (!is_network_open).then_some(Self::OtherHost),
        }
    }

    pub fn allows(self, need: Need<'_>) -> bool {
        let right = match need {
            Need::AnyToken | Need::Guest => return true,
            Need::LocalGuest => return self == Self::LocalUser,
            Need::RpcAuth => return false,
            Need::AnyPattern(right) | Need::Name(right, _) | Need::Prefix(right, _) => right,
        };
        match right {
            Right::Event | Right::Query => true,
            Right::Service | Right::ReadValue => self == Self::LocalUser && !need.is_for_plans(),
            Right::Value => false,
        }
    }

    pub fn check(self, need: Need<'_>) -> Result<(), Refusal> {
        if self.allows(need) {
            return Ok(());
        }
        Err(Refusal::Guest(match self {
            Self::LocalUser => {
                "only root and the agent's user may do this; use sudo, or set 'rpc_auth' and give this user a token \
                 from `serf token add`"
            }
            Self::OtherHost => {
                "another host needs a token for this; set 'rpc_auth' on the agent and use that, or a token from \
                 `serf token add`. On a network that you trust, you can set \"open_network\": true instead"
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_keep_the_commands_of_serf_and_only_local_ones_read_and_register() {
        for (need, expected) in [
            (Need::Guest, [true, true]),
            (Need::Name(Right::Event, "deploy"), [true, true]),
            (Need::Name(Right::Query, "_serf_ping"), [true, true]),
            (Need::Name(Right::Service, "web"), [true, false]),
            (Need::Prefix(Right::ReadValue, ""), [true, false]),
            (Need::Name(Right::ReadValue, "_serf_service/version/web"), [false, false]),
            (Need::Name(Right::Value, "db/host"), [false, false]),
            (Need::RpcAuth, [false, false]),
        ] {
            assert_eq!(
                [Guest::LocalUser, Guest::OtherHost].map(|guest| guest.allows(need)),
                expected,
                "{need:?}"
            );
        }
    }
}
