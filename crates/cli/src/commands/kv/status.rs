//! `serf kv status`, and the verbs that end its troubles: `accept`, `merge`, `discard` and `forget`.

use serde_json::json;
use serfdom::proto::serf::Certainty;
use serfdom::proto::serf::state::{DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom_client::Client;
use serfdom_client::remote::values::{ForceDiscard, Status};
use serfdom_client::remote::{send, values};

use super::bulk::with_progress;
use super::{call_failed, optional_argument, wrong_arguments};
use crate::command::Result;
use crate::connect::{connect, connect_to_read};
use crate::flags::Flags;
use crate::older::{Picture, absent_members};
use crate::output::{Output, escape_control, first_of, warn};

/// A problem names this many members, and counts the others.
const NAMED_MAX: usize = 5;

pub(super) async fn status(flags: &Flags, out: &mut Output) -> Result {
    reject_arguments(flags)?;
    let agent = connect_to_read(flags).await?;
    let picture = Picture::request(&agent).await?;
    let Some(status) = &picture.values else {
        return Err("Error: this agent does not report the status of its values; upgrade it".into());
    };
    let problems = problems(&picture);

    let mut lines = facts(status);
    lines.push(String::new());
    if problems.is_empty() {
        lines.push("No problems.".to_owned());
    }
    lines.extend(problems.iter().map(|problem| format!("Problem: {problem}")));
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
        warn(&escape_control(format!(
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
    let call = async {
        if flags.is_on("force") {
            send::<ForceDiscard>(&agent, &()).await
        } else {
            values::discard(&agent).await
        }
    };
    with_progress("Discarding", call).await.map_err(call_failed)?;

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
    match status.certainty() {
        Certainty::Confirmed => "confirmed",
        Certainty::PossiblyStale => "possibly stale",
        Certainty::FromDisk => "from disk",
        Certainty::NotExchanged => "off",
        _ => "behind",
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

/// Each problem with its way out. The texts are not escaped.
pub(in crate::commands) fn problems(picture: &Picture) -> Vec<String> {
    picture.of_values().map(|it| format!("{}: {}: {} {}", it.code, it.node, it.problem, it.remedy)).collect()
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
}
