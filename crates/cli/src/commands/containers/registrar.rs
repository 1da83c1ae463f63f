//! Makes the services of the agent equal to a plan.
//!
//! Each service has two checks with a `ttl`. One has the state of the container: drains stay the operator's. The other
//! is a lease, which removes the service after the end of the command. Its name marks the services of one engine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serfdom_client::remote::services::{self, CheckSettings, ServiceSettings};
use serfdom_client::remote::{CallError, health};
use serfdom_client::{Client, Error, TIMEOUT};
use tokio::time::timeout;
use xxhash_rust::xxh64::xxh64;

use super::container::State;
use super::plan::{Plan, Wanted};
use super::problems::Problems;
use crate::output::{Output, escape_control, with_time};

const STATE_CHECK: &str = "container";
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
}

type Result<T = ()> = std::result::Result<T, AgentError>;

pub(super) struct Registrar {
    lease: Lease,
    started_at: Instant,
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
    /// `None` while no container is known.
    state: Option<State>,
    reported_at: Option<Instant>,
    rejected_at: Option<Instant>,
    rejection: Problems,
}

/// A service as the agent has it.
#[derive(Clone, Copy, Default)]
struct Found {
    has_lease: bool,
    is_drained: bool,
    has_weight_override: bool,
    /// Whether one of the two checks fails.
    is_failing: bool,
}

impl Registrar {
    pub(super) fn new(socket: &str, ttl: Duration) -> Self {
        // `/var/run` is a link to `/run`.
        let hash = xxh64(socket.trim_start_matches("/var").as_bytes(), 0);
        let lease = Lease { name: format!("watcher-{:08x}", hash >> 32), ttl };
        Self { lease, started_at: Instant::now(), records: BTreeMap::new() }
    }

    /// Sends the differences, and the reports that are due. A rejection concerns only its service, and is no error.
    pub(super) async fn apply(&mut self, agent: &Client, plan: &Plan, out: &mut Output) -> Result {
        let all = self.services_of(agent).await?;
        let own = all.iter().filter(|(_, found)| found.has_lease).map(|(id, _)| id);
        let left_over = own.filter(|id| !plan.services.contains_key(*id));

        // Taking a service out is more urgent than adding one.
        let mut ids: Vec<_> = left_over.chain(plan.services.keys()).collect();
        ids.sort_by_key(|id| plan.services.get(*id).is_some_and(|wanted| wanted.state == State::Ready));
        self.records.retain(|id, _| all.contains_key(id) || plan.services.contains_key(id));

        for id in ids {
            let (wanted, found) = (plan.services.get(id), all.get(id).copied());
            let record = self.records.entry(id.clone()).or_default();
            let is_same_state = record.state == wanted.map(|wanted| wanted.state);
            if is_same_state && record.rejected_at.is_some_and(|time| time.elapsed() < RETRY_INTERVAL) {
                continue;
            }

            let has_ended = plan.is_complete || record.state.is_some();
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
                    error @ (AgentError::ForeignId | AgentError::Call(CallError::Client(Error::Agent(_)))),
                ) => {
                    record.rejected_at = Some(Instant::now());
                    record.rejection.set([format!("{}: {error}", subject(id, wanted))]);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) fn rejections(&self) -> impl Iterator<Item = String> {
        self.records.values().flat_map(|record| record.rejection.current())
    }

    async fn services_of(&self, agent: &Client) -> Result<BTreeMap<String, Found>> {
        let mut services = BTreeMap::<_, Found>::new();
        for item in in_time(health::of_member(agent, None)).await? {
            let Some(id) = item.service_id.clone() else { continue };
            let check = item.check.as_deref().unwrap_or_default();

            let found = services.entry(id).or_default();
            found.has_lease |= check == self.lease.name;
            found.is_drained |= item.is_drain();
            found.has_weight_override |= item.weight_override.is_some();
            found.is_failing |= item.is_failing() && (check == self.lease.name || check == STATE_CHECK);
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
    async fn follow(&mut self, wanted: &Wanted, found: Option<Found>) -> Result {
        let is_ready = wanted.state == State::Ready;
        let is_news = self.record.state.replace(wanted.state) != Some(wanted.state);
        if found.is_some_and(|found| !found.has_lease) {
            return Err(AgentError::ForeignId);
        }

        // A registration passes at first, so it must wait until the container is ready.
        if is_ready && (found.is_none() || self.record.registered.as_ref() != Some(&wanted.service)) {
            self.register(&wanted.service).await?;
            self.log(
                Some(wanted),
                &format!("registered as '{}' at {}", wanted.service.name, wanted.endpoint),
            );
        } else if is_news {
            self.log(Some(wanted), &wanted.state.to_string());
        }

        let Some(found) = found else { return Ok(()) };
        if is_news || found.is_failing == is_ready || self.is_report_due() {
            let result = if is_ready { Ok(()) } else { Err(format!("the container is {}", wanted.state)) };
            self.report(STATE_CHECK, result).await?;
            self.renew().await?;
        }
        Ok(())
    }

    /// A service with an operator's drain or weight is left to its lease, so that both outlast a restart of the container.
    async fn remove(&mut self, found: Found) -> Result {
        let is_news = self.record.state.take().is_some();
        if !found.is_drained && !found.has_weight_override {
            in_time(services::deregister(self.agent, self.id)).await?;
            self.log(None, "removed");
        } else if is_news || !found.is_failing {
            self.report(STATE_CHECK, Err("the container has ended".to_owned())).await?;
            let kept = if found.has_weight_override { "weight" } else { "drain" };
            self.log(None, &format!("the container has ended; keeping the {kept}"));
        }
        Ok(())
    }

    /// Keeps a service of an earlier run as it is.
    async fn keep(&mut self, found: Found) -> Result {
        if !self.is_report_due() {
            return Ok(());
        }
        if !found.is_failing {
            self.report(STATE_CHECK, Ok(())).await?;
        }
        self.renew().await
    }

    async fn register(&mut self, service: &ServiceSettings) -> Result {
        let Lease { name, ttl } = self.lease;
        let mut settings = service.clone();
        for (name, remove_after) in [(STATE_CHECK, Duration::ZERO), (name.as_str(), *ttl * REMOVAL_TTLS)] {
            let mut check = CheckSettings::default();
            check.name = name.to_owned();
            check.ttl = (*ttl).into();
            check.remove_after = remove_after.into();
            settings.checks.push(check);
        }

        in_time(services::register(self.agent, &settings)).await?;
        self.record.registered = Some(service.clone());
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
