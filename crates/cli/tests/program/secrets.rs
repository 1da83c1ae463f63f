//! The commands that print a secret, such as `serf keygen` and `serf token`.

use std::process::{Command, Output};

use serde_json::json;
use serfdom_testing::Directory;

use crate::agents::{KEYS, Program};
use crate::harness::in_process::InProcess;

/// Runs a shell script in an empty directory. `serf` is the program under test.
fn shell(script: &str) -> Output {
    let directory = Directory::new();
    let script = format!("serf() {{ '{}' \"$@\"; }}; {script}", Program::Ours.path());
    Command::new("sh").args(["-c", &script]).current_dir(directory.path()).output().expect("it runs")
}

/// Runs a script that writes `file`. Returns the permissions of that file, and whether there was a warning about them.
fn access_after(script: &str) -> (String, bool) {
    let output = shell(&format!("umask 022; {script} && test -s file && ls -l file"));
    assert!(output.status.success(), "{script}: {output:?}");

    let permissions = String::from_utf8_lossy(&output.stdout[1..10]).into_owned();
    (permissions, String::from_utf8_lossy(&output.stderr).contains("world-readable"))
}

#[test]
fn secret_takes_the_access_of_other_users_from_an_empty_file() {
    let agent = InProcess::start("a", json!({"encrypt_key": KEYS[0]}));

    for command in [
        "serf keygen",
        "serf keygen -format=json",
        "serf token ci",
        "serf trust init -new n1",
        "serf trust init -new n1 -out=first && serf invite n2 -new -role=admin",
        &format!("serf keys -list -rpc-addr={}", agent.rpc),
    ] {
        assert_eq!(access_after(&format!("{command} > file")), ("rw-r-----".into(), false), "{command}");
    }
    assert_eq!(access_after("umask 077; serf keygen > file"), ("rw-------".into(), false));
    assert_eq!(access_after("serf version > file"), ("rw-r--r--".into(), false));
}

#[test]
fn file_with_other_content_keeps_its_readers_and_gets_a_warning() {
    let public = |warns| ("rw-r--r--".to_owned(), warns);
    assert_eq!(access_after("echo log > file; serf keygen >> file"), public(true));
    assert_eq!(
        access_after("echo log > file; serf keygen >> file 2>&1 && ! grep Warning file"),
        public(false)
    );
    assert_eq!(access_after("umask 027; echo log > file; serf keygen >> file"), ("rw-r-----".into(), false));

    assert_eq!(access_after("serf keygen | cat > file"), public(false));
    assert_eq!(shell("serf keygen > /dev/null").stderr, b"");
}

#[test]
fn word_that_looks_like_a_subcommand_creates_no_token() {
    for arguments in ["ls", "show", "help", "delete", "delete ci", "create", "ls -format=json"] {
        let output = shell(&format!("serf token {arguments}"));
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{arguments}");
        assert!(text.starts_with("There is no command 'token ") && !text.contains("serf_"), "{text}");
    }
}

#[test]
fn token_with_a_right_or_after_two_dashes_may_have_any_name() {
    for arguments in ["list -query=list", "-read-value=a list", "-- list"] {
        let output = shell(&format!("serf token {arguments}"));
        assert!(output.status.success(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(r#"{"name":"list","#), "{output:?}");
    }
}
