//! Converts entries and states to the records that clients receive.

use std::time::SystemTime;

use chrono::{DateTime, Local, SecondsFormat};
use serfdom::{Condition, Member, Name};
use serfdom_client::Text;
use serfdom_client::message::{HistoryEntry, MemberState};
use serfdom_discovery::health::{failing_checks, is_drained};
use serfdom_discovery::history::entry::{Change, DEPLOY, Entry};
use serfdom_support::text::printable;

use super::CheckErrors;

pub(super) fn entry_record(entry: &Entry, errors: CheckErrors) -> HistoryEntry {
    let mut record = HistoryEntry::default();
    record.time = time_text(entry.time);
    record.node = name_text(&entry.subject.node);
    record.change = if entry.is_deploy() { DEPLOY } else { entry.change.as_str() }.into();
    record.cause = entry.cause.as_deref().filter(|_| !entry.is_deploy()).map(Text::from);
    record.reporter = entry.reporter.as_ref().map(name_text);
    record.service = entry.service.as_ref().map(name_text);
    record.service_id = entry.subject.service_id.as_ref().map(name_text);
    record.check = entry.subject.check.as_ref().map(name_text);
    record.site = entry.subject.site.as_ref().map(name_text);
    record.members = entry.members;
    record.seconds = entry.duration.map(|duration| duration.as_millis() as f64 / 1000.0);

    let error = match errors {
        CheckErrors::Included => entry.local_error.as_deref().or(entry.error.as_deref()),
        CheckErrors::Announced => entry.error.as_deref(),
        CheckErrors::Omitted => None,
    };
    let action = entry.action.as_deref();
    let phrase = action.map(|action| match entry.is_deploy() {
        true => printable(&action.text),
        false => printable(&action.phrase(entry.change, entry.topic)),
    });
    let reason = phrase.as_deref().or(error).unwrap_or(&entry.reason);

    let message =
        action.filter(|_| matches!(entry.change, Change::Query | Change::Event) && !entry.is_deploy());
    record.name = message.and_then(|action| action.name.as_deref()).map(Text::from);
    record.payload = message.and_then(|action| action.payload.as_deref()).map(Text::from);
    record.variant = entry.variant().map(Text::from);
    record.sender = action.and_then(|action| action.sender.as_deref()).map(Text::from);
    record.reason = match action.map_or(&entry.token, |action| &action.token).as_deref().map(printable) {
        None => reason.into(),
        Some(token) if reason.is_empty() => format!("by the token '{token}'").into(),
        Some(token) => format!("{reason} (by the token '{token}')").into(),
    };
    record
}

pub(super) fn state_record(member: &Member, condition: &Condition) -> MemberState {
    let mut record = MemberState::default();
    record.status = member.status.as_str().into();
    record.unreachable = condition.is_unreachable;
    record.since = time_text(condition.since);
    record.cause = condition.cause.as_str().into();
    record.reporter = condition.cause.reporter().map(name_text);
    record.reason = condition.cause.to_string().into();
    record.failing = failing_checks(member).map(Text::from).collect();
    record.drained = is_drained(member);
    record
}

fn name_text(name: &Name) -> Text {
    name.as_bytes().into()
}

/// The time has the agent's zone, like its log. A client may have another one.
fn time_text(time: SystemTime) -> Text {
    DateTime::<Local>::from(time).to_rfc3339_opts(SecondsFormat::Millis, true).into()
}
