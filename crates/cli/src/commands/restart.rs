//! `serf restart`: replaces running agents with the program on their disks.

mod cluster;
mod member;
mod report;
mod restarted;
mod selection;

use serfdom_client::remote::maintenance::MaintenanceError;

use self::member::Restart;
use self::report::{Outcome, progress};
use self::selection::Selection;
use super::*;

/// Maximum size of a batch. Each of its members takes one connection to the agent.
const BATCH_MAX: usize = 64;

pub(crate) const COMMAND: Command = Command {
    name: "restart",
    synopsis: "Restart the agent, or all agents, without an outage",
    about: "Replace the running agent with the program that is now on its disk, and with its current configuration. \
        The agent checks both first, and keeps running if one is bad. Its services stay available.\n\
        The command waits until the new agent is ready, or is not ready for the same reason as the old one. In an event \
        handler it does not wait for the local agent, because that agent waits for its handlers.\n\
        With -cluster, the command restarts the agents of all live members in the order of their names, and the local \
        one last. It stops after the first that rejects the restart or is not ready in time. It also stops if a \
        restarted member is no longer alive, or if one of the previous batch is no longer ready.\n\
        It skips failed members, and those with disable_remote_maintenance. It skips HashiCorp's agents, earlier \
        versions and embedded nodes with a warning.\n\
        -service, -where and -node imply -cluster. A member must match all of them.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::switch("cluster").help("Restart the agents of all live members."),
        Flag::text("service", "NAME")
            .help("Restart only members that have an instance of this service, whether it is available or not."),
        Flag::list("where", "KEY=VALUE")
            .help("Restart only members whose tag KEY has exactly this value. The value * matches any."),
        Flag::list("node", "NODE").help("Restart only the member with this name."),
        Flag::integer("at-a-time").or("1").help("Restart the members of -cluster in batches of N, at most 64."),
        Flag::duration("timeout")
            .or("1m")
            .help("Wait this long for each new agent to be ready, after the old one has accepted the restart."),
    ],
    document: r#"{"status": "ok", "seconds": 0.4, "old_version": "0.1.0", "new_version": "0.2.0"}"#,
    output: "A terminal shows on standard error what the command waits for. The document has a `note` if the command \
        has not waited until the agent is ready. In an event handler, it has no `new_version` for the local agent.\n\
        With -cluster, each member gets one line. In JSON, the line also has `node`. Its `status` is ok, failed, \
        skipped or not-restarted, and all but the first have a `reason` instead of the versions.",
    failure: "An agent has rejected or given up the restart, has started its old program again, or was not ready in \
        time. A restarted member has failed since. A skipped member has disable_remote_maintenance, or -node names it. \
        No agent was restarted, the member list is not complete, the command was interrupted, or the agent was not \
        reached.",
    examples: &[
        ("serf restart", "Restart the agent of this machine after an upgrade."),
        ("serf restart -cluster", "Restart all agents, one after another."),
        (
            "serf restart -where role=web -at-a-time=2",
            "Restart the agents of the web servers, two at a time.",
        ),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    // `serf restart web-2` looks as if it restarted that member.
    if !flags.arguments.is_empty() {
        return Err("Error: `serf restart` takes no argument; select another member with -node=NAME".into());
    }
    if flags.duration("timeout").as_nanos() <= 0 {
        return Err("Error: -timeout must be positive; set the time in which an agent must be ready".into());
    }

    let selection = Selection::of(flags)?;
    if selection.is_all() && !flags.is_on("cluster") {
        if flags.given("at-a-time").is_some() {
            return Err("Error: -at-a-time needs -cluster".into());
        }
        let interrupted = "Interrupted. A restart that the agent has received continues.";
        return interruptible(restart_local(flags, out), interrupted.into()).await;
    }

    let Ok(size @ 1..=BATCH_MAX) = usize::try_from(flags.integer("at-a-time")) else {
        return Err(format!("Error: -at-a-time must be between 1 and {BATCH_MAX}").into());
    };
    let interrupted = "Interrupted. The agents of the current batch continue; no others are restarted.";
    let result = interruptible(cluster::run(&selection, size, flags, out), interrupted.into()).await;
    // Standard output has only the records of members.
    result.map_err(Failure::on_stderr)
}

async fn restart_local(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect(flags).await?;
    progress("checking the program and the configuration");

    let start = Instant::now();
    let outcome = Restart::new(flags, None, Some(agent)).run().await;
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
    use super::*;

    #[test]
    fn json_matches_documented_example() {
        let outcome =
            Outcome::Restarted { old: "0.1.0".into(), new: "0.2.0".into(), run_id: 2, not_ready: None };

        assert_eq!(outcome.document(Duration::from_millis(400)), testing::example(&COMMAND));
    }
}
