use std::collections::BTreeMap;

use super::*;

/// The shared values of the service `web`, and its announcements.
#[derive(Default)]
struct Store {
    values: BTreeMap<String, Vec<u8>>,
    announced: Vec<Deployment>,
}

impl Store {
    fn after(versions: &[&str]) -> Self {
        let mut store = Self::default();
        for version in versions {
            let intent = store.deploy(version);
            store.finish(&intent);
        }
        store
    }

    fn read(&self) -> (Plan, Option<Intent>) {
        let values = || self.values.iter().map(|(key, bytes)| (key.as_str(), &bytes[..]));
        (read_plans(values()).remove("web").unwrap_or_default(), read_intents(values()).remove("web"))
    }

    fn with_state<T>(&self, read: impl FnOnce(ServiceState<'_>) -> T) -> T {
        let (plan, intent) = self.read();
        read(ServiceState {
            plan: &plan,
            intent: intent.as_ref(),
            deployments: self.announced.iter().collect(),
        })
    }

    fn begin(&mut self, intent: Intent) -> Intent {
        let (plan, stored) = self.read();
        self.values.extend(intent.writes("web", &plan, stored.as_ref()).expect("it is the latest"));
        intent
    }

    /// The clock stands still, which is the hardest case for the orders.
    fn deploy(&mut self, version: &str) -> Intent {
        self.begin(self.with_state(|state| state.deploy(version, false, 0)))
    }

    fn roll_back(&mut self) -> Intent {
        self.begin(
            self.with_state(|state| state.roll_back(&state.deployments, false, 0)).expect("it has a target"),
        )
    }

    fn finish(&mut self, intent: &Intent) {
        let value = self.read().0.finish(&intent.release, false).expect("it is the latest");
        self.values.insert(release_key("web"), value);
    }

    fn version(&self) -> String {
        self.with_state(|state| state.version().unwrap_or_default().to_owned())
    }
}

#[test]
fn rollback_keeps_its_target_until_it_has_finished() {
    for (unfinished, target) in [(None, "v1"), (Some("v3"), "v2"), (Some("v1"), "v2")] {
        let mut store = Store::after(&["v1", "v2"]);
        unfinished.map(|version| store.deploy(version));

        for _ in 0..3 {
            assert_eq!([store.roll_back().release.version, store.version()], [target; 2], "{unfinished:?}");
            assert!(!store.with_state(|state| state.is_rolled_back()));
        }
    }
}

#[test]
fn rollback_whose_second_write_was_lost_keeps_its_target() {
    let mut store = Store::after(&["v1", "v2"]);
    let before = store.values[&release_key("web")].clone();
    store.roll_back();
    store.values.insert(release_key("web"), before);

    assert_eq!(store.roll_back().release.version, "v1");
}

#[test]
fn catching_up_with_a_rollback_does_not_let_a_second_one_through() {
    let mut store = Store::after(&["v1", "v2"]);
    let rollback = store.roll_back();
    store.finish(&rollback);

    let catch_up = store.deploy("v1");
    store.finish(&catch_up);

    assert_eq!(catch_up.kind, Kind::CatchUp);
    assert!(store.with_state(|state| state.undoes_rollback(&state.go_back("v2", false, 0))));
}

#[test]
fn finished_rollback_is_undone_by_the_next_but_a_second_try_is_no_rollback() {
    let mut store = Store::after(&["v1", "v2"]);
    let rollback = store.roll_back();
    store.finish(&rollback);
    assert!(store.with_state(|state| state.is_rolled_back()));
    assert_eq!(
        store.with_state(|state| state.roll_back(&state.deployments, false, 0)).map(|it| it.name()),
        Ok("rollback to v2".into())
    );

    assert_eq!(store.deploy("v2").kind, Kind::Forward);
    assert_eq!(store.roll_back().release.version, "v1");
}

#[test]
fn only_a_rollback_that_has_finished_everywhere_would_be_undone_by_a_repetition() {
    let would_undo = |store: &Store| {
        store.with_state(|state| {
            let intent = state.roll_back(&state.deployments, false, 0).expect("it has a target");
            state.undoes_rollback(&intent)
        })
    };
    let mut store = Store::after(&["v1", "v2"]);
    assert!(!would_undo(&store));

    let rollback = store.roll_back();
    assert!(!would_undo(&store), "it is unfinished");
    store.finish(&rollback);
    assert!(would_undo(&store));

    store.announced.extend(Deployment::parse("running v2 2"));
    assert!(!would_undo(&store), "an instance has missed it");
}

#[test]
fn target_of_a_rollback_is_known_if_the_service_has_it_or_just_had_it() {
    let mut store = Store::after(&["v1", "v2", "v3", "v4"]);
    store.announced.extend(Deployment::parse("running v1 1"));

    let known = ["v1", "v2", "v3", "v4", "v33"].map(|it| store.with_state(|state| state.is_known_target(it)));
    assert_eq!(known, [true, false, true, true, false]);
    assert!(Store::default().with_state(|state| state.is_known_target("v1")));
}

#[test]
fn finished_rollback_keeps_its_target_while_a_live_instance_lacks_it() {
    let mut store = Store::after(&["v1", "v2"]);
    let rollback = store.roll_back();
    store.finish(&rollback);
    store.announced.extend(Deployment::parse("running v2 2"));

    let target_if_down = store.with_state(|state| state.roll_back(&[], false, 0)).map(|it| it.name());
    assert_eq!(target_if_down, Ok("rollback to v2".into()));
    assert_eq!(store.roll_back().name(), "rollback to v1");
}

#[test]
fn named_rollback_can_be_repeated_and_keeps_its_first_order_until_it_has_finished() {
    let mut store = Store::after(&["v1", "v2", "v3"]);
    let go_back = |store: &mut Store| store.begin(store.with_state(|state| state.go_back("v1", false, 0)));

    let (first, second) = (go_back(&mut store), go_back(&mut store));
    assert!(second.has_updated(&first.release) && !second.has_updated(&release("v1", 1)));
    store.finish(&second);

    assert!(!go_back(&mut store).has_updated(&second.release));
    assert_eq!((store.version().as_str(), store.read().0.previous.as_deref()), ("v1", Some("v3")));
}

#[test]
fn way_back_from_a_hotfix_avoids_the_target_of_a_failed_rollback() {
    for (announced, wanted) in [("failed v1 4", "v2"), ("running v1 4", "v1")] {
        let mut store = Store::after(&["v1", "v2"]);
        store.roll_back();
        store.announced.extend([announced, "running v2 2"].into_iter().filter_map(Deployment::parse));

        for _ in 0..2 {
            store.deploy("v3");
            assert_eq!(
                store.with_state(|state| state.way_back("v3").map(str::to_owned)).as_deref(),
                Some(wanted)
            );
        }
    }
}

#[test]
fn own_version_goes_back_only_from_an_unfinished_deploy() {
    let mut store = Store::after(&["v1", "v2"]);
    assert_eq!(store.with_state(|state| state.deploy("v2", true, 0)).kind, Kind::Forward);

    // A catch-up that fails must not swallow the next rollback.
    let catch_up = store.deploy("v2");
    store.announced.push(Deployment { stage: Stage::Failed, release: catch_up.release });
    assert_eq!((catch_up.kind, store.with_state(|state| state.unfinished())), (Kind::CatchUp, None));

    let abandoned = store.deploy("v3");
    assert_eq!(store.deploy("v2").kind, Kind::Rollback);
    assert!(store.read().0.outdates(&abandoned.release));
    assert_eq!(store.roll_back().release.version, "v2");
}

#[test]
fn deploy_without_an_intent_is_undone_unless_it_may_be_a_rollback() {
    let target = |announced: &str| {
        let mut store = Store::after(&["v1", "v2"]);
        store.announced.extend(Deployment::parse(announced));
        store.with_state(|state| state.roll_back(&state.deployments, false, 0)).map(|it| it.release.version)
    };

    assert_eq!(target("running v3 30"), Ok("v2".into()));
    assert_eq!(target("failed v2 30"), Ok("v2".into()));
    assert_eq!(target("running v2 30"), Ok("v1".into()));
    assert_eq!(target("running v1 1"), Ok("v1".into()));
    let unknown = NoRollback::UnknownDirection { current: "v2".into(), previous: "v1".into() };
    assert_eq!(target("running v1 30"), Err(unknown));
}

#[test]
fn first_deploy_has_nothing_to_go_back_to_and_an_overtaken_one_writes_nothing() {
    let mut store = Store::default();
    let first = store.deploy("v1");
    assert_eq!(
        store.with_state(|state| state.roll_back(&state.deployments, false, 0)),
        Err(NoRollback::NoEarlierVersion)
    );

    let second = store.deploy("v2");
    assert_eq!(first.writes("web", &Plan::default(), Some(&second)), Err(&second.release));
}

#[test]
fn format_1_of_the_intent_is_read_and_written() {
    let value =
        include_str!("../../../../../compatibility/formats/deploy-intent-1.json").trim_end().as_bytes();
    let intents = read_intents([
        (
            "_serf_service/deploy/api",
            &br#"{"format":1,"version":"$(reboot)","order":1,"kind":"forward","force":false}"#[..],
        ),
        (
            "_serf_service/deploy/db",
            br#"{"format":2,"version":"v1","order":1,"kind":"new","force":false,"more":1}"#,
        ),
        ("_serf_service/deploy/web", value),
    ]);

    let web = Intent {
        release: release("v17", 1_798_832_000_000_001),
        kind: Kind::Rollback,
        is_forced: true,
        terms: None,
    };
    assert_eq!(intents.keys().collect::<Vec<_>>(), ["db", "web"]);
    assert_eq!((intents["db"].kind, &intents["web"]), (Kind::Forward, &web));
    let writes = web.writes("Web", &Plan::default(), None).expect("it is the latest");
    assert_eq!(writes[0], ("_serf_service/deploy/web".to_owned(), value.to_vec()));
}

#[test]
fn format_1_of_the_intent_has_optional_terms() {
    let value = include_str!("../../../../../compatibility/formats/deploy-intent-1-terms.json").trim_end();
    let web = Intent::parse(value.as_bytes()).expect("it is valid");

    let skipped = ["web-2".to_owned()].into();
    let terms = Terms {
        began: 1_798_831_000_000_001,
        follows_rollback: true,
        keeps_rollback: false,
        forced: 0,
        healthy_time: 10 * SECOND,
        allows_outage: true,
        skipped,
    };
    assert_eq!(web.terms, Some(terms));
    assert_eq!(web.writes("web", &Plan::default(), None).expect("it is the latest")[0].1, value.as_bytes());
    assert_eq!(web.command("web", &Plan::default(), ""), "serf deploy -rollback -skip=web-2 web v17");
}
