//! The lines below the table on a terminal: the number of members in each state, and the commands to run next.

use std::collections::BTreeMap;

use serfdom_client::remote::health::HealthStatus;
use serfdom_client::remote::health::HealthStatus::{Drained, Failed, Failing, Passing, Unreachable};
use serfdom_discovery::shell::shell_argument;

use super::listing::Listing;
use super::state::State;
use crate::output::{counted, escape_control};

/// From this number of members on, the rows with a problem may have left the screen.
const LONG_LIST: usize = 20;

pub(in crate::commands) fn counts(listing: &Listing, colours: bool) -> String {
    let mut states = BTreeMap::new();
    for state in listing.states() {
        let (_, count) =
            states.entry(escape_control(state.word())).or_insert_with(|| (state.style(), 0_usize));
        *count += 1;
    }

    let each = states.iter().map(|(word, (style, count))| style.apply(&format!("{count} {word}"), colours));
    match listing.members.len() {
        0 => "No members".into(),
        count => format!("{}: {}", counted(count as u64, "member"), Vec::from_iter(each).join(", ")),
    }
}

/// One line for each kind of problem, with the first member that has it.
pub(super) fn next_commands(listing: &Listing) -> Vec<String> {
    let first = |wanted: &[HealthStatus]| {
        listing.states().find(|state| state.health().is_some_and(|it| wanted.contains(&it)))
    };
    let name = |state: &State<'_>| shell_argument(&state.member.name.to_string(), "NODE").to_owned();

    let mut lines = Vec::new();
    if let Some(name) = first(&[Failed, Unreachable]).as_ref().map(name) {
        lines.push(if listing.is_from_tags {
            format!("If {name} will not return, run `serf force-leave {name}`.")
        } else {
            format!("`serf history {name}` shows what has happened, and `serf doctor {name}` probes it.")
        });
    }
    if let Some(name) = first(&[Failing]).as_ref().map(name) {
        lines.push(if listing.is_from_tags {
            format!("`serf checks` on {name} shows the errors of its checks.")
        } else {
            format!("`serf checks {name}` shows its checks with their errors.")
        });
    }
    if let Some(state) = first(&[Drained]) {
        let service = state.items.first().and_then(|item| item.service_id.as_deref());
        let has_zero_weight = state.items.first().is_some_and(|item| item.weight_override == Some(0));
        // An agent that has only the tags cannot reach into another member.
        let (node, place) = match listing.is_from_tags {
            true => (String::new(), format!(" on {}", name(&state))),
            false => (format!(" -node={}", name(&state)), String::new()),
        };
        let command = match service.map(|id| shell_argument(id, "ID")) {
            Some(id) if has_zero_weight => format!("serf services weight{node} {id} reset"),
            Some(id) => format!("serf drain{node} -service={id} off"),
            None => format!("serf drain{node} off"),
        };
        lines.push(format!("`{command}`{place} ends its drain."));
    }

    let has_healthy = listing.states().any(|state| state.health() == Some(Passing));
    if !lines.is_empty() && has_healthy && listing.members.len() >= LONG_LIST {
        lines.push(
            "-status='failed|unreachable|failing|drained' lists only the members with a problem.".into(),
        );
    }
    lines
}
