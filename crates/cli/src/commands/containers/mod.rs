//! `serf containers`: registers the labelled containers of Docker or Podman as services of the agent's node.
//!
//! `follower` keeps an `inventory` of the containers from the `engine`. `plan` turns it into services with the `parser`,
//! and `registrar` sends the difference to the agent. The two sides never wait for each other.

#[cfg(test)]
mod arbitrary;
mod attributes;
mod container;
mod engine;
mod follower;
mod inventory;
mod label;
mod parser;
mod plan;
mod problems;
mod registrar;
#[cfg(test)]
mod tests;
mod traefik;

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde_json::json;
use serfdom_agent::config::duration::GoDuration;
use serfdom_client::remote::problems::ContainerReport;
use serfdom_client::remote::{CallError, health, members};
use serfdom_client::{Client, TIMEOUT};
use serfdom_support::platform::{SignalKind, listen_for};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::engine::Engine;
use self::inventory::Inventory;
use self::plan::{Plan, Wanted};
use self::problems::{Problems, Reporter};
use self::registrar::Registrar;
use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::connect::{block_on, connect, interruptible, node_name, reconnect};
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, error_line, escape_control, note, trimmed};
use crate::table::{Cell, table};

pub(crate) const COMMAND: Command = Command {
    name: "containers",
    synopsis: "Register Docker or Podman containers as services",
    about: "Register this machine's containers as services, and deregister them when they stop. The \
        command keeps running until you interrupt it.\n\
        To opt a container in, give it a label that begins with SERVICE_ or traefik. Each published port \
        becomes a service, unless you pick one with SERVICE_PORT. Describe the service with SERVICE_NAME, \
        SERVICE_TAGS and SERVICE_CHECK_HTTP, or use a label such as SERVICE_80_NAME for just one of the \
        container's ports. Traefik labels become tags.\n\
        A container is registered once it is running and its HEALTHCHECK passes. It is out of rotation \
        while it is unhealthy, paused or stopping. You can restart the engine, the agent or this command \
        without losing the services.",
    #[rustfmt::skip]
    flags: &[
        Flag::text("engine", "PATH").or("/var/run/docker.sock").env("DOCKER_HOST")
            .help("Connect to Docker or Podman at this Unix socket."),
        Flag::duration("ttl").or("1m")
            .help("If this command stops, keep the services in rotation for up to this long. The agent \
                deregisters them after five times as long."),
        Flag::switch("dry").help("Print the services that would be registered, and exit. Same as -dry-run."),
        FORMAT,
    ],
    document: r#"{"services": [{"container": "shop-1", "state": "ready", "service": {"name": "shop", "port": 32768,
        "id": "shop-1:8080", "weight": 1, "tags": ["traefik.enable=true"]}}]}"#,
    output: "The command prints one line per change, and sends errors to standard error. JSON output is \
        only available with -dry.",
    failure: "The agent could not be reached at startup. With -dry, the command also fails if it cannot \
        reach the engine or a container cannot be registered.",
    examples: &[
        ("serf containers -dry", "Check your labels without registering anything."),
        ("serf containers -engine=/run/podman/podman.sock", "Use Podman instead of Docker."),
    ],
    run: |flags, out| block_on(run(flags, out)).map_err(Failure::on_stderr),
    ..Command::PLAIN
};

/// Time between two comparisons with the agent while no container changes, and between attempts to reach it.
const AGENT_INTERVAL: Duration = Duration::from_millis(500);
/// How often the node's address is read again. The checks of a port on all interfaces dial it, and it can change.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The shortest `-ttl` leaves room for a late report.
const TTL_MIN: Duration = Duration::from_secs(2);
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);

struct Options {
    engine: Engine,
    ttl: Duration,
    is_dry_run: bool,
}

fn parse_options(flags: &Flags, is_json: bool) -> Result<Options> {
    let is_dry_run = flags.is_on("dry");
    if !flags.arguments.is_empty() {
        return Err(Failure::Usage("The command takes no arguments. Labels select the containers.".into()));
    }
    if is_json && !is_dry_run {
        return Err(Failure::Usage("-format=json needs -dry.".into()));
    }
    let ttl = flags.duration("ttl");
    if !(TTL_MIN..=TTL_MAX).contains(&ttl.to_std()) {
        let [min, max] = [TTL_MIN, TTL_MAX].map(GoDuration::from);
        return Err(format!("Error: -ttl is {ttl}; set a time from {min} to {max}").into());
    }

    let engine = Engine::new(&flags.text("engine")).map_err(failed("Error"))?;
    Ok(Options { engine, ttl: ttl.to_std(), is_dry_run })
}

async fn run(flags: &Flags, out: &mut Output) -> Result {
    let Options { engine, ttl, is_dry_run } = parse_options(flags, out.is_json)?;
    let agent = connect(flags).await?;
    let node = node_address(&agent).await?;
    if is_dry_run {
        return print_plan(&engine, node, out).await;
    }

    let (sender, inventory) = watch::channel(Inventory::default());
    let registrar = Registrar::new(engine.socket(), ttl);
    let watcher = Watcher {
        engine: engine.socket().to_owned(),
        inventory,
        registrar,
        label_problems: Problems::default(),
        outage: Problems::default(),
    };

    // The services outlive the command, so that its restart costs no request.
    let mut terminate = listen_for(SignalKind::Terminate).map_err(failed("Error waiting for signals"))?;
    tokio::select! {
        result = interruptible(watcher.run(agent, flags, out), Failure::Exit(0)) => result,
        never = follower::follow(&engine, &sender) => match never {},
        _ = terminate.recv() => Ok(()),
    }
}

/// The address of the agent's member. It fails for an agent that cannot have services.
async fn node_address(agent: &Client) -> Result<IpAddr> {
    const CONTEXT: &str = "Error querying agent";

    let request = async {
        if let Err(error @ CallError::Unsupported) = health::of_member(agent, None).await {
            return Err(failed(CONTEXT)(error));
        }
        let name = node_name(agent).await?;
        let all = agent.members().await.map_err(failed(CONTEXT))?;

        let own = all.iter().find(|member| member.name == name).map(members::address);
        let address: SocketAddr = own.unwrap_or_default().parse().map_err(failed(CONTEXT))?;
        Ok(address.ip())
    };
    timeout(TIMEOUT, request).await.map_err(|_| format!("{CONTEXT}: no response in {TIMEOUT:?}"))?
}

async fn print_plan(engine: &Engine, node: IpAddr, out: &mut Output) -> Result {
    let (inventory, failures) =
        follower::read_once(engine).await.map_err(failed("Error listing the containers"))?;
    let mut plan = Plan::new(&inventory, node);
    plan.errors.extend(failures);

    let row = |wanted: &Wanted| {
        let Wanted { container, state, service, endpoint, .. } = wanted;
        let tags = service.tags.join(",");
        let cells = [container, &service.name, &service.id, &endpoint.to_string(), &state.to_string(), &tags];
        Vec::from(cells.map(Cell::from))
    };
    let document = |Wanted { container, state, service, .. }: &Wanted| json!({"container": container, "state": state.to_string(), "service": service});
    let rows: Vec<_> = plan.services.values().map(row).collect();
    let documents: Vec<_> = plan.services.values().map(document).collect();

    if out.is_json || !rows.is_empty() {
        let text = table(&["CONTAINER", "SERVICE", "ID", "ENDPOINT", "STATE", "TAGS"], &rows, out);
        out.report(trimmed(&text), &json!({"services": documents}));
    } else if plan.errors.is_empty() {
        note("no running container has a label such as SERVICE_NAME=web or traefik.enable=true.");
    }

    plan.problems().for_each(|problem| error_line(&escape_control(problem)));
    exit_code(plan.errors.is_empty())
}

/// The side of the command that faces the agent.
struct Watcher {
    engine: String,
    inventory: watch::Receiver<Inventory>,
    registrar: Registrar,
    label_problems: Problems,
    outage: Problems,
}

impl Watcher {
    async fn run(mut self, agent: Client, flags: &Flags, out: &mut Output) -> Result {
        let mut connection = Ok(agent);
        loop {
            let result = async { self.serve(&connection?, out).await }.await;
            if let Err(Failure::Message(error)) = result {
                self.outage.set([format!("waiting for the agent: {error}")]);
            }

            sleep(AGENT_INTERVAL).await;
            connection = reconnect(flags).await;
        }
    }

    fn report(&self, plan: &Plan) -> ContainerReport {
        let mut report = ContainerReport::default();
        report.engine.clone_from(&self.engine);
        report.errors.clone_from(&self.inventory.borrow().failures);
        report.errors.extend(plan.errors.iter().cloned().chain(self.registrar.rejections()));
        report.warnings.clone_from(&plan.warnings);
        report
    }

    /// Keeps the services of the agent current until the connection fails.
    async fn serve(&mut self, agent: &Client, out: &mut Output) -> Result {
        let mut reporter = Reporter::default();
        let (mut node, mut asked_at) = (node_address(agent).await?, Instant::now());
        self.registrar.forget_registrations();
        loop {
            let plan = Plan::new(&self.inventory.borrow_and_update(), node);
            self.label_problems.set(plan.problems());

            loop {
                self.registrar.apply(agent, &plan, out).await.map_err(|error| error.to_string())?;
                self.outage.end("connected to the agent again");
                reporter.report(agent, self.report(&plan)).await;

                let has_changed = timeout(AGENT_INTERVAL, self.inventory.changed()).await.is_ok();
                let planned_for = node;
                if asked_at.elapsed() >= ADDRESS_INTERVAL {
                    (node, asked_at) = (node_address(agent).await?, Instant::now());
                }
                if has_changed || node != planned_for {
                    break;
                }
            }
        }
    }
}
