//! The service of a Serf node: the state machine with its subscribers, callers and files.

use std::collections::HashMap;

use serfdom_proto::serf::{Command, Event as NodeEvent, Node, Outcome};
use serfdom_proto::swim::CommandId;
use tokio::sync::watch;

use crate::node::serf::query::QueryPart;
use crate::node::serf::types::TypeFilter;
use crate::store::keyring::KeyringWriter;
use crate::store::snapshot::SnapshotWriter;
use crate::{
    DriverStats, Effect, Error, Event, EventSender, MetricsObserver, MetricsSnapshot, QueryEvent,
    RequestSender, Service, Stats,
};

/// Sends an event, if there is one, to a subscriber. Returns false if the subscriber is gone.
pub(crate) type Subscriber = Box<dyn Fn(Option<&Event>) -> bool + Send>;

pub(crate) struct NodeService {
    pub(crate) requests: RequestSender<Self>,
    /// The queues for the results of running queries.
    pub(crate) queries: HashMap<CommandId, EventSender<QueryPart>>,
    pub(crate) subscribers: Vec<Subscriber>,
    /// The version of the member list.
    pub(crate) members: watch::Sender<u64>,
    pub(super) types: TypeFilter,
    pub(crate) metrics: Option<MetricsObserver>,
    pub(crate) snapshot: Option<SnapshotWriter>,
    pub(crate) keyring: Option<KeyringWriter>,
}

impl NodeService {
    fn publish(&mut self, event: &Event) {
        self.subscribers.retain(|send| send(Some(event)));
    }
}

impl Service for NodeService {
    type Machine = Node;
    type Outcome = Outcome;
    type Error = Error;

    fn on_event(&mut self, event: NodeEvent) -> Effect<Self> {
        match event {
            NodeEvent::Done { id, outcome: Outcome::Failed(failure) } => {
                self.queries.remove(&id);
                return Effect::Complete(id, Err(Error::Failed(failure)));
            }
            NodeEvent::Done { id, outcome } => return Effect::Complete(id, Ok(outcome)),
            NodeEvent::Notice(notice) => return Effect::Log(notice),
            NodeEvent::Member(event) => self.publish(&Event::Member(event)),
            NodeEvent::User(event) => self.publish(&Event::User(event)),
            NodeEvent::Query(event) if self.types.admit(&event.source) => {
                self.publish(&Event::Query(QueryEvent::new(event, self.requests.clone())));
            }
            NodeEvent::QueryReply { id, answer } if self.types.admit(answer.sender()) => {
                let reply = QueryPart::Reply(answer);
                if self.queries.get(&id).is_some_and(|results| !results.send(reply)) {
                    self.queries.remove(&id);
                }
            }
            NodeEvent::QueryEnded { id, reason } => {
                self.queries.remove(&id).map(|results| results.send(QueryPart::End(reason)));
            }
            NodeEvent::NameLost { ours, all } => {
                self.publish(&Event::NameLost { ours, all });
                return Effect::Stop;
            }
            NodeEvent::Snapshot(write) if let Some(writer) = &self.snapshot => {
                let requests = self.requests.clone();
                writer.write(write, move |result| {
                    let _ = requests.send_command(Command::SnapshotWritten { done: result.is_ok() });
                });
            }
            NodeEvent::KeysChanged { key, keys } if let Some(writer) = &self.keyring => {
                let requests = self.requests.clone();
                writer.write(keys, move |result| {
                    let result = result.map_err(|error| error.to_string());
                    let _ = requests.send_command(Command::KeysStored { key, result });
                });
            }
            _ => {}
        }
        Effect::None
    }

    fn after_turn(&mut self, node: &mut Node, driver: DriverStats) {
        let version = node.members_version();
        self.members.send_if_modified(|last| std::mem::replace(last, version) != version);
        if let Some(observer) = &self.metrics {
            let stats = Stats::of(node, driver, self.types.rejected());
            let (events, queries) = (node.take_event_names(), node.take_query_names());
            (observer.0)(&MetricsSnapshot { stats: &stats, events: &events, queries: &queries });
        }
    }

    fn before_end(&mut self, node: &mut Node) {
        node.finish();
    }
}
