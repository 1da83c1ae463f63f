//! Templates and the files that they write. `tests/integration/discovery/files.py` has the cases that need root.

mod failures;
mod subscriptions;

use std::fs;
use std::os::unix::fs::symlink;

use serde_json::json;

use crate::agents::{Agent, KEYS, Program};
use crate::harness::host::Host;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

/// An agent whose directory has the template `in`, which renders as `node`.
fn agent() -> InProcess {
    let agent = InProcess::start("node", json!({}));
    agent.write("in", "{{ node.name }}");
    agent
}

/// Runs `serf render -once`. Returns its standard output, or its error.
fn render(agent: &Host, to: &str, flags: &[&str]) -> Result<String, String> {
    let (from, to) = (agent.path("in").display().to_string(), format!("-to={}", agent.path(to).display()));
    let out = agent.cli("render", &[&["-once", &to], flags, &[&from]].concat());

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if out.status.success() { Ok(text(&out.stdout)) } else { Err(text(&out.stderr)) }
}

fn hidden_files(agent: &Host) -> Vec<String> {
    let entries = fs::read_dir(agent.path("")).expect("a directory").flatten();
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name.starts_with('.')).collect()
}

#[test]
fn dangling_link_gets_its_file() {
    let agent = agent();
    symlink("second", agent.path("first")).expect("linked");
    symlink("real", agent.path("second")).expect("linked");

    render(&agent, "first", &["-then=true"]).expect("written");
    assert_eq!(agent.read("real"), "node");
    assert!(agent.path("first").is_symlink() && agent.path("second").is_symlink());
    assert_eq!(hidden_files(&agent), [""; 0]);
}

#[test]
fn all_hard_links_get_the_new_content() {
    let agent = agent();
    agent.write("out", "old and longer");
    fs::hard_link(agent.path("out"), agent.path("other")).expect("linked");

    render(&agent, "out", &[]).expect("written");
    assert_eq!([agent.read("out"), agent.read("other")], ["node", "node"]);
}

#[test]
fn longest_name_is_checked_and_written_and_its_failed_command_is_repeated() {
    let (agent, name) = (agent(), "é".repeat(125) + ".conf");
    let check = r#"-check=case "$SERF_FILE" in *.conf) ;; *) exit 1 ;; esac"#;

    assert!(
        render(&agent, &name, &[check, "-then=false"]).is_err_and(|error| error.contains("'then' failed"))
    );
    assert_eq!(agent.read(&name), "node");
    assert!(render(&agent, &name, &["-then=true"]).is_ok_and(|out| out.starts_with("updated")));
    assert!(render(&agent, &name, &["-then=true"]).is_ok_and(|out| out.contains("up to date")));
}

#[test]
fn standard_output_can_be_the_target() {
    let agent = agent();
    let out = render(&agent, "/dev/stdout", &[r#"-check=grep -q node "$SERF_FILE""#]);
    assert_eq!(out.as_deref(), Ok("nodeupdated /dev/stdout\n"));
}

#[test]
fn candidate_has_the_extension_but_is_hidden_from_patterns() {
    let agent = agent();
    agent.write("site.conf", "old");

    let check = r#"-check=cd "${SERF_FILE%/*}" && echo "${SERF_FILE##*.}" *.conf >seen"#;
    render(&agent, "site.conf", &[check]).expect("written");
    assert_eq!(agent.read("seen"), "conf site.conf\n");
}

#[test]
fn candidate_of_a_killed_agent_is_removed_at_the_next_start() {
    let mut agent = Agent::new(Program::Ours, "node", &["-config-file=config.json"]);
    let check = "test -e killed || { touch killed; kill -9 $PPID; }";
    let template = json!({"from": "in", "to": "out", "check": check, "wait": "1ms"});
    agent.write("config.json", &json!({"templates": [template]}).to_string());
    agent.write("in", "{{ node.name }}");

    agent.spawn(&[]);
    assert_eq!(agent.exit_code(), None);
    assert_eq!(hidden_files(&agent).len(), 1);

    agent.write(".out.serf-new-1", "of an update without a check");
    agent.start(&[]);
    until("the file is written", || (agent.read("out") == "node").then_some(()));
    assert_eq!(hidden_files(&agent), [""; 0]);
}

#[test]
fn candidate_of_a_running_process_stays() {
    let agent = agent();
    let (serf, directory) = (Program::Ours.path(), agent.path(""));
    let second =
        format!("-check=cd {directory:?} && {serf:?} render -rpc-addr={} -once -to=out in", agent.rpc);
    render(&agent, "out", &[&second]).expect("both processes succeed");
}

#[test]
fn temporary_files_of_keyring_and_tags_are_removed_at_the_start() {
    let mut agent = Agent::new(Program::Ours, "node", &["-keyring-file=keys", "-tags-file=tags"]);
    agent.write("keys", &json!([KEYS[0]]).to_string());
    let leftovers = ["keys.tmp.4711", "tags.tmp.4711"];
    for name in leftovers {
        agent.write(name, "");
    }

    agent.start(&[]);
    assert_eq!(leftovers.map(|name| agent.path(name).exists()), [false, false]);
}

#[test]
fn each_limit_is_named_in_its_error() {
    let agent = agent();
    let brackets = format!("{{{{ {}1{} }}}}", "(".repeat(200), ")".repeat(200));
    let arguments = format!("{{{{ range({}) }}}}", "1,".repeat(2002));
    for (text, message) in [
        (
            "{% set n = namespace(s='x') %}{% for a in range(99) %}{% set n.s = n.s ~ n.s %}{% endfor %}",
            "512 MiB",
        ),
        ("{% for a in range(99999) %}{{ ('x' * 999999) | multiline }}{% endfor %}", "larger than 16 MiB"),
        ("{% macro f() %}{{ f() }}{% endmacro %}{{ f() }}", "the limit is 100 levels"),
        ("{{ range(100001) }}", "the limit is 100000 numbers"),
        ("{{ 'x' * 100000001 }}", "the limit is 100000000 bytes"),
        ("{{ [1] * 100000001 }}", "the limit is 100000000 items"),
        (&brackets, "the limit is 150 levels"),
        (&arguments, "the limit is 2000 arguments"),
    ] {
        agent.write("in", text);
        let error = render(&agent, "out", &[]).expect_err(message);
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn keyword_that_is_no_tag_of_a_member_keeps_the_old_file() {
    let agent = InProcess::start("node", json!({"tags": {"service": "web", "port": "80", "rack": "a"}}));
    let count = |keyword: &str| {
        agent.write("in", &format!("{{{{ services('web', {keyword}='a') | length }}}}"));
        render(&agent, "out", &[]).map(|_| agent.read("out"))
    };

    for (keyword, wanted) in [("site", "0"), ("zone", "0"), ("port", "0"), ("rack", "1")] {
        assert_eq!(count(keyword).as_deref(), Ok(wanted), "{keyword}");
    }
    for keyword in ["tga", "tags", "status"] {
        let error = count(keyword).expect_err(keyword);
        assert!(error.contains(&format!("unknown keyword argument '{keyword}'")), "{error}");
        assert_eq!(agent.read("out"), "1");
    }
}

#[test]
fn failed_decoding_does_not_show_the_value() {
    let agent = agent();
    for (value, filter) in [("pass word", "from_json"), ("pass word", "b64decode"), ("/v7+", "b64decode")] {
        agent.write("in", &format!("{{{{ '{value}' | {filter} }}}}"));
        let error = render(&agent, "out", &[]).expect_err(filter);
        assert!(error.contains(filter) && !error.contains(value), "{error}");
    }
}
