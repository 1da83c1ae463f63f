//! The addresses of host names in other domains, from the resolver of the machine.
//!
//! Only the registered address of an instance is looked up, and never the name in a query.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use domain::base::Name;
use futures_util::future::BoxFuture;
use serfdom_client::{AddressError, resolve_host_port};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

/// Most names that are kept. The addresses of a further one are unknown until another expires.
const NAMES_MAX: usize = 4096;
/// Most lookups at a time. Each takes a thread.
const LOOKUPS_MAX: usize = 16;
/// The same for the names in one domain. If its servers are silent, other names still get a thread.
const DOMAIN_LOOKUPS_MAX: usize = 4;
/// How long after the start of a lookup queries wait for it. Clients repeat a query after one to five seconds.
const WAIT_MAX: Duration = Duration::from_millis(800);
/// A result of this age still answers, but starts a new lookup. The C library does not report the TTL.
const REFRESH_AGE: Duration = Duration::from_secs(5);
/// A result of this age answers no more.
const EXPIRY_AGE: Duration = Duration::from_secs(30);

/// The last lookup of each name that queries have needed.
pub(crate) struct OutsideNames {
    lookups: HashMap<Name<Vec<u8>>, HostLookup>,
    purged_at: Instant,
    tasks: JoinSet<()>,
    threads: Arc<Semaphore>,
    /// By the name without its first label.
    domains: HashMap<String, Arc<Semaphore>>,
    resolve: Resolve,
}

/// Returns the addresses of an absolute name. The list is empty if the name has none, and `None` if the lookup fails.
type Resolve = fn(String) -> BoxFuture<'static, Option<Vec<IpAddr>>>;

#[derive(Clone)]
struct Found {
    /// `None` after a failure.
    addresses: Option<Vec<IpAddr>>,
    at: Instant,
}

#[derive(Clone)]
pub(crate) struct HostLookup {
    started_at: Instant,
    /// The previous result, if any, until this lookup ends. Its end closes the channel.
    result: watch::Receiver<Option<Found>>,
}

impl OutsideNames {
    pub(crate) fn new() -> Self {
        Self {
            lookups: HashMap::new(),
            purged_at: Instant::now(),
            tasks: JoinSet::new(),
            threads: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            domains: HashMap::new(),
            resolve: |name| Box::pin(resolve(name)),
        }
    }

    /// The addresses of a name, or `None` if they are unknown. Adds its lookup to `awaited` if the query should wait for it.
    pub(crate) fn addresses(
        &mut self,
        name: &Name<Vec<u8>>,
        awaited: &mut Vec<HostLookup>,
    ) -> Option<Vec<IpAddr>> {
        if self.purged_at.elapsed() >= REFRESH_AGE {
            self.purged_at = Instant::now();
            self.lookups.retain(|_, lookup| !lookup.has_result_of_age(EXPIRY_AGE));
            self.domains.retain(|_, share| Arc::strong_count(share) > 1);
        }

        match self.lookups.get(name) {
            Some(last) if last.has_result_of_age(REFRESH_AGE) => self.start(name, last.found()),
            None if self.lookups.len() < NAMES_MAX => self.start(name, None),
            _ => {}
        }

        let lookup = self.lookups.get(name)?;
        let found = lookup.found();
        if found.is_none() && lookup.started_at.elapsed() < WAIT_MAX {
            awaited.push(lookup.clone());
        }
        found?.addresses
    }

    fn start(&mut self, name: &Name<Vec<u8>>, previous: Option<Found>) {
        while self.tasks.try_join_next().is_some() {}

        let (sender, result) = watch::channel(previous);
        self.lookups.insert(name.clone(), HostLookup { started_at: Instant::now(), result });

        // The name is absolute, as in a record. A search domain could lead back to this server.
        let name = name.fmt_with_dot().to_string();
        let (_, domain) = name.split_once('.').unwrap_or_default();
        let share = self
            .domains
            .entry(domain.to_owned())
            .or_insert_with(|| Arc::new(Semaphore::new(DOMAIN_LOOKUPS_MAX)));

        let (share, threads, resolve) = (share.clone(), self.threads.clone(), self.resolve);
        self.tasks.spawn(async move {
            let _share = share.acquire().await;
            let _thread = threads.acquire().await;
            let addresses = resolve(name).await;

            // A short outage of the resolver must not take an instance out.
            let found = Found { addresses, at: Instant::now() };
            let is_still_valid = |last: &Found| last.has_addresses() && last.at.elapsed() < EXPIRY_AGE;
            if found.has_addresses() || !sender.borrow().as_ref().is_some_and(is_still_valid) {
                sender.send_replace(Some(found));
            }
        });
    }
}

async fn resolve(name: String) -> Option<Vec<IpAddr>> {
    // The port is unused.
    match resolve_host_port(&format!("{name}:1")).await {
        Ok(found) => Some(found.iter().map(SocketAddr::ip).collect()),
        Err(AddressError::Lookup { problem, .. }) if !is_unknown_host(&problem) => None,
        Err(_) => Some(Vec::new()),
    }
}

/// Windows reports a name without addresses as WSAHOST_NOT_FOUND or WSANO_DATA, in the language of the machine.
fn is_unknown_host(problem: &str) -> bool {
    ["no such host", "(os error 11001)", "(os error 11004)"].iter().any(|text| problem.ends_with(text))
}

impl Found {
    fn has_addresses(&self) -> bool {
        self.addresses.as_ref().is_some_and(|addresses| !addresses.is_empty())
    }
}

impl HostLookup {
    fn found(&self) -> Option<Found> {
        self.result.borrow().clone()
    }

    fn has_result_of_age(&self, age: Duration) -> bool {
        let has_ended = self.result.has_changed().is_err();
        has_ended && self.started_at.elapsed() >= age
    }
}

/// Waits until each lookup has ended, or has taken too long.
pub(crate) async fn wait_for(lookups: Vec<HostLookup>) {
    for HostLookup { started_at, mut result } in lookups {
        let _ = timeout_at(started_at + WAIT_MAX, result.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::net::Ipv4Addr;

    use tokio::time::advance;

    use super::*;

    const IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// The addresses after the lookup that a query starts.
    async fn ask(names: &mut OutsideNames, name: &str) -> Option<Vec<IpAddr>> {
        let name = name.parse().expect("a name");
        names.addresses(&name, &mut Vec::new());
        wait_for(vec![names.lookups[&name].clone()]).await;
        names.addresses(&name, &mut Vec::new())
    }

    #[tokio::test(start_paused = true)]
    async fn silent_domain_leaves_threads_for_other_names() {
        let mut names = OutsideNames { resolve: |_| Box::pin(pending()), ..OutsideNames::new() };
        for number in 0..2 * LOOKUPS_MAX {
            assert!(ask(&mut names, &format!("h{number}.silent.test")).await.is_none());
        }

        names.resolve = |_| Box::pin(ready(Some(vec![IP])));
        assert_eq!(ask(&mut names, "db.good.test").await, Some(vec![IP]));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_lookup_keeps_the_addresses_until_they_expire() {
        let mut names = OutsideNames { resolve: |_| Box::pin(ready(Some(vec![IP]))), ..OutsideNames::new() };
        ask(&mut names, "db.test").await;
        names.resolve = |_| Box::pin(ready(None));

        advance(EXPIRY_AGE / 2).await;
        assert_eq!(ask(&mut names, "db.test").await, Some(vec![IP]));
        advance(EXPIRY_AGE / 2).await;
        assert_eq!(ask(&mut names, "db.test").await, None);

        names.resolve = |_| Box::pin(ready(Some(Vec::new())));
        advance(REFRESH_AGE).await;
        assert_eq!(ask(&mut names, "db.test").await, Some(Vec::new()));
    }
}
