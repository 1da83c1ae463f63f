//! service_registry
