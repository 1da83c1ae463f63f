//! Consul's API: dns.
