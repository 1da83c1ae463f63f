//! `serf history` and `/v1/history`.

use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::drains::reload;
use crate::fake_agent::output_and_code;
use crate::harness::host::{Host, converge};
use crate::harness::http::{get, send};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::http::served;
use crate::rolling_queries::deploying_process;

fn history(agent: &Host, node: &str) -> Value {
    let out = agent.cli("history", &[node, "-format=json"]);
    serde_json::from_slice(&out.stdout).unwrap_or_else(|_| panic!("{out:?}"))
}

/// The entries of a member, without those that depend on the load of the machine.
fn entries(agent: &Host, node: &str) -> Vec<Value> {
    let mut entries = history(agent, node)["entries"].as_array().expect("a list").clone();
    let varying = ["stalled", "unreachable", "reachable", "flapping"];
    entries.retain(|entry| !varying.iter().any(|change| entry["change"] == *change));
    entries
}

/// Waits until the latest entry of a member has this change, and returns it.
fn wait_change(agent: &Host, node: &str, change: &str) -> Value {
    until(&format!("{node} is {change} in the history of {}", agent.name), || {
        entries(agent, node).pop().filter(|entry| entry["change"] == change)
    })
}

fn run(agent: &Host, command: &str, args: &[&str]) -> String {
    output_and_code(&agent.cli(command, args))
}

#[test]
fn failure_leave_and_removal_are_listed_with_their_reasons() {
    let mut a = Agent::new(Program::Ours, "a", &[]);
    a.environment.push(("TZ", "TEST-5:30".into()));
    a.start(&[]);
    let mut b = Agent::started(Program::Ours, "b", &[]);
    b.join(&a);

    b.kill_after_probe_by(&a);
    let failure = wait_change(&a, "b", "failed");
    // The first connection to the member may still have been on its way.
    assert!(failure["cause"] == "refused" || failure["cause"] == "silent", "{failure}");
    assert_eq!(failure["reporter"], "a");
    assert!(failure["time"].as_str().is_some_and(|time| time.ends_with("+05:30")), "{failure}");
    let text = run(&a, "history", &["b"]);
    assert!(text.contains("\n\nCurrent state: failed since 2"), "{text}");
    assert!(text.ends_with(", reported by a\n(0)"), "{text}");

    b.start(&[]);
    b.join(&a);
    assert_eq!(wait_change(&a, "b", "joined")["reason"], "returned after a failure");
    b.signal("-INT");
    assert_eq!(wait_change(&a, "b", "left")["cause"], "left");

    let mut c = Agent::started(Program::Ours, "c", &[]);
    c.join(&a);
    c.kill_after_probe_by(&a);
    wait_change(&a, "c", "failed");
    assert_eq!(run(&a, "force-leave", &["-prune", "c"]), "(0)");
    wait_change(&a, "c", "removed");
    let changes: Vec<_> = entries(&a, "c").iter().map(|entry| entry["change"].clone()).collect();
    assert_eq!(changes, ["joined", "failed", "forced-out", "removed"]);
    assert!(run(&a, "history", &["c"]).ends_with("\n\nCurrent state: no longer a member\n(0)"));

    let all = run(&a, "history", &[]);
    assert!(all.contains("this agent started\n") && all.contains("by force-leave -prune\n"), "{all}");
    assert_eq!(
        run(&a, "history", &["d"]),
        "Error retrieving the history: unknown member \"d\": `serf members` lists the names\n(1)"
    );
}

#[test]
fn check_and_drain_are_listed_by_all_members_and_the_output_only_over_rpc() {
    let check = json!({"name": "web", "run": "! cat $DIR/broken", "every": "100ms", "falls": 1});

    let (a, http) = InProcess::with_http("a", json!({"checks": [check]}));
    let b = InProcess::start("b", json!({}));
    b.join(&a);
    converge(&[&a, &b]);

    a.write("broken", "secret");
    let own = wait_change(&a, "a", "check-failing");
    assert_eq!([&own["check"], &own["reason"]], ["web", "exit status 1: secret"]);
    let seen = until("the error has arrived", || {
        Some(wait_change(&b, "a", "check-failing")).filter(|entry| entry["reason"] != "")
    });
    assert_eq!([&seen["check"], &seen["reason"]], ["web", "exit status 1"]);

    assert!(a.cli("drain", &["on"]).status.success());
    wait_change(&b, "a", "drained");
    assert!(run(&b, "history", &["a"]).ends_with("; failing checks: web; drained\n(0)"));

    let reply = get(&http, "/v1/history?node=a");
    assert!(reply.body.contains("check-failing") && !reply.body.contains("secret"), "{reply:?}");
    assert_eq!(reply.json()["current"]["failing"], json!(["web"]));
    assert!(!reply.body.contains(r#""node":"b""#));
    assert!(get(&http, "/v1/history").body.contains(r#""node":"b""#));
    assert_eq!(get(&http, "/v1/history?node=c").status, 404);
}

#[test]
fn changes_of_a_service_are_listed_by_all_members_and_its_failure_by_none() {
    let (a, http) = served("a", "-http-addr=:0", &[], &[]);
    let mut b = Agent::started(Program::Ours, "b", &[]);
    b.join(&a);
    converge(&[&a, &b]);

    let register = ["register", "-name=web", "-id=web-1", "-port=80", "-ttl=1h"];
    for (command, args, change) in [
        ("services", &register[..], "service-registered"),
        ("services", &["fail", "web-1", "-note=no database"], "service-failing"),
        ("services", &["pass", "web-1"], "service-passing"),
        ("drain", &["-service=web-1", "on"], "service-drained"),
        ("drain", &["-service=web-1", "off"], "service-undrained"),
        ("services", &["deregister", "web-1"], "service-deregistered"),
        ("services", &register, "service-registered"),
    ] {
        assert!(b.cli(command, args).status.success(), "{args:?}");
        for agent in [&a, &b] {
            let entry = wait_change(agent, "b", change);
            assert_eq!([&entry["service"], &entry["service_id"]], ["web", "web-1"]);
        }
    }

    let text = run(&a, "history", &["-service=WEB"]);
    assert!(text.contains("  b  service-failing       web-1: ttl: no database\n"), "{text}");
    assert_eq!(text.lines().count(), 7 + 1, "{text}");
    assert_eq!(run(&a, "history", &["-service=api"]), "(0)");
    assert!(get(&http, "/v1/history").body.contains(r#""reason":"no database""#));

    b.kill_after_probe_by(&a);
    wait_change(&a, "b", "failed");
    // The same task lists this registration, and so has seen the failure.
    assert!(a.cli("services", &register).status.success());
    wait_change(&a, "a", "service-registered");
    assert_eq!(entries(&a, "b").last().expect("an entry")["change"], "failed");
}

#[test]
fn since_leaves_out_older_entries() {
    let mut a = Agent::new(Program::Ours, "a", &[]);
    a.environment.push(("TZ", "TEST-5:30".into()));
    a.start(&[]);
    wait_change(&a, "a", "joined");
    until("the entry is too old", || (!run(&a, "history", &["-since=1s"]).contains("joined")).then_some(()));

    assert!(run(&a, "history", &["-since=1h"]).contains("joined"));
    for flag in ["-since=0s", "-since=-1h"] {
        let text = run(&a, "history", &[flag]);
        assert!(text.starts_with("-since needs a positive duration") && text.ends_with("(1)"), "{text}");
    }
}

#[test]
fn entries_and_their_times_survive_a_crash_and_a_stop() {
    let mut a = Agent::started(Program::Ours, "a", &["-data-dir=data"]);
    let b = Agent::started(Program::Ours, "b", &[]);
    a.join(&b);
    for agent in [&a, &b] {
        assert!(agent.cli("services", &["register", "-name=web", "-port=80", "-ttl=1h"]).status.success());
        assert!(agent.cli("services", &["fail", "web", "-note=no database"]).status.success());
        wait_change(&a, &agent.name, "service-failing");
    }
    until("the file has both", || {
        (a.read("data/history.log").matches("no database").count() >= 2).then_some(())
    });
    let (own, other) = (entries(&a, "a"), entries(&a, "b"));

    for signal in ["-KILL", "-INT"] {
        a.signal(signal);
        a.exit_code();
        a.start(&[]);
        a.join(&b);
        until("the services have arrived", || {
            let instances: Vec<Value> =
                serde_json::from_slice(&a.cli("services", &["web", "-format=json"]).stdout).ok()?;
            (instances.len() == 2).then_some(())
        });

        assert_eq!(entries(&a, "b"), other, "{signal}");
        let now = entries(&a, "a");
        assert_eq!(now[..own.len()], own, "{signal}");
        assert!(now[own.len()..].iter().all(|entry| entry["service"].is_null()), "{signal}: {now:?}");
        assert_eq!(now.last().expect("an entry")["reason"], "this agent started");
        assert!(history(&a, "b")["current"]["since"].as_str() < now[now.len() - 1]["time"].as_str());
    }
}

#[test]
fn damaged_file_is_kept_aside_and_the_agent_starts() {
    let mut a = Agent::new(Program::Ours, "a", &["-data-dir=."]);
    a.write("history.log", "text\n");
    a.start(&[]);

    a.wait_log("history.log is damaged in line 1; kept it as");
    assert_eq!(a.read("history.log.damaged-1"), "text\n");
    wait_change(&a, "a", "joined");
}

#[test]
fn force_leave_of_a_running_member_warns_and_names_the_exclusion() {
    let [a, b] = ["a", "b"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    converge(&[&a, &b]);

    let out = a.cli("force-leave", &["b"]);
    let warning = String::from_utf8_lossy(&out.stderr);
    assert!(
        warning.contains("is still running") && warning.contains("`serf keys -rotate -exclude=b`"),
        "{warning}"
    );
    assert_eq!(output_and_code(&out), "(0)");
}

#[test]
fn listener_that_every_host_can_read_has_no_errors_of_checks() {
    let (a, public) = InProcess::with_http("a", json!({"http_addr": "0.0.0.0:0"}));
    until("the service is registered", || {
        a.cli("services", &["register", "-name=web", "-port=80", "-ttl=1h"]).status.success().then_some(())
    });
    assert!(a.cli("services", &["fail", "web", "-note=secret"]).status.success());
    assert_eq!(wait_change(&a, "a", "service-failing")["reason"], "secret");

    let reply = get(&public, "/v1/history");
    assert!(reply.body.contains("service-failing") && !reply.body.contains("secret"), "{reply:?}");
}

#[test]
fn history_needs_the_token() {
    let (a, http) = InProcess::with_http("a", json!({"rpc_auth": "token"}));

    assert_eq!(get(&http, "/v1/history").status, 401);
    assert_eq!(send(&http, "GET /v1/history", &["Authorization: Bearer token"], "").status, 200);
    until("the token is accepted", || a.cli("history", &["-rpc-auth=token"]).status.success().then_some(()));
    assert_eq!(run(&a, "history", &[]), "Error retrieving the history: Authentication required\n(1)");
}

#[test]
fn stopped_agent_lists_its_stall() {
    // A node without peers has no deadline that it could miss.
    let [a, b] = ["a", "b"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    converge(&[&a, &b]);

    a.signal("-STOP");
    sleep(Duration::from_secs(2)); // the stall: one probe interval until a deadline, and one second beyond it
    a.signal("-CONT");

    until("the stall is listed", || {
        let is_stall = |entry: &Value| entry["change"] == "stalled" && entry["seconds"].as_f64() > Some(0.5);
        history(&a, "a")["entries"].as_array()?.iter().any(is_stall).then_some(())
    });
}

#[test]
fn hashicorp_agent_is_reported_to_keep_no_history() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let theirs = Agent::started(Program::Go, "theirs", &[]);

    for args in [&[][..], &["theirs"], &["not a regular expression ("]] {
        let text = run(&theirs, "history", args);
        assert!(text.starts_with("Error: this agent keeps no history") && text.ends_with("(1)"), "{text}");
    }
    assert!(!theirs.log().contains("[ERR]"));
}

#[track_caller]
fn succeed(agent: &Host, line: &str) -> String {
    let words: Vec<_> = line.split(' ').collect();
    let out = agent.cli(words[0], &words[1..]);
    assert!(out.status.success(), "{line}: {out:?}");
    String::from_utf8_lossy(&out.stdout).into_owned()
}

/// The sender, the change and the reason of each action. The duration of a series is cut off.
fn actions(agent: &Host) -> Vec<String> {
    let document: Value = serde_json::from_str(&succeed(agent, "history -format=json")).expect("JSON");
    let line = |entry: &Value| {
        let [sender, change, reason] = ["sender", "change", "reason"].map(|key| entry[key].as_str());
        let sender = sender.or(matches!(change?, "event" | "weight-changed").then_some("?"))?;
        Some(format!("{sender} {}: {}", change?, reason?.split(" over ").next()?))
    };
    document["entries"].as_array().expect("a list").iter().filter_map(line).collect()
}

fn wait_action(agent: &Host, line: &str) {
    until(&format!("{} lists: {line}", agent.name), || {
        actions(agent).iter().any(|it| it == line).then_some(())
    });
}

#[test]
fn bystander_lists_each_action_once_with_its_sender_also_after_its_restart() {
    let [a, b] = ["a", "b"]
        .map(|name| deploying_process(name, "true", json!({"services": [{"name": "web", "port": 80}]})));
    let mut c = Agent::started(Program::Ours, "c", &["-data-dir=data"]);
    b.join(&a);
    c.join(&a);
    converge(&[&a, &b, &c]);

    let values: Vec<_> = (0..2000).map(|n| json!({"key": format!("app/{n}"), "value": "x"})).collect();
    a.write("values.json", &json!({"values": values}).to_string());
    let import = format!("kv import {}", a.path("values.json").display());
    let steps = [
        (&a, "event flush all", r#"a event: sent the event 'flush' with "all""#),
        (&a, "services weight -node=b web 7", "a weight-changed: changed the weight from 1 to 7"),
        (&a, &import, "a values-changed: set 'app/*' (2000 changes)"),
        (&b, "kv delete app/7", "b values-changed: deleted 'app/7'"),
        (&b, "query -at-a-time=1 -node=a -node=b deploy v2", "b query: sent the query 'deploy' to a and b"),
    ];
    for (agent, command, line) in steps {
        succeed(agent, command);
        wait_action(&c, line);
    }
    wait_action(&a, r#"b query: sent the query 'deploy' with "v2" to a and b"#);
    reload(&b, &json!({"services": [{"name": "web", "prot": 80}]}));
    wait_action(&c, "b reload-rejected: rejected the new configuration");
    let mut expected = actions(&c);
    // The rolling query adds the outcome on each of its two members.
    assert_eq!(expected.len(), steps.len() + 3, "{expected:#?}");

    c.signal("-INT");
    c.exit_code();
    succeed(&a, "event missed");
    c.start(&[]);
    c.join(&a);
    expected.push("a event: sent the event 'missed'".to_owned());
    wait_action(&c, &expected[steps.len() + 3]);

    let newcomer = Agent::started(Program::Ours, "d", &[]);
    newcomer.join(&a);
    until("the values have arrived", || newcomer.cli("kv", &["get", "app/1"]).status.success().then_some(()));
    succeed(&c, "kv put last x");
    let last = "c values-changed: set 'last'";
    wait_action(&c, last);
    wait_action(&newcomer, last);
    expected.push(last.to_owned());
    assert_eq!(actions(&c), expected);
    assert_eq!(actions(&newcomer), [last]);
}

#[test]
fn readers_see_only_their_keys_and_only_an_admin_sees_payloads() {
    // The hash of "abc".
    let hash = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    let token = json!({"name": "ci", "sha256": hash, "read_value": ["app/*"]});
    let (a, http) = InProcess::with_http("a", json!({"rpc_auth": "admin", "tokens": [token]}));
    let (b, public) = InProcess::with_http("b", json!({"http_addr": "0.0.0.0:0"}));
    b.join(&a);
    for line in ["kv put app/mode hunter2", "kv put db/password hunter2", "event deploy release-7"] {
        succeed(&b, line);
    }

    let words = ["sent the event 'deploy'", "app/mode", "db/password", "release-7", "hunter2"];
    let seen = |text: String| Vec::from_iter(words.into_iter().filter(|word| text.contains(word)));
    for (agent, line) in [(&a, "history -rpc-auth=admin"), (&b, "history")] {
        until("the admin sees all", || (seen(succeed(agent, line)) == words[..4]).then_some(()));
    }
    assert_eq!(seen(succeed(&a, "history -rpc-auth=abc")), words[..2]);
    assert_eq!(seen(send(&http, "GET /v1/history", &["Authorization: Bearer abc"], "").body), words[..2]);
    assert_eq!(seen(get(&public, "/v1/history").body), words[..3]);
}

#[test]
fn service_of_a_member_that_has_left_is_missed_across_a_restart_until_a_prune() {
    let mut a = Agent::started(Program::Ours, "a", &["-data-dir=data"]);
    let [b, mut db] = ["b", "db"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    db.join(&a);
    succeed(&db, "services register -name=postgres -port=5432");
    for agent in [&a, &b] {
        agent.wait_status("db", "alive");
        wait_change(agent, "db", "service-registered");
    }
    let wait_missed = |agent: &Host, is_missed: bool| {
        let has_problem = || run(agent, "status", &["-format=json"]).contains("service-gone");
        until(&format!("{} misses the service: {is_missed}", agent.name), || {
            (has_problem() == is_missed).then_some(())
        });
    };

    db.signal("-INT");
    db.exit_code();
    wait_missed(&a, true);
    wait_missed(&b, true);
    a.signal("-INT");
    a.exit_code();
    a.start(&[]);
    a.join(&b);
    wait_missed(&a, true);

    succeed(&b, "force-leave -prune db");
    wait_missed(&a, false);
    wait_missed(&b, false);
}

/// Waits until the agents miss exactly these services.
fn wait_gone(agents: &[&Host], wanted: &[&str]) {
    for agent in agents {
        until(&format!("{} misses {wanted:?}", agent.name), || {
            let status: Value =
                serde_json::from_slice(&agent.cli("status", &["-format=json"]).stdout).ok()?;
            let gone = status["problem_list"].as_array()?.iter().filter(|it| it["code"] == "service-gone");
            let mut gone = Vec::from_iter(gone.filter_map(|it| it["service"].as_str()));
            gone.sort_unstable();
            (gone == wanted).then_some(())
        });
    }
}

/// Waits until an agent lists exactly these services.
fn wait_services(agent: &Host, wanted: &[&str]) {
    until(&format!("{} lists {wanted:?}", agent.name), || {
        let listed: Vec<Value> =
            serde_json::from_slice(&agent.cli("services", &["-format=json"]).stdout).ok()?;
        listed.iter().map(|it| &it["name"]).eq(wanted).then_some(())
    });
}

#[test]
fn expired_service_is_missed_until_it_returns_or_is_forgotten_but_a_retired_one_is_not() {
    let mut a = Agent::started(Program::Ours, "a", &["-data-dir=data"]);
    let [b, c] = ["b", "c"].map(|name| InProcess::start(name, json!({})));
    let register = |agent: &Host, name: &str| {
        succeed(agent, &format!("services register -name={name} -port=1 -ttl=1h -remove-after=2s"));
    };
    for agent in [&b, &c] {
        agent.join(&a);
        register(agent, "postgres");
    }
    for name in ["cache", "drained"] {
        register(&b, name);
    }
    succeed(&b, "services register -name=retired -port=1 -ttl=1h -remove-after=1h");
    wait_services(&a, &["cache", "drained", "postgres", "retired"]);

    succeed(&b, "drain -service=drained on");
    for name in ["cache", "drained", "postgres", "retired"] {
        succeed(&b, &format!("services fail {name}"));
    }
    succeed(&b, "services deregister retired");
    succeed(&c, "services fail postgres");
    wait_services(&a, &[]);
    wait_gone(&[&a, &b, &c], &["cache", "postgres"]);
    assert_eq!(a.cli("status", &[]).status.code(), Some(2));

    register(&c, "cache");
    wait_services(&a, &["cache"]);
    wait_gone(&[&a, &b, &c], &["postgres"]);
    succeed(&c, "services deregister cache");
    wait_services(&a, &[]);
    wait_gone(&[&a, &b, &c], &["postgres"]);

    a.signal("-INT");
    a.exit_code();
    a.start(&[]);
    a.join(&b);
    wait_gone(&[&a], &["postgres"]);

    succeed(&b, "services forget postgres");
    wait_gone(&[&a, &b, &c], &[]);
}

#[test]
fn registered_service_is_missed_when_its_member_returns_without_it() {
    for signal in ["-KILL", "-INT"] {
        let a = InProcess::start("a", json!({}));
        let mut db = Agent::new(Program::Ours, "db", &["-config-file=config.json"]);
        db.write("config.json", &json!({"services": [{"name": "configured", "port": 1}]}).to_string());
        db.start(&[]);
        db.join(&a);
        for name in ["postgres", "retired"] {
            succeed(&db, &format!("services register -name={name} -port=1"));
        }
        wait_services(&a, &["configured", "postgres", "retired"]);
        succeed(&db, "services deregister retired");
        // No command shows the announced names, so wait for an action that is announced after them.
        succeed(&db, "reload");
        until("the reload", || succeed(&a, "history").contains("reloaded").then_some(()));

        db.signal(signal);
        db.exit_code();
        db.write("config.json", "{}");
        db.start(&[]);
        db.join(&a);
        a.wait_status("db", "alive");
        wait_services(&a, &[]);
        wait_gone(&[&a], &["postgres"]);

        succeed(&db, "services forget postgres");
        wait_gone(&[&a], &[]);
    }
}
