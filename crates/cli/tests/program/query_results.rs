//! `serf query -results`, `-where` and `-service`.
//!
//! A node without a result from its handlers needs a process. In an embedded agent, the program could still respond.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use serfdom_client::Client;
use serfdom_client::message::EventRecord;

use crate::agents::Agent;
use crate::harness::host::{Host, converge};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::rolling_queries::{deploying, deploying_process, finish_query, has_run, start_query};
use crate::service_discovery::{configured, other_program, run};

/// The records of `-results` by node, without their times. The timeout is longer than any test may take.
fn results(agent: &Host, arguments: &str) -> (bool, BTreeMap<String, Value>) {
    let query = start_query(agent, &format!("-results -format=json -timeout=1h {arguments}"));
    let (is_ok, text) = finish_query(agent, query);

    let mut records = BTreeMap::new();
    for line in text.lines() {
        let mut record: Value = serde_json::from_str(line).expect(line);
        let fields = record.as_object_mut().expect("an object");
        fields.remove("seconds").expect("a time");
        let node = fields.remove("node").expect("a node");
        records.insert(node.as_str().expect("a name").to_owned(), record);
    }
    (is_ok, records)
}

#[test]
fn each_end_of_a_handler_is_reported_before_the_timeout() {
    let handlers = json!([
        "query:exit=echo out; echo err >&2; exit 3",
        "query:silent=true",
        "query:signal=kill -9 $$",
        "query:long=head -c 70000 /dev/zero | tr '\\0' x",
        {"on": "query:majority", "majority": 3, "run": "true"},
    ]);
    let a = configured("a", &json!({}));
    let b = configured("b", &json!({"event_handlers": handlers}));
    a.join(&b);
    converge(&[&a, &b]);

    let failed = |reason: &str| json!({"status": "failed", "reason": reason});
    let long = "x".repeat(65536);
    for (name, wanted) in [
        (
            "exit",
            json!({"status": "failed", "reason": "exit status 3", "exit_code": 3, "output": "out\nerr\n"}),
        ),
        ("silent", json!({"status": "ok", "response": "", "exit_code": 0})),
        ("signal", failed("signal: killed")),
        ("long", json!({"status": "ok", "response": long, "exit_code": 0, "omitted_bytes": 4464})),
        ("laod", failed("the node has no handler for this query")),
    ] {
        let (is_ok, records) = results(&a, &format!("-node=b {name}"));
        assert_eq!((is_ok, &records["b"]), (wanted["status"] == "ok", &wanted), "{name}");
    }
    let reason = results(&a, "-node=b majority").1["b"]["reason"].to_string();
    assert!(reason.contains("needs a majority"), "{reason}");

    let (_, text) = run(&a, "query", "-results -timeout=1m -node=b exit");
    assert_eq!(text, "[1/1] b failed: exit status 3\n    | out\n    | err\n0 ok, 1 failed, 0 skipped\n");
}

#[test]
fn timeouts_of_the_handler_and_of_the_query_are_told_apart() {
    let script = "query=until test -e go; do sleep 0.1; done";
    let a = configured("a", &json!({"event_handlers": [script], "event_handler_timeout": "100ms"}));
    assert_eq!(results(&a, "hang").1["a"]["reason"], "ended by event_handler_timeout after 100ms");

    let b = configured("b", &json!({"event_handlers": [script]}));
    let (is_ok, text) = run(&b, "query", "-results -timeout=1s hang");
    b.write("go", "");
    assert!(!is_ok && text.contains("b failed: the handler still runs after 1s"), "{text}");
    b.wait_log("script output");
}

#[test]
fn failure_counts_only_for_a_handler_that_names_the_query_or_is_alone() {
    let handlers = json!([
        "query=test $SERF_QUERY_NAME = general && echo general",
        "query:one,query:two=echo first",
        "query:two=echo second; exit 4",
        {"on": "query:elsewhere", "where": {"role": "db"}, "run": "true"},
    ]);
    let a = configured("a", &json!({"event_handlers": handlers}));

    for (name, key, wanted) in [
        ("general", "response", "general\n"),
        ("one", "response", "first\n"),
        ("two", "reason", "exit status 4"),
        ("other", "reason", "exit status 1"),
    ] {
        assert_eq!(results(&a, name).1["a"][key], wanted, "{name}");
    }
    let (_, text) = run(&a, "query", "-results -timeout=1m elsewhere");
    assert!(text.starts_with("[1/1] a skipped: 'where' or 'one_of'"), "{text}");
}

#[test]
fn silent_handler_of_all_events_is_no_success_for_a_misspelt_query() {
    let a = configured("a", &json!({"event_handlers": ["query:deploy=true", "cat >/dev/null"]}));
    assert!(results(&a, "deploy").0);

    let (is_ok, records) = results(&a, "deplyo");
    assert_eq!((is_ok, &records["a"]["status"]), (false, &json!("failed")));
}

#[tokio::test]
async fn response_of_an_rpc_client_counts_on_a_node_without_a_handler() {
    let a = configured("a", &json!({}));
    let client = Client::connect(&a.rpc, "").await.expect("a connection");
    let mut queries = client.stream("query:load").await.expect("a stream");

    let query = start_query(&a, "-results -timeout=1h load");
    let Some(Ok(EventRecord::Query(received))) = queries.next().await else { panic!("no query") };
    // A later query has its result, so the first one would have had its own.
    assert!(run(&a, "query", "-results -timeout=1m other").1.contains("no handler"));
    client.respond(received.id, "0.42").await.expect("it is sent");

    let (is_ok, text) = finish_query(&a, query);
    assert!(is_ok && text.contains("s: 0.42\n"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn program_with_the_library_responds_and_receives_no_call() {
    let a = InProcess::start("a", json!({}));
    let bind = "127.0.0.1:0".parse().expect("an address");
    let config = serfdom::Config { bind, ..serfdom::Config::local("program") };
    let (serf, mut events) = serfdom::Serf::start(config).await.expect("it starts");
    let mut requests = serf.incoming_requests();
    serf.join([&a.gossip]).await.expect("it joins");
    a.wait_status("program", "alive");

    let query = start_query(&a, "-results -timeout=1h -node=program load");
    loop {
        if let serfdom::Event::Query(received) = events.recv().await.expect("the node runs") {
            break received.respond("0.42").await.expect("it is sent");
        }
    }

    let (is_ok, text) = finish_query(&a, query);
    assert!(is_ok && text.contains("s: 0.42\n"), "{text}");
    assert!(requests.try_recv().is_none());
}

#[test]
fn member_that_fails_or_restarts_during_its_handler_is_reported_before_the_timeout() {
    let script = "while kill -0 $PPID; do sleep 0.1; done";
    // It declares no member failed unless a connection is refused.
    let a = configured("a", &json!({"gossip": {"suspicion_mult": 100}}));
    let mut b = deploying_process("b", script, json!({}));
    b.join(&a);
    converge(&[&a, &b]);

    let query = start_query(&a, "-results -timeout=1h -node=b deploy");
    until("b runs", || has_run(&b).then_some(()));
    b.kill();
    b.start(&[&format!("-join={}", a.gossip)]);
    let (is_ok, text) = finish_query(&a, query);
    assert!(!is_ok && text.contains("b failed: the result is unknown"), "{text}");

    let c = configured("c", &json!({}));
    let flags = [&*format!("-event-handler=query=touch ran; {script}")];
    let mut d = Agent::started(other_program(), "d", &flags);
    d.join(&c);
    converge(&[&c, &d]);

    let query = start_query(&c, "-results -timeout=1h -node=d deploy");
    until("d runs", || has_run(&d).then_some(()));
    d.kill();
    let (is_ok, text) = finish_query(&c, query);
    assert!(!is_ok && text.contains("d failed: the result is unknown: the member has failed"), "{text}");
}

#[test]
fn selectors_match_whole_values_and_services_and_never_fall_back_to_all_nodes() {
    let web = json!({"tags": {"role": "web"}, "services": [{"name": "shop", "port": 80}]});
    let a = deploying("a", "echo a", web);
    let flags = ["-tag=role=webhook-db", "-event-handler=query=touch ran; echo b"];
    let b = Agent::started(other_program(), "b", &flags);
    b.join(&a);
    converge(&[&a, &b]);

    for (selector, error) in [
        ("-where=role=we", "no live member matches"),
        ("-where=", "invalid selector"),
        ("-service=shpo", "did you mean 'shop'?"),
        ("-service=", "no member has the service"),
        ("-service=shop -where=role=webhook-db", "no live member matches"),
    ] {
        for mode in ["-early", "-results"] {
            let (is_ok, text) = run(&a, "query", &format!("{mode} {selector} deploy"));
            assert!(!is_ok && text.contains(error), "{mode} {selector}: {text}");
        }
        assert!(!run(&a, "query", &format!("-at-a-time=1 {selector} deploy")).0, "{selector}");
    }
    assert!(!has_run(&a));

    for (origin, selector) in [(&*a, "-where=role=web"), (&*a, "-service=shop"), (&*b, "-where=role=web")] {
        let (_, text) = run(origin, "query", &format!("-early -no-ack -timeout=1m {selector} deploy"));
        assert_eq!(text, "Query 'deploy' dispatched\nResponse from 'a': a\nTotal Responses: 1\n");
        assert_eq!(Vec::from_iter(results(origin, &format!("{selector} deploy")).1.into_keys()), ["a"]);
    }
    assert!(!has_run(&b));
    assert_eq!(results(&a, "-tag=role=web deploy").1["b"]["response"], "b\n");
}

#[test]
fn names_that_exceed_one_query_are_sent_in_several() {
    let name = |letter: &str| letter.repeat(120);
    let settings = json!({"tags": {"role": "web"}, "event_handlers": ["query=echo 1 | tee -a $DIR/ran"]});
    let origin = InProcess::start("origin", json!({"query_size_limit": 400}));
    let agents = ["a", "b", "c"].map(|letter| InProcess::start(&name(letter), settings.clone()));
    agents.iter().for_each(|agent| agent.join(&origin));
    converge(&[&origin, &agents[0], &agents[1], &agents[2]]);

    let (is_ok, text) = run(&origin, "query", "-early -timeout=1m -where=role=web deploy");
    assert!(is_ok && text.ends_with("Total Acks: 3\nTotal Responses: 3\n"), "{text}");
    assert_eq!(agents.each_ref().map(|agent| agent.read("ran")), ["1\n"; 3]);
}

#[test]
fn skipped_handler_is_a_problem_until_its_majority_is_back() {
    let handler = json!({"on": "user:promote", "run": "true", "majority": 2});
    let a = InProcess::start("a", json!({"event_handlers": [handler]}));
    let is_listed = || run(&a, "status", "-format=json").1.contains("handler-skipped");

    assert!(a.cli("event", &["-coalesce=false", "promote"]).status.success());
    until("the problem", || is_listed().then_some(()));

    let b = InProcess::start("b", json!({}));
    b.join(&a);
    until("the end of the problem", || (!is_listed()).then_some(()));
}
