//! `serf restart`: replaces running agents with the program on their disks.

mod cluster;
mod member;
mod report;
mod restarted;

use std::time::Instant;

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::maintenance::MaintenanceError;

pub(super) use self::member::OLD_AGENT_REMEDY;
use self::member::Restart;
use self::report::Outcome;
use crate::command::{Command, Failure, Result};
use crate::connect::{block_on, connect, interruptible, node_name};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, escape_control, progress};
use crate::preview::{DRY_RUN, Preview};
use crate::selector::{MemberSelector, NODE, SERVICE, WHERE};
use crate::suggestion::Suggestion;

/// Maximum size of a batch. Each of its members takes one connection to the agent.
const BATCH_MAX: usize = 64;

pub(crate) const COMMAND: Command = Command {
    name: "restart",
    synopsis: "Restart the agent, or all agents, without an outage",
    about: "Restart the agent to pick up a new binary or configuration, while its services stay in \
        rotation. The agent checks the binary and the configuration first, and keeps running if either is \
        broken.\n\
        The command waits until the new agent is ready, or is held up by the same problem as the old one. \
        Inside an event handler it does not wait for the local agent, because that agent is waiting for \
        the handler.\n\
        Use -cluster for a rolling restart of all live members, sorted by name with the local one last. It \
        stops if an agent refuses to restart or is not ready in time, if a restarted member goes down, or \
        if a member of the previous batch stops being ready.\n\
        Failed members and members with disable_remote_maintenance are skipped. So are HashiCorp's agents, \
        older versions and embedded nodes, with a warning.\n\
        -service, -where and -node imply -cluster. If you combine them, a member must match them all.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::switch("cluster").help("Restart the agents of all live members."),
        SERVICE,
        WHERE,
        NODE,
        DRY_RUN,
        Flag::integer("at-a-time").or("1").help("With -cluster, restart N members at a time, up to 64."),
        Flag::duration("timeout")
            .or("1m")
            .help("Wait this long for each new agent to be ready, after the old one has accepted the restart."),
    ],
    document: r#"{"status": "ok", "seconds": 0.4, "old_version": "0.3.0", "new_version": "0.4.0"}"#,
    output: "On a terminal, progress goes to standard error. The JSON includes a `note` if the command did \
        not wait for the agent to be ready. Inside an event handler, it leaves out the local agent's \
        `new_version`.\n\
        With -cluster, you get one line per member, which in JSON also includes `node`. The `status` is \
        ok, failed, skipped or not-restarted. Unless it is ok, a `reason` replaces the versions.",
    failure: "An agent refused or abandoned the restart, fell back to its old binary, was not ready in \
        time, or failed afterwards. The command also fails if it skipped a member that you named with \
        -node or that has disable_remote_maintenance, if it restarted nothing or was interrupted, or if \
        the agent could not be reached or has an incomplete member list.",
    examples: &[
        ("serf restart", "Restart this machine's agent after an upgrade."),
        ("serf restart -cluster", "Restart all agents, one after another."),
        (
            "serf restart -where role=web -at-a-time=2",
            "Restart the agents of the web servers, two at a time.",
        ),
    ],
    run: |flags, out| block_on(run(&parse_options(flags)?, out)),
    ..Command::PLAIN
};

struct Options<'a> {
    /// Only for connections to the agent.
    flags: &'a Flags,
    selector: MemberSelector,
    /// `None` restarts only the local agent.
    batch_size: Option<usize>,
    timeout: GoDuration,
    is_dry_run: bool,
}

fn parse_options(flags: &Flags) -> Result<Options<'_>> {
    // `serf restart web-2` looks as if it restarted that member.
    if !flags.arguments.is_empty() {
        let line = Suggestion::of(&COMMAND, flags).arguments_as(NODE.name, &[]);
        return Err(format!(
            "Error: `serf restart` takes no argument; select another member with -node=NAME\n    {line}"
        )
        .into());
    }
    let timeout = flags.duration("timeout");
    if timeout.as_nanos() <= 0 {
        return Err(
            "Error: -timeout must be positive; set it to how long an agent may take to be ready".into()
        );
    }

    let selector = MemberSelector::of(flags)?;
    let is_cluster = flags.is_on("cluster") || !selector.is_empty();
    if !is_cluster && flags.given("at-a-time").is_some() {
        return Err("Error: -at-a-time needs -cluster".into());
    }
    let Ok(size @ 1..=BATCH_MAX) = usize::try_from(flags.integer("at-a-time")) else {
        return Err(format!("Error: -at-a-time must be between 1 and {BATCH_MAX}").into());
    };

    let batch_size = is_cluster.then_some(size);
    Ok(Options { flags, selector, batch_size, timeout, is_dry_run: flags.is_on("dry-run") })
}

async fn run(options: &Options<'_>, out: &mut Output) -> Result {
    let Some(size) = options.batch_size else {
        let interrupted = "Interrupted. If the agent already received the request, it will still restart.";
        return interruptible(restart_local(options, out), interrupted.into()).await;
    };

    let interrupted = "Interrupted. The current batch will still restart, but no other agents will.";
    let result = interruptible(cluster::run(options, size, out), interrupted.into()).await;
    // Standard output has only the records of members.
    result.map_err(Failure::on_stderr)
}

async fn restart_local(options: &Options<'_>, out: &mut Output) -> Result {
    let agent = connect(options.flags).await?;
    if options.is_dry_run {
        Preview::at_once(vec![node_name(&agent).await?.to_string()]).print("restart", out);
        return Ok(());
    }
    progress("checking the program and the configuration");

    let start = Instant::now();
    let outcome = Restart::new(options, None, Some(agent)).run().await;
    let took = start.elapsed();

    if let Outcome::Failed(reason) | Outcome::Skipped(MaintenanceError { message: reason, .. }) = &outcome {
        return Err(format!("Error restarting the agent: {}", escape_control(reason)).into());
    }
    let result = if matches!(outcome, Outcome::Accepted { .. }) { "is restarting" } else { "has restarted" };
    out.report(
        escape_control(format!("The agent {result}{}", outcome.details(took))),
        &outcome.document(took),
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing;

    #[test]
    fn json_matches_documented_example() {
        let outcome =
            Outcome::Restarted { old: "0.3.0".into(), new: "0.4.0".into(), run_id: 2, not_ready: None };

        assert_eq!(outcome.document(Duration::from_millis(400)), testing::example(&COMMAND));
    }
}
