//! The rates and limits of the contacts. `crates/sim/tests` runs them in clusters.

use alloc::format;
use alloc::vec::Vec;
use core::time::Duration;

use super::calls::{Contacts, ROUND, Step};
use super::contact::{ContactReason, HALF_LIFE, HALVINGS_MAX, SEED_PING_TIME};
use super::list::{MEMBER_LEN_MAX, MEMBER_PINGS_MAX, MISSING_MAX};
use super::surroundings::{MemberList, Occupant, Others, Surroundings};
use crate::swim::exchange_error::ExchangeError;
use crate::swim::fixtures::{address, identity};
use crate::swim::identity::{Address, Name, Peer};
use crate::swim::rng::Rng;
use crate::swim::seeds::{SeedCommand, SeedEvent, SeedOrigin, SeedPurpose, SeedSettings, SeedState};
use crate::swim::time::Instant;

const INTERVAL: Duration = Duration::from_secs(30);

/// A cluster of this many members, of which those at the addresses are named.
struct Cluster(usize, Vec<Address>);

impl MemberList for Cluster {
    fn present(&self) -> usize {
        self.0
    }

    fn others(&self) -> Others {
        Others::of(self.0, 0, 0)
    }

    fn occupant(&self, addr: &Address) -> Occupant {
        if self.1.contains(addr) { Occupant::Present } else { Occupant::None }
    }
}

struct Node {
    contacts: Contacts,
    cluster: Cluster,
    /// The kind of the entries in its join list.
    origin: SeedOrigin,
    now: Instant,
    rng: Rng,
}

impl Node {
    fn among(present: usize) -> Self {
        let contacts = Contacts::new(INTERVAL, Duration::MAX);
        Self {
            contacts,
            cluster: Cluster(present, Vec::new()),
            origin: SeedOrigin::Names,
            now: Instant::ZERO,
            rng: Rng::from_seed([1; 32]),
        }
    }

    fn lose(&mut self, number: usize) -> Name {
        let name = format!("n{number}").as_str().into();
        self.contacts.member_lost(
            self.now,
            &name,
            &Address::new(&[10, 0, 0, 1], number as u16),
            ContactReason::Failed,
        );
        name
    }

    fn with<T>(&mut self, call: impl FnOnce(&mut Contacts, &mut Surroundings<'_>) -> T) -> T {
        call(
            &mut self.contacts,
            &mut Surroundings { now: self.now, rng: &mut self.rng, members: &self.cluster },
        )
    }

    fn command(&mut self, command: SeedCommand) {
        self.with(|contacts, cx| contacts.command(cx, 1, command));
    }

    fn find(&mut self, origin: SeedOrigin, host: u8, state: SeedState) {
        let seed = (origin == self.origin).then(|| (Peer { addr: address(host), name: None }, state));
        let seeds = seed.into_iter().collect();
        self.command(SeedCommand::Found { origin, seeds, has_failed_lookup: false });
    }

    /// Follows a list whose first attempt finds one address in this state.
    fn follow(&mut self, origin: SeedOrigin, state: SeedState) {
        self.origin = origin;
        self.command(SeedCommand::Follow(SeedSettings::new(SeedPurpose::Join, INTERVAL)));
        assert_eq!(self.run(Duration::ZERO), [Step::Report(1, SeedEvent::Attempt { is_first: true })]);

        self.find(origin, 9, state);
        self.command(SeedCommand::Attempted { has_answer: true });
        assert_eq!(self.contacts.take_step(), Some(Step::Report(1, SeedEvent::Joined)));
    }

    /// The steps in this time. No call is answered, and each lookup finds the address of [`Self::follow`].
    fn run(&mut self, time: Duration) -> Vec<Step> {
        let end = self.now + time;
        let mut steps = Vec::new();
        loop {
            self.with(|contacts, cx| contacts.advance(cx));
            while let Some(step) = self.contacts.take_step() {
                if let Step::JoinSeeds { list, .. } = step {
                    self.with(|contacts, cx| contacts.seeds_called(cx, list, Vec::new(), Vec::new()));
                }
                if let Step::Report(_, SeedEvent::LookUp(origin)) = step {
                    self.find(origin, 9, SeedState::Untried);
                }
                steps.push(step);
            }

            match self.contacts.next_deadline() {
                Some(due) if due <= end => self.now = due.max(self.now),
                _ => break,
            }
        }
        self.now = end;
        steps
    }

    /// The numbers of pings and of push/pulls in this time.
    fn calls(&mut self, time: Duration) -> (usize, usize) {
        let steps = self.run(time);
        let pings = steps.iter().filter(|step| matches!(step, Step::Ping(_))).count();
        let lookups =
            steps.iter().filter(|step| matches!(step, Step::Report(_, SeedEvent::LookUp(_)))).count();
        let push_pulls = steps.len() - pings - lookups;

        assert!(lookups as u32 * INTERVAL <= time + INTERVAL, "{lookups} lookups in {time:?}");
        (pings, push_pulls)
    }
}

#[test]
fn pings_fall_with_the_size_of_the_cluster_and_with_time() {
    let mut small = Node::among(3);
    small.lose(1);
    assert_eq!(small.calls(100 * ROUND).0, 100);

    let mut large = Node::among(10);
    large.lose(1);
    assert!((150..210).contains(&large.calls(HALF_LIFE).0));
    assert!((65..115).contains(&large.calls(HALF_LIFE).0));

    small.run(HALVINGS_MAX * HALF_LIFE);
    assert_eq!(small.calls(10 * INTERVAL).0, 0);
}

#[test]
fn silent_member_is_pinged_in_each_round_whatever_the_size_of_the_cluster() {
    let mut node = Node::among(1000);
    let name = node.lose(1);

    node.contacts.set_silent(&name, true);
    assert_eq!(node.calls(20 * ROUND).0, 20);

    node.contacts.set_silent(&name, false);
    assert!(node.calls(20 * ROUND).0 < 3);
}

#[test]
fn pings_of_one_node_are_limited() {
    let mut node = Node::among(1);
    (0..1000).for_each(|number| _ = node.lose(number));

    assert_eq!(node.calls(10 * ROUND).0, 10 * MEMBER_PINGS_MAX);
}

#[test]
fn member_that_answers_but_does_not_return_is_given_up() {
    let mut node = Node::among(1);
    node.lose(1);

    let mut push_pulls = 0;
    for _ in 0..500 {
        for step in node.run(ROUND) {
            let Step::Ping(callee) = step else { continue };
            node.contacts.answered(node.now, callee);
            push_pulls += u32::from(node.contacts.take_step().is_some());
        }
    }

    assert_eq!(push_pulls, HALVINGS_MAX);
}

#[test]
fn address_that_another_node_has_taken_over_is_not_pinged() {
    let addr = Address::new(&[10, 0, 0, 1], 1);
    let mut by_member = Node::among(2);
    by_member.lose(1);
    by_member.cluster.1.push(addr.clone());

    let mut by_stranger = Node::among(2);
    let name = by_stranger.lose(1);
    by_stranger.contacts.push_pull_failed(&[(addr, ExchangeError::OtherNode(name))]);

    assert_eq!([by_member.calls(INTERVAL).0, by_stranger.calls(INTERVAL).0], [0, 0]);
}

#[test]
fn wrong_name_at_an_address_does_not_end_the_pings_to_another_one() {
    let mut node = Node::among(1);
    node.lose(1);

    let addr = Address::new(&[10, 0, 0, 1], 1);
    node.contacts.push_pull_failed(&[(addr, ExchangeError::OtherNode("former".into()))]);

    assert!(node.calls(INTERVAL).0 > 0);
}

#[test]
fn oldest_missing_member_is_dropped_at_the_limit() {
    let mut node = Node::among(1);
    for number in 0..=MISSING_MAX {
        node.now += ROUND;
        let name = node.lose(number);
        node.contacts.member_missing(&name);
        node.contacts.member_missing(&name);
    }

    let missing: Vec<_> = node.contacts.members(ContactReason::Missing).map(Peer::name).collect();
    assert_eq!((missing.len(), missing.contains(&&b"n0"[..])), (MISSING_MAX, false));
}

#[test]
fn oversized_and_empty_names_are_neither_pinged_nor_kept() {
    let mut node = Node::among(1);
    for name in [&[b'n'; MEMBER_LEN_MAX][..], b""].map(Name::from) {
        node.contacts.member_lost(node.now, &name, &address(2), ContactReason::Failed);
        assert_eq!(node.calls(INTERVAL), (0, 1));
        node.contacts.member_missing(&name);
    }

    assert_eq!(node.calls(10 * INTERVAL), (0, 0));
}

#[test]
fn every_missing_member_is_called_and_the_newest_most_often() {
    let mut node = Node::among(1);
    for number in 0..10 {
        node.now += ROUND;
        let name = node.lose(number);
        node.contacts.member_missing(&name);
    }

    let mut called = [0; 10];
    for step in node.run(10_000 * INTERVAL) {
        if let Step::Reconnect { peer, .. } = step {
            called[usize::from(peer.addr.port)] += 1;
        }
    }

    assert!(called[0] > 50 && called[9] > 2000, "{called:?}");
}

#[test]
fn each_kind_of_seed_is_called_at_its_rate() {
    for (origin, state, is_pinged, push_pulls) in [
        (SeedOrigin::Names, SeedState::Down, true, 10),
        (SeedOrigin::Names, SeedState::Rejecting, false, 10),
        (SeedOrigin::Names, SeedState::Answered, false, 0),
        (SeedOrigin::Sources, SeedState::Down, true, 0),
    ] {
        let mut node = Node::among(2);
        node.follow(origin, state);

        assert_eq!(node.calls(SEED_PING_TIME).0 > 1000, is_pinged, "{origin:?} {state:?}");
        assert_eq!(node.calls(10 * INTERVAL), (0, push_pulls), "{origin:?} {state:?}");
    }
}

#[test]
fn seed_is_pinged_by_name_after_its_leave_until_it_is_back() {
    let mut node = Node::among(2);
    node.follow(SeedOrigin::Names, SeedState::Answered);
    assert_eq!(node.calls(INTERVAL), (0, 0));

    node.contacts.member_left(node.now, &identity(9));
    let [Step::Ping(callee)] = &node.run(ROUND)[..] else { panic!("not one ping") };
    assert_eq!(callee.peer.name(), b"n9");

    // It still answers while it leaves.
    for _ in 0..2 * HALVINGS_MAX {
        node.contacts.answered(node.now, callee.clone());
        assert!(matches!(node.contacts.take_step(), Some(Step::JoinSeeds { .. })));
        node.with(|contacts, cx| contacts.seeds_called(cx, 1, [address(9)].into(), Vec::new()));
    }
    assert_eq!(node.calls(10 * ROUND), (10, 0));

    node.contacts.member_alive(&identity(9));
    assert_eq!(node.calls(INTERVAL), (0, 0));
}

#[test]
fn ack_of_a_seed_brings_only_one_first_attempt_forward() {
    let mut node = Node::among(1);
    node.command(SeedCommand::Follow(SeedSettings::new(SeedPurpose::Join, INTERVAL)));

    let mut attempts = 0;
    for _ in 0..20 {
        for step in node.run(ROUND) {
            match step {
                Step::Ping(callee) => node.contacts.answered(node.now, callee),
                Step::Report(_, SeedEvent::Attempt { .. }) => {
                    attempts += 1;
                    node.find(SeedOrigin::Names, 9, SeedState::Down);
                    node.command(SeedCommand::Attempted { has_answer: false });
                }
                _ => {}
            }
        }
    }

    assert_eq!(attempts, 2);
}

#[test]
fn forgotten_list_is_not_called() {
    let mut node = Node::among(2);
    node.follow(SeedOrigin::Names, SeedState::Down);

    node.command(SeedCommand::Forget);

    assert_eq!(node.calls(10 * INTERVAL), (0, 0));
    assert_eq!(node.contacts.next_deadline(), None);
}

#[test]
fn seed_gets_no_pings_while_a_join_waits_for_it() {
    let mut node = Node::among(1);
    node.command(SeedCommand::Follow(SeedSettings::new(SeedPurpose::Join, INTERVAL)));
    assert_eq!(node.run(Duration::ZERO), [Step::Report(1, SeedEvent::Attempt { is_first: true })]);
    node.find(SeedOrigin::Names, 9, SeedState::Untried);
    assert_eq!(node.calls(10 * ROUND).0, 0);

    node.command(SeedCommand::Attempted { has_answer: false });

    assert_eq!(node.calls(Duration::ZERO).0, 1);
}
