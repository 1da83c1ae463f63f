//! The limit of addresses, and `only_passing`.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::sync::Arc;

use domain::base::Message;
use serfdom_config::DnsAnswers;
use serfdom_discovery::catalog::Catalog;
use serfdom_discovery::service::CheckResult;
use serfdom_discovery::testing::{catalog, node};

use super::consul::{assert_answers, zone_with};
use super::{SERVER, UDP, large, outside, query, records, scratch};
use crate::response::respond;
use crate::zone::Zone;

fn configured(mut zone: Zone, change: impl FnOnce(&mut DnsAnswers)) -> Zone {
    let (catalog, mut settings) = (zone.catalog.clone(), zone.settings);
    change(&mut settings);
    zone.configure(settings);
    while !zone.step_towards(&catalog) {}
    zone
}

#[test]
fn limited_answers_reach_every_member_and_are_not_truncated() {
    let zone = configured(large(40), |settings| settings.address_limit = NonZeroUsize::new(2));
    let (query, mut scratch) = (query("web.role.serf A", None), scratch());

    let mut seen = BTreeSet::new();
    for _ in 0..300 {
        let response = respond(&zone, &query, UDP, SERVER, &mut scratch, || &[], &mut outside);
        let response = Message::from_octets(response.expect("a response")).expect("a header");
        let addresses = records(response.answer().expect("a section"));
        assert!(addresses.len() == 2 && !response.header().tc(), "{addresses:?}");
        seen.extend(addresses);
    }
    assert_eq!(seen.len(), 40);
}

#[test]
fn limit_leaves_each_family_an_address_and_srv_answers_whole() {
    let members = ["a 10.0.0.1 alive | web 80", "c fd00::3 alive | web 80", "g 10.0.0.7 alive | web 80"];
    let zone = zone_with("serf", "dc1", &catalog(&members));
    let zone = configured(zone, |settings| settings.address_limit = NonZeroUsize::new(1));

    let cases = [
        ("nearest.web.service.serf A", "NOERROR 10.0.0.1"),
        ("web.service.consul AAAA", "NOERROR fd00::3"),
        ("web.service.serf SRV", "NOERROR 1 1 80 a.node.serf, 1 1 80 c.node.serf, 1 1 80 g.node.serf"),
    ];
    assert_answers(&zone, &cases);
}

#[test]
fn only_passing_hides_the_instances_whose_service_or_node_warns() {
    let warning = CheckResult { name: "load".into(), is_warning: true, ..CheckResult::default() };
    let mut standby = node("b 10.0.0.2 alive | db 5432 | web 80");
    Arc::make_mut(&mut standby.services[0]).checks = [warning.clone()].into();
    let busy = node("c 10.0.0.3 alive service=db port=5432 | web 80");
    let mut announcement = busy.announcement();
    announcement.node_checks.push(warning);
    let nodes = [node("a 10.0.0.1 alive | db 5432"), standby, busy.with_announcement(announcement)];

    let zone = zone_with("serf", "dc1", &Catalog::of_nodes("a".into(), nodes, false));
    let zone = configured(zone, |settings| settings.only_passing = true);
    let cases = [
        ("db.service.consul A", "NOERROR 10.0.0.1"),
        ("db.service.serf SRV", "NOERROR 1 1 5432 a.node.serf"),
        ("web.service.consul A", "NOERROR 10.0.0.2"),
        ("c.node.consul A", "NOERROR 10.0.0.3"),
    ];
    assert_answers(&zone, &cases);

    let zone = configured(zone, |settings| settings.only_passing = false);
    assert_answers(&zone, &[("db.service.consul A", "NOERROR 10.0.0.1, 10.0.0.2, 10.0.0.3")]);
}
