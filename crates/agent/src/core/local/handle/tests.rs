//! The calls, with the task and a real node.

use futures_util::FutureExt;
use serde_json::json;
use tokio::time::advance;

use super::*;
use crate::config::Config;
use crate::core::local::state::DELAY;
use crate::core::local::task::{LocalTask, RestoredTags};
use crate::core::local::testing::{config, history, settings, telemetry};
use crate::support::files::testing::Directory;

async fn running(config: &Config) -> (LocalTask, Serf) {
    let tags = RestoredTags::read(config).expect("no drain");
    let starting = tags.start_checks(config, telemetry(), history()).expect("no file");

    let (serf, _) = Serf::start(config.node.clone()).await.expect("it starts");
    (starting.attach(&serf).await, serf)
}

fn announced(serf: &Serf) -> Announcement {
    Announcement::decode(&serf.member_states().local())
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
    assert_eq!(stored.services["web"].registration(), Some(Written::Native(settings("web", 80, json!([])))));
}

#[tokio::test]
async fn call_ends_if_the_task_is_gone() {
    let (task, _serf) = running(&config(&json!({"bind": "127.0.0.1:0"}))).await;
    let node = task.node().clone();
    drop(task);

    let result = node.register(settings("web", 80, json!([]))).await;
    assert!(matches!(result, Err(RegistryError::ShuttingDown)), "{result:?}");
}
