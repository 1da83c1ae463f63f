//! Service discovery between embedded nodes, on virtual time.

use std::time::Duration;

use serfdom::services::{Service, ServiceError, ServiceWatch};
use serfdom::transport::Memory;
use serfdom::{Closed, Serf};
use serfdom_testing::Directory;
use tokio::time::timeout;

use crate::virtual_time::{address, cluster, config, start};
use crate::{LIMIT, changed, until, within};

fn api() -> Service {
    Service::new("api", 8080)
}

/// Waits until a watch has the instances of exactly these nodes.
#[track_caller]
fn shows<'a>(watch: &'a ServiceWatch, nodes: &'a [&str]) -> impl Future<Output = ()> {
    until(move || watch.latest().is_some_and(|all| all.iter().map(|instance| &instance.node).eq(nodes)))
}

#[tokio::test(start_paused = true)]
async fn instance_is_in_rotation_while_it_is_announced_healthy_and_alive() {
    let network = Memory::new();
    let [a, b, c, client] = cluster(&network).await;
    let watch = client.services().watch("API");
    assert!(within(watch.instances()).await.unwrap().is_empty());

    let first = a.services().announce(api().with_weight(3).with_tag("v2").with_meta("k", "v")).await.unwrap();
    let _others = (b.services().announce(api()).await.unwrap(), c.services().announce(api()).await.unwrap());
    shows(&watch, &["n1", "n2", "n3"]).await;
    let found = &watch.latest().unwrap()[0];
    assert_eq!(
        (found.to_string().as_str(), found.weight, found.tags[0].as_str(), found.meta["k"].as_str()),
        ("10.0.0.1:8080", 3, "v2", "v")
    );
    assert!(a.member_states().local().part(0).is_none(), "the first part belongs to the program");

    first.fail("no database").await.unwrap();
    shows(&watch, &["n2", "n3"]).await;
    first.pass().await.unwrap();
    network.kill(address(2));
    shows(&watch, &["n1", "n3"]).await;
    c.leave().await.unwrap();
    assert_eq!(watch.latest().unwrap().len(), 1);
    drop(first);
    shows(&watch, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn bad_service_is_a_typed_error_and_leaves_the_others() {
    let [a] = cluster(&Memory::new()).await;
    let services = a.services();
    let _api = services.announce(api()).await.unwrap();

    for invalid in [
        Service::new("a b", 1),
        Service::new("a", 0),
        api().with_weight(0),
        api().with_id(""),
        api().with_tag("a\nb"),
        api().with_address([0; 4].into()),
    ] {
        assert!(matches!(services.announce(invalid).await, Err(ServiceError::Invalid(_))));
    }
    assert_eq!(services.announce(api()).await.unwrap_err(), ServiceError::IdTaken("api".into()));
    let large = api().with_id("large").with_meta("k", "v".repeat(100_000));
    assert!(matches!(services.announce(large).await, Err(ServiceError::TooLarge(_))));
    shows(&services.watch("api"), &["n1"]).await;

    a.leave().await.unwrap();
    for service in [api(), api().with_id("late")] {
        assert!(matches!(within(services.announce(service)).await, Err(ServiceError::Node(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn view_without_its_seeds_is_not_taken_for_an_empty_service() {
    let network = Memory::new();
    let client =
        start(changed(config(&network, 2), |config| config.join.retry = vec!["10.0.0.1".into()])).await;
    let watch = client.services().watch("api");
    timeout(LIMIT, watch.instances()).await.expect_err("it cannot know");

    let server = start(config(&network, 1)).await;
    let _api = server.services().announce(api()).await.unwrap();
    assert_eq!(within(watch.instances()).await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn slow_reader_gets_only_the_latest_state_and_handles_do_not_keep_the_node() {
    let [a] = cluster(&Memory::new()).await;
    let services = a.services();
    let mut watch = services.watch("api");
    assert!(watch.next().await.unwrap().is_empty());

    let mut announced = Vec::new();
    for id in 0..100 {
        announced.push(services.announce(api().with_id(id.to_string())).await.unwrap());
    }
    shows(&watch, &["n1"; 100]).await;
    assert_eq!(watch.next().await.unwrap().len(), 100);

    drop(a);
    assert!(within(watch.next()).await.is_none());
    assert_eq!(watch.instances().await.unwrap_err(), Closed);
    assert_eq!(announced[0].pass().await, Err(ServiceError::Node(Closed.into())));
}

#[tokio::test(start_paused = true)]
async fn picks_stay_in_the_site_and_then_fail_over_in_order() {
    let network = Memory::new();
    let (mut nodes, mut announced) = (Vec::new(), Vec::new());
    for (host, site) in [(1, "ams"), (2, "nyc"), (3, "fra")] {
        let mut config = config(&network, host);
        (config.site, config.site_failover, config.join.start) =
            (Some(site.into()), vec!["fra".into()], vec!["10.0.0.1".into()]);
        let node = start(config).await;
        announced.push(node.services().announce(api()).await.unwrap());
        nodes.push(node);
    }
    let watch = nodes[0].services().watch("api");
    let picks_only = |node| (0..20).all(|_| watch.latest().unwrap().pick().unwrap().node == node);

    shows(&watch, &["n1", "n2", "n3"]).await;
    assert!(picks_only("n1"));
    announced[0].fail("down").await.unwrap();
    shows(&watch, &["n2", "n3"]).await;
    assert!(picks_only("n3"));
}

#[tokio::test(start_paused = true)]
async fn service_does_not_outlive_its_run_also_with_a_data_directory() {
    let (network, directory) = (Memory::new(), Directory::new());
    let [client] = cluster(&network).await;
    let watch = client.services().watch("api");
    let server = async || -> Serf {
        let mut config = config(&network, 2);
        (config.data_dir, config.join.start) = (Some(directory.path().into()), vec!["10.0.0.1".into()]);
        start(config).await
    };
    let first = server().await;
    let _api = first.services().announce(api()).await.unwrap();
    first.member_states().set("stored", "1").await.unwrap();
    shows(&watch, &["n2"]).await;

    network.kill(address(2));
    first.shutdown().await;
    let _second = server().await;

    timeout(Duration::from_secs(2), shows(&watch, &[])).await.expect("the join replaces the old state");
}

#[tokio::test(start_paused = true)]
async fn single_replica_whose_seed_is_itself_finds_its_own_service_in_the_end() {
    let config = changed(config(&Memory::new(), 1), |config| config.join.retry = vec!["10.0.0.1".into()]);
    let patience = config.stale_after + Duration::from_secs(1);
    let node = start(config).await;
    let (api, watch) = (node.services().announce(api()).await.unwrap(), node.services().watch("api"));
    assert_eq!(timeout(patience, watch.instances()).await.unwrap().unwrap().len(), 1);

    // It must neither keep that instance, nor claim that there is no other.
    api.fail("down").await.unwrap();
    until(|| watch.latest().is_none()).await;
}

#[tokio::test(start_paused = true)]
async fn restarted_program_is_not_in_rotation_before_it_announces() {
    let network = Memory::seeded(1);
    let [client, _other, mut server] = cluster(&network).await;
    network.set_delay(Duration::from_millis(20));
    let mut watch = client.services().watch("api");

    for (port, leaves) in [(8081, true), (8082, false), (8083, true)] {
        let announcement = server.services().announce(Service::new("api", port)).await.unwrap();
        let mut instances = within(watch.next()).await.unwrap();
        if instances.is_empty() {
            instances = within(watch.next()).await.unwrap();
        }
        assert_eq!(instances[0].port, port);

        if leaves {
            server.leave().await.unwrap();
            server.shutdown().await;
        } else {
            network.kill(address(3));
        }
        drop(announcement);
        assert!(within(watch.next()).await.unwrap().is_empty());

        let (again, joins) = (config(&network, 3), vec!["10.0.0.1".to_owned()]);
        let starting = tokio::spawn(start(changed(again, |config| config.join.start = joins)));
        timeout(Duration::from_secs(5), watch.next()).await.expect_err("nothing is announced");
        server = starting.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn update_never_shows_a_gap_or_ends_a_failure() {
    let [server, client] = cluster(&Memory::new()).await;
    let (own, mut watch) = (server.services().watch("api"), client.services().watch("api"));
    let announcement = server.services().announce(api().failing("warming up")).await.unwrap();
    announcement.update(Service::new("api", 1)).await.unwrap();
    assert!(within(watch.next()).await.unwrap().is_empty());
    timeout(LIMIT, watch.next()).await.expect_err("it still fails");

    announcement.pass().await.unwrap();
    assert_eq!(within(watch.next()).await.unwrap()[0].port, 1);
    announcement.update(Service::new("api", 2).with_tag("v2")).await.unwrap();
    let updated = within(watch.next()).await.unwrap().filter(|instance| instance.tags == ["v2"]);
    assert_eq!(updated.pick().map(|instance| instance.port), Some(2));
    assert!(updated[0].node == *server.name());

    for rejected in [api().with_id("other"), api().with_meta("k", "v".repeat(100_000)).failing("too large")] {
        announcement.update(rejected).await.unwrap_err();
        assert_eq!(own.latest().unwrap()[0].port, 2);
    }
    announcement.withdraw().await.unwrap();
    assert!(own.latest().unwrap().is_empty() && server.member_states().local().is_empty());
}

#[tokio::test(start_paused = true)]
async fn watch_ends_when_its_node_has_left() {
    let [server, client] = cluster(&Memory::new()).await;
    let _api = server.services().announce(api()).await.unwrap();
    let mut watch = client.services().watch("api");
    shows(&watch, &["n1"]).await;

    client.leave().await.unwrap();
    assert_eq!(watch.instances().await.unwrap_err(), Closed);
    within(async { while watch.next().await.is_some() {} }).await;
    assert_eq!(watch.latest().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_shows_the_result_of_a_join_or_an_announcement_on_several_threads() {
    for _ in 0..20 {
        let network = Memory::new();
        let (server, client) = (start(config(&network, 1)).await, start(config(&network, 2)).await);
        let _api = server.services().announce(api()).await.unwrap();
        let watch = client.services().watch("api");

        client.join(["10.0.0.1"]).await.unwrap();
        assert_eq!(within(watch.instances()).await.unwrap().len(), 1);
        let _own = client.services().announce(api()).await.unwrap();
        assert_eq!(watch.instances().await.unwrap().len(), 2);
    }
}
