//! Consul's API: register.
