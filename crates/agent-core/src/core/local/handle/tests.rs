//! The calls, with the task and a real node.

use futures_util::FutureExt;
use serde_json::json;
use serfdom_discovery::local::state::DELAY;
use serfdom_discovery::testing::decode;
use serfdom_testing::Directory;
use tokio::time::advance;

use super::*;
use crate::core::local::task::{LocalTask, RestoredTags};
use crate::core::local::testing::{config, history, settings, telemetry};

async fn running(config: &Config) -> (LocalTask, Serf) {
    let tags = RestoredTags::read(config).expect("no drain");
    let starting = tags.start_checks(config, None, telemetry(), history()).expect("no file");

    let (serf, _) = Serf::start(config.node.clone()).await.expect("it starts");
    (starting.attach(&serf).await, serf)
}

fn announced(serf: &Serf) -> Announcement {
    decode(&serf.member_states().local())
}

#[tokio::test(start_paused = true)]
async fn status_is_announced_at_once_and_texts_wait_for_one_write() {
    let (task, serf) = running(&config(&json!({"bind": "127.0.0.1:0"}))).await;
    let error = || announced(&serf).services[0].checks[0].error.clone();
    task.node().register(settings("web", 80, json!([{"ttl": "1h"}]))).await.expect("valid");

    for note in ["first", "second", "third"] {
        task.node().report("web", None, Err(note.into())).await.expect("known");
        assert_eq!(error(), "first");
    }

    let mut states = serf.member_states().watch();
    advance(DELAY).await;
    while error() == "first" {
        states.changed().await.expect("the node runs");
    }
    assert_eq!(error(), "third");
}

#[tokio::test]
async fn dropped_registration_is_completed() {
    let directory = Directory::new();
    let config = config(&json!({"bind": "127.0.0.1:0", "data_dir": directory.path()}));
    let (task, serf) = running(&config).await;
    let mut states = serf.member_states().watch();

    assert!(task.node().register(settings("web", 80, json!([]))).now_or_never().is_none());
    while announced(&serf).services.is_empty() {
        states.changed().await.expect("the node runs");
    }
    let stored = Files::of(&config).read_services(&mut Vec::new()).expect("valid");
    assert_eq!(
        stored.services["web"].registration,
        Some(Written::Native(settings("web", 80, json!([]))).encode())
    );
}

#[tokio::test]
async fn call_ends_if_the_task_is_gone() {
    let (task, _serf) = running(&config(&json!({"bind": "127.0.0.1:0"}))).await;
    let node = task.node().clone();
    drop(task);

    let result = node.register(settings("web", 80, json!([]))).await;
    assert!(matches!(result, Err(RegistryError::ShuttingDown)), "{result:?}");
}

#[tokio::test]
async fn first_member_state_after_a_handover_is_that_of_the_last_agent() {
    let config = config(&json!({"bind": "127.0.0.1:0"}));
    let (task, old) = running(&config).await;

    // The records move to the further parts, and stay there although the rest would fit into part 0.
    for name in ["web", "db"] {
        let mut service = settings(name, 80, json!([{"ttl": "1h"}]));
        service.meta.insert("text".into(), "x".repeat(40_000));
        task.node().register(service).await.expect("there is room");
    }
    task.node().deregister("db").await.expect("known");
    let handover = task.node().handover().await;

    let tags = RestoredTags::read(&config).expect("no drain");
    let starting = tags.start_checks(&config, Some(handover), telemetry(), history()).expect("no file");
    let (new, _) = Serf::start(config.node.clone()).await.expect("it starts");
    new.member_states().update_parts(starting.first_member_state()).await.expect("there is room");

    let wanted = old.member_states().local();
    assert_eq!(wanted.further_parts().len(), 1);
    assert!(new.member_states().local() == wanted);

    let _task = starting.attach(&new).await;
    assert!(new.member_states().local() == wanted);
}

#[tokio::test]
async fn token_cannot_change_a_foreign_service_that_was_being_stored() {
    let directory = Directory::new();
    let config = config(&json!({"bind": "127.0.0.1:0", "data_dir": directory.path()}));
    let (task, _serf) = running(&config).await;

    let token = json!({"name": "ci", "sha256": "", "service": ["web"]});
    let token: Token = serde_json::from_value(token).expect("known keys");
    let limited = task.node().limited_to(Some(Arc::new(token)));
    let mut replacement = settings("web", 80, json!([]));
    replacement.id = "db".into();

    // All three are in the queue before the task writes the first.
    let (stored, replaced, removed) = tokio::join!(
        task.node().register(settings("db", 5432, json!([{"ttl": "1h"}]))),
        limited.register(replacement),
        limited.deregister("db"),
    );
    stored.expect("valid");

    for result in [
        replaced.map(drop),
        removed.map(drop),
        limited.set_drained("db", true).await.map(drop),
        limited.report("db", None, Ok(())).await,
        limited.report_check("service:db", Ok(()).into()).await,
    ] {
        assert!(matches!(result, Err(RegistryError::Refused(_))), "{result:?}");
    }
    assert_eq!(task.node().service("db").expect("registered").port, 5432);
}
