//! The findings about shared values. They need no probes: the node has them from its exchanges.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serfdom::proto::serf::Readiness;
use serfdom::proto::serf::state::{
    DELETION_BYTES_MAX, DELETIONS_MAX, SHARED_BYTES_MAX, SHARED_KEYS_MAX, Status,
};
use serfdom::{Name, Serf};
use serfdom_support::confirmation::{Unconfirmed, describe_awaited};
use serfdom_support::text::{logged_name, rfc3339};

use crate::problems::Fault;

/// From this share of a quota of live values on, the doctor reports it.
const FULL_PERCENT: usize = 80;
/// The cluster forgets deletions at this share of their budget. So more of them show an obstacle.
const DELETIONS_PERCENT: usize = 50;
/// The start of 2025, in seconds since 1970. Serfdom is younger, so a clock with an earlier date has not been set.
const EARLIEST_DATE: i64 = 1_735_689_600;

/// The faults of members, which may include this node. `now` is the time on the clock of the member `me`.
pub(super) fn of_members<'a>(
    status: &'a Status,
    me: &Name,
    now: SystemTime,
) -> impl Iterator<Item = (&'a Name, Fault)> + use<'a> {
    let own_date = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs() as i64);
    let own_lead = status.wrong_clocks.iter().find(|(name, _)| name == me).map_or(0, |(_, seconds)| *seconds);
    let cluster_date = own_date.saturating_sub(own_lead);
    let clocks =
        status.wrong_clocks.iter().map(move |(name, seconds)| (name, of_clock(cluster_date, *seconds)));

    // If this node is apart, the fault is its own.
    let foreign: &[Name] = if status.is_apart { &[] } else { &status.foreign };
    clocks.chain(foreign.iter().map(|name| (name, Fault::ForeignValues)))
}

/// The fault of a clock that is this many seconds ahead. Machines without a battery boot together with the same wrong date,
/// and can outvote a right clock.
fn of_clock(cluster_date: i64, seconds: i64) -> Fault {
    let date = cluster_date.saturating_add(seconds);
    if cluster_date >= EARLIEST_DATE || date < EARLIEST_DATE {
        return Fault::WrongClock { seconds };
    }

    let day = |date: i64| {
        let time = rfc3339(UNIX_EPOCH + Duration::from_secs(date.max(0).unsigned_abs()));
        time.split('T').next().unwrap_or_default().to_owned()
    };
    Fault::OthersClocksUnset { own: day(date), others: day(cluster_date) }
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
    use super::*;

    fn codes(change: impl FnOnce(&mut Status)) -> Vec<String> {
        let mut status = Status::default();
        change(&mut status);

        let faults = of_store(&status)
            .into_iter()
            .chain(of_members(&status, &"a".into(), SystemTime::now()).map(|(_, fault)| fault));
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
    fn right_clock_is_not_blamed_for_a_majority_with_an_impossible_date() {
        const JUNE_2026: i64 = 1_780_272_000;
        const YEAR_2000: i64 = 946_684_800;

        // The dates of the majority and of the member `b`.
        for (majority, odd, wanted) in [
            (60, JUNE_2026, "shows 2026-06-01, but the other members go by 1970-01-01"),
            (YEAR_2000, JUNE_2026, "shows 2026-06-01, but the other members go by 2000-01-01"),
            (JUNE_2026, 60, "differs by -1780271940s"),
            (60, 600, "differs by +540s"),
        ] {
            let mut status = Status::default();
            status.wrong_clocks = vec![("b".into(), odd - majority)];

            for (me, date) in [("a", majority), ("b", odd)] {
                let now = UNIX_EPOCH + Duration::from_secs(date.unsigned_abs());
                let (_, fault) = of_members(&status, &me.into(), now).next().expect("a fault");
                let problem = fault.problem(b"b", "").problem;
                assert!(problem.contains(wanted), "on {me}: {problem}");
            }
        }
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
