//! Service discovery follows what members have signed, and reads it as their roles do.

use serde_json::json;

use super::{
    assert_fails, new_cluster, printed, run, stranger, succeed, wait_printed, wait_value, wait_verified,
    web_member,
};
use crate::harness::dns;
use crate::harness::host::free_address;
use crate::harness::http::get;
use crate::harness::wait::until;
use crate::suggestions::paste;

fn resolves(server: &str, name: &str) -> bool {
    let response = dns::ask(server.parse().expect("an address"), &dns::query(name, dns::A, &[]));
    dns::outcome(&response).1 > 0
}

#[test]
fn advice_for_a_role_passes_the_tag_on() {
    // It's longer than a name in the log, so shortening it would cut off its closing quote.
    let rack = format!("$(echo x){}", "y".repeat(150));
    let ops = new_cluster(json!({}));
    let _web = web_member(&ops, "web-1", json!({"tags": {"rack": rack}}));

    let flags = until("the doctor gives its advice", || {
        let text = printed(&run(&ops, "doctor"));
        let (_, rest) = text.split_once("`serf trust role web -add` with ")?;
        Some(rest.lines().next()?.strip_suffix('.')?.to_owned())
    });
    assert_eq!(paste("sh", &format!("serf {flags}")), format!("[-tag=rack={rack}]"));
}

#[test]
fn wildcard_for_tags_opens_no_other_service() {
    let (dns, http) = (free_address(), free_address());
    let ops =
        new_cluster(json!({"dns_addr": dns, "http_addr": http, "services": [{"name": "shop", "port": 80}]}));
    succeed(&ops, "trust role web -add -tag=*");
    let web = web_member(&ops, "web-1", json!({"tags": {"Service": "db", "role": "shop", "port": "5432"}}));

    until("DNS has the member", || resolves(&dns, "shop.role.serf").then_some(()));
    assert!(!resolves(&dns, "db.service.serf"));
    assert_fails(&web, "tags -set SERVICE=db", "lacks the right 'service' for 'db'");

    let traefik = || get(&http, "/v1/sd/traefik").body;
    assert!(traefik().contains(":80") && !traefik().contains(":5432"), "{}", traefik());
    succeed(&ops, "trust role web -add -tag=role=shop");
    assert!(traefik().contains(":5432"), "{}", traefik());
}

#[test]
fn status_checks_and_history_show_a_service_only_while_the_role_allows_it() {
    let ops = new_cluster(json!({}));
    let failing = |name| json!({"name": name, "port": 80, "checks": [{"run": "false"}]});
    let web = web_member(&ops, "web-1", json!({"services": [failing("web"), failing("billing")]}));
    // The remedy for the role names the service too.
    let shows_billing =
        |agent, command| printed(&run(agent, command)).replace("-service=billing", "").contains("billing");
    let views = [(&ops, "services"), (&ops, "status"), (&ops, "checks web-1"), (&web, "status")];

    wait_printed(&ops, "history", "service-failing");
    wait_printed(&ops, "doctor", "-service=billing");
    for (agent, command) in views.into_iter().chain([(&ops, "history")]) {
        assert!(!shows_billing(agent, command), "{command}: {}", printed(&run(agent, command)));
    }
    assert!(shows_billing(&web, "checks"), "the member's own list has all that it runs");

    succeed(&ops, "trust role web -add -service=billing");
    for (agent, command) in views.into_iter().chain([(&ops, "history")]) {
        until(command, || shows_billing(agent, command).then_some(()));
    }

    succeed(&ops, "trust role web -service=web -force");
    for (agent, command) in views {
        until(command, || (!shows_billing(agent, command)).then_some(()));
    }
    wait_printed(&ops, "history", "service-deregistered");
}

#[test]
fn free_tag_brings_no_other_tag_to_handlers() {
    let ops = new_cluster(json!({"event_handlers": ["member-join=cat >> joined"]}));
    let web = web_member(&ops, "web-1", json!({"tags": {"port": "80", "port_x": "1,role=db"}}));

    let joined = until("the handler has run", || Some(ops.read("joined")).filter(|it| it.contains("web-1")));
    for text in [joined, succeed(&ops, "members")] {
        assert!(text.contains("port=80") && !text.contains("role=db"), "{text}");
    }
    assert_fails(&web, "tags -set port_y=1,role=db", "lacks the right 'tag'");
}

#[test]
fn invited_member_returns_to_dns_although_a_stranger_has_its_name() {
    let dns = free_address();
    let ops = new_cluster(json!({"dns_addr": dns}));
    let mut web = web_member(&ops, "web-1", json!({"services": [{"name": "web", "port": 80}]}));
    succeed(&web, "leave");
    assert_eq!(web.exit_code(), Some(0));

    let namesake = stranger(&ops, "web-1", json!({"disable_name_resolution": true}));
    wait_printed(&ops, "members", &namesake.gossip);
    succeed(&ops, "kv put config/db new");
    web.start(&[]);

    wait_verified(&ops, "web-1");
    until("DNS has the service", || resolves(&dns, "web.service.serf").then_some(()));
    wait_value(&web, "config/db", "new");
}
