//! `serf kv export` and `import`.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::json;
use serfdom::proto::serf::state::{SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom::text::{decode, json::describe, quote};
use serfdom_client::Client;
use serfdom_client::remote::CallError;
use serfdom_client::remote::values::{self, Value};

use super::{argument, call_failed, optional_argument, reason};
use crate::commands::input::read_file_or_stdin;
use crate::commands::{Failure, Result, connect, counted, info};
use crate::flags::Flags;
use crate::output::{Output, error_line, escape_control};

/// Maximum size of a file, in bytes. An export at the limits of a cluster fits, even in UTF-16.
const FILE_MAX: u64 = 128 << 20;
/// A long import reports its progress at this interval.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Consul's export is a list with the same keys, but its `value` is in base64.
const BARE_LIST: &str = "the file is a list; put it into {\"values\": [...]}. If it is an export of Consul, also rename \
    'value' to 'value_base64'";

/// The file of `export` and `import`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields, expecting = r#"an object such as {"values": [{"key": "a", "value": "b"}]}"#)]
pub(super) struct Document {
    pub(super) values: Vec<Value>,
}

pub(super) async fn export(flags: &Flags, out: &mut Output) -> Result {
    if flags.given("format").is_some() && !out.is_json {
        return Err(Failure::Usage("An export is always JSON. `serf kv list` prints text.".into()));
    }
    let prefix = optional_argument(flags)?.unwrap_or_default();

    let agent = connect(flags).await?;
    let values = values::list(&agent, prefix).await.map_err(call_failed)?;

    // People edit this file, so it does not have the escapes of Go for `<`, `>` and `&`.
    out.json(serde_json::to_string_pretty(&Document { values }).expect("all keys are strings"));
    Ok(())
}

pub(super) async fn import(flags: &Flags, out: &mut Output) -> Result {
    let path = argument(flags)?;
    let file = decode(&read_file_or_stdin("values", path, FILE_MAX)?);
    let values = parse(&file.text).map_err(|reason| {
        escape_control(format!("Error reading the values in '{path}': {reason}; nothing was written"))
    })?;
    if let Some(warning) = file.warning() {
        info::warn(warning);
    }
    drop(file);

    let agent = connect(flags).await?;
    put_all(&agent, &values).await?;

    out.report(format!("Imported {}", counted(values.len() as u64, "value")), &json!({"keys": values.len()}));
    Ok(())
}

/// Reads a file, and checks everything that does not depend on the cluster.
fn parse(text: &str) -> Result<Vec<Value>, String> {
    let start = serfdom::text::trim(text);
    if start.is_empty() {
        return Err("the file is empty".into());
    }
    if start.strip_prefix('[').is_some_and(|rest| rest.trim_start().starts_with(['{', '[', ']'])) {
        return Err(BARE_LIST.into());
    }
    let Document { values } = serde_json::from_str(text).map_err(|error| describe(text, &error))?;

    let mut keys = HashSet::new();
    if let Some(repeated) = values.iter().find(|value| !keys.insert(&value.key)) {
        return Err(format!("the key {} appears twice", quote(repeated.key.as_bytes())));
    }

    let size: usize = values.iter().map(|value| value.key.len() + value.bytes.len()).sum();
    if values.len() > SHARED_KEYS_MAX || size > SHARED_BYTES_MAX {
        return Err(format!(
            "it has {} keys and {size} bytes, and a cluster holds {SHARED_KEYS_MAX} keys and {SHARED_BYTES_MAX} bytes",
            values.len()
        ));
    }
    Ok(values)
}

/// Writes the values in their order. The error says which of them the agent has.
async fn put_all(agent: &Client, values: &[Value]) -> Result {
    let total = values.len();
    let mut count = 0;
    let mut last_report = Instant::now();

    loop {
        let written = match values::put_batch(agent, &values[count..]).await {
            Ok(written) => written,
            Err(error @ CallError::Unsupported) => return Err(call_failed(error)),
            Err(error) => {
                let state = format!("The first {count} of {total} values are written, and some more may be");
                return Err(
                    format!("Error: {}\n{state}. It is safe to repeat the import.", reason(&error)).into()
                );
            }
        };
        count += written.count;
        written.warning.inspect(|warning| info::warn(warning));

        if let Some(rejected) = written.rejected {
            let (key, reason) = (quote(rejected.key.as_bytes()), escape_control(rejected.reason));
            let state =
                format!("{count} of {total} values are written, including all before this key in the file");
            return Err(
                format!("Error writing {key}: {reason}\n{state}. It is safe to repeat the import.").into()
            );
        }
        if count >= total {
            return Ok(());
        }

        if last_report.elapsed() >= PROGRESS_INTERVAL {
            last_report = Instant::now();
            error_line(&format!("Imported {count} of {total} values..."));
        }
    }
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
