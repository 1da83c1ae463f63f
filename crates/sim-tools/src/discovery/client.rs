//! A client that changes one service, and knows from the replies alone what the agent may have.

use std::collections::BTreeSet;

use serde_json::json;
use serfdom_discovery::definition::Definition;
use serfdom_discovery::local::replies::ServiceResult;
use serfdom_discovery::local::state::Local;
use serfdom_discovery::testing::formats::{consul_registration, registration};
use serfdom_proto::swim::Instant;
use serfdom_sim::NodeIndex;
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

/// Each has another kind of check.
pub(super) const SERVICES: [&str; 3] = ["app-api", "app-web", "db"];

#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    Register(u16),
    Deregister,
    Drain(bool),
    Weight(u16),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Settings {
    pub(super) port: u16,
    pub(super) is_drained: bool,
    pub(super) weight: u16,
}

pub(super) struct Client {
    pub(super) at: NodeIndex,
    pub(super) id: &'static str,
    /// Has several entries after a change that the agent has not confirmed. `None` is no registration.
    pub(super) possible: BTreeSet<Option<Settings>>,
    waiting: Option<(Request, Receiver<ServiceResult>)>,
}

impl Request {
    fn apply(self, old: Option<Settings>) -> Option<Settings> {
        Some(match self {
            Self::Register(port) => {
                Settings { port, ..old.unwrap_or(Settings { port, is_drained: false, weight: 1 }) }
            }
            Self::Deregister => return None,
            Self::Drain(is_drained) => Settings { is_drained, ..old? },
            Self::Weight(weight) => Settings { weight, ..old? },
        })
    }
}

impl Client {
    pub(super) fn new(at: NodeIndex, id: &'static str) -> Self {
        Self { at, id, possible: BTreeSet::from([None]), waiting: None }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn send(&mut self, request: Request, local: &mut Local, now: Instant) {
        let id = self.id;
        let reply = match request {
            Request::Register(port) => local.register(Box::new(move |_| Ok(definition(id, port))), now),
            Request::Deregister => local.deregister(id, None, now),
            Request::Drain(is_drained) => local.set_drain(id, is_drained, "", now),
            Request::Weight(weight) => local.set_weight(id, Some(weight), now),
        };
        self.possible.extend(self.after(request));
        self.waiting = Some((request, reply));
    }

    pub(super) fn receive(&mut self) {
        let Some((request, mut reply)) = self.waiting.take() else { return };
        match reply.try_recv() {
            Err(TryRecvError::Empty) => self.waiting = Some((request, reply)),
            // Only a success without a warning promises that the change is stored.
            Ok(Ok(None)) => self.possible = self.after(request),
            Ok(_) | Err(TryRecvError::Closed) => {}
        }
    }

    /// What the agent has now.
    pub(super) fn read(&self, local: &Local) -> Option<Settings> {
        let service = local.services().announced(self.id)?;
        Some(Settings { port: service.port, is_drained: service.is_drained, weight: service.weight })
    }

    fn after(&self, request: Request) -> BTreeSet<Option<Settings>> {
        self.possible.iter().map(|old| request.apply(*old)).collect()
    }
}

fn definition(id: &str, port: u16) -> Definition {
    match id {
        "app-api" => registration(id, port, json!([{"ttl": "5s"}])),
        "app-web" => registration(id, port, json!([{"tcp": "localhost"}])),
        // The longer notes do not fit into a packet.
        _ => consul_registration(
            id,
            port,
            json!([{"ttl": "5s", "notes": "n".repeat(usize::from(port) * 700)}]),
        ),
    }
}
