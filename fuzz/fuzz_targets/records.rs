//! Proofs, records and credentials: whatever is read survives its encoding.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::records(bytes));
