//! A suggested command that someone pastes into a shell runs only `serf`, whatever names and tags the members have.

use std::process::Command;

use serde_json::json;
use serfdom_agent::command_line::shell_word;

use crate::harness::host::form_cluster;
use crate::harness::in_process::InProcess;

/// What `shell` prints for a command line, if `serf` only prints each of its arguments in brackets.
pub(crate) fn paste(shell: &str, line: &str) -> String {
    let script = format!("exec 2>&1; serf() {{ printf '[%s]' \"$@\"; }}; {line}");
    let output = Command::new(shell).args(["-c", &script]).output().expect("the shell starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// The first command between backticks.
fn suggested(message: &str) -> &str {
    message.split('`').nth(1).unwrap_or_else(|| panic!("no command: {message}"))
}

#[test]
fn quoted_word_reaches_the_program_unchanged() {
    let words =
        ["", "a  b", "$(echo x)", "$HOME", "a;echo x", "it's", "\"", r"a\", r"\'", "*", "~", "#", "{a,b}"];
    for word in words {
        for shell in ["sh", "bash"] {
            assert_eq!(paste(shell, &format!("serf {} end", shell_word(word))), format!("[{word}][end]"));
        }
    }
}

#[test]
fn escaped_word_stays_one_word_in_a_shell_that_reads_no_escapes() {
    for word in ["`echo x`", "a\necho x", "\x1b'; echo x; '", "\t\\", "\u{202e}é\""] {
        let line = format!("serf {} end", shell_word(word));
        assert_eq!(paste("bash", &line), format!("[{word}][end]"));

        let printed = paste("sh", &line);
        assert!(printed.ends_with("][end]") && printed.matches('[').count() == 2, "{line}: {printed}");
    }
}

#[test]
fn advice_of_force_leave_passes_the_name_on() {
    let a = InProcess::start("a", json!({}));
    let others = [("sh", "b$(echo x)"), ("bash", "c`echo x`")]
        .map(|(shell, name)| (shell, InProcess::start(name, json!({}))));
    form_cluster(&[&a, &others[0].1, &others[1].1]);

    for (shell, other) in &others {
        let name = other.name.as_str();
        let output = a.cli("force-leave", &["-dry-run", name]);
        let warning = String::from_utf8_lossy(&output.stderr);
        let (_, advice) = warning.split_once("for good").expect("a warning");
        assert_eq!(paste(shell, suggested(advice)), format!("[keys][-rotate][-exclude={name}]"));
    }
}
