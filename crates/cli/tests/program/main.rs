//! Tests that run the `serf` binary: alone, and in clusters with HashiCorp's `serf` if it is installed.
//!
//! Commands run against an agent in the process of the test, unless the test needs `serf agent` itself: see `agents.rs`.

mod addresses;
mod agents;
mod client_limits;
mod command_lines;
mod configuration;
mod consul_catalog;
mod consul_register;
mod consul_sites;
#[cfg(target_os = "linux")] // It needs namespaces.
mod default_address;
#[cfg(target_os = "linux")] // It finds processes in /proc.
mod demo;
mod deprecated;
mod drains;
mod event_handlers;
mod extensions;
mod fake_agent;
mod files;
#[path = "../../../agent/tests/agent/harness/mod.rs"]
mod harness;
mod help;
mod history;
mod hostile_clients;
mod http;
mod http_checks;
mod join;
mod key_rotation;
mod kv;
mod life_cycle;
mod lost_sites;
mod members;
mod mixed_clusters;
mod monitor;
mod once;
mod output_formats;
mod process;
#[cfg(target_os = "linux")] // It needs process namespaces.
mod process_1;
mod query_results;
mod reference_pages;
mod reload;
mod remote_drains;
mod restart_errors;
mod restarts;
mod rolling_queries;
mod secrets;
mod seed_commands;
mod service_discovery;
mod service_files;
mod service_registry;
mod services;
mod simulate;
mod sites;
mod startup;
mod status;
mod stored_formats;
mod suggestions;
mod template_targets;
#[cfg(target_os = "linux")] // Other systems have a `script` with other flags.
mod terminal;
mod text_input;
mod tls;
mod tokens;
mod trust;
mod unreachable;
mod upgrades;
mod value_safety;
mod versions;
mod warnings;
