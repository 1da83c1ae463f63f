//! `serf once`: which member runs a job, and what the job receives.

use std::os::unix::process::ExitStatusExt;
use std::process::Output;

use serde_json::json;

use crate::agents::{Agent, Program, hashicorp_serf_is_installed};
use crate::fake_agent::output_and_code;
use crate::harness::host::{Host, form_cluster, free_address};
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;

fn cluster(size: usize) -> Vec<InProcess> {
    let start = |n: usize| InProcess::start(&format!("n{n}"), json!({"tags": {"n": n.to_string()}}));
    let agents: Vec<_> = (0..size).map(start).collect();
    form_cluster(&Vec::from_iter(agents.iter().map(|agent| &**agent)));
    agents
}

fn once(agent: &Host, flags: &[&str]) -> Output {
    agent.cli("once", &[flags, &["backup", "--", "echo", "ran"]].concat())
}

/// Starts the job on one member after the other, until exactly one runs it and all others are quiet.
fn only_runner(agents: &[InProcess], flags: &[&str]) -> usize {
    until("one member runs the job", || {
        let outputs: Vec<_> = agents.iter().map(|agent| once(agent, flags)).collect();
        let is_quiet = |output: &&Output| output_and_code(output) == "(0)" && output.stderr.is_empty();
        let runner = outputs.iter().position(|output| output_and_code(output) == "ran\n(0)")?;
        (outputs.iter().filter(is_quiet).count() == agents.len() - 1).then_some(runner)
    })
}

fn assert_error(output: &Output, code: u8, text: &str) {
    assert_eq!(output_and_code(output), format!("({code})"), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{output:?}");
}

#[test]
fn one_of_five_runs_the_job_and_another_after_its_drain_or_failure() {
    let mut agents = cluster(5);
    let first = only_runner(&agents, &[]);
    assert_eq!(output_and_code(&once(&agents[first], &["-dry"])), format!("n{first}\n(0)"));

    let other = (first + 1) % 5;
    assert_eq!(only_runner(&agents, &["-where", &format!("n={other}")]), other);

    agents[first].drain();
    let second = only_runner(&agents, &[]);
    assert_ne!(second, first);

    drop(agents.remove(second));
    let third = only_runner(&agents, &[]);
    assert_ne!(agents[third].name, format!("n{first}"));
}

#[test]
fn half_of_a_cluster_runs_nothing_and_reports_it() {
    let mut agents = cluster(4);
    agents.truncate(2);

    // The job runs neither before nor after the failures are detected.
    until("the chosen member lists too few", || {
        let output = once(&agents[0], &["-where=n=0"]);
        assert_error(&output, 1, "cannot reach a majority");
        String::from_utf8_lossy(&output.stderr).contains("are alive: found 2, need 3").then_some(())
    });
}

#[test]
fn agent_that_has_not_joined_runs_nothing() {
    let a = InProcess::start("a", json!({"retry_join": [free_address()]}));

    assert_error(&once(&a, &[]), 1, "run `serf doctor`");
}

#[test]
fn arguments_exit_code_and_signal_are_those_of_the_job() {
    let a = InProcess::start("a", json!({}));
    let shell = |script| a.cli("once", &["job", "--", "sh", "-c", script, "sh", "-h", "--", "a $b", "-dry"]);

    assert_eq!(output_and_code(&shell("printf '%s,' \"$@\"; exit 42")), "-h,--,a $b,-dry,(42)");
    assert_eq!(shell("kill -TERM $$").status.signal(), Some(15));
    assert_eq!(shell("kill -PIPE $$").status.signal(), Some(13));
}

#[test]
fn mistakes_are_errors_with_a_remedy() {
    let a = InProcess::start("a", json!({}));

    for (line, code, text) in [
        ("job", 1, "Write a name, --"),
        ("job echo", 1, "Write a name, --"),
        ("-- nice echo", 1, "Write a name, --"),
        ("job echo -h", 1, "Write -- before"),
        ("-where=role job -- echo", 1, "write KEY=VALUE"),
        ("-where=role=db job -- echo", 1, "no available member matches 'role=db'"),
        ("-majority=-1 job -- echo", 1, "-majority is -1"),
        ("-majority=2 job -- echo", 1, "found 1, need 2"),
        ("job -- /", 126, "cannot start \"/\""),
        ("job -- /no/such", 127, "cannot start \"/no/such\""),
    ] {
        assert_error(&a.cli("once", &Vec::from_iter(line.split(' '))), code, text);
    }
}

#[test]
fn hashicorp_agent_counts_for_the_majority_but_neither_chooses_nor_is_chosen() {
    if !hashicorp_serf_is_installed() {
        return;
    }
    let theirs = Agent::started(Program::Go, "theirs", &[]);
    let ours = cluster(1);
    form_cluster(&[&theirs, &ours[0]]);

    assert_error(&once(&theirs, &[]), 1, "upgrade it");
    assert_eq!(only_runner(&ours, &["-majority=2"]), 0);
    for job in 0..16 {
        assert_eq!(output_and_code(&ours[0].cli("once", &["-dry", &format!("job-{job}")])), "n0\n(0)");
    }
}
