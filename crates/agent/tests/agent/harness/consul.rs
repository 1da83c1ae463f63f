//! A client of Consul's API.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;

use super::http::{Reply, connect, get, send};
use super::wait::until;

pub(crate) fn index(reply: &Reply) -> u64 {
    let line = reply.header.lines().find_map(|line| line.strip_prefix("x-consul-index: "));
    line.and_then(|index| index.parse().ok()).unwrap_or_else(|| panic!("no index: {reply:?}"))
}

/// One field of each item of a list.
pub(crate) fn column(reply: &Reply, pointer: &str) -> Value {
    let list = reply.json();
    list.as_array().expect("a list").iter().map(|item| item.pointer(pointer).cloned()).collect()
}

pub(crate) fn wait_column(api: &str, url: &str, pointer: &str, expected: &Value) {
    until(&format!("{url} has {expected}"), || {
        let reply = get(api, url);
        (reply.status == 200 && column(&reply, pointer) == *expected).then_some(())
    });
}

/// Opens a query that waits for a change of the current result. `url` ends with a parameter or `?`.
pub(crate) fn block(api: &str, url: &str) -> TcpStream {
    block_at(api, url, index(&get(api, url)))
}

/// Like [`block`], with this index.
pub(crate) fn block_at(api: &str, url: &str, index: u64) -> TcpStream {
    let mut stream = connect(api);
    let request = format!("GET {url}&index={index} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("written");
    stream
}

pub(crate) fn try_put(api: &str, path: &str, body: &Value) -> Reply {
    send(api, &format!("PUT /v1/agent/{path}"), &[], &body.to_string())
}

pub(crate) fn put(api: &str, path: &str, body: &Value) {
    let reply = try_put(api, path, body);
    assert_eq!((reply.status, reply.body.as_str()), (200, ""), "{path}");
}

/// The local checks, as `ID=STATUS`.
pub(crate) fn statuses(api: &str) -> Vec<String> {
    let checks = get(api, "/v1/agent/checks").json();
    let line = |(id, check): (&String, &Value)| format!("{id}={}", check["Status"].as_str().expect("a text"));
    checks.as_object().expect("an object").iter().map(line).collect()
}
