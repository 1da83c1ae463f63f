//! Announcements, rules and instances.
