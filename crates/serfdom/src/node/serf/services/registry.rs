//! Runs `Local` for an embedded node, which has neither files for its services nor checks that make attempts.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use serfdom_discovery::check::service::Origin;
use serfdom_discovery::definition::{AddedCheck, Definition, Formats, InvalidDefinition, Json, Source};
use serfdom_discovery::health::DRAINED_TAG;
use serfdom_discovery::local::actions::{Action, Write, WriteError};
use serfdom_discovery::local::replies::ServiceResult;
use serfdom_discovery::local::state::{Local, LocalConfig, Restored};
use serfdom_discovery::local::stored::{Stored, StoredService};
use serfdom_discovery::local::tags::LocalTags;
use serfdom_discovery::service::announcement::{Records, part_of};
use serfdom_proto::serf::{NodeState, Tags};
use serfdom_proto::swim::Instant;
use tokio::sync::{Notify, oneshot};

use crate::clock::Clock;
use crate::driver::requests::Closed;
use crate::mutex::Mutex;
use crate::node::error::Error;
use crate::node::serf::Serf;

/// The services, drains and weights of this node. The tags belong to the program, so `Local` has only that of the drain.
pub(in crate::node::serf) struct Registry {
    local: Mutex<Local>,
    /// By the IDs of withdrawn services. It is locked after `local`.
    overrides: Mutex<BTreeMap<String, StoredService>>,
    clock: Clock,
    changed: Notify,
}

impl Registry {
    pub(super) fn start(serf: Serf) -> Arc<Self> {
        let config = LocalConfig {
            name: serf.name().to_string(),
            protocol: serf.read(|node| node.config().protocol_version),
            tags: Tags::new(),
            setting_tags: Tags::new(),
            checks: Vec::new(),
            services: Vec::new(),
        };
        let tags = LocalTags::from_configuration(Tags::new(), String::new());
        let restored =
            Restored { files: Vec::new(), tags, stored: Stored::default(), report_age: None, handover: None };

        let clock = serf.clock();
        let mut local = Local::new(&config, restored, &NoFormats, clock.now());
        local.attach(clock.now());

        let registry = Arc::new(Self {
            local: Mutex::new(local),
            overrides: Mutex::default(),
            clock,
            changed: Notify::new(),
        });
        serf.spawn(registry.clone().run(serf.clone()));
        registry
    }

    pub(in crate::node::serf) fn read<T>(&self, read: impl FnOnce(&Local) -> T) -> T {
        read(&self.local.lock())
    }

    pub(in crate::node::serf) fn change<T>(&self, change: impl FnOnce(&mut Local, Instant) -> T) -> T {
        let result = change(&mut self.local.lock(), self.clock.now());
        self.changed.notify_one();
        result
    }

    /// Keeps an operator's drain and weight, in case the program announces the ID again.
    pub(super) fn withdraw(&self, id: &str) -> oneshot::Receiver<ServiceResult> {
        self.change(|local, now| {
            let state = local.services().stored(id);
            if state.is_drained || state.weight.is_some() {
                self.overrides.lock().insert(id.to_owned(), state);
            }
            local.deregister(id, None, now)
        })
    }

    pub(super) fn restore_overrides(&self, local: &mut Local, id: &str, now: Instant) {
        if local.services().name_of(id).is_some()
            && let Some(state) = self.overrides.lock().remove(id)
        {
            drop(local.set_drain(id, state.is_drained, &state.drain_reason, now));
            drop(local.set_weight(id, state.weight, now));
        }
    }

    async fn run(self: Arc<Self>, serf: Serf) {
        loop {
            let (actions, deadline) = self.poll();
            for action in actions {
                if let Action::Write(content) = action {
                    serf.spawn(self.clone().write(serf.clone(), content));
                }
            }

            let due = match deadline.and_then(|at| self.clock.system_time(at)) {
                Some(at) => self.clock.runtime().sleep_until(at),
                None => Box::pin(pending()),
            };
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = due => {}
            }
        }
    }

    fn poll(&self) -> (Vec<Action>, Option<Instant>) {
        let mut local = self.local.lock();
        // They feed the agent's metrics and history.
        drop(local.take_events());
        (local.poll(self.clock.now()), local.next_deadline())
    }

    async fn write(self: Arc<Self>, serf: Serf, content: Write) {
        let target = content.target();
        let result = match content {
            Write::MemberState(records) => announce(&serf, records).await,
            Write::Tags(tags) => match tags.get(DRAINED_TAG) {
                Some(value) => serf.set_tag(DRAINED_TAG, value).await,
                None => serf.remove_tag(DRAINED_TAG).await,
            },
            _ => unreachable!("the node has no files for its services"),
        };

        let has_left = serf.state() != NodeState::Alive;
        self.change(|local, now| {
            if has_left {
                local.stop(now);
            }
            local.end_write(target, &result.map_err(|error| WriteError::Node(Arc::new(error))), now);
        });
    }
}

/// Waits for a reply of `Local`, which never comes after the node has stopped.
pub(in crate::node::serf) async fn reply<T>(serf: &Serf, reply: oneshot::Receiver<T>) -> Result<T, Error> {
    tokio::select! {
        biased;
        () = serf.closed() => Err(Closed.into()),
        result = reply => result.map_err(|_| Closed.into()),
    }
}

/// Part 0 of the member state is the program's, and may be stored. The further parts end with the run, as a service must.
async fn announce(serf: &Serf, records: Records) -> Result<(), Error> {
    let state = serf.member_states().local();
    let mut changes: Vec<_> = records.into_iter().map(|(key, record)| (part_of(&key), key, record)).collect();
    changes
        .retain(|(part, key, record)| state.part(*part).and_then(|part| part.get(key)) != record.as_deref());

    if changes.is_empty() { Ok(()) } else { serf.member_states().update_parts(changes).await }
}

/// Only files and Consul's clients bring definitions as text.
struct NoFormats;

impl NoFormats {
    fn reject<T>() -> Result<T, InvalidDefinition> {
        Err(InvalidDefinition::Check("an embedded node reads no definitions".into()))
    }
}

impl Formats for NoFormats {
    fn service(&self, _: &Source, _: Origin) -> Result<Definition, InvalidDefinition> {
        Self::reject()
    }

    fn check(&self, _: &Json) -> Result<AddedCheck, InvalidDefinition> {
        Self::reject()
    }

    fn edit(&self, _: &Json, _: &str, _: Option<&Json>) -> Result<Definition, InvalidDefinition> {
        Self::reject()
    }
}
