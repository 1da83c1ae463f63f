//! Ordinary clusters meet ordinary faults, one at a time, so each rule can have a tight limit. `README.md` lists the rules.

mod cluster;

use std::sync::Arc;
use std::time::Duration;

use serfdom_proto::serf::Status;
use serfdom_proto::swim::suspicion;
use serfdom_sim::{Completed, Fault, Link, NodeIndex, Sim, Stall, Tracer, Violation, catch_panic};

use self::cluster::{Cluster, Quota, Verdict};

const LISTS_AGREE: &str = "all nodes list each other";
const NONE_MISSES: &str = "one bad link or paused member hides no message";
const DEAD_LEAVES: &str = "a dead host goes out of service in time";
const HUNG_FAILS: &str = "a dead or hung member fails in time";
const NO_ABANDONED_JOIN: &str = "an abandoned join adds no member";

const SECOND: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);
/// Both sides of each size at which the protocol changes: the observers of a member, the transmissions of a message,
/// the members that the origin of a message sends to, catching up, and the joins that are gossiped at once.
const SIZES: [usize; 14] = [3, 3, 4, 5, 7, 8, 9, 10, 16, 17, 32, 34, 99, 100];
/// The time in which nodes that start together must list each other.
const START_TIME: Duration = Duration::from_secs(3);
/// Less than a probe needs to notice a fault.
const DELIVERY_TIME: Duration = Duration::from_millis(40);

type Step = fn(&mut Cluster<'_>) -> Verdict;

const STEPS: [Step; 12] = [
    cut_links,
    pause_members,
    restart_quickly,
    restart_other_program,
    hang_after_a_stall,
    fail_under_a_quota,
    starve,
    abandon_joins,
    lose_peer_without_streams,
    lose_majority,
    split_briefly,
    replace_seeds,
];

/// Runs the scenario of a seed, and returns the first broken rule.
pub(crate) fn run(seed: u64, tracer: Option<Tracer<'_>>) -> Result<Completed, Violation> {
    let tracer: Tracer<'_> = if let Some(tracer) = tracer { tracer } else { &mut |_, _| {} };
    let mut cluster = Cluster::new(seed, tracer);
    let size = SIZES[cluster.rng.below(SIZES.len())];
    let mut steps = STEPS;
    cluster.rng.shuffle(&mut steps);

    catch_panic(|| {
        start(&mut cluster, size)?;
        steps[..3].iter().try_for_each(|step| run_step(&mut cluster, *step))
    })?;
    Ok(Completed::of(&cluster.sim))
}

fn start(cluster: &mut Cluster<'_>, size: usize) -> Verdict {
    let longest_gap = [Duration::ZERO, MS, 20 * MS][cluster.rng.below(3)];
    cluster.note(format_args!("{size} nodes start, up to {longest_gap:?} apart"));

    for _ in 0..size {
        let at = cluster.add();
        cluster.join(at, 0);
        cluster.run_up_to(longest_gap)?;
    }
    await_agreement(cluster, START_TIME)
}

/// Runs a step in a cluster at rest. Afterwards all faults end, and the nodes that are down start again.
fn run_step(cluster: &mut Cluster<'_>, step: Step) -> Verdict {
    cluster.run(10 * SECOND)?;
    cluster.run_up_to(SECOND)?;
    cluster.forget_victims();
    step(cluster)?;

    cluster.end_faults();
    let seed = cluster.running()[0];
    for at in cluster.members() {
        if !cluster.sim.is_up(at) {
            cluster.restart(at, Some(seed));
        }
    }
    await_agreement(cluster, 10 * SECOND)
}

fn await_agreement(cluster: &mut Cluster<'_>, limit: Duration) -> Verdict {
    let deadline = cluster.sim.now() + limit;
    for of in cluster.members() {
        cluster.await_all(LISTS_AGREE, of, deadline, is_in_service)?;
    }
    Ok(())
}

fn is_in_service(sim: &Sim, at: NodeIndex, of: NodeIndex) -> bool {
    sim.status(at, of) == Status::Alive && !sim.is_unreachable(at, of)
}

/// Drops the datagrams of one link after the other. Streams still pass.
fn cut_links(cluster: &mut Cluster<'_>) -> Verdict {
    for _ in 0..60 {
        let [from, to, origin] = cluster.pick();
        cluster.note(format_args!("datagrams from {from} to {to} are lost"));
        let cut = move |a, b, link| if (a, b) == (from, to) { Link { mtu: Some(0), ..link } } else { link };
        cluster.sim.network.pair_link = Some(Arc::new(cut));

        let origin = [origin, from][cluster.rng.below(2)];
        deliver(cluster, origin)?;
    }
    Ok(())
}

/// Pauses each member only once, because repeated pauses are load, which delays gossip.
fn pause_members(cluster: &mut Cluster<'_>) -> Verdict {
    for paused in cluster.shuffled_members().into_iter().take(20) {
        let [first, second] = cluster.pick();
        let origin = if first == paused { second } else { first };
        cluster.note(format_args!("{paused} is paused"));
        cluster.sim.stall(paused, Stall::Frozen);

        deliver(cluster, origin)?;
        cluster.sim.resume(paused);
    }
    Ok(())
}

/// Sends an event and a query, which each running node must report at once.
fn deliver(cluster: &mut Cluster<'_>, origin: NodeIndex) -> Verdict {
    let names = cluster.send_messages(origin);
    cluster.run(DELIVERY_TIME)?;

    let has_missed = |at: &NodeIndex| !names.iter().all(|name| cluster.has_reported(*at, name));
    if let Some(at) = cluster.running().into_iter().find(has_missed) {
        let what = format!("{at} lacks one of {names:?} from {origin}");
        return Err(Violation { rule: NONE_MISSES, what, nodes: vec![at, origin] });
    }
    // The pacing of gossip would delay the next messages.
    cluster.run(2 * DELIVERY_TIME)
}

/// Restarts nodes right after an event and a query, as a handler does. They have no snapshot, and some have no join
/// address. [`Cluster`] checks that none of them runs a message again.
fn restart_quickly(cluster: &mut Cluster<'_>) -> Verdict {
    for _ in 0..4 {
        let [origin, first, second] = cluster.pick();
        cluster.send_messages(origin);
        cluster.run(DELIVERY_TIME)?;
        let longest = [DELIVERY_TIME, 2 * SECOND][cluster.rng.below(2)];
        cluster.run_up_to(longest)?;

        cluster.restart(first, None);
        match cluster.rng.below(3) {
            0 => cluster.restart(second, Some(origin)),
            1 => cluster.restart(second, Some(first)),
            _ => {}
        }
        await_agreement(cluster, 10 * SECOND)?;
        cluster.run(12 * SECOND)?;
    }
    Ok(())
}

/// The same for HashiCorp's agent, which cannot protect itself.
fn restart_other_program(cluster: &mut Cluster<'_>) -> Verdict {
    let [origin, other] = cluster.pick();
    cluster.restart_as_other_program(other, origin);
    for _ in 0..4 {
        cluster.run(12 * SECOND)?;
        cluster.send_messages(origin);
        cluster.run(DELIVERY_TIME)?;
        cluster.run_up_to(SECOND)?;
        cluster.restart_as_other_program(other, origin);
    }

    cluster.run(12 * SECOND)?;
    cluster.restart(other, Some(origin));
    Ok(())
}

/// The time in which a silent member must fail on an idle machine: a probe finds it, and the suspicion runs out.
fn failure_time(cluster: &Cluster<'_>) -> Duration {
    suspicion::shortest(4, cluster.members().len(), SECOND) + 3 * SECOND
}

fn await_failure(cluster: &mut Cluster<'_>, of: NodeIndex, limit: Duration) -> Verdict {
    let deadline = cluster.sim.now() + limit;
    cluster.await_all(HUNG_FAILS, of, deadline, |sim, at, of| sim.status(at, of) == Status::Failed)
}

fn hang_after_a_stall(cluster: &mut Cluster<'_>) -> Verdict {
    let stall = SECOND + cluster.rng.duration(2 * SECOND);
    cluster.note(format_args!("all nodes stall for {stall:.1?}"));
    cluster.members().into_iter().for_each(|at| cluster.sim.stall_for(at, Stall::Frozen, stall));
    cluster.run(stall + 300 * MS)?;

    let [hung] = cluster.pick();
    cluster.hang(hung);
    await_failure(cluster, hung, failure_time(cluster))
}

fn fail_under_a_quota(cluster: &mut Cluster<'_>) -> Verdict {
    let (running, period) = [(40, 100), (10, 100), (50, 200)][cluster.rng.below(3)];
    let is_shared = cluster.rng.below(2) == 0;
    cluster.throttle(Quota { running: running * MS, period: period * MS, is_shared });
    cluster.run(5 * SECOND)?;

    let [victim] = cluster.pick();
    if cluster.rng.below(2) == 0 {
        cluster.hang(victim);
    } else {
        cluster.power_off(victim);
        let deadline = cluster.sim.now() + 4 * SECOND;
        cluster.await_all(DEAD_LEAVES, victim, deadline, |sim, at, of| !is_in_service(sim, at, of))?;
    }
    await_failure(cluster, victim, 2 * failure_time(cluster))
}

/// Leaves the nodes almost no processor time for a minute. They may list each other as failed meanwhile.
fn starve(cluster: &mut Cluster<'_>) -> Verdict {
    let period = SECOND * (1 << cluster.rng.below(4));
    cluster.throttle(Quota { running: 10 * MS, period, is_shared: false });
    cluster.allows_false_failures = true;
    cluster.run(60 * SECOND)?;

    cluster.end_faults();
    await_agreement(cluster, 10 * SECOND)?;
    cluster.run(30 * SECOND)?;
    cluster.allows_false_failures = false;
    Ok(())
}

fn abandon_joins(cluster: &mut Cluster<'_>) -> Verdict {
    let [seed] = cluster.pick();
    cluster.hang(seed);
    let joiners = [(); 3].map(|()| cluster.add());
    joiners.iter().for_each(|at| cluster.join(*at, seed));
    cluster.run(SECOND)?;
    cluster.run_up_to(12 * SECOND)?;

    joiners.iter().for_each(|at| cluster.retire(*at));
    cluster.run(10 * MS)?;
    cluster.end_faults();
    cluster.run(SECOND)?;

    match joiners.into_iter().find(|of| cluster.sim.status(seed, *of) != Status::None) {
        Some(of) => {
            Err(Violation { rule: NO_ABANDONED_JOIN, what: format!("{seed} lists {of}"), nodes: vec![seed] })
        }
        None => Ok(()),
    }
}

/// A node restarts behind a firewall that drops its streams, so it gets no member list. It learns of one peer by gossip.
fn lose_peer_without_streams(cluster: &mut Cluster<'_>) -> Verdict {
    let [joiner, peer] = cluster.pick();
    for at in cluster.members() {
        cluster.sim.network.faults.insert(at, Fault { refuses_streams: true, ..Fault::default() });
    }
    cluster.restart(joiner, Some(peer));
    cluster.run(SECOND)?;
    cluster.change_tags(peer);
    cluster.run(2 * SECOND)?;

    // No peer can tell the node of the failure.
    cluster.allows_false_failures = true;
    cluster.sim.network.partitions.insert(joiner, 1);
    cluster.power_off(peer);
    let deadline = cluster.sim.now() + 20 * SECOND;
    let has_noticed = |sim: &Sim, at, of| at != joiner || sim.status(at, of) != Status::Alive;
    cluster.await_all(HUNG_FAILS, peer, deadline, has_noticed)?;

    cluster.end_faults();
    cluster.run(30 * SECOND)?;
    cluster.allows_false_failures = false;
    Ok(())
}

/// Between two members and half of them survive a power failure. In a large cluster, that is at least an eighth.
fn lose_majority(cluster: &mut Cluster<'_>) -> Verdict {
    let members = cluster.shuffled_members();
    let fewest = (members.len() / 8).max(2);
    let survivors = fewest + cluster.rng.below((members.len() / 2).saturating_sub(fewest) + 1);
    let lost = &members[survivors..];
    lost.iter().for_each(|at| cluster.power_off(*at));

    let deadline = cluster.sim.now() + 2 * failure_time(cluster);
    let has_failed = |sim: &Sim, at, of| sim.status(at, of) == Status::Failed;
    lost.iter().try_for_each(|of| cluster.await_all(HUNG_FAILS, *of, deadline, has_failed))
}

/// The partition ends about when its smaller side declares the others dead. The larger side must not believe that.
fn split_briefly(cluster: &mut Cluster<'_>) -> Verdict {
    let members = cluster.shuffled_members();
    let count = 1 + cluster.rng.below((members.len() - 1) / 2);
    members[..count].iter().for_each(|at| cluster.cut_off(*at));
    cluster.run(failure_time(cluster) - 3 * SECOND)?;
    cluster.run_up_to(6 * SECOND)?;

    cluster.end_faults();
    cluster.run(10 * SECOND)
}

/// The servers behind a name lose power and return at new addresses, as pods do. They form a cluster of their own.
fn replace_seeds(cluster: &mut Cluster<'_>) -> Verdict {
    let members = cluster.shuffled_members();
    let count = 1 + cluster.rng.below((members.len() - 1).min(3));
    cluster.publish_seeds(&members[..count]);
    cluster.run(5 * SECOND)?;

    for seed in &members[..count] {
        cluster.power_off(*seed);
        cluster.retire(*seed);
    }
    cluster.run_up_to(30 * SECOND)?;
    let seeds: Vec<_> = (0..count).map(|_| cluster.add()).collect();
    cluster.publish_seeds(&seeds);

    // In one interval of twenty, no member of a large cluster looks up the name.
    await_agreement(cluster, 150 * SECOND)?;
    cluster.run(30 * SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs one step in clusters of these sizes, each with other names.
    #[track_caller]
    fn passes(step: Step, sizes: &[usize]) {
        for (seed, size) in (0..).zip(sizes) {
            let tracer = &mut |_, _: serfdom_sim::TraceEvent<'_>| {};
            let mut cluster = Cluster::new(seed, tracer);

            let verdict = start(&mut cluster, *size).and_then(|()| run_step(&mut cluster, step));

            assert_eq!(verdict, Ok(()), "seed {seed}, {size} nodes");
        }
    }

    #[test]
    fn one_bad_link_hides_no_message() {
        passes(cut_links, &[[3, 4, 33].as_slice(), &[6; 30], &[9; 5]].concat());
    }

    #[test]
    fn one_paused_member_hides_no_message() {
        passes(pause_members, &[[3, 4, 33].as_slice(), &[9; 20], &[17; 20]].concat());
    }

    #[test]
    fn restarted_node_runs_no_message_again() {
        passes(restart_quickly, &[3, 9, 12, 12, 33]);
    }

    #[test]
    fn restarted_member_of_another_program_gets_no_query_again() {
        passes(restart_other_program, &[3, 9, 12, 12, 33]);
    }

    #[test]
    fn stall_that_is_over_does_not_delay_a_failure() {
        passes(hang_after_a_stall, &[3, 9, 36]);
    }

    #[test]
    fn dead_and_hung_members_leave_under_a_quota() {
        passes(fail_under_a_quota, &[3, 9, 16, 16, 16, 36, 36, 36]);
    }

    #[test]
    fn starved_cluster_agrees_again() {
        passes(starve, &[3, 9, 33, 40]);
    }

    #[test]
    fn starvation_of_a_young_cluster_does_not_delay_a_later_failure() {
        assert_eq!(run(270_103_353, None).err(), None);
    }

    #[test]
    fn survivors_drop_a_lost_majority() {
        passes(lose_majority, &[5, 6, 6, 9, 9, 9, 16, 16, 40]);
    }

    #[test]
    fn lost_majority_fails_in_time_although_all_of_it_is_unreachable_at_once() {
        assert_eq!(run(20_270_106_134, None).err(), None);
    }

    #[test]
    fn lost_majority_fails_in_time_although_both_accusations_of_a_member_went_to_dead_hosts() {
        assert_eq!(run(20_270_111_154, None).err(), None);
    }

    #[test]
    fn survivor_that_hears_of_a_death_but_not_of_its_suspicion_believes_it_in_time() {
        for seed in [270_104_041, 270_105_019] {
            assert_eq!(run(seed, None).err(), None, "seed {seed}");
        }
    }

    #[test]
    fn smaller_side_of_a_short_partition_makes_no_member_of_the_larger_one_fail() {
        passes(split_briefly, &[[3; 10], [6; 10], [9; 10]].concat());
    }

    #[test]
    fn cluster_finds_seeds_that_return_at_new_addresses() {
        passes(replace_seeds, &[3, 3, 4, 5, 9, 17]);
    }

    #[test]
    fn stalled_seed_drops_abandoned_joins() {
        passes(abandon_joins, &[3, 9]);
    }

    #[test]
    fn node_without_a_member_list_notices_a_dead_peer() {
        passes(lose_peer_without_streams, &[3, 3, 4]);
    }
}
