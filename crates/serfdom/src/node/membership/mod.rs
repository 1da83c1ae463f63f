//! [`Membership`], the handle to a member of a gossip pool without the Serf layer.

mod handler;
mod joiner;
mod member_cache;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, mem};

use serfdom_proto::serf::ConfigError;
use serfdom_proto::swim::{
    self, Address, Command, CommandId, Delegate, Event as MembershipEvent, Member, Name, Outcome, Peer, Stats,
};

use crate::config::MembershipConfig;
use crate::driver::Driver;
use crate::driver::diagnostics::DriverStats;
use crate::driver::requests::{Closed, RequestQueue};
use crate::mutex::Mutex;
use crate::node::address_cache::AddressCache;
use crate::node::auto_join;
use crate::node::endpoint::{self, Binding, Endpoint};
use crate::node::error::{MembershipError, StartError};
use crate::node::join::Joined;
use crate::node::membership::handler::MembershipHandler;
use crate::node::membership::joiner::MembershipJoiner;
use crate::node::membership::member_cache::MemberCache;
use crate::node::subscription::{self, Events, Overflow};

/// A member of a gossip pool: the member list, failure detection, and messages between members. For tags,
/// user events and queries use [`Serf`](crate::Serf).
///
/// This is a handle. It is cheap to clone, and all clones refer to the same member. Dropping the last one
/// stops the member. Peers then consider the member failed, unless it [left](Membership::leave) before. Its port is
/// free soon after the drop, or when [`Membership::shutdown`] returns.
/// [The manual](crate::manual::extending#gossip-without-serf) and the example `membership` show more.
///
/// ```no_run
/// use serfdom::{Membership, MembershipConfig, MembershipEvent};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let (member, mut events) = Membership::start(MembershipConfig::lan("cache-1")).await?;
/// member.join(["10.0.0.1"]).await?;
///
/// while let Some(event) = events.recv().await {
///     if let MembershipEvent::Joined(peer) = event {
///         println!("{} has joined; the pool has {} members", peer.name, member.members().len());
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Membership {
    inner: Arc<Inner>,
}

/// What all handles of a member share. Dropping it stops the member.
struct Inner {
    driver: Driver<MembershipHandler>,
    endpoint: Endpoint,
    advertise: AddressCache<Address>,
    /// Only locked while the machine is locked.
    members: Mutex<MemberCache>,
    /// Capacity of each subscriber's queue.
    event_queue: usize,
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Membership({:?})", self.inner.endpoint)
    }
}

impl Membership {
    /// Starts a member on [`MembershipConfig::runtime`] or, by default, on the current tokio runtime. It has
    /// no other members until it [joins](Membership::join) a pool, or [`MembershipConfig::join`] makes it
    /// join. The first event is the member's own join.
    ///
    /// # Errors
    /// A setting is invalid, an address cannot be bound, no address to advertise is found, or there is no
    /// runtime.
    ///
    /// # Cancel safety
    /// Dropping the future stops the node, and frees its port.
    pub async fn start(config: MembershipConfig) -> Result<(Self, Events<MembershipEvent>), StartError> {
        Self::start_with(config, Box::new(())).await
    }

    /// Like [`Membership::start`], with a delegate. The delegate decides which members to accept, and adds
    /// its own broadcasts and state to gossip. It runs on the driver task, so it must not block.
    ///
    /// ```no_run
    /// use serfdom::{Claim, Delegate, Membership, MembershipConfig, Refusal};
    ///
    /// struct OnlyCaches;
    ///
    /// impl Delegate for OnlyCaches {
    ///     fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
    ///         if claim.name.starts_with(b"cache-") { Ok(()) } else { Err(Refusal("not a cache".into())) }
    ///     }
    /// }
    ///
    /// # async fn run() -> Result<(), serfdom::StartError> {
    /// let config = MembershipConfig::lan("cache-1");
    /// let (member, events) = Membership::start_with(config, Box::new(OnlyCaches)).await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// See [`Membership::start`].
    ///
    /// # Cancel safety
    /// Dropping the future stops the node, and frees its port.
    pub async fn start_with(
        mut config: MembershipConfig,
        delegate: Box<dyn Delegate + Send>,
    ) -> Result<(Self, Events<MembershipEvent>), StartError> {
        let join = mem::take(&mut config.join);
        let event_queue = config.event_queue;

        let binding = endpoint::bind(config, None)?;
        let (member, events) = Self::run(binding, delegate, event_queue)?;

        auto_join::start(member.joiner(), member.inner.endpoint.clone(), join).await;
        Ok((member, events))
    }

    /// Creates the state machine, and starts its driver.
    fn run(
        binding: Binding,
        delegate: Box<dyn Delegate + Send>,
        event_queue: usize,
    ) -> Result<(Self, Events<MembershipEvent>), StartError> {
        let Binding { endpoint, sockets, address_watch, gossip, seed } = binding;
        let now = endpoint.clock().now();
        let machine = swim::Membership::new(gossip, seed, now, delegate).map_err(ConfigError::Gossip)?;

        let (subscriber, events) = subscription::queue(event_queue, Overflow::unreported());
        let handler = MembershipHandler::new(subscriber);
        let driver = Driver::start(
            machine,
            handler,
            RequestQueue::new(),
            sockets,
            address_watch,
            endpoint.runtime(),
            endpoint.name(),
        );

        let advertise = AddressCache::new(endpoint.advertise_addr(), endpoint.advertise_addr());
        let inner =
            Inner { driver, endpoint, advertise, members: Mutex::new(MemberCache::default()), event_queue };
        Ok((Self { inner: Arc::new(inner) }, events))
    }

    /// Joins a pool by a push/pull with each address. See [`Serf::join`](crate::Serf::join) for formats, time
    /// limits and cancellation.
    ///
    /// # Errors
    /// No member could be contacted; the message has the reason for each address. Or this member has shut
    /// down.
    ///
    /// # Cancel safety
    /// Dropping the future cancels name resolution, but not contacts that have begun.
    pub async fn join(
        &self,
        addresses: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<Joined, MembershipError> {
        let targets = self.inner.endpoint.resolve(addresses).await;
        self.joiner().join(targets).await
    }

    /// Leaves the pool, and waits until the leave has been gossiped. The member keeps answering peers until
    /// it is [shut down](Membership::shutdown) or dropped.
    ///
    /// # Errors
    /// The leave was not gossiped within the timeout; the member has left nevertheless. Or it has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn leave(&self, timeout: Duration) -> Result<(), MembershipError> {
        self.execute(|id| Command::Leave { id, timeout }).await?;
        Ok(())
    }

    /// Stops the member and waits until its port is free. Unless it left before, peers consider it failed.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn shutdown(&self) {
        self.inner.driver.shutdown().await;
    }

    /// Waits until the member has stopped, because of a [`Membership::shutdown`] or a fault.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn closed(&self) {
        self.inner.driver.closed().await;
    }

    /// All alive or suspected members, sorted by name. The list is shared, and only rebuilt after a change.
    ///
    /// # Panics
    /// If the [`Delegate`] of this member calls it.
    pub fn members(&self) -> Arc<[Member]> {
        self.inner.driver.read(|machine| self.inner.members.lock().get(machine))
    }

    /// The local member.
    ///
    /// # Panics
    /// If the [`Delegate`] of this member calls it.
    pub fn local(&self) -> Member {
        self.inner.driver.read(|machine| machine.gossip().local().clone())
    }

    /// Replaces this member's metadata. It takes effect at once. The call returns when the metadata has been
    /// gossiped. A timeout of zero means no timeout.
    ///
    /// # Errors
    /// Nothing changed: the metadata is longer than 512 bytes, the delegate rejects it, or the member has
    /// left. Or it was not gossiped in time; the member continues to gossip it. Or the member has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn update_meta(
        &self,
        meta: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<(), MembershipError> {
        let meta = meta.into();
        self.execute(|id| Command::UpdateMeta { id, meta, timeout }).await?;
        Ok(())
    }

    /// Measures the round-trip time to a peer.
    ///
    /// # Errors
    /// No ack arrived within the probe timeout, the peer has no name despite `require_node_names`, or the
    /// member has shut down.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ping(&self, peer: Peer) -> Result<Duration, MembershipError> {
        let outcome = self.execute(|id| Command::Ping { id, peer }).await?;
        let Outcome::Pong(rtt) = outcome else { return Err(Closed.into()) };
        Ok(rtt)
    }

    /// Sends a message in one datagram, which may be lost. The peer receives it as
    /// [`MembershipEvent::Message`].
    ///
    /// # Errors
    /// The member has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn send(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), Closed> {
        let bytes = message.into();
        self.inner.driver.requests().send_and_wait(Command::Send { to, bytes }).await
    }

    /// Sends a message of up to 20 MiB over a stream, and waits until it has been handed to the network.
    ///
    /// # Errors
    /// The message is too long or the peer has no name despite `require_node_names`, and nothing was sent. Or
    /// the stream broke, and the peer may or may not have received the message. Or the member has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn send_reliable(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), MembershipError> {
        let bytes = message.into();
        self.execute(|id| Command::SendReliable { id, to, bytes }).await?;
        Ok(())
    }

    /// Starts gossiping broadcasts that the [`Delegate`] has queued outside of its calls. Otherwise they wait
    /// for the member's next activity: with peers, at most one
    /// [`probe_interval`](swim::Config::probe_interval).
    ///
    /// Gossip sends each message to a few members, as many times as the limit passed to the
    /// [`TransmitQueue`](swim::TransmitQueue). That reaches all members of a small pool. In a large pool,
    /// each receiver must queue the message too. The example `membership` does that.
    ///
    /// # Errors
    /// The member has shut down.
    ///
    /// # Cancel safety
    /// Once polled, the call takes effect even if you drop the future.
    pub async fn wake(&self) -> Result<(), Closed> {
        self.inner.driver.requests().send_and_wait(Command::Wake).await
    }

    /// Subscribes to all later events, with a queue of [`MembershipConfig::event_queue`] events. Results of
    /// commands and log lines are not part of it. After the member has stopped, the subscription ends at
    /// once.
    pub fn subscribe(&self) -> Events<MembershipEvent> {
        let (subscriber, events) = subscription::queue(self.inner.event_queue, Overflow::unreported());
        self.inner.driver.subscribe(|handler| handler.subscribe(subscriber));
        events
    }

    /// The gossip counters, and the health score, where 0 is healthy.
    ///
    /// # Panics
    /// If the [`Delegate`] of this member calls it.
    pub fn stats(&self) -> (Stats, u32) {
        self.inner.driver.read(|machine| (*machine.gossip().stats(), machine.gossip().health()))
    }

    /// The driver's counters.
    pub fn driver_stats(&self) -> DriverStats {
        self.inner.driver.stats()
    }

    /// The name of this member.
    pub fn name(&self) -> &Name {
        self.inner.endpoint.name()
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.inner.endpoint.local_addr()
    }

    /// The address that peers use to reach this member. It can [change](crate::transport::advertise) while the member runs.
    pub fn advertise_addr(&self) -> &Address {
        self.inner.advertise.get(&self.inner.endpoint.advertise_addr(), |address| Some(address.clone()))
    }

    fn joiner(&self) -> MembershipJoiner {
        MembershipJoiner::new(&self.inner.driver)
    }

    async fn execute(&self, make: impl FnOnce(CommandId) -> Command) -> Result<Outcome, MembershipError> {
        self.inner.driver.requests().execute(make).await
    }
}
