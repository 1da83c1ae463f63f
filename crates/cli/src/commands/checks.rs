//! `serf checks`: lists the checks and drains of a node and of its services.

use serfdom_client::remote::health::HealthItem;

use crate::command::{Command, Failure, Result};
use crate::connect::{await_call, block_on, connect_to_read};
use crate::flags::{Flag, Flags};
use crate::older;
use crate::output::{FORMAT, Output, note};
use crate::table::{Cell, Style, for_people};

pub(crate) const COMMAND: Command = Command {
    name: "checks",
    synopsis: "List health checks and drains, with their latest errors",
    usage: "[options] [NODE]",
    about: "List the health checks and drains of this node and its services, with the status and latest \
        error of each. Pass NODE to look at another member.\n\
        To see what a node check's command printed, run this on that node. If another member has no \
        services, you only see its checks while one of them is failing. HashiCorp's agent only knows the \
        names of failing checks.",
    flags: &[FORMAT, Flag::switch("cluster").help("List failing checks and drains on all live members.")],
    has_trailing_flags: true,
    document: r#"[{
  "node": "web-2", "addr": "10.0.0.2:7946", "service": "web", "service_id": "web",
  "check": "http", "status": "failing", "reason": "HTTP status 500"
}]"#,
    output: "`status` is `passing`, `warning`, `failing` or `drained`. For the node itself, `service` and \
        `service_id` are null. For a drain or a service without checks, `check` is null. The text output \
        shows null as `-`.\n\
        If you have changed a service's weight with `serf services weight`, its entries include \
        `weight_override`.\n\
        A failing check does not affect the exit code. Use `serf doctor -health` if you need that.",
    failure: "NODE is unknown, has failed or has left, or the agent could not be reached or has not caught \
        up with its cluster yet.",
    examples: &[
        ("serf checks", "Find out why this node or one of its services is out of rotation."),
        ("serf checks web-2", "List the checks of another member."),
        ("serf checks -cluster", "List everything that is failing or drained."),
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
        _ => return Err(Failure::Usage("Pass either one member's name or -cluster.".into())),
    };

    let agent = connect_to_read(flags).await?;
    let items = match is_cluster {
        true => await_call(NOT_READ, older::checks_of_cluster(&agent)).await?,
        false => await_call(NOT_READ, older::checks_of_member(&agent, node.as_deref())).await?,
    };

    if out.is_json || !items.is_empty() {
        let heading: &[_] =
            if out.is_terminal { &["NODE", "SERVICE", "CHECK", "STATUS", "REASON"] } else { &[] };
        let rows: Vec<_> = items.iter().map(row).collect();
        out.report(for_people(heading, &rows, out.colours), &items);
    } else if is_cluster {
        note("no checks are failing, and nothing is drained.");
    } else if node.is_some() {
        note("this member reports no services, drains or failing checks.");
    } else {
        note("this node has no checks and no services. Add `checks` or `services` to its configuration.");
    }
    Ok(())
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
    use serde_json::json;

    use super::*;
    use crate::testing;

    #[test]
    fn example_is_a_list_of_items() {
        let items: Vec<HealthItem> = serde_json::from_str(COMMAND.document).expect("items");
        assert_eq!(json!(items), testing::example(&COMMAND));
        assert_eq!(for_people(&[], &[row(&items[0])], false), b"web-2  web  http  failing  HTTP status 500");
    }
}
