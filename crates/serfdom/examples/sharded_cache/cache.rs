//! The cache. Each node publishes its points on a hash ring as member state. A key belongs to the node with the
//! next point, and other nodes send requests to that node.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use serfdom::{Error, Events, Name, Request, Serf};

const TIMEOUT: Duration = Duration::from_secs(1);
const ENTRIES_MAX: usize = 10_000;

pub(crate) struct Cache(Serf);

impl Cache {
    /// Adds a node to the ring. Its share of the keys is in proportion to `points`, which can be up to 8,000.
    pub(crate) async fn start(serf: Serf, points: u32) -> Result<Self, Error> {
        tokio::spawn(serve(serf.incoming_requests()));

        let points = (0..points).flat_map(|point| hash((serf.name(), point)).to_be_bytes());
        serf.member_states().set("ring", points.collect::<Vec<u8>>()).await?;
        serf.caught_up().await?;
        Ok(Self(serf))
    }

    /// The reachable member with the first point after the key. Members that have failed or left have no state.
    pub(crate) fn owner(&self, key: &str) -> Result<Name, Error> {
        let position = hash(key);
        let mut nearest = (u64::MAX, self.0.name().clone());
        for (member, state) in self.0.member_states().list()? {
            if self.0.condition(member.name.clone()).is_some_and(|condition| condition.is_unreachable) {
                continue;
            }
            for point in state.get("ring").unwrap_or_default().as_chunks().0 {
                let distance = u64::from_be_bytes(*point).wrapping_sub(position);
                nearest = nearest.min((distance, member.name.clone()));
            }
        }
        Ok(nearest.1)
    }

    /// Stores a value at the owner of its key. A key must not contain a space.
    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<(), Error> {
        self.0.request(self.owner(key)?, format!("{key} {value}"), TIMEOUT).await.map(drop)
    }

    pub(crate) async fn get(&self, key: &str) -> Result<Option<String>, Error> {
        let response = self.0.request(self.owner(key)?, key, TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&response).strip_prefix('=').map(str::to_owned))
    }
}

/// Stores `KEY VALUE`. Answers `KEY` with `=VALUE`, or with an empty body after a miss.
async fn serve(mut requests: Events<Request>) {
    let mut entries = BTreeMap::new();
    while let Some(request) = requests.recv().await {
        let body = String::from_utf8_lossy(&request.body);
        let mut response = String::new();
        if let Some((key, value)) = body.split_once(' ') {
            entries.insert(key.to_owned(), value.to_owned());
        } else if let Some(value) = entries.get(&*body) {
            response = format!("={value}");
        }

        if entries.len() > ENTRIES_MAX {
            entries.pop_first();
        }
        // After an error the sender times out.
        let _ = request.respond(response).await;
    }
}

/// All nodes must compute the same hash. This one can change between versions of Rust.
fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
