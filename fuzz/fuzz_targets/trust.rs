//! Nodes with credentials: no input has an effect beyond the role of a stolen key.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::trust(bytes));
