//! An application that its agent deploys: the script, the version on the disk, and the agent's record of it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::deploy::{Deployment, Failure, Intent, Plan, Stage, read_intents, read_plans};
use serfdom_discovery::local::actions::CheckKey;
use serfdom_discovery::local::services::{DeployJob, DeployRecords};
use serfdom_discovery::local::state::Local;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_discovery::view::View;
use serfdom_proto::serf::trust::PLAN_PREFIX;
use serfdom_proto::serf::{Node, Status};
use serfdom_proto::swim::{Instant, Name, Rng};

use super::attempts::{Condition, Endpoint, PORT, Place};
use super::plant::Plant;

pub(super) const SERVICE: &str = "web";
const CACHE: &str = "cache";
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

/// How a version fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flaw {
    /// The script fails before it touches the application.
    NoDownload,
    ScriptHangs,
    NeverStarts,
    Dies {
        after: Duration,
    },
    /// A supervisor starts it again after each crash.
    Crashes {
        after: Duration,
        pause: Duration,
    },
    KillsMachine {
        after: Duration,
    },
}

#[derive(Default)]
pub(super) struct Application {
    /// With a drain time, its other settings are the agent's defaults. Otherwise they are quick.
    pub(super) drain_time: Option<Duration>,
    /// Whether its check only runs every five minutes.
    pub(super) is_rarely_checked: bool,
    /// When a cache on another machine restarts. With that, the service has a check of it.
    pub(super) cache_restart: Option<Range<Instant>>,
    /// By version. A change only affects later installations.
    pub(super) flaws: Vec<(&'static str, Flaw)>,
    /// Whether the script fails for every version.
    pub(super) is_broken: bool,
    /// `None` for a random time of up to 4 s.
    pub(super) script_time: Option<Duration>,
    /// The time from the end of the script until it listens.
    pub(super) start_time: Duration,
    /// Whether it gives errors for a second, soon after each start.
    pub(super) stumbles: bool,
    /// When it fails whatever its version.
    pub(super) outages: Vec<(Range<Instant>, Condition)>,

    /// Empty for the version of the machine's image.
    pub(super) version: String,
    /// The flaw of that version, and when it began to listen.
    pub(super) flaw: Option<Flaw>,
    listens_at: Instant,
    /// Whether a script has begun, and has not succeeded. The checks can't always tell.
    pub(super) is_half_installed: bool,
    pub(super) is_script_running: bool,

    /// What the agent has last read from its node, and the stamps of those values.
    pub(super) plan: Plan,
    pub(super) intent: Option<Intent>,
    stamps: Vec<u64>,
    /// The catalog from which its agent's last question was answered.
    answered: Option<Arc<Catalog>>,
    records: DeployRecords,
    /// With the time of its end.
    job: Option<(Instant, DeployJob)>,
}

/// `None` while the node has no values.
pub(super) fn stored(node: &Node) -> Option<(Plan, Option<Intent>)> {
    let entries = node.values(PLAN_PREFIX).ok()?;
    let values: Vec<_> = entries
        .filter_map(|entry| Some((str::from_utf8(entry.key.as_bytes()).ok()?, entry.value.as_deref()?)))
        .collect();
    let plan = read_plans(values.iter().copied()).remove(SERVICE).unwrap_or_default();
    Some((plan, read_intents(values).remove(SERVICE)))
}

/// How long the node has listed a member as failed.
pub(super) fn down_for(node: &Node, member: &Name, now: Instant) -> Option<Duration> {
    node.member(member.as_bytes()).filter(|it| it.status == Status::Failed)?;
    Some(now.since(node.condition(member.as_bytes())?.since))
}

impl Application {
    pub(super) fn service(&self) -> Value {
        let mut service =
            json!({"name": SERVICE, "port": PORT, "deploy": "install", "checks": [{"every": "1s"}]});
        if let Some(drain_time) = self.drain_time {
            let every = if self.is_rarely_checked { "5m" } else { "5s" };
            let check = |name| json!({"name": name, "tcp": "localhost", "every": every, "timeout": "5s", "default_falls": 3});
            let names = ["http"].into_iter().chain(self.cache_restart.is_some().then_some(CACHE));
            service["checks"] = names.map(check).collect();
            service["drain_time"] = format!("{}s", drain_time.as_secs()).into();
            service["health_timeout"] = "2m".into();
        }
        service
    }

    pub(super) fn target(&self, key: &CheckKey, now: Instant) -> Endpoint {
        let is_port_closed = self.condition(now) == Condition::Closed;
        let (condition, place) = match &self.cache_restart {
            _ if key.service.is_none() => (Condition::Up, Place::Local),
            Some(time) if key.name == CACHE && time.contains(&now) => (Condition::Closed, Place::Remote),
            Some(_) if key.name == CACHE => (Condition::Up, Place::Remote),
            _ => (self.condition(now), Place::Local),
        };
        Endpoint { condition, place, is_port_closed }
    }

    pub(super) fn condition(&self, now: Instant) -> Condition {
        let age = now.since(self.listens_at);
        let has_crashed = match self.flaw {
            Some(Flaw::NeverStarts) => true,
            Some(Flaw::Dies { after }) => age >= after,
            Some(Flaw::Crashes { after, pause }) => {
                age.as_millis() % (after + pause).as_millis() >= after.as_millis()
            }
            _ => false,
        };

        if self.is_script_running || now < self.listens_at || has_crashed {
            Condition::Closed
        } else if self.stumbles && age.as_secs() == 3 {
            Condition::Errors
        } else {
            let outage = self.outages.iter().find(|(time, _)| time.contains(&now));
            outage.map_or(Condition::Up, |(_, condition)| *condition)
        }
    }

    pub(super) fn kills_machine(&self, now: Instant) -> bool {
        matches!(self.flaw, Some(Flaw::KillsMachine { after }) if now >= self.listens_at + after)
    }

    /// The script of the last agent has ended with it.
    pub(super) fn start(&mut self, local: &mut Local, plant: Option<Plant>, run: u32, now: Instant) {
        (self.job, self.is_script_running) = (None, false);
        self.stamps.clear();
        if plant == Some(Plant::ForgetsFailedDeploy) {
            self.records.values_mut().for_each(|record| record.error = None);
        }
        local.restore_deploys(self.records.clone(), run, now);
    }

    /// Does the work of the agent's tasks that follow the values and the catalog.
    pub(super) fn follow_cluster(
        &mut self,
        local: &mut Local,
        view: &mut View,
        node: &Node,
        plant: Option<Plant>,
        now: Instant,
    ) {
        let Ok(entries) = node.values(PLAN_PREFIX) else { return };
        let certainty = node.knowledge(now).values;
        let stamps: Vec<u64> = entries.map(|entry| entry.stamp).chain([certainty as u64]).collect();

        if stamps != self.stamps {
            (self.plan, self.intent) = stored(node).expect("the node has values");
            self.stamps = stamps;

            let plan = (plant != Some(Plant::IgnoresPlans)).then(|| self.plan.clone());
            let intent = self.intent.clone().filter(|_| plant != Some(Plant::IgnoresIntents));
            local.set_plans(plan.map(|it| (SERVICE.to_owned(), it)).into_iter().collect(), certainty);
            local.set_intents(intent.map(|it| (SERVICE.to_owned(), it)).into_iter().collect());
        }

        if local.has_deploy_question() && node.knowledge(now).services.is_whole() {
            let catalog = view.catalog();
            let is_new =
                self.answered.replace(catalog.clone()).is_none_or(|last| !Arc::ptr_eq(&last, &catalog));
            if is_new || local.awaits_deploy_answer() {
                local.answer_deploys(&catalog, |member| down_for(node, member, now));
            }
        }
    }

    pub(super) fn work(
        &mut self,
        local: &mut Local,
        is_disk_full: bool,
        plant: Option<Plant>,
        rng: &mut Rng,
        now: Instant,
    ) {
        for job in local.take_deploy_jobs() {
            assert!(self.job.is_none(), "two jobs of one service");
            if is_disk_full {
                local.finish_deploy_job(SERVICE, Err(Failure::new("no space left on device")), now);
                continue;
            }
            self.records.insert(job.key(), job.work.record.clone());
            self.is_script_running = job.work.script.is_some();
            self.is_half_installed |= self.is_script_running;
            let duration = match &job.work.script {
                None => rng.duration(SECOND / 4),
                Some(_) if self.flaw_of(&job.work.record.version) == Some(Flaw::ScriptHangs) => {
                    SCRIPT_TIMEOUT
                }
                Some(_) => self.script_time.unwrap_or_else(|| rng.duration(4 * SECOND)),
            };
            self.job = Some((now + duration, job));
        }

        let is_stopped = self.is_script_running && !local.superseded_scripts().is_empty();
        if let Some((_, job)) = self.job.take_if(|(end, _)| *end <= now || is_stopped) {
            let (flaw, version) = (self.flaw_of(&job.work.record.version), job.work.record.version);
            let fails =
                is_stopped || self.is_broken || matches!(flaw, Some(Flaw::NoDownload | Flaw::ScriptHangs));

            let mut result = Ok(String::new());
            if job.work.script.is_some() && fails {
                result = Err(Failure::new("exit status 3"));
            } else if job.work.script.is_some() {
                (self.flaw, self.listens_at) = (flaw, now + self.start_time);
                (self.version, self.is_half_installed) = (version, false);
            }
            self.is_script_running = false;
            local.finish_deploy_job(SERVICE, result, now);
        }

        if plant == Some(Plant::RunsScriptEarly) {
            let deployment = local.services().announced(SERVICE).and_then(|service| Deployment::of(&service));
            self.is_script_running |=
                self.job.is_some() && deployment.is_some_and(|it| it.stage == Stage::Running);
        }
    }

    pub(super) fn flaw_of(&self, version: &str) -> Option<Flaw> {
        self.flaws.iter().find(|(own, _)| *own == version).map(|(_, flaw)| *flaw)
    }

    /// The version for which the agent has last started its script.
    pub(super) fn tried_version(&self) -> Option<&str> {
        self.records.values().next().map(|record| record.version.as_str())
    }
}
