//! The services and checks that members announce: no suspicion empties a service.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::announcements(bytes));
