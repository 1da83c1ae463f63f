//! The limits of the RPC server, and its log of invalid requests.

use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use serde_json::json;
use serfdom_client::message::{EventRecord, QueryRequest, StreamRequest};
use serfdom_client::{Client, QueryReply, Request};

use crate::harness::in_process::InProcess;
use crate::harness::rpc::{
    HANDSHAKE, RpcClient, assert_serves, connect, connect_with_handshake, encode_auth, fire, read_to_end,
};
use crate::harness::wait::{WAIT_MAX, until};

#[test]
fn streams_are_limited_per_client_and_in_total() {
    let agent = InProcess::start("streaming", json!({}));
    let mut clients: Vec<RpcClient> = (0..16).map(|_| RpcClient::with_streams(&agent, "user", 64)).collect();
    clients[0].send(99, &Request::Stream(StreamRequest { kind: "user".into() }));
    assert_eq!(clients[0].next().error, "too many streams: the limit is 64");
    let long_filter = "user,".repeat(1000) + "user";
    clients[0].send(100, &Request::Stream(StreamRequest { kind: long_filter.as_str().into() }));
    assert_eq!(clients[0].next().error, "Invalid event filter");
    // A new client is served. To make room, the agent closes the oldest of the clients with the most streams.
    let mut late = RpcClient::with_streams(&agent, "user", 1);
    assert_eq!(read_to_end(clients.remove(0).stream), b"");
    agent.wait_log("1024 event streams are open: closing client 127.");
    // Each client receives the event once per stream.
    fire(&agent, "e", 1, 10);
    assert!(late.next().is_record);
    for client in &mut clients {
        (0..64).for_each(|_| assert!(client.next().is_record));
    }
}

/// A client may have 256 open queries. Further ones are rejected, but other clients can still send theirs.
#[test]
fn query_limit_applies_to_each_client() {
    const HOUR: i64 = 3_600_000_000_000;
    let agent = InProcess::start("busy", json!({}));
    let query = |timeout| QueryRequest { name: "load".into(), timeout, ..QueryRequest::default() };
    let test = async {
        let [greedy, other] =
            [Client::connect(&agent.rpc, "").await.unwrap(), Client::connect(&agent.rpc, "").await.unwrap()];
        let mut open = Vec::new();
        for _ in 0..256 {
            open.push(greedy.query(query(HOUR)).await.unwrap());
        }
        let error = greedy.query(query(HOUR)).await.unwrap_err();
        assert_eq!(error.to_string(), "too many queries: the limit is 256");

        let mut events = other.stream("query").await.unwrap();
        let mut replies = other.query(query(HOUR)).await.unwrap();
        let Some(Ok(EventRecord::Query(received))) = events.next().await else { panic!("no query") };
        other.respond(received.id, "").await.unwrap();
        let response = QueryReply::Response { from: "busy".into(), payload: vec![] };
        assert_eq!(replies.next().await.unwrap().unwrap(), response);
        // A query that has ended does not count.
        for _ in 0..254 {
            open.push(other.query(query(HOUR)).await.unwrap());
        }
        for _ in 0..3 {
            assert!(other.query(query(1)).await.unwrap().next().await.is_none());
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { tokio::time::timeout(WAIT_MAX, test).await }).expect("all clients are served");
}

/// Clients that are not admitted within 30 seconds are closed, whether they lack the handshake or the token.
#[test]
fn unauthenticated_clients_are_closed_after_timeout() {
    let agent = InProcess::start("locked", json!({"rpc_auth": "token"}));
    let wrong_version = b"\x82\xa7Command\xa9handshake\xa3Seq\x01\x81\xa7Version\x02";
    let unauthenticated = [
        b"".to_vec(),
        HANDSHAKE[..9].to_vec(),
        wrong_version.repeat(2),
        HANDSHAKE.to_vec(),
        [HANDSHAKE, &encode_auth(2, "guess")].concat(),
    ];
    let unauthenticated: Vec<TcpStream> = unauthenticated
        .iter()
        .map(|bytes| {
            let mut stream = connect(&agent);
            stream.write_all(bytes).expect("written");
            stream
        })
        .collect();
    let mut authenticated = RpcClient::new(connect_with_handshake(&agent));
    authenticated.stream.write_all(&encode_auth(2, "token")).expect("written");
    assert_eq!(authenticated.next().error, "");
    for (n, stream) in unauthenticated.into_iter().enumerate() {
        let received = read_to_end(stream);
        assert!(received.len() < 200, "client {n}: {}", received.escape_ascii());
    }
    authenticated.send(3, &Request::Members);
    assert!(authenticated.next().body.is_some());
}

/// A client whose machine has crashed looks like an idle client. Only TCP keepalive can detect it.
#[test]
#[cfg(target_os = "linux")]
fn keepalive_is_enabled_for_clients() {
    let agent = InProcess::start("asking", json!({}));
    let stream = connect_with_handshake(&agent);
    let hex = |address: SocketAddr| {
        let SocketAddr::V4(address) = address else { panic!("{address}") };
        format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port())
    };
    let (here, there) = (stream.local_addr().expect("bound"), stream.peer_addr().expect("connected"));
    let ends = format!(" {} {} 01 ", hex(there), hex(here));
    until("a timer of the second kind runs", || {
        let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the system's table of sockets");
        let socket = sockets.lines().find(|line| line.contains(&ends)).expect("the agent's end");
        // The state, the queues and the timer follow the two addresses. `02` is the keepalive timer.
        socket.split_whitespace().nth(5)?.starts_with("02:").then_some(())
    });
}

#[test]
fn invalid_requests_are_logged_at_a_limited_rate() {
    let agent = InProcess::start("quiet", json!({}));
    let mut stream = connect(&agent);
    let from = stream.local_addr().expect("it is bound");
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").expect("written");
    read_to_end(stream);
    let line =
        format!("failed to decode request header: value has the wrong type, first byte 0x47 from={from}");
    agent.wait_log(&line);
    for _ in 0..100 {
        let mut stream = connect(&agent);
        let _ = stream.write_all(b"GET / HTTP/1.1\r\n\r\n");
        read_to_end(stream);
    }
    assert_serves(&agent);
    let lines = agent.log().lines().filter(|line| line.contains("[ERR] agent.ipc")).count();
    assert!((2..=20).contains(&lines), "{lines} lines of a hundred bad clients");
}
