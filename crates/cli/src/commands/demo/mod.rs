//! `serf demo`: runs a small cluster on this computer, and lets the user break it.

mod cluster;
mod directory;
mod machine;
mod web_server;

use std::io;
use std::io::{BufRead, IsTerminal, Read};
use std::time::{Duration, Instant};

use serfdom_client::remote::deploys::Stage;
use serfdom_client::remote::health::HealthStatus::{Drained, Passing};
use serfdom_client::remote::services;
use serfdom_client::remote::services::{InstanceDocument, Selection};
use serfdom_client::{Client, TIMEOUT};
use serfdom_discovery::shell::shell_word;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use self::cluster::{Cluster, OBSERVER, START_TIMEOUT, WEB_SERVERS};
use crate::command::{ADDRESS_VARIABLE, Command, Failure, Result, failed};
use crate::connect::{block_on, interruptible};
use crate::flags::Flags;
use crate::output::{Output, escape_control};
use crate::table::Style;

pub(crate) const COMMAND: Command = Command {
    name: "demo",
    synopsis: "Try out a small cluster on this computer",
    usage: "",
    about: "Start a cluster to play with: four real agents, three of them with a small web server and a health check. \
        The demo prints the address of the web UI and some commands to try, and tells you whenever a web server goes \
        into or out of rotation.\n\
        While it runs, type `kill NAME` to crash a machine, `crash NAME` to crash only its web server, `break NAME` \
        to make that server answer with errors, and `revive NAME` to undo any of these. Type `quit` or press Ctrl-C to stop. You can also pipe these commands in, and \
        the demo keeps running after the last one.\n\
        To see a machine catch up, run `serf deploy web v2` in a second terminal, kill a machine, deploy v3, and \
        revive it. The version `broken` fails, so that you can try a rollback.\n\
        The demo only uses free ports on 127.0.0.1 and a temporary directory. When it stops, even if you kill it, \
        its agents stop and the directory is removed.",
    connects: false,
    failure: "An agent could not start, or the agent lb-1 was stopped.",
    examples: &[("serf demo", "Start the demo.")],
    run,
    ..Command::PLAIN
};

const INSTRUCTIONS: &str = "Type a command here, and watch the cluster react:
  kill web-2     crash a machine
  crash web-2    crash only its web server
  break web-2    make its web server fail its health check
  revive web-2   bring it back
  quit           stop the demo (or press Ctrl-C)
";

/// Time between two requests for the instances. The RPC protocol has no stream for services.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest line of input, in bytes. Every valid command is far shorter.
const LINE_MAX: usize = 200;

fn run(flags: &Flags, out: &mut Output) -> Result {
    if let Ok(plan) = std::env::var(machine::PLAN_VARIABLE) {
        return machine::run(&plan, out);
    }
    if std::env::var_os(directory::KEEPER_VARIABLE).is_some() {
        directory::keep();
        return Ok(());
    }
    if !flags.arguments.is_empty() {
        let message = "`serf demo` takes no arguments. Start it first, and then type your commands into it.";
        return Err(Failure::Usage(message.into()));
    }

    block_on(interruptible(run_cluster(out), Failure::Exit(0)))
}

async fn run_cluster(out: &mut Output) -> Result {
    let mut cluster = Cluster::start().await?;
    let agent = Client::connect(cluster.observer_address("rpc_addr"), "").await;
    let agent = agent.map_err(failed("Error connecting to the demo's agent"))?;
    let mut known = wait_for_web_servers(&agent).await?;
    out.line(welcome(&cluster, &known));

    let mut input = read_input();
    while out.error.is_none() {
        tokio::select! {
            Some(line) = input.recv() => match line.trim() {
                "quit" | "exit" => break,
                line => obey(line, &mut cluster, out).await,
            },
            () = sleep(POLL_INTERVAL) => {}
        }

        let latest = instances(&agent).await?;
        report_changes(&known, &latest, out);
        known = latest;
    }
    Ok(())
}

async fn instances(agent: &Client) -> Result<Vec<InstanceDocument>> {
    let selection = Selection::new(Some(machine::SERVICE.into()), Vec::new());
    let reason = match timeout(TIMEOUT, services::instances(agent, &selection)).await {
        Ok(Ok(instances)) => return Ok(instances),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    Err(format!("The demo has ended, because {OBSERVER} no longer answers: {reason}").into())
}

async fn wait_for_web_servers(agent: &Client) -> Result<Vec<InstanceDocument>> {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        // The agent refuses to list services until it has heard from its peers.
        let found = instances(agent).await.unwrap_or_default();
        if in_rotation(&found).len() == WEB_SERVERS.len() {
            return Ok(found);
        }
        sleep(POLL_INTERVAL).await;
    }
    Err("Error: the agents did not find each other. Check that your firewall allows traffic on 127.0.0.1."
        .into())
}

fn in_rotation(instances: &[InstanceDocument]) -> Vec<&str> {
    instances.iter().filter(|instance| instance.available).map(|instance| instance.node.as_str()).collect()
}

fn welcome(cluster: &Cluster, instances: &[InstanceDocument]) -> String {
    let [http, rpc, dns] = ["http_addr", "rpc_addr", "dns_addr"].map(|key| cluster.observer_address(key));
    let (dns_host, dns_port) = dns.split_once(':').unwrap_or_default();

    let mut machines = format!("  {OBSERVER:7}web UI      http://{http}/\n");
    for InstanceDocument { node, addr, port, .. } in instances {
        machines += &format!("  {node:7}web server  http://{addr}:{}/\n", port.unwrap_or_default());
    }

    // After `cargo run`, the program is not in the search path.
    let program = std::env::args_os().next().unwrap_or_default();
    let (export, serf) = match cfg!(windows) {
        true => (format!("$env:{ADDRESS_VARIABLE} = '{rpc}'"), program.to_string_lossy().into_owned()),
        false => (format!("export {ADDRESS_VARIABLE}={rpc}"), shell_word(program.as_encoded_bytes())),
    };
    let deploy = if cluster.has_deploys() { format!("\n  {serf} deploy web v2") } else { String::new() };
    format!(
        "Four agents are running, each playing one machine:
{machines}
Try these in another terminal:
  {export}
  {serf} members
  {serf} services web
  {serf} query -early hello{deploy}
  dig @{dns_host} -p {dns_port} +short web.service.serf SRV

{INSTRUCTIONS}"
    )
}

/// Reads lines in a thread of its own, because a read from standard input cannot be cancelled.
fn read_input() -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel(1);
    std::thread::spawn(move || {
        let mut input = io::stdin().lock();
        while let Some(line) = read_line(&mut input) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }

        // Ctrl-D ends the demo. A script or a container has no input from the start, and stops it with a signal.
        if input.is_terminal() {
            let _ = sender.blocking_send("quit".into());
        }
    });
    receiver
}

/// Returns `None` at the end of the input. The rest of a line that is too long becomes an ellipsis.
fn read_line(input: &mut impl BufRead) -> Option<String> {
    let mut line = Vec::new();
    let length = input.by_ref().take(LINE_MAX as u64).read_until(b'\n', &mut line).ok()?;
    if length == LINE_MAX && !line.ends_with(b"\n") {
        input.skip_until(b'\n').ok()?;
        line.extend(b"...");
    }

    (length > 0).then(|| String::from_utf8_lossy(&line).trim_start_matches('\u{feff}').to_owned())
}

async fn obey(line: &str, cluster: &mut Cluster, out: &mut Output) {
    let result = match line.split_whitespace().collect::<Vec<_>>()[..] {
        [] => return,
        ["help"] => return out.line(INSTRUCTIONS),
        ["kill", name] => cluster.kill(name),
        ["crash", name] => cluster.order(name, machine::Order::Crash),
        ["break", name] => cluster.order(name, machine::Order::Break),
        ["revive", name] => cluster.revive(name, out).await,
        _ => Err(format!(
            "The demo doesn't understand '{line}'. Type kill NAME, crash NAME, break NAME, revive NAME or quit, and run other \
             commands in a second terminal."
        ).into()),
    };
    if let Err(failure) = result {
        out.line(escape_control(failure.to_string()));
    }
}

/// The status of an instance, with what a deploy has done to it.
fn state(instance: &InstanceDocument) -> String {
    match (instance.status(), instance.deployment().map(|it| it.stage), &instance.version) {
        (Some(Drained), Some(Stage::Waiting), _) => "starting".to_owned(),
        (Some(Drained), Some(Stage::Deploying), Some(version)) => format!("deploying {version}"),
        (Some(Drained), Some(Stage::Failed), Some(version)) => format!("the deploy of {version} failed"),
        (Some(Passing), _, Some(version)) => format!("passing with {version}"),
        _ => instance.status.clone(),
    }
}

fn report_changes(before: &[InstanceDocument], after: &[InstanceDocument], out: &mut Output) {
    let is_same = |a: &InstanceDocument, b: &InstanceDocument| a.node == b.node && a.id == b.id;
    let names = in_rotation(after).join(", ");
    let rotation = escape_control(if names.is_empty() { "none" } else { &names });
    let mut report = |node: &str, status: &str, style: Style| {
        let status = style.apply(status, out.colours);
        out.line(format!("{}: {status}. In rotation: {rotation}", escape_control(node)));
    };

    for new in after {
        let old = before.iter().find(|old| is_same(old, new));
        if old.is_none_or(|old| state(old) != state(new) || old.available != new.available) {
            report(&new.node, &state(new), Style::of(new.status()));
        }
    }
    for old in before.iter().filter(|old| !after.iter().any(|new| is_same(old, new))) {
        report(&old.node, "removed", Style::Dim);
    }
}
