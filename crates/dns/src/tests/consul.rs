//! Consul's names, and the instances that only Consul's clients can register.

use std::sync::Arc;

use serfdom::proto::serf::{Knowledge, Readiness};
use serfdom_discovery::catalog::{Catalog, Editor};
use serfdom_discovery::service::CheckResult;
use serfdom_discovery::service::details::Details;
use serfdom_discovery::testing;
use serfdom_discovery::testing::catalog;

use super::{UDP, ask, query, records, summary, zone_of};
use crate::zone::Zone;

pub(super) fn zone_with(domain: &str, datacenter: &str, catalog: &Arc<Catalog>) -> Zone {
    let mut zone = Zone::new(domain.parse().expect("a name"), Some(datacenter));
    while !zone.step_towards(catalog) {}
    zone
}

fn shop() -> Arc<Catalog> {
    catalog(&[
        "a 10.0.0.1 alive rack=r1 role=web | api 9000 failing | web 80 tag=V1.2.3",
        "b.lan 10.0.0.2 alive | web 81 address=10.9.9.9 tag=v2 weight=5",
        "c 10.0.0.3 alive service=web port=8080",
        "d 10.0.0.4 alive service=cache",
        "e.old 10.0.0.5 failed | web 80",
    ])
}

#[track_caller]
pub(super) fn assert_answers(zone: &Zone, cases: &[(&str, &str)]) {
    for (question, wanted) in cases {
        assert_eq!(summary(zone, question), *wanted, "{question}");
    }
}

#[test]
fn consul_names_resolve_to_available_instances() {
    let all = "NOERROR 1 1 80 a.node.dc1.consul, 1 1 8080 c.node.dc1.consul, 1 5 81 0a090909.addr.dc1.consul";
    let cases = [
        ("WEB.service.consul A", "NOERROR 10.0.0.1, 10.0.0.3, 10.9.9.9"),
        ("web.service.dc1.consul SRV", all),
        ("_web._tcp.service.consul SRV", all),
        ("_web._tcp.consul SRV", all),
        ("_web._v2.service.dc1.consul A", "NOERROR 10.9.9.9"),
        ("v1.2.3.web.service.dc1.consul A", "NOERROR 10.0.0.1"),
        ("b.lan.node.dc1.consul A", "NOERROR 10.0.0.2"),
        ("a.node.consul TXT", r#"NOERROR "rack=r1", "role=web""#),
        ("0a090909.addr.dc1.consul A", "NOERROR 10.9.9.9"),
        ("fd000000000000000000000000000009.addr.consul AAAA", "NOERROR fd00::9"),
        ("e.old.node.consul A", "NOERROR 10.0.0.5"),
        ("old.node.consul A", "NOERROR"),
        ("consul NS", "NOERROR ns.consul."),
        ("ns.consul A", "NOERROR 10.0.0.53"),
        ("web.service.consul AAAA", "NOERROR"),
        ("api.service.consul A", "NXDOMAIN"),
        ("cache.service.consul A", "NXDOMAIN"),
        ("v3.web.service.consul A", "NXDOMAIN"),
        ("web.service.dc2.consul A", "SERVFAIL"),
        ("web.service.dc2.dc.consul A", "SERVFAIL"),
        ("web.service.dc1.dc.consul SRV", all),
        ("a.node.dc1.dc.consul A", "NOERROR 10.0.0.1"),
        ("none.service.dc1.dc.consul A", "NXDOMAIN"),
        ("web.role.consul A", "NXDOMAIN"),
        ("+a090909.addr.consul A", "NXDOMAIN"),
        ("v2.web.service.serf SRV", "NOERROR 1 5 81 0a090909.addr.serf"),
        ("example.com A", "REFUSED"),
    ];
    assert_answers(&zone_with("serf", "DC1", &shop()), &cases);
}

#[test]
fn consul_names_are_refused_without_the_api() {
    assert_eq!(summary(&zone_of(shop()), "web.service.consul A"), "REFUSED");
}

#[test]
fn negative_answer_has_the_soa_of_its_domain() {
    let zone = zone_with("serf", "dc1", &shop());
    for domain in ["serf", "consul"] {
        let response = ask(&zone, &query(&format!("none.service.{domain} A"), None), UDP);
        assert!(records(response.authority().expect("a section"))[0].starts_with(&format!("ns.{domain}")));
    }
}

#[test]
fn no_name_lies_below_a_missing_name() {
    for (domain, datacenter) in [("serf", "dc1"), ("consul", "service"), ("a.b.consul", "node")] {
        let zone = zone_with(domain, datacenter, &shop());
        let in_datacenter =
            ["v1.2.3.web.service", "_web._v2.service", "_web._tcp", "b.lan.node", "0a090909.addr"];
        let names = in_datacenter.iter().flat_map(|it| {
            [
                format!("{it}.consul"),
                format!("{it}.{datacenter}.consul"),
                format!("{it}.{datacenter}.dc.consul"),
            ]
        });

        for name in names.chain([format!("web.role.{domain}")]) {
            assert!(summary(&zone, &format!("{name} A")).starts_with("NOERROR 10."), "{name}");
            for (dot, _) in name.match_indices('.') {
                let parent = &name[dot + 1..];
                assert!(summary(&zone, &format!("{parent} A")).starts_with("NOERROR"), "{parent} of {name}");
            }
        }
    }
}

#[test]
fn domain_consul_has_both_kinds_of_names() {
    let cases = [
        ("v2.web.service.dc1.consul SRV", "NOERROR 1 5 81 0a090909.addr.dc1.consul"),
        ("web.role.consul A", "NOERROR 10.0.0.1"),
        ("r1.rack.web.service.consul SRV", "NOERROR 1 1 80 a.node.consul"),
        ("none.service.consul A", "NXDOMAIN"),
    ];
    assert_answers(&zone_with("consul", "dc1", &shop()), &cases);
}

#[test]
fn consul_services_fail_until_they_have_arrived() {
    let mut editor = Editor::new("a".into());
    editor.insert(testing::node("a 10.0.0.1 alive | web 80"));
    editor.set_knowledge(Knowledge::of_phase(Readiness::HasMembers, false));

    let cases = [
        ("web.service.consul A", "SERVFAIL"),
        ("_api._tcp.service.dc1.consul SRV", "SERVFAIL"),
        ("a.node.consul A", "NOERROR 10.0.0.1"),
    ];
    assert_answers(&zone_with("serf", "dc1", &editor.catalog()), &cases);
}

#[test]
fn host_names_missing_ports_and_warnings_apply_in_both_domains() {
    let mut node = testing::node(
        "a 10.0.0.1 alive | db 1 | db 2 id=db2 tag=two | mixed 3 | mixed 4 id=m2 | job 0 | slow 5 weight=9",
    );
    for (position, host) in [(0, "db.example.test"), (1, "db.example.test."), (2, "m.example.test")] {
        Arc::make_mut(&mut node.services[position]).details =
            Some(Box::new(Details { host: host.into(), ..Details::default() }));
    }
    let slow = Arc::make_mut(&mut node.services[5]);
    slow.details = Some(Box::new(Details { warning_weight: Some(2), ..Details::default() }));
    slow.checks = [CheckResult { is_warning: true, ..CheckResult::default() }].into();

    let mut editor = Editor::new("a".into());
    editor.insert(node);
    editor.set_knowledge(Knowledge::of_phase(Readiness::HasState, false));
    let zone = zone_with("serf", "dc1", &editor.catalog());

    for domain in ["serf", "dc1.consul"] {
        let answer = |name: &str, rtype: &str| summary(&zone, &format!("{name}.service.{domain} {rtype}"));
        assert_eq!(answer("db", "A"), "NOERROR db.example.test.");
        assert_eq!(answer("db", "AAAA"), "NOERROR db.example.test.");
        assert_eq!(answer("mixed", "A"), "NOERROR 10.0.0.1");
        assert_eq!(answer("mixed", "AAAA"), "NOERROR");
        assert_eq!(answer("job", "A"), "NOERROR 10.0.0.1");
        assert_eq!(answer("slow", "SRV"), format!("NOERROR 1 2 5 a.node.{domain}"));
        assert_eq!(answer("two.db", "SRV"), "NOERROR 1 1 2 db.example.test");

        let response = ask(&zone, &query(&format!("db.service.{domain} SRV"), None), UDP);
        assert_eq!((response.header_counts().ancount(), response.header_counts().arcount()), (2, 0));
    }
}
