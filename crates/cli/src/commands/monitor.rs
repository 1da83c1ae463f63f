//! `serf monitor`: streams the log and the events of the agent.

use serde_json::{Value, json};
use serfdom::text::quote;
use serfdom_agent::events::EventDocument;
use serfdom_client::message::{EventRecord, LogRecord, Member};
use serfdom_client::{Client, Text};

use crate::command::{Command, Failure, Result, disconnected, failed};
use crate::connect::{block_on, connect_to_read, interruptible};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, error_line};

pub(crate) const COMMAND: Command = Command {
    name: "monitor",
    synopsis: "Stream logs from a Serf agent",
    about: "Print the agent's recent log lines, and then follow its log and events until you press Ctrl-C. \
        You can ask for more detail than the agent's own log level, without restarting it.",
    flags: &[
        Flag::text("log-level", "LEVEL")
            .or("info")
            .help("Show log lines of this level and above: trace, debug, info, warn or err."),
        Flag::text("event", "FILTER").or("*").help(
            "Show these events, separated by commas: member-join, member-leave, member-failed, \
             member-update, member-reap, user, user:NAME, query, query:NAME, or * for all.",
        ),
        FORMAT,
    ],
    document: r#"{"log":"2026/11/20 23:34:26 [INFO] serf: EventMemberJoin: n2 10.0.0.2","level":"info"}
{"event":"member-join","members":[{"name":"n2","addr":"10.0.0.2:7946","port":7946,"tags":{"role":"db"},"status":"alive","protocol":{"max":5,"min":2,"version":5}}]}
{"event":"user","name":"deploy","ltime":7,"coalesce":true,"payload":"v1.2","payload_base64":"djEuMg=="}
{"event":"query","name":"load","ltime":3,"payload":"","payload_base64":""}
{"lost":12}"#,
    output: "With -format=json, each line is a log entry, an event in the HTTP API's format, or a count of \
        the lines and events that were dropped because they arrived too fast. `payload` is `null` if the \
        payload is not UTF-8, but you can always read `payload_base64`. If the agent exits, a final \
        message goes to standard error.",
    failure: "The agent exited or could not be reached. Ctrl-C exits with 0.",
    examples: &[
        ("serf monitor -log-level=debug", "Follow the agent's debug log."),
        (
            "serf monitor -format=json | jq -r 'select(.event == \"user\").name'",
            "Print the names of user events.",
        ),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    interruptible(follow(&agent, flags, out), Failure::Exit(0)).await
}

/// Prints log lines and events until the connection ends or writing fails.
async fn follow(agent: &Client, flags: &Flags, out: &mut Output) -> Result {
    let mut events = agent.stream(flags.text("event")).await.map_err(failed("Error starting stream"))?;
    let mut lines = agent.monitor(flags.text("log-level")).await.map_err(failed("Error starting monitor"))?;
    let end = "\nRemote side ended the monitor! The agent has ended, or has lost the connection.";
    let mut reported_losses = 0;
    while out.error.is_none() {
        // Both streams end with the connection, after their buffered records.
        tokio::select! {
            Some(line) = lines.next() => match line {
                Ok(line) if out.is_json => out.record("", &line_document(&line)),
                Ok(line) => out.line(out.escape(line.log)),
                Err(error) => report(&format!("Error reading a log line: {error}"), out),
            },
            Some(event) = events.next() => match event {
                Ok(event) if out.is_json => out.record("", &EventDocument::from(&event)),
                Ok(event) => out.line(describe(&event)),
                Err(error) => report(&format!("Error reading an event: {error}"), out),
            },
            else => return Err(disconnected(end, out)),
        }
        let lost = lines.lost() + events.lost() - reported_losses;
        if lost > 0 {
            reported_losses += lost;
            let text =
                format!("({lost} lines and events were dropped: they arrived faster than they were printed)");
            out.record(text, &json!({"lost": lost}));
        }
    }
    Ok(())
}

/// Prints an error. With JSON, it goes to standard error.
fn report(error: &str, out: &mut Output) {
    if out.is_json { error_line(error) } else { out.line(error) }
}

fn line_document(line: &LogRecord) -> Value {
    let log = line.log.to_string();
    // Log lines have the form `DATE TIME [LEVEL] TEXT`.
    let level = log.split(' ').nth(2).and_then(|word| word.strip_prefix('[')?.strip_suffix(']'));
    json!({"log": log, "level": level.map(str::to_lowercase)})
}

/// Formats an event as a heading and one line per field. Values from other nodes are quoted and escaped.
fn describe(event: &EventRecord) -> String {
    let kind = |kind: &Text| format!("Event: {}", quote(kind.as_bytes()));
    let content = |ltime, name: &Text, bytes: &Option<_>| {
        format!("LTime: {ltime}\n\tName: {}\n\tPayload: {}", quote(name.as_bytes()), payload(bytes))
    };
    let lines = match event {
        EventRecord::Members(e) => {
            vec![
                kind(&e.event),
                format!("Members: {}", e.members.iter().map(member).collect::<Vec<_>>().join(", ")),
            ]
        }
        EventRecord::User(e) => {
            vec![format!("Coalesce: {}", e.coalesce), kind(&e.event), content(e.ltime, &e.name, &e.payload)]
        }
        EventRecord::Query(e) => {
            vec![kind(&e.event), format!("ID: {}", e.id), content(e.ltime, &e.name, &e.payload)]
        }
    };
    format!("Event Info:\n\t{}", lines.join("\n\t"))
}

fn member(m: &Member) -> String {
    let addr = m.ip().map_or_else(|| "?".to_owned(), |ip| std::net::SocketAddr::new(ip, m.port).to_string());
    format!("{} at {addr} {}", quote(m.name.as_bytes()), m.status)
}

/// Formats bytes like Go, because scripts match this text.
fn payload(bytes: &Option<Vec<u8>>) -> String {
    let Some(bytes) = bytes else { return "<nil>".to_owned() };
    let hex: Vec<String> = bytes.iter().map(|byte| format!("{byte:#x}")).collect();
    format!("[]byte{{{}}}", hex.join(", "))
}

#[cfg(test)]
mod tests {
    use serfdom_client::message::{MemberEventRecord, QueryEventRecord, UserEventRecord};
    use serfdom_support::json::to_string_line;

    use super::*;

    #[test]
    fn json_matches_documented_example() {
        let tags = [("role", "db")].into_iter().collect();
        let n2 = Member {
            name: "n2".into(),
            addr: Some(vec![10, 0, 0, 2]),
            port: 7946,
            status: "alive".into(),
            tags,
            delegate_max: 5,
            delegate_min: 2,
            delegate_cur: 5,
            ..Member::default()
        };
        let user = UserEventRecord {
            event: "user".into(),
            ltime: 7,
            name: "deploy".into(),
            payload: Some(b"v1.2".to_vec()),
            coalesce: true,
        };
        let query =
            QueryEventRecord { event: "query".into(), id: 1, ltime: 3, name: "load".into(), payload: None };
        let line = LogRecord { log: "2026/11/20 23:34:26 [INFO] serf: EventMemberJoin: n2 10.0.0.2".into() };
        let event = |event: EventRecord| to_string_line(&EventDocument::from(&event));
        let lines = [
            to_string_line(&line_document(&line)),
            event(EventRecord::Members(MemberEventRecord { event: "member-join".into(), members: vec![n2] })),
            event(EventRecord::User(user)),
            event(EventRecord::Query(query)),
            to_string_line(&json!({"lost": 12})),
        ];
        assert_eq!(lines.join("\n"), COMMAND.document);
        let odd = line_document(&LogRecord { log: "odd".into() });
        assert_eq!(to_string_line(&odd), r#"{"log":"odd","level":null}"#);
    }

    #[test]
    fn event_is_printed_with_one_line_per_field() {
        let event = EventRecord::User(UserEventRecord {
            event: "user".into(),
            ltime: 7,
            name: "de\nploy".into(),
            payload: Some(b"v1".to_vec()),
            coalesce: true,
        });
        assert_eq!(
            describe(&event),
            "Event Info:\n\tCoalesce: true\n\tEvent: \"user\"\n\tLTime: 7\n\tName: \"de\\nploy\"\n\tPayload: \
             []byte{0x76, 0x31}"
        );
    }
}
