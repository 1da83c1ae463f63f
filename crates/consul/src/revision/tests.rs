use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Comparison::{Conflicting, Current, Outdated};
use super::*;

const FLOOR: u64 = 30_000_000;

/// One result at one agent, whose clock stands still.
#[derive(Default)]
struct Agent(Option<Revision>);

impl Agent {
    fn revise(&mut self, content: u64, known: u64) -> &mut Revision {
        let basis = Basis { previous: self.0.take(), floor: FLOOR, known };
        self.0.insert(basis.revise(Hashes { content, writes: 0 }))
    }

    /// Sends the index of a client, and replaces it with that of the response.
    fn ask(&mut self, content: u64, known: &mut u64) -> Comparison {
        let revision = self.revise(content, *known);
        let comparison = revision.compare(*known);
        *known = revision.header(*known);
        comparison
    }
}

#[test]
fn own_index_is_outdated_by_a_result_with_the_same_fingerprint() {
    let (mut agent, mut known) = (Agent::default(), 0);
    agent.ask(7, &mut known);
    assert_eq!(agent.ask(7 + FINGERPRINTS, &mut known), Outdated);

    agent.revise(8, 0);
    assert_eq!(agent.ask(7 + FINGERPRINTS, &mut known), Outdated);
    assert_eq!(agent.ask(7 + FINGERPRINTS, &mut known), Current);
}

#[test]
fn new_run_ends_the_wait_with_a_higher_index_despite_the_same_fingerprint() {
    let known = Agent::default().revise(7, 0).index();
    assert!(Agent::default().revise(7 + FINGERPRINTS, known).header(known) > known);
}

#[test]
fn watch_sees_each_change_and_comes_to_wait_among_agents_that_lag_and_restart() {
    for seed in 0..200 {
        let mut numbers = (0_u64..).map(|count| xxh3_64_with_seed(&count.to_le_bytes(), seed));
        let mut below = |end: u64| numbers.next().expect("it is endless") % end;
        let mut agents: [Agent; 3] = Default::default();
        let (mut known, mut seen) = (0, None);

        for _ in 0..200 {
            let (agent, content) = (&mut agents[below(3) as usize], below(4) * 1000);
            match below(8) {
                0 => *agent = Agent::default(),
                1..4 => assert!(agent.revise(content, 0).index() > FLOOR),
                _ => {
                    let before = known;
                    let comparison = agent.ask(content, &mut known);
                    assert!((before..=INDEX_MAX).contains(&known), "seed {seed}");
                    if seen.replace(content) != Some(content) {
                        assert!(comparison != Current && known > before, "seed {seed}");
                    }
                }
            }
        }

        for agent in &mut agents {
            agent.ask(1000, &mut known);
        }
        let settled = known;
        for agent in &mut agents {
            assert_eq!((agent.ask(1000, &mut known), known), (Current, settled), "seed {seed}");
        }
    }
}

#[test]
fn agents_with_different_results_report_the_conflict() {
    let (mut first, mut second, mut known) = (Agent::default(), Agent::default(), 0);
    let rounds: Vec<_> = (0..5).map(|_| [first.ask(1, &mut known), second.ask(2, &mut known)]).collect();
    assert_eq!((rounds[1], rounds[4]), ([Outdated; 2], [Conflicting; 2]));

    assert_eq!(first.ask(1, &mut 0), Outdated);
    assert_eq!(first.ask(2, &mut known), Current);
}

#[test]
fn watch_with_an_index_in_milliseconds_meets_the_conflict_too() {
    let (mut first, mut second, mut known) = (Agent::default(), Agent::default(), 1_798_470_758_050);
    let rounds: Vec<_> = (0..5).map(|_| [first.ask(1, &mut known), second.ask(2, &mut known)]).collect();
    assert!(rounds[4].contains(&Conflicting), "{rounds:?}");
}

#[test]
fn index_in_milliseconds_or_nanoseconds_rises_and_does_not_affect_other_clients() {
    for start in [1_798_000_000_000, 1_798_000_000_000_000_000, INDEX_MAX] {
        let (mut agent, mut known) = (Agent::default(), start);
        for content in [3, 2, 1] {
            let before = known;
            assert_eq!([agent.ask(content, &mut known), agent.ask(content, &mut known)], [Outdated, Current]);
            assert!(known > before);
        }
        assert!(agent.revise(1, 0).header(0) <= FLOOR + 3 * FINGERPRINTS);
    }
    assert!(Agent::default().revise(1, u64::MAX).header(u64::MAX) <= INDEX_MAX);
}

#[test]
fn index_starts_again_at_its_limit_while_the_header_of_a_watch_rises() {
    let (mut agent, mut known) = (Agent::default(), RAISE_MAX - 1);
    for content in (0..20_000).rev() {
        let before = known;
        assert_eq!([agent.ask(content, &mut known), agent.ask(content, &mut known)], [Outdated, Current]);
        assert!(known > before && agent.revise(content, 0).header(0) <= INDEX_MAX);
    }
    assert!(known > INDEX_MAX);
}

#[test]
fn highest_index_of_the_keys_is_that_of_the_result() {
    let mut agent = Agent::default();
    let mut number = |content, ids: &[u64]| {
        let revision = agent.revise(content, 0);
        (revision.index(), revision.number_items(ids, ids.len() - 1))
    };

    let (first, _) = number(1, &[30, 20]);
    let (added, indexes) = number(2, &[30, 20, 10]);
    assert_eq!(indexes, [first, first, added]);
    let (deleted, indexes) = number(3, &[30, 20]);
    assert_eq!(indexes, [first, deleted]);
}
