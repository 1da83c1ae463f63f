//! The settings for the joins that a node makes by itself.

use serde_json::Value;

use super::error::InvalidValue;
use crate::address::{COMMAND_PREFIX, split_list, variable_items};
use crate::config::Config;
use crate::duration::GoDuration;
use crate::text::variable;

/// The keys. They are not in the table of settings, because the agent evaluates them itself.
pub(super) const KEYS: [&str; 5] =
    ["start_join", "retry_join", "retry_interval", "retry_max_attempts", "replay_on_join"];

/// Converts the text of an environment variable. [`set`] rejects a result of the wrong type.
pub(super) fn parse(key: &str, text: &str) -> Value {
    let value = match key {
        "replay_on_join" => variable::boolean(text).map(Value::from),
        "start_join" | "retry_join" if !variable::is_json(text) => Some(variable_items(text).into()),
        _ => serde_json::from_str(text).ok(),
    };
    value.unwrap_or_else(|| text.into())
}

/// Writes a value into its field. As in the agent, an interval of zero leaves the default.
pub(super) fn set(key: &str, config: &mut Config, value: &Value) -> Result<(), InvalidValue> {
    let wrong = |expected: &str| InvalidValue::Other(format!("must be {expected}, not {value}"));
    let addresses = || addresses(value).ok_or_else(|| wrong("a list of addresses"));
    match key {
        "start_join" => config.join.start = addresses()?,
        "retry_join" => config.join.retry = addresses()?,
        "retry_interval" => {
            let interval: GoDuration = value.as_str().ok_or_else(|| wrong("a duration"))?.trim().parse()?;
            if interval.as_nanos() != 0 {
                config.join.retry_interval = interval.to_std();
            }
        }
        // The cast drops the fraction, and turns a negative number into 0.
        "retry_max_attempts" => {
            config.join.retry_max_attempts = value.as_f64().ok_or_else(|| wrong("a number"))? as u64;
        }
        _ => config.replay_events = value.as_bool().ok_or_else(|| wrong("true or false"))?,
    }
    Ok(())
}

fn addresses(value: &Value) -> Option<Vec<String>> {
    let items = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
    let mut addresses = Vec::new();
    for item in items.iter().filter(|item| !item.is_null()) {
        addresses.extend(split_list(item.as_str()?).into_iter().map(without_command));
    }
    Some(addresses)
}

/// The node runs no command, and logs the entry in its error. So the command is dropped: it may contain secrets.
fn without_command(entry: &str) -> String {
    let kept = if entry.starts_with(COMMAND_PREFIX) { COMMAND_PREFIX } else { entry };
    kept.to_owned()
}
