//! The state and the statistics of the agent, with the sections and names of HashiCorp's agent.

use std::collections::BTreeMap;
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
    pub values: Vec<(Vec<u8>, Vec<u8>)>,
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
        Self { name, values: Vec::new() }
    }

    fn add(&mut self, key: &str, value: impl ToString) {
        self.values.push((key.into(), value.to_string().into_bytes()));
    }
}

pub(super) fn sections(serf: &Serf, handlers: &EventHandlers, scripts: Scripts) -> Vec<Section> {
    vec![agent(serf), runtime(), node(serf), local_tags(serf), event_handlers(handlers, scripts)]
}

fn agent(serf: &Serf) -> Section {
    Section { name: "agent", values: vec![("name".into(), serf.name().as_bytes().to_vec())] }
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
    if let Some(lag) = serf.values().status().lag {
        section.add("values_lag_seconds", lag.as_secs());
    }
    section
}

fn local_tags(serf: &Serf) -> Section {
    let mut section = Section::new("tags");
    if let Some(local) = serf.local_member() {
        let (tags, _error) = tags::decode(&local.meta);
        section.values.extend(tags);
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
