//! The check before a restart. The program on disk reads the configuration and reports what it would run with. The running
//! agent then decides whether that can take its place.

use std::fs::TryLockError::WouldBlock;
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serfdom::transport::advertise;
use serfdom::{Key, Serf};
use serfdom_agent_core::core::data_dir::check_data_dir;
use serfdom_config as config;
use serfdom_config::{Config, HostNames, RpcAddress, Sources};
use serfdom_support::logging::syslog;
use serfdom_support::logging::syslog::Syslog;
use serfdom_support::platform::listeners::{ListenerQuery, Listeners};
use serfdom_support::platform::{process, reaper, restart, socket};
use serfdom_support::text::{joined_lines, lossy, os_error, printable};
use tokio::time::timeout;

/// With this variable, `-check-config` prints a [`Report`].
const CHECK_VARIABLE: &str = "SERFDOM_RESTART_CHECK";
/// Precedes the report in the output.
const MARK: &str = "serfdom-restart-1 ";
/// The check reads the whole data directory, and may resolve host names.
const CHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// The room that a data directory must have, in bytes.
const ROOM: usize = 64 << 10;
/// Most characters of a program's output in an error.
const SHOWN_MAX: usize = 500;

/// Why the program on disk cannot take over.
#[derive(Debug, thiserror::Error)]
pub(super) enum Objection {
    #[error("{0}")]
    Broken(String),
    /// It would start, but not as the same member.
    #[error("{0}: stop the agent, and start it again")]
    NeedsStop(String),
    /// It would start, but this is a bad moment.
    #[error("{0}")]
    Busy(&'static str),
}

/// What the program on disk has found. A release only adds fields, with defaults.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Report {
    pub(super) version: String,
    error: Option<String>,
    place: Place,
}

/// The settings by which peers and clients find an agent.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Place {
    name: Vec<u8>,
    bind: Option<SocketAddr>,
    /// With a wildcard in `bind`, it depends on the interfaces of the moment.
    advertise: Option<SocketAddr>,
    /// Whether the agent chooses `advertise` itself, and keeps the choice of its predecessor.
    inherits_address: bool,
    label: Vec<u8>,
    key_hashes: Vec<Vec<u8>>,
    has_keyring_file: bool,
    accepts_plain_text: bool,
    data_dir: Option<PathBuf>,
    tcp: Vec<SocketAddr>,
    udp: Option<SocketAddr>,
    unix: Option<PathBuf>,
    is_socket_public: bool,
}

impl Place {
    /// Needs the addresses as they are configured, not as they are bound.
    pub(super) fn of(config: &Config) -> Self {
        let (node, gossip) = (&config.node, &config.node.serf.gossip);
        let (rpc, unix) = match &config.rpc_addr {
            RpcAddress::Tcp(address) => (Some(*address), None),
            RpcAddress::Unix(path) => (None, Some(path.clone())),
        };
        let chosen = advertise::choose(
            node.advertise,
            node.advertise_port,
            node.bind,
            advertise::preferred_interfaces,
        );
        Self {
            name: gossip.name.as_bytes().to_vec(),
            bind: Some(node.bind),
            advertise: chosen.ok().and_then(|address| address.socket_addr()),
            inherits_address: node.advertise.is_none() && node.bind.ip().is_unspecified(),
            label: gossip.label.clone(),
            key_hashes: hashes(&gossip.keys),
            has_keyring_file: !config.settings.keyring_file.is_empty(),
            data_dir: node.data_dir.clone(),
            accepts_plain_text: gossip.keys.is_empty() || !gossip.verify_incoming,
            tcp: [rpc, config.http_addr, config.consul_addr, config.dns_addr].into_iter().flatten().collect(),
            udp: config.dns_addr,
            unix,
            is_socket_public: config.rpc_socket_public,
        }
    }

    /// This place with the addresses that the node has now.
    pub(super) fn with_addresses_of(&self, serf: &Serf) -> Self {
        let with_ip = |address: Option<SocketAddr>, ip| Some(SocketAddr::new(ip?, address?.port()));
        Self {
            bind: with_ip(self.bind, Some(serf.local_addr().ip())),
            advertise: with_ip(self.advertise, serf.advertise_addr().host.ip()),
            ..self.clone()
        }
    }

    /// Closes the command socket to other users, unless the next agent wants it open. A release before 0.5.0 would leave it
    /// as it is, even without `rpc_auth`.
    pub(super) fn restrict_socket_for(&self, next: &Report) -> Result<(), Objection> {
        match &self.unix {
            Some(path) if self.is_socket_public && !next.place.is_socket_public => {
                socket::set_public(path, false).or_else(|error| match error.kind() {
                    io::ErrorKind::NotFound => Ok(()),
                    _ => Err(Objection::NeedsStop(format!(
                        "cannot restrict {}: {}",
                        path.display(),
                        os_error(&error)
                    ))),
                })
            }
            _ => Ok(()),
        }
    }

    fn has_address_of(&self, next: &Self) -> bool {
        let port = |place: &Self| place.advertise.map(|address| address.port());
        let is_inherited = self.inherits_address && next.inherits_address && port(self) == port(next);
        self.bind == next.bind && (is_inherited || self.advertise == next.advertise)
    }

    /// Checks that an agent at `next` continues this one. `keys` are those of the running node, if it has peers.
    fn admit(&self, next: &Self, keys: Option<&[Key]>) -> Result<(), Objection> {
        let changes = [
            ("node name", self.name != next.name),
            ("gossip address", !self.has_address_of(next)),
            ("label", self.label != next.label),
        ];
        if let Some((what, _)) = changes.into_iter().find(|(_, has_changed)| *has_changed) {
            return Err(Objection::NeedsStop(format!(
                "the {what} has changed, so peers would lose contact with this member"
            )));
        }

        if keys.is_some_and(|keys| keys.is_empty() && !self.stays_readable(next, keys)) {
            let reason = "the key would cut this member off; follow \"Encrypt a running cluster\" in the manual, because \
                stopping the agents one by one would split the cluster";
            return Err(Objection::Broken(reason.to_owned()));
        }
        if keys.is_some_and(|keys| !self.stays_readable(next, keys)) {
            let reason =
                "the new keys would cut this member off, and only `serf keys` can change a cluster's keys";
            return Err(Objection::NeedsStop(reason.to_owned()));
        }

        if let Some(directory) = &next.data_dir
            && !self.data_dir.as_ref().is_some_and(|own| restart::is_same_file(own, directory))
            && fs::File::open(directory.join("lock"))
                .is_ok_and(|lock| matches!(lock.try_lock(), Err(WouldBlock)))
        {
            return Err(Objection::Broken(format!("another agent uses {}", directory.display())));
        }
        self.check_addresses(next)
    }

    /// Whether the next agent can read what the peers send. They use the first of the running `keys`.
    fn stays_readable(&self, next: &Self, keys: &[Key]) -> bool {
        let inherits_keys = self.key_hashes == next.key_hashes && !next.has_keyring_file;
        let has_primary = hashes(keys).first().is_some_and(|primary| next.key_hashes.contains(primary));
        let is_plain_somewhere = keys.is_empty() || next.key_hashes.is_empty();
        inherits_keys
            || has_primary
            || (is_plain_somewhere && self.accepts_plain_text && next.accepts_plain_text)
    }

    /// Binds each new address once.
    fn check_addresses(&self, next: &Self) -> Result<(), Objection> {
        let error = |address: &dyn std::fmt::Display, error: io::Error| {
            Objection::Broken(format!("cannot listen at {address}: {}", os_error(&error)))
        };
        // This agent frees its own ports in time.
        let free = |address: SocketAddr| {
            let is_own = self.tcp.iter().any(|own| own.port() == address.port());
            SocketAddr::new(address.ip(), if is_own { 0 } else { address.port() })
        };

        // But its socket keeps a bind from showing whether the port is taken at another address, so ask the kernel.
        let require_no_rival =
            |address: SocketAddr, list: fn(&mut ListenerQuery) -> io::Result<Listeners>| {
                let is_own = |ip| self.tcp.contains(&SocketAddr::new(ip, address.port()));
                if !address.ip().is_unspecified() || free(address) == address {
                    return Ok(());
                }

                // If the kernel doesn't say, the next agent finds out, as it would after a stop.
                let listeners = list(&mut ListenerQuery::default()).unwrap_or_default();
                let collides = |ip: &IpAddr| !is_own(*ip) && (ip.is_ipv4() || address.is_ipv6());
                match listeners.addresses(address.port()).find(collides) {
                    Some(_) => Err(error(&address, io::ErrorKind::AddrInUse.into())),
                    None => Ok(()),
                }
            };

        let mut bound = Vec::new();
        for address in next.tcp.iter().filter(|address| !self.tcp.contains(address)) {
            require_no_rival(*address, ListenerQuery::list)?;
            bound.push(TcpListener::bind(free(*address)).map_err(|cause| error(address, cause))?);
        }
        if let Some(address) = next.udp.filter(|_| next.udp != self.udp) {
            require_no_rival(address, ListenerQuery::list_udp)?;
            UdpSocket::bind(free(address)).map_err(|cause| error(&address, cause))?;
        }
        if let Some(path) = next.unix.as_ref().filter(|_| next.unix != self.unix) {
            socket::bind(path).map_err(|cause| error(&path.display(), cause.source))?;
        }
        Ok(())
    }
}

fn hashes(keys: &[Key]) -> Vec<Vec<u8>> {
    keys.iter().map(|key| digest(&SHA256, key.as_bytes()).as_ref().to_vec()).collect()
}

/// The output of `-check-config` for a running agent. `None` if an operator has started the check.
pub fn restart_report(sources: &Sources) -> Option<String> {
    std::env::var_os(CHECK_VARIABLE)?;

    let mut loaded = config::load(sources, HostNames::Resolve);
    check_data_dir(&mut loaded);
    let error = loaded.error_message().or_else(|| Some(check_machine(&loaded.config).err()?.to_string()));
    let report =
        Report { version: env!("CARGO_PKG_VERSION").into(), error, place: Place::of(&loaded.config) };
    Some(format!("{MARK}{}", serde_json::to_string(&report).ok()?))
}

/// Tries what the start needs beyond a valid configuration.
fn check_machine(config: &Config) -> Result<(), Objection> {
    if config.settings.enable_syslog {
        Syslog::connect(&config.settings.syslog_facility, &syslog::SOCKETS)
            .map_err(|error| Objection::Broken(error.to_string()))?;
    }

    let Some(directory) = config.node.data_dir.as_ref().filter(|directory| directory.is_dir()) else {
        return Ok(());
    };
    let path = directory.join("restart-check.tmp");
    let written = serfdom::files::overwrite(&path, &vec![1; ROOM]);
    let _ = fs::remove_file(&path);
    written.map_err(|error| {
        let (shown, cause) = (directory.display(), os_error(&error));
        Objection::Broken(format!("cannot write to {shown}: {cause}; free space there, or repair the disk"))
    })
}

/// Runs the check of the program on disk, and compares its result with the running agent.
pub(super) async fn check(
    program: &Path,
    running: &Place,
    keys: Option<&[Key]>,
) -> Result<Report, Objection> {
    let report = run_check(program).await?;
    if let Some(error) = &report.error {
        return Err(Objection::Broken(format!("the new agent would not start: {}", joined_lines(error))));
    }
    running.admit(&report.place, keys)?;
    Ok(report)
}

async fn run_check(program: &Path) -> Result<Report, Objection> {
    let mut arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let flags = arguments.iter().position(|argument| argument == "agent").map_or(0, |command| command + 1);
    arguments.insert(flags, "-check-config".into());

    let shown = program.display();
    let cannot_run =
        |error: io::Error| Objection::Broken(format!("cannot run {shown}: {}", os_error(&error)));
    let mut command = process::direct(program);
    command.args(arguments).env(CHECK_VARIABLE, "1").kill_on_drop(true);
    let child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let child = child.map_err(cannot_run)?;

    let _reservation = reaper::Reservation::of(child.id());
    let output = timeout(CHECK_TIMEOUT, child.wait_with_output()).await;
    let output = output.map_err(|_| {
        Objection::Broken(format!("{shown} has not checked the configuration within {CHECK_TIMEOUT:?}"))
    })?;
    let output = output.map_err(cannot_run)?;

    let stdout = lossy(&output.stdout);
    let report = stdout.lines().find_map(|line| serde_json::from_str(line.strip_prefix(MARK)?).ok());
    match report {
        Some(report) => Ok(report),
        None if output.status.success() => Err(Objection::NeedsStop(format!(
            "{shown} is not a release that can take over from a running agent"
        ))),
        None => {
            let text = joined_lines(&format!("{}\n{stdout}", lossy(&output.stderr)));
            let text: String = printable(&text).chars().take(SHOWN_MAX).collect();
            let separator = if text.is_empty() { "" } else { ": " };
            Err(Objection::Broken(format!("{shown} does not start ({}){separator}{text}", output.status)))
        }
    }
}
