//! `serf version`: prints the versions of the program and of the agent protocol.

use serde_json::{Value, json};

use crate::command::Command;
use crate::output::FORMAT;

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The supported versions of the agent protocol.
const NEWEST: u8 = 5;
const OLDEST: u8 = 2;

pub(crate) const COMMAND: Command = Command {
    name: "version",
    synopsis: "Prints the Serf version",
    about: "Print the version of this program and the agent protocol versions that it supports. `serf -v` and `serf \
        --version` do the same.",
    connects: false,
    ignores_arguments: true,
    flags: &[FORMAT],
    document: r#"{"version": "0.4.0", "protocol": {"max": 5, "min": 2}}"#,
    failure: "The output format is invalid.",
    examples: &[("serf version -format=json | jq -r .version", "Print only the version.")],
    run: |_, out| {
        out.report(text(), &document());
        Ok(())
    },
    ..Command::PLAIN
};

pub(crate) fn text() -> String {
    format!("{VERSION}\nAgent Protocol: {NEWEST} (Understands back to: {OLDEST})")
}

fn document() -> Value {
    json!({"version": VERSION, "protocol": {"max": NEWEST, "min": OLDEST}})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn json_matches_documented_example() {
        let mut document = document();
        document["version"] = "0.4.0".into();
        assert_eq!(document, testing::example(&COMMAND));
    }
}
