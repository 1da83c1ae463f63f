//! The labels of a container: they give services whose checks reach only the service itself, or an error.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::labels(bytes));
