//! Tests that need a process to themselves.

use std::process::{Command, Stdio};
use std::{env, thread};

const IS_OWN_PROCESS: &str = "SERFDOM_TEST_IN_OWN_PROCESS";

/// Runs the current test in a process of its own, and returns true once it has passed there. In that process, it
/// returns false, so begin the test with `if passed_in_own_process() { return; }`.
///
/// A test needs this if it expects a socket to be closed at once. While another test starts a program, the child
/// holds a copy of every socket in the process.
pub fn passed_in_own_process() -> bool {
    if env::var_os(IS_OWN_PROCESS).is_some() {
        return false;
    }

    let thread = thread::current();
    let output = Command::new(env::current_exe().expect("the path of the tests"))
        .args([thread.name().expect("the thread of a test has its name"), "--exact"])
        .env(IS_OWN_PROCESS, "1")
        .stderr(Stdio::inherit())
        .output()
        .expect("the tests start again");

    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && report.contains(" 1 passed;"), "{report}");
    true
}
