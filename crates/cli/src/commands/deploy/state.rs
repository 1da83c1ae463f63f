//! The versions of one service, as the agent lists them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use serfdom_client::Client;
use serfdom_client::remote::deploys::{Deployment, ListDeploy, Release, Stage};
use serfdom_client::remote::services::InstanceDocument;
use serfdom_client::remote::{if_supported, send};
use serfdom_discovery::deploy::listing::{Listed, Listing, Presence};
use serfdom_discovery::deploy::run::Run;
use serfdom_discovery::deploy::{Intent, ServiceState, deploy_command, rollback_command};
use serfdom_support::bridge::SCRIPT_DIRECTORY;

use super::Job;
use crate::command::{Result, failed};
use crate::connect::await_call;
use crate::output::{Output, escape_control};
use crate::selector::{MemberSelector, names_of};
use crate::table::{Cell, Style, for_people};

const NOT_READ: &str = "Error retrieving the versions";

pub(super) struct State {
    /// As the operator has written it.
    service: String,
    pub(super) listing: Listing,
    instances: Vec<InstanceDocument>,
    /// The selected members with an instance.
    selected: BTreeSet<String>,
}

impl State {
    pub(super) async fn request(agent: &Client, service: &str, selector: &MemberSelector) -> Result<Self> {
        let service = service.to_owned();
        let listed = async { if_supported(send::<ListDeploy>(agent, &service).await) };
        let Some((mut listing, instances)) = await_call(NOT_READ, listed).await? else {
            return Err("Error: this agent is too old for `serf deploy`; upgrade it".into());
        };

        let mut selected: BTreeSet<String> = instances.iter().map(|it| it.node.clone()).collect();
        if !selector.is_empty() {
            let mut members = agent.members().await.map_err(failed("Error retrieving members"))?;
            await_call(NOT_READ, selector.retain(agent, &mut members)).await?;
            selected = &selected & &names_of(&members).into_iter().collect();
        }
        for instance in &mut listing.listed {
            instance.is_selected = selected.contains(&instance.member);
        }
        Ok(Self { service, listing, instances, selected })
    }

    pub(super) fn versions(&self) -> ServiceState<'_> {
        self.listing.versions()
    }

    /// The instances with a `deploy` command.
    pub(super) fn listed(&self) -> &[Listed] {
        &self.listing.listed
    }

    /// The service has a version, or the request would have failed.
    pub(super) fn is_scaled_to_zero(&self) -> bool {
        self.instances.is_empty()
    }

    pub(super) fn require_deploy_command(&self) -> Result {
        if self.is_scaled_to_zero() || !self.listed().is_empty() {
            return Ok(());
        }
        let service = escape_control(&self.service);
        Err(format!(
            "Error: no instance of '{service}' has a deploy command. Add \"deploy\": {{\"run\": \"COMMAND\"}} to the \
             service in the configuration of its agents, or {{\"root_script\": \"NAME\"}} for a script in \
             {SCRIPT_DIRECTORY} that runs as root, and reload them"
        )
        .into())
    }

    /// Fails unless each `-node`, and the selection as a whole, has an instance that can be deployed.
    pub(super) fn require_selection(&self, selector: &MemberSelector) -> Result {
        let selected = self.listed().iter().filter(|it| it.is_selected);
        let selected: BTreeSet<&String> = selected.map(|it| &it.member).collect();

        let flag = match selector.nodes.iter().find(|node| !selected.contains(node)) {
            Some(node) => format!("-node={node}"),
            None if selected.is_empty() && !selector.is_empty() => "-where".to_owned(),
            None => return Ok(()),
        };
        let (service, command) = (&self.service, deploy_command(&self.service, "", ""));
        Err(escape_control(format!(
            "Error: {flag} selects no instance of '{service}' that has a deploy command; nothing was changed. \
             `{}` lists the instances",
            command.trim_end()
        ))
        .into())
    }

    /// The selected members with an instance that gets traffic, but no deploy.
    pub(super) fn serving_without_command(&self) -> Vec<String> {
        distinct(self.without_command().filter(|it| it.available).map(|it| &it.node))
    }

    pub(super) fn has_command(&self, member: &str) -> bool {
        self.listed().iter().any(|it| it.member == member)
    }

    /// The selected members that a deploy can reach right now, apart from those that an unfinished deploy may have broken.
    pub(super) fn taking_part(&self, intent: &Intent) -> Vec<String> {
        let reached = self.listed().iter().filter(|it| it.is_selected && it.presence == Presence::Up);
        let unfinished = self.versions().unfinished();
        let reached = reached.filter(|it| {
            unfinished.as_ref().is_none_or(|deploy| !deploy.has_updated(&it.deployment.release))
        });
        distinct(reached.map(|it| &it.member).filter(|member| !intent.skips(member)))
    }

    /// Whether an instance of this member gets a deploy, but has no check of its own.
    pub(super) fn lacks_check(&self, member: &str) -> bool {
        let has_check = |it: &InstanceDocument| it.checks.iter().any(|check| check.scope == "service");
        self.instances.iter().any(|it| it.node == member && it.deploy.is_some() && !has_check(it))
    }

    /// The selected instances that have no `deploy` command.
    fn without_command(&self) -> impl Iterator<Item = &InstanceDocument> {
        self.instances.iter().filter(|it| it.deploy.is_none() && self.is_selected(&it.node))
    }

    /// The version of a deploy that has begun after this one.
    pub(super) fn later_version(&self, release: &Release) -> Option<String> {
        self.versions()
            .latest()
            .filter(|latest| release.yields_to(latest))
            .map(|latest| latest.version.clone())
    }

    /// The selected members that a deploy has work for, each with the reason if it can't do that.
    pub(super) fn open_members(&self, run: &Run, job: &Job<'_>) -> BTreeMap<String, Option<&'static str>> {
        // Nobody catches up with a trial, nor with a forced deploy to some machines.
        let is_partial = job.stays_unfinished || (job.intent.is_forced && !job.forces_all());

        let lacking =
            self.without_command().map(|it| (it.node.clone(), Some("its instance has no deploy command")));
        let mut members: BTreeMap<_, _> = lacking.collect();
        for instance in self.listed().iter().filter(|it| it.is_selected && run.is_open(it)) {
            let obstacle = match instance.presence {
                _ if job.intent.skips(&instance.member) => Some("-skip names it"),
                Presence::Down | Presence::Gone if is_partial => Some("the member is down"),
                Presence::Drained if is_partial => Some("the member is drained"),
                Presence::Down | Presence::Gone => {
                    Some("the member is down, and catches up at its next start")
                }
                Presence::Drained => Some("the member is drained, and catches up when the drain ends"),
                Presence::Up | Presence::Unreachable => None,
            };
            members.insert(instance.member.clone(), obstacle);
        }
        members
    }

    pub(super) fn members(&self) -> BTreeSet<String> {
        self.instances.iter().map(|it| it.node.clone()).collect()
    }

    pub(super) fn is_selected(&self, member: &str) -> bool {
        self.selected.contains(member)
    }

    pub(super) fn print(&self, out: &mut Output) -> Result {
        let Self { service, listing: Listing { plan, .. }, instances, .. } = self;
        let versions = self.versions();
        let unfinished = versions.unfinished();

        let is_behind = |deployment: &Deployment| versions.is_outdated(unfinished.as_ref(), deployment);
        let rows: Vec<_> = instances.iter().map(|instance| row(instance, is_behind)).collect();
        let heading: &[&str] =
            if out.is_terminal { &["NODE", "ID", "VERSION", "DEPLOY", "STATUS"] } else { &[] };
        let listed = instances.iter().map(|it| {
            json!({"node": it.node, "id": it.id, "version": it.version, "deploy": it.deploy, "status": it.status})
        });
        let document = json!({
            "service": service, "version": versions.version(), "previous": plan.previous,
            "unfinished": unfinished.as_ref().map(|intent| &intent.release.version),
            "minimum": plan.minimum, "instances": Vec::from_iter(listed),
        });
        out.report(for_people(heading, &rows, out.colours), &document);
        out.line_unless_json(format!("\n{}", escape_control(self.summary(versions.version(), unfinished))));
        Ok(())
    }

    fn summary(&self, version: Option<&str>, unfinished: Option<Intent>) -> String {
        let mut text = match (version, &self.listing.plan.previous) {
            (Some(version), Some(previous)) => {
                format!("The service's version is {version}, and before that it was {previous}.")
            }
            (Some(version), None) => format!("The service's version is {version}."),
            (None, _) => "The service has no version yet.".to_owned(),
        };

        if let Some(intent) = unfinished {
            let (name, command) = (intent.name(), intent.command(&self.service, &self.listing.plan, ""));
            text += &format!(
                " The {name} has not finished. Unless it is still running, finish it with `{command}`."
            );
        } else if let Some(version) = version
            && self.listed().iter().any(|instance| self.needs_command(instance))
        {
            let command = match self.versions().is_rolled_back() {
                true => rollback_command(&self.service, version),
                false => deploy_command(&self.service, "", version),
            };
            text += &format!(" To update the instances that are behind, run `{command}`.");
        }
        text
    }

    /// An instance that is only out of rotation for its version catches up by itself.
    fn needs_command(&self, Listed { presence, deployment, .. }: &Listed) -> bool {
        let is_behind = deployment.stage == Stage::Running && self.versions().is_outdated(None, deployment);
        presence.is_alive() && (is_behind || deployment.stage == Stage::Failed)
    }
}

fn distinct<'a>(names: impl Iterator<Item = &'a String>) -> Vec<String> {
    BTreeSet::from_iter(names).into_iter().cloned().collect()
}

fn row(document: &InstanceDocument, is_behind: impl Fn(&Deployment) -> bool) -> Vec<Cell> {
    let (word, style) = match &document.deployment() {
        None => ("no command", Style::Dim),
        Some(it @ Deployment { stage: Stage::Running, .. }) if is_behind(it) => ("behind", Style::Yellow),
        Some(Deployment { stage: Stage::Running, .. }) => ("running", Style::Green),
        Some(Deployment { stage: Stage::Failed, .. }) => ("failed", Style::Red),
        Some(Deployment { stage, .. }) => (stage.as_str(), Style::Yellow),
    };

    vec![
        (&document.node).into(),
        (&document.id).into(),
        document.version.clone().unwrap_or_else(|| "-".to_owned()).into(),
        Cell(word.to_owned().into(), style),
        Cell(document.status.clone().into(), Style::of(document.status())),
    ]
}
