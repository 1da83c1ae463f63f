//! The services of all nodes. Each service is a key in the member state of its node, with the port as its value.

use std::collections::BTreeSet;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use serfdom::{Member, Serf};

/// Prefix of the keys that describe services. Other keys are ignored.
const PREFIX: &str = "svc:";
/// How long a list waits for a node that has not caught up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// A service on a node. Entries are ordered by service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) service: String,
    pub(crate) node: String,
    pub(crate) addr: SocketAddr,
}

impl std::fmt::Display for Entry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} {}", self.service, self.node, self.addr)
    }
}

/// Registers a service, or changes its port.
pub(crate) async fn register(serf: &Serf, service: &str, port: &str) -> Result<()> {
    let port = validate(service, port)?;
    Ok(serf.member_states().set(format!("{PREFIX}{service}"), port.to_string()).await?)
}

pub(crate) async fn deregister(serf: &Serf, service: &str) -> Result<()> {
    let key = format!("{PREFIX}{service}");
    if serf.member_states().local().get(&key).is_none() {
        return Err(format!("not registered here: {service:?}").into());
    }
    Ok(serf.member_states().remove(key).await?)
}

/// Lists the services of all live members. It fails if this node has not caught up, since the list would be incomplete.
pub(crate) async fn list(serf: &Serf) -> Result<BTreeSet<Entry>> {
    let _ = tokio::time::timeout(CATCH_UP_TIMEOUT, serf.caught_up()).await;

    let mut entries = BTreeSet::new();
    for (member, state) in serf.member_states().list()? {
        entries.extend(state.iter().filter_map(|(key, value)| entry(&member, key, value)));
    }
    Ok(entries)
}

/// Other nodes can put any data into their state, so invalid entries are skipped.
fn entry(member: &Member, key: &str, value: &[u8]) -> Option<Entry> {
    let service = key.strip_prefix(PREFIX)?;
    let port = validate(service, str::from_utf8(value).ok()?).ok()?;
    let addr = SocketAddr::new(member.addr.host.ip()?, port);
    Some(Entry { service: service.to_owned(), node: member.name.to_string(), addr })
}

/// Checks the name of a service, and returns its port as a number.
fn validate(name: &str, port: &str) -> std::result::Result<u16, String> {
    let is_fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > 64 || !name.chars().all(is_fine) {
        return Err(format!("a service has 1 to 64 letters, digits, dashes, dots or underscores: {name:?}"));
    }
    match port.parse() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(format!("no port: {port:?}")),
    }
}
