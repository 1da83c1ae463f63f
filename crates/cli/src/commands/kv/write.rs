//! `serf kv put` and `delete`.

use std::io::{self, IsTerminal};

use serde_json::json;
use serfdom::proto::serf::state::VALUE_MAX;
use serfdom::text::quote;
use serfdom_client::remote::values::{self, Change, Value};

use super::{argument, call_failed, optional_argument, utf8, valid_key, wrong_arguments};
use crate::commands::input::read_file_or_stdin;
use crate::commands::{Failure, Result, connect, counted, info};
use crate::flags::Flags;
use crate::output::{Output, note};

/// The position of the value among the arguments of `put`.
const VALUE_POSITION: usize = 2;

pub(super) async fn put(flags: &Flags, out: &mut Output) -> Result {
    let key = flags.arguments.get(1).ok_or_else(|| wrong_arguments(flags))?;
    let key = valid_key(utf8(key.as_bytes())?)?;
    let copies = copies(flags)?;
    let value_flags = value_flags(flags)?;

    let mut value = Value::new(key, bytes(flags)?).map_err(|error| format!("Error: {error}"))?;
    value.flags = value_flags;
    let size = value.bytes.len();
    write(flags, &Change::Put(value), copies).await?;

    let text = format!("Wrote {} to {}", counted(size as u64, "byte"), quote(key.as_bytes()));
    out.report(text, &json!({"key": key, "bytes": size}));
    Ok(())
}

pub(super) async fn delete(flags: &Flags, out: &mut Output) -> Result {
    if flags.is_on("prefix") || flags.is_on("all") {
        return delete_prefix(flags, out).await;
    }

    let key = valid_key(argument(flags)?)?;
    write(flags, &Change::Delete(key.to_owned()), copies(flags)?).await?;

    out.report(format!("Deleted {}", quote(key.as_bytes())), &json!({"key": key, "deleted": true}));
    Ok(())
}

async fn delete_prefix(flags: &Flags, out: &mut Output) -> Result {
    let usage = |message: &str| Err(Failure::Usage(message.into()));
    if flags.given("copies").is_some() {
        return usage("-copies is only for a single key.");
    }
    let prefix = match (flags.is_on("all"), optional_argument(flags)?) {
        (true, None) if !flags.is_on("prefix") => "",
        (true, _) => return usage("-all deletes all keys, so it takes no key and no prefix."),
        // An unset variable in a script must not delete everything.
        (false, None | Some("")) => return usage("The prefix is empty. To delete all keys, write -all."),
        (false, Some(prefix)) => prefix,
    };

    let agent = connect(flags).await?;
    let count = values::delete_prefix(&agent, prefix).await.map_err(call_failed)?;

    out.report(
        format!("Deleted {}", counted(count as u64, "key")),
        &json!({"prefix": prefix, "keys": count}),
    );
    Ok(())
}

async fn write(flags: &Flags, change: &Change, copies: usize) -> Result {
    let agent = connect(flags).await?;
    if let Some(warning) = values::write(&agent, change, copies).await.map_err(call_failed)? {
        info::warn(&warning);
    }
    Ok(())
}

/// The value of `put`: an argument, a file or standard input.
fn bytes(flags: &Flags) -> Result<Vec<u8>> {
    let path = match (&flags.arguments[VALUE_POSITION..], flags.given_text("file")) {
        ([word], None) if *word == "-" && !flags.is_literal(VALUE_POSITION) => "-".to_owned(),
        ([word], None) => return Ok(word.as_bytes().to_vec()),
        ([], Some(path)) => path,
        ([_], Some(_)) => return Err(Failure::Usage("A value is an argument or -file, not both.".into())),
        ([_, _, ..], _) => return Err(Failure::Usage("A value is one argument. Put it in quotes.".into())),
        ([], None) => return Err(wrong_arguments(flags)),
    };

    if path == "-" && io::stdin().is_terminal() {
        note("reading the value from the terminal, until the end of its input (Ctrl-D).");
    }
    let bytes = read_file_or_stdin("value", &path, VALUE_MAX as u64)?;

    let is_one_line = bytes.strip_suffix(b"\n").is_some_and(|line| !line.contains(&b'\n'));
    if path == "-" && is_one_line {
        note("the value ends with a line break, which is kept. `printf %s` writes none.");
    }
    Ok(bytes)
}

fn copies(flags: &Flags) -> Result<usize> {
    let given = flags.integer("copies");
    match usize::try_from(given) {
        Ok(copies @ 1..) => Ok(copies),
        _ => Err(Failure::Usage(format!(
            "-copies={given} is invalid: it counts the agent, so write at least 1."
        ))),
    }
}

fn value_flags(flags: &Flags) -> Result<u64> {
    let Some(text) = flags.given_text("flags") else { return Ok(0) };
    let invalid =
        format!("-flags={} is invalid: write a number from 0 to {}.", quote(text.as_bytes()), u64::MAX);
    text.parse().map_err(|_| Failure::Usage(invalid))
}
