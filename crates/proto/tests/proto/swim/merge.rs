//! Push/pull: how the state of a peer is merged, and what the local state contains.

use std::time::Duration;

use serfdom_proto::swim::{Command, Config, Outcome, State, StreamEvent, Topic};

use crate::swim::net::address;
use crate::swim::rig::{
    Decoded, NodeClaim, Notified, Reply, Rig, VERSIONS, dead, push_pull, rig_config, suspect,
};

fn config() -> Config {
    Config { push_pull_interval: Duration::ZERO, ..rig_config() }
}

#[test]
fn push_pull_merges_each_member_by_its_state() {
    let mut rig = Rig::among(6, config());
    rig.receive(&suspect("n2", 1, "x"));
    rig.quiet();
    let nodes = [
        NodeClaim::of(2, 2),
        NodeClaim::of(3, 1).state(State::Suspect),
        NodeClaim::of(4, 1).state(State::Dead),
        NodeClaim::of(5, 1).state(State::Left),
        NodeClaim { state: 9, ..NodeClaim::of(6, 5) },
        NodeClaim::of(7, 4),
        // Unknown nodes are added only if they are alive.
        NodeClaim::of(8, 4).state(State::Suspect),
        NodeClaim::of(9, 4).state(State::Dead),
        NodeClaim::of(10, 4).state(State::Left),
    ];
    rig.request(&push_pull(false, &nodes, b""));
    let states: Vec<State> = (2..8).map(|i| rig.state(&format!("n{i}"))).collect();
    let [alive, suspect, left] = [State::Alive, State::Suspect, State::Left];
    assert_eq!(states, [alive, suspect, suspect, left, alive, alive]);
    assert_eq!(rig.member("n6").incarnation, 1);
    assert!(!rig.has_member("n8") && !rig.has_member("n9") && !rig.has_member("n10"));
    assert_eq!(rig.above.notifications(), [Notified::Left("n5".into(), left), Notified::Joined("n7".into())]);
    let queued = rig.queued();
    let local = |s: &Decoded| matches!(s, Decoded::Suspect { from, .. } if from == "me");
    assert_eq!(queued.iter().filter(|s| local(s)).count(), 2, "in our own name: {queued:?}");
    assert!(queued.contains(&Decoded::Dead { inc: 1, node: "n5".into(), from: "n5".into() }));
}

#[test]
fn repeated_push_pull_reports_members_once() {
    let mut rig = Rig::new();
    let nodes = [NodeClaim::of(2, 1), NodeClaim::of(2, 1), NodeClaim::of(3, 1)];
    rig.quiet();
    rig.request(&push_pull(true, &nodes, b""));
    rig.request(&push_pull(true, &nodes, b""));
    let joined = Notified::RemoteState(Vec::new(), true);
    assert_eq!(
        rig.above.notifications(),
        [Notified::Joined("n2".into()), Notified::Joined("n3".into()), joined.clone(), joined]
    );
    let stats = rig.gossip.stats();
    assert_eq!((stats.push_pulls, stats.states_received, stats.states_sent), (2, 2, 2));
    let request = push_pull(true, &nodes, b"").len() as u64;
    // A label header may add some bytes.
    assert!((2 * request..2 * request + 8).contains(&stats.state_bytes_received));
}

#[test]
fn local_state_lists_all_members_with_their_states() {
    let mut rig = Rig::among(5, Config { meta: b"mine".to_vec(), ..config() });
    rig.receive(&NodeClaim::of(2, 7).meta(b"two").message());
    rig.receive(&suspect("n3", 1, "x"));
    rig.receive(&dead("n4", 1, "x"));
    rig.receive(&dead("n5", 1, "n5"));
    rig.above.layer().state = b"above".to_vec();
    for join in [true, false] {
        let Some(Reply::State { join: echoed, mut nodes, user }) = rig.request(&push_pull(join, &[], b""))
        else {
            panic!("no state")
        };
        assert_eq!((echoed, user.as_slice()), (join, &b"above"[..]));
        nodes.sort();
        let node = |name: &str, i, inc, state, meta: &[u8]| {
            (name.to_string(), address(i), inc, state, meta.to_vec(), VERSIONS.to_vec())
        };
        let want = [
            node("me", 1, 1, 0, b"mine"),
            node("n2", 2, 7, 0, b"two"),
            node("n3", 3, 1, 1, b""),
            node("n4", 4, 1, 2, b""),
            node("n5", 5, 1, 3, b""),
        ];
        assert_eq!(nodes, want);
    }
}

/// An empty user state is not delivered.
#[test]
fn user_state_is_delivered_after_members() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.request(&push_pull(true, &[NodeClaim::of(2, 1)], b"theirs"));
    assert_eq!(
        rig.above.notifications(),
        [Notified::Joined("n2".into()), Notified::RemoteState(b"theirs".to_vec(), true)]
    );
    rig.request(&push_pull(false, &[], b""));
    assert_eq!(rig.above.notifications(), []);
}

/// The reply contains the members from before the merge.
#[test]
fn push_pull_reply_omits_members_of_request() {
    let mut rig = Rig::new();
    let Some(Reply::State { nodes, .. }) = rig.request(&push_pull(true, &[NodeClaim::of(2, 1)], b"")) else {
        panic!()
    };
    assert_eq!(nodes.len(), 1);
}

/// Minimum, maximum and current versions of the local side and of the peer, and whether the two can merge.
#[test]
fn merge_requires_versions_that_all_members_support() {
    type Versions = [[u8; 3]];
    let cases: [(&Versions, &Versions, bool); 9] = [
        (&[[1, 5, 2]], &[[1, 5, 2]], true),
        (&[[1, 5, 2]], &[[1, 7, 2]], true),
        (&[[2, 5, 3]], &[[1, 3, 3]], true),
        // One side uses a version that the other one does not support.
        (&[[1, 3, 3]], &[[4, 6, 4]], false),
        (&[[1, 5, 5]], &[[1, 3, 2]], false),
        (&[[1, 2, 2]], &[[1, 5, 4]], false),
        // Neighbouring ranges overlap, but the outermost ones do not.
        (&[[1, 3, 3], [2, 4, 4]], &[[3, 5, 5]], false),
        (&[[1, 3, 3], [2, 4, 3]], &[[3, 5, 3], [1, 4, 3]], true),
        (&[[1, 5, 1], [1, 5, 5]], &[[1, 5, 3]], true),
    ];
    for (a, b, fits) in cases {
        for (local, remote) in [(a, b), (b, a)] {
            for delegate in [false, true] {
                let put = |v: &[u8; 3]| {
                    let [min, max, now] = *v;
                    if delegate { [1, 5, 2, min, max, now] } else { [min, max, now, 0, 0, 0] }
                };
                let mut config = config();
                if delegate {
                    config.delegate_versions = local[0];
                } else {
                    // Only the current version of the local node can be configured. The first entry of `ours`
                    // is therefore added as a further node, too.
                    config.protocol_version = local[0][2];
                }
                let mut rig = Rig::with(config);
                for (i, v) in local.iter().enumerate().skip(usize::from(delegate)) {
                    rig.receive(&NodeClaim::of(i + 10, 1).versions(&put(v)).message());
                }
                let known = rig.gossip.members().known();
                let mut all_nodes: Vec<[u8; 6]> = rig.gossip.members().iter().map(|m| m.versions).collect();
                all_nodes.extend(remote.iter().map(put));
                let verdict = compatible(&all_nodes);
                assert!(verdict == fits || !delegate, "the case itself: {local:?} {remote:?}");
                let alive_nodes: Vec<NodeClaim> = remote
                    .iter()
                    .enumerate()
                    .map(|(i, v)| NodeClaim::of(i + 20, 1).versions(&put(v)))
                    .collect();
                rig.forget();
                rig.request(&push_pull(true, &alive_nodes, b"state"));
                assert_eq!(rig.gossip.members().known() > known, verdict, "{local:?} {remote:?}");
                assert_eq!(rig.notices(Topic::PushPull).is_empty(), verdict);
                assert_eq!(rig.above.notifications().is_empty(), !verdict, "all or nothing");
            }
        }
    }
}

/// The rule in its simplest form: all members must support the current version of each member.
fn compatible(all: &[[u8; 6]]) -> bool {
    [0, 3].iter().all(|at| {
        let lowest = all.iter().map(|v| v[*at]).max().unwrap();
        let highest = all.iter().map(|v| v[at + 1]).min().unwrap();
        all.iter().all(|v| (lowest..=highest).contains(&v[at + 2]))
    })
}

/// The state of the node in this record does not matter.
#[test]
fn push_pull_with_record_without_versions_is_not_merged() {
    for state in [State::Alive, State::Dead] {
        let mut rig = Rig::new();
        let nodes = [NodeClaim::of(2, 1), NodeClaim::of(3, 1).versions(&[]).state(state)];
        assert!(
            rig.request(&push_pull(false, &nodes, b"")).is_some(),
            "the peer gets the local state nevertheless"
        );
        assert!(!rig.has_member("n2"));
        assert!(rig.notices(Topic::PushPull)[0].contains("n3"));
    }
}

/// Dead and suspected members do not narrow the common range, but their current version must be in it.
#[test]
fn only_alive_members_determine_version_range() {
    let mut rig = Rig::new();
    rig.request(&push_pull(
        false,
        &[NodeClaim::of(2, 1), NodeClaim::of(3, 1).versions(&[2, 2, 2, 0, 0, 0]).state(State::Dead)],
        b"",
    ));
    assert!(rig.has_member("n2"));
    let mut rig = Rig::new();
    rig.request(&push_pull(
        false,
        &[NodeClaim::of(2, 1), NodeClaim::of(3, 1).versions(&[1, 9, 9, 0, 0, 0]).state(State::Dead)],
        b"",
    ));
    assert!(!rig.has_member("n2"));
}

#[test]
fn dead_member_in_local_state_does_not_narrow_version_range() {
    let mut rig = Rig::new();
    rig.receive(&NodeClaim::of(9, 1).versions(&[2, 2, 2, 0, 0, 0]).message());
    rig.receive(&dead("n9", 1, "x"));
    rig.request(&push_pull(false, &[NodeClaim::of(2, 1).versions(&[1, 5, 3, 0, 0, 0])], b""));
    assert!(rig.has_member("n2"));
}

/// The merge policy is called only for joins.
#[test]
fn join_rejected_by_merge_policy_changes_nothing() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.above.layer().refuse_merge = Some("we are full".into());
    let nodes = [NodeClaim::of(2, 1), NodeClaim::of(3, 1).state(State::Left)];
    rig.request(&push_pull(true, &nodes, b"state"));
    assert_eq!((rig.above.notifications(), rig.gossip.members().known()), (vec![], 1));
    assert!(rig.notices(Topic::PushPull)[0].contains("we are full"));
    assert_eq!(rig.above.layer().merge_checks, [2]);
    rig.request(&push_pull(false, &nodes, b""));
    assert!(rig.has_member("n2"), "a periodic exchange is not asked about");
}

/// The joining node calls its own policy, even if the reply is not marked as a join.
#[test]
fn merge_policy_applies_to_reply_without_join_flag() {
    let mut rig = Rig::new();
    rig.quiet();
    rig.above.layer().refuse_merge = Some("not those".into());
    let peers = vec![rig.unnamed_peer(2)];
    let id = rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Connected);
    rig.stream(stream, StreamEvent::Data(&push_pull(false, &[NodeClaim::of(2, 1)], b"s")));
    let Some(Outcome::Joined { contacted, failed }) = rig.outcome(id) else { panic!("not answered") };
    assert!(contacted.is_empty() && failed[0].1.to_string().contains("not those"), "{failed:?}");
    assert!(!rig.has_member("n2"));
    // The delegate gets the state marked as a join.
    rig.above.layer().refuse_merge = None;
    let peers = vec![rig.unnamed_peer(2)];
    rig.forget();
    rig.command(|id| Command::Join { id, peers });
    let (stream, _) = rig.dialled()[0];
    rig.stream(stream, StreamEvent::Connected);
    rig.stream(stream, StreamEvent::Data(&push_pull(false, &[NodeClaim::of(2, 1)], b"s")));
    assert!(rig.above.notifications().contains(&Notified::RemoteState(b"s".to_vec(), true)));
}

/// Nodes that start at the same time must not send all their push/pulls at the same time.
#[test]
fn first_push_pull_has_random_delay() {
    let firsts: std::collections::BTreeSet<_> = (0..8)
        .map(|i| {
            let mut rig = Rig::seeded(Config { probe_interval: Duration::ZERO, ..rig_config() }, i);
            rig.receive(&NodeClaim::of(2, 1).message());
            rig.quiet();
            let first = rig.due().expect("an exchange").since(rig.now);
            assert!((Duration::from_secs(30)..Duration::from_secs(60)).contains(&first), "{first:?}");
            first
        })
        .collect();
    assert_eq!(firsts.len(), 8);
}

#[test]
fn push_pull_repeats_with_random_alive_member() {
    let config = Config {
        push_pull_interval: Duration::from_secs(30),
        probe_interval: Duration::ZERO,
        ..rig_config()
    };
    let mut rig = Rig::among(5, config);
    rig.receive(&dead("n2", 1, "x"));
    rig.receive(&suspect("n3", 1, "x"));
    // The joins are followed by a push/pull of their own.
    rig.pass(Duration::from_secs(1));
    let mut times = Vec::new();
    let mut whom = Vec::new();
    while times.len() < 8 {
        rig.actions.clear();
        let due = rig.due().expect("there is always a next one");
        rig.pass(due.since(rig.now));
        if let [(id, to)] = &rig.dialled()[..] {
            times.push(rig.now);
            whom.push(to.clone());
            let id = *id;
            rig.stream(id, StreamEvent::Failed("no".into()));
        }
    }
    assert!(times.windows(2).all(|w| w[1].since(w[0]) == Duration::from_secs(30)), "{times:?}");
    whom.sort();
    whom.dedup();
    assert_eq!(whom, [address(4), address(5)]);
    assert!(!rig.notices(Topic::PushPull).is_empty() || rig.gossip.stats().notices_suppressed > 0);
}
