//! Commands act on what was typed: doubtful lines, the selector of members, and dry runs. The unit tests of
//! `doubts.rs` try every flag of every command.

use std::process::Command;

use serde_json::{Value, json};

use crate::agents::{KEYS, Program};
use crate::harness::host::{Host, form_cluster};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

/// Nothing can listen here.
const NO_AGENT: &str = "127.0.0.1:0";

/// Runs a line in bash. Returns its exit code, and both streams.
fn shell(rpc: &str, line: &str) -> (Option<i32>, String) {
    let script = format!("exec \"$0\" {line} 2>&1");
    let output =
        Command::new("bash").args(["-c", &script, Program::Ours.path()]).env("SERF_RPC_ADDR", rpc).output();
    let output = output.expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

#[track_caller]
fn assert_prints(agent: &Host, line: &str, code: i32, wanted: &str) {
    let (found, text) = shell(&agent.rpc, line);
    assert!(found == Some(code) && text.contains(wanted), "{line}: {found:?}: {text}");
}

/// `a` and `b` are in rack 1, and have the instances `web` and `web-green`. `c` has only `web-green`.
fn cluster() -> [InProcess; 3] {
    let (blue, green) =
        (json!({"name": "web", "port": 80}), json!({"name": "web", "id": "web-green", "port": 81}));
    let agents = ["a", "b", "c"].map(|name| {
        let (rack, services) = if name == "c" { ("2", json!([green])) } else { ("1", json!([blue, green])) };
        InProcess::start(name, json!({"tags": {"rack": rack}, "services": services, "encrypt_key": KEYS[0]}))
    });
    form_cluster(&[&agents[0], &agents[1], &agents[2]]);
    wait_available(&agents[0], "a a-green b b-green c-green");
    agents
}

fn wait_available(agent: &Host, wanted: &str) {
    until(&format!("{wanted} are available"), || {
        let instances: Vec<Value> =
            serde_json::from_str(&run(agent, "services", "web -format=json").1).ok()?;
        let label = |it: &Value| Some(it["id"].as_str()?.replace("web", it["node"].as_str()?));
        let found = Vec::from_iter(instances.iter().filter(|it| it["available"] == true).filter_map(label));
        (found.join(" ") == wanted).then_some(())
    });
}

#[test]
fn doubtful_line_is_corrected_before_an_agent_is_contacted() {
    for (line, wanted) in [
        ("query reboot -at-a-time=1", "serf query -at-a-time=1 reboot\n"),
        ("query reboot --node web-1", "serf query -node=web-1 reboot\n"),
        ("query reboot '-tag=role=a|b'", "serf query -tag='role=a|b' reboot\n"),
        ("query -at-a-time=1 deploy -timeout=9m", "serf query -at-a-time=1 -timeout=9m deploy\n"),
        (r#"query deploy "it's \$v" -dry"#, r"serf query -dry-run deploy 'it'\''s $v'"),
        (r"query deploy $'\e\n\xff' -node=", r"serf query -node='' deploy $'\x1b\n\xff'"),
        ("query -rpc-auth=secret reboot -early", "serf query -rpc-auth=TOKEN -early reboot\n"),
        ("query reboot -at-a-tme=1", "Did you mean -at-a-time?"),
        ("query reboot -nodes=a", "Did you mean -node?"),
        ("query f -wher=k=1", "serf query -where=k=1 f\n"),
        ("query f -servce web", "serf query -service=web f\n"),
        ("query d -name=n1", "serf query -node=n1 d\n"),
        ("event i -tag=k=1", "serf query -tag=k=1 i\n"),
        ("event j -service=web", "serf query -service=web j\n"),
        ("query reboot -Node=a", "serf query -node=a reboot\n"),
        ("event k -Dry-run", "serf event -dry-run k\n"),
        ("event l -dryrun", "serf event -dry-run l\n"),
        ("event reboot -node=web-1", "An event reaches every member"),
        ("event x -rpc-addr=127.0.0.2:0", "serf event -rpc-addr=127.0.0.2:0 x\n"),
        ("leave now -rpc-addr=127.0.0.2:0", "serf leave -rpc-addr=127.0.0.2:0 now\n"),
        ("force-leave a -prune", "serf force-leave -prune a\n"),
        ("drain -reason -node=b", "-reason has no value"),
        ("drain a b off", "serf drain off -node=a -node=b\n"),
        ("query reboot –dry-run", "Write -dry-run."),
        ("query reboot -ndoe=a", "Did you mean -node?"),
        ("drain -node=a of", "off`.\n\n"),
        ("drain -reason new disk -node=a", "in quotes"),
        ("restart cluster", "serf restart -cluster\n"),
        ("restart a b", "serf restart -node=a -node=b\n"),
    ] {
        let (code, text) = shell(NO_AGENT, line);
        assert!(code == Some(1) && text.contains(wanted) && !text.contains("connecting"), "{line}: {text}");
    }
}

#[test]
fn overrides_and_payloads_with_a_dash_keep_working() {
    let agent = InProcess::start("a", json!({"event_handlers": ["query:echo=cat"]}));
    let overridden =
        format!("members -rpc-addr={NO_AGENT} -format=text -rpc-addr={} -format=json", agent.rpc);

    for (line, wanted) in [
        (overridden.as_str(), "\"members\""),
        ("members -name=b -name=a", "alive"),
        ("members -tag x=1 -tag x=2", "only the last -tag for x counts"),
        ("services register -name=job -port=1 -port=2 -ttl=1m -ttl=1h", "-ttl is repeated"),
        ("event x -coalesce=false", "Coalescing enabled: true"),
        ("event x --tag=v2", "dispatched"),
        ("event x --note=hotfix", "dispatched"),
        ("query -early echo --nodes=3", "'a': --nodes=3\n"),
        ("event x -- -tag=v2", "dispatched"),
        ("event x node=a", "dispatched"),
        ("event x --force", "dispatched"),
        ("query -early echo -5", "'a': -5\n"),
        ("query -early echo tag=v2", "'a': tag=v2\n"),
        ("query -early echo name=a", "'a': name=a\n"),
        ("query -early echo node", "'a': node\n"),
        ("query -early echo node=b", "'a': node=b\n"),
        ("query -early echo -timeout=1s", "'a': -timeout=1s\n"),
        ("query -early echo -mode=fast", "'a': -mode=fast\n"),
        ("query -early echo --", "'a': --\n"),
        ("query -early echo -- -node=b", "'a': -node=b\n"),
        ("query -early -- echo -node=b", "'a': -node=b\n"),
    ] {
        assert_prints(&agent, line, 0, wanted);
    }
}

#[test]
fn name_of_another_member_is_not_ignored() {
    let [a, b, _c] = cluster();
    for line in ["leave b", "leave now B", &format!("leave {}", b.gossip), "tags -set x=1 b"] {
        assert_prints(&a, line, 1, "of this node");
    }
    assert_prints(&a, &format!("keys -install={} b", KEYS[1]), 1, "all members, not just b");

    assert!(a.members().iter().all(|(_, status, tags)| status == "alive" && !tags.contains("x=1")));
}

#[test]
fn drain_changes_every_selected_member_or_none() {
    let [a, _b, _c] = cluster();
    assert_prints(&a, "drain -node=a -node=typo", 1, "-node=typo; no drain was changed");
    assert_prints(&a, "drain -where rack=3 on", 1, "no member matches");
    assert_prints(&a, "drain -where= on", 1, "Error");

    assert_prints(&a, "drain -node=b -node=c", 0, "The member 'b' is drained");
    wait_available(&a, "a a-green");
    assert_prints(&a, "drain off -where rack=2 -format=json", 0, r#""node":"c""#);
    wait_available(&a, "a a-green c-green");
}

#[test]
fn drain_of_several_members_empties_a_service_only_on_purpose() {
    let [a, _b, _c] = cluster();
    for selector in ["-where 'rack=*'", "-node=a -node=b -node=c", "-where 'rack=*' -dry-run"] {
        assert_prints(&a, &format!("drain {selector} on"), 1, "add -allow-outage");
    }
    assert!(a.members().iter().all(|(_, _, tags)| !tags.contains("drained")));

    assert_prints(&a, "drain -where rack=1 on", 0, "The member 'b' is drained");
    wait_available(&a, "c-green");
    assert_prints(&a, "drain -where 'rack=*' -allow-outage on", 0, "The member 'c' is drained");
    assert_prints(&a, "drain -where 'rack=*' off", 0, "The member 'c' is no longer drained");
}

#[test]
fn slips_of_a_query_are_rejected_except_in_a_script_for_hashicorps_serf() {
    let handlers = ["query:job=cat >>$DIR/ran; echo done"];
    let agent = InProcess::start("a", json!({"tags": {"role": "web"}, "event_handlers": handlers}));

    for flag in ["-results", "-at-a-time=1", "-early", "-where role=web", "-dry-run"] {
        assert_prints(&agent, &format!("query {flag} job a"), 1, "put -node=a before the query's name");
        assert_prints(&agent, &format!("query {flag} -tag role= job x"), 1, "write -tag 'role=.*'");
    }

    for line in ["job -- a", "-node=a job a", "job b", "-tag 'role=.*' job c"] {
        assert_prints(&agent, &format!("query -results -timeout=1m {line}"), 0, "done");
    }
    assert_eq!(agent.read("ran"), "a\na\nb\nc\n");

    assert_prints(&agent, "query -timeout=1s job a", 0, "dispatched");
    assert_prints(&agent, "query -timeout=1s -tag role= job x", 0, "Warning: -tag role= has no value");
    until("both have run", || (agent.read("ran") == "a\na\nb\nc\na\nx\n").then_some(()));
}

#[test]
fn drain_of_a_service_names_the_instances_that_stay() {
    let [a, _b, _c] = cluster();
    assert_prints(&a, "drain -service=web on", 0, "still get traffic: 'web-green' on 'a'");
    wait_available(&a, "a-green b b-green c-green");

    assert_prints(&a, "drain -service=web -node=c", 0, "The service 'web-green' on 'c' is drained");
    assert_prints(&a, "drain -service=web -all-instances on", 0, "The service 'web-green' is drained");
    wait_available(&a, "b b-green");
}

#[test]
fn commands_select_the_same_members() {
    let [a, _b, c] = cluster();
    assert_prints(&c, "services register -name=db -port=1", 0, "Registered");
    until("a lists the service", || run(&a, "services", "db").0.then_some(()));

    for (selector, wanted) in
        [("-node=a -node=c", "ac"), ("-where rack=1", "ab"), ("-where rack=1 -node=b", "b")]
    {
        for line in [
            "members {}",
            "query -dry {} x",
            "restart -dry {}",
            "drain -dry -allow-outage {} on",
            "services weight web-green 2 -dry {}",
        ] {
            let (code, text) = shell(&a.rpc, &line.replace("{}", &format!("-format=json {selector}")));
            let found: String = "abc".chars().filter(|name| text.contains(&format!("\"{name}\""))).collect();
            assert_eq!((code, found.as_str()), (Some(0), wanted), "{line} {selector}: {text}");
        }
    }
    let (_, text) = shell(&a.rpc, "members -service=db");
    assert!(text.starts_with("c ") && text.lines().count() == 1, "{text}");
}

#[test]
fn dry_run_shows_the_plan_and_changes_nothing() {
    let [a, _b, _c] = cluster();
    let state = || {
        let info: Value = serde_json::from_str(&shell(&a.rpc, "info -format=json").1).expect("JSON");
        let clocks =
            ["event_time", "query_time"].map(|clock| info["serf"][clock].as_str().expect(clock).to_owned());
        (clocks, shell(&a.rpc, "members"), shell(&a.rpc, "services web -format=json"))
    };
    let before = state();

    for (line, wanted) in [
        ("query -dry-run x", "Would run 'x' on a, b, c\n"),
        ("query -dry-run -at-a-time=3 -service=web x", "Would run 'x' on a, b\nWould then run 'x' on c\n"),
        ("event -dry-run x", "Would send 'x' to a, b, c\n"),
        ("restart -dry-run", "Would restart a\n"),
        ("restart -dry-run -cluster -at-a-time=2", "Would restart b, c\nWould then restart a\n"),
        ("drain -dry-run on", "This node would be drained\n"),
        (
            "drain -dry-run -allow-outage -where 'rack=*' on",
            "the service 'web' has no other available instance",
        ),
        ("services weight web 0 -dry-run", "The service 'web' on 'a' would have the weight 0\n"),
        ("force-leave -dry-run -prune b", "Would mark 'b' as left"),
        ("keys -rotate -exclude=c -dry-run", "Would replace the key on a, b\nWould skip c"),
        (&format!("keys -dry-run -install={}", KEYS[1]), "Would install the key on a, b, c\n"),
    ] {
        assert_prints(&a, line, 0, wanted);
    }
    assert_eq!(state(), before);
}

#[test]
fn every_check_of_a_registration_counts() {
    let agent = InProcess::start("a", json!({}));
    let open = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (closed, open) = (crate::harness::host::free_address(), open.local_addr().expect("it is bound"));
    assert_prints(
        &agent,
        &format!("services register -name=web -port=80 -tcp={closed} -tcp={open}"),
        0,
        "Registered",
    );

    until("one of two checks passes", || {
        let instances: Value = serde_json::from_str(&run(&agent, "services", "web -format=json").1).ok()?;
        let checks = &instances[0]["checks"];
        (checks[0]["status"] == "failing" && checks[1]["status"] == "passing").then_some(())
    });
}
