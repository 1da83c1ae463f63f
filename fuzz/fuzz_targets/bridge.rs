//! The messages of the deploy bridge: a script stays within its directory.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::bridge(bytes));
