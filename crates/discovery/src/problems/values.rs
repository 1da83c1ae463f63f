//! The problems of this node's shared values.

use serfdom_proto::serf::Certainty;
use serfdom_proto::serf::state::{DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX};
use serfdom_proto::swim::Name;

use super::facts::Facts;
use super::problem::{Problem, faults};
use super::reported;
use crate::names::first_names;
use crate::values::{Status, describe_awaited};

pub const VALUES_UNKNOWN: &str = "values-unknown";
pub const VALUES_UNCONFIRMED: &str = "values-unconfirmed";
pub const VALUES_BEHIND: &str = "values-behind";
pub const RETAINED_VALUES: &str = "retained-values";
pub(super) const VALUES_OFF: &str = "values-off";
pub const VALUES_INCOMPLETE: &str = "values-incomplete";

/// The store is reported as full above this percentage of its limit of keys or bytes.
const FULL_PERCENT: usize = 80;
/// The cluster forgets tombstones once they fill this percentage of their space. If there are more, something
/// prevents that.
const DELETIONS_PERCENT: usize = 50;

pub(super) const RESOLVE_FOREIGN: &str = "Run `serf kv merge` to keep the values of both. To drop those of one side instead, \
    compare `serf kv list` on both, and run `serf kv discard` on the side that you don't need.";
pub(super) const CLOSE_NETWORK: &str = "Follow all three steps of \"Encrypt a running cluster\" in the manual. On a network \
    that you trust, you can set \"open_network\": true on all members instead, and run `serf restart -cluster`.";
const ADOPT: &str = "A stolen machine may have written them. On an admin, list those of the member NODE with \
    `serf trust adopt NODE -dry-run`, and write or delete each key whose value there you don't trust. Then repeat that \
    command without -dry-run.";
const END_WAIT: &str = "Start those members. If they are gone for good, run `serf force-leave NAME` for each, or continue \
    with this agent's values with `serf kv accept`.";

faults! {
    /// The agent has no values yet, because it hasn't reached its cluster.
    Error VALUES_UNKNOWN "Key-value store not loaded": Unknown { awaited: String }
        "Its reads from the key-value store fail until it has caught up, and it is waiting for {awaited}.",
        "Correct the other findings, or try again in a moment. Run `serf force-leave NAME` for a member that is gone \
         for good. If there is no cluster yet, `serf kv accept` starts without one.";
    /// The agent [is waiting](running.md#when-members-are-gone) for silent members or seeds, or serves possibly stale
    /// values without them.
    Error VALUES_UNCONFIRMED "Key-value store may be stale": Unconfirmed { awaited: String, effect: &'static str }
        "It has not caught up with the key-value store, and is waiting for {awaited}. Until then, reads {effect}, \
         and handlers and templates that use values are on hold.",
        "{END_WAIT}";
    PossiblyStale { awaited: String }
        "It serves possibly stale values, because it has not heard from {awaited}. This ends when most members are \
         back, or after reconnect_timeout.",
        "{END_WAIT}";
    /// The agent can't fetch newer values.
    Error VALUES_BEHIND "Key-value store is out of sync": Behind
        "It is out of sync with its peers, and keeps failing to fetch newer values.",
        "Allow TCP and UDP between the gossip ports. `serf doctor` on that machine tests them.";
    /// Or the agent's tags or `protocol` leave no room for values and services.
    Error VALUES_OFF "Key-value store is off": NoState
        "It exchanges neither values nor services, because its tags are too long or its protocol is old.",
        "Shorten its tags, or remove the setting 'protocol'.";
    OpenNetwork
        "It rejects writes and its values are possibly stale, because it accepts unencrypted gossip beyond loopback.",
        "{CLOSE_NETWORK}";
    Withheld
        "It can't get the values that other members have, because it or they accept unencrypted gossip beyond loopback.",
        "If no member has a 'data_dir', run `serf kv export` on one with values before you stop any more. Then follow \
         \"Encrypt a running cluster\" in the manual, or set \"open_network\": true on all members and run `serf restart -cluster`.";
    /// The agent has values, but [rejects writes](values.md#writing) because no member has a `data_dir`.
    Warning "values-in-memory" "Values are only in memory": InMemory
        "It rejects writes of values, because no member has a data directory. The values are lost when all members stop.",
        "Set 'data_dir' and run `serf restart`, or set \"write_disks\": 0 if you can do without them.";
    /// If most members have them, the agent reports itself instead.
    Error "foreign-values": Apart { names: String, ages: String }
        "It exchanges no values with the members of another cluster: {names}.{ages}", "{RESOLVE_FOREIGN}";
    /// Live values use more than 80 % of the keys or bytes.
    Error "values-full" "Key-value store is nearly full": Full { used: usize, max: usize, unit: &'static str }
        "The key-value store uses {used} of {max} {unit}, and writes beyond that fail.", "Delete or shorten values.";
    /// [Tombstones](values.md#deletions) use more than half of their space.
    Error "many-deletions" "Too many deleted keys": ManyDeletions { count: usize, bytes: usize, obstacle: String }
        "Its {count} deleted keys ({bytes} bytes) fill more than half of the space for tombstones, and new keys are \
         rejected when it is full. They are kept because {obstacle}.",
        "Repair or upgrade such members, or remove them with `serf force-leave -prune NAME`. `serf kv forget` needs \
         no majority, but a part of the cluster that is cut off may then drop some writes, which it saves to a \
         file.";
    /// The agent has dropped values that its cluster has deleted, or that it [wrote before it joined](values.md#two-clusters). It ends when you delete their file.
    Error "values-dropped" "Values were dropped": Dropped { count: u64 }
        "It has dropped {count} value(s) that its cluster has deleted, or that it had written before it joined.",
        "If it has a data directory, they are in dropped-values-N.json there. The cluster may be right, \
         so write only the ones you need, with `serf kv put`.";
    /// The agent [retains values](security.md#retained-values) whose writer has lost the right, and can't pass them on.
    Error RETAINED_VALUES "Values lack a valid signature": RetainedValues { count: usize }
        "It retains {count} value(s) from a writer that has lost its right, so new members do not receive them.",
        "{ADOPT}";
    /// Another member retains values that this agent may lack.
    Error VALUES_INCOMPLETE "Values may be missing": Incomplete { names: String }
        "Its copy of the values may be incomplete, because these members retain values that it cannot verify: \
         {names}.",
        "{ADOPT}";
}

pub(super) fn assess(facts: &Facts) -> Vec<Problem> {
    let status = &facts.values;
    let names = |names: &[String]| first_names(&names.iter().map(Name::from).collect::<Vec<_>>());

    let mut faults = Vec::new();
    if status.apart {
        faults.push(Fault::Apart { names: names(&status.foreign), ages: describe_ages(status) });
    } else {
        faults.extend(of_wait(facts));
    }
    if status.lacks_disks && status.keys > 0 {
        faults.push(Fault::InMemory);
    }
    if status.lag_seconds.is_some() {
        faults.push(Fault::Behind);
    }
    if status.retained > 0 {
        faults.push(Fault::RetainedValues { count: status.retained });
    }
    if !status.retained_elsewhere.is_empty() {
        faults.push(Fault::Incomplete { names: names(&status.retained_elsewhere) });
    }

    let exceeds = |used: usize, max: usize, percent: usize| used > max / 100 * percent;
    for (used, max, unit) in
        [(status.keys, SHARED_KEYS_MAX, "keys"), (status.bytes, SHARED_BYTES_MAX, "bytes")]
    {
        if exceeds(used, max, FULL_PERCENT) {
            faults.push(Fault::Full { used, max, unit });
        }
    }
    let (count, bytes) = (status.deletions, status.deletion_bytes);
    if exceeds(count, DELETIONS_MAX, DELETIONS_PERCENT)
        || exceeds(bytes, DELETION_BYTES_MAX, DELETIONS_PERCENT)
    {
        let obstacle =
            status.obstacle.as_deref().unwrap_or("the cluster has not forgotten them yet").to_owned();
        faults.push(Fault::ManyDeletions { count, bytes, obstacle });
    }

    // The count only grows, but the file with the values goes when the operator has dealt with them.
    let has_file = facts.reported.iter().any(|fault| matches!(fault, reported::Fault::DataDir { .. }));
    if status.dropped > 0 && (has_file || !facts.has_data_dir) {
        faults.push(Fault::Dropped { count: status.dropped });
    }
    facts.own(faults.iter().map(Fault::problem))
}

fn of_wait(facts: &Facts) -> Option<Fault> {
    let awaited = describe_awaited(&facts.values.awaited);
    // A silent member is the cause only if the member list is complete. If not, it's the join or the network.
    let misses_members = facts.knowledge.members.is_whole() && !facts.values.awaited.is_empty();

    match facts.knowledge.values {
        Certainty::Confirmed => None,
        _ if facts.values.withheld => Some(Fault::Withheld),
        Certainty::NotExchanged if facts.values.off => {
            (facts.values.keys + facts.values.deletions > 0).then_some(Fault::OpenNetwork)
        }
        Certainty::NotExchanged => Some(Fault::NoState),
        Certainty::PossiblyStale => Some(Fault::PossiblyStale { awaited }),
        Certainty::FromDisk => Some(Fault::Unconfirmed { awaited, effect: "may be outdated" }),
        _ if misses_members => Some(Fault::Unconfirmed { awaited, effect: "fail" }),
        _ => Some(Fault::Unknown { awaited }),
    }
}

/// A sentence that says how old the values of each of two clusters are. Empty if that is unknown.
pub(super) fn describe_ages(status: &Status) -> String {
    let ages = status.began.as_ref().zip(status.foreign_began.as_ref());
    ages.map(|(own, other)| format!(" This agent's values go back to {own}, and theirs to {other}."))
        .unwrap_or_default()
}
