//! Thresholds, and the rate of tag changes.

use std::sync::Mutex;

use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::*;
use crate::checks::{CheckSettings, validate_node_check};

#[test]
fn first_result_decides_and_later_ones_need_a_streak() {
    let settings: CheckSettings =
        serde_json::from_value(json!({"name": "web", "run": "true"})).expect("valid");
    let check = validate_node_check(&settings).expect("valid");
    let mut state = State::without_result(true);
    let record = |result| {
        state.record(&check, (result == '-').then_some("refused"));
        if state.is_failing { '-' } else { '+' }
    };
    assert_eq!("+--+---+-++".chars().map(record).collect::<String>(), "++++++----+");
}

#[tokio::test(start_paused = true)]
async fn tag_is_set_only_on_change_and_at_most_every_five_seconds() {
    let (states, start, sent) = (watch::Sender::new(States::new()), Instant::now(), Mutex::new(Vec::new()));
    let publisher = publish(states.subscribe(), String::new(), async |value| {
        sent.lock().expect("not poisoned").push(format!("{}:{value}", start.elapsed().as_secs()));
        Ok(())
    });
    let flap = async move {
        for (second, is_failing) in [(1, true), (2, false), (7, true), (8, false), (20, true), (30, true)] {
            sleep_until(start + Duration::from_secs(second)).await;
            states.send_replace([("web".into(), State::reported(is_failing.then_some("refused")))].into());
        }
    };
    tokio::join!(publisher, flap);
    assert_eq!(sent.into_inner().expect("not poisoned"), ["1:web", "6:", "20:web"]);
}
