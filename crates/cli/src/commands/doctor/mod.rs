//! `serf doctor`: finds faults of the network and the configuration, and prints their remedies.

mod endpoints;
pub(super) mod report;

use std::io::ErrorKind;
use std::time::Duration;

use serfdom_agent::config::{HostNames, Kind, load};
use serfdom_client::remote::problems::Problem;
use serfdom_client::remote::{Refusal, health};
use serfdom_client::{Client, DialError, Error};
use serfdom_discovery::problems::findings::is_about_health;
use serfdom_discovery::problems::probes::Fault;
use tokio::time::{sleep, timeout};

use self::report::{Report, lines};
use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::commands::agent::{CONFIG_ENV, CONFIG_FLAGS, config_sources};
use crate::config_dir::warn_of_unreadable_files;
use crate::connect;
use crate::connect::{await_call, block_on, in_time};
use crate::flags::{Flag, Flags};
use crate::older::Picture;
use crate::output::{FORMAT, Output, error_line, note, warn};

pub(crate) const COMMAND: Command = Command {
    name: "doctor",
    synopsis: "Find out why nodes cannot reach each other",
    usage: "[options] [ADDRESS]",
    about: "Probe the members, and explain each problem and how to fix it. To probe just one node, pass \
        its gossip address or its name. Probing a node does not join its cluster.\n\
        The doctor finds blocked UDP and TCP ports, mismatched keys, labels and ports, duplicate names, \
        unreachable advertised addresses, dropped large packets, overloaded or flapping nodes, lost or \
        misconfigured sites, and clock jumps. It adds what members report about themselves, such as a \
        failing template or a rejected reload, and warns of services that this machine cannot connect to. \
        It only tests TCP and \
        large packets in the outgoing direction, so run it at both ends.\n\
        On a terminal, or with -health, it also reports failing health checks, drains, and services with \
        no available instance.\n\
        Normally the local agent sends the probes. If it is not running, or is HashiCorp's agent, pass its \
        configuration and the command will send them itself.",
    flags: &[
        CONFIG_FLAGS[0],
        CONFIG_FLAGS[1],
        CONFIG_ENV,
        FORMAT,
        Flag::switch("health").help(
            "Report health checks, drains and services even in a pipe or in JSON, and exit with 1 if a \
             check is failing or a service has no available instance.",
        ),
    ],
    has_trailing_flags: true,
    document: r#"{
  "healthy": false, "examined": 2, "skipped": 0,
  "findings": [{
    "code": "udp-blocked", "node": "n2", "address": "10.0.0.2:7946", "problem": "It answers TCP, but not UDP.",
    "remedy": "Allow UDP to and from this port in all firewalls on the way."
  }]
}"#,
    output: "Each run examines a random sample of up to 32 live and 32 failed members, leaving out lost \
        sites. `skipped` counts the rest. `node` is empty if the name is unknown.",
    failure: "The doctor found a problem, or the agent could not be reached. Health checks and services \
        only count with -health, and drains never do.",
    examples: &[
        ("serf doctor", "Examine this node and its peers."),
        ("serf doctor -health", "Include health checks in the exit code, for a monitoring script."),
        ("serf doctor 10.0.0.7", "Find out why a join fails."),
        ("serf doctor -config-dir=/etc/serf", "Find out why the agent exits at startup."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// An agent that does not accept a command in this time is overloaded.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum time for the report. It exceeds the timeouts of all probes of one run together.
const REPORT_TIMEOUT: Duration = Duration::from_secs(120);
/// After this time, the command reports that it is still at work.
const NOTE_AFTER: Duration = Duration::from_secs(2);

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let address = match &flags.arguments[..] {
        [] => String::new(),
        [address] => address.to_string(),
        _ => return Err(Failure::Usage("Name at most one address.".into())),
    };
    let is_health_required = flags.is_on("health");
    if is_health_required && bypasses_agent(flags) {
        return Err(Failure::Usage(
            "-health needs the agent to be running, so you cannot combine it with the -config flags.".into(),
        ));
    }

    tokio::spawn(async {
        sleep(NOTE_AFTER).await;
        note("waiting for probes that have no answer yet.");
    });
    warn_of_unreadable_files();
    let (mut report, agent) = examine(flags, &address).await?;

    let shows_health = is_health_required || (out.is_terminal && !out.is_json && !bypasses_agent(flags));
    let (mut listed, mut drains) = (Vec::new(), Vec::new());
    if let Some(agent) = &agent {
        let picture = in_time(Picture::request(agent)).await??;
        // The probes of an older agent have all that it knows, apart from its health.
        listed = picture.problems;
        listed.retain(|it| (picture.is_from_agent || is_about_health(&it.code)) && concerns(it, &address));
        listed.extend(endpoints::blocked(agent, &address).await);
    }
    if let Some(agent) = agent.as_ref().filter(|_| shows_health) {
        match await_call("Error retrieving the checks", health::problems(agent)).await {
            Ok(items) => drains.extend(report::drains(&items, &listed).filter(|it| concerns(it, &address))),
            // A finding about the agent explains it better.
            Err(failure) if is_health_required && report.findings.is_empty() => return Err(failure),
            Err(failure) => warn(&format!("checks and services were not examined. {failure}")),
        }
    }

    let (of_health, others): (Vec<_>, Vec<_>) = listed.into_iter().partition(|it| is_about_health(&it.code));
    let (errors, warnings): (Vec<_>, Vec<_>) = report.unexplained(others).partition(Problem::is_error);
    report.findings.extend(errors);
    // Released scripts count the findings, so warnings stay out of standard output.
    for line in lines(&warnings) {
        error_line(&format!("Warning: {line}"));
    }

    // They also rely on the exit code, whether or not they run on a terminal.
    let has_health_fault = shows_health && !of_health.is_empty();
    let is_healthy = report.findings.is_empty() && !(is_health_required && has_health_fault);
    if shows_health {
        let mut added: Vec<_> = report.unexplained(of_health).chain(drains).collect();
        // Scripts get them by member, and whole services last.
        added.sort_by_key(|it| {
            (it.node.is_empty(), it.node.clone(), it.service_id.clone(), it.check.is_some())
        });
        report.findings.extend(added);
    }

    let mut text = lines(&report.findings);
    text.push(report.summary(text.len(), out.is_terminal && !warnings.is_empty()));
    out.report(text.join("\n"), &report.document(is_healthy));

    if is_healthy && has_health_fault {
        note("checks and services change the exit code only with -health.");
    } else if !shows_health && !bypasses_agent(flags) {
        note("this output leaves out checks, drains and services. Add -health to include them.");
    }
    exit_code(is_healthy)
}

/// Whether a problem is one of the member with this name or address. An empty `target` stands for all.
fn concerns(problem: &Problem, target: &str) -> bool {
    let host = problem.address.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']));
    // A host can have several members, so it only selects what leaves the usual exit code alone.
    ["", &problem.node, &problem.address].contains(&target)
        || (host == Some(target) && (is_about_health(&problem.code) || !problem.is_error()))
}

/// The container image sets SERF_CONFIG_ENV for its agent, so only the flag itself bypasses the agent.
pub(super) fn bypasses_agent(flags: &Flags) -> bool {
    !config_sources(flags).files.is_empty() || flags.given("config-env") == Some(true.into())
}

/// Also returns the agent, if it has answered.
async fn examine(flags: &Flags, address: &str) -> Result<(Report, Option<Client>)> {
    if bypasses_agent(flags) {
        let loaded = load(&config_sources(flags), HostNames::Resolve);
        // Probes need no listener, snapshot or data directory, which this user may not be allowed to create.
        let matters = |kind, key: &str| kind < Kind::Listen && !matches!(key, "snapshot_path" | "data_dir");
        return match loaded.diagnostics.iter().find(|it| it.is_error() && matters(it.kind, &it.key)) {
            Some(error) => Err(failed("Error in the configuration")(error)),
            None => {
                Ok((serfdom_agent::doctor::examine_without_agent(&loaded.config, address).await.into(), None))
            }
        };
    }

    let fault = match timeout(CONNECT_TIMEOUT, connect::dial_to_read(flags)).await.ok().transpose()? {
        Some(Ok(agent)) => match probe(&agent, address).await {
            Ok(Some(report)) => return Ok((report, Some(agent))),
            Ok(None) => Fault::NoReport,
            Err(error) if Refusal::of_error(&error) == Some(Refusal::TooOld) => {
                return Err(
                    "Error: this agent cannot send the probes; pass its configuration with -config-dir"
                        .into(),
                );
            }
            Err(error) => return Err(failed("Error querying agent")(error)),
        },
        Some(Err(Error::Dial(DialError::Unix { source, .. })))
            if source.kind() == ErrorKind::PermissionDenied =>
        {
            Fault::SocketDenied
        }
        Some(Err(Error::Dial(error))) => match connect::advice_for_own_agent(&error, flags) {
            Some(advice) => Fault::OwnAgentStopped { error: error.to_string(), advice },
            None => Fault::NoAgent { error: error.to_string() },
        },
        Some(Err(error @ Error::Agent(_))) => return Err(failed("Error connecting to Serf agent")(error)),
        Some(Err(_)) => Fault::NoCommands,
        None => Fault::AgentSilent,
    };
    Ok((Report::of_agent(&fault, flags), None))
}

/// `None` if the agent sends no report in time.
pub(super) async fn probe(agent: &Client, address: &str) -> Result<Option<Report>, Error> {
    Ok(timeout(REPORT_TIMEOUT, agent.doctor(address)).await.ok().transpose()?.map(Report::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_selected_by_name_address_or_host() {
        let mut problem = Problem::new("check-failing", String::new(), String::new());
        (problem.node, problem.address) = ("n1".into(), "[::1]:7946".into());

        let selected =
            ["", "n1", "[::1]:7946", "::1", "n2", "[::1]:1"].map(|target| concerns(&problem, target));
        assert_eq!(selected, [true, true, true, true, false, false]);
    }
}
