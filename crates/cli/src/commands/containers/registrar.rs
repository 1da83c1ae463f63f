//! Makes the services of the agent equal to a plan.
//!
//! Each service has two checks with a `ttl`. One has the state of the container: drains stay the operator's. The other
//! is a lease, which removes the service after the end of the command. Its name marks the services of one engine.
//!
//! The ID of a service changes with the name of its container, and the operator's [`Overrides`] then move to the new ID.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use serfdom_client::remote::maintenance::{MaintenanceError, REASON_MAX};
use serfdom_client::remote::services::{CheckSettings, Selection, ServiceSettings};
use serfdom_client::remote::{CallError, health, maintenance, services};
use serfdom_client::{Client, Error, TIMEOUT};
use serfdom_discovery::service::ZERO_WEIGHT_REASON;
use tokio::time::timeout;
use xxhash_rust::xxh64::xxh64;

use super::container::State;
use super::inventory::End;
use super::plan::{Plan, Wanted};
use super::problems::Problems;
use crate::output::{Output, escape_control, with_time};

const STATE_CHECK: &str = "container";
/// Keeps a renamed service out until it has its overrides. A check with a `ttl` would pass at first.
const RENAME_CHECK: &str = "rename";
/// That check always fails, because TCP cannot connect to the broadcast address of the loopback network.
const NO_ADDRESS: &str = "127.255.255.255:1";
/// The key of the metadata by which a later run finds the container of a service.
const CONTAINER_KEY: &str = "container-id";
/// The number of reports in one `ttl`.
const REPORTS_PER_TTL: u32 = 6;
/// The number of further `ttl`s after which the agent removes a service whose lease has failed.
const REMOVAL_TTLS: u32 = 4;
/// How long the services of an earlier run are renewed while the engine does not respond. A reboot may have ended them.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(5 * 60);
/// Time until a request that the agent has rejected is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub(super) enum AgentError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("no response in {TIMEOUT:?}")]
    Timeout,
    #[error("another service on this node already has this ID; deregister it, or set the label SERVICE_ID")]
    ForeignId,
    #[error("cannot move its drain and weight: {0}")]
    Overrides(#[from] MaintenanceError),
}

type Result<T = ()> = std::result::Result<T, AgentError>;

pub(super) struct Registrar {
    lease: Lease,
    started_at: Instant,
    /// Whether the last connection has ended while a request waited, as one does for a disk that hangs.
    has_timed_out: bool,
    /// By the ID of the service.
    records: BTreeMap<String, Record>,
}

struct Lease {
    /// The name of the check.
    name: String,
    ttl: Duration,
}

/// What this run has sent for a service.
#[derive(Default)]
struct Record {
    registered: Option<ServiceSettings>,
    /// The ID of the container that the agent's service belongs to. It is empty for none, and `None` until it is needed.
    owner: Option<String>,
    /// The overrides that the service must get after a rename, in place of those that its ID has.
    inherited: Option<Overrides>,
    /// `None` while no container is known.
    state: Option<State>,
    /// Why the owner has ended. The plan forgets that, maybe before the lease runs out.
    end: Option<End>,
    reported_at: Option<Instant>,
    rejected_at: Option<Instant>,
    rejection: Problems,
}

/// A service as the agent has it.
#[derive(Clone, Default)]
struct Found {
    node: String,
    name: String,
    has_lease: bool,
    overrides: Overrides,
    /// Whether one of the two checks fails.
    is_failing: bool,
}

/// What an operator has set for a service.
#[derive(Clone, Default, PartialEq, Eq)]
struct Overrides {
    /// The reason of the drain, which may be empty.
    drain: Option<String>,
    weight: Option<u16>,
}

impl Overrides {
    fn is_empty(&self) -> bool {
        self.drain.is_none() && self.weight.is_none()
    }
}

impl Registrar {
    pub(super) fn new(socket: &str, ttl: Duration) -> Self {
        // `/var/run` is a link to `/run`.
        let hash = xxh64(socket.trim_start_matches("/var").as_bytes(), 0);
        let lease = Lease { name: format!("watcher-{:08x}", hash >> 32), ttl };
        Self { lease, started_at: Instant::now(), has_timed_out: false, records: BTreeMap::new() }
    }

    /// An agent that could not write its disk restarts with older services, whose ports may belong to others by now.
    pub(super) fn forget_registrations(&mut self) {
        for record in self.records.values_mut() {
            record.registered = None;
        }
    }

    /// Sends the differences, and the reports that are due. A rejection concerns only its service, and is no error.
    pub(super) async fn apply(&mut self, agent: &Client, plan: &Plan, out: &mut Output) -> Result {
        let all = self.services_of(agent).await?;
        let own = all.iter().filter(|(_, found)| found.has_lease).map(|(id, _)| id);
        let left_over = own.filter(|id| !plan.services.contains_key(*id));

        self.records.retain(|id, _| all.contains_key(id) || plan.services.contains_key(id));
        if mem::take(&mut self.has_timed_out) {
            self.keep_ready(agent, plan, &all, out).await?;
        }
        self.find_owners(agent, &all).await?;
        let renamed = self.find_renames(plan, &all);

        // A renamed service needs its new ID before it loses the old one. Taking a service out is the next most urgent.
        let mut ids: Vec<_> = left_over.chain(plan.services.keys()).collect();
        ids.sort_by_cached_key(|id| {
            (!renamed.contains(id), plan.services.get(*id).is_some_and(|wanted| wanted.state == State::Ready))
        });

        for id in ids {
            let found = all.get(id);
            let record = self.records.entry(id.clone()).or_default();
            // The owner of the ID may still run under another name, which only the complete plan shows.
            let wanted = plan.services.get(id).filter(|wanted| {
                let is_foreign =
                    record.owner.as_ref().is_some_and(|it| !it.is_empty() && *it != wanted.container_id);
                plan.is_complete || record.state.is_some() || !is_foreign
            });

            let is_same_state = record.state == wanted.map(|wanted| wanted.state);
            if is_same_state && record.rejected_at.is_some_and(|time| time.elapsed() < RETRY_INTERVAL) {
                continue;
            }

            let end = record.owner.as_ref().and_then(|owner| plan.ends.get(owner));
            record.end = end.copied().or(record.end).filter(|_| wanted.is_none());

            let has_ended = plan.is_complete || record.state.is_some() || record.inherited.is_some();
            let mut update = Update { agent, lease: &self.lease, id, record, out };
            let result = match (wanted, found) {
                (Some(wanted), _) => update.follow(wanted, found).await,
                (None, Some(found)) if has_ended => update.remove(found).await,
                (None, Some(found)) if self.started_at.elapsed() < UNCONFIRMED_MAX => {
                    update.keep(found).await
                }
                (None, _) => Ok(()),
            };

            match result {
                Ok(()) => record.rejection.set([]),
                Err(
                    error @ (AgentError::ForeignId
                    | AgentError::Overrides(_)
                    | AgentError::Call(CallError::Client(Error::Agent(_)))),
                ) => {
                    record.rejected_at = Some(Instant::now());
                    record.rejection.set([format!("{}: {error}", subject(id, wanted))]);
                }
                Err(error) => {
                    self.has_timed_out = matches!(error, AgentError::Timeout);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    pub(super) fn rejections(&self) -> impl Iterator<Item = String> {
        self.records.values().flat_map(|record| record.rejection.current())
    }

    /// Renews the services of the ready containers. Unlike a change, a report does not wait for the agent's disk.
    async fn keep_ready(
        &mut self,
        agent: &Client,
        plan: &Plan,
        all: &BTreeMap<String, Found>,
        out: &mut Output,
    ) -> Result {
        for (id, record) in self.records.iter_mut() {
            let is_ready = plan.services.get(id).is_some_and(|wanted| wanted.state == State::Ready);
            if let Some(found) = all.get(id).filter(|found| found.has_lease && is_ready) {
                Update { agent, lease: &self.lease, id, record, out }.keep(found).await?;
            }
        }
        Ok(())
    }

    /// Reads the containers of the services that an earlier run has left with overrides.
    async fn find_owners(&mut self, agent: &Client, all: &BTreeMap<String, Found>) -> Result {
        for (id, found) in all.iter().filter(|(_, found)| found.has_lease && !found.overrides.is_empty()) {
            let record = self.records.entry(id.clone()).or_default();
            if record.owner.is_some() {
                continue;
            }

            // One attempt is enough: an agent that cannot list its cluster must not hold up the other services.
            let owner = record.owner.insert(String::new());
            let selection = Selection::new(Some(found.name.clone()), Vec::new());
            let instances = match in_time(services::instances(agent, &selection)).await {
                Err(AgentError::Call(CallError::Client(Error::Agent(_)))) => continue,
                result => result?,
            };

            let own = instances.into_iter().find(|it| it.node == found.node && it.id == *id);
            *owner = own.and_then(|mut it| it.meta.remove(CONTAINER_KEY)).unwrap_or_default();
        }
        Ok(())
    }

    /// Assigns the overrides of each renamed container to its new IDs, and returns those.
    fn find_renames<'a>(&mut self, plan: &'a Plan, all: &BTreeMap<String, Found>) -> Vec<&'a String> {
        let mut moves = Vec::new();
        for (old, record) in self.records.iter_mut() {
            let (Some(owner), Some(found)) = (&record.owner, all.get(old)) else { continue };
            if plan.services.get(old).is_some_and(|wanted| wanted.container_id == *owner) {
                continue;
            }

            let port = old.find(':').map_or("", |start| &old[start..]);
            let renamed = plan.services.iter().find(|(id, wanted)| {
                wanted.container_id == *owner && id.strip_prefix(&wanted.container) == Some(port)
            });
            if let Some((new, _)) = renamed.filter(|_| !port.is_empty()) {
                let pending = record.inherited.replace(Overrides::default());
                moves.push((new, pending.unwrap_or_else(|| found.overrides.clone())));
                record.owner = Some(String::new());
            }
        }

        // This comes last, because two containers may have swapped their names.
        let mut renamed = Vec::new();
        for (new, overrides) in moves {
            let record = self.records.entry(new.clone()).or_default();
            record.inherited = Some(overrides);
            record.owner = Some(plan.services[new].container_id.clone());
            renamed.push(new);
        }
        renamed
    }

    async fn services_of(&self, agent: &Client) -> Result<BTreeMap<String, Found>> {
        let mut services = BTreeMap::<_, Found>::new();
        for item in in_time(health::of_member(agent, None)).await? {
            let Some(id) = item.service_id.clone() else { continue };
            let check = item.check.as_deref().unwrap_or_default();

            let found = services.entry(id).or_default();
            found.has_lease |= check == self.lease.name;
            found.is_failing |= item.is_failing() && (check == self.lease.name || check == STATE_CHECK);
            found.overrides.weight = item.weight_override;

            if item.is_drain() && (item.weight_override != Some(0) || item.reason != ZERO_WEIGHT_REASON) {
                found.overrides.drain = Some(item.reason);
            }
            (found.node, found.name) = (item.node, item.service.unwrap_or_default());
        }
        Ok(services)
    }
}

/// The requests for one service.
struct Update<'a> {
    agent: &'a Client,
    lease: &'a Lease,
    id: &'a str,
    record: &'a mut Record,
    out: &'a mut Output,
}

impl Update<'_> {
    async fn follow(&mut self, wanted: &Wanted, found: Option<&Found>) -> Result {
        let is_ready = wanted.state == State::Ready;
        let is_news = self.record.state.replace(wanted.state) != Some(wanted.state);
        if found.is_some_and(|found| !found.has_lease) {
            return Err(AgentError::ForeignId);
        }

        let is_held = self.inherit(wanted, found).await?;

        // A registration passes at first, so it must wait until the container is ready.
        let is_current = self.record.registered.as_ref() == Some(&wanted.service)
            && self.record.owner.as_ref() == Some(&wanted.container_id);
        if is_ready && (found.is_none() || !is_current) {
            self.register(wanted, false).await?;
            self.record.registered = Some(wanted.service.clone());
            self.log(
                Some(wanted),
                &format!("registered as '{}' at {}", wanted.service.name, wanted.endpoint),
            );
        } else if is_news {
            self.log(Some(wanted), &wanted.state.to_string());
        }

        let is_due =
            found.is_some_and(|found| is_news || found.is_failing == is_ready || self.is_report_due());
        if is_held || is_due {
            let result = if is_ready { Ok(()) } else { Err(format!("the container is {}", wanted.state)) };
            self.report(STATE_CHECK, result).await?;
            self.renew().await?;
        }
        Ok(())
    }

    /// Sets the overrides that a rename has left for this ID. Returns whether that has registered the service as failing.
    async fn inherit(&mut self, wanted: &Wanted, found: Option<&Found>) -> Result<bool> {
        let Some(overrides) = self.record.inherited.clone() else { return Ok(false) };
        let current = found.map(|found| found.overrides.clone()).unwrap_or_default();
        self.record.registered = None;

        let is_held = overrides != current || wanted.state != State::Ready;
        if is_held {
            self.register(wanted, true).await?;
        }
        if overrides.drain != current.drain {
            // An empty reason would keep the current one.
            if current.drain.is_some() {
                in_time(services::set_drained(self.agent, self.id, false)).await?;
            }
            if let Some(reason) = &overrides.drain {
                let reason = &reason[..reason.floor_char_boundary(REASON_MAX)];
                in_time(maintenance::drain(self.agent, None, Some(self.id), reason)).await??;
            }
        }
        if overrides.weight != current.weight {
            in_time(maintenance::set_weight(self.agent, None, self.id, overrides.weight)).await??;
        }

        self.record.inherited = None;
        Ok(is_held)
    }

    /// A service with an operator's drain or weight is left to its lease, so that both outlast a restart of the container.
    /// So is that of a crashed container, because a deregistration would tell the cluster that it was retired on purpose.
    async fn remove(&mut self, found: &Found) -> Result {
        let is_news = self.record.state.take().is_some();
        let crash = match self.record.end {
            Some(End::Crash(code)) => Some(format!("the container has exited with code {code}")),
            Some(End::Requested) | None => None,
        };

        if (found.overrides.is_empty() && crash.is_none()) || self.record.inherited.is_some() {
            in_time(services::deregister(self.agent, self.id)).await?;
            *self.record = Record::default();
            self.log(None, "removed");
        } else if is_news || !found.is_failing {
            let reason = crash.unwrap_or_else(|| "the container has ended".to_owned());
            self.report(STATE_CHECK, Err(reason.clone())).await?;

            let kept = match found.overrides {
                Overrides { weight: Some(_), .. } => "; keeping the weight",
                Overrides { drain: Some(_), .. } => "; keeping the drain",
                _ => "",
            };
            self.log(None, &format!("{reason}{kept}"));
        }
        Ok(())
    }

    /// Keeps a service of an earlier run as it is.
    async fn keep(&mut self, found: &Found) -> Result {
        if !self.is_report_due() {
            return Ok(());
        }
        if !found.is_failing {
            self.report(STATE_CHECK, Ok(())).await?;
        }
        self.renew().await
    }

    async fn register(&mut self, wanted: &Wanted, is_held: bool) -> Result {
        let Lease { name, ttl } = self.lease;
        let mut settings = wanted.service.clone();
        settings.meta.insert(CONTAINER_KEY.to_owned(), wanted.container_id.clone());

        for (name, remove_after) in [(STATE_CHECK, Duration::ZERO), (name.as_str(), *ttl * REMOVAL_TTLS)] {
            let mut check = CheckSettings::default();
            check.name = name.to_owned();
            check.ttl = (*ttl).into();
            check.remove_after = remove_after.into();
            settings.checks.push(check);
        }
        if is_held {
            let mut check = CheckSettings::default();
            (check.name, check.tcp) = (RENAME_CHECK.to_owned(), NO_ADDRESS.to_owned());
            settings.checks.push(check);
        }

        in_time(services::register(self.agent, &settings)).await?;
        self.record.owner = Some(wanted.container_id.clone());
        Ok(())
    }

    fn is_report_due(&self) -> bool {
        self.record.reported_at.is_none_or(|time| time.elapsed() >= self.lease.ttl / REPORTS_PER_TTL)
    }

    async fn renew(&mut self) -> Result {
        self.report(&self.lease.name, Ok(())).await?;
        self.record.reported_at = Some(Instant::now());
        Ok(())
    }

    async fn report(&self, check: &str, result: std::result::Result<(), String>) -> Result {
        in_time(services::report(self.agent, self.id, Some(check), result)).await
    }

    fn log(&mut self, wanted: Option<&Wanted>, text: &str) {
        self.out.line(with_time(&escape_control(format!("{}: {text}", subject(self.id, wanted)))));
    }
}

fn subject(id: &str, wanted: Option<&Wanted>) -> String {
    match wanted {
        Some(wanted) => format!("container '{}', service '{id}'", wanted.container),
        None => format!("service '{id}'"),
    }
}

async fn in_time<T>(call: impl Future<Output = std::result::Result<T, CallError>>) -> Result<T> {
    Ok(timeout(TIMEOUT, call).await.map_err(|_| AgentError::Timeout)??)
}
