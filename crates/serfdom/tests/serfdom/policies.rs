//! Policies of the program, tested with real sockets.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serfdom::{
    Address, Config, Error, JoinFailure, Member, PingPolicy, Policies, Refusal, Serf, StartError, Status,
    Tags,
};

use crate::cluster::{addr, becomes, config, start};
use crate::{on_both, until, within};

fn with(name: &str, bind: &str, policies: Policies) -> Config {
    crate::changed(config(name, bind), |c| c.policies = policies)
}

fn tagged(name: &str, bind: &str, key: &str) -> Config {
    crate::changed(config(name, bind), |c| c.tags = Tags::from([(key.to_owned(), "x".to_owned())]))
}

fn nobody_banned(members: &[Member]) -> Result<(), Refusal> {
    match members.iter().find(|member| member.tags().contains_key("banned")) {
        Some(banned) => Err(Refusal(format!("{} is banned", banned.name))),
        None => Ok(()),
    }
}

/// A closure is enough as a policy, and unset policies keep their default.
#[test]
fn merge_policy_cancels_join() {
    on_both(async || {
        let policies = Policies { merge: Some(Arc::new(nobody_banned)), ..Policies::default() };
        let (strict, _) = Serf::start(with("strict", "127.0.0.1:0", policies)).await.unwrap();
        let (banned, _) = Serf::start(tagged("banned", "127.0.0.2:0", "banned")).await.unwrap();
        let error = within(strict.join([addr(&banned)])).await.unwrap_err();
        let Error::NotJoined(failures) = error else { panic!("{error}") };
        let [JoinFailure::Contact { reason, .. }] = &failures.0[..] else { panic!("{failures}") };
        assert!(reason.to_string().contains("banned is banned"), "{reason}");
        assert_eq!(strict.members().len(), 1);

        let other = start("other", "127.0.0.3:0").await;
        within(other.join([addr(&strict)])).await.unwrap();
        becomes(&strict, "other", Some(Status::Alive)).await;
        assert!(strict.stats().serf.refused_claims > 0);
    });
}

#[test]
fn alive_policy_hides_member_only_from_its_own_node() {
    on_both(async || {
        let alive = |member: &Member| nobody_banned(std::slice::from_ref(member));
        let policies = Policies { alive: Some(Arc::new(alive)), ..Policies::default() };
        let (choosy, _) = Serf::start(with("choosy", "127.0.0.1:0", policies)).await.unwrap();
        let (banned, _) = Serf::start(tagged("banned", "127.0.0.2:0", "banned")).await.unwrap();
        let other = start("other", "127.0.0.3:0").await;
        within(other.join([addr(&banned)])).await.unwrap();
        // The join succeeds, since the policy rejects only one member of the list.
        within(choosy.join([addr(&other)])).await.unwrap();
        becomes(&banned, "choosy", Some(Status::Alive)).await;
        let names: Vec<_> = choosy.members().iter().map(|m| m.name.to_string()).collect();
        assert_eq!(names, ["choosy", "other"]);
    });
}

#[test]
fn reap_policy_sets_time_per_member() {
    on_both(async || {
        let policies =
            Policies {
                reap: Some(Arc::new(|member: &Member, default: Duration| {
                    if member.tags().contains_key("spare") { Duration::ZERO } else { default }
                })),
                ..Policies::default()
            };
        let mut keeper = with("a", "127.0.0.1:0", policies);
        keeper.reap_interval = Duration::from_millis(50);
        let (keeper, _) = Serf::start(keeper).await.unwrap();
        let (spare, _) = Serf::start(tagged("spare", "127.0.0.2:0", "spare")).await.unwrap();
        let dear = start("dear", "127.0.0.3:0").await;
        for node in [&spare, &dear] {
            within(node.join([addr(&keeper)])).await.unwrap();
            becomes(&keeper, node.name().to_string().as_str(), Some(Status::Alive)).await;
        }
        for node in [&dear, &spare] {
            within(node.leave()).await.unwrap();
        }
        becomes(&keeper, "spare", None).await;
        becomes(&keeper, "dear", Some(Status::Left)).await;
    });
}

#[test]
fn conflict_policy_receives_member_and_claimant() {
    on_both(async || {
        let told = Arc::new(Mutex::new(Vec::new()));
        let tell = told.clone();
        let conflict = move |member: &Member, claimant: &Address, default: bool| {
            tell.lock().unwrap().push((member.name.to_string(), claimant.clone(), default));
            false
        };
        let policies = Policies { conflict: Some(Arc::new(conflict)), ..Policies::default() };
        let (first, _) = Serf::start(with("twin", "127.0.0.1:0", policies)).await.unwrap();
        let second = start("twin", "127.0.0.2:0").await;
        drop(within(second.join([addr(&first)])).await);
        until(|| !told.lock().unwrap().is_empty()).await;
        let told = told.lock().unwrap();
        assert_eq!(told[0], ("twin".to_owned(), second.advertise_addr().clone(), true));
    });
}

/// Sends a number with each ack, and stores the numbers received from peers.
struct Load {
    ours: u8,
    theirs: Mutex<Vec<(String, Vec<u8>)>>,
}

impl Load {
    fn new(ours: u8) -> Arc<Self> {
        Arc::new(Self { ours, theirs: Mutex::default() })
    }

    async fn hears(&self, name: &str, payload: &[u8]) {
        until(|| self.theirs.lock().unwrap().iter().any(|(n, p)| n == name && p == payload)).await;
    }
}

impl PingPolicy for Load {
    fn payload(&self, out: &mut Vec<u8>) {
        out.push(self.ours);
    }

    fn answered(&self, member: &Member, rtt: Duration, payload: &[u8]) {
        let _ = rtt;
        self.theirs.lock().unwrap().push((member.name.to_string(), payload.to_vec()));
    }
}

/// A configuration with frequent probes, and with a suspicion timeout longer than any test.
fn probing(name: &str, bind: &str, load: &Arc<Load>) -> Config {
    let policies = Policies { ping: Some(load.clone()), ..Policies::default() };
    let mut config = with(name, bind, policies);
    config.gossip.probe_interval = Duration::from_millis(20);
    config.gossip.probe_timeout = Duration::from_millis(15);
    config.gossip.suspicion_mult = 10_000;
    config
}

#[test]
fn ack_payload_is_delivered_and_coordinates_still_work() {
    on_both(async || {
        let (load_a, load_b) = (Load::new(7), Load::new(8));
        let (a, _) = Serf::start(probing("a", "127.0.0.1:0", &load_a)).await.unwrap();
        let (b, _) = Serf::start(probing("b", "127.0.0.2:0", &load_b)).await.unwrap();
        // This node sends no payload.
        let c = start("c", "127.0.0.3:0").await;
        for node in [&b, &c] {
            within(node.join([addr(&a)])).await.unwrap();
        }
        within(load_a.hears("b", &[8])).await;
        within(load_b.hears("a", &[7])).await;
        within(load_a.hears("c", &[])).await;
        assert!(a.cached_coordinate("b").is_some());
        assert!(a.cached_coordinate("c").is_some());
        assert_eq!(a.stats().serf.rejected_coordinates, 0);
    });
}

#[test]
fn ping_policy_without_coordinates_is_rejected() {
    on_both(async || {
        let mut config = probing("a", "127.0.0.1:0", &Load::new(1));
        config.disable_coordinates = true;
        let error = Serf::start(config).await.unwrap_err();
        assert!(matches!(error, StartError::Config(serfdom::ConfigError::PingPolicy)), "{error}");
    });
}

#[test]
fn all_policies_can_be_combined() {
    on_both(async || {
        let policies = Policies {
            merge: Some(Arc::new(nobody_banned)),
            alive: Some(Arc::new(|_: &Member| Ok(()))),
            reap: Some(Arc::new(|_: &Member, default: Duration| default)),
            conflict: Some(Arc::new(|_: &Member, _: &Address, default: bool| default)),
            ping: Some(Load::new(1)),
            ..Policies::default()
        };
        let (a, _) = Serf::start(with("a", "127.0.0.1:0", policies.clone())).await.unwrap();
        let (b, _) = Serf::start(with("b", "127.0.0.2:0", policies)).await.unwrap();
        within(b.join([addr(&a)])).await.unwrap();
        becomes(&a, "b", Some(Status::Alive)).await;
    });
}

#[test]
fn stopped_node_tells_a_panic_in_a_policy_from_a_shutdown() {
    on_both(async || {
        let merge = |members: &[Member]| {
            assert!(members.iter().all(|member| member.name != "other"), "this policy panics");
            nobody_banned(members)
        };
        let policies = Policies { merge: Some(Arc::new(merge)), ..Policies::default() };
        let (faulty, _) = Serf::start(with("faulty", "127.0.0.1:0", policies)).await.unwrap();
        let other = start("other", "127.0.0.2:0").await;

        within(faulty.join([addr(&other)])).await.unwrap_err();
        within(faulty.closed()).await;
        other.shutdown().await;
        let reasons = [faulty.close_reason(), other.close_reason()];
        assert_eq!(reasons, [Some(serfdom::CloseReason::Panicked), Some(serfdom::CloseReason::Shutdown)]);
    });
}
