//! Reads the members that have changed, for drivers that keep an index of them.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use super::member::Member;
use super::node::Node;
use super::state::{MemberState, member_state};
use super::trust::Role;
use crate::swim::Name;

/// An embedded node puts its [run ID](Member::run_id) under this key into each part of its state that it doesn't store.
/// After a restart, peers may see the new run ID before the new state, and use the key to hide the old parts.
pub const RUN_KEY: &str = member_state::RUN_KEY;

/// A member as service discovery may use it.
#[derive(Debug)]
#[non_exhaustive]
pub struct AdmittedMember {
    /// `None` if the node does not list or [admit](Node::admit_member) it.
    pub member: Option<Member>,
    /// Whether it appears as it was before it failed, because the node itself may be cut off.
    pub is_silent: bool,
    /// See [`Node::last_member_state`].
    pub state: MemberState,
    /// Its role, if the node enforces roles.
    pub role: Option<Role>,
}

/// The position of one reader in the changes of a node. At first, all members count as changed.
#[derive(Debug, Default)]
pub struct MemberReader {
    /// False until the first `take`, which marks all members as unread.
    has_begun: bool,
    unread: BTreeSet<Name>,
    /// The members that the reader has received. Only these stay in `unread` when the node no longer lists them.
    known: BTreeSet<Name>,
    /// The members that were silent when they were read. The member table doesn't report when a silence ends.
    silent: BTreeSet<Name>,
    /// The version of the member list at which `silent` was last compared.
    silent_version: u64,
}

impl MemberReader {
    /// Notes that a member or its state has changed.
    pub fn record(&mut self, node: &Node, name: &Name) {
        if !self.has_begun {
            return;
        }
        // Members that come and go between two reads leave nothing behind.
        if self.known.contains(name) || node.has_member(name.as_bytes()) {
            self.unread.insert(name.clone());
        } else {
            self.unread.remove(name);
        }
    }

    /// Returns up to `max` names, each of which must then be [read](Self::read).
    pub fn take(&mut self, node: &Node, max: usize) -> Vec<Name> {
        if !self.has_begun {
            self.has_begun = true;
            self.unread = node.member_names().collect();
        }
        if self.silent_version != node.members_version() {
            self.silent_version = node.members_version();
            let is_released = |name: &Name| node.silent_member(name.as_bytes()).is_none();
            self.unread.extend(self.silent.extract_if(.., is_released));
        }

        core::iter::from_fn(|| self.unread.pop_first()).take(max).collect()
    }

    /// The member as it is now.
    pub fn read(&mut self, node: &Node, name: &Name) -> AdmittedMember {
        let silent = node.silent_member(name.as_bytes());
        let is_silent = silent.is_some();
        if is_silent {
            self.silent.insert(name.clone());
        }

        let listed = silent.or_else(|| node.member(name.as_bytes()));
        let (member, role) = listed.and_then(|member| node.admit_member(member)).unzip();
        if member.is_some() {
            self.known.insert(name.clone());
        } else {
            self.known.remove(name);
        }

        let state = node.state_of_run(name.as_bytes(), member.as_ref());
        AdmittedMember { member, is_silent, state, role: role.flatten() }
    }
}
