//! Options that HashiCorp's commands do not have, and notes on stderr.

use std::io::Write;
use std::process::{Command, Output, Stdio};

use serde_json::json;
use serfdom_client::message::MembersFilteredRequest;
use serfdom_client::{Request, reply, reply_with};

use crate::agents::Program;
use crate::fake_agent::{DONE, agent, members, output_and_code, records, run};
use crate::harness::host::converge;
use crate::harness::in_process::InProcess;

/// Returns the notes, which are printed on stderr.
fn notes(out: &Output) -> String {
    String::from_utf8_lossy(&out.stderr).into_owned()
}

#[test]
fn payload_is_read_from_file_or_stdin() {
    let with_input = |address: &str, command: &str, args: &[&str]| {
        let mut child = Command::new(Program::Ours.path())
            .args([command, &format!("-rpc-addr={address}")])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");
        // The command may exit without reading its input.
        let _ = child.stdin.take().expect("a pipe").write_all(b"\0\xff piped\n");
        child.wait_with_output().expect("it ends")
    };
    for command in ["event", "query"] {
        let (address, serve) = agent(|seq, request| {
            Some(match request {
                Request::Query(_) => records(seq, &[DONE]),
                _ => reply(seq, ""),
            })
        });
        assert!(with_input(&address, command, &["-payload-file=-", "x"]).status.success());
        let requests = serve.join().expect("served");
        let payload = match &requests[..] {
            [Request::Event(event)] => event.payload.as_deref(),
            [Request::Query(query)] => query.payload.as_deref(),
            other => panic!("{other:?}"),
        };
        assert_eq!(payload, Some(&b"\0\xff piped\n"[..]), "{command}");
        for (args, want) in [
            (&["-payload-file=missing/file", "x"][..], "'missing/file': no such file or directory\n(1)"),
            (&["-payload-file=/dev/zero", "x"], "'/dev/zero': it is longer than 1048576 bytes\n(1)"),
            (
                &["-payload-file=-", "x", "y"],
                "Pass the payload as an argument or with -payload-file, not both.\n\nUsage: ",
            ),
        ] {
            let output = output_and_code(&run("127.0.0.1:0", command, args));
            assert!(output.contains(want), "{output}");
        }
    }
    // Without `-payload-file`, `-` is an ordinary payload, as in HashiCorp's Serf.
    let (address, serve) = agent(|seq, _| Some(reply(seq, "")));
    assert!(run(&address, "event", &["x", "-"]).status.success());
    let requests = serve.join().expect("served");
    assert!(
        matches!(&requests[..], [Request::Event(event)] if event.payload.as_deref() == Some(b"-")),
        "{requests:?}"
    );
}

// With `-early`, the command waits only for the alive members that match the filters.
#[test]
fn early_query_ends_with_last_response() {
    let flags = ["-early", "-tag", "role=web|db", "-node=n1", "-node=n2", "load"];
    let (address, serve) = agent(|seq, request| {
        Some(match request {
            Request::MembersFiltered(_) => {
                reply_with(seq, "", &members(&[("n1", "alive"), ("n2", "alive"), ("n3", "alive")]))
            }
            // No further records follow, so the query does not end by itself.
            _ => records(
                seq,
                &[("response", "n2", b"b"), ("ack", "n1", b""), ("response", "n1", b"a"), ("ack", "n2", b"")],
            ),
        })
    });
    assert_eq!(
        output_and_code(&run(&address, "query", &flags)),
        "Query 'load' dispatched\nResponse from 'n2': b\nAck from 'n1'\nResponse from 'n1': a\nAck from 'n2'\n\
         Total Acks: 2\nTotal Responses: 2\n(0)"
    );
    let requests = serve.join().expect("served");
    let Request::MembersFiltered(MembersFilteredRequest { tags, status, name }) = &requests[0] else {
        panic!("{requests:?}")
    };
    assert_eq!(*tags, Some([("role", "(?s).*(?:web|db).*")].into_iter().collect()));
    assert_eq!((status.to_string(), name.to_string()), ("alive".into(), String::new()));
}

#[test]
fn early_query_works_with_real_agents() {
    let settings = json!({"tags": {"role": "a web server"}, "event_handlers": ["query:load=echo 7"]});
    let [one, two] = ["one", "two"].map(|name| InProcess::start(name, settings.clone()));
    one.join(&two);
    converge(&[&one, &two]);
    // If `-early` has no effect, the command runs for 10 hours.
    let out = one.cli("query", &["-early", "-no-ack", "-timeout=10h", "-tag=role=web", "load"]);
    let mut lines: Vec<String> = String::from_utf8_lossy(&out.stdout).lines().map(Into::into).collect();
    lines.sort();
    let want =
        ["Query 'load' dispatched", "Response from 'one': 7", "Response from 'two': 7", "Total Responses: 2"];
    assert_eq!(lines, want);
    let out = one.cli("query", &["-early", "-timeout=10h", "-tag=role=db", "-format=json", "load"]);
    assert_eq!(output_and_code(&out), "{\n  \"Acks\": null,\n  \"Responses\": {}\n}\n(0)");
}

// Notes are printed only on a terminal, because scripts may compare stderr.
#[test]
fn notes_are_hidden_without_terminal() {
    let (address, serve) = agent(|seq, request| match request {
        Request::Query(_) => Some([records(seq, &[("ack", "n1", b"")]), b"\xc1".to_vec()].concat()),
        _ => None,
    });
    let out = run(&address, "query", &["load"]);
    assert!(output_and_code(&out).ends_with("Total Acks: 1\nTotal Responses: 0\n(0)"));
    assert_eq!(notes(&out), "");
    serve.join().expect("served");

    for name in ["known", "un\nknown"] {
        for flags in [&[name][..], &["-prune", name]] {
            let (address, serve) = agent(|seq, request| {
                Some(match request {
                    Request::Members => reply_with(seq, "", &members(&[("known", "failed")])),
                    _ => reply(seq, ""),
                })
            });
            let out = run(&address, "force-leave", flags);
            assert_eq!((output_and_code(&out).as_str(), notes(&out).as_str()), ("(0)", ""));
            let requests = serve.join().expect("served");
            assert!(matches!(&requests[..], [Request::Members, Request::ForceLeave(_)]), "{requests:?}");
        }
    }

    let (address, _serve) = agent(|seq, _| Some(reply(seq, "")));
    let out = run(&address, "event", &[""]);
    assert_eq!(output_and_code(&out), "Event '' dispatched! Coalescing enabled: true\n(0)");
    assert_eq!(notes(&out), "");
}

#[test]
fn errors_are_printed_on_stderr_if_requested() {
    for (command, error) in [
        ("members", "Error connecting to Serf agent: dial tcp 127.0.0.1:0: "),
        ("query", "A query name must be specified.\n\nUsage: "),
        ("tags", "Usage: serf tags"),
    ] {
        for (flags, variable, apart) in [
            (&["-errors-stderr"][..], None, true),
            (&[], Some("1"), true),
            (&[], Some("yes"), true),
            (&[], Some("false"), false),
            (&[], Some(""), false),
            (&["-errors-stderr=false"], Some("1"), false),
        ] {
            let mut run = Command::new(Program::Ours.path());
            run.args([command, "-rpc-addr=127.0.0.1:0"]).args(flags);
            variable.map(|value| run.env("SERF_ERRORS_STDERR", value));
            let out = run.stdin(Stdio::null()).output().expect("the program starts");
            assert_eq!(out.status.code(), Some(1));
            let (printed, other) =
                if apart { (&out.stderr, &out.stdout) } else { (&out.stdout, &out.stderr) };
            let printed = String::from_utf8_lossy(printed);
            assert!(
                printed.starts_with(error) && other.is_empty(),
                "{command} {flags:?} {variable:?}: {printed}"
            );
        }
    }
}

#[test]
fn monitor_filters_events() {
    for (flags, want) in [(&[][..], "*"), (&["-event=user:deploy,query"], "user:deploy,query")] {
        // The fake agent closes the connection when the command subscribes to the log.
        let (address, serve) = agent(|seq, request| match request {
            Request::Stream(_) => Some(reply(seq, "")),
            _ => None,
        });
        run(&address, "monitor", flags);
        let requests = serve.join().expect("served");
        assert!(matches!(&requests[0], Request::Stream(stream) if stream.kind == want), "{requests:?}");
    }
    let (address, _serve) = agent(|seq, _| Some(reply(seq, "Invalid event filter")));
    let out = run(&address, "monitor", &["-event=bogus"]);
    assert_eq!(output_and_code(&out), "Error starting stream: Invalid event filter\n(1)");
}

// The simulated cluster runs inside the command and is deterministic.
#[test]
fn simulation_is_deterministic() {
    let simulate = |args: &[&str]| {
        Command::new(Program::Ours.path()).arg("simulate").args(args).output().expect("the program starts")
    };
    let args = ["-nodes=10", "-runs=2", "-rest=5s", "-loss=20%", "-format=json"];
    let (one, another) = (simulate(&args), simulate(&args));
    assert!(one.status.success() && one.stdout == another.stdout, "{one:?} {another:?}");
    let document: serde_json::Value = serde_json::from_slice(&one.stdout).expect("a document");
    assert!(document["crash"]["all"]["mean"].as_f64() > document["event"]["all"]["mean"].as_f64());
    let result = simulate(&["-nodes=1"]);
    assert_eq!(String::from_utf8_lossy(&result.stdout), "Invalid -nodes: 1. It must be 2 to 20000.\n");
    assert_eq!(result.status.code(), Some(1));
}

#[test]
fn token_is_read_from_a_file() {
    let agent = InProcess::start("guarded", json!({"rpc_auth": "secret"}));
    agent.write("token", "secret\n");

    let file = agent.path("token");
    assert!(agent.cli("members", &[&format!("-rpc-auth-file={}", file.display())]).status.success());
    for (token, code) in [("", 0), ("wrong", 1)] {
        let mut command = Command::new(Program::Ours.path());
        command.args(["members", &format!("-rpc-addr={}", agent.rpc)]);
        command.env("SERF_RPC_AUTH_FILE", &file).env("SERF_RPC_AUTH", token);
        assert_eq!(
            command.output().expect("it runs").status.code(),
            Some(code),
            "a token overrides the file"
        );
    }
    assert!(!agent.cli("members", &[]).status.success());
    agent.wait_log("[WARN] agent.ipc: Client sending commands before auth from=127.");
    agent.wait_log("[WARN] agent.ipc: Client sent a wrong token from=127.");
}
