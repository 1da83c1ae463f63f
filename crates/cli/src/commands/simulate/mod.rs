//! `serf simulate`: predicts the behaviour of a cluster by simulating it.

mod deprecated;
mod plot;
mod sites;

use std::fs::File;
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};
use serfdom::ConfigError;
use serfdom_agent::config::duration::GoDuration;
use serfdom_agent::config::{Diagnostic, Profile, Sources, cluster_config_with_warnings};
use serfdom_client::os_error;
use serfdom_sim::measure::{Forecast, Run, Spread, push_pull_interval};
use serfdom_sim::parallel::{default_jobs, par_map};
use serfdom_sim::{Latency, Link};

use self::sites::{Outage, Sites};
use crate::command::{Command, Failure, Result, failed};
use crate::commands::agent::CONFIG_FLAGS;
use crate::flags::{Flag, Flags};
use crate::output::{FORMAT, Output, error_line, escape_control};
use crate::table::{Cell, for_people};

pub(crate) const COMMAND: Command = Command {
    name: "simulate",
    synopsis: "Predict the behaviour of a cluster by simulating it",
    about: "Find out how a cluster would behave before you build it: how soon a dead machine is out of \
        rotation and reported as failed, how often that happens to a healthy one, how quickly an event \
        spreads, and how much traffic an idle node sends. Everything runs inside this process, so you need no agent and no network.\n\
        The nodes use a timing profile or your agent's configuration. From a configuration, they take the \
        profile, the gossip settings, tags, compression, coordinates and whether encryption is on. \
        Addresses, handlers and state files are ignored.\n\
        Each run starts with a fully joined cluster, watches it at rest, sends a 32-byte event, and then \
        cuts the power to one node. The same seed and flags always give the same results and digest.\n\
        With -sites, each run also simulates a partition in a second cluster. It cuts the link to the last \
        site, and restores it once all nodes have noticed.\n\
        Memory use grows with the square of the number of nodes. For each concurrent run, expect about \
        0.2 GB for 1000 nodes, 3 GB for 5000, and 12 GB for 10000. You can press Ctrl-C at any time.",
    #[rustfmt::skip]
    flags: &[
        Flag::integer("nodes").or("100").help("Simulate this many nodes, 2 to 20000."),
        Flag::text("profile", "PROFILE").or("lan")
            .help("Use these timings: lan, wan, local or fast. Overrides the configuration."),
        CONFIG_FLAGS[0],
        CONFIG_FLAGS[1],
        Flag::text("loss", "SHARE").or("0").help("Drop this share of packets, such as 0.1 or 10%; at most 0.9."),
        Flag::duration("latency")
            .help("Delay each packet by at least this time. The default is 300us, or 40ms with the wan \
                profile and 30us with local."),
        Flag::duration("jitter")
            .help("Add a random delay of up to this time to each packet. The default is 200us, or 20ms \
                with the wan profile and 20us with local."),
        Flag::text("sites", "SIZES")
            .help("Simulate sites of these sizes, such as 36,4, instead of using -nodes. -latency and \
                -loss then apply within each site."),
        Flag::duration("site-latency").or("40ms")
            .help("Delay each packet between sites by at least this time, which is half of the round trip."),
        Flag::text("site-loss", "SHARE")
            .help("Drop this share of the packets between sites, up to 0.9. Default: the same as -loss."),
        Flag::duration("rest").or("1m").help("Watch each cluster at rest for this long, from 1s to 24h."),
        Flag::integer("runs")
            .help("Simulate this many clusters, up to 1000. The default is between 1 and 20, aiming for \
                10000 nodes in total."),
        Flag::integer("seed").or("1").help("Use this seed for the first run. Each further run adds 1."),
        Flag::integer("jobs")
            .help("Run this many simulations at once, up to 256. The default depends on your CPUs and free \
                memory."),
        Flag::text("svg", "PATH").help("Also write a plot of the times to this file, as SVG."),
        Flag::switch("force").help("Start even if there seems to be too little memory."),
        FORMAT,
    ],
    connects: false,
    // From `serf simulate -loss=0.1 -runs=2 -format=json`, without the deprecated keys.
    document: r#"{
  "nodes": 100, "profile": "lan", "loss": 0.1, "latency_seconds": 0.0003, "jitter_seconds": 0.0002,
  "runs": 2, "seed": 1,
  "out_of_rotation": {
    "first": {"mean": 1.074535, "min": 0.69673, "max": 1.45234},
    "half": {"mean": 1.07552, "min": 0.697641, "max": 1.4534},
    "p99": {"mean": 1.075895, "min": 0.698006, "max": 1.453784},
    "all": {"mean": 1.075895, "min": 0.698006, "max": 1.453784}
  },
  "crash": {
    "first": {"mean": 9.673784, "min": 9.295957, "max": 10.051612},
    "half": {"mean": 9.674533, "min": 9.296687, "max": 10.052379},
    "p99": {"mean": 9.674948, "min": 9.297073, "max": 10.052822},
    "all": {"mean": 9.674948, "min": 9.297073, "max": 10.052822}
  },
  "event": {
    "first": {"mean": 0.000329, "min": 0.000326, "max": 0.000331},
    "half": {"mean": 0.000886, "min": 0.000826, "max": 0.000946},
    "p99": {"mean": 0.001421, "min": 0.001333, "max": 0.001509},
    "all": {"mean": 0.001421, "min": 0.001333, "max": 0.001509}
  },
  "rest": {
    "seconds": 60.0, "datagrams_per_second": 2.424, "bytes_per_second": 421.294583, "push_pull_bytes": 3792.0,
    "push_pull_interval_seconds": 90.0, "failed_probes": 0, "false_failure_reports": 0, "members_reported_failed": 0,
    "false_outages": 0, "false_outage_seconds": 0.0
  },
  "digest": "c35f2af440811597"
}"#,
    output: "`out_of_rotation`, `crash` and `event` show how many seconds it took for the first, half, 99 % \
        (p99) and all of the other members to stop sending traffic to the dead node, to report it as \
        failed, or to receive the event. You get the mean, minimum and \
        maximum over all runs, or null if a run timed out. An event times out after 10 minutes, and a \
        crash after 5 minutes or twice the longest suspicion. Event handlers hear about members a little \
        later, because agents batch those events (see coalesce_period and quiescent_period).\n\
        `rest` shows what each idle node sends, and therefore also receives, per second. The bytes include \
        IPv4, UDP and TCP headers, but not link-layer headers. Each node also swaps its full member list \
        with a peer at intervals, and `push_pull_bytes` counts both directions of that. Expect more in a \
        real cluster, because simulated names and addresses compress unusually well.\n\
        `failed_probes` counts unanswered probes, each of which makes a member suspect. \
        `false_failure_reports` counts how often a live member was reported as failed, and \
        `members_reported_failed` how many members that happened to. `false_outages` counts how often a live \
        member was out of rotation anywhere, and `false_outage_seconds` adds up those times. All five are \
        totals over all runs.\n\
        With -sites, the JSON includes a `sites` object with `sizes`, `latency_seconds`, `loss`, `cut` and \
        `recovery`. `cut` shows how long the nodes took to take everyone behind the broken link out of \
        rotation, in the same form as `crash`. `recovery` shows how long they took to put them back once \
        the link returned. With sites, every timeout is 10 minutes.\n\
        The JSON also contains these deprecated keys: least, most, probe_bytes_per_second, \
        state_bytes_per_second, state_exchange_bytes, state_exchange_interval_seconds, told_failed and \
        members_told_failed.",
    failure: "The configuration or a flag is invalid, there is too little memory, or the plot cannot be written.",
    examples: &[
        ("serf simulate -nodes=1000 -loss=5%", "Predict the behaviour of a larger cluster."),
        (
            "serf simulate -nodes=300 -config-dir=/etc/serf -latency=20ms",
            "Test a configuration before deploying it.",
        ),
        (
            "serf simulate -sites=36,4 -site-latency=75ms -site-loss=30%",
            "Predict the behaviour of two sites with a bad link.",
        ),
        (
            "serf simulate -rest=1h -format=json | jq .rest.false_failure_reports",
            "Print the number of false failure reports within an hour.",
        ),
    ],
    run,
    ..Command::PLAIN
};

/// The largest cluster that the command simulates.
const NODES_MAX: usize = 20_000;

/// Memory use in bytes above which a note is printed.
const MEMORY_NOTE_MIN: u64 = 1 << 28;

/// Approximate memory of one run in bytes: 108 KiB for each node, and 105 bytes for each member that it lists.
fn memory(nodes: usize) -> u64 {
    nodes as u64 * (nodes as u64 * 105 + (108 << 10))
}

/// Memory that this process can still allocate, in bytes. It is the available memory of the system or, if
/// lower, the rest of the cgroup's limit. 4 GiB if the system does not report it.
fn free_memory() -> u64 {
    let number = |path: &str| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok();
    let text = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:")?.strip_suffix(" kB"));
    let free = line.and_then(|kib| kib.trim().parse::<u64>().ok()?.checked_mul(1024)).unwrap_or(4 << 30);
    let limit = number("/sys/fs/cgroup/memory.max").zip(number("/sys/fs/cgroup/memory.current"));
    limit.map_or(free, |(most, used)| free.min(most.saturating_sub(used)))
}

fn run(flags: &Flags, out: &mut Output) -> Result {
    let simulation = Simulation::of(flags)?;
    let (needed, free) = (simulation.jobs as u64 * memory(simulation.forecast.nodes), free_memory());
    let needs = format!("simulation needs about {} of memory", bytes(needed as f64));
    if needed > free && !flags.is_on("force") {
        let remedy = "Reduce -nodes or -jobs, or use -force";
        return Err(format!("The {needs}, but only {} are free. {remedy}.", bytes(free as f64)).into());
    }
    if needed > MEMORY_NOTE_MIN {
        error_line(&format!("Note: the {needs}."));
    }

    // A path that cannot be written is reported before the simulation, which may take hours.
    let path = flags.text("svg");
    let write_error = |error| format!("Error writing -svg={path}: {}", os_error(&error));
    let plot_file = if path.is_empty() { None } else { Some(File::create(&path).map_err(write_error)?) };

    let runs = simulation.run()?;
    let outages = simulation.run_outages()?;
    if let Some(mut file) = plot_file {
        file.write_all(plot::svg(&simulation.heading(), &runs).as_bytes()).map_err(write_error)?;
    }

    let mut document = simulation.document(&runs, &outages);
    deprecated::add_keys(&mut document);
    out.report(simulation.text(&runs, &outages, out.colours), &document);
    Ok(())
}

/// The simulation to run, and the settings that the output names.
struct Simulation {
    forecast: Forecast,
    sites: Option<Sites>,
    /// The seed of the first run. Each further run uses the next number.
    seed: u64,
    runs: usize,
    jobs: usize,
    profile: Profile,
    /// How long agents hold member events to report them together: minimum and maximum.
    event_delay: [Duration; 2],
    latency: Duration,
}

impl Simulation {
    fn of(flags: &Flags) -> Result<Self> {
        if let Some(word) = flags.arguments.first() {
            let remedy = "set the number of nodes with -nodes";
            return Err(Failure::Usage(format!("Unexpected argument '{word}': {remedy}.")));
        }
        let loss = share(flags, "loss")?;
        let sites = parse_sites(flags, loss)?;
        let (nodes, nodes_flag) = match &sites {
            Some(sites) => (sites.sizes.iter().sum::<usize>(), "sites"),
            None => (integer_in(flags, "nodes", 2, NODES_MAX)?, "nodes"),
        };
        let count = |name, most, default| match flags.integer(name) {
            0 => Ok(default),
            _ => integer_in(flags, name, 1, most),
        };
        let runs = count("runs", 1000, (10_000 / nodes).clamp(1, 20))?;
        let rest = duration_in(flags, "rest", "1s", "24h")?;
        let files = flags.list(&["config-file", "config-dir"]).into_iter().map(Into::into).collect();
        let profile = flags.given("profile").map(|profile| ("profile", "profile", profile));
        let sources = Sources { files, flags: profile.into_iter().collect(), ..Sources::default() };
        let warn = |warning: Diagnostic| error_line(&escape_control(warning.to_string()));
        let (profile, config) = cluster_config_with_warnings(&sources, warn)
            .map_err(|it| failed("Error")(it.startup_message()))?;
        let most = config.serf.gossip.limits.max_members;
        if nodes > most {
            let reason = format!("The configuration allows {most} members ('gossip.max_members')");
            let given = if sites.is_some() { flags.text("sites") } else { nodes.to_string() };
            return Err(format!("Invalid -{nodes_flag}: {given}. {reason}.").into());
        }
        let (latency, jitter) = match profile {
            Profile::Wan => (40_000, 20_000),
            Profile::Local => (30, 20),
            Profile::Lan | Profile::Fast => (300, 200),
        };
        let time = |name, default_micros| match flags.given(name) {
            Some(_) => duration_in(flags, name, "0s", "10s"),
            None => Ok(Duration::from_micros(default_micros)),
        };
        let (latency, jitter) = (time("latency", latency)?, time("jitter", jitter)?);
        let link = Link { latency: Latency::Fixed(latency), jitter, loss, ..Link::lan() };
        let room = usize::try_from(free_memory() / memory(nodes)).unwrap_or(usize::MAX);
        let jobs = count("jobs", 256, default_jobs().min(room).max(1))?.min(runs);
        let event_delay = [config.quiescent_period.min(config.coalesce_period), config.coalesce_period];
        let forecast = Forecast { node: config.serf, nodes, link, rest };
        let seed = flags.integer("seed").cast_unsigned();
        Ok(Self { forecast, sites, seed, runs, jobs, profile, event_delay, latency })
    }

    fn run(&self) -> Result<Vec<Run>> {
        match &self.sites {
            Some(sites) => self.for_each_seed(|seed| sites.measure(&self.forecast, seed)),
            None => self.for_each_seed(|seed| self.forecast.run_in_full(seed)),
        }
    }

    /// One outage for each run. Empty without sites.
    fn run_outages(&self) -> Result<Vec<Outage>> {
        match &self.sites {
            Some(sites) => self.for_each_seed(|seed| sites.outage(&self.forecast, seed)),
            None => Ok(Vec::new()),
        }
    }

    fn for_each_seed<T: Send>(&self, work: impl Fn(u64) -> Result<T, ConfigError> + Sync) -> Result<Vec<T>> {
        let runs = par_map(self.jobs, self.runs, |i| work(self.seed.wrapping_add(i as u64)));
        runs.into_iter().collect::<Result<_, _>>().map_err(failed("Error"))
    }

    fn heading(&self) -> String {
        let Self { forecast: Forecast { nodes, link, .. }, profile, latency, .. } = self;
        format!("{nodes} nodes, profile {profile}, {}", link_text(*latency, link.jitter, link.loss))
    }

    /// The line about the sites, with its line break. Empty without sites.
    fn sites_line(&self) -> String {
        let Some(sites) = &self.sites else { return String::new() };
        let sizes: Vec<_> = sites.sizes.iter().map(ToString::to_string).collect();
        let link = link_text(sites.latency, self.forecast.link.jitter, sites.loss);
        format!("Sites of {} nodes; between them, {link}\n", sizes.join(" + "))
    }

    fn text(&self, runs: &[Run], outages: &[Outage], colours: bool) -> String {
        let Self { forecast: Forecast { node, nodes, rest, .. }, seed, .. } = self;
        let seeds = match self.runs {
            1 => format!("1 run, seed {seed}"),
            runs => format!("{runs} runs, seeds from {seed}"),
        };
        let table = times_table(runs, outages, colours);
        let mut text = format!("{}; {seeds}\n{}\n{table}\n\n", self.heading(), self.sites_line());
        text += "A dead node gets no traffic once it is out of rotation. Handlers run when its failure is detected.\n";
        let (datagrams, size) =
            (mean(runs, |it| it.measured.rest.datagrams), bytes(mean(runs, |it| it.measured.rest.bytes)));
        text += &format!("At rest each node sends {datagrams:.1} datagrams with {size} per second.\n");
        let interval = push_pull_interval(node, *nodes);
        if !interval.is_zero() {
            let size = bytes(mean(runs, |run| run.measured.rest.push_pull_bytes as f64));
            let interval = seconds(interval.as_secs_f64());
            text += &format!("It also exchanges full states with one other node, {size} every {interval}.\n");
        }
        text += &format!(
            "In {} at rest, {} probes failed, and {} live members were reported as failed (sums of all runs).\n",
            seconds(rest.as_secs_f64()),
            sum(runs, |run| run.measured.rest.failed_probes),
            sum(runs, |run| run.measured.rest.reported_members as u64)
        );
        text += &match sum(runs, |run| run.false_outages) {
            0 => "No live member was taken out of rotation in that time.\n".to_owned(),
            count => format!(
                "Live members were taken out of rotation {count} times, for {} in total.\n",
                seconds(false_outage_seconds(runs))
            ),
        };
        if !self.event_delay[0].is_zero() {
            let delay = self.event_delay.map(|time| seconds(time.as_secs_f64())).join(" to ");
            text += &format!(
                "Event handlers receive member events {delay} later, because agents collect them.\n"
            );
        }
        format!("{text}Digest: {}", digest(runs))
    }

    fn document(&self, runs: &[Run], outages: &[Outage]) -> Value {
        let Forecast { node, nodes, link, rest } = &self.forecast;
        let mut document = json!({
            "nodes": nodes,
            "profile": self.profile.to_string(),
            "loss": link.loss,
            "latency_seconds": self.latency.as_secs_f64(),
            "jitter_seconds": link.jitter.as_secs_f64(),
            "runs": self.runs,
            "seed": self.seed,
            "out_of_rotation": times_document(times(runs, |run| &run.out_of_rotation)),
            "crash": times_document(times(runs, |run| &run.measured.crash)),
            "event": times_document(times(runs, |run| &run.measured.event)),
            "rest": {
                "seconds": rest.as_secs_f64(),
                "datagrams_per_second": mean(runs, |run| run.measured.rest.datagrams),
                "bytes_per_second": mean(runs, |run| run.measured.rest.bytes),
                "push_pull_bytes": mean(runs, |run| run.measured.rest.push_pull_bytes as f64),
                "push_pull_interval_seconds": push_pull_interval(node, *nodes).as_secs_f64(),
                "failed_probes": sum(runs, |run| run.measured.rest.failed_probes),
                "false_failure_reports": sum(runs, |run| run.measured.rest.failure_reports as u64),
                "members_reported_failed": sum(runs, |run| run.measured.rest.reported_members as u64),
                "false_outages": sum(runs, |run| run.false_outages),
                "false_outage_seconds": false_outage_seconds(runs),
            },
            "digest": digest(runs),
        });

        if let Some(sites) = &self.sites {
            document["sites"] = json!({
                "sizes": sites.sizes,
                "latency_seconds": sites.latency.as_secs_f64(),
                "loss": sites.loss,
                "cut": times_document(times(outages, |outage| &outage.cut)),
                "recovery": times_document(times(outages, |outage| &outage.recovery)),
            });
        }
        document
    }
}

/// Reads -sites and the flags of the links between them. `loss` is the share of -loss.
fn parse_sites(flags: &Flags, loss: f64) -> Result<Option<Sites>> {
    let Some(text) = flags.given_text("sites") else {
        return match ["site-latency", "site-loss"].into_iter().find(|name| flags.given(name).is_some()) {
            Some(name) => Err(Failure::Usage(format!("-{name} needs -sites, such as -sites=36,4."))),
            None => Ok(None),
        };
    };
    if flags.given("nodes").is_some() {
        return Err(Failure::Usage("-sites sets the number of nodes: omit -nodes.".to_owned()));
    }

    let sizes: Option<Vec<usize>> = text.split(',').map(|size| size.trim().parse().ok()).collect();
    let sizes = sizes.unwrap_or_default();
    if sizes.len() < 2 || sizes.contains(&0) {
        let form = "two or more numbers of nodes above 0, such as 36,4";
        return Err(format!("Invalid -sites: {text}. It must be {form}.").into());
    }
    if sizes.iter().copied().fold(0, usize::saturating_add) > NODES_MAX {
        return Err(format!("Invalid -sites: {text}. The sum must be at most {NODES_MAX}.").into());
    }

    let latency = duration_in(flags, "site-latency", "0s", "10s")?;
    let loss = if flags.given("site-loss").is_some() { share(flags, "site-loss")? } else { loss };
    Ok(Some(Sites { sizes, latency, loss }))
}

/// Describes a link, such as `packets take 40 ms to 60 ms, 5 % lost`.
fn link_text(latency: Duration, jitter: Duration, loss: f64) -> String {
    let [least, most] = [latency, latency + jitter].map(|time| seconds(time.as_secs_f64()));
    let latency = if jitter.is_zero() { least } else { format!("{least} to {most}") };
    let loss = if loss == 0.0 { "none".into() } else { format!("{} %", rounded(loss * 100.0)) };
    format!("packets take {latency}, {loss} lost")
}

/// Mean, minimum and maximum time in seconds until the first, half, 99 % and all members learned of a change.
/// `None` if a run timed out.
fn times<T>(runs: &[T], spread: fn(&T) -> &Spread) -> [Option<[f64; 3]>; 4] {
    [0.0, 0.5, 0.99, 1.0].map(|share| {
        let times: Vec<f64> = runs.iter().map(|run| spread(run).until(share)).collect::<Option<_>>()?;
        let mean = times.iter().sum::<f64>() / times.len() as f64;
        let (min, max) = times.iter().fold((f64::MAX, 0.0_f64), |(l, m), t| (l.min(*t), m.max(*t)));
        Some([mean, min, max].map(rounded))
    })
}

fn times_table(runs: &[Run], outages: &[Outage], colours: bool) -> String {
    let mut changes = vec![
        ("Event received by", times(runs, |run| &run.measured.event)),
        ("Taken out of rotation by", times(runs, |run| &run.out_of_rotation)),
        ("Failure detected by", times(runs, |run| &run.measured.crash)),
    ];
    if !outages.is_empty() {
        changes.push(("Cut link detected by", times(outages, |outage| &outage.cut)));
        changes.push(("Returned link detected by", times(outages, |outage| &outage.recovery)));
    }

    let mut rows = Vec::new();
    for (what, times) in changes {
        for (members, times) in ["the first", "half", "99 %", "all"].into_iter().zip(times) {
            let cells = times.map_or_else(|| vec!["timed out".into()], |times| times.map(seconds).into());
            rows.push([format!("{what} {members}")].into_iter().chain(cells).map(Cell::from).collect());
        }
    }
    String::from_utf8_lossy(&for_people(&["", "MEAN", "MIN", "MAX"], &rows, colours)).into_owned()
}

fn times_document(times: [Option<[f64; 3]>; 4]) -> Value {
    let objects = times.map(|it| it.map(|[mean, min, max]| json!({"mean": mean, "min": min, "max": max})));
    ["first", "half", "p99", "all"].into_iter().zip(objects).collect()
}

fn mean(runs: &[Run], value: fn(&Run) -> f64) -> f64 {
    rounded(runs.iter().map(value).sum::<f64>() / runs.len() as f64)
}

fn sum(runs: &[Run], value: fn(&Run) -> u64) -> u64 {
    runs.iter().map(value).sum()
}

fn false_outage_seconds(runs: &[Run]) -> f64 {
    rounded(runs.iter().map(|run| run.false_outage_time).sum::<Duration>().as_secs_f64())
}

fn digest(runs: &[Run]) -> String {
    format!("{:016x}", runs.iter().fold(0, |all: u64, run| all.rotate_left(1) ^ run.measured.digest))
}

fn integer_in(flags: &Flags, name: &str, least: usize, most: usize) -> Result<usize> {
    let given = flags.integer(name);
    let value = usize::try_from(given).ok().filter(|n| (least..=most).contains(n));
    value.ok_or_else(|| format!("Invalid -{name}: {given}. It must be {least} to {most}.").into())
}

/// Parses the share in a flag, from 0 to 0.9, such as `0.1` or `10%`.
fn share(flags: &Flags, name: &str) -> Result<f64> {
    let text: &str = &flags.text(name);
    let (number, scale) = text.strip_suffix('%').map_or((text, 1.0), |percent| (percent.trim(), 100.0));
    let share = number.parse().ok().map(|it: f64| it / scale).filter(|share| (0.0..=0.9).contains(share));
    share.ok_or_else(|| {
        format!("Invalid -{name}: {text}. It must be a share such as 0.1 or 10%, up to 0.9.").into()
    })
}

fn duration_in(flags: &Flags, name: &str, least: &str, most: &str) -> Result<Duration> {
    let given = flags.duration(name);
    let limits = [least, most].map(|text| text.parse::<GoDuration>().expect("a valid duration"));
    if !(limits[0]..=limits[1]).contains(&given) {
        return Err(format!("Invalid -{name}: {given}. It must be {least} to {most}.").into());
    }
    Ok(given.to_std())
}

/// Rounds to six decimals, which is a microsecond for times.
fn rounded(n: f64) -> f64 {
    (n * 1e6).round() / 1e6
}

/// Formats a time in milliseconds or seconds, with one decimal.
fn seconds(seconds: f64) -> String {
    let (value, unit) = if seconds < 1.0 { (seconds * 1e3, "ms") } else { (seconds, "s") };
    format!("{} {unit}", (value * 10.0).round() / 10.0)
}

fn bytes(n: f64) -> String {
    let unit = [(1e9, "GB"), (1e6, "MB"), (1e3, "kB")].into_iter().find(|(size, _)| n >= *size);
    unit.map_or_else(|| format!("{n:.0} B"), |(size, unit)| format!("{:.1} {unit}", n / size))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    fn parse_line(line: &str) -> Result<Simulation, Failure> {
        Simulation::of(&testing::flags(&COMMAND, line))
    }

    fn error_text(line: &str) -> String {
        match parse_line(line).map(drop) {
            Err(Failure::Message(text) | Failure::Usage(text)) => text,
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn flags_select_the_simulated_cluster() {
        let simulation = parse_line("-nodes=3000 -loss=12.5% -seed=7").expect("valid flags");
        let forecast = &simulation.forecast;
        assert_eq!(
            (forecast.nodes, simulation.runs, simulation.seed, forecast.link.loss),
            (3000, 3, 7, 0.125)
        );
        assert_eq!(
            simulation.heading(),
            "3000 nodes, profile lan, packets take 0.3 ms to 0.5 ms, 12.5 % lost"
        );
        let wan = parse_line("-profile=wan -jitter=0s -runs=4 -jobs=9").expect("valid flags");
        assert_eq!(wan.heading(), "100 nodes, profile wan, packets take 40 ms, none lost");
        assert_eq!((wan.runs, wan.jobs, wan.forecast.node.gossip.suspicion_mult), (4, 4, 6));
    }

    #[test]
    fn invalid_flags_are_reported() {
        for (line, text) in [
            ("-nodes=1", "Invalid -nodes: 1. It must be 2 to 20000."),
            ("-nodes=20001", "Invalid -nodes: 20001. It must be 2 to 20000."),
            ("-runs=-1", "Invalid -runs: -1. It must be 1 to 1000."),
            ("-loss=1", "Invalid -loss: 1. It must be a share such as 0.1 or 10%, up to 0.9."),
            ("-loss=NaN", "Invalid -loss: NaN. It must be a share such as 0.1 or 10%, up to 0.9."),
            ("-jitter=-5ms", "Invalid -jitter: -5ms. It must be 0s to 10s."),
            ("-rest=1ms", "Invalid -rest: 1ms. It must be 1s to 24h."),
            (
                "-profile=lann",
                "Error: Unknown profile: lann\n    (-profile: valid profiles are lan, wan, local and fast)",
            ),
            ("-site-latency=75ms", "-site-latency needs -sites, such as -sites=36,4."),
            ("-site-loss=0.1", "-site-loss needs -sites, such as -sites=36,4."),
            ("-sites=3,4 -nodes=7", "-sites sets the number of nodes: omit -nodes."),
            ("-sites=20000,1", "Invalid -sites: 20000,1. The sum must be at most 20000."),
            ("-sites=3,4 -site-latency=11s", "Invalid -site-latency: 11s. It must be 0s to 10s."),
            (
                "-sites=3,4 -site-loss=1",
                "Invalid -site-loss: 1. It must be a share such as 0.1 or 10%, up to 0.9.",
            ),
            ("5000", "Unexpected argument '5000': set the number of nodes with -nodes."),
        ] {
            assert_eq!(error_text(line), text);
        }
        for sizes in ["", "36", "36,", "36,0", "36,-4", "ams,fra"] {
            let form = "two or more numbers of nodes above 0, such as 36,4";
            assert_eq!(
                error_text(&format!("-sites={sizes}")),
                format!("Invalid -sites: {sizes}. It must be {form}.")
            );
        }
        assert!(error_text("-config-file=missing/file").contains("missing/file"));
    }

    #[test]
    fn configuration_of_another_machine_is_simulated() {
        let path = std::env::temp_dir().join(format!("serf-simulate-{}.json", std::process::id()));
        let text = r#"{"profile": "wan", "interface": "none-such", "encrypt_key": "cg8StVXbQJ0gPvMd9o7yrg==",
            "tags_file": "/none/such", "tags": {"role": "web"}, "enable_compression": false,
            "gossip": {"probe_interval": "700ms", "probe_timeout": "90ms", "max_members": 50}}"#;
        std::fs::write(&path, text).expect("a file");
        let file = format!("-config-file={} -nodes=20", path.display());
        let (wan, lan) = (parse_line(&file), parse_line(&format!("{file} -profile=lan")));
        let many = error_text(&format!("{file} -nodes=51"));
        std::fs::remove_file(&path).expect("removed");
        let node = wan.expect("valid flags").forecast.node;
        let gossip = &node.gossip;
        assert_eq!((gossip.probe_interval, gossip.suspicion_mult), (Duration::from_millis(700), 6));
        assert_eq!((gossip.keys.len(), gossip.compression, node.tags.len()), (1, false, 1));
        assert_eq!(lan.expect("valid flags").forecast.node.gossip.suspicion_mult, 4);
        assert_eq!(many, "Invalid -nodes: 51. The configuration allows 50 members ('gossip.max_members').");
    }

    #[test]
    fn json_combines_runs_and_has_null_after_timeout() {
        let simulation = parse_line("-loss=0.1 -runs=2").expect("valid flags");
        let spread = |seconds| Spread { times: vec![Duration::from_secs(seconds)], wanted: 99 };
        let rest = serfdom_sim::measure::Rest {
            datagrams: 2.4,
            bytes: 0.0,
            push_pull_bytes: 0,
            failed_probes: 0,
            failure_reports: 0,
            reported_members: 0,
        };
        let small = parse_line("-nodes=2 -runs=1 -rest=1s").expect("valid flags");
        let run = |seconds, digest| {
            let mut run = small.run().expect("valid settings").remove(0);
            let event = Spread { times: Vec::new(), wanted: 99 };
            run.measured = serfdom_sim::measure::Measured { rest, event, crash: spread(seconds), digest };
            run.out_of_rotation = spread(seconds - 8);
            (run.false_outages, run.false_outage_time) = (3, Duration::from_millis(250));
            run
        };

        let expected = json!({
            "nodes": 100, "profile": "lan", "loss": 0.1, "latency_seconds": 0.0003, "jitter_seconds": 0.0002,
            "runs": 2, "seed": 1,
            "out_of_rotation": {
                "first": {"mean": 1.5, "min": 1.0, "max": 2.0}, "half": null, "p99": null, "all": null
            },
            "crash": {"first": {"mean": 9.5, "min": 9.0, "max": 10.0}, "half": null, "p99": null, "all": null},
            "event": {"first": null, "half": null, "p99": null, "all": null},
            "rest": {
                "seconds": 60.0, "datagrams_per_second": 2.4, "bytes_per_second": 0.0, "push_pull_bytes": 0.0,
                "push_pull_interval_seconds": 90.0, "failed_probes": 0, "false_failure_reports": 0,
                "members_reported_failed": 0, "false_outages": 6, "false_outage_seconds": 0.5
            },
            "digest": "00000000000000ff"
        });
        assert_eq!(simulation.document(&[run(9, 0), run(10, 255)], &[]), expected);
    }

    #[test]
    fn documented_example_has_the_keys_of_a_result() {
        fn without_values(value: &Value) -> Value {
            let Value::Object(fields) = value else { return Value::Null };
            fields.iter().map(|(key, value)| (key.clone(), without_values(value))).collect()
        }

        let simulation = parse_line("-nodes=8 -runs=1 -rest=5s -seed=2").expect("valid flags");
        let document = simulation.document(&simulation.run().expect("valid settings"), &[]);
        assert_eq!(without_values(&document), without_values(&testing::example(&COMMAND)));
    }

    #[test]
    fn text_has_all_results() {
        let simulation = parse_line("-nodes=8 -runs=1 -rest=5s -seed=2").expect("valid flags");
        let text = simulation.text(&simulation.run().expect("valid settings"), &[], false);
        assert!(text.is_ascii() && text.lines().all(|line| line.len() <= 100), "{text}");
        for part in
            ["8 nodes, profile lan", "1 run, seed 2", "Failure detected by all", "Handlers run", "Digest: "]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn flags_select_the_sites_and_their_link() {
        let default = parse_line("-sites=12,12,6 -loss=1% -jitter=0s").expect("valid flags");
        assert_eq!(default.forecast.nodes, 30);
        assert_eq!(
            default.sites_line(),
            "Sites of 12 + 12 + 6 nodes; between them, packets take 40 ms, 1 % lost\n"
        );

        let lossy =
            parse_line("-sites=36,4 -site-latency=75ms -site-loss=70% -jitter=0s").expect("valid flags");
        assert_eq!(lossy.heading(), "40 nodes, profile lan, packets take 0.3 ms, none lost");
        assert_eq!(
            lossy.sites_line(),
            "Sites of 36 + 4 nodes; between them, packets take 75 ms, 70 % lost\n"
        );
    }

    #[test]
    fn sites_delay_an_event_and_detect_a_cut_link() {
        let simulation = parse_line("-sites=12,4 -site-latency=75ms -runs=2 -rest=5s").expect("valid flags");
        let runs = simulation.run().expect("valid settings");
        let outages = simulation.run_outages().expect("valid settings");

        // These times are simulated, so they do not depend on the machine.
        let document = simulation.document(&runs, &outages);
        let time = |pointer: &str| document.pointer(pointer).and_then(Value::as_f64).expect(pointer);
        assert_eq!(document["sites"]["sizes"], json!([12, 4]));
        assert!(time("/event/first/min") < 0.075 && time("/event/all/min") >= 0.075, "{document}");
        assert!(time("/sites/cut/first/min") > 0.15 && time("/sites/cut/all/max") < 5.0, "{document}");
        assert!(time("/sites/recovery/first/min") >= 0.075, "{document}");
        assert!(time("/sites/recovery/all/max") < 60.0, "{document}");

        let text = simulation.text(&runs, &outages, false);
        for part in ["Sites of 12 + 4 nodes", "Cut link detected by all", "Returned link detected by all"] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }
}
