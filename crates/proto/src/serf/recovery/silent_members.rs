//! Detects that this node is cut off: it loses one of several peers, and no peer answers it meanwhile.
//!
//! Such a node lists its peers as failed, as in HashiCorp's Serf. But its own connection is the more likely
//! cause, so it also keeps them as *silent* members. Service discovery can then go on with the last complete
//! list. The other machines may also be gone for good, so that ends after the reconnect timeout.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::serf::context::Context;
use crate::serf::member::{Member, Status};
use crate::serf::members::table::Table;
use crate::swim::{Identity, Instant, LoggedName, Name, Severity};

/// Once a peer answers again, the silent members have this many probe intervals to return. Any that don't
/// return have really failed.
const RETURN_INTERVALS: u32 = 3;

/// The members that have failed while no peer answered.
#[derive(Debug, Default)]
pub(crate) struct SilentMembers {
    members: BTreeMap<Name, Member>,
    /// When the last of them failed.
    last_loss: Instant,
    release_at: Option<Instant>,
    version: u64,
}

impl SilentMembers {
    pub(crate) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The members as they were before they failed, sorted by name.
    pub(crate) fn to_vec(&self) -> Vec<Member> {
        self.members.values().cloned().collect()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Member> {
        self.members.get(name)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Name> {
        self.members.keys()
    }

    /// Increases with each removal. An addition follows a failure, which changes the version of the table.
    pub(super) fn version(&self) -> u64 {
        self.version
    }

    /// When the members are given up: after the reconnect timeout, or soon after a peer has answered again.
    pub(super) fn release_at(&self) -> Option<Instant> {
        self.release_at
    }

    /// Adds a member that has just failed, while no peer answered.
    pub(super) fn insert(&mut self, cx: &mut Context, table: &Table, member: &Identity) {
        let has_failed = table.status(member.name.as_bytes()) == Status::Failed;
        // If this node had only one peer, it is just as likely that the peer has failed.
        let had_several_peers = table.has_alive_peers(cx.name()) || !self.is_empty();
        if !has_failed || !had_several_peers {
            return;
        }

        if self.is_empty() {
            let name = LoggedName(member.name.as_bytes());
            let text = format_args!(
                "this node is cut off: '{name}' has failed, and no other member answers either; service \
                 discovery keeps the last member list"
            );
            cx.log(Severity::Warn, text);
        }

        self.members.insert(member.name.clone(), Member::new(member, Status::Alive));
        self.last_loss = cx.now();
        self.release_at = Some(cx.now() + cx.config().reconnect_timeout);
    }

    /// Forgets a silent member that has returned, or that an operator has removed.
    pub(super) fn remove(&mut self, cx: &mut Context, name: &[u8]) {
        if self.members.remove(name).is_none() {
            return;
        }

        self.version += 1;
        if self.is_empty() {
            self.release(cx);
        }
    }

    /// Brings the release forward if a peer has answered since the last loss.
    pub(super) fn schedule_release(&mut self, cx: &Context, last_answer: Instant) {
        if last_answer > self.last_loss {
            let wait = cx.config().gossip.probe_interval.saturating_mul(RETURN_INTERVALS);
            self.release_at = self.release_at.map(|at| at.min(last_answer + wait));
        }
    }

    pub(super) fn release(&mut self, cx: &mut Context) {
        self.members = BTreeMap::new();
        self.release_at = None;
        self.version += 1;
        cx.log(Severity::Info, format_args!("this node is no longer cut off"));
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::serf::condition::Cause;
    use crate::serf::tests::{context, members};

    /// The silent members after the first of these peers has failed.
    fn after_failure(cx: &mut Context, peers: &[&str]) -> SilentMembers {
        let mut members = members(peers);
        let change = members.mark_gone(cx, peers[0].as_bytes(), Cause::Reported { reporter: None }).unwrap();

        let mut silent = SilentMembers::default();
        silent.insert(cx, members.table(), &change.identity);
        silent
    }

    #[test]
    fn failure_of_the_only_peer_does_not_cut_the_node_off() {
        assert!(after_failure(&mut context(), &["a"]).is_empty());
    }

    #[test]
    fn release_is_brought_forward_only_by_an_answer_after_the_loss() {
        let cx = &mut context();
        let mut silent = after_failure(cx, &["a", "b"]);
        assert_eq!(silent.to_vec()[0].status, Status::Alive);

        silent.schedule_release(cx, cx.now());
        assert_eq!(silent.release_at(), Some(cx.now() + cx.config().reconnect_timeout));
        silent.schedule_release(cx, cx.now() + Duration::from_secs(1));
        assert_eq!(
            silent.release_at(),
            Some(cx.now() + Duration::from_secs(1) + 3 * cx.config().gossip.probe_interval)
        );

        silent.remove(cx, b"a");
        assert!(silent.is_empty() && silent.release_at().is_none());
    }
}
