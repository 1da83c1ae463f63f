//! `serf setup`: makes this machine a member of a new or an existing cluster.
//!
//! Each step first looks at what is there, so the command can be repeated after any failure.

mod address;
mod admission;
mod files;
mod invitation;
mod membership;
mod plan;
mod service;

use std::time::Duration;

use serfdom_config::Config;

use self::files::Draft;
use self::invitation::Invitation;
use self::service::Service;
use crate::admin::DEFAULT_ROLE;
use crate::command::{Command, Failure, Result};
use crate::config_dir::ADMIN_KEY_FILE;
use crate::connect::block_on;
use crate::flags::{Flag, Flags};
use crate::output::{Output, escape_control};
use crate::preview::DRY_RUN;

pub(crate) const COMMAND: Command = Command {
    name: "setup",
    synopsis: "Begin a cluster on this machine, or join one",
    usage: "[options] [FILE]",
    about: "Configure this machine's agent for production, start it, and wait until it is a member. Run it as root. \
        With -new, the machine begins a new cluster. Otherwise it joins with an invitation from `serf invite`, which \
        is read from FILE or from standard input.\n\
        The command adds files to /etc/serf, and lists them. They turn on encryption, a data directory, a command \
        socket that needs a token, and DNS and the web UI on loopback. Settings that you have made yourself stay in \
        effect. Without systemd, it prints the command that starts the agent.\n\
        It never overwrites a file, changes a firewall, or moves a machine to another cluster. If a step fails, fix \
        the cause and run it again.",
    connects: false,
    has_trailing_flags: true,
    handles_data: true,
    flags: &[
        Flag::switch("new").help("Begin a new cluster, with this machine as its admin."),
        Flag::text("bind", "ADDRESS").help(
            "Listen for other members on this address. By default, the agent uses the private address that leads to \
             the cluster, or the only one that the first machine has.",
        ),
        Flag::text("node", "NAME").help("Give the machine this name in the cluster, instead of its host name."),
        Flag::duration("timeout").or("1m").help("Give up if the cluster doesn't answer for this long."),
        DRY_RUN,
    ],
    failure: "The invitation is invalid, the machine belongs to another cluster, or the agent could not start or join.",
    examples: &[
        ("serf setup -new", "Begin a cluster."),
        ("serf invite web-2 | ssh web-2 serf setup", "Add the machine web-2."),
        ("serf setup -timeout=10m /root/web.json", "Join with a saved invitation, for example from cloud-init."),
    ],
    run: |flags, out| block_on(run(flags, out)),
    ..Command::PLAIN
};

async fn run(flags: &Flags, out: &mut Output) -> Result {
    if !cfg!(target_os = "linux") {
        return Err(
            "`serf setup` only works on Linux. Here, start `serf agent` with a configuration of your own."
                .into(),
        );
    }
    let invitation = match (&flags.arguments[..], flags.is_on("new")) {
        ([], true) => None,
        ([], false) => Invitation::from_stdin()?,
        ([path], false) => Some(Invitation::from_file(&path.to_string())?),
        _ => return Err(Failure::Usage("Write either -new, or the file of one invitation.".into())),
    };

    let mut draft = Draft::open()?;
    let config = plan::complete(&mut draft, flags, invitation).await?;
    let service = Service::find();
    let is_running = membership::connect_to_member(&config).await.is_some();

    if flags.is_on("dry-run") {
        draft.preview(out);
        out.line(match service {
            _ if is_running => "The agent is already running, so nothing would change.",
            Service::Systemd => "Would start the agent with `systemctl restart serf`.",
            Service::Manual { .. } => "Would print the command that starts the agent.",
        });
        return Ok(());
    }

    draft.save(&config, out)?;
    if !is_running {
        match service {
            Service::Systemd => service::restart(out)?,
            Service::Manual { has_systemd } => {
                let is_busy = membership::connect_to_any(&config).await.is_some();
                out.line(service::instructions(&config, flags, has_systemd, is_busy));
                return Ok(());
            }
        }
    }

    let member = membership::confirm(&config, flags).await?;
    if flags.is_on("new") && member.define_default_role().await? {
        out.line(format!("Created the role '{DEFAULT_ROLE}', which lets a machine announce services."));
    }
    out.line(escape_control(member.to_string()));
    out.line(next_step(&config, flags));
    Ok(())
}

fn timeout_of(flags: &Flags) -> Duration {
    flags.duration("timeout").to_std()
}

fn next_step(config: &Config, flags: &Flags) -> String {
    if !flags.is_on("new") {
        return "\nTo announce a service on this machine, run a command like this one:\n    \
                serf services register -name=web -port=80 -http=http://127.0.0.1/"
            .to_owned();
    }

    let port = config.node.bind.port();
    format!(
        "\nKeep a copy of {ADMIN_KEY_FILE} somewhere safe, off this machine.\n\
         Allow TCP and UDP port {port} between your machines, and add each of them:\n    \
         serf invite NAME | ssh NAME serf setup"
    )
}
