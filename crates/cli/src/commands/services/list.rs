//! The tables of services and of their instances.

use std::collections::BTreeSet;

use serfdom_client::Client;
use serfdom_client::message::MembersFilteredRequest;
use serfdom_client::remote::deploys::{Deployment, Stage};
use serfdom_client::remote::health::HealthStatus::{Drained, Failed, Failing, Leaving, Passing, Unreachable};
use serfdom_client::remote::members::{DRAINED, DRAINED_TAG};
use serfdom_client::remote::services;
use serfdom_client::remote::services::{
    GroupDocument, InstanceDocument, Selection, ServiceDocument, WEIGHT_DEFAULT,
};
use serfdom_discovery::shell::shell_argument;

use crate::command::Result;
use crate::connect::{await_call, connect_to_read};
use crate::flags::Flags;
use crate::output::{Output, error_line, escape_control, note};
use crate::table::{Cell, Style, for_people};

pub(super) const NOT_READ: &str = "Error retrieving services";
const NO_SERVICES: &str = "No member has a service. Add one to `services` in the configuration of an agent, or run \
    `serf services register -name=NAME -port=PORT`.";

pub(super) async fn run(selection: &Selection, flags: &Flags, out: &mut Output) -> Result {
    let agent = connect_to_read(flags).await?;

    if selection.name.is_none() {
        let services = await_call(NOT_READ, services::list(&agent, selection)).await?;
        let mut rows: Vec<_> = services.iter().map(service_row).collect();
        let mut heading = vec!["NAME", "AVAILABLE", "TAGS"];
        let minimums = services.iter().map(|service| service.minimum.map(|minimum| minimum.to_string()));
        add_column(&mut heading, &mut rows, "MINIMUM", minimums.collect(), out);
        add_column(
            &mut heading,
            &mut rows,
            "VERSION",
            services.iter().map(|it| it.version.clone()).collect(),
            out,
        );
        print(&heading, &rows, &services, selection, out);

        let incomplete = services.iter().filter(|service| service.available < service.instances);
        if let Some(service) = incomplete.min_by_key(|service| service.available).filter(|_| !out.is_json) {
            note(&format!(
                "`serf services {}` shows why instances are missing.",
                shell_argument(&service.name, "NAME")
            ));
        }
        return Ok(());
    }

    let instances = await_call(NOT_READ, services::find(&agent, selection)).await?;
    let has_drain = instances.iter().any(|instance| instance.status() == Some(Drained));
    let drained = if has_drain && !out.is_json { drained_members(&agent).await? } else { BTreeSet::new() };

    let mut rows: Vec<_> = instances.iter().map(|instance| instance_row(instance, &drained)).collect();
    let has_sites = instances.iter().any(|instance| instance.site.is_some());
    let mut heading = vec!["NODE", "ID", "ENDPOINT", "STATUS", "TAGS", "REASON"];
    if has_sites {
        heading.insert(1, "SITE");
    }
    let has_weights = instances.iter().any(|instance| instance.weight != WEIGHT_DEFAULT);
    let weights = instances.iter().map(|instance| has_weights.then(|| instance.weight.to_string()));
    add_column(&mut heading, &mut rows, "WEIGHT", weights.collect(), out);
    add_column(
        &mut heading,
        &mut rows,
        "VERSION",
        instances.iter().map(|it| it.version.clone()).collect(),
        out,
    );
    print(&heading, &rows, &instances, selection, out);

    if has_sites && !out.is_json {
        let groups = await_call(NOT_READ, services::groups(&agent, selection)).await?;
        print_groups(&groups, out);
    }
    Ok(())
}

/// Inserts a column before the tags, unless it is empty. Only a terminal gets it, because scripts count the columns.
fn add_column(
    heading: &mut Vec<&str>,
    rows: &mut [Vec<Cell>],
    title: &'static str,
    texts: Vec<Option<String>>,
    out: &Output,
) {
    if out.is_terminal && texts.iter().any(Option::is_some) {
        let position = heading.iter().position(|other| *other == "TAGS").unwrap_or_default();
        heading.insert(position, title);
        for (row, text) in rows.iter_mut().zip(texts) {
            row.insert(position, text.unwrap_or_default().into());
        }
    }
}

fn print_groups(groups: &[GroupDocument], out: &mut Output) {
    let heading: &[&str] = if out.is_terminal { &["GROUP", "AVAILABLE", "LOCAL"] } else { &[] };
    let rows: Vec<_> = groups.iter().map(group_row).collect();
    let text = for_people(heading, &rows, out.colours);

    out.line("");
    out.line(text);
}

fn group_row(group: &GroupDocument) -> Vec<Cell> {
    let available = format!("{} of {}", group.available, group.instances);
    let mark = if group.in_use { "in use" } else { "" };
    vec![(&group.name).into(), available.into(), Cell(mark.to_owned().into(), Style::Green)]
}

/// Prints the document or the table. An empty table becomes a hint, which is no part of the output.
fn print(
    heading: &[&str],
    rows: &[Vec<Cell>],
    document: &impl serde::Serialize,
    selection: &Selection,
    out: &mut Output,
) {
    if out.is_json || !rows.is_empty() {
        let heading = if out.is_terminal { heading } else { &[] };
        out.report(for_people(heading, rows, out.colours), document);
    } else if selection.tags.is_empty() {
        error_line(NO_SERVICES);
    } else {
        error_line(&escape_control(format!(
            "No instance has the tag {}.",
            selection.tags.join(" and the tag ")
        )));
    }
}

/// The drain of a member and that of a service end by different commands, so the table shows which one it is.
pub(super) async fn drained_members(agent: &Client) -> Result<BTreeSet<String>> {
    let tags = Some([(DRAINED_TAG, DRAINED)].into_iter().collect());
    let members = async {
        Ok(agent
            .members_filtered(MembersFilteredRequest { tags, ..MembersFilteredRequest::default() })
            .await?)
    };
    Ok(await_call(NOT_READ, members).await?.iter().map(|member| member.name.to_string()).collect())
}

fn service_row(service: &ServiceDocument) -> Vec<Cell> {
    let style = match service.available {
        available if available < service.minimum.unwrap_or(1) => Style::Red,
        available if available < service.instances => Style::Yellow,
        _ => Style::Green,
    };
    let available = format!("{} of {}", service.available, service.instances);
    let tags = service.tags.iter().map(String::as_str).collect::<Vec<_>>().join(",");
    vec![(&service.name).into(), Cell(available.into(), style), Cell(tags.into(), Style::Dim)]
}

fn instance_row(instance: &InstanceDocument, drained_members: &BTreeSet<String>) -> Vec<Cell> {
    let mut reasons = reasons(instance);
    if instance.status() == Some(Drained) {
        let reason = if drained_members.contains(&instance.node) {
            "its member is drained"
        } else if let Some(Deployment { stage, .. }) =
            instance.deployment().filter(|it| it.stage != Stage::Running)
        {
            match stage {
                Stage::Failed => "its deploy has failed",
                Stage::Waiting => "it waits for the service's version",
                _ => "it is being deployed",
            }
        } else if instance.weight == 0 {
            "its weight is 0"
        } else {
            "the service is drained"
        };
        reasons.insert(0, reason.to_owned());
    }

    let mut row: Vec<Cell> = vec![
        (&instance.node).into(),
        (&instance.id).into(),
        endpoint(instance).into(),
        Cell(instance.status.clone().into(), Style::of(instance.status())),
        Cell(instance.tags.join(",").into(), Style::Dim),
        reasons.join("; ").into(),
    ];
    if let Some(site) = &instance.site {
        row.insert(1, site.into());
    }
    row
}

pub(super) fn endpoint(instance: &InstanceDocument) -> String {
    if let Some(address) = &instance.raw_addr {
        return address.clone();
    }

    let address = &instance.addr;
    match instance.port {
        Some(port) if address.contains(':') => format!("[{address}]:{port}"),
        Some(port) => format!("{address}:{port}"),
        None => address.clone(),
    }
}

/// Why an instance is not passing or is suspect, apart from a drain.
pub(super) fn reasons(instance: &InstanceDocument) -> Vec<String> {
    let reason = match instance.status() {
        Some(Passing) => {
            let kept = |text| format!("{text}; it stays available, because too few others would remain");
            return failing_checks(instance).into_iter().map(kept).collect();
        }
        Some(Failed) => "its member has failed",
        Some(Leaving) => "its member is leaving",
        Some(Unreachable) if instance.available => {
            "its member does not answer; it stays available, because too few others would remain"
        }
        Some(Unreachable) => "its member does not answer",
        _ => return failing_checks(instance),
    };
    vec![reason.to_owned()]
}

fn failing_checks(instance: &InstanceDocument) -> Vec<String> {
    let mut texts = Vec::new();
    for check in instance.checks.iter().filter(|check| check.status() == Some(Failing) || check.suspect) {
        let kind = if check.scope == "node" { "node check" } else { "check" };
        texts.push(match &check.error {
            Some(error) => format!("{kind} '{}': {error}", check.name),
            None => format!("{kind} '{}' fails", check.name),
        });
    }
    texts
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::commands::services::COMMAND;
    use crate::testing;

    #[test]
    fn example_is_a_list_of_services() {
        let services: Vec<ServiceDocument> = serde_json::from_str(COMMAND.document).expect("services");
        assert_eq!(json!(services), testing::example(&COMMAND));
        assert_eq!(for_people(&[], &[service_row(&services[0])], false), b"web  2 of 3  v2");
    }

    #[test]
    fn instance_has_one_printable_line_with_all_reasons() {
        let instance = serde_json::from_value(json!({
            "name": "web", "id": "web-1", "node": "a\n", "addr": "::1", "port": 80, "weight": 1, "tags": ["v2", "x|y"],
            "meta": {}, "status": "drained", "available": false,
            "checks": [
                {"name": "disk", "scope": "node", "status": "failing"},
                {"name": "tcp", "scope": "service", "status": "passing"},
                {"name": "http", "scope": "service", "status": "failing", "error": "\u{1b}[2J"},
            ],
        }));
        let row = instance_row(&instance.expect("an instance"), &BTreeSet::new());

        assert_eq!(
            String::from_utf8_lossy(&for_people(&[], &[row], false)),
            "a\\n  web-1  [::1]:80  drained  v2,x|y  the service is drained; node check 'disk' fails; \
             check 'http': \\x1b[2J"
        );
    }
}
