//! An application that its agent deploys: the script, the version on the disk, and the agent's record of it.

use serde_json::{Value, json};
use serfdom_discovery::deploy::{Deployment, Failure, Plan, Stage, read_plans};
use serfdom_discovery::local::services::{DeployJob, DeployRecords};
use serfdom_discovery::local::state::Local;
use serfdom_discovery::testing::formats::SECOND;
use serfdom_proto::serf::Node;
use serfdom_proto::serf::trust::PLAN_PREFIX;
use serfdom_proto::swim::{Instant, Rng};

use super::plant::Plant;

pub(super) const SERVICE: &str = "web";
/// The script of such a version fails, and the other one installs an application that doesn't start.
pub(super) const BAD_VERSIONS: [&str; 2] = ["bad-script", "bad-start"];

#[derive(Default)]
pub(super) struct Application {
    /// Empty for the version of the machine's image.
    pub(super) version: String,
    /// Whether a script has begun, and has not succeeded. The checks can't always tell.
    pub(super) is_half_installed: bool,
    pub(super) is_script_running: bool,
    /// What the agent has last read from its node.
    pub(super) plan: Plan,
    records: DeployRecords,
    /// With the time of its end.
    job: Option<(Instant, DeployJob)>,
}

/// `None` while the node has no values.
pub(super) fn plan_of(node: &Node) -> Option<Plan> {
    let entries = node.values(PLAN_PREFIX).ok()?;
    let pairs = entries
        .filter_map(|entry| Some((str::from_utf8(entry.key.as_bytes()).ok()?, entry.value.as_deref()?)));
    Some(read_plans(pairs).remove(SERVICE).unwrap_or_default())
}

impl Application {
    pub(super) fn service() -> Value {
        json!({"name": SERVICE, "port": 80, "deploy": "install", "checks": [{"every": "1s"}]})
    }

    pub(super) fn is_up(&self) -> bool {
        !self.is_script_running && self.version != BAD_VERSIONS[1]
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
                local.end_deploy_job(SERVICE, Err(Failure::new("no space left on device")), now);
                continue;
            }
            self.records.insert(job.key(), job.work.record.clone());
            self.is_script_running = job.work.script.is_some();
            self.is_half_installed |= self.is_script_running;
            self.job =
                Some((now + rng.duration(if self.is_script_running { 4 * SECOND } else { SECOND / 4 }), job));
        }

        if let Some((_, job)) = self.job.take_if(|(end, _)| *end <= now) {
            let mut result = Ok(());
            if job.work.script.is_some() && job.work.record.version == BAD_VERSIONS[0] {
                result = Err(Failure::new("exit status 3"));
            } else if job.work.script.is_some() {
                (self.version, self.is_half_installed) = (job.work.record.version, false);
            }
            self.is_script_running = false;
            local.end_deploy_job(SERVICE, result, now);
        }

        if plant == Some(Plant::RunsScriptEarly) {
            let deployment = local.services().announced(SERVICE).and_then(|service| Deployment::of(&service));
            self.is_script_running |=
                self.job.is_some() && deployment.is_some_and(|it| it.stage == Stage::Running);
        }
    }
}
