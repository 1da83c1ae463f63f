//! `serf kv import`.

mod plan;
mod reserved;

use std::collections::HashSet;
use std::time::Instant;

use serde_json::json;
use serfdom::proto::serf::state::RESTORE_FACTOR;
use serfdom::proto::serf::trust::is_spared;
use serfdom::text::quote;
use serfdom_client::Client;
use serfdom_client::remote::values::{Change, Value};
use serfdom_client::remote::{CallError, values};

use self::plan::{Plan, Size};
use self::reserved::Reserved;
use super::bulk::{
    PROGRESS_INTERVAL, check_copies, check_given_copies, confirmed_status, doubt, print_keys, wait_for_copies,
};
use super::transfer::{Document, read_file};
use super::{call_failed, connect_for_change, durability, reason, utf8, wrong_arguments};
use crate::command::{Failure, Result};
use crate::flags::Flags;
use crate::output::{Output, counted, error_line, escape_control, warn};

/// The words for a part of an import.
struct Phase {
    progress: &'static str,
    noun: &'static str,
    done: &'static str,
}

const WRITING: Phase = Phase { progress: "Imported", noun: "values", done: "written" };
const DELETING: Phase = Phase { progress: "Deleted", noun: "keys", done: "deleted" };

pub(super) async fn import(flags: &Flags, out: &mut Output) -> Result {
    let (path, prefix) = arguments(flags)?;
    let durability = durability(flags)?;
    let replaces = flags.is_on("replace");

    let Document { prefix: exported, mut values, .. } = read_file(path)?;
    values.retain(|value| value.key.starts_with(prefix));
    if replaces && values.is_empty() {
        return Err(no_values(prefix));
    }
    let size = Size::of(&values);
    if !size.fits(RESTORE_FACTOR) {
        let limit = Size::quota(RESTORE_FACTOR);
        return Err(format!(
            "Error: the file has {size}, but an import is limited to {limit}; nothing was written"
        )
        .into());
    }

    let agent = connect_for_change(flags).await?;
    if flags.is_on("dry-run") {
        check_given_copies(&agent, durability).await?;
    } else {
        check_copies(&agent, durability).await?;
    }
    let mut reserved = Reserved::take(&agent, &mut values, prefix, path).await?;
    if flags.is_on("dry-run") {
        values.append(&mut reserved.values);
        report_dry_run(&compare(&agent, values, prefix, &exported, replaces).await?, out);
        return Ok(());
    }

    let mut count = values.len();
    let mut text = String::new();
    let mut document = json!({"keys": count});
    if replaces {
        let plan = compare(&agent, values, prefix, &exported, replaces).await?;
        count += reserved.restore(&agent).await?;
        text += &format!(" and deleted {}", counted(plan.deleted.len() as u64, "key"));
        document["deleted"] = json!(plan.deleted.len());
        execute(&agent, plan).await?;
    } else {
        count += reserved.restore(&agent).await?;
        apply(&agent, values.into_iter().map(Change::Put).collect(), &WRITING).await?;
    }
    wait_for_copies(&agent, durability).await?;

    // The import has succeeded, even if this call fails.
    let status = values::status(&agent).await.ok().flatten();
    let used = status.map_or(size, |status| Size { keys: status.keys, bytes: status.bytes });
    if !used.fits(1) {
        let quota = Size::quota(1);
        warn(&format!(
            "the values exceed the quota of {quota}, so the cluster rejects writes that take more room"
        ));
    }
    document["keys"] = json!(count);
    out.report(format!("Imported {}{text}", counted(count as u64, "value")), &document);
    Ok(())
}

/// The path of the file, and the prefix.
fn arguments(flags: &Flags) -> Result<(&str, &str)> {
    match &flags.arguments[1..] {
        [path] => Ok((utf8(path.as_bytes())?, "")),
        // An unset variable in a script must not replace everything.
        [_, prefix] if prefix.as_bytes().is_empty() => {
            Err(Failure::Usage("The prefix is empty. To import all keys, omit it.".into()))
        }
        [path, prefix] => Ok((utf8(path.as_bytes())?, utf8(prefix.as_bytes())?)),
        _ => Err(wrong_arguments(flags)),
    }
}

/// An empty backup is far more often a mistake than a wish to delete everything.
fn no_values(prefix: &str) -> Failure {
    let cause = if prefix.is_empty() {
        "the file has no values".to_owned()
    } else {
        format!("no key in the file begins with {}", quote(prefix.as_bytes()))
    };
    format!(
        "Error: {cause}, so -replace would only delete; nothing was changed. If that is what you want, run \
         `serf kv delete -all` or `serf kv delete -prefix PREFIX`"
    )
    .into()
}

/// Compares the file with the agent's values, and checks that the result fits into the cluster. `prefix` is that of
/// the import, and `exported` that of the file.
async fn compare(
    agent: &Client,
    values: Vec<Value>,
    prefix: &str,
    exported: &str,
    replaces: bool,
) -> Result<Plan> {
    // Keys that the agent has not received yet would stay.
    let status = confirmed_status(agent).await?;
    if replaces && let Some(cause) = status.as_ref().and_then(doubt) {
        let remedy = "Use another member, or see `serf kv status`";
        return Err(
            format!("Error: {cause}, so -replace could miss keys; nothing was changed. {remedy}").into()
        );
    }
    let mut current = values::list(agent, prefix).await.map_err(call_failed)?;
    // Like the deletion of a prefix, -replace spares the versions and minimums of services.
    current.retain(|old| !is_spared(prefix, &old.key));
    // Outside its own prefix, a file only speaks of the keys that someone has added to it. An import of a quite different
    // prefix means that someone has renamed them.
    if exported.starts_with(prefix) {
        let keys: HashSet<_> = values.iter().map(|value| value.key.as_str()).collect();
        current.retain(|old| old.key.starts_with(exported) || keys.contains(old.key.as_str()));
    }

    let (used, factor) = match status {
        Some(status) => (Size { keys: status.keys, bytes: status.bytes }, RESTORE_FACTOR),
        None => (Size::of(&current), 1),
    };
    let plan = Plan::new(values, current, replaces, used, factor);
    if !plan.result.fits(factor) {
        let (result, limit) = (plan.result, Size::quota(factor));
        return Err(format!(
            "Error: the cluster would have {result}, and the limit is {limit}; nothing was changed"
        )
        .into());
    }
    Ok(plan)
}

fn report_dry_run(plan: &Plan, out: &mut Output) {
    let Plan { values, created, changed, deleted, .. } = plan;
    print_keys(out, "create", created);
    print_keys(out, "change", changed);
    print_keys(out, "delete", deleted);

    let text = format!(
        "Would import {} ({} new, {} changed) and delete {}",
        counted(values.len() as u64, "value"),
        created.len(),
        changed.len(),
        counted(deleted.len() as u64, "key")
    );
    let document = json!({"dry_run": true, "keys": values.len(), "create": created, "change": changed, "delete": deleted});
    out.report(text, &document);
}

async fn execute(agent: &Client, plan: Plan) -> Result {
    let puts: Vec<_> = plan.values.into_iter().map(Change::Put).collect();
    let deletions: Vec<_> = plan.deleted.into_iter().map(Change::Delete).collect();

    if plan.deletes_first {
        apply(agent, deletions, &DELETING).await?;
        apply(agent, puts, &WRITING).await
    } else {
        apply(agent, puts, &WRITING).await?;
        apply(agent, deletions, &DELETING).await
    }
}

/// Sends the changes in their order. The error says how many of them the agent has.
async fn apply(agent: &Client, changes: Vec<Change>, phase: &Phase) -> Result {
    let Phase { progress, noun, done } = phase;
    let total = changes.len();
    let mut count = 0;
    let mut last_report = Instant::now();

    loop {
        let written = match values::restore_batch(agent, &changes[count..]).await {
            Ok(written) => written,
            Err(error @ CallError::Unsupported) => return Err(call_failed(error)),
            Err(error) => {
                let state = format!("{count} of {total} {noun} are {done}, and possibly a few more");
                return Err(
                    format!("Error: {}\n{state}. It is safe to repeat the import.", reason(&error)).into()
                );
            }
        };
        count += written.count;

        if let Some(rejected) = written.rejected {
            let (key, reason) = (quote(rejected.key.as_bytes()), escape_control(rejected.reason));
            let state = format!("{count} of {total} {noun} are {done}");
            return Err(
                format!("Error writing {key}: {reason}\n{state}. It is safe to repeat the import.").into()
            );
        }
        if count >= total {
            return Ok(());
        }

        if last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            error_line(&format!("{progress} {count} of {total} {noun}..."));
        }
    }
}
