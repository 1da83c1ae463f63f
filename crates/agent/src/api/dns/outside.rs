//! The addresses of host names in other domains, from the resolver of the machine.
//!
//! Only the registered address of an instance is looked up, and never the name in a query.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use domain::base::Name;
use serfdom_client::resolve_host_port;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Most names that are kept. A further one has no addresses until another expires.
const NAMES_MAX: usize = 4096;
/// Most lookups at a time. Each takes a thread.
const LOOKUPS_MAX: usize = 8;
/// How long after the start of a lookup queries wait for it. Clients repeat a query after one to five seconds.
const WAIT_MAX: Duration = Duration::from_millis(800);
/// A result of this age still answers, but starts a new lookup. The C library does not report the TTL.
const REFRESH_AGE: Duration = Duration::from_secs(5);
/// A result of this age answers no more.
const EXPIRY_AGE: Duration = Duration::from_secs(30);

/// The last lookup of each name that queries have needed.
pub(super) struct OutsideNames {
    lookups: HashMap<Name<Vec<u8>>, HostLookup>,
    purged_at: Instant,
    tasks: JoinSet<()>,
    threads: Arc<Semaphore>,
}

#[derive(Clone)]
pub(super) struct HostLookup {
    started_at: Instant,
    /// The previous result, if any, until this lookup ends. Its end closes the channel.
    result: watch::Receiver<Option<Vec<IpAddr>>>,
}

impl OutsideNames {
    pub(super) fn new() -> Self {
        Self {
            lookups: HashMap::new(),
            purged_at: Instant::now(),
            tasks: JoinSet::new(),
            threads: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        }
    }

    /// The known addresses of a name. Adds its lookup to `awaited` if the query should wait for it.
    pub(super) fn addresses(&mut self, name: &Name<Vec<u8>>, awaited: &mut Vec<HostLookup>) -> Vec<IpAddr> {
        if self.purged_at.elapsed() >= REFRESH_AGE {
            self.purged_at = Instant::now();
            self.lookups.retain(|_, lookup| !lookup.has_result_of_age(EXPIRY_AGE));
        }

        match self.lookups.get(name) {
            Some(last) if last.has_result_of_age(REFRESH_AGE) => self.start(name, last.addresses()),
            None if self.lookups.len() < NAMES_MAX => self.start(name, None),
            _ => {}
        }

        let Some(lookup) = self.lookups.get(name) else { return Vec::new() };
        let addresses = lookup.addresses();
        if addresses.is_none() && lookup.started_at.elapsed() < WAIT_MAX {
            awaited.push(lookup.clone());
        }
        addresses.unwrap_or_default()
    }

    fn start(&mut self, name: &Name<Vec<u8>>, previous: Option<Vec<IpAddr>>) {
        while self.tasks.try_join_next().is_some() {}

        let (sender, result) = watch::channel(previous);
        self.lookups.insert(name.clone(), HostLookup { started_at: Instant::now(), result });

        // The name is absolute, as in a record. A search domain could lead back to this server. The port is unused.
        let address = format!("{}:1", name.fmt_with_dot());
        let threads = self.threads.clone();
        self.tasks.spawn(async move {
            let _thread = threads.acquire().await;
            let found = resolve_host_port(&address).await.unwrap_or_default();
            sender.send_replace(Some(found.iter().map(SocketAddr::ip).collect()));
        });
    }
}

impl HostLookup {
    fn addresses(&self) -> Option<Vec<IpAddr>> {
        self.result.borrow().clone()
    }

    fn has_result_of_age(&self, age: Duration) -> bool {
        let has_ended = self.result.has_changed().is_err();
        has_ended && self.started_at.elapsed() >= age
    }
}

/// Waits until each lookup has ended, or has taken too long.
pub(super) async fn wait_for(lookups: Vec<HostLookup>) {
    for HostLookup { started_at, mut result } in lookups {
        let _ = timeout_at(started_at + WAIT_MAX, result.changed()).await;
    }
}
