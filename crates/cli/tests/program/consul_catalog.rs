//! Consul's API: catalog.
