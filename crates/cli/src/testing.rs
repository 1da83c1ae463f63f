//! What the unit tests of the commands share.

use serde_json::Value;
use serfdom_client::Text;

use crate::command::Command;
use crate::flags::Flags;

/// The example document of a command.
pub(crate) fn example(command: &Command) -> Value {
    serde_json::from_str(command.document).expect("a JSON document")
}

pub(crate) fn flags(command: &'static Command, line: &str) -> Flags {
    let words: Vec<_> = line.split_whitespace().map(Text::from).collect();
    command.parse(&words).expect("well-formed flags")
}
