//! Consul's API: registrations across a restart and beside `serf services`, and Consul's service files.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::agents::{Agent, Program};
use crate::drains::{reload, restart, started};
use crate::harness::consul::{put, statuses, try_put};
use crate::harness::host::converge;
use crate::harness::http::get;
use crate::harness::in_process::InProcess;
use crate::harness::wait::until;
use crate::service_discovery::run;

fn agent(name: &str) -> Agent {
    Agent::new(Program::Ours, name, &["-consul-addr=:0", "-http-addr=:0"])
}

/// The address of a listener in the last banner.
fn address(agent: &Agent, listener: &str) -> String {
    until("the banner has the address", || {
        let log = agent.log();
        let (_, rest) = log.rsplit_once(&format!("{listener} addr: '"))?;
        Some(rest.split_once('\'')?.0.to_owned())
    })
}

/// Sets the modification time of a file to this many minutes ago.
pub(crate) fn backdate(path: &Path, minutes: u64) {
    let time = SystemTime::now() - Duration::from_secs(minutes * 60);
    File::options().write(true).open(path).and_then(|file| file.set_modified(time)).expect("it is writable");
}

#[test]
fn check_that_a_file_displaces_is_logged_at_a_reload_and_at_a_start() {
    let config = |check: &str| json!({"consul_addr": ":0", "data_dir": ".", "checks": [{"name": check, "run": "exit 0"}]});
    let mut agent = started("a", &config("load"));
    for name in ["disk", "memory"] {
        put(&address(&agent, "Consul"), "check/register", &json!({"Name": name, "TTL": "1h"}));
    }

    reload(&agent, &config("disk"));
    agent.wait_log("removed the registered check 'disk' of the node");
    assert!(!agent.log().contains("removed the registered check 'memory'"));

    agent.write("config.json", &config("memory").to_string());
    restart(&mut agent);
    agent.wait_log("removed the registered check 'memory' of the node");
}

#[test]
fn check_id_of_a_service_hides_no_check_of_the_node() {
    let (_agent, api) = InProcess::with_consul("a", json!({"checks": [{"name": "disk", "run": "exit 1"}]}));
    let check = json!({"CheckID": "disk", "TTL": "1h", "Status": "passing"});
    put(&api, "service/register", &json!({"Name": "web", "Check": check}));

    let checks = get(&api, "/v1/agent/checks").json();
    assert_eq!([&checks["disk"]["Status"], &checks["disk+"]["Status"]], ["passing", "critical"]);
}

#[test]
fn filter_selects_checks_by_interval_and_timeout_on_each_member() {
    let ((a, api), (b, peer)) =
        (InProcess::with_consul("a", json!({})), InProcess::with_consul("b", json!({})));
    b.join(&a);
    let checks = json!([
        {"CheckID": "slow", "TCP": api, "Interval": "90s", "Timeout": "500ms"},
        {"CheckID": "fast", "TCP": api, "Interval": "10s"},
        {"CheckID": "ttl", "TTL": "1h"},
    ]);
    put(&api, "service/register", &json!({"Name": "web", "Checks": checks}));

    for address in [&api, &peer] {
        let selected = |filter: &str| -> Vec<Value> {
            let checks = get(address, &format!("/v1/health/checks/web?filter={filter}")).json();
            checks.as_array().into_iter().flatten().map(|check| check["CheckID"].clone()).collect()
        };
        until("the checks arrive", || (selected("").len() == 3).then_some(()));

        assert_eq!(selected("Interval==%221m30s%22"), ["slow"]);
        assert_eq!(selected("Timeout==%22500ms%22"), ["slow"]);
        assert_eq!(selected("Timeout==%22%22"), ["fast", "ttl"]);
        assert_eq!(selected("Interval==%22%22"), ["ttl"]);
    }
    assert_eq!(get(&api, "/v1/agent/checks").json()["fast"]["Interval"], "10s");
}

#[test]
fn registration_reaches_peers_and_survives_a_restart_as_it_came() {
    let (mut a, (b, peer)) = (agent("a"), InProcess::with_consul("b", json!({})));
    let data = format!("-data-dir={}", a.path("data").display());
    a.start(&[&data]);
    b.join(&a);
    converge(&[&a, &b]);

    let api = address(&a, "Consul");
    let web = json!({
        "name": "web", "ID": "web-1", "address": "web-1.example", "PORT": 80, "Tags": null, "Unknown": 1,
        "Weights": {"Passing": 3, "Warning": 0}, "EnableTagOverride": true,
        "TaggedAddresses": {"wan": {"Address": "192.0.2.1", "Port": 81}},
        "Ports": [{"Name": "http", "Port": 80, "Default": true}], "SocketPath": "/run/web.sock",
        "Locality": {"Region": "eu", "Zone": "a"},
        "Checks": [{"ttl": "1h", "Notes": "a note"}, {"TTL": "1h", "Status": "passing"}],
    });
    put(&api, "service/register", &web);
    assert_eq!(statuses(&api), ["service:web-1:1=critical", "service:web-1:2=passing"]);

    put(&api, "check/warn/service:web-1:1?note=slow", &Value::Null);
    put(&api, "service/register", &web);
    until("a warning is in service", || {
        run(&b, "services", "web").1.contains("web-1.example:80  passing").then_some(())
    });
    assert_eq!(get(&peer, "/v1/health/service/web?passing").json(), json!([]));
    assert_eq!(get(&peer, "/v1/catalog/service/web").json()[0]["ServicePorts"], web["Ports"]);
    a.wait_log("registration of 'web-1'");
    assert_eq!(a.log().matches("'Unknown' is ignored").count(), 1);

    put(&api, "service/maintenance/web-1?enable=true&reason=upgrade", &Value::Null);
    put(&api, "maintenance?enable=true&reason=kernel", &Value::Null);
    let (service, checks) =
        (get(&api, "/v1/agent/service/web-1").json(), get(&api, "/v1/agent/checks").json());
    assert_eq!(service["Address"], "web-1.example");
    for key in ["Weights", "TaggedAddresses", "EnableTagOverride", "Ports", "SocketPath", "Locality"] {
        assert_eq!(service[key], web[key]);
    }
    assert_eq!(checks["service:web-1:1"]["Output"], "slow");
    assert_eq!(checks["service:web-1:1"]["Notes"], "a note");
    assert_eq!(checks["_service_maintenance:web-1"]["Notes"], "upgrade");
    assert_eq!(checks["_node_maintenance"]["Notes"], "kernel");

    a.kill();
    a.start(&[&data]);
    let api = address(&a, "Consul");
    assert_eq!(get(&api, "/v1/agent/service/web-1").json(), service);
    assert_eq!(get(&api, "/v1/agent/checks").json(), checks);
}

#[test]
fn reboot_longer_than_the_ttl_keeps_instances_out_until_they_report() {
    let mut a = agent("a");
    let file = json!({"name": "file", "port": 80, "checks": [{"ttl": "1h"}]});
    a.write("config.json", &json!({"data_dir": "data", "services": [file]}).to_string());
    let flags = ["-config-file=config.json"];
    a.start(&flags);

    let web = json!({"Name": "web", "Port": 81, "Check": {"TTL": "1h", "Status": "passing"}});
    put(&address(&a, "Consul"), "service/register", &web);
    assert!(a.cli("services", &["register", "-name=own", "-port=82", "-ttl=1h"]).status.success());
    let last_report = a.path("data/last-report");
    until("the time of the last report is stored", || last_report.exists().then_some(()));

    for (minutes, status) in [(30, "passing"), (61, "critical")] {
        a.kill();
        backdate(&a.path("data/state.log"), 120);
        backdate(&last_report, minutes);
        a.start(&flags);

        let wanted = ["file", "own", "web"].map(|id| format!("service:{id}={status}"));
        assert_eq!(statuses(&address(&a, "Consul")), wanted);
    }

    let api = address(&a, "Consul");
    put(&api, "check/pass/service:web", &Value::Null);
    assert!(a.cli("services", &["pass", "own"]).status.success());
    assert_eq!(statuses(&api), ["service:file=critical", "service:own=passing", "service:web=passing"]);
}

#[cfg(unix)]
#[test]
fn check_of_the_node_takes_its_services_out_across_restarts_until_a_reload_removes_it() {
    let (mut a, (b, peer)) = (agent("a"), InProcess::with_consul("b", json!({})));
    fs::create_dir(a.path("consul.d")).expect("a new directory");
    let disk =
        json!({"id": "disk, root", "name": "Disk", "notes": "a note", "ttl": "1h", "status": "passing"});
    a.write("consul.d/disk.json", &json!({"check": disk}).to_string());
    let settings = json!({
        "data_dir": "data", "consul_config_dir": "consul.d", "retry_join": [b.gossip],
        "services": [{"name": "web", "port": 80}], "tags": {"service": "db", "port": "1"},
    });
    a.write("config.json", &settings.to_string());
    a.start(&["-config-file=config.json"]);

    let wait_available = |count: &str| {
        until(count, || (run(&b, "services", "-format=text").1.matches(count).count() == 2).then_some(()));
    };
    wait_available("1 of 1");
    put(&address(&a, "Consul"), "check/fail/disk,%20root?note=full", &Value::Null);
    wait_available("0 of 1");

    let check = &get(&peer, "/v1/health/state/critical").json()[0];
    assert_eq!(
        ["CheckID", "Name", "Notes", "Output"].map(|key| &check[key]),
        ["disk, root", "Disk", "a note", "full"]
    );
    for (command, arguments) in [("checks", "a"), ("services", "web"), ("history", "a")] {
        until(command, || run(&b, command, arguments).1.contains("disk, root").then_some(()));
    }

    assert!(a.cli("restart", &[]).status.success());
    assert_eq!(statuses(&address(&a, "Consul")), ["disk, root=critical"]);
    a.kill();
    a.start(&["-config-file=config.json"]);
    let api = address(&a, "Consul");

    a.write("consul.d/disk.json", r#"{"check": {"name": "disk", "tcp": "127.0.0.1:1"}}"#);
    assert_eq!(try_put(&api, "reload", &Value::Null).status, 500);
    a.wait_log("disk.json");
    assert_eq!(statuses(&api), ["disk, root=critical"]);

    a.write("consul.d/disk.json", r#"{"check": {"name": "disk", "args": ["true"], "interval": "1h"}}"#);
    put(&api, "reload", &Value::Null);
    wait_available("1 of 1");
    assert_eq!(statuses(&api), ["disk=passing"]);
}

/// What Nomad registers for one allocation behind Traefik.
fn nomad_service(number: usize) -> Value {
    let router = format!("traefik.http.routers.shop-{number}");
    json!({
        "ID": format!("_nomad-task-{number:08x}-7c1e-4b0a-9d3f-5a6b7c8d9e0f-group-shop-http"),
        "Name": format!("shop-{}", number % 100),
        "Address": "127.0.0.9",
        "Port": 20_000 + number,
        "Tags": [
            "traefik.enable=true",
            format!("{router}.rule=Host(`shop-{number}.example`)"),
            format!("{router}.entrypoints=websecure"),
            format!("{router}.tls.certresolver=letsencrypt"),
        ],
        "Meta": {"external-source": "nomad"},
        "Check": {"CheckID": format!("_nomad-check-{number:040x}"), "TTL": "1h", "Status": "passing"},
    })
}

#[cfg(unix)]
#[test]
fn two_thousand_services_reach_a_peer_and_survive_a_crash_and_a_stop() {
    let (mut a, (b, peer)) = (agent("a"), InProcess::with_consul("b", json!({})));
    let flags = [
        &format!("-data-dir={}", a.path("data").display()),
        &format!("-retry-join={}", b.gossip),
        "-log-level=warn",
    ];
    let wait_count = |url: &str, count: usize| {
        until(&format!("{url} has {count}"), || {
            (get(&peer, url).json().as_array()?.len() == count).then_some(())
        });
    };
    a.start(&flags);
    let api = address(&a, "Consul");

    for number in 0..2001 {
        put(&api, "service/register", &nomad_service(number));
    }
    put(
        &api,
        &format!("service/deregister/{}", nomad_service(0)["ID"].as_str().expect("text")),
        &Value::Null,
    );
    put(&api, &format!("check/fail/_nomad-check-{:040x}", 1999), &Value::Null);
    wait_count("/v1/health/service/shop-99?passing", 19);
    wait_count("/v1/health/state/any", 2002);
    assert!(run(&b, "services", "shop-7").1.contains("127.0.0.9:21907"));

    // This write follows that of the failure.
    put(&api, "maintenance?enable=true&reason=kernel", &Value::Null);
    let checks = get(&api, "/v1/agent/checks").json();
    assert!(a.path("data/services.log").exists());
    a.kill();
    a.start(&flags);
    let api = address(&a, "Consul");
    assert!(get(&api, "/v1/agent/checks").json() == checks);

    put(&api, "maintenance?enable=false", &Value::Null);
    put(&api, "service/register", &nomad_service(2099));
    wait_count("/v1/health/service/shop-99?passing", 20);
    a.signal("-INT");
    assert_eq!(a.exit_code(), Some(0));
    assert!(a.read("data/services.json").contains("shop-2099") && !a.path("data/services.log").exists());
}

#[cfg(unix)]
#[test]
fn service_files_load_and_an_invalid_one_fails_a_reload_with_its_line() {
    let mut agent = agent("a");
    fs::create_dir(agent.path("consul.d")).expect("created");
    let check = json!({"args": ["test", "$HOME", "=", "$OTHER"], "interval": "1h"});
    let web =
        json!({"server": true, "service": {"name": "web", "enable_tag_override": true, "check": check}});
    agent.write("consul.d/web.json", &web.to_string());
    fs::create_dir(agent.path("serf.d")).expect("created");
    agent.write("serf.d/a.json.bak", r#"{"services": [{"name": "web"}]}"#);
    agent.write("serf.d/old.hcl", r#"service { name = "old" }"#);
    agent.start(&["-config-dir=serf.d", &format!("-consul-config-dir={}", agent.path("consul.d").display())]);

    let api = address(&agent, "Consul");
    agent.wait_log("'server' is ignored");
    agent.wait_log("the service 'old' is missing");
    assert!(!agent.log().contains("a.json.bak"));
    until("exit status 1 warns", || (statuses(&api) == ["service:web=warning"]).then_some(()));
    assert_eq!(get(&api, "/v1/agent/service/web").json()["EnableTagOverride"], true);

    agent.write("consul.d/web.json", "{\"services\": [\n{\"name\": \"db\"},\n{\"name\": \"\"}]}");
    agent.signal("-HUP");
    agent.wait_log("web.json:3:1");
    assert_eq!(statuses(&api), ["service:web=warning"]);

    agent.write("consul.d/web.json", r#"{"services": [{"name": "db"}]}"#);
    agent.signal("-HUP");
    until("the service is replaced", || (get(&api, "/v1/agent/service/db").status == 200).then_some(()));
    assert_eq!(get(&api, "/v1/agent/service/web").status, 404);
}

#[test]
fn own_registration_cannot_take_the_id_of_a_consul_check() {
    let (agent, api) = InProcess::with_consul("a", json!({}));
    put(&api, "service/register", &json!({"Name": "web", "Check": {"CheckID": "service:jobs", "TTL": "1h"}}));

    let (is_registered, error) = run(&agent, "services", "register -name=jobs -port=1 -ttl=1h");

    assert!(!is_registered && error.contains("has the ID 'service:jobs' too"), "{error}");
}
