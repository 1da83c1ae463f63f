//! Consul's API: kv.
