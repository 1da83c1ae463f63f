//! HTTP and HTTPS checks against servers that differ in their habits.
