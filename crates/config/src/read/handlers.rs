//! `SERF_EVENT_HANDLERS`: one command, or JSON. A command may contain commas, and begin with a bracket or a brace.

use serde_json::{Value, json};
use serfdom::settings_table::VariableError;
use serfdom::text::json::describe;
use serfdom::text::{clean, trim};

const QUOTES: [char; 4] = ['"', '\'', '“', '‘'];

/// Converts the variable to a list.
pub(super) fn decode(written: &str) -> Result<Value, VariableError> {
    let text = clean(written);
    match serde_json::from_str(text) {
        Ok(list @ Value::Array(_)) => Ok(list),
        Ok(object @ Value::Object(_)) => Ok(json!([object])),
        Err(error) if is_meant_as_json(text) => Err(VariableError::Json(describe(text, &error))),
        _ => Ok(json!([command(written)])),
    }
}

pub(super) fn quotes_warning(written: &str) -> Option<String> {
    let text = clean(written);
    if command(written) == text || !text.contains(' ') || is_meant_as_json(text) {
        return None;
    }
    Some(
        "the shell takes the text in quotes as the name of one program; remove them if it has arguments"
            .into(),
    )
}

/// Quotes around a command without a filter stay, because they may be meant for the shell.
fn command(written: &str) -> &str {
    let unquoted = clean(written);
    let has_filter = unquoted.split_once('=').is_some_and(|(filter, _)| !filter.contains([' ', '/', '\\']));
    if has_filter { unquoted } else { trim(written) }
}

/// Distinguishes `[ "a", ]` and `{ "on": … }` from the commands `[ "$A" ] && b` and `{ "a"; b; }`.
fn is_meant_as_json(text: &str) -> bool {
    let Some(rest) = text.strip_prefix(['[', '{']) else { return false };
    let is_list = text.starts_with('[');

    // The shell needs a space after a bracket, and the operand on the same line.
    let first = if is_list { rest.trim_start_matches([' ', '\t']) } else { rest.trim_start() };
    if first.len() == rest.len() {
        return !text.starts_with("[[ ");
    }
    if is_list && first.starts_with(['\r', '\n', '{', ']']) {
        return true;
    }

    let Some(after) = after_quoted(first) else { return false };
    let next = after.trim_start();
    if !is_list {
        return next.starts_with(':');
    }

    // A test has two texts in a row if its operator is in quotes, as in `[ "$A" "-gt" 1 ]`.
    let may_be_test =
        !text.trim_end_matches(',').ends_with(']') || text.contains("\"-") || text.contains("'-");
    let lacks_comma = !may_be_test && after.starts_with(char::is_whitespace) && next.starts_with(QUOTES);
    lacks_comma || next.starts_with(',') || matches!(next, "" | "]" | "],")
}

/// What follows the quoted text at the start. It is empty if the closing quote is missing.
fn after_quoted(text: &str) -> Option<&str> {
    let mut characters = text.chars();
    let open = characters.next().filter(|first| QUOTES.contains(first))?;

    while let Some(character) = characters.next() {
        if character == open {
            break;
        }
        if character == '\\' {
            characters.next();
        }
    }
    Some(characters.as_str())
}
