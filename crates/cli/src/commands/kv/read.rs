//! `serf kv get`, `list` and `watch`.

use serfdom::text::quote;
use serfdom_client::remote::values::{self, Value};

use super::transfer::Document;
use super::{argument, call_failed, optional_argument, reason, valid_key};
use crate::commands::{Failure, Result, connect, info, interruptible};
use crate::flags::Flags;
use crate::output::{Output, note};
use crate::table::{Cell, for_people};

/// On a terminal, `list` shows this many characters of a value, so that one file does not fill the screen.
const SHOWN_MAX: usize = 80;

pub(super) async fn get(flags: &Flags, out: &mut Output) -> Result {
    let key = valid_key(argument(flags)?)?;
    let agent = connect(flags).await?;
    let Some(value) = values::get(&agent, key).await.map_err(call_failed)? else {
        return Err(format!("Error: the key {} does not exist", quote(key.as_bytes())).into());
    };

    if out.is_json {
        out.report("", &value);
    } else if out.is_terminal {
        out.line(out.escape_block(value.bytes.strip_suffix(b"\n").unwrap_or(&value.bytes)));
    } else {
        out.text(&value.bytes);
    }
    Ok(())
}

pub(super) async fn list(flags: &Flags, out: &mut Output) -> Result {
    let prefix = optional_argument(flags)?.unwrap_or_default();
    let agent = connect(flags).await?;
    let values = values::list(&agent, prefix).await.map_err(call_failed)?;

    if out.is_json {
        out.report("", &Document { values });
    } else if values.is_empty() && prefix.is_empty() {
        note("the cluster has no shared values. `serf kv put KEY VALUE` sets one.");
    } else if values.is_empty() {
        note(&format!("no key begins with {}.", quote(prefix.as_bytes())));
    } else if out.is_terminal {
        let rows: Vec<_> = values.iter().map(row).collect();
        out.line(for_people(&["KEY", "VALUE"], &rows, out.colours));
    } else {
        out.line(values.iter().map(Value::to_string).collect::<Vec<_>>().join("\n"));
    }
    Ok(())
}

pub(super) async fn watch(flags: &Flags, out: &mut Output) -> Result {
    let prefix = optional_argument(flags)?.unwrap_or_default();
    let agent = connect(flags).await?;

    let follow = async {
        let mut watch = values::watch(&agent, prefix).await.map_err(call_failed)?;
        if !watch.was_caught_up() {
            info::warn("the agent has not caught up with its cluster yet; the values follow when it has");
        }

        while out.error.is_none() {
            let changes = watch.changed().await;
            for change in
                changes.map_err(|error| format!("Error: the watch has ended: {}", reason(&error)))?
            {
                out.record(change.to_string(), &change);
            }
        }
        Ok(())
    };
    interruptible(follow, Failure::Exit(0)).await
}

fn row(value: &Value) -> Vec<Cell> {
    let line = value.to_string();
    let (key, text) = line.split_once('\t').unwrap_or_default();
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => {
            vec![key.into(), format!("{}... ({} bytes)", &text[..end], value.bytes.len()).into()]
        }
        None => vec![key.into(), text.into()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_value_is_cut_on_a_terminal() {
        let cells = row(&Value::new("a\u{1b}", "\u{e9}".repeat(100)).expect("a valid value"));
        assert_eq!(cells[0].0, br"a\x1b");
        assert_eq!(cells[1].0, format!("{}... (200 bytes)", "\u{e9}".repeat(SHOWN_MAX)).as_bytes());
    }
}
