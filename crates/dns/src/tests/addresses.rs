//! Instances with host names, tagged addresses and shared endpoints.

use std::sync::Arc;

use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::service::details::TaggedAddress;
use serfdom_discovery::testing;

use super::consul::{assert_answers, zone_with};
use super::{UDP, ask, query, records};
use crate::zone::Zone;

/// The metadata `host` and `lan_ipv6` become details.
fn zone(services: &[&str]) -> Zone {
    let mut node = testing::node(&format!("a 10.0.0.1 alive | {}", services.join(" | ")));
    for service in node.services.iter_mut().map(Arc::make_mut) {
        let details = service.details.get_or_insert_default();
        details.host = service.meta.get("host").unwrap_or_default().to_owned();
        if let Some(address) = service.meta.get("lan_ipv6") {
            details
                .tagged_addresses
                .insert("lan_ipv6".into(), TaggedAddress { address: address.into(), port: 1 });
        }
    }
    zone_with("serf", "dc1", &Catalog::of_nodes("a".into(), std::iter::once(node), false))
}

fn additional(zone: &Zone, question: &str) -> Vec<String> {
    records(ask(zone, &query(question, None), UDP).additional().expect("a section"))
}

#[test]
fn alias_comes_with_its_addresses() {
    let zone = zone(&[
        "db 1 host=A.node.consul",
        "chain 1 host=db.service.serf",
        "out 1 host=known.test",
        "out 2 id=out2 host=unknown.test",
        "mixed 1",
        "mixed 2 id=mixed2 host=known.test",
    ]);
    let cases = [
        ("db.service.serf A", "NOERROR 10.0.0.1, A.node.consul."),
        ("db.service.serf AAAA", "NOERROR"),
        ("db.service.serf CNAME", "NOERROR A.node.consul."),
        ("chain.service.consul A", "NOERROR 10.0.0.1, db.service.serf."),
        ("out.service.consul A", "NOERROR 192.0.2.1, known.test."),
        ("_out._tcp.service.consul A", "NOERROR 192.0.2.1"),
        ("mixed.service.serf A", "NOERROR 10.0.0.1, 192.0.2.1"),
        ("known.test A", "REFUSED"),
    ];

    assert_answers(&zone, &cases);
    assert_eq!(additional(&zone, "db.service.serf SRV"), ["10.0.0.1"]);
}

#[test]
fn query_without_recursion_gets_no_alias() {
    let zone = zone(&["out 1 host=known.test", "lost 1 host=unknown.test"]);

    for (question, wanted) in [("out.service.serf A", &["192.0.2.1"][..]), ("lost.service.serf A", &[])] {
        let mut query = query(question, None);
        query[2] = 0;
        assert_eq!(records(ask(&zone, &query, UDP).answer().expect("a section")), wanted);
    }
}

#[test]
fn failed_lookup_is_a_server_failure_unless_an_address_is_known() {
    let zone = zone(&[
        "out 1 host=failing.test",
        "gone 1 host=unknown.test",
        "far 1 host=db.service.elsewhere.consul",
        "mixed 1",
        "mixed 2 id=mixed2 host=failing.test",
        "both 1 host=known.test",
        "both 2 id=both2 host=failing.test",
    ]);
    let cases = [
        ("_out._tcp.service.serf A", "SERVFAIL"),
        ("_out._tcp.service.consul AAAA", "SERVFAIL"),
        ("far.service.serf A", "SERVFAIL"),
        ("_gone._tcp.service.serf A", "NOERROR"),
        ("out.service.serf A", "NOERROR failing.test."),
        ("out.service.serf SRV", "NOERROR 1 1 1 failing.test"),
        ("mixed.service.serf A", "NOERROR 10.0.0.1"),
        ("mixed.service.serf AAAA", "NOERROR"),
        ("_both._tcp.service.serf A", "NOERROR 192.0.2.1"),
        ("_both._tcp.service.serf AAAA", "NOERROR"),
    ];
    assert_answers(&zone, &cases);
}

#[test]
fn aliases_form_no_loop() {
    let zone = zone(&["own 1 host=own.service.consul", "x 1 host=y.service.serf", "y 1 host=x.service.serf"]);
    let cases = [
        ("own.service.consul A", "NOERROR 10.0.0.1"),
        ("own.service.serf SRV", "NOERROR 1 1 1 a.node.serf"),
        ("x.service.serf A", "NOERROR"),
    ];
    assert_answers(&zone, &cases);
}

#[test]
fn shared_endpoint_and_address_appear_once() {
    let zone = zone(&["web 80", "web 80 id=b weight=3", "web 81 id=c", "web 81 id=d host=a.node.serf"]);

    assert_answers(&zone, &[("web.service.serf SRV", "NOERROR 1 1 81 a.node.serf, 1 3 80 a.node.serf")]);
    assert_eq!(additional(&zone, "web.service.serf SRV"), ["10.0.0.1"]);
}

#[test]
fn instance_is_absent_only_if_dns_cannot_express_it() {
    let zone = zone(&[
        "url 1 host=http://known.test/",
        "a/b:c 1 address=10.9.9.9",
        "job 0",
        "mapped 1 address=::ffff:10.9.9.9",
        "dual 1 lan_ipv6=fd00::7",
    ]);
    let cases = [
        ("url.service.consul SRV", "NXDOMAIN"),
        ("a/b:c.service.consul A", "NOERROR 10.9.9.9"),
        ("job.service.consul SRV", "NOERROR 1 1 0 a.node.dc1.consul"),
        ("job.service.serf SRV", "NOERROR"),
        ("mapped.service.consul A", "NOERROR 10.9.9.9"),
        ("dual.service.consul A", "NOERROR 10.0.0.1"),
        ("dual.service.consul AAAA", "NOERROR fd00::7"),
        ("9.9.9.10.in-addr.arpa PTR", "NOERROR mapped.service.serf."),
    ];
    assert_answers(&zone, &cases);
}
