//! `serf setup`: makes this machine a member of a new or an existing cluster.
//!
//! Each step first looks at what is there, so the command can be repeated after any failure.

mod address;
mod admission;
mod belonging;
mod files;
mod invitation;
mod membership;
mod metrics;
mod plan;
mod reset;
mod resolv_conf;
mod resolver;
mod resolver_files;
mod service;
mod settings;
mod stdin;

use std::path::Path;
use std::time::Duration;

use serfdom_config::Config;
use serfdom_config::setup_files::sharing_warning;

use self::files::Draft;
use self::invitation::Invitation;
use self::metrics::Metrics;
use self::service::Service;
use crate::admin::DEFAULT_ROLE;
use crate::command::{Command, Failure, Result};
use crate::config_dir::{ADMIN_KEY_FILE, CONFIG_DIR};
use crate::connect::block_on;
use crate::flags::{Flag, Flags};
use crate::output::{Output, escape_control, warn};
use crate::preview::DRY_RUN;

pub(crate) const COMMAND: Command = Command {
    name: "setup",
    synopsis: "Begin a cluster on this machine, or join one",
    usage: "[options] [FILE]",
    about: "Configure this machine's agent for production, start it, and wait until it is a member. Run it as root. \
        With -new, the machine begins a new cluster. Otherwise it joins with an invitation from `serf invite`, which \
        is read from FILE or from standard input. On a terminal, you paste it at a prompt.\n\
        The command adds files to /etc/serf, and lists them. They turn on encryption, a data directory, a command \
        socket that needs a token, and DNS and the web UI on loopback. Settings that you have made yourself stay in \
        effect. Without systemd, it prints the command that starts the agent.\n\
        It never overwrites your files, changes a firewall, or moves a machine to another cluster. If a step fails, fix \
        the cause and run it again. That also replaces a pinned address which the machine has lost.",
    connects: false,
    has_trailing_flags: true,
    handles_data: true,
    flags: &[
        Flag::switch("new").help("Begin a new cluster, with this machine as its admin."),
        Flag::text("bind", "ADDRESS").help(
            "Listen for other members on this address. By default, the agent uses the private address that leads to \
             the cluster, or the only one that the first machine has. If that is a lease, it follows the interface.",
        ),
        Flag::text("iface", "NAME").help("Use the address of this network interface, and follow it when it changes."),
        Flag::text("advertise", "ADDRESS").help("Have other members reach the agent at this address, as behind NAT."),
        Flag::text("node", "NAME").help("Give the machine this name in the cluster, instead of its host name."),
        Flag::switch("dns").help(
            "Make names like web.service.serf work in ordinary programs. This configures systemd-resolved or dnsmasq, if \
             /etc/resolv.conf already leads there. At boot, programs such as nginx then wait for the agent.",
        ),
        Flag::text("metrics", "HASH").help(
            "Let Prometheus scrape this machine. This opens the HTTP port on all addresses, and accepts the token with \
             this hash, which `serf token add prometheus` prints.",
        ),
        Flag::duration("timeout").or("1m").help(
            "Give up if the cluster doesn't answer for this long. A new machine waits up to 10 minutes for its \
             invitation.",
        ),
        Flag::switch("reset").help(
            "Free a clone, or a machine that moves to another cluster. This lists the agent's files, asks, stops the \
             agent, and moves the files aside. An admin key stays.",
        ),
        Flag::switch("force").help("With -reset, don't ask."),
        DRY_RUN,
    ],
    failure: "The invitation is invalid, the machine belongs to another cluster, or the agent could not start or join. \
        If -dns fails, the machine has still joined.",
    examples: &[
        ("serf setup -new", "Begin a cluster."),
        ("serf invite web-2 | ssh web-2 serf setup", "Add the machine web-2."),
        ("serf setup -dns", "Make the names of services resolve on a machine that has already joined."),
        ("serf setup -timeout=10m /root/web.json", "Join with a saved invitation, for example from cloud-init."),
        ("serf setup -reset", "Make a clone of a member ready for an invitation of its own."),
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
    let (is_new, is_reset) = (flags.is_on("new"), flags.is_on("reset"));
    if flags.arguments.len() + usize::from(is_new) + usize::from(is_reset) > 1 {
        return Err(Failure::Usage("Write either -new, -reset, or the file of one invitation.".into()));
    }

    if is_reset && has_extras(flags) {
        return Err(Failure::Usage("-reset takes neither -dns nor -metrics.".into()));
    }
    let metrics = Metrics::of(flags)?;

    let mut draft = Draft::open()?;
    if is_reset {
        draft.leave_out_copies(None);
        return reset::run(&plan::load_parsed(&draft)?.config, flags, out).await;
    }
    let group = match (service::agent_group(), sharing_warning(Path::new(CONFIG_DIR))) {
        // The warning's command also creates the group.
        (Err(_), Some(warning)) => return Err(format!("Nothing was changed, because {warning}.").into()),
        (group, warning) => {
            warning.inspect(|warning| warn(warning));
            group?
        }
    };

    let is_plain_member = has_extras(flags)
        && !is_new
        && belonging::is_member_without_invitation(&plan::load_parsed(&draft)?.config).await;
    let invitation = match flags.arguments.first() {
        Some(path) => Some(Invitation::from_file(&path.to_string())?),
        None if is_new => None,
        None => {
            let is_member = is_plain_member || plan::load_parsed(&draft)?.config.node.credential.is_some();
            Invitation::from_stdin(flags, is_member).await?
        }
    };
    if is_plain_member && invitation.is_none() {
        return add_extras(draft, group, metrics, flags, out).await;
    }

    let mut seeds = invitation.as_ref().map(Invitation::seeds).unwrap_or_default();
    let config = plan::complete(&mut draft, flags, invitation, metrics.as_ref()).await?;
    seeds.retain(|seed| !config.settings.retry_join.contains(seed));
    let was_member = draft.invitation.is_none() && !is_new;
    let service = Service::find();
    let is_moved = ["bind", "iface", "advertise", "node"].iter().any(|flag| flags.given(flag).is_some());
    let is_running =
        !(is_moved && draft.settings.is_some()) && membership::connect_to_member(&config).await.is_some();
    let address =
        draft.settings.as_ref().filter(|_| !is_running).and_then(|_| settings::describe_address(&config));

    if flags.is_on("dry-run") {
        draft.preview(out);
        address.inspect(|line| out.line(line));
        return preview(&config, flags, &service, is_running, out);
    }

    draft.save(&config, group, out)?;
    address.inspect(|line| out.line(line));
    if !is_running {
        match service {
            Service::Systemd => service::restart(out)?,
            Service::Manual { has_systemd } => {
                let is_busy = membership::connect_to_any(&config).await.is_some();
                out.line(service::instructions(&config, flags, has_systemd, is_busy));
                return Ok(());
            }
        }
    } else if metrics.is_some() {
        metrics::activate(&draft, &config, timeout_of(flags), out).await?;
    }
    if metrics.is_some() {
        out.line(format!("The agent serves its metrics {}", metrics::places(&config)?));
    }

    let member = membership::confirm(&config, flags, seeds).await?;
    if flags.is_on("new") && member.define_default_role().await? {
        out.line(format!("Created the role '{DEFAULT_ROLE}', which lets a machine announce services."));
    }
    out.line(escape_control(member.to_string()));

    let names = if flags.is_on("dns") { resolver::set_up(&config, member.ip(), out).await } else { Ok(()) };
    if !(was_member && has_extras(flags)) {
        out.line(next_step(&config, flags));
    }
    names
}

/// For a member of a cluster without invitations. Its files are the user's, and it has nothing to join.
async fn add_extras(
    mut draft: Draft,
    group: Option<u32>,
    metrics: Option<Metrics>,
    flags: &Flags,
    out: &mut Output,
) -> Result {
    metrics.as_ref().map(|metrics| metrics.plan(&mut draft)).transpose()?;
    let config = plan::require_startable(draft.load(), flags)?;
    let ip = membership::running_ip(&config)
        .await
        .ok_or("Start the agent, and run this again. Nothing was changed.")?;
    if flags.is_on("dry-run") {
        draft.preview(out);
        return preview(&config, flags, &Service::find(), true, out);
    }

    // Names come first, because an agent that has just restarted for its metrics may not answer yet.
    let names = if flags.is_on("dns") { resolver::set_up(&config, ip, out).await } else { Ok(()) };
    if metrics.is_some() {
        draft.save(&config, group, out)?;
        metrics::activate(&draft, &config, timeout_of(flags), out).await?;
        out.line(format!("The agent serves its metrics {}", metrics::places(&config)?));
    }
    names
}

/// What would happen after the files are written.
fn preview(config: &Config, flags: &Flags, service: &Service, is_running: bool, out: &mut Output) -> Result {
    let has_metrics = flags.given("metrics").is_some();
    out.line(match service {
        _ if is_running && has_metrics => "The agent would reload or restart in place, if it has to.",
        _ if is_running => "The agent is already running, and would keep running.",
        Service::Systemd => "Would start the agent with `systemctl restart serf`.",
        Service::Manual { .. } => "Would print the command that starts the agent.",
    });

    if has_metrics {
        out.line(format!("Would serve the metrics {}", metrics::places(config)?));
    }
    if flags.is_on("dns") {
        out.line(resolver::preview(config));
    }
    Ok(())
}

/// Whether it should also set up names or metrics.
fn has_extras(flags: &Flags) -> bool {
    flags.is_on("dns") || flags.given("metrics").is_some()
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
    let extras = extra_flags(flags);
    format!(
        "\nKeep a copy of {ADMIN_KEY_FILE} somewhere safe, off this machine.\n\
         Allow TCP and UDP port {port} between your machines, and add each of them:\n    \
         serf invite NAME | ssh NAME serf setup{extras}"
    )
}

/// The flags for names and metrics as they were given, each with a space in front. The hash has been validated.
fn extra_flags(flags: &Flags) -> String {
    let dns = flags.is_on("dns").then(|| " -dns".to_owned());
    let metrics = flags.given_text("metrics").map(|hash| format!(" -metrics={hash}"));
    dns.into_iter().chain(metrics).collect()
}
