//! Records the roles, invitations and revocations that this agent adds.

use serfdom::trust::{Role, Status};
use serfdom_discovery::history::action::Action;
use serfdom_discovery::history::entry::Change;
use serfdom_support::text::list;

use super::History;

impl History {
    /// Records what the record with this key has changed, if anything.
    pub(crate) fn record_trust(&self, key: &str, before: &Status, after: &Status) {
        let described = match key.split_once('/') {
            Some(("role", name)) => role_change(name, before, after).map(|text| (Change::RoleChanged, text)),
            Some(("invitation", id)) => invitation_change(id, before, after),
            _ => None,
        };
        if let Some((change, text)) = described {
            self.record_action(change, Action::new(key, text));
        }
    }
}

fn role_change(name: &str, before: &Status, after: &Status) -> Option<String> {
    let [old, new] = [before, after].map(|status| status.roles.iter().find(|role| role.name() == name));
    let mut text = match (old, new) {
        _ if old == new => return None,
        (_, None) => return Some(format!("deleted the role '{name}'")),
        (None, _) => format!("created the role '{name}'"),
        _ => format!("changed the role '{name}'"),
    };

    // A lost right is the likelier cause of a failure, and a long text is cut.
    let mut separator = ':';
    for (verb, rights) in [("removed", rights_beyond(old, new)), ("added", rights_beyond(new, old))] {
        if !rights.is_empty() {
            text += &format!("{separator} {verb} {}", list(rights));
            separator = ';';
        }
    }
    Some(text)
}

/// The rights that `role` has and `other` lacks.
fn rights_beyond(role: Option<&Role>, other: Option<&Role>) -> Vec<String> {
    let others: Vec<_> = other.into_iter().flat_map(Role::patterns).collect();
    let beyond = role.into_iter().flat_map(Role::patterns).filter(|right| !others.contains(right));
    beyond.map(|(right, pattern)| format!("{right}={pattern}")).collect()
}

fn invitation_change(id: &str, before: &Status, after: &Status) -> Option<(Change, String)> {
    let id = u64::from_str_radix(id, 16).ok()?;
    match [before, after].map(|status| status.invitations.iter().find(|invitation| invitation.id == id)) {
        [None, Some(new)] => {
            Some((Change::Invited, format!("invited '{}' with the role '{}'", new.names, new.role)))
        }
        [Some(old), None] => Some((Change::Revoked, format!("revoked the invitation of '{}'", old.names))),
        _ => None,
    }
}
