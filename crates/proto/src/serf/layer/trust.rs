//! What a node with a credential does beyond signing and checking single messages.

use super::Layer;
use crate::serf::event;
use crate::serf::request::RequestError;
use crate::serf::resumption::Resumption;
use crate::serf::trust::{self, TrustError, VerifiedMember};
use crate::swim::{Cx, Gossip, LoggedName, Name, Severity, Topic};

impl Layer {
    /// `None` if the node lists no member with this name.
    pub(crate) fn verify_member(&self, name: &[u8]) -> Option<Result<VerifiedMember, TrustError>> {
        Some(self.replica.verify_member(&self.cx, self.members.table().get(name)?))
    }

    pub(crate) fn trust_status(&self) -> Option<trust::Status> {
        self.replica.trust_status(&self.cx, self.members.table())
    }

    pub(crate) fn sender_of(&self, event: &event::UserEvent) -> Option<Name> {
        self.events.sender_of(event)
    }

    /// A request may have a secret, so it goes only to a verified member.
    pub(super) fn check_recipient(&self, to: &Name) -> Result<(), RequestError> {
        if !self.cx.enforces_roles() || !self.members.table().is_present(to.as_bytes()) {
            return Ok(());
        }

        match self.verify_member(to.as_bytes()) {
            Some(Err(error)) => Err(RequestError::Unverified(to.clone(), error)),
            _ => Ok(()),
        }
    }

    /// Signs the address of this node and this meta data in its state.
    pub(crate) fn announce(&mut self, meta: &[u8]) {
        let address = self.cx.config().gossip.advertise.clone();
        let Some(verifier) = &mut self.cx.verifier else { return };

        verifier.set_announcement(&address, meta);
        self.replica.sign_own_state(&mut self.cx, self.recovery.first_state().is_merged());
    }

    /// Passes the changes of records and of member states to the parts that depend on them.
    pub(crate) fn follow_records(&mut self) {
        if !self.cx.enforces_roles() {
            return;
        }

        if self.replica.take_record_news() {
            self.release_early_messages();
        }
        self.verified_events.record_changes(self.replica.take_changed_owners(&self.cx, self.members.table()));
        let replica = &self.replica;
        self.verified_events
            .advance(&mut self.cx, self.members.table(), |cx, record| replica.verify_member(cx, record));
    }

    /// Lists members as alive again after they have sent a signed reply. From then on, they are probed again.
    pub(crate) fn restore_members(&mut self, gossip: &mut Gossip) {
        for member in self.verified_events.take_corrections() {
            let (name, addr) = (LoggedName(member.name.as_bytes()), &member.addr);
            let text =
                format_args!("restoring a member after its signed reply: member={name} address={addr}");
            self.cx.notice(Severity::Info, Topic::Refute, text);

            gossip.declare_alive(&mut Cx::new(self.cx.now(), self, None), &member);
        }
    }

    /// Treats the verified members as already reported, so that a restart doesn't repeat their events.
    pub(super) fn resume_verified_events(&mut self, resumption: &Resumption<'_>) {
        for record in self.members.table().iter() {
            if let Ok(verified) = self.replica.verify_member(&self.cx, record) {
                let is_in_doubt = resumption.in_doubt.iter().any(|name| name == record.name().as_bytes());
                self.verified_events.resume(record, &verified, is_in_doubt);
            }
        }
    }
}
