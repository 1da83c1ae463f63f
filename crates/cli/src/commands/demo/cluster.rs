//! Starts and stops the processes that play the demo's machines.

use std::io;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use serfdom_client::os_error;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::directory::Directory;
use super::machine::{Order, PLAN_VARIABLE};
use super::web_server::VERSION_VARIABLE;
use crate::command::{Failure, Result, failed};
use crate::commands::keygen::new_key;
use crate::output::Output;

/// The machine through which the user sees the cluster.
pub(super) const OBSERVER: &str = "lb-1";
pub(super) const WEB_SERVERS: [&str; 3] = ["web-1", "web-2", "web-3"];
/// How long an agent may take to start, and the cluster to form. It allows for a very busy computer.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(60);
const FREE_PORT: &str = "127.0.0.1:0";

/// All machines. Dropping it kills them.
pub(super) struct Cluster {
    observer: Machine,
    web_servers: Vec<Machine>,
    /// It is last, so the directory is removed when the machines have stopped.
    launcher: Launcher,
}

/// What it takes to start the process of a machine.
struct Launcher {
    /// Looked up once, because Linux no longer reports the path after a rebuild has replaced the file.
    program: PathBuf,
    directory: Directory,
}

impl Cluster {
    pub(super) async fn start() -> Result<Self> {
        let program = std::env::current_exe().map_err(failed("Error finding the serf binary"))?;
        let directory = Directory::create(&program).map_err(failed("Error starting the demo"))?;
        let launcher = Launcher { program, directory };

        // With a key of its own, a demo cannot merge with another one that has taken over a killed machine's port.
        let mut common = json!({"encrypt_key": new_key()?, "bind_addr": FREE_PORT, "rpc_addr": FREE_PORT});
        common["directory"] = json!(launcher.directory.path);

        let mut plan = common.clone();
        plan["http_addr"] = FREE_PORT.into();
        plan["dns_addr"] = FREE_PORT.into();
        let observer = Machine::start(&launcher, OBSERVER, plan).await?;

        let mut plan = common;
        plan["web_addr"] = FREE_PORT.into();
        plan["seeds"] = json!([observer.plan["bind_addr"]]);
        let mut web_servers = Vec::new();
        for name in WEB_SERVERS {
            web_servers.push(Machine::start(&launcher, name, plan.clone()).await?);
        }

        Ok(Self { observer, web_servers, launcher })
    }

    pub(super) fn has_deploys(&self) -> bool {
        self.launcher.directory.path.is_some()
    }

    /// The address of a listener, by its key in the agent's banner.
    pub(super) fn observer_address(&self, key: &str) -> &str {
        self.observer.plan[key].as_str().unwrap_or_default()
    }

    pub(super) fn kill(&mut self, name: &str) -> Result {
        self.running(name).map(Machine::kill)
    }

    pub(super) fn order(&mut self, name: &str, order: Order) -> Result {
        self.running(name)?.order(order)
    }

    pub(super) async fn revive(&mut self, name: &str, out: &mut Output) -> Result {
        let machine = named(&mut self.web_servers, name)?;
        if machine.is_running() {
            return machine.order(Order::Repair);
        }

        let mut plan = machine.plan.clone();
        plan["rpc_addr"] = FREE_PORT.into();
        if let Ok(revived) = Machine::start(&self.launcher, machine.name, plan.clone()).await {
            *machine = revived;
            return Ok(());
        }

        // Another program may have taken a port while the machine was down.
        plan["bind_addr"] = FREE_PORT.into();
        plan["web_addr"] = FREE_PORT.into();
        *machine = Machine::start(&self.launcher, machine.name, plan).await?;
        let address = machine.plan["web_addr"].as_str().unwrap_or_default();
        out.line(format!("{name} couldn't get its old ports back, and has moved to http://{address}/"));
        Ok(())
    }

    fn running(&mut self, name: &str) -> Result<&mut Machine> {
        let machine = named(&mut self.web_servers, name)?;
        match machine.is_running() {
            true => Ok(machine),
            false => Err(format!("{name} is down. Type `revive {name}` to start it again.").into()),
        }
    }
}

fn named<'a>(web_servers: &'a mut [Machine], name: &str) -> Result<&'a mut Machine> {
    let found = web_servers.iter_mut().find(|machine| machine.name == name);
    let choices = WEB_SERVERS.join(", ");
    found.ok_or_else(|| format!("'{name}' is not a web server. Choose one of {choices}.").into())
}

struct Machine {
    name: &'static str,
    /// After the start it holds the actual ports, so a revived machine keeps its addresses.
    plan: Value,
    process: Child,
    last_order: Order,
}

impl Machine {
    async fn start(launcher: &Launcher, name: &'static str, mut plan: Value) -> Result<Self> {
        let not_started = |reason: String| Failure::from(format!("Error starting {name}: {reason}"));
        plan["node_name"] = name.into();

        let process = spawn(launcher, name, &plan).map_err(|error| not_started(os_error(&error)))?;
        let mut machine = Self { name, plan: Value::Null, process, last_order: Order::Repair };

        let output = machine.process.stdout.take().expect("the output is a pipe");
        let Ok(Ok(plan)) = timeout(START_TIMEOUT, spawn_blocking(|| with_addresses(plan, output))).await
        else {
            return Err(not_started(format!("its agent was not ready after {START_TIMEOUT:?}")));
        };
        machine.plan = plan.map_err(|failure| not_started(failure.to_string()))?;
        Ok(machine)
    }

    fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    fn order(&mut self, order: Order) -> Result {
        let state = match self.last_order {
            Order::Crash if order != Order::Repair => Some("crashed"),
            Order::Break if order == Order::Break => Some("broken"),
            Order::Repair if order == Order::Repair => Some("running"),
            _ => None,
        };
        if let Some(state) = state {
            return Err(format!("{} is already {state}.", self.name).into());
        }

        self.last_order = order;
        if let Some(input) = &mut self.process.stdin {
            // It only fails if the machine has just died, and the cluster reports that.
            let _ = input.write_all(&[order as u8]);
        }
        Ok(())
    }

    fn kill(&mut self) {
        // Both only fail if the process has already ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.kill();
    }
}

fn spawn(launcher: &Launcher, name: &str, plan: &Value) -> io::Result<Child> {
    // The name is only there for the process list.
    Command::new(&launcher.program)
        .args(["demo", name])
        .env(PLAN_VARIABLE, plan.to_string())
        .envs(
            plan["directory"]
                .as_str()
                .map(|it| (VERSION_VARIABLE, Path::new(it).join(format!("{name}.version")))),
        )
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(launcher.directory.hold()?)
        .spawn()
}

/// Reads a machine's output up to the agent's banner, and copies the addresses in it to the plan. If the machine exits
/// first, the error is its last message.
fn with_addresses(mut plan: Value, output: ChildStdout) -> Result<Value> {
    let mut last_message = "its agent has exited".to_owned();
    for line in BufReader::new(output).lines().map_while(Result::ok) {
        let record: Value = serde_json::from_str(&line).unwrap_or_default();
        for key in ["web_addr", "bind_addr", "rpc_addr", "http_addr", "dns_addr"] {
            if record[key].is_string() {
                plan[key] = record[key].clone();
            }
        }

        if record["rpc_addr"].is_string() {
            return Ok(plan);
        }
        last_message = record["message"].as_str().unwrap_or(&line).to_owned();
    }
    Err(last_message.into())
}
