//! Filter expressions: each is read within its limits or rejected.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::filter(bytes));
