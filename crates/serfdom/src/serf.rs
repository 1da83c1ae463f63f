//! [`Serf`], the handle to a node of a Serf cluster.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::{Command, Gauges, Node, Outcome};
use tokio::sync::{RwLock, watch};

use crate::identity::{MemberList, NodeTypes, RejectedByType};
use crate::keyring_file::KeyringWriter;
use crate::service::Subscriber;
use crate::{
    Address, Addresses, Closed, Config, Coordinate, DriverStats, Error, Event, Events, Flushed, Handle,
    Identity, JoinTargets, Joined, KeyManager, Member, Name, NodeAddress, NodeService, NodeState, Peer,
    Query, QueryResponses, Resolver, StartError, Tags, config, driver, handle, identity, runtime, snapshot,
    subscription,
};

/// A node of a Serf cluster: members with tags, user events and queries, on top of the gossip of
/// [`crate::Membership`].
///
/// This is a handle. It is cheap to clone, and all clones refer to the same node. Dropping the last one stops
/// the node and frees its port. Peers then consider the node failed, unless it [left](Serf::leave) before.
///
/// ```
/// use serfdom::{Config, Serf};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let bind = "127.0.0.1:0".parse()?;
/// let (a, _) = Serf::start(Config { bind, ..Config::local("a") }).await?;
/// let (b, _) = Serf::start(Config { bind, ..Config::local("b") }).await?;
/// b.join([a.local_addr().to_string()]).await?;
/// let names: Vec<String> = b.members().iter().map(|m| m.name.to_string()).collect();
/// assert_eq!(names, ["a", "b"]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
///
/// The type parameters are the program's types for names and addresses; see [`Identity`] and [`NodeAddress`].
/// The defaults represent them as they are on the wire.
pub struct Serf<I = Name, A = Address> {
    pub(crate) handle: Arc<Handle<NodeService>>,
    pub(crate) shared: Arc<Shared<I, A>>,
}

/// What all handles of a node share and never change.
pub(crate) struct Shared<I, A> {
    bound: Addresses,
    name: I,
    advertise: A,
    members: MemberList<I, A>,
    resolver: Arc<dyn Resolver>,
    /// Lock for key queries: changes are exclusive, lists are shared.
    pub(crate) key_lock: RwLock<()>,
    /// The version of the member list.
    changes: watch::Receiver<u64>,
    rejected: RejectedByType,
    event_queue: usize,
    /// The snapshot and the keyring, if the node has them.
    files: Vec<Flushed>,
}

/// Waits for changes of the member list. Returned by [`Serf::watch_members`].
pub struct MemberWatch<I = Name, A = Address> {
    changes: watch::Receiver<u64>,
    /// Does not keep the node running.
    node: Arc<handle::Shared<Node>>,
    shared: Arc<Shared<I, A>>,
}

impl<I: Identity, A: NodeAddress> MemberWatch<I, A> {
    /// The member list after the next change. None when the node has shut down. Changes that follow each
    /// other quickly are returned together. This method is cancel safe.
    pub async fn changed(&mut self) -> Option<Arc<[Member<I, A>]>> {
        self.changes.changed().await.ok()?;
        Some(self.shared.members.get(&self.node))
    }
}

/// Statistics of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The current state: members by status, clocks, queues.
    pub gauges: Gauges,
    /// Counters of the Serf layer.
    pub serf: serfdom_proto::serf::Stats,
    /// Counters of the gossip layer.
    pub gossip: serfdom_proto::swim::Stats,
    /// Counters of the driver.
    pub driver: DriverStats,
    /// Claims, queries and query responses rejected because the peer's name or address cannot be converted to
    /// this node's types; see [`Identity`].
    pub rejected_by_type: u64,
}

impl Serf {
    /// Starts a node on [`Config::runtime`] or, by default, on the current tokio runtime. A new node has no
    /// other members until it [joins](Serf::join) a cluster. The first event is the node's own join.
    ///
    /// With a [`Config::snapshot_path`] whose file a former run has written, the node continues from there.
    /// It does not deliver user events and queries from before again. It tries to rejoin the cluster through
    /// the members in the file until one answers, for at most [`Config::reconnect_timeout`]. A node that has
    /// left does not rejoin, unless [`Config::rejoin_after_leave`] is set.
    ///
    /// # Errors
    /// A setting is invalid, an address cannot be bound, the snapshot file cannot be opened or read, or there
    /// is no runtime.
    pub async fn start(config: Config) -> Result<(Self, Events), StartError> {
        Self::start_typed(config).await
    }
}

impl<I: Identity, A: NodeAddress> Serf<I, A> {
    /// Like [`Serf::start`], for a node that uses the program's own types for names and addresses.
    ///
    /// Members whose name or address cannot be converted to `I` or `A` are rejected. They cannot join this
    /// node, and this node cannot join a cluster that contains one. Such a join fails with an error that
    /// names the member; the peer reports it too if it runs this library. Rejected claims of other members
    /// are logged, rejected queries and responses are not. [`Stats::rejected_by_type`] counts all of them.
    ///
    /// [`Config::policies`] still receive names and addresses as they are on the wire, and only those that
    /// can be converted.
    ///
    /// ```
    /// use serfdom::{Config, Serf};
    /// use std::net::SocketAddr;
    ///
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// type Node = Serf<String, SocketAddr>;
    /// let (node, _) = Node::start_typed(Config { bind: "127.0.0.1:0".parse()?, ..Config::lan("web-1") }).await?;
    /// let members = node.members();
    /// assert_eq!((members[0].name.as_str(), members[0].addr), ("web-1", node.local_addr()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Serf::start`]. Also fails if the node's own name or address cannot be converted.
    pub async fn start_typed(mut config: Config) -> Result<(Self, Events<Event<I, A>>), StartError> {
        let name = identity::identity(&config.node_name)
            .map_err(|why| StartError::Identity { name: config.node_name.clone(), why })?;
        let types = NodeTypes::of::<I, A>(&mut config.policies);
        let Config { bind, advertise, advertise_port, event_queue, .. } = config;
        let (transport, resolver) = (config.transport.clone(), config.resolver.clone());
        let runtime = config.runtime.clone().map_or_else(runtime::current, Ok)?;
        let (keyring_file, metrics) = (config.keyring_file.clone(), config.metrics.clone());
        let (snapshot_path, rejoin) = (config.snapshot_path.clone(), config.rejoin_after_leave);
        let mut core = config.into_protocol();
        // Checked before the sockets are bound, so that an invalid setting is not reported as a network
        // error.
        core.check()?;
        let (mut snapshot_writer, mut files) = (None, Vec::new());
        if let Some(path) = snapshot_path {
            let (writer, end, snapshot) = snapshot::open(path, rejoin).await?;
            core.snapshot = Some(snapshot);
            snapshot_writer = Some(writer);
            files.push(end);
        }
        core.gossip.verify_names = transport.verifies_names();
        let sockets = transport.bind(bind, &runtime)?;
        let bound = config::advertise_in(sockets.local, advertise, advertise_port, &mut core.gossip)?;
        let address = |why| StartError::Address { address: bound.advertise.clone(), why };
        let advertise = A::from_address(&bound.advertise).map_err(address)?;
        let node = Node::new(core, config::seed()?, driver::now())?;
        let (subscriber, events) = subscription(event_queue);
        let (versions, changes) = watch::channel(0);
        let rejected = types.rejected.clone();
        let handle = Handle::start(sockets, runtime.clone(), node, |requests| NodeService {
            queries: HashMap::new(),
            subscribers: vec![subscriber],
            members: versions,
            types,
            metrics,
            snapshot: snapshot_writer,
            keyring: keyring_file.map(|path| {
                let (writer, end) = KeyringWriter::start(path, requests.clone(), &runtime);
                files.push(end);
                writer
            }),
            requests,
        });
        let key_lock = RwLock::default();
        let members = MemberList::new();
        let shared = Shared {
            bound,
            name,
            advertise,
            members,
            resolver,
            key_lock,
            changes,
            rejected,
            event_queue,
            files,
        };
        Ok((Self { handle: Arc::new(handle), shared: Arc::new(shared) }, events))
    }

    /// Joins the cluster of these nodes. An address has the form `[name/]host[:port]`, or any form that
    /// [`Config::resolver`] accepts. The port defaults to this node's port. User events from before the join
    /// are not delivered.
    ///
    /// The node contacts all addresses, and the join succeeds if one of them answers. It takes at most 10
    /// seconds for every 16 names to resolve, and three times [`serfdom_proto::swim::Config::stream_timeout`] for
    /// every 8 addresses. Concurrent joins run one after another. Dropping the future cancels name
    /// resolution, but the node may still join peers that it is already contacting.
    ///
    /// # Errors
    /// No node could be contacted, or this node is leaving. The message has the reason for each address.
    pub async fn join<S: AsRef<str>>(
        &self,
        addresses: impl IntoIterator<Item = S>,
    ) -> Result<Joined<A>, Error> {
        self.join_as(addresses, true).await
    }

    /// Like [`Serf::join`], but also delivers user events from before the join, as far as peers still have
    /// them.
    pub async fn join_and_replay<S: AsRef<str>>(
        &self,
        addresses: impl IntoIterator<Item = S>,
    ) -> Result<Joined<A>, Error> {
        self.join_as(addresses, false).await
    }

    async fn join_as<S: AsRef<str>>(
        &self,
        addresses: impl IntoIterator<Item = S>,
        ignore_old: bool,
    ) -> Result<Joined<A>, Error> {
        let Shared { bound, resolver, .. } = &*self.shared;
        let plan = JoinTargets::make(addresses, bound.local.port(), resolver, &self.handle.runtime).await;
        let plan = plan.only(|address| A::from_address(address).map(drop));
        let peers = plan.peers();
        let outcome = self.handle.command(|id| Command::Join { id, peers, ignore_old }).await?;
        let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
        let Joined { contacted, failed } = plan.account(contacted, failed)?;
        Ok(Joined { contacted: contacted.iter().filter_map(|it| A::from_address(it).ok()).collect(), failed })
    }

    /// Leaves the cluster and announces it, so that peers do not consider this node failed. The node keeps
    /// answering peers until it is [shut down](Serf::shutdown) or dropped. This takes at most two
    /// [`Config::broadcast_timeout`]s and one [`Config::leave_propagate_delay`]. A second call waits for the
    /// first.
    ///
    /// # Errors
    /// The node has shut down.
    pub async fn leave(&self) -> Result<(), Error> {
        self.handle.command(|id| Command::Leave { id }).await.map(drop)
    }

    /// Stops the node, and waits until its port is free, and its snapshot and keyring are written. The wait
    /// for each file is limited to five seconds. Peers are not notified and consider the node failed, unless it
    /// left before. Pending calls return [`Error::Closed`]. The last
    /// state of the node can still be read.
    pub async fn shutdown(&self) {
        self.handle.shutdown().await;
        for file in &self.shared.files {
            file.wait(&*self.handle.runtime).await;
        }
    }

    /// Waits until the node has stopped, because of a [`Serf::shutdown`] or a fault.
    pub async fn closed(&self) {
        self.handle.closed().await;
    }

    /// All known members with any status, sorted by name. The list is shared between callers and only rebuilt
    /// after a change.
    pub fn members(&self) -> Arc<[Member<I, A>]> {
        self.shared.members.get(&self.handle.shared)
    }

    /// Waits for changes of the member list. The first one may already have happened.
    ///
    /// ```
    /// # use serfdom::{Config, Serf};
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// # let (serf, _) = Serf::start(Config { bind: "127.0.0.1:0".parse()?, ..Config::lan("web-1") }).await?;
    /// let mut watch = serf.watch_members();
    /// # drop(serf);
    /// while let Some(members) = watch.changed().await {
    ///     println!("{} members", members.len());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub fn watch_members(&self) -> MemberWatch<I, A> {
        let mut changes = self.shared.changes.clone();
        changes.mark_unchanged();
        MemberWatch { changes, node: self.handle.shared.clone(), shared: self.shared.clone() }
    }

    /// The member with this name, if it is known.
    pub fn member(&self, name: impl Into<I>) -> Option<Member<I, A>> {
        let name = name.into().to_name();
        self.handle.read(|node| node.member(name.as_bytes())).as_ref().and_then(identity::member)
    }

    /// The local node as a member. None if this node's own merge policy rejected it.
    pub fn local_member(&self) -> Option<Member<I, A>> {
        self.handle.read(|node| node.local_member()).as_ref().and_then(identity::member)
    }

    /// This node's network coordinate, estimated from the round-trip times of its probes; see
    /// [`crate::proto::serf::coordinate`]. None if coordinates are disabled.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.handle.read(|node| node.coordinate())
    }

    /// The coordinate that a member reported with its last probe reply. For this node's own name, the current
    /// coordinate.
    ///
    /// None if the member has not been probed yet, which takes one [`serfdom_proto::swim::Config::probe_interval`]
    /// per member. Also None if coordinates are disabled on either node. The coordinate is dropped together
    /// with the member.
    pub fn cached_coordinate(&self, name: impl Into<I>) -> Option<Coordinate> {
        let name = name.into().to_name();
        self.handle.read(|node| node.cached_coordinate(name.as_bytes()))
    }

    /// The coordinates of all members that have a [cached one](Serf::cached_coordinate), sorted by name.
    pub fn coordinates(&self) -> Vec<(I, Coordinate)> {
        self.handle.read(|node| {
            let coordinate = |m: Member| {
                let found = node.cached_coordinate(m.name.as_bytes())?;
                Some((identity::identity(&m.name).ok()?, found))
            };
            node.members().into_iter().filter_map(coordinate).collect()
        })
    }

    /// The round-trip time between two members, estimated from their coordinates without sending anything.
    /// None if one of the coordinates is [not known](Serf::cached_coordinate).
    pub fn rtt(&self, a: impl Into<I>, b: impl Into<I>) -> Option<Duration> {
        Some(self.cached_coordinate(a)?.distance_to(&self.cached_coordinate(b)?))
    }

    /// Replaces all tags of this node. They take effect at once. The call returns when they have been
    /// gossiped.
    ///
    /// # Errors
    /// The tags are too long, and nothing was changed. Or they were not gossiped in time; the node continues
    /// to gossip them.
    pub async fn set_tags(&self, tags: Tags) -> Result<(), Error> {
        self.handle.command(|id| Command::SetTags { id, tags }).await.map(drop)
    }

    /// Sends a user event. Every node, this one included, delivers it once to its subscribers. With
    /// `coalesce`, nodes may deliver only the latest of several events with the same name; see
    /// [`Config::user_coalesce_period`].
    ///
    /// Does not wait until the event has been gossiped. Gossip is best effort. A node that misses the event
    /// receives it with the next push/pull, if it is still among the last [`Config::event_buffer`].
    ///
    /// ```
    /// use serfdom::{Config, Event, Serf};
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// let (serf, mut events) = Serf::start(Config { bind: "127.0.0.1:0".parse()?, ..Config::lan("web-1") }).await?;
    /// events.recv().await; // the join of this node
    /// serf.user_event("deploy", b"v1.2", false).await?;
    /// let Some(Event::User(event)) = events.recv().await else { unreachable!() };
    /// assert_eq!((event.name, &event.payload[..]), ("deploy".into(), &b"v1.2"[..]));
    ///
    /// let error = serf.user_event("deploy", [0; 600], false).await.unwrap_err();
    /// assert_eq!(error.to_string(), "user event exceeds configured limit of 512 bytes before encoding");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The event is longer than [`Config::user_event_size_limit`] and was not sent, or the node has shut
    /// down.
    pub async fn user_event(
        &self,
        name: impl Into<Name>,
        payload: impl Into<Vec<u8>>,
        coalesce: bool,
    ) -> Result<(), Error> {
        let (name, payload) = (name.into(), payload.into());
        self.handle.command(|id| Command::UserEvent { id, name, payload, coalesce }).await.map(drop)
    }

    /// Sends a query to members of the cluster. Returns once the query has started; the result yields acks
    /// and responses as they arrive. Dropping it ends the query.
    ///
    /// ```
    /// use serfdom::{QueryReply, Config, Event, Query, Serf};
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// let (serf, mut events) = Serf::start(Config { bind: "127.0.0.1:0".parse()?, ..Config::lan("web-1") }).await?;
    /// events.recv().await; // the join of this node
    /// tokio::spawn(async move {
    ///     while let Some(event) = events.recv().await {
    ///         if let Event::Query(query) = event {
    ///             query.respond(b"0.7").await?;
    ///         }
    ///     }
    ///     Ok::<(), serfdom::Error>(())
    /// });
    ///
    /// let mut answers = serf.query(Query::new("load").with_acks()).await?;
    /// while let Some(answer) = answers.next().await {
    ///     match answer {
    ///         QueryReply::Ack { from } => println!("{from} got it"),
    ///         QueryReply::Response { from, payload } => assert_eq!((from, &payload[..]), ("web-1".into(), &b"0.7"[..])),
    ///         _ => {}
    ///     }
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// The query was not sent: it is longer than [`Config::query_size_limit`] or than a datagram, it has too
    /// many recipients, or this node's protocol version is below 4. Or the node has shut down.
    pub async fn query(&self, query: Query) -> Result<QueryResponses<I>, Error> {
        QueryResponses::start((**self.handle).clone(), query).await
    }

    /// The default timeout of a [query](Serf::query). It grows with the number of members.
    pub fn default_query_timeout(&self) -> Duration {
        self.handle.read(|node| node.default_query_timeout())
    }

    /// Marks a failed member as left, so that nodes stop trying to reconnect to it. A member that is alive
    /// refutes this. An unknown name is not an error.
    ///
    /// # Errors
    /// The message was not gossiped in time; the node continues to gossip it.
    pub async fn force_leave(&self, name: impl Into<I>) -> Result<(), Error> {
        let name = name.into().to_name();
        self.handle.command(|id| Command::ForceLeave { id, name, prune: false }).await.map(drop)
    }

    /// Like [`Serf::force_leave`], but all nodes also remove the member from their lists at once.
    pub async fn force_leave_and_prune(&self, name: impl Into<I>) -> Result<(), Error> {
        let name = name.into().to_name();
        self.handle.command(|id| Command::ForceLeave { id, name, prune: true }).await.map(drop)
    }

    /// Sends one ping from the gossip socket, and returns the round-trip time. The ping carries gossip, so a node
    /// of another cluster may join this one.
    ///
    /// # Errors
    /// No ack arrived within the probe timeout. The peer does not become suspect because of that.
    pub async fn ping(&self, peer: Peer) -> Result<Duration, Error> {
        match self.handle.command(|id| Command::Ping { id, peer }).await? {
            Outcome::Pong(time) => Ok(time),
            _ => Err(Closed.into()),
        }
    }

    /// Subscribes to all events from now on. Each subscription has its own queue of [`Config::event_queue`]
    /// events. Results of commands and log lines are not part of it. After the node has stopped, the
    /// subscription ends at once.
    pub fn subscribe(&self) -> Events<Event<I, A>> {
        let (subscriber, events) = subscription(self.shared.event_queue);
        // Without a node, the subscriber is dropped, which ends the subscription.
        let _ = self.handle.request(|local, _| local.service.subscribers.push(subscriber));
        events
    }

    /// The current statistics.
    pub fn stats(&self) -> Stats {
        let driver = self.handle.driver_stats();
        self.handle.read(|node| Stats::of(node, driver, &self.shared.rejected))
    }

    /// The node's state: alive, leaving, left or shut down.
    pub fn state(&self) -> NodeState {
        if self.handle.is_closed() {
            return NodeState::Shutdown;
        }
        self.handle.read(|node| node.state())
    }

    /// Lists and changes the encryption keys of the whole cluster.
    pub fn keys(&self) -> KeyManager<'_, I, A> {
        KeyManager::new(self)
    }

    /// The name of this node.
    pub fn name(&self) -> &I {
        &self.shared.name
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.bound.local
    }

    /// The address that peers use to reach this node.
    pub fn advertise_addr(&self) -> &A {
        &self.shared.advertise
    }
}

/// Creates a subscription that converts names and addresses to the program's types.
fn subscription<I: Identity, A: NodeAddress>(capacity: usize) -> (Subscriber, Events<Event<I, A>>) {
    // A full queue drops these events before member events.
    let is_minor = |event: &Event<I, A>| matches!(event, Event::User(_) | Event::Query(_));
    let (sender, events) = subscription::queue(capacity, is_minor, |count| Some(Event::Lagged(count)));
    let send = move |event: &Event| identity::event(event).is_none_or(|event| sender.send(event));
    (Box::new(send), events)
}

impl<I, A> Clone for Serf<I, A> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone(), shared: self.shared.clone() }
    }
}

impl<I, A> std::fmt::Debug for MemberWatch<I, A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemberWatch").field("place", &self.shared.bound).finish_non_exhaustive()
    }
}

impl<I, A> std::fmt::Debug for Serf<I, A> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Serf").field("place", &self.shared.bound).finish_non_exhaustive()
    }
}
