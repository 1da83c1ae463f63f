//! `serf query`: sends a query and prints the responses.

mod capacity;
mod dispatch;
mod execution;
mod plain;
mod planner;
mod reboot;
mod recovery;
mod report;
mod results;
mod rolling;
mod targets;
mod wait;

use std::collections::VecDeque;

use self::targets::Selectors;
use super::*;

pub(crate) const COMMAND: Command = Command {
    name: "query",
    synopsis: "Send a query to the Serf cluster",
    usage: "[options] NAME [PAYLOAD]",
    about: "Send a query to the nodes of the cluster, and print their responses until the timeout. Nodes respond with \
        the output of their event handlers.\n\
        With -results or -at-a-time, Serfdom nodes report the exit code and the last 64 KiB of output of their \
        handler, also after a failure. Other nodes have failed if they do not respond within -timeout.\n\
        A node must match all of -service, -where, -node and -tag.",
    #[rustfmt::skip]
    flags: &[
        FORMAT,
        Flag::text("service", "NAME")
            .help("Query only nodes that have an instance of this service, whether it is available or not."),
        Flag::list("where", "KEY=VALUE")
            .help("Query only nodes whose tag KEY has exactly this value. The value * matches any."),
        Flag::list("node", "NODE").help("Query only the node with this name."),
        Flag::list("tag", "KEY=REGEXP")
            .help("Query only nodes whose tag KEY contains a match: role=web also selects role=webhook."),
        Flag::duration("timeout")
            .help("Wait this long for responses. The default grows with the cluster: 3.2s for up to 9 members, 6.4s \
                for up to 99 (profile lan)."),
        Flag::switch("no-ack").help("Do not request acknowledgements."),
        Flag::integer("relay-factor")
            .help("Send a copy of each response through N other members, at most 255, in case a datagram is lost."),
        Flag::switch("early")
            .help("Exit as soon as every queried live member has responded, instead of at the timeout."),
        Flag::switch("results")
            .help("Print whether the handler of each node has succeeded, with its output. Exit when all have ended."),
        Flag::integer("at-a-time")
            .help("Query the nodes in batches of up to N: broken ones first, then in the order of their names. One \
                member of each service stays in service. A batch starts when the selected members that were in \
                service before the previous one are in service again. -timeout applies to each batch, and defaults \
                to 1m. Drained nodes are skipped unless -node names them."),
        Flag::duration("health-timeout")
            .or("2m")
            .help("Stop -at-a-time if a member is not in service again within this time. With 0, do not wait for \
                members."),
        Flag::switch("stop-on-failure").help("Start no further batch of -at-a-time after a node has failed."),
        Flag::switch("allow-outage").help("Let -at-a-time query the last healthy member of a service."),
        Flag::switch("reboot")
            .help("Make -at-a-time wait until each handler has rebooted its machine or restarted its agent. A \
                handler that is killed, or whose result is lost, has not failed. Implies -stop-on-failure."),
        Flag::duration("reboot-timeout")
            .or("10m")
            .help("Stop -reboot if an agent has not started again within this time after the end of its handler."),
        PAYLOAD_FILE,
    ],
    document: r#"{"Acks": ["n1", "n2"], "Responses": {"n1": "0.42\n"}}"#,
    output: "Text output shows each response on arrival, without the line break at its end. The JSON document is \
        printed at the end of the query. Acknowledgements are in the order of arrival, and `null` if there are none.\n\
        A query without responses is not an error, unless a filter is invalid.\n\
        With -results or -at-a-time, each node gets one line when its result arrives. Indented lines below it are \
        the output of its handler: all of it with -results, and the last 20 lines of a failure with -at-a-time.\n\
        In JSON, the line has `node`, `status` (ok, failed or skipped), `seconds`, and `response` or `reason`. It has \
        `exit_code` if the node has reported one, `output` if a failed node has printed any, and `omitted_bytes` if \
        the output is cut.",
    failure: "A filter is invalid or too complex, -service or -where matches no member, the query was rejected or \
        interrupted, or the agent was not reached. With -results or -at-a-time, also if a node has failed or none was \
        queried. With -at-a-time, also if a member is not in service again, or if the command stops before the \
        last healthy member of a service.",
    examples: &[
        ("serf query load", "Query all nodes."),
        ("serf query -where role=web -timeout=2s uptime", "Query the web servers, with a short timeout."),
        ("serf query -early -node=db-1 load", "Query one node, and exit after its response."),
        (
            "serf query -results -where role=db -timeout=10m backup",
            "Show the exit code and output of each backup.",
        ),
        (
            "serf query -service=web -at-a-time=2 -stop-on-failure deploy v17",
            "Deploy to two servers of the service web at a time.",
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
    let selectors = Selectors::of(flags)?;
    let batch_size = rolling::batch_size(flags)?;
    let agent = connect(flags).await?;

    if batch_size.is_none() && !flags.is_on("results") {
        selectors.validate(&agent).await?;
        let work = plain::run(&agent, &query, &selectors, flags.is_on("early"), out);
        // After an interrupt nothing more is printed, not even totals.
        return interruptible(work, Failure::Exit(1)).await;
    }

    // Standard output has only the records of nodes.
    selectors.validate(&agent).await.map_err(Failure::on_stderr)?;
    let result = if let Some(size) = batch_size {
        let interrupted = "Interrupted. The nodes of the current batch continue; no others are queried.";
        interruptible(rolling::run(&agent, query, &selectors, size, flags, out), interrupted.into()).await
    } else {
        let interrupted = "Interrupted. The handlers continue.";
        interruptible(results::run(&agent, &query, &selectors, out), interrupted.into()).await
    };
    result.map_err(Failure::on_stderr)
}
