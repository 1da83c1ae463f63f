//! The stored values and announcements of a deploy: a rollback keeps its target.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::deploys(bytes));
