//! Evaluates the values of all sources, and reports what is wrong with them.
//!
//! An invalid setting gets an arbitrary value, so that the later steps can find their errors, too.

pub(crate) mod exposure;
mod files;
mod ignored_variables;
mod joins;
mod listeners;
mod logging;
mod network;
mod node;
mod services;
mod sites;
mod tasks;
mod tls;
mod tokens;
mod trust;
mod warnings;

use std::mem;

use crate::address::HostNames;
use crate::collector::Collector;
use crate::consul;
use crate::evaluated::Config;
use crate::profile::Profile;
use crate::sources::Sources;

/// Evaluates all settings in the order of HashiCorp's agent, because scripts read the first error.
pub(crate) fn agent(collector: &mut Collector, sources: &Sources, names: HostNames) -> Config {
    let mut settings = collector.values().settings();
    if settings.node_name.is_empty() {
        settings.node_name = node::host_name(collector);
    }
    trust::set_default_keyring(collector, &mut settings);
    ignored_variables::warn(collector, sources, &settings);

    let event_handlers = tasks::event_handlers(collector, &settings);
    let interface = network::gossip_interface(collector, &settings);
    network::validate_mdns(collector, &settings);

    warnings::warn_of_role(collector, &settings);
    warnings::raise_short_waits(collector, &mut settings);
    warnings::warn_of_doubtful_values(collector, &settings);
    warnings::warn_of_exposed_secrets(collector, &settings);

    let log_level = logging::level(collector, &settings);
    let is_log_json = logging::is_json(collector, &settings);

    let bind = network::bind_address(collector, &settings, interface.as_ref(), names);
    let advertise = network::advertise_address(collector, &settings, names);
    let key = files::configured_key(collector, &settings);
    let profile = node::profile(collector, &settings);
    let library_settings = node::library_settings(collector);
    let mut node = node::configure(collector, &settings, profile, &library_settings);
    logging::validate_syslog(collector, &settings);

    node.bind = bind.address;
    files::set_default_snapshot(&mut node);
    network::set_advertise_address(collector, &settings, advertise, &mut node);
    node::set_join_and_leave(collector, &settings, &mut node);

    files::load_tags(collector, &settings, &mut node.serf.tags);
    let locality = sites::locality(collector, &mut node.serf);
    node.serf.gossip.keys = files::keys(collector, &settings, key);
    node::validate_limits(collector, node.serf.clone());
    trust::evaluate(collector, &settings, &mut node);
    let is_exposed = exposure::is_exposed(collector, &node);
    node.serf.exchanges_values = !is_exposed;
    node.serf.gives_way_at_join = true;
    files::validate_data_dir(collector);
    files::validate_snapshot(collector, &node);

    let listeners = listeners::addresses(collector, &settings, names);
    let rpc_socket_public = listeners::is_socket_public(collector, &settings);
    listeners::validate_dns_domain(collector, &settings);
    let consul_datacenter = listeners::datacenter(collector, locality.site.as_deref());
    let tls = tls::server_config(collector);

    let checks = tasks::checks(collector, &settings, &node.serf);
    let mut consul_files = services::read_consul_files(collector);
    if is_exposed {
        exposure::require_intended_key(collector, sources, &consul_files.settings);
    }
    exposure::require_token_for_acls(collector, &consul_files.settings);
    let own = consul::settings::Own {
        settings: &settings,
        datacenter: &consul_datacenter,
        dns_addr: listeners.dns,
    };
    let mut dns_answers = consul::settings::evaluate(collector, mem::take(&mut consul_files.settings), &own);
    dns_answers.address_limit = listeners::address_limit(collector).or(dns_answers.address_limit);
    let services = services::evaluate(collector, consul_files, &checks, &node);
    let templates = tasks::templates(collector, &settings, is_exposed);
    let tokens = tokens::evaluate(collector, &settings);

    Config {
        settings,
        rejoins_after_signal: node::rejoins_after_signal(collector, &node),
        node,
        following: bind.following,
        profile,
        log_level,
        is_log_json,
        event_handlers,
        rpc_addr: listeners.rpc,
        rpc_socket_public,
        http_addr: listeners.http,
        dns_addr: listeners.dns,
        dns_answers,
        consul_addr: listeners.consul,
        consul_datacenter,
        tls,
        locality,
        disable_remote_maintenance: collector.values().get("disable_remote_maintenance"),
        open_network: collector.values().get("open_network"),
        write_disks: files::write_disks(collector),
        checks,
        services,
        templates,
        tokens,
        warnings: Vec::new(),
        values: collector.values().clone(),
    }
}

/// Evaluates only the settings of the node, without a look at this machine.
pub(crate) fn simulated_node(collector: &mut Collector) -> (Profile, serfdom::Config) {
    let settings = collector.values().settings();
    let profile = node::profile(collector, &settings);

    let mut library_settings = node::library_settings(collector);
    for (key, address) in [("bind", &settings.bind), ("advertise", &settings.advertise)] {
        // The library takes only IP addresses. Any other address leaves the default: no simulation binds it.
        let _ = library_settings.set(key, address.as_str());
    }
    let mut node = node::configure(collector, &settings, profile, &library_settings);

    if !settings.encrypt_key.is_empty() || !settings.keyring_file.is_empty() {
        node.serf.gossip.keys = serfdom::Key::new(&[0; 32]).into_iter().collect();
    }
    // Simulated nodes have arbitrary addresses.
    node.serf.gossip.allowed_networks.clear();

    (profile, node)
}
