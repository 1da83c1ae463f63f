//! What a client may see of the actions in the history.

use std::sync::Arc;

use serfdom_config::guest::Guest;
use serfdom_config::tokens::{Need, Right, Token};
use serfdom_discovery::history::entry::{Change, Entry};

/// The rights of a client that reads the history.
pub enum Reader {
    /// It has `rpc_auth`, or needs none to change the cluster.
    Admin,
    Token(Arc<Token>),
    /// A client of a read-only listener that may read the values there.
    Anonymous,
    Guest(Guest),
}

impl Reader {
    /// Removes what the client may not read. `None` if nothing is left. The names of queries and events stay, because
    /// the metrics have them too.
    pub(super) fn redact(&self, mut entry: Entry) -> Option<Entry> {
        let Some(action) = entry.action.as_mut().filter(|_| !matches!(self, Self::Admin)) else {
            return Some(entry);
        };

        action.keys.retain(|name, is_prefix| self.may_read(name, is_prefix));
        if entry.change == Change::ValuesChanged && action.keys.is_empty() {
            return None;
        }
        // A local user can follow events, and read the trust status.
        if matches!(self, Self::Guest(Guest::LocalUser)) {
            return Some(entry);
        }

        action.payload = None;
        match entry.change {
            Change::RoleChanged => action.text = "changed a role".to_owned(),
            Change::Invited => action.text = "created an invitation".to_owned(),
            Change::Revoked => action.text = "revoked an invitation".to_owned(),
            _ => {}
        }
        Some(entry)
    }

    fn may_read(&self, name: &str, is_prefix: bool) -> bool {
        let need = if is_prefix { Need::Prefix } else { Need::Name };
        let need = need(Right::ReadValue, name);
        match self {
            Self::Token(token) => token.check(need).is_ok(),
            Self::Guest(guest) => guest.allows(need),
            Self::Admin | Self::Anonymous => true,
        }
    }
}
