//! Sets the weight of one instance, or of all instances that have a tag.

mod percent;
mod pool;
mod shares;
mod split;

use std::time::Duration;

use serde_json::json;
use serfdom::text::quote;
use serfdom_client::Client;
use serfdom_client::remote::maintenance::{ErrorKind, set_weight, set_weight_allowing_outage};
use serfdom_client::remote::services;
use serfdom_client::remote::services::{InstanceDocument, Selection};
use serfdom_client::remote::wire::DRAIN_TIMEOUT;
use serfdom_discovery::shell::shell_argument;
use tokio::time::{sleep, timeout};

use self::pool::Pool;
use super::selection;
use crate::command::{Failure, Result, exit_code};
use crate::connect::{await_call, connect, node_name};
use crate::flags::Flags;
use crate::maintenance;
use crate::output::{Output, error_line, escape_control, warn};
use crate::selector::{MemberSelector, names_of};
use crate::slips::{Minimums, require_minimums, shortfalls};

pub(super) const FORMS: &str =
    "Write `serf services weight ID WEIGHT`, or `serf services weight NAME TAG=WEIGHT...`.";
const NOT_CHANGED: &str = "Error changing the weight";
/// How long the agent may take to list a change that a member has confirmed.
const LISTED_WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Options<'a> {
    /// Only for the connection to the agent.
    flags: &'a Flags,
    /// All instances of the services whose weights may change.
    selection: Selection,
    selector: MemberSelector,
    is_dry_run: bool,
    allows_outage: bool,
}

fn parse_options(flags: &Flags, selection: Selection) -> Result<Options<'_>> {
    let selector = MemberSelector::without_service(flags)?;
    let (is_dry_run, allows_outage) = (flags.is_on("dry-run"), flags.is_on("allow-outage"));
    Ok(Options { flags, selection, selector, is_dry_run, allows_outage })
}

/// What the instances with each tag get.
enum Assignments<'a> {
    /// The weight of each instance. `None` resets it.
    Weights(Vec<(&'a str, Option<u16>)>),
    /// Their part of the traffic, from 0 to 100.
    Percents(Vec<(&'a str, f64)>),
}

impl Assignments<'_> {
    fn tags(&self) -> Vec<&str> {
        match self {
            Self::Weights(weights) => weights.iter().map(|(tag, _)| *tag).collect(),
            Self::Percents(percents) => percents.iter().map(|(tag, _)| *tag).collect(),
        }
    }

    /// `name` is that of the service.
    fn plan(&self, name: &str, pool: &Pool) -> Result<Vec<Step>> {
        let steps = match self {
            Self::Weights(weights) => {
                by_tag(&self.tags(), pool).map(|groups| highest_first(weights, &groups))
            }
            Self::Percents(percents) => split::plan(percents, pool),
        };
        steps.map_err(|problem| {
            let name = shell_argument(name, "NAME");
            format!("{NOT_CHANGED}: {problem}; `serf services {name}` lists the members and the tags").into()
        })
    }
}

/// The instances that get one weight.
struct Step {
    weight: Option<u16>,
    targets: Vec<Target>,
}

impl Step {
    fn covers(&self, instance: &InstanceDocument) -> bool {
        self.targets.iter().any(|target| target.is(instance))
    }
}

struct Target {
    node: String,
    id: String,
}

impl Target {
    fn of(instance: &InstanceDocument) -> Self {
        Self { node: instance.node.clone(), id: instance.id.clone() }
    }

    fn is(&self, instance: &InstanceDocument) -> bool {
        self.node == instance.node && self.id == instance.id
    }

    fn title(&self) -> String {
        escape_control(format!("service '{}' on '{}'", self.id, self.node))
    }
}

pub(super) async fn run(arguments: &[&str], flags: &Flags, out: &mut Output) -> Result {
    match *arguments {
        [name, "reset"]
            if flags.is_on("cluster") && flags.given("node").is_none() && flags.given("where").is_none() =>
        {
            reset_all(&parse_options(flags, selection(&[name], flags)?)?, out).await
        }
        _ if flags.is_on("cluster") => Err(Failure::Usage(
            "-cluster resets all weights of a service. Write `serf services weight -cluster NAME reset`."
                .into(),
        )),
        [id, weight] if !weight.contains('=') => {
            set_by_id(id, parse_weight(weight)?, &parse_options(flags, Selection::default())?, out).await
        }
        [name, ref words @ ..] if !words.is_empty() => {
            let assignments = parse_assignments(words)?;
            set_by_tags(name, &assignments, &parse_options(flags, selection(&[name], flags)?)?, out).await
        }
        _ => Err(Failure::Usage(FORMS.into())),
    }
}

fn parse_weight(text: &str) -> Result<Option<u16>> {
    if text == "reset" {
        return Ok(None);
    }

    if text.ends_with('%') {
        return Err("Error: a percentage needs a tag, as in `serf services weight web green=10%`".into());
    }

    let invalid = |_| {
        format!("Error: the weight is {}; set a number from 0 to 65535, or `reset`", quote(text.as_bytes()))
    };
    Ok(Some(text.parse().map_err(invalid)?))
}

fn parse_assignments<'a>(words: &[&'a str]) -> Result<Assignments<'a>> {
    let (mut weights, mut percents) = (Vec::new(), Vec::new());
    for word in words {
        // A tag may contain `=`.
        let Some((tag, amount)) = word.rsplit_once('=') else { return Err(Failure::Usage(FORMS.into())) };
        let invalid = || format!("Error: the share is {}; set it from 0% to 100%", quote(amount.as_bytes()));
        match amount.strip_suffix('%') {
            Some(number) => percents.push((tag, percent::parse(number).ok_or_else(invalid)?)),
            None => weights.push((tag, parse_weight(amount)?)),
        }
    }

    match (weights.is_empty(), percents.is_empty()) {
        (_, true) => Ok(Assignments::Weights(weights)),
        (true, _) => Ok(Assignments::Percents(percents)),
        _ => Err("Error: weights and percentages cannot be mixed; write all with %, or none".into()),
    }
}

/// The names of the selected members. Empty without a selector. A single member reports its own error.
async fn selected_nodes(agent: &Client, selector: &MemberSelector) -> Result<Vec<String>> {
    if !selector.may_select_several() {
        return Ok(selector.nodes.clone());
    }
    Ok(names_of(&selector.targets(agent, "no weight was changed").await?))
}

async fn set_by_id(id: &str, weight: Option<u16>, options: &Options<'_>, out: &mut Output) -> Result {
    let selector = &options.selector;
    let agent = connect(options.flags).await?;
    let mut nodes = selected_nodes(&agent, selector).await?;
    if nodes.is_empty() {
        nodes.push(node_name(&agent).await?.to_string());
    }

    let targets = nodes.iter().map(|node| Target { node: node.clone(), id: id.to_owned() }).collect();
    let mut step = Step { weight, targets };

    if selector.may_select_several() || options.is_dry_run {
        let mut pool = Pool::request(&agent, &options.selection, &nodes).await?;
        let (found, missing): (Vec<_>, Vec<_>) =
            step.targets.into_iter().partition(|target| pool.selected().any(|it| target.is(it)));
        if let Some(target) = missing.first().filter(|_| found.is_empty() || !selector.nodes.is_empty()) {
            return Err(format!("{NOT_CHANGED}: there is no {}", target.title()).into());
        }

        step.targets = found;
        if options.is_dry_run {
            return preview(&agent, &mut pool, &[step], options, out).await;
        }
    }
    apply(&agent, &[step], options, out).await
}

/// Ends a canary. An instance with the weight 0 may have the version that was rejected, so it stays out.
async fn reset_all(options: &Options<'_>, out: &mut Output) -> Result {
    let agent = connect(options.flags).await?;
    let mut pool = Pool::request(&agent, &options.selection, &[]).await?;

    let (standby, others): (Vec<_>, Vec<_>) = pool.selected().partition(|instance| instance.weight == 0);
    for target in standby.into_iter().map(Target::of) {
        let [node, id] =
            [(&target.node, "NODE"), (&target.id, "ID")].map(|(text, word)| shell_argument(text, word));
        warn(&format!(
            "the {} keeps the weight 0. To give it traffic, run `serf services weight -node={node} {id} reset`",
            target.title()
        ));
    }

    let steps = [Step { weight: None, targets: others.into_iter().map(Target::of).collect() }];
    if options.is_dry_run {
        preview(&agent, &mut pool, &steps, options, out).await
    } else {
        apply(&agent, &steps, options, out).await
    }
}

async fn set_by_tags(
    name: &str,
    assignments: &Assignments<'_>,
    options: &Options<'_>,
    out: &mut Output,
) -> Result {
    let agent = connect(options.flags).await?;
    let nodes = selected_nodes(&agent, &options.selector).await?;

    let mut pool = Pool::request(&agent, &options.selection, &nodes).await?;
    let steps = assignments.plan(name, &pool)?;
    if options.is_dry_run {
        preview(&agent, &mut pool, &steps, options, out).await?;
        if steps.iter().all(|step| step.weight.is_some()) {
            print_shares(assignments, &pool, options, out);
        }
        return Ok(());
    }

    let mut result = apply(&agent, &steps, options, out).await;
    if result.is_ok() && matches!(assignments, Assignments::Percents(_)) {
        steps.iter().for_each(|step| pool.simulate(step));
        let actual = Pool::request(&agent, &options.selection, &nodes).await?;

        // The drain of an instance only shows once its weight is above 0.
        if actual.has_drain_beyond(&pool) {
            result = match assignments.plan(name, &actual) {
                Ok(steps) => apply(&agent, &steps, options, out).await,
                Err(failure) => Err(failure),
            };
        }
    }

    // The shares matter most when only some of the weights were set.
    if let Ok(pool) = Pool::request(&agent, &options.selection, &nodes).await {
        print_shares(assignments, &pool, options, out);
    }
    result
}

fn print_shares(assignments: &Assignments<'_>, pool: &Pool, options: &Options<'_>, out: &mut Output) {
    // Scripts that set plain weights read one line for each instance.
    let is_output = matches!(assignments, Assignments::Percents(_)) || options.is_dry_run;
    for (text, document) in shares::records(&assignments.tags(), &pool.instances) {
        if is_output {
            out.record(text, &document);
        } else if !out.is_json {
            error_line(&text);
        }
    }
}

fn has_tag(instance: &InstanceDocument, tag: &str) -> bool {
    instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
}

/// The selected instances with each tag.
fn by_tag<'a>(tags: &[&str], pool: &'a Pool) -> Result<Vec<Vec<&'a InstanceDocument>>> {
    if let Some(instance) = pool.selected().find(|it| tags.iter().filter(|tag| has_tag(it, tag)).count() > 1)
    {
        let title = Target::of(instance).title();
        return Err(format!("the {title} has two of these tags, so its weight is ambiguous").into());
    }

    let mut groups = Vec::new();
    for tag in tags {
        let group = Vec::from_iter(pool.selected().filter(|instance| has_tag(instance, tag)));
        if group.is_empty() {
            return Err(format!("no selected instance has the tag '{}'", escape_control(tag)).into());
        }
        groups.push(group);
    }
    Ok(groups)
}

/// The highest weight is first, so that a new canary does not get too much in between. The weight 0 is last.
fn highest_first(weights: &[(&str, Option<u16>)], groups: &[Vec<&InstanceDocument>]) -> Vec<Step> {
    let rank = |weight: Option<u16>| (weight != Some(0), weight);

    let mut steps: Vec<Step> = Vec::new();
    for (&(_, weight), group) in weights.iter().zip(groups) {
        let targets = group.iter().copied().map(Target::of);
        let position = steps.partition_point(|step| rank(step.weight) > rank(weight));
        match steps.get_mut(position) {
            Some(step) if step.weight == weight => step.targets.extend(targets),
            _ => steps.insert(position, Step { weight, targets: targets.collect() }),
        }
    }
    steps
}

/// Prints the steps, and applies them to the pool only.
async fn preview(
    agent: &Client,
    pool: &mut Pool,
    steps: &[Step],
    options: &Options<'_>,
    out: &mut Output,
) -> Result {
    for step @ Step { weight, targets } in steps {
        if *weight == Some(0) && !options.allows_outage {
            require_other_instance(agent, step, &pool.instances, options).await?;
        }
        pool.simulate(step);

        let amount = weight.map_or_else(|| "of its definition".to_owned(), |weight| weight.to_string());
        for target in targets {
            if pool.instances.iter().any(|it| target.is(it) && it.status == "failed") {
                warn(&format!("the {} would be skipped, because its member has failed", target.title()));
                continue;
            }
            out.record(
                format!("The {} would have the weight {amount}", target.title()),
                &json!({"dry_run": true, "node": target.node, "id": target.id, "weight": weight}),
            );
        }
    }
    Ok(())
}

async fn apply(agent: &Client, steps: &[Step], options: &Options<'_>, out: &mut Output) -> Result {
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
        if step.weight == Some(0) && !options.allows_outage {
            let what = "Error counting the other instances (-allow-outage skips that)";
            let instances = await_call(what, services::instances(agent, &options.selection)).await?;
            require_other_instance(agent, step, &instances, options).await?;
        }

        failures.extend(apply_step(agent, step, options, out).await);
    }
    exit_code(failures.is_empty())
}

async fn require_other_instance(
    agent: &Client,
    step: &Step,
    instances: &[InstanceDocument],
    options: &Options<'_>,
) -> Result {
    if options.is_dry_run || step.targets.len() > 1 {
        require_minimums(agent, instances, |instance| step.covers(instance)).await?;
    }

    let emptied = shortfalls(instances, &Minimums::new(), |instance| step.covers(instance));
    let Some(name) = emptied.first().map(|it| escape_control(&it.service)) else { return Ok(()) };
    Err(format!(
        "{NOT_CHANGED}: with the weight 0, the service '{name}' would have no available instance; make another one \
         available, or add -allow-outage"
    ).into())
}

/// Prints the result for each instance. Returns the kinds of the failures.
async fn apply_step(agent: &Client, step: &Step, options: &Options<'_>, out: &mut Output) -> Vec<ErrorKind> {
    let (mut changed, mut failures) = (Vec::new(), Vec::new());
    for target in &step.targets {
        let (Target { node, id }, title) = (target, target.title());
        let call = async {
            match options.allows_outage {
                true => set_weight_allowing_outage(agent, Some(node), id, step.weight).await,
                false => set_weight(agent, Some(node), id, step.weight).await,
            }
        };

        match maintenance::request(call, DRAIN_TIMEOUT, "upgrade it").await {
            Ok(applied) => {
                let weight = applied.weight;
                out.record(
                    format!("The {title} has the weight {weight}"),
                    &json!({"node": node, "id": id, "weight": weight}),
                );
                applied.warning.iter().for_each(|warning| warn(warning));
                changed.push((target, weight));
            }
            Err(error) => {
                error_line(&format!("{NOT_CHANGED} of the {title}: {}", escape_control(error.message)));
                failures.push(error.kind);
            }
        }
    }

    if timeout(LISTED_WAIT, until_listed(agent, &options.selection, changed)).await.is_err() {
        warn("this agent does not list the new weights yet");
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
