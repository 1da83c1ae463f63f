//! `serf restart` against agents that do not restart, or do not become ready.

use std::process::Command;

use serde_json::{Value, json};
use serfdom_client::message::{CallEnvelope, StatsResponse};
use serfdom_client::{Pairs, Request, Text, reply_with};

use crate::agents::Program;
use crate::fake_agent::{self, members, output_and_code};
use crate::harness::host::form_cluster;
use crate::harness::in_process::InProcess;
use crate::service_discovery::run;

/// The status of a ready agent, whose version follows from its run.
fn status(run_id: u64) -> Value {
    json!({"run_id": run_id, "version": format!("0.{run_id}.0"), "is_restarting": false})
}

fn with(mut status: Value, key: &str, value: &str) -> Value {
    status[key] = json!(value);
    status
}

/// An agent that has one status before the request for a restart, and another after it. Returns its address.
fn restarting(before: Value, response: Value, after: Value) -> String {
    let mut is_requested = false;
    let (address, _serve) = fake_agent::agent(move |seq, request| {
        let Request::MembersFiltered(call) = request else { return None };
        let result = if call.status.to_string().ends_with("maintenance-restart") {
            is_requested = true;
            response.clone()
        } else {
            json!({"Ok": if is_requested { &after } else { &before }})
        };
        Some(call_reply(seq, &result))
    });
    address
}

fn call_reply(seq: u64, result: &Value) -> Vec<u8> {
    let mut envelope = CallEnvelope::default();
    envelope.result = Some(result.to_string().into_bytes());
    reply_with(seq, "", &envelope)
}

/// The local agent `a` of a cluster with `b`, `c` and `d`. Its members restart at once, unless a field prevents that.
#[derive(Default)]
struct Cluster {
    /// The member list has `b` as failed after the restart of `c`.
    b_fails: bool,
    /// The status of `b` after its new run has been ready once.
    later_status_of_b: Option<Value>,
    /// The kind of the error with which `b` responds to a restart.
    error_of_b: Option<&'static str>,
    restarted: Vec<String>,
    was_b_ready: bool,
}

impl Cluster {
    /// Returns standard output, the exit code in parentheses, and standard error.
    fn restart(mut self, arguments: &[&str]) -> String {
        let address = fake_agent::shared_agent(move |seq, request| Some(self.respond(seq, request)));
        let out = fake_agent::run(&address, "restart", arguments);
        format!("{}{}", output_and_code(&out), String::from_utf8_lossy(&out.stderr))
    }

    fn respond(&mut self, seq: u64, request: &Request) -> Vec<u8> {
        let Request::MembersFiltered(filter) = request else {
            let name: Pairs<Text> = [("name", "a")].into_iter().collect();
            return reply_with(seq, "", &[("agent", name)].into_iter().collect::<StatsResponse>());
        };

        let call = filter.status.to_string();
        if !call.contains("maintenance-") {
            let b = if self.b_fails && self.has_restarted("c") { "failed" } else { "alive" };
            return reply_with(
                seq,
                "",
                &members(&[("a", "alive"), ("b", b), ("c", "alive"), ("d", "alive")]),
            );
        }

        let (body, _) = filter.tags.iter().flatten().next().expect("a body");
        let body: Value = serde_json::from_slice(body.as_bytes()).expect("JSON");
        let member = body["member"].as_str().unwrap_or("a");
        let result = if call.ends_with("restart") {
            self.restart_member(member)
        } else {
            json!({"Ok": self.status_of(member)})
        };
        call_reply(seq, &result)
    }

    fn restart_member(&mut self, member: &str) -> Value {
        if let ("b", Some(kind)) = (member, self.error_of_b) {
            return json!({"Err": {"kind": kind, "message": "no"}});
        }

        self.restarted.push(member.to_owned());
        json!({"Ok": null})
    }

    fn status_of(&mut self, member: &str) -> Value {
        if !self.has_restarted(member) {
            return status(1);
        }
        if member == "b" && std::mem::replace(&mut self.was_b_ready, true) {
            return self.later_status_of_b.clone().unwrap_or_else(|| status(2));
        }
        status(2)
    }

    fn has_restarted(&self, member: &str) -> bool {
        self.restarted.iter().any(|name| name == member)
    }
}

fn accepting(before: Value, after: Value) -> String {
    restarting(before, json!({"Ok": null}), after)
}

fn restart(address: &str, arguments: &[&str]) -> String {
    output_and_code(&fake_agent::run(address, "restart", arguments))
}

#[test]
fn agent_without_the_call_gets_a_remedy() {
    let unknown = "this agent does not have the call 'maintenance-status'; upgrade it";
    for error in ["", unknown] {
        let (address, _serve) = fake_agent::agent(move |seq, _| Some(reply_with(seq, error, &members(&[]))));

        let text = restart(&address, &[]);
        assert!(text.ends_with("`systemctl stop serf` and then `systemctl start serf`\n(1)"), "{text}");
    }
}

#[test]
fn rejection_is_printed_without_control_characters() {
    let rejection = json!({"Err": {"kind": "rejected", "message": "bad\x1b file"}});
    let address = restarting(status(1), rejection, status(1));

    assert_eq!(restart(&address, &[]), "Error restarting the agent: bad\\x1b file\n(1)");
}

#[test]
fn return_of_the_old_program_is_a_failure() {
    let address = accepting(status(1), with(status(2), "restart_failure", "no such file"));

    assert_eq!(
        restart(&address, &[]),
        "Error restarting the agent: version 0.2.0 runs again: no such file\n(1)"
    );
}

#[test]
fn restart_that_the_old_agent_gives_up_fails_at_once() {
    let address = accepting(status(1), with(status(1), "not_ready", "the agent is stopping"));

    assert_eq!(
        restart(&address, &["-timeout=5s"]),
        "Error restarting the agent: the old agent has given up the restart: the agent is stopping\n(1)"
    );
}

#[test]
fn unconfirmed_restart_is_repeated_and_does_not_count_as_given_up() {
    let lost = json!({"Err": {"kind": "unanswered", "message": "lost"}});
    let mut results =
        [json!({"Ok": status(1)}), lost, json!({"Ok": status(1)}), json!({"Ok": null})].into_iter();
    let address = fake_agent::shared_agent(move |seq, _| {
        Some(call_reply(seq, &results.next().unwrap_or_else(|| json!({"Ok": status(2)}))))
    });

    let text = restart(&address, &[]);
    assert!(text.ends_with("version 0.1.0 -> 0.2.0\n(0)"), "{text}");
}

#[test]
fn agent_that_is_not_ready_passes_only_with_the_reason_from_before() {
    let not_ready = |run_id| with(status(run_id), "not_ready", "no cluster");

    let text = restart(&accepting(status(1), not_ready(2)), &["-timeout=2s"]);
    assert_eq!(text, "Error restarting the agent: not ready after 2s: no cluster\n(1)");

    let other_reason = with(status(1), "not_ready", "no values");
    let text = restart(&accepting(other_reason, not_ready(2)), &["-timeout=2s"]);
    assert_eq!(text, "Error restarting the agent: not ready after 2s: no cluster\n(1)");

    let text = restart(&accepting(not_ready(1), not_ready(2)), &[]);
    assert!(text.ends_with("version 0.1.0 -> 0.2.0; not ready, as before: no cluster\n(0)"), "{text}");
}

#[test]
fn command_in_a_handler_returns_when_the_restart_is_accepted() {
    let address = accepting(status(1), status(1));
    let mut command = Command::new(Program::Ours.path());
    command.args(["restart", &format!("-rpc-addr={address}")]).env("SERF_EVENT", "user");

    let text = output_and_code(&command.output().expect("it runs"));
    assert!(text.starts_with("The agent is restarting: version 0.1.0; ") && text.ends_with("(0)"), "{text}");
}

#[test]
fn invalid_arguments_restart_nothing() {
    let agent = InProcess::start("a", json!({}));

    for (arguments, error) in [
        ("b", "-node=NAME"),
        ("-timeout=0", "-timeout must be positive"),
        ("-at-a-time=2", "needs -cluster"),
        ("-cluster -at-a-time=0", "between 1 and 64"),
        ("-node=b", "no live member matches -node=b"),
        ("-where role=db", "no member matches"),
        ("-service=db", "Error selecting the service"),
    ] {
        let (is_success, text) = run(&agent, "restart", arguments);
        assert!(!is_success && text.contains(error), "{arguments}: {text}");
    }
}

#[test]
fn cluster_restart_skips_embedded_agents_and_those_without_remote_maintenance() {
    let [a, b, d] = ["a", "b", "d"].map(|name| InProcess::start(name, json!({})));
    let c = InProcess::start("c", json!({"disable_remote_maintenance": true}));
    form_cluster(&[&a, &b, &c, &d]);

    let (is_success, text) = run(&a, "restart", "-cluster");
    let starts = [
        "[1/4] b skipped: ",
        "[2/4] c skipped: the member 'c' has the setting 'disable_remote_maintenance'",
        "[3/4] d skipped: ",
        "[4/4] a skipped: ",
        "0 ok, 0 failed, 4 skipped, 0 not restarted",
        "Warning: these members are still running their old agent: b, d, a; ",
        "Error: no agent was restarted",
    ];
    assert!(!is_success && text.lines().count() == starts.len(), "{text}");
    assert!(text.lines().zip(starts).all(|(line, start)| line.starts_with(start)), "{text}");

    let (is_success, text) = run(&a, "restart", "-node=b");
    assert!(!is_success && text.ends_with("Error: no agent was restarted\n"), "{text}");
}

#[test]
fn cluster_restart_succeeds_if_restarted_members_stay_ready() {
    let text = Cluster::default().restart(&["-cluster"]);

    assert!(text.ends_with("4 ok, 0 failed, 0 skipped, 0 not restarted\n(0)"), "{text}");
}

#[test]
fn cluster_restart_stops_if_a_member_of_an_earlier_batch_has_failed() {
    let text = Cluster { b_fails: true, ..Cluster::default() }.restart(&["-cluster"]);

    let end =
        "2 ok, 0 failed, 0 skipped, 2 not restarted\n(1)Error: 'b' is no longer alive after its restart";
    assert!(text.contains(end), "{text}");
}

#[test]
fn cluster_restart_stops_if_the_previous_batch_is_no_longer_ready() {
    for (later, error) in [
        (with(status(2), "not_ready", "no cluster"), "'b' is no longer ready after its restart: no cluster"),
        (status(3), "'b' has started once more after its restart"),
    ] {
        let text = Cluster { later_status_of_b: Some(later), ..Cluster::default() }.restart(&["-cluster"]);

        assert!(
            text.contains(&format!("1 ok, 0 failed, 0 skipped, 3 not restarted\n(1)Error: {error}")),
            "{text}"
        );
    }
}

#[test]
fn cluster_restart_stops_at_a_rejection() {
    let text = Cluster { error_of_b: Some("rejected"), ..Cluster::default() }.restart(&["-cluster"]);

    assert!(text.ends_with("0 ok, 1 failed, 0 skipped, 3 not restarted\n(1)"), "{text}");
}

#[test]
fn member_without_remote_maintenance_is_skipped_and_fails_the_command() {
    let text = Cluster { error_of_b: Some("disabled"), ..Cluster::default() }.restart(&["-cluster"]);

    let end = "3 ok, 0 failed, 1 skipped, 0 not restarted\n(1)Error: these members do not allow remote restarts: b; ";
    assert!(text.contains(end) && text.contains("use an admin machine"), "{text}");
}

#[test]
fn skipped_live_member_is_a_warning_and_fails_the_command_only_if_it_is_named() {
    let cluster = || Cluster { error_of_b: Some("unsupported"), ..Cluster::default() };

    let text = cluster().restart(&["-cluster"]);
    assert!(text.contains("\n(0)Warning: these members are still running their old agent: b; "), "{text}");

    let text = cluster().restart(&["-node=b", "-node=c"]);
    assert!(text.contains("1 ok, 0 failed, 1 skipped, 0 not restarted\n(1)"), "{text}");
    assert!(text.ends_with("Error: a member that you named with -node was skipped\n"), "{text}");
}
