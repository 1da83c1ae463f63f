//! Gathers the facts from which [`assess`] makes the list of problems, and serves that list to the doctor and the metrics.

mod announcement;
mod listeners;
pub(super) mod own;

use std::sync::Arc;

use serfdom::proto::serf::Readiness;
use serfdom::trust::{TrustError, VerifiedMember};
use serfdom::{Member, Status};
use serfdom_client::message::DoctorResponse;
use serfdom_client::remote::problems::Problem;
use serfdom_discovery::local::actions::Omission;
use serfdom_discovery::problems::findings::is_finding;
use serfdom_discovery::problems::{Facts, Roles, assess};
use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};

use super::Core;
use crate::doctor;
use crate::history::CheckErrors;
use crate::model::trust::key_fingerprints;
use crate::problems::Source;
use crate::telemetry::cluster::ClusterView;

impl Core {
    /// The current problems, errors first.
    pub(crate) async fn problems(self: &Arc<Self>, errors: CheckErrors) -> Result<Vec<Problem>, JoinError> {
        self.with_facts(errors, |_, facts| assess(facts).into_iter().map(Problem::from).collect()).await
    }

    /// All metrics for Prometheus.
    pub async fn metrics_page(self: &Arc<Self>) -> Result<String, JoinError> {
        let page = |core: &Self, facts: &Facts| {
            let mut cluster = ClusterView::of(facts, core.serf.values().digest());
            cluster.failing_files =
                core.template_failures.by_file().into_iter().map(|(file, _)| file).collect();
            core.telemetry.page(cluster, facts)
        };
        self.with_facts(CheckErrors::Omitted, page).await
    }

    /// Probes one address, or the members if it is empty, and adds the problems that concern them.
    pub(crate) async fn diagnose(self: &Arc<Self>, address: String) -> Result<DoctorResponse, JoinError> {
        let doctor = self.doctor.lock().await;
        // Boxed, because each caller would otherwise reserve the memory for all probes.
        let mut report = Box::pin(doctor::examine(&doctor, &self.serf, &address)).await;

        self.examine_disk(true).await;
        if address.is_empty() {
            self.serf.wait_for_readiness(Readiness::HasState).await;
        }
        let local = self.name().to_string();
        let add_problems = move |_: &Self, facts: &Facts| {
            let found = assess(facts).into_iter().filter(|problem| is_finding(problem, &local, &address));
            let (own, others): (Vec<_>, Vec<_>) =
                found.map(|it| Problem::from(it).finding()).partition(|it| it.node == local.as_str());
            // The probes of a revoked node would blame the healthy members.
            if facts.is_revoked {
                report.findings.clear();
            }
            report.findings = [own, report.findings, others].concat();
            report
        };
        self.with_facts(CheckErrors::Included, add_problems).await
    }

    /// Ends the problems about a service that is gone.
    pub(crate) fn forget_service(&self, name: &str) {
        self.history.record_retirement(name);
        self.reports().set(Source::Omitted(Omission::Service(name.to_owned())), None);
    }

    /// Gathers all facts on another thread. It doesn't wait for the cluster, so an agent that cannot join has them too.
    async fn with_facts<T: Send + 'static>(
        self: &Arc<Self>,
        errors: CheckErrors,
        work: impl FnOnce(&Self, &Facts) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        /// One at a time limits the threads and the memory.
        static TURN: Mutex<()> = Mutex::const_new(());

        tokio::join!(self.review_disk(), self.review_listeners());
        let turn = TURN.lock().await;
        let (core, catalog) = (self.clone(), self.catalog.current().await);

        spawn_blocking(move || {
            let _turn = turn;
            let mut facts = core.node_facts();
            facts.shows_secrets = errors == CheckErrors::Included;
            facts.shows_check_errors = errors != CheckErrors::Omitted;
            facts.survey = core.catalog.survey(&catalog);
            facts.affected = core.affected(&facts.survey, errors);
            facts.knowledge.services = catalog.knowledge().services;
            facts.catalog = catalog;
            facts.plans = core.plans();
            facts.intents = super::local::deploys::intents_of(core.node()).unwrap_or_default();
            facts.roles = core.roles(&facts);
            facts.is_revoked = core.serf.keys().is_refused_as_revoked()
                || facts
                    .roles
                    .as_ref()
                    .is_some_and(|roles| roles.status.revoked.contains(&roles.status.own.id));
            core.history.add_to(&mut facts);
            work(&core, &facts)
        })
        .await
    }

    /// The facts that need no catalog.
    fn node_facts(&self) -> Facts {
        let mut facts = self.own_facts();
        self.serf.inspect(|node, now| facts.read_node(node, now));
        facts.members = self.serf.members();
        facts.locality = self.catalog.locality();
        facts.values = self.values.status();
        facts.has_data_dir = self.data_dir.is_some();
        facts.incidents = self.telemetry.incidents(&self.serf.stats());
        facts.lost_address = self.serf.lost_address();
        facts
    }

    fn roles(&self, facts: &Facts) -> Option<Roles> {
        let status = self.serf.trust().status()?;
        let live = facts.members.iter().filter(|member| member.status == Status::Alive);
        let left = facts.members.iter().filter(|member| member.status == Status::Left);
        let signer = |member: &Member| match self.serf.trust().member(&member.name)? {
            Ok(VerifiedMember { invitation, .. }) | Err(TrustError::Revoked(invitation)) => {
                Some((member.name.clone(), invitation))
            }
            Err(_) => None,
        };
        Some(Roles {
            signers: left.filter_map(signer).collect(),
            keys: key_fingerprints(&self.serf, &status.intents),
            excluded: self.serf.keys().excluded_invitations(),
            members: live
                .filter_map(|it| Some((it.name.clone(), self.serf.trust().member(&it.name)?)))
                .collect(),
            status,
        })
    }
}
