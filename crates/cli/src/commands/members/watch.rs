//! `serf members -watch`: prints the list again after each change.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use chrono::Local;
use serfdom_client::message::{EventRecord, MembersFilteredRequest};
use serfdom_client::{Client, Error, Records, TIMEOUT, Text};
use tokio::time::{sleep, timeout};

use super::listing::{Listing, shows_problems};
use super::state::State;
use super::summary::counts;
use super::{document, request, text};
use crate::command::{Result, disconnected, failed};
use crate::connect;
use crate::flags::Flags;
use crate::output::{Output, escape_control, first_of};
use crate::selector::{MemberSelector, SERVICE};

/// The events that change the list.
const EVENTS: &str = "member-join,member-leave,member-failed,member-update,member-reap";
/// Maximum number of names in the description of a change.
const NAMED_MAX: usize = 5;
/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Minimum time between two requests that look for a change of reachability or of a service. Those cause no
/// event.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after such a request is this many times its duration, so that it does not keep the agent busy.
const POLL_FACTOR: u32 = 20;
/// How often `-service` looks for members that have gained or lost the service.
const SERVICE_INTERVAL: Duration = Duration::from_secs(2);

/// What the row of a live member says is wrong with it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    name: Text,
    word: String,
    reason: String,
}

fn problems(listing: &Listing) -> BTreeSet<Problem> {
    let problem = |state: State<'_>| {
        let word = state.problem()?.to_string();
        Some(Problem { name: state.member.name.clone(), word, reason: state.reason() })
    };
    listing.states().filter_map(problem).collect()
}

/// Prints the members now and after each change, until writing fails or the agent disconnects.
pub(super) async fn watch(
    agent: &Client,
    filter: &MembersFilteredRequest,
    selector: &MemberSelector,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    // Subscribe before the first request, so that no change is missed in between.
    let mut events = agent.stream(EVENTS).await.map_err(failed("Error starting stream"))?;
    let now = || Local::now().format("%H:%M:%S");
    let (mut shown, mut last_change) = (None, format!("Watching since {}.", now()));
    loop {
        match request(agent, filter, selector, flags, out).await {
            Ok(listing) if shown.as_ref() == Some(&listing) => {}
            Ok(listing) if out.is_json => out.record("", &document(shown.insert(listing))),
            Ok(listing) => {
                // On a terminal, the members replace the previous list. Otherwise an empty line separates lists.
                let separator = if shown.is_some() && !out.is_terminal { "\n" } else { "" };
                out.text(if out.clears { CLEAR } else { separator });
                out.line(text(&listing, flags.is_on("detailed"), out));
                // The summary is last: it stays visible if the list is longer than the screen.
                if out.is_terminal {
                    out.line(format!("\n{}. {last_change}", counts(&listing, out.colours)));
                }
                shown = Some(listing);
            }
            Err(Error::Closed) => break,
            Err(error) => return Err(failed("Error retrieving members")(error)),
        }
        // Check before waiting: the next event may be days away.
        if out.error.is_some() {
            return Ok(());
        }

        let known = shown.as_ref().map(problems).unwrap_or_default();
        let change = tokio::select! {
            event = next_event(&mut events) => event,
            change = next_problem(agent, filter, selector, &known, out), if shows_problems(out) => Some(change),
            // A member gains or loses a service without an event.
            () = sleep(SERVICE_INTERVAL), if flags.given(SERVICE.name).is_some() => continue,
        };
        let Some(change) = change else { break };
        last_change = format!("Last change at {}: {change}.", now());
    }
    let address = connect::agent_address(flags);
    Err(disconnected(&format!("The agent at {address} has ended, or the connection to it is lost."), out))
}

/// Waits for events, and describes the latest. `None` if the connection has ended.
async fn next_event(events: &mut Records<EventRecord>) -> Option<String> {
    // Only the latest event counts: the next list of members includes the earlier changes.
    let mut latest = events.next().await?;
    while let Ok(Some(event)) = timeout(Duration::ZERO, events.next()).await {
        latest = event;
    }
    // An invalid record may still be a change, so the members are requested again.
    Some(describe(latest.ok()))
}

/// Waits until the problems differ from these, and describes the change. An error also ends the wait: the
/// caller's next request reports it, if it lasts.
async fn next_problem(
    agent: &Client,
    filter: &MembersFilteredRequest,
    selector: &MemberSelector,
    known: &BTreeSet<Problem>,
    out: &Output,
) -> String {
    let mut pause = POLL_INTERVAL;
    loop {
        sleep(pause).await;
        let start = Instant::now();
        let Ok(listing) = Listing::request(agent, filter, selector, out).await else { return describe(None) };
        pause = (start.elapsed() * POLL_FACTOR).clamp(POLL_INTERVAL, TIMEOUT);

        let current = problems(&listing);
        let mut names: Vec<_> =
            current.symmetric_difference(known).map(|it| escape_control(&it.name)).collect();
        names.dedup();
        if !names.is_empty() {
            return format!("state of {}", first_of(&names, NAMED_MAX));
        }
    }
}

fn describe(event: Option<EventRecord>) -> String {
    let Some(EventRecord::Members(event)) = event else { return "something else".into() };
    let names: Vec<_> = event.members.iter().map(|member| escape_control(&member.name)).collect();
    format!("{} {}", escape_control(&event.event), first_of(&names, NAMED_MAX))
}

#[cfg(test)]
mod tests {
    use serfdom_client::message::{Member, MemberEventRecord};

    use super::*;

    #[test]
    fn description_of_change_names_at_most_five_members() {
        let event = |count: usize| {
            let member = |at| Member { name: format!("n{at}\x1b").into(), ..Member::default() };
            let members = (0..count).map(member).collect();
            describe(Some(EventRecord::Members(MemberEventRecord { event: "member-failed".into(), members })))
        };
        assert_eq!(event(2), r"member-failed n0\x1b, n1\x1b");
        assert!(event(7).ends_with(r"n4\x1b and 2 more"), "{}", event(7));
    }
}
