//! Commands against a scripted agent, which sends responses that a real agent does not send on demand.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use serfdom_client::message::{
    Coordinate, GetCoordinateResponse, KeyResponse, Member, MembersResponse, QueryRecord, StatsResponse,
};
use serfdom_client::{Connection, Pairs, Request, Step, Text, record, reply, reply_with};

use crate::agents::Program;

/// Serves one client. `script` returns the bytes of each response, or `None` to close the connection.
/// Returns the address, and a thread that returns the received requests.
pub(crate) fn agent(
    script: impl FnMut(u64, &Request) -> Option<Vec<u8>> + Send + 'static,
) -> (String, JoinHandle<Vec<Request>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let serve = std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a client comes");
        serve_client(stream, script)
    });
    (address, serve)
}

/// Like [`agent`], for any number of clients. Returns the address.
pub(crate) fn shared_agent(script: impl FnMut(u64, &Request) -> Option<Vec<u8>> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let script = Arc::new(Mutex::new(script));

    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let script = script.clone();
            std::thread::spawn(move || {
                serve_client(stream, |seq, request| (*script.lock().expect("no panic"))(seq, request))
            });
        }
    });
    address
}

fn serve_client(
    mut stream: TcpStream,
    mut script: impl FnMut(u64, &Request) -> Option<Vec<u8>>,
) -> Vec<Request> {
    let (mut connection, mut requests, mut chunk) = (Connection::new(""), Vec::new(), [0; 4096]);
    loop {
        let count = stream.read(&mut chunk).unwrap_or(0);
        if count == 0 {
            return requests;
        }
        connection.receive(&chunk[..count]);
        while let Some(step) = connection.next_step() {
            let bytes = match step {
                Step::Request { seq, request } => {
                    let bytes = script(seq, &request);
                    requests.push(request);
                    bytes
                }
                Step::Reply { bytes, .. } => Some(bytes),
                Step::Close(_) => None,
            };
            let Some(bytes) = bytes else { return requests };
            // The client may have disconnected.
            let _ = stream.write_all(&bytes);
        }
    }
}

pub(crate) fn spawn(address: &str, command: &str, args: &[&str]) -> Child {
    Command::new(Program::Ours.path())
        .args([command, &format!("-rpc-addr={address}")])
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts")
}

pub(crate) fn run(address: &str, command: &str, args: &[&str]) -> Output {
    spawn(address, command, args).wait_with_output().expect("it ends")
}

/// Standard output, followed by the exit code in parentheses.
pub(crate) fn output_and_code(out: &Output) -> String {
    format!("{}({})", String::from_utf8_lossy(&out.stdout), out.status.code().expect("it ended by itself"))
}

/// The records of a query: kind, node, payload.
pub(crate) type Records<'a> = &'a [(&'a str, &'a str, &'a [u8])];

pub(crate) fn records(seq: u64, records: Records<'_>) -> Vec<u8> {
    let bytes = records.iter().map(|&(kind, from, payload)| {
        let payload = Some(payload.to_vec()).filter(|payload| !payload.is_empty());
        record(seq, &QueryRecord { kind: kind.into(), from: from.into(), payload })
    });
    bytes.fold(reply(seq, ""), |all, bytes| [all, bytes].concat())
}

pub(crate) fn members(names: &[(&str, &str)]) -> MembersResponse {
    let member = |&(name, status): &(&str, &str)| Member {
        name: name.into(),
        status: status.into(),
        ..Member::default()
    };
    MembersResponse { members: names.iter().map(member).collect() }
}

pub(crate) const DONE: (&str, &str, &[u8]) = ("done", "", b"");

#[test]
fn query_responses_are_printed_as_text_or_json() {
    let answers: Records<'_> = &[
        ("ack", "n1", b""),
        ("response", "n2", b"two\nlines\n\n"),
        ("ack", "", b""),
        ("response", "n1", b"<\xff\xe2\x82>"),
        ("ack", "n2", b""),
        ("response", "n3", b""),
        DONE,
    ];
    let text = b"Query 'load' dispatched\nAck from 'n1'\nResponse from 'n2': two\nlines\n\n\
        Response from 'n1': <\xff\xe2\x82>\nAck from 'n2'\nResponse from 'n3': \nTotal Acks: 2\nTotal Responses: 3\n";
    let json = "{\n  \"Acks\": [\n    \"n1\",\n    \"n2\"\n  ],\n  \"Responses\": {\n    \
        \"n1\": \"\\u003c\\ufffd\\ufffd\\ufffd\\u003e\",\n    \"n2\": \"two\\nlines\\n\\n\",\n    \"n3\": \"\"\n  }\n}\n";
    for (flags, want) in [(&["load"][..], &text[..]), (&["-format=json", "load"], json.as_bytes())] {
        let (address, serve) = agent(move |seq, _| Some(records(seq, answers)));
        let out = run(&address, "query", flags);
        assert_eq!(out.status.code(), Some(0));
        assert_eq!(out.stdout.escape_ascii().to_string(), want.escape_ascii().to_string());
        assert_eq!(String::from_utf8_lossy(&out.stderr), "");
        serve.join().expect("served");
    }
    let (address, _serve) = agent(|seq, _| Some(records(seq, &[DONE])));
    let out = run(&address, "query", &["-format=json", "load"]);
    assert_eq!(output_and_code(&out), "{\n  \"Acks\": null,\n  \"Responses\": {}\n}\n(0)");
}

/// The test waits for the query and the first output. By then the command handles signals.
#[test]
fn interrupt_ends_query_and_reachability_at_once() {
    for (command, args, words, end) in [
        ("query", &["load"][..], "Query 'load' dispatched\n", ""),
        ("query", &["-format=json", "load"], "", ""),
        (
            "reachability",
            &[],
            "Total members: 0, live members: 0\nStarting reachability test...\n",
            "Test interrupted\n",
        ),
    ] {
        let (query_sent, query_received) = std::sync::mpsc::channel();
        let (address, serve) = agent(move |seq, request| {
            let bytes = match request {
                Request::Members => reply_with(seq, "", &members(&[])),
                // No records follow, so the query does not end.
                _ => reply(seq, ""),
            };
            if let Request::Query(_) = request {
                let _ = query_sent.send(());
            }
            Some(bytes)
        });
        let mut child = spawn(&address, command, args);
        query_received.recv().expect("the query");
        let mut shown = vec![0; words.len()];
        child.stdout.as_mut().expect("a pipe").read_exact(&mut shown).expect("the output so far");
        assert_eq!(String::from_utf8_lossy(&shown), words);
        let pid = child.id().to_string();
        assert!(Command::new("kill").args(["-INT", &pid]).status().expect("kill is there").success());
        assert_eq!(output_and_code(&child.wait_with_output().expect("it ends")), format!("{end}(1)"));
        serve.join().expect("served");
    }
}

fn reachability(answers: Vec<(&'static str, &'static str, &'static [u8])>) -> Output {
    let (address, serve) = agent(move |seq, request| {
        Some(match request {
            Request::Members => {
                reply_with(seq, "", &members(&[("a", "alive"), ("b", "alive"), ("c", "failed")]))
            }
            _ => records(seq, &answers),
        })
    });
    let out = run(&address, "reachability", &["-verbose"]);
    let requests = serve.join().expect("served");
    let [Request::Members, Request::Query(ping)] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(
        (&ping.name, ping.request_ack, &ping.payload, ping.timeout),
        (&"_serf_ping".into(), true, &None, 0)
    );
    out
}

/// Standard output without its first two lines, the times and the troubleshooting tips; and the exit code.
fn verdict(out: &Output) -> (String, Option<i32>) {
    let text = String::from_utf8_lossy(&out.stdout);
    let rest = text
        .strip_prefix("Total members: 3, live members: 2\nStarting reachability test...\n")
        .expect("it begins like this");
    let (acks, rest) = rest.split_once("Query time: ").expect("a line with times");
    let (times, rest) = rest.split_once('\n').expect("a line");
    let (total, last) = times.split_once(" sec, time to last response: ").expect("two times");
    for time in [total, last.strip_suffix(" sec").expect("seconds")] {
        let decimals = time.split_once('.').map(|(_, decimals)| decimals.len());
        assert!(time.parse::<f64>().is_ok() && decimals == Some(2), "{times}");
    }
    let rest = match rest.split_once("\n\nTroubleshooting tips:\n* ") {
        Some((rest, _)) => format!("{rest}\n"),
        None => rest.to_owned(),
    };
    (acks.to_owned() + &rest, out.status.code())
}

#[test]
fn reachability_compares_acks_with_live_members_by_name() {
    let lost =
        "This could mean Serf gossip packets are being lost due to a misconfiguration or network issue.\n";
    let false_failures =
        "This could mean Serf is detecting false-failures due to a misconfiguration or network issue.\n";
    let twice = "Duplicate responses means there is a misconfiguration. Verify that node names are unique.\n";
    let success = "Successfully contacted all live nodes\n";
    let missing = "Received less acks than live nodes! Missing acks from:\n\tb\n";
    let ack = |name| ("ack", name, &b""[..]);
    for (answers, want, code) in [
        (vec![ack("b"), ack("a"), DONE], format!("\tAck from 'b'\n\tAck from 'a'\n{success}"), 0),
        (vec![ack("a"), DONE], format!("\tAck from 'a'\n{missing}{lost}"), 1),
        // Two acks for two live members, but one of them is from a failed member.
        (vec![ack("a"), ack("c"), DONE], format!("\tAck from 'a'\n\tAck from 'c'\n{missing}{lost}"), 1),
        (
            vec![ack("a"), ack("a"), DONE],
            format!("\tAck from 'a'\n\tAck from 'a'\nDuplicate response from 'a'\n{twice}{missing}{lost}"),
            1,
        ),
        (
            vec![ack("a"), ack("b"), ack("a"), DONE],
            format!(
                "\tAck from 'a'\n\tAck from 'b'\n\tAck from 'a'\nDuplicate response from 'a'\n{twice}{success}"
            ),
            1,
        ),
        (
            vec![ack("a"), ack("b"), ack("c"), DONE],
            format!(
                "\tAck from 'a'\n\tAck from 'b'\n\tAck from 'c'\n\
                 Received more acks than live nodes! Acks from non-live nodes:\n\tc\n{false_failures}"
            ),
            1,
        ),
    ] {
        let (text, exit) = verdict(&reachability(answers));
        assert_eq!((text, exit), (want, Some(code)));
    }
}

#[test]
fn reachability_blames_no_node_when_the_agent_disconnects() {
    let (address, serve) = agent(|seq, request| match request {
        Request::Members => Some(reply_with(seq, "", &members(&[("a", "alive")]))),
        _ => Some([records(seq, &[]), b"\xc1".to_vec()].concat()),
    });
    let out = run(&address, "reachability", &[]);
    let want = "Total members: 1, live members: 1\nStarting reachability test...\nTest interrupted: client closed\n(1)";
    assert_eq!(output_and_code(&out), want);
    serve.join().expect("served");
}

fn keys(args: &[&str], error: &'static str, report: KeyResponse) -> (Output, Request) {
    let (address, serve) = agent(move |seq, _| Some(reply_with(seq, error, &report)));
    let out = run(&address, "keys", args);
    let mut requests = serve.join().expect("served");
    (out, requests.pop().expect("a request"))
}

#[test]
fn keys_are_listed_with_the_number_of_members_that_have_them() {
    let counts: Pairs<i64> = [("MDEyMzQ1Njc4OWFiY2RlZg==", 1), ("HvY8", 2)].into_iter().collect();
    let note = "truncated key list response, showing first 2 of 60 keys";
    let report = KeyResponse {
        keys: Some(counts),
        messages: Some([("n2", note)].into_iter().collect()),
        num_nodes: 2,
        num_resp: 2,
        ..KeyResponse::default()
    };
    let (out, request) = keys(&["-list"], "", report);
    assert_eq!(request, Request::ListKeys);
    assert_eq!(
        output_and_code(&out),
        "==> Asking all members for installed keys...\n==> Keys gathered, listing cluster keys...\n\n\
         HvY8                      [2/2]\nMDEyMzQ1Njc4OWFiY2RlZg==  [1/2]\n(0)"
    );
    assert_eq!(String::from_utf8_lossy(&out.stderr), format!("Note: n2: {note}\n"));
}

#[test]
fn empty_key_flags_count_as_missing() {
    let output = output_and_code(&run("127.0.0.1:0", "keys", &["-install=", "-list=false"]));
    assert!(output.starts_with("Usage: serf keys") && output.ends_with("(1)"), "{output}");
}

#[test]
fn failed_key_change_lists_each_node_with_its_reason() {
    let reason = "No keyring to modify (encryption not enabled)";
    let report = KeyResponse {
        messages: Some([("n2", reason), ("node-1", reason)].into_iter().collect()),
        num_err: 2,
        num_nodes: 2,
        num_resp: 2,
        ..KeyResponse::default()
    };
    let (out, _) = keys(&["-use=a2V5"], "2/2 nodes reported failure", report);
    assert_eq!(
        output_and_code(&out),
        format!(
            "==> Changing primary key on all members...\nfailed:  n2      {reason}\nfailed:  node-1  {reason}\n\n\
             Error changing primary key: 2/2 nodes reported failure\n(1)"
        )
    );
}

#[test]
fn rtt_is_computed_from_coordinates() {
    let script = |seq, request: &Request| {
        let coordinate = |node: &Text| match node.as_bytes() {
            b"odd" => Some(Coordinate { vec: Some(vec![f64::NAN; 8]), ..Coordinate::default() }),
            b"none" => None,
            _ => {
                Some(Coordinate { vec: Some(vec![0.0; 8]), height: 0.000_012_345_6, ..Coordinate::default() })
            }
        };
        Some(match request {
            Request::GetCoordinate(request) => {
                let found = coordinate(&request.node);
                let ok = found.is_some();
                reply_with(seq, "", &GetCoordinateResponse { coord: found.unwrap_or_default(), ok })
            }
            _ => {
                let name: Pairs<Text> = [("name", "me")].into_iter().collect();
                reply_with(seq, "", &[("agent", name)].into_iter().collect::<StatsResponse>())
            }
        })
    };
    for (args, want) in [
        (&["n1"][..], "Estimated n1 <-> me rtt: 0.025 ms\n(0)"),
        (&["n1", "n2"], "Estimated n1 <-> n2 rtt: 0.025 ms\n(0)"),
        (&["none"], "Could not find a coordinate for node \"none\"\n(1)"),
        (&["odd", "n1"], "The coordinates of \"odd\" and \"n1\" are incompatible\n(1)"),
    ] {
        let (address, serve) = agent(script);
        assert_eq!(output_and_code(&run(&address, "rtt", args)), want);
        serve.join().expect("served");
    }
}
