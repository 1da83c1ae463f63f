//! [`Membership`], the handle to a member of a gossip pool without the Serf layer.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serfdom_proto::swim::{
    Command, Gossip, Input, Machine as _, Member, Membership as Machine, Outcome, Stats,
};
use tokio::sync::oneshot;

use crate::{
    Address, Addresses, Closed, ConfigError, Delegate, DriverStats, Effect, EventSender, Events, Handle,
    JoinTargets, Joined, MembershipConfig, MembershipError, MembershipEvent, Name, Peer, Resolver, Service,
    StartError, config, driver, runtime, subscription,
};

/// A member of a gossip pool: the member list, failure detection, and messages between members. For tags,
/// user events and queries use [`crate::Serf`].
///
/// This is a handle. It is cheap to clone, and all clones refer to the same member. Dropping the last one
/// stops the member and frees its port. Peers then consider the member failed, unless it
/// [left](Membership::leave) before.
///
/// ```
/// use serfdom::{Membership, MembershipConfig};
///
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// let bind = "127.0.0.1:0".parse()?;
/// let (a, _) = Membership::start(MembershipConfig { bind, ..MembershipConfig::local("a") }).await?;
/// let (b, _) = Membership::start(MembershipConfig { bind, ..MembershipConfig::local("b") }).await?;
/// b.join([a.local_addr().to_string()]).await?;
/// assert_eq!(b.members().len(), 2);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone)]
pub struct Membership {
    handle: Arc<Handle<Subscribers>>,
    bound: Arc<Addresses>,
    resolver: Arc<dyn Resolver>,
    event_queue: usize,
    /// The member list, cached until its version changes.
    members: Arc<Mutex<(Version, Arc<[Member]>)>>,
}

/// The subscribers of a member.
struct Subscribers(Vec<EventSender<MembershipEvent>>);

/// Changes whenever a claim about a member is accepted or a member is removed.
type Version = (u64, u64, u64, usize);

fn version(gossip: &Gossip) -> Version {
    let stats = gossip.stats();
    (stats.alive, stats.suspect, stats.dead, gossip.members().known())
}

impl Membership {
    /// Starts a member on [`MembershipConfig::runtime`] or, by default, on the current tokio runtime. It
    /// knows no other members until it [joins](Membership::join) a pool. The first event is the member's own join.
    ///
    /// # Errors
    /// A setting is invalid, an address cannot be bound, or there is no runtime.
    pub async fn start(config: MembershipConfig) -> Result<(Self, Events<MembershipEvent>), StartError> {
        Self::start_with(config, Box::new(())).await
    }

    /// Like [`Membership::start`], with a delegate. The delegate decides which members to
    /// accept, and adds its own broadcasts and state to gossip. It runs on the driver task, so it must not
    /// block.
    ///
    /// ```
    /// use serfdom::{Claim, Delegate, Membership, MembershipConfig, MembershipEvent, Refusal};
    ///
    /// struct OnlyMine;
    /// impl Delegate for OnlyMine {
    ///     fn accept_alive(&mut self, claim: &Claim<'_>) -> Result<(), Refusal> {
    ///         if claim.name.starts_with(b"mine-") { Ok(()) } else { Err(Refusal("not mine".into())) }
    ///     }
    /// }
    ///
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// let config = MembershipConfig { bind: "127.0.0.1:0".parse()?, ..MembershipConfig::lan("mine-1") };
    /// let (member, mut events) = Membership::start_with(config, Box::new(OnlyMine)).await?;
    /// assert!(matches!(events.recv().await, Some(MembershipEvent::Joined(m)) if m.name == *member.name()));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Membership::start`].
    pub async fn start_with(
        config: MembershipConfig,
        delegate: Box<dyn Delegate + Send>,
    ) -> Result<(Self, Events<MembershipEvent>), StartError> {
        let MembershipConfig { bind, advertise, advertise_port, event_queue, .. } = config;
        let MembershipConfig { transport, runtime, resolver, mut gossip, .. } = config;
        let runtime = runtime.map_or_else(runtime::current, Ok)?;
        gossip.verify_names = transport.verifies_names();
        let sockets = transport.bind(bind, &runtime)?;
        let bound = config::advertise_in(sockets.local, advertise, advertise_port, &mut gossip)?;
        let machine =
            Machine::new(gossip, config::seed()?, driver::now(), delegate).map_err(ConfigError::Gossip)?;
        let (subscriber, events) = subscription(event_queue);
        let handle = Arc::new(Handle::start(sockets, runtime, machine, |_| Subscribers(vec![subscriber])));
        let members = Arc::default();
        Ok((Self { handle, bound: Arc::new(bound), resolver, event_queue, members }, events))
    }

    /// Joins a pool by a push/pull with each of these members. An address has the form `[name/]host[:port]`,
    /// or any form that [`MembershipConfig::resolver`] accepts. The port defaults to this member's port. For
    /// time limits and cancellation see [`crate::Serf::join`].
    ///
    /// # Errors
    /// No member could be contacted. The message has the reason for each address.
    pub async fn join<S: AsRef<str>>(
        &self,
        addresses: impl IntoIterator<Item = S>,
    ) -> Result<Joined, MembershipError> {
        let Self { handle, bound, resolver, .. } = self;
        let plan = JoinTargets::make(addresses, bound.local.port(), resolver, &handle.runtime).await;
        let peers = plan.peers();
        let outcome = handle.command(|id| Command::Join { id, peers }).await?;
        let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
        Ok(plan.account(contacted, failed)?)
    }

    /// Leaves the pool, and waits until the leave has been gossiped. The member keeps answering peers until
    /// it is [shut down](Membership::shutdown) or dropped.
    ///
    /// # Errors
    /// The leave was not gossiped often enough within the timeout. The member has left nevertheless.
    pub async fn leave(&self, timeout: Duration) -> Result<(), MembershipError> {
        self.handle.command(|id| Command::Leave { id, timeout }).await.map(drop)
    }

    /// Stops the member and waits until its port is free. Peers are not notified and consider the member
    /// failed, unless it left before.
    pub async fn shutdown(&self) {
        self.handle.shutdown().await;
    }

    /// Waits until the member has stopped, because of a [`Membership::shutdown`] or a fault.
    pub async fn closed(&self) {
        self.handle.closed().await;
    }

    /// All members that are alive or suspected, sorted by name. The list is shared between callers and only
    /// rebuilt after a change.
    pub fn members(&self) -> Arc<[Member]> {
        self.handle.read(|machine| {
            let gossip = machine.gossip();
            let mut cached = self.members.lock().unwrap_or_else(PoisonError::into_inner);
            if cached.0 != version(gossip) {
                let mut members: Vec<Member> =
                    gossip.members().iter().filter(|m| !m.state.is_gone()).cloned().collect();
                members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                *cached = (version(gossip), members.into());
            }
            cached.1.clone()
        })
    }

    /// The local member.
    pub fn local(&self) -> Member {
        self.handle.read(|machine| machine.gossip().local().clone())
    }

    /// Replaces this member's metadata. It takes effect at once. The call returns when the metadata has been
    /// gossiped. A timeout of zero means no timeout.
    ///
    /// # Errors
    /// The metadata is longer than 512 bytes, and nothing was changed. Or it was not gossiped in time; the
    /// member continues to gossip it.
    pub async fn update_meta(
        &self,
        meta: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<(), MembershipError> {
        let meta = meta.into();
        self.handle.command(|id| Command::UpdateMeta { id, meta, timeout }).await.map(drop)
    }

    /// Measures the round-trip time to a peer.
    ///
    /// # Errors
    /// No ack arrived in time.
    pub async fn ping(&self, peer: Peer) -> Result<Duration, MembershipError> {
        let outcome = self.handle.command(|id| Command::Ping { id, peer }).await?;
        if let Outcome::Pong(rtt) = outcome { Ok(rtt) } else { Err(Closed.into()) }
    }

    /// Sends a message in one datagram, which may be lost. The peer receives it as
    /// [`MembershipEvent::Message`].
    ///
    /// # Errors
    /// The member has shut down.
    pub async fn send(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), Closed> {
        self.send_command(Command::Send { to, bytes: message.into() }).await
    }

    /// Sends a message of up to 20 MiB over a stream, and waits until it has been handed to the network.
    ///
    /// # Errors
    /// The message is too long, and nothing was sent. Or the stream broke, and the peer may or may not have
    /// received it.
    pub async fn send_reliable(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), MembershipError> {
        let bytes = message.into();
        self.handle.command(|id| Command::SendReliable { id, to, bytes }).await.map(drop)
    }

    /// Starts gossiping broadcasts that the [`Delegate`] has queued outside of its calls. Without this call
    /// they wait until the member does something else. That takes at most one
    /// [`probe_interval`](crate::proto::swim::Config::probe_interval) if there are other members.
    ///
    /// Gossip sends each message to a few members, as many times as the limit passed to the
    /// [`TransmitQueue`]. That reaches all members of a small pool. In a large pool, each receiver must queue
    /// the message too. The example `membership` does that.
    ///
    /// # Errors
    /// The member has shut down.
    ///
    /// [`TransmitQueue`]: crate::proto::swim::TransmitQueue
    pub async fn wake(&self) -> Result<(), Closed> {
        self.send_command(Command::Wake).await
    }

    /// Subscribes to all events from now on. Each subscription has its own queue of
    /// [`MembershipConfig::event_queue`] events. Results of commands and log lines are not part of it.
    ///
    /// After the member has stopped, the subscription ends at once.
    pub fn subscribe(&self) -> Events<MembershipEvent> {
        let (subscriber, events) = subscription(self.event_queue);
        // Without a member, the subscriber is dropped, which ends the subscription.
        let _ = self.handle.request(|local, _| local.service.0.push(subscriber));
        events
    }

    /// The gossip counters, and the health score, where 0 is healthy.
    pub fn stats(&self) -> (Stats, u32) {
        self.handle.read(|machine| (*machine.gossip().stats(), machine.gossip().health()))
    }

    /// The driver's counters.
    pub fn driver_stats(&self) -> DriverStats {
        self.handle.driver_stats()
    }

    /// The name of this member.
    pub fn name(&self) -> &Name {
        &self.bound.name
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.bound.local
    }

    /// The address that peers use to reach this member.
    pub fn advertise_addr(&self) -> &Address {
        &self.bound.advertise
    }

    /// Runs a command without an outcome. Waits until the driver has run it, so that callers cannot fill the
    /// memory.
    async fn send_command(&self, command: Command) -> Result<(), Closed> {
        let (done, is_done) = oneshot::channel();
        self.handle.request(move |_, machine| {
            machine.handle(driver::now(), Input::Command(command));
            let _ = done.send(());
        })?;
        is_done.await.map_err(|_| Closed)
    }
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Membership").field("place", &self.bound).finish_non_exhaustive()
    }
}

fn subscription(capacity: usize) -> (EventSender<MembershipEvent>, Events<MembershipEvent>) {
    subscription::queue(capacity, |_| false, |_| None)
}

impl Service for Subscribers {
    type Machine = Machine;
    type Outcome = Outcome;
    type Error = MembershipError;

    fn on_event(&mut self, event: MembershipEvent) -> Effect<Self> {
        match event {
            MembershipEvent::Done { id, outcome: Outcome::Failed(why) } => {
                Effect::Complete(id, Err(why.into()))
            }
            MembershipEvent::Done { id, outcome } => Effect::Complete(id, Ok(outcome)),
            MembershipEvent::Notice(notice) => Effect::Log(notice),
            event => {
                self.0.retain(|subscriber| subscriber.send(event.clone()));
                Effect::None
            }
        }
    }
}
