//! `serf reload`: makes the agent read its configuration again, and prints the result.

use serde_json::json;
use serfdom_agent::config::{HostNames, Loaded, RpcAddress, load};
use serfdom_client::remote::reload::{Reload, ReloadMember, ReloadReport};
use serfdom_client::remote::send;
use serfdom_client::remote::wire::{DRAIN_TIMEOUT, MaintenanceCall};
use serfdom_client::{Client, TIMEOUT, os_error};
use serfdom_support::platform::hang_up;
use tokio::time::timeout;

use crate::command::{Command, Failure, Result, exit_code, failed};
use crate::commands::agent::{CONFIG_ENV, CONFIG_FLAGS, config_sources};
use crate::commands::doctor;
use crate::connect::{block_on, connect, connect_with_secret};
use crate::flags::{Flag, Flags};
use crate::maintenance;
use crate::output::{FORMAT, Output, error_line, escape_control};
use crate::selector::{MemberSelector, NODE, WHERE, names_of};

pub(crate) const COMMAND: Command = Command {
    name: "reload",
    synopsis: "Apply changes to the configuration files",
    about: "Make the local agent read its configuration again, and print what changed. If the configuration \
        has an error, you see why, and the agent keeps running with its old settings.\n\
        The agent always reads the files that it was started with. The -config flags only let this command \
        look up the agent's address and token in them, which is what a service manager needs.\n\
        Use -node, -where or -cluster to reload other members, one after another. That needs the same rights as a restart.",
    flags: &[
        CONFIG_FLAGS[0],
        CONFIG_FLAGS[1],
        CONFIG_ENV,
        Flag::integer("pid").help(
            "Reload only the agent with this process ID. On Linux, fall back to SIGHUP if it cannot be reached, \
             for example because you have just changed its address or token.",
        ),
        NODE,
        WHERE,
        Flag::switch("cluster").help("Reload all members."),
        FORMAT,
    ],
    has_trailing_flags: true,
    document: r#"{
  "changed": ["services: added web"], "errors": [], "next_start_errors": [], "restart_for": ["bind"], "warnings": []
}"#,
    output: "`restart_for` lists the settings that have changed, but only take effect at a restart. \
        `next_start_errors` don't affect the running agent, but will stop its next start. With other members, you get one record for each, with its `node`. \
        Their errors can quote their files, so only `serf status` there shows them.",
    failure: "The configuration has an error, or an agent could not be reached.",
    examples: &[
        ("serf reload", "Apply the files as they are now."),
        ("serf reload -cluster", "Reload every member."),
        ("serf reload -config-dir=/etc/serf -pid=812", "Reload the way the systemd unit does."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if !flags.arguments.is_empty() {
        return Err(Failure::Usage(
            "The command takes no arguments. Select another member with -node=NAME.".into(),
        ));
    }
    let process = u32::try_from(flags.integer("pid")).ok().filter(|id| *id > 0);
    if process.is_none() && flags.given("pid").is_some() {
        return Err(Failure::Usage("-pid must be the process ID of an agent.".into()));
    }

    if doctor::bypasses_agent(flags)
        && ["rpc-addr", "rpc-auth", "rpc-auth-file"].iter().any(|name| flags.given(name).is_some())
    {
        return Err(Failure::Usage(
            "Name the agent either with the -config flags or with the -rpc flags.".into(),
        ));
    }

    let selector = MemberSelector::without_service(flags)?;
    if !selector.is_empty() || flags.is_on("cluster") {
        if process.is_some() || doctor::bypasses_agent(flags) {
            return Err(Failure::Usage("-pid and the -config flags are for the local agent.".into()));
        }
        return reload_members(&connect(flags).await?, &selector, out).await;
    }

    let loaded = doctor::bypasses_agent(flags).then(|| load(&config_sources(flags), HostNames::Resolve));
    let report = match (request(flags, loaded.as_ref(), process).await, process) {
        (Err(Failure::Message(error)), Some(process)) => return signal(process, &error, loaded.as_ref()),
        (result, _) => result?,
    };

    out.report(text(&report), &report);
    exit_code(is_accepted(&report))
}

fn is_accepted(report: &ReloadReport) -> bool {
    report.errors.is_empty() && report.next_start_errors.is_empty()
}

/// A member that rejects its files keeps its old settings, so the others still get their turn.
async fn reload_members(agent: &Client, selector: &MemberSelector, out: &mut Output) -> Result {
    let mut is_success = true;
    for node in names_of(&selector.targets(agent, "nothing was reloaded").await?) {
        let call = MaintenanceCall { member: Some(node.clone()), body: () };
        let result =
            maintenance::request(send::<ReloadMember>(agent, &call), DRAIN_TIMEOUT, "upgrade it").await;
        is_success &= result.as_ref().is_ok_and(is_accepted);

        let (text, mut document) = match result {
            Ok(report) => (text(&report), json!(report)),
            Err(error) => (escape_control(format!("Error: {error}")), json!({"errors": [error.to_string()]})),
        };
        document["node"] = json!(node);
        out.record(format!("{}: {}", escape_control(&node), text.replace('\n', "\n    ")), &document);
    }
    exit_code(is_success)
}

async fn request(flags: &Flags, loaded: Option<&Loaded>, process: Option<u32>) -> Result<ReloadReport> {
    let agent = match loaded {
        Some(loaded) => connect_as_configured(flags, loaded).await?,
        None => connect(flags).await?,
    };
    ask(&agent, process).await
}

/// Reloads an agent. With a process ID, any other agent refuses.
pub(super) async fn ask(agent: &Client, process: Option<u32>) -> Result<ReloadReport> {
    let response = timeout(TIMEOUT, send::<Reload>(agent, &process)).await;
    match response
        .map_err(|_| format!("Error: the agent is still reading its files after {TIMEOUT:?}; see its log"))?
    {
        Ok(Some(report)) => Ok(report),
        Ok(None) => Err("Error: another agent listens at this address".into()),
        Err(error) if error.is_too_old() => {
            Err("Error: this agent is too old for `serf reload`, and only reloads at SIGHUP".into())
        }
        Err(error) => Err(failed("Error reloading")(error)),
    }
}

async fn connect_as_configured(flags: &Flags, loaded: &Loaded) -> Result<Client> {
    // A file that doesn't parse may have the address, and the default may belong to another agent.
    if let Some(error) = loaded.error().filter(|_| flags.given("pid").is_none()) {
        return Err(escape_control(format!("Error in the configuration: {error}")).into());
    }

    let config = &loaded.config;
    let secret = config.settings.rpc_auth.as_str();
    let connection = match &config.rpc_addr {
        // After an edit, the files may name a port on which another user listens. The agent then gets a signal.
        RpcAddress::Tcp(_) if flags.given("pid").is_some() => connect_with_secret(config).await,
        RpcAddress::Tcp(address) => Client::connect(&address.to_string(), secret).await,
        RpcAddress::Unix(path) => Client::connect(&format!("unix:{}", path.display()), secret).await,
    };
    connection.map_err(failed("Error connecting to Serf agent"))
}

/// A signal has no reply, so the result is that of this command's own look at the files.
fn signal(process: u32, cause: &str, loaded: Option<&Loaded>) -> Result {
    // SIGHUP ends most other programs, and a PID file can be stale.
    let arguments = std::fs::read(format!("/proc/{process}/cmdline")).unwrap_or_default();
    if !arguments.split(|byte| *byte == 0).skip(1).any(|word| word == b"agent") {
        return Err(
            format!("{cause}\nProcess {process} is not known to be an agent, so it got no signal.").into()
        );
    }

    hang_up(process)
        .map_err(|error| format!("{cause}\nError signalling process {process}: {}", os_error(&error)))?;
    error_line(&format!("Note: sent SIGHUP instead, so the agent's log has the result. {cause}"));

    match loaded.and_then(Loaded::error) {
        Some(error) => Err(escape_control(format!("Error in the configuration: {error}")).into()),
        None => Ok(()),
    }
}

fn text(report: &ReloadReport) -> String {
    let mut lines = Vec::new();
    for (label, texts) in [
        ("Changed", &report.changed),
        ("Warning:", &report.warnings),
        ("Error:", &report.errors),
        ("Error: the next start will fail:", &report.next_start_errors),
    ] {
        lines.extend(texts.iter().map(|text| escape_control(format!("{label} {text}"))));
    }
    if !report.restart_for.is_empty() {
        lines.push(escape_control(format!(
            "Restart the agent to apply changes to: {}",
            report.restart_for.join(", ")
        )));
    }

    let verdict = match (report.errors.is_empty(), report.changed.is_empty()) {
        (true, false) => "Reloaded.",
        (true, true) => "Reloaded. The agent's settings are the same as before.",
        (false, false) => "The reload was partly rejected.",
        (false, true) => "The reload was rejected, and the agent keeps its old settings.",
    };
    lines.push(verdict.to_owned());
    lines.join("\n")
}
