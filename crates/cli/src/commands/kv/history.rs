//! `serf kv history` and `revert`.

use std::time::Duration;

use serde_json::json;
use serfdom::text::quote;
use serfdom_client::Client;
use serfdom_client::remote::values::{BeginRevert, Change, RevertValues, ValueHistory, Version};
use serfdom_client::remote::wire::{KeyRevertRequest, RevertRequest};
use serfdom_client::remote::{send, values};
use serfdom_discovery::shell::shell_argument;

use super::bulk::{check_given_copies, confirmed_status, print_keys, with_progress};
use super::read::{row, time_and_writer};
use super::{COMMAND, argument, call_failed, connect_for_change, durability, selected_prefix, valid_key};
use crate::command::{Failure, Result};
use crate::connect::connect_to_read;
use crate::flags::Flags;
use crate::input::since;
use crate::output::{Output, counted, escape_control};
use crate::suggestion::Suggestion;
use crate::table::for_people;

pub(super) async fn history(flags: &Flags, out: &mut Output) -> Result {
    let key = valid_key(argument(flags)?)?;
    let agent = connect_to_read(flags).await?;
    let versions = versions_of(&agent, key).await?;

    if out.is_json {
        out.report("", &ValueHistory::new(key, versions));
    } else if out.is_terminal {
        let mut rows: Vec<_> = versions.iter().map(row).collect();
        for (number, cells) in rows.iter_mut().enumerate() {
            // All rows have the same key.
            cells[0] = number.to_string().into();
        }
        out.line(for_people(&["VERSION", "TIME", "WRITER", "VALUE"], &rows, out.colours));
    } else {
        for (number, version) in versions.iter().enumerate() {
            let [time, writer] = time_and_writer(version).map(escape_control);
            out.line(format!("{number}\t{time}\t{writer}\t{}", version.change));
        }
    }
    Ok(())
}

/// At least one version. The current one is first.
async fn versions_of(agent: &Client, key: &str) -> Result<Vec<Version>> {
    let versions = values::history(agent, key).await.map_err(call_failed)?;
    if versions.is_empty() {
        return Err(format!("Error: this agent has no version of the key {}", quote(key.as_bytes())).into());
    }
    Ok(versions)
}

pub(super) async fn revert(flags: &Flags, out: &mut Output) -> Result {
    match selected_prefix(flags)? {
        Some(_) if flags.given("to").is_some() => Err(Failure::Usage("-to is only for a single key.".into())),
        Some(prefix) => revert_prefix(flags, prefix, out).await,
        None if flags.given("since").is_some() => Err(Failure::Usage("-since needs -prefix or -all.".into())),
        None => revert_key(flags, out).await,
    }
}

async fn revert_key(flags: &Flags, out: &mut Output) -> Result {
    let key = valid_key(argument(flags)?)?;
    let durability = durability(flags)?;
    let agent = connect_for_change(flags).await?;
    confirmed_status(&agent).await?;
    check_given_copies(&agent, durability).await?;

    let mut versions = versions_of(&agent, key).await?;
    let is_dry_run = flags.is_on("dry-run");
    let request = KeyRevertRequest { key: key.to_owned(), is_dry_run };
    let has_one_value = versions.iter().filter(|version| version.change.value().is_some()).count() == 1;
    let may_be_new = has_one_value && flags.given("to").is_none();
    let is_new = may_be_new && send::<BeginRevert>(&agent, &request).await.map_err(call_failed)?;
    if is_new {
        versions.push(Change::Delete(key.to_owned()).into());
    }
    let number = chosen_version(flags, &versions)?;
    let change = &versions[number].change;

    if flags.given("to").is_none() && looks_reverted(&versions, number) {
        // A flag that was switched on, off and on looks the same, so the error has the command that goes on.
        let line = Suggestion::of(&COMMAND, flags).with("to", &number.to_string());
        return Err(format!(
            "Error: the key already went back to an earlier value, and this revert undoes that. Nothing was changed.\n\
             To go further back, choose a version from `serf kv history`. To undo it anyway, run:\n    {line}"
        )
        .into());
    }

    if !is_dry_run {
        values::write(&agent, change, durability).await.map_err(call_failed)?;
    }

    let verb = if is_dry_run { "Would revert" } else { "Reverted" };
    let content = match change.value() {
        Some(value) => counted(value.bytes.len() as u64, "byte"),
        None => "a deletion".to_owned(),
    };
    let target = match is_new {
        true => "before its first write, by deleting it".to_owned(),
        false => format!("version {number} ({content})"),
    };
    let text = format!("{verb} {} to {target}", quote(key.as_bytes()));
    let deleted = change.value().is_none();
    out.report(text, &json!({"dry_run": is_dry_run, "key": key, "version": number, "deleted": deleted}));
    Ok(())
}

/// Whether the key already had its current value just before the version at this position.
fn looks_reverted(versions: &[Version], position: usize) -> bool {
    let before = versions[position..].iter().find(|version| version.change != versions[position].change);
    before.is_some_and(|version| version.change == versions[0].change)
}

/// The position of the version to go back to.
fn chosen_version(flags: &Flags, versions: &[Version]) -> Result<usize> {
    if flags.given("to").is_none() {
        // A repeated write is a version too, but going back to it would change nothing.
        let number = versions.iter().position(|version| version.change != versions[0].change);
        return number.ok_or_else(|| no_earlier_version(&versions[0].change));
    }

    let given = flags.integer("to");
    match usize::try_from(given) {
        Ok(number) if number < versions.len() => Ok(number),
        _ => Err(format!(
            "Error: there is no version {given}; `serf kv history KEY` lists the versions 0 to {}",
            versions.len() - 1
        )
        .into()),
    }
}

/// Only the agent that has written it can tell whether the key had a value before.
fn no_earlier_version(current: &Change) -> Failure {
    let missing =
        "Error: this agent has no earlier version of the key with a different value; try another member";
    match current {
        Change::Put(value) => {
            let key = shell_argument(&value.key, "KEY");
            format!("{missing}. If the key didn't exist before, undo its write with `serf kv delete {key}`")
                .into()
        }
        _ => missing.into(),
    }
}

async fn revert_prefix(flags: &Flags, prefix: &str, out: &mut Output) -> Result {
    let durability = durability(flags)?;
    let since = since(flags)?;
    let is_dry_run = flags.is_on("dry-run");
    let agent = connect_for_change(flags).await?;
    confirmed_status(&agent).await?;
    check_given_copies(&agent, durability).await?;

    let request = RevertRequest { prefix: prefix.to_owned(), since, is_dry_run, copies: durability };
    let reverted =
        with_progress("Restoring", send::<RevertValues>(&agent, &request)).await.map_err(call_failed)?;
    let Some(time) = &reverted.time else {
        return Err(nothing_to_restore(prefix, since));
    };

    let mut document = json!({"dry_run": is_dry_run, "prefix": prefix, "keys": reverted.count, "time": time});
    if is_dry_run {
        print_keys(out, "restore", &reverted.keys);
        if reverted.count > reverted.keys.len() {
            out.line_unless_json(format!("and {} more", reverted.count - reverted.keys.len()));
        }
        document["restore"] = json!(reverted.keys);
    }

    let verb = if is_dry_run { "Would restore" } else { "Restored" };
    let when = if since.is_some() { "since" } else { "at" };
    let keys = counted(reverted.count as u64, "key");
    out.report(format!("{verb} {keys}, deleted {when} {}", escape_control(time)), &document);
    Ok(())
}

fn nothing_to_restore(prefix: &str, since: Option<Duration>) -> Failure {
    let within = if since.is_some() { " within that time" } else { "" };
    format!(
        "Error: this agent knows of no key beginning with {} that was deleted{within} and can be restored. \
         Try another member, or import a backup",
        quote(prefix.as_bytes())
    )
    .into()
}
