//! The names for local instances, and Consul's names for sites.

use serfdom_discovery::balance::in_rotation;
use serfdom_discovery::locality::Locality;
use serfdom_discovery::testing::{catalog_with_outages, locality};
use serfdom_proto::swim::Rng;

use super::{summary, zone_of};
use crate::zone::Zone;

const MEMBERS: [&str; 5] = [
    "a 10.0.0.1 alive site=ams zone=z1 | cache 1 | web 80",
    "b 10.0.0.2 alive | cache 1 tag=local failing | db 2 | web 80 tag=v2",
    "c 10.0.0.3 alive site=fra | api 3 | db 2 tag=local | web 80 tag=v2",
    "d fd00::4 alive site=nyc | api 3 | web 80",
    "e 10.0.0.5 failed site=fra | web 80",
];

#[track_caller]
fn assert_answers(locality: Locality, unreachable: &[&str], cases: &[(&str, &str)]) {
    let datacenter = locality.site.clone().unwrap_or_else(|| "dc1".to_owned());
    let catalog = catalog_with_outages(&MEMBERS, unreachable).with_locality(locality.into());
    let mut zone = Zone::new("serf".parse().expect("a name"), Some(datacenter.as_str()));
    while !zone.step_towards(&catalog) {}

    for (question, wanted) in cases {
        assert_eq!(summary(&zone, question), *wanted, "{question}");
    }
}

#[test]
fn local_name_resolves_to_the_group_in_use() {
    let cases = [
        ("web.service.serf A", "NOERROR 10.0.0.1, 10.0.0.2, 10.0.0.3"),
        ("local.web.service.serf A", "NOERROR 10.0.0.1"),
        ("local.web.service.serf AAAA", "NOERROR"),
        ("local.web.service.serf SRV", "NOERROR 1 1 80 a.node.serf"),
        ("_http._tcp.local.web.service.serf SRV", "NOERROR 1 1 80 a.node.serf"),
        ("nearest.local.web.service.serf A", "NOERROR 10.0.0.1"),
        ("local.v2.web.service.serf A", "NOERROR 10.0.0.2"),
        ("local.api.service.serf A", "NOERROR 10.0.0.3"),
        ("local.none.service.serf A", "NXDOMAIN"),
    ];
    assert_answers(locality(), &[], &cases);
}

#[test]
fn service_tag_local_goes_first_also_while_its_instances_fail() {
    let cases = [("local.db.service.serf A", "NOERROR 10.0.0.3"), ("local.cache.service.serf A", "NXDOMAIN")];
    assert_answers(locality(), &[], &cases);
}

#[test]
fn lost_site_stays_only_in_answers_that_have_nothing_else() {
    let cases = [
        ("web.service.serf SRV", "NOERROR 1 1 80 b.node.serf"),
        ("local.web.service.serf A", "NOERROR 10.0.0.2"),
        ("local.api.service.serf A", "NOERROR 10.0.0.3"),
        ("web.service.fra.consul A", "NOERROR 10.0.0.3"),
    ];
    assert_answers(locality(), &["a 1 silent", "c 1 site", "d 1 site"], &cases);
}

#[test]
fn sites_are_the_datacenters_of_consul() {
    let cases = [
        ("web.service.consul A", "NOERROR 10.0.0.1, 10.0.0.2"),
        ("v2.web.service.ams.consul SRV", "NOERROR 1 1 80 b.node.ams.consul"),
        ("web.service.fra.consul SRV", "NOERROR 1 1 80 c.node.fra.consul"),
        ("_web._v2.fra.consul A", "NOERROR 10.0.0.3"),
        ("api.service.consul A", "NXDOMAIN"),
        ("c.node.fra.consul A", "NOERROR 10.0.0.3"),
        ("e.node.fra.consul A", "NOERROR 10.0.0.5"),
        ("c.node.consul A", "NXDOMAIN"),
        ("e.node.consul A", "NXDOMAIN"),
        ("service.fra.consul A", "NOERROR"),
        ("fra.consul A", "NOERROR"),
        ("web.service.lon.consul A", "SERVFAIL"),
        ("web.query.consul A", "NOERROR 10.0.0.1"),
        ("_api._tcp.query.ams.consul SRV", "NOERROR 1 1 3 c.node.fra.consul"),
        ("web.query.nyc.consul AAAA", "NOERROR fd00::4"),
        ("none.query.consul A", "NXDOMAIN"),
    ];
    assert_answers(locality(), &[], &cases);
}

#[test]
fn agent_without_a_site_ignores_the_tags() {
    let all = "NOERROR 10.0.0.1, 10.0.0.2, 10.0.0.3";
    let cases = [
        ("web.service.consul A", all),
        ("web.query.consul A", "NXDOMAIN"),
        ("local.web.service.serf A", "NXDOMAIN"),
        ("api.service.consul SRV", "NOERROR 1 1 3 c.node.dc1.consul, 1 1 3 d.node.dc1.consul"),
        ("web.service.fra.consul A", "SERVFAIL"),
    ];
    assert_answers(Locality::default(), &[], &cases);
}

#[test]
fn library_selects_what_dns_answers() {
    let rng = &mut Rng::from_seed([66; 32]);
    let mut choose = |options: &[&'static str]| options[rng.below(options.len())];
    let mut local_answers = 0;

    for round in 0..1000 {
        let (mut lines, mut outages) = (Vec::new(), Vec::new());
        for n in 0..round % 9 {
            let status = choose(&["alive", "alive", "alive", "alive", "failed", "leaving", "left"]);
            let place = choose(&["", " site=ams", " site=ams zone=z1", " site=fra", " site=nyc"]);
            let tag = choose(&["", "", "", " drained=true", " failing=disk", " service=web port=9"]);
            let service = choose(&[
                "",
                " | db 1",
                " | web 80",
                " | WEB 80 weight=7",
                " | web 80 failing",
                " | web 80 drained",
                " | web 81 id=a | web 82 id=b",
                " | web 80 suspect=80",
                " | web 80 suspect=timeout",
                " | web 81 id=a suspect=errors | web 82 id=b suspect=recovering",
            ]);
            lines.push(format!("n{n} 10.0.0.{n} {status}{place}{tag}{service}"));

            let cause = choose(&["", "", "", "observers", "flapping", "site"]);
            if !cause.is_empty() {
                outages.push(format!("n{n} {} {cause}", choose(&["1", "2"])));
            }
        }
        let catalog = catalog_with_outages(&lines, &outages.iter().map(String::as_str).collect::<Vec<_>>());
        let catalog = catalog.with_locality(Locality { minimum: 1 + round % 2, ..locality() }.into());

        let instances = in_rotation(&catalog, "web").expect("the catalog is complete");
        local_answers += usize::from(instances.iter().any(|instance| !instance.is_local));
        let zone = zone_of(catalog);
        for prefix in ["", "local."] {
            let selected = instances.iter().filter(|instance| prefix.is_empty() || instance.is_local);
            let mut records: Vec<_> =
                selected.map(|it| format!("1 {} {} {}.node.serf", it.weight, it.port, it.node)).collect();
            records.sort();

            let answer = summary(&zone, &format!("{prefix}web.service.serf SRV"));
            assert_eq!(
                answer.split_once(' ').unwrap_or_default().1,
                records.join(", "),
                "{prefix} {lines:?} {outages:?}"
            );
        }
    }
    assert!(local_answers > 20, "{local_answers}");
}
