//! `serf info`: prints the state and statistics of the agent.

use std::collections::BTreeMap;

use serfdom_agent::WARNINGS_SECTION;
use serfdom_client::message::StatsResponse;
use serfdom_client::{Client, Text};

use crate::command::{Command, Result, failed};
use crate::connect::{block_on, connect_to_read};
use crate::flags::Flags;
use crate::output::{FORMAT, Output, trimmed};

pub(crate) const COMMAND: Command = Command {
    name: "info",
    synopsis: "Provides debugging information for operators",
    about: "Show the agent's internal state for debugging, including its name and tags, member counts, \
        logical clocks, queue lengths, event handlers and runtime.",
    flags: &[FORMAT],
    document: r#"{"agent": {"name": "n1"}, "serf": {"failed": "0", "members": "3"}}"#,
    output: "The output is divided into the sections agent, event_handlers, runtime, serf and tags. All \
        values are strings, even the numbers.",
    examples: &[
        ("serf info", "Show the state of the agent."),
        ("serf info -format=json | jq -r .serf.members", "Print the number of members."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let stats = connect_to_read(flags).await?.stats().await.map_err(failed("Error querying agent"))?;
    out.report(trimmed(&text(&stats, out)), &document(&stats));
    Ok(())
}

/// The agent's warnings about the previous request. `None` if the agent does not report any, like HashiCorp's.
pub(super) async fn warnings(agent: &Client) -> Option<Vec<String>> {
    let stats = agent.stats().await.ok()?;
    Some(stats.get(WARNINGS_SECTION)?.iter().map(|(_, text)| text.to_string()).collect())
}

fn text(stats: &StatsResponse, out: &Output) -> Vec<u8> {
    let mut text = Vec::new();
    for (name, section) in BTreeMap::from_iter(stats.to_vec()) {
        text.extend([&*out.escape(name), b":\n"].concat());
        for (key, value) in BTreeMap::from_iter(section.to_vec()) {
            text.extend([b"\t", &*out.escape(key), b" = ", &out.escape(value), b"\n"].concat());
        }
    }
    text
}

fn document(stats: &StatsResponse) -> BTreeMap<String, BTreeMap<String, String>> {
    let texts = |(key, value): &(Text, Text)| (key.to_string(), value.to_string());
    stats.iter().map(|(name, section)| (name.to_string(), section.iter().map(texts).collect())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use serfdom_client::Pairs;

    use super::*;
    use crate::testing;

    fn stats() -> StatsResponse {
        let pairs = |pairs: &[(&str, &str)]| -> Pairs<Text> {
            pairs.iter().map(|&(key, value)| (Text::from(key), Text::from(value))).collect()
        };
        [
            (Text::from("serf"), pairs(&[("members", "3"), ("failed", "0")])),
            (Text::from("agent"), pairs(&[("name", "n\x1b1")])),
        ]
        .into_iter()
        .collect()
    }

    #[test]
    fn text_is_sorted_by_name() {
        assert_eq!(
            text(&stats(), &Output::default()),
            b"agent:\n\tname = n\x1b1\nserf:\n\tfailed = 0\n\tmembers = 3\n"
        );
        assert!(text(&stats(), &Output { is_terminal: true, ..Output::default() }).starts_with(
            br"agent:
	name = n\x1b1"
        ));
    }

    #[test]
    fn json_matches_documented_example() {
        let mut stats = json!(document(&stats()));
        stats["agent"]["name"] = "n1".into();
        assert_eq!(stats, testing::example(&COMMAND));
    }
}
