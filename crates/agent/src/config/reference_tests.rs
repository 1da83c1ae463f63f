//! The tables of all settings in the manual. They are generated from the rows of agent and library.

use super::keys;
use super::profile::Profile;
use super::row::{Owner, Row};
use super::settings::EXAMPLE;
use super::value_type::ValueType;

/// The page with the tables.
const PAGE: &str = "docs/configuration.md";
const UPDATE: &str = "WRITE_DOCS=1 cargo test -p serfdom-agent --lib reference";

/// The heading of each table, and its keys in the order of their rows.
const GROUPS: &[(&str, &str)] = &[
    ("Identity", "node_name tags tags_file role"),
    ("Network", "bind interface advertise profile"),
    (
        "Joining",
        "retry_join retry_interval retry_max_attempts start_join replay_on_join \
         discover mdns.interface mdns.disable_ipv4 mdns.disable_ipv6",
    ),
    ("Encryption and access", "encrypt_key keyring_file keyring_create rpc_addr rpc_auth"),
    ("Storage", "data_dir snapshot_path"),
    ("Services and discovery", "services checks templates dns_addr dns_domain http_addr"),
    ("Clients of Consul", "consul_addr consul_config_dir consul_datacenter"),
    (
        "Events and queries",
        "event_handlers event_handler_timeout event_handler_patience event_handler_json \
         user_event_size_limit query_size_limit query_response_size_limit",
    ),
    (
        "Leaving and returning",
        "leave_on_terminate skip_leave_on_interrupt rejoin_after_leave broadcast_timeout \
         reconnect_interval reconnect_timeout tombstone_timeout",
    ),
    ("Log and metrics", "log_level log_format enable_syslog syslog_facility statsd_addr statsite_addr"),
    (
        "Rarely needed",
        "protocol enable_compression disable_coordinates disable_name_resolution validate_node_names \
         MsgpackUseNewTimeFormat",
    ),
];

/// The same for the keys in `gossip`.
const GOSSIP_GROUPS: &[(&str, &str)] = &[
    (
        "Failure detection",
        "probe_interval probe_timeout suspicion_mult suspicion_max_timeout_mult indirect_checks observers \
         disable_tcp_pings disable_tcp_pings_for_node awareness_max_multiplier buddy flap_timeout",
    ),
    (
        "Admission of members",
        "label cidrs_allowed gossip_verify_incoming gossip_verify_outgoing require_node_names \
         dead_node_reclaim_time reap_interval recent_intent_timeout",
    ),
    (
        "Spread of messages",
        "gossip_interval gossip_pause gossip_nodes retransmit_mult gossip_to_the_dead_time push_pull_interval \
         leave_propagate_delay tcp_timeout udp_buffer_size compression checksums",
    ),
    (
        "Delivery of events",
        "coalesce_period quiescent_period user_coalesce_period user_quiescent_period query_timeout_mult \
         event_buffer query_buffer event_queue",
    ),
    (
        "Memory and queues",
        "max_members max_streams max_stream_bytes max_inflated_packet max_relays \
         max_queue_depth min_queue_depth queue_depth_warning queue_check_interval",
    ),
];

fn library_setting(key: &str) -> &'static serfdom::Setting {
    serfdom::Settings::keys().iter().find(|setting| setting.key == key).expect(key)
}

/// A table of keys outside of `gossip`, in Markdown.
fn table(group: &str) -> String {
    let mut table = "| key | value | default | reload | |\n|---|---|---|---|---|\n".to_owned();
    for key in group.split(' ') {
        if let Some(row) = keys::row(key) {
            table += &line_of(row);
        } else {
            let node = library_setting(key);
            table += &format!("| `{key}` | {} | {} | – | {} |\n", node.values(), default_of(node), node.help);
        }
    }
    table
}

fn line_of(row: &Row) -> String {
    let values;
    let help;
    if row.owner == Owner::Agent {
        values = type_name(row.value_type).to_owned();
        help = without_sentence_form(row.help);
    } else {
        let node = library_setting(row.key);
        values = node.values();
        help = node.help.to_owned();
    }

    let unset = if row.value_type == ValueType::Boolean { "false" } else { "" };
    let default = row.default.unwrap_or(unset);
    let reload = if row.reloads { "yes" } else { "–" };
    format!("| `{}` | {values} | {default} | {reload} | {help} |\n", row.key)
}

/// A doc comment without its capital letter and its full stop, because the tables have no sentences.
fn without_sentence_form(comment: &str) -> String {
    let (initial, rest) = comment.trim().split_at(1);
    initial.to_lowercase() + rest.trim_end_matches('.')
}

/// A table of keys in `gossip`, in Markdown.
fn gossip_table(group: &str) -> String {
    let mut table = "| key | value | default | |\n|---|---|---|---|\n".to_owned();
    for key in group.split(' ') {
        let node = library_setting(&format!("gossip.{key}"));
        table += &format!("| `{key}` | {} | {} | {} |\n", node.values(), default_of(node), node.help);
    }
    table
}

/// The default, or those of all profiles if they differ.
fn default_of(setting: &serfdom::Setting) -> String {
    let mut defaults = Profile::ALL.map(|profile| {
        let value = setting.get(&mut profile.node(""));
        value.map_or_else(String::new, |value| value.to_string().replace('"', ""))
    });
    if defaults.iter().all(|default| *default == defaults[0]) {
        std::mem::take(&mut defaults[0])
    } else {
        defaults.join(" / ")
    }
}

fn type_name(value_type: ValueType) -> &'static str {
    match value_type {
        ValueType::Text => "string",
        ValueType::Boolean => "true or false",
        ValueType::Number => "number",
        ValueType::Duration => "duration",
        ValueType::Tags => "object",
        ValueType::List | ValueType::Handlers => "list",
    }
}

/// Replaces the first table below the heading.
fn replace_table(page: &mut String, heading: &str, table: &str) {
    let section = page.find(&format!("\n### {heading}\n")).expect(heading);
    let start = section + page[section..].find("\n|").expect("a table below the heading") + 1;
    let end = start + page[start..].find("\n\n").expect("an empty line after the table");
    page.replace_range(start..=end, table);
}

#[test]
fn each_setting_is_in_one_group() {
    let mut grouped = Vec::new();
    for (prefix, groups) in [("", GROUPS), ("gossip.", GOSSIP_GROUPS)] {
        for (_, group) in groups {
            grouped.extend(group.split(' ').map(|key| format!("{prefix}{key}")));
        }
    }

    let of_agent = keys::rows().map(|row| row.key).filter(|key| !key.starts_with(EXAMPLE));
    let of_library = serfdom::Settings::keys().iter().map(|setting| setting.key);
    for key in of_agent.chain(of_library) {
        let count = grouped.iter().filter(|grouped| *grouped == key).count();
        assert_eq!(count, 1, "'{key}' must be in one group of {}", file!());
    }
}

#[test]
fn manual_has_current_tables() {
    let path = format!("{}/../../{PAGE}", env!("CARGO_MANIFEST_DIR"));
    let page = std::fs::read_to_string(&path).expect(PAGE);

    let mut current = page.clone();
    for (heading, group) in GROUPS {
        replace_table(&mut current, heading, &table(group));
    }
    for (heading, group) in GOSSIP_GROUPS {
        replace_table(&mut current, heading, &gossip_table(group));
    }

    if std::env::var_os("WRITE_DOCS").is_some() {
        std::fs::write(path, current).expect(PAGE);
    } else {
        assert!(page == current, "{PAGE} is stale: {UPDATE}");
    }
}
