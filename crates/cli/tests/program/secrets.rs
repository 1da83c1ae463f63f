//! The commands that generate a secret: `serf keygen` and `serf token`.

use std::process::{Command, Output};

use serfdom_testing::Directory;

use crate::agents::Program;

/// Runs a shell script in an empty directory. `serf` is the program under test.
fn shell(script: &str) -> Output {
    let directory = Directory::new();
    let script = format!("serf() {{ '{}' \"$@\"; }}; {script}", Program::Ours.path());
    Command::new("sh").args(["-c", &script]).current_dir(directory.path()).output().expect("it runs")
}

#[test]
fn secret_in_a_world_readable_file_gets_a_warning_that_stays_out_of_the_file() {
    for command in ["keygen", "keygen -format=json", "token ci"] {
        let length = shell(&format!("serf {command}")).stdout.len();

        for (umask, redirect, warns) in [
            ("022", "> file", true),
            ("027", "> file", false),
            ("077", "> file", false),
            ("022", "| cat > file", false),
            ("022", "> file 2>&1", false),
        ] {
            let script = format!("umask {umask}; serf {command} {redirect} && cat file");
            let output = shell(&script);
            assert_eq!(String::from_utf8_lossy(&output.stderr).contains("world-readable"), warns, "{script}");
            assert_eq!(output.stdout.len(), length, "{script}");
        }
        assert_eq!(shell(&format!("serf {command} > /dev/null")).stderr, b"");
    }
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
