//! Local answers of agents in several sites, and the tags of their settings.

use serde_json::{Value, json};

use crate::harness::dns::{SRV, ask, query};
use crate::harness::host::{Host, form_cluster};
use crate::harness::http::get;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::{address, configured, run};

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const LOCAL_NAMES: &str = "{% for s in local(services('web')) %}{{ s.node.name }}{% endfor %}";

/// Starts an agent with a passing instance of `web`.
fn with_web(name: &str, mut settings: Value) -> InProcess {
    settings["services"] = json!([{"name": "web", "port": 80, "checks": [{"name": "alive", "ttl": "1h"}]}]);
    let agent = InProcess::start(name, settings);
    report(&agent, "pass");
    agent
}

fn report(agent: &Host, result: &str) {
    let (is_reported, output) = run(agent, "services", &format!("{result} web"));
    assert!(is_reported, "{output}");
}

/// The members in the SRV records of a name. Their targets are not compressed.
fn in_dns(agent: &InProcess, name: &str) -> String {
    let response = ask(agent.dns(), &query(name, SRV, &[]));
    let has_target = |member: &&str| {
        let target = format!("\x01{member}\x04node");
        response.windows(target.len()).any(|bytes| bytes == target.as_bytes())
    };
    NAMES.into_iter().filter(has_target).collect()
}

/// The members of the available instances in a list. An error has none.
fn available(instances: &Value) -> String {
    let listed = instances.as_array().into_iter().flatten();
    listed.filter(|it| it["available"] == true).filter_map(|it| it["node"].as_str()).collect()
}

fn wait_http(http: &str, path: &str, wanted: &str) {
    until(&format!("{path} has {wanted}"), || (available(&get(http, path).json()) == wanted).then_some(()));
}

#[test]
fn local_answer_moves_outwards_as_instances_fail_and_returns() {
    let settings = json!({
        "site": "ams", "zone": "ams-1", "site_failover": ["fra"], "http_addr": ":0", "dns_addr": ":0", "consul_addr": ":0",
    });
    let a = with_web("a", settings);
    let b = with_web("b", json!({"site": "ams", "zone": "ams-2"}));
    let c = with_web("c", json!({"site": "fra"}));
    let d = with_web("d", json!({"site": "nyc"}));
    form_cluster(&[&a, &b, &c, &d]);
    let http = a.http();
    wait_http(&http, "/v1/services/web", "abcd");

    assert_eq!(in_dns(&a, "web.service.serf"), "abcd");
    assert_eq!(in_dns(&a, "web.service.consul"), "ab");
    assert_eq!(in_dns(&a, "web.service.fra.consul"), "c");

    a.write("local.j2", LOCAL_NAMES);
    let template = a.path("local.j2").display().to_string();
    let expect = |wanted: &str, group: &str| {
        until(&format!("DNS has {wanted}"), || {
            let found = in_dns(&a, "local.web.service.serf");
            assert!(!found.is_empty(), "the answer is empty on its way to {wanted}");
            (found == wanted).then_some(())
        });
        assert_eq!(in_dns(&a, "web.query.consul"), wanted);
        assert_eq!(available(&get(&http, "/v1/services/web?local").json()), wanted);
        assert_eq!(run(&a, "render", &template).1, wanted);

        let listed = run(&a, "services", "web -local -format=json").1;
        assert_eq!(available(&serde_json::from_str::<Value>(&listed).expect("JSON")), wanted);

        let table = run(&a, "services", "web").1;
        assert!(table.lines().any(|line| line.starts_with(group) && line.ends_with("in use")), "{table}");
    };

    let steps = [(&a, "a", "zone ams-1"), (&b, "b", "site ams"), (&c, "c", "sites ams, fra")];
    for (agent, wanted, group) in steps {
        expect(wanted, group);
        report(agent, "fail");
    }
    expect("d", "all");
    for (agent, wanted, group) in steps.into_iter().rev() {
        report(agent, "pass");
        expect(wanted, group);
    }

    let targets = get(&http, "/v1/sd/prometheus?service=web&local").json();
    assert_eq!(targets.as_array().map(Vec::len), Some(1));
    let traefik = get(&http, "/v1/sd/traefik?service=web&local=true").json();
    assert_eq!(
        traefik["http"]["services"]["web"]["loadBalancer"]["servers"].as_array().map(Vec::len),
        Some(1)
    );
    for path in ["/v1/services/web?local=near", "/v1/sd/traefik?local"] {
        assert_eq!(get(&http, path).status, 400, "{path}");
    }
}

#[test]
fn reload_changes_the_failover_of_a_running_agent() {
    let agent = configured("a", &json!({"site": "ams", "site_failover": ["fra"]}));
    let b = with_web("b", json!({"site": "fra"}));
    let c = with_web("c", json!({"site": "lon"}));
    form_cluster(&[&agent, &b, &c]);
    let http = address(&agent, "HTTP");
    wait_http(&http, "/v1/services/web", "bc");
    wait_http(&http, "/v1/services/web?local", "b");

    agent.write("config.json", &json!({"site": "ams", "site_failover": ["lon"]}).to_string());
    agent.signal("-HUP");

    wait_http(&http, "/v1/services/web?local", "c");
}

#[test]
fn tags_of_the_settings_are_neither_changed_nor_saved() {
    let agent = InProcess::start("a", json!({"site": "ams", "zone": "ams-1", "tags_file": "$DIR/tags"}));

    for change in ["-set=site=fra", "-delete=zone"] {
        let (is_changed, error) = run(&agent, "tags", change);
        assert!(!is_changed && error.contains("comes from the setting"), "{error}");
    }
    assert!(run(&agent, "tags", "-set=role=web").0);

    until("the tag is announced", || (agent.members()[0].2 == "role=web,site=ams,zone=ams-1").then_some(()));
    assert_eq!(agent.read("tags"), "{\n  \"role\": \"web\"\n}");
}

#[test]
fn agent_without_a_site_ignores_the_tags_of_sites() {
    let a = with_web("a", json!({"tags": {"site": "ams"}, "http_addr": ":0"}));
    let b = with_web("b", json!({"site": "fra"}));
    form_cluster(&[&a, &b]);
    wait_http(&a.http(), "/v1/services/web?local", "ab");

    assert_eq!(run(&a, "services", "web").1.lines().count(), 2);
    assert_eq!(get(&a.http(), "/v1/services/web").json()[1].get("site"), None);
    assert!(run(&a, "tags", "-set=site=lon").0);
}
