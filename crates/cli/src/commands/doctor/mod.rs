//! `serf doctor`: finds faults of the network and the configuration, and prints their remedies.

pub(super) mod health;
pub(super) mod listed;

use std::io::ErrorKind;

use serfdom::text::{logged_name, printable};
use serfdom_agent::config::{HostNames, Kind, load};
use serfdom_client::DialError;
use serfdom_client::message::{DoctorResponse, Finding};
use serfdom_client::remote::problems::{self, Problem};

use self::health::Health;
use super::agent::{CONFIG_ENV, CONFIG_FLAGS, config_sources};
use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "doctor",
    synopsis: "Find out why nodes cannot reach each other",
    usage: "[options] [ADDRESS]",
    about: "Probe the members, and explain each problem and how to fix it. To probe just one node, pass \
        its gossip address or its name. Probing a node does not join its cluster.\n\
        The doctor finds blocked UDP and TCP ports, mismatched keys, labels and ports, duplicate names, \
        unreachable advertised addresses, dropped large packets, overloaded or flapping nodes, lost or \
        misconfigured sites, and clock jumps. It adds what members report about themselves, such as a \
        failing template or a rejected reload. It only tests TCP and \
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
/// Maximum number of nodes that one line names.
const NAMED_MAX: usize = 3;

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
    let mut report = examine(flags, &address).await?;

    let shows_health = is_health_required || (out.is_terminal && !out.is_json && !bypasses_agent(flags));
    let mut health = Health::default();
    if shows_health {
        match request_health(flags, &address).await {
            Ok(found) => health = found,
            // A finding about the agent explains it better.
            Err(failure) if is_health_required && report.findings.is_empty() => return Err(failure),
            Err(Failure::Message(error)) => {
                info::warn(&format!("checks and services were not examined. {error}"))
            }
            Err(failure) => return Err(failure),
        }
    }

    let (of_health, others): (Vec<_>, Vec<_>) =
        request_list(flags, &address, &report).await?.into_iter().partition(listed::is_about_health);
    let warnings = listed::merge(&mut report, &others);
    let has_health_fault = health.has_fault() || (shows_health && !of_health.is_empty());

    // Released scripts rely on the exit code, whether or not they run on a terminal.
    let is_healthy = report.findings.is_empty() && !(is_health_required && has_health_fault);
    if shows_health {
        listed::merge(&mut report, &of_health);
    }
    // They also count the findings, so warnings stay out of standard output.
    for line in lines(&warnings) {
        error_line(&format!("Warning: {line}"));
    }
    let text = text(&report, &health.lines());
    report.findings.extend(health.findings());
    out.report(text, &document(&report, is_healthy));

    if is_healthy && has_health_fault {
        note("checks and services change the exit code only with -health.");
    } else if !shows_health && !bypasses_agent(flags) {
        note("this output leaves out checks, drains and services. Add -health to include them.");
    }
    exit_code(is_healthy)
}

/// The problems of all members, or of the one with this name or address. Empty without an agent that answers.
async fn request_list(flags: &Flags, member: &str, report: &DoctorResponse) -> Result<Vec<Problem>> {
    let agent_address = connect::agent_address(flags);
    let is_agent_down =
        report.examined == 0 && report.findings.iter().any(|it| it.address == agent_address.as_str());
    if bypasses_agent(flags) || is_agent_down {
        return Ok(Vec::new());
    }

    let agent = connect_to_read(flags).await?;
    let mut list =
        services::request("Error retrieving the problems", problems::list(&agent)).await?.unwrap_or_default();
    list.retain(|problem| member.is_empty() || problem.node == member || problem.address == member);
    Ok(list)
}

async fn request_health(flags: &Flags, address: &str) -> Result<Health> {
    let agent = timeout(CONNECT_TIMEOUT, connect_to_read(flags))
        .await
        .map_err(failed("Error connecting to Serf agent"))??;
    services::request("Error retrieving the checks", Health::request(&agent, address)).await
}

/// The container image sets SERF_CONFIG_ENV for its agent, so only the flag itself bypasses the agent.
pub(super) fn bypasses_agent(flags: &Flags) -> bool {
    !config_sources(flags).files.is_empty() || flags.given("config-env") == Some(true.into())
}

async fn examine(flags: &Flags, address: &str) -> Result<DoctorResponse> {
    if bypasses_agent(flags) {
        let loaded = load(&config_sources(flags), HostNames::Resolve);
        // Probes need no listener, snapshot or data directory, which this user may not be allowed to create.
        let matters = |kind, key: &str| kind < Kind::Listen && !matches!(key, "snapshot_path" | "data_dir");
        return match loaded.diagnostics.iter().find(|it| it.is_error() && matters(it.kind, &it.key)) {
            Some(error) => Err(failed("Error in the configuration")(error)),
            None => Ok(serfdom_agent::doctor::examine_without_agent(&loaded.config, address).await),
        };
    }
    examine_with_agent(flags, address).await
}

/// An agent that does not respond is a finding.
pub(super) async fn examine_with_agent(flags: &Flags, address: &str) -> Result<DoctorResponse> {
    let fault = |code: &str, problem: &str, remedy: &str| {
        let [code, address, problem, remedy] =
            [code, &connect::agent_address(flags), problem, remedy].map(Text::from);
        let findings = vec![Finding { code, node: "".into(), address, problem, remedy }];
        Ok(DoctorResponse { findings, ..DoctorResponse::default() })
    };
    let Ok(connected) = timeout(CONNECT_TIMEOUT, connect::dial_to_read(flags)).await else {
        let remedy = "Check the load of its machine, and that -rpc-addr is its address for commands.";
        return fault("overloaded", "The agent does not answer commands.", remedy);
    };
    let agent = match connected? {
        Ok(agent) => agent,
        Err(Error::Dial(DialError::Unix { source, .. })) if source.kind() == ErrorKind::PermissionDenied => {
            let remedy = "Run the command as root or as the agent's user, or set -rpc-addr.";
            return fault("no-agent", "You do not have permission to use the agent's socket.", remedy);
        }
        Err(Error::Dial(error)) => {
            let remedy = "Start the agent, set -rpc-addr, or probe without an agent by passing -config-dir.";
            return fault("no-agent", &format!("The agent cannot be reached: {error}."), remedy);
        }
        Err(error @ Error::Agent(_)) => return Err(failed("Error connecting to Serf agent")(error)),
        Err(_) => {
            let remedy = "Set -rpc-addr to the port for commands, 7373 by default, not to the gossip port.";
            return fault("wrong-port", "This port does not accept commands.", remedy);
        }
    };
    match timeout(REPORT_TIMEOUT, agent.doctor(address)).await {
        Ok(Err(Error::Agent(text))) if text == "Unsupported command" => {
            Err("Error: this agent cannot send the probes; pass its configuration with -config-dir".into())
        }
        Ok(report) => report.map_err(failed("Error querying agent")),
        Err(_) => fault("overloaded", "The agent has sent no report.", "Check the load of its machine."),
    }
}

/// One line for each fault. Nodes with the same fault share a line.
pub(super) fn lines(findings: &[Finding]) -> Vec<String> {
    let mut groups: Vec<(&Finding, Vec<String>)> = Vec::new();
    for finding in findings {
        let node = match finding.node.as_bytes() {
            b"" => finding.address.to_string(),
            name if finding.address.is_empty() => logged_name(name),
            name => format!("{} ({})", logged_name(name), finding.address),
        };
        match groups
            .iter_mut()
            .find(|(first, _)| (&first.problem, &first.remedy) == (&finding.problem, &finding.remedy))
        {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((finding, vec![node])),
        }
    }

    let line = |(Finding { code, problem, remedy, .. }, nodes): &(&Finding, Vec<String>)| {
        printable(&format!("{code}: {}: {problem} {remedy}", first_of(nodes, NAMED_MAX)))
    };
    groups.iter().map(line).collect()
}

/// The lines of the findings, and a summary.
pub(super) fn text(report: &DoctorResponse, health_lines: &[String]) -> String {
    let groups = lines(&report.findings);
    let mut text = String::new();
    for line in &groups {
        text.extend([line, "\n"]);
    }
    for line in health_lines {
        text += &(printable(line) + "\n");
    }

    let count = groups.len() + health_lines.len();
    let found = if count == 0 { "Nothing to report" } else { &counted(count as u64, "finding") };
    let peers = match (report.examined, report.skipped) {
        (0, _) if groups.is_empty() => "There are no members or join addresses; run `serf doctor ADDRESS`",
        (examined, 0) => &format!("Examined {}", counted(examined, "peer")),
        (examined, skipped) => &format!("Examined {examined} peers, and skipped {skipped}"),
    };
    format!("{text}{found}. {peers}.")
}

pub(super) fn document(
    DoctorResponse { examined, skipped, findings }: &DoctorResponse,
    is_healthy: bool,
) -> Value {
    let finding = |it: &Finding| {
        let texts = [&it.code, &it.node, &it.address, &it.problem, &it.remedy].map(Text::to_string);
        ["code", "node", "address", "problem", "remedy"].into_iter().zip(texts).collect::<Value>()
    };
    let findings: Vec<_> = findings.iter().map(finding).collect();
    json!({"healthy": is_healthy, "examined": examined, "skipped": skipped, "findings": findings})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(nodes: &[&str]) -> DoctorResponse {
        let finding = |node: &&str| Finding {
            code: "udp-blocked".into(),
            node: (*node).into(),
            address: "10.0.0.2:7946".into(),
            problem: "It answers TCP, but not UDP.".into(),
            remedy: "Allow UDP to and from this port in all firewalls on the way.".into(),
        };
        DoctorResponse { examined: 2, findings: nodes.iter().map(finding).collect(), skipped: 0 }
    }

    #[test]
    fn document_matches_the_example() {
        assert_eq!(document(&report(&["n2"]), false), testing::example(&COMMAND));
    }

    #[test]
    fn nodes_with_the_same_fault_share_one_printable_line() {
        let text = text(&report(&["a\n\x1b", "b", "", "d", "e"]), &[]);
        let (line, summary) = text.split_once('\n').expect("two lines");
        assert!(line.contains(", b (10.0.0.2:7946), 10.0.0.2:7946 and 2 more: It answers"), "{line}");
        assert!(!line.contains(char::is_control));
        assert_eq!(summary, "1 finding. Examined 2 peers.");
    }
}
