//! `serf query`: sends a query and prints the responses.

mod dispatch;
mod doubts;
mod execution;
mod plain;
mod reboot;
mod results;
mod rolling;
mod targets;

use serfdom_client::Text;
use serfdom_client::message::QueryRequest;

use self::targets::live_names;
use crate::command::{Command, Failure, Result, failed};
use crate::connect::{block_on, connect, interruptible};
use crate::flags::{Flag, Flags};
use crate::input::{PAYLOAD_FILE, name_and_payload, parse_tags};
use crate::older;
use crate::output::{FORMAT, Output};
use crate::preview::{DRY_RUN, Preview};
use crate::selector::{MemberSelector, NODE, SERVICE, WHERE};

pub(crate) const COMMAND: Command = Command {
    name: "query",
    synopsis: "Send a query to the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: "Run an event handler across the cluster, and print each node's output until the timeout. Use \
        -service, -where, -node and -tag to narrow down the nodes. If you combine them, a node must match \
        them all.\n\
        Add -results to see whether each handler succeeded, or -at-a-time to go one batch at a time. Serfdom \
        agents then report the handler's exit code and the last 64 KiB of its output, even if it failed. \
        Other nodes count as failed if they do not respond within -timeout.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        SERVICE,
        WHERE,
        NODE,
        Flag::list("tag", "KEY=REGEXP")
            .help("Query only nodes whose tag KEY matches. A partial match is enough, so role=web also \
                selects role=webhook."),
        Flag::duration("timeout")
            .help("Wait this long for responses. The default grows with the cluster. With the lan profile, \
                it is 3.2s for up to 9 members and 6.4s for up to 99."),
        Flag::switch("no-ack").help("Do not request acknowledgements."),
        Flag::integer("relay-factor")
            .help("Also relay each response through N other members (up to 255), in case a packet is lost."),
        Flag::switch("early")
            .help("Exit as soon as all selected live members have responded, without waiting for the \
                timeout."),
        Flag::switch("results")
            .help("Show whether each node's handler succeeded and what it printed, and exit when all have \
                finished."),
        Flag::integer("at-a-time")
            .help("Roll through the nodes in batches of up to N, broken ones first and then by name, \
                always keeping one member of each service in rotation, or its minimum. Each batch waits until the selected \
                members that were healthy before the previous batch are healthy again. -timeout then \
                applies per batch and defaults to 1m. Drained nodes are skipped unless you name them with \
                -node."),
        Flag::duration("health-timeout")
            .or("2m")
            .help("With -at-a-time, stop if a member is not back in rotation within this time. Use 0 to \
                skip the wait."),
        Flag::switch("stop-on-failure").help("With -at-a-time, do not start another batch once a node has \
            failed."),
        Flag::switch("allow-outage").help("With -at-a-time, go ahead even on the last healthy member of a \
            service, or below its minimum."),
        Flag::switch("reboot")
            .help("With -at-a-time, wait for each handler to reboot its machine or restart its agent. A \
                killed handler or a lost result then does not count as a failure. Implies -stop-on-failure."),
        Flag::duration("reboot-timeout")
            .or("10m")
            .help("With -reboot, stop if an agent is not back this long after its handler finished."),
        PAYLOAD_FILE,
        DRY_RUN,
    ],
    document: r#"{"Acks": ["n1", "n2"], "Responses": {"n1": "0.42\n"}}"#,
    output: "The text output shows each response as it arrives, without its trailing newline. JSON is \
        printed when the query ends, with the acknowledgements in order of arrival, or `null` if there \
        were none. Getting no responses is not an error, unless a filter is invalid.\n\
        With -results or -at-a-time, you get one line per node, with the handler's output indented below \
        it. -results shows all of the output, while -at-a-time shows the last 20 lines after a failure.\n\
        In JSON, each of these lines contains `node`, `status` (ok, failed or skipped), `seconds`, and \
        either `response` or `reason`. It also includes `exit_code` if the node reported one, `output` if \
        a failed node printed anything, and `omitted_bytes` if the output was truncated.",
    failure: "A filter is invalid or too complex, -service or -where matches no member, the query was \
        rejected or interrupted, or the agent could not be reached. With -results or -at-a-time, the \
        command also fails if a node failed or none was queried. With -at-a-time, it also fails if a \
        member does not return to rotation, or if it stops to protect the last healthy member of a service.",
    examples: &[
        ("serf query load", "Query all nodes."),
        ("serf query -where role=web -timeout=2s uptime", "Query the web servers, with a short timeout."),
        ("serf query -early -node=db-1 load", "Query one node, and exit as soon as it responds."),
        (
            "serf query -results -where role=db -timeout=10m backup",
            "Show the exit code and output of each backup.",
        ),
        (
            "serf query -service=web -at-a-time=2 -stop-on-failure flush-cache",
            "Run a handler on the web servers, two at a time. For a new version, see `serf deploy`.",
        ),
        ("serf query -service=web -at-a-time=1 -reboot reboot", "Reboot the servers one after another."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let filter_tags = Some(parse_tags(flags.list(&["tag"]))?.into_iter().collect());
    let (name, payload) = name_and_payload(flags, "query", "A query name must be specified.")?;
    let relay_factor = u8::try_from(flags.integer("relay-factor"));
    let relay_factor = relay_factor.map_err(|_| "Relay factor must be between 0 and 255")?;
    let filter_nodes =
        flags.given("node").map(|_| flags.list(&["node"]).into_iter().map(Text::from).collect());
    let (request_ack, timeout) = (!flags.is_on("no-ack"), flags.duration("timeout").as_nanos());
    let query = QueryRequest { filter_nodes, filter_tags, request_ack, relay_factor, timeout, name, payload };
    let selector = MemberSelector::of(flags)?;
    let rolling = rolling::Settings::of(flags)?;
    doubts::check_tags(&query, flags, out)?;
    let agent = connect(flags).await?;
    doubts::check_payload(&agent, flags, out).await?;

    if flags.is_on("dry-run") {
        // A long list of names is sent in parts, unless the query is a plain one.
        let is_split = rolling.is_some() || selector.has_conditions();
        let planned =
            QueryRequest { filter_nodes: query.filter_nodes.clone().filter(|_| !is_split), ..query.clone() };
        older::check_message(&agent, &planned, true).await.map_err(failed("Error sending query"))?;
    }
    if rolling.is_none() && flags.is_on("dry-run") {
        selector.validate(&agent).await?;
        let names = live_names(&agent, &query, &selector).await?.iter().map(Text::to_string).collect();
        Preview::at_once(names).print(&format!("run '{}' on", query.name), out);
        return Ok(());
    }
    if rolling.is_none() && !flags.is_on("results") {
        selector.validate(&agent).await?;
        let work = plain::run(&agent, &query, &selector, flags.is_on("early"), out);
        // After an interrupt nothing more is printed, not even totals.
        return interruptible(work, Failure::Exit(1)).await;
    }

    // Standard output has only the records of nodes.
    selector.validate(&agent).await.map_err(Failure::on_stderr)?;
    let result = if let Some(settings) = &rolling {
        let interrupted = "Interrupted. The current batch keeps running, but no more nodes will be queried.";
        interruptible(rolling::run(&agent, query, &selector, settings, out), interrupted.into()).await
    } else {
        let interrupted = "Interrupted. The handlers continue.";
        interruptible(results::run(&agent, &query, &selector, out), interrupted.into()).await
    };
    result.map_err(Failure::on_stderr)
}
