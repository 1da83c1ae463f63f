//! `-dns`: has the machine's resolver forward the agent's domain, so that ordinary programs can use its names.
//!
//! All that it changes is one file. The package's `prerm` deletes the same files.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use std::{fs, io};

use serfdom::internal::is_own_address;
use serfdom_client::os_error;
use serfdom_config::Config;
use serfdom_config::seeds::{answered_domains, first_name_server};
use serfdom_discovery::names::hostname_of;
use serfdom_support::platform::Signal;
use tokio::time::sleep;

use super::service::output_of;
use crate::command::Result;
use crate::output::{Output, escape_control};

const UNIT: &str = "serf-resolver.service";
const RESOLVED_STUB: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);
const USE_STUB: &str = "ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf";
const HEADER: &str =
    "# Written by `serf setup -dns`. `serf setup -reset` deletes it, and so does removing the package.";
/// How long a resolver may take to use its new configuration.
const SETTLING_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, derive_more::Display)]
pub(super) enum Resolver {
    #[display("systemd-resolved")]
    Resolved,
    #[display("dnsmasq")]
    Dnsmasq,
}

/// A name of the cluster, and the address that it should have.
struct Sample {
    name: String,
    ip: IpAddr,
}

/// `ip` is the member's address.
pub(super) async fn set_up(config: &Config, ip: IpAddr, out: &mut Output) -> Result {
    let domain = domain_of(config);
    let sample =
        Sample { name: format!("{}.node.{domain}", hostname_of(config.settings.node_name.as_bytes())), ip };
    if is_unfinished() || !sample.resolves() {
        configure(config, &sample, out).await.map_err(|cause| {
            escape_control(format!(
                "The machine has joined, but ordinary programs can't look up its names: {cause}."
            ))
        })?;
    }

    out.line(format!("Names like web.service.{domain} work in this machine's programs."));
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
            format!("Would write {} for {resolver}, unless names already resolve.", resolver.file().display())
        }
        Err(cause) => format!("Would change no resolver: {cause}."),
    }
}

async fn configure(config: &Config, sample: &Sample, out: &mut Output) -> Result<(), String> {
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
    let result = match resolver.apply(Some(&resolver.text(&domain_of(config), agent))) {
        Ok(()) => verify(resolver, sample, &usual).await,
        error => error,
    };
    if let Err(cause) = result.and_then(|()| resolver.keep()) {
        return Err(match resolver.apply(former.as_deref()).and_then(|()| resolver.keep()) {
            Ok(()) => format!("{cause}. The change to {resolver} is undone"),
            Err(error) => {
                format!("{cause}. Undoing the change has failed too, so check {resolver} now: {error}")
            }
        });
    }

    out.line(format!("Wrote {}, so that {resolver} asks the agent.", resolver.file().display()));
    if usual.is_empty() {
        out.line("Other lookups could not be checked, because this machine got no answer for example.com before either.");
    }
    Ok(())
}

/// `usual` are the other domains that have worked before.
async fn verify(resolver: Resolver, sample: &Sample, usual: &BTreeSet<String>) -> Result<(), String> {
    let started = Instant::now();
    loop {
        let cause = if !sample.resolves() {
            let remedy = match bypasses_stub() {
                true => format!("Programs bypass it, so first run `{USE_STUB}`"),
                false => {
                    "If you have changed 'dns_addr' or 'dns_domain', run `serf restart` first".to_owned()
                }
            };
            format!("`getent ahosts {}` doesn't find {} through {resolver}. {remedy}", sample.name, sample.ip)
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

fn domain_of(config: &Config) -> String {
    config.settings.dns_domain.trim_matches('.').to_owned()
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

impl Sample {
    /// `getent` takes the same way as other programs, which this static one can't. The address is compared, because a
    /// wildcard in a search domain answers for any name.
    fn resolves(&self) -> bool {
        let answer = output_of("getent", &["ahosts", &self.name]).unwrap_or_default();
        answer.split_whitespace().any(|word| word.parse() == Ok(self.ip))
    }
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
            Err(format!(
                "/etc/resolv.conf leads to {server}, and not to this machine's systemd-resolved.service or \
                 dnsmasq.service. Install dnsmasq, put `nameserver 127.0.0.1` first in that file, and run `serf setup -dns`. \
                 Or have your resolver forward the domain to the agent's 'dns_addr'"
            ))
        }
    }

    /// Those that an earlier run has configured.
    pub(super) fn configured() -> Vec<Self> {
        [Self::Resolved, Self::Dnsmasq].into_iter().filter(|resolver| resolver.file().exists()).collect()
    }

    pub(super) fn file(self) -> &'static Path {
        Path::new(match self {
            Self::Resolved => "/etc/systemd/system/serf-resolver.service",
            Self::Dnsmasq => "/etc/dnsmasq.d/serf-resolver.conf",
        })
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
        format!("{HEADER}\n{}", text.replace("{domain}", domain))
    }

    /// A unit that somebody has stopped must not start again when a change is undone.
    fn text_in_effect(self) -> Option<String> {
        let is_stopped = matches!(self, Self::Resolved) && !is_active(UNIT);
        fs::read_to_string(self.file()).ok().filter(|_| !is_stopped)
    }

    /// Writes the file, or deletes it with `None`, and puts that into effect.
    pub(super) fn apply(self, text: Option<&str>) -> Result<(), String> {
        let systemctl = |arguments: &[&str]| output_of("systemctl", arguments).map(drop);
        if matches!(self, Self::Resolved) && self.file().exists() {
            // A unit that has never started can't be stopped.
            let _ = systemctl(&["disable", "--now", UNIT]);
            let _ = systemctl(&["reset-failed", UNIT]);
        }
        store(self.file(), text)
            .map_err(|error| format!("cannot change {}: {}", self.file().display(), os_error(&error)))?;

        match self {
            Self::Resolved if text.is_none() => systemctl(&["daemon-reload"]),
            Self::Resolved => {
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
            Self::Resolved if self.file().exists() => output_of("systemctl", &["enable", UNIT]).map(drop),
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
    Resolver::Resolved.file().exists()
        && is_active(UNIT)
        && output_of("systemctl", &["is-enabled", UNIT]).is_err()
}

fn is_active(unit: &str) -> bool {
    output_of("systemctl", &["is-active", unit]).is_ok()
}

/// Whether `/etc/resolv.conf` is systemd-resolved's list of upstream servers. Programs then only reach it through NSS.
fn bypasses_stub() -> bool {
    fs::canonicalize("/etc/resolv.conf")
        .is_ok_and(|path| path == Path::new("/run/systemd/resolve/resolv.conf"))
}

fn store(path: &Path, text: Option<&str>) -> io::Result<()> {
    match text {
        Some(text) => serfdom::files::replace(path, text.as_bytes()).and_then(|()| make_public(path)),
        None if path.exists() => serfdom::files::remove(path),
        None => Ok(()),
    }
}

/// systemd warns of a unit that not everybody can read.
fn make_public(path: &Path) -> io::Result<()> {
    super::files::share(path, Some(0), 0o644)
}

fn last_log_line(identifier: &str) -> Option<String> {
    let line =
        output_of("journalctl", &["--identifier", identifier, "--output=cat", "--since=-10s", "--quiet"])
            .ok()?;
    Some(line.lines().next()?.to_owned())
}
