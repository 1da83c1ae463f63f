//! The calls that drain a member or set a weight on it. Agents and embedded nodes both answer them.

use serde::{Deserialize, Serialize};
use serfdom_proto::swim::Name;
use serfdom_proto::text::logged_name;

use crate::check::service::public_reason;
use crate::local::error::RegistryError;
use crate::local::state::Local;
use crate::service::announcement::DRAIN_REASON_MAX;

pub const DRAIN: &str = "maintenance-drain";
pub const WEIGHT: &str = "maintenance-weight";

/// Maximum length of the reason of a drain, in bytes. The name of the sender needs room beside it.
pub const REASON_MAX: usize = 200;

/// Why a member has not executed a call.
#[derive(Clone, Debug, Deserialize, Serialize, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct MaintenanceError {
    /// The cause, for programs.
    pub kind: ErrorKind,
    /// The cause and its remedy, for operators. It contains text of other members, which may not be escaped.
    pub message: String,
}

impl MaintenanceError {
    /// For the agent and the program `serf`.
    #[doc(hidden)]
    pub fn new(kind: ErrorKind, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }
}

/// The cause of a [`MaintenanceError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ErrorKind {
    /// The reason of the drain is too long, or the tags of the member have no room for the drain.
    Invalid,
    /// The member has the setting `disable_remote_maintenance`.
    Disabled,
    /// The member or the service does not exist.
    NotFound,
    /// The member runs HashiCorp's Serf, an earlier Serfdom, or an embedded node that lacks the call.
    Unsupported,
    /// The member has failed or left.
    Gone,
    /// The member cannot write the drain to its tags file. Nothing has changed.
    NotSaved,
    /// The call was lost, or an agent is starting or stopping. The call may have had its effect, and may be repeated.
    Unanswered,
    /// The drain or the weight 0 would take a service below its minimum. Nothing has changed.
    BelowMinimum,
    /// The member has rejected the call for another cause, such as an invalid configuration.
    #[serde(other)]
    Rejected,
}

/// The result of `set_weight`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[non_exhaustive]
pub struct AppliedWeight {
    /// The weight that the service has now.
    pub weight: u16,
    /// Why a restart undoes the change, if it does.
    pub warning: Option<String>,
}

/// What a member receives in [`DRAIN`].
#[derive(Debug, Deserialize, Serialize)]
pub struct MemberDrain {
    /// The ID of a service, or `None` for the node.
    pub service: Option<String>,
    pub drained: bool,
    pub reason: String,
    /// Whether a service may fall below its minimum. Only the agent that passes the call on reads it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_outage: bool,
}

/// What a member receives in [`WEIGHT`].
#[derive(Debug, Deserialize, Serialize)]
pub struct MemberWeight {
    /// The ID of the service.
    pub service: String,
    /// `None` for the weight of its definition.
    pub weight: Option<u16>,
    /// Whether a service may fall below its minimum. Only the agent that passes the call on reads it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_outage: bool,
}

impl MemberDrain {
    /// The reason to store. A drain without a text keeps the current reason. `sender` is the member that has
    /// asked for the drain, unless that is this one.
    pub fn reason_on(&self, local: &Local, sender: Option<&str>) -> String {
        let current = match &self.service {
            Some(id) => local.services().drain_reason(id).to_owned(),
            // A reload can end a drain, and leave its reason.
            None if local.is_drained() => local.announcement().drain_reason,
            None => String::new(),
        };
        if self.reason.trim().is_empty() && !current.is_empty() {
            return current;
        }
        sender.map_or_else(|| self.reason.clone(), |sender| with_sender(&self.reason, sender))
    }
}

pub fn validate_reason(reason: &str) -> Result<(), MaintenanceError> {
    if reason.len() <= REASON_MAX {
        return Ok(());
    }

    let message = format!("the reason has {} bytes; shorten it to {REASON_MAX}", reason.len());
    Err(MaintenanceError::new(ErrorKind::Invalid, message))
}

/// Appends the sender to the reason of a remote drain. If escaping has made the text too long, the text is
/// cut rather than the sender.
pub fn with_sender(text: &str, sender: &str) -> String {
    let sender = format!(" (from {sender})");
    let text = public_reason(text);

    let end = text.floor_char_boundary(DRAIN_REASON_MAX.saturating_sub(sender.len()));
    public_reason(&format!("{}{sender}", &text[..end]))
}

pub fn service_error(member: &Name, error: &RegistryError) -> MaintenanceError {
    match error {
        RegistryError::Unknown(id) => {
            let [member, id] = [member.as_bytes(), id.as_bytes()].map(logged_name);
            let message = format!("the member '{member}' has no service with the ID '{id}'");
            MaintenanceError::new(ErrorKind::NotFound, message)
        }
        RegistryError::Refused(_) => MaintenanceError::new(ErrorKind::Disabled, error),
        RegistryError::ShuttingDown | RegistryError::NotAnnounced(_) => {
            MaintenanceError::new(ErrorKind::Unanswered, error)
        }
        _ => MaintenanceError::new(ErrorKind::Rejected, error),
    }
}

/// The error of a member that has `disable_remote_maintenance`.
pub fn disabled(member: &Name) -> MaintenanceError {
    let message = format!(
        "the member '{}' has the setting 'disable_remote_maintenance'; run the command on its machine",
        logged_name(member.as_bytes())
    );
    MaintenanceError::new(ErrorKind::Disabled, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_only_has_allow_outage_if_it_is_set() {
        let body = r#"{"service":"web","weight":0}"#;
        let change: MemberWeight = serde_json::from_str(body).expect("JSON");

        assert!(!change.allow_outage);
        assert_eq!(serde_json::to_string(&change).expect("JSON"), body);
    }

    #[test]
    fn stored_reason_always_ends_with_the_sender() {
        assert_eq!(with_sender("new disk", "a"), "new disk (from a)");
        assert_eq!(with_sender(" ", "a"), "(from a)");

        let stored = with_sender(&"\x1b".repeat(REASON_MAX), "a");
        assert!(stored.ends_with(" (from a)") && !stored.contains('\x1b'), "{stored}");
    }

    #[test]
    fn stored_reason_is_cut_only_at_its_limit_and_between_characters() {
        let (text, sender) = ("x".repeat(REASON_MAX), "s".repeat(127));
        assert_eq!(with_sender(&text, &sender), format!("{text} (from {sender})"));

        // Each pair takes 6 bytes with its escape. The limit falls into an `é`.
        let stored = with_sender(&"\x1bé".repeat(66), &sender);
        assert_eq!(stored.len(), DRAIN_REASON_MAX - 1);
        assert!(stored.ends_with(&format!("\\x1b (from {sender})")), "{stored}");

        assert!(with_sender("", &"s".repeat(DRAIN_REASON_MAX)).len() <= DRAIN_REASON_MAX);
    }
}
