//! Consul's files in HCL: each is read within its limits, or rejected with a place.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::hcl(bytes));
