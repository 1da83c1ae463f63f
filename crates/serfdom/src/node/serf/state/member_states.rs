//! Member states: a small map for each member, which only that member writes.

use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use serfdom_proto::serf::state::{MemberState, StateError, Write};
use serfdom_proto::serf::{Command, Member, Node, Status};
use serfdom_proto::swim::{Address, Name};

use crate::driver::Driver;
use crate::identity::{Identity, NodeAddress, convert_name};
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::state_watch::{Subject, Topics, Unread, Watch};
use crate::node::serf::types::convert_member;

type WithState<I, A> = (Member<I, A>, MemberState);

/// The states of all members. Returned by [`Serf::member_states`](crate::Serf::member_states).
///
/// Each member owns a map of up to 4,096 keys and 64 KiB, and further [parts](MemberState::part) if it needs more.
/// Every Serfdom member has all maps, so reads are local and immediate.
/// A state disappears when its member fails or leaves. It returns with the member, but after a restart only if it was
/// stored in a data directory. Unlike a tag, it causes no member event, and HashiCorp's agents do not see it.
///
/// ```
/// use serfdom::Serf;
///
/// async fn announce_and_list(serf: &Serf) -> Result<(), serfdom::Error> {
///     serf.member_states().set("shards", "0-63").await?;
///
///     serf.caught_up().await?;
///     for (member, state) in serf.member_states().list()? {
///         println!("{} has the shards {:?}", member.name, state.text("shards"));
///     }
///     Ok(())
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("MemberStates")]
pub struct MemberStates<'a, I = Name, A = Address> {
    driver: &'a Driver<SerfHandler>,
    topics: &'a Arc<Mutex<Topics>>,
    types: PhantomData<fn() -> (I, A)>,
}

impl<I, A> Clone for MemberStates<'_, I, A> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<I, A> Copy for MemberStates<'_, I, A> {}

impl<'a, I: Identity, A: NodeAddress> MemberStates<'a, I, A> {
    pub(crate) fn new(driver: &'a Driver<SerfHandler>, topics: &'a Arc<Mutex<Topics>>) -> Self {
        Self { driver, topics, types: PhantomData }
    }

    /// Sets a key in the state of this node. Returns when this node has the change, and has stored it in its data
    /// directory if it has one.
    ///
    /// # Errors
    /// A [`StateError`]: the state would exceed a limit, or the disk has refused the write. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn set(self, key: impl Into<String>, value: impl Into<Vec<u8>>) -> Result<(), Error> {
        self.update([(key.into(), Some(value.into()))]).await
    }

    /// Removes a key from the state of this node. A missing key is not an error.
    ///
    /// # Errors
    /// See [`MemberStates::set`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn remove(self, key: impl Into<String>) -> Result<(), Error> {
        self.update([(key.into(), None)]).await
    }

    /// Sets several keys in the state of this node, and removes those with `None`. Peers see all changes at once.
    ///
    /// # Errors
    /// See [`MemberStates::set`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn update(
        self,
        changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
    ) -> Result<(), Error> {
        let write = Write::member_state(changes);
        self.driver.requests().execute(|id| Command::Write { id, write }).await?;
        Ok(())
    }

    /// Like [`MemberStates::update`], with the number of a [part](MemberState::part) for each key. Peers see the changes
    /// of one part at once. A data directory stores only part 0.
    ///
    /// # Errors
    /// See [`MemberStates::set`]. No part has changed then.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn update_parts(
        self,
        changes: impl IntoIterator<Item = (u8, String, Option<Vec<u8>>)>,
    ) -> Result<(), Error> {
        let write = Write::member_state_parts(changes);
        self.driver.requests().execute(|id| Command::Write { id, write }).await?;
        Ok(())
    }

    /// The state of this node.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn local(self) -> MemberState {
        self.driver.read(Node::local_state)
    }

    /// The state of a member, which may be empty. `None` if no member of this name is alive or leaving.
    ///
    /// # Errors
    /// This node has not [caught up](crate::Serf::caught_up), so it cannot tell.
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn get(self, name: impl Into<I>) -> Result<Option<MemberState>, StateError> {
        let name = name.into().to_name();
        self.driver.read(|node| node.member_state(name.as_bytes()))
    }

    /// The members that are alive or leaving, including this node, each with its state. They are sorted by name.
    ///
    /// # Errors
    /// See [`MemberStates::get`].
    ///
    /// # Panics
    /// If a [callback](crate::Serf#callbacks) of this node calls it.
    pub fn list(self) -> Result<Vec<WithState<I, A>>, StateError> {
        let states = self.driver.read(Node::member_states)?;
        Ok(states.into_iter().filter_map(|(member, state)| Some((convert_member(&member)?, state))).collect())
    }

    /// The states that this node has of the live members, even if it has not caught up.
    #[doc(hidden)]
    pub fn received_so_far(self) -> Vec<MemberState> {
        self.driver.read(|node| {
            let live = node.members().into_iter().filter(|member| member.status == Status::Alive);
            live.map(|member| node.last_member_state(member.name.as_bytes())).collect()
        })
    }

    /// Waits until this node has the states of its cluster. Unlike [`Serf::caught_up`](crate::Serf::caught_up), it does not
    /// wait for the shared values, which can take much longer while seeds are down.
    ///
    /// # Errors
    /// The node has shut down, or it [exchanges no state](StateError::Unmarked).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn caught_up(self) -> Result<(), Error> {
        self.watch().watch.caught_up().await
    }

    /// Follows the states of all members, including that of this node.
    pub fn watch(self) -> MemberStateWatch<I> {
        let watch = Watch::new(self.driver.machine(), self.topics, Subject::MemberStates);
        MemberStateWatch { watch, names: PhantomData }
    }
}

/// Follows the states of members. Returned by [`MemberStates::watch`]. It does not keep the node running.
///
/// ```
/// use serfdom::Serf;
///
/// async fn follow_shards(serf: &Serf) {
///     let mut watch = serf.member_states().watch();
///     while let Ok(changes) = watch.changed().await {
///         for change in changes {
///             println!("{} has the shards {:?}", change.name, change.state.text("shards"));
///         }
///     }
/// }
/// ```
#[derive(derive_more::Debug)]
#[debug("MemberStateWatch")]
pub struct MemberStateWatch<I = Name> {
    watch: Watch,
    names: PhantomData<fn() -> I>,
}

/// A member whose state has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberStateChange<I = Name> {
    /// The name of the member.
    pub name: I,
    /// Its current state. Empty if the member has failed or left.
    pub state: MemberState,
}

impl<I: Identity> MemberStateWatch<I> {
    /// The first call returns all states that are not empty, which may be none, as soon as this node has
    /// [caught up](crate::Serf::caught_up). Each later call waits for changes, and returns the states that have changed
    /// since the former call. Both are sorted by name. A state that has changed several times appears once. This
    /// method is cancel safe.
    ///
    /// # Errors
    /// The node has left or shut down, or it [exchanges no state](StateError::Unmarked).
    pub async fn changed(&mut self) -> Result<Vec<MemberStateChange<I>>, Error> {
        poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &Context<'_>) -> Poll<Result<Vec<MemberStateChange<I>>, Error>> {
        let states = ready!(self.watch.poll(cx, usize::MAX, read_states))?;
        let convert = |(name, state)| Some(MemberStateChange { name: convert_name(&name).ok()?, state });
        Poll::Ready(Ok(states.into_iter().filter_map(convert).collect()))
    }
}

/// Has the results of [`Self::changed`], and ends at its first error.
impl<I: Identity> Stream for MemberStateWatch<I> {
    type Item = Vec<MemberStateChange<I>>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(cx).map(Result::ok)
    }
}

fn read_states(node: &Node, unread: Unread) -> Result<Vec<(Name, MemberState)>, StateError> {
    let Unread::Keys(names) = unread else {
        let states = node.member_states()?.into_iter().filter(|(_, state)| !state.is_empty());
        return Ok(states.map(|(member, state)| (member.name, state)).collect());
    };

    let mut states = Vec::new();
    for name in names {
        let state = node.member_state(name.as_bytes())?.unwrap_or_default();
        states.push((name, state));
    }
    Ok(states)
}
