//! [`Serf`], the handle to a node of a Serf cluster.

pub(crate) mod event;
pub(crate) mod handler;
pub(crate) mod key_manager;
pub(crate) mod query;
mod types;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::snapshot::Replay;
use serfdom_proto::serf::{self, Command, Node, Outcome};
use serfdom_proto::swim;
use tokio::sync::{RwLock, watch};

use crate::clock;
use crate::mutex::Mutex;
use crate::node::auto_join::{Attempt, AutoJoin};
use crate::node::serf::handler::Subscriber;
use crate::node::serf::types::TypeFilter;
use crate::node::{handle, subscription};
use crate::store::flush::Flush;
use crate::store::keyring::KeyringWriter;
use crate::store::snapshot::SnapshotWriter;
use crate::{
    Address, Closed, Config, Coordinate, Error, Event, Events, Handle, Identity, JoinConfig, JoinTargets,
    Joined, KeyManager, Member, Name, NodeAddress, NodeService, NodeState, Peer, Query, QueryResponses,
    RequestSender, StartError, Stats, Status, Tags, identity,
};

/// A node of a Serf cluster: members with tags, user events and queries, on top of the gossip of [`crate::Membership`].
///
/// This is a handle. It is cheap to clone, and all clones refer to the same node. Dropping the last one stops
/// the node and frees its port. Peers then consider the node failed, unless it [left](Serf::leave) before. The
/// [front page](crate) has an example. Every call that waits fails with [`Error::Closed`] after a shutdown.
///
/// `I` is the type of [names](Identity), and `A` that of [addresses](NodeAddress). The defaults are the wire forms.
#[derive(Clone, derive_more::Debug)]
#[debug("Serf({handle:?})")]
pub struct Serf<I = Name, A = Address> {
    pub(crate) handle: Arc<Handle<NodeService>>,
    pub(crate) shared: Arc<Shared<I, A>>,
}

/// What all handles of a node share.
pub(crate) struct Shared<I, A> {
    name: I,
    advertise: A,
    /// The member list, after the version of the node's list that it was made from.
    members: Mutex<(u64, Members<I, A>)>,
    /// Lock for key queries: changes are exclusive, lists are shared.
    pub(crate) key_lock: RwLock<()>,
    /// The version of the member list.
    changes: watch::Receiver<u64>,
    types: TypeFilter,
    files: Vec<Flush>,
}

type Members<I, A> = Arc<[Member<I, A>]>;

impl<I: Identity, A: NodeAddress> Shared<I, A> {
    /// The current member list of the node. It is only made again after a change.
    fn members(&self, node: &handle::Shared<Node>) -> Members<I, A> {
        // A callback must panic before it waits for the list, whose holder may wait for the node.
        node.assert_not_held();
        let mut list = self.members.lock();
        let changed =
            node.lock(|n| (list.0 != n.members_version()).then(|| (n.members_version(), n.members())));
        if let Some((version, members)) = changed {
            *list = (version, members.iter().filter_map(types::convert_member).collect());
        }
        list.1.clone()
    }
}

/// Waits for changes of the member list. Returned by [`Serf::watch_members`].
#[derive(derive_more::Debug)]
#[debug("MemberWatch")]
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
        Some(self.shared.members(&self.node))
    }
}

impl Serf {
    /// Starts a node on [`Config::runtime`] or, by default, on the current tokio runtime. A new node has no
    /// other members until it [joins](Serf::join) a cluster, or [`Config::join`] makes it join. The first event is
    /// the node's own join.
    ///
    /// If a former run has written [`Config::snapshot_path`], the node does not deliver earlier user events and queries
    /// again. It tries to rejoin the cluster through the members in the file until one answers, for at most
    /// `reconnect_timeout`. A node that has left does not rejoin, unless [`Config::rejoin_after_leave`] is set.
    ///
    /// # Errors
    /// A setting is invalid, an address cannot be bound, the snapshot cannot be opened or read, or there is no runtime.
    pub async fn start(config: Config) -> Result<(Self, Events), StartError> {
        Self::start_typed(config).await
    }
}

impl<I: Identity, A: NodeAddress> Serf<I, A> {
    /// Like [`Serf::start`], with custom types. Also fails if the node's own name or address cannot be converted.
    ///
    /// Members whose name or address cannot be converted to `I` or `A` are rejected. They cannot join this
    /// node, and this node cannot join a cluster that contains one. Such a join fails with an error that
    /// names the member; the peer reports it too if it runs this library. Rejected claims of other members
    /// are logged, rejected queries and responses are not. [`Stats::rejected_by_type`] counts all of them.
    ///
    /// Policies still receive names and addresses as they are on the wire, and only those that can be converted.
    pub async fn start_typed(mut config: Config) -> Result<(Self, Events<Event<I, A>>), StartError> {
        let name = config.gossip.name.clone();
        let name = identity::convert_name(&name).map_err(|reason| StartError::Identity { name, reason })?;
        let types = TypeFilter::install::<I, A>(&mut config.policies);
        // Checked before the sockets are bound, so that an invalid setting is not reported as a network error.
        config.check()?;
        let (join, ignore_old) = (std::mem::take(&mut config.join), !config.replay_events);
        config.awaits_join |= !join.is_empty();
        let (keyring_path, metrics) = (config.keyring_file.take(), config.metrics.take());
        let store_keys = keyring_path.is_some();
        let mut serf = serf::Config { store_keys, snapshot: None, ..config.serf.clone() };
        let (mut snapshot, mut files) = (None, Vec::new());
        if let Some(path) = config.snapshot_path.take() {
            let (writer, content) =
                SnapshotWriter::open(path, Replay::new(config.rejoin_after_leave)).await?;
            files.push(writer.flush());
            (snapshot, serf.snapshot) = (Some(writer), Some(content));
        }
        let mut advertise = None;
        let create = |gossip: swim::Config, seed| {
            let invalid = |reason| StartError::Address { address: gossip.advertise.clone(), reason };
            advertise = Some(A::from_address(&gossip.advertise).map_err(invalid)?);
            Ok(Node::new(serf::Config { gossip, ..serf }, seed, clock::now())?)
        };
        let (subscriber, events) = subscription(config.event_queue);
        let (members, changes) = watch::channel(0);
        let handle = Handle::start(config.into(), create, |requests, runtime| {
            let keyring = keyring_path.map(|path| KeyringWriter::start(path, runtime));
            files.extend(keyring.as_ref().map(KeyringWriter::flush));
            let (queries, subscribers, types) = (HashMap::new(), vec![subscriber], types.clone());
            NodeService { requests, queries, subscribers, members, types, metrics, snapshot, keyring }
        })?;
        let advertise = advertise.expect("the node was created");
        let (members, key_lock) = Default::default();
        let shared = Arc::new(Shared { name, advertise, members, key_lock, changes, types, files });
        let serf = Self { handle, shared };
        serf.join_configured(join, ignore_old).await;
        Ok((serf, events))
    }

    async fn join_configured(&self, config: JoinConfig, ignore_old: bool) {
        let join =
            move |node, targets| async move { Attempt::from(join::<A>(&node, targets, ignore_old).await) };
        let has_peers =
            |node: &Node| node.members().iter().filter(|it| it.status == Status::Alive).count() > 1;
        let mut changes = self.shared.changes.clone();
        let stopped = async move { while changes.changed().await.is_ok() {} };
        AutoJoin::new(&self.handle, join, has_peers).start(config, stopped).await;
    }

    /// Joins the cluster of these nodes. An address has the form `[name/]host[:port]`, or any form that
    /// [`Config::resolver`] accepts. The default port is this node's. Earlier user events are not delivered.
    ///
    /// The join contacts all addresses, and succeeds if one answers. It takes at most 10 seconds per 16 names to
    /// resolve, and three times [`serfdom_proto::swim::Config::stream_timeout`] per 8 addresses. Concurrent joins run
    /// one after another. Dropping the future cancels name resolution, but not contacts that have begun.
    ///
    /// # Errors
    /// No node could be contacted, or this node is leaving. The message has the reason for each address.
    pub async fn join(&self, addresses: impl IntoIterator<Item: AsRef<str>>) -> Result<Joined<A>, Error> {
        join(&self.handle, self.handle.resolve(addresses).await, true).await
    }

    /// Like [`Serf::join`], but also delivers user events from before the join, as far as peers still have them.
    pub async fn join_and_replay(
        &self,
        addresses: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<Joined<A>, Error> {
        join(&self.handle, self.handle.resolve(addresses).await, false).await
    }

    /// Leaves the cluster and announces it, so that peers do not consider this node failed. The node keeps answering
    /// peers until it is [shut down](Serf::shutdown) or dropped. This takes at most two `broadcast_timeout`s and one
    /// `leave_propagate_delay`. A second call waits for the first.
    pub async fn leave(&self) -> Result<(), Error> {
        self.handle.command(|id| Command::Leave { id }).await.map(drop)
    }

    /// Stops the node, and waits until its port is free, and its snapshot and keyring are written. The wait for each
    /// file is limited to five seconds. Unless the node left before, peers consider it failed. Pending calls return
    /// [`Error::Closed`]. The last state of the node can still be read.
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

    /// All known members with any status, sorted by name. The list is shared, and only rebuilt after a change.
    pub fn members(&self) -> Arc<[Member<I, A>]> {
        self.shared.members(&self.handle.shared)
    }

    /// The members that failed while this node was cut off, as they were before, sorted by name.
    ///
    /// A node is cut off if it loses one of several peers and no peer answers it meanwhile. [`Serf::members`] lists
    /// such members as failed, but they are probably still running. A program that routes requests can keep using them.
    /// The list is empty again three probe intervals after a peer answers.
    pub fn silent_members(&self) -> Vec<Member<I, A>> {
        self.handle.read(Node::silent_members).iter().filter_map(types::convert_member).collect()
    }

    /// Returns a watch that waits for changes of the member list. The first one may already have happened.
    pub fn watch_members(&self) -> MemberWatch<I, A> {
        let mut changes = self.shared.changes.clone();
        changes.mark_unchanged();
        MemberWatch { changes, node: self.handle.shared.clone(), shared: self.shared.clone() }
    }

    /// The member with this name, if it is known.
    pub fn member(&self, name: impl Into<I>) -> Option<Member<I, A>> {
        let name = name.into().to_name();
        self.handle.read(|node| node.member(name.as_bytes())).as_ref().and_then(types::convert_member)
    }

    /// The local node as a member. None if this node's own merge policy rejected it.
    pub fn local_member(&self) -> Option<Member<I, A>> {
        self.handle.read(Node::local_member).as_ref().and_then(types::convert_member)
    }

    /// This node's [network coordinate](crate::proto::serf::coordinate), estimated from its probes. None if disabled.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.handle.read(Node::coordinate)
    }

    /// The coordinate that a member reported with its last probe reply. For this node's own name, the current one.
    ///
    /// None if the member has not been probed yet, which takes one [`serfdom_proto::swim::Config::probe_interval`] per
    /// member. Also None if either node has coordinates disabled. The coordinate is dropped with the member.
    pub fn cached_coordinate(&self, name: impl Into<I>) -> Option<Coordinate> {
        let name = name.into().to_name();
        self.handle.read(|node| node.cached_coordinate(name.as_bytes()))
    }

    /// The coordinates of all members that have a [cached one](Serf::cached_coordinate), sorted by name.
    pub fn coordinates(&self) -> Vec<(I, Coordinate)> {
        self.handle.read(|node| {
            let coordinate = |m: Member| {
                let found = node.cached_coordinate(m.name.as_bytes())?;
                Some((identity::convert_name(&m.name).ok()?, found))
            };
            node.members().into_iter().filter_map(coordinate).collect()
        })
    }

    /// The round-trip time between two members, estimated from their coordinates without sending anything.
    /// None if one of the coordinates is [not known](Serf::cached_coordinate).
    pub fn rtt(&self, a: impl Into<I>, b: impl Into<I>) -> Option<Duration> {
        Some(self.cached_coordinate(a)?.distance_to(&self.cached_coordinate(b)?))
    }

    /// Replaces all tags of this node. They take effect at once. The call returns when they have been gossiped.
    ///
    /// # Errors
    /// The tags are too long, and nothing changed. Or they were not gossiped in time; the node keeps gossiping them.
    pub async fn set_tags(&self, tags: Tags) -> Result<(), Error> {
        self.handle.command(|id| Command::SetTags { id, tags }).await.map(drop)
    }

    /// Sends a user event. Every node, this one included, delivers it once to its subscribers. With `coalesce`, nodes
    /// may deliver only the latest of several events with the same name; see `user_coalesce_period`.
    ///
    /// Does not wait until the event has been gossiped. Gossip is best effort. A node that misses the event
    /// receives it with the next push/pull, if it is still among the last `event_buffer`.
    ///
    /// # Errors
    /// The event is longer than `user_event_size_limit` and was not sent.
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
    /// and responses as they arrive. Dropping it ends the query. Members answer with [`crate::QueryEvent::respond`].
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
    /// The query was not sent: it is longer than `query_size_limit` or than a datagram, it has too many recipients, or
    /// this node's protocol version is below 4.
    pub async fn query(&self, query: Query) -> Result<QueryResponses<I>, Error> {
        QueryResponses::start((**self.handle).clone(), query).await
    }

    /// The default timeout of a [query](Serf::query). It grows with the number of members.
    pub fn default_query_timeout(&self) -> Duration {
        self.handle.read(Node::default_query_timeout)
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
        let outcome = self.handle.command(|id| Command::Ping { id, peer }).await?;
        if let Outcome::Pong(rtt) = outcome { Ok(rtt) } else { Err(Closed.into()) }
    }

    /// Subscribes to all events from now on. Each subscription has its own queue of [`Config::event_queue`] events.
    /// Results of commands and log lines are not part of it. After the node has stopped, the subscription ends at once.
    /// Not every change of a member causes an event. To follow the member list, use [`Serf::watch_members`].
    pub fn subscribe(&self) -> Events<Event<I, A>> {
        let (subscriber, events) = subscription(self.handle.event_queue);
        self.handle.subscribe(|service| {
            service.subscribers.retain(|send| send(None));
            service.subscribers.push(subscriber);
        });
        events
    }

    /// The current statistics.
    pub fn stats(&self) -> Stats {
        let driver = *self.handle.shared.stats.lock();
        self.handle.read(|node| Stats::of(node, driver, self.shared.types.rejected()))
    }

    /// The node's state: alive, leaving, left or shut down.
    pub fn state(&self) -> NodeState {
        if self.handle.is_closed() { NodeState::Shutdown } else { self.handle.read(Node::state) }
    }

    /// Lists and changes the encryption keys of the whole cluster.
    pub fn keys(&self) -> KeyManager<'_, I, A> {
        KeyManager { serf: self, relay_factor: 0 }
    }

    /// The name of this node.
    pub fn name(&self) -> &I {
        &self.shared.name
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.handle.local_addr
    }

    /// The address that peers use to reach this node.
    pub fn advertise_addr(&self) -> &A {
        &self.shared.advertise
    }
}

async fn join<A: NodeAddress>(
    node: &RequestSender<NodeService>,
    targets: JoinTargets,
    ignore_old: bool,
) -> Result<Joined<A>, Error> {
    let targets = targets.only(|address| A::from_address(address).map(drop));
    let peers = targets.peers();
    let outcome = node.command(|id| Command::Join { id, peers, ignore_old }).await?;
    let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
    let Joined { contacted, failed } = targets.finish(contacted, failed)?;
    Ok(Joined { contacted: contacted.iter().filter_map(|a| A::from_address(a).ok()).collect(), failed })
}

/// Creates a subscription that converts names and addresses to the program's types.
fn subscription<I: Identity, A: NodeAddress>(capacity: usize) -> (Subscriber, Events<Event<I, A>>) {
    // A full queue drops these events before member events.
    let is_minor = |event: &Event<I, A>| matches!(event, Event::User(_) | Event::Query(_));
    let (sender, events) = subscription::queue(capacity, is_minor, |count| Some(Event::Lagged(count)));
    let send = move |event: Option<&Event>| match event.and_then(types::convert_event) {
        Some(event) => sender.send(event),
        None => sender.is_open(),
    };
    (Box::new(send), events)
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use super::*;
    use crate::stats::MetricsObserver;
    use crate::transport::Memory;

    #[test]
    fn observer_that_lists_members_panics_while_another_thread_holds_the_list() {
        let own_node = Arc::new(OnceLock::<Serf>::new());
        let observed = own_node.clone();
        let observer = MetricsObserver::new(move |_| drop(observed.get().map(Serf::members)));
        let config = Config {
            bind: "127.0.0.1:0".parse().unwrap(),
            transport: Arc::new(Memory::new()),
            metrics: Some(observer),
            ..Config::local("a")
        };
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let (serf, _events) = runtime.block_on(Serf::start(config)).unwrap();

        // A thread in `Serf::members` holds this lock while it waits for the lock of the node.
        let _list = serf.shared.members.lock();
        own_node.set(serf.clone()).unwrap();
        // Wakes the driver, which calls the observer.
        drop(serf.subscribe());

        let deadline = Duration::from_secs(10);
        let closed = runtime.block_on(async { tokio::time::timeout(deadline, serf.closed()).await });
        assert!(closed.is_ok(), "the observer waits for the list while it holds the lock of the node");
    }
}
