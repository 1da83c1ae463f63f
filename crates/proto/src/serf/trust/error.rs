//! Why a node refuses a message, a command or its own configuration.

use alloc::string::{String, ToString};
use alloc::vec::Vec;

use crate::serf::trust::role::Right;
use crate::swim::{Escaped, LoggedName, Name};

/// Why a node refuses a message, a command or its own configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TrustError {
    /// The role lacks a right.
    #[error("Permission denied: the role '{role}' lacks the right '{right}' for '{}'", LoggedName(.name.as_bytes()))]
    #[non_exhaustive]
    NotPermitted {
        /// The name of the role.
        role: String,
        /// The missing right.
        right: Right,
        /// The name or key that it is missing for.
        name: Name,
    },
    /// Only the role `admin` manages keys and records. The text is the role that the node has instead.
    #[error("Permission denied: this needs a member with the role 'admin', not '{0}'")]
    NeedsAdmin(String),
    /// The invitation is for other names.
    #[error("the invitation is for '{names}', not for '{}'", LoggedName(.name.as_bytes()))]
    #[non_exhaustive]
    WrongName {
        /// The pattern of the invitation.
        names: String,
        /// The name that was used.
        name: Name,
    },
    /// The invitation with this ID is revoked.
    #[error("the invitation {0:016x} is revoked")]
    Revoked(u64),
    /// This node has no record of the invitation with this ID.
    #[error("the invitation {0:016x} is unknown, or has not arrived yet")]
    UnknownInvitation(u64),
    /// This node has no record of the role with this name.
    #[error("the role '{0}' is not defined, or has not arrived yet")]
    UnknownRole(String),
    /// The sender has no credential, or a relay has removed the proof.
    #[error("it is not signed")]
    Unsigned,
    /// The message was changed or forged.
    #[error("its signature is invalid")]
    BadSignature,
    /// The source has sent too many invalid signatures in this second.
    #[error("its source sends too many invalid signatures")]
    Flood,
    /// The time of the message is this many seconds ahead of this node's clock, or behind it if negative.
    #[error("its time differs by {0:+}s from the clock of the receiver: synchronize the clocks")]
    WrongTime(i64),
    /// The request is older than the process of its recipient, so it may be a repetition.
    #[error("it was signed before its recipient started: repeat it, or synchronize the clocks")]
    BeforeStart,
    /// The node has received the message before.
    #[error("it is a repetition")]
    Repeated,
    /// The member is listed at another address than the one that it has signed.
    #[error("its signature is for a different address")]
    WrongAddress,
    /// Another admin key has signed the record.
    #[error("it was signed with the admin key of another cluster")]
    OtherCluster,
    /// The node has a later version of the record.
    #[error("a newer change is already in effect: repeat the command")]
    Outdated,
    /// A node does not revoke its own invitation, because it could not write the values of that invitation anew.
    #[error(
        "a member cannot revoke its own invitation: run the command on another member with the role 'admin'"
    )]
    OwnInvitation,
    /// The node has no credential.
    #[error("this node has no identity: start it with an invitation")]
    NoCredential,
    /// The stored state has records, but the node has no credential. It would accept anything.
    #[error(
        "the data directory belongs to a cluster with invitations: start with the invitation, or with an empty directory"
    )]
    StoredRecords,
    /// The stored state has the records of another admin key.
    #[error(
        "the invitation is for another cluster, not the one in the data directory: use an empty directory, \
         or set trust_audit to change the admin key"
    )]
    StoredForOtherCluster,
    /// The stored state has this many values that peers would refuse, and no collection has signed them.
    #[error(
        "the data directory has {0} unsigned values, which peers would refuse: set trust_audit until `serf trust collect` has \
         signed them, or use an empty directory"
    )]
    UnsignedValues(usize),
    /// A name, a pattern or an encoded key is invalid. The text has the remedy.
    #[error("{}", Escaped(.0))]
    Invalid(String),
    /// The node no longer remembers which messages of that time it has accepted from this signer.
    #[error(
        "it is older than the messages that the receiver remembers: repeat it, or synchronize the clocks"
    )]
    Forgotten,
    /// This member may have values that the collecting node lacks.
    #[error(
        "nothing was collected, because '{}' has not confirmed that it has the same values: run `serf status`, and try again",
        LoggedName(.0.as_bytes())
    )]
    NotAgreed(Name),
    /// These members run a release that can't read the records of a collection.
    #[error(
        "no deletion was collected, because these members must first be upgraded to Serfdom 0.4 or later: {}. Remove those that are gone with `serf force-leave -prune NAME`",
        listed(.0)
    )]
    OlderMembers(Vec<Name>),
}

fn listed(names: &[Name]) -> String {
    names.iter().map(|name| LoggedName(name.as_bytes()).to_string()).collect::<Vec<_>>().join(", ")
}

impl TrustError {
    /// Whether the error may go away when a record arrives that is still on its way.
    #[doc(hidden)]
    pub fn is_early(&self) -> bool {
        matches!(self, Self::UnknownInvitation(_) | Self::UnknownRole(_))
    }
}
