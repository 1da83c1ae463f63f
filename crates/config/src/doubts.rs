//! Finds texts that are valid, but probably differ from what was meant.

use serde_json::Value;
use serfdom::text::variable::tags_warning;
use serfdom::text::{clean, is_invisible, trim};
use serfdom_support::text::logged_name;

use crate::events::EventFilter;

/// What a text has that does not show. The result continues a sentence about the text.
pub(crate) fn hidden_part(text: &str) -> Option<&'static str> {
    if text.contains(is_invisible) {
        Some("contains a line break, a non-breaking space or another invisible character")
    } else if text.trim() != text {
        Some("begins or ends with a space")
    } else {
        None
    }
}

pub(crate) fn hidden_warning(text: &str) -> Option<String> {
    let problem = hidden_part(text)?;
    Some(format!("'{}' {problem}, and is used as written", logged_name(text.as_bytes())))
}

/// The warning for `role="web"`, and for `role=web rack=7`.
pub(crate) fn selector_warning(selector: &str) -> Option<String> {
    let is_quoted = |text: &str| clean(text) != trim(text);
    if is_quoted(selector) || selector.split([',', '=']).any(is_quoted) {
        return Some(format!("{selector:?} matches only tags that have these quotes; remove them otherwise"));
    }
    tags_warning(selector)
}

/// The warning for `user:deploy = a`, and for `user=a,query=b`. It omits the command, which may contain secrets.
pub(crate) fn handler_warning(handler: &Value) -> Option<String> {
    let (filters, command) = match handler {
        Value::String(text) => text.split_once('=')?,
        object => (object.get("on")?.as_str()?, ""),
    };

    for filter in EventFilter::parse_for_handler(filters).ok()? {
        if let Some(problem) = hidden_part(&filter.name) {
            return Some(format!("the name {:?} in a filter {problem}, and is used as written", filter.name));
        }
    }

    // After a space, the comma is rather part of an argument.
    let (program, rest) = command.split_once(',')?;
    let (next, _) = rest.trim_start().split_once('=')?;
    if program.contains(' ') || EventFilter::parse_for_handler(next).is_err() {
        return None;
    }
    Some(format!(
        "the filter {next:?} is part of the command before it; write each handler as its own item of a list"
    ))
}
