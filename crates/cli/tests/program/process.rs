//! The agent as an operating system process: orphans, the open file limit, permissions of files with secrets.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use serfdom_testing::skip;

use crate::agents::{Agent, KEYS, Program};
use crate::harness::wait::until;

fn fire(agent: &Agent, name: &str) {
    let out = agent.cli("event", &["-coalesce=false", name]);
    assert!(out.status.success(), "{}", String::from_utf8_lossy(&out.stdout));
}

fn wait_for_lines(agent: &Agent, file: &str, count: usize) {
    until(&format!("{file} has {count} lines"), || (agent.read(file).lines().count() == count).then_some(()));
}

#[test]
fn agent_reaps_orphans_if_it_is_process_1() {
    let separate = ["--pid", "--fork", "--kill-child", "--mount-proc"];
    let tried = Command::new("unshare").args(separate).arg("true").stderr(Stdio::null()).status();
    if !tried.is_ok_and(|status| status.success()) {
        return skip("process namespaces are not permitted here");
    }
    let handlers = [
        "-config-file=config.json",
        "-event-handler=user:orphan=sleep 0.2 >/dev/null 2>&1 & echo $! >>orphans",
        // The shell exits at once. With a handler timeout, the agent reads its exit status only after the
        // output ends.
        "-event-handler=user:held=(sleep 1; echo late) & exit 4",
        "-event-handler=user:fails=exit 3",
        "-event-handler=query:left=for p in $(cat orphans); do [ -e /proc/$p ] && echo $p; done; echo end",
    ];
    let mut agent = Agent::new(Program::Ours, "first", &handlers);
    agent.write("config.json", r#"{"event_handler_timeout": "1m", "event_handler_patience": "0s"}"#);
    agent.before = "exec unshare --pid --fork --kill-child --mount-proc \"$0\" \"$@\"; ";
    agent.start(&[]);
    fire(&agent, "held");
    for _ in 0..5 {
        fire(&agent, "orphan");
        fire(&agent, "fails");
    }
    wait_for_lines(&agent, "orphans", 5);
    until("no zombie is left", || {
        let out = agent.cli("query", &["-timeout=300ms", "left"]);
        String::from_utf8_lossy(&out.stdout).contains("Response from 'first': end\n").then_some(())
    });
    agent.wait_log("Error invoking script '(sleep 1; echo late) & exit 4': exit status 4");
    until("each exit status arrives", || {
        let count = agent.log().matches("Error invoking script 'exit 3': exit status 3").count();
        (count == 5).then_some(())
    });
    assert!(!agent.log().contains("No child process"), "{}", agent.log());
}

#[test]
fn agent_raises_its_limit_of_open_files_and_handlers_get_the_old_one() {
    let handler = "-event-handler=user=grep 'Max open files' /proc/$PPID/limits >of_agent; \
                   (ulimit -S -n; ulimit -H -n; echo $0) >of_handler";
    let mut agent = Agent::new(Program::Ours, "raised", &[handler]);
    agent.before = "ulimit -n 700 && ulimit -S -n 300 && ";
    agent.start(&[]);
    // 512 gossip connections, 512 RPC connections, and a reserve of 128.
    agent.wait_log("[WARN] agent: the limit of open files is 700, but 1152 may be needed: ");
    fire(&agent, "x");
    wait_for_lines(&agent, "of_handler", 3);
    assert_eq!(agent.read("of_handler"), "300\n700\n/bin/sh\n");
    let limits = agent.read("of_agent");
    assert!(
        limits.is_empty() || limits.split_whitespace().eq("Max open files 700 700 files".split(' ')),
        "{limits}"
    );
}

#[test]
fn file_with_a_secret_that_all_users_can_read_causes_a_warning() {
    let mut agent = Agent::new(Program::Ours, "open", &["-config-file=config.json"]);
    agent.write("config.json", r#"{"encrypt_key": "MDEyMzQ1Njc4OWFiY2RlZg=="}"#);
    agent.before = "chmod 644 config.json && chmod 755 . && ";
    agent.start(&[]);
    agent.wait_log("==> Warning: all users of this machine can read config.json; ");
}

#[test]
fn unreadable_stored_file_gets_the_advice_to_change_its_owner() {
    // Without these capabilities, root has to obey the mode of a file too.
    let limited = "setpriv --bounding-set=-dac_override,-dac_read_search";
    let is_root = Command::new("id").arg("-u").output().expect("it runs").stdout == b"0\n";
    if is_root
        && !Command::new("sh").args(["-c", &format!("{limited} true")]).status().expect("a shell").success()
    {
        return skip("setpriv cannot drop the capabilities of root here");
    }

    for file in ["services.json", "services.log", "ring.exclusion"] {
        let mut agent = Agent::new(Program::Ours, "a", &["-data-dir=.", "-keyring-file=ring"]);
        agent.write("ring", &format!("[\"{}\"]", KEYS[0]));
        agent.write(file, "{}");
        fs::set_permissions(agent.path(file), Permissions::from_mode(0o000)).expect("a file");
        if is_root {
            agent.before = "exec setpriv --bounding-set=-dac_override,-dac_read_search \"$0\" \"$@\"; ";
        }

        agent.spawn(&[]);
        assert_eq!(agent.exit_code(), Some(1));
        let log = agent.log();
        assert!(log.contains(file) && log.contains("chown") && !log.contains("away"), "{log}");
    }
}
