//! The problems of this agent itself: the faults that its parts report, and those that its counters show.

use super::facts::Facts;
use super::problem::Problem;
use super::reported::Fault;

/// UDP counts as blocked after this many probes in a row that only TCP has answered. Packet loss hardly ever
/// hits all their datagrams.
const STREAM_ONLY_PROBES: u32 = 5;

/// The problems of this agent. It reads no member, so an idle agent can call it often.
pub fn assess(facts: &Facts) -> Vec<Problem> {
    let mut faults = facts.reported.clone();
    if facts.live_members() > 1 {
        faults.retain(|fault| !matches!(fault, Fault::JoinFailing { .. }));
        faults.extend((facts.gauges.stream_only_probes >= STREAM_ONLY_PROBES).then_some(Fault::UdpBlocked));
    }
    faults.extend(
        facts.reached_limit.filter(|max| facts.live_members() >= *max).map(|max| Fault::MembersFull { max }),
    );

    facts.own(faults.into_iter().map(|fault| {
        let public = fault.clone().without_secrets().problem();
        let since = facts.onsets.get(&public.problem).copied();
        Problem { since, ..if facts.shows_secrets { fault.problem() } else { public } }
    }))
}
