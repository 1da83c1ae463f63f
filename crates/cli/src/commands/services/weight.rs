//! Sets the weight of one instance, or of all instances that have a tag.

use serfdom_client::remote::maintenance::{ErrorKind, set_weight};
use serfdom_client::remote::services::{self, InstanceDocument};
use serfdom_client::remote::wire::DRAIN_TIMEOUT;

use super::list::NOT_READ;
use super::*;

pub(super) const FORMS: &str =
    "Write `serf services weight ID WEIGHT`, or `serf services weight NAME TAG=WEIGHT...`.";
const NOT_CHANGED: &str = "Error changing the weight";
/// How long the agent may take to list a change that a member has confirmed.
const LISTED_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The weight for the instances with a tag. `None` resets it.
struct Assignment<'a> {
    tag: &'a str,
    weight: Option<u16>,
}

/// The instances that get one weight.
struct Step {
    weight: Option<u16>,
    targets: Vec<Target>,
}

struct Target {
    node: String,
    id: String,
}

impl Target {
    fn is(&self, instance: &InstanceDocument) -> bool {
        self.node == instance.node && self.id == instance.id
    }

    fn title(&self) -> String {
        escape_control(format!("service '{}' on '{}'", self.id, self.node))
    }
}

pub(super) async fn run(arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    match *arguments {
        [id, weight] if !weight.contains('=') => set_one(id, parse_weight(weight)?, flags, out).await,
        [name, ref words @ ..] if !words.is_empty() => {
            set_by_tags(name, &parse_assignments(words)?, flags, out).await
        }
        _ => Err(Failure::Usage(FORMS.into())),
    }
}

fn parse_weight(text: &str) -> Result<Option<u16>> {
    if text == "reset" {
        return Ok(None);
    }

    let invalid = |_| {
        format!("Error: the weight is {}; set a number from 0 to 65535, or `reset`", quote(text.as_bytes()))
    };
    Ok(Some(text.parse().map_err(invalid)?))
}

fn parse_assignments<'a>(words: &[&'a str]) -> Result<Vec<Assignment<'a>>> {
    let mut assignments = Vec::new();
    for word in words {
        // A tag may contain `=`.
        let Some((tag, weight)) = word.rsplit_once('=') else { return Err(Failure::Usage(FORMS.into())) };
        assignments.push(Assignment { tag, weight: parse_weight(weight)? });
    }
    Ok(assignments)
}

async fn set_one(id: &str, weight: Option<u16>, flags: &Flags, out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    let node = match flags.given_text("node") {
        Some(node) => node,
        None => node_name(&agent).await?.to_string(),
    };

    let step = Step { weight, targets: vec![Target { node, id: id.to_owned() }] };
    apply(&agent, &Selection::default(), &[step], flags, out).await
}

async fn set_by_tags(name: &str, assignments: &[Assignment<'_>], flags: &Flags, out: &mut Output) -> Result {
    let selection = selection(&[name], flags)?;
    let agent = connect(flags).await?;

    let mut instances = request(NOT_READ, services::find(&agent, &selection)).await?;
    if let Some(node) = flags.given_text("node") {
        instances.retain(|instance| instance.node == node);
    }

    let steps = plan(assignments, &instances).map_err(|problem| {
        let name = argument(name, "NAME");
        format!("{NOT_CHANGED}: {problem}; `serf services {name}` lists the members and the tags")
    })?;
    apply(&agent, &selection, &steps, flags, out).await
}

/// The highest weight is first, so that a new canary does not get too much in between. The weight 0 is last.
fn plan(assignments: &[Assignment<'_>], instances: &[InstanceDocument]) -> Result<Vec<Step>, String> {
    let rank = |weight: Option<u16>| (weight != Some(0), weight);

    let mut steps: Vec<Step> = Vec::new();
    for &Assignment { tag, weight } in assignments {
        let mut targets = Vec::new();
        for instance in instances.iter().filter(|it| it.tags.iter().any(|own| own.eq_ignore_ascii_case(tag)))
        {
            if let Some(earlier) = steps.iter().flat_map(|step| &step.targets).find(|it| it.is(instance)) {
                return Err(format!(
                    "the {} has two of these tags, so its weight is ambiguous",
                    earlier.title()
                ));
            }
            targets.push(Target { node: instance.node.clone(), id: instance.id.clone() });
        }
        if targets.is_empty() {
            return Err(format!("no selected instance has the tag '{}'", escape_control(tag)));
        }

        let position = steps.partition_point(|step| rank(step.weight) > rank(weight));
        match steps.get_mut(position) {
            Some(step) if step.weight == weight => step.targets.extend(targets),
            _ => steps.insert(position, Step { weight, targets }),
        }
    }
    Ok(steps)
}

/// `selection` has all instances of the services that the steps change.
async fn apply(
    agent: &Client,
    selection: &Selection,
    steps: &[Step],
    flags: &Flags,
    out: &mut Output,
) -> Result {
    let mut failures = Vec::new();
    for step in steps {
        // The rest could overload the few instances that have their weight. A dead member must not stop a rollback.
        if failures.iter().any(|kind| *kind != ErrorKind::Gone) {
            return Err(
                "Error: the lower weights were not applied, because an earlier change failed; run the \
                 command again, or pass only the remaining tags"
                    .into(),
            );
        }
        if step.weight == Some(0) && !flags.is_on("allow-outage") {
            let what = "Error counting the other instances (-allow-outage skips that)";
            require_other_instance(step, &request(what, services::instances(agent, selection)).await?)?;
        }

        failures.extend(apply_step(agent, selection, step, out).await);
    }
    exit_code(failures.is_empty())
}

fn require_other_instance(step: &Step, instances: &[InstanceDocument]) -> Result {
    let is_target = |instance: &InstanceDocument| step.targets.iter().any(|target| target.is(instance));
    let mut available = instances.iter().filter(|instance| instance.available);

    let Some(lost) = available.clone().find(|instance| is_target(instance)) else { return Ok(()) };
    if available.any(|other| other.name.eq_ignore_ascii_case(&lost.name) && !is_target(other)) {
        return Ok(());
    }

    let name = escape_control(&lost.name);
    Err(format!(
        "{NOT_CHANGED}: with the weight 0, the service '{name}' would have no available instance; make another one \
         available, or add -allow-outage"
    ).into())
}

/// Prints the result for each instance. Returns the kinds of the failures.
async fn apply_step(agent: &Client, selection: &Selection, step: &Step, out: &mut Output) -> Vec<ErrorKind> {
    let (mut changed, mut failures) = (Vec::new(), Vec::new());
    for target in &step.targets {
        let (Target { node, id }, title) = (target, target.title());
        let call = set_weight(agent, Some(node), id, step.weight);

        match maintenance::request(call, DRAIN_TIMEOUT, "upgrade it").await {
            Ok(applied) => {
                let weight = applied.weight;
                out.record(
                    format!("The {title} has the weight {weight}"),
                    &json!({"node": node, "id": id, "weight": weight}),
                );
                applied.warning.iter().for_each(|warning| info::warn(warning));
                changed.push((target, weight));
            }
            Err(error) => {
                error_line(&format!("{NOT_CHANGED} of the {title}: {}", escape_control(error.message)));
                failures.push(error.kind);
            }
        }
    }

    if timeout(LISTED_WAIT, until_listed(agent, selection, changed)).await.is_err() {
        info::warn("this agent does not list the new weights yet");
    }
    failures
}

/// The next step, or the next command, counts the available instances in the agent's list.
async fn until_listed(agent: &Client, selection: &Selection, mut changed: Vec<(&Target, u16)>) {
    while !changed.is_empty() {
        sleep(POLL_INTERVAL).await;

        // An agent without its cluster has no list.
        let Ok(instances) = services::instances(agent, selection).await else { return };
        changed.retain(|(target, weight)| instances.iter().any(|it| target.is(it) && it.weight != *weight));
    }
}
