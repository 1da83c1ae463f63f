//! An application that its agent deploys: the script, the version on the disk, and the agent's record of it.

use std::time::Duration;

use serde_json::{Value, json};
use serfdom_discovery::deploy::{Deployment, Failure, Intent, Plan, Stage, read_intents, read_plans};
use serfdom_discovery::local::services::{DeployJob, DeployRecords};
use serfdom_discovery::local::state::Local;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Node;
use serfdom_proto::serf::trust::PLAN_PREFIX;
use serfdom_proto::swim::{Instant, Rng};

use super::plant::Plant;

pub(super) const SERVICE: &str = "web";
const FAILS_TO_INSTALL: &str = "bad-script";
const HANGS: &str = "bad-hang";
const NEVER_STARTS: &str = "bad-start";
const DIES: &str = "bad-later";
pub(super) const BAD_VERSIONS: [&str; 4] = [FAILS_TO_INSTALL, HANGS, NEVER_STARTS, DIES];
/// How long the version [`DIES`] runs at most.
pub(super) const LIFETIME_MAX: Duration = Duration::from_secs(3);
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Application {
    /// Empty for the version of the machine's image.
    pub(super) version: String,
    /// Whether a script has begun, and has not succeeded. The checks can't always tell.
    pub(super) is_half_installed: bool,
    pub(super) is_script_running: bool,
    /// Whether the script fails for every version.
    pub(super) is_broken: bool,
    dies_at: Option<Instant>,
    /// What the agent has last read from its node.
    pub(super) plan: Plan,
    records: DeployRecords,
    /// With the time of its end.
    job: Option<(Instant, DeployJob)>,
}

/// `None` while the node has no values.
pub(super) fn plan_of(node: &Node) -> Option<Plan> {
    Some(read_plans(values(node)?).remove(SERVICE).unwrap_or_default())
}

pub(super) fn intent_of(node: &Node) -> Option<Intent> {
    read_intents(values(node)?).remove(SERVICE)
}

fn values(node: &Node) -> Option<impl Iterator<Item = (&str, &[u8])>> {
    let entries = node.values(PLAN_PREFIX).ok()?;
    Some(
        entries
            .filter_map(|entry| Some((str::from_utf8(entry.key.as_bytes()).ok()?, entry.value.as_deref()?))),
    )
}

impl Application {
    pub(super) fn service() -> Value {
        json!({"name": SERVICE, "port": 80, "deploy": "install", "checks": [{"every": "1s"}]})
    }

    pub(super) fn is_up(&self, now: Instant) -> bool {
        !self.is_script_running && self.version != NEVER_STARTS && self.dies_at.is_none_or(|time| now < time)
    }

    /// The script of the last agent has ended with it.
    pub(super) fn start(&mut self, local: &mut Local, plant: Option<Plant>, run: u32, now: Instant) {
        (self.job, self.is_script_running) = (None, false);
        if plant == Some(Plant::ForgetsFailedDeploy) {
            self.records.values_mut().for_each(|record| record.error = None);
        }
        local.restore_deploys(self.records.clone(), run, now);
    }

    pub(super) fn work(
        &mut self,
        local: &mut Local,
        node: &Node,
        is_disk_full: bool,
        plant: Option<Plant>,
        rng: &mut Rng,
        now: Instant,
    ) {
        if let Some(plan) = plan_of(node) {
            let plans = (plant != Some(Plant::IgnoresPlans)).then(|| (SERVICE.to_owned(), plan.clone()));
            local.set_plans(plans.into_iter().collect(), node.knowledge(now).values);
            self.plan = plan;
        }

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
                Some(_) if job.work.record.version == HANGS => SCRIPT_TIMEOUT,
                Some(_) => rng.duration(4 * SECOND),
            };
            self.job = Some((now + duration, job));
        }

        let is_stopped = self.is_script_running && !local.superseded_scripts().is_empty();
        if let Some((_, job)) = self.job.take_if(|(end, _)| *end <= now || is_stopped) {
            let version = job.work.record.version;
            let fails = is_stopped || self.is_broken || [FAILS_TO_INSTALL, HANGS].contains(&version.as_str());

            let mut result = Ok(String::new());
            if job.work.script.is_some() && fails {
                result = Err(Failure::new("exit status 3"));
            } else if job.work.script.is_some() {
                self.dies_at = (version == DIES).then(|| now + rng.duration(LIFETIME_MAX));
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
}
