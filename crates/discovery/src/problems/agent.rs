//! The reports of this agent that still apply, and what its counters add to them.

use super::facts::Facts;
use super::problem::Problem;
use super::reported::Fault;

/// Packet loss hardly ever hits all datagrams of so many probes in a row.
const STREAM_ONLY_PROBES: u32 = 5;

/// It reads no member, so an idle agent can call it often.
pub fn assess(facts: &Facts) -> Vec<Problem> {
    let mut faults = facts.reported.clone();
    if facts.live_members() > 1 {
        faults.retain(|fault| !matches!(fault, Fault::JoinFailing { .. }));
        faults.extend((facts.gauges.stream_only_probes >= STREAM_ONLY_PROBES).then_some(Fault::UdpBlocked));
    }
    faults.extend(
        facts.reached_limit.filter(|max| facts.live_members() >= *max).map(|max| Fault::MembersFull { max }),
    );

    let shown =
        faults.into_iter().map(|fault| if facts.shows_secrets { fault } else { fault.without_secrets() });
    facts.own(shown.map(|fault| fault.problem()))
}
