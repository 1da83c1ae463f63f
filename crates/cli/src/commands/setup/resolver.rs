//! `-dns`: has the machine's resolver forward the agent's domain, so that ordinary programs can use its names.
//!
//! It only adds files of its own, which the package's `prerm` deletes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use serfdom::internal::is_own_address;
use serfdom_client::os_error;
use serfdom_config::Config;
use serfdom_config::resolver::{DNSMASQ_FILE, OwnName, RESOLVED_FILE, domain_of, is_forwarding};
use serfdom_config::seeds::{answered_domains, first_name_server};
use serfdom_support::platform::Signal;
use tokio::time::sleep;

use super::resolv_conf::{Author, RESOLVED_STUB, USE_STUB, bypasses_stub};
use super::resolver_files::{self as files, NETWORK_MANAGER_FILE, NETWORKD_FILE, WAIT_FILE};
use super::service::{is_active, output_of, systemctl};
use crate::command::Result;
use crate::output::{Output, escape_control, warn};

const UNIT: &str = "serf-resolver.service";
/// How long a resolver may take to use its new configuration.
const SETTLING_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, derive_more::Display)]
enum Resolver {
    #[display("systemd-resolved")]
    Resolved,
    #[display("dnsmasq")]
    Dnsmasq,
}

/// `ip` is the member's address.
pub(super) async fn set_up(config: &Config, ip: IpAddr, out: &mut Output) -> Result {
    let failure =
        |effect: &str, cause| escape_control(format!("The machine has joined, but {effect}: {cause}."));
    if is_unfinished() || !OwnName::of(config).resolves_to(ip).await {
        let configured = configure(config, ip, out).await;
        configured.map_err(|cause| failure("ordinary programs can't look up its names", cause))?;
    }
    prepare_boot(config, out).map_err(|cause| failure("its names may not work at the next boot", cause))?;

    out.line(format!("Names like web.service.{} work in this machine's programs.", domain_of(config)));
    warn_of_lost_edit();
    if bypasses_stub() {
        out.line(format!(
            "Those that read /etc/resolv.conf themselves, such as dig, also need `{USE_STUB}`."
        ));
    }
    if config.dns_answers.address_limit.is_none() {
        out.line(
            "Most programs sort the addresses, so they send all requests to the same server. To spread those, set \
             'dns_address_limit' to 1, unless a proxy here needs the whole list.",
        );
    }
    Ok(())
}

pub(super) fn preview(config: &Config) -> String {
    match agent_address(config).and_then(|_| Resolver::find()) {
        Ok(resolver) => {
            let file = resolver.file();
            format!(
                "Would write {file} for {resolver}, unless names already resolve, and make programs wait for them at boot."
            )
        }
        Err(cause) => format!("Would change no resolver: {cause}."),
    }
}

/// The files that earlier runs have added.
pub(super) fn written_files() -> Vec<&'static str> {
    let all = [RESOLVED_FILE, DNSMASQ_FILE, NETWORKD_FILE, NETWORK_MANAGER_FILE, WAIT_FILE];
    all.into_iter().filter(|file| Path::new(file).exists()).collect()
}

/// Deletes those files, so that the resolver no longer asks the agent.
pub(super) fn undo() {
    let resolvers = [Resolver::Resolved, Resolver::Dnsmasq].into_iter().filter(|it| it.is_configured());
    let mut results: Vec<_> = resolvers.map(|resolver| resolver.apply(None)).collect();
    results.extend([files::remove_exemptions(), files::remove_wait_at_boot()]);

    for error in results.into_iter().filter_map(Result::err) {
        warn(&format!("the resolver is not restored yet: {error}"));
    }
}

/// Brings the files up to date that only matter at a boot. The names keep working meanwhile.
fn prepare_boot(config: &Config, out: &mut Output) -> Result<(), String> {
    if Resolver::Resolved.text_in_effect().is_some() {
        files::exempt_link()?;
        if files::write(RESOLVED_FILE, &Resolver::Resolved.text(domain_of(config), agent_address(config)?))? {
            systemctl(&["daemon-reload"])?;
        }
    }

    if files::add_wait_at_boot()? {
        out.line(format!("Wrote {WAIT_FILE}, so that programs like nginx wait for the names at boot."));
    }
    if output_of("systemctl", &["list-units", "--no-legend", "wg-quick@*"])
        .is_ok_and(|units| !units.is_empty())
    {
        warn(
            "wg-quick waits for name resolution itself, so programs can't wait for our names on this machine. Give those that \
             look them up at their start, such as nginx, Restart=on-failure and RestartSec=2 with `systemctl edit`",
        );
    }
    Ok(())
}

/// Nothing shows whether the author of `/etc/resolv.conf` has put dnsmasq there, or an operator afterwards.
fn warn_of_lost_edit() {
    if !matches!(Resolver::find(), Ok(Resolver::Dnsmasq)) {
        return;
    }

    let author = Author::find();
    if let Some(program) = author.overwriter() {
        warn(&format!(
            "{program} writes /etc/resolv.conf. If you have put dnsmasq there by hand, that edit won't last, and the names \
             stop working at the next boot or sooner. To keep them, {}",
            author.remedy_with_dnsmasq()
        ));
    }
}

async fn configure(config: &Config, ip: IpAddr, out: &mut Output) -> Result<(), String> {
    let (agent, resolver) = (agent_address(config)?, Resolver::find()?);
    // The change may break all lookups, so Ctrl-C or a lost connection must not end this before the undo.
    let _signals = Signal::listen_for_agent().map_err(|error| os_error(&error))?;
    if is_unfinished() {
        Resolver::Resolved.apply(None)?;
    }
    let former = resolver.text_in_effect();
    resolver.require_valid_files()?;

    out.line(format!("Configuring {resolver}..."));
    let usual = answered_domains().await;
    let mut result = match resolver.apply(Some(&resolver.text(domain_of(config), agent))) {
        Ok(()) => verify(resolver, &OwnName::of(config), ip, &usual).await,
        error => error,
    };

    let is_link_taken = is_link_taken_by_networkd();
    if is_link_taken {
        result = Err(format!(
            "systemd-networkd has taken over our link, because one of its files matches all links. {NETWORKD_FILE} stays, and \
             exempts the link after a reboot, or after `networkctl reload`, which may delete floating addresses and other \
             programs' routes. Then run `serf setup -dns`"
        ));
    }
    if let Err(cause) = result.and_then(|()| resolver.keep()) {
        let mut undone = resolver.apply(former.as_deref()).and_then(|()| resolver.keep());
        if !is_forwarding() {
            undone = undone.and_then(|()| files::remove_wait_at_boot());
        }
        if !is_link_taken && !Resolver::Resolved.is_configured() {
            undone = undone.and_then(|()| files::remove_exemptions());
        }
        return Err(match undone {
            Ok(()) => format!("{cause}. The change to {resolver} is undone"),
            Err(error) => {
                format!("{cause}. Undoing the change has failed too, so check {resolver} now: {error}")
            }
        });
    }

    out.line(format!("Wrote {}, so that {resolver} asks the agent.", resolver.file()));
    if usual.is_empty() {
        out.line("Other lookups could not be checked, because this machine got no answer for example.com before either.");
    }
    Ok(())
}

/// `usual` are the other domains that have worked before.
async fn verify(
    resolver: Resolver,
    name: &OwnName,
    ip: IpAddr,
    usual: &BTreeSet<String>,
) -> Result<(), String> {
    let started = Instant::now();
    loop {
        let cause = if !name.resolves_to(ip).await {
            let remedy = match bypasses_stub() {
                true => format!("Programs bypass it, so first run `{USE_STUB}`"),
                false => {
                    "If you have changed 'dns_addr' or 'dns_domain', run `serf restart` first".to_owned()
                }
            };
            format!("`getent ahosts {name}` doesn't find {ip} through {resolver}. {remedy}")
        } else if !usual.is_empty()
            && let Some(lost) = usual.difference(&answered_domains().await).next()
        {
            format!("{resolver} would no longer answer for {lost}{}", resolver.reason_for_loss())
        } else {
            return Ok(());
        };

        if started.elapsed() >= SETTLING_TIME {
            return Err(cause);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn agent_address(config: &Config) -> Result<SocketAddr, String> {
    let mut address = config
        .dns_addr
        .ok_or("the agent has no 'dns_addr'. Set it to \"127.0.0.1:8600\", and restart the agent")?;
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    Ok(address)
}

impl Resolver {
    /// The one to which `/etc/resolv.conf` leads.
    fn find() -> Result<Self, String> {
        let server = first_name_server().ok_or(
            "/etc/resolv.conf has the option 'rotate', so only some lookups would reach this machine's resolver. Remove \
             it, and run `serf setup -dns`",
        )?;

        if (server == RESOLVED_STUB || bypasses_stub()) && is_active("systemd-resolved") {
            Ok(Self::Resolved)
        } else if is_own_address((server, 0).into()) && is_active("dnsmasq") {
            Ok(Self::Dnsmasq)
        } else {
            let author = Author::find();
            let caveat = author
                .overwriter()
                .map(|program| format!(" An edit wouldn't last, because {program} writes it."));
            Err(format!(
                "/etc/resolv.conf leads to {server}, and not to a running systemd-resolved.service or \
                 dnsmasq.service on this machine.{} To change that, {}. Then run `serf setup -dns`. Or have your resolver forward the \
                 domain to the agent's 'dns_addr'",
                caveat.unwrap_or_default(),
                author.remedy(server)
            ))
        }
    }

    fn is_configured(self) -> bool {
        Path::new(self.file()).exists()
    }

    fn file(self) -> &'static str {
        match self {
            Self::Resolved => RESOLVED_FILE,
            Self::Dnsmasq => DNSMASQ_FILE,
        }
    }

    fn text(self, domain: &str, agent: SocketAddr) -> String {
        let text = match self {
            Self::Resolved => include_str!("resolver.service")
                .replace("{agent}", &agent.to_string())
                .replace("{ip}", &agent.ip().to_string()),
            // The second line exempts the private addresses in the answers from `stop-dns-rebind`.
            Self::Dnsmasq => {
                format!("server=/{domain}/{}#{}\nrebind-domain-ok=/{domain}/\n", agent.ip(), agent.port())
            }
        };
        text.replace("{domain}", domain)
    }

    /// A unit that somebody has stopped must not start again when a change is undone.
    fn text_in_effect(self) -> Option<String> {
        files::read(self.file()).filter(|_| matches!(self, Self::Dnsmasq) || is_active(UNIT))
    }

    /// Writes the file, or deletes it with `None`, and puts that into effect.
    fn apply(self, text: Option<&str>) -> Result<(), String> {
        if matches!(self, Self::Resolved) && self.is_configured() {
            // A unit that has never started can't be stopped.
            let _ = systemctl(&["disable", "--now", UNIT]);
            let _ = systemctl(&["reset-failed", UNIT]);
        }
        match text {
            Some(text) => _ = files::write(self.file(), text)?,
            None => files::remove(self.file())?,
        }

        match self {
            Self::Resolved if text.is_none() => systemctl(&["daemon-reload"]),
            Self::Resolved => {
                files::exempt_link()?;
                systemctl(&["daemon-reload"])?;
                systemctl(&["start", UNIT]).map_err(|_| {
                    let cause = last_log_line("serf-resolver").unwrap_or_else(|| "it has logged nothing".into());
                    format!("{UNIT} did not start ({cause}). If systemd-resolved is newly installed, restart it first")
                })
            }
            Self::Dnsmasq => {
                self.require_valid_files()?;
                // dnsmasq doesn't read its configuration at a reload. After a failed start, it has to be started again.
                let has_failed = systemctl(&["is-failed", "dnsmasq"]).is_ok();
                let _ = systemctl(&["reset-failed", "dnsmasq"]);
                systemctl(&[if has_failed { "restart" } else { "try-restart" }, "dnsmasq"])
            }
        }
    }

    /// Makes a change that has proved itself outlast a reboot.
    fn keep(self) -> Result<(), String> {
        match self {
            Self::Resolved if self.is_configured() => systemctl(&["enable", UNIT]),
            _ => Ok(()),
        }
    }

    /// A restart with a mistake in any of its files would leave the machine without DNS.
    fn require_valid_files(self) -> Result<(), String> {
        let Self::Dnsmasq = self else { return Ok(()) };
        let test =
            output_of("dnsmasq", &["--test", "--conf-dir=/etc/dnsmasq.d,.dpkg-dist,.dpkg-old,.dpkg-new"]);
        test.map(drop).map_err(|error| format!("dnsmasq would not start again ({error})"))
    }

    fn reason_for_loss(self) -> &'static str {
        match self {
            Self::Resolved => {
                ". It stops using FallbackDNS= once a link has a server, so put your usual servers into DNS= in \
                 /etc/systemd/resolved.conf, restart it, and run `serf setup -dns`"
            }
            Self::Dnsmasq => " after a restart. Check its upstream servers, and run `serf setup -dns`",
        }
    }
}

/// Whether an earlier run was killed before it had checked its change.
fn is_unfinished() -> bool {
    Resolver::Resolved.is_configured() && is_active(UNIT) && systemctl(&["is-enabled", UNIT]).is_err()
}

/// The last column is the state of the link's setup.
fn is_link_taken_by_networkd() -> bool {
    let listing = || output_of("networkctl", &["--no-legend", "list", "serf-resolver"]).unwrap_or_default();
    is_active("systemd-networkd")
        && matches!(listing().split_whitespace().last(), Some("configuring" | "configured" | "failed"))
}

fn last_log_line(identifier: &str) -> Option<String> {
    let line =
        output_of("journalctl", &["--identifier", identifier, "--output=cat", "--since=-10s", "--quiet"])
            .ok()?;
    Some(line.lines().next()?.to_owned())
}
