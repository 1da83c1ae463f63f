//! The keys in Consul's files that define neither a service nor a check. The agent applies two DNS settings. It ignores
//! the others with a warning, which explains the effect if answers differ from those of Consul.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::num::NonZeroUsize;

use serde_json::Value;
use serfdom::duration::GoDuration;
use serfdom_support::text::logged_name;

use super::document::Entry;
use crate::collector::Collector;
use crate::diagnostic::{Kind, Location};
use crate::evaluated::DnsAnswers;
use crate::settings::Settings;

/// The agent's own settings. A key that agrees with them changes nothing.
pub(crate) struct Own<'a> {
    pub(crate) settings: &'a Settings,
    pub(crate) datacenter: &'a str,
    pub(crate) dns_addr: Option<SocketAddr>,
}

/// What is different because a key is ignored.
struct Effect {
    change: &'static str,
    remedy: &'static str,
}

/// As in Consul, a later file overrides an earlier one key by key.
pub(crate) fn evaluate(collector: &mut Collector, entries: Vec<Entry>, own: &Own<'_>) -> DnsAnswers {
    let mut answers = DnsAnswers::default();
    for (location, key, value) in entries.into_iter().flat_map(flatten) {
        let mut ignore = |reason: &str, remedy| {
            let text = format!("'{}' is ignored: {reason}", logged_name(key.as_bytes()));
            collector.report_source(Kind::Warning, &location, text, remedy);
        };

        match key.to_ascii_lowercase().as_str() {
            _ if value.is_null() => {}
            "dns_config.only_passing" => match value.as_bool() {
                Some(is_on) => answers.only_passing = is_on,
                None => ignore("instances that warn may be in DNS", "write true or false, without quotes"),
            },
            "dns_config.a_record_limit" => match value.as_u64().and_then(|it| it.try_into().ok()) {
                Some(limit) => answers.address_limit = NonZeroUsize::new(limit),
                None => ignore("answers may have all addresses", "write a number such as 1, without quotes"),
            },
            lower => match effect(lower, &value, own) {
                Some(Effect { change, remedy }) => ignore(change, remedy),
                None => {
                    ignore("the agent reads only services, checks and two DNS settings from this file", "")
                }
            },
        }
    }
    answers
}

/// Gives each key of `dns_config`, `ports` and `addresses` a row of its own, such as `dns_config.only_passing`.
fn flatten(Entry { key, location, values }: Entry) -> Vec<(Location, String, Value)> {
    let has_parts = ["dns_config", "ports", "addresses"].iter().any(|it| key.eq_ignore_ascii_case(it));
    let mut rows = Vec::new();
    let mut items = Vec::new();

    for (place, value) in values {
        match value {
            Value::Object(parts) if has_parts => {
                rows.extend(parts.into_iter().map(|(part, it)| (place.clone(), format!("{key}.{part}"), it)));
            }
            item => items.push(item),
        }
    }

    if rows.is_empty() {
        let value = if items.len() == 1 { items.remove(0) } else { items.into() };
        rows.push((location, key, value));
    }
    rows
}

/// `None` if the answers are the same without the key.
fn effect(key: &str, value: &Value, own: &Own<'_>) -> Option<Effect> {
    let is = |name: &str| {
        let written = value.as_str().unwrap_or_default();
        written.trim_end_matches('.').eq_ignore_ascii_case(name.trim_end_matches('.'))
    };
    let dns_ip = own.dns_addr.map(|address| address.ip().to_string()).unwrap_or_default();
    let dns_port = own.dns_addr.map_or(-1, |address| address.port().into());

    let (change, remedy) = match key {
        "dns_config.enable_truncate" if *value == false => (
            "a UDP answer that lacks some instances has the flag TC, so clients ask again over TCP",
            "let them reach 'dns_addr' over TCP, or set 'dns_address_limit'",
        ),
        _ if is_off(value) => return None,
        "recursors" | "recursor" => (
            "the agent's DNS server refuses names outside its own domains",
            "put a resolver such as dnsmasq in front of it, and forward only the domain 'consul'",
        ),
        "domain" | "alt_domain" if !is("consul") && !is(&own.settings.dns_domain) => (
            "names in this domain don't resolve",
            "set 'dns_domain' to it, and leave the datacenter out of those names",
        ),
        "datacenter" if !is(own.datacenter) => {
            ("DNS names and requests with this datacenter fail", "set 'consul_datacenter' or 'site' to it")
        }
        "node_name" if !is(&own.settings.node_name) => (
            "this machine has another name in DNS and in the catalog",
            "set the agent's own 'node_name' to it",
        ),
        "node_meta" => (
            "TXT answers and the filter 'node-meta' only have the tags of this member",
            "move its values into 'tags'",
        ),
        "advertise_addr" | "advertise_addr_ipv4" | "advertise_addr_ipv6" | "bind_addr"
            if ![&own.settings.advertise, &own.settings.bind].into_iter().any(|address| is(address)) =>
        {
            (
                "answers for this machine have the address that the agent advertises, which may be another one",
                "set 'advertise' to choose it",
            )
        }
        "translate_wan_addrs" => (
            "other sites get the same addresses as this one, and no WAN addresses",
            "advertise and register addresses that all sites can reach",
        ),
        "ports.dns" if *value != dns_port => DNS_ADDRESS,
        "addresses.dns" if !is(&dns_ip) => DNS_ADDRESS,
        "client_addr" if !is(&dns_ip) => (
            "the agent only answers clients at 'dns_addr' and 'consul_addr'",
            "set those to the addresses that your clients use",
        ),
        "dns_config.node_ttl" | "dns_config.service_ttl" | "dns_config.soa" => (
            "all answers have a TTL of 0, so resolvers don't cache them and ask the agent more often",
            "if you need a cache, set a minimum TTL in your resolver",
        ),
        "dns_config.udp_answer_limit" => (
            "an answer has as many instances as fit into it",
            "set 'dns_address_limit' to limit its addresses",
        ),
        "dns_config.enable_additional_node_meta_txt" => (
            "answers with addresses have no additional TXT records",
            "ask for the TXT records of NAME.node.consul",
        ),
        _ => return None,
    };
    Some(Effect { change, remedy })
}

const DNS_ADDRESS: (&str, &str) =
    ("the agent only answers DNS queries at 'dns_addr'", "set that to the address that your clients use");

/// Whether a value is empty, false or zero, or has only such parts.
fn is_off(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_on) => !is_on,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty() || text.parse().is_ok_and(|it: GoDuration| it.as_nanos() == 0),
        Value::Array(items) => items.iter().all(is_off),
        Value::Object(parts) => parts.values().all(is_off),
    }
}
