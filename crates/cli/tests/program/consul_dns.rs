//! Consul's names on the DNS server of an agent.

use crate::agents::{Agent, Program};
use crate::dns_clients::{ask, outcome, query};
use crate::service_discovery::address;

const SRV: u8 = 33;
const NOERROR: u8 = 0;
const NXDOMAIN: u8 = 3;
const REFUSED: u8 = 5;

/// The outcomes of SRV queries for a service in the datacenters `west` and `dc1`.
fn outcomes(flags: &[&str]) -> [(u8, u8); 2] {
    let flags =
        [flags, &["-dns-addr=127.0.0.1:0", "-tag=service=web", "-tag=port=80", "-config-file=c.json"]]
            .concat();
    let mut agent = Agent::new(Program::Ours, "n", &flags);
    agent.write("c.json", r#"{"consul_datacenter": "west"}"#);
    agent.start(&[]);
    agent.wait_log("DNS addr: '");

    let server = address(&agent, "DNS").parse().expect("an address");
    ["web.service.west.consul", "web.service.dc1.consul"]
        .map(|name| outcome(&ask(server, &query(name, SRV, &[]))))
}

#[test]
fn consul_names_resolve_only_if_the_api_is_on() {
    assert_eq!(outcomes(&["-consul-addr=127.0.0.1:0"]), [(NOERROR, 1), (NXDOMAIN, 0)]);
    assert_eq!(outcomes(&[]), [(REFUSED, 0); 2]);
}
