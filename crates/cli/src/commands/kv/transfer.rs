//! `serf kv export`, and the file that it shares with `import`.

use std::collections::HashSet;
use std::path::Path;

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serfdom::DataDirError;
use serfdom::text::{decode, json::describe, quote};
use serfdom_client::remote::values::{self, Value, describe_wait};

use super::bulk::doubt;
use super::{call_failed, optional_argument};
use crate::commands::input::read_file_or_stdin;
use crate::commands::{Failure, Result, connect_to_read, counted, info};
use crate::flags::Flags;
use crate::output::{Output, escape_control};

/// Maximum size of a file, in bytes. An export at the limits of a restore fits, even in UTF-16.
const FILE_MAX: u64 = 512 << 20;

const BARE_LIST: &str = "a bare list is treated as a Consul export, which has 'flags' and a base64 \
    'value'; wrap any other list in {\"values\": [...]}";

/// The file of `export` and `import`. It has no writers and no times, which the `import` of Serfdom 0.1 rejects.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"values": [{"key": "a", "value": "b"}]}"#)]
struct Document {
    values: Vec<Value>,
}

/// An item of `consul kv export`. It always has `flags`, unlike most lists with plain values that look like base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with 'key', 'flags' and 'value'")]
struct ConsulItem {
    key: String,
    flags: u64,
    value: String,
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
        info::warn(&format!(
            "the export may be outdated, because the agent's values are not confirmed: {wait}"
        ));
    } else if let Some(cause) = doubt(&status) {
        info::warn(&format!("the export may be outdated, because {cause}; see `serf kv status`"));
    }
    Ok(())
}

fn export_data_dir(path: &str, prefix: &str, out: &mut Output) -> Result {
    // An unset variable in a script must not select the working directory.
    if path.is_empty() {
        return Err(Failure::Usage("-data-dir is empty. Write the path of a data directory.".into()));
    }
    let (stored, damage) =
        serfdom::read_data_dir(Path::new(path)).map_err(|error| escape_control(format!("Error: {error}")))?;

    if stored.is_empty() && damage.is_none() {
        info::warn(&format!("the file state.log in '{path}' has no values"));
    }

    let values: Vec<_> =
        stored.into_iter().filter(|value| value.key.starts_with(prefix)).map(Value::from).collect();
    let count = counted(values.len() as u64, "value");
    print(values, out);

    let Some(damage) = damage else { return Ok(()) };
    let effect = match damage {
        // The backup of a running agent must not fail by chance.
        DataDirError::Cut { .. } => {
            info::warn(&format!(
                "{damage}. That is harmless after a crash or during a write, but an interrupted copy lacks all later \
                 changes. The export has {count}"
            ));
            return Ok(());
        }
        DataDirError::Incomplete { .. } => "only, and `serf kv import -replace` would delete all others",
        _ => "from before the damage, and lacks all later changes",
    };
    info::warn(&format!("{damage}. The export has {count} {effect}"));
    Err(Failure::Exit(1))
}

fn print(values: Vec<Value>, out: &mut Output) {
    // People edit this file, so it does not have the escapes of Go for `<`, `>` and `&`.
    out.json(serde_json::to_string_pretty(&Document { values }).expect("all keys are strings"));
}

/// The values of a file, or of standard input if the path is `-`.
pub(super) fn read_file(path: &str) -> Result<Vec<Value>> {
    let file = decode(&read_file_or_stdin("values", path, FILE_MAX)?);
    let values = parse(&file.text).map_err(|reason| {
        escape_control(format!("Error reading the values in '{path}': {reason}; nothing was written"))
    })?;

    if let Some(warning) = file.warning() {
        info::warn(warning);
    }
    Ok(values)
}

/// Checks the form of a file, and the limits of each key and value.
fn parse(text: &str) -> Result<Vec<Value>, String> {
    let start = serfdom::text::trim(text);
    if start.is_empty() {
        return Err("the file is empty (to delete all keys, run `serf kv delete -all`)".into());
    }

    let is_list = start.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', '[', ']']));
    let values = if is_list {
        parse_consul(text)?
    } else {
        serde_json::from_str::<Document>(text).map_err(|error| describe(text, &error))?.values
    };

    let mut keys = HashSet::new();
    if let Some(repeated) = values.iter().find(|value| !keys.insert(&value.key)) {
        return Err(format!("the key {} appears twice", quote(repeated.key.as_bytes())));
    }
    Ok(values)
}

fn parse_consul(text: &str) -> Result<Vec<Value>, String> {
    let items: Vec<ConsulItem> =
        serde_json::from_str(text).map_err(|error| format!("{} ({BARE_LIST})", describe(text, &error)))?;

    let convert = |ConsulItem { key, flags, value }| {
        if Base64::decode_vec(&value).is_err() {
            return Err(format!("the value of {} is not base64 ({BARE_LIST})", quote(key.as_bytes())));
        }
        // The reader of the own format checks the limits.
        let item = json!({"key": key, "flags": flags, "value_base64": value});
        serde_json::from_value(item).map_err(|error| error.to_string())
    };
    items.into_iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::kv::COMMAND;
    use crate::commands::testing;

    #[test]
    fn example_is_imported_and_exported_unchanged() {
        let values = parse(COMMAND.document).expect("a valid file");
        assert_eq!(json!(Document { values }), testing::example(&COMMAND));
    }
}
