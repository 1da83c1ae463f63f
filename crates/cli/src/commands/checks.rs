//! `serf checks`: lists the checks and drains of a node and of its services.

use serfdom_client::message::Status;
use serfdom_client::remote::CallError;
use serfdom_client::remote::health::{self, HealthItem};

use super::*;
use crate::table::for_people;

pub(crate) const COMMAND: Command = Command {
    name: "checks",
    synopsis: "List checks and drains, with their last errors",
    usage: "[options] [NODE]",
    about: "List the checks and drains of the agent's node and of its services, each with its status and its last \
        error. With NODE, list those of this member.\n\
        Only the agent that runs a check of the node has the output of its command. Another member without services \
        announces its checks only while one of them fails. HashiCorp's agent has only the names of failing checks.",
    flags: &[
        FORMAT,
        Flag::switch("cluster").help("List the failing checks and the drains of all live members."),
    ],
    has_trailing_flags: true,
    document: r#"[{
  "node": "web-2", "addr": "10.0.0.2:7946", "service": "web", "service_id": "web",
  "check": "http", "status": "failing", "reason": "HTTP status 500"
}]"#,
    output: "`status` is `passing`, `warning`, `failing` or `drained`. `service` and `service_id` are null for the \
        node itself. `check` is null for a drain, and for a service without checks. The text has `-` for null.\n\
        The items of a service have `weight_override` if `serf services weight` has set one.\n\
        A failing check does not change the exit code. For that, run `serf doctor -health`.",
    failure: "NODE is unknown or has failed or left, the agent does not have the state of its cluster yet, or it was \
        not reached.",
    examples: &[
        ("serf checks", "Find out why this node or one of its services is out of service."),
        ("serf checks web-2", "List the checks of another member."),
        ("serf checks -cluster", "List all that is failing or drained."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

const NOT_READ: &str = "Error retrieving the checks";

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let is_cluster = flags.is_on("cluster");
    let node = match &flags.arguments[..] {
        [] => None,
        [node] if !is_cluster => Some(node.to_string()),
        _ => return Err(Failure::Usage("Name one member, or set -cluster.".into())),
    };

    let agent = connect_to_read(flags).await?;
    let items =
        if is_cluster { of_cluster(&agent).await? } else { of_member(&agent, node.as_deref()).await? };

    if out.is_json || !items.is_empty() {
        let heading: &[_] =
            if out.is_terminal { &["NODE", "SERVICE", "CHECK", "STATUS", "REASON"] } else { &[] };
        let rows: Vec<_> = items.iter().map(row).collect();
        out.report(for_people(heading, &rows, out.colours), &items);
    } else if is_cluster {
        note("no check fails, and nothing is drained.");
    } else if node.is_some() {
        note("this member announces no service, no drain and no failing check.");
    } else {
        note("this node has no checks and no services. Add `checks` or `services` to its configuration.");
    }
    Ok(())
}

async fn of_cluster(agent: &Client) -> Result<Vec<HealthItem>> {
    let call = async {
        match health::complete_problems(agent).await {
            Err(CallError::Unsupported) => {
                let alive = MembersFilteredRequest {
                    status: Status::Alive.as_str().into(),
                    ..MembersFilteredRequest::default()
                };
                Ok(members::list(agent, alive).await?.iter().flat_map(HealthItem::of_tags).collect())
            }
            result => result,
        }
    };
    services::request(NOT_READ, call).await
}

async fn of_member(agent: &Client, node: Option<&str>) -> Result<Vec<HealthItem>> {
    let call = async {
        match health::of_member(agent, node).await {
            Err(CallError::Unsupported) => Ok(None),
            result => result.map(Some),
        }
    };
    if let Some(items) = services::request(NOT_READ, call).await? {
        return Ok(items);
    }

    let name = if let Some(node) = node { node.into() } else { node_name(agent).await? };
    let members = agent.members().await.map_err(failed(NOT_READ))?;
    match members.iter().find(|member| member.name == name) {
        Some(member) if matches!(member.status(), Status::Failed | Status::Left) => {
            Err(format!("{NOT_READ}: the status of {} is {}", quote(name.as_bytes()), member.status).into())
        }
        Some(member) => Ok(HealthItem::of_tags(member)),
        None => Err(format!("{NOT_READ}: unknown member {}", quote(name.as_bytes())).into()),
    }
}

fn row(item: &HealthItem) -> Vec<Cell> {
    vec![
        (&item.node).into(),
        item.service_id.as_deref().unwrap_or("-").into(),
        item.check.as_deref().unwrap_or("-").into(),
        Cell(item.status.clone().into(), Style::of(item.status())),
        (&item.reason).into(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn example_is_a_list_of_items() {
        let items: Vec<HealthItem> = serde_json::from_str(COMMAND.document).expect("items");
        assert_eq!(json!(items), testing::example(&COMMAND));
        assert_eq!(for_people(&[], &[row(&items[0])], false), b"web-2  web  http  failing  HTTP status 500");
    }
}
