//! `serf kv status`, and the verbs that end its troubles: `accept`, `merge`, `discard` and `forget`.

use serde_json::json;
use serfdom::proto::serf::state::{DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom_client::Client;
use serfdom_client::remote;
use serfdom_client::remote::values::{self, Status, describe_wait};
use serfdom_client::remote::wire::name;

use super::bulk::with_progress;
use super::{call_failed, optional_argument, wrong_arguments};
use crate::commands::{Result, absent_members, connect, connect_to_read, counted, first_of, info};
use crate::flags::Flags;
use crate::output::{Output, escape_control};

/// A problem names this many members, and counts the others.
const NAMED_MAX: usize = 5;
/// A quota is a problem from this percentage on.
const FULL_PERCENT: usize = 80;

pub(super) async fn status(flags: &Flags, out: &mut Output) -> Result {
    reject_arguments(flags)?;
    let agent = connect_to_read(flags).await?;
    let Some(status) = values::status(&agent).await.map_err(call_failed)? else {
        return Err("Error: this agent does not report the status of its values; upgrade it".into());
    };
    let problems = problems(&status);

    let mut lines = facts(&status);
    lines.push(String::new());
    if problems.is_empty() {
        lines.push("No problems.".to_owned());
    }
    lines.extend(problems.iter().map(|problem| format!("Problem: {problem}.")));
    let lines: Vec<_> = lines.iter().map(escape_control).collect();

    let mut document = json!(status);
    document["problems"] = json!(problems);
    out.report(lines.join("\n"), &document);
    Ok(())
}

pub(super) async fn accept(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_without_arguments(flags).await?;
    let absent = absent_members(&agent).await;
    values::accept(&agent).await.map_err(call_failed)?;
    if !absent.is_empty() {
        info::warn(&escape_control(format!(
            "the cluster no longer waits for these absent members, so a key rotation may lock out those without \
             an invitation: {}",
            first_of(&absent, NAMED_MAX)
        )));
    }

    out.report("The values of this agent now count as those of the cluster", &json!({"accepted": true}));
    Ok(())
}

pub(super) async fn merge(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_without_arguments(flags).await?;
    with_progress("Merging", values::merge(&agent)).await.map_err(call_failed)?;

    out.report("The two clusters now merge their values; see `serf kv status`", &json!({"merged": true}));
    Ok(())
}

pub(super) async fn discard(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_without_arguments(flags).await?;
    let call = if flags.is_on("force") { name::VALUES_FORCE_DISCARD } else { name::VALUES_DISCARD };
    with_progress("Discarding", remote::call::<()>(&agent, call, &())).await.map_err(call_failed)?;

    let text = "The cluster of this agent now takes the values of the other one; `serf kv status` names the file with \
        its former values";
    out.report(text, &json!({"discarded": true}));
    Ok(())
}

pub(super) async fn forget(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_without_arguments(flags).await?;
    with_progress("Forgetting", values::forget_deletions(&agent)).await.map_err(call_failed)?;

    out.report("The old deletions are forgotten", &json!({"forgotten": true}));
    Ok(())
}

async fn connect_without_arguments(flags: &Flags) -> Result<Client> {
    reject_arguments(flags)?;
    connect(flags).await
}

/// These verbs concern all keys. A key or a prefix must not seem to limit them.
fn reject_arguments(flags: &Flags) -> Result {
    if optional_argument(flags)?.is_some() { Err(wrong_arguments(flags)) } else { Ok(()) }
}

pub(in crate::commands) fn state(status: &Status) -> &'static str {
    match (status.confirmed, status.readable) {
        (true, _) => "confirmed",
        (false, true) if status.possibly_stale => "possibly stale",
        (false, true) => "from disk",
        (false, false) => "behind",
    }
}

fn facts(status: &Status) -> Vec<String> {
    let Status { keys, bytes, deletions, deletion_bytes, .. } = status;
    let state = state(status);
    let forgotten = status.forgotten_until.as_ref().map(|time| format!("deletions until {time}"));

    vec![
        format!("State:      {state}"),
        format!("Cluster ID: {}", status.cluster.as_deref().unwrap_or("none yet")),
        format!("Values:     {keys} of {SHARED_KEYS_MAX} keys, {bytes} of {SHARED_BYTES_MAX} bytes"),
        format!(
            "Deletions:  {deletions} of {DELETIONS_MAX} keys, {deletion_bytes} of {DELETION_BYTES_MAX} bytes"
        ),
        format!("Forgotten:  {}", forgotten.as_deref().unwrap_or("nothing")),
    ]
}

const ADOPT: &str = "A stolen machine may have written them. List them with `serf trust adopt NODE -dry-run` on an admin, \
    write or delete each key that you don't trust, and repeat the command without -dry-run";

/// Each trouble with its way out. The texts are not escaped.
pub(in crate::commands) fn problems(status: &Status) -> Vec<String> {
    let mut problems = Vec::new();

    if status.possibly_stale {
        let awaited = match status.awaited.is_empty() {
            true => "most of its cluster".to_owned(),
            false => status.awaited.join(", "),
        };
        problems.push(format!(
            "the values are possibly stale, because the agent has not heard from {awaited}. This ends when most \
             members are back, or after reconnect_timeout. If they are gone for good, run `serf kv accept` once, or \
             `serf force-leave NAME` for each member"
        ));
    } else if !status.confirmed {
        let effect = if status.readable { "may be outdated" } else { "fail" };
        problems.push(format!(
            "reads {effect} until the agent has caught up: {}",
            describe_wait(&status.awaited)
        ));
    }
    if let Some(seconds) = status.lag_seconds {
        problems.push(format!(
            "the agent has been out of sync with its peers for {seconds} s and cannot catch up. Allow TCP \
             and UDP between the gossip ports; `serf doctor` tests them"
        ));
    }
    if !status.foreign.is_empty() {
        let ages = status.began.as_ref().zip(status.foreign_began.as_ref());
        let ages =
            ages.map(|(own, other)| format!(" This agent's values go back to {own}, and theirs to {other}."));
        problems.push(format!(
            "no values are exchanged with the members of another cluster: {}.{} Run `serf kv merge` to keep the values \
             of both. To drop those of one side instead, compare `serf kv list` on both, and run `serf kv discard` on \
             the side that you don't need",
            first_of(&status.foreign, NAMED_MAX),
ages.unwrap_or_default()
        ));
    }

    let is_nearly_full = |used: usize, limit: usize| used >= limit / 100 * FULL_PERCENT;
    if is_nearly_full(status.keys, SHARED_KEYS_MAX) || is_nearly_full(status.bytes, SHARED_BYTES_MAX) {
        problems.push(format!(
            "the values take at least {FULL_PERCENT} % of a quota, and writes beyond it fail. Delete or shorten values"
        ));
    }
    if let Some(obstacle) = &status.obstacle {
        problems.push(format!(
            "tombstones of deleted keys fill more than half of their space, and new keys are rejected when \
             it is full. They are kept because {obstacle}. Repair or upgrade such members, or remove them \
             with `serf force-leave -prune NAME`. `serf kv forget` needs no majority, but a part of the \
             cluster that is cut off may then drop some writes, which it saves to a file"
        ));
    }

    for (member, seconds) in &status.wrong_clocks {
        let direction = if *seconds < 0 { "behind" } else { "ahead of" };
        problems.push(format!(
            "the clock of {member} is {} s {direction} the cluster's. Correct the side that is wrong, for example with NTP",
            seconds.unsigned_abs()
        ));
    }
    if status.retained > 0 {
        problems.push(format!(
            "the agent retains {} from a writer that has lost its right, so new members do not receive them. {ADOPT}",
            counted(status.retained as u64, "value")
        ));
    }
    if !status.retained_elsewhere.is_empty() {
        problems.push(format!(
            "the agent's copy may be incomplete, because these members retain values that it cannot verify: {}. {ADOPT}",
            first_of(&status.retained_elsewhere, NAMED_MAX)
        ));
    }
    if status.dropped > 0 {
        problems.push(format!(
            "the agent has dropped {} that the cluster does not have. If it has a data directory, they are in \
             dropped-values-N.json there. Some may have been deleted on purpose, so write only the ones you need",
            counted(status.dropped, "value")
        ));
    }

    problems.extend(status.data_dir_problems.iter().cloned());
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn possibly_stale_values_are_a_state_of_their_own() {
        let mut status = Status::default();
        status.readable = true;
        assert_eq!(state(&status), "from disk");

        status.possibly_stale = true;
        assert_eq!(state(&status), "possibly stale");
    }

    #[test]
    fn each_trouble_names_its_way_out() {
        let mut status = Status::default();
        status.awaited = vec!["db".into()];
        status.lag_seconds = Some(7);
        status.foreign = vec!["staging".into()];
        status.keys = SHARED_KEYS_MAX;
        status.obstacle = Some("a member is silent".into());
        status.wrong_clocks.insert("web".into(), -60);
        status.dropped = 1;

        let remedies = [
            "kv accept",
            "serf doctor",
            "kv merge",
            "Delete",
            "kv forget",
            "60 s behind",
            "only the ones you need",
        ];
        let problems = problems(&status);
        assert_eq!(problems.len(), remedies.len());
        for (problem, remedy) in problems.iter().zip(remedies) {
            assert!(problem.contains(remedy), "{problem}");
        }
    }
}
