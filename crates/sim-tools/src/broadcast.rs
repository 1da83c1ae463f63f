//! The experiment for the cost and the reliability of broadcasts.

use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::json;
use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Config, Event, Query};
use serfdom_sim::measure::Spread;
use serfdom_sim::{Latency, Link, Sim};

use crate::experiments::pairs;
use crate::sweep::{Sweep, max, mean};

/// A member that lacks a message after this time has missed it. Queries in small clusters time out a little later.
const LIMIT: Duration = Duration::from_secs(6);
const SITES: usize = 3;
const SITE_LATENCY: Duration = Duration::from_millis(40);

/// Measure what one broadcast costs, and how many members miss it
#[derive(Debug, Args)]
pub(crate) struct Broadcast {
    /// Numbers of nodes
    #[arg(long, value_delimiter = ',', default_value = "100", value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(2..))]
    sizes: Vec<usize>,
    /// What the first node sends
    #[arg(long, value_delimiter = ',', default_value = "event,query,value")]
    messages: Vec<Message>,
    /// What the broadcast meets
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "calm,loss10,loss30,sudden-loss,tenth-dead,half-dead,sites,mixed"
    )]
    conditions: Vec<Condition>,
    #[command(flatten)]
    sweep: Sweep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Message {
    Event,
    Query,
    Value,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Condition {
    /// No fault
    Calm,
    /// The network loses 10 % of the packets
    Loss10,
    /// The network loses 30 % of the packets
    Loss30,
    /// The network has just begun to lose 30 % of the packets
    SuddenLoss,
    /// A tenth of the hosts has just lost power
    TenthDead,
    /// Half of the hosts have just lost power
    HalfDead,
    /// Three sites, 40 ms apart, and 10 % loss between them
    Sites,
    /// Every second node looks like one of HashiCorp's agents to its peers, and the network loses 10 %
    Mixed,
}

struct Run {
    spread: Spread,
    /// For each node, beyond those of the same time before the broadcast.
    datagrams: f64,
    bytes: f64,
}

impl Broadcast {
    pub(crate) fn run(&self) {
        self.sweep.sweep(
            &pairs(&pairs(&self.messages, &self.conditions), &self.sizes),
            |&((message, condition), nodes), seed| measure(message, condition, nodes, seed),
            |((message, condition), nodes), runs| {
                let millis = |run: &Run, share| Some(run.spread.until(share)? * 1000.0);
                let missed: usize = runs.iter().map(|run| run.spread.wanted - run.spread.times.len()).sum();
                let last = |run: &Run| Some(run.spread.times.last()?.as_secs_f64() * 1000.0);
                vec![
                    ("message", json!(name_of(message))),
                    ("condition", json!(name_of(condition))),
                    ("nodes", json!(nodes)),
                    ("datagrams/node", mean(runs, |run| Some(run.datagrams))),
                    ("bytes/node", mean(runs, |run| Some(run.bytes))),
                    ("half, ms", mean(runs, |run| millis(run, 0.5))),
                    ("last, ms", mean(runs, last)),
                    ("last in longest run, ms", max(runs, last)),
                    ("missed in all runs", json!(missed)),
                ]
            },
        );
    }
}

fn name_of(value: &impl ValueEnum) -> Option<String> {
    value.to_possible_value().map(|value| value.get_name().to_owned())
}

fn measure(message: Message, condition: Condition, nodes: usize, seed: u64) -> Run {
    let sim = &mut cluster(condition, nodes, seed);

    let before = sim.traffic;
    sim.run(LIMIT);
    let began = sim.traffic;
    while sim.take_event().is_some() {}

    begin_sudden_faults(sim, condition);
    let is_reader = |at: usize| message != Message::Value || !is_foreign(condition, at);
    let wanted = (1..nodes).filter(|at| sim.is_up(*at) && is_reader(*at)).count();
    sim.command(0, |id| match message {
        Message::Event => {
            Command::UserEvent { id, name: "deploy".into(), payload: vec![1; 32], coalesce: false }
        }
        Message::Query => Command::Query { id, query: Query::new("load") },
        Message::Value => Command::Write { id, write: Write::put("flags/deploy", vec![1; 32]) },
    });

    let (start, mut times) = (sim.now(), Vec::new());
    while let Some((at, event)) = sim.advance(start + LIMIT) {
        if at != 0 && matches!(event, Event::User(_) | Event::Query(_) | Event::ValueChanged(_)) {
            times.push(sim.now().since(start));
        }
    }

    let extra =
        |before: u64, began: u64, now: u64| ((now - began) as f64 - (began - before) as f64) / nodes as f64;
    Run {
        spread: Spread { times, wanted },
        datagrams: extra(before.datagrams, began.datagrams, sim.traffic.datagrams),
        bytes: extra(before.bytes, began.bytes, sim.traffic.bytes),
    }
}

fn is_foreign(condition: Condition, at: usize) -> bool {
    condition == Condition::Mixed && at % 2 == 1
}

/// A cluster at rest that has a value. It has no periodic push/pulls, because they would hide a missed event.
fn cluster(condition: Condition, nodes: usize, seed: u64) -> Sim {
    let mut sim = Sim::new(seed);
    for at in 0..nodes {
        let mut config: Config = Sim::lan(at);
        // The names decide who sends to whom, so each seed has others.
        config.gossip.name = format!("n{at}-{seed}").as_str().into();
        config.gossip.push_pull_interval = Duration::ZERO;
        if condition == Condition::Sites {
            config.site = Some(format!("site-{}", at % SITES));
        }
        if is_foreign(condition, at) {
            // This version has no room for the mark by which peers know a node of ours.
            config.protocol_version = 2;
        }
        sim.add(config).expect("the LAN profile is valid");
    }

    if condition == Condition::Sites {
        set_site_link(&mut sim, 0.0);
    }
    sim.introduce_all();
    sim.run(Duration::from_secs(2));
    sim.command(0, |id| Command::Write { id, write: Write::put("first", vec![1]) });
    sim.run(Duration::from_secs(5));

    match condition {
        Condition::Loss10 | Condition::Mixed => sim.network.link.loss = 0.1,
        Condition::Loss30 => sim.network.link.loss = 0.3,
        Condition::Sites => set_site_link(&mut sim, 0.1),
        _ => {}
    }
    // Probes start at whole seconds.
    sim.run(Duration::from_secs(3) + Duration::from_millis(seed.wrapping_mul(379) % 1000));
    sim
}

fn begin_sudden_faults(sim: &mut Sim, condition: Condition) {
    let mut power_off = |step| (1..sim.node_count()).step_by(step).for_each(|at| sim.power_off(at));
    match condition {
        Condition::TenthDead => power_off(10),
        Condition::HalfDead => power_off(2),
        Condition::SuddenLoss => sim.network.link.loss = 0.3,
        _ => {}
    }
}

fn set_site_link(sim: &mut Sim, loss: f64) {
    let distant = Link { latency: Latency::Fixed(SITE_LATENCY), ..Link::lossy(loss) };
    let link = move |from: usize, to: usize, local| if from % SITES == to % SITES { local } else { distant };
    sim.network.pair_link = Some(Arc::new(link));
}
