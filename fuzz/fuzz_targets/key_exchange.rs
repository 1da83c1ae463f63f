//! Messages and files of the key exchange: each is read without a loss or rejected.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::key_exchange(bytes));
