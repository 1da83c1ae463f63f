//! Starts the agent with systemd, or says how to start it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use serfdom_config::Config;
use serfdom_config::setup_files::{CREATE_GROUP, USER};
use serfdom_discovery::shell::shell_word;

use super::extra_flags;
use crate::command::Result;
use crate::config_dir::CONFIG_DIR;
use crate::flags::Flags;
use crate::output::{Output, escape_control};

const UNIT: &str = "serf.service";
/// The number of lines that an error quotes from the agent's log.
const LOG_LINES: usize = 5;

/// What runs the agent.
pub(super) enum Service {
    Systemd,
    /// The user does, because systemd or the unit is missing.
    Manual {
        has_systemd: bool,
    },
}

impl Service {
    pub(super) fn find() -> Self {
        let has_systemd = Path::new("/run/systemd/system").is_dir();
        if has_systemd && property("LoadState") != "not-found" {
            Self::Systemd
        } else {
            Self::Manual { has_systemd }
        }
    }
}

/// The ID of the group that may read the agent's secrets. `None` if the machine has no user for the agent.
pub(super) fn agent_group() -> Result<Option<u32>> {
    let Ok(ids) = output_of("id", &["-G", USER]) else { return Ok(None) };
    let names = output_of("id", &["-Gn", USER]).unwrap_or_default();

    // Any other group of that user, such as `nogroup`, may have further members.
    let found = names.split(' ').zip(ids.split(' ')).find(|(name, _)| *name == USER);
    let group = found.and_then(|(_, id)| id.parse().ok()).ok_or_else(|| {
        format!(
            "The user '{USER}' is not in a group named '{USER}', which is the only one that may read the cluster's \
             secrets. Run `{CREATE_GROUP}`, and then run this again. Nothing was changed."
        )
    })?;
    Ok(Some(group))
}

/// Stops the agent, and keeps it from starting at boot. Without its settings, it would run unencrypted.
pub(super) fn disable(out: &mut Output) -> Result {
    out.line(format!("Stopping and disabling {UNIT}..."));
    systemctl(&["disable", "--now", UNIT]).map_err(|error| format!("Error stopping {UNIT}: {error}"))?;
    Ok(())
}

pub(super) fn restart(out: &mut Output) -> Result {
    if property("UnitFileState") == "disabled" {
        systemctl(&["enable", UNIT]).map_err(|error| format!("Error enabling {UNIT}: {error}"))?;
        out.line(format!("Enabled {UNIT}, so that the agent starts at boot."));
    }

    out.line("Starting the agent with systemd...");
    // systemd refuses to start a unit that has failed too often.
    let _ = systemctl(&["reset-failed", UNIT]);
    let since =
        format!("--since=@{}", SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    if let Err(error) = systemctl(&["restart", UNIT]) {
        let log = output_of("journalctl", &["--identifier=serf", "--output=cat", &since]);
        let cause = log.ok().filter(|log| !log.is_empty()).unwrap_or(error);
        // The log begins with the check of the configuration, which lists all settings.
        let last = cause.lines().skip(cause.lines().count().saturating_sub(LOG_LINES));
        let lines: String = last.map(|line| format!("    {}\n", escape_control(line))).collect();
        return Err(format!(
            "The agent did not start:\n{lines}Its settings are in {CONFIG_DIR}. Fix that, and run this again."
        )
        .into());
    }

    // These would keep calling the agent's former address. A machine need not have their units.
    for unit in ["serf-render@*.service", "serf-containers.service"] {
        let _ = systemctl(&["try-restart", unit]);
    }
    Ok(())
}

/// `is_busy` says that an agent with the former settings is running.
pub(super) fn instructions(config: &Config, flags: &Flags, has_systemd: bool, is_busy: bool) -> String {
    let reason = if has_systemd {
        format!("{UNIT} is not installed")
    } else {
        "This machine doesn't run systemd".to_owned()
    };
    let action = if is_busy { "stop the running agent and start the new one" } else { "start the agent" };
    let again = if flags.is_on("new") { "serf setup -new" } else { "serf setup" };
    let extras = extra_flags(flags);
    format!(
        "\n{reason}, so {action} yourself, now and at every boot:\n    {}\nThen run `{again}{extras}` again to finish.",
        start_command(config)
    )
}

/// It also creates the directory of the socket, because a reboot empties `/run`.
fn start_command(config: &Config) -> String {
    let primary_group = output_of("id", &["-gn", USER]).ok();
    let has_user = primary_group.is_some();
    let owner = if has_user { format!(" -o {USER}") } else { String::new() };
    let socket = config.settings.rpc_addr.strip_prefix("unix:").map(Path::new);

    let mut steps = Vec::new();
    // A directory that the user has chosen may be shared with other programs.
    if let Some(directory) = socket.and_then(Path::parent).filter(|it| it.ends_with(USER) || !it.exists()) {
        steps.push(format!("install -d{owner} {}", shell_word(directory.display().to_string())));
    }
    if let Some(directory) = config.node.data_dir.as_ref().filter(|it| !it.exists()) {
        steps.push(format!("install -d{owner} -m 700 {}", shell_word(directory.display().to_string())));
    }

    let program =
        std::env::current_exe().map_or_else(|_| "serf".to_owned(), |path| path.display().to_string());
    let agent = format!("{} agent -config-dir={CONFIG_DIR}", shell_word(program));
    steps.push(match primary_group.as_deref() {
        None => agent,
        Some(USER) => format!("runuser -u {USER} -- {agent}"),
        // Commands only send the agent's secret to a process whose primary group could read it.
        Some(_) => format!("runuser -u {USER} -g {USER} -- {agent}"),
    });
    steps.join(" && ")
}

fn property(name: &str) -> String {
    output_of("systemctl", &["show", "--value", "--property", name, UNIT]).unwrap_or_default()
}

pub(super) fn is_active(unit: &str) -> bool {
    systemctl(&["is-active", unit]).is_ok()
}

pub(super) fn is_installed(unit: &str) -> bool {
    output_of("systemctl", &["show", "--value", "--property=LoadState", unit])
        .is_ok_and(|state| state == "loaded")
}

pub(super) fn systemctl(arguments: &[&str]) -> Result<(), String> {
    output_of("systemctl", arguments).map(drop)
}

/// What a program has printed, or else its error message.
pub(super) fn output_of(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run {program}: {error}"))?;

    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
