//! Clusters in several sites, and the links between them. All times are simulated.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::state::{Stored, Write};
use serfdom_proto::serf::{Cause, Command, Config, Event, Node, Status, Tags};
use serfdom_proto::swim::State;
use serfdom_sim::{Latency, Link, NodeIndex, Sim};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
const STEP: Duration = Duration::from_millis(50);
const NAMES: [&str; 3] = ["ams", "fra", "lon"];

/// A cluster whose sites have consecutive nodes.
struct Cluster {
    sim: Sim,
    sites: Vec<Range<NodeIndex>>,
}

impl Cluster {
    /// The sites are 150 ms of round trip apart.
    fn new(seed: u64, sizes: &[usize]) -> Self {
        Self::with(seed, sizes, distant(75 * MS), |_, _| {})
    }

    fn with(seed: u64, sizes: &[usize], link: Link, change: impl Fn(NodeIndex, &mut Config)) -> Self {
        let mut cluster = Self { sim: Sim::new(seed), sites: Vec::new() };
        for (name, size) in NAMES.into_iter().zip(sizes) {
            let first = cluster.sim.node_count();
            cluster.sites.push(first..first + size);
            for at in first..first + size {
                let mut config = Config { site: Some(name.into()), ..Sim::lan(at) };
                change(at, &mut config);
                cluster.sim.add(config).unwrap();
            }
        }

        cluster.set_link(link);
        cluster.sim.introduce_all();
        cluster.sim.run(5 * SECOND + 263 * MS * seed as u32);
        cluster
    }

    fn set_link(&mut self, link: Link) {
        let sites = self.sites.clone();
        self.sim.network.pair_link = Some(Arc::new(move |from, to, local| {
            if sites.iter().any(|site| site.contains(&from) && site.contains(&to)) { local } else { link }
        }));
    }

    fn nodes(&self, site: usize) -> Range<NodeIndex> {
        self.sites[site].clone()
    }

    fn node(&self, at: NodeIndex) -> &Node {
        self.sim.node(at).unwrap()
    }

    fn cut(&mut self, site: usize) {
        self.sim.network.partitions = self.nodes(site).map(|at| (at, 1)).collect();
    }

    /// The pairs of a node and a member that the cut of this site separates.
    fn pairs_across(&self, site: usize) -> Vec<(NodeIndex, NodeIndex)> {
        let inside = self.nodes(site);
        let outside = (0..self.sim.node_count()).filter(|at| !inside.contains(at));
        outside.flat_map(|at| inside.clone().flat_map(move |of| [(at, of), (of, at)])).collect()
    }

    fn pairs_within_sites(&self) -> Vec<(NodeIndex, NodeIndex)> {
        let pairs = |site: &Range<NodeIndex>| {
            let site = site.clone();
            site.clone().flat_map(move |at| site.clone().map(move |of| (at, of)))
        };
        self.sites.iter().flat_map(pairs).collect()
    }

    /// Waits until all pairs are in service, or none is. Returns false at the limit.
    fn await_service(&mut self, limit: Duration, pairs: &[(NodeIndex, NodeIndex)], wanted: bool) -> bool {
        self.sim.until(limit, STEP, |sim| pairs.iter().all(|(at, of)| is_in_service(sim, *at, *of) == wanted))
    }

    /// Runs for a time, in which all pairs must stay in service, or none may return.
    fn assert_service(&mut self, time: Duration, pairs: &[(NodeIndex, NodeIndex)], wanted: bool) {
        let find = |sim: &Sim| pairs.iter().find(|(at, of)| is_in_service(sim, *at, *of) != wanted).copied();
        self.sim.until(time, STEP, |sim| find(sim).is_some());
        assert_eq!(find(&self.sim), None, "at {:?}", self.sim.elapsed());
    }

    /// Runs for a time. Returns the transitions that take a member out of service, with their nodes.
    fn outages(&mut self, time: Duration) -> Vec<(NodeIndex, Option<String>, Cause)> {
        let until = self.sim.now() + time;
        let events = std::iter::from_fn(|| self.sim.advance(until));
        let outage = |(at, event)| match event {
            Event::Transition(it) if it.condition.is_unreachable || it.member.status != Status::Alive => {
                Some((at, it.member.site(), it.condition.cause))
            }
            _ => None,
        };
        events.filter_map(outage).collect()
    }

    /// Runs for a time, and returns the log of one node.
    fn log(&mut self, of: NodeIndex, time: Duration) -> Vec<String> {
        let until = self.sim.now() + time;
        let line = |(at, event)| match event {
            Event::Notice(notice) if at == of => Some(notice.text),
            _ => None,
        };
        std::iter::from_fn(|| self.sim.advance(until)).filter_map(line).collect()
    }

    /// The datagrams of each node per second, and the bytes on streams.
    fn traffic(&mut self, seconds: u32) -> (f64, u64) {
        let (datagrams, bytes) = (self.sim.traffic.datagrams, self.sim.traffic.stream_bytes);
        self.sim.run(seconds * SECOND);
        let rate = (self.sim.traffic.datagrams - datagrams) as f64 / f64::from(seconds);
        (rate / self.sim.node_count() as f64, self.sim.traffic.stream_bytes - bytes)
    }
}

fn distant(latency: Duration) -> Link {
    Link { latency: Latency::Fixed(latency), ..Link::lan() }
}

fn is_in_service(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    let is_kept = sim.node(at).is_some_and(|node| node.silent_member(sim.name(of).as_bytes()).is_some());
    is_kept || (sim.status(at, of) == Status::Alive && !sim.is_unreachable(at, of))
}

fn with_transitions(_: NodeIndex, config: &mut Config) {
    config.report_transitions = true;
}

fn assert_loss_and_return(mut cluster: Cluster, site: usize, cut: Duration) {
    let pairs = cluster.pairs_across(site);
    cluster.cut(site);
    assert!(cluster.await_service(3 * SECOND, &pairs, false), "{:?}", cluster.sites);
    cluster.assert_service(cut, &pairs, false);
    assert_eq!(cluster.node(0).lost_sites(), [NAMES[site]]);
    assert!(cluster.sim.nodes().all(|node| !node.gauges().cut_off), "{:?}", cluster.sites);

    cluster.sim.network.heal();
    assert!(cluster.await_service(5 * SECOND, &pairs, true), "{:?}", cluster.sites);
    assert!(cluster.sim.nodes().all(|node| node.lost_sites().is_empty()));
}

#[test]
fn both_sides_of_a_cut_drop_each_other_within_3_s_until_the_link_returns() {
    for (seed, cut) in (0..).zip([1, 4, 20, 90]) {
        for sizes in [&[36, 4][..], &[8, 8, 8], &[2, 3], &[20, 4, 2]] {
            assert_loss_and_return(Cluster::new(seed, sizes), 1, cut * SECOND);
        }
    }
}

#[test]
fn site_of_4_and_site_of_996_drop_each_other_within_3_s() {
    let mut cluster = Cluster::new(0, &[996, 4]);
    let pairs = cluster.pairs_across(1);

    cluster.cut(1);
    cluster.sim.run(3 * SECOND);

    cluster.assert_service(STEP, &pairs, false);
}

#[test]
fn lost_site_has_one_line_in_the_log_and_one_cause() {
    let mut cluster = Cluster::new(1, &[4, 20]);
    cluster.cut(1);
    let mut lines = cluster.log(0, 3 * SECOND);
    let cause = cluster.node(0).condition(cluster.sim.name(9).as_bytes()).unwrap().cause;

    cluster.sim.network.heal();
    lines.extend(cluster.log(0, 2 * SECOND));

    lines.retain(|line| line.contains("site") || line.contains("reachable"));
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].contains("site 'fra' does not answer") && lines[0].contains("count=20"), "{lines:?}");
    assert!(lines[1].contains("site 'fra' answers again"), "{lines:?}");
    assert_eq!(cause.to_string(), "site fra does not answer");
}

#[test]
fn no_site_drops_a_member_of_its_own_at_70_percent_loss() {
    let mut cluster = Cluster::with(1, &[12, 4], distant(75 * MS), with_transitions);
    cluster.set_link(Link { loss: 0.7, ..distant(75 * MS) });

    let mut outages = cluster.outages(600 * SECOND);

    assert!(!outages.is_empty());
    outages.retain(|(at, site, _)| *site == cluster.node(*at).config().site);
    assert_eq!(outages, []);
}

#[test]
fn no_site_drops_another_at_30_percent_loss() {
    let mut cluster = Cluster::with(1, &[12, 4], distant(75 * MS), with_transitions);
    cluster.set_link(Link { loss: 0.3, ..distant(75 * MS) });

    assert_eq!(cluster.outages(600 * SECOND), []);
}

#[test]
fn silent_host_leaves_its_site_within_2_s_during_a_cut() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(seed, &[36, 4]);
        cluster.cut(1);
        cluster.sim.run(3 * SECOND + 1700 * MS * seed as u32);

        for (site, silent) in [(1, 37), (0, 5)] {
            let pairs: Vec<_> =
                cluster.nodes(site).filter(|at| *at != silent).map(|at| (at, silent)).collect();
            cluster.sim.power_off(silent);
            assert!(cluster.await_service(2 * SECOND, &pairs, false), "seed {seed}, node {silent}");
        }
    }
}

#[test]
fn silent_host_and_crash_are_seen_in_all_sites_without_a_lost_site() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(seed, &[12, 5, 4]);
        let all_but = |of| (0..21).filter(|at| ![13, 18].contains(at)).map(|at| (at, of)).collect::<Vec<_>>();

        cluster.sim.power_off(13);
        assert!(cluster.await_service(2500 * MS, &all_but(13), false), "seed {seed}");
        cluster.sim.kill(18);
        assert!(cluster.await_service(2500 * MS, &all_but(18), false), "seed {seed}");
        assert!(cluster.sim.nodes().all(|node| node.lost_sites().is_empty()));
    }
}

#[test]
fn last_survivor_of_a_site_drops_its_neighbours_within_3_s_and_for_good() {
    for sizes in [&[5, 5][..], &[3, 3], &[4, 36], &[20, 4], &[8, 8, 8]] {
        for seed in 0..8 {
            let mut cluster = Cluster::new(seed, sizes);
            let survivor = seed as usize % sizes[0];
            let pairs: Vec<_> =
                cluster.nodes(0).filter(|of| *of != survivor).map(|of| (survivor, of)).collect();

            pairs.iter().for_each(|(_, of)| cluster.sim.power_off(*of));

            assert!(cluster.await_service(3 * SECOND, &pairs, false), "{sizes:?}, seed {seed}");
            cluster.assert_service(40 * SECOND, &pairs, false);
        }
    }
}

#[test]
fn node_that_reaches_only_the_other_site_takes_no_neighbour_out_of_service() {
    for seed in 0..4 {
        let mut cluster = Cluster::new(seed, &[5, 5]);
        let pairs: Vec<_> = (1..10).flat_map(|at| (1..5).map(move |of| (at, of))).collect();

        cluster.sim.network.cuts.extend((1..5).flat_map(|other| [(0, other), (other, 0)]));

        cluster.assert_service(20 * SECOND, &pairs, true);
    }
}

/// Gossip prefers the neighbours in the own site, so it can miss a node that is alone in its site.
#[test]
fn member_whose_link_has_returned_does_not_fail_at_a_node_that_missed_its_refutation() {
    for seed in 0..6 {
        let mut sim = Cluster::with(seed, &[1, 2, 4], distant(15 * MS), |_, _| {}).sim;
        sim.network.partitions.insert(4, 1);
        assert!(sim.until(4 * SECOND, STEP, |sim| sim.gossip_member(0, 4).unwrap().state == State::Suspect));
        sim.run(2500 * MS);

        // The suspicion lasts 4 s, and its last calls end with it. Node 0 receives nothing while the refutation spreads.
        sim.network.heal();
        sim.network.cuts.extend((1..7).map(|from| (from, 0)));
        sim.run(SECOND);
        sim.network.cuts.clear();
        assert!(is_in_service(&sim, 3, 4) && sim.is_unreachable(0, 4), "seed {seed}");

        sim.run(SECOND);
        assert!(is_in_service(&sim, 0, 4), "seed {seed}");
        assert_eq!(sim.node(0).unwrap().stats().failed, 0, "seed {seed}");
    }
}

/// A firewall that rejects the traffic of a link looks the same.
#[test]
fn site_whose_hosts_refuse_all_connections_is_lost_unless_it_has_announced_a_pause() {
    for (seed, is_paused) in [(1, false), (2, true)] {
        let mut cluster = Cluster::new(seed, &[4, 20]);
        let pairs: Vec<_> = cluster.pairs_across(1).into_iter().filter(|(at, _)| *at < 4).collect();
        if is_paused {
            for at in cluster.nodes(1) {
                cluster.sim.command(at, |id| Command::Pause { id, duration: 15 * SECOND });
            }
            cluster.sim.run(SECOND);
        }

        cluster.nodes(1).for_each(|at| cluster.sim.kill(at));
        cluster.sim.run(3 * SECOND);

        cluster.assert_service(5 * SECOND, &pairs, is_paused);
    }
}

#[test]
fn member_that_fails_during_a_cut_does_not_return_with_its_site() {
    let mut cluster = Cluster::new(2, &[4, 8]);
    cluster.cut(1);
    cluster.sim.run(3 * SECOND);
    cluster.sim.power_off(5);
    cluster.sim.run(2 * SECOND);

    cluster.sim.network.heal();
    cluster.sim.run(4 * SECOND);

    assert_eq!([4, 5, 6].map(|of| is_in_service(&cluster.sim, 0, of)), [true, false, true]);
}

#[test]
fn site_that_is_lost_again_and_again_returns_late() {
    let mut cluster = Cluster::new(1, &[6, 6]);
    let pairs = [(0, 7)];
    let mut returns = Vec::new();
    for _ in 0..4 {
        cluster.cut(1);
        assert!(cluster.await_service(3 * SECOND, &pairs, false));
        cluster.sim.network.heal();
        let healed = cluster.sim.now();
        assert!(cluster.await_service(10 * SECOND, &pairs, true));
        returns.push(cluster.sim.now().since(healed));
    }

    assert!(returns[0] < SECOND && returns[3] > 2 * SECOND, "{returns:?}");
}

#[test]
fn member_with_a_wrong_site_keeps_no_lost_site_in_service_and_stays_itself() {
    for seed in 0..4 {
        let wrong = |at, config: &mut Config| {
            if at == 1 {
                config.site = Some("fra".into());
            }
        };
        let mut cluster = Cluster::with(seed, &[6, 5], distant(75 * MS), wrong);
        let pairs: Vec<_> = cluster.nodes(1).map(|of| (0, of)).collect();

        cluster.cut(1);
        assert!(cluster.await_service(4 * SECOND, &pairs, false), "seed {seed}");
        cluster.assert_service(2 * SECOND, &pairs, false);
        cluster.assert_service(30 * SECOND, &[(0, 1), (0, 2)], true);
    }
}

#[test]
fn member_that_changes_its_site_takes_no_other_out_of_service() {
    let without_site = |at, config: &mut Config| {
        if at == 1 {
            config.site = None;
        }
    };
    let mut cluster = Cluster::with(1, &[5, 5], distant(75 * MS), without_site);
    let pairs = [cluster.pairs_within_sites(), cluster.pairs_across(1)].concat();

    for site in ["fra", "lon", "Not A Name", "ams", "rio"] {
        let tags = Tags::from([("site".into(), site.into())]);
        cluster.sim.command(1, |id| Command::SetTags { id, tags });
        cluster.assert_service(3 * SECOND, &pairs, true);
    }
}

#[test]
fn node_that_is_cut_off_alone_loses_no_site() {
    let mut cluster = Cluster::new(1, &[4, 4]);
    cluster.sim.network.partitions.insert(0, 1);

    cluster.sim.run(40 * SECOND);

    assert!(cluster.node(0).lost_sites().is_empty() && cluster.node(0).gauges().cut_off);
}

#[test]
fn tags_have_no_effect_on_a_node_without_a_site() {
    let only_tag =
        |_, config: &mut Config| config.tags.extend(config.site.take().map(|site| ("site".into(), site)));
    let mut cluster = Cluster::with(1, &[4, 20], distant(75 * MS), only_tag);

    cluster.cut(1);
    cluster.sim.run(5 * SECOND);

    assert_eq!(
        cluster.node(0).member(cluster.sim.name(9).as_bytes()).unwrap().site().as_deref(),
        Some("fra")
    );
    assert!(cluster.sim.nodes().all(|node| node.lost_sites().is_empty()));
}

#[test]
fn site_of_nodes_without_verdicts_is_lost_by_its_tags() {
    let like_hashicorp = |at, config: &mut Config| {
        if at >= 4 {
            config.tags.extend(config.site.take().map(|site| ("site".into(), site)));
            config.gossip.observers = 0;
        }
    };
    let mut cluster = Cluster::with(1, &[4, 12], distant(75 * MS), like_hashicorp);
    let pairs: Vec<_> = cluster.pairs_across(1).into_iter().filter(|(at, _)| *at < 4).collect();

    cluster.cut(1);

    assert!(cluster.await_service(3 * SECOND, &pairs, false));
}

#[test]
fn restart_during_a_cut_keeps_the_site_lost_until_it_answers() {
    let mut cluster = Cluster::new(1, &[4, 20]);
    let pairs: Vec<_> = cluster.nodes(1).map(|of| (0, of)).collect();
    cluster.cut(1);
    cluster.sim.run(3 * SECOND);

    cluster.sim.command(0, |id| Command::Pause { id, duration: 15 * SECOND });
    cluster.sim.run(200 * MS);
    cluster.sim.suspend(0);
    cluster.sim.start(0).unwrap();
    cluster.assert_service(15 * SECOND, &pairs, false);
    assert_eq!(cluster.node(0).lost_sites(), ["fra"]);

    cluster.sim.network.heal();
    assert!(cluster.await_service(5 * SECOND, &pairs, true));
}

#[test]
fn removal_of_its_members_ends_the_loss_of_a_site() {
    let mut cluster = Cluster::new(1, &[4, 3]);
    cluster.cut(1);
    cluster.sim.run(60 * SECOND);
    assert_eq!(cluster.node(1).lost_sites(), ["fra"]);

    for name in cluster.nodes(1).map(|of| cluster.sim.name(of)).collect::<Vec<_>>() {
        cluster.sim.command(0, |id| Command::ForceLeave { id, name, prune: false });
    }

    assert!(cluster.sim.until(2 * SECOND, STEP, |sim| sim.node(1).unwrap().lost_sites().is_empty()));
}

#[test]
fn round_trips_of_up_to_a_second_cause_no_extra_traffic_at_rest() {
    let quiet = |_, config: &mut Config| config.gossip.push_pull_interval = Duration::ZERO;
    for latency in [75, 300, 500] {
        let mut cluster = Cluster::with(1, &[8, 4], distant(latency * MS), quiet);
        cluster.sim.run(30 * SECOND);

        let (datagrams, stream_bytes) = cluster.traffic(60);
        assert!(datagrams <= 2.05 && stream_bytes == 0, "{latency} ms: {datagrams}, {stream_bytes}");
        assert!(cluster.sim.nodes().all(|node| node.stats().unreachable == 0), "{latency} ms");
    }
}

#[test]
fn waits_follow_a_slow_network_without_a_site() {
    for latency in [300, 500] {
        let mut sim = Sim::converged(1, 12, &Sim::lan(0), distant(latency * MS)).unwrap();
        sim.run(30 * SECOND);
        let mut cluster = Cluster { sim, sites: Vec::new() };

        let (datagrams, _) = cluster.traffic(60);
        assert!(datagrams <= 2.05, "{latency} ms: {datagrams}");
    }
}

#[test]
fn path_with_an_mtu_of_1280_loses_no_datagram() {
    let with_disk = |_, config: &mut Config| {
        config.site = None;
        config.stored_state = Some(Stored::default());
    };
    let mut cluster = Cluster::with(1, &[4, 4], Link { mtu: Some(1232), ..distant(75 * MS) }, with_disk);

    for number in 0..200 {
        let (name, payload) = (format!("event-{number}").as_str().into(), noise(number, 100));
        cluster.sim.command(0, |id| Command::UserEvent { id, name, payload, coalesce: false });
        let write = Write::put(format!("key-{number}"), noise(number, 7 * number));
        cluster.sim.command(1, |id| Command::Write { id, write });
    }
    cluster.sim.run(20 * SECOND);

    assert_eq!(cluster.sim.traffic.lost, 0);
    assert_eq!(cluster.node(7).values("").unwrap().count(), 200);
}

/// Bytes that compression does not shorten.
fn noise(seed: usize, len: usize) -> Vec<u8> {
    let mut rng = serfdom_proto::swim::Rng::from_seed([seed as u8; 32]);
    (0..len).map(|_| rng.next_u32() as u8).collect()
}
