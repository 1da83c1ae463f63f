//! The state and the statistics of the agent, with the sections and names of HashiCorp's agent.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::Write;
use std::sync::LazyLock;

use serfdom::Serf;
use serfdom_config::handlers::EventHandlers;
use serfdom_proto::wire::tags;
use serfdom_support::confirmation::{UNCONFIRMED_KEY, reason_to_wait};
use serfdom_support::shell::program;

/// Names and values about one subject. They are bytes, because names and tags need not be UTF-8.
#[derive(Debug)]
pub struct Section {
    pub name: &'static str,
    /// The names and values, one after another. Monitors ask often, so none gets an allocation of its own.
    bytes: Vec<u8>,
    /// Where each name begins, where its value begins, and where that ends.
    bounds: Vec<[usize; 3]>,
}

/// How much of the command lines of event handlers is shown.
#[derive(Clone, Copy, Debug)]
pub enum Scripts {
    Whole,
    /// Arguments may contain secrets.
    WithoutArguments,
}

impl Section {
    fn new(name: &'static str) -> Self {
        Self { name, bytes: Vec::with_capacity(256), bounds: Vec::with_capacity(16) }
    }

    pub fn values(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.bounds.iter().map(|&[key, value, end]| (&self.bytes[key..value], &self.bytes[value..end]))
    }

    fn add(&mut self, key: &str, value: impl Display) {
        self.add_with(key.as_bytes(), |bytes| write!(bytes, "{value}").expect("a vector takes all bytes"));
    }

    fn add_bytes(&mut self, key: &[u8], value: &[u8]) {
        self.add_with(key, |bytes| bytes.extend_from_slice(value));
    }

    fn add_with(&mut self, key: &[u8], write_value: impl FnOnce(&mut Vec<u8>)) {
        let begin = self.bytes.len();
        self.bytes.extend_from_slice(key);
        write_value(&mut self.bytes);
        self.bounds.push([begin, begin + key.len(), self.bytes.len()]);
    }
}

pub(super) fn sections(serf: &Serf, handlers: &EventHandlers, scripts: Scripts) -> Vec<Section> {
    vec![agent(serf), runtime(), node(serf), local_tags(serf), event_handlers(handlers, scripts)]
}

fn agent(serf: &Serf) -> Section {
    let mut section = Section::new("agent");
    section.add_bytes(b"name", serf.name().as_bytes());
    section
}

fn runtime() -> Section {
    // Read once, because this system call takes longer than all other sections.
    static CPUS: LazyLock<usize> =
        LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));

    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    };
    let metrics = tokio::runtime::Handle::current().metrics();

    let mut section = Section::new("runtime");
    section.add("os", std::env::consts::OS);
    section.add("arch", arch);
    // A key of its own for the version of Serfdom would be one more than HashiCorp's agent has.
    section.add(
        "version",
        concat!("rust-", env!("CARGO_PKG_RUST_VERSION"), ", Serfdom ", env!("CARGO_PKG_VERSION")),
    );
    section.add("max_procs", metrics.num_workers());
    section.add("goroutines", metrics.num_alive_tasks());
    section.add("cpu_count", *CPUS);
    section
}

fn node(serf: &Serf) -> Section {
    let gauges = serf.stats().gauges;

    let mut section = Section::new("serf");
    section.add("members", gauges.members);
    section.add("failed", gauges.failed);
    section.add("left", gauges.left);
    section.add("health_score", gauges.health_score);
    section.add("member_time", gauges.member_time);
    section.add("event_time", gauges.event_time);
    section.add("query_time", gauges.query_time);
    section.add("intent_queue", gauges.intent_queue);
    section.add("event_queue", gauges.event_queue);
    section.add("query_queue", gauges.query_queue);
    section.add("encrypted", gauges.encrypted);
    if let Some(resets) = gauges.coordinate_resets {
        section.add("coordinate_resets", resets);
    }

    // An agent that is not behind has exactly the keys of HashiCorp's agent.
    if let Some(wait) = reason_to_wait(serf) {
        section.add(UNCONFIRMED_KEY, wait);
    }
    if !gauges.values_lag.is_zero() {
        section.add("values_lag_seconds", gauges.values_lag.as_secs());
    }
    section
}

fn local_tags(serf: &Serf) -> Section {
    let mut section = Section::new("tags");
    if let Some(local) = serf.local_member() {
        let (tags, _error) = tags::decode(&local.meta);
        for (key, value) in &tags {
            section.add_bytes(key, value);
        }
    }
    section
}

/// The handlers by `KIND:NAME`. Of several for the same event, only the last is shown.
fn event_handlers(handlers: &EventHandlers, scripts: Scripts) -> Section {
    let mut by_event = BTreeMap::new();
    for handler in &handlers.list {
        let script = match scripts {
            Scripts::Whole => &handler.script,
            Scripts::WithoutArguments => program(&handler.script),
        };
        by_event.insert(format!("{}:{}", handler.filter.kind, handler.filter.name), script);
    }

    let mut section = Section::new("event_handlers");
    for (event, script) in by_event {
        section.add(&event, script);
    }
    section
}
