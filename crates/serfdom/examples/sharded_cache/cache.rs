//! The cache. Each node announces the service `cache`, and sends each request to the instance that owns its key.

use std::collections::BTreeMap;
use std::time::Duration;

use serfdom::services::{Announcement, Instances, Service, ServiceWatch};
use serfdom::{Event, Events, Request, Serf};

const TIMEOUT: Duration = Duration::from_secs(1);
const ENTRIES_MAX: usize = 10_000;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

pub(crate) struct Cache {
    serf: Serf,
    shards: ServiceWatch,
    _announcement: Announcement,
}

impl Cache {
    pub(crate) async fn start(serf: Serf) -> Result<Self> {
        let shards = serf.services().watch("cache");
        tokio::spawn(serve(serf.clone(), shards.clone(), serf.incoming_requests()));

        let _announcement = serf.services().announce(Service::new("cache", serf.local_addr().port())).await?;
        Ok(Self { serf, shards, _announcement })
    }

    pub(crate) async fn owner(&self, key: &str) -> Result<String> {
        Ok(self.shards.instances().await?.owner(key).ok_or("no node is in rotation")?.node.clone())
    }

    /// Writes `KEY=VALUE`, or reads `KEY`. Returns the stored value. It is empty after a miss, or if the key has just moved.
    pub(crate) async fn execute(&self, command: &str) -> Result<String> {
        let owner = self.owner(key_of(command)).await?;
        Ok(String::from_utf8(self.serf.request(owner, command, TIMEOUT).await?)?)
    }
}

/// Keeps only the entries that this node owns, so that a key that returns later has no old value.
async fn serve(serf: Serf, mut shards: ServiceWatch, mut requests: Events<Request>) -> Option<()> {
    let owns = |all: &Instances, key: &str| all.owner(key).is_some_and(|it| *serf.name() == *it.node);
    let mut entries = BTreeMap::<String, String>::new();
    let mut events = serf.subscribe();
    let mut instances = shards.next().await?;
    loop {
        tokio::select! {
            biased;
            // Other nodes may have taken writes for this node's keys.
            event = events.recv() => if let Event::PresumedFailed | Event::Lagged(_) = event? { entries.clear() },
            changed = shards.next() => {
                instances = changed?;
                entries.retain(|key, _| owns(&instances, key));
            }
            Some(request) = requests.recv() => {
                let command = String::from_utf8_lossy(&request.body);
                if let Some((key, value)) = command.split_once('=') && owns(&instances, key) {
                    entries.insert(key.to_owned(), value.to_owned());
                }
                let _ = request.respond(entries.get(key_of(&command)).cloned().unwrap_or_default()).await;
                if entries.len() > ENTRIES_MAX {
                    entries.pop_first();
                }
            }
        }
    }
}

fn key_of(command: &str) -> &str {
    command.split_once('=').map_or(command, |(key, _)| key)
}
