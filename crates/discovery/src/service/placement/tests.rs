//! What new and old agents see of the records of a simulated node.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Event, Outcome};
use serfdom_proto::swim::Rng;
use serfdom_sim::{Link, Sim};

use super::*;
use crate::service::announcement::{
    AnnouncedState, Announcement, ERROR_MAX, Problems, node_records, service_key, service_record,
};
use crate::service::details::CheckDetails;
use crate::service::{CheckResult, Service};
use crate::testing;

fn node() -> Sim {
    Sim::converged(1, 1, &Sim::lan(0), Link::lossy(0.0)).expect("valid settings")
}

fn local_state(sim: &Sim) -> MemberState {
    sim.node(0).expect("it runs").local_state()
}

fn write(sim: &mut Sim, changes: Vec<PartChange>) {
    sim.command(0, |id| Command::Write { id, write: Write::member_state_parts(changes) });

    let deadline = sim.now() + Duration::from_secs(60);
    loop {
        if let (_, Event::Done { outcome, .. }) = sim.advance(deadline).expect("the write ends") {
            return assert!(!matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
        }
    }
}

fn check(error: &str) -> CheckResult {
    CheckResult {
        name: "http".into(),
        is_failing: !error.is_empty(),
        error: error.into(),
        ..CheckResult::default()
    }
}

fn service(id: &str, tag_size: usize, error: &str) -> Service {
    let service = testing::service(&format!("web 80 id={id} tag={}", "x".repeat(tag_size)));
    Service { checks: [check(error)].into(), ..service }
}

fn record(service: Service) -> (String, Option<Vec<u8>>) {
    service_record(&service.id.clone(), Some(service))
}

/// Returns the new state, and the number of its changes.
fn announce(
    sim: &mut Sim,
    records: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
) -> (MemberState, usize) {
    let changes = place(&local_state(sim), &records.into_iter().collect());
    let count = changes.len();
    write(sim, changes);
    (local_state(sim), count)
}

/// What an agent of version 0.1 receives.
fn without_parts(state: &MemberState) -> Announcement {
    testing::decode(&MemberState::from_bytes(state.as_bytes()).expect("valid"))
}

/// Agents of different versions read each other's parts.
#[test]
fn part_of_a_key_does_not_change() {
    assert_eq!(["serfdom:checks", "serfdom:service:web"].map(part_of), [178, 234]);
}

#[test]
fn registration_beside_2000_services_is_one_change() {
    let sim = &mut node();
    let (state, _) = announce(sim, (0..50).map(|n| record(service(&format!("s{n}"), 700, ""))));
    assert_eq!(state.further_parts().len(), 0);
    announce(sim, (50..2000).map(|n| record(service(&format!("s{n}"), 700, ""))));

    let (state, changes) = announce(sim, [record(service("new", 700, ""))]);

    assert_eq!((changes, testing::decode(&state).services.len()), (1, 2001));
    let old = without_parts(&state).services;
    assert!((0..50).all(|n| old.iter().any(|service| service.id == format!("s{n}"))));
}

#[test]
fn services_of_a_full_part_fit_when_all_fail_with_long_errors() {
    let sim = &mut node();
    let ids = (0..).map(|n| format!("s{n}")).filter(|id| part_of(&service_key(id)) == 1);
    let mut records: Vec<_> = ids.take(60).map(|id| record(service(&id, 900, &"\"ü".repeat(500)))).collect();
    records.push(record(service("other", 1, &"e".repeat(500))));

    let (state, _) = announce(sim, records);

    let services = testing::decode(&state).services;
    assert!(services.len() == 61 && services.iter().all(|service| service.is_failing()));
    assert_eq!(services[0].checks[0].error.len(), ERROR_MAX);
    assert_eq!(without_parts(&state).services.len(), 61);
}

#[test]
fn service_that_fits_only_without_the_interval_of_its_check_is_announced() {
    let with_interval = |interval: &str, tag_size| {
        let details = CheckDetails { interval: interval.into(), ..CheckDetails::default() };
        let check = CheckResult { details: Some(details.into()), ..check("") };
        Service { checks: [check].into(), ..service("web", tag_size, "") }
    };
    let (key, smallest) = record(with_interval("", 1));
    let tag_size = 1 + MEMBER_STATE_BYTES_MAX - key.len() - smallest.expect("a record").len();

    let (state, _) = announce(&mut node(), [record(with_interval("10s", tag_size))]);

    assert_eq!(
        state.part(part_of(&key)).and_then(|part| part.get(&key)),
        record(with_interval("", tag_size)).1.as_deref()
    );
}

#[test]
fn readers_follow_random_changes_and_old_agents_see_all_that_fits() {
    let sim = &mut node();
    write(sim, vec![(0, "other".into(), Some("of the program".into()))]);
    let rng = &mut Rng::from_seed([41; 32]);
    let mut wanted = BTreeMap::<String, Service>::new();
    let (mut followed, mut before) = (Announcement::default(), AnnouncedState::default());
    let mut old_agent_has_lacked = false;

    for step in 0..600 {
        // The services outgrow the first part, shrink, and grow again.
        let removals = [1, 9, 1][step / 200];
        let id = format!("s{}", rng.below(40));
        let error = ["", "down"][rng.below(2)];
        if rng.below(10) < removals {
            wanted.remove(&id);
        } else {
            wanted.insert(id.clone(), service(&id, 1 + rng.below(6000), error));
        }
        let node_checks = vec![check(error); 1 + rng.below(20)];
        let mut records = node_records(node_checks.clone(), "kernel", true);
        records.extend([service_record(&id, wanted.get(&id).cloned())]);

        let (state, _) = announce(sim, records);
        let after = AnnouncedState::new(state.clone(), None);
        followed.follow(&before, &after, &mut Problems::new());

        let services = wanted.values().cloned().map(Into::into).collect();
        assert_eq!(followed, Announcement { services, node_checks, drain_reason: "kernel".into() });
        let (old, new) = (without_parts(&state).without_errors(), followed.clone().without_errors());
        assert!(
            old.node_checks == new.node_checks && old.services.iter().all(|it| new.services.contains(it))
        );

        let size: usize = wanted.values().filter_map(|it| record(it.clone()).1).map(|it| it.len() + 20).sum();
        assert!(old.services == new.services || size > MEMBER_STATE_BYTES_MAX - 1000, "step {step}");
        assert_eq!(state.text("other"), Some("of the program"));
        old_agent_has_lacked |= old.services != new.services;
        before = after;
    }
    assert!(old_agent_has_lacked);
}

#[test]
fn removal_of_a_service_without_a_copy_lets_the_others_in() {
    let sim = &mut node();
    let mut ids = ["x", "y"];
    ids.sort_by_key(|id| part_of(&service_key(id)));
    let [large, small] = ids;
    for (id, size) in [("a", 55_000), ("b", 9000), (large, 20_000), (small, 5000)] {
        announce(sim, [record(service(id, size, ""))]);
    }

    announce(sim, [service_record("b", None)]);
    let (state, _) = announce(sim, [service_record(large, None)]);

    assert_eq!(
        without_parts(&state).services.iter().map(|it| it.id.as_str()).collect::<Vec<_>>(),
        ["a", small]
    );
}
