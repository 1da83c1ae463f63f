//! What commands print on a pseudo-terminal, and that a pipe gets none of it.

use std::fs::File;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::fake_agent::output_and_code;
use crate::harness::host::{converge, free_address};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::{KillOnDrop, configured};

/// An address at which no agent listens.
const NO_AGENT: &str = "127.0.0.1:0";

/// Prepares `serf LINE` on a pseudo-terminal without colours. A shell reads the line.
fn script(rpc: &str, line: &str) -> Command {
    let mut script = Command::new("script");
    script.args(["-qefc", &format!("exec '{}' {line}", Program::Ours.path()), "/dev/null"]);
    script.env("SERF_RPC_ADDR", rpc).env("SHELL", "/bin/sh").env("TERM", "xterm").env("NO_COLOR", "1");
    script
}

/// What the terminal shows, followed by the exit code in parentheses.
fn screen_of(script: &mut Command) -> String {
    // `script` may end early if its input ends.
    let mut child =
        script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("`script` is installed");
    let _input = child.stdin.take();
    output_and_code(&child.wait_with_output().expect("it ends")).replace('\r', "")
}

fn screen(rpc: &str, line: &str) -> String {
    screen_of(&mut script(rpc, line))
}

/// Like [`screen`], but both streams go to one pipe.
fn piped(rpc: &str, line: &str) -> String {
    let line = format!("exec '{}' {line} 2>&1", Program::Ours.path());
    output_and_code(
        &Command::new("sh").args(["-c", &line]).env("SERF_RPC_ADDR", rpc).output().expect("it runs"),
    )
}

/// The text with single spaces between its columns.
fn words(text: &str) -> String {
    Vec::from_iter(text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" "))).join("\n")
}

fn wait_screen(agent: &Agent, line: &str, text: &str) -> String {
    until(&format!("`serf {line}` shows {text}"), || {
        Some(words(&screen(&agent.rpc, line))).filter(|screen| screen.contains(text))
    })
}

/// Runs a line whose output goes on, and returns a function that waits for a text in it.
fn follow<'a>(agent: &'a Agent, line: &str) -> impl Fn(&str) + use<'a> {
    let output = File::create(agent.path("screen")).expect("a file");
    let child = script(&agent.rpc, line).stdin(Stdio::piped()).stdout(output).spawn();
    let child = KillOnDrop(child.expect("it starts"));

    move |text| {
        let _running = &child;
        until(text, || agent.read("screen").contains(text).then_some(()));
    }
}

fn run(agent: &Agent, line: &str) {
    let output = piped(&agent.rpc, line);
    assert!(output.ends_with("(0)"), "{line}: {output}");
}

/// A node whose check fails with the output `full`.
fn failing_node(name: &str) -> Agent {
    configured(name, &json!({"checks": [{"name": "disk", "run": "echo full; exit 1", "every": "1s"}]}))
}

/// The check of `a` fails, `b` has a failing service, and `c` is drained.
fn troubled_cluster() -> [Agent; 3] {
    let a = failing_node("a");
    let [b, c] = ["b", "c"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    c.join(&a);
    converge(&[&a, &b, &c]);

    run(&b, "services register -name=web -port=80 -ttl=1h");
    run(&b, "services fail web -note='no database'");
    run(&c, "drain on");
    wait_screen(&a, "members", "3 members: 1 drained, 1 failing, 1 service-failing.");
    [a, b, c]
}

#[test]
fn members_say_what_is_wrong_and_stay_alive_in_a_pipe() {
    let [a, b, c] = &troubled_cluster();
    let [at_a, at_b, at_c] = [a, b, c].map(|agent| &agent.gossip);

    let expected = format!(
        "NAME ADDRESS STATUS REASON TAGS\n\
         a {at_a} failing check 'disk' fails: exit status 1: full failing=disk\n\
         b {at_b} service-failing service 'web' fails: no database\n\
         c {at_c} drained drained=true\n\n\
         3 members: 1 drained, 1 failing, 1 service-failing.\n\
         `serf checks a` shows its checks with their errors.\n\
         `serf drain -node=c off` ends its drain.\n(0)"
    );
    wait_screen(a, "members", &expected);
    let coloured = screen_of(script(&a.rpc, "members").env_remove("NO_COLOR"));
    assert!(coloured.contains("\x1b[31mfailing\x1b[0m") && !coloured.contains("\x1b[32m"), "{coloured}");
    assert_eq!(
        words(&piped(&a.rpc, "members")),
        format!("a {at_a} alive failing=disk\nb {at_b} alive\nc {at_c} alive drained=true\n(0)")
    );

    wait_screen(a, "members -status=failing", "\n2 members: 1 failing, 1 service-failing.\n");
    wait_screen(a, "members -status='failed|drained'", "\n1 member: 1 drained.\n");
    assert_eq!(piped(&a.rpc, "members -status=failing"), "\n(0)");
    assert!(screen(&a.rpc, "members -status=failing >/dev/null").contains("use `serf checks -cluster`"));

    let shows = follow(a, "members -watch");
    shows("Watching since");
    run(b, "services pass web");
    run(b, "drain -service=web on");
    shows("1 service-drained. Last change");
    wait_screen(a, "members -name=b", "`serf drain -node=b -service=web off` ends its drain.");
}

#[test]
fn drain_warns_of_each_service_without_another_instance() {
    let [a, b] = ["a", "b"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    run(&a, "services register -name=web -port=80");
    run(&a, "services register -name=db -port=5432");
    run(&b, "services register -name=web -port=80");
    wait_screen(&a, "services", "2 of 2");

    let warned = |line| {
        let shown = screen(&a.rpc, line);
        assert!(shown.ends_with("(0)"), "{shown}");
        ["db", "web"].map(|name| shown.contains(&format!("'{name}' has no other available instance")))
    };
    assert_eq!(warned("drain -service=web on"), [false, false]);
    assert_eq!(warned("drain on"), [true, false]);
    wait_screen(&a, "services", "1 of 2");
    assert_eq!(warned("drain -node=b"), [false, true]);
    assert_eq!(warned("drain off"), [false, false]);
}

#[test]
fn members_of_hashicorp_agent_say_what_their_tags_have() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let theirs = Agent::started(Program::Go, "theirs", &[]);
    let mut a = failing_node("a");
    a.join(&theirs);

    let shown = wait_screen(&theirs, "members", "\n2 members: 1 alive, 1 failing.\n`serf checks` on a shows");
    assert!(shown.contains(" failing check 'disk' fails failing=disk\n"), "{shown}");
    wait_screen(&theirs, "members -status=failing", "\n1 member: 1 failing.\n");
    for line in ["checks a", "checks -cluster"] {
        assert_eq!(piped(&theirs.rpc, line), "a  -  disk  failing\n(0)");
    }
    assert!(!theirs.log().contains("[ERR]"), "{}", theirs.log());

    run(&a, "leave");
    assert_eq!(a.exit_code(), Some(0));
    wait_screen(&theirs, "checks a", "the status of \"a\" is left\n(1)");
}

#[test]
fn checks_of_the_cluster_are_an_error_before_the_join() {
    let a = InProcess::start("a", json!({"retry_join": [free_address()]}));

    let output = piped(&a.rpc, "checks -cluster -format=json");
    assert!(output.starts_with("Error retrieving the checks: ") && output.ends_with("(1)"), "{output}");
    assert_eq!(piped(&a.rpc, "checks -format=json"), "[]\n(0)");
}

#[test]
fn checks_have_their_errors_and_only_their_own_agent_has_the_output() {
    let [a, b, _c] = &troubled_cluster();
    run(a, "services register -name=api -port=81");

    assert_eq!(words(&piped(&a.rpc, "checks")), "a - disk failing exit status 1: full\na api - passing\n(0)");
    let all = "NODE SERVICE CHECK STATUS REASON\na - disk failing exit status 1\nb web ttl failing no database\n\
               c - - drained\n(0)";
    wait_screen(b, "checks -cluster", all);
    assert_eq!(piped(&a.rpc, "checks b"), "b  web  ttl  failing  no database\n(0)");
    assert!(piped(&a.rpc, "checks d").ends_with("unknown member \"d\": `serf members` lists the names\n(1)"));
}

#[test]
fn doctor_reports_health_on_a_terminal_and_in_its_exit_code_only_on_request() {
    let a = Agent::started(Program::Ours, "a", &[]);
    let has_code = |line: &str, code: &str| {
        until(&format!("`serf {line}` ends with {code}"), || {
            Some(piped(&a.rpc, line)).filter(|it| it.ends_with(code))
        })
    };
    // A late timer on a busy machine is a finding, but a node without peers has no timer.
    let nothing =
        "Nothing to report. There are no members or join addresses; run `serf doctor ADDRESS`.\n(0)";
    assert_eq!(piped(&a.rpc, "doctor -health"), nothing);

    run(&a, "drain on");
    let drained = has_code("doctor -health", "(0)");
    assert!(drained.starts_with(&format!("drained: a ({}): It is drained.", a.gossip)), "{drained}");

    run(&a, "services register -name=web -port=80 -ttl=1h");
    run(&a, "services fail web -note='no database'");
    let shown =
        wait_screen(&a, "doctor", "The check 'ttl' of its service 'web' fails. Last error: no database.");
    assert!(shown.contains("service-unavailable: The service 'web' has no available instance"), "{shown}");
    assert!(shown.contains("\n3 findings.") && shown.ends_with("only with -health.\n(0)"), "{shown}");
    assert_eq!(piped(&a.rpc, "doctor"), nothing);

    let text = has_code("doctor -health -format=json", "(1)");
    let document: Value = serde_json::from_str(text.trim_end_matches("(1)")).expect("JSON");
    let findings = document["findings"].as_array().expect("a list");
    let codes: Vec<_> = findings.iter().map(|finding| &finding["code"]).collect();
    assert_eq!(codes, ["drained", "service-failing", "service-unavailable"]);
    assert_eq!(document["healthy"], false);
}

#[test]
#[cfg(target_os = "linux")]
fn doctor_does_not_deny_its_own_warning_on_a_terminal() {
    let a = Agent::started(Program::Ours, "a", &[]);
    let hidden = std::net::TcpListener::bind("127.9.9.9:0").expect("a free port");
    run(
        &a,
        &format!("services register -name=web -port={}", hidden.local_addr().expect("it is bound").port()),
    );

    assert!(wait_screen(&a, "doctor", "Warning: ").contains("Nothing else to report."));
    assert!(piped(&a.rpc, "doctor").contains("Nothing to report."));
}

#[test]
fn overview_is_for_terminals_and_the_list_of_commands_for_pipes() {
    for (line, code) in [("", "(127)"), ("-h", "(0)"), ("help", "(0)")] {
        let shown = screen(NO_AGENT, line);
        assert!(shown.starts_with("Serfdom ") && shown.ends_with(code), "{shown}");
        assert!(shown.contains("\nEveryday commands:\n  status ") && shown.contains("\nMore:\n"));

        let listed = piped(NO_AGENT, line);
        assert!(listed.starts_with("Usage: serf [--version]") && listed.ends_with(code), "{listed}");
    }

    let error = "There is no command 'memebrs'. Did you mean 'members'?\n";
    assert_eq!(screen(NO_AGENT, "memebrs"), format!("{error}Run `serf help` for all commands.\n(127)"));
    assert!(piped(NO_AGENT, "memebrs").starts_with(&format!("{error}\nUsage: serf [--version]")));
}

#[test]
fn help_is_grouped_and_reaches_a_pager() {
    assert_eq!(screen(NO_AGENT, "agent -h | grep -c '^ Join a cluster:'"), "1\n(0)");
    assert_eq!(screen(NO_AGENT, "-h | grep -c '^Build a cluster:'"), "1\n(0)");
    assert!(piped(NO_AGENT, "-h").contains("\nBuild a cluster:\n    demo  "));
}

#[test]
fn error_in_a_pipe_is_not_followed_by_the_whole_help() {
    for line in ["services -nosuch", "agent -nosuch", "query -timeout=5", "event"] {
        let output = piped(NO_AGENT, line);
        assert!(output.lines().count() <= 6 && output.ends_with("flags and examples.\n(1)"), "{output}");
    }
}

#[test]
fn mistakes_get_a_short_hint_on_a_terminal_only() {
    let a = Agent::started(Program::Ours, "web-1", &["-tag=role=web"]);

    for (line, hint) in [
        ("members --json", "For JSON, write -format=json."),
        ("services -o json", "For JSON, write -format=json."),
        ("version --json", "For JSON, write -format=json."),
        ("agent -json", "For JSON, write -log-format=json."),
        ("members -w", "Did you mean -watch?"),
        ("members -format=yaml", "-format is text or json."),
        ("members -status=faild", "Did you mean 'failed'?"),
        ("members -name=web", "Write -name='.*web.*'."),
        ("members -tag rol=web", "Did you mean 'role'?"),
        ("members -tag role=db", "the tag 'role' has the values web."),
        ("members web-1", "Did you mean -name=web-1?"),
        ("-format=json members", "Flags follow the command: serf members -format=json"),
        ("logs", "Did you mean 'monitor'?"),
        ("tags role=db", "Did you mean -set role=db?"),
        ("tags 'role=a;b'", "Did you mean -set 'role=a;b'?"),
        ("-node=b drain off", "Flags follow the command: serf drain off -node=b"),
        ("force-leave web1", "Did you mean \"web-1\"?"),
        ("rtt", "Run `serf help rtt`"),
        ("rtt nosuch", "`serf members` lists the names"),
        ("monitor -log-level=all", "-log-level is trace"),
        ("kv list", "the key-value store is empty"),
        ("checks", "no checks and no services"),
    ] {
        let (shown, in_pipe) = (screen(&a.rpc, line), piped(&a.rpc, line));
        assert!(shown.contains(hint) && shown.lines().count() <= 6, "{line}: {shown}");
        assert!(!in_pipe.contains(hint), "{line}: {in_pipe}");
        assert_eq!(shown.lines().last(), in_pipe.lines().last(), "exit code of {line}");
    }
}

#[test]
fn leave_with_an_unknown_word_is_rejected_except_in_a_script_for_hashicorps_serf() {
    let [mut a, b] = ["a", "b"].map(|name| Agent::started(Program::Ours, name, &[]));
    b.join(&a);
    converge(&[&a, &b]);

    let shown = screen(&a.rpc, "leave b");
    assert!(shown.ends_with("or `serf force-leave b` if it has failed.\n(1)"), "{shown}");
    for mistake in ["B", "127.0.0.2", "now"] {
        let shown = screen(&a.rpc, &format!("leave {mistake}"));
        assert!(shown.starts_with("Error: this would stop the agent of this node"), "{shown}");
    }
    let shown = piped(&a.rpc, "leave -format=json now");
    assert!(shown.starts_with("Error: this would stop the agent of this node"), "{shown}");
    assert_eq!(a.status_of("a").as_deref(), Some("alive"));

    let warning = "Warning: 'now' is ignored, and the agent of this node stops.";
    assert_eq!(piped(&a.rpc, "leave now"), format!("{warning}\nGraceful leave complete\n(0)"));
    assert_eq!(a.exit_code(), Some(0));
}

#[test]
fn agent_names_the_product_on_a_terminal_only() {
    let a = Agent::started(Program::Ours, "a", &[]);
    assert!(a.log().starts_with("==> Starting Serf agent...\n"), "{}", a.log());

    // The address is taken, so this agent ends by itself.
    let shown = screen(NO_AGENT, &format!("agent -bind={} -rpc-addr={NO_AGENT}", a.gossip));
    let start = concat!("==> Serfdom ", env!("CARGO_PKG_VERSION"), "\n==> Starting Serf agent...\n");
    assert!(shown.starts_with(start), "{shown}");
}

#[test]
fn slips_of_a_query_with_hashicorps_flags_are_rejected_on_a_terminal() {
    let a = InProcess::start("a", json!({}));

    for line in ["query reboot a", "query -tag role= reboot"] {
        let shown = screen(&a.rpc, line);
        assert!(shown.contains("so nothing was done") && shown.ends_with("(1)"), "{line}: {shown}");
    }
}
