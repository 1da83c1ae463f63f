//! Addresses in settings.
