//! Passes the events of the Serf layer to callers, subscribers and files.

use std::mem;
use std::sync::Arc;

use serfdom_proto::serf::snapshot::Write;
use serfdom_proto::serf::state::Stored;
use serfdom_proto::serf::{self, Calls, Command, Node, NodeState, Outcome, QueryKey, Readiness};
use serfdom_proto::swim::{Address, Gossip, Instant};
use serfdom_proto::wire::encrypt::Key;

use crate::clock::Clock;
use crate::condition::TransitionObserver;
use crate::driver::diagnostics::DriverStats;
use crate::driver::handler::{Effect, EventHandler};
use crate::driver::requests::RequestSender;
use crate::mutex::Mutex;
use crate::node::auto_join::joiner::ListSubscribers;
use crate::node::commands::Commands;
use crate::node::error::Error;
use crate::node::event::Event;
use crate::node::query_event::QueryEvent;
use crate::node::serf::files::FileWriters;
use crate::node::serf::member_updates::Followers;
use crate::node::serf::own_failures::OwnFailures;
use crate::node::serf::request::{self, Recipient};
use crate::node::serf::running_queries::RunningQueries;
use crate::node::serf::state_watch::{Topics, Watchers};
use crate::node::serf::subscribers::Subscribers;
use crate::node::serf::types::TypeFilter;
use crate::signal::{Changes, Signal};
use crate::stats::{MetricsObserver, MetricsSnapshot, Stats};
use crate::store::keyring::KeyringWriter;

/// A smaller change of the system's date, in nanoseconds, is an error of the measurement.
const CLOCK_STEP_MIN: u64 = 1_000_000;

/// The callbacks of the program, and the key exchange.
pub(super) struct Observers {
    pub(super) metrics: Option<MetricsObserver>,
    pub(super) transitions: Option<TransitionObserver>,
    pub(super) turns: Vec<TurnObserver>,
}

/// Runs after each iteration of the driver.
pub(super) type TurnObserver = Box<dyn FnMut(&mut Node) + Send>;

pub(crate) struct SerfHandler {
    requests: RequestSender<Self>,
    commands: Commands,
    queries: RunningQueries,
    subscribers: Subscribers,
    members_version: Published<u64>,
    readiness: Published<Readiness>,
    own_failures: OwnFailures,
    join_lists: ListSubscribers,
    watchers: Watchers,
    followers: Followers,
    /// Receives the requests of members.
    recipient: Option<Box<dyn Recipient>>,
    /// Receives those that are calls of agents.
    call_recipient: Option<Box<dyn Recipient>>,
    types: TypeFilter,
    observers: Observers,
    files: FileWriters,
    clock: Clock,
    /// The step of the system's date that the node knows of, in nanoseconds.
    clock_step: i64,
}

impl SerfHandler {
    pub(super) fn new(
        requests: RequestSender<Self>,
        subscribers: Subscribers,
        types: TypeFilter,
        observers: Observers,
        files: FileWriters,
        clock: Clock,
    ) -> Self {
        Self {
            commands: Commands::new(requests.clone()),
            requests,
            queries: RunningQueries::default(),
            subscribers,
            members_version: Published::new(0),
            readiness: Published::new(Readiness::Joining),
            own_failures: OwnFailures::default(),
            join_lists: ListSubscribers::default(),
            watchers: Watchers::default(),
            followers: Followers::default(),
            recipient: None,
            call_recipient: None,
            types,
            observers,
            files,
            clock,
            clock_step: 0,
        }
    }

    pub(super) fn queries(&mut self) -> &mut RunningQueries {
        &mut self.queries
    }

    pub(super) fn subscribers(&mut self) -> &mut Subscribers {
        &mut self.subscribers
    }

    pub(super) fn followers(&mut self) -> &mut Followers {
        &mut self.followers
    }

    pub(super) fn join_lists(&mut self) -> &mut ListSubscribers {
        &mut self.join_lists
    }

    /// Follows the changes of the phase that inputs cause. The signal ends when the node stops.
    pub(super) fn watch_readiness(&self) -> Changes {
        self.readiness.signal.subscribe()
    }

    /// Follows the version of the member list. The signal ends when the node has left, or stops.
    pub(super) fn watch_members(&self) -> Changes {
        self.members_version.signal.subscribe()
    }

    /// What a watch of replicated state subscribes to.
    pub(super) fn topics(&self) -> Arc<Mutex<Topics>> {
        self.watchers.topics()
    }

    pub(super) fn set_recipient(&mut self, recipient: Box<dyn Recipient>) {
        self.recipient = Some(recipient);
    }

    #[cfg(feature = "services")]
    pub(super) fn set_call_recipient(&mut self, recipient: Box<dyn Recipient>) {
        self.call_recipient = Some(recipient);
    }

    fn write_snapshot(&self, write: Write) {
        let Some(writer) = &self.files.snapshot else { return };

        let requests = self.requests.clone();
        writer.write(write, move |result| {
            // After the node has shut down, the file is written nevertheless.
            let _ = requests.send(Command::SnapshotWritten { done: result.is_ok() });
        });
    }

    fn write_state(&self, addition: Stored) {
        let Some(writer) = &self.files.state else { return };

        let requests = self.requests.clone();
        writer.write(addition, move |result| _ = requests.send(Command::StateStored { result }));
    }

    /// `None` if the node has no keyring file.
    pub(super) fn keyring_writer(&self) -> Option<&KeyringWriter> {
        self.files.keyring.as_ref()
    }

    /// Stores the keys that the query `key` has changed.
    fn write_keyring(&self, key: QueryKey, keys: Vec<Key>) {
        let Some(writer) = &self.files.keyring else { return };

        let requests = self.requests.clone();
        writer.write(keys, move |result| {
            let result = result.map_err(|error| error.to_string());
            // After the node has shut down, the remaining changes are written nevertheless.
            let _ = requests.send(Command::KeysStored { key, result });
        });
    }
}

impl EventHandler for SerfHandler {
    type Machine = Node;
    type Outcome = Outcome;
    type Error = Error;

    fn on_event(&mut self, event: serf::Event) -> Effect<Self> {
        match event {
            serf::Event::Done { id, outcome: Outcome::Failed(failure) } => {
                self.queries.remove(id);
                return Effect::Complete(id, Err(Error::Failed(failure)));
            }
            serf::Event::Done { id, outcome } => return Effect::Complete(id, Ok(outcome)),
            serf::Event::Notice(notice) => return Effect::Log(notice),
            serf::Event::Member(event) => self.subscribers.publish(&Event::Member(event)),
            serf::Event::User(event) => self.subscribers.publish(&Event::User(event)),
            serf::Event::Query(query) if self.types.admit(&query.source) => {
                let query = QueryEvent::new(query, self.commands.clone(), &self.clock);
                self.subscribers.publish(&Event::Query(query));
            }
            serf::Event::QueryReply { id, answer } if self.types.admit(answer.sender()) => {
                self.queries.deliver(id, answer);
            }
            serf::Event::QueryEnded { id, reason } => self.queries.end(id, reason),
            serf::Event::NameLost { ours, all } => {
                self.subscribers.publish(&Event::NameLost { ours, all });
                return Effect::Stop;
            }
            serf::Event::Transition(transition) => {
                if let Some(observer) = &self.observers.transitions {
                    observer.observe(*transition);
                }
            }
            serf::Event::ValueChanged(key) => self.watchers.value_changed(&key),
            serf::Event::MemberStateChanged(name) => {
                self.watchers.member_state_changed(&name);
                self.followers.member_state_changed(name);
            }
            serf::Event::Request(request) => {
                let calls =
                    self.call_recipient.as_deref().filter(|_| request.body.starts_with(Calls::PREFIX));
                request::deliver(
                    calls.or(self.recipient.as_deref()),
                    request,
                    self.commands.clone(),
                    &self.clock,
                );
            }
            serf::Event::Seeds(list, event) => self.join_lists.publish(list, event),
            serf::Event::Snapshot(write) => self.write_snapshot(write),
            serf::Event::StoreState(addition) => self.write_state(*addition),
            serf::Event::KeysChanged { key, keys } => self.write_keyring(key, keys),
            _ => {}
        }
        Effect::None
    }

    fn gossip(node: &Node) -> Option<&Gossip> {
        Some(node.gossip())
    }

    fn move_to(node: &mut Node, now: Instant, address: Address) -> bool {
        node.move_to(now, address)
    }

    fn before_turn(&mut self, node: &mut Node) {
        if let Some(step) = self.clock.step().filter(|step| step.abs_diff(self.clock_step) >= CLOCK_STEP_MIN)
        {
            self.clock_step = step;
            node.set_clock_step(step);
        }
    }

    fn after_turn(&mut self, node: &mut Node, driver: DriverStats) {
        self.members_version.set(node.members_version());
        self.readiness.set(node.readiness(self.clock.now()));
        if !node.config().accepts_calls && self.own_failures.has_new(node) {
            self.subscribers.publish(&Event::PresumedFailed);
        }
        self.watchers.wake(node);
        self.followers.after_turn(node);
        // Peers stop telling a node that has left, so its watches would go stale.
        if node.state() == NodeState::Left {
            self.watchers = Watchers::default();
            self.followers = Followers::default();
            self.members_version.signal.end();
        }
        for observe in &mut self.observers.turns {
            observe(node);
        }

        if let Some(observer) = &self.observers.metrics {
            let stats = Stats::of(node, driver, self.types.rejected());
            let events = node.take_event_names();
            let queries = node.take_query_names();
            observer.observe(&MetricsSnapshot { stats: &stats, events: &events, queries: &queries });
        }
    }

    fn before_end(&mut self, node: &mut Node) {
        node.finish();
    }
}

/// Wakes its readers only if the value has changed.
struct Published<T> {
    value: T,
    signal: Signal,
}

impl<T: Copy + PartialEq> Published<T> {
    fn new(value: T) -> Self {
        Self { value, signal: Signal::default() }
    }

    fn set(&mut self, value: T) {
        if mem::replace(&mut self.value, value) != value {
            self.signal.notify();
        }
    }
}
