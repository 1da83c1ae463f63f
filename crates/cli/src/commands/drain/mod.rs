//! `serf drain`: takes members or their services out of rotation without a leave.

mod targets;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use serfdom_client::Client;
use serfdom_client::remote::maintenance::{REASON_MAX, drain, drain_allowing_outage, undrain};
use serfdom_client::remote::members::DRAINED_TAG;
use serfdom_client::remote::services::{Fitness, InstanceDocument, set_drained};
use serfdom_client::remote::wire::DRAIN_TIMEOUT;

use self::targets::{Plan, Target, local_name_and_instances};
use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::commands::info;
use crate::connect::{await_call, block_on, connect};
use crate::flags::{Flag, Flags};
use crate::maintenance;
use crate::output::{FORMAT, Output, error_line, escape_control, warn};
use crate::preview::{DRY_RUN, Preview};
use crate::selector::{MemberSelector, NODE, WHERE};
use crate::slips::{Minimums, refusal, require_minimums, shortfalls};
use crate::suggestion::Suggestion;

pub(crate) const COMMAND: Command = Command {
    name: "drain",
    synopsis: "Take a member out of rotation, or put it back",
    usage: "[options] [on|off]",
    about: "Take this node out of rotation before you work on it, or put it back afterwards. It stays in \
        the cluster, but DNS, templates, service discovery, rolling deploys and one_of handlers leave it \
        out.\n\
        A drain sets the tag drained=true, which survives a reload. It also survives a restart if the \
        agent has a data directory, a snapshot or a tags file, and you get a warning if not.\n\
        Use -service to drain just one service. Node drains and service drains are independent, so a \
        service only returns when neither is in place.\n\
        Use -node or -where to drain other members, which record the reason and who asked. Draining again \
        without -reason keeps the earlier reason. With -node or -reason, you can leave out `on`.",
    flags: &[
        FORMAT,
        Flag::text("service", "ID").help(
            "Only act on the instance with this ID or, if a member has none, on its instances with this name.",
        ),
        Flag::switch("all-instances").help("With -service, act on every instance with that name, whatever its ID."),
        NODE,
        WHERE,
        DRY_RUN,
        Flag::switch("allow-outage")
            .help("Drain even if a service then has no available instance, or fewer than its minimum."),
        Flag::text("reason", "TEXT").help("Say why, in up to 200 bytes. All members show the reason."),
    ],
    has_trailing_flags: true,
    document: r#"{"drained": true}"#,
    output: "The command returns once the change has been gossiped, and load balancers follow a moment \
        later. With several targets you get one line for each, also in JSON.\n\
        It warns you if you drain the last available instance of a service.",
    failure: "The node's tags would be too long, it has no such service, or the agent could not be \
        reached. With -node, the command also fails if the member is unknown, does not answer, or does not \
        allow remote drains. With -where or several -node flags, it refuses to leave a service without an \
        available instance. If one of several members fails, the others are still changed.",
    examples: &[
        ("serf drain on", "Take this node out of rotation."),
        ("serf drain off", "Put it back."),
        ("serf drain -service=api on", "Take only this node's api service out of rotation."),
        ("serf drain -node=web-2 -reason='new disk'", "Take another member out of rotation."),
        ("serf drain -node=web-2 off", "Put that member back."),
        ("serf drain -where rack=7 -dry-run on", "See which members a drain of one rack would take out."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let drained = wants_drain(flags)?;
    if !drained && !flags.text("reason").is_empty() {
        return Err("Error: -reason only applies when you start a drain; remove -reason".into());
    }
    if flags.is_on("dry-run") && flags.text("reason").len() > REASON_MAX {
        return Err(format!("Error: the reason is too long; shorten it to {REASON_MAX} bytes").into());
    }
    if flags.is_on("all-instances") && flags.given("service").is_none() {
        return Err("Error: -all-instances needs -service".into());
    }

    let selector = MemberSelector::without_service(flags)?;
    let agent = connect(flags).await?;
    let plan = Plan::request(&agent, &selector, flags).await?;
    let is_list = selector.may_select_several() || flags.is_on("all-instances") || plan.targets.len() > 1;
    let is_dry_run = flags.is_on("dry-run");
    let is_remote = plan.targets.iter().any(|target| target.node.is_some());
    if drained && is_remote && !flags.is_on("allow-outage") && (is_dry_run || plan.targets.len() > 1) {
        let (local, all) = local_name_and_instances(&agent).await.unwrap_or_default();
        require_minimums(&agent, &all, |it| plan.targets.iter().any(|target| target.covers(it, &local)))
            .await?;
    }
    if drained
        && selector.may_select_several()
        && !flags.is_on("allow-outage")
        && let Some(name) = emptied_by(&agent, &Vec::from_iter(&plan.targets), false).await.first()
    {
        let doubt = format!("this would leave the service '{name}' without an available instance");
        return Err(refusal(&doubt, "Select fewer members, or add -allow-outage."));
    }
    let skipped = if is_dry_run {
        Preview::of_cluster(&agent, &BTreeSet::new()).await?.skipped
    } else {
        BTreeMap::new()
    };

    let mut changed = Vec::new();
    for target in &plan.targets {
        let result = match target.node.as_ref().and_then(|node| skipped.get(node)) {
            Some(reason) => Err(reason.into()),
            None if is_dry_run => Ok(Vec::new()),
            None => change(&agent, target, drained, flags).await,
        };
        match result {
            Ok(warnings) => {
                let (text, document) = describe(target, drained, is_dry_run);
                if is_list {
                    out.record(text, &document)
                } else {
                    out.report(text, &document)
                }
                warnings.iter().for_each(|warning| warn(warning));
                changed.push(target);
            }
            Err(Failure::Message(error)) if is_list => error_line(&format!("{}: {error}", target.subject())),
            Err(failure) => return Err(failure),
        }
    }
    plan.warn_of_namesakes(drained, flags);

    if drained {
        for name in emptied_by(&agent, &changed, true).await {
            warn(&format!("the service '{name}' has no other available instance"));
        }
    }
    exit_code(changed.len() == plan.targets.len())
}

fn wants_drain(flags: &Flags) -> Result<bool> {
    const STATES: [&str; 2] = ["on", "off"];
    let mut message = "Write `serf drain on` or `serf drain off`.".to_owned();

    match flags.arguments.as_slice() {
        [] if flags.given("node").is_some() || flags.given("reason").is_some() => return Ok(true),
        [word] if *word == "on" => return Ok(true),
        [word] if *word == "off" => return Ok(false),
        words if words.iter().all(|word| STATES.iter().any(|state| word == state)) => {}
        // A line with the misspelt word as a member would drain where the user wanted to undrain.
        [word]
            if ["of", "oof", "offf", "no", "on", "off"]
                .contains(&word.to_string().to_lowercase().as_str()) => {}
        _ if flags.given("reason").is_some() => {
            message += "\nPut a reason of several words in quotes, and select a member with -node=NAME."
        }
        _ => {
            let line = Suggestion::of(&COMMAND, flags).arguments_as(NODE.name, &STATES);
            message += &format!("\n-service=ID selects a service, and -node=NAME a member:\n    {line}");
        }
    }
    Err(Failure::Usage(message))
}

/// The services that these drains leave without an available instance. An agent without services can still drain.
async fn emptied_by(agent: &Client, targets: &[&Target], is_done: bool) -> Vec<String> {
    let (local, mut all) = local_name_and_instances(agent).await.unwrap_or_default();
    let is_taken = |instance: &InstanceDocument| targets.iter().any(|target| target.covers(instance, &local));
    // The agent may or may not list a drain that has just begun.
    for instance in all.iter_mut().filter(|instance| is_done && is_taken(instance)) {
        instance.fitness = Fitness::Serving;
    }
    shortfalls(&all, &Minimums::new(), is_taken).into_iter().map(|it| it.service).collect()
}

/// Starts or ends one drain, and returns the warnings.
async fn change(agent: &Client, target: &Target, drained: bool, flags: &Flags) -> Result<Vec<String>> {
    // Earlier agents have only the last two requests.
    if target.node.is_some() || flags.given("reason").is_some() {
        drain_member(agent, target, drained, flags).await
    } else if let Some(id) = &target.id {
        let applied = await_call("Error changing the drain", set_drained(agent, id, drained)).await?;
        Ok(Vec::from_iter(applied.warning))
    } else {
        drain_node(agent, drained).await
    }
}

async fn drain_node(agent: &Client, drained: bool) -> Result<Vec<String>> {
    let set = drained.then_some((DRAINED_TAG, "true")).into_iter().collect();
    agent.tags(set, vec![DRAINED_TAG.into()]).await.map_err(failed("Error setting tags"))?;

    Ok(match info::warnings(agent).await {
        Some(warnings) => warnings,
        None if drained => {
            vec!["this agent keeps the drain across a restart only if it has a tags_file".into()]
        }
        None => Vec::new(),
    })
}

async fn drain_member(agent: &Client, target: &Target, drained: bool, flags: &Flags) -> Result<Vec<String>> {
    let (node, service) = (target.node.as_deref(), target.id.as_deref());
    let reason = flags.text("reason");
    let call = async {
        match (drained, flags.is_on("allow-outage")) {
            (true, false) => drain(agent, node, service, &reason).await,
            (true, true) => drain_allowing_outage(agent, node, service, &reason).await,
            (false, _) => undrain(agent, node, service).await,
        }
    };

    let remedy = "upgrade it, or run `serf drain on` or `serf drain off` on the member";
    let result = maintenance::request(call, DRAIN_TIMEOUT, remedy).await;
    let warning =
        result.map_err(|error| format!("Error changing the drain: {}", escape_control(error.message)))?;
    Ok(Vec::from_iter(warning))
}

fn describe(target: &Target, drained: bool, is_dry_run: bool) -> (String, Value) {
    let state = match (drained, is_dry_run) {
        (true, false) => "is drained",
        (false, false) => "is no longer drained",
        (true, true) => "would be drained",
        (false, true) => "would no longer be drained",
    };

    let mut document = json!({"drained": drained});
    if let Some(node) = &target.node {
        document["node"] = json!(node);
    }
    if let Some(id) = &target.id {
        document["service"] = json!(id);
    }
    if is_dry_run {
        document["dry_run"] = json!(true);
    }
    (format!("{} {state}", target.subject()), document)
}
