//! Lets the linker merge equal functions, of which generic code leaves thousands. `release/build` does the same.

use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const MERGE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let target = env::var("TARGET").unwrap_or_default();
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if is_release && target.ends_with("-linux-gnu") && can_merge(&target) == Some(true) {
        println!("cargo::rustc-link-arg-bins={MERGE}");
    }
}

/// Links an empty program, because LLD has the option and GNU ld rejects it.
fn can_merge(target: &str) -> Option<bool> {
    let source = PathBuf::from(env::var_os("OUT_DIR")?).join("empty.rs");
    fs::write(&source, "fn main() {}").ok()?;

    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(&source).arg("-o").arg(source.with_extension("")).args(["--target", target]);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Some(rustc.arg(format!("-Clink-arg={MERGE}")).output().ok()?.status.success())
}
