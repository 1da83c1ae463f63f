//! `serf query -at-a-time` waits for the return of members to service. `tests/integration/guides/deploy.py` tests it under load.

use std::fs::File;
use std::process::Command;

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::harness::host::{Host, converge, form_cluster, free_address};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::{KillOnDrop, other_program, run};

/// An agent whose handler of the query `deploy` runs this script in its directory. `$SERF` is the program, for this agent.
pub(crate) fn deploying(name: &str, script: &str, mut config: Value) -> InProcess {
    let variables = format!("SERF='{}' SERF_RPC_ADDR=$(cat rpc-addr)", Program::Ours.path());
    let run = format!("cd $DIR; export {variables}; touch ran; {script}");
    config["event_handlers"] = json!([{"on": "query:deploy", "run": run}]);

    let agent = InProcess::start(name, config);
    agent.write("rpc-addr", &agent.rpc);
    agent
}

/// Like [`deploying`], for an agent that is killed. Its script has no `$SERF`.
pub(crate) fn deploying_process(name: &str, script: &str, mut config: Value) -> Agent {
    config["event_handlers"] = json!([{"on": "query:deploy", "run": format!("touch ran; {script}")}]);
    let mut agent = Agent::new(Program::Ours, name, &["-config-file=config.json"]);
    agent.write("config.json", &config.to_string().replace("$DIR", "."));
    agent.start(&[]);
    agent
}

pub(crate) fn has_run(agent: &Host) -> bool {
    agent.path("ran").exists()
}

/// The service `web`. Its check fails while the file `down` exists.
fn web(every: &str) -> Value {
    let check = json!({"name": "up", "run": "test ! -e $DIR/down", "every": every, "falls": 1, "rises": 1});
    json!({"services": [{"name": "web", "port": 80, "checks": [check]}]})
}

/// Joins the others to the first agent, and waits until that lists an instance of `web` on each.
fn serve_web(agents: &[&Host]) {
    form_cluster(agents);
    let count = format!("{0} of {0}", agents.len());
    until(&count, || run(agents[0], "services", "list").1.contains(&count).then_some(()));
}

/// Starts `serf query`, with its output in the file `out` of the agent.
pub(crate) fn start_query(agent: &Host, arguments: &str) -> KillOnDrop {
    let out = File::create(agent.path("out")).expect("a file");
    let mut command = Command::new(Program::Ours.path());
    command.args(["query", &format!("-rpc-addr={}", agent.rpc)]).args(arguments.split(' '));
    KillOnDrop(command.stderr(out.try_clone().expect("a file")).stdout(out).spawn().expect("it starts"))
}

pub(crate) fn finish_query(agent: &Host, mut query: KillOnDrop) -> (bool, String) {
    let status = until("the query ends", || query.0.try_wait().expect("a child"));
    (status.success(), agent.read("out"))
}

#[test]
fn next_batch_starts_when_the_failing_check_of_the_last_one_passes_again() {
    let config = json!({"checks": [{"name": "up", "run": "test ! -e $DIR/down", "every": "100ms"}]});
    // The application starts a while after the handler has ended.
    let restart = "touch down; until $SERF members | grep -q failing=up; do sleep 0.1; done; \
                   (sleep 1; rm down) >/dev/null 2>&1 & echo done";
    let a = deploying("a", restart, config.clone());
    let b = deploying("b", &format!("$SERF members -rpc-addr={} -name=a >seen; echo done", a.rpc), config);
    b.join(&a);
    converge(&[&a, &b]);

    let (is_ok, text) = run(&a, "query", "-at-a-time=1 deploy");
    assert!(is_ok && text.ends_with("2 ok, 0 failed, 0 skipped\n"), "{text}");
    assert!(b.read("seen").contains("alive") && !b.read("seen").contains("failing"), "{}", b.read("seen"));
}

#[test]
fn outage_that_no_check_has_noticed_yet_stops_the_rollout() {
    let [a, b] = ["a", "b"].map(|name| deploying(name, "touch down; echo installed", web("1h")));
    serve_web(&[&b, &a]);

    let (is_ok, text) = run(&b, "query", "-service=web -at-a-time=1 -health-timeout=1s deploy");
    let wanted = "[1/2] a failed: not in service after 1s: service 'web': check 'up' fails: exit status 1\n    \
                  | installed\n\
                  [2/2] b skipped: another node is not in service\n\
                  0 ok, 1 failed, 1 skipped\n";
    assert_eq!((is_ok, text.as_str(), has_run(&b)), (false, wanted, false));

    // `a` is still listed as passing, but replaces no other member.
    let (is_ok, text) = run(&b, "query", "-node=b -at-a-time=1 -health-timeout=1s deploy");
    assert!(
        !is_ok && !has_run(&b) && text.contains("out of rotation: a (service 'web': check 'up'"),
        "{text}"
    );

    // The last batch is no exception.
    let (is_ok, text) = run(&b, "query", "-node=b -at-a-time=1 -health-timeout=1s -allow-outage deploy");
    assert!(!is_ok && text.contains("b failed: not in service after 1s"), "{text}");
    assert!(run(&b, "query", "-service=web -at-a-time=1 -health-timeout=0 -allow-outage deploy").0);
}

#[test]
fn failed_handler_that_leaves_a_drain_stops_the_rollout_but_blocks_no_later_one() {
    let script = "test -e fixed || { $SERF drain -service=web on >/dev/null 2>&1; seq 30; exit 3; }; \
                  $SERF drain -service=web off";
    let [a, b] = ["a", "b"].map(|name| deploying(name, script, web("1h")));
    serve_web(&[&b, &a]);

    let (is_ok, text) = run(&b, "query", "-service=web -at-a-time=1 -health-timeout=1s deploy");
    let start = "[1/2] a failed: exit status 3\n    [earlier output is left out]\n    | 11\n";
    assert!(!is_ok && !has_run(&b) && text.starts_with(start), "{text}");
    assert!(text.ends_with("Error: a is not in service after 1s: service 'web' is drained\n"), "{text}");

    [&a, &b].iter().for_each(|agent| agent.write("fixed", ""));
    let (is_ok, text) = run(&b, "query", "-service=web -at-a-time=1 -health-timeout=1h deploy");
    assert!(is_ok && has_run(&b), "{text}");
}

#[test]
fn no_batch_starts_while_a_handler_runs_beyond_its_timeout() {
    let a = deploying("a", "until test -e go; do sleep 0.1; done", web("1h"));
    let b = deploying("b", "", web("1h"));
    serve_web(&[&b, &a]);

    let (is_ok, text) = run(&b, "query", "-service=web -at-a-time=1 -timeout=2s -health-timeout=1s deploy");
    assert!(!is_ok && !has_run(&b), "{text}");
    assert!(text.ends_with("Error: the handler of a has not ended after another 1s\n"), "{text}");

    let query = start_query(&b, "-service=web -at-a-time=1 -timeout=2s -health-timeout=1h deploy");
    until("the timeout", || b.read("out").contains("a failed: the handler still runs").then_some(()));
    a.write("go", "");
    let (_, text) = finish_query(&b, query);
    assert!(has_run(&b), "{text}");
}

#[test]
fn member_of_an_earlier_batch_that_fails_later_stops_the_rollout() {
    let a = deploying("a", "", web("100ms"));
    let b = deploying("b", "until test -e go; do sleep 0.1; done", web("100ms"));
    let c = deploying("c", "", web("100ms"));
    serve_web(&[&c, &a, &b]);

    let query = start_query(&c, "-service=web -at-a-time=1 -health-timeout=1s deploy");
    until("b runs", || has_run(&b).then_some(()));
    a.write("down", "");
    until("a fails", || run(&c, "services", "list").1.contains("2 of 3").then_some(()));
    b.write("go", "");

    let (is_ok, text) = finish_query(&c, query);
    assert!(!is_ok && !has_run(&c) && text.contains("2 ok, 0 failed, 1 skipped\n"), "{text}");
    assert!(text.contains("not in service after 1s: a: service 'web': check 'up' fails"), "{text}");
}

#[test]
fn rollout_goes_on_after_a_restart_of_its_own_agent() {
    let mut a = deploying_process("a", "touch down; echo installed", web("1h"));
    let b = deploying("b", "", web("1h"));
    serve_web(&[&a, &b]);

    let query = start_query(&a, "-service=web -at-a-time=1 deploy");
    until("a runs", || has_run(&a).then_some(()));
    a.wait_log("script output: installed");
    // The handler has ended, and this request follows its response.
    a.members();
    a.kill();
    std::fs::remove_file(a.path("down")).expect("a file");
    a.start(&[&format!("-retry-join={}", b.gossip)]);

    let (is_ok, text) = finish_query(&a, query);
    assert!(is_ok && text.ends_with("2 ok, 0 failed, 0 skipped\n"), "{text}");
}

#[test]
fn selectors_select_no_member_before_the_agent_has_joined() {
    let a = deploying("a", "", json!({"tags": {"role": "web"}, "retry_join": [free_address()]}));

    for mode in ["-at-a-time=1", "-results", "-early"] {
        let (is_ok, text) = run(&a, "query", &format!("-where role=web {mode} deploy"));
        assert!(!is_ok && !has_run(&a) && text.contains("has found no other member yet"), "{mode}: {text}");
    }

    for arguments in
        ["-at-a-time=1", "-at-a-time=1 -node=a", "-at-a-time=1 -tag=role=web", "-results -tag=role=web"]
    {
        let (is_ok, text) = run(&a, "query", &format!("{arguments} deploy"));
        assert!(
            !is_ok && !has_run(&a) && text.contains("has found no other member yet"),
            "{arguments}: {text}"
        );
    }
}

/// Two servers of `web`. `a` is healthy and `b` is broken.
fn one_of_two_broken(script: &str) -> [InProcess; 2] {
    let [a, b] = ["a", "b"].map(|name| deploying(name, script, web("100ms")));
    serve_web(&[&a, &b]);

    b.write("down", "");
    until("b fails", || run(&a, "services", "list").1.contains("1 of 2").then_some(()));
    [a, b]
}

#[test]
fn query_that_a_drained_member_holds_up_warns_once() {
    let [a, b] = ["a", "b"].map(|name| deploying(name, "", web("100ms")));
    serve_web(&[&a, &b]);
    b.drain();
    until("b is drained", || run(&a, "services", "list").1.contains("1 of 2").then_some(()));

    let (is_ok, text) = run(&a, "query", "-at-a-time=1 -health-timeout=1s deploy");
    assert!(!is_ok && !has_run(&a), "{text}");
    assert_eq!(
        text.matches("If the handler does not interrupt any service, add -allow-outage").count(),
        1,
        "{text}"
    );

    assert!(run(&a, "query", "-at-a-time=1 -allow-outage deploy").0 && has_run(&a));
}

#[test]
fn rollout_stops_before_the_last_healthy_server() {
    let [a, b] = one_of_two_broken("");
    let error = "Error: a is the last healthy member of the service 'web'; out of rotation: b (failing). \
                 Repair the other members, or add -allow-outage\n";

    for size in [1, 2] {
        let (is_ok, text) =
            run(&a, "query", &format!("-service=web -at-a-time={size} -health-timeout=1s deploy"));
        assert!(!is_ok && has_run(&b) && !has_run(&a), "{text}");
        assert!(text.starts_with("[1/2] b ok") && text.contains("[2/2] a skipped"), "{text}");
        assert!(text.ends_with(error), "{text}");
    }

    // The broken server counts although it is not selected.
    let (is_ok, text) = run(&a, "query", "-node=a -at-a-time=1 -health-timeout=0 deploy");
    assert!(!is_ok && !has_run(&a) && text.ends_with(error), "{text}");

    let (is_ok, text) = run(&a, "query", "-service=web -at-a-time=1 -allow-outage deploy");
    assert!(is_ok && has_run(&a) && text.starts_with("[1/2] b ok"), "{text}");
}

#[test]
fn last_healthy_server_goes_when_the_broken_one_has_recovered() {
    let [a, b] = one_of_two_broken("");

    let query = start_query(&a, "-service=web -at-a-time=2 -health-timeout=1h deploy");
    until("b is reported", || a.read("out").contains("[1/2] b ok").then_some(()));
    assert!(!has_run(&a));
    std::fs::remove_file(b.path("down")).expect("a file");

    let (is_ok, text) = finish_query(&a, query);
    assert!(is_ok && text.ends_with("2 ok, 0 failed, 0 skipped\n"), "{text}");
}

#[test]
fn batch_as_large_as_the_selection_leaves_one_member_in_service() {
    let [a, b] = ["a", "b"].map(|name| deploying(name, "exit 3", json!({})));
    form_cluster(&[&a, &b]);

    let (is_ok, text) = run(&a, "query", "-at-a-time=2 -stop-on-failure deploy");
    assert!(!is_ok && has_run(&a) && !has_run(&b), "{text}");
}

#[test]
fn selection_by_tags_leaves_one_member_in_service_although_the_services_differ() {
    let config = |name: &str| json!({"tags": {"role": "app"}, "services": [{"name": name, "port": 80}]});
    let [a, b] = ["a", "b"].map(|name| deploying(name, "exit 3", config(name)));
    form_cluster(&[&a, &b]);
    until("both serve", || (run(&a, "services", "list").1.matches("1 of 1").count() == 2).then_some(()));

    for selector in ["-where=role=app", "-tag=role=app"] {
        let (is_ok, text) = run(&a, "query", &format!("{selector} -at-a-time=2 -stop-on-failure deploy"));
        assert!(!is_ok && has_run(&a) && !has_run(&b), "{selector}: {text}");
    }
}

#[test]
fn only_server_is_deployed_with_a_warning() {
    let a = deploying("a", "", web("100ms"));
    until("a serves", || run(&a, "services", "list").1.contains("1 of 1").then_some(()));

    let (is_ok, text) = run(&a, "query", "-service=web -at-a-time=1 deploy");
    assert!(is_ok && text.contains("Warning: no other member can replace a in the service 'web'"), "{text}");
}

#[test]
fn reboot_waits_for_a_new_run_of_the_agent() {
    let mut b = deploying_process("b", "kill -TERM $$", web("1h"));
    let a = deploying("a", "exit 3", web("1h"));
    serve_web(&[&a, &b]);

    // The command's own node goes last.
    let (is_ok, text) = run(&a, "query", "-service=web -at-a-time=1 -reboot -reboot-timeout=1s deploy");
    let failure = "[1/2] b failed: not restarted after 1s: its agent has not stopped\n";
    assert!(!is_ok && !has_run(&a) && text.starts_with(failure), "{text}");

    std::fs::remove_file(b.path("ran")).expect("a file");
    let query = start_query(&a, "-service=web -at-a-time=1 -reboot deploy");
    until("b runs", || has_run(&b).then_some(()));
    b.kill();
    assert!(!has_run(&a));
    b.start(&[&format!("-retry-join={}", a.gossip)]);

    let (is_ok, text) = finish_query(&a, query);
    assert!(!is_ok && text.starts_with("[1/2] b ok") && text.contains("a failed: exit status 3"), "{text}");
}

#[test]
fn reboot_waits_until_a_hashicorp_member_was_gone_and_is_back() {
    let a = InProcess::start("a", json!({}));
    let mut b = Agent::started(other_program(), "b", &["-event-handler=query=touch ran; echo rebooting"]);
    form_cluster(&[&a, &b]);

    let query = start_query(&a, "-node=b -at-a-time=1 -reboot deploy");
    until("b runs", || has_run(&b).then_some(()));
    b.signal("-INT");
    b.exit_code();
    assert!(!a.read("out").contains("[1/1]"), "{}", a.read("out"));
    b.start(&[&format!("-retry-join={}", a.gossip)]);

    let (is_ok, text) = finish_query(&a, query);
    assert!(is_ok && text.contains("[1/1] b ok"), "{text}");
}

#[test]
fn flags_of_a_deploy_are_rejected_without_their_mode() {
    let a = deploying("a", "", json!({}));

    for (arguments, error) in [
        ("-reboot", "-reboot needs -at-a-time"),
        ("-allow-outage", "-allow-outage needs -at-a-time"),
        ("-at-a-time=1 -reboot-timeout=1m", "-reboot-timeout needs -reboot"),
        ("-at-a-time=1 -reboot -reboot-timeout=0", "-reboot-timeout is not positive"),
    ] {
        let (is_ok, text) = run(&a, "query", &format!("{arguments} deploy"));
        assert!(!is_ok && !has_run(&a) && text.contains(error), "{arguments}: {text}");
    }
}
