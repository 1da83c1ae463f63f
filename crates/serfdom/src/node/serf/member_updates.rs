//! Follows the members in steps, for programs that keep an index of a large cluster.

use std::collections::BTreeSet;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};

use serfdom_proto::serf::state::MemberState;
use serfdom_proto::serf::trust::Role;
use serfdom_proto::serf::{Member, Node};
use serfdom_proto::swim::{Address, Name};
use tokio::sync::watch;

use crate::clock::Dates;
use crate::condition::Condition;
use crate::driver::requests::Closed;
use crate::driver::shared::SharedMachine;
use crate::identity::{Identity, NodeAddress, convert_name};
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::node::serf::types::convert_member;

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
    reader: Arc<Mutex<Reader>>,
    signal: watch::Receiver<()>,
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

/// The position of one reader. It is only locked under the lock of the node.
#[derive(Default)]
struct Reader {
    /// Whether all members are unread.
    is_behind: bool,
    unread: BTreeSet<Name>,
    /// The members that the reader has. At most these can be unread without being listed.
    known: BTreeSet<Name>,
    /// The members that were silent when they were read. The end of that is no change of the member table.
    silent: BTreeSet<Name>,
    /// The version of the member list at which `silent` was last compared.
    silent_version: u64,
}

impl Reader {
    fn record(&mut self, node: &Node, name: &Name) {
        if self.is_behind {
            return;
        }
        // Members that come and go between two reads leave nothing behind.
        if self.known.contains(name) || node.has_member(name.as_bytes()) {
            self.unread.insert(name.clone());
        } else {
            self.unread.remove(name);
        }
    }

    fn take(&mut self, node: &Node, max: usize) -> Vec<Name> {
        if self.is_behind {
            self.is_behind = false;
            self.unread = node.member_names().collect();
        }
        if self.silent_version != node.members_version() {
            self.silent_version = node.members_version();
            let released = self.silent.extract_if(.., |name| node.silent_member(name.as_bytes()).is_none());
            self.unread.extend(released);
        }

        std::iter::from_fn(|| self.unread.pop_first()).take(max).collect()
    }

    fn read(&mut self, node: &Node, name: Name, dates: &Dates) -> MemberUpdate {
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
            self.known.remove(&name);
        }

        let condition = node.condition(name.as_bytes()).map(|condition| Condition::of(condition, dates));
        let state = node.last_member_state(name.as_bytes());
        MemberUpdate { name, member, is_silent, condition, state, role: role.flatten() }
    }
}

impl<I: Identity, A: NodeAddress> MemberUpdates<I, A> {
    pub(super) fn new(node: Arc<SharedMachine<Node>>) -> (Follower, Self) {
        let reader = Arc::new(Mutex::new(Reader { is_behind: true, ..Reader::default() }));
        let (sender, signal) = watch::channel(());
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
            names.into_iter().map(|name| reader.read(node, name, &dates)).collect()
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
    /// The node has shut down.
    pub fn next_change(&self) -> impl Future<Output = Result<(), Error>> + Send + use<I, A> {
        let mut signal = self.signal.clone();
        signal.mark_unchanged();
        async move { Ok(signal.changed().await.map_err(|_| Closed)?) }
    }
}

/// The node's side of [`MemberUpdates`].
pub(super) struct Follower {
    reader: Weak<Mutex<Reader>>,
    signal: watch::Sender<()>,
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

            let is_caught_up = node.member_state(b"").is_ok();
            let progress = Some(Progress { members_version: node.members_version(), is_caught_up });
            if !changed.is_empty() || progress != follower.seen {
                follower.seen = progress;
                follower.signal.send_replace(());
            }
            true
        });
    }
}
