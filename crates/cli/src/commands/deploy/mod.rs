//! `serf deploy`: rolls out a version of a service, or shows who runs what.

mod advice;
mod rollout;
mod state;
mod turn;

use std::time::SystemTime;

use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::deploys::{BeginDeploy, CheckDeploy, ServiceRelease, check_version};
use serfdom_client::remote::{if_supported, send};
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::{Intent, Kind, NoRollback, deploy_command};
use serfdom_discovery::history::action::micros;

use self::state::State;
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{await_call, block_on, connect, interruptible};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, first_of, warn};
use crate::preview::DRY_RUN;
use crate::rolling::{NAMES_SHOWN, Options};
use crate::selector::{MemberSelector, NODE, WHERE};

const NOT_DEPLOYED: &str = "Error deploying";

pub(crate) const COMMAND: Command = Command {
    name: "deploy",
    synopsis: "Roll out a version of a service",
    usage: "[options] SERVICE [VERSION]",
    about: "Install VERSION on every instance of SERVICE, one member at a time. Each agent takes its instance out of \
        rotation, runs the service's `deploy` command, waits for its checks, and puts it back. The server must then stay \
        healthy for a while. The first failure stops the deploy. Without VERSION, the command shows who runs what.\n\
        The cluster remembers the version, so a machine that was off, drained or is new installs it before it gets \
        traffic. To finish a deploy that has failed or was interrupted, run it again from any member. It skips the \
        instances that are done, and only goes on while they are healthy.\n\
        With -node or -where, you try a version on some machines first. The deploy then stays unfinished until you \
        run it for all of them, or roll back.",
    flags: &[
        FORMAT,
        NODE,
        WHERE,
        Flag::integer("at-a-time").help(
            "Deploy to N members at once, if the service can spare them. A new version goes to a single server first.",
        ),
        Flag::switch("rollback").help("Undo a deploy that has not finished, or else return to the previous version."),
        Flag::switch("force").help("Install the version again on the instances that already have it."),
        Flag::switch("allow-outage")
            .help("Go ahead even on the last healthy instance, or below the service's minimum."),
        Flag::duration("healthy-time")
            .or("10s")
            .help("How long a server must keep passing its checks before it counts as done."),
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
        what it printed. A last line with `service` and `version` means that the deploy has succeeded. After \
        -node or -where, that line has `unfinished` instead of `version`. Progress goes to standard error.",
    failure: "The deploy failed on a member, found an unhealthy server with this version, stopped to prevent an outage, or \
        gave way to a later deploy. Members that are down or drained are skipped, and do not make it fail.",
    examples: &[
        ("serf deploy web v18", "Roll out v18 to all instances of web."),
        ("serf deploy -node=web-1 web v18", "Try v18 on one machine first."),
        ("serf deploy web", "See which version each instance runs."),
        ("serf deploy -rollback web", "Go back to the previous version."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// One run of the command.
struct Job<'a> {
    service: String,
    intent: Intent,
    selector: MemberSelector,
    /// Whether the other members are left for a later command.
    stays_unfinished: bool,
    healthy_time: GoDuration,
    options: Options<'a>,
}

impl Job<'_> {
    fn version(&self) -> &str {
        &self.intent.release.version
    }

    fn target(&self) -> ServiceRelease {
        ServiceRelease { service: self.service.clone(), release: self.intent.release.clone() }
    }

    fn noun(&self) -> &'static str {
        if self.intent.kind == Kind::Rollback { "rollback" } else { "deploy" }
    }
}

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
    let (options, selector) = (Options::of(flags)?, MemberSelector::without_service(flags)?);
    let (is_forced, healthy_time) = (flags.is_on("force"), flags.duration("healthy-time"));
    if healthy_time.as_nanos() < 0 {
        return Err("Error: -healthy-time is negative; set it to how long a server must stay healthy".into());
    }
    if version.is_none() && !flags.is_on("rollback") && (is_forced || !selector.is_empty()) {
        return Err(Failure::Usage("-force, -node and -where need a VERSION or -rollback.".into()));
    }

    let agent = connect(flags).await?;
    let state = State::request(&agent, service, &selector).await?;
    state.require_deploy_command()?;
    state.require_selection(&selector)?;

    let now = micros(SystemTime::now());
    let intent = match version {
        Some(version) => state.versions().deploy(version, is_forced, now),
        None if flags.is_on("rollback") => roll_back(&state, service, is_forced, now, out)?,
        None => return state.print(out),
    };
    await_call(NOT_DEPLOYED, send::<CheckDeploy>(&agent, service)).await?;

    let stays_unfinished = !selector.is_empty() && !state.versions().is_repair(&intent);
    let job = Job { service: service.clone(), intent, selector, stays_unfinished, healthy_time, options };
    warn_of_gaps(&job, &state);
    if flags.is_on("dry-run") {
        return rollout::preview(&job, &state, out).await;
    }

    let next = match job.selector.is_empty() {
        true => format!(
            "To finish the {}, run `{}`",
            job.noun(),
            job.intent.command(service, state.versions().plan)
        ),
        false => "To continue, run the same command again".to_owned(),
    };
    let interrupted = format!("Interrupted. The current batch keeps running. {next}.");
    let work = async {
        begin(&agent, &job).await?;
        rollout::run(&agent, &job, &state, out).await
    };
    interruptible(work, interrupted.into()).await.map_err(Failure::on_stderr)
}

fn roll_back(state: &State, service: &str, is_forced: bool, now: u64, out: &mut Output) -> Result<Intent> {
    let (versions, command) = (state.versions(), |version: &str| deploy_command(service, "", version));
    let intent = versions.roll_back(is_forced, now).map_err(|error| match error {
        NoRollback::NoEarlierVersion => {
            format!("Error: the service has no earlier version; name one, as in `{}`", command("VERSION"))
        }
        NoRollback::UnknownDirection { current, previous } => format!(
            "Error: a deploy of {previous} is unfinished, and an older agent has not recorded whether it is a rollback. \
             Run `{}` to finish it, or `{}` to undo it",
            command(&previous),
            command(&current)
        ),
    })?;

    let version = &intent.release.version;
    if let Some(current) = versions.version().filter(|_| versions.is_rolled_back()) {
        warn(&format!(
            "the rollback to {current} has already finished, so this one replaces it with {version}"
        ));
    }
    out.line_unless_json(format!("Going back to {version}."));
    Ok(intent)
}

/// Warns of what a successful deploy will not have done.
fn warn_of_gaps(job: &Job<'_>, state: &State) {
    let (service, version) = (&job.service, job.version());
    if state.is_scaled_to_zero() {
        warn(&format!("'{service}' has no instances, so new machines install {version} without any trial"));
    }

    if job.stays_unfinished && job.intent.kind == Kind::Rollback {
        warn(&format!(
            "{version} is the service's version from now on, so other machines install it too if they restart or fail"
        ));
    }

    let members = state.serving_without_command();
    if !members.is_empty() {
        let members = first_of(&members, NAMES_SHOWN);
        warn(&format!(
            "'{service}' has no deploy command on {members}, which will keep serving without {version}"
        ));
    }
}

/// Stores the intent, so that a rollback and `serf status` know what is under way.
async fn begin(agent: &Client, job: &Job<'_>) -> Result {
    let request = (job.service.clone(), job.intent.clone());
    let begun = async { if_supported(send::<BeginDeploy>(agent, &request).await) };
    match await_call(NOT_DEPLOYED, begun).await? {
        Some(None) => Ok(()),
        Some(Some(later)) => Err(advice::gave_way(&later)),
        None if job.intent.is_forced => Err("Error: this agent is too old for -force; upgrade it".into()),
        None => {
            warn(
                "this agent is too old to record what a deploy intends, so name the version if you have to go back",
            );
            Ok(())
        }
    }
}
