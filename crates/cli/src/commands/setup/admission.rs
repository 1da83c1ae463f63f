//! Asks the seeds whether they accept the invitation, so that a bad one leaves no file behind.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use serfdom::Key;
use serfdom::trust::{Admission, Credential, ask_for_admission};
use serfdom_client::os_error;
use serfdom_config::address::resolve;
use serfdom_config::seeds::JoinList;
use serfdom_config::{Config, HostNames};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::command::Result;
use crate::output::{error_line, escape_control};

/// The time for a seed to accept a connection, and then again to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The number of seeds whose failure a message explains.
const EXPLAINED_MAX: usize = 3;

/// A seed that has accepted the invitation.
pub(super) struct Welcome {
    pub(super) seed: SocketAddr,
    /// This machine's address on the way there.
    pub(super) source: IpAddr,
    pub(super) key: Option<Key>,
}

pub(super) enum Verdict {
    Accepted(Welcome),
    Revoked,
    /// The seed at this address is in another cluster.
    Foreign(String),
    /// There is no answer yet. The text has the cause and its remedy.
    Open(String),
}

/// Repeats [`ask`] until a seed accepts the invitation.
pub(super) async fn await_welcome(
    config: &Config,
    credential: &Credential,
    limit: Duration,
) -> Result<Welcome> {
    let (started, mut reported) = (Instant::now(), String::new());
    loop {
        let cause = match ask(config, credential).await {
            Verdict::Accepted(welcome) => return Ok(welcome),
            Verdict::Open(cause) => cause,
            Verdict::Revoked => {
                return Err(
                    "The invitation is revoked. Create a new one with `serf invite`. Nothing was changed."
                        .into(),
                );
            }
            Verdict::Foreign(seed) => {
                return Err(format!("{} Nothing was changed.", foreign(&seed)).into());
            }
        };

        if started.elapsed() >= limit {
            return Err(format!(
                "Cannot reach the cluster. {cause}\nNothing was changed, so run this again afterwards."
            )
            .into());
        }
        if cause != reported {
            error_line(&format!("Waiting up to {limit:?} for the cluster. {cause}"));
            reported = cause;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Asks all seeds at once. One in another cluster proves nothing while others are silent, because addresses get reused.
pub(super) async fn ask(config: &Config, credential: &Credential) -> Verdict {
    let (seeds, mut causes) = seeds(config).await;
    let mut answers: FuturesUnordered<_> =
        seeds.iter().map(|seed| ask_seed(config, credential, seed)).collect();

    let mut foreign_seeds = Vec::new();
    while let Some(verdict) = answers.next().await {
        match verdict {
            Verdict::Accepted(_) | Verdict::Revoked => return verdict,
            Verdict::Foreign(seed) => foreign_seeds.push(seed),
            Verdict::Open(cause) => causes.push(cause),
        }
    }
    if causes.is_empty()
        && let Some(seed) = foreign_seeds.pop()
    {
        return Verdict::Foreign(seed);
    }

    causes.extend(foreign_seeds.iter().map(|seed| foreign(seed)));
    causes.sort();
    causes.truncate(EXPLAINED_MAX);
    Verdict::Open(causes.iter().map(escape_control).collect::<Vec<_>>().join("\n"))
}

fn foreign(seed: &str) -> String {
    escape_control(format!(
        "The agent at {seed} is in another cluster than the one that issued the invitation. Create an invitation with \
         `serf invite` in the cluster that you want to join."
    ))
}

/// The addresses in `retry_join` and those of its sources, and what has gone wrong with the other sources.
async fn seeds(config: &Config) -> (Vec<String>, Vec<String>) {
    let list = JoinList::new(&config.settings.retry_join);
    let (mut addresses, mut causes) = (list.addresses().to_vec(), Vec::new());
    for answer in join_all(list.sources().iter().map(|source| source.ask())).await {
        match answer {
            Ok(found) => addresses.extend(found),
            Err(error) => causes.push(format!("A source of seeds gives no address: {error}.")),
        }
    }
    (addresses, causes)
}

async fn ask_seed(config: &Config, credential: &Credential, seed: &str) -> Verdict {
    let (stream, source, address) = match connect(seed, config.node.bind.port()).await {
        Ok(connection) => connection,
        Err(cause) => return Verdict::Open(cause),
    };

    let admission = ask_for_admission(credential, &config.node.gossip.label, Box::new(stream));
    match timeout(ANSWER_TIMEOUT, admission).await {
        Ok(Admission::Granted(key)) => Verdict::Accepted(Welcome { seed: address, source, key }),
        Ok(Admission::Revoked) => Verdict::Revoked,
        Ok(Admission::Foreign) => Verdict::Foreign(seed.to_owned()),
        Ok(Admission::Undecided(reason)) => {
            Verdict::Open(format!("{seed} cannot check the invitation: {reason}. Run `serf status` there."))
        }
        Err(_) => Verdict::Open(format!(
            "{seed} accepts connections, but doesn't answer. Check the load of that machine."
        )),
    }
}

pub(super) async fn accepts_connections(address: SocketAddr) -> bool {
    matches!(timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await, Ok(Ok(_)))
}

/// Also returns the local and the remote address. A seed has the form `[NAME/]HOST[:PORT]`.
async fn connect(seed: &str, default_port: u16) -> Result<(TcpStream, IpAddr, SocketAddr), String> {
    let host = seed.rsplit('/').next().unwrap_or_default().to_owned();
    let lookup = spawn_blocking(move || resolve(&host, Some(default_port), HostNames::Resolve));
    let address = lookup.await.map_err(|panic| panic.to_string())?;
    let address = address.map_err(|error| format!("The seed {seed} has no address: {error}. Check DNS."))?;

    let firewall = format!("every firewall on the way allows TCP and UDP port {}", address.port());
    let cause = match timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => {
            let source = stream.local_addr().map_err(|error| os_error(&error))?.ip();
            return Ok((stream, source, address));
        }
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            format!("{seed} refuses connections. Check that its agent is running, and that {firewall}.")
        }
        Ok(Err(error)) => {
            format!("{seed} cannot be reached: {}. Check the network, and that {firewall}.", os_error(&error))
        }
        Err(_) => format!("{seed} doesn't answer. Check that the machine is up, and that {firewall}."),
    };
    Err(cause)
}
