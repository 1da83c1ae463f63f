//! Output of the commands: JSON documents, and errors when output cannot be written or responses are invalid.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::ffi::OsStringExt;
use std::process::{Command, Output, Stdio};

use serde_json::{Value, json};
use serfdom_client::message::{
    Coordinate, EventRecord, GetCoordinateResponse, JoinResponse, KeyResponse, LogRecord, MemberEventRecord,
    StatsResponse, UserEventRecord,
};
use serfdom_client::{Connection, Pairs, Request, ResponseBody, Step, Text, record, reply, reply_with};
use serfdom_testing::skip;

use crate::agents::{Agent, Program};
use crate::fake_agent::{agent, members, output_and_code, run, spawn};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// Parses standard output, which must be one JSON document.
fn document(out: &Output) -> Value {
    let text = String::from_utf8_lossy(&out.stdout);
    serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The script of an agent that accepts every request.
fn minimal_reply(seq: u64, request: &Request) -> Option<Vec<u8>> {
    Some(match request {
        Request::Join(_) => reply_with(seq, "", &JoinResponse { num: 1 }),
        Request::Stats => {
            let name: Pairs<Text> = [("name", "me")].into_iter().collect();
            reply_with(seq, "", &[("agent", name)].into_iter().collect::<StatsResponse>())
        }
        Request::GetCoordinate(_) => {
            let coord = Coordinate { vec: Some(vec![0.0; 8]), height: 0.000_25, ..Coordinate::default() };
            reply_with(seq, "", &GetCoordinateResponse { coord, ok: true })
        }
        Request::ListKeys => {
            let keys = [("b", 1), ("a", 2)].into_iter().collect();
            let report =
                KeyResponse { keys: Some(keys), num_nodes: 2, num_resp: 2, ..KeyResponse::default() };
            reply_with(seq, "", &report)
        }
        Request::InstallKey(_) => {
            let messages = [("n2", "no keyring")].into_iter().collect();
            let report = KeyResponse {
                messages: Some(messages),
                num_err: 1,
                num_nodes: 2,
                num_resp: 2,
                ..KeyResponse::default()
            };
            reply_with(seq, "1/2 nodes reported failure", &report)
        }
        Request::MembersFiltered(_) | Request::Members => reply_with(seq, "", &members(&[("a", "alive")])),
        _ => reply(seq, ""),
    })
}

#[test]
fn every_command_prints_json_on_request() {
    for (command, args, want, code) in [
        ("event", &["deploy", "v1"][..], r#"{"event":"deploy","coalesce":true}"#, 0),
        ("force-leave", &["-prune", "b"], r#"{"node":"b","prune":true}"#, 0),
        ("join", &["h1", "h2"], r#"{"addresses":["h1","h2"],"joined":1}"#, 0),
        (
            "keys",
            &["-list"],
            r#"{"action":"list","error":null,"keys":{"a":2,"b":1},"messages":{},"nodes":2,"responses":2,"errors":0}"#,
            0,
        ),
        (
            "keys",
            &["-install=x"],
            r#"{"action":"install","error":"1/2 nodes reported failure","keys":null,"messages":{"n2":"no keyring"},
                "nodes":2,"responses":2,"errors":1}"#,
            1,
        ),
        ("leave", &[], r#"{"left":true}"#, 0),
        ("rtt", &["n1"], r#"{"node":"n1","other":"me","rtt_ms":0.5}"#, 0),
        ("tags", &["-set", "a=b", "-delete=c"], r#"{"set":{"a":"b"},"deleted":["c"]}"#, 0),
        ("info", &[], r#"{"agent":{"name":"me"}}"#, 0),
    ] {
        let (address, _serve) = agent(minimal_reply);
        let out = run(&address, command, &[&["-format=json"], args].concat());
        assert_eq!(document(&out), serde_json::from_str::<Value>(want).expect("a document"), "{command}");
        assert_eq!((out.status.code(), &*out.stderr), (Some(code), &b""[..]), "{command}");
        // An unknown format is rejected before the command connects.
        if command != "info" {
            let out = run("127.0.0.1:0", command, &[&["-format=xml"], args].concat());
            assert_eq!(
                output_and_code(&out),
                "Encoding error: Invalid output format \"xml\"\n(1)",
                "{command}"
            );
        }
    }
    for command in ["version", "keygen"] {
        let out =
            Command::new(Program::Ours.path()).args([command, "-format=json"]).output().expect("it runs");
        assert!(document(&out).is_object() && out.status.success());
        // These two accept any arguments, as with HashiCorp's Serf.
        let out =
            Command::new(Program::Ours.path()).args([command, "-bogus", "x"]).output().expect("it runs");
        assert!(out.status.success() && out.stderr.is_empty());
    }
}

#[test]
fn failed_reachability_test_prints_json() {
    let (address, _serve) = agent(|seq, request| {
        Some(match request {
            Request::Members => {
                reply_with(seq, "", &members(&[("a", "alive"), ("b", "alive"), ("c", "failed")]))
            }
            _ => {
                let answers = [("ack", "a"), ("ack", "c"), ("ack", "c"), ("done", "")];
                let answers = answers.map(|(kind, from)| {
                    record(
                        seq,
                        &serfdom_client::message::QueryRecord {
                            kind: kind.into(),
                            from: from.into(),
                            payload: None,
                        },
                    )
                });
                [&[reply(seq, "")], &answers[..]].concat().concat()
            }
        })
    });
    let out = run(&address, "reachability", &["-format=json"]);
    let document = document(&out);
    assert_eq!(out.status.code(), Some(1));
    for (key, want) in [
        ("reachable", "false"),
        ("members", "3"),
        ("live", "2"),
        ("acks", r#"["a","c"]"#),
        ("missing", r#"["b"]"#),
        ("strangers", r#"["c"]"#),
        ("duplicates", r#"["c"]"#),
    ] {
        assert_eq!(document[key].to_string(), want, "{key}");
    }
    assert!(document["query_seconds"].is_f64() && document["last_ack_seconds"].is_f64());
}

#[test]
fn failed_command_prints_one_line_of_text_despite_json_format() {
    for (command, args) in [
        ("event", &["x"][..]),
        ("force-leave", &["x"]),
        ("join", &["x"]),
        ("leave", &[]),
        ("members", &[]),
        ("monitor", &[]),
        ("query", &["x"]),
        ("reachability", &[]),
        ("rtt", &["x"]),
        ("tags", &["-set=a=b"]),
    ] {
        let (address, _serve) = agent(|seq, request| {
            Some(match request.command().response_body() == ResponseBody::Body {
                true => reply_with(seq, "No such luck", &members(&[])),
                false => reply(seq, "No such luck"),
            })
        });
        let out = run(&address, command, &[&["-format=json"], args].concat());
        let output = output_and_code(&out);
        assert!(output.ends_with(": No such luck\n(1)"), "{command}: {output}");
        assert_eq!(output.lines().count(), 2, "{command}: {output}");
    }
}

/// The script of an agent that sends one event and one log line. With `ends` the connection then ends.
fn events_and_log(ends: bool) -> impl FnMut(u64, &Request) -> Option<Vec<u8>> + Send + 'static {
    let mut stream = 0;
    move |seq, request| {
        Some(match request {
            Request::Stream(_) => {
                stream = seq;
                reply(seq, "")
            }
            _ => {
                let event = EventRecord::User(UserEventRecord {
                    event: "user".into(),
                    name: "deploy".into(),
                    ltime: 3,
                    ..UserEventRecord::default()
                });
                let line = LogRecord { log: "2026/01/02 03:04:05 [WARN] agent: \x1b".into() };
                let mut bytes = [reply(seq, ""), record(stream, &event), record(seq, &line)].concat();
                if ends {
                    // No MessagePack value begins with this byte, so the client closes the connection.
                    bytes.push(0xc1);
                }
                bytes
            }
        })
    }
}

#[test]
fn monitor_prints_one_json_document_per_line() {
    let (address, _serve) = agent(events_and_log(true));
    let out = run(&address, "monitor", &["-format=json"]);
    let text = String::from_utf8_lossy(&out.stdout);
    // Log lines and events are separate streams, so either may be printed first.
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    assert_eq!(
        lines,
        [
            r#"{"event":"user","name":"deploy","ltime":3,"coalesce":false,"payload":"","payload_base64":""}"#,
            r#"{"log":"2026/01/02 03:04:05 [WARN] agent: \u001b","level":"warn"}"#,
        ]
    );
    let end = "Remote side ended the monitor! The agent has ended, or has lost the connection.\n";
    assert_eq!((out.status.code(), &*String::from_utf8_lossy(&out.stderr)), (Some(1), end));
}

#[test]
fn monitor_ends_when_its_output_pipe_closes() {
    let mut lone = Agent::new(Program::Ours, "chatty", &[]);
    lone.start(&[]);
    let mut child = spawn(&lone.rpc, "monitor", &[]);
    let mut line = String::new();
    // The temporary `BufReader` closes the pipe when it is dropped.
    BufReader::new(child.stdout.take().expect("a pipe")).read_line(&mut line).expect("a line");
    assert!(!line.is_empty());
    let status = until("it notices", || {
        assert!(lone.cli("event", &["tick"]).status.success());
        child.try_wait().expect("a child can be waited for")
    });
    assert_eq!(status.code(), Some(0));
}

#[test]
fn full_disk_is_reported() {
    let Ok(full) = OpenOptions::new().write(true).open("/dev/full") else {
        return skip("this system has no /dev/full");
    };
    let (address, _serve) = agent(minimal_reply);
    for (command, args) in [("members", vec![format!("-rpc-addr={address}")]), ("keygen", vec![])] {
        let out = Command::new(Program::Ours.path())
            .arg(command)
            .args(args)
            .stdout(File::try_clone(&full).expect("a file can be shared"))
            .stderr(Stdio::piped())
            .output()
            .expect("the program starts");
        let expected = "Error writing to standard output: no space left on device\n";
        assert_eq!((out.status.code(), &*String::from_utf8_lossy(&out.stderr)), (Some(1), expected));
    }
}

#[test]
fn mistyped_flag_gets_a_suggestion() {
    let out = run("127.0.0.1:0", "members", &["-formt=json"]);
    let expected = "flag provided but not defined: -formt\nDid you mean -format?\n";
    assert_eq!((out.status.code(), &*String::from_utf8_lossy(&out.stderr)), (Some(1), expected));
}

#[test]
fn watch_ends_when_its_output_cannot_be_written() {
    let Ok(full) = OpenOptions::new().write(true).open("/dev/full") else {
        return skip("this system has no /dev/full");
    };
    let (address, _serve) = agent(minimal_reply);
    let mut child = Command::new(Program::Ours.path())
        .args(["members", "-watch", &format!("-rpc-addr={address}")])
        .stdout(full)
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    // The list never changes, so the command writes it only once.
    let status = until("it notices", || child.try_wait().expect("a child can be waited for"));
    assert_eq!(status.code(), Some(1));
}

/// The script of an agent whose only member fails. The connection ends soon after.
fn watched() -> impl FnMut(u64, &Request) -> Option<Vec<u8>> + Send + 'static {
    let (mut stream, mut requests) = (0, 0);
    move |seq, request| {
        Some(match request {
            Request::Stream(wanted) => {
                let kinds = "member-join,member-leave,member-failed,member-update,member-reap";
                assert_eq!(wanted.kind, kinds);
                stream = seq;
                reply(seq, "")
            }
            Request::MembersFiltered(filter) => {
                assert_eq!(filter.status, "alive|failed");
                requests += 1;
                let event = EventRecord::Members(MemberEventRecord {
                    event: "member-failed".into(),
                    members: members(&[("a", "failed")]).members,
                });
                match requests {
                    1 => [reply_with(seq, "", &members(&[("a", "alive")])), record(stream, &event)].concat(),
                    // This event does not change the list, so the list must not be printed again.
                    2 => [reply_with(seq, "", &members(&[("a", "alive")])), record(stream, &event)].concat(),
                    _ => [reply_with(seq, "", &members(&[("a", "failed")])), vec![0xc1]].concat(),
                }
            }
            _ => unreachable!("{request:?}"),
        })
    }
}

#[test]
fn watch_prints_changed_lists_and_ends_with_the_agent() {
    let (address, _serve) = agent(watched());
    let end = format!("The agent at {address} has ended, or the connection to it is lost.\n");
    let out = run(&address, "members", &["-watch", "-status=alive|failed"]);
    assert_eq!(output_and_code(&out), format!("a  :0  alive\n\na  :0  failed\n{end}(1)"));

    let (address, _serve) = agent(watched());
    let end = format!("The agent at {address} has ended, or the connection to it is lost.\n");
    let out = run(&address, "members", &["-watch", "-status=alive|failed", "-format=json"]);
    let states: Vec<_> = String::from_utf8_lossy(&out.stdout)
        .lines()
        .map(|line| {
            serde_json::from_str::<Value>(line).expect("a document")["members"][0]["status"].to_string()
        })
        .collect();
    assert_eq!(states, ["\"alive\"", "\"failed\""]);
    assert_eq!((out.status.code(), &*String::from_utf8_lossy(&out.stderr)), (Some(1), &*end));
}

#[test]
fn interrupted_watch_and_monitor_exit_with_0() {
    let lone = Agent::started(Program::Ours, "seen", &[]);
    for (command, args) in [("members", &["-watch"][..]), ("monitor", &[])] {
        let mut child = spawn(&lone.rpc, command, args);
        let mut line = String::new();
        let mut shown = BufReader::new(child.stdout.take().expect("a pipe"));
        shown.read_line(&mut line).expect("a line");
        assert!(!line.is_empty());
        let pid = child.id().to_string();
        assert!(Command::new("kill").args(["-INT", &pid]).status().expect("kill is there").success());
        assert_eq!(child.wait().expect("it ends").code(), Some(0), "{command}");
    }
}

/// Serves one client: responds to its first request with `bytes`, then closes the connection.
/// Returns the address.
fn run_with_response(bytes: impl FnOnce(u64) -> Vec<u8> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a client comes");
        let (mut connection, mut chunk) = (Connection::new(""), [0; 4096]);
        while let Ok(count @ 1..) = stream.read(&mut chunk) {
            connection.receive(&chunk[..count]);
            while let Some(step) = connection.next_step() {
                match step {
                    Step::Reply { bytes, .. } => stream.write_all(&bytes).expect("it listens"),
                    Step::Request { seq, .. } => {
                        let _ = stream.write_all(&bytes(seq));
                        return;
                    }
                    Step::Close(_) => return,
                }
            }
        }
    });
    address
}

/// Invalid bodies of a response.
const NONSENSE: [&[u8]; 5] = [
    b"\xc1",
    // An array of 2^32 - 1 items, and 2^32 - 1 bytes of binary data.
    b"\xdd\xff\xff\xff\xff",
    b"\xc6\xff\xff\xff\xff",
    b"\x81\xa7Members",
    b"\x93",
];

#[test]
fn invalid_response_ends_every_command_without_a_panic() {
    for (command, args, is_through) in [
        // These commands succeed once they have a valid response header.
        ("event", &["x"][..], true),
        ("leave", &[], true),
        ("query", &["x"], true),
        ("tags", &["-set=a=b"], true),
        // This command first requests the list of members.
        ("force-leave", &["x"], false),
        ("history", &[], false),
        ("info", &[], false),
        ("join", &["x"], false),
        ("keys", &["-list"], false),
        ("members", &[], false),
        ("members", &["-watch"], false),
        ("monitor", &[], false),
        ("reachability", &[], false),
        ("rtt", &["x"], false),
        ("services", &[], false),
    ] {
        let check = |address: &str, what: &str, succeeds: bool| {
            let out = run(address, command, args);
            let (text, notes) = (output_and_code(&out), String::from_utf8_lossy(&out.stderr));
            assert_eq!(out.status.success(), succeeds, "{command} {args:?} after {what}: {text}{notes}");
            assert!(!notes.contains("panicked"), "{command} after {what}: {notes}");
            let words = ["client closed", "Remote side ended", "has ended, or the connection to it is lost"];
            assert!(
                succeeds || words.iter().any(|words| text.contains(words)),
                "{command} after {what}: {text}"
            );
        };
        check(&run_with_response(|_| Vec::new()), "nothing", false);
        for bytes in NONSENSE {
            let address = run_with_response(move |seq| [&reply(seq, "")[..], bytes].concat());
            check(&address, &format!("{bytes:x?}"), is_through);
        }
    }
}

/// HashiCorp's agent closes the connection without a message.
#[test]
fn invalid_filter_expression_is_reported() {
    let agent = InProcess::start("patterned", json!({}));
    for flag in ["-name=(", "-status=(", "-tag=role=("] {
        let output = output_and_code(&run(&agent.rpc, "members", &[flag]));
        let error = "Error retrieving members: Failed to compile regex: error parsing regexp: ";
        assert!(output.starts_with(error) && output.ends_with("(1)"), "{flag}: {output}");
    }
}

#[test]
fn non_utf8_flag_value_is_rejected() {
    for (command, flag) in [("agent", "node"), ("members", "name")] {
        let value = OsString::from_vec([b"-", flag.as_bytes(), b"=\xff"].concat());
        let out = Command::new(Program::Ours.path()).arg(command).arg(value).output().expect("it runs");
        let message = format!("invalid value \"\\xff\" for flag -{flag}: not UTF-8\n");
        assert_eq!((out.status.code(), &*String::from_utf8_lossy(&out.stderr)), (Some(1), &*message));
    }
}

#[test]
fn connection_to_another_program_is_reported() {
    let other = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = other.local_addr().expect("it is bound").to_string();
    std::thread::spawn(move || drop(other.accept()));
    let want = format!(
        "Error connecting to Serf agent: client closed (does an agent listen for commands at {address}?)\n(1)"
    );
    assert_eq!(output_and_code(&run(&address, "members", &[])), want);
}
