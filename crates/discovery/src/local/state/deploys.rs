//! The calls for [deploys](crate::deploy). [`Local::poll`] must follow each change.

use serfdom_proto::serf::Certainty;
use serfdom_proto::swim::Instant;

use super::{Local, Phase};
use crate::deploy::{Failure, Plans, Progress, Release};
use crate::local::services::{DeployJob, DeployRecords};

impl Local {
    /// Takes what the last run has stored. It must precede the first member state. `run` is a random number.
    pub fn restore_deploys(&mut self, records: DeployRecords, run: u32, now: Instant) {
        self.services.restore_deploys(records, run, now);
    }

    /// The ID of the run that the node must start with. `None` if no service has a `deploy` command.
    pub fn deploy_run(&self) -> Option<u32> {
        self.services.deploy_run()
    }

    /// Whether a stop of the agent would interrupt a deploy.
    pub fn runs_deploy_command(&self) -> bool {
        self.services.runs_deploy_command()
    }

    /// `certainty` is that of the shared values.
    pub fn set_plans(&mut self, plans: Plans, certainty: Certainty) {
        self.services.set_plans(plans, certainty);
    }

    /// Requests a release for the instances of the service with this name. Repeat the call to follow its progress.
    pub fn install(&mut self, service: &str, release: &Release) -> Progress {
        if self.phase != Phase::Running {
            return Progress::Working("waiting for its agent to restart".to_owned());
        }
        self.services.install(service, release)
    }

    /// The work that the last [`Self::poll`] has found. Each service has one job at a time.
    pub fn take_deploy_jobs(&mut self) -> Vec<DeployJob> {
        self.services.take_deploy_jobs()
    }

    /// Takes the result of the job of the service with this ID.
    pub fn end_deploy_job(&mut self, id: &str, result: Result<(), Failure>, now: Instant) {
        self.services.end_deploy_job(id, result, now);
    }
}
