//! What new and old agents see of the records of a real node.

use serfdom::{Config, Serf};
use serfdom_proto::swim::Rng;

use super::*;
use crate::model::service::announcement::{
    Announcement, ERROR_MAX, Problems, node_records, service_key, service_record,
};
use crate::model::service::{CheckResult, Service};
use crate::model::testing;

async fn node() -> Serf {
    let config = Config { bind: "127.0.0.1:0".parse().expect("an address"), ..Config::local("a") };
    Serf::start(config).await.expect("it starts").0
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
async fn announce(
    serf: &Serf,
    records: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
) -> (MemberState, usize) {
    let changes = place(&serf.member_states().local(), &records.into_iter().collect());
    let count = changes.len();
    serf.member_states().update_parts(changes).await.expect("each part fits");
    (serf.member_states().local(), count)
}

/// What an agent of version 0.1 receives.
fn without_parts(state: &MemberState) -> Announcement {
    Announcement::decode(&MemberState::from_bytes(state.as_bytes()).expect("valid"))
}

/// Agents of different versions read each other's parts.
#[test]
fn part_of_a_key_does_not_change() {
    assert_eq!(["serfdom:checks", "serfdom:service:web"].map(part_of), [178, 234]);
}

#[tokio::test]
async fn registration_beside_2000_services_is_one_change() {
    let serf = node().await;
    let (state, _) = announce(&serf, (0..50).map(|n| record(service(&format!("s{n}"), 700, "")))).await;
    assert_eq!(state.further_parts().len(), 0);
    announce(&serf, (50..2000).map(|n| record(service(&format!("s{n}"), 700, "")))).await;

    let (state, changes) = announce(&serf, [record(service("new", 700, ""))]).await;

    assert_eq!((changes, Announcement::decode(&state).services.len()), (1, 2001));
    let old = without_parts(&state).services;
    assert!((0..50).all(|n| old.iter().any(|service| service.id == format!("s{n}"))));
}

#[tokio::test]
async fn services_of_a_full_part_fit_when_all_fail_with_long_errors() {
    let serf = node().await;
    let ids = (0..).map(|n| format!("s{n}")).filter(|id| part_of(&service_key(id)) == 1);
    let mut records: Vec<_> = ids.take(60).map(|id| record(service(&id, 900, &"\"ü".repeat(500)))).collect();
    records.push(record(service("other", 1, &"e".repeat(500))));

    let (state, _) = announce(&serf, records).await;

    let services = Announcement::decode(&state).services;
    assert!(services.len() == 61 && services.iter().all(|service| service.is_failing()));
    assert_eq!(services[0].checks[0].error.len(), ERROR_MAX);
    assert_eq!(without_parts(&state).services.len(), 61);
}

#[tokio::test]
async fn readers_follow_random_changes_and_old_agents_see_all_that_fits() {
    let serf = node().await;
    serf.member_states().set("other", "of the program").await.expect("it fits");
    let rng = &mut Rng::from_seed([41; 32]);
    let mut wanted = BTreeMap::<String, Service>::new();
    let (mut followed, mut before) = (Announcement::default(), MemberState::default());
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

        let (state, _) = announce(&serf, records).await;
        followed.follow(&before, &state, &mut Problems::new());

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
        before = state;
    }
    assert!(old_agent_has_lacked);
}

#[tokio::test]
async fn removal_of_a_service_without_a_copy_lets_the_others_in() {
    let serf = node().await;
    let mut ids = ["x", "y"];
    ids.sort_by_key(|id| part_of(&service_key(id)));
    let [large, small] = ids;
    for (id, size) in [("a", 55_000), ("b", 9000), (large, 20_000), (small, 5000)] {
        announce(&serf, [record(service(id, size, ""))]).await;
    }

    announce(&serf, [service_record("b", None)]).await;
    let (state, _) = announce(&serf, [service_record(large, None)]).await;

    assert_eq!(Vec::from_iter(without_parts(&state).services.iter().map(|it| it.id.as_str())), ["a", small]);
}
