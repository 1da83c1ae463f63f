//! The start of a Serf node, in three steps: open the files, bind the sockets, run the driver.

use std::mem;
use std::sync::Arc;

use serfdom_proto::serf::{self, Calls, Node};
use tokio::sync::RwLock;

use crate::config::{Config, MembershipConfig};
use crate::driver::Driver;
use crate::driver::requests::RequestQueue;
use crate::identity::{Identity, NodeAddress, convert_name};
use crate::node::address_cache::AddressCache;
use crate::node::auto_join;
use crate::node::endpoint::{self, Binding};
use crate::node::error::StartError;
use crate::node::event::Event;
use crate::node::serf::files::{self, OpenFiles};
use crate::node::serf::handler::{Observers, SerfHandler};
use crate::node::serf::joiner::OldEvents;
#[cfg(feature = "trust")]
use crate::node::serf::key_exchange::KeyExchange;
use crate::node::serf::member_list::MemberList;
use crate::node::serf::subscribers::{Subscribers, subscription};
use crate::node::serf::types::TypeFilter;
use crate::node::serf::{Inner, Serf};
use crate::node::subscription::Events;

/// A running node with its first subscription.
type Started<I, A> = (Serf<I, A>, Events<Event<I, A>>);

/// Starts the node of a program, which answers the calls of agents by itself.
#[cfg(feature = "services")]
pub(super) async fn start<I: Identity, A: NodeAddress>(
    mut config: Config,
) -> Result<Started<I, A>, StartError> {
    let serve = super::embedded::Embedded::prepare(&mut config)?;
    let calls = if cfg!(feature = "trust") { Calls::Keys } else { Calls::Maintenance };
    start_node(config, Some(calls), |serf| serve(serf.detached())).await
}

#[cfg(not(feature = "services"))]
pub(super) async fn start<I: Identity, A: NodeAddress>(config: Config) -> Result<Started<I, A>, StartError> {
    start_node(config, Some(Calls::None), |_| {}).await
}

/// Starts a node, and makes the join of its start. `calls` is `None` for the node of an agent.
pub(super) async fn start_node<I: Identity, A: NodeAddress>(
    mut config: Config,
    calls: Option<Calls>,
    before_join: impl FnOnce(&Serf<I, A>),
) -> Result<Started<I, A>, StartError> {
    let name = config.serf.gossip.name.clone();
    let name = convert_name(&name).map_err(|reason| StartError::Identity { name, reason })?;
    // Checked before the sockets are bound, so that an invalid setting is not reported as a network error.
    config.serf.check()?;

    let join = mem::take(&mut config.join);
    let old_events = if config.serf.replay_events { OldEvents::Replay } else { OldEvents::Ignore };
    if !join.is_empty() {
        config.serf.awaits_join = true;
    }

    let files = files::open(&config).await?;
    let binding = endpoint::bind(MembershipConfig::from(config.clone()), config.former_address)?;
    config.serf.embedded =
        calls.filter(|_| config.agent_version.is_empty()).map(|calls| (calls, binding.endpoint.random()));
    let (serf, events) = run(name, config, files, binding).await?;
    before_join(&serf);

    auto_join::start(serf.joiner(old_events), serf.inner.endpoint.clone(), join).await;
    Ok((serf, events))
}

/// Creates the state machine, and starts its driver.
async fn run<I: Identity, A: NodeAddress>(
    name: I,
    mut config: Config,
    mut files: OpenFiles,
    binding: Binding,
) -> Result<Started<I, A>, StartError> {
    #[cfg(feature = "services")]
    let discovery = Arc::new(super::services::Discovery::new(&config));
    let requests = RequestQueue::new();
    #[cfg(feature = "trust")]
    let (binding, key_exchange) = KeyExchange::start(&config, binding, requests.sender()).await;

    let Binding { endpoint, sockets, address_watch, gossip, seed } = binding;
    let address = endpoint.advertise_addr();
    let advertise = match A::from_address(&address) {
        Ok(converted) => AddressCache::new(address, converted),
        Err(reason) => return Err(StartError::Address { address, reason }),
    };

    let types = TypeFilter::install::<I, A>(&mut config.serf.policies);
    let protocol = serf::Config {
        gossip,
        store_keys: files.has_keyring(),
        report_transitions: config.transitions.is_some(),
        snapshot: files.take_restored(),
        stored_state: files.take_stored_state(),
        ..config.serf
    };
    let mut node = Node::new(protocol, seed, endpoint.clock().now())?;
    // Begins the recording, so that a reader misses no change of the first turn.
    node.take_changed_members();

    let problems = files.problems();
    let writers = files.into_writers(endpoint.runtime());
    let flushes = writers.flushes();

    let (subscriber, events) = subscription(config.event_queue);
    let subscribers = Subscribers::new(subscriber);
    let observers = Observers {
        metrics: config.metrics,
        transitions: config.transitions,
        #[cfg(feature = "trust")]
        turns: key_exchange.iter().map(KeyExchange::watcher).collect(),
        #[cfg(not(feature = "trust"))]
        turns: Vec::new(),
    };
    let handler =
        SerfHandler::new(requests.sender(), subscribers, types.clone(), observers, writers, endpoint.clock());
    let changes = handler.watch_members();
    let readiness = handler.watch_readiness();
    let topics = handler.topics();

    let driver =
        Driver::start(node, handler, requests, sockets, address_watch, endpoint.runtime(), endpoint.name());
    let members = Arc::new(MemberList::new(driver.machine().clone(), changes));

    let inner = Inner {
        driver,
        endpoint,
        name,
        advertise,
        members,
        readiness,
        topics,
        key_lock: RwLock::new(()),
        #[cfg(feature = "trust")]
        key_exchange,
        types,
        flushes,
        problems,
        event_queue: config.event_queue,
        #[cfg(feature = "services")]
        discovery,
    };
    Ok((Serf { inner: Arc::new(inner) }, events))
}
