use super::*;

/// Each line is a member, a service and a status.
fn cluster(lines: &[&str]) -> Capacity {
    let server = |line: &&str| {
        let words: Vec<_> = line.split(' ').collect();
        let fitness = match words[2] {
            "passing" => Fitness::Spare,
            "suspect" => Fitness::Serving,
            "withdrawn" => Fitness::MayServe,
            "drained" => Fitness::Drained,
            _ => Fitness::Down,
        };
        Server { member: words[0].into(), service: words[1].into(), status: words[2].into(), fitness }
    };
    Capacity::new(&Vec::from_iter(lines.iter().map(server)))
}

/// Members without services, each with its own fitness.
fn without_services(members: &[(&str, Fitness)]) -> Capacity {
    let mut capacity = Capacity::default();
    for &(name, fitness) in members {
        capacity.select(name, (fitness != Fitness::Spare).then_some((fitness, "a problem")), false);
    }
    capacity
}

/// The members that fit into one batch.
fn batch(mut capacity: Capacity, members: &str) -> String {
    let protected: BTreeSet<_> = capacity.redundant_groups().collect();
    let taken: Vec<_> = members.split(' ').filter(|name| capacity.take(name, &protected).is_ok()).collect();
    taken.join(" ")
}

#[test]
fn one_member_of_each_service_stays_in_service() {
    let lines = ["a web passing", "b WEB passing", "c web passing", "a db passing", "b db passing"];

    assert_eq!(batch(cluster(&lines[..3]), "a b c"), "a b");
    assert_eq!(batch(cluster(&lines), "a b c"), "a c");
}

#[test]
fn minimum_counts_instances() {
    let with_minimum =
        |minimum, lines: &[&str]| Capacity { minimums: [("web".into(), minimum)].into(), ..cluster(lines) };
    let lines = ["a web passing", "b web passing", "c web passing", "c web passing", "d web failing"];

    assert_eq!(batch(with_minimum(3, &lines), "a b c d"), "a d");
    assert_eq!(batch(with_minimum(2, &lines), "a b c"), "a b");
    assert_eq!(batch(with_minimum(3, &lines), "c"), "");
    assert_eq!(batch(with_minimum(1, &lines[..1]), "a"), "");
}

#[test]
fn member_that_is_out_of_service_goes_first_and_replaces_no_other() {
    for status in ["failing", "failed", "unreachable", "drained"] {
        let capacity = cluster(&["a web passing", &format!("b web {status}")]);

        assert!(capacity.members["b"].fitness < capacity.members["a"].fitness, "{status}");
        assert_eq!(batch(capacity, "a b"), "b", "{status}");
    }
}

#[test]
fn suspect_only_stands_in_for_another_one_and_the_last_one_stays() {
    assert_eq!(batch(cluster(&["a web passing", "b web suspect"]), "a b"), "b");
    assert_eq!(batch(cluster(&["a web suspect", "b web drained"]), "a b"), "b");
    assert_eq!(batch(cluster(&["a web suspect", "b web suspect", "c web suspect"]), "a b c"), "a b");
}

#[test]
fn suspect_only_stands_in_after_its_test() {
    let mut capacity = cluster(&["a web suspect", "b web suspect"]);
    let protected: BTreeSet<_> = capacity.redundant_groups().collect();
    assert_eq!(capacity.untested_replacements(&["a"], &protected), ["b"]);

    let mut silent = capacity.clone();
    silent.record_silence("b", "lost");
    assert_eq!(batch(silent, "a b"), "b");

    let mut working = capacity.clone();
    working.record_test("b", None, |_| None);
    assert!(working.untested_replacements(&["a"], &protected).is_empty());
    assert_eq!(batch(working, "a b"), "a");

    capacity.record_test("b", None, |_| Some("check 'up' fails".to_owned()));
    assert_eq!(batch(capacity, "a b"), "b");
}

/// The members that are tested, in this order, and then the one of `a` and `b` that goes first.
fn plan(mut capacity: Capacity, failing: &str) -> (String, String) {
    let limits = Limits { size: 1, last: None, protected: capacity.redundant_groups().collect() };
    let mut tested = String::new();
    loop {
        let batch = capacity.clone().choose(&["a", "b"], &limits, |_| None).expect("no outage").nodes;
        let Some(member) = capacity.untested_replacements(&batch, &limits.protected).pop() else {
            return (tested, batch.concat());
        };
        let loss = failing.contains(&member).then(|| "check 'up' fails".to_owned());
        tested += &member;
        capacity.record_test(&member, loss.clone(), |_| loss.clone());
    }
}

#[test]
fn suspect_that_works_needs_a_tested_spare_and_a_broken_one_goes_at_once() {
    let of_node = without_services(&[("a", Fitness::Serving), ("b", Fitness::Spare)]);
    let of_service = cluster(&["a web suspect", "b web passing"]);
    let of_shard = selection(&["a web withdrawn", "b web passing", "c web passing"], "a b");

    for mut capacity in [of_node, of_service, of_shard] {
        assert_eq!(plan(capacity.clone(), ""), ("ab".into(), "a".into()));
        assert_eq!(plan(capacity.clone(), "b").1, "b");
        // The spare carries all the load, so it might miss a test.
        assert_eq!(plan(capacity.clone(), "a b"), ("a".into(), "a".into()));

        capacity.record_silence("a", "no answer in time");
        assert_eq!(plan(capacity, "b"), (String::new(), "a".into()));
    }
}

#[test]
fn minimum_holds_back_no_withdrawn_suspect() {
    let mut capacity = cluster(&["a web withdrawn", "b web passing"]);
    capacity.minimums.insert("web".into(), 2);

    assert_eq!(plan(capacity, ""), (String::new(), "a".into()));
}

#[test]
fn service_without_an_instance_in_service_holds_back_no_member() {
    assert_eq!(batch(cluster(&["a web failing", "b web drained"]), "a b"), "a b");
}

#[test]
fn only_member_of_a_service_goes_with_a_warning() {
    let mut capacity = cluster(&["a web passing", "a web passing"]);
    let protected: BTreeSet<_> = capacity.redundant_groups().collect();

    let warning = capacity.take("a", &protected).expect("no outage").expect("a warning");
    assert!(warning.contains("a in the service 'web'"), "{warning}");
}

#[test]
fn selected_members_without_services_are_one_group() {
    let members = [("a", Fitness::Spare), ("b", Fitness::Spare), ("c", Fitness::Down)];
    assert_eq!(batch(without_services(&members), "a b c"), "a c");
}

#[test]
fn passing_instance_of_a_failed_or_unlisted_member_replaces_no_other() {
    let mut capacity = cluster(&["a web passing", "b web passing", "c web passing"]);

    capacity.require_alive(&["a".to_owned()].into());

    assert_eq!(batch(capacity, "a b c"), "b c");
}

/// A cluster in which tags select these members.
fn selection(lines: &[&str], members: &str) -> Capacity {
    let mut capacity = cluster(lines);
    members.split(' ').for_each(|name| capacity.select(name, None, members.contains(' ')));
    capacity
}

#[test]
fn selection_by_tags_keeps_one_member_whatever_its_services() {
    assert_eq!(batch(selection(&["a web passing", "b db passing"], "a b"), "a b"), "a");
    assert_eq!(batch(selection(&["a web passing", "b db failing"], "a b"), "a b"), "b");
    assert_eq!(batch(selection(&["b db drained"], "a b"), "a b"), "b");
}

#[test]
fn selection_by_tags_keeps_its_last_suspect() {
    let lines = ["a web withdrawn", "b web drained", "c web passing"];
    assert_eq!(batch(selection(&lines, "a b"), "a b"), "b");

    let capacity = without_services(&[("a", Fitness::Serving), ("b", Fitness::Down)]);
    assert_eq!(batch(capacity, "a b"), "b");
}

#[test]
fn suspect_with_a_failing_service_stands_in_for_no_member_of_a_selection() {
    let lines = ["a web withdrawn", "b web withdrawn", "c web passing", "b db failing"];
    assert_eq!(batch(selection(&lines, "a b"), "a b"), "b");

    let mut capacity = selection(&lines[..3], "a b");
    assert_eq!(batch(capacity.clone(), "a b"), "a");
    capacity.record_test("b", None, |_| Some("check 'up' fails".to_owned()));
    assert_eq!(batch(capacity, "a b"), "b");
}

#[test]
fn single_selected_member_with_a_replacement_goes_without_a_warning() {
    let mut capacity = selection(&["a web passing", "b web passing"], "a");
    let protected: BTreeSet<_> = capacity.redundant_groups().collect();

    assert_eq!(capacity.take("a", &protected).expect("no outage"), None);
}

#[test]
fn failed_test_counts_for_its_service_and_for_the_selection() {
    let lines = ["a web passing", "b web passing", "b db passing", "c db passing"];
    let loss_of = |service: &str| (service == "web").then(|| "check 'up' fails".to_owned());

    for (mut capacity, wanted) in [(cluster(&lines), "c"), (selection(&lines, "b c"), "")] {
        capacity.record_test("b", None, loss_of);

        assert_eq!(capacity.members["b"].fitness, Fitness::Down);
        assert_eq!(batch(capacity, "a c"), wanted);
    }
}
