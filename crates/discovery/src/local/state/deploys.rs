//! The calls for [deploys](crate::deploy). [`Local::poll`] must follow each change.

use std::time::Duration;

use serfdom_proto::serf::Certainty;
use serfdom_proto::swim::{Instant, Name};

use super::{Local, Phase};
use crate::catalog::Catalog;
use crate::check::port::{CLOSE_WATCH_INTERVAL, WATCH_INTERVAL};
use crate::deploy::{Failure, Intents, Plans, Progress, Release, Request};
use crate::local::services::{DeployJob, DeployRecords};
use crate::service::Service;

impl Local {
    /// Restores the deploy records of the last run. Call it before [`Self::first_member_state`]. `run` is a
    /// random number that identifies this run of the agent.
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

    /// How often to ask the kernel for the listeners.
    pub fn watch_interval(&self) -> Duration {
        if self.services.needs_close_watch() { CLOSE_WATCH_INTERVAL } else { WATCH_INTERVAL }
    }

    /// Sets the plans from the shared values. `certainty` tells how far those values can be trusted.
    pub fn set_plans(&mut self, plans: Plans, certainty: Certainty) {
        self.services.set_plans(plans, certainty);
    }

    /// Sets the latest deploy of each service. Call it together with [`Self::set_plans`].
    pub fn set_intents(&mut self, intents: Intents) {
        self.services.set_intents(intents);
    }

    /// Whether [`Self::answer_deploys`] must follow each change of the catalog. That is only so during a deploy.
    pub fn has_deploy_question(&self) -> bool {
        self.services.deploy_questions().next().is_some()
    }

    /// Whether such a question has no answer yet, so that it can't wait for a change of the catalog.
    pub fn awaits_deploy_answer(&self) -> bool {
        self.services.deploy_questions().any(|is_answered| !is_answered)
    }

    /// Applies the [rule](crate::deploy::rule) to the catalog. `down_for` tells how long a member has been failed.
    pub fn answer_deploys(&mut self, catalog: &Catalog, down_for: impl Fn(&Name) -> Option<Duration>) {
        self.services.answer_deploys(catalog, down_for);
    }

    /// The script that the deploy bridge runs for the service with this ID, in place of a job's command.
    #[doc(hidden)]
    pub fn root_script(&self, id: &str) -> Option<String> {
        self.services.root_script(id)
    }

    /// The scripts that [`Self::request_release`] would have the deploy bridge run, each with its instance and its `timeout`.
    #[doc(hidden)]
    pub fn root_scripts_needed(
        &self,
        service: &str,
        release: &Release,
        request: &Request,
    ) -> Vec<(String, Service, Duration)> {
        self.services.root_scripts_needed(service, release, request)
    }

    /// Requests a release for the instances of the service with this name. Repeat the call to follow its progress.
    pub fn request_release(
        &mut self,
        service: &str,
        release: &Release,
        request: &Request,
        now: Instant,
    ) -> Progress {
        if self.phase != Phase::Running {
            return Progress::Working("waiting for its agent to restart".to_owned());
        }
        self.services.install(service, release, request, now)
    }

    /// The work that the last [`Self::poll`] has found. Each service has one job at a time.
    pub fn take_deploy_jobs(&mut self) -> Vec<DeployJob> {
        self.services.take_deploy_jobs()
    }

    /// The IDs of the services whose script the caller must end. Their jobs then fail.
    pub fn superseded_scripts(&self) -> &[String] {
        self.services.superseded_scripts()
    }

    /// Takes the result of the job of the service with this ID. A success has the end of the script's output.
    pub fn finish_deploy_job(&mut self, id: &str, result: Result<String, Failure>, now: Instant) {
        self.services.end_deploy_job(id, result, now);
    }
}
