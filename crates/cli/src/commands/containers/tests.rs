use chrono::DateTime;
use proptest::prelude::{ProptestConfig, proptest};
use serde_json::{Value, json};
use serfdom_agent::remote::services::validate;

use super::arbitrary::{self, NODE, container, document};
use super::container::State;
use super::inventory::{End, Inventory, STOP_MAX};
use super::label::{LABELS_MAX, SERVICES_MAX};
use super::parser::{Parsed, parse};
use super::plan::Plan;

const ONE: &str = "80=0.0.0.0:3000";
const TWO: &str = "80=0.0.0.0:3000 443=0.0.0.0:3001";
const TRAEFIK_PORT: &str = "traefik.http.services.a.loadBalancer.server.port";

fn parsed(labels: &str, ports: &str) -> Result<Parsed, String> {
    parse(&container(document(labels, ports)), NODE, validate).map_err(|error| error.to_string())
}

fn inventory(documents: &[Value]) -> Inventory {
    let mut inventory = Inventory::default();
    for (id, document) in documents.iter().enumerate() {
        inventory.update(&id.to_string(), Some(container(document.clone())));
    }
    inventory
}

/// Each service as `NAME ID ENDPOINT`, and then the problems.
fn planned(documents: &[Value], node: &str) -> String {
    let plan = Plan::new(&inventory(documents), node.parse().expect("an address"));
    let services = plan.services.iter().map(|(id, it)| format!("{} {id} {}", it.service.name, it.endpoint));
    services.chain(plan.problems()).collect::<Vec<_>>().join(", ")
}

#[test]
fn labels_select_names_and_ports() {
    let compose = "traefik.enable=true\ncom.docker.compose.service=app\ncom.docker.compose.project=blog";
    for (labels, ports, wanted) in [
        ("maintainer=a", ONE, ""),
        ("traefik.enable=false\ntraefik.a=b", ONE, ""),
        ("SERVICE_NAME=a b\nSERVICE_IGNORE=true", "", ""),
        ("SERVICE_NAME=web\nSERVICE_ID=", ONE, "web shop-1:80 10.0.0.1:3000"),
        ("SERVICE_NAME=", TWO, "shop-v2 shop-1:80 10.0.0.1:3000"),
        ("SERVICE_ID=a", ONE, "shop-v2 a 10.0.0.1:3000"),
        (
            "SERVICE_NAME=web\nSERVICE_443_NAME=tls",
            TWO,
            "tls shop-1:443 10.0.0.1:3001, web-80 shop-1:80 10.0.0.1:3000",
        ),
        ("SERVICE_NAME=web\nSERVICE_443_IGNORE=1", TWO, "web-80 shop-1:80 10.0.0.1:3000"),
        ("SERVICE_NAME=web\nSERVICE_PORT=443", TWO, "web shop-1:443 10.0.0.1:3001"),
        (
            "SERVICE_53_NAME=dns",
            "53/tcp=:1 53/udp=:2",
            "dns shop-1:53 10.0.0.1:1, dns shop-1:53:udp 10.0.0.1:2",
        ),
        ("SERVICE_NAME=web", "80/tcp", "web shop-1:80 10.0.0.1:80"),
        ("SERVICE_NAME=web\nSERVICE_PORT=81", "80/tcp", "web shop-1:81 10.0.0.1:81"),
        ("SERVICE_80_NAME=web\nSERVICE_ADDRESS=fd00::9", "", "web shop-1:80 [fd00::9]:80"),
        ("traefik.enable=true", TWO, "shop-1 shop-1:80 10.0.0.1:3000"),
        (&format!("{TRAEFIK_PORT}=443"), TWO, "shop-1 shop-1:443 10.0.0.1:3001"),
        (compose, ONE, "app-blog shop-1:80 10.0.0.1:3000"),
    ] {
        assert_eq!(planned(&[document(labels, ports)], "10.0.0.1"), wanted, "{labels}");
    }
}

#[test]
fn labels_have_the_forms_of_variables() {
    let services =
        |label: &str| parsed(&format!("SERVICE_CHECK_HTTPS=/\nSERVICE_{label}"), ONE).expect(label).services;
    for (written, plain) in [
        ("IGNORE=no", "IGNORE=false"),
        ("CHECK_TLS_SKIP_VERIFY=Off", "CHECK_TLS_SKIP_VERIFY=false"),
        ("CHECK_TCP=\"false\"", "CHECK_TCP=false"),
        ("CHECK_INTERVAL='2s'", "CHECK_INTERVAL=2s"),
        ("ADDRESS=[10.0.0.9]", "ADDRESS=10.0.0.9"),
        ("TAGS=\"a, b\"", "TAGS=a,b"),
        (r#"TAGS=["a", "b"]"#, "TAGS=a,b"),
    ] {
        assert_eq!(services(written), services(plain), "{written}");
    }
    assert!(parsed("SERVICE_ADDRESS=10.0.0.010", ONE).expect_err("octal").contains("no leading zeros"));
}

#[test]
fn endpoint_is_one_that_other_machines_reach() {
    for (ports, node, wanted) in [
        ("80=:::1 80=0.0.0.0:2", "10.0.0.1", " 10.0.0.1:2"),
        ("80=0.0.0.0:2 80=:::1", "fd00::1", " [fd00::1]:1"),
        ("80=127.0.0.1:1 80=10.9.9.9:2", "10.0.0.1", " 10.9.9.9:2"),
        ("80=127.0.0.1:1", "127.0.0.2", " 127.0.0.1:1"),
        ("80=127.0.0.1:1", "10.0.0.1", "not registered: port 80 is published only on 127.0.0.1"),
        ("80=::1:1", "fd00::1", "not registered: port 80 is published only on ::1"),
        ("80=0.0.0.0:1", "fd00::1", "not registered: port 80 is published only on 0.0.0.0"),
        ("80=:1 81=127.0.0.1:2", "10.0.0.1", " 10.0.0.1:1, container 'shop-1': port 81 is published only"),
    ] {
        let found = planned(&[document("SERVICE_NAME=web", ports)], node);
        assert!(found.contains(wanted), "{ports}: {found}");
    }
}

#[test]
fn labels_become_tags_metadata_and_checks() {
    let labels = "SERVICE_TAGS=a, b\\,c,,\nSERVICE_TEAM=x\nSERVICE_80_TEAM=y\nSERVICE_WEIGHT=3\nSERVICE_CHECK_HTTPS=/up\n\
        SERVICE_CHECK_TCP=true\nSERVICE_CHECK_INTERVAL=2s\nSERVICE_CHECK_TLS_SKIP_VERIFY=true\n\
        SERVICE_CHECK_DEREGISTER_AFTER=1m\nSERVICE_3000_NAME=host-port\nSERVICE_CHECK_GRPC=true\n\
        SERVICE_CHECK_GRPC_USE_TLS=true\nSERVICE_CHECK_HEADERS=Host=shop.test,X-Token=a==";
    let Parsed { services, warnings, .. } = parsed(labels, ONE).expect("valid");
    let service = &services[0];
    assert_eq!(json!([service.tags, service.meta, service.weight]), json!([["a", "b,c"], {"team": "y"}, 3]));

    let [grpc, https, tcp] = &service.checks[..] else { panic!("{service:?}") };
    assert_eq!((&*grpc.grpc, grpc.grpc_tls, grpc.tls_skip_verify), ("10.0.0.1:3000", true, true));
    assert_eq!((&*https.http, https.tls_skip_verify), ("https://10.0.0.1:3000/up", true));
    assert_eq!(json!([https.headers, tcp.headers]), json!([{"Host": "shop.test", "X-Token": "a=="}, {}]));
    assert_eq!((&*tcp.tcp, &*tcp.every.to_string()), ("10.0.0.1:3000", "2s"));
    assert_eq!(warnings.iter().filter(|warning| warning.contains("has no effect")).count(), 2);
}

#[test]
fn one_service_gets_the_labels_of_traefik_with_the_published_port() {
    let mut document = document(&format!("SERVICE_NAME=web\n{TRAEFIK_PORT}=443"), TWO);
    document["Config"]["Labels"]["traefik.http.routers.a.rule"] = "Host(`a`) ||\n  Host(`b`)\n".into();

    let services = parse(&container(document), NODE, validate).expect("valid").services;
    assert!(services[0].tags.is_empty());
    assert_eq!(
        services[1].tags,
        ["traefik.http.routers.a.rule=Host(`a`) || Host(`b`)", &format!("{TRAEFIK_PORT}=3001")]
    );
}

const ROUTER: &str = "traefik.http.routers.a.rule=R";
const CHECK: &str = "traefik.http.services.a.loadbalancer.healthcheck";

/// Each service with its tags, and then the problems. The image exposes port 80.
fn routed(labels: &str, ports: &str) -> String {
    let mut document = document(labels, ports);
    document["Config"]["ExposedPorts"]["80/tcp"] = json!({});

    let plan = Plan::new(&inventory(&[document]), NODE);
    let services = plan.services.iter().map(|(id, it)| format!("{id} {} {:?}", it.endpoint, it.service.tags));
    services.chain(plan.problems()).collect::<Vec<_>>().join(", ").replace('"', "")
}

#[test]
fn router_without_a_port_label_never_leads_to_another_port() {
    let refusal = "Traefik takes the lowest exposed port, but port 80";
    let tcp = "traefik.tcp.services.db.loadbalancer.server.port";
    for (labels, ports, wanted) in [
        (String::new(), "9100=:1", format!("container 'shop-1' is not registered: {refusal}")),
        (format!("{tcp}=5432"), "5432=:1", format!("container 'shop-1' is not registered: {refusal}")),
        (
            "SERVICE_9100_NAME=metrics".into(),
            "9100=:1",
            format!("shop-1:9100 10.0.0.1:1 [], container 'shop-1' is hidden from Traefik: {refusal}"),
        ),
        (
            "SERVICE_ADDRESS=10.0.0.9".into(),
            "9100=:1",
            format!("shop-1:9100 10.0.0.9:1 [], container 'shop-1' is hidden from Traefik: {refusal}"),
        ),
        ("SERVICE_NAME=web".into(), "80=127.0.0.1:1 9100=:2", "shop-1:9100 10.0.0.1:2 [], ".into()),
        (
            "SERVICE_80_IGNORE=1\nSERVICE_9100_NAME=a_b".into(),
            "80=:1 9100=:2",
            format!(
                "shop-1:9100 10.0.0.1:2 [{ROUTER}, traefik.http.services.a-b.loadbalancer.server.port=1]"
            ),
        ),
        (
            format!("{tcp}=5432"),
            "80=:1 5432=:2",
            format!(
                "shop-1:5432 10.0.0.1:2 [{ROUTER}, {tcp}=2, traefik.http.services.shop-1.loadbalancer.server.port=1]"
            ),
        ),
        (
            "traefik.udp.routers.b.entrypoints=dns".into(),
            "80=:1 53/udp=:2",
            format!(
                "shop-1:80 10.0.0.1:1 [{ROUTER}, traefik.udp.routers.b.entrypoints=dns, \
                 traefik.udp.services.shop-1.loadbalancer.server.port=2]"
            ),
        ),
        (
            "SERVICE_PORT=8080".into(),
            "8080=:1",
            format!(
                "shop-1:8080 10.0.0.1:1 [{ROUTER}], container 'shop-1': Traefik gets port 8080 from SERVICE_PORT"
            ),
        ),
    ] {
        let found = routed(&format!("{ROUTER}\n{labels}"), ports);
        assert!(found.starts_with(&wanted), "{labels}: {found}");
    }
}

#[test]
fn ports_for_traefik_must_share_the_address_of_the_service() {
    let labels = format!("{TRAEFIK_PORT}=80\ntraefik.http.services.b.loadbalancer.server.port=81");

    assert!(routed(&labels, "80=:1 81=10.9.9.9:2").contains("port 81 is not published on 10.0.0.1"));
    assert!(routed(&labels, "80=10.9.9.9:1 81=:2").ends_with("b.loadbalancer.server.port=2]"));
}

#[test]
fn health_check_of_traefik_reaches_no_other_port_of_the_host() {
    for (port, ports, wanted) in [
        (80, "80=:1", format!("=1, {CHECK}.path=/]")),
        (80, "80", format!("=80, {CHECK}.path=/, {CHECK}.port=80]")),
        (81, "80=:1 81=:81", format!("=1, {CHECK}.path=/, {CHECK}.port=81]")),
        (
            81,
            "80=:1 81=:2",
            format!("=1], container 'shop-1': label {CHECK}.port=81: Traefik's health check"),
        ),
        (81, "80=:1", "use a HEALTHCHECK, or add -p 81:81".into()),
    ] {
        let found = routed(&format!("{TRAEFIK_PORT}=80\n{CHECK}.path=/\n{CHECK}.port={port}"), ports);
        assert!(found.contains(&wanted), "{ports}: {found}");
    }
}

#[test]
fn labels_for_other_containers_need_no_port() {
    let middleware = "traefik.http.middlewares.m.compress=true";
    let unrouted = format!("[{middleware}, traefik.http.routers.shop-1.service=noop@internal]");
    for labels in
        ["traefik.http.routers.a.service=api@internal", "traefik.http.services.a.loadbalancer.server.url=u"]
    {
        assert_eq!(routed(labels, "9100=:1"), format!("shop-1:traefik 10.0.0.1:9 [{labels}]"));
    }

    assert_eq!(routed(middleware, "9100=:1"), format!("shop-1:traefik 10.0.0.1:9 {unrouted}"));
    assert_eq!(
        routed(&format!("{middleware}\nSERVICE_NAME=shop-1"), "9100=:1"),
        format!("shop-1:9100 10.0.0.1:1 {unrouted}")
    );
    let with_dummy = routed(&format!("{middleware}\n{TRAEFIK_PORT}=9999"), "");
    assert!(
        with_dummy.contains(&format!("{unrouted}, container 'shop-1': a service is left out")),
        "{with_dummy}"
    );
}

#[test]
fn reference_to_the_provider_for_docker_is_resolved_or_reported() {
    let found = routed(
        "traefik.http.middlewares.own.compress=true\ntraefik.http.routers.a.middlewares=own@docker,b@file,c@docker",
        ONE,
    );
    assert!(
        found.contains("middlewares=own,b@file,c@docker]") && found.ends_with("remove @docker"),
        "{found}"
    );
}

#[test]
fn container_in_the_network_of_another_has_only_its_own_ports() {
    let planned = |labels: &str, owner: Option<Value>| {
        let mut document = document(labels, "");
        document["HostConfig"]["NetworkMode"] = "container:vpn".into();
        let mut guest = container(document);
        guest.join_network(owner.map(container));

        let parsed = parse(&guest, NODE, validate).map_err(|error| error.to_string())?;
        Ok::<_, String>(parsed.services.iter().map(|service| service.port).collect::<Vec<_>>())
    };
    let vpn = document("", TWO);
    let mut restarted = vpn.clone();
    restarted["State"]["StartedAt"] = "1970-01-01T00:02:00Z".into();

    assert_eq!(planned("SERVICE_443_NAME=a", Some(vpn.clone())), Ok(vec![3001]));
    assert_eq!(planned("SERVICE_PORT=81", Some(document("", "80"))), Ok(vec![81]));
    for (labels, owner, cause) in [
        (ROUTER, Some(vpn.clone()), "exposes none"),
        ("SERVICE_NAME=a", Some(vpn.clone()), "no port that container 'shop-1' publishes"),
        ("SERVICE_PORT=81", Some(vpn), "add -p 81 there"),
        ("SERVICE_PORT=80", Some(restarted), "stopped or restarted"),
        ("SERVICE_PORT=80", None, "stopped or restarted"),
    ] {
        let error = planned(labels, owner).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn container_of_compose_run_counts_only_with_published_ports() {
    let labels = "com.docker.compose.oneoff=True\nSERVICE_PORT=80\nSERVICE_ADDRESS=10.0.0.9";
    for (ports, wanted) in [("", ""), ("80", ""), (ONE, "shop-v2 shop-1:80 10.0.0.9:3000")] {
        assert_eq!(planned(&[document(labels, ports)], "10.0.0.1"), wanted);
    }
    assert!(parsed(labels, "9229=:1").is_err_and(|error| error.contains("add -p 80")));
}

/// The state after inspections that each find these fields in `State`.
fn state_after(inspections: &[&Value]) -> Option<State> {
    let mut inventory = Inventory::default();
    for fields in inspections {
        let mut document = document("SERVICE_NAME=a", ONE);
        for (key, value) in fields.as_object().expect("an object") {
            document["State"][key] = value.clone();
        }
        inventory.update("0", Some(container(document)));
    }
    inventory.entries().next().map(|entry| entry.state)
}

#[test]
fn only_a_running_container_that_is_healthy_or_has_no_check_is_ready() {
    for (fields, wanted) in [
        (json!({"Running": true, "Health": {"Status": "", "Log": null}}), State::Ready),
        (json!({"Running": false, "Health": {"Status": "healthy"}}), State::Stopping),
        (json!({"Running": true, "Health": {"Status": "stopped"}}), State::Stopping),
        (json!({"Running": true, "Health": {"Status": "reset"}}), State::Unhealthy),
        (json!({"Running": false, "Status": "paused"}), State::Paused),
    ] {
        assert_eq!(state_after(&[&fields]), Some(wanted), "{fields}");
    }
}

#[test]
fn restart_of_docker_keeps_the_health_of_a_process() {
    let [healthy, unhealthy, starting] =
        ["healthy", "unhealthy", "starting"].map(|status| json!({"Health": {"Status": status}}));
    let new_process = json!({"StartedAt": "1970-01-01T00:02:00Z", "Health": {"Status": "starting"}});

    assert_eq!(state_after(&[&healthy, &starting, &starting]), Some(State::Ready));
    assert_eq!(state_after(&[&unhealthy, &starting]), Some(State::Unhealthy));
    assert_eq!(state_after(&[&healthy, &new_process]), Some(State::Starting));
}

#[test]
fn error_names_the_label_and_the_remedy() {
    for (label, remedy) in [
        ("SERVICE_NAME=my shop", "letters, digits"),
        ("SERVICE_ID=a", "SERVICE_80_ID"),
        ("SERVICE_80_ID=shop-1:443", "several ports"),
        ("SERVICE_PORT=http", "from 1 to 65535"),
        ("SERVICE_PORT=81", "add -p 81"),
        ("SERVICE_70000_NAME=a", "SERVICE_80_NAME"),
        ("SERVICE_=a", "SERVICE_NAME"),
        ("SERVICE_WEIGHT=0", "from 1 to 65535"),
        ("SERVICE_ADDRESS=0.0.0.0", "IP address"),
        ("SERVICE_TAGS=a\u{1b}b", "control character"),
        ("traefik.a=a\u{1b}b", "control character"),
        ("SERVICE_CHECK_HTTP=@example.com/", "/health"),
        ("SERVICE_CHECK_INTERVAL=5", "such as 5s"),
        ("SERVICE_CHECK_SCRIPT=true", "HEALTHCHECK"),
        (&format!("{TRAEFIK_PORT}=81"), "add -p 81"),
    ] {
        let error = parsed(label, TWO).expect_err(label);
        assert!(error.starts_with(&format!("label {label:?}: ")) && error.contains(remedy), "{error}");
    }
}

#[test]
fn labels_and_ports_are_limited() {
    let labels = |size: usize| format!("SERVICE_A={}", "a".repeat(size - "SERVICE_A".len()));
    assert!(parsed(&labels(LABELS_MAX), ONE).is_ok());
    assert!(parsed(&labels(LABELS_MAX + 1), ONE).is_err_and(|error| error.contains("the limit is 32768")));

    let ports = |count: usize| Vec::from_iter((1..=count).map(|port| port.to_string())).join(" ");
    assert!(parsed("SERVICE_NAME=a", &ports(SERVICES_MAX)).is_ok());
    assert!(parsed("SERVICE_PORT=1", &ports(SERVICES_MAX + 1)).is_ok());
    assert!(
        parsed("SERVICE_NAME=a", &ports(SERVICES_MAX + 1))
            .is_err_and(|error| error.contains("the limit is 256"))
    );
}

#[test]
fn older_container_keeps_a_shared_id() {
    let mut newer = document("SERVICE_ID=a", "80=:1");
    newer["Name"] = "/shop-2".into();
    newer["State"]["StartedAt"] = "1970-01-01T00:02:00Z".into();

    let found = planned(&[newer, document("SERVICE_ID=a", ONE)], "10.0.0.1");
    assert!(found.starts_with("shop-v2 a 10.0.0.1:3000, container 'shop-2' is not registered"), "{found}");
}

#[test]
fn only_an_exit_with_an_error_that_nobody_has_asked_for_is_a_crash() {
    for (events, wanted) in [
        ("die-1", Some(End::Crash(1))),
        ("die-137 inspect-137", Some(End::Crash(137))),
        ("kill-1 die-1", Some(End::Crash(1))),
        ("die-0 inspect-0", None),
        ("kill-15 die-143 inspect-143", Some(End::Requested)),
        ("die-143 inspect-143 stop-0", Some(End::Requested)),
        ("kill-15 die-143 stop-0 start-0 die-2", Some(End::Crash(2))),
    ] {
        let mut document = document("SERVICE_NAME=a", ONE);
        let mut inventory = inventory(std::slice::from_ref(&document));
        let time = DateTime::from_timestamp(61, 0).expect("in range");

        for (event, number) in events.split(' ').filter_map(|event| event.split_once('-')) {
            let number: u8 = number.parse().expect("a number");
            match event {
                "die" => inventory.record_exit("0", number.into(), time),
                "kill" => _ = inventory.record_stop("0", Some(number), time),
                "stop" => _ = inventory.record_stop("0", None, time),
                _ => {
                    let status = if event == "start" { "running" } else { "exited" };
                    document["State"] = json!({"Status": status, "StartedAt": "1970-01-01T00:02:00Z"});
                    inventory.update("0", Some(container(document.clone())));
                }
            }
        }
        assert_eq!(Plan::new(&inventory, NODE).ends.get("0").copied(), wanted, "{events}");
    }
}

#[test]
fn only_a_recent_signal_to_stop_this_process_takes_a_container_out() {
    for (stop_signal, signal, second, wanted) in [
        ("", 15, 61, State::Stopping),
        ("", 15, 59, State::Ready),
        ("", 1, 61, State::Ready),
        ("", 28, 61, State::Ready),
        ("SIGWINCH", 28, 61, State::Stopping),
        ("quit", 3, 61, State::Stopping),
        ("3", 9, 61, State::Stopping),
        ("SIGRTMIN+3", 37, 61, State::Stopping),
    ] {
        let mut document = document("SERVICE_NAME=a", ONE);
        document["Config"]["StopSignal"] = stop_signal.into();
        let mut inventory = inventory(&[document]);
        let time = DateTime::from_timestamp(second, 0).expect("in range");
        inventory.record_signal("0", signal, time);

        for (now, wanted) in [(time, wanted), (time + STOP_MAX, State::Ready)] {
            inventory.forget_old_signals(now);
            assert_eq!(
                inventory.entries().next().map(|entry| entry.state),
                Some(wanted),
                "{stop_signal} {signal}"
            );
        }
    }
}

const LABELS: &str = "((SERVICE_(8[01]_|0_)?(NAME|ID|TAGS|PORT|ADDRESS|WEIGHT|IGNORE|CHECK_(HTTPS?|TCP|GRPC|INTERVAL)|.{0,3})\
    |traefik\\.(enable|(udp|http)\\.(services|routers|middlewares)\\.[ab]\\.(service|loadbalancer\\.(server|healthcheck)\\.port)|.{0,3}))=(8[01]|true|2s|::1|shop-1:81|/[a/@,\\\\]{0,4}|.{0,6})\n){1,4}";
const PORTS: &str = "(8[01](/udp)?(=(|::|0\\.0\\.0\\.0|127\\.0\\.0\\.1|fd00::1):[0-9]{1,5})? ){0,3}";

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_labels_give_valid_services_or_one_line_of_error(labels in LABELS, ports in PORTS) {
        arbitrary::check(&labels, &ports, validate);
    }

    #[test]
    fn tags_with_escaped_commas_arrive_unchanged(tags in proptest::collection::vec("[a-zé,=`]{1,6}", 1..5)) {
        let text = tags.iter().map(|tag| tag.replace(',', "\\,")).collect::<Vec<_>>().join(",");
        assert_eq!(parsed(&format!("SERVICE_TAGS={text}"), ONE).expect("valid").services[0].tags, tags);
    }
}

#[test]
fn long_default_names_are_shortened_and_stay_different() {
    let [a, b] = ["a", "b"].map(|project| {
        let labels = format!(
            "traefik.enable=true\ncom.docker.compose.service={}\ncom.docker.compose.project={project}",
            "x".repeat(62)
        );
        parsed(&labels, ONE).expect("registered").services.remove(0).name
    });
    assert!(a != b && a.starts_with("xxx"), "{a}");
}
