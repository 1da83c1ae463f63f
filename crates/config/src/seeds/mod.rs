//! The entries of `retry_join`: addresses, and sources of addresses. The library decides when a source is asked.

mod command;
mod resolv_conf;
mod srv;

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serfdom::address::{COMMAND_PREFIX, HostPort, SourceEntry, split_list};
use serfdom::net::Boxed;
use serfdom::proto::swim::Backoff;
use serfdom::{ResolveError, SeedSource};
use serfdom_support::shell::program;
use serfdom_support::text::printable;
use tokio::time::{Instant, sleep_until};

pub use self::resolv_conf::{first_name_server, resolver_flaw};
pub use self::srv::answered_domains;

/// Time limit for one answer of a source. The programs of cloud providers need several seconds on a small machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Most addresses of one answer that are used, as for a host name. A few are enough to join a cluster.
const ADDRESSES_MAX: usize = 64;
/// The shortest times between the runs of a command. They protect a provider's API from a short `retry_interval`.
/// With the default one, each attempt runs the command.
const REUSE_TIMES: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(15));

/// The start of an entry for a cloud provider, as Consul and Nomad have it. The agent supports none.
pub(crate) const PROVIDER_PREFIX: &str = "provider=";

/// A join list. Clones share the last answers of the sources.
#[derive(Clone)]
pub struct JoinList {
    entries: Vec<String>,
    addresses: Vec<String>,
    sources: Vec<Arc<Source>>,
}

impl JoinList {
    pub fn new(entries: &[String]) -> Self {
        let mut list = Self { entries: entries.to_vec(), addresses: Vec::new(), sources: Vec::new() };
        for entry in entries {
            let kind = match SourceEntry::parse(entry) {
                Some(SourceEntry::Command(script)) => Kind::Command(script.to_owned()),
                Some(SourceEntry::Srv(name)) => Kind::Srv(name.to_owned()),
                _ => {
                    list.addresses.push(entry.clone());
                    continue;
                }
            };
            list.sources.push(Arc::new(Source { name: shown(entry), kind, last: Mutex::default() }));
        }
        list
    }

    pub fn has_entries(&self, entries: &[String]) -> bool {
        self.entries == entries
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    pub fn sources(&self) -> &[Arc<Source>] {
        &self.sources
    }
}

/// An entry of a join list for messages. Of a command it has only the program, because the rest may be secret.
pub(crate) fn shown(entry: &str) -> String {
    match SourceEntry::parse(entry) {
        Some(SourceEntry::Command(script)) if program(script) != script => {
            format!("{COMMAND_PREFIX}{} ...", program(script))
        }
        _ => entry.to_owned(),
    }
}

/// The entries in an item of a join list. The arguments of a cloud provider are dropped: they may be secret, and would
/// be logged and looked up as hosts.
pub(crate) fn entries_of(item: &str) -> Vec<&str> {
    let mut entries = split_list(item);
    if entries[0].starts_with(PROVIDER_PREFIX) {
        entries.retain(|entry| entry.starts_with(PROVIDER_PREFIX) || !entry.contains('='));
    }
    entries
}

/// Whether a text has the form of a name in DNS, with or without a final dot.
pub(crate) fn is_host_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed);

    let name = text.strip_suffix('.').unwrap_or(text);
    name.len() <= 253 && name.split('.').all(is_label)
}

/// Splits `NAME` or `NAME:PORT`, which follows `dnssrv+`. The port replaces those of the records.
pub(crate) fn srv_name(text: &str) -> Option<(&str, Option<u16>)> {
    let HostPort { host, port, .. } = HostPort::parse(text).ok()?;
    let port = port.map(str::parse).transpose().ok()?;
    if is_host_name(host) && port != Some(0) { Some((host, port)) } else { None }
}

/// An entry that stands for other addresses.
pub struct Source {
    name: String,
    kind: Kind,
    last: Mutex<Option<Answer>>,
}

enum Kind {
    Command(String),
    Srv(String),
}

/// What a source has returned for a join.
#[derive(Clone)]
pub struct Answer {
    pub result: Result<Vec<String>, ResolveError>,
    pub time: Instant,
    /// How long it replaces another run of a command.
    reuse: Duration,
    later_reuses: Backoff,
}

impl Source {
    pub fn is_command(&self) -> bool {
        matches!(self.kind, Kind::Command(_))
    }

    pub fn last_answer(&self) -> Option<Answer> {
        self.last().clone()
    }

    /// Runs the command, or looks up the name. Returns 1 to [`ADDRESSES_MAX`] addresses in random order.
    pub async fn ask(&self) -> Result<Vec<String>, ResolveError> {
        let mut addresses = match &self.kind {
            Kind::Command(script) => command::run(&self.name, script, TIMEOUT)
                .await
                .map_err(|error| ResolveError::Command(error.to_string()))?,
            Kind::Srv(name) => {
                srv::look_up(name, TIMEOUT).await.map_err(|reason| ResolveError::lookup(name, reason))?
            }
        };

        // Each node takes other addresses of a long list, and a stale beginning hides no live member for good.
        let random = RandomState::new();
        addresses.sort_by_cached_key(|address| random.hash_one(address));
        addresses.dedup();
        addresses.truncate(ADDRESSES_MAX);
        addresses.shrink_to_fit();
        Ok(addresses)
    }

    /// Like [`Self::ask`], but it logs the answer, and does not run a command again too soon.
    async fn ask_for_join(&self) -> Result<Vec<String>, ResolveError> {
        let last = self.last_answer();
        if let Some(last) = &last
            && self.is_command()
            && last.time.elapsed() < last.reuse
        {
            if last.result.is_ok() {
                return last.result.clone();
            }
            // The old failure would count as another attempt for `retry_max_attempts`.
            sleep_until(last.time + last.reuse).await;
        }

        let result = self.ask().await;
        self.log(&result, last.as_ref());

        let mut later_reuses = last.map_or(REUSE_TIMES, |last| last.later_reuses);
        let reuse = later_reuses.next_pause();
        *self.last() = Some(Answer { result: result.clone(), time: Instant::now(), reuse, later_reuses });
        result
    }

    /// A join that another entry completes reports no failure, so this is the only line about it.
    fn log(&self, result: &Result<Vec<String>, ResolveError>, last: Option<&Answer>) {
        let name = printable(&self.name);
        let last = last.map(|last| &last.result);

        match result {
            Ok(addresses) => {
                let level = if matches!(last, Some(Ok(_))) { log::Level::Debug } else { log::Level::Info };
                log::log!(target: "agent", level, "seed source {name} answered: addresses={}", addresses.len());
            }
            // A node without peers repeats a lookup every few seconds.
            Err(_) if !self.is_command() && last == Some(result) => {}
            Err(error) => log::warn!(target: "agent", "seed source {name} failed: {error}"),
        }
    }

    fn last(&self) -> MutexGuard<'_, Option<Answer>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SeedSource for Source {
    fn name(&self) -> &str {
        &self.name
    }

    fn addresses(self: Arc<Self>) -> Boxed<Result<Vec<String>, ResolveError>> {
        Box::pin(async move { self.ask_for_join().await })
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn source(entry: &str) -> Arc<Source> {
        JoinList::new(&[entry.to_owned()]).sources()[0].clone()
    }

    #[tokio::test]
    async fn long_list_gives_a_random_sample_without_duplicates() {
        let source = source("exec=for n in $(seq 1000); do echo host-$n host-$n; done");
        let first = BTreeSet::from_iter(source.ask().await.expect("addresses"));
        let second = BTreeSet::from_iter(source.ask().await.expect("addresses"));

        assert_eq!((first.len(), second.len()), (ADDRESSES_MAX, ADDRESSES_MAX));
        assert_ne!(first, second);
    }

    #[tokio::test]
    async fn result_of_a_command_is_reused_for_a_growing_time() {
        // Each run has another process ID.
        let source = source("exec=echo host-$$");
        let mut result = source.ask_for_join().await;

        for seconds in [2, 4, 8, 15, 15] {
            tokio::time::pause();
            source.last().as_mut().expect("an answer").time = Instant::now();
            tokio::time::advance(Duration::from_secs(seconds) - Duration::from_millis(1)).await;
            assert_eq!(source.ask_for_join().await, result);

            tokio::time::advance(Duration::from_millis(1)).await;
            tokio::time::resume();
            let next = source.ask_for_join().await;
            assert_ne!(next, result);
            result = next;
        }
    }
}
