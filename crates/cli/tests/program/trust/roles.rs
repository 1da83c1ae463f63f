//! What a member that enforces roles accepts from its peers, and from its own clients.

use serde_json::{Value, json};
use serfdom_client::remote::maintenance;

use super::{
    RECORDER, WEB, assert_fails, handled, keyring, new_cluster, parse, stranger, succeed, wait_printed,
    wait_value, web_member,
};
use crate::agents::KEYS;
use crate::harness::dns;
use crate::harness::host::{Host, free_address};
use crate::harness::http::{get, send};
use crate::harness::wait::until;

/// The addresses at which an agent answers.
struct Listeners {
    dns: String,
    http: String,
    consul: String,
}

impl Listeners {
    fn new() -> Self {
        Self { dns: free_address(), http: free_address(), consul: free_address() }
    }

    fn settings(&self, handlers: &[&str]) -> Value {
        json!({"dns_addr": self.dns, "http_addr": self.http, "consul_addr": self.consul, "event_handlers": handlers})
    }

    fn resolves(&self, name: &str) -> bool {
        let response = dns::ask(self.dns.parse().expect("an address"), &dns::query(name, dns::A, &[]));
        dns::outcome(&response).1 > 0
    }

    /// Whether DNS, the HTTP API, Consul's API and a template have an instance of a service.
    fn have_service(&self, agent: &Host, name: &str) -> [bool; 4] {
        [
            self.resolves(&format!("{name}.service.serf")),
            get(&self.http, &format!("/v1/services/{name}")).status != 404,
            get(&self.consul, &format!("/v1/health/service/{name}")).json() != json!([]),
            render(agent, &format!("{{{{ services('{name}') | length }}}}")) != "0",
        ]
    }

    /// Whether DNS and a template have a member with the tag `role=lb`.
    fn have_load_balancer(&self, agent: &Host) -> [bool; 2] {
        [self.resolves("lb.role.serf"), render(agent, "{{ members(role='lb') | length }}") != "0"]
    }

    fn wait_service(&self, agent: &Host, name: &str) {
        until(&format!("all answers have {name}"), || {
            (self.have_service(agent, name) == [true; 4]).then_some(())
        });
    }
}

fn render(agent: &Host, template: &str) -> String {
    agent.write("template.j2", template);
    succeed(agent, "render template.j2").trim().to_owned()
}

fn run_id(agent: &Host) -> u64 {
    let status = agent.request(async |client| Ok(maintenance::status(&client, None).await));
    let response = status.expect("a connection").expect("a response");
    response.expect("a status").run_id
}

fn is_drained(agent: &Host) -> bool {
    agent.members().iter().any(|(name, _, tags)| *name == agent.name && tags.contains("drained=true"))
}

fn lacks(right: &str, name: &str) -> String {
    format!("Permission denied: the role 'web' lacks the right '{right}' for '{name}'")
}

/// With `trust_audit`, an agent signs all that its clients send, as a stolen one would.
fn unrestrained() -> Value {
    json!({"trust_audit": true})
}

#[test]
fn member_cannot_run_handlers_write_values_or_maintain_peers_beyond_its_role() {
    let ops = new_cluster(json!({"event_handlers": [RECORDER, "kv=cat >> changes"]}));
    succeed(&ops, "kv put config/x intended");
    let web = web_member(&ops, "web-1", unrestrained());
    let (keys, first_run) = (keyring(&ops), run_id(&ops));

    succeed(&web, "event deploy");
    succeed(&web, "query -timeout=100ms deploy");
    succeed(&web, "kv put config/x forged");
    assert_fails(&web, &format!("keys -install {}", KEYS[1]), "1/2 nodes reported success");
    assert_fails(&web, "keys -rotate", "this needs a member with the role 'admin', not 'web'");
    assert_fails(&web, "drain -node=ops", &lacks("maintain", "ops"));
    assert_fails(&web, "services weight -node=ops web 2", &lacks("maintain", "ops"));
    assert_fails(&web, "restart -node=ops", &lacks("maintain", "ops"));

    for refusal in [
        format!("event of 'web-1' refused: {}", lacks("event", "deploy")),
        format!("query of 'web-1' refused: {}", lacks("query", "deploy")),
        format!("value of 'web-1' refused: {}", lacks("value", "config/x")),
        "query of 'web-1' refused: Permission denied: this needs a member with the role 'admin'".to_owned(),
    ] {
        wait_printed(&ops, "doctor", &refusal);
    }

    // The refused messages have arrived, so their handlers would run before those of these.
    succeed(&web, "event hello");
    succeed(&web, "query -node=ops hello");
    succeed(&web, "kv put status/web/1 up");
    until("the handler has the value", || ops.read("changes").contains("status/web/1").then_some(()));

    assert_eq!(handled(&ops, 2), ["query hello web-1", "user hello web-1"]);
    assert_eq!(succeed(&ops, "kv list"), "config/x\tintended\nstatus/web/1\tup\n");
    assert!(!ops.read("changes").contains("forged"));
    assert_eq!(keyring(&ops), keys);
    assert_eq!(run_id(&ops), first_run);
    assert!(!is_drained(&ops));
}

#[test]
fn answers_omit_a_service_and_a_tag_until_the_role_has_them() {
    let listeners = Listeners::new();
    let ops = new_cluster(listeners.settings(&[]));
    let web = web_member(&ops, "web-1", unrestrained());

    // The state that has the last service has the earlier changes too.
    succeed(&web, "tags -set role=lb");
    succeed(&web, "services register -name=db -port=5432");
    succeed(&web, "services register -name=web -port=80");
    listeners.wait_service(&ops, "web");

    assert_eq!(listeners.have_service(&ops, "db"), [false; 4]);
    assert_eq!(listeners.have_load_balancer(&ops), [false; 2]);
    assert!(!succeed(&ops, "members").contains("role=lb"));
    assert_eq!(succeed(&ops, "members -tag role=lb").trim(), "");
    assert_eq!(get(&listeners.consul, "/v1/catalog/services").json(), json!({"web": []}));

    succeed(&ops, &format!("trust role web {WEB} -service=db -tag=role=lb"));
    listeners.wait_service(&ops, "db");
    until("the tag appears", || (listeners.have_load_balancer(&ops) == [true; 2]).then_some(()));
    assert!(succeed(&ops, "members -tag role=lb").contains("web-1"));

    succeed(&ops, &format!("trust role web {WEB} -force"));
    until("the service vanishes", || (listeners.have_service(&ops, "db") == [false; 4]).then_some(()));
}

#[test]
fn agent_with_only_the_gossip_key_appears_in_no_answer_and_runs_no_handler() {
    let listeners = Listeners::new();
    let ops = new_cluster(listeners.settings(&[RECORDER, "member-join=cat >> joined"]));
    let settings = json!({"tags": {"role": "lb"}, "services": [{"name": "db", "port": 5432}]});
    let stranger = stranger(&ops, "stranger", settings);

    succeed(&stranger, "event hello");
    succeed(&stranger, "kv put status/web/1 forged");
    wait_printed(&ops, "doctor", "event refused: it is not signed");
    wait_printed(&ops, "doctor", "value of 'stranger' refused: it is not signed");

    let web = web_member(&ops, "web-1", json!({"services": [{"name": "web", "port": 80}]}));
    succeed(&web, "event hello");
    listeners.wait_service(&ops, "web");
    until("the handler has the member", || ops.read("joined").contains("web-1").then_some(()));

    assert_eq!(handled(&ops, 1), ["user hello web-1"]);
    assert!(!ops.read("joined").contains("stranger"));
    assert_eq!(succeed(&ops, "kv list"), "");

    assert_eq!(listeners.have_service(&ops, "db"), [false; 4]);
    assert_eq!(listeners.have_load_balancer(&ops), [false; 2]);
    assert!(listeners.resolves("web-1.node.serf") && !listeners.resolves("stranger.node.serf"));
    assert_eq!(render(&ops, "{% for m in members() %}{{ m.name }};{% endfor %}"), "ops;web-1;");

    let nodes = get(&listeners.consul, "/v1/catalog/nodes").body;
    assert!(nodes.contains("web-1") && !nodes.contains("stranger"), "{nodes}");
}

#[test]
fn agent_refuses_its_own_clients_with_the_missing_right() {
    let ops = new_cluster(json!({}));
    let listeners = Listeners::new();
    let web = web_member(&ops, "web-1", listeners.settings(&[]));
    let (http, consul) = (&listeners.http, &listeners.consul);

    // `NAME` is first a name that the role lacks, and then one that it has.
    for (address, line, body, right, [refused, allowed]) in [
        (http, "POST /v1/events", r#"{"name": "NAME"}"#, "event", ["deploy", "hello"]),
        (http, "POST /v1/queries", r#"{"name": "NAME", "timeout": 0.01}"#, "query", ["deploy", "hello"]),
        (http, "PUT /v1/kv/NAME", "1", "value", ["config/x", "status/web/1"]),
        (http, "DELETE /v1/kv/NAME", "", "value", ["config/x", "status/web/1"]),
        (http, "PUT /v1/local/services/1", r#"{"name": "NAME", "port": 80}"#, "service", ["db", "web"]),
        (consul, "PUT /v1/kv/NAME", "1", "value", ["config/x", "status/web/1"]),
        (consul, "DELETE /v1/kv/NAME", "", "value", ["config/x", "status/web/1"]),
        (consul, "PUT /v1/agent/service/register", r#"{"Name": "NAME"}"#, "service", ["db", "web"]),
    ] {
        let request = |name| {
            let headers = ["Content-Type: application/json"];
            send(address, &line.replace("NAME", name), &headers, &body.replace("NAME", name))
        };

        let reply = request(refused);
        assert!(reply.status == 403 && reply.body.contains(&lacks(right, refused)), "{line}: {reply:?}");

        let reply = request(allowed);
        assert!(reply.status < 300, "{line}: {reply:?}");
    }

    for (line, body, reason) in [
        ("PATCH /v1/local/tags", r#"{"role": "lb"}"#, lacks("tag", "role=lb")),
        ("PUT /v1/members/ops/drain", "", lacks("maintain", "ops")),
    ] {
        let reply = send(http, line, &["Content-Type: application/json"], body);
        assert!(reply.status == 403 && reply.body.contains(&reason), "{line}: {reply:?}");
    }

    assert_fails(&web, "event deploy", &lacks("event", "deploy"));
    assert_fails(&web, "kv put config/x 1", &lacks("value", "config/x"));
    assert_fails(&web, "tags -set role=lb", &lacks("tag", "role=lb"));
    assert_fails(&web, "keys -list", "this needs a member with the role 'admin', not 'web'");
    succeed(&web, "tags -set role=web");

    succeed(&ops, &format!("trust role web {WEB} -maintain=ops"));
    succeed(&web, "drain -node=ops");
    assert!(is_drained(&ops));
}

#[test]
fn json_handlers_and_the_history_name_the_verified_sender() {
    let ops =
        new_cluster(json!({"event_handlers": ["user,query=cat >> handled"], "event_handler_json": true}));
    let web = web_member(&ops, "web-1", json!({}));

    succeed(&web, "event hello");
    succeed(&web, "query -node=ops hello");
    for line in handled(&ops, 2) {
        assert_eq!(parse(&line)["sender"], "web-1", "{line}");
    }

    succeed(&web, "kv put status/web/1 up");
    wait_value(&ops, "status/web/1", "up");
    succeed(&ops, "kv put status/web/1 down");

    let history = parse(&succeed(&ops, "kv history status/web/1 -format=json"));
    assert_eq!([0, 1].map(|number| &history["versions"][number]["writer"]), ["ops", "web-1"]);
}

#[test]
fn history_of_another_member_lists_the_work_of_an_admin() {
    let ops = new_cluster(json!({}));
    let web = web_member(&ops, "web-1", json!({}));

    for (command, reason) in [
        ("trust role web -add -event=flush", "changed the role 'web': added event=flush"),
        ("invite web-2 -role=web", "invited 'web-2' with the role 'web'"),
        ("revoke web-2", "revoked the invitation of 'web-2'"),
    ] {
        succeed(&ops, command);
        wait_printed(&web, "history ops", reason);
    }
    wait_printed(&web, "history ops", "rotated the encryption key");
}
