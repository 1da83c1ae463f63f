//! JSON with comments: each file is read, or rejected with a cause.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::json(bytes));
