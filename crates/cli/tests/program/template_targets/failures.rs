//! A failing template in `-check-config`, the doctor, and the summary for the page.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::agents::Program;
use crate::harness::host::Host;
use crate::harness::http;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::kv::kv;
use crate::service_discovery::{KillOnDrop, address, configured, run};

pub(super) fn serf(agent: &Host, arguments: &[&str]) -> Command {
    let mut command = Command::new(Program::Ours.path());
    command.args(arguments).env("SERF_RPC_ADDR", &agent.rpc).current_dir(agent.path(""));
    command
}

fn follow(agent: &Host) -> KillOnDrop {
    let mut render = serf(agent, &["render", "in", "-to=out", "-wait=1ms"]);
    KillOnDrop(render.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the program starts"))
}

/// Waits until the doctor has exactly one finding about templates for each of these texts.
fn wait_findings(agent: &Host, texts: &[&str]) {
    until(&format!("the doctor reports {texts:?}"), || {
        let (is_healthy, report) = run(agent, "doctor", "-format=text");
        let count = report.matches("template-failing: ").count();
        assert!(count == 0 || !is_healthy, "{report}");
        (count == texts.len() && texts.iter().all(|text| report.contains(text))).then_some(())
    });
}

fn failing_templates(http: &str) -> Vec<Value> {
    http::get(http, "/v1/summary").json()["failing_templates"].as_array().expect("a list").clone()
}

#[test]
fn each_failing_step_is_reported_until_it_succeeds_or_its_template_is_removed() {
    let templates = json!([
        {"from": "names.j2", "to": "missing/write"},
        {"from": "absent.j2", "to": "render"},
        {"from": "names.j2", "to": "needs", "needs": {"*": 2}},
        {"from": "names.j2", "to": "check", "check": "echo rejected; false"},
        {"from": "names.j2", "to": "then", "then": "false"},
        {"from": "names.j2", "to": "good"},
    ]);
    let agent = configured("node", &json!({"templates": templates}));
    wait_findings(&agent, &["cannot create", "absent.j2", "too few", ": rejected", "'then' failed"]);

    let listed = failing_templates(&address(&agent, "HTTP"));
    for file in ["missing/write", "render", "needs", "check", "then"] {
        assert!(listed.contains(&json!({"file": file, "step": file.rsplit('/').next()})), "{listed:?}");
    }

    fs::create_dir(agent.path("missing")).expect("created");
    agent.write("config.json", &json!({"templates": [templates[0]]}).to_string());
    agent.signal("-HUP");
    wait_findings(&agent, &[]);
    assert_eq!(agent.read("missing/write"), "node;");
}

#[test]
fn bad_value_in_serf_render_is_reported_also_after_a_restart_of_the_agent() {
    let mut agent = configured("node", &json!({"data_dir": "data"}));
    agent.write("in", "{{ kv('share') | int }}");
    kv(&agent, &["put", "share", "10%"]);

    let _render = follow(&agent);
    let finding = "/out fails in `serf render`: in:1: int: the value '10%' is not a number";
    wait_findings(&agent, &[finding]);

    agent.kill();
    agent.start(&[]);
    wait_findings(&agent, &[finding]);

    kv(&agent, &["put", "share", "10"]);
    wait_findings(&agent, &[]);
    assert_eq!(agent.read("out"), "10");
}

#[test]
fn check_config_warns_of_the_mistakes_that_need_no_cluster() {
    let agent = configured("node", &json!({}));
    let settings = json!({"bind": "127.0.0.1", "templates": [{"from": "in", "to": "out"}]});
    agent.write("checked.json", &settings.to_string());

    for (template, warning) in [
        (
            "{% for s in services('web', role='a') if s.Port %}x{% endfor %}",
            Some("instances have no field 'Port'"),
        ),
        (
            "{% for m in members(role='a') %}{{ m.tags.x }}{{ m.Addr }}{% endfor %}",
            Some("members have no field 'Addr'"),
        ),
        (
            "{{ kv('n') | int }}{{ local(services()) | map(attribute='address') | list }}",
            Some("instances have no field"),
        ),
        ("{{ services('web', tag=['v2']) | length }}", Some("the argument 'tag' is a list")),
        ("{% for m in members(name='a') %}{{ m.endpoint }}{{ m[kv('field')] }}{% endfor %}", None),
        ("{{ services(node.tags.get('pool')) | length }}{{ services(node.tags.pool) }}", None),
        ("{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}", None),
    ] {
        agent.write("in", template);
        let mut check = serf(&agent, &["agent", "-check-config", "-config-file=checked.json"]);
        let output = check.output().expect("the program starts");

        let report = String::from_utf8_lossy(&output.stdout);
        let found = report.split_once("warning: 'templates[0]': ").map(|(_, rest)| rest);
        assert!(output.status.success() && found.is_some() == warning.is_some(), "{template}: {report}");
        assert!(found.unwrap_or_default().contains(warning.unwrap_or_default()), "{template}: {report}");
    }
}

#[test]
fn misspelt_field_keeps_each_file_and_is_in_the_status_until_it_is_corrected() {
    let mut agent = configured("node", &json!({}));
    let files = ["own", "once", "out"];
    for file in files {
        agent.write(file, "old");
    }
    agent.write("in", "{% for m in members() if m.Addr %}{{ m.name }}{% endfor %}");
    let templates = json!([{"from": "in", "to": "own"}, {"from": "in", "name": "served"}]);
    agent.write("config.json", &json!({"templates": templates}).to_string());
    agent.kill();
    agent.start(&[]);
    let mistake = "in:1: members have no field 'Addr' (did you mean 'addr'?)";

    for flags in [&[][..], &["-to=once", "-once"]] {
        let output = serf(&agent, &[&["render", "in"], flags].concat()).output().expect("the program starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && output.stdout.is_empty() && error.contains(mistake),
            "{output:?}"
        );
    }

    let render = follow(&agent);
    wait_findings(
        &agent,
        &["for own fails: ", "for /v1/render/served fails: ", "/out fails in `serf render`: "],
    );
    let status = run(&agent, "status", "-format=text").1;
    assert!(status.contains(mistake), "{status}");
    let reply = http::get(&address(&agent, "HTTP"), "/v1/render/served");
    assert!(reply.status == 500 && reply.body.contains(mistake), "{}", reply.body);
    assert_eq!(files.map(|file| agent.read(file)), ["old"; 3]);

    agent.write("in", "{% for m in members() if m.addr %}{{ m.name }}{% endfor %}");
    agent.signal("-HUP");
    Command::new("kill").args(["-HUP", &render.0.id().to_string()]).status().expect("a signal");
    wait_findings(&agent, &[]);
    until("both files are written", || {
        (agent.read("own") == "node" && agent.read("out") == "node").then_some(())
    });
}

#[test]
fn lost_line_break_is_a_warning_in_the_log_and_the_status_until_it_is_corrected() {
    let mut agent = configured("node", &json!({}));
    agent.write("in", "a{# comment #}\nb");
    agent.write("config.json", &json!({"templates": [{"from": "in", "to": "own"}]}).to_string());
    agent.kill();
    agent.start(&[]);
    let warning = "in:1: the line loses its line break";
    let wait_for_problems = |count: usize| {
        until(&format!("the status has {count} warnings"), || {
            (run(&agent, "status", "-format=text").1.matches(warning).count() == count).then_some(())
        });
    };

    for flags in [&[][..], &["-to=once", "-once"]] {
        let output = serf(&agent, &[&["render", "in"], flags].concat()).output().expect("the program starts");
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stderr).contains(warning),
            "{output:?}"
        );
    }

    let render = follow(&agent);
    agent.wait_log(warning);
    wait_for_problems(2);
    assert!(failing_templates(&address(&agent, "HTTP")).is_empty());

    agent.write("in", "a{# comment +#}\nb");
    agent.signal("-HUP");
    Command::new("kill").args(["-HUP", &render.0.id().to_string()]).status().expect("a signal");
    wait_for_problems(0);
}

#[test]
fn invalid_template_of_serf_render_is_reported_at_its_start_and_at_a_reload() {
    let (agent, http) = InProcess::with_http("node", json!({}));
    agent.write("in", "{% if");
    let failures_after = |flag| {
        let output = serf(&agent, &["render", "in", "-to=out", flag]).output().expect("the program starts");
        assert_eq!(output.status.code(), Some(1));
        failing_templates(&http).len()
    };
    assert_eq!(["-once", "-dry"].map(failures_after), [0, 0]);
    until("a start reports its error", || (failures_after("-wait=1ms") == 1).then_some(()));

    agent.write("in", "good");
    let render = follow(&agent);
    until("the file is written", || (agent.read("out") == "good").then_some(()));
    wait_findings(&agent, &[]);

    for (text, findings) in [("{% if", &["keeping the old template"][..]), ("better", &[])] {
        agent.write("in", text);
        Command::new("kill").args(["-HUP", &render.0.id().to_string()]).status().expect("a signal");
        wait_findings(&agent, findings);
    }
}

#[test]
fn serf_render_keeps_following_the_cluster_after_a_reload_although_a_tag_has_gone() {
    let agent = InProcess::start("node", json!({"tags": {"rack": "a", "rank": "main"}}));
    let set_tags = |change| assert!(serf(&agent, &["tags", change]).status().expect("it starts").success());
    let wait_for = |text| until(text, || (agent.read("out") == text).then_some(()));
    agent.write("in", "{{ members(rank='main') | length }} {{ node.tags.rack }}");
    let render = follow(&agent);
    wait_for("1 a");
    set_tags("-delete=rank");
    wait_for("0 a");

    // The first change may come before the reload.
    Command::new("kill").args(["-HUP", &render.0.id().to_string()]).status().expect("a signal");
    for (change, text) in [("-set=rack=b", "0 b"), ("-set=rack=c", "0 c")] {
        set_tags(change);
        wait_for(text);
    }
}

#[test]
fn check_of_the_configuration_warns_of_files_that_the_user_of_the_agent_cannot_use() {
    let agent = super::agent();
    agent.write("secret", "text");
    for directory in ["data", "closed"] {
        fs::create_dir(agent.path(directory)).expect("created");
    }
    agent.write("closed/shared", "");
    for (path, mode) in
        [("", 0o755), ("in", 0o644), ("secret", 0), ("closed/shared", 0o666), ("closed", 0o555)]
    {
        fs::set_permissions(agent.path(path), Permissions::from_mode(mode)).expect("a mode");
    }
    // Root can write everywhere, so only the owner of the data causes warnings.
    if agent.path("data").metadata().expect("a directory").uid() == 0 {
        chown(agent.path("data"), Some(4711), Some(4711)).expect("an owner");
    }

    let targets = ["closed/new", "missing/new", "data", "closed/shared", "data/new", "/dev/stdout"];
    let mut templates = targets.map(|to| json!({"from": "in", "to": to})).to_vec();
    templates.push(json!({"from": "secret", "name": "secret"}));
    agent.write(
        "checked.json",
        &json!({"data_dir": "data", "bind": "127.0.0.1", "templates": templates}).to_string(),
    );

    let mut check = serf(&agent, &["agent", "-check-config", "-config-file=checked.json"]);
    let output = check.output().expect("the program starts");
    fs::set_permissions(agent.path("closed"), Permissions::from_mode(0o755)).expect("a mode");

    let report = String::from_utf8_lossy(&output.stdout);
    let warnings = [
        "cannot write closed/new: permission denied; let the agent's user write there, or use the unit serf-render@",
        "cannot write missing/new: no such file or directory; create its directory",
        "cannot write data: not a regular file",
        "secret: permission denied",
    ];
    assert!(output.status.success() && warnings.iter().all(|text| report.contains(text)), "{report}");
    assert_eq!(report.matches("warning: 'templates[").count(), warnings.len(), "{report}");
    assert!(!agent.path("data/new").exists());
}
