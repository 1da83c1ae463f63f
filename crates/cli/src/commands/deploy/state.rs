//! The versions of one service, as the agent lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::json;
use serfdom_client::Client;
use serfdom_client::message::{ConditionsResponse, Member, MembersFilteredRequest, Status};
use serfdom_client::remote::deploys::{Deployment, GetIntent, GetPlan, Plan, Release, Stage};
use serfdom_client::remote::health::HealthStatus::{Drained, Failed, Failing, Leaving, Unreachable};
use serfdom_client::remote::health::{HealthStatus, Verdict};
use serfdom_client::remote::services::{CheckDocument, InstanceDocument, Selection, find, instances};
use serfdom_client::remote::{CallError, if_supported, send, values};
use serfdom_discovery::deploy::listing::{Listed, Presence, describe_failure};
use serfdom_discovery::deploy::run::Run;
use serfdom_discovery::deploy::{
    Intent, META_KEY, ServiceState, Standing, deploy_command, intent_key, rollback_command,
};
use serfdom_support::bridge::SCRIPT_DIRECTORY;

use super::Job;
use crate::command::{Result, failed};
use crate::connect::await_call;
use crate::output::{Output, escape_control};
use crate::selector::{MemberSelector, names_of};
use crate::slips::may_serve;
use crate::table::{Cell, Style, for_people};

const NOT_READ: &str = "Error retrieving the versions";

pub(super) struct State {
    service: String,
    plan: Plan,
    intent: Option<Intent>,
    instances: Vec<Instance>,
}

struct Instance {
    document: InstanceDocument,
    /// `None` without a `deploy` command.
    deployment: Option<Deployment>,
    presence: Presence,
    is_selected: bool,
}

impl State {
    pub(super) async fn request(agent: &Client, service: &str, selector: &MemberSelector) -> Result<Self> {
        let service = service.to_owned();
        let plan = async { if_supported(send::<GetPlan>(agent, &service).await) };
        let Some(plan) = await_call(NOT_READ, plan).await? else {
            return Err("Error: this agent is too old for `serf deploy`; upgrade it".into());
        };
        let intent = await_call(NOT_READ, request_intent(agent, &service)).await?;

        // Without a version, a name that no member has is probably a typo.
        let selection = Selection::new(Some(service.clone()), Vec::new());
        let documents = match plan.release {
            Some(_) => await_call(NOT_READ, instances(agent, &selection)).await?,
            None => await_call(NOT_READ, find(agent, &selection)).await?,
        };

        let listed = agent.conditions(MembersFilteredRequest::default()).await;
        let ConditionsResponse { mut members, conditions, .. } =
            listed.map_err(failed("Error retrieving members"))?;
        let changes: BTreeMap<_, _> = conditions.iter().map(|(name, it)| (name, it.since)).collect();
        let presence_of = |member: &Member| presence_of(member, changes.get(&member.name).copied());
        let presences: BTreeMap<String, Presence> =
            members.iter().map(|member| (member.name.to_string(), presence_of(member))).collect();
        await_call(NOT_READ, selector.retain(agent, &mut members)).await?;
        let selected: BTreeSet<String> = names_of(&members).into_iter().collect();

        let instance = |document: InstanceDocument| Instance {
            deployment: document.deployment(),
            presence: presence(document.status(), presences.get(&document.node).copied()),
            is_selected: selector.is_empty() || selected.contains(&document.node),
            document,
        };
        Ok(Self { service, plan, intent, instances: documents.into_iter().map(instance).collect() })
    }

    pub(super) fn versions(&self) -> ServiceState<'_> {
        let deployments = self.instances.iter().filter_map(|it| it.deployment.as_ref()).collect();
        ServiceState { plan: &self.plan, intent: self.intent.as_ref(), deployments }
    }

    /// The service has a version, or the request would have failed.
    pub(super) fn is_scaled_to_zero(&self) -> bool {
        self.instances.is_empty()
    }

    pub(super) fn require_deploy_command(&self) -> Result {
        if self.is_scaled_to_zero() || !self.versions().deployments.is_empty() {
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
        let selected = self.instances.iter().filter(|it| it.is_selected && it.deployment.is_some());
        let selected: BTreeSet<&String> = selected.map(|it| &it.document.node).collect();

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

    /// The deployments on the members that are alive.
    pub(super) fn live(&self) -> Vec<&Deployment> {
        self.instances
            .iter()
            .filter(|it| it.presence.is_alive())
            .filter_map(|it| it.deployment.as_ref())
            .collect()
    }

    /// The selected members with an instance that gets traffic, but no deploy.
    pub(super) fn serving_without_command(&self) -> Vec<String> {
        self.members_where(|it| it.is_selected && it.document.available && it.deployment.is_none())
    }

    pub(super) fn has_command(&self, member: &str) -> bool {
        self.instances.iter().any(|it| it.document.node == member && it.deployment.is_some())
    }

    /// The selected members that a deploy can reach right now.
    pub(super) fn taking_part(&self, intent: &Intent) -> Vec<String> {
        let is_reached = |it: &Instance| it.deployment.is_some() && it.presence == Presence::Up;
        self.members_where(|it| it.is_selected && is_reached(it) && !intent.skips(&it.document.node))
    }

    /// Whether an instance of this member gets a deploy, but has no check of its own.
    pub(super) fn lacks_check(&self, member: &str) -> bool {
        let has_check = |it: &Instance| it.document.checks.iter().any(|check| check.scope == "service");
        self.instances
            .iter()
            .any(|it| it.document.node == member && it.deployment.is_some() && !has_check(it))
    }

    fn members_where(&self, is_wanted: impl Fn(&Instance) -> bool) -> Vec<String> {
        let found = self.instances.iter().filter(|it| is_wanted(it));
        found.map(|it| it.document.node.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) fn listing(&self) -> Vec<Listed> {
        let listed = |Instance { document, deployment, presence, is_selected }: &Instance| {
            let standing = Standing::parse(document.meta.get(META_KEY)?);
            // Only its agent can tell a suspicion that counts from a lone timeout.
            let counts = |it: &&CheckDocument| {
                it.status() == Some(Failing) && (!it.suspect || standing.trouble.is_some())
            };
            let failing = |scope: &str| {
                let check = document.checks.iter().filter(counts).find(|it| it.scope == scope)?;
                Some(describe_failure(&check.name, check.error.as_deref().unwrap_or_default()))
            };
            Some(Listed {
                member: document.node.clone(),
                presence: *presence,
                deployment: deployment.clone()?,
                standing,
                is_in_rotation: document.available,
                may_serve: may_serve(document),
                is_selected: *is_selected,
                failing_check: failing("service"),
                failing_node_check: failing("node"),
            })
        };
        self.instances.iter().filter_map(listed).collect()
    }

    /// The version of a deploy that has begun after this one.
    pub(super) fn later_version(&self, release: &Release) -> Option<String> {
        self.versions()
            .latest()
            .filter(|latest| release.yields_to(latest))
            .map(|latest| latest.version.clone())
    }

    /// The selected members that a deploy has work for, each with the reason if it can't do that. Nobody catches up
    /// with a trial.
    pub(super) fn open_members(&self, run: &Run, job: &Job<'_>) -> BTreeMap<String, Option<&'static str>> {
        let (mut members, is_trial) = (BTreeMap::new(), job.stays_unfinished);
        for instance in self.instances.iter().filter(|it| it.is_selected) {
            let obstacle = match (&instance.deployment, instance.presence) {
                (Some(deployment), _) if !run.is_open(&instance.document.node, deployment) => continue,
                (None, _) => Some("its instance has no deploy command"),
                _ if job.intent.skips(&instance.document.node) => Some("-skip names it"),
                (_, Presence::Down | Presence::Gone) if is_trial => Some("the member is down"),
                (_, Presence::Drained) if is_trial => Some("the member is drained"),
                (_, Presence::Down | Presence::Gone) => {
                    Some("the member is down, and catches up at its next start")
                }
                (_, Presence::Drained) => Some("the member is drained, and catches up when the drain ends"),
                (_, Presence::Up | Presence::Unreachable) => None,
            };
            let known = members.entry(instance.document.node.clone()).or_insert(obstacle);
            *known = known.and(obstacle);
        }
        members
    }

    pub(super) fn members(&self) -> BTreeSet<String> {
        self.instances.iter().map(|it| it.document.node.clone()).collect()
    }

    pub(super) fn is_selected(&self, member: &str) -> bool {
        self.instances.iter().any(|it| it.is_selected && it.document.node == member)
    }

    pub(super) fn print(&self, out: &mut Output) -> Result {
        let Self { service, plan, instances, .. } = self;
        let versions = self.versions();
        let unfinished = versions.unfinished();

        let is_behind = |deployment: &Deployment| versions.is_outdated(unfinished.as_ref(), deployment);
        let rows: Vec<_> = instances.iter().map(|instance| row(instance, is_behind)).collect();
        let heading: &[&str] =
            if out.is_terminal { &["NODE", "ID", "VERSION", "DEPLOY", "STATUS"] } else { &[] };
        let listed = instances.iter().map(|Instance { document: it, .. }| {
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
        let mut text = match (version, &self.plan.previous) {
            (Some(version), Some(previous)) => {
                format!("The service's version is {version}, and before that it was {previous}.")
            }
            (Some(version), None) => format!("The service's version is {version}."),
            (None, _) => "The service has no version yet.".to_owned(),
        };

        if let Some(intent) = unfinished {
            let (name, command) = (intent.name(), intent.command(&self.service, &self.plan, ""));
            text += &format!(
                " The {name} has not finished. Unless it is still running, finish it with `{command}`."
            );
        } else if let Some(version) = version
            && self.instances.iter().any(|instance| needs_command(instance, version))
        {
            let command = match self.versions().is_rolled_back() {
                true => rollback_command(&self.service, version),
                false => deploy_command(&self.service, "", version),
            };
            text += &format!(" To update the instances that are behind, run `{command}`.");
        }
        text
    }
}

async fn request_intent(agent: &Client, service: &String) -> Result<Option<Intent>, CallError> {
    if let Some(intent) = if_supported(send::<GetIntent>(agent, service).await)? {
        return Ok(intent);
    }
    // An agent of 0.4.0 has the value too, but only shows it to a token that may read values.
    let value = values::get(agent, &intent_key(service)).await.ok().flatten();
    Ok(value.and_then(|value| Intent::parse(&value.bytes)))
}

/// `since` is the time of its last change, in milliseconds since 1970.
fn presence_of(member: &Member, since: Option<u64>) -> Presence {
    match member.status() {
        Status::Alive if Verdict::of_tags_of(member).has(Drained) => Presence::Drained,
        Status::Alive => Presence::Up,
        Status::Failed => {
            let since = since.map_or_else(SystemTime::now, |time| UNIX_EPOCH + Duration::from_millis(time));
            Presence::after_failure(since.elapsed().unwrap_or_default())
        }
        _ => Presence::Gone,
    }
}

/// The member list has the last word, because an agent that is cut off still lists the instances of failed members as passing.
fn presence(instance: Option<HealthStatus>, member: Option<Presence>) -> Presence {
    match (instance, member) {
        (_, None | Some(Presence::Gone)) | (Some(Leaving), _) => Presence::Gone,
        (Some(Failed), _) => Presence::Down,
        (Some(Unreachable), Some(Presence::Up)) => Presence::Unreachable,
        (_, Some(member)) => member,
    }
}

fn row(instance: &Instance, is_behind: impl Fn(&Deployment) -> bool) -> Vec<Cell> {
    let (word, style) = match &instance.deployment {
        None => ("no command", Style::Dim),
        Some(it @ Deployment { stage: Stage::Running, .. }) if is_behind(it) => ("behind", Style::Yellow),
        Some(Deployment { stage: Stage::Running, .. }) => ("running", Style::Green),
        Some(Deployment { stage: Stage::Failed, .. }) => ("failed", Style::Red),
        Some(Deployment { stage, .. }) => (stage.as_str(), Style::Yellow),
    };

    let document = &instance.document;
    vec![
        (&document.node).into(),
        (&document.id).into(),
        document.version.clone().unwrap_or_else(|| "-".to_owned()).into(),
        Cell(word.to_owned().into(), style),
        Cell(document.status.clone().into(), Style::of(document.status())),
    ]
}

/// An instance that is only out of rotation for its version catches up by itself.
fn needs_command(instance: &Instance, version: &str) -> bool {
    let is_stuck = |it: &Deployment| matches!(it.stage, Stage::Running | Stage::Failed) && !it.runs(version);
    instance.presence.is_alive() && instance.deployment.as_ref().is_some_and(is_stuck)
}
