//! Tests that run the `serf` binary: alone, and in clusters with HashiCorp's `serf` if it is installed.

mod agents;
mod client_limits;
mod configuration;
mod event_handlers;
mod extensions;
mod fake_agent;
mod files;
mod hostile_clients;
mod http;
mod join;
mod mixed_clusters;
mod output_formats;
mod process;
mod rpc_client;
mod service_discovery;
mod startup;
