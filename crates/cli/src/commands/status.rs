//! `serf status`: members, services, values and the doctor's findings, with one exit code.

use serfdom_client::message::DoctorResponse;
use serfdom_client::remote::CallError;
use serfdom_client::remote::problems::{self, Problem};
use serfdom_client::remote::services::{self, Selection, ServiceDocument};
use serfdom_client::remote::values;

use super::doctor::health::Health;
use super::doctor::listed;
use super::members::summary::Summary;
use super::*;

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
    has_problem: bool,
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
    problems: Vec<String>,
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
        if part.has_problem {
            self.problems.push(key);
        }
    }

    fn print(&mut self, label: &str, lines: &[String]) {
        let mut label = format!("{label}:");
        for line in lines {
            self.out.line_unless_json(format!("{label:LABEL_WIDTH$}{line}"));
            label.clear();
        }
    }

    fn finish(mut self) -> Result {
        let is_healthy = self.problems.is_empty();
        // Scripts read the names of the sections, but "doctor" tells a person nothing.
        let mut named = self.problems.clone();
        if self.out.is_terminal && named.pop_if(|section| section == "doctor").is_some() {
            for finding in self.document["doctor"]["findings"].as_array().into_iter().flatten() {
                let code = escape_control(finding["code"].as_str().unwrap_or_default());
                if !code.ends_with("drained") && !named.contains(&code) {
                    named.push(code);
                }
            }
        }

        let verdict = if is_healthy {
            Style::Green.apply("No problems.", self.out.colours)
        } else {
            Style::Red.apply(&format!("Problems: {}.", named.join(", ")), self.out.colours)
        };

        self.document["healthy"] = is_healthy.into();
        self.document["problems"] = self.problems.into();
        self.out.report(format!("\n{verdict}"), &self.document);
        if is_healthy { Ok(()) } else { Err(Failure::Exit(PROBLEM)) }
    }
}

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;
    let node = in_time(node_name(&agent)).await??.to_string();
    let colours = out.colours;

    let mut report =
        Report { out, document: json!({"node": node, "not_examined": {}}), problems: Vec::new() };
    report.print("Node", &[escape_control(&node)]);
    report.add("Members", members_part(&agent, colours).await?);

    let list = in_time(problems::list(&agent)).await?.map_err(failed("Error retrieving the problems"))?;
    let listed = list.as_deref().unwrap_or_default();
    report.add("Services", services_part(&agent, listed).await?);
    report.add("Values", values_part(&agent, list.as_deref()).await?);
    report.add("Doctor", doctor_part(&agent, flags, listed).await?);

    let warnings: Vec<_> =
        listed.iter().filter(|problem| !problem.is_error()).map(Problem::finding).collect();
    report.print("Warnings", &doctor::lines(&warnings));
    report.document["problem_list"] = json!(list);
    report.finish()
}

async fn in_time<T>(request: impl Future<Output = T>) -> Result<T> {
    let result = timeout(TIMEOUT, request).await;
    result.map_err(|_| {
        format!("Error: the agent has not responded within {TIMEOUT:?}; run `serf doctor`").into()
    })
}

async fn members_part(agent: &Client, colours: bool) -> Result<Part> {
    let summary = in_time(Summary::request(agent, colours)).await?;
    let Summary { counts, states, mut down } = summary.map_err(failed("Error retrieving members"))?;
    down.extend(in_time(absent_members(agent)).await?);
    down.sort();
    down.dedup();

    let mut lines = vec![format!("{counts}.")];
    if let Some(first) = down.first() {
        let (names, first) = (first_of(&down, NAMED_MAX), shell_argument(first, "NODE"));
        lines.push(escape_control(format!("Down: {names}. `serf history {first}` shows what has happened.")));
    }

    let mut document = json!({"total": states.len(), "states": {}, "down": down});
    for state in &states {
        let count = &mut document["states"][state];
        *count = (count.as_u64().unwrap_or(0) + 1).into();
    }
    Ok(Part { lines, document, has_problem: !down.is_empty(), omission: None })
}

async fn services_part(agent: &Client, list: &[Problem]) -> Result<Part> {
    let all = match in_time(services::list(agent, &Selection::default())).await? {
        Ok(all) => all,
        Err(CallError::Unsupported) => return Ok(Part::unsupported()),
        Err(CallError::Client(Error::Agent(reason))) => {
            let lines = vec![escape_control(format!("Unknown: {reason}."))];
            return Ok(Part { lines, has_problem: true, ..Part::default() });
        }
        Err(error) => return Err(failed("Error retrieving services")(error)),
    };

    // Outages come first, so that the line names them.
    let mut short: Vec<&ServiceDocument> = all.iter().filter(|service| service.available == 0).collect();
    let gone: Vec<_> =
        list.iter().filter(|it| it.code == "service-gone").filter_map(|it| it.service.clone()).collect();
    let has_problem = !short.is_empty() || !gone.is_empty();
    short.extend(all.iter().filter(|service| (1..service.instances).contains(&service.available)));

    let total = counted(all.len() as u64, "service");
    let shares: Vec<_> =
        short.iter().map(|it| format!("{} {} of {}", it.name, it.available, it.instances)).collect();
    let mut line = match short.len() {
        _ if all.is_empty() => "None.".to_owned(),
        0 => format!("{total}, all instances available."),
        count => format!("{total}, {count} short: {}.", first_of(&shares, NAMED_MAX)),
    };
    if !gone.is_empty() {
        line += &format!(" Gone: {}.", first_of(&gone, NAMED_MAX));
    }

    let document = json!({"total": all.len(), "short": short});
    Ok(Part { lines: vec![escape_control(line)], document, has_problem, omission: None })
}

async fn values_part(agent: &Client, list: Option<&[Problem]>) -> Result<Part> {
    let mut status = match in_time(values::status(agent)).await? {
        Ok(Some(status)) => status,
        Ok(None) | Err(CallError::Unsupported) => return Ok(Part::unsupported()),
        Err(error) => return Err(failed("Error retrieving the status of the values")(error)),
    };
    // The count only grows, but the problem ends when the operator has dealt with the saved values.
    if list.is_some_and(|list| list.iter().all(|problem| problem.code != "values-dropped")) {
        status.dropped = 0;
    }
    let (state, problems) = (kv::status::state(&status), kv::status::problems(&status));

    let agree = status.confirmed && status.lag_seconds.is_none() && status.foreign.is_empty();
    let agreement = match agree {
        true => "in agreement with the live members",
        false if status.confirmed => "different from other members",
        false => state,
    };
    let mut lines = vec![format!("{}, {agreement}.", counted(status.keys as u64, "key"))];
    lines.extend(problems.iter().map(|problem| escape_control(format!("Problem: {problem}."))));

    let document = json!({"state": state, "agree": agree, "keys": status.keys, "problems": problems});
    Ok(Part { lines, document, has_problem: !problems.is_empty(), omission: None })
}

async fn doctor_part(agent: &Client, flags: &Flags, list: &[Problem]) -> Result<Part> {
    let health = match in_time(Health::request(agent, "")).await? {
        Ok(health) => health,
        Err(CallError::Unsupported) => return Ok(Part::unsupported()),
        Err(error) => return Err(failed("Error retrieving the checks")(error)),
    };

    let (mut report, omission) = match doctor::examine_with_agent(flags, "").await {
        Ok(report) => (report, None),
        Err(Failure::Message(error)) if error.contains("Permission denied") => {
            (DoctorResponse::default(), Some("the network probes need 'rpc_auth'".to_owned()))
        }
        Err(failure) => return Err(failure),
    };

    // Warnings and the members that are down have sections of their own.
    report.findings.retain(|finding| !list.iter().any(|it| !it.is_error() && listed::is_same(finding, it)));
    listed::merge(&mut report, &Vec::from_iter(list.iter().filter(|it| it.code != "member-down").cloned()));

    let mut lines: Vec<String> = doctor::text(&report, &health.lines()).lines().map(str::to_owned).collect();
    // The last line is the summary of the probes.
    if omission.is_some() {
        lines.pop();
    } else {
        lines.rotate_right(1);
    }

    let has_problem = !report.findings.is_empty() || health.has_fault();
    report.findings.extend(health.findings());
    Ok(Part { lines, document: doctor::document(&report, !has_problem), has_problem, omission })
}
