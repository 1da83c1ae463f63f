//! Consul's API: indexes across keys, agents and restarts.

use serde_json::{Value, json};
use serfdom_testing::Directory;

use crate::harness::consul::{block_at, column, index, wait_column};
use crate::harness::http::{Reply, get, read_reply, send, wait_metric};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

const PREFIX: &str = "/v1/kv/app/?recurse";

fn change(api: &str, method: &str, key: &str, value: &str) {
    assert_eq!(send(api, &format!("{method} /v1/kv/app/{key}"), &[], value).status, 200);
}

/// As Micronaut reads it.
fn highest_modify_index(reply: &Reply) -> u64 {
    let indexes: Vec<i32> = serde_json::from_value(column(reply, "/ModifyIndex")).expect("32 bits");
    indexes.into_iter().max().expect("a key") as u64
}

/// Takes the index of the prefix far ahead of the clock, and returns it.
fn change_often(api: &str) -> u64 {
    (0..20).fold(0, |before, count| {
        change(api, "PUT", "a", &(count % 2).to_string());
        let after = index(&get(api, PREFIX));
        assert!(after > before);
        after
    })
}

#[test]
fn highest_modify_index_of_a_prefix_waits_for_writes_and_deletions() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    change(&api, "PUT", "a", "1");
    let mut known = highest_modify_index(&get(&api, PREFIX));

    for (method, key) in [("PUT", "b"), ("PUT", "c"), ("DELETE", "a"), ("DELETE", "c"), ("PUT", "b?flags=1")]
    {
        let query = block_at(&api, PREFIX, known);
        wait_metric(&agent.http(), "serf_consul_blocking_queries 1");
        change(&api, method, key, "");

        let reply = read_reply(query);
        assert!(index(&reply) > known, "{method} {key}");
        known = highest_modify_index(&reply);
        assert_eq!(known, index(&reply));
    }
}

#[test]
fn value_that_was_changed_and_restored_between_two_queries_ends_the_second() {
    let (_agent, api) = InProcess::with_consul("a", json!({}));
    change(&api, "PUT", "a", "1");
    let known = index(&get(&api, PREFIX));

    change(&api, "PUT", "a", "2");
    change(&api, "PUT", "a", "1");
    assert!(index(&read_reply(block_at(&api, PREFIX, known))) > known);
}

#[test]
fn index_of_another_agent_waits_only_for_the_same_result() {
    let (first, first_api) = InProcess::with_consul("a", json!({}));
    let (second, second_api) = InProcess::with_consul("b", json!({}));
    let known = change_often(&first_api);
    second.join(&first);
    wait_column(&second_api, PREFIX, "/Value", &json!(["MQ=="]));

    let query = block_at(&second_api, PREFIX, known);
    wait_metric(&second.http(), "serf_consul_blocking_queries 1");
    change(&second_api, "PUT", "a", "2");
    let later = index(&read_reply(query));
    assert!(later > known);

    change(&second_api, "PUT", "a", "3");
    wait_column(&first_api, PREFIX, "/Value", &json!(["Mw=="]));
    assert!(index(&read_reply(block_at(&first_api, PREFIX, later))) > later);
}

#[test]
fn index_rises_across_a_restart_with_a_data_directory() {
    let (old, new) = (Directory::new(), Directory::new());
    let (_agent, api) = InProcess::with_consul("a", json!({"data_dir": old.path()}));
    let before = change_often(&api);

    let stored = until("the file exists", || std::fs::read(old.path().join("consul-index.json")).ok());
    assert_eq!(serde_json::from_slice::<Value>(&stored).expect("JSON")["format"], 1);
    new.write("consul-index.json", &stored);

    let (_successor, api) = InProcess::with_consul("a", json!({"data_dir": new.path()}));
    assert!(index(&get(&api, PREFIX)) > before);
}
