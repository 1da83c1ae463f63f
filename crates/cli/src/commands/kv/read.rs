//! `serf kv get`, `list` and `watch`.

use serde_json::json;
use serfdom::text::quote;
use serfdom_client::remote::values;
use serfdom_client::remote::values::{Value, Version, describe_wait};

use super::{argument, call_failed, optional_argument, reason, valid_key};
use crate::command::{Failure, Result};
use crate::connect::{connect_to_read, interruptible};
use crate::flags::Flags;
use crate::output::{Output, escape_control, note, warn};
use crate::table::{Cell, Style, for_people};

/// On a terminal, `list` shows this many characters of a value, so that one file does not fill the screen.
const SHOWN_MAX: usize = 80;

pub(super) async fn get(flags: &Flags, out: &mut Output) -> Result {
    let key = valid_key(argument(flags)?)?;
    let agent = connect_to_read(flags).await?;
    let missing = || format!("Error: the key {} does not exist", quote(key.as_bytes()));
    let version = values::get_version(&agent, key).await.map_err(call_failed)?.ok_or_else(missing)?;
    let value = version.change.value().ok_or_else(missing)?;

    if out.is_json {
        out.report("", &version);
    } else if out.is_terminal {
        out.line(out.escape_block(value.bytes.strip_suffix(b"\n").unwrap_or(&value.bytes)));
        if let Some(origin) = origin(&version) {
            out.line(Style::Dim.apply(&origin, out.colours));
        }
    } else {
        out.text(&value.bytes);
    }
    Ok(())
}

pub(super) async fn list(flags: &Flags, out: &mut Output) -> Result {
    let prefix = optional_argument(flags)?.unwrap_or_default();
    let agent = connect_to_read(flags).await?;
    let values = values::list_versions(&agent, prefix).await.map_err(call_failed)?;

    if out.is_json {
        out.report("", &json!({"values": values}));
    } else if values.is_empty() && prefix.is_empty() {
        note("the key-value store is empty. `serf kv put KEY VALUE` sets a key.");
    } else if values.is_empty() {
        note(&format!("no key begins with {}.", quote(prefix.as_bytes())));
    } else if out.is_terminal {
        let rows: Vec<_> = values.iter().map(row).collect();
        out.line(for_people(&["KEY", "TIME", "WRITER", "VALUE"], &rows, out.colours));
    } else {
        let lines: Vec<_> = values.iter().filter_map(|it| it.change.value()).map(Value::to_string).collect();
        out.line(lines.join("\n"));
    }
    Ok(())
}

pub(super) async fn watch(flags: &Flags, out: &mut Output) -> Result {
    let prefix = optional_argument(flags)?.unwrap_or_default();
    let agent = connect_to_read(flags).await?;

    let follow = async {
        let mut watch = values::watch(&agent, prefix).await.map_err(call_failed)?;
        if !watch.was_caught_up() {
            let status = values::status(&agent).await.map_err(call_failed)?;
            let wait = status
                .map(|status| format!(". For now, {}", describe_wait(&status.awaited, status.withheld)));
            warn(&format!(
                "the agent has not caught up with its cluster yet; the values will appear once it has{}",
                wait.unwrap_or_default()
            ));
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

/// The writer and the time as a sentence. An agent of Serfdom 0.1 reports neither.
fn origin(version: &Version) -> Option<String> {
    let time = version.time.as_ref()?;
    let writer = version.writer.as_ref().map(|writer| format!(" by {writer}")).unwrap_or_default();
    Some(escape_control(format!("Written{writer} at {time}")))
}

/// The key, the time, the writer and the start of the value, for a terminal.
pub(super) fn row(version: &Version) -> Vec<Cell> {
    let [time, writer] = time_and_writer(version);
    let Some(value) = version.change.value() else {
        return vec![
            version.change.key().into(),
            time.into(),
            writer.into(),
            Cell("(deleted)".into(), Style::Dim),
        ];
    };

    let line = value.to_string();
    let (key, text) = line.split_once('\t').unwrap_or_default();
    let shown = match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], value.bytes.len()),
        None => text.to_owned(),
    };
    vec![key.into(), time.into(), writer.into(), shown.into()]
}

/// Each is `-` if it is unknown. They are not escaped.
pub(super) fn time_and_writer(version: &Version) -> [&str; 2] {
    [version.time.as_deref().unwrap_or("-"), version.writer.as_deref().unwrap_or("-")]
}

#[cfg(test)]
mod tests {
    use serfdom_client::remote::values::Change;

    use super::*;

    fn version(key: &str, text: &str) -> Version {
        Change::Put(Value::new(key, text).expect("a valid value")).into()
    }

    #[test]
    fn long_value_is_cut_on_a_terminal() {
        let cells = row(&version("a\u{1b}", &"\u{e9}".repeat(100)));
        assert_eq!(cells[0].0, br"a\x1b");
        assert_eq!(cells[3].0, format!("{}... (200 bytes)", "\u{e9}".repeat(SHOWN_MAX)).as_bytes());
    }

    #[test]
    fn origin_names_the_writer_and_the_time_that_the_agent_reports() {
        let mut version = version("a", "b");
        assert_eq!(origin(&version), None);

        version.time = Some("2026-11-20T23:38:04.061Z".into());
        version.writer = Some("web\u{1b}".into());
        assert_eq!(origin(&version).as_deref(), Some(r"Written by web\x1b at 2026-11-20T23:38:04.061Z"));
    }
}
