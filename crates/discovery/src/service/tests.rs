//! The rules for services, their announcement, and the status of their instances.

use std::sync::Arc;

use serfdom_proto::serf::state::MemberState;

use super::announcement::{AnnouncedState, Announcement, Problems, Records, node_records, service_record};
use super::{CheckResult, FREE_NAME_MAX, Service, Strictness};
use crate::instance::Instance;
use crate::node::Node;
use crate::testing::{decode, member_state, node, service};

fn encode(announcement: &Announcement) -> MemberState {
    let Announcement { services, node_checks, drain_reason } = announcement;
    let mut records = node_records(node_checks.clone(), drain_reason, !services.is_empty());
    records.extend(services.iter().map(|service| service_record(&service.id, Some(Service::clone(service)))));
    member_state(&records)
}

fn check(name: &str, error: &str) -> CheckResult {
    CheckResult {
        name: name.into(),
        is_failing: !error.is_empty(),
        error: error.into(),
        ..CheckResult::default()
    }
}

fn statuses(node: &Node) -> Vec<&'static str> {
    Instance::all_of(node).map(|instance| instance.status().as_str()).collect()
}

#[test]
fn invalid_fields_are_named() {
    let long = "x".repeat(64);
    for name in ["", "a.b", "a b", "_web", "web-", "wéb", "a\nb", &long] {
        let error = Service { id: "id".into(), ..Service::new(name, 80) }
            .validate(Strictness::Strict)
            .expect_err(name);
        assert!(error.to_string().starts_with("'name' is") && !error.to_string().contains('\n'), "{error}");
    }
    for (line, message) in [
        ("web 0", "'port' is 0"),
        ("web 80 weight=0", "'weight' is 0"),
        ("web 80 id=../x", "'id' is '../x'"),
        ("web 80 id=-x", "'id' is '-x'"),
        ("web 80 address=0.0.0.0", "'address' is 0.0.0.0"),
        ("web 80 tag=", "the tag ''"),
        ("web 80 tag=a\x1b[2J", "the tag 'a"),
        ("web 80 team=a\nb", "the key 'team'"),
    ] {
        let error = service(line).validate(Strictness::Strict).expect_err(line).to_string();
        assert!(error.starts_with(message) && !error.contains(char::is_control), "{error}");
    }
    assert_eq!(
        service("My_web-2 80 id=web-2.shop:80 tag=rule=Host(`ü`) empty=").validate(Strictness::Strict),
        Ok(())
    );
}

#[test]
fn free_texts_are_announced_up_to_the_length_of_a_key() {
    for text in ["a/b #c:[d]@e", " ", "a\nb", &"x".repeat(FREE_NAME_MAX)] {
        let service = Service { tags: ["".into(), text.into()].into(), ..Service::new(text, 0) };
        let announcement = Announcement { services: vec![service.into()], ..Announcement::default() };
        assert_eq!(decode(&encode(&announcement)), announcement);
    }

    let error = Service::new(&"x".repeat(FREE_NAME_MAX + 1), 0).validate(Strictness::Lenient);
    assert_eq!(error.expect_err("too long").to_string(), "'name' has 497 bytes; use 1 to 496");
}

/// Agents of different versions read each other's records.
#[test]
fn format_of_the_records_does_not_change() {
    let announcement = Announcement {
        drain_reason: String::new(),
        services: vec![
            service("web 80 id=w address=10.0.0.9 weight=2 tag=v2 team=shop drained failing").into(),
        ],
        node_checks: vec![check("disk", "")],
    };
    let web = r#"{"id":"w","name":"web","port":80,"address":"10.0.0.9","weight":2,"tags":["v2"],"meta":{"team":"shop"},"drained":true,"checks":[{"name":"http","failing":true,"error":"refused"}]}"#;
    let records = Records::from([
        ("serfdom:checks".into(), Some(br#"[{"name":"disk"}]"#.into())),
        ("serfdom:service:w".into(), Some(web.into())),
    ]);

    assert_eq!(encode(&announcement), member_state(&records));
    assert_eq!(decode(&member_state(&records)), announcement);
}

#[test]
fn invalid_records_of_a_peer_are_left_out_and_unknown_fields_are_ignored() {
    let records = [
        ("other", "not ours"),
        ("serfdom:checks", "{"),
        ("serfdom:service:a", r#"{"id":"a","name":"a","port":80,"weight":1,"later":[1]}"#),
        ("serfdom:service:b", r#"{"id":"a","name":"b","port":80,"weight":1}"#),
        ("serfdom:service:c", r#"{"id":"c","name":"","port":80,"weight":1}"#),
        ("serfdom:service:d\n", r#"{"id":"d","name":"d","port":"\n","weight":1}"#),
    ];
    let records = records.map(|(key, value)| (key.into(), Some(value.into()))).into();

    let (mut announcement, mut problems) = (Announcement::default(), Problems::new());
    let state = AnnouncedState::new(member_state(&records), None);
    announcement.follow(&AnnouncedState::default(), &state, &mut problems);

    assert_eq!(announcement.services, [Arc::new(service("a 80"))]);
    assert_eq!(problems.len(), 4);
    assert!(problems.values().all(|problem| !problem.to_string().contains('\n')), "{problems:?}");

    announcement.follow(&state, &AnnouncedState::default(), &mut problems);
    assert_eq!((announcement, problems.len()), Default::default());
}

#[test]
fn node_without_services_announces_its_checks_only_while_one_fails() {
    let of = |error| Announcement { node_checks: vec![check("disk", error)], ..Announcement::default() };

    assert!(encode(&of("")).is_empty());
    assert_eq!(decode(&encode(&of("full"))), of("full"));
}

#[test]
fn node_affects_all_its_services_and_a_service_only_itself() {
    for (line, wanted) in [
        (
            "a 10.0.0.1 alive | api 1 failing | db 2 drained failing | web 3",
            &["failing", "drained", "passing"][..],
        ),
        ("a 10.0.0.1 alive failing=disk | api 1 | web 3", &["failing", "failing"]),
        ("a 10.0.0.1 alive drained=true | api 1 | web 3", &["drained", "drained"]),
        ("a 10.0.0.1 leaving | web 3", &["leaving"]),
        ("a 10.0.0.1 failed | web 3", &["failed"]),
        ("a 10.0.0.1 left | web 3", &[]),
        ("a 10.0.0.1 alive service=web port=80", &["passing"]),
        ("a 10.0.0.1 alive service=web port=80 | WEB 3 failing", &["failing"]),
        ("a 10.0.0.1 alive service=web port=80 | api 3 id=web failing", &["failing", "passing"]),
        ("a 10.0.0.1 alive service=web", &[]),
        ("a 10.0.0.1 alive service=a.b port=80", &[]),
    ] {
        assert_eq!(statuses(&node(line)), wanted, "{line}");
    }
}

#[test]
fn announced_result_of_a_node_check_overrides_the_slower_tag() {
    let with = |tag: &str, error| {
        let announcement = Announcement {
            services: vec![service("web 80").into()],
            node_checks: vec![check("disk", error)],
            ..Announcement::default()
        };
        node(&format!("a 10.0.0.1 alive failing={tag}")).with_announcement(announcement)
    };

    assert_eq!(statuses(&with("", "full")), ["failing"]);
    assert_eq!(statuses(&with("disk", "")), ["passing"]);
    assert_eq!(statuses(&with("disk,manual", "")), ["failing"]);
    assert_eq!(
        Vec::from_iter(with("disk,manual", "full").checks()),
        [check("disk", "full"), CheckResult { is_failing: true, ..check("manual", "") }]
    );
}
