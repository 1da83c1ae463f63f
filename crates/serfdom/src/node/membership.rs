//! [`Membership`], the handle to a member of a gossip pool without the Serf layer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::swim::{Command, Input, Machine as _, Member, Membership as Machine, Outcome, Stats};
use tokio::sync::oneshot;

use crate::clock;
use crate::mutex::Mutex;
use crate::node::auto_join::{Attempt, AutoJoin};
use crate::node::subscription;
use crate::{
    Address, Closed, ConfigError, Delegate, DriverStats, Effect, Error, EventSender, Events, Handle,
    JoinConfig, JoinTargets, Joined, MembershipConfig, MembershipError, MembershipEvent, Name, Peer,
    RequestSender, Service, StartError,
};

/// A member of a gossip pool: the member list, failure detection, and messages between members. For tags,
/// user events and queries use [`crate::Serf`].
///
/// This is a handle. It is cheap to clone, and all clones refer to the same member. Dropping the last one
/// stops the member and frees its port. Peers then consider the member failed, unless it
/// [left](Membership::leave) before. `docs/embedding.md` and the example `membership` show how to use it.
#[derive(Clone, derive_more::Debug)]
#[debug("Membership({handle:?})")]
pub struct Membership {
    handle: Arc<Handle<Subscribers>>,
    /// The member list, cached until its version changes.
    members: Arc<Mutex<(Version, Arc<[Member]>)>>,
}

struct Subscribers(Vec<EventSender<MembershipEvent>>);

/// Changes whenever a claim about a member is accepted or a member is removed.
type Version = (u64, u64, u64, usize);

impl Membership {
    /// Starts a member on [`MembershipConfig::runtime`] or, by default, on the current tokio runtime. It
    /// has no other members until it [joins](Membership::join) a pool, or [`MembershipConfig::join`] makes it join.
    /// The first event is the member's own join.
    pub async fn start(config: MembershipConfig) -> Result<(Self, Events<MembershipEvent>), StartError> {
        Self::start_with(config, Box::new(())).await
    }

    /// Like [`Membership::start`], with a delegate. The delegate decides which members to accept, and adds its own
    /// broadcasts and state to gossip. It runs on the driver task, so it must not block.
    pub async fn start_with(
        mut config: MembershipConfig,
        delegate: Box<dyn Delegate + Send>,
    ) -> Result<(Self, Events<MembershipEvent>), StartError> {
        let (subscriber, events) = subscription(config.event_queue);
        let join = std::mem::take(&mut config.join);
        let create = |gossip, seed| {
            Ok(Machine::new(gossip, seed, clock::now(), delegate).map_err(ConfigError::Gossip)?)
        };
        let handle = Handle::start(config, create, |_, _| Subscribers(vec![subscriber]))?;
        let member = Self { handle, members: Arc::default() };
        if !join.is_empty() {
            member.join_configured(join).await;
        }
        Ok((member, events))
    }

    async fn join_configured(&self, config: JoinConfig) {
        let join = |member, targets| async move { Attempt::from(join(&member, targets).await) };
        let has_peers = |machine: &Machine| {
            machine.gossip().members().iter().filter(|it| !it.state.is_gone()).count() > 1
        };
        let mut events = self.subscribe();
        let stopped = async move { while events.recv().await.is_some() {} };
        AutoJoin::new(&self.handle, join, has_peers).start(config, stopped).await;
    }

    /// Joins a pool by a push/pull with each address. See [`crate::Serf::join`] for formats, time limits and errors.
    pub async fn join(
        &self,
        addresses: impl IntoIterator<Item: AsRef<str>>,
    ) -> Result<Joined, MembershipError> {
        join(&self.handle, self.handle.resolve(addresses).await).await
    }

    /// Leaves the pool, and waits until the leave has been gossiped. After a timeout, the member has left nevertheless.
    /// It keeps answering peers until it is [shut down](Membership::shutdown) or dropped.
    pub async fn leave(&self, timeout: Duration) -> Result<(), MembershipError> {
        self.handle.command(|id| Command::Leave { id, timeout }).await.map(drop)
    }

    /// Stops the member and waits until its port is free. Unless it left before, peers consider it failed.
    pub async fn shutdown(&self) {
        self.handle.shutdown().await;
    }

    /// Waits until the member has stopped, because of a [`Membership::shutdown`] or a fault.
    pub async fn closed(&self) {
        self.handle.closed().await;
    }

    /// All alive or suspected members, sorted by name. The list is shared, and only rebuilt after a change.
    pub fn members(&self) -> Arc<[Member]> {
        self.handle.read(|machine| {
            let (table, stats) = (machine.gossip().members(), machine.gossip().stats());
            let version = (stats.alive, stats.suspect, stats.dead, table.known());
            let mut cached = self.members.lock();
            if cached.0 != version {
                let mut members: Vec<Member> = table.iter().filter(|m| !m.state.is_gone()).cloned().collect();
                members.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                *cached = (version, members.into());
            }
            cached.1.clone()
        })
    }

    /// The local member.
    pub fn local(&self) -> Member {
        self.handle.read(|machine| machine.gossip().local().clone())
    }

    /// Replaces this member's metadata, at most 512 bytes. It takes effect at once. The call returns when the metadata
    /// has been gossiped. After a timeout, the member continues to gossip it. Zero means no timeout.
    pub async fn update_meta(
        &self,
        meta: impl Into<Vec<u8>>,
        timeout: Duration,
    ) -> Result<(), MembershipError> {
        let meta = meta.into();
        self.handle.command(|id| Command::UpdateMeta { id, meta, timeout }).await.map(drop)
    }

    /// Measures the round-trip time to a peer. Fails if no ack arrives within the probe timeout.
    pub async fn ping(&self, peer: Peer) -> Result<Duration, MembershipError> {
        let outcome = self.handle.command(|id| Command::Ping { id, peer }).await?;
        if let Outcome::Pong(rtt) = outcome { Ok(rtt) } else { Err(Closed.into()) }
    }

    /// Sends a message in one datagram, which may be lost. The peer receives it as [`MembershipEvent::Message`].
    pub async fn send(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), Closed> {
        self.send_command(Command::Send { to, bytes: message.into() }).await
    }

    /// Sends a message of up to 20 MiB over a stream, and waits until it has been handed to the network. If the stream
    /// breaks, the peer may or may not have received the message.
    pub async fn send_reliable(&self, to: Peer, message: impl Into<Vec<u8>>) -> Result<(), MembershipError> {
        let bytes = message.into();
        self.handle.command(|id| Command::SendReliable { id, to, bytes }).await.map(drop)
    }

    /// Starts gossiping broadcasts that the [`Delegate`] has queued outside of its calls. Otherwise they wait for the
    /// member's next activity: with peers, at most one [`probe_interval`](crate::proto::swim::Config::probe_interval).
    ///
    /// Gossip sends each message to a few members, as many times as the limit passed to the
    /// [`TransmitQueue`](crate::proto::swim::TransmitQueue). That reaches all members of a small pool. In a large pool,
    /// each receiver must queue the message too. The example `membership` does that.
    pub async fn wake(&self) -> Result<(), Closed> {
        self.send_command(Command::Wake).await
    }

    /// Subscribes to all events from now on, with a queue of [`MembershipConfig::event_queue`] events. Results of
    /// commands and log lines are not part of it. After the member has stopped, the subscription ends at once.
    pub fn subscribe(&self) -> Events<MembershipEvent> {
        let (subscriber, events) = subscription(self.handle.event_queue);
        self.handle.subscribe(|Subscribers(all)| {
            all.retain(EventSender::is_open);
            all.push(subscriber);
        });
        events
    }

    /// The gossip counters, and the health score, where 0 is healthy.
    pub fn stats(&self) -> (Stats, u32) {
        self.handle.read(|machine| (*machine.gossip().stats(), machine.gossip().health()))
    }

    /// The driver's counters.
    pub fn driver_stats(&self) -> DriverStats {
        *self.handle.shared.stats.lock()
    }

    /// The name of this member.
    pub fn name(&self) -> &Name {
        &self.handle.name
    }

    /// The bound address. If the configured port was 0, it has the port that the system chose.
    pub fn local_addr(&self) -> SocketAddr {
        self.handle.local_addr
    }

    /// The address that peers use to reach this member.
    pub fn advertise_addr(&self) -> &Address {
        &self.handle.advertise
    }

    /// Runs a command without an outcome. Waits until the driver has run it, so that callers cannot fill the memory.
    async fn send_command(&self, command: Command) -> Result<(), Closed> {
        let (sender, done) = oneshot::channel();
        self.handle.request(move |_, machine| {
            machine.handle(clock::now(), Input::Command(command));
            let _ = sender.send(());
        })?;
        done.await.map_err(|_| Closed)
    }
}

async fn join(member: &RequestSender<Subscribers>, targets: JoinTargets) -> Result<Joined, MembershipError> {
    let outcome = member.command(|id| Command::Join { id, peers: targets.peers() }).await?;
    let Outcome::Joined { contacted, failed } = outcome else { return Err(Closed.into()) };
    Ok(targets.finish(contacted, failed)?)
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
            MembershipEvent::Done { id, outcome: Outcome::Failed(failure) } => {
                Effect::Complete(id, Err(Error::Failed(failure)))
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
