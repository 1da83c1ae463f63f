//! The lines below the table on a terminal: the number of members in each state, and the commands to run next.

use std::collections::BTreeMap;

use super::listing::Listing;
use super::state::{State, style_of};
use crate::commands::{argument, counted};
use crate::output::escape_control;

/// From this number of members on, the rows with a problem may have left the screen.
const LONG_LIST: usize = 20;

pub(super) fn counts(listing: &Listing, colours: bool) -> String {
    let mut states: BTreeMap<_, usize> = BTreeMap::new();
    for state in listing.states() {
        *states.entry(escape_control(state.word())).or_default() += 1;
    }

    let each = states.iter().map(|(word, count)| style_of(word).apply(&format!("{count} {word}"), colours));
    match listing.members.len() {
        0 => "No members".into(),
        count => format!("{}: {}", counted(count as u64, "member"), Vec::from_iter(each).join(", ")),
    }
}

/// One line for each kind of problem, with the first member that has it.
pub(super) fn next_commands(listing: &Listing) -> Vec<String> {
    let first = |words: &[&str]| listing.states().find(|state| words.contains(&state.word().as_str()));
    let name = |state: &State<'_>| argument(&state.member.name.to_string(), "NODE").to_owned();

    let mut lines = Vec::new();
    if let Some(name) = first(&["failed", "unreachable"]).as_ref().map(name) {
        lines.push(if listing.is_from_tags {
            format!("If {name} will not return, run `serf force-leave {name}`.")
        } else {
            format!("`serf history {name}` shows what has happened, and `serf doctor {name}` probes it.")
        });
    }
    if let Some(name) = first(&["failing", "service-failing"]).as_ref().map(name) {
        lines.push(if listing.is_from_tags {
            format!("`serf checks` on {name} shows the errors of its checks.")
        } else {
            format!("`serf checks {name}` shows its checks with their errors.")
        });
    }
    if let Some(state) = first(&["drained", "service-drained"]) {
        let service = state.items.first().and_then(|item| item.service_id.as_deref());
        let flag = service.map(|id| format!("-service={} ", argument(id, "ID"))).unwrap_or_default();
        lines.push(format!("`serf drain {flag}off` on {} ends its drain.", name(&state)));
    }

    let has_healthy = listing.states().any(|state| state.word() == "alive");
    if !lines.is_empty() && has_healthy && listing.members.len() >= LONG_LIST {
        lines.push(
            "-status='failed|unreachable|failing|drained' lists only the members with a problem.".into(),
        );
    }
    lines
}
