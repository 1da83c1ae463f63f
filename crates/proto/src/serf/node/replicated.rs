//! What a program reads of the replicated state: the shared values, and the states of the members.

use alloc::vec::Vec;

use super::Node;
use crate::serf::member::Member;
use crate::serf::replication::replica::Set;
use crate::serf::state::{self, Entry, MemberState, StateError};
use crate::swim::Name;

/// # Replicated state
impl Node {
    /// The shared value of a key. `None` if the key does not exist, or is deleted.
    ///
    /// # Errors
    ///
    /// [`StateError::NotCaughtUp`] or [`StateError::Unmarked`] if this node may lack values of its cluster.
    pub fn value(&self, key: &str) -> Result<Option<&Entry>, StateError> {
        Ok(self.layer.caught_up_replica(Set::Values)?.value(key))
    }

    /// Checks that the shared values can be read. Unlike [`Node::knowledge`], it needs no clock.
    ///
    /// # Errors
    ///
    /// Those of [`Node::value`].
    #[doc(hidden)]
    pub fn check_values(&self) -> Result<(), StateError> {
        self.layer.caught_up_replica(Set::Values).map(drop)
    }

    /// Like [`Node::check_values`], for the states of the members.
    ///
    /// # Errors
    ///
    /// Those of [`Node::member_state`].
    #[doc(hidden)]
    pub fn check_member_states(&self) -> Result<(), StateError> {
        self.layer.caught_up_replica(Set::MemberStates).map(drop)
    }

    /// The shared values whose keys begin with `prefix`, sorted by key.
    ///
    /// # Errors
    ///
    /// Those of [`Node::value`].
    pub fn values<'a>(&'a self, prefix: &'a str) -> Result<impl Iterator<Item = &'a Entry>, StateError> {
        self.values_from(prefix, b"")
    }

    /// Like [`Node::values`], without the keys that sort before `first`.
    ///
    /// # Errors
    ///
    /// Those of [`Node::value`].
    #[doc(hidden)]
    pub fn values_from<'a>(
        &'a self,
        prefix: &'a str,
        first: &'a [u8],
    ) -> Result<impl Iterator<Item = &'a Entry>, StateError> {
        Ok(self.layer.caught_up_replica(Set::Values)?.values(prefix, first))
    }

    /// The keys of [`Node::values`], each up to the first `separator` after the prefix, without repetitions.
    ///
    /// # Errors
    ///
    /// Those of [`Node::value`].
    #[doc(hidden)]
    pub fn value_keys(&self, prefix: &str, separator: &str) -> Result<Vec<Name>, StateError> {
        Ok(self.layer.caught_up_replica(Set::Values)?.value_keys(prefix, separator))
    }

    /// The versions of a key that this node has seen and still has, newest first. Deletions are among them.
    pub fn value_versions(&self, key: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        self.layer.replica().versions(&key.into())
    }

    /// Whether this node has created a key, and nobody has written it since.
    #[doc(hidden)]
    pub fn is_new_key(&self, key: &str) -> bool {
        !self.awaits_values() && self.layer.replica().is_new_key(&key.into())
    }

    /// The deleted keys that begin with `prefix`, sorted: each deletion with the last value that this node has seen.
    ///
    /// # Errors
    ///
    /// Those of [`Node::value`].
    pub fn deleted_values<'a>(
        &'a self,
        prefix: &'a str,
    ) -> Result<impl Iterator<Item = (&'a Entry, &'a Entry)>, StateError> {
        Ok(self.layer.caught_up_replica(Set::Values)?.deleted(prefix))
    }

    /// Whether this node exchanges values, and has at most those of its own disk so far.
    pub fn awaits_values(&self) -> bool {
        self.layer.awaits_values()
    }

    /// Whether the values are confirmed, or [possibly stale](../state::Status::is_possibly_stale).
    #[doc(hidden)]
    pub fn serves_values(&self) -> bool {
        self.layer.serves_values()
    }

    /// The condition of the shared values. With many deleted keys, this reads all of them.
    pub fn values_status(&self) -> state::Status {
        self.layer.values_status()
    }

    /// Reports that the system's date is this many nanoseconds ahead of the time that the driver passes to
    /// [`Machine::handle`](crate::swim::Machine::handle), or behind it if negative. Call it when the date has been set. Shared values get their
    /// stamps from the sum.
    pub fn set_clock_step(&mut self, nanos: i64) {
        self.layer.set_clock_step(nanos);
    }

    /// The state of a live member, which may be empty. `None` if no such member is alive or leaving. A node
    /// that enforces roles leaves out the members that are not [verified](Node::verify_member).
    ///
    /// # Errors
    ///
    /// [`StateError::NotCaughtUp`] or [`StateError::Unmarked`] if this node may lack states of its peers.
    pub fn member_state(&self, name: &[u8]) -> Result<Option<MemberState>, StateError> {
        self.layer.caught_up_replica(Set::MemberStates)?;
        let member = self.admitted_member(name).filter(|member| member.status.is_present());
        Ok(member.map(|member| self.state_of_run(name, Some(&member))))
    }

    /// The members that are alive or leaving, each with its state, sorted by name.
    ///
    /// # Errors
    ///
    /// Those of [`Node::member_state`].
    pub fn member_states(&self) -> Result<Vec<(Member, MemberState)>, StateError> {
        let replica = self.layer.caught_up_replica(Set::MemberStates)?;
        let present = self.members().into_iter().filter(|member| member.status.is_present());
        let admitted = present.filter_map(|member| self.admit_member(member)).map(|(member, _)| member);
        Ok(replica.with_states(admitted.collect()))
    }

    /// The last state that this node has of a member, also if the member is gone or this node has not caught up.
    /// Like the other reads, it lacks the parts of [another run](crate::serf::member_reader::RUN_KEY).
    pub fn last_member_state(&self, name: &[u8]) -> MemberState {
        self.state_of_run(name, self.admitted_member(name).as_ref())
    }

    /// A member's state without the parts of other runs. With roles, `admitted` has the signed run ID, so a forged one
    /// can't hide any state.
    pub(crate) fn state_of_run(&self, name: &[u8], admitted: Option<&Member>) -> MemberState {
        self.layer.replica().member_state(name).of_run(admitted.and_then(Member::run_id))
    }

    fn admitted_member(&self, name: &[u8]) -> Option<Member> {
        self.admit_member(self.member(name)?).map(|(member, _)| member)
    }

    /// The state of this node.
    pub fn local_state(&self) -> MemberState {
        self.layer.replica().member_state(self.name().as_bytes())
    }

    /// Hashes of all shared values, and of the states of all live members. Nodes that agree have the same digests.
    pub fn state_digests(&self) -> [u64; 2] {
        let digest = |set| self.layer.replica().digest(set);
        [digest(Set::Values), digest(Set::MemberStates).wrapping_add(digest(Set::Parts))]
    }
}
