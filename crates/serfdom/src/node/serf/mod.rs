//! [`Serf`], the handle to a node of a Serf cluster.

#[cfg(feature = "services")]
pub mod calls;
#[cfg(feature = "services")]
mod embedded;
pub(crate) mod files;
pub(crate) mod handler;
mod joiner;
#[cfg(feature = "trust")]
pub(crate) mod key_exchange;
pub(crate) mod key_manager;
mod local_keys;
pub(crate) mod member_list;
pub(crate) mod member_updates;
mod own_failures;
pub(crate) mod query_responses;
pub(crate) mod request;
#[cfg(feature = "trust")]
pub mod rotation;
mod running_queries;
#[cfg(feature = "services")]
pub(crate) mod services;
mod start;
pub(crate) mod state;
mod state_watch;
mod subscribers;
mod types;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "services")]
use serfdom_discovery::health::DRAINED_TAG;
use serfdom_proto::serf::{
    Command, Coordinate, Knowledge, Member, Node, NodeState, Outcome, Query, Readiness, Status, Tags,
};
use serfdom_proto::swim::{Address, CommandId, Name, Peer};
use tokio::sync::RwLock;

use crate::clock::Dates;
use crate::condition::Condition;
use crate::config::Config;
use crate::driver::Driver;
use crate::driver::requests::{CloseReason, Closed, new_command_id};
use crate::identity::{Identity, NodeAddress, convert_name};
use crate::mutex::Mutex;
use crate::node::address_cache::AddressCache;
use crate::node::auto_join::joiner::JoiningNode;
use crate::node::auto_join::progress::JoinProgress;
use crate::node::auto_join::retry::RetryJoin;
use crate::node::endpoint::Endpoint;
use crate::node::error::{Error, StartError};
use crate::node::event::Event;
use crate::node::join::Joined;
use crate::node::serf::handler::SerfHandler;
use crate::node::serf::joiner::{OldEvents, SerfJoiner};
#[cfg(feature = "trust")]
use crate::node::serf::key_exchange::KeyExchange;
use crate::node::serf::key_manager::KeyManager;
use crate::node::serf::member_list::{MemberList, MemberWatch};
use crate::node::serf::member_updates::MemberUpdates;
use crate::node::serf::query_responses::QueryResponses;
use crate::node::serf::request::Request;
use crate::node::serf::state::member_states::MemberStates;
use crate::node::serf::state::values::SharedValues;
use crate::node::serf::state_watch::{Subject, Topics, Watch};
use crate::node::serf::subscribers::subscription;
use crate::node::serf::types::{TypeFilter, convert_member};
use crate::node::subscription::Events;
use crate::runtime::timeout;
use crate::signal::Changes;
use crate::stats::Stats;
use crate::store::flush::Flush;
use crate::store::state::Problems;

/// A node of a Serf cluster: members with tags and state, shared values, user events, queries and requests, on top
/// of the gossip of [`Membership`](crate::Membership).
///
/// This is a handle. It is cheap to clone, and all clones refer to the same node. Dropping the last one stops
/// the node. Peers then consider the node failed, unless it [left](Serf::leave) before. The node's tasks own
/// the sockets and close them soon after the drop. To bind the port again at once, await [`Serf::shutdown`].
/// Every call that waits fails with [`Error::Closed`] after a shutdown.
///
/// `I` is the type of [names](Identity), and `A` that of [addresses](NodeAddress). The defaults are the wire
/// forms.
///
/// ```no_run
/// use serfdom::{Config, Serf};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let mut config = Config::lan("web-1");
/// config.join.start = vec!["10.0.0.1".into(), "10.0.0.2".into()];
/// let (serf, _events) = Serf::start(config).await?;
///
/// for member in serf.live_members() {
///     println!("{} at {}", member.name, member.addr);
/// }
/// serf.user_event("deploy", "v1.2", false).await?;
///
/// serf.leave().await?;
/// serf.shutdown().await;
/// # Ok(()) }
/// ```
///
/// # Callbacks
///
/// [`Policies`](crate::Policies), the [`MetricsObserver`](crate::MetricsObserver) and the
/// [`TransitionObserver`](crate::TransitionObserver) run while their node is locked. A method that reads the
/// state of the node, such as [`Serf::members`], would wait forever if they called it. It panics instead, which
/// stops the node.
#[derive(Clone)]
pub struct Serf<I = Name, A = Address> {
    inner: Arc<Inner<I, A>>,
}

/// What all handles of a node share. Dropping it stops the node.
struct Inner<I, A> {
    driver: Driver<SerfHandler>,
    endpoint: Endpoint,
    name: I,
    advertise: AddressCache<A>,
    members: Arc<MemberList<I, A>>,
    readiness: Changes,
    topics: Arc<Mutex<Topics>>,
    key_lock: RwLock<()>,
    /// `None` without a credential or without encryption.
    #[cfg(feature = "trust")]
    key_exchange: Option<KeyExchange>,
    types: TypeFilter,
    /// One for each file of the node.
    flushes: Vec<Flush>,
    problems: Problems,
    /// Capacity of each subscriber's queue.
    event_queue: usize,
    #[cfg(feature = "services")]
    discovery: Arc<services::Discovery>,
}

impl<I, A> fmt::Debug for Serf<I, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Serf({:?})", self.inner.endpoint)
    }
}

impl Serf {
    /// Starts a node on [`Config::runtime`] or, by default, on the current tokio runtime. A new node has no
    /// other members until it [joins](Serf::join) a cluster, or [`Config::join`] makes it join. The first
    /// event is the node's own join.
    ///
    /// If a former run has written [`Config::snapshot_path`], the node does not deliver earlier user events
    /// and queries again. It tries to rejoin the cluster through the members in the file until one answers,
    /// for at most `reconnect_timeout`. A node that has left does not rejoin, unless
    /// [`Config::rejoin_after_leave`] is set.
    ///
    /// # Errors
    /// A setting is invalid, the snapshot cannot be opened or read, an address cannot be bound, no address to
    /// advertise is found, or there is no runtime.
    ///
    /// # Cancel safety
    /// Dropping the future stops the node, and frees its port.
    pub async fn start(config: Config) -> Result<(Self, Events), StartError> {
        Box::pin(start::start(config)).await
    }

    /// Like [`Serf::start`], for the agent, which answers calls and announces its version itself.
    ///
    /// # Errors
    /// See [`Serf::start`].
    #[doc(hidden)]
    pub async fn start_for_agent(config: Config) -> Result<(Self, Events), StartError> {
        start::start_node(config, None, |_| {}).await
    }

    /// Whether the start has locked the data directory. With [`Config::survives_bad_disk`], a node may run without.
    #[doc(hidden)]
    pub fn has_locked_data_dir(&self) -> bool {
        self.inner.problems.has_lock
    }
}

impl<I: Identity, A: NodeAddress> Serf<I, A> {
    /// Like [`Serf::start`], with the program's own types for names and addresses.
    ///
    /// Members whose name or address cannot be converted to `I` or `A` are rejected. They cannot join this
    /// node, and this node cannot join a cluster that contains one. Such a join fails with an error that
    /// names the member; the peer reports it too if it runs this library. Rejected claims of other members
    /// are logged, rejected queries and responses are not. [`Stats::rejected_by_type`] counts all of them.
    ///
    /// Policies still receive names and addresses as they are on the wire, and only those that can be
    /// converted.
    ///
    /// ```no_run
    /// use std::net::SocketAddr;
    ///
    /// use serfdom::{Config, Serf};
    ///
    /// # async fn run() -> Result<(), serfdom::StartError> {
    /// let (serf, _events) = Serf::<String, SocketAddr>::start_typed(Config::lan("web-1")).await?;
    /// let addresses: Vec<SocketAddr> = serf.members().iter().map(|member| member.addr).collect();
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Serf::start`]. It also fails if the node's own name or address cannot be converted.
    ///
    /// # Cancel safety
    /// Dropping the future stops the node, and frees its port.
    pub async fn start_typed(config: Config) -> Result<(Self, Events<Event<I, A>>), StartError> {
        start::start(config).await
    }

    /// Joins the cluster of these nodes. An address has the form `[name/]host[:port]`, or any form that
    /// [`Config::resolver`] accepts. The default port is this node's. Earlier user events are not delivered.
    ///
    /// This tries only once. Put your seeds into [`Config::join`] instead, so that the node finds them again when they
    /// restart.
    ///
    /// The join contacts all addresses, and succeeds if one answers. It takes at most 10 seconds per 16 names
    /// to resolve, and three times [`stream_timeout`](serfdom_proto::swim::Config::stream_timeout) per 8
    /// addresses. Concurrent joins run one after another.
    ///
    /// # Errors
    /// No node could be contacted; the message has the reason for each address. Or too many joins are
    /// waiting, or this node is leaving or has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future cancels a join that has not begun. Contacts that have begun continue, but hold up no later join.
    pub async fn join(&self, addresses: impl IntoIterator<Item: AsRef<str>>) -> Result<Joined<A>, Error> {
        let targets = self.inner.endpoint.resolve(addresses).await;
        let joined = self.joiner(OldEvents::Ignore).join(targets).await;
        self.flush_watches().await;
        joined
    }

    /// Like [`Serf::join`], but also delivers user events from before the join, as far as peers still have
    /// them.
    ///
    /// # Errors
    /// See [`Serf::join`].
    ///
    /// # Cancel safety
    /// Dropping the future cancels a join that has not begun. Contacts that have begun continue, but hold up no later join.
    pub async fn join_and_replay(
        &self,
        addresses: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<Joined<A>, Error> {
        let targets = self.inner.endpoint.resolve(addresses).await;
        let joined = self.joiner(OldEvents::Replay).join(targets).await;
        self.flush_watches().await;
        joined
    }

    /// The joins of [`Config::join`] for the agent, which reloads its addresses and has its own log lines.
    #[doc(hidden)]
    pub fn retry_join(
        &self,
        interval: Duration,
        retries_max: u64,
        replay: bool,
        report: impl Fn(JoinProgress<'_>) + Send + Sync + 'static,
    ) -> RetryJoin {
        let old_events = if replay { OldEvents::Replay } else { OldEvents::Ignore };
        let node = JoiningNode::new(self.joiner(old_events), self.inner.endpoint.clone(), Arc::new(report));
        RetryJoin::of(node, interval, retries_max)
    }

    /// Leaves the cluster and announces it, so that peers do not consider this node failed. The node keeps
    /// answering peers until it is [shut down](Serf::shutdown) or dropped. This takes at most two
    /// `broadcast_timeout`s and one `leave_propagate_delay`. A second call waits for the first.
    ///
    /// A node with shared values [hands them over](Serf::hand_over) first, and only logs if that fails. Open
    /// [requests](Serf::incoming_requests) have until the end of the first `broadcast_timeout` to finish.
    ///
    /// # Errors
    /// The node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn leave(&self) -> Result<(), Error> {
        self.execute(|id| Command::Leave { id }).await?;
        self.flush_watches().await;
        Ok(())
    }

    /// Waits until a member that stays has all [shared values](Serf::values) of this node, and refuses further writes
    /// of them. That usually takes milliseconds, and at most 20 s. [`Serf::leave`] and [`Serf::shutdown`] call it too;
    /// call it before them to learn its result. A second call returns the result of the first.
    ///
    /// # Errors
    /// [`StateError::NotHandedOver`](crate::StateError::NotHandedOver) if the latest values may exist only on this node,
    /// which is no error for the last member of a cluster. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn hand_over(&self) -> Result<(), Error> {
        self.execute(|id| Command::HandOver { id }).await?;
        Ok(())
    }

    /// Stops the node, and waits until its port is free, and its files are written and released. The wait
    /// for each file is limited to five seconds. Unless the node left before, peers consider it failed.
    /// Pending calls return [`Error::Closed`]. The last state of the node can still be read.
    ///
    /// A node with shared values [hands them over](Serf::hand_over) first. Dropping the node does not.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn shutdown(&self) {
        let (requests, id) = (self.inner.driver.requests().clone(), new_command_id());
        let handed_over = requests.submit(id, Command::HandOver { id });
        // A task, so that the node also stops if the caller drops this future.
        self.inner.endpoint.runtime().spawn(Box::pin(async move {
            // The node logs a failure.
            let _ = handed_over.await;
            requests.stop();
        }));

        self.closed().await;
        self.stop().await;
    }

    /// Announces that this node will not answer for at most this time. [`Serf::suspend`] must follow.
    ///
    /// # Errors
    /// The node has shut down.
    #[doc(hidden)]
    pub async fn pause(&self, duration: Duration) -> Result<(), Error> {
        self.execute(|id| Command::Pause { id, duration }).await?;
        Ok(())
    }

    /// Stops the node without a hand-over. Returns the resumption for the configuration of its successor.
    #[doc(hidden)]
    pub async fn suspend(&self) -> Vec<u8> {
        self.stop().await;
        self.read(Node::resumption)
    }

    async fn stop(&self) {
        self.inner.driver.shutdown().await;
        for flush in &self.inner.flushes {
            flush.wait(&**self.inner.endpoint.runtime()).await;
        }
    }

    /// The current problems of [`Config::data_dir`] and [`Config::snapshot_path`], for an operator: a failing disk,
    /// and files that were kept aside and still exist. Each text has a path and a remedy. This call lists the
    /// directory, so it blocks while the disk does.
    pub fn data_dir_problems(&self) -> Vec<String> {
        self.inner.problems.list()
    }

    /// Whether the last write of a file has failed. Unlike [`Serf::data_dir_problems`], it doesn't touch the disk.
    #[doc(hidden)]
    pub fn has_failing_disk(&self) -> bool {
        self.inner.problems.has_failure()
    }

    /// Waits until the node has stopped, because of a [`Serf::shutdown`] or a fault.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn closed(&self) {
        self.inner.driver.closed().await;
    }

    /// Why the node has stopped, or `None` while it runs. Calls only say [`Closed`](crate::Closed), so log this after [`Serf::closed`].
    pub fn close_reason(&self) -> Option<CloseReason> {
        self.inner.driver.is_closed().then(|| self.inner.driver.machine().close_reason())
    }

    /// Waits until the watches of services show what this node has done so far.
    #[cfg_attr(
        not(feature = "services"),
        expect(clippy::unused_async, reason = "only services have watches")
    )]
    async fn flush_watches(&self) {
        #[cfg(feature = "services")]
        self.inner.discovery.flush().await;
    }

    /// All known members with any status, sorted by name. The list is shared, and only rebuilt after a
    /// change. Loop over `members().iter()`, or over [`Serf::live_members`].
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn members(&self) -> Arc<[Member<I, A>]> {
        self.inner.members.get()
    }

    /// The members with the status alive, including this node, sorted by name. Each call builds the list anew. It
    /// includes members that are [unreachable](Serf::conditions) but have not failed.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn live_members(&self) -> Vec<Member<I, A>> {
        self.members().iter().filter(|member| member.status == Status::Alive).cloned().collect()
    }

    /// Like [`Serf::members`], with the condition of each member: whether it is unreachable, and since when and why
    /// it is in its state. Each call builds the list anew. After a change of a condition, [`Serf::members`] returns
    /// a new list, too.
    ///
    /// ```
    /// use serfdom::{Serf, Status};
    ///
    /// async fn follow_backends(serf: &Serf) {
    ///     let mut watch = serf.watch_members();
    ///     while watch.next().await.is_some() {
    ///         let mut backends = serf.conditions();
    ///         backends.retain(|(member, condition)| member.status == Status::Alive && !condition.is_unreachable);
    ///         println!("{} backends", backends.len());
    ///     }
    /// }
    /// ```
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn conditions(&self) -> Vec<(Member<I, A>, Condition)> {
        let members = self.read(Node::conditions);
        let dates = Dates::now();
        let convert =
            |(member, condition)| Some((convert_member(&member)?, Condition::of(condition, &dates)));
        members.into_iter().filter_map(convert).collect()
    }

    /// The condition of the member with this name, if it is known.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn condition(&self, name: impl Into<I>) -> Option<Condition> {
        let name = name.into().to_name();
        let condition = self.read(|node| node.condition(name.as_bytes()))?;
        Some(Condition::of(condition, &Dates::now()))
    }

    /// The other [sites](serfdom_proto::serf::Config::site) that this node cannot reach, sorted. Their members are
    /// [unreachable](Condition::is_unreachable). A node without a site has none.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn lost_sites(&self) -> Vec<String> {
        self.read(Node::lost_sites)
    }

    /// The members that failed while this node was cut off, as they were before, sorted by name.
    ///
    /// A node is cut off if it loses one of several peers and no peer answers it meanwhile. [`Serf::members`]
    /// lists such members as failed, but they are probably still running. A program that routes requests can
    /// keep using them. The list is empty again three probe intervals after a peer answers.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn silent_members(&self) -> Vec<Member<I, A>> {
        let members = self.read(Node::silent_members);
        members.iter().filter_map(convert_member).collect()
    }

    /// The names of the members that have failed, or have not answered since this node started, sorted.
    ///
    /// Unlike [`Serf::members`], this includes what the snapshot file and the peers know. A name stays until its member
    /// returns, an operator removes it, or `reconnect_timeout` has passed.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn absent_members(&self) -> Vec<Name> {
        self.read(Node::absent_members)
    }

    /// See [`Node::expired_members`].
    #[doc(hidden)]
    pub fn expired_members(&self) -> Vec<Name> {
        self.read(Node::expired_members)
    }

    /// Follows the member list. A change of a [condition](Serf::conditions) or of a [run ID](Member::run_id) counts too.
    pub fn watch_members(&self) -> MemberWatch<I, A> {
        self.inner.members.watch()
    }

    /// Follows the members one by one, with their conditions and states. For a large cluster that costs far less than
    /// [`Serf::watch_members`], which returns the whole list.
    pub fn member_updates(&self) -> MemberUpdates<I, A> {
        let driver = &self.inner.driver;
        let (follower, updates) = MemberUpdates::new(driver.machine().clone());
        driver.subscribe(|handler| handler.followers().add(follower));
        updates
    }

    /// The member with this name, if it is known.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn member(&self, name: impl Into<I>) -> Option<Member<I, A>> {
        let name = name.into().to_name();
        let member = self.read(|node| node.member(name.as_bytes()))?;
        convert_member(&member)
    }

    /// The local node as a member. None if this node's own merge policy rejected it.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn local_member(&self) -> Option<Member<I, A>> {
        let member = self.read(Node::local_member)?;
        convert_member(&member)
    }

    /// This node's [network coordinate](crate::proto::serf::coordinate), estimated from its probes. None if
    /// coordinates are disabled.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.read(Node::coordinate)
    }

    /// The coordinate that a member reported with its last probe reply. For this node's own name, the current
    /// one.
    ///
    /// None if the member has not been probed yet, which takes one
    /// [`probe_interval`](serfdom_proto::swim::Config::probe_interval) per member. Also None if either node
    /// has coordinates disabled. The coordinate is dropped with the member.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn cached_coordinate(&self, name: impl Into<I>) -> Option<Coordinate> {
        let name = name.into().to_name();
        self.read(|node| node.cached_coordinate(name.as_bytes()))
    }

    /// The coordinates of all members that have a [cached one](Serf::cached_coordinate), sorted by name.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn coordinates(&self) -> Vec<(I, Coordinate)> {
        self.read(|node| {
            let mut coordinates = Vec::new();
            for member in node.members() {
                let Some(coordinate) = node.cached_coordinate(member.name.as_bytes()) else { continue };
                let Ok(name) = convert_name(&member.name) else { continue };
                coordinates.push((name, coordinate));
            }
            coordinates
        })
    }

    /// The round-trip time between two members, estimated from their coordinates without sending anything.
    /// None if one of the coordinates is [not known](Serf::cached_coordinate).
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn rtt(&self, a: impl Into<I>, b: impl Into<I>) -> Option<Duration> {
        let from = self.cached_coordinate(a)?;
        let to = self.cached_coordinate(b)?;
        Some(from.distance_to(&to))
    }

    /// Replaces all tags of this node, except the one of an operator's drain. They take effect at once. The call returns when they have been
    /// gossiped.
    ///
    /// # Errors
    /// The tags are too long, the node's policy rejects them or the node has left, and nothing changed. Or they
    /// were not gossiped in time; the node keeps gossiping them. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn set_tags(&self, tags: Tags) -> Result<(), Error> {
        #[cfg(feature = "services")]
        let discovery = self.inner.discovery.clone();
        self.change_tags(move |current| {
            #[cfg(feature = "services")]
            let drain = current.remove_entry(DRAINED_TAG).filter(|_| discovery.is_drained());
            *current = tags;
            #[cfg(feature = "services")]
            current.extend(drain);
        })
        .await
    }

    /// Adds or replaces one tag of this node, and keeps the others. Concurrent calls lose no tag.
    ///
    /// # Errors
    /// See [`Serf::set_tags`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn set_tag(&self, key: impl Into<String>, value: impl Into<String>) -> Result<(), Error> {
        let key = key.into();
        let value = value.into();
        self.change_tags(move |tags| drop(tags.insert(key, value))).await
    }

    /// Removes one tag of this node, and keeps the others. A missing tag is not an error.
    ///
    /// # Errors
    /// See [`Serf::set_tags`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn remove_tag(&self, key: impl Into<String>) -> Result<(), Error> {
        let key = key.into();
        self.change_tags(move |tags| drop(tags.remove(&key))).await
    }

    /// Reads, changes and sets the tags in one step of the driver.
    async fn change_tags(&self, change: impl FnOnce(&mut Tags) + Send + 'static) -> Result<(), Error> {
        let set_changed = move |id, node: &Node| {
            let mut tags = node.tags().clone();
            change(&mut tags);
            Command::SetTags { id, tags }
        };
        self.inner.driver.requests().execute_derived(set_changed).await?;
        Ok(())
    }

    /// Sends a user event. Every node, this one included, delivers it once to its subscribers. With
    /// `coalesce`, nodes may deliver only the latest of several events with the same name; see
    /// `user_coalesce_period`.
    ///
    /// Does not wait until the event has been gossiped. Gossip is best effort. A node that misses the event
    /// receives it with the next push/pull, if it is still among the last `event_buffer`.
    ///
    /// # Errors
    /// The event is longer than `user_event_size_limit` and was not sent, or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn user_event(
        &self,
        name: impl Into<Name>,
        payload: impl Into<Vec<u8>>,
        coalesce: bool,
    ) -> Result<(), Error> {
        let name = name.into();
        let payload = payload.into();
        self.execute(|id| Command::UserEvent { id, name, payload, coalesce }).await?;
        Ok(())
    }

    /// Sends a query to members of the cluster. Returns once the query has started. The [`QueryResponses`]
    /// yield acks and responses as they arrive, and dropping them ends the query. Members answer with
    /// [`QueryEvent::respond`](crate::QueryEvent::respond).
    ///
    /// ```no_run
    /// # use serfdom::{Query, QueryReply};
    /// # async fn ask(serf: serfdom::Serf) -> Result<(), serfdom::Error> {
    /// let mut replies = serf.query(Query::new("load").to_tag("role", "^web")).await?;
    /// while let Some(QueryReply::Response { from, payload }) = replies.next().await {
    ///     println!("{from}: {}", String::from_utf8_lossy(&payload));
    /// }
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The query was not sent: it is longer than `query_size_limit` or than a datagram, it has too many
    /// recipients, or this node's protocol version is below 4. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future ends the query, but members may still receive it.
    pub async fn query(&self, query: Query) -> Result<QueryResponses<I>, Error> {
        QueryResponses::start(self.inner.driver.requests(), query, self.inner.endpoint.clock()).await
    }

    /// The default timeout of a [query](Serf::query). It grows with the number of members.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn default_query_timeout(&self) -> Duration {
        self.read(Node::default_query_timeout)
    }

    /// Sends a request to one member, which may be this node, and waits for its response. The member receives it
    /// from [`Serf::incoming_requests`]. Both bodies can have up to 1 MiB. They travel directly, each on a stream.
    ///
    /// The member receives a request at most once. After an error it may or may not have handled it. The longest timeout
    /// is 10 minutes.
    ///
    /// # Errors
    /// A [`RequestError`](crate::RequestError): the member is not alive, does not run Serfdom, has rejected the request,
    /// or has not responded in time. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future frees the slot of the request at once. The member may still handle it.
    pub async fn request(
        &self,
        to: impl Into<I>,
        body: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<Vec<u8>, Error> {
        let to = to.into().to_name();
        let body = body.into();
        let request = |id| Command::Request { id, to, body, timeout };
        let outcome = self.inner.driver.requests().execute_or(request, Command::Abandon).await?;
        let Outcome::Response(response) = outcome else { return Err(Closed.into()) };
        Ok(response)
    }

    /// Receives the [requests](Serf::request) of members from now on. A node has one such queue: a second call ends the
    /// first. Without one, the node rejects requests. It also rejects them while 4,096 requests or 64 MiB of the same
    /// member wait for a response.
    pub fn incoming_requests(&self) -> Events<Request<I>> {
        let (recipient, requests) = request::queue();
        self.inner.driver.subscribe(|handler| handler.set_recipient(recipient));
        requests
    }

    #[cfg(feature = "trust")]
    pub(crate) fn driver(&self) -> &Driver<SerfHandler> {
        &self.inner.driver
    }

    #[cfg(feature = "services")]
    pub(crate) fn clock(&self) -> crate::clock::Clock {
        self.inner.endpoint.clock()
    }

    /// Reads, writes and watches the values that all members share.
    pub fn values(&self) -> SharedValues<'_> {
        SharedValues::new(&self.inner.driver, &self.inner.topics)
    }

    /// Writes the state of this node, and reads and watches those of all members.
    pub fn member_states(&self) -> MemberStates<'_, I, A> {
        MemberStates::new(&self.inner.driver, &self.inner.topics)
    }

    /// Waits until this node has the [shared values](Serf::values) and the [member states](Serf::member_states) of its
    /// cluster. Before that, reading them fails, so that no program takes an empty state for the truth.
    ///
    /// A node catches up right after its first join, and then stays caught up. A node without peers and without
    /// addresses to [join](Config::join) is a cluster of its own, and returns at once; call this again after a later
    /// [`Serf::join`]. A node with addresses waits until another node answers, without a limit. It does so even if it can
    /// read the values of its [data directory](Config::data_dir) already.
    ///
    /// # Errors
    /// The node has shut down, or it [exchanges no state](crate::StateError::Unmarked).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn caught_up(&self) -> Result<(), Error> {
        for subject in [Subject::Confirmation, Subject::MemberStates] {
            Watch::new(self.inner.driver.machine(), &self.inner.topics, subject).caught_up().await?;
        }
        Ok(())
    }

    /// Waits until the shared values are confirmed, or are the best that this node could get in time.
    #[doc(hidden)]
    pub async fn wait_for_values(&self) -> Result<(), Error> {
        Watch::new(self.inner.driver.machine(), &self.inner.topics, Subject::Service).caught_up().await
    }

    /// How far the answers of this node can be trusted.
    #[doc(hidden)]
    pub fn knowledge(&self) -> Knowledge {
        self.inspect(Node::knowledge)
    }

    /// Reads the protocol's state, with the current time. The node waits meanwhile.
    #[doc(hidden)]
    pub fn inspect<T>(&self, look: impl FnOnce(&Node, serfdom_proto::swim::Instant) -> T) -> T {
        let now = self.inner.endpoint.clock().now();
        self.read(|node| look(node, now))
    }

    /// Waits for a phase, as long as the node [expects](Node::expected_end) to get further. Each phase has
    /// a deadline, and the longest lasts 8 s. Returns the phase that the node has reached.
    #[doc(hidden)]
    pub async fn wait_for_readiness(&self, wanted: Readiness) -> Readiness {
        let mut changes = self.inner.readiness.subscribe();
        loop {
            changes.mark_seen();
            let now = self.inner.endpoint.clock().now();
            let (phase, end) = self.read(|node| {
                let phase = node.readiness(now);
                (phase, node.expected_end(phase))
            });
            if phase >= wanted || end <= now {
                return phase;
            }

            let change = timeout(&**self.inner.endpoint.runtime(), end.since(now), changes.next()).await;
            if change == Some(None) {
                return phase;
            }
        }
    }

    /// Marks a failed member as left, so that nodes stop trying to reconnect to it. A member that is alive
    /// refutes this. An unknown name is not an error.
    ///
    /// # Errors
    /// The message was not gossiped in time; the node continues to gossip it. Or the name is too long for
    /// gossip, and the change applies on this node only. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn force_leave(&self, name: impl Into<I>) -> Result<(), Error> {
        let name = name.into().to_name();
        self.execute(|id| Command::ForceLeave { id, name, prune: false }).await?;
        Ok(())
    }

    /// Like [`Serf::force_leave`], but all nodes also remove the member from their lists at once.
    ///
    /// # Errors
    /// See [`Serf::force_leave`].
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn force_leave_and_prune(&self, name: impl Into<I>) -> Result<(), Error> {
        let name = name.into().to_name();
        self.execute(|id| Command::ForceLeave { id, name, prune: true }).await?;
        Ok(())
    }

    /// Removes another member from this node's list at once, whatever its status. For the agent, after the member has
    /// lost the key: with a valid key, it returns.
    ///
    /// # Errors
    /// The node has shut down.
    #[doc(hidden)]
    pub async fn expel(&self, name: impl Into<I>) -> Result<(), Error> {
        let name = name.into().to_name();
        self.execute(|id| Command::Expel { id, name }).await?;
        Ok(())
    }

    /// Sends one ping from the gossip socket, and returns the round-trip time. The ping carries gossip, so a
    /// node of another cluster may join this one.
    ///
    /// # Errors
    /// No ack arrived within the probe timeout; the peer does not become suspect because of that. Or the peer
    /// has no name despite `require_node_names`. Or the node has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ping(&self, peer: Peer) -> Result<Duration, Error> {
        let outcome = self.execute(|id| Command::Ping { id, peer }).await?;
        let Outcome::Pong(rtt) = outcome else { return Err(Closed.into()) };
        Ok(rtt)
    }

    /// Subscribes to all later events. Each subscription has its own queue of [`Config::event_queue`] events.
    /// Results of commands and log lines are not part of it. After the node has stopped, the subscription
    /// ends at once.
    ///
    /// Not every change of a member causes an event. To follow the member list, use [`Serf::watch_members`].
    pub fn subscribe(&self) -> Events<Event<I, A>> {
        let (subscriber, events) = subscription(self.inner.event_queue);
        self.inner.driver.subscribe(|handler| handler.subscribers().add(subscriber));
        events
    }

    /// The current statistics.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn stats(&self) -> Stats {
        let driver = self.inner.driver.stats();
        self.read(|node| Stats::of(node, driver, self.inner.types.rejected()))
    }

    /// The node's state: alive, leaving, left or shut down.
    ///
    /// # Panics
    /// If a [callback](Serf#callbacks) of this node calls it.
    pub fn state(&self) -> NodeState {
        if self.inner.driver.is_closed() { NodeState::Shutdown } else { self.read(Node::state) }
    }

    /// Lists and changes the encryption keys of the whole cluster.
    pub fn keys(&self) -> KeyManager<'_, I, A> {
        KeyManager::new(self)
    }

    /// The name of this node.
    pub fn name(&self) -> &I {
        &self.inner.name
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.endpoint.local_addr()
    }

    /// The address that peers use to reach this node. It can [change](crate::transport::advertise) while the node runs.
    pub fn advertise_addr(&self) -> &A {
        self.inner
            .advertise
            .get(&self.inner.endpoint.advertise_addr(), |address| A::from_address(address).ok())
    }

    /// The address of this node, if its host has lost it and no other one has replaced it.
    #[doc(hidden)]
    pub fn lost_address(&self) -> Option<std::net::IpAddr> {
        self.inner.endpoint.lost_address()
    }

    /// A handle for the node's own tasks, which must not keep it running.
    #[cfg(feature = "services")]
    fn detached(&self) -> Serf {
        let inner = &*self.inner;
        let inner = Inner {
            driver: inner.driver.detached(),
            endpoint: inner.endpoint.clone(),
            name: inner.endpoint.name().clone(),
            advertise: AddressCache::new(inner.endpoint.advertise_addr(), inner.endpoint.advertise_addr()),
            members: Arc::new(inner.members.untyped()),
            readiness: inner.readiness.subscribe(),
            topics: inner.topics.clone(),
            key_lock: RwLock::new(()),
            #[cfg(feature = "trust")]
            key_exchange: inner.key_exchange.clone(),
            types: inner.types.clone(),
            flushes: Vec::new(),
            problems: Problems::default(),
            event_queue: inner.event_queue,
            discovery: inner.discovery.clone(),
        };
        Serf { inner: Arc::new(inner) }
    }

    /// Runs a task until the node stops.
    #[cfg(feature = "services")]
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let requests = self.inner.driver.requests().clone();
        self.inner.endpoint.runtime().spawn(Box::pin(async move {
            tokio::select! {
                biased;
                () = requests.closed() => {}
                () = task => {}
            }
        }));
    }

    fn joiner(&self, old_events: OldEvents) -> SerfJoiner<A> {
        SerfJoiner::new(
            &self.inner.driver,
            old_events,
            #[cfg(feature = "trust")]
            self.inner.key_exchange.clone(),
        )
    }

    /// The lock for key queries: changes are exclusive, lists are shared.
    fn key_lock(&self) -> &RwLock<()> {
        &self.inner.key_lock
    }

    fn read<T>(&self, read: impl FnOnce(&Node) -> T) -> T {
        self.inner.driver.read(read)
    }

    async fn execute(&self, make: impl FnOnce(CommandId) -> Command) -> Result<Outcome, Error> {
        self.inner.driver.requests().execute(make).await
    }
}
