//! The names of services, and a zone that changes in steps.

use serfdom::proto::serf::{Knowledge, Readiness};
use serfdom_discovery::catalog::Editor;
use serfdom_discovery::testing;
use serfdom_discovery::testing::{catalog, catalog_with_outages};
use serfdom_proto::swim::Rng;

use super::{assert_no_name_below_a_missing_one, large, summary, zone_of};
use crate::zone::Zone;

fn shop() -> Zone {
    zone_of(catalog(&[
        "a 10.0.0.1 alive dc=east | api 9000 failing | web 80 tag=V2 team=shop",
        "b 10.0.0.2 alive dc=west | api 9000 | web 80 weight=5 | web 81 id=web-2 address=10.9.9.9 tag=v2",
        "c 10.0.0.3 alive dc=west service=web port=8080 port_admin=8081",
        "d 10.0.0.4 alive service=web port=80 | Web 80 failing",
        "e 10.0.0.5 alive drained=true | web 80",
        "f 10.0.0.6 alive failing=disk | web 80",
        "g 10.0.0.7 failed | web 80",
        "h 10.0.0.8 alive service=cache | db 5432 drained | six 1 address=fd00::9",
    ]))
}

#[test]
fn service_names_resolve_to_available_instances() {
    let zone = shop();
    let all =
        "NOERROR 1 1 80 a.node.serf, 1 1 8080 c.node.serf, 1 1 81 0a090909.addr.serf, 1 5 80 b.node.serf";

    for (question, wanted) in [
        ("WEB.service.serf A", "NOERROR 10.0.0.1, 10.0.0.2, 10.0.0.3, 10.9.9.9"),
        ("api.service.serf A", "NOERROR 10.0.0.2"),
        ("web.service.serf SRV", all),
        ("_web._tcp.service.serf SRV", all),
        ("_http._tcp.web.service.serf SRV", all),
        ("v2.web.service.serf A", "NOERROR 10.0.0.1, 10.9.9.9"),
        ("west.dc.web.service.serf A", "NOERROR 10.0.0.2, 10.0.0.3, 10.9.9.9"),
        ("web.service.west.dc.serf A", "NOERROR 10.0.0.2, 10.0.0.3, 10.9.9.9"),
        ("v2.web.service.east.dc.serf A", "NOERROR 10.0.0.1"),
        ("service.east.dc.serf A", "NOERROR"),
        ("v2.west.dc.web.service.serf A", "NOERROR 10.9.9.9"),
        ("nearest.v2.web.service.serf SRV", "NOERROR 1 1 80 a.node.serf, 2 1 81 0a090909.addr.serf"),
        ("v2.east.dc.web.service.serf TXT", r#"NOERROR "node=a" "id=web" "tag=V2" "team=shop""#),
        ("0a090909.addr.serf A", "NOERROR 10.9.9.9"),
        ("six.service.serf AAAA", "NOERROR fd00::9"),
        ("fd000000000000000000000000000009.addr.serf AAAA", "NOERROR fd00::9"),
        ("six.service.serf A", "NOERROR"),
        ("service.serf A", "NOERROR"),
        ("addr.serf A", "NOERROR"),
        ("7f00001.addr.serf A", "NXDOMAIN"),
        ("db.service.serf A", "NXDOMAIN"),
        ("v3.web.service.serf A", "NXDOMAIN"),
        ("v2.api.service.serf A", "NXDOMAIN"),
    ] {
        assert_eq!(summary(&zone, question), wanted, "{question}");
    }
}

#[test]
fn answers_for_the_tag_service_stay() {
    let zone = shop();
    for (question, wanted) in [
        ("cache.service.serf A", "NOERROR 10.0.0.8"),
        ("nearest.cache.service.serf A", "NOERROR 10.0.0.8"),
        ("web.service.8080.port.serf A", "NOERROR 10.0.0.3"),
        ("_admin._tcp.8080.port.web.service.serf SRV", "NOERROR 1 1 8081 c.node.serf"),
        ("east.dc.serf A", "NOERROR 10.0.0.1"),
    ] {
        assert_eq!(summary(&zone, question), wanted, "{question}");
    }
}

#[test]
fn unreachable_instances_leave_at_most_half_of_an_answer() {
    let members =
        ["a 10.0.0.1 alive | web 80", "b 10.0.0.2 alive | web 80 tag=v2", "c 10.0.0.3 alive | web 80"];
    let zone = zone_of(catalog_with_outages(&members, &["b 1 silent", "c 2 silent"]));

    assert_eq!(summary(&zone, "web.service.serf A"), "NOERROR 10.0.0.1, 10.0.0.3");
    assert_eq!(summary(&zone, "v2.web.service.serf A"), "NOERROR 10.0.0.2");
}

#[test]
fn services_fail_until_they_have_arrived_but_tags_resolve() {
    let mut editor = Editor::new("a".into());
    editor.insert(testing::node("a 10.0.0.1 alive role=web | web 80"));
    editor.set_knowledge(Knowledge::of_phase(Readiness::HasMembers, false));
    let zone = zone_of(editor.catalog());

    let answers =
        ["web.service.serf A", "api.service.serf A", "web.role.serf A"].map(|it| summary(&zone, it));

    assert_eq!(answers, ["SERVFAIL", "SERVFAIL", "NOERROR 10.0.0.1"]);
}

#[test]
fn no_name_of_a_service_exists_below_one_that_does_not() {
    let labels = ["_web", "_tcp", "nearest", "web", "v2", "west", "dc", "service"];

    for top in [&["service", "serf"][..], &["west", "dc", "serf"]] {
        assert_no_name_below_a_missing_one(&shop(), top, &labels);
    }
}

#[test]
fn zone_after_random_changes_answers_like_one_that_is_built_whole() {
    let questions = [
        "web.service.serf SRV",
        "nearest.web.service.serf A",
        "v2.api.service.serf A",
        "east.dc.web.service.serf AAAA",
        "0a090909.addr.serf A",
        "service.serf A",
        "west.dc.serf A",
        "dc.serf A",
        "web.node.serf ANY",
        "b.node.serf TXT",
        "y.node.serf A",
        "1.0.0.10.in-addr.arpa PTR",
    ];
    let mut rng = Rng::from_seed([4; 32]);
    let mut editor = Editor::new("a".into());
    editor.set_knowledge(Knowledge::of_phase(Readiness::HasState, false));
    let mut zone = zone_of(editor.catalog());

    for _ in 0..300 {
        for _ in 0..=rng.below(4) {
            let node = testing::node(&testing::random_line(&mut rng));
            if rng.below(4) == 0 { editor.remove(&node.id) } else { editor.insert(node) }
        }
        while !zone.step_towards(&editor.catalog()) {}

        let whole = zone_of(editor.catalog());
        assert_eq!(questions.map(|it| summary(&zone, it)), questions.map(|it| summary(&whole, it)));
    }
}

#[test]
fn large_change_takes_many_steps() {
    let (mut zone, catalog) = (large(0), large(1000).catalog);

    let steps = (1..).find(|_| zone.step_towards(&catalog));

    assert_eq!(steps, Some(63));
}

#[test]
fn suspect_leaves_each_answer_that_has_others() {
    let zone =
        zone_of(catalog(&["a 10.0.0.1 alive | db 1 tag=primary suspect=1", "b 10.0.0.2 alive | db 1"]));

    assert_eq!(summary(&zone, "db.service.serf A"), "NOERROR 10.0.0.2");
    assert_eq!(summary(&zone, "primary.db.service.serf A"), "NOERROR 10.0.0.1");
}
