#!/usr/bin/env python3
"""Runs docs/guides/deploys.md behind Caddy and under load. See ../README.md."""

import json
import os
import pty
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from harness import HASHICORP, get, isolate, run, start, until, write
from run import as_printed, behind_proxy, no_request_lost, paste, paste_deploy

DEPLOY = "serf query -service=web -at-a-time=1 -stop-on-failure deploy v17"
AGENT = "serf agent -config-dir=/etc/serf -encrypt-file=/etc/serf/key -retry-join=10.0.0.100"

# Stands in for systemd. As with a simple unit, it returns before the new process accepts connections.
SYSTEMCTL = """#!/bin/sh
server=/run/$SERF_SELF_NAME
if [ -e $server.full ]; then
    echo "my-app: no space left on device" >&2
    date +%s.%N > $server.failed
    exit 3
fi
pid=$(cat $server.pid 2>/dev/null)
while kill $pid 2>/dev/null; do sleep 0.02; done
(sleep 0.5; exec nginx -c $server.conf) >/dev/null 2>&1 &
"""


def start_server(number):
    """A network namespace with an agent and a web server. Its address is 10.0.0.NUMBER."""
    name = f"web-{number}"
    inside = f"ip netns exec {name}"
    run(f"ip netns add {name} && ip link add {name} type veth peer name eth0 netns {name}"
        f" && ip link set {name} master switch up && ip -n {name} addr add 10.0.0.{number}/24 dev eth0"
        f" && ip -n {name} link set eth0 up && ip -n {name} link set lo up")
    write(f"/run/{name}.conf", f"daemon off; master_process off; pid /run/{name}.pid;"
          f" events {{}} http {{ access_log off; server {{ listen 8080; return 200 {name}; }} }}")
    run(f"SERF_SELF_NAME={name} {inside} systemctl start my-app")
    until(name, lambda: get(f"http://10.0.0.{number}:8080"), name)
    start(name, f"{inside} {AGENT} -node={name}")


def processes(count):
    return [Path(f"/run/web-{number}.pid").read_text() for number in range(1, count + 1)]


def deploy_under_load(count):
    everywhere = set(range(1, count + 1))
    until("Caddy", behind_proxy(80), everywhere)
    before = processes(count)

    with no_request_lost(f"{count} servers", 80):
        output = run(as_printed(DEPLOY))
        assert re.search(rf"web +{count} of {count}", run("serf services")), "ok before the last server is available"
        until("Caddy", behind_proxy(80), everywhere)

    assert output.endswith(f"{count} ok, 0 failed, 0 skipped\n") and output.count("running v17") == count, output
    assert all(old != new for old, new in zip(before, processes(count))), "a server has not restarted"


def last_server_stays_while_the_other_is_broken():
    """web-1 is healthy and has the first name. web-2 has no process, and its deploy fails."""
    write("/run/web-2.full", "")
    run("kill $(cat /run/web-2.pid)")
    until("the failure", lambda: bool(re.search(r"web +1 of 2", run("serf services"))))
    until("Caddy", behind_proxy(80), {1})
    healthy = processes(1)

    with no_request_lost("one of two servers broken", 80):
        code, lines = in_terminal("serf query -service=web -at-a-time=1 -health-timeout=2s deploy v17")
        output = "\n".join(lines)
        assert code == 1 and "[1/2] web-2 failed" in output and "[2/2] web-1 skipped" in output, output
        assert as_printed("web-1 is the last healthy member of the service 'web'") in output, output
        assert processes(1) == healthy, "the last healthy server has restarted"

        os.remove("/run/web-2.full")
        output = run(as_printed(DEPLOY))
        assert output.startswith("[1/2] web-2 ok") and output.endswith("2 ok, 0 failed, 0 skipped\n"), output
        until("Caddy", behind_proxy(80), {1, 2})


def in_terminal(command):
    """Returns the exit code, and each line with the time of its arrival."""
    ours, theirs = pty.openpty()
    process = subprocess.Popen(command, shell=True, stdin=subprocess.DEVNULL, stdout=theirs, stderr=theirs)
    os.close(theirs)
    lines = {}
    with open(ours) as terminal:
        try:
            for line in terminal:
                lines[line.rstrip()] = time.time()
        except OSError:  # The command has closed the terminal.
            pass
    return process.wait(), lines


def failure_is_reported_and_repaired():
    write("/run/web-2.full", "")
    with no_request_lost("a failed deploy", 80):
        code, lines = in_terminal(as_printed(DEPLOY))
        failure = "[2/5] web-2 failed: exit status 3"
        for wanted in as_printed("running 'deploy' on web-2"), failure, "1 ok, 1 failed, 3 skipped":
            assert code == 1 and wanted in lines, (code, *lines)
        assert as_printed("    | my-app: no space left on device") in lines, list(lines)
        seconds = lines[failure] - float(Path("/run/web-2.failed").read_text())
        print(f"exit status 3 is reported after {seconds:.3f} s")

        os.remove("/run/web-2.full")
        run(as_printed("serf query -node=web-2 -at-a-time=1 deploy v17"))
        until("Caddy", behind_proxy(80), {1, 2, 3, 4, 5})


def only_a_terminal_gets_a_hint():
    command = "serf query -early -timeout=500ms laod"
    code, lines = in_terminal(command)
    assert code == 0 and any(line.startswith("Note: no node has") for line in lines), list(lines)
    assert run(f"{command} 2>&1").endswith("Total Responses: 0\n")


def hashicorp_agent_sees_an_ordinary_query():
    key = Path("/etc/serf/key").read_text().strip()
    start("old", f"{HASHICORP} agent -node=old -bind=10.0.0.100:7947 -rpc-addr=127.0.0.1:7374 -encrypt={key}"
          " -join=10.0.0.100:7946 -tag role=old -event-handler='query:deploy=tee -a deployed'")
    log = Path("old.log")
    until("the joins", lambda: "Received event: member-join" in log.read_text(), True)
    until("the member", lambda: "alive" in run("serf members -name=old"), True)
    known = len(log.read_text().splitlines())

    # One batch takes the whole selection.
    output = run("serf query -where 'role=*' -node=old -node=web-1 -at-a-time=2 -allow-outage -format=json deploy v18")
    records = {record["node"]: record for record in map(json.loads, output.splitlines())}
    assert records["web-1"]["exit_code"] == 0 and "exit_code" not in records["old"], output
    assert records["old"]["response"] == Path("deployed").read_text() == "v18\n", output

    added = [line for line in log.read_text().splitlines()[known:] if "member-join" not in line]
    assert len(added) == 1 and added[0].endswith("agent: Received event: query: deploy"), added


def isolated(serf):
    """Runs in new namespaces. The files and the network of the machine do not change."""
    directory = os.getcwd()
    run("cp -a /etc etc && rm -rf etc/serf && mount --bind etc /etc"
        " && for d in /run /var/log/nginx /var/lib; do mount -t tmpfs -o mode=755 none $d; done && mkdir /var/lib/nginx"
        " && ip link add switch address 02:00:00:00:00:01 type bridge"
        " && ip addr add 10.0.0.100/24 dev switch && ip link set switch up")
    write("bin/systemctl", SYSTEMCTL)
    shutil.copy(serf, "bin/serf")
    path = os.environ["PATH"]
    os.environ.clear()
    os.environ.update(PATH=f"{directory}/bin:{path}", HOME=directory, LC_ALL="C.UTF-8")

    # `paste` removes Caddy's retries, which would hide a stopped server.
    paste("/etc/caddy/Caddyfile", ":8003", ":80")
    as_printed("3 seconds are enough for Caddy")
    paste_deploy(pause=3)
    run("umask 077; serf keygen > /etc/serf/key")
    start("lb", "serf agent -node=lb -bind=10.0.0.100 -encrypt-file=/etc/serf/key -dns-addr=:8600")
    until("the agent", lambda: "lb" in run("serf members"), True)
    start("caddy", "caddy run --config /etc/caddy/Caddyfile")

    for number in 1, 2:
        start_server(number)
    deploy_under_load(2)
    last_server_stays_while_the_other_is_broken()
    for number in 3, 4, 5:
        start_server(number)
    deploy_under_load(5)
    failure_is_reported_and_repaired()
    only_a_terminal_gets_a_hint()
    if os.path.exists(HASHICORP):
        hashicorp_agent_sees_an_ordinary_query()
    else:
        print(f"skipped: {HASHICORP} is not installed")


if __name__ == "__main__":
    sys.exit(isolate(isolated, "PATH/TO/serf", ["caddy", "curl", "hey", "ip", "nginx"]))
