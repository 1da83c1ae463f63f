//! `serf deploy`: rolls out a version of a service, or shows who runs what.

mod rollout;
mod state;

use std::time::SystemTime;

use serfdom_client::remote::deploys::{CheckDeploy, ServiceRelease, check_version};
use serfdom_client::remote::send;
use serfdom_discovery::history::action::micros;

use self::state::State;
use super::rolling::Options;
use super::*;

const NOT_DEPLOYED: &str = "Error deploying";

pub(crate) const COMMAND: Command = Command {
    name: "deploy",
    synopsis: "Roll out a version of a service",
    usage: "[options] SERVICE [VERSION]",
    about: "Install VERSION on every instance of SERVICE, one member at a time. Each agent takes its instance out of \
        rotation, runs the service's `deploy` command, waits for its checks, and puts it back. The first failure \
        stops the deploy. Without VERSION, the command shows who runs what.\n\
        The cluster remembers the version, so a machine that was off, drained or is new installs it before it gets \
        traffic. To finish a deploy that has failed or was interrupted, run it again from any member. It skips the \
        instances that are done.",
    flags: &[
        FORMAT,
        Flag::integer("at-a-time")
            .help("Deploy to N members at once instead of one, if the service can spare them."),
        Flag::switch("rollback").help("Deploy the previous version, or undo a deploy that has not finished."),
        Flag::switch("allow-outage")
            .help("Go ahead even on the last healthy instance, or below the service's minimum."),
        Flag::duration("health-timeout")
            .or("2m")
            .help("Stop if no member can be spared, or one does not answer, for this long."),
        DRY_RUN,
    ],
    has_trailing_flags: true,
    document: r#"{"service": "web", "version": "v18", "previous": "v17", "unfinished": null, "minimum": 2,
 "instances": [{"node": "web-1", "id": "web", "version": "v18", "deploy": "running", "status": "passing"}]}"#,
    output: "A deploy prints one line for each member. In JSON, it contains `node`, `status` (ok, failed or skipped), \
        `seconds`, and either `response` or `reason`. If the `deploy` command has failed, `output` has the end of \
        what it printed. A last line with `service` and `version` means that the deploy has succeeded.",
    failure: "The deploy failed on a member, stopped to prevent an outage, or gave way to a later deploy. Members that \
        are down or drained are skipped, and do not make it fail.",
    examples: &[
        ("serf deploy web v18", "Roll out v18 to all instances of web."),
        ("serf deploy web", "See which version each instance runs."),
        ("serf deploy -rollback web", "Go back to the previous version."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let words: Vec<String> = flags.arguments.iter().map(Text::to_string).collect();
    let (service, version) = match (&words[..], flags.is_on("rollback")) {
        ([service], _) if !service.is_empty() => (service, None),
        ([service, version], false) if !service.is_empty() => (service, Some(version.as_str())),
        ([_, _], true) => {
            return Err(Failure::Usage("-rollback chooses the version, so name only the service.".into()));
        }
        _ => {
            return Err(Failure::Usage(
                "Write `serf deploy SERVICE VERSION`, or `serf deploy SERVICE`.".into(),
            ));
        }
    };
    version.map(check_version).transpose().map_err(failed("Error"))?;
    let options = Options::of(flags)?;

    let agent = connect(flags).await?;
    let state = State::request(&agent, service).await?;
    state.require_deploy_command()?;
    let version = match version {
        Some(version) => version,
        None if flags.is_on("rollback") => {
            let version = state.rollback_version()?;
            out.line_unless_json(format!("Going back to {version}."));
            version
        }
        None => return state.print(out),
    };
    services::request(NOT_DEPLOYED, send::<CheckDeploy>(&agent, service)).await?;

    let release = state.begin(version, micros(SystemTime::now()));
    let target = ServiceRelease { service: service.clone(), release };
    if flags.is_on("dry-run") {
        return rollout::preview(&target, &state, &options, out).await;
    }

    let interrupted = format!(
        "Interrupted. The current batch keeps running. To finish the deploy, run `{}`.",
        state.command(version)
    );
    let work = rollout::run(&agent, &target, &options, out);
    interruptible(work, interrupted.into()).await.map_err(Failure::on_stderr)
}
