//! What a member with a credential tells its peers in the flags of its signed state.

use super::MemberStates;
use crate::serf::context::Context;
use crate::swim::Name;

/// Bit 0 is the audit mode. Bit 1 says that the member retains values, and the other bits are then their hash.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Flags(pub(super) u64);

const AUDIT: u64 = 1;
const RETAINS: u64 = 2;

impl Flags {
    pub(crate) fn new(is_audit: bool, retained: Option<u64>) -> Self {
        Self(u64::from(is_audit) | retained.map_or(0, |digest| digest & !AUDIT | RETAINS))
    }

    pub(crate) fn is_audit(self) -> bool {
        self.0 & AUDIT != 0
    }

    pub(crate) fn retained(self) -> Option<u64> {
        (self.0 & RETAINS != 0).then_some(self.0 & !AUDIT)
    }
}

impl MemberStates {
    /// The members with any flag, also those that are gone.
    pub(crate) fn flags(&self) -> impl Iterator<Item = (&Name, Flags)> {
        let flagged = self.first.with_prefix(b"").filter(|entry| entry.flags != 0 && entry.proof.is_some());
        flagged.map(|entry| (&entry.key, Flags(entry.flags)))
    }

    /// Signs this node's state again if its flags have changed. The hash of the retained values changes with
    /// each value that arrives, so a new hash alone counts only if the call `is_periodic`.
    pub(crate) fn set_own_flags(
        &mut self,
        cx: &mut Context,
        flags: Flags,
        is_periodic: bool,
        has_peers: bool,
    ) {
        self.own_flags = flags;
        let compared = if is_periodic { u64::MAX } else { AUDIT | RETAINS };
        if self.first.get(cx.name().as_bytes()).is_some_and(|own| (own.flags ^ flags.0) & compared != 0) {
            let part = self.own_part(cx, 0);
            self.write_own_part(cx, 0, &part, has_peers);
        }
    }
}
