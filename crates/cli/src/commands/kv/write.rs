//! `serf kv put` and `delete`.

use std::io;
use std::io::IsTerminal;
use std::path::Path;
use std::time::Duration;

use serde_json::json;
use serfdom::proto::serf::state::VALUE_MAX;
use serfdom::proto::serf::trust::is_spared;
use serfdom::text::quote;
use serfdom_client::remote::values::{Change, DeleteValues, Durability, Value};
use serfdom_client::remote::wire::PrefixRequest;
use serfdom_client::remote::{send, values};
use serfdom_discovery::shell::shell_word;
use tokio::time::timeout;

use super::bulk::{check_given_copies, print_keys, with_progress};
use super::{
    argument, call_failed, connect_for_change, durability, selected_prefix, utf8, valid_key, wrong_arguments,
};
use crate::command::{Failure, Result};
use crate::connect::reconnect;
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, counted, escape_control, note, warn};

/// The position of the value among the arguments of `put`.
const VALUE_POSITION: usize = 2;

pub(super) async fn put(flags: &Flags, out: &mut Output) -> Result {
    let key = flags.arguments.get(1).ok_or_else(|| wrong_arguments(flags))?;
    let key = valid_key(utf8(key.as_bytes())?)?;
    let durability = durability(flags)?;
    let value_flags = value_flags(flags)?;

    let mut value = Value::new(key, bytes(flags)?).map_err(|error| format!("Error: {error}"))?;
    value.flags = value_flags;
    let size = value.bytes.len();
    let has_line_break = is_terminated_line(&value.bytes);
    write(flags, &Change::Put(value), durability).await?;

    if has_line_break {
        warn(
            "the value ends with a line break, so templates that print it without `| trim` will fail. Use \
             `printf %s` instead of `echo` to avoid this",
        );
    }

    let text = format!("Wrote {} to {}", counted(size as u64, "byte"), quote(key.as_bytes()));
    out.report(text, &json!({"key": key, "bytes": size}));
    Ok(())
}

pub(super) async fn delete(flags: &Flags, out: &mut Output) -> Result {
    let durability = durability(flags)?;
    if let Some(prefix) = selected_prefix(flags)? {
        return delete_prefix(flags, prefix, durability, out).await;
    }

    let key = valid_key(argument(flags)?)?;
    if flags.is_on("dry-run") {
        let agent = connect_for_change(flags).await?;
        check_given_copies(&agent, durability).await?;
        let value = values::get(&agent, key).await.map_err(call_failed)?;
        report_dry_run(Vec::from_iter(value), out);
        return Ok(());
    }
    // The deletion is still written, because the key may be on its way.
    let is_missing = out.is_terminal && !out.is_json && is_missing(flags, key).await;
    write(flags, &Change::Delete(key.to_owned()), durability).await?;

    if is_missing {
        out.line(format!(
            "There was no key {}. To delete all keys that begin with it, add -prefix.",
            quote(key.as_bytes())
        ));
        return Ok(());
    }
    out.report(format!("Deleted {}", quote(key.as_bytes())), &json!({"key": key, "deleted": true}));
    Ok(())
}

/// False if the agent can't tell soon. One that has just started needs a moment to be sure that a key is missing.
async fn is_missing(flags: &Flags, key: &str) -> bool {
    let lookup = async { values::get(&reconnect(flags).await.ok()?, key).await.ok() };
    matches!(timeout(Duration::from_secs(3), lookup).await, Ok(Some(None)))
}

async fn delete_prefix(flags: &Flags, prefix: &str, durability: Durability, out: &mut Output) -> Result {
    let agent = connect_for_change(flags).await?;
    check_given_copies(&agent, durability).await?;
    if flags.is_on("dry-run") {
        let mut selected = values::list(&agent, prefix).await.map_err(call_failed)?;
        selected.retain(|value| !is_spared(prefix, &value.key));
        report_dry_run(selected, out);
        return Ok(());
    }

    let request = PrefixRequest { prefix: prefix.to_owned(), copies: durability };
    let count =
        with_progress("Deleting", send::<DeleteValues>(&agent, &request)).await.map_err(call_failed)?;

    out.report(
        format!("Deleted {}", counted(count as u64, "key")),
        &json!({"prefix": prefix, "keys": count}),
    );
    Ok(())
}

fn report_dry_run(selected: Vec<Value>, out: &mut Output) {
    let keys: Vec<_> = selected.into_iter().map(|value| value.key).collect();
    print_keys(out, "delete", &keys);

    let text = format!("Would delete {}", counted(keys.len() as u64, "key"));
    out.report(text, &json!({"dry_run": true, "keys": keys.len(), "delete": keys}));
}

async fn write(flags: &Flags, change: &Change, durability: Durability) -> Result {
    let agent = connect_for_change(flags).await?;
    values::write(&agent, change, durability).await.map_err(call_failed)
}

/// The value of `put`: an argument, a file or standard input.
fn bytes(flags: &Flags) -> Result<Vec<u8>> {
    let path = match (&flags.arguments[VALUE_POSITION..], flags.given_text("file")) {
        ([word], None) if *word == "-" && !flags.is_literal(VALUE_POSITION) => "-".to_owned(),
        ([word], None) => {
            if !flags.is_literal(VALUE_POSITION) {
                refuse_file_name(&word.to_string())?;
            }
            return Ok(word.as_bytes().to_vec());
        }
        ([], Some(path)) => path,
        ([_], Some(_)) => {
            return Err(Failure::Usage("Pass the value as an argument or with -file, not both.".into()));
        }
        ([_, _, ..], _) => {
            return Err(Failure::Usage("The value must be a single argument. Put it in quotes.".into()));
        }
        ([], None) => return Err(wrong_arguments(flags)),
    };

    if path == "-" && io::stdin().is_terminal() {
        note("reading the value from the terminal. Press Ctrl-D when you are done.");
    }
    read_file_or_stdin("value", &path, VALUE_MAX as u64)
}

/// `consul kv put` reads a value such as `@app.yml` from that file. The file may be missing here, so a word with a dot or
/// a slash counts too, unlike `@daily` or `@every 1.5h`.
fn refuse_file_name(value: &str) -> Result {
    let is_like_path = |name: &str| name == "-" || (name.contains(['.', '/', '\\']) && !name.contains(' '));
    let is_file_name = |name: &&str| is_like_path(name) || Path::new(name).exists();
    let Some(name) = value.strip_prefix('@').filter(is_file_name) else { return Ok(()) };
    Err(escape_control(format!(
        "Error: the value {} looks like the name of a file. To store that file's content, write -file={} in its place. To \
         store the text itself, write -- before it. Nothing was changed.",
        quote(value.as_bytes()),
        shell_word(name)
    ))
    .into())
}

/// Whether the value is one line of text with its line break, which `echo` and editors add.
fn is_terminated_line(bytes: &[u8]) -> bool {
    let line = str::from_utf8(bytes).ok().and_then(|text| text.strip_suffix(['\n', '\r']));
    line.is_some_and(|line| !line.contains('\n'))
}

fn value_flags(flags: &Flags) -> Result<u64> {
    let Some(text) = flags.given_text("flags") else { return Ok(0) };
    let invalid =
        format!("-flags={} is invalid: write a number from 0 to {}.", quote(text.as_bytes()), u64::MAX);
    text.parse().map_err(|_| Failure::Usage(invalid))
}
