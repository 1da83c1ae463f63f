//! State files: any file is read or reported, and what is read is exactly what the file has.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| serfdom_fuzz::state_file(bytes));
