//! Templates: the probe for lost indentation only adds marks.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::indentation(bytes));
