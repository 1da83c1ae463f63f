//! The report of a test that cannot run on this machine.

use std::io::{self, Write};

/// Reports that the current test, or a part of it, cannot run on this machine.
///
/// It prints the line `skipped: TEST: REASON`. `.ci/skips` fails on such a line unless it expects it.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // The test runner may have begun a line.
    let line = format!("\nskipped: {test}: {}\n", reason.trim());

    // The test runner hides what a passing test prints with `eprint!`.
    io::stderr().write_all(line.as_bytes()).expect("standard error is open");
}
