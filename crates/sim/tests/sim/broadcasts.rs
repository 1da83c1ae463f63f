//! What a broadcast costs, and that faults hide it from no member. All times are simulated.

use std::collections::BTreeSet;
use std::time::Duration;

use serfdom_proto::serf::state::Write;
use serfdom_proto::serf::{Command, Config, Event, Query, Status, Tags};
use serfdom_proto::swim::CommandId;
use serfdom_sim::{Link, NodeIndex, Sim, Stall};

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

/// It has no periodic push/pulls, because they would make up for a lost event.
fn cluster(seed: u64, nodes: usize) -> Sim {
    let mut config = Sim::lan(0);
    config.gossip.push_pull_interval = Duration::ZERO;
    let mut sim = Sim::converged(seed, nodes, &config, Link::lan()).unwrap();

    sim.command(0, |id| Command::Write { id, write: Write::put("first", vec![1]) });
    sim.run(5 * SECOND + 263 * MS * seed as u32);
    while sim.take_event().is_some() {}
    sim
}

fn event(id: CommandId) -> Command {
    Command::UserEvent { id, name: "deploy".into(), payload: vec![1; 32], coalesce: false }
}

fn query(id: CommandId) -> Command {
    Command::Query { id, query: Query::new("load") }
}

fn tags(id: CommandId) -> Command {
    Command::SetTags { id, tags: Tags::from([("version".into(), "2".into())]) }
}

fn value(id: CommandId) -> Command {
    Command::Write { id, write: Write::put("flag", vec![1]) }
}

fn member_state(id: CommandId) -> Command {
    Command::Write { id, write: Write::member_state([("web".to_owned(), Some(vec![1]))]) }
}

/// The other nodes that report a change of the first one within this time.
fn informed_within(sim: &mut Sim, time: Duration) -> BTreeSet<NodeIndex> {
    let end = sim.now() + time;
    let mut informed = BTreeSet::new();
    while let Some((at, event)) = sim.advance(end) {
        let is_change = match event {
            Event::User(_) | Event::Query(_) | Event::ValueChanged(_) | Event::MemberStateChanged(_) => true,
            Event::Member(event) => event.members.iter().any(|member| member.name == sim.name(0)),
            _ => false,
        };
        informed.extend((is_change && at != 0).then_some(at));
    }
    informed
}

#[test]
fn each_kind_of_change_costs_a_member_about_four_datagrams() {
    for nodes in [20, 120] {
        let sim = &mut cluster(1, nodes);
        for (kind, command) in [event, query, tags, value, member_state].into_iter().enumerate() {
            let before = sim.traffic.datagrams;
            sim.command(0, command);
            assert_eq!(informed_within(sim, 10 * MS).len(), nodes - 1, "kind {kind}");

            sim.run(8 * SECOND - 10 * MS);
            let of_probes = 8 * 2 * nodes as u64;
            let each = (sim.traffic.datagrams - before - of_probes) as f64 / nodes as f64;
            assert!(each < 4.5, "kind {kind} costs {each} datagrams among {nodes} nodes");
            assert!(sim.nodes().all(|node| node.gossip().queued() + node.gauges().event_queue == 0));
        }
    }
}

#[test]
fn event_and_query_reach_each_live_member_although_a_fault_has_just_begun() {
    let faults: [fn(&mut Sim); 2] =
        [|sim| sim.network.link.loss = 0.3, |sim| (1..60).step_by(5).for_each(|at| sim.power_off(at))];

    for (seed, (fault, command)) in
        faults.iter().flat_map(|it| [(it, event as fn(_) -> _), (it, query)]).enumerate()
    {
        let sim = &mut cluster(seed as u64, 60);
        fault(sim);
        sim.command(0, command);

        let live = (1..60).filter(|at| sim.is_up(*at)).collect();
        assert_eq!(informed_within(sim, SECOND / 2), live, "case {seed}");
    }
}

#[test]
fn nodes_that_have_noticed_loss_do_not_wait_for_repeats() {
    let sim = &mut cluster(3, 60);
    sim.network.link.loss = 0.25;
    sim.run(6 * SECOND);

    let mut late = 0;
    for _ in 0..10 {
        sim.command(0, event);
        late += 59 - informed_within(sim, 20 * MS).len();
        informed_within(sim, SECOND);
    }
    // The rings alone would leave about one in two hundred to the repeats.
    assert!(late <= 1, "{late}");
}

#[test]
fn member_of_another_program_gets_no_query_from_before_its_join() {
    for seed in 0..4 {
        let sim = &mut cluster(seed, 20);
        sim.command(0, query);
        sim.run(300 * MS);

        // Like HashiCorp's agent, it has no mark, and would run any query that reaches it.
        let late = sim.add(Config { protocol_version: 2, replay_events: true, ..Sim::lan(20) }).unwrap();
        sim.join(late, 1);
        sim.run(10 * SECOND);

        assert_eq!(sim.status(0, late), Status::Alive);
        assert_eq!(sim.node(late).unwrap().stats().queries, 0, "seed {seed}");
    }
}

#[test]
fn members_of_another_program_get_a_leave_intent_long_before_the_gossip_layer_leaves() {
    let mut sim = Sim::new(5);
    for at in 0..40 {
        sim.add(Config { protocol_version: if at == 0 { 5 } else { 2 }, ..Sim::lan(at) }).unwrap();
    }
    sim.introduce_all();
    sim.run(5 * SECOND);
    // HashiCorp's agents pass a message on only after a while.
    sim.network.cuts = (1..40).flat_map(|from| (1..40).map(move |to| (from, to))).collect();

    sim.command(0, |id| Command::Leave { id });
    sim.run(MS);
    assert!((1..40).all(|at| sim.status(at, 0) == Status::Leaving));
    sim.network.cuts.clear();

    sim.run(300 * MS);
    assert!((1..40).all(|at| sim.status(at, 0) == Status::Leaving));
    sim.run(200 * MS);
    assert!((1..40).all(|at| sim.status(at, 0) == Status::Left));
}

#[test]
fn frequent_queries_do_not_hide_each_others_loss() {
    const QUERIES: usize = 1000;
    for gap in [100 * MS, 20 * MS] {
        let sim = &mut cluster(1, 4);
        sim.network.link.loss = 0.2;
        let mut runs = 0;
        for number in 1..=QUERIES {
            sim.command(0, query);
            let end = sim.now() + if number < QUERIES { gap } else { SECOND };
            while let Some((at, event)) = sim.advance(end) {
                runs += usize::from(at != 0 && matches!(event, Event::Query(_)));
            }
        }

        // Without repeats, all three copies for a member would be lost 24 times.
        assert!(3 * QUERIES - runs <= 2, "{runs} runs of queries {gap:?} apart");
    }
}

#[test]
fn origin_reaches_each_member_of_a_small_cluster_without_help() {
    for nodes in [3, 8, 9, 16] {
        for (kind, command) in [event, query, tags, value, member_state].into_iter().enumerate() {
            let sim = &mut cluster(1, nodes);
            sim.network.cuts = (1..nodes).flat_map(|from| (1..nodes).map(move |to| (from, to))).collect();

            sim.command(0, command);

            assert_eq!(informed_within(sim, 10 * MS).len(), nodes - 1, "kind {kind}, {nodes} nodes");
        }
    }
}

#[test]
fn cpu_quota_slows_a_burst_only_by_the_time_that_it_takes_away() {
    let sim = &mut cluster(1, 5);
    let run_throttled = |sim: &mut Sim, periods: usize| {
        for _ in 0..periods {
            sim.stall_for(0, Stall::Frozen, 153 * MS);
            sim.run(203 * MS);
        }
    };
    run_throttled(sim, 25);

    for _ in 0..1000 {
        sim.command(0, |id| Command::UserEvent {
            id,
            name: "e".into(),
            payload: vec![1; 100],
            coalesce: false,
        });
    }
    // Without a quota, the burst takes a second.
    run_throttled(sim, 20);

    assert!(sim.nodes().all(|node| node.stats().events == 1000));
}
