//! The services of this node, stored in its tags and in a file, and those of all nodes, read from their tags.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use serfdom::{Error, Failure, Member, MemberWatch, Serf, Status, Tags};
use tokio::sync::Mutex;

/// Prefix of the tags that describe services. Other tags are ignored.
const PREFIX: &str = "svc:";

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

/// The services of this node with their ports, and the file that keeps them across restarts.
#[derive(Clone)]
pub(crate) struct Services {
    ports: BTreeMap<String, u16>,
    file: Option<PathBuf>,
}

impl Services {
    /// Reads the services from a file. A missing file means no services. Creates the directory if necessary.
    pub(crate) fn open(file: Option<PathBuf>) -> Result<Self, String> {
        let mut ports = BTreeMap::new();
        if let Some(file) = &file {
            let failed = |reason: io::Error| format!("{}: {reason}", file.display());
            if let Some(dir) = file.parent() {
                fs::create_dir_all(dir).map_err(failed)?;
            }
            let text = match fs::read_to_string(file) {
                Err(reason) if reason.kind() == ErrorKind::NotFound => String::new(),
                text => text.map_err(failed)?,
            };
            for line in text.lines() {
                let entry = line.split_once(' ').and_then(|(name, port)| parse(name, port).ok());
                let (name, port) = entry.ok_or_else(|| format!("{}: no service: {line}", file.display()))?;
                ports.insert(name, port);
            }
        }
        Ok(Self { ports, file })
    }

    /// The tags that announce the services.
    pub(crate) fn tags(&self) -> Tags {
        self.ports.iter().map(|(name, port)| (format!("{PREFIX}{name}"), port.to_string())).collect()
    }

    /// Replaces the file atomically: after a crash, it has either the old or the new content.
    fn save(&self) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let lines: String = self.ports.iter().map(|(name, port)| format!("{name} {port}\n")).collect();
        serfdom::files::replace(file, lines.as_bytes())
    }
}

fn parse(name: &str, port: &str) -> Result<(String, u16), String> {
    let is_fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if name.is_empty() || name.len() > 64 || !name.chars().all(is_fine) {
        return Err(format!("a service has 1 to 64 letters, digits, dashes, dots or underscores: {name:?}"));
    }
    match port.parse() {
        Ok(port) if port > 0 => Ok((name.to_owned(), port)),
        _ => Err(format!("no port: {port:?}")),
    }
}

/// A node of the registry. Clones refer to the same node.
#[derive(Clone)]
pub(crate) struct Registry {
    serf: Serf,
    ours: Arc<Mutex<Services>>,
}

impl Registry {
    /// Creates a registry for a node that was started with the tags of `ours`.
    pub(crate) fn new(serf: Serf, ours: Services) -> Self {
        Self { serf, ours: Arc::new(Mutex::new(ours)) }
    }

    pub(crate) async fn join(&self, addresses: &[&str]) -> Result<usize, String> {
        let joined = self.serf.join(addresses).await.map_err(|reason| reason.to_string())?;
        Ok(joined.contacted.len())
    }

    /// Registers a service, or changes its port.
    pub(crate) async fn register(&self, name: &str, port: &str) -> Result<(), String> {
        let (name, port) = parse(name, port)?;
        self.change(|ports| {
            ports.insert(name, port);
            Ok(())
        })
        .await
    }

    pub(crate) async fn deregister(&self, name: &str) -> Result<(), String> {
        let unknown = || format!("not registered here: {name:?}");
        self.change(|ports| ports.remove(name).map(drop).ok_or_else(unknown)).await
    }

    async fn change(
        &self,
        edit: impl FnOnce(&mut BTreeMap<String, u16>) -> Result<(), String>,
    ) -> Result<(), String> {
        // One change at a time, since each one replaces all tags.
        let mut ours = self.ours.lock().await;
        let mut next = ours.clone();
        edit(&mut next.ports)?;
        self.announce(&next).await.map_err(|reason| reason.to_string())?;
        let kept = next.clone();
        // Writing to disk may block, so it runs on another thread.
        let kept = tokio::task::spawn_blocking(move || kept.save()).await;
        if let Err(reason) = kept.unwrap_or_else(|gone| Err(io::Error::other(gone))) {
            // If this fails too, the node has shut down, and its tags are gone.
            drop(self.announce(&ours).await);
            return Err(format!("taken back, since it cannot be kept: {reason}"));
        }
        *ours = next;
        Ok(())
    }

    async fn announce(&self, services: &Services) -> Result<(), Error> {
        match self.serf.set_tags(services.tags()).await {
            // Without other members the broadcast times out. Members that join later receive the tags anyway.
            Err(Error::Failed(Failure::TagsTimeout)) => Ok(()),
            result => result,
        }
    }

    /// Lists the services of all members that are alive.
    pub(crate) fn list(&self) -> BTreeSet<Entry> {
        let members = self.serf.members();
        members.iter().filter(|member| member.status == Status::Alive).flat_map(entries).collect()
    }

    /// Waits for changes of the member list, and so of the services.
    pub(crate) fn watch(&self) -> MemberWatch {
        self.serf.watch_members()
    }

    /// Leaves the cluster gracefully.
    pub(crate) async fn leave(&self) -> Result<(), String> {
        self.serf.leave().await.map_err(|reason| reason.to_string())
    }

    pub(crate) async fn shutdown(&self) {
        self.serf.shutdown().await;
    }
}

fn entries(member: &Member) -> Vec<Entry> {
    let Some(host) = member.addr.host.ip() else { return Vec::new() };
    let tags = member.tags().into_iter();
    // Other nodes can put any data into their tags, so invalid entries are skipped.
    tags.filter_map(|(key, value)| {
        let (service, port) = parse(key.strip_prefix(PREFIX)?, &value).ok()?;
        Some(Entry { service, node: member.name.to_string(), addr: SocketAddr::new(host, port) })
    })
    .collect()
}
