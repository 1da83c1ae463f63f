//! Tests of the agent alone. Its handle and its servers run in the process of the test.

mod consul_catalog;
mod consul_dns;
mod consul_indexes;
mod consul_kv;
mod consul_register;
mod deprecated;
mod dns_clients;
mod harness;
mod http;
mod http_checks;
mod http_clients;
mod in_process;
mod local_api;
mod recordings;
mod remote;
mod rpc;
mod value_changes;
mod web_page;
