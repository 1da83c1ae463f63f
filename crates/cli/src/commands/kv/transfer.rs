//! `serf kv export`, and the file that it shares with `import`.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serfdom::proto::serf::trust::PLAN_PREFIX;
use serfdom::text::json::{describe, without_comments};
use serfdom::text::{decode, quote, trim};
use serfdom::{DataDirError, StateError};
use serfdom_client::remote::values;
use serfdom_client::remote::values::{ContentFault, InvalidValue, Value, ValueDocument, describe_wait};
use tokio::time::sleep;

use super::bulk::doubt;
use super::consul_list::TooLarge;
use super::{call_failed, consul_list, optional_argument};
use crate::command::{Failure, Result};
use crate::connect::connect_to_read;
use crate::flags::Flags;
use crate::input::read_file_or_stdin;
use crate::output::{Output, counted, escape_control, warn};

/// Maximum size of a file, in bytes. An export at the limits of a restore fits, even in UTF-16.
const FILE_MAX: u64 = 512 << 20;

/// The format of an export with a prefix. One of all keys is in format 1, which has no number and no prefix.
const FORMAT: u32 = 2;

/// How often a state file that ends within a record is read again. A running agent soon finishes that write.
const REREADS_MAX: usize = 5;
const REREAD_PAUSE: Duration = Duration::from_millis(100);

/// The file of `export` and `import`. It has no writers and no times, which the `import` of Serfdom 0.1 rejects.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"values": [{"key": "a", "value": "b"}]}"#)]
pub(super) struct Document<V = Value> {
    #[serde(skip_serializing_if = "Option::is_none")]
    format: Option<u32>,
    /// The file says nothing about the keys that don't begin with this.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) prefix: String,
    pub(super) values: Vec<V>,
}

/// An item of the file. One that is too large doesn't end the reading, so that the error can name all of them.
#[derive(Deserialize)]
#[serde(try_from = "ValueDocument")]
struct Item(Result<Value, TooLarge>);

impl TryFrom<ValueDocument> for Item {
    type Error = InvalidValue;

    fn try_from(document: ValueDocument) -> Result<Self, InvalidValue> {
        match Value::try_from(document) {
            Err(InvalidValue { key, fault: ContentFault::Limit(source) }) => {
                Ok(Self(Err(TooLarge { key, source })))
            }
            other => other.map(|value| Self(Ok(value))),
        }
    }
}

impl Document {
    fn of(prefix: &str, values: Vec<Value>) -> Self {
        Self { format: (!prefix.is_empty()).then_some(FORMAT), prefix: prefix.to_owned(), values }
    }
}

pub(super) async fn export(flags: &Flags, out: &mut Output) -> Result {
    if flags.given("format").is_some() && !out.is_json {
        return Err(Failure::Usage("An export is always JSON. `serf kv list` prints text.".into()));
    }
    let prefix = optional_argument(flags)?.unwrap_or_default();
    if let Some(path) = flags.given_text("data-dir") {
        return export_data_dir(&path, prefix, out).await;
    }

    // The status comes first: values that are confirmed only after the list would pass as current.
    let agent = connect_to_read(flags).await?;
    let status = values::status(&agent).await.map_err(call_failed)?;
    let values = values::list(&agent, prefix).await.map_err(call_failed)?;
    let lacks_plans =
        PLAN_PREFIX.starts_with(prefix) && !values.iter().any(|it| it.key.starts_with(PLAN_PREFIX));
    print(prefix, values, out);

    let Some(status) = status else { return Ok(()) };
    if lacks_plans && status.service_keys > 0 {
        return Err("Error: the export that was printed lacks the versions and minimums of services, which need all rights. \
            Use sudo or the agent's 'rpc_auth', or export a PREFIX"
            .into());
    }
    let reason = if status.off {
        StateError::ValuesOff.to_string()
    } else if !status.confirmed {
        format!("the agent's values are not confirmed: {}", describe_wait(&status.awaited, status.withheld))
    } else if let Some(cause) = doubt(&status) {
        format!("{cause}. Export on another member, or see `serf kv status`")
    } else {
        return Ok(());
    };
    Err(format!("Error: the export that was printed may be outdated, because {reason}").into())
}

async fn export_data_dir(path: &str, prefix: &str, out: &mut Output) -> Result {
    // An unset variable in a script must not select the working directory.
    if path.is_empty() {
        return Err(Failure::Usage("-data-dir is empty. Write the path of a data directory.".into()));
    }
    let read = || {
        serfdom::read_data_dir(Path::new(path))
            .map_err(|error| escape_control(format!("Error: {}", serfdom::text::with_causes(&error))))
    };
    let (mut stored, mut damage) = read()?;
    for _ in 0..REREADS_MAX {
        if !matches!(damage, Some(DataDirError::Cut { .. })) {
            break;
        }
        sleep(REREAD_PAUSE).await;
        (stored, damage) = read()?;
    }

    if stored.is_empty() && damage.is_none() {
        warn(&format!("the file state.log in '{path}' has no values"));
    }

    let values: Vec<_> =
        stored.into_iter().filter(|value| value.key.starts_with(prefix)).map(Value::from).collect();
    let count = counted(values.len() as u64, "value");
    print(prefix, values, out);

    let Some(damage) = damage else { return Ok(()) };
    let effect = match &damage {
        DataDirError::Cut { .. } => {
            "from before that record. After a crash, nothing else was stored, but an interrupted copy lacks all \
             later changes"
        }
        DataDirError::Incomplete { .. } => "only, and `serf kv import -replace` would delete all others",
        _ => "from before the damage, and lacks all later changes",
    };
    let damage = serfdom::text::with_causes(&damage);
    Err(escape_control(format!(
        "Error: {damage}. The export that was printed has {count} {effect}. Run `serf kv export` on a member, or \
         import this export if you have no better one"
    ))
    .into())
}

fn print(prefix: &str, values: Vec<Value>, out: &mut Output) {
    // People edit this file, so it does not have the escapes of Go for `<`, `>` and `&`.
    out.json(serde_json::to_string_pretty(&Document::of(prefix, values)).expect("all keys are strings"));
}

/// The content of a file, or of standard input if the path is `-`. Unless a file has that name, the argument can also
/// be `@FILE` or the list itself, as in `consul kv import`.
pub(super) fn read_file(argument: &str) -> Result<Document> {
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
    let document = parse(&without_comments(&file.text), &mut warnings).map_err(|reason| {
        escape_control(format!("Error reading the values in {name}: {reason}; nothing was written"))
    })?;

    warnings.iter().for_each(|warning| warn(warning));
    Ok(document)
}

/// A section of TOML also begins with a bracket.
fn is_list(text: &str) -> bool {
    trim(text).strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', '[', ']']))
}

/// Checks the form of a file, and the limits of each key and value.
fn parse(text: &str, warnings: &mut Vec<String>) -> Result<Document> {
    match trim(text) {
        "" => return Err("the file is empty (to delete all keys, run `serf kv delete -all`)".into()),
        // Go writes an empty list like this.
        "null" => return Ok(Document::of("", Vec::new())),
        _ if is_list(text) => {
            let items = consul_list::parse(text, warnings).map_err(|error| error.to_string())?;
            return Ok(Document::of("", within_limits(items)?));
        }
        _ => {}
    }

    let Document::<Item> { format, prefix, values } =
        serde_json::from_str(text).map_err(|error| describe(text, &error))?;
    if let Some(format) = format.filter(|format| *format > FORMAT) {
        return Err(
            format!("the file has format {format}, and this version reads formats up to {FORMAT}").into()
        );
    }

    let values = within_limits(values.into_iter().map(|Item(item)| item).collect())?;

    let mut keys = HashSet::new();
    if let Some(repeated) = values.iter().find(|value| !keys.insert(&value.key)) {
        return Err(format!("the key {} appears twice", quote(repeated.key.as_bytes())).into());
    }
    Ok(Document { format, prefix, values })
}

fn within_limits(items: Vec<Result<Value, TooLarge>>) -> Result<Vec<Value>> {
    let errors: Vec<_> =
        items.iter().filter_map(|item| item.as_ref().err()).map(ToString::to_string).collect();
    if !errors.is_empty() {
        return Err(errors.join("; ").into());
    }
    Ok(items.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::kv::COMMAND;
    use crate::testing;

    const FORMAT_2: &str = include_str!("../../../../../compatibility/formats/values-2.json");

    #[test]
    fn example_is_imported_and_exported_unchanged() {
        let Document { prefix, values, .. } = parse(COMMAND.document, &mut Vec::new()).expect("a valid file");
        assert_eq!(json!(Document::of(&prefix, values)), testing::example(&COMMAND));
    }

    #[test]
    fn format_2_is_imported_and_exported_unchanged() {
        let Document { prefix, values, .. } = parse(FORMAT_2, &mut Vec::new()).expect("a valid file");
        assert_eq!((prefix.as_str(), values.len()), ("app/", 2));

        let exported = serde_json::to_string_pretty(&Document::of(&prefix, values)).expect("JSON");
        assert_eq!(exported, FORMAT_2.trim_end());
    }

    #[test]
    fn later_format_is_refused() {
        let result = parse(r#"{"format": 3, "values": []}"#, &mut Vec::new());
        assert!(result.is_err_and(|error| error.to_string().contains("the file has format 3")));
    }
}
