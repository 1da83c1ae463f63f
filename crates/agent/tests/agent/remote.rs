//! A program that has only `serfdom-client`, and a running agent.

use serde_json::json;
use serfdom_client::remote::services::{self, CheckSettings, Selection, ServiceSettings};
use serfdom_client::remote::values::{self, Change, Value};
use serfdom_client::{Client, Error};
use tokio::task::yield_now;
use tokio::time::timeout;

use crate::harness::in_process::InProcess;
use crate::harness::wait::WAIT_MAX;

async fn connected() -> (InProcess, Client) {
    let agent = InProcess::start("a", json!({}));
    let client = Client::connect(&agent.rpc, "").await.expect("the agent accepts clients");
    (agent, client)
}

#[tokio::test]
async fn client_reads_the_value_that_it_has_written() {
    let (_agent, client) = connected().await;
    let value = Value::new("web/port", b"80\xff").expect("a valid value");
    assert_eq!(values::get(&client, "web/port").await.expect("a result"), None);

    values::write(&client, &Change::Put(value.clone()), 1).await.expect("it is written");

    assert_eq!(values::get(&client, "web/port").await.expect("a result"), Some(value.clone()));
    assert_eq!(values::list(&client, "web/").await.expect("a result"), [value]);
}

#[tokio::test]
async fn client_registers_a_service_with_a_check_and_reports_its_result() {
    let (_agent, client) = connected().await;
    let mut check = CheckSettings::default();
    check.name = "alive".into();
    check.ttl = "1h".parse().expect("a duration");
    let mut service = ServiceSettings::new("web", 8080);
    service.checks.push(check);

    let applied = services::register(&client, &service).await.expect("it is registered");
    services::report(&client, &applied.id, None, Ok(())).await.expect("it has the check");

    let available = async {
        loop {
            let instances = services::instances(&client, &Selection::default()).await.expect("a list");
            match instances.into_iter().find(|instance| instance.available) {
                Some(instance) => return instance,
                None => yield_now().await,
            }
        }
    };
    let instance = timeout(WAIT_MAX, available).await.expect("the service becomes available");
    assert_eq!((instance.node.as_str(), instance.id.as_str(), instance.port), ("a", "web", Some(8080)));
    assert_eq!(instance.checks[0].name, "alive");
}

/// The client and the agent share the names, so no other test notices a changed one.
#[tokio::test]
async fn released_calls_keep_their_names_and_an_error_leaves_the_connection_open() {
    let with_arguments = "health-member keys-rotate keys-wait queries-watch queries-progress queries-test \
        queries-availability services-list services-instances services-find services-register services-deregister \
        services-report services-drain values-get values-write values-delete-prefix values-open values-next";
    let without_arguments = "health-problems health-complete-problems services-announced snapshot-services";

    let (_agent, client) = connected().await;
    let error_of = async |name: &str| match client.call_by_name(name, b"no JSON".to_vec()).await {
        Err(Error::Agent(text)) => text.to_string(),
        other => panic!("{name}: {other:?}"),
    };

    assert_eq!(error_of("values-lock").await, "this agent does not have the call 'values-lock'; upgrade it");
    for name in with_arguments.split(' ') {
        let error = error_of(name).await;
        assert!(error.starts_with("invalid request: "), "{name}: {error}");
    }
    for name in without_arguments.split(' ') {
        let result = client.call_by_name(name, b"null".to_vec()).await;
        assert!(matches!(result, Ok(Some(_))), "{name}: {result:?}");
    }
}

#[tokio::test]
async fn watch_through_an_agent_equals_that_of_an_embedded_node_and_ends_with_the_agent() {
    let (agent, client) = connected().await;
    let mut config = serfdom::Config::local("embedded");
    (config.bind, config.join.start) = (([127, 0, 0, 1], 0).into(), vec![agent.gossip.clone()]);
    let (node, _) = serfdom::Serf::start(config).await.expect("it starts");
    let mut watches =
        [services::watch(&client, "web").await.expect("it has the call"), node.services().watch("web")];
    let mut agree_on = async |count| {
        let mut lists = Vec::new();
        for watch in &mut watches {
            let reached = async { while watch.next().await.expect("it runs").len() != count {} };
            timeout(WAIT_MAX, reached).await.expect("the watch follows");
            lists.push(watch.latest().expect("known").to_vec());
        }
        assert_eq!(lists[0], lists[1]);
    };

    agree_on(0).await;
    let web = node.services().announce(serfdom::services::Service::new("web", 80)).await.expect("valid");
    services::register(&client, &ServiceSettings::new("web", 8080)).await.expect("valid");
    agree_on(2).await;
    web.fail("down").await.expect("the node runs");
    agree_on(1).await;

    drop(agent);
    timeout(WAIT_MAX, async { while watches[0].next().await.is_some() {} }).await.expect("it ends");
    assert!(watches[0].latest().is_some());
}
