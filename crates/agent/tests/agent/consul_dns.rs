//! Consul's names on the DNS server of an agent.

use serde_json::{Value, json};

use crate::harness::dns::{NOERROR, REFUSED, SERVFAIL, SRV, ask, outcome, query};
use crate::harness::in_process::InProcess;

/// The outcomes of SRV queries for a service in the datacenters `west` and `dc1`.
fn outcomes(mut settings: Value) -> [(u8, u8); 2] {
    settings["dns_addr"] = json!(":0");
    settings["tags"] = json!({"service": "web", "port": "80"});
    settings["consul_datacenter"] = json!("west");
    let agent = InProcess::start("n", settings);

    ["web.service.west.consul", "web.service.dc1.consul"]
        .map(|name| outcome(&ask(agent.dns(), &query(name, SRV, &[]))))
}

#[test]
fn consul_names_resolve_only_if_the_api_is_on() {
    assert_eq!(outcomes(json!({"consul_addr": ":0"})), [(NOERROR, 1), (SERVFAIL, 0)]);
    assert_eq!(outcomes(json!({})), [(REFUSED, 0); 2]);
}
