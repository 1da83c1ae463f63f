//! `serf status`: members, services, values and the doctor's findings, with one exit code.

use serde_json::{Value, json};
use serfdom_client::message::MembersFilteredRequest;
use serfdom_client::remote::problems::Problem;
use serfdom_client::remote::services::{Selection, ServiceDocument};
use serfdom_client::remote::{CallError, Refusal, if_supported, services};
use serfdom_client::{Client, Error};
use serfdom_discovery::catalog::survey::Count;
use serfdom_discovery::problems::findings::{is_about_services, is_disagreement};
use serfdom_discovery::problems::machine::REVOKED;
use serfdom_discovery::problems::members::MEMBER_DOWN;
use serfdom_discovery::problems::probes::{Fault, UNREACHABLE};
use serfdom_discovery::problems::rank;
use serfdom_discovery::problems::services::{SERVICE_GONE, is_short};
use serfdom_discovery::shell::shell_argument;

use crate::command::{Command, Failure, Result, failed};
use crate::commands::doctor::report::{Report as Findings, drains, is_same, lines};
use crate::commands::members::listing::Listing;
use crate::commands::members::summary::counts;
use crate::commands::{doctor, kv};
use crate::config_dir::warn_of_unreadable_files;
use crate::connect::{block_on, connect_to_read, in_time};
use crate::flags::Flags;
use crate::older::Picture;
use crate::output::{FORMAT, Output, counted, escape_control, first_of};
use crate::table::Style;

pub(crate) const COMMAND: Command = Command {
    name: "status",
    synopsis: "Show the health of the cluster at a glance",
    about: "Start here to find out whether anything is wrong. You get a summary of the members, any \
        services that are missing instances, whether the key-value store is in sync, and the findings of \
        `serf doctor -health`. Those include what other members report, such as a rejected reload.\n\
        This is one agent's view of the cluster. It can take a few seconds if a member does not answer.",
    flags: &[FORMAT],
    document: r#"{
  "healthy": true, "node": "web-1", "problems": [], "problem_list": [], "not_examined": {},
  "members": {"total": 3, "states": {"alive": 3}, "down": []},
  "services": {"total": 1, "short": []},
  "values": {"state": "confirmed", "agree": true, "keys": 4, "problems": []},
  "doctor": {"healthy": true, "examined": 2, "skipped": 0, "findings": []}
}"#,
    output: "In JSON, `problems` lists the sections that found something wrong, and `problem_list` has \
        the errors and warnings that the web UI shows. `short` lists the services \
        that are missing instances, in the format of `serf services`.\n\
        If the agent does not support a section or your token does not allow it, the section is skipped \
        without affecting the exit code, and `not_examined` says why. The network probes need 'rpc_auth' \
        rather than a limited token.",
    failure: "The health of the cluster is unknown, because the agent could not be reached or did not \
        respond.",
    other_codes: &[(
        PROBLEM,
        "A member is absent, failed or unreachable, a health check is failing, a service has no available \
         instance, the key-value store has a problem, or an agent or a probe reports an error. Warnings \
         and drains do not count, and nor does a member that has left, unless it took the last instance of a \
         service with it.",
    )],
    examples: &[
        ("serf status", "See whether all is well."),
        ("serf status >/dev/null && ./deploy.sh", "Deploy only to a healthy cluster."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

/// The exit code for a cluster with a problem. Monitoring plugins use it for "critical".
const PROBLEM: u8 = 2;
/// A line names this many members or services, and counts the others.
const NAMED_MAX: usize = 10;
/// The width of the column of labels.
const LABEL_WIDTH: usize = 10;
const UNSUPPORTED: &str = "the agent is HashiCorp's Serf or an earlier Serfdom";

/// The result for one subject.
#[derive(Default)]
struct Part {
    /// Escaped for a terminal.
    lines: Vec<String>,
    document: Value,
    /// The codes of its errors.
    errors: Vec<String>,
    /// Why the subject was not examined, or only partly.
    omission: Option<String>,
}

impl Part {
    fn unsupported() -> Self {
        Self { omission: Some(UNSUPPORTED.into()), ..Self::default() }
    }
}

/// Prints each part as it arrives, because the last one can take seconds.
struct Report<'a> {
    out: &'a mut Output,
    document: Value,
    /// The sections with an error, and the codes of those errors.
    problems: Vec<String>,
    codes: Vec<String>,
}

impl Report<'_> {
    fn add(&mut self, label: &str, mut part: Part) {
        let key = label.to_ascii_lowercase();
        if let Some(reason) = part.omission {
            part.lines.push(escape_control(format!("Not examined: {reason}.")));
            self.document["not_examined"][&key] = reason.into();
        }
        self.print(label, &part.lines);

        self.document[&key] = part.document;
        self.problems.extend((!part.errors.is_empty()).then_some(key));
        for code in part.errors {
            if !self.codes.contains(&code) {
                self.codes.push(code);
            }
        }
    }

    fn print(&mut self, label: &str, lines: &[String]) {
        let mut label = format!("{label}:");
        for line in lines {
            self.out.line_unless_json(format!("{label:LABEL_WIDTH$}{line}"));
            label.clear();
        }
    }

    fn finish(mut self, has_warnings: bool) -> Result {
        let is_healthy = self.problems.is_empty();
        // Scripts read the names of the sections. A person gets the codes that the web UI and the metrics have too.
        let named =
            escape_control(if self.out.is_terminal { &self.codes } else { &self.problems }.join(", "));

        let verdict = if is_healthy && has_warnings && self.out.is_terminal {
            Style::Yellow.apply("No problems, apart from the warnings.", self.out.colours)
        } else if is_healthy {
            Style::Green.apply("No problems.", self.out.colours)
        } else {
            Style::Red.apply(&format!("Problems: {named}."), self.out.colours)
        };

        self.document["healthy"] = is_healthy.into();
        self.document["problems"] = self.problems.into();
        self.out.report(format!("\n{verdict}"), &self.document);
        if is_healthy { Ok(()) } else { Err(Failure::Exit(PROBLEM)) }
    }
}

async fn run(flags: &Flags, out: &mut Output) -> Result {
    warn_of_unreadable_files();
    let agent = connect_to_read(flags).await?;
    let picture = in_time(Picture::request(&agent)).await??;
    let listing = in_time(Listing::with_problems(&agent, &MembersFilteredRequest::default())).await?;
    let listing = listing.map_err(failed("Error retrieving members"))?;
    let colours = out.colours;

    let document = json!({"node": picture.node, "not_examined": {}});
    let mut report = Report { out, document, problems: Vec::new(), codes: Vec::new() };
    report.print("Node", &[escape_control(&picture.node)]);
    report.add("Members", members_part(&listing, &picture, colours));
    report.add("Services", services_part(&agent, &listing, &picture).await?);
    report.add("Values", values_part(&picture));
    report.add("Doctor", doctor_part(&agent, flags, &listing, &picture).await?);

    report.print(
        "Warnings",
        &lines(&picture.problems.iter().filter(|it| !it.is_error()).cloned().collect::<Vec<_>>()),
    );
    report.document["problem_list"] = json!(picture.is_from_agent.then_some(&picture.problems));
    report.finish(picture.problems.iter().any(|it| !it.is_error()))
}

fn codes<'a>(problems: impl Iterator<Item = &'a Problem>) -> Vec<String> {
    problems.filter(|problem| problem.is_error()).map(|problem| problem.code.clone()).collect()
}

fn members_part(listing: &Listing, picture: &Picture, colours: bool) -> Part {
    let problems = picture.problems.iter().filter(|it| it.code == MEMBER_DOWN);
    let mut down: Vec<String> = problems.clone().map(|problem| problem.node.clone()).collect();
    down.sort_unstable();

    let mut lines = vec![format!("{}.", counts(listing, colours))];
    if let Some(first) = down.first() {
        let (names, first) = (first_of(&down, NAMED_MAX), shell_argument(first, "NODE"));
        lines.push(escape_control(format!("Down: {names}. `serf history {first}` shows what has happened.")));
    }

    let mut document = json!({"total": listing.members.len(), "states": {}, "down": down});
    for state in listing.states() {
        let count = &mut document["states"][state.word()];
        *count = (count.as_u64().unwrap_or(0) + 1).into();
    }
    Part { lines, document, errors: codes(problems), omission: None }
}

async fn services_part(agent: &Client, listing: &Listing, picture: &Picture) -> Result<Part> {
    let errors = codes(picture.problems.iter().filter(|it| is_about_services(&it.code)));
    let all = match if_supported(in_time(services::list(agent, &Selection::default())).await?) {
        Ok(Some(all)) => all,
        Ok(None) => return Ok(Part::unsupported()),
        Err(CallError::Client(Error::Agent(reason))) => {
            return Ok(Part {
                lines: vec![escape_control(format!("Unknown: {reason}."))],
                errors,
                ..Part::default()
            });
        }
        Err(error) => return Err(failed("Error retrieving services")(error)),
    };

    // Outages come first, so that the line names them.
    let mut short: Vec<&ServiceDocument> = all.iter().filter(|service| service.available == 0).collect();
    short.extend(all.iter().filter(|service| (1..service.instances).contains(&service.available)));

    let standby: Vec<_> = listing
        .items
        .values()
        .flatten()
        .filter(|it| it.is_drain() && it.weight_override == Some(0))
        .collect();
    let count_of = |service: &ServiceDocument| {
        let is_its = |name: &String| name.eq_ignore_ascii_case(&service.name);
        let standby = standby.iter().filter(|it| it.service.as_ref().is_some_and(is_its)).count();
        Count { instances: service.instances, available: service.available, standby }
    };
    let missing = short.iter().filter(|service| is_short(count_of(service)));
    let shares: Vec<_> =
        missing.map(|it| format!("{} {} of {}", it.name, it.available, it.instances)).collect();

    let total = counted(all.len() as u64, "service");
    let mut line = match shares.len() {
        _ if all.is_empty() => "None.".to_owned(),
        0 if standby.is_empty() => format!("{total}, all instances available."),
        0 => format!("{total}, all instances available or on standby."),
        count => format!("{total}, {count} short: {}.", first_of(&shares, NAMED_MAX)),
    };
    let gone: Vec<_> = picture
        .problems
        .iter()
        .filter(|it| it.code == SERVICE_GONE)
        .filter_map(|it| it.service.clone())
        .collect();
    if !gone.is_empty() {
        line += &format!(" Gone: {}.", first_of(&gone, NAMED_MAX));
    }

    let document = json!({"total": all.len(), "short": short});
    Ok(Part { lines: vec![escape_control(line)], document, errors, omission: None })
}

fn values_part(picture: &Picture) -> Part {
    let Some(status) = &picture.values else { return Part::unsupported() };
    let (state, problems) = (kv::status::state(status), kv::status::problems(picture));

    let agree = status.confirmed && !picture.of_values().any(|problem| is_disagreement(&problem.code));
    let agreement = match agree {
        true => "in agreement with the live members",
        false if status.confirmed => "different from other members",
        false if status.off => "off on an open network",
        false => state,
    };
    let mut lines = vec![format!("{}, {agreement}.", counted(status.keys as u64, "key"))];
    lines.extend(problems.iter().map(escape_control));

    let document = json!({"state": state, "agree": agree, "keys": status.keys, "problems": problems});
    Part { lines, document, errors: codes(picture.of_values()), omission: None }
}

async fn doctor_part(agent: &Client, flags: &Flags, listing: &Listing, picture: &Picture) -> Result<Part> {
    if listing.is_from_tags {
        return Ok(Part::unsupported());
    }
    let (mut report, omission) = match doctor::probe(agent, "").await {
        Ok(report) => (report.unwrap_or_else(|| Findings::of_agent(&Fault::NoReport, flags)), None),
        Err(error) if Refusal::of_error(&error) == Some(Refusal::Denied) => {
            (Findings::default(), Some("the network probes need 'rpc_auth'".to_owned()))
        }
        Err(error) => return Err(failed("Error querying agent")(error)),
    };

    // Warnings and the members that are down have sections of their own.
    let (errors, warnings): (Vec<_>, Vec<_>) = picture.problems.iter().cloned().partition(Problem::is_error);
    let (down, errors): (Vec<_>, Vec<_>) = errors.into_iter().partition(|it| it.code == MEMBER_DOWN);
    report.findings.retain(|finding| !warnings.iter().any(|warning| is_same(finding, warning)));
    report.findings.extend(Vec::from_iter(report.unexplained(errors)));

    let is_healthy = report.findings.is_empty();
    report.findings.extend(listing.items.values().flat_map(|items| drains(items, &picture.problems)));
    let document = report.document(is_healthy);

    // A dead machine has the same code as in the list. Scripts keep that of the probe.
    for finding in report
        .findings
        .iter_mut()
        .filter(|it| it.code == UNREACHABLE && down.iter().any(|down| down.node == it.node))
    {
        MEMBER_DOWN.clone_into(&mut finding.code);
    }
    let errors = codes(report.findings.iter());
    // A revocation is all that the doctor has, and "nothing to report" would contradict it.
    report.findings.retain(|it| it.code == REVOKED || !picture.of_values().any(|shown| is_same(it, shown)));

    report.findings.sort_by_key(|it| (!it.is_error(), rank(&it.code)));
    let mut lines = lines(&report.findings);
    if omission.is_none() {
        lines.insert(0, report.summary(lines.len(), false));
    }
    Ok(Part { lines, document, errors, omission })
}
