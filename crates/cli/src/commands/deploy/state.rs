//! The versions of one service, as the agent lists them.

use serfdom_agent::command_line::{CollectTree, VecMap};
use serfdom_client::remote::deploys::{Deployment, GetPlan, Plan, Release, Stage};
use serfdom_client::remote::health::HealthStatus::{Failed, Leaving, Unreachable};
use serfdom_client::remote::services::{InstanceDocument, Selection, find};
use serfdom_client::remote::{if_supported, send};

use super::*;
use crate::table::for_people;

const NOT_READ: &str = "Error retrieving the versions";

pub(super) struct State {
    service: String,
    plan: Plan,
    /// An instance without a `deploy` command has no deployment.
    instances: Vec<(InstanceDocument, Option<Deployment>)>,
}

impl State {
    pub(super) async fn request(agent: &Client, service: &str) -> Result<Self> {
        let service = service.to_owned();
        let plan = async { if_supported(send::<GetPlan>(agent, &service).await) };
        let Some(plan) = services::request(NOT_READ, plan).await? else {
            return Err("Error: this agent is too old for `serf deploy`; upgrade it".into());
        };

        let selection = Selection::new(Some(service.clone()), Vec::new());
        let instances = services::request(NOT_READ, find(agent, &selection)).await?;
        let instances = instances.into_iter().map(|it| (it.clone(), it.deployment())).collect();
        Ok(Self { service, plan, instances })
    }

    pub(super) fn require_deploy_command(&self) -> Result {
        if !self.releases().is_empty() {
            return Ok(());
        }
        let service = escape_control(&self.service);
        Err(format!(
            "Error: no instance of '{service}' has a deploy command. Add \"deploy\": {{\"run\": \"COMMAND\"}} to the \
             service in the configuration of its agents, and reload them"
        )
        .into())
    }

    fn releases(&self) -> Vec<&Release> {
        self.instances.iter().filter_map(|(_, deployment)| Some(&deployment.as_ref()?.release)).collect()
    }

    pub(super) fn begin(&self, version: &str, now: u64) -> Release {
        self.plan.begin(version, &self.releases(), now)
    }

    pub(super) fn rollback_version(&self) -> Result<&str> {
        let missing = || {
            format!(
                "Error: the service has no earlier version; name one, as in `{}`",
                self.command("VERSION")
            )
        };
        Ok(self.plan.rollback_version(&self.releases()).ok_or_else(missing)?)
    }

    /// The version of a deploy that has begun after this one.
    pub(super) fn later_version(&self, release: &Release) -> Option<String> {
        let latest = self.plan.latest(&self.releases()).filter(|latest| release.yields_to(latest))?;
        Some(latest.version.clone())
    }

    pub(super) fn undo_command(&self, version: &str) -> Option<String> {
        self.plan.version_before(version).map(|before| self.command(before))
    }

    pub(super) fn is_running_anywhere(&self, version: &str) -> bool {
        self.instances.iter().any(|(_, deployment)| deployment.as_ref().is_some_and(|it| it.runs(version)))
    }

    /// The members with an instance that doesn't run a version, each with the reason if a deploy can't change that.
    pub(super) fn members_without(&self, version: &str) -> VecMap<String, Option<&'static str>> {
        let mut members = VecMap::new();
        for (instance, deployment) in &self.instances {
            let obstacle = match (deployment, instance.status()) {
                (Some(deployment), _) if deployment.runs(version) => continue,
                (None, _) => Some("its instance has no deploy command"),
                (_, Some(Failed | Leaving)) => Some("the member is down, and catches up at its next start"),
                (_, Some(Unreachable)) => Some("the member does not answer"),
                _ => None,
            };
            let known = members.entry(instance.node.clone()).or_insert(obstacle);
            *known = known.and(obstacle);
        }
        members
    }

    pub(super) fn members(&self) -> BTreeSet<String> {
        self.instances.iter().map(|(instance, _)| instance.node.clone()).collect_tree()
    }

    pub(super) fn command(&self, version: &str) -> String {
        format!("serf deploy {} {version}", shell_argument(&self.service, "SERVICE"))
    }

    pub(super) fn print(&self, out: &mut Output) -> Result {
        let Self { service, plan, instances } = self;
        let version = plan.release.as_ref().map(|release| release.version.as_str());
        let unfinished = plan.unfinished(&self.releases()).map(|release| release.version.as_str());

        let rows: Vec<_> =
            instances.iter().map(|(instance, deployment)| self.row(instance, deployment.as_ref())).collect();
        let heading: &[&str] =
            if out.is_terminal { &["NODE", "ID", "VERSION", "DEPLOY", "STATUS"] } else { &[] };
        let listed = instances.iter().map(|(it, _)| {
            json!({"node": it.node, "id": it.id, "version": it.version, "deploy": it.deploy, "status": it.status})
        });
        let document = json!({
            "service": service, "version": version, "previous": plan.previous, "unfinished": unfinished,
            "minimum": plan.minimum, "instances": Vec::from_iter(listed),
        });
        out.report(for_people(heading, &rows, out.colours), &document);
        out.line_unless_json(format!("\n{}", escape_control(self.summary(version, unfinished))));
        Ok(())
    }

    fn row(&self, instance: &InstanceDocument, deployment: Option<&Deployment>) -> Vec<Cell> {
        let is_behind =
            |own: &Release| self.plan.release.as_ref().is_some_and(|wanted| own.is_outdated_by(wanted));
        let (word, style) = match deployment {
            None => ("no command", Style::Dim),
            Some(Deployment { stage: Stage::Running, release }) if is_behind(release) => {
                ("behind", Style::Yellow)
            }
            Some(Deployment { stage: Stage::Running, .. }) => ("running", Style::Green),
            Some(Deployment { stage: Stage::Failed, .. }) => ("failed", Style::Red),
            Some(Deployment { stage, .. }) => (stage.as_str(), Style::Yellow),
        };
        vec![
            (&instance.node).into(),
            (&instance.id).into(),
            instance.version.clone().unwrap_or_else(|| "-".to_owned()).into(),
            Cell(word.to_owned().into(), style),
            Cell(instance.status.clone().into(), Style::of(instance.status())),
        ]
    }

    fn summary(&self, version: Option<&str>, unfinished: Option<&str>) -> String {
        let mut text = match (version, &self.plan.previous) {
            (Some(version), Some(previous)) => {
                format!("The service's version is {version}, and before that it was {previous}.")
            }
            (Some(version), None) => format!("The service's version is {version}."),
            (None, _) => "The service has no version yet.".to_owned(),
        };

        if let Some(unfinished) = unfinished {
            let command = self.command(unfinished);
            text += &format!(
                " The deploy of {unfinished} has not finished. Unless it is still running, finish it with `{command}`."
            );
        } else if let Some(version) = version
            && self
                .instances
                .iter()
                .any(|(instance, deployment)| needs_command(instance, deployment.as_ref(), version))
        {
            text += &format!(" To update the instances that are behind, run `{}`.", self.command(version));
        }
        text
    }
}

/// An instance that is only out of rotation for its version catches up by itself.
fn needs_command(instance: &InstanceDocument, deployment: Option<&Deployment>, version: &str) -> bool {
    let is_stuck = |it: &Deployment| matches!(it.stage, Stage::Running | Stage::Failed) && !it.runs(version);
    instance.status() != Some(Failed) && deployment.is_some_and(is_stuck)
}
