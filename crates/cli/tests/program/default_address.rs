//! How commands find their agent without a flag or a variable. Each test has its own network and its own `/run`.

use std::process::Command;

use serfdom_testing::{Directory, skip};

use crate::agents::Program;

/// The end of the script also ends its agents.
const NAMESPACES: [&str; 5] = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];

const PRELUDE: &str = r#"
set -e
ip link set lo up
mount -t tmpfs tmpfs /run
mkdir -m 750 /run/serf
set +e
exec 2>&1

poll() { until "$@" >/dev/null 2>&1; do sleep 0.05; done; }
start() {
    $AS_USER $SERF agent -node=$1 -bind=127.0.0.1:0 -rpc-addr=$2 $3 >$1.log 2>&1 &
    poll $SERF info -rpc-addr=$2
}
found() { $SERF members "$@" | cut -d' ' -f1; }
"#;

/// The output of a shell script, or `None` after a skip.
fn isolated(script: &str) -> Option<String> {
    let tried = Command::new("unshare").args(NAMESPACES).args(["ip", "link"]).output();
    if !tried.is_ok_and(|output| output.status.success()) {
        skip("network namespaces are not permitted here, or `ip` is not installed");
        return None;
    }

    let directory = Directory::new();
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "120", "unshare"]).args(NAMESPACES).args([
        "sh",
        "-c",
        &format!("{PRELUDE}{script}"),
    ]);
    command.env("SERF", Program::Ours.path()).env_remove("SERF_RPC_ADDR").current_dir(directory.path());

    let output = command.output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[test]
fn socket_of_the_service_follows_flag_variable_and_default_port() {
    let script = "
        start service unix:/run/serf/rpc.sock
        found
        found -rpc-addr=127.0.0.1:7373
        (export SERF_RPC_ADDR=127.0.0.1:7373; found)
        start other 127.0.0.1:7373
        found
        $SERF once -rpc-addr=unix:/run/serf/rpc.sock job -- $SERF members | cut -d' ' -f1";
    let Some(output) = isolated(script) else { return };

    assert_eq!(output, "service\nError\nError\nother\nservice\n");
}

#[test]
fn port_of_another_user_counts_only_without_the_socket_or_for_its_owner() {
    // The capability lets that user start the program from any directory.
    let script = "
        AS_USER='setpriv --reuid=1 --inh-caps=+dac_override --ambient-caps=+dac_override'
        start other 127.0.0.1:7373
        found
        AS_USER=
        start service unix:/run/serf/rpc.sock
        found 2>warning
        grep -o 'belongs to another user' warning
        $SERF leave 2>&1 | grep -o 'two agents'
        chown 1 /run/serf/rpc.sock
        found";
    let Some(output) = isolated(script) else { return };

    assert_eq!(output, "other\nservice\nbelongs to another user\ntwo agents\nother\n");
}

#[test]
fn only_commands_that_change_nothing_choose_between_two_agents() {
    let script = r#"
        start service unix:/run/serf/rpc.sock
        $SERF kv put -copies=1 key kept >/dev/null 2>&1
        $SERF kv export >values.json
        echo text >template
        AS_USER='setpriv --reuid=1 --inh-caps=+dac_override --ambient-caps=+dac_override'
        start elsewhere 127.0.0.2:7373
        $SERF tags -set a=b
        start other 127.0.0.1:7373

        for command in 'kv put key new' 'kv import values.json' 'kv revert key' 'kv delete -all' 'kv accept' \
            'drain on' 'tags -set a=c' 'event e' 'query q' 'join 127.0.0.1:1' 'force-leave x' 'keys -rotate' \
            'keys -use=k' 'services register -name=web -port=80' 'services deregister web' 'once job -- true' \
            'render -once -to=file template' 'trust init service' restart leave
        do
            ! $SERF $command >out 2>&1 && grep -q 'two agents' out || echo "not refused: $command"
        done
        for command in members info checks history inventory status 'doctor -health' 'services list' 'kv list' \
            'kv status' 'kv export' 'kv history key' 'kv delete -all -dry-run' 'keys -list' 'render template'
        do
            $SERF $command >out 2>&1
            grep -q 'Warning: using unix' out && ! grep -q 'two agents' out || echo "refused: $command"
        done
        $SERF kv get key 2>/dev/null"#;
    let Some(output) = isolated(script) else { return };

    assert_eq!(output.trim_end(), "Successfully updated agent tags\nkept");
}

#[test]
fn leave_names_the_agent_that_it_stops_in_place_of_the_default() {
    let script = "
        start service unix:/run/serf/rpc.sock
        $SERF leave";
    let Some(output) = isolated(script) else { return };

    assert!(output.starts_with("Warning: stopping the agent at unix:/run/serf/rpc.sock"), "{output}");
    assert!(output.ends_with("Graceful leave complete\n"), "{output}");
}

#[test]
fn error_names_the_flag_or_the_missing_permission() {
    let script = "
        $SERF members
        chown 1:1 /run/serf
        for command in members doctor; do
            setpriv --bounding-set=-all --inh-caps=-all --clear-groups $SERF $command | cat
        done";
    let Some(output) = isolated(script) else { return };

    for text in [
        "set -rpc-addr or SERF_RPC_ADDR.\n",
        "\nError connecting to Serf agent: dial tcp 127.0.0.1:7373: connect: connection refused\n",
        "dial unix /run/serf/rpc.sock: connect: permission denied (only root and",
        "no-agent: unix:/run/serf/rpc.sock: You do not have permission",
    ] {
        assert!(output.contains(text), "{text}: {output}");
    }
}

#[test]
fn handlers_checks_and_templates_find_their_own_agent() {
    let script = r#"
        echo '(cd / && $SERF members) | cut -d" " -f1 >>$1' >report
        echo text >template
        echo '{
            "event_handlers": ["member-join=sh report handler"],
            "checks": [{"name": "c", "run": "sh report check >/dev/null 2>&1 &"}],
            "templates": [{"from": "template", "to": "file", "then": "sh report then"}]
        }' >config.json
        start service unix:/run/serf/rpc.sock
        start own unix:own.sock -config-file=config.json
        $SERF render -rpc-addr=unix:$PWD/own.sock -once -to=copy -then='sh report render' template >/dev/null
        $SERF once -rpc-addr=unix:$PWD/own.sock job -- sh report job
        for file in handler check then render job; do poll grep -x own $file; done
        cat handler check then | grep -v Error | uniq"#;
    let Some(output) = isolated(script) else { return };

    assert_eq!(output, "own\n");
}
