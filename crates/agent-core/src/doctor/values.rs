//! The findings about shared values. They need no probes: the node has them from its exchanges.

use serfdom::proto::serf::Readiness;
use serfdom::proto::serf::state::{
    DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX, Status,
};
use serfdom::{Name, Serf};
use serfdom_support::confirmation::{Unconfirmed, describe_awaited};
use serfdom_support::text::logged_name;

use crate::problems::Fault;

/// From this share of a quota of live values on, the doctor reports it.
const FULL_PERCENT: usize = 80;
/// The cluster forgets deletions at this share of their budget. So more of them show an obstacle.
const DELETIONS_PERCENT: usize = 50;

/// The faults of members, which may include this node.
pub(super) fn of_members(status: &Status) -> impl Iterator<Item = (&Name, Fault)> {
    let clocks =
        status.wrong_clocks.iter().map(|(name, seconds)| (name, Fault::WrongClock { seconds: *seconds }));
    // If this node is apart, the fault is its own.
    let foreign: &[Name] = if status.is_apart { &[] } else { &status.foreign };
    clocks.chain(foreign.iter().map(|name| (name, Fault::ForeignValues)))
}

/// The faults of this node's store.
pub(super) fn of_store(status: &Status) -> Vec<Fault> {
    let mut faults = Vec::new();
    if status.is_apart {
        faults.push(Fault::Apart { members: status.foreign.len() });
    }
    if status.retained > 0 {
        faults.push(Fault::RetainedValues { count: status.retained });
    }
    if let members @ [first, ..] = &status.retained_elsewhere[..] {
        faults
            .push(Fault::IncompleteValues { members: members.len(), example: logged_name(first.as_bytes()) });
    }
    if let Some(lag) = status.lag {
        faults.push(Fault::ValuesLag { seconds: lag.as_secs() });
    }

    for (used, max, unit) in
        [(status.keys, SHARED_KEYS_MAX, "keys"), (status.bytes, SHARED_BYTES_MAX, "bytes")]
    {
        if exceeds(used, max, FULL_PERCENT) {
            faults.push(Fault::ValuesFull { used, max, unit });
        }
    }

    if exceeds(status.deletions, DELETIONS_MAX, DELETIONS_PERCENT)
        || exceeds(status.deletion_bytes, DELETION_BYTES_MAX, DELETIONS_PERCENT)
    {
        let obstacle = match &status.obstacle {
            Some(obstacle) => obstacle.to_string(),
            None => "the cluster has not forgotten them yet".to_owned(),
        };
        faults.push(Fault::ManyDeletions { count: status.deletions, bytes: status.deletion_bytes, obstacle });
    }
    faults
}

/// Like [`unconfirmed_now`], but gives a node that is catching up the time to do so.
pub(super) async fn unconfirmed(serf: &Serf) -> Option<Fault> {
    if Unconfirmed::of(serf).is_some() {
        serf.wait_for_readiness(Readiness::HasState).await;
    }
    unconfirmed_now(serf)
}

/// The fault of a node that waits for the values of its cluster.
pub(super) fn unconfirmed_now(serf: &Serf) -> Option<Fault> {
    let status = serf.values().status();
    if status.is_possibly_stale && !status.is_apart {
        return Some(Fault::PossiblyStale { awaited: describe_awaited(&status.awaited) });
    }

    // Without values and without a silent member, the findings about the join or the network name the cause.
    let has_other_cause = serf.readiness() < Readiness::HasMembers || status.awaited.is_empty();
    if status.is_apart || (has_other_cause && !status.is_readable) {
        return None;
    }
    Unconfirmed::of(serf).map(|_| Fault::Unconfirmed { awaited: describe_awaited(&status.awaited) })
}

fn exceeds(used: usize, max: usize, percent: usize) -> bool {
    used > max / 100 * percent
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn codes(change: impl FnOnce(&mut Status)) -> Vec<String> {
        let mut status = Status::default();
        change(&mut status);

        let faults = of_store(&status).into_iter().chain(of_members(&status).map(|(_, fault)| fault));
        faults.map(|fault| fault.finding(b"a", "").code.to_string()).collect()
    }

    #[test]
    fn limits_are_reported_long_before_they_are_reached() {
        assert!(codes(|status| status.keys = SHARED_KEYS_MAX / 100 * 80).is_empty());
        assert_eq!(codes(|status| status.keys = SHARED_KEYS_MAX / 100 * 80 + 1), ["values-full"]);
        assert_eq!(codes(|status| status.bytes = SHARED_BYTES_MAX / 100 * 81), ["values-full"]);
        assert!(codes(|status| status.deletions = DELETIONS_MAX / 2).is_empty());
        assert_eq!(codes(|status| status.deletions = DELETIONS_MAX / 2 + 1), ["many-deletions"]);
        assert_eq!(codes(|status| status.deletion_bytes = DELETION_BYTES_MAX), ["many-deletions"]);
    }

    #[test]
    fn wrong_clock_and_lag_are_reported() {
        assert_eq!(codes(|status| status.wrong_clocks = vec![("b".into(), 31_536_000)]), ["wrong-clock"]);
        assert_eq!(codes(|status| status.lag = Some(Duration::from_secs(9))), ["values-behind"]);
    }

    #[test]
    fn node_that_is_apart_blames_no_member() {
        for is_apart in [false, true] {
            let found = codes(|status| {
                status.foreign = vec!["b".into(), "c".into()];
                status.is_apart = is_apart;
            });
            assert_eq!(found, vec!["foreign-values"; if is_apart { 1 } else { 2 }]);
        }
    }
}
