//! What this node sees of each member, including itself.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use serfdom_proto::serf::Status;
use serfdom_proto::serf::trust::{TrustError, VerifiedMember};
use serfdom_proto::swim::Name;

use super::facts::{Facts, Roles, seconds_of};
use super::problem::{Problem, faults};
use super::values::{CLOSE_NETWORK, RESOLVE_FOREIGN, VALUES_OFF, describe_ages};
use crate::health::{HealthStatus, is_drained};
use crate::history::entry::{Change, Topic, shortened};
use crate::history::flaps::{FLAP_WINDOW, flapping};
use crate::service::announcement::is_allowed;
use crate::shell::{shell_argument, shell_word};
use crate::tags::tag_warning;

pub const MEMBER_DOWN: &str = "member-down";
pub const FLAPPING: &str = "flapping";
pub const WRONG_CLOCK: &str = "wrong-clock";
pub const FOREIGN_VALUES: &str = "foreign-values";

/// The start of 2025, in seconds since 1970. Serfdom is younger, so a clock with an earlier date has not been set.
const EARLIEST_DATE: i64 = 1_735_689_600;
/// Maximum number of a member's tags and services that a problem names.
const NAMED_MAX: usize = 8;

faults! {
    /// A member has failed, is unreachable, or has been absent since this agent started.
    Error MEMBER_DOWN "Member is down": MemberDown { state: &'static str, name: String } "It {state}.",
        "`serf history {name}` shows what happened. If it is gone for good, run `serf force-leave {name}`.";
    /// A member with an invitation of its own has left, and wasn't drained. Agents that saw it happen report it until it
    /// returns or is revoked or pruned, or until `tombstone_timeout`.
    Warning "member-away" "Member is away": MemberAway { name: String } "It has left the cluster, and has not returned.",
        "Start its machine or its agent again. If that runs, connect it with `serf join ADDRESS`. If it is gone for good, run `serf revoke {name}`. If it is only meant to be \
         off, run `serf force-leave -prune {name}`.";
    /// In the last 5 minutes, a member has been unreachable or failed three times, or twice with a [delayed
    /// return](../../crates/proto/src/swim/failure-detection.md#unreachable).
    Warning FLAPPING "Member is flapping": Flapping { outages: usize, minutes: u64 }
        "It has had {outages} outages in the last {minutes} minutes.",
        "Check its link, its load and its log; `serf history NAME` has the times. If all members flap, check this \
         node. If its link stalls for a second or two, all members need the 'profile' wan, which takes a restart.";
    /// A member's clock differs from those of the cluster. HashiCorp's agents don't report theirs.
    Error WRONG_CLOCK "Wrong clock": WrongClock { seconds: i64 }
        "Its system clock differs by {seconds:+}s from the rest of the cluster.",
        "Run `date -u` on both sides, because the majority can be wrong too. Correct the wrong clocks, and let NTP \
         keep them right.";
    OthersClocksUnset { own: String, others: String }
        "Its system clock shows {own}, but the other members go by {others}, which can't be right.",
        "Set the clocks of the other machines, and let NTP keep them right.";
    /// A member has the values of [another cluster](values.md#two-clusters).
    Error FOREIGN_VALUES "Values of another cluster": ForeignValues { ages: String }
        "Its key-value store belongs to another cluster, so no values are exchanged with it.{ages}",
        "{RESOLVE_FOREIGN}";
    /// A member gets no values, because it is on an [open network](security.md#open-networks).
    Error VALUES_OFF: ValuesOff
        "It gets none of the cluster's values, because it accepts unencrypted gossip beyond loopback.", "{CLOSE_NETWORK}";
    /// A tag can't be used as it is.
    Warning "invalid-tag" "Invalid tag": InvalidTag { text: String } "Its {text}.",
        "Change the tag in its configuration, or with `serf tags` there.";
    /// A live member has no valid invitation, or is listed at an address that it has not signed.
    Error "unverified" "No valid invitation": NoInvitation
        "It has no valid invitation, so a node that enforces roles ignores it.",
        "Start it with a file from `serf invite`. HashiCorp's agents cannot have one.";
    Unverified { reason: String } "A node that enforces roles ignores it: {reason}.",
        "Compare `serf trust list` on both nodes, and read its log.";
    /// A member announces tags or services that its role does not allow.
    Error "beyond-role" "Role lacks a right": BeyondRole { role: String, word: String, flags: String }
        "It announces tags or services that its role '{role}' does not allow, so a node that enforces roles omits \
         them.",
        "If they are right, run `serf trust role {word} -add` with {flags}.";
    /// A member has `trust_audit`, so it obeys everyone until you finish [the
    /// change](security.md#turn-it-on-in-a-running-cluster).
    Error "audit-mode" "Still in audit mode": AuditMode
        "It has 'trust_audit' set, so it obeys any machine that knows the encryption key.",
        "Once all members have invitations, remove 'trust_audit' on that node and run `serf restart` there.";
    /// A member's release is too old for the cluster's [collections](security.md#collect-deletions).
    Error "upgrade-needed" "Upgrade needed": MissesCollections
        "Its release can't read what `serf trust collect` has recorded, so it may still serve keys that were \
         deleted.",
        "Upgrade it to Serfdom 0.4 or later.";
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let mut problems: Vec<_> = facts.down.iter().map(|(name, status)| down(facts, name, *status)).collect();
    let mut add = |name: &Name, fault: Fault| problems.push(facts.of_member(name, fault.problem()));

    for (name, outages) in flapping(&facts.history, facts.now) {
        add(&name, Fault::Flapping { outages, minutes: FLAP_WINDOW.as_secs() / 60 });
    }
    for (name, seconds) in &facts.values.wrong_clocks {
        add(&name.into(), wrong_clock(facts, *seconds));
    }
    // If this node is the one that differs from most members, the fault is reported as its own instead.
    for name in facts.values.foreign.iter().filter(|_| !facts.values.apart) {
        add(&name.into(), Fault::ForeignValues { ages: describe_ages(&facts.values) });
    }
    // If this node exchanges no values either, its own problem says so.
    if facts.values.keys > 0 && !facts.values.off {
        for member in facts.members.iter().filter(|it| it.status == Status::Alive && it.withholds_values()) {
            add(&member.name, Fault::ValuesOff);
        }
    }
    for node in facts.catalog.nodes().filter(|node| node.is_alive()) {
        if let Some(text) = node.tags.iter().find_map(|(key, value)| tag_warning(key, value)) {
            add(&node.id, Fault::InvalidTag { text });
        }
    }

    if let Some(Roles { status, members, .. }) = &facts.roles {
        for (name, verification) in members {
            let of_role = match verification {
                Ok(verified) => beyond_role(facts, verified),
                Err(error) if *error == TrustError::Unsigned || !facts.shows_secrets => {
                    Some(Fault::NoInvitation)
                }
                Err(error) => Some(Fault::Unverified { reason: error.to_string() }),
            };
            let outdated = status.outdated.contains(name).then_some(Fault::MissesCollections);
            let auditing = status.auditing.contains(name).then_some(Fault::AuditMode);
            [of_role, outdated, auditing].into_iter().flatten().for_each(|fault| add(name, fault));
        }
    }
    problems.extend(away(facts));
    problems
}

/// The members that have left by themselves. This reads the history, because a restarted node no longer lists them.
fn away(facts: &Facts) -> Vec<Problem> {
    let Some(roles) = &facts.roles else { return Vec::new() };

    let (mut leaves, mut drained) = (BTreeMap::new(), BTreeSet::new());
    for entry in &facts.history {
        let node = &entry.subject.node;
        match entry.change {
            // The other topic has the members that had failed, and were then forced out.
            Change::Left if entry.topic == Topic::Membership => _ = leaves.insert(node, entry),
            Change::Drained => _ = drained.insert(node),
            Change::Undrained => _ = drained.remove(node),
            change if change.is_of_state() => _ = leaves.remove(node),
            _ => {}
        }
    }
    leaves.retain(|_, entry| facts.is_within(facts.departure_lifetime, entry));

    let mut problems = Vec::new();
    // A group's invitation has a pattern, which is the name of no member.
    for invitation in &roles.status.invitations {
        let name = Name::from(invitation.names.as_str());
        let short = shortened(&name);
        let is_used = roles.signers.get(&name).is_none_or(|signer| *signer == invitation.id);
        let is_quiet = match facts.member(&name) {
            Some(member) => member.status != Status::Left || is_drained(member),
            None => drained.contains(&short),
        };

        if is_used
            && !is_quiet
            && let Some(leave) = leaves.remove(&short)
        {
            let fault = Fault::MemberAway { name: shell_argument(&invitation.names, "NAME").to_owned() };
            problems.push(Problem { since: seconds_of(leave), ..facts.of_member(&name, fault.problem()) });
        }
    }
    problems
}

fn down(facts: &Facts, name: &Name, status: Option<HealthStatus>) -> Problem {
    let (state, changes): (_, &[Change]) = match status {
        Some(HealthStatus::Failed) => ("has failed", &[Change::Failed]),
        Some(_) => ("is unreachable", &[Change::Unreachable, Change::Flapping]),
        None => ("is absent", &[]),
    };
    let fault = Fault::MemberDown { state, name: shell_argument(&name.to_string(), "NAME").to_owned() };
    let since = facts.latest(name, |entry| changes.contains(&entry.change));
    Problem { since, ..facts.of_member(name, fault.problem()) }
}

/// The fault of a clock that is this many seconds ahead. Machines without a battery boot together with the same wrong date,
/// and can outvote a right clock.
fn wrong_clock(facts: &Facts, seconds: i64) -> Fault {
    let own_date = facts.now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64);
    let own_lead = facts.values.wrong_clocks.get(&facts.local.to_string()).copied().unwrap_or(0);
    let cluster_date = own_date.saturating_sub(own_lead);

    if cluster_date < EARLIEST_DATE && cluster_date.saturating_add(seconds) >= EARLIEST_DATE {
        Fault::OthersClocksUnset {
            own: date(cluster_date.saturating_add(seconds)),
            others: date(cluster_date),
        }
    } else {
        Fault::WrongClock { seconds }
    }
}

/// The day in UTC, such as `2026-06-01`. Programs with the library would otherwise need a crate for this one text.
fn date(seconds_since_1970: i64) -> String {
    // These count from 1 March of the year 0, so that a leap day is the last day of its year.
    let days = seconds_since_1970.div_euclid(86_400) + 719_468;
    let (century, day_of_century) =
        ((4 * days + 3).div_euclid(146_097), (4 * days + 3).rem_euclid(146_097) | 3);
    let (year, day_of_year) = (100 * century + day_of_century / 1461, day_of_century % 1461 / 4);
    let (month, day) = ((5 * day_of_year + 2) / 153, (5 * day_of_year + 2) % 153 / 5);
    format!("{}-{:02}-{:02}", year + month / 10, (month + 2) % 12 + 1, day + 1)
}

fn beyond_role(facts: &Facts, verified: &VerifiedMember) -> Option<Fault> {
    let VerifiedMember { member, role, omitted_tags, .. } = verified;
    let service_flag = |name: &str| format!("-service={}", shell_word(name));
    let tag_flag = |tag: &String| match tag.split_once('=') {
        Some((key, name)) if key.eq_ignore_ascii_case("service") => service_flag(name),
        _ => format!("-tag={}", shell_word(tag)),
    };

    let mut flags: Vec<String> = omitted_tags.iter().map(tag_flag).collect();
    if let Some(node) = facts.catalog.named(&member.name.to_string()) {
        flags.extend(node.remarks.iter().flat_map(|it| &it.beyond_role).map(|name| service_flag(name)));

        // In the audit mode, the catalog has what a node that enforces roles would omit.
        let is_audit = facts.roles.as_ref().is_some_and(|roles| roles.status.is_audit);
        let announced = node.services.iter().filter(|it| is_audit && !it.is_from_tags);
        flags.extend(
            announced.filter(|it| !is_allowed(&it.name, Some(role))).map(|it| service_flag(&it.name)),
        );
    }
    flags.sort_unstable();
    flags.dedup();

    (!flags.is_empty()).then(|| Fault::BeyondRole {
        role: role.name().to_owned(),
        word: shell_argument(role.name(), "ROLE").to_owned(),
        flags: flags[..flags.len().min(NAMED_MAX)].join(" "),
    })
}
