//! What a node with a credential reports.

use super::Node;
use crate::serf::config::Config;
use crate::serf::event::UserEvent;
use crate::serf::member::Member;
use crate::serf::replication::replica::Set;
use crate::serf::state::Stored;
use crate::serf::trust::{Role, Status, TrustError, VerifiedMember};
use crate::serf::verifier;
use crate::swim::Name;

impl Node {
    /// The records of this node, and its latest refusals. `None` without a [credential](Config::credential). This reads
    /// all shared values.
    pub fn trust_status(&self) -> Option<Status> {
        self.layer.trust_status()
    }

    /// [`Status::digest`], without reading the values.
    #[doc(hidden)]
    pub fn records_digest(&self) -> u64 {
        self.layer.replica().digest(Set::Records)
    }

    /// A member with its signed tags and its role, or why it is not verified. `None` if no member has this name.
    pub fn verify_member(&self, name: &[u8]) -> Option<Result<VerifiedMember, TrustError>> {
        self.layer.verify_member(name)
    }

    /// A member as service discovery may use it. A node that enforces roles returns the verified member with its role,
    /// or `None`. Any other node returns the member unchanged.
    #[doc(hidden)]
    pub fn admit_member(&self, member: Member) -> Option<(Member, Option<Role>)> {
        if !self.cx().enforces_roles() {
            return Some((member, None));
        }

        let verified = self.verify_member(member.name.as_bytes())?.ok()?;
        Some((Member { status: member.status, ..verified.member }, Some(verified.role)))
    }

    /// The verified sender of a user event. `None` if it has none, or has left the [buffer](Config::event_buffer).
    pub fn sender_of(&self, event: &UserEvent) -> Option<Name> {
        self.layer.sender_of(event)
    }
}

impl Config {
    /// Checks that a node with these settings can start with a stored state.
    ///
    /// # Errors
    /// The state and the credential do not belong together, or the node would drop its values.
    #[doc(hidden)]
    pub fn check_stored_state(&self, stored: &Stored) -> Result<(), TrustError> {
        verifier::check_stored(self.credential.as_ref(), self.trust_audit, stored)
    }
}
