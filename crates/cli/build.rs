//! Lets the linker merge equal functions, of which generic code leaves thousands, and pack the relocations.
//! `release/build` does the same.

use std::env;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

const MERGE: &str = "-Wl,--icf=all";
const PACK: &str = "-Wl,-z,pack-relative-relocs";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let target = env::var("TARGET").unwrap_or_default();
    let is_release = env::var("PROFILE").is_ok_and(|profile| profile == "release");
    if !is_release || !target.ends_with("-linux-gnu") {
        return;
    }

    // LLD has this option, and GNU ld rejects it.
    if link_empty_program(&target, MERGE).is_some() {
        println!("cargo::rustc-link-arg-bins={MERGE}");
    }

    // Packed relocations need glibc 2.36, and only running a program shows whether the system has it.
    let is_native = env::var("HOST").is_ok_and(|host| host == target);
    let runs = |program| Command::new(program).output().is_ok_and(|output| output.status.success());
    if is_native && link_empty_program(&target, PACK).is_some_and(runs) {
        println!("cargo::rustc-link-arg-bins={PACK}");
    }
}

/// Returns the path of the program if the linker accepts the option.
fn link_empty_program(target: &str, option: &str) -> Option<PathBuf> {
    let source = PathBuf::from(env::var_os("OUT_DIR")?).join("empty.rs");
    fs::write(&source, "fn main() {}").ok()?;

    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(&source).arg("-o").arg(source.with_extension("")).args(["--target", target]);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS").ok()?.split_terminator('\x1f'));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let output = rustc.arg(format!("-Clink-arg={option}")).output().ok()?;
    output.status.success().then(|| source.with_extension(""))
}
