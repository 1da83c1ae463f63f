//! `serf keys -rotate`: starts a rotation in the agent, and shows its progress.

use serde_json::{Value, json};
use serfdom_client::Client;
use serfdom_client::remote::keys::{Options, Progress, Recipient, Step};
use serfdom_client::remote::trust::TrustStatus;
use serfdom_client::remote::{CallError, keys, send};

use crate::command::{Failure, Result, exit_code, failed};
use crate::connect::connect;
use crate::flags::Flags;
use crate::older::absent_members;
use crate::output::{Output, counted, error_line, escape_control, warn};
use crate::preview::Preview;

const RUN_AGAIN: &str = "The cluster still works. Run the command again to complete the rotation.";

pub(super) async fn run(flags: &Flags, out: &mut Output) -> Result {
    let options = options(flags)?;
    let agent = connect(flags).await?;
    if flags.is_on("dry-run") {
        return preview(&agent, &options, out).await.map_err(Failure::on_stderr);
    }

    let progress = follow(&agent, &options, out).await.map_err(Failure::on_stderr)?;

    if out.is_json {
        out.report("", &document(&options, &progress));
    } else {
        print_result(&options, &progress, out);
    }
    progress.warnings.iter().for_each(|warning| warn(warning));
    exit_code(progress.errors.is_empty())
}

/// Makes the checks that need no answer from other members.
async fn preview(agent: &Client, options: &Options, out: &mut Output) -> Result {
    let stats = agent.stats().await.map_err(failed("Error querying agent"))?;
    if stats.get("serf").and_then(|section| section.get("encrypted")).is_some_and(|it| *it == "false") {
        return Err("Error: the cluster is not encrypted, so it has no key to replace; follow \"Encrypt a running cluster\" in the manual".into());
    }
    let preview = Preview::of_cluster(agent, &options.excluded).await?;
    let absent = absent_members(agent).await;

    if let Some(name) = preview.skipped.keys().find(|name| !options.excluded.contains(*name)) {
        // An invited member fetches the key when it returns, so it needn't be up.
        let has_invitations = matches!(send::<TrustStatus>(agent, &()).await, Ok(Some(_)));
        if !has_invitations {
            let name = escape_control(name);
            return Err(format!(
                "Error: the rotation would not start, because '{name}' has failed; start it, or -exclude it"
            )
            .into());
        }
        warn("the rotation only starts if each failed member can fetch the key with its invitation");
    }
    for name in
        options.excluded.iter().filter(|name| !preview.skipped.contains_key(*name) && !absent.contains(name))
    {
        warn(&format!("-exclude names '{name}', which is not a member"));
    }

    preview.print("replace the key on", out);
    Ok(())
}

/// Starts a rotation, and prints its steps until it has ended.
pub(in crate::commands) async fn follow(
    agent: &Client,
    options: &Options,
    out: &mut Output,
) -> Result<Progress> {
    let mut progress = keys::rotate(agent, options).await.map_err(not_started)?;

    let mut shown = 0;
    loop {
        print_steps(&progress, shown, out);
        shown = progress.steps.len();
        if progress.has_ended {
            return Ok(progress);
        }
        progress = keys::wait(agent, &progress).await.map_err(interrupted)?;
    }
}

fn options(flags: &Flags) -> Result<Options> {
    // In `-exclude=a b`, the member b would receive the key.
    if !flags.arguments.is_empty() {
        return Err(Failure::Usage(
            "-rotate takes no arguments. Write -exclude=NODE for each member.".into(),
        ));
    }

    let mut options = Options::default();
    options.excluded = flags.list(&["exclude"]).into_iter().collect();
    options.assume_keyring_files = flags.is_on("assume-keyring-files");
    if options.excluded.contains("") {
        return Err(Failure::Usage("-exclude needs the name of a member.".into()));
    }
    Ok(options)
}

fn not_started(error: CallError) -> Failure {
    let reason = match error {
        CallError::Unsupported => {
            "this agent cannot rotate keys; run the command on a member with this version of Serfdom, or use \
            -install, -use and -remove"
                .into()
        }
        error => escape_control(error.to_string()),
    };
    format!("Error rotating the key: {reason}").into()
}

fn interrupted(error: CallError) -> Failure {
    let reason = escape_control(error.to_string());
    format!("Error following the rotation: {reason}\n{RUN_AGAIN}").into()
}

/// Prints the steps after the first `shown`.
fn print_steps(progress: &Progress, shown: usize, out: &mut Output) {
    for step in progress.steps.iter().skip(shown) {
        if *step == Step::Install {
            out.line_unless_json("==> These members receive the new key:");
            for Recipient { name, addr, .. } in &progress.recipients {
                out.line_unless_json(format!("    {} ({})", escape_control(name), escape_control(addr)));
            }
        }
        out.line_unless_json(format!("==> {}...", step.description()));
    }
}

pub(in crate::commands) fn print_success(options: &Options, progress: &Progress, out: &mut Output) {
    let members = counted(progress.recipients.len() as u64, "member");
    out.line_unless_json(format!("==> Successfully replaced the key on {members}!"));
    for name in &options.excluded {
        out.line_unless_json(out.with_name("==> Removed ", name, " from the cluster."));
    }
}

fn print_result(options: &Options, progress: &Progress, out: &mut Output) {
    if progress.is_rotated {
        print_success(options, progress, out);
    }

    for error in &progress.errors {
        error_line(&format!("Error: {}.", escape_control(error)));
    }
    if !progress.is_rotated {
        error_line(if progress.steps == [Step::Check] { "No key has changed." } else { RUN_AGAIN });
    }
}

fn document(options: &Options, progress: &Progress) -> Value {
    let error = if progress.errors.is_empty() { None } else { Some(progress.errors.join("\n")) };
    json!({
        "action": "rotate",
        "error": error,
        "rotated": progress.is_rotated,
        "step": progress.steps.last(),
        "recipients": progress.recipients,
        "excluded": options.excluded,
    })
}
