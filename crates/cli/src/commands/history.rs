//! `serf history`: lists the latest changes of members, services, checks and drains, and actions such as deploys.

use std::collections::BTreeSet;
use std::time::Duration;

use chrono::{DateTime, Utc};
use serfdom_agent::members::HistoryDocument;
use serfdom_client::message::{HistoryEntry, HistoryResponse, MemberState};
use serfdom_client::{Error, TIMEOUT, Text};
use serfdom_discovery::shell::shell_argument;
use serfdom_support::text::nearest;
use tokio::time::timeout;

use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect_to_read};
use crate::flags::{Flag, Flags};
use crate::input;
use crate::older::absent_members;
use crate::output::{FORMAT, Output, escape_control, note, warn};
use crate::table::{Cell, Style, for_people};

pub(crate) const COMMAND: Command = Command {
    name: "history",
    synopsis: "Show what changed recently, and why",
    usage: "[options] [NODE]",
    about: "Show what this agent has seen, oldest first. That includes members joining, becoming \
        unreachable, failing or leaving, changes to their services, health checks and drains, lost sites, \
        and times when the agent itself stalled. In between you see what people and programs did, and from \
        which member: queries, events, weights, reloads, roles and changed keys. A rolling query or an \
        import is one entry, while a deploy has one for its start and several for each server. Pass NODE to see one member's history and current state.\n\
        Times are in the agent's time zone, as in its log. The agent keeps 1,000 entries per topic, such \
        as failures or checks, and up to 50 of those for any one member, service or check. If it has a \
        data directory, the history survives restarts.",
    flags: &[
        FORMAT,
        Flag::text("service", "NAME").help("Only show the service with this name or ID, and the failures and drains of the members that ran it."),
        Flag::duration("since").help("Only show entries that are at most this old, by this machine's clock."),
    ],
    has_trailing_flags: true,
    document: r#"{
  "entries": [{
    "time": "2026-11-21T03:12:09.482+01:00", "node": "web-2", "change": "failed",
    "cause": "silent", "reporter": "db-1", "reason": "silent, reported by db-1"
  }],
  "dropped": 0,
  "current": {
    "status": "failed", "unreachable": false, "since": "2026-11-21T03:12:09.482+01:00",
    "cause": "silent", "reporter": "db-1", "reason": "silent, reported by db-1", "failing": [], "drained": false
  }
}"#,
    output: "`change` is `joined`, `restarted`, `unreachable`, `reachable`, `flapping`, `failed`, `left`, \
        `forced-out`, `removed`, `excluded`, `check-failing`, `check-passing`, `drained`, `undrained` or \
        `stalled`. For a service, it is `service-registered`, `service-deregistered`, `service-failing`, \
        `service-passing`, `service-drained` or `service-undrained`, and the entry includes `service` and \
        `service_id`. For a site, it is `site-lost` or `site-returned`, and the entry includes `site` and \
        `members`. Entries for checks include `check`, and stalls include `seconds`.\n\
        For an action, `change` is `query`, `event`, `deploy`, `weight-changed`, `reloaded`, `reload-rejected`, \
        `values-changed`, `role-changed`, `invited`, `revoked` or `key-rotated`, and `sender` names the \
        member that it came from, if that is known.\n\
        `variant` is `first` for the join of a new member, `removed` for a check that is gone, `failed` for a deploy, \
        and `received` for a message that only this agent has recorded. Queries and events include `name` and `payload`.\n\
        `reason` is meant for people, so its wording may change. For a failing check, it holds the error.\n\
        `dropped` counts the old entries that were discarded to make room, across all members. `current` \
        is present if NODE is in the member list.",
    failure: "NODE is unknown, or the agent keeps no history or could not be reached.",
    examples: &[
        ("serf history", "See what changed across the cluster."),
        ("serf history web-2", "Find out when a member went out of rotation, and why."),
        ("serf history -service=web", "Find out when a service's instances failed, and why."),
        ("serf history -since=30m", "See what changed in the last half hour."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

const NO_HISTORY: &str = "Error: this agent keeps no history: it is HashiCorp's Serf or an early version \
    of Serfdom; `serf monitor` shows its log";

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if flags.arguments.len() > 1 {
        return Err(Failure::Usage("Name at most one member.".into()));
    }
    let node = flags.arguments.first();
    let since = input::since(flags)?;

    let agent = connect_to_read(flags).await?;
    let mut history = request(agent.history(node.cloned())).await?.ok_or(NO_HISTORY)?;
    if let Some(service) = flags.given_text("service") {
        let selected = request(agent.history_of_service(service.as_str())).await?;
        select_service(&mut history, &service, selected, node);
    }
    // Older agents cannot filter by time.
    if let Some(since) = since {
        history.entries.retain(|entry| age(entry).is_none_or(|age| age <= since));
    }
    let text = text(&history, node.is_some(), out);
    if out.is_json || !text.is_empty() {
        out.report(text, &HistoryDocument::of(&history));
    }
    if let Some(node) = node.filter(|_| history.current.is_none())
        && absent_members(&agent).await.contains(&node.to_string())
    {
        let name = shell_argument(&node.to_string(), "NODE").to_owned();
        warn(&format!(
            "{name} has not answered since this agent started, and the cluster still counts it as absent. If it is gone \
             for good, run `serf force-leave {name}`"
        ));
    }
    if history.dropped > 0 {
        note(&format!(
            "older entries are missing, because the agent has dropped {} across all members to make room.",
            history.dropped
        ));
    }
    Ok(())
}

async fn request<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T> {
    let response = timeout(TIMEOUT, call).await;
    let response =
        response.map_err(|_| format!("Error retrieving the history: no response within {TIMEOUT:?}"))?;
    response.map_err(failed("Error retrieving the history"))
}

/// `None` if the time of the entry is malformed, or in the future.
fn age(entry: &HistoryEntry) -> Option<Duration> {
    let time = DateTime::parse_from_rfc3339(&entry.time.to_string()).ok()?;
    Utc::now().signed_duration_since(time).to_std().ok()
}

/// Keeps the entries that the agent has `selected` for the service with this name or ID. A note explains an empty result.
fn select_service(
    history: &mut HistoryResponse,
    service: &str,
    selected: Option<HistoryResponse>,
    node: Option<&Text>,
) {
    let names = history.entries.iter().filter_map(|entry| entry.service.as_ref());
    let names: BTreeSet<String> = names.map(Text::to_string).collect();

    if let Some(selected) = selected {
        history.entries = selected.entries;
        history.entries.retain(|entry| node.is_none_or(|node| entry.node == *node));
    } else {
        let has_name = |name: &Text| name.as_bytes().eq_ignore_ascii_case(service.as_bytes());
        history.entries.retain(|entry| entry.service.iter().chain(&entry.service_id).any(has_name));
        note(
            "this agent is older than 0.5.0, so the failures and drains of the service's machines are missing.",
        );
    }

    if history.entries.is_empty() {
        let meant = nearest(service, names.iter().map(String::as_str));
        let hint = meant.map(|meant| format!(" Did you mean '{meant}'?")).unwrap_or_default();
        note(&escape_control(format!("the history shows no changes to the service '{service}'.{hint}")));
    }
}

/// The table of the entries. For one member, a line with its current state follows.
fn text(history: &HistoryResponse, is_of_one_member: bool, out: &Output) -> Vec<u8> {
    let mut parts = Vec::new();
    if !history.entries.is_empty() {
        let heading: &[&str] = if out.is_terminal { &["TIME", "NODE", "CHANGE", "DETAILS"] } else { &[] };
        let rows: Vec<_> = history.entries.iter().map(row).collect();
        parts.push(for_people(heading, &rows, out.colours));
    }

    if is_of_one_member {
        let state = history.current.as_ref().map_or_else(|| "no longer a member".to_owned(), state_text);
        parts.push(escape_control(format!("Current state: {state}")).into_bytes());
    }
    parts.join(&b"\n\n"[..])
}

fn row(entry: &HistoryEntry) -> Vec<Cell> {
    let style = match entry.change.as_bytes() {
        b"failed" | b"check-failing" | b"service-failing" | b"site-lost" | b"reload-rejected" => Style::Red,
        b"unreachable" | b"flapping" | b"drained" | b"stalled" | b"service-drained" => Style::Yellow,
        b"joined" | b"restarted" | b"reachable" | b"check-passing" | b"undrained" => Style::Green,
        b"service-registered" | b"service-passing" | b"service-undrained" | b"site-returned" => Style::Green,
        b"deploy" if entry.variant.as_ref().is_some_and(|variant| *variant == "failed") => Style::Red,
        _ => Style::Plain,
    };
    // The start of a deploy concerns the whole service, so it has no instance's ID.
    let deployed = entry.service.as_ref().filter(|_| entry.change == "deploy");
    let service = entry.service_id.as_ref().or(deployed);
    let details = service.into_iter().chain(&entry.check).chain([&entry.reason]);
    let details: Vec<_> = details.filter(|text| !text.is_empty()).map(Text::to_string).collect();
    let mut details = details.join(": ");
    if let Some(sender) = entry.sender.as_ref().filter(|sender| **sender != entry.node) {
        details += &format!(" (from {sender})");
    }

    let change = Cell(entry.change.as_bytes().to_vec(), style);
    vec![log_time(&entry.time).into(), (&entry.node).into(), change, details.into()]
}

fn state_text(state: &MemberState) -> String {
    let status = if state.unreachable { "unreachable".into() } else { state.status.to_string() };
    let mut text = format!("{status} since {}: {}", log_time(&state.since), state.reason);

    if !state.failing.is_empty() {
        let checks: Vec<_> = state.failing.iter().map(Text::to_string).collect();
        text += &format!("; failing checks: {}", checks.join(", "));
    }
    if state.drained {
        text += "; drained";
    }
    text
}

/// Formats a time of the agent as its log does, with milliseconds.
fn log_time(time: &Text) -> String {
    let time = time.to_string();
    match DateTime::parse_from_rfc3339(&time) {
        Ok(parsed) => parsed.format("%Y/%m/%d %H:%M:%S%.3f").to_string(),
        Err(_) => time,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing;

    const TIME: &str = "2026-11-21T03:12:09.482+01:00";

    fn entry(node: &str, change: &str, reason: &str) -> HistoryEntry {
        let mut entry = HistoryEntry::default();
        entry.time = TIME.into();
        entry.node = node.into();
        entry.change = change.into();
        entry.reason = reason.into();
        entry
    }

    fn state(status: &str) -> MemberState {
        let mut state = MemberState::default();
        state.status = status.into();
        state.since = TIME.into();
        state.cause = "silent".into();
        state.reporter = Some("db-1".into());
        state.reason = "silent, reported by db-1".into();
        state
    }

    fn shown(history: &HistoryResponse, is_of_one_member: bool, is_terminal: bool) -> String {
        let out = Output { is_terminal, ..Output::default() };
        String::from_utf8(text(history, is_of_one_member, &out)).expect("text")
    }

    #[test]
    fn document_matches_the_example() {
        let mut failure = entry("web-2", "failed", "silent, reported by db-1");
        failure.cause = Some("silent".into());
        failure.reporter = Some("db-1".into());
        let mut history = HistoryResponse::default();
        history.entries = vec![failure];
        history.current = Some(state("failed"));

        assert_eq!(json!(HistoryDocument::of(&history)), testing::example(&COMMAND));
    }

    #[test]
    fn table_has_the_agents_time_and_one_printable_line_for_each_entry() {
        let mut check = entry("a", "check-failing", "exit status 1");
        check.check = Some("web".into());
        let mut history = HistoryResponse::default();
        history.entries = vec![check, entry("b|\n\x1b", "drained", "")];

        let rows = "2026/11/21 03:12:09.482  a         check-failing  web: exit status 1\n\
                    2026/11/21 03:12:09.482  b|\\n\\x1b  drained";
        assert_eq!(shown(&history, false, false), rows);
        assert!(shown(&history, false, true).starts_with("TIME "));
    }

    #[test]
    fn member_without_entries_still_has_its_state() {
        let mut unreachable = state("alive");
        unreachable.unreachable = true;
        unreachable.failing = vec!["disk".into(), "web\n".into()];
        unreachable.drained = true;
        let mut history = HistoryResponse::default();
        history.current = Some(unreachable);

        assert_eq!(
            shown(&history, true, true),
            "Current state: unreachable since 2026/11/21 03:12:09.482: silent, reported by db-1; \
             failing checks: disk, web\\n; drained"
        );
    }
}
