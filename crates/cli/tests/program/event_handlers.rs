//! Event handlers: order, environment, input, output and timeouts.

use serde_json::json;

use crate::agents::{Agent, Program};
use crate::harness::host::Host;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::kv::kv;

/// An agent with a configuration file, not yet started.
fn configured(name: &str, config: &str, flags: &[&str]) -> Agent {
    let agent = Agent::new(Program::Ours, name, &[&["-config-file=config.json"], flags].concat());
    agent.write("config.json", config);
    agent
}

fn started(name: &str, config: &str, flags: &[&str]) -> Agent {
    let mut agent = configured(name, config, flags);
    agent.start(&[]);
    agent
}

fn fire(agent: &Host, name: &str, payload: &str) {
    let out = agent.cli("event", &["-coalesce=false", name, payload]);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stdout));
}

fn wait_for(agent: &Host, file: &str, content: &str) {
    until(&format!("{file} is {content:?}"), || (agent.read(file) == content).then_some(()));
}

/// Waits until the file exists and is not empty.
fn wait_for_file(agent: &Host, file: &str) {
    until(&format!("{file} is there"), || (!agent.read(file).is_empty()).then_some(()));
}

/// A script that creates the file `begun`, then runs until the test creates `gate` or removes the directory.
const HANGS: &str =
    "echo yes >begun; while [ ! -e gate ] && [ -e begun ]; do sleep 0.05; done; echo hang >>runs";

#[test]
fn reload_with_an_invalid_handler_keeps_the_old_ones() {
    let agent = started(
        "reloaded",
        r#"{"event_handlers": ["user=echo file >>runs"]}"#,
        &["-event-handler=user=echo flag >>runs"],
    );
    fire(&agent, "e", "");
    wait_for(&agent, "runs", "file\nflag\n");
    agent.write("config.json", r#"{"event_handlers": ["user=echo newest >>runs", "usr=x"]}"#);
    agent.signal("-HUP");
    agent.wait_log(
        "==> Invalid event script: Event 'usr' invoking 'x'\n    \
         (config.json:1:48: 'event_handlers[1]': did you mean 'user'?)\n==> Failed to reload configs\n",
    );
    fire(&agent, "e", "");
    wait_for(&agent, "runs", "file\nflag\nfile\nflag\n");
}

#[test]
fn invalid_handler_prevents_start_and_is_located() {
    let mut agent = configured("wrong", "{}", &["-event-handler=A=1 ./x"]);
    agent.spawn(&[]);
    assert_eq!(agent.exit_code(), Some(1));
    let log = agent.log();
    let want =
        "==> Invalid event script: Event 'A' invoking '1 ./x'\n    (-event-handler: events are '*' and ";
    assert!(log.starts_with(want) && log.contains("as in '*=COMMAND'"), "{log}");
}

#[test]
fn hung_handler_blocks_others_until_patience_expires() {
    let handlers = json!([format!("user:hang=cd $DIR; {HANGS}"), "user:next=echo next >>$DIR/runs"]);
    let [strict, patient, hasty] = ["1h", "1s", "0s"].map(|wait| {
        InProcess::start("waiting", json!({"event_handler_patience": wait, "event_handlers": handlers}))
    });
    for agent in [&strict, &patient, &hasty] {
        fire(agent, "hang", "");
        wait_for_file(agent, "begun");
        fire(agent, "next", "");
        fire(agent, "hang", "");
    }
    wait_for(&hasty, "runs", "next\n");
    wait_for(&patient, "runs", "next\n");
    patient.wait_log(
        "sleep 0.05; done; echo hang >>runs' is still running: other scripts no longer wait for it",
    );
    // A hung handler does not block RPC.
    assert!(strict.cli("members", &[]).status.success());
    assert_eq!(strict.read("runs"), "");
    for (agent, runs) in
        [(&strict, "hang\nnext\nhang\n"), (&patient, "next\nhang\nhang\n"), (&hasty, "next\nhang\nhang\n")]
    {
        agent.write("gate", "");
        wait_for(agent, "runs", runs);
    }
    strict.wait_log("slow, execution exceeding 1s");
}

#[test]
fn slow_handler_is_killed_after_timeout() {
    let handlers = ["user:hang=sleep 1000 & sleep 1000", "user:next=echo next >>$DIR/runs"];
    let agent =
        InProcess::start("bounded", json!({"event_handler_timeout": "1s", "event_handlers": handlers}));
    fire(&agent, "hang", "");
    // On a slow machine the timeout may kill this handler as well, so retry.
    until("the next has run", || {
        fire(&agent, "next", "");
        agent.read("runs").contains("next\n").then_some(())
    });
    agent.wait_log("[ERR] agent: script 'sleep 1000 & sleep 1000' timed out, terminating it");
    agent.wait_log("[ERR] agent: Error invoking script 'sleep 1000 & sleep 1000': signal: terminated");
}

#[test]
fn handlers_receive_events_as_json_if_configured() {
    let handlers = [
        r#"user=cd $DIR; [ "$SERF_EVENT_JSON" = 1 ] && cat >user.new && mv user.new user"#,
        "member-join=cd $DIR; cat >join.new && mv join.new join",
    ];
    let settings =
        json!({"event_handler_json": true, "tags": {"a.b": "x", "a-b": "y"}, "event_handlers": handlers});
    let agent = InProcess::start("structured", settings);
    fire(&agent, "deploy", "v\t1");
    for file in ["user", "join"] {
        wait_for_file(&agent, file);
    }
    let json = |file: &str| -> serde_json::Value {
        let line = agent.read(file);
        assert_eq!(line.lines().count(), 1);
        serde_json::from_str(&line).expect("it is JSON")
    };
    let own = serde_json::json!({"name": "structured", "tags": {"a-b": "y", "a.b": "x"}});
    assert_eq!(
        json("user"),
        serde_json::json!({"event": "user", "self": own, "name": "deploy", "ltime": 1, "coalesce": false,
            "payload": "v\t1", "payload_base64": "dgkx"})
    );
    let join = json("join");
    assert_eq!((&join["event"], &join["self"]), (&"member-join".into(), &own));
    assert_eq!(
        (&join["members"][0]["addr"], &join["members"][0]["tags"]),
        (&agent.gossip.as_str().into(), &own["tags"])
    );
}

#[test]
fn first_handler_responds_to_a_query() {
    let handlers = ["query=printf 'to '; cat", "query=echo second"];
    let agent = InProcess::start("asked", json!({"event_handlers": handlers}));
    // On a slow machine the response may miss the timeout, so retry.
    until("there is a response", || {
        let out = agent.cli("query", &["-timeout=500ms", "load", "the question"]);
        String::from_utf8_lossy(&out.stdout).contains("from 'asked': to the question\n").then_some(())
    });
    agent.wait_log("[WARN] agent: Failed to respond to query 'query: load': response already sent");
}

#[test]
fn handlers_outlive_the_agent_and_the_last_one_gets_its_input() {
    let mut agent = started(
        "mortal",
        &format!(
            r#"{{"event_handler_patience": "0s", "event_handlers": ["user={HANGS}", "member-leave=cat >left"]}}"#
        ),
        &[],
    );
    fire(&agent, "e", "");
    wait_for_file(&agent, "begun");
    agent.signal("-INT");
    assert_eq!(agent.exit_code(), Some(0), "it does not wait for scripts");
    let (host, _) = agent.gossip.split_once(':').expect("host and port");
    wait_for(&agent, "left", &format!("mortal\t{host}\t\t\n"));
    assert_eq!(agent.read("runs"), "");
    agent.write("gate", "");
    wait_for(&agent, "runs", "hang\n");
}

#[test]
fn handler_has_no_timeout_and_can_print_while_the_agent_shuts_down() {
    // The handler stops the agent. The template's command delays the exit beyond the handler's timeout, and then
    // until the handler has printed.
    let until = |file| format!("while [ ! -e {file} ] && [ -e updating ]; do sleep 0.05; done");
    let then = format!("echo yes >updating; {}; sleep 3; touch late; {}", until("stopping"), until("begun"));
    let handler = format!("user=kill $PPID; touch stopping; {}; echo output; {HANGS}", until("late"));
    let config = serde_json::json!({
        "event_handler_timeout": "2s",
        "event_handlers": [handler],
        "templates": [{"from": "template", "to": "file", "then": then}],
    });
    let mut agent = configured("stopping", &config.to_string(), &[]);
    agent.write("template", "text");
    agent.start(&[]);
    wait_for_file(&agent, "updating");
    agent.cli("event", &["-coalesce=false", "e"]);
    agent.exit_code();
    assert!(!agent.log().contains("timed out"), "{}", agent.log());
    agent.write("gate", "");
    wait_for(&agent, "runs", "hang\n");
}

#[test]
fn message_of_the_shell_is_logged_for_a_script_that_is_not_executable() {
    let agent = started("careless", r#"{"event_handlers": ["user=./config.json"]}"#, &[]);
    fire(&agent, "e", "");
    agent.wait_log("[ERR] agent: Error invoking script './config.json': exit status 126");
    agent.wait_log("[ERR] agent: script './config.json' cannot run a command: ");
}

#[test]
fn excessive_handler_output_is_truncated() {
    let handler = r"user=head -c 30000000 /dev/zero | tr '\0' x; printf '\033[31mEND'";
    let agent = InProcess::start("drowned", json!({"event_handlers": [handler]}));
    fire(&agent, "e", "");
    agent.wait_log("generated 30000008 bytes of output, truncated to 8192");
    assert!(agent.log().contains("xxxxx\\x1b[31mEND\n"), "the end is logged, and harmless for a terminal");
}

/// A background process keeps the output open, so the run continues after its shell has exited.
#[test]
#[cfg(target_os = "linux")]
fn exited_shell_is_reaped_while_its_output_is_open() {
    let agent = started(
        "reaping",
        r#"{"event_handlers": ["user:fork=while [ ! -e gate ] && [ -e runs ]; do sleep 0.05; done & echo $$ >shell"]}"#,
        &[],
    );
    agent.write("runs", "");
    fire(&agent, "fork", "");
    let shell =
        until("the shell has written its process id", || agent.read("shell").trim().parse::<u32>().ok());
    until("nothing is left of it", || {
        (!std::path::Path::new(&format!("/proc/{shell}")).exists()).then_some(())
    });
    agent.write("gate", "");
}

/// A script that appends its variables and its input to the file `runs`.
const RECORDS: &str = r#"(echo "$SERF_EVENT $SERF_KV_PREFIX $SERF_KV_INITIAL"; cat) >>runs"#;

#[test]
fn handler_for_values_runs_after_the_catch_up_and_then_for_merged_changes() {
    let seed = InProcess::start("seed", json!({}));
    let waits =
        format!("kv:app/=cd $DIR; {RECORDS}; while [ ! -e gate ] && [ -e runs ]; do sleep 0.05; done");
    let config =
        json!({"event_handlers": [waits, "*=echo $SERF_EVENT >>$DIR/all"], "retry_join": [seed.gossip]});

    kv(&seed, &["put", "app/a", "$(touch x)\n"]);
    kv(&seed, &["put", "other", "1"]);

    let agent = InProcess::start("late", config);
    let first = "kv app/ 1\nput\tapp/a\t$(touch x)\\n\n";
    wait_for(&agent, "runs", first);

    for change in [&["put", "app/b", "1"][..], &["put", "app/b", "2"], &["delete", "app/a"]] {
        kv(&agent, change);
    }
    agent.write("gate", "");
    wait_for(&agent, "runs", &format!("{first}kv app/ 0\ndelete\tapp/a\nput\tapp/b\t2\n"));

    fire(&agent, "e", "");
    until("the other handler has run", || agent.read("all").contains("user").then_some(()));
    assert!(!agent.read("all").contains("kv"), "{}", agent.read("all"));
}

/// An agent whose handler has had its first run. While the file `broken` exists, it notes its input in `failures`, and
/// then runs `failure`.
fn with_breakable_handler(failure: &str, timeout: &str) -> InProcess {
    let handler = format!("kv=cd $DIR; if [ -e broken ]; then cat >>failures; {failure}; fi; {RECORDS}");
    let config =
        json!({"data_dir": "$DIR/data", "event_handlers": [handler], "event_handler_timeout": timeout});
    let agent = InProcess::start("a", config);
    wait_for(&agent, "runs", "kv  1\n");
    agent
}

#[test]
fn failed_run_for_values_is_repeated_without_a_new_change() {
    let agent = with_breakable_handler("rm broken; exit 1", "1h");
    agent.write("broken", "");
    kv(&agent, &["put", "a", "1"]);
    let repeated = "kv  1\nkv  0\nput\ta\t1\n";
    wait_for(&agent, "runs", repeated);
    assert_eq!(agent.read("failures"), "put\ta\t1\n");

    kv(&agent, &["put", "b", "2"]);
    wait_for(&agent, "runs", &format!("{repeated}kv  0\nput\tb\t2\n"));
}

#[test]
fn changes_wait_for_the_next_one_after_three_more_tries_or_a_timeout() {
    for (failure, timeout, runs) in [("exit 1", "1h", 4), ("sleep 1000", "10s", 1)] {
        let agent = with_breakable_handler(failure, timeout);
        agent.write("broken", "");
        kv(&agent, &["put", "a", "1"]);
        agent.wait_log("runs again with the next change");
        assert_eq!(agent.read("failures"), "put\ta\t1\n".repeat(runs), "{failure}");

        std::fs::remove_file(agent.path("broken")).expect("the file exists");
        kv(&agent, &["put", "b", "2"]);
        wait_for(&agent, "runs", "kv  1\nkv  0\nput\ta\t1\nput\tb\t2\n");
    }
}

#[test]
fn reload_repeats_a_failed_run_for_values() {
    let handler = format!("kv=[ ! -e broken ] || sleep 1000; {RECORDS}");
    let config = json!({"event_handlers": [handler], "event_handler_timeout": "10s"});
    let agent = started("a", &config.to_string(), &["-data-dir=data"]);
    wait_for(&agent, "runs", "kv  1\n");
    agent.write("broken", "");
    kv(&agent, &["put", "a", "1"]);
    agent.wait_log("runs again with the next change or reload");

    std::fs::remove_file(agent.path("broken")).expect("the file exists");
    agent.signal("-HUP");
    wait_for(&agent, "runs", "kv  1\nkv  0\nput\ta\t1\n");
}

#[test]
fn reload_runs_only_the_added_handler_for_values() {
    let kept = format!("kv:a={RECORDS}");
    let agent =
        started("a", &json!({"event_handlers": [kept, "kv=cat >>removed"]}).to_string(), &["-data-dir=data"]);
    wait_for(&agent, "runs", "kv a 1\n");
    kv(&agent, &["put", "b", "1"]);
    wait_for(&agent, "removed", "put\tb\t1\n");

    let config = json!({"event_handlers": [kept, "kv:b=cat >added"], "event_handler_json": true});
    agent.write("config.json", &config.to_string());
    agent.signal("-HUP");
    let node = r#""self":{"name":"a","tags":{}}}"#;
    let added = r#"{"event":"kv","prefix":"b","initial":true,"values":[{"key":"b","value":"1"}]"#;
    wait_for(&agent, "added", &format!("{added},{node}\n"));

    kv(&agent, &["put", "a", "2"]);
    let changed = r#"{"event":"kv","prefix":"a","initial":false,"values":[{"key":"a","value":"2"}]"#;
    wait_for(&agent, "runs", &format!("kv a 1\nkv a 0\n{changed},{node}\n"));
    assert_eq!(agent.read("removed"), "put\tb\t1\n");
}

#[test]
fn handler_for_values_receives_all_of_them_when_the_node_gets_the_tags_of_where() {
    let run = format!("cd $DIR; {RECORDS}");
    let config = json!({"event_handlers": [{"on": "kv", "where": {"role": "web"}, "run": run}]});
    let agent = InProcess::start("a", config);
    kv(&agent, &["put", "a", "1"]);
    agent.wait_log("'where' does not match");
    assert_eq!(agent.read("runs"), "");

    assert!(agent.cli("tags", &["-set", "role=web"]).status.success());
    wait_for(&agent, "runs", "kv  1\nput\ta\t1\n");
}

#[test]
fn handler_for_values_does_not_act_on_the_outdated_data_directory() {
    let mut seed = started("seed", r#"{"data_dir": "data"}"#, &[]);
    let config =
        json!({"event_handlers": [format!("kv={RECORDS}")], "data_dir": "data", "retry_join": [seed.gossip]});
    kv(&seed, &["put", "k", "old"]);
    let mut agent = started("a", &config.to_string(), &[]);
    wait_for(&agent, "runs", "kv  1\nput\tk\told\n");
    kv(&agent, &["put", "own", "1"]);
    wait_for(&agent, "runs", "kv  1\nput\tk\told\nkv  0\nput\town\t1\n");

    agent.kill();
    seed.kill();
    agent.write("runs", "");
    agent.start(&[]);
    assert_eq!(kv(&agent, &["list"]), "k\told\nown\t1\n", "clients can read the data directory");

    agent.kill();
    seed.start(&[]);
    kv(&seed, &["put", "k", "new"]);
    agent.start(&[]);
    wait_for(&agent, "runs", "kv  1\nput\tk\tnew\nput\town\t1\n");
}
