//! `/v1/kv-changes`. `tests/integration/monitoring/page.py` follows it with an `EventSource` through restarts.

use serde_json::json;

use crate::harness::host::free_address;
use crate::harness::http::{Stream, get, write};
use crate::harness::in_process::InProcess;

fn put(http: &str, key: &str, value: &str) {
    assert_eq!(write(http, &format!("PUT /v1/kv/{key}"), value).status, 200);
}

/// The kind, the key and the value of the next event.
fn next(stream: &mut Stream) -> String {
    let (kind, data) = stream.event();
    assert_eq!(data["event"], kind);

    let parts = [&data["event"], &data["entry"]["key"], &data["entry"]["value"]];
    parts.iter().filter_map(|part| part.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn stream_has_the_values_of_its_prefix_and_their_changes() {
    let (agent, http) = InProcess::with_http("a", json!({}));
    put(&http, "flags/a?flags=7", "\0");
    put(&http, "other", "x");

    let mut stream = Stream::open(&http, "GET /v1/kv-changes?prefix=flags/", "");
    let entry = stream.event().1["entry"].take();
    let time = entry["time"].as_str().expect("a time");
    assert_eq!(
        entry,
        json!({"key": "flags/a", "value_base64": "AA==", "flags": 7, "writer": "a", "time": time})
    );
    assert_eq!(next(&mut stream), "synced");

    put(&http, "other", "y");
    put(&http, "flags/b", "on\r\n\nevent: delete");
    assert_eq!(next(&mut stream), "put flags/b on\r\n\nevent: delete");
    write(&http, "DELETE /v1/kv/flags/a", "");
    assert_eq!(next(&mut stream), "delete flags/a");

    drop(agent);
    assert!(!stream.rest().contains("event:"));
}

#[test]
fn stream_of_one_key_lacks_the_longer_keys() {
    let (_agent, http) = InProcess::with_http("a", json!({}));
    put(&http, "db-password", "old");

    let mut stream = Stream::open(&http, "GET /v1/kv-changes?key=db", "");
    assert_eq!(next(&mut stream), "synced");

    put(&http, "db-password", "new");
    put(&http, "db", "1");
    assert_eq!(next(&mut stream), "put db 1");
    put(&http, "db", "2");
    assert_eq!(next(&mut stream), "put db 2");
}

#[test]
fn stream_is_synced_only_after_the_join() {
    let (peer, peer_http) = InProcess::with_http("b", json!({}));
    put(&peer_http, "flag", "on");
    let (agent, http) = InProcess::with_http("a", json!({"retry_join": [free_address()]}));

    let mut stream = Stream::open(&http, "GET /v1/kv-changes", "");
    assert_eq!(get(&http, "/v1/kv").status, 503);

    agent.join(&peer);
    assert_eq!([next(&mut stream), next(&mut stream)], ["put flag on", "synced"]);
}

#[test]
fn slow_client_skips_versions_and_receives_the_last() {
    // In JSON they have 19 MB, which is more than the buffers of a connection hold.
    const VERSIONS: usize = 150;
    let padding = "\"".repeat(64_000);

    let (_agent, http) = InProcess::with_http("a", json!({}));
    let mut stream = Stream::open(&http, "GET /v1/kv-changes", "");
    assert_eq!(next(&mut stream), "synced");

    for version in 0..VERSIONS {
        put(&http, "key", &format!("{version}{padding}"));
    }
    put(&http, "key", "last");

    let received = (0..VERSIONS).take_while(|_| next(&mut stream) != "put key last").count();
    assert!(received < VERSIONS);
}
