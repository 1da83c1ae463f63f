//! Follows the members in steps, for programs that keep an index of a large cluster.

use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use serfdom_proto::serf::member_reader::{AdmittedMember, MemberReader};
use serfdom_proto::serf::state::MemberState;
use serfdom_proto::serf::trust::Role;
use serfdom_proto::serf::{Member, Node};
use serfdom_proto::swim::{Address, Name};

use crate::clock::Dates;
use crate::condition::Condition;
use crate::driver::requests::Closed;
use crate::driver::shared::SharedMachine;
use crate::identity::{Identity, NodeAddress, convert_name};
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::node::serf::types::convert_member;
use crate::signal::{Changes, Signal};

/// Returns the members that have changed in any way: status, tags, address, reachability or state. Returned by
/// [`Serf::member_updates`](crate::Serf::member_updates). It does not keep the node running.
///
/// The work depends on the number of changes, not on the size of the cluster. A member that has changed several times
/// appears once, so a slow reader misses nothing and takes bounded memory.
///
/// ```
/// use std::collections::BTreeMap;
///
/// use serfdom::Serf;
///
/// async fn keep_index(serf: &Serf) -> Result<(), serfdom::Error> {
///     let updates = serf.member_updates();
///     let mut index = BTreeMap::new();
///     loop {
///         let next_change = updates.next_change();
///         for update in updates.take(usize::MAX) {
///             match update.member {
///                 Some(member) => index.insert(update.name, member.addr),
///                 None => index.remove(&update.name),
///             };
///         }
///         next_change.await?;
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("MemberUpdates")]
pub struct MemberUpdates<I = Name, A = Address> {
    node: Arc<SharedMachine<Node>>,
    /// It is only locked under the lock of the node.
    reader: Arc<Mutex<MemberReader>>,
    signal: Changes,
    types: PhantomData<fn() -> (I, A)>,
}

/// A member as it is now.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberUpdate<I = Name, A = Address> {
    /// The name of the member.
    pub name: I,
    /// `None` if the node no longer lists it. A silent member appears as it was before it failed. A node that enforces
    /// roles returns only a verified member, with the signed tags that its role allows.
    pub member: Option<Member<I, A>>,
    /// Whether it is one of the [silent members](crate::Serf::silent_members).
    pub is_silent: bool,
    /// Its condition. `None` if the node no longer lists it.
    pub condition: Option<Condition>,
    /// The last state that this node has received, also of a member that has failed or left. It may be missing until
    /// the node has [caught up](crate::Serf::caught_up).
    pub state: MemberState,
    /// The role of the member, if this node enforces roles.
    pub role: Option<Role>,
}

impl<I: Identity, A: NodeAddress> MemberUpdates<I, A> {
    pub(super) fn new(node: Arc<SharedMachine<Node>>) -> (Follower, Self) {
        let reader = Arc::new(Mutex::new(MemberReader::default()));
        let sender = Signal::default();
        let signal = sender.subscribe();
        let follower = Follower { reader: Arc::downgrade(&reader), signal: sender, seen: None };
        (follower, Self { node, reader, signal, types: PhantomData })
    }

    /// Returns up to `max` members that have changed since they were last returned, sorted by name. At first, all
    /// members count as changed. The node pauses during the call, so read a large cluster in steps.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn take(&self, max: usize) -> Vec<MemberUpdate<I, A>> {
        let updates: Vec<MemberUpdate> = self.node.read(|node| {
            let mut reader = self.reader.lock();
            let names = reader.take(node, max);
            if names.is_empty() {
                return Vec::new();
            }

            let dates = Dates::now();
            let read = |name: Name| {
                let AdmittedMember { member, is_silent, state, role, .. } = reader.read(node, &name);
                let condition =
                    node.condition(name.as_bytes()).map(|condition| Condition::of(condition, &dates));
                MemberUpdate { name, member, is_silent, condition, state, role }
            };
            names.into_iter().map(read).collect()
        });

        let convert = |MemberUpdate { name, member, is_silent, condition, state, role }| {
            let member = member.as_ref().and_then(convert_member);
            Some(MemberUpdate { name: convert_name(&name).ok()?, member, is_silent, condition, state, role })
        };
        updates.into_iter().filter_map(convert).collect()
    }

    /// Waits for the first change after this call. It also ends when the node has its first full member list, or has
    /// caught up, and now and then without a reason. Call it before [`MemberUpdates::take`], so that no change is missed.
    ///
    /// # Errors
    /// The node has left or shut down.
    pub fn next_change(&self) -> impl Future<Output = Result<(), Error>> + Send + use<I, A> {
        let mut signal = self.signal.subscribe();
        async move { Ok(signal.next().await.ok_or(Closed)?) }
    }
}

/// The node's side of [`MemberUpdates`].
pub(super) struct Follower {
    reader: Weak<Mutex<MemberReader>>,
    signal: Signal,
    seen: Option<Progress>,
}

/// What can change without a change of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Progress {
    members_version: u64,
    is_caught_up: bool,
}

/// The readers of a node.
#[derive(Default)]
pub(super) struct Followers {
    followers: Vec<Follower>,
    /// The members whose state has changed in this turn of the driver.
    changed_states: Vec<Name>,
}

impl Followers {
    pub(super) fn add(&mut self, follower: Follower) {
        self.followers.push(follower);
    }

    pub(super) fn member_state_changed(&mut self, name: Name) {
        self.changed_states.push(name);
    }

    /// Passes the changes of a turn to the readers, and removes the readers that are gone.
    pub(super) fn after_turn(&mut self, node: &mut Node) {
        let mut changed = node.take_changed_members();
        changed.extend(std::mem::take(&mut self.changed_states));

        self.followers.retain_mut(|follower| {
            let Some(reader) = follower.reader.upgrade() else { return false };
            let mut reader = reader.lock();
            for name in &changed {
                reader.record(node, name);
            }

            let is_caught_up = node.check_member_states().is_ok();
            let progress = Some(Progress { members_version: node.members_version(), is_caught_up });
            if !changed.is_empty() || progress != follower.seen {
                follower.seen = progress;
                follower.signal.notify();
            }
            true
        });
    }
}
