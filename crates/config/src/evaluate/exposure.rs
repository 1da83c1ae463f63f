//! What an agent may do whose gossip anyone on the network could join.

use std::path::Path;

use serfdom::text::trim;
use serfdom_support::text::logged_name;

use crate::collector::Collector;
use crate::consul::document::Entry;
use crate::diagnostic::Kind;
use crate::sources::Sources;

const OPEN_NETWORK: &str = "or, to run without a key on a network that you trust, set \"open_network\": true";

/// Why a `deploy` setting is an error on such an agent.
pub(crate) const NO_DEPLOYS: &str = "'deploy' needs an encryption key, because anyone on the network could install a version \
    here; set 'encrypt_key' (for running members, follow \"Encrypt a running cluster\" in the manual), or set \
    \"open_network\": true on all members if you trust the network, and restart the agent";

/// The warning for a template that reads values on such an agent.
pub(super) const NO_VALUES: &str = "the template reads values, which an agent on an open network doesn't get, so its file \
    can stop being updated; set 'encrypt_key' (for running members, follow \"Encrypt a running cluster\" in the manual), or \
    set \"open_network\": true on all members if you trust the network";

/// Whether strangers can join the node, and the operator hasn't accepted that.
pub(super) fn is_exposed(collector: &Collector, node: &serfdom::Config) -> bool {
    let is_loopback = node.bind.ip().to_canonical().is_loopback();
    let takes_plaintext = node.gossip.keys.is_empty() || !node.gossip.verify_incoming;
    takes_plaintext && !is_loopback && !collector.values().get::<bool>("open_network")
}

/// Keeps an exposed agent from starting if it was meant to have a key.
pub(super) fn require_intended_key(collector: &mut Collector, sources: &Sources, consul: &[Entry]) {
    let has_key_setting = ["encrypt_key", "keyring_file"].iter().any(|key| collector.values().is_set(key));
    if has_key_setting || !collector.is_complete() {
        // Its own error says more.
        return;
    }

    let cause = (sources.lost_key.clone())
        .or_else(|| lost_variable(sources))
        .or_else(|| consul_key(consul))
        .or_else(|| former_key(collector));
    if let Some(cause) = cause {
        let text = format!("Missing encryption key: {cause}");
        collector.report(Kind::Value, "encrypt_key", text, OPEN_NETWORK);
    }
}

/// A misspelt variable counts too.
fn lost_variable(sources: &Sources) -> Option<String> {
    let mut variables =
        sources.environment.iter().filter_map(|(name, value)| Some((trim(name.to_str()?), value)));
    let (name, value) = variables.find(|(name, value)| {
        name.starts_with("SERF_ENCRYPT") || (*name == "SERF_KEYRING_FILE" && !value.is_empty())
    })?;

    let name = logged_name(name.as_bytes());
    Some(if sources.ignores_environment() && !value.is_empty() {
        format!("{name} is ignored; pass -config-env, or set SERF_CONFIG_ENV=true")
    } else {
        format!("{name} has no key; give it one from `serf keygen`, or remove the variable")
    })
}

fn consul_key(settings: &[Entry]) -> Option<String> {
    let has_key =
        |entry: &&Entry| entry.values.iter().any(|(_, it)| it.as_str().is_some_and(|key| !key.is_empty()));
    let entry = settings.iter().filter(|entry| entry.key.eq_ignore_ascii_case("encrypt")).find(has_key)?;
    Some(format!("'encrypt' in {} is only for Consul; set 'encrypt_key' to the same key", entry.location))
}

fn former_key(collector: &Collector) -> Option<String> {
    let data_dir: String = collector.values().get("data_dir");
    (!data_dir.is_empty() && serfdom::internal::was_encrypted(Path::new(&data_dir)))
        .then(|| format!("the last agent in {data_dir} had one; pass it with -encrypt-file or 'encrypt_key'"))
}

/// Consul's ACLs are not applied, so clients that they have kept out must need a token here too.
pub(super) fn require_token_for_acls(collector: &mut Collector, settings: &[Entry]) {
    let values = collector.values();
    if !values.is_set("consul_addr") || values.is_set("rpc_auth") || !collector.is_complete() {
        return;
    }

    // A later file overrides an earlier one.
    let mut policy = None;
    for entry in settings {
        for (_, value) in &entry.values {
            let written = match entry.key.to_ascii_lowercase().as_str() {
                "acl" if value["enabled"] == false => Some("allow"),
                "acl" => value["default_policy"].as_str(),
                "acl_default_policy" => value.as_str(),
                _ => None,
            };
            policy = written.map(|written| (written, &entry.location)).or(policy);
        }
    }

    if let Some(("deny", location)) = policy {
        let text = format!(
            "Invalid access: the ACLs in {location} deny by default, but Consul's API would need no token"
        );
        let remedy = "set 'rpc_auth', and give your clients tokens from `serf token add`. If they need none, remove 'acl'";
        collector.reject("consul_addr", text, remedy);
    }
}
