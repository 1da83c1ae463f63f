//! Many RPC clients at once, most of them misbehaving. Checks that the other clients are served, and that the
//! agent's memory and number of open files stay limited.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::thread;

use serfdom_client::message::{EventRecord, MonitorRequest, StopRequest};
use serfdom_client::{Request, Value};
use serfdom_proto::wire::msgpack::Reader;

use crate::agents::{Agent, Program};
use crate::harness::host::free_address;
use crate::harness::http::get;
use crate::harness::rpc::{
    HANDSHAKE, RpcClient, assert_serves, connect, connect_with_handshake, encode_auth, fire, read_to_end,
};
use crate::harness::wait::until;

/// Upper limit for the agent's memory in these tests.
const MEMORY_MAX: u64 = 15 << 10; // KiB
const CLIENTS_MAX: usize = 512;

fn assert_memory_is_limited(agent: &Agent, when: &str) {
    let Some(peak) = agent.peak_memory() else { return };
    assert!(peak < MEMORY_MAX, "{when}: {peak} KiB beside the program");
}

/// Returns how many events the log reports as dropped for a client.
fn dropped_events(log: &str, from: &str) -> usize {
    let start = format!("[WARN] agent.ipc: Dropping event to ipc.client: {from} (");
    let lines = log.lines().filter_map(|line| line.split_once(&start));
    let count = |rest: &str| rest.split(' ').next().and_then(|n| n.parse::<usize>().ok()).expect("a count");
    lines.map(|(_, rest)| count(rest)).sum()
}

fn dropped_messages(http: &str) -> usize {
    let metrics = get(http, "/metrics").body;
    let line = metrics.lines().find(|line| line.contains("rpc_message") && line.contains("\"slow\""));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("a counter")
}

/// Returns invalid input of 1 MiB each: a name, whether to send a handshake first, and the bytes.
fn garbage() -> Vec<(&'static str, bool, Vec<u8>)> {
    const SIZE: usize = 1 << 20;
    // A fixed pseudorandom sequence keeps the test reproducible.
    let mut state = 1_u32;
    let random = (0..SIZE).map(|_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    });
    let random: Vec<u8> = random.collect();
    let after = |head: &[u8], fill: u8| [head, &vec![fill; SIZE]].concat();
    let event = b"\x82\xa7Command\xa5event\xa3Seq\x02";
    let shapes: [(&str, Vec<u8>); 8] = [
        ("random bytes", random),
        ("a web browser", b"GET / HTTP/1.1\r\n".repeat(SIZE / 16)),
        ("a string of 4 GiB for a command", after(b"\x82\xa7Command\xdb\xff\xff\xff\xff", b'x')),
        ("a map of 4 Gi fields", after(b"\xdf\xff\xff\xff\xff", 0xc0)),
        ("an array of 4 Gi fields", after(b"\xdd\xff\xff\xff\xff", 0xc0)),
        ("arrays in arrays", after(b"", 0x91)),
        ("maps in maps in a body", after(&[&event[..], b"\x81\xa4Name"].concat(), 0x81)),
        ("a payload of 4 GiB", after(&[&event[..], b"\x81\xa7Payload\xc6\xff\xff\xff\xff"].concat(), 7)),
    ];
    shapes.into_iter().flat_map(|(name, bytes)| [(name, false, bytes.clone()), (name, true, bytes)]).collect()
}

#[test]
fn misbehaving_clients_do_not_affect_others() {
    const TICKS: usize = 300;
    const REQUESTS: u64 = 1000;
    const NOISE: usize = 3500;
    // Streams of the client that does not read. More streams fill its buffers sooner.
    const IDLE_READERS: usize = 8;
    let http = free_address();
    let agent = Agent::started(Program::Ours, "popular", &["-log-level=warn", &format!("-http-addr={http}")]);
    let files = agent.open_files();
    let check_resources = |what: &str| {
        // To see these figures, run `cargo test -p serfdom-cli client_limits -- --nocapture`.
        eprintln!("{what}: at most {:?} KiB, {:?} files", agent.peak_memory(), agent.open_files());
        assert_memory_is_limited(&agent, what);
    };
    check_resources("at rest");

    let idle: Vec<TcpStream> = (0..200).map(|_| connect_with_handshake(&agent)).collect();
    let mut readers: Vec<RpcClient> =
        (0..49).map(|_| RpcClient::with_streams(&agent, "user:tick", 1)).collect();
    let mut idle_reader = RpcClient::with_streams(&agent, "user", IDLE_READERS as u64);
    let mut monitor = RpcClient::new(connect_with_handshake(&agent));
    monitor.send(2, &Request::Monitor(MonitorRequest { log_level: "trace".into() }));
    check_resources("with many clients");

    thread::scope(|scope| {
        // Meanwhile, one client must get the correct response to every request.
        let served = scope.spawn(|| {
            let mut client = RpcClient::new(connect_with_handshake(&agent));
            for seq in 0..REQUESTS {
                let is_list = seq % 2 == 0;
                client.send(
                    seq,
                    &if is_list { Request::Members } else { Request::Stop(StopRequest { stop: 7 }) },
                );
                let message = client.next();
                assert_eq!((message.seq, &*message.error, message.body.is_some()), (seq, "", is_list));
            }
        });
        let ticks = scope.spawn(|| fire(&agent, "tick", TICKS, 100));
        for (name, has_handshake, bytes) in garbage() {
            let mut stream = if has_handshake { connect_with_handshake(&agent) } else { connect(&agent) };
            // The agent may close the connection before all bytes are written. Closing the write side ends
            // incomplete requests.
            let _ = stream.write_all(&bytes);
            let _ = stream.shutdown(Shutdown::Write);
            let answer = read_to_end(stream);
            assert!(answer.len() <= 31, "{name}: {}", answer.escape_ascii());
        }
        // This exceeds the socket buffers and queues of the clients that do not read.
        fire(&agent, "noise", NOISE, 400);
        served.join().expect("all its requests are answered");
        ticks.join().expect("all events are fired");
    });
    check_resources("after many unread events");
    for (n, reader) in readers.iter_mut().enumerate() {
        for tick in 0..TICKS {
            let message = reader.next();
            let body = message.body.expect("a record");
            let event = EventRecord::decode(&mut Reader::new(&body));
            let Ok(EventRecord::User(event)) = event else { panic!("{event:?}") };
            assert_eq!(event.name, "tick", "event {tick} of reader {n}");
        }
    }
    // The readers received no other events, so the next message is this one.
    fire(&agent, "tick", 1, 1);
    readers.iter_mut().for_each(|reader| drop(reader.next()));

    // Every event has either arrived or been reported as dropped, exactly once.
    let from = idle_reader.stream.local_addr().expect("it is bound").to_string();
    let mut arrived = 0;
    let dropped = until("all events have arrived or are reported as dropped", || {
        arrived += idle_reader.count_messages();
        let log = agent.log();
        let (missing, logged) = (IDLE_READERS * (NOISE + TICKS + 1) - arrived, dropped_events(&log, &from));
        // A slow machine reports more often than the log allows. The metric also counts the monitor's lines.
        let is_suppressed = log.lines().any(|line| line.contains("Dropping") && line.contains("suppressed"));
        (logged == missing || (is_suppressed && logged < missing && dropped_messages(&http) >= missing))
            .then_some(logged)
    });
    assert!(dropped > 0, "the buffers are larger than {NOISE} events");
    let log = agent.log();
    let lines = log.lines().filter(|line| line.contains("Dropping")).count();
    assert!((1..=40).contains(&lines), "{lines} lines about dropped messages");

    drop((idle, readers, idle_reader, monitor));
    check_resources("with one client");

    // More clients than the limit: all are served, and the agent closes those that have been idle longest.
    let mut clients: Vec<TcpStream> = (0..CLIENTS_MAX + 88).map(|_| connect_with_handshake(&agent)).collect();
    clients.drain(..88).for_each(|stream| assert_eq!(read_to_end(stream), b""));
    agent.wait_log(&format!("{CLIENTS_MAX} clients are connected: closing client 127."));
    check_resources("at the connection limit");
    drop(clients);
    if let Some(files) = files {
        until("all connections are closed", || (agent.open_files()? <= files).then_some(()));
    }
    assert_serves(&agent);
    check_resources("after all clients have left");
}

#[test]
fn pipelined_requests_are_answered_to_slow_reader() {
    const REQUESTS: u64 = 5000;
    // Long responses exceed the socket buffers sooner.
    let tag = format!("-tag=a={}", "x".repeat(490));
    let agent = Agent::started(Program::Ours, "busy", &["-log-level=warn", &tag]);
    let mut client = RpcClient::new(connect_with_handshake(&agent));
    // Other clients are served meanwhile.
    client.pipeline(&Request::Stats, REQUESTS, || assert_serves(&agent));
    assert_memory_is_limited(&agent, "answers that wait");
}

/// With more idle clients than the limit, a new client is still served.
#[test]
fn new_client_is_served_at_connection_limit() {
    trait Idle: Write {}
    impl<T: Write> Idle for T {}
    for (name, token, at_socket) in [("open", "", false), ("token", "t", true)] {
        let mut agent = Agent::new(Program::Ours, name, &["-config-file=auth.json"]);
        if at_socket {
            agent = agent.at_socket();
        }
        agent.write("auth.json", &format!(r#"{{"rpc_auth": "{token}"}}"#));
        agent.spawn(&[]);
        agent.wait_log("==> Log data will now stream");
        let connect = |n: usize| -> Box<dyn Idle> {
            let mut stream: Box<dyn Idle> = match at_socket {
                true => Box::new(UnixStream::connect(agent.socket()).expect("the agent listens")),
                false => Box::new(connect(&agent)),
            };
            if n.is_multiple_of(2) {
                stream.write_all(HANDSHAKE).expect("written");
            }
            stream
        };
        let idle: Vec<_> = (0..600).map(connect).collect();
        for _ in 0..3 {
            let out = agent.cli("members", &[&format!("-rpc-auth={token}")]);
            assert!(out.status.success(), "{name}: {}", String::from_utf8_lossy(&out.stdout));
        }
        drop(idle);
    }
}

#[test]
fn clients_use_a_quarter_of_the_file_descriptors() {
    let mut agent = Agent::new(Program::Ours, "narrow", &[]);
    agent.before = "ulimit -n 100; ";
    agent.start(&[]);
    let idle: Vec<_> = (0..200).map(|_| connect(&agent)).collect();
    agent.wait_log("25 clients are connected: closing client 127.");
    assert_serves(&agent);
    drop(idle);
}

#[test]
fn connection_is_closed_after_three_wrong_tokens() {
    let mut agent = Agent::new(Program::Ours, "guessed", &["-config-file=auth.json"]);
    agent.write("auth.json", r#"{"rpc_auth": "token"}"#);
    agent.spawn(&[]);
    agent.wait_log("==> Warning: a token of fewer than 16 characters can be guessed; ");
    agent.wait_log("==> Log data will now stream");
    let mut client = RpcClient::new(connect_with_handshake(&agent));
    let guesses: Vec<u8> = (2..9).flat_map(|seq| encode_auth(seq, "guess")).collect();
    client.stream.write_all(&guesses).expect("written");
    for seq in 2..5 {
        let message = client.next();
        assert_eq!((message.seq, &*message.error), (seq, "Invalid authentication token"));
    }
    assert_eq!(read_to_end(client.stream), b"");
    agent.wait_log("[ERR] agent.ipc: Failed to evaluate request: 3 wrong tokens from=127.");
}
