//! `serf kv export`, and the file that it shares with `import`.

use std::collections::HashSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serfdom::DataDirError;
use serfdom::text::json::{describe, without_comments};
use serfdom::text::{decode, quote, trim};
use serfdom_client::remote::values;
use serfdom_client::remote::values::{Value, describe_wait};

use super::bulk::doubt;
use super::{call_failed, consul_list, optional_argument};
use crate::command::{Failure, Result};
use crate::connect::connect_to_read;
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, counted, escape_control, warn};

/// Maximum size of a file, in bytes. An export at the limits of a restore fits, even in UTF-16.
const FILE_MAX: u64 = 512 << 20;

/// The file of `export` and `import`. It has no writers and no times, which the `import` of Serfdom 0.1 rejects.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"values": [{"key": "a", "value": "b"}]}"#)]
struct Document {
    values: Vec<Value>,
}

pub(super) async fn export(flags: &Flags, out: &mut Output) -> Result {
    if flags.given("format").is_some() && !out.is_json {
        return Err(Failure::Usage("An export is always JSON. `serf kv list` prints text.".into()));
    }
    let prefix = optional_argument(flags)?.unwrap_or_default();
    if let Some(path) = flags.given_text("data-dir") {
        return export_data_dir(&path, prefix, out);
    }

    // The status comes first: values that are confirmed only after the list would get no warning.
    let agent = connect_to_read(flags).await?;
    let status = values::status(&agent).await.map_err(call_failed)?;
    let values = values::list(&agent, prefix).await.map_err(call_failed)?;
    print(values, out);

    let Some(status) = status else { return Ok(()) };
    if !status.confirmed {
        let wait = describe_wait(&status.awaited);
        warn(&format!("the export may be outdated, because the agent's values are not confirmed: {wait}"));
    } else if let Some(cause) = doubt(&status) {
        warn(&format!("the export may be outdated, because {cause}; see `serf kv status`"));
    }
    Ok(())
}

fn export_data_dir(path: &str, prefix: &str, out: &mut Output) -> Result {
    // An unset variable in a script must not select the working directory.
    if path.is_empty() {
        return Err(Failure::Usage("-data-dir is empty. Write the path of a data directory.".into()));
    }
    let (stored, damage) = serfdom::read_data_dir(Path::new(path))
        .map_err(|error| escape_control(format!("Error: {}", serfdom::text::with_causes(&error))))?;

    if stored.is_empty() && damage.is_none() {
        warn(&format!("the file state.log in '{path}' has no values"));
    }

    let values: Vec<_> =
        stored.into_iter().filter(|value| value.key.starts_with(prefix)).map(Value::from).collect();
    let count = counted(values.len() as u64, "value");
    print(values, out);

    let Some(damage) = damage else { return Ok(()) };
    let (cause, damage) = (&damage, serfdom::text::with_causes(&damage));
    let effect = match cause {
        // The backup of a running agent must not fail by chance.
        DataDirError::Cut { .. } => {
            warn(&format!(
                "{damage}. That is harmless after a crash or during a write, but an interrupted copy lacks all later \
                 changes. The export has {count}"
            ));
            return Ok(());
        }
        DataDirError::Incomplete { .. } => "only, and `serf kv import -replace` would delete all others",
        _ => "from before the damage, and lacks all later changes",
    };
    warn(&format!("{damage}. The export has {count} {effect}"));
    Err(Failure::Exit(1))
}

fn print(values: Vec<Value>, out: &mut Output) {
    // People edit this file, so it does not have the escapes of Go for `<`, `>` and `&`.
    out.json(serde_json::to_string_pretty(&Document { values }).expect("all keys are strings"));
}

/// The values of a file, or of standard input if the path is `-`. Unless a file has that name, the argument can also
/// be `@FILE` or the list itself, as in `consul kv import`.
pub(super) fn read_file(argument: &str) -> Result<Vec<Value>> {
    let is_file = Path::new(argument).exists();
    let (name, content) = if !is_file && is_list(argument) {
        ("the argument".to_owned(), argument.into())
    } else {
        let path = argument.strip_prefix('@').filter(|_| !is_file).unwrap_or(argument);
        (format!("'{path}'"), read_file_or_stdin("values", path, FILE_MAX)?)
    };
    let file = decode(&content);
    drop(content);

    let mut warnings = Vec::from_iter(file.warning().map(str::to_owned));
    let values = parse(&without_comments(&file.text), &mut warnings).map_err(|reason| {
        escape_control(format!("Error reading the values in {name}: {reason}; nothing was written"))
    })?;

    warnings.iter().for_each(|warning| warn(warning));
    Ok(values)
}

/// A section of TOML also begins with a bracket.
fn is_list(text: &str) -> bool {
    trim(text).strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', '[', ']']))
}

/// Checks the form of a file, and the limits of each key and value.
fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Vec<Value>> {
    match trim(text) {
        "" => return Err("the file is empty (to delete all keys, run `serf kv delete -all`)".into()),
        // Go writes an empty list like this.
        "null" => return Ok(Vec::new()),
        _ if is_list(text) => {
            return consul_list::parse(text, warnings).map_err(|error| error.to_string().into());
        }
        _ => {}
    }

    let values = serde_json::from_str::<Document>(text).map_err(|error| describe(text, &error))?.values;
    let mut keys = HashSet::new();
    if let Some(repeated) = values.iter().find(|value| !keys.insert(&value.key)) {
        return Err(format!("the key {} appears twice", quote(repeated.key.as_bytes())).into());
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::kv::COMMAND;
    use crate::testing;

    #[test]
    fn example_is_imported_and_exported_unchanged() {
        let values = parse(COMMAND.document, &mut Vec::new()).expect("a valid file");
        assert_eq!(json!(Document { values }), testing::example(&COMMAND));
    }
}
