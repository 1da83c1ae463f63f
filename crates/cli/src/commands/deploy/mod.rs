//! `serf deploy`: rolls out a version of a service, or shows who runs what.

mod advice;
mod direction;
mod guards;
mod rollout;
mod state;
mod turn;

use std::path::Path;
use std::time::SystemTime;

use serfdom_client::remote::deploys::{BeginDeploy, CheckDeploy, ServiceRelease, check_version};
use serfdom_client::remote::send;
use serfdom_client::{Client, Text};
use serfdom_discovery::deploy::turn::Timing;
use serfdom_discovery::deploy::{Intent, Kind};
use serfdom_discovery::history::action::micros;
use serfdom_discovery::shell::shell_word;
use serfdom_support::bridge;

use self::state::State;
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{await_call, block_on, connect, interruptible};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, warn};
use crate::preview::DRY_RUN;
use crate::rolling::Options;
use crate::selector::{MemberSelector, NODE, WHERE};

const NOT_DEPLOYED: &str = "Error deploying";

pub(crate) const COMMAND: Command = Command {
    name: "deploy",
    synopsis: "Roll out a version of a service",
    usage: "[options] SERVICE [VERSION]",
    about: "Install VERSION on every instance of SERVICE, one member at a time. Each agent takes its instance out of \
        rotation, runs the service's `deploy` command, waits for its checks, and puts it back. The server must then stay \
        healthy for a while. Going forward, the deploy only takes out the next server while all those that it has updated \
        are healthy. A rollback also goes on if one is not, or fewer than are healthy. Without VERSION, the command shows who runs what.\n\
        The cluster remembers the version, so a machine that was off, drained or is new installs it before it gets \
        traffic. To finish a deploy that has failed or was interrupted, run it again from any member. It skips the \
        instances that are done.\n\
        With -node or -where, you try a version on some machines first. The deploy then stays unfinished until you \
        run it for all of them, or roll back.",
    flags: &[
        FORMAT,
        NODE,
        WHERE,
        Flag::integer("at-a-time").help(
            "Deploy to N members at once, if the service can spare them. A new version goes to a single server first.",
        ),
        Flag::switch("rollback")
            .help("Go back to VERSION. Without it, undo a deploy that has not finished, or else return to the previous version, but not twice in a row."),
        Flag::list("skip", "NODE").help("Leave out this member, because it is broken or has no deploy command."),
        Flag::switch("force").help("Install the version again on the instances that already have it, also on those that are off or drained, once they return. With -rollback, also accept a version that is not the previous one and runs nowhere."),
        Flag::switch("allow-outage")
            .help("Go ahead even on the last healthy instance, or below the service's minimum."),
        Flag::duration("healthy-time")
            .or("10s")
            .help("How long a server must keep passing its checks before it counts as done."),
        Flag::duration("health-timeout")
            .or("2m")
            .help("Stop if an updated server is unhealthy, no member can be spared, or one does not answer, for this long."),
        DRY_RUN,
        Flag::text("bridge", "DIR").help(
            "Only for serf-deploy@.service. Answer the agent on standard input, by running one of the scripts in DIR.",
        ),
    ],
    has_trailing_flags: true,
    document: r#"{"service": "web", "version": "v18", "previous": "v17", "unfinished": null, "minimum": 2,
 "instances": [{"node": "web-1", "id": "web", "version": "v18", "deploy": "running", "status": "passing"}]}"#,
    output: "A deploy prints one line for each member. In JSON, it contains `node`, `status` (ok, failed or skipped), \
        `seconds`, and either `response` or `reason`. If the `deploy` command has failed, `output` has the end of \
        what it printed. A last line with `service` and `version` means that the deploy has succeeded. After \
        -node or -where, that line has `unfinished` instead of `version`. Progress goes to standard error.",
    failure: "The deploy was refused, failed on a member, found an unhealthy server with this version, stopped to prevent an outage, \
        reached no server, or gave way to a later deploy. It doesn't fail because it has skipped a member that is down or drained.",
    examples: &[
        ("serf deploy web v18", "Roll out v18 to all instances of web."),
        ("serf deploy -node=web-1 web v18", "Try v18 on one machine first."),
        ("serf deploy web", "See which version each instance runs."),
        ("serf deploy -rollback web v17", "Go back to v17. This is safe to repeat."),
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
    timing: Timing,
    /// The flags that a suggested repetition needs, each with a space in front.
    flags_to_repeat: String,
    options: Options<'a>,
}

impl Job<'_> {
    fn version(&self) -> &str {
        &self.intent.release.version
    }

    fn target(&self) -> ServiceRelease {
        ServiceRelease { service: self.service.clone(), release: self.intent.release.clone() }
    }

    /// The command of this run with its version, and with further `flags` that each have a space in front.
    fn command(&self, state: &State, flags: &str) -> String {
        self.intent.command(&self.service, state.versions().plan, &format!("{flags}{}", self.flags_to_repeat))
    }

    /// Whether every earlier installation is outdated once this run has succeeded.
    fn forces_all(&self) -> bool {
        self.intent.is_forced && self.selector.is_empty()
    }

    fn noun(&self) -> &'static str {
        if self.intent.kind == Kind::Rollback { "rollback" } else { "deploy" }
    }
}

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if let Some(directory) = flags.given_text("bridge") {
        return bridge::serve(Path::new(&directory)).await.map_err(failed("Error"));
    }

    let words: Vec<String> = flags.arguments.iter().map(Text::to_string).collect();
    let (service, version) = match &words[..] {
        [service] if !service.is_empty() => (service, None),
        [service, version] if !service.is_empty() => (service, Some(version.as_str())),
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
    let (is_listing, skipped) = (version.is_none() && !flags.is_on("rollback"), flags.list(&["skip"]));
    if is_listing && (is_forced || !selector.is_empty() || !skipped.is_empty()) {
        return Err(Failure::Usage("-force, -skip, -node and -where need a VERSION or -rollback.".into()));
    }

    let agent = connect(flags).await?;
    let state = State::request(&agent, service, &selector).await?;
    state.require_deploy_command()?;
    state.require_selection(&selector)?;

    if is_listing {
        return state.print(out);
    }
    let now = micros(SystemTime::now());
    let mut intent = direction::choose(&state, service, version, flags, now)?;
    await_call(NOT_DEPLOYED, send::<CheckDeploy>(&agent, service)).await?;

    let timing = Timing { healthy_time: healthy_time.to_std(), patience: options.health_timeout.to_std() };
    let terms = intent.terms.get_or_insert_default();
    terms.healthy_time = timing.healthy_time;
    terms.allows_outage = options.allows_outage;
    terms.skipped = skipped.into_iter().collect();

    let stays_unfinished = !selector.is_empty() && !state.versions().is_repair(&intent);
    let flags_to_repeat = flags_to_repeat(flags);
    let job = Job {
        service: service.clone(),
        intent,
        selector,
        stays_unfinished,
        timing,
        flags_to_repeat,
        options,
    };
    guards::require_intended_rollback(&job, &state, version.is_some(), is_forced)?;

    direction::announce(&state, &job.intent, out);
    warn_of_gaps(&job, &state);
    if flags.is_on("dry-run") {
        guards::require_proof(&agent, &job, &state).await?;
        return rollout::preview(&job, &state, out);
    }

    let command = job.command(&state, "");
    let interrupted = format!("Interrupted. The current batch keeps running. To continue, run `{command}`.");
    let work = async {
        let proof = guards::require_proof(&agent, &job, &state).await;
        // A refused deploy is stored too, or `serf deploy ... || serf deploy -rollback` would undo a finished one.
        // But it must not stop one that is under way.
        if proof.is_ok() || state.versions().unfinished().is_none() {
            begin(&agent, &job).await?;
        }
        proof?;

        rollout::run(&agent, &job, &state, out).await
    };
    interruptible(work, interrupted.into()).await.map_err(Failure::on_stderr)
}

/// The flags that say which servers a run reaches, and how carefully.
fn flags_to_repeat(flags: &Flags) -> String {
    let given = flags.all_given().into_iter();
    let kept = given.filter(|(flag, _)| {
        ["node", "where", "at-a-time", "allow-outage", "healthy-time"].contains(&flag.name)
    });
    kept.map(|(flag, value)| format!(" -{}={}", flag.name, shell_word(value))).collect()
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

    let members = state.members();
    for name in job.intent.terms.iter().flat_map(|terms| terms.skipped.difference(&members)) {
        warn(&format!("-skip={name} has no effect, because no such member has an instance of '{service}'"));
    }
}

/// Stores the intent, so that a rollback and `serf status` know what is under way.
async fn begin(agent: &Client, job: &Job<'_>) -> Result {
    let request = (job.service.clone(), job.intent.clone());
    match await_call(NOT_DEPLOYED, send::<BeginDeploy>(agent, &request)).await? {
        None => Ok(()),
        Some(later) => Err(advice::gave_way(&later)),
    }
}
