//! `-metrics`: opens the HTTP port to other machines, and accepts Prometheus's token there.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;
use serfdom_client::remote::maintenance::{ErrorKind, restart, status};
use serfdom_client::remote::wire::{RESTART_TIMEOUT, STATUS_TIMEOUT};
use serfdom_config::Config;
use serfdom_config::followed::is_private;
use serfdom_config::tokens::entry_with_hash;
use serfdom_support::platform::listeners::ListenerQuery;
use tokio::time::sleep;

use super::address::lasting_addresses;
use super::files::Draft;
use crate::command::{Result, failed};
use crate::commands::restart::OLD_AGENT_REMEDY;
use crate::commands::token::{METRICS_TOKEN, reload, token_file};
use crate::config_dir::{CONFIG_DIR, SETTINGS_FILE};
use crate::connect::connect_with_secret;
use crate::flags::Flags;
use crate::maintenance::request;
use crate::output::{Output, escape_control};

const DEFAULT_PORT: u16 = 7374;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Metrics {
    hash: String,
    entry: Value,
}

impl Metrics {
    /// `None` without the flag. No message quotes the value, because it may be the secret.
    pub(super) fn of(flags: &Flags) -> Result<Option<Self>> {
        let Some(hash) = flags.given_text("metrics").map(|it| it.to_ascii_lowercase()) else {
            return Ok(None);
        };

        let entry =
            entry_with_hash(METRICS_TOKEN, &hash, &[]).ok().and_then(|it| serde_json::from_str(&it).ok());
        let entry = entry.ok_or(
            "-metrics takes the hash of Prometheus's token, which has 64 hexadecimal digits, and not its secret. \
             `serf token add prometheus` prints that hash, and so does `serf token list` on a machine that has the \
             token. Nothing was changed.",
        )?;
        Ok(Some(Self { hash, entry }))
    }

    /// Adds the token to the draft, and the address to its settings. It has no settings if the user manages the files.
    pub(super) fn plan(&self, draft: &mut Draft) -> Result {
        let config = draft.load().config;
        if config.settings.rpc_auth.is_empty() {
            return Err("The agent has no 'rpc_auth', so it takes no tokens, and every host could read its members and \
                services. Set 'rpc_auth' to the output of `serf keygen`, and restart the agent. From then on, its HTTP \
                clients need a token. Nothing was changed."
                .into());
        }

        if !is_reachable(&config) {
            let wanted = wide_address(&config);
            require_free(wanted.port(), &config)?;

            let wanted = wanted.to_string();
            let users_file = config.file_of("http_addr").filter(|file| *file != SETTINGS_FILE);
            match (&mut draft.settings, users_file) {
                (Some(settings), None) => _ = settings.insert("http_addr".into(), wanted.into()),
                (_, file) => {
                    let place = file.unwrap_or_else(|| Path::new(CONFIG_DIR)).display();
                    return Err(format!(
                        "Other machines can't reach the agent's HTTP port, and you manage that setting yourself. Set \
                         'http_addr' to \"{wanted}\" in {place}, and run this again. Nothing was changed."
                    )
                    .into());
                }
            }
        }

        if config.tokens.iter().any(|token| token.has_hash(&self.hash)) {
            return Ok(());
        }
        let (path, text) = token_file(CONFIG_DIR, METRICS_TOKEN, &self.entry);
        let taken = config.tokens.iter().position(|token| token.name == METRICS_TOKEN);
        if let Some(file) = taken.and_then(|index| config.file_of(&format!("tokens[{index}]"))) {
            let remedy = match file == path {
                true => format!("run `serf token remove {METRICS_TOKEN}`"),
                false => format!("remove it from {}", file.display()),
            };
            return Err(format!(
                "This machine already has a token named '{METRICS_TOKEN}', with another hash, which `serf token list` \
                 shows. To replace it, first {remedy}. Nothing was changed."
            )
            .into());
        }
        if path.exists() {
            return Err(
                format!("{} is in the way, so rename it. Nothing was changed.", path.display()).into()
            );
        }
        draft.token = Some((path, text));
        Ok(())
    }
}

/// With the new setting, an agent whose port is taken would no longer start.
fn require_free(port: u16, config: &Config) -> Result {
    let listeners = ListenerQuery::default().list().unwrap_or_default();
    let is_foreign = |ip: &IpAddr| config.http_addr.is_none_or(|own| own.ip() != *ip);
    let Some(ip) = listeners.addresses(port).find(is_foreign) else { return Ok(()) };
    Err(format!(
        "Something already listens on {}. Stop it, or set 'http_addr' to another port. Nothing was changed.",
        SocketAddr::new(ip, port)
    )
    .into())
}

/// Prometheus connects to the member's address.
fn own_ip(config: &Config) -> IpAddr {
    config.node.bind.ip()
}

fn is_reachable(config: &Config) -> bool {
    config.http_addr.is_some_and(|address| !address.ip().is_loopback() || address.ip() == own_ip(config))
}

/// The agent has only one HTTP listener, and local programs still need it on loopback.
fn wide_address(config: &Config) -> SocketAddr {
    let any: IpAddr =
        if own_ip(config).is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(any, config.http_addr.map_or(DEFAULT_PORT, |address| address.port()))
}

/// Puts the saved files into effect on a running agent. It only opens another listener when it starts.
pub(super) async fn activate(draft: &Draft, config: &Config, limit: Duration, out: &mut Output) -> Result {
    if !is_served(config) {
        return open_port(config, limit, out).await;
    }

    // A second run would find the file and skip the reload, so a token whose reload fails is deleted again.
    let Some((path, _)) = &draft.token else { return Ok(()) };
    reload(config).await.map(drop).map_err(|failure| {
        let _ = fs::remove_file(path);
        format!("The token was not added. {failure}").into()
    })
}

async fn open_port(config: &Config, limit: Duration, out: &mut Output) -> Result {
    out.line("Restarting the agent in place, so that its services stay in rotation...");
    let not_restarted = |cause: String| {
        format!("The agent has not opened its port: {cause}. Run this again once that is resolved.")
    };
    let agent = connect_with_secret(config).await.map_err(failed("Error connecting to Serf agent"))?;
    let restarting = async {
        let before = request(status(&agent, None), STATUS_TIMEOUT, OLD_AGENT_REMEDY).await?;
        request(restart(&agent, None, before.run_id), RESTART_TIMEOUT, OLD_AGENT_REMEDY).await
    };
    // The restart itself can cut the answer off.
    if let Some(error) = restarting.await.err().filter(|error| error.kind != ErrorKind::Unanswered) {
        return Err(not_restarted(escape_control(error.message)).into());
    }

    let started = Instant::now();
    while !is_served(config) {
        if started.elapsed() >= limit {
            return Err(not_restarted(format!(
                "it is still closed after {limit:?}, and the agent's log may say why"
            ))
            .into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

fn is_served(config: &Config) -> bool {
    let listeners = ListenerQuery::default().list().unwrap_or_default();
    config.http_addr.is_some_and(|wanted| listeners.addresses(wanted.port()).any(|ip| ip == wanted.ip()))
}

/// Where the metrics are served, as the end of a sentence, with advice for the firewall.
pub(super) fn places(config: &Config) -> Result<String> {
    let listener = config.http_addr.unwrap_or_else(|| wide_address(config));
    let (ip, port) = (listener.ip(), listener.port());

    let mut open = vec![ip];
    if ip.is_unspecified() {
        let all = lasting_addresses()?.into_iter().map(|(_, ip)| ip);
        open = all.filter(|own| own.is_ipv4() || ip.is_ipv6()).collect();
    }
    let describe = |own: &IpAddr| {
        let kind = if is_private(*own) || own.is_loopback() { "" } else { " (public)" };
        format!("{}{kind}", SocketAddr::new(*own, port))
    };
    let list = open.iter().map(describe).collect::<Vec<_>>().join(", ");
    let place = if ip.is_unspecified() {
        format!("on all of this machine's addresses: {list}")
    } else {
        format!("at {list}")
    };

    Ok(format!(
        "{place}.\nThat port also has the HTTP API and the web UI, which need a token. In your firewall, only allow TCP \
         port {port} from Prometheus."
    ))
}
