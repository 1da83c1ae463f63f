//! Runs random scenarios, and searches for short ones that break a rule.

use std::fmt::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use serfdom_proto::serf::Event;
use serfdom_sim::parallel::{default_jobs, par_map};
use serfdom_sim::{
    Completed, Scenario, TraceEvent, Tracer, Violation, WriteCounts, run_admins, run_disks, run_scenario,
    run_theft, run_year,
};

/// Run random scenarios and check them against the rules
#[derive(Debug, Args)]
pub(crate) struct Explore {
    /// First seed
    #[arg(long, default_value_t = 1)]
    start: u64,
    /// Number of seeds
    #[arg(long, default_value_t = 1000)]
    seeds: usize,
    /// Maximum number of nodes in a scenario
    #[arg(long, default_value_t = 9, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(3..=32))]
    nodes: usize,
    /// Simulate this many clusters at once
    #[arg(long, default_value_t = default_jobs())]
    jobs: usize,
    /// Run only the scenario with a stolen member
    #[arg(long)]
    theft: bool,
    /// Run only the scenario with admin commands
    #[arg(long)]
    admins: bool,
    /// Run only the year with invitations, which is too slow to run by default
    #[arg(long)]
    year: bool,
    /// Run only the scenario with service discovery
    #[arg(long)]
    discovery: bool,
    /// Run only the scenario with deploys
    #[arg(long)]
    deploys: bool,
    /// Run only the cases of good and bad deploys with default settings, which are too slow to run by default
    #[arg(long)]
    deploy_cases: bool,
    /// Run only the deploys to a hundred servers, which are too slow to run by default
    #[arg(long)]
    large_deploys: bool,
    /// Run only the scenario with applications that restart, hang and crash
    #[arg(long)]
    restarts: bool,
    /// Run only the everyday faults of applications, one case for each seed
    #[arg(long)]
    restart_cases: bool,
    /// Run only the scenario with ordinary faults in clusters of many sizes
    #[arg(long)]
    gossip: bool,
    /// Run only the scenario with writes that wait for two disks
    #[arg(long)]
    disks: bool,
}

/// Repeat a scenario, and print the trace of the nodes that broke a rule
#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// Seed of the scenario
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The value of `--nodes` that `explore` ran with
    #[arg(long, default_value_t = 9, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(3..=32))]
    nodes: usize,
    /// Run only the actions with these numbers
    #[arg(long, value_delimiter = ',', num_args = 0..)]
    keep: Option<Vec<usize>>,
    /// Print the trace of all nodes
    #[arg(long)]
    trace: bool,
    /// Find a shorter scenario that breaks the same rule
    #[arg(long)]
    shrink: bool,
    /// Run the scenario with a stolen member instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    theft: bool,
    /// Run the scenario with admin commands instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    admins: bool,
    /// Run the scenario with service discovery instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    discovery: bool,
    /// Run the scenario with ordinary faults instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    gossip: bool,
    /// Run the year with invitations instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    year: bool,
    /// Run the scenario with deploys instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    deploys: bool,
    /// Run a case of a good or bad deploy instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    deploy_cases: bool,
    /// Run a deploy to a hundred servers instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    large_deploys: bool,
    /// Run the scenario with applications that restart, hang and crash instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    restarts: bool,
    /// Run an everyday fault of applications instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    restart_cases: bool,
    /// Run the scenario with writes that wait for two disks instead
    #[arg(long, group = "kind", conflicts_with_all = ["keep", "shrink"])]
    disks: bool,
}

/// A scenario that depends only on its seed.
struct SeededScenario {
    flag: &'static str,
    subject: &'static str,
    run: fn(u64, Option<Tracer<'_>>) -> Result<Completed, Violation>,
}

const THEFT: SeededScenario = SeededScenario {
    flag: "theft",
    subject: "a stolen member",
    run: |seed, tracer| run_theft(seed, false, tracer),
};
const ADMINS: SeededScenario = SeededScenario { flag: "admins", subject: "admin commands", run: run_admins };
const YEAR: SeededScenario = SeededScenario { flag: "year", subject: "a year of absences", run: run_year };
const DISCOVERY: SeededScenario = SeededScenario {
    flag: "discovery",
    subject: "service discovery",
    run: |seed, tracer| crate::discovery::run(seed, None, tracer),
};
const DEPLOYS: SeededScenario = SeededScenario {
    flag: "deploys",
    subject: "deploys",
    run: |seed, tracer| crate::discovery::deploys::faults::run(seed, None, tracer),
};
const DEPLOY_CASES: SeededScenario = SeededScenario {
    flag: "deploy-cases",
    subject: "good and bad deploys",
    run: |seed, tracer| crate::discovery::deploys::cases::run(seed, None, tracer),
};
const LARGE_DEPLOYS: SeededScenario = SeededScenario {
    flag: "large-deploys",
    subject: "deploys to a hundred servers",
    run: crate::discovery::deploys::cases::run_large,
};
const RESTARTS: SeededScenario = SeededScenario {
    flag: "restarts",
    subject: "restarts of applications",
    run: |seed, tracer| crate::discovery::restarts::run(seed, None, tracer),
};
const RESTART_CASES: SeededScenario = SeededScenario {
    flag: "restart-cases",
    subject: "everyday faults of applications",
    run: |seed, tracer| crate::discovery::restarts::cases::run(seed, None, tracer),
};
const GOSSIP: SeededScenario =
    SeededScenario { flag: "gossip", subject: "ordinary faults", run: crate::gossip::run };
const DISKS: SeededScenario =
    SeededScenario { flag: "disks", subject: "writes to two disks", run: run_disks };

impl SeededScenario {
    fn trace(&self, seed: u64, nodes: Option<&Vec<usize>>) -> String {
        record(&format!("seed {seed}, with {}", self.subject), nodes, |tracer| (self.run)(seed, Some(tracer)))
    }

    /// Prints the end of the trace, and the command that repeats it.
    fn print_finding(&self, seed: u64, violation: &Violation) {
        println!("{}\n{violation}", tail(&self.trace(seed, Some(&violation.nodes)), 120));
        println!("to reproduce: serf-sim replay --{} --seed {seed}\n", self.flag);
    }
}

impl Explore {
    pub(crate) fn run(&self) -> ExitCode {
        silence_panics();

        let mut is_clean = true;
        let kinds = [
            (THEFT, self.theft),
            (ADMINS, self.admins),
            (YEAR, self.year),
            (DISCOVERY, self.discovery),
            (DEPLOYS, self.deploys),
            (DEPLOY_CASES, self.deploy_cases),
            (LARGE_DEPLOYS, self.large_deploys),
            (RESTARTS, self.restarts),
            (RESTART_CASES, self.restart_cases),
            (GOSSIP, self.gossip),
            (DISKS, self.disks),
        ];
        let runs_all = !kinds.iter().any(|(_, is_chosen)| *is_chosen);
        if runs_all {
            let scenario = |seed| Scenario::draw(seed, self.nodes);
            is_clean &= self.search(
                "seeds",
                |seed| run_scenario(&scenario(seed), None),
                |seed, violation| print_finding(&scenario(seed), violation.clone(), self.nodes, 60),
            );
        }
        let on_request = [YEAR, DEPLOY_CASES, LARGE_DEPLOYS, RESTART_CASES].map(|kind| kind.flag);
        for (kind, is_chosen) in kinds {
            if is_chosen || (runs_all && !on_request.contains(&kind.flag)) {
                is_clean &= self.search(
                    &format!("seeds with {}", kind.subject),
                    |seed| (kind.run)(seed, None),
                    |seed, violation| kind.print_finding(seed, violation),
                );
            }
        }
        if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    /// Runs one kind of scenario with all seeds. Returns whether none has broken a rule.
    fn search(
        &self,
        subject: &str,
        run: impl Fn(u64) -> Result<Completed, Violation> + Sync,
        explain: impl Fn(u64, &Violation),
    ) -> bool {
        let began = Instant::now();
        let results = par_map(self.jobs, self.seeds, |i| run(self.start + i as u64));
        let completed: Vec<&Completed> = results.iter().flatten().collect();
        println!(
            "{} {subject}: {} broke a rule; {:.0} simulated hours, {} steps in {:.1} s",
            self.seeds,
            self.seeds - completed.len(),
            completed.iter().map(|run| run.time).sum::<Duration>().as_secs_f64() / 3600.0,
            completed.iter().map(|run| run.steps).sum::<u64>(),
            began.elapsed().as_secs_f64(),
        );
        let writes: WriteCounts = completed.iter().map(|run| run.writes).sum();
        if writes != WriteCounts::default() {
            println!("{writes}");
        }

        // Shrink and trace only the first finding of each rule, for up to three rules.
        let mut rules = Vec::new();
        for (i, result) in results.iter().enumerate() {
            let Err(violation) = result else { continue };
            let seed = self.start + i as u64;
            println!("seed {seed}: {violation}");
            if !rules.contains(&violation.rule) && rules.len() < 3 {
                rules.push(violation.rule);
                explain(seed, violation);
            }
        }
        rules.is_empty()
    }
}

impl Replay {
    pub(crate) fn run(&self) -> ExitCode {
        silence_panics();
        let mut scenario = Scenario::draw(self.seed, self.nodes);
        if let Some(keep) = &self.keep {
            scenario = scenario.keeping(keep);
        }
        let kinds = [
            (&THEFT, self.theft),
            (&ADMINS, self.admins),
            (&YEAR, self.year),
            (&DISCOVERY, self.discovery),
            (&DEPLOYS, self.deploys),
            (&DEPLOY_CASES, self.deploy_cases),
            (&LARGE_DEPLOYS, self.large_deploys),
            (&RESTARTS, self.restarts),
            (&RESTART_CASES, self.restart_cases),
            (&GOSSIP, self.gossip),
            (&DISKS, self.disks),
        ];
        let kind = kinds.into_iter().find_map(|(kind, is_chosen)| is_chosen.then_some(kind));
        let result = kind.map_or_else(|| run_scenario(&scenario, None), |kind| (kind.run)(self.seed, None));
        if let (Err(violation), true) = (&result, self.shrink) {
            print_finding(&scenario, violation.clone(), self.nodes, 400);
            return ExitCode::FAILURE;
        }

        let concerned = result.as_ref().err().map(|violation| violation.nodes.clone()).unwrap_or_default();
        let nodes = (!self.trace).then_some(&concerned);
        println!("{}", kind.map_or_else(|| trace(&scenario, nodes), |kind| kind.trace(self.seed, nodes)));
        match &result {
            Ok(run) => println!("no rule broken; digest {:016x}, {:.0?} simulated", run.digest, run.time),
            Err(violation) => println!("{violation}"),
        }
        if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Prints a short scenario that breaks the same rule, its trace, and the command that repeats it.
fn print_finding(scenario: &Scenario, violation: Violation, nodes: usize, attempts: usize) {
    let (kept, violation) = shrink(scenario, violation, attempts);
    let trace = trace(&scenario.keeping(&kept), Some(&violation.nodes));
    println!("shortest scenario found, {} of {} actions:", kept.len(), scenario.actions.len());
    println!("{}\n{violation}", tail(&trace, 120));
    let kept: Vec<String> = kept.iter().map(usize::to_string).collect();
    println!(
        "to reproduce: serf-sim replay --seed {} --nodes {nodes} --keep {}\n",
        scenario.seed,
        kept.join(",")
    );
}

/// Removes actions as long as the scenario breaks the same rule. Runs at most `attempts` scenarios.
fn shrink(scenario: &Scenario, mut violation: Violation, attempts: usize) -> (Vec<usize>, Violation) {
    let mut kept: Vec<usize> = (0..scenario.actions.len()).collect();
    let (mut from, mut chunk) = (0, kept.len().div_ceil(2));
    for _ in 0..attempts {
        if from >= kept.len() {
            (from, chunk) = (0, chunk / 2);
        }
        if chunk == 0 || kept.is_empty() {
            break;
        }
        let mut without = kept.clone();
        without.drain(from..kept.len().min(from + chunk));
        match run_scenario(&scenario.keeping(&without), None) {
            Err(found) if found.rule == violation.rule => (kept, violation) = (without, found),
            _ => from += chunk,
        }
    }
    (kept, violation)
}

/// Runs a scenario and returns its trace, with the events of these nodes, or of all nodes.
fn trace(scenario: &Scenario, nodes: Option<&Vec<usize>>) -> String {
    let title = format!("seed {}, {} nodes, {:?}", scenario.seed, scenario.nodes, scenario.link);
    record(&title, nodes, |tracer| run_scenario(scenario, Some(tracer)))
}

fn record(
    title: &str,
    nodes: Option<&Vec<usize>>,
    run: impl FnOnce(Tracer<'_>) -> Result<Completed, Violation>,
) -> String {
    let mut out = format!("{title}\n");
    let mut trace = |now: serfdom_proto::swim::Instant, event: TraceEvent<'_>| {
        let now = now.as_nanos() as f64 / 1e9;
        let _ = match event {
            TraceEvent::Action(action) => writeln!(out, "{now:10.3}s -- {action:?}"),
            TraceEvent::Rest => writeln!(out, "{now:10.3}s -- all faults are repaired, no more actions"),
            TraceEvent::Event(at, event) if nodes.is_none_or(|nodes| nodes.contains(&at)) => {
                writeln!(out, "{now:10.3}s {at:3} {}", text(event))
            }
            TraceEvent::Event(..) => Ok(()),
        };
    };
    // The result is known: this run repeats an earlier one.
    let _ = run(&mut trace);
    out
}

fn text(event: &Event) -> String {
    match event {
        Event::Member(event) => {
            let names: Vec<String> = event.members.iter().map(|m| m.name.to_string()).collect();
            format!("{} {}", event.kind, names.join(" "))
        }
        Event::User(event) => {
            format!("event {} at {}", String::from_utf8_lossy(&event.payload), event.ltime)
        }
        Event::Notice(notice) => format!("[{:?}] {}", notice.severity, notice.text),
        Event::Done { id, outcome } => format!("command {}: {outcome:?}", id.0),
        Event::Query(query) => format!("query: {} at {} from {}", query.name, query.ltime, query.source),
        other => format!("{other:?}"),
    }
}

/// The first line and the last `lines` lines of a text.
fn tail(text: &str, lines: usize) -> String {
    let all: Vec<&str> = text.lines().collect();
    let (head, rest) = all.split_at(all.len().min(1));
    let left_out = rest.len().saturating_sub(lines);
    let gap = if left_out > 0 { format!("\n… {left_out} lines …") } else { String::new() };
    format!("{}{gap}\n{}", head.join("\n"), rest[left_out..].join("\n"))
}

/// Suppresses panic messages. A panic in a node is reported as a finding.
fn silence_panics() {
    std::panic::set_hook(Box::new(|_| {}));
}
