#!/usr/bin/env python3
"""Runs docs/guides/deploys.md behind Caddy and under load, with `run` as on machines without systemd. See ../README.md."""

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

AGENT = "serf agent -config-dir=/etc/serf -data-dir=/var/lib/serf -encrypt-file=/etc/serf/key -retry-join=10.0.0.100"

# Stands in for systemd. As with a simple unit, it returns before the new process accepts connections.
SYSTEMCTL = """#!/bin/sh
server=/run/$MACHINE
if [ -e $server.full ]; then
    echo "my-app: no space left on device" >&2
    date +%s.%N > $server.failed
    exit 3
fi
pid=$(cat $server.pid 2>/dev/null)
while kill $pid 2>/dev/null; do sleep 0.02; done
echo "$MACHINE $(cat /var/lib/serf/version)" > /srv/index.html
(sleep 0.5; exec nginx -c $server.conf) >/dev/null 2>&1 &
"""


def start_server(number):
    """A network namespace with an agent and a web server. Its address is 10.0.0.NUMBER."""
    name = f"web-{number}"
    run(f"ip netns add {name} && ip link add {name} type veth peer name eth0 netns {name}"
        f" && ip link set {name} master switch up && ip -n {name} addr add 10.0.0.{number}/24 dev eth0"
        f" && ip -n {name} link set eth0 up && ip -n {name} link set lo up && mkdir {name}-data {name}-srv")
    write(f"/run/{name}.conf", f"daemon off; master_process off; pid /run/{name}.pid;"
          f" events {{}} http {{ access_log off; server {{ listen 8080; root /srv; }} }}")
    run(on_machine(name, "env SERF_DEPLOY_VERSION=v16 /etc/serf/deploy.d/web"))
    until(name, lambda: get(f"http://10.0.0.{number}:8080"), f"{name} v16\n")
    return start_agent(name)


def on_machine(name, command):
    # `ip netns exec` gives each command its own mounts, and so each machine its own directories.
    setup = f"hostname {name} && mount --bind {name}-data /var/lib/serf && mount --bind {name}-srv /srv"
    return f"ip netns exec {name} unshare --uts sh -c '{setup} && MACHINE={name} exec {command}'"


def start_agent(name):
    return start(name, on_machine(name, f"{AGENT} -node={name}"))


def processes(count):
    return [Path(f"/run/web-{number}.pid").read_text() for number in range(1, count + 1)]


def served(count):
    """The version with which each web server answers."""
    return [get(f"http://10.0.0.{number}:8080").split()[1] for number in range(1, count + 1)]


def until_all_serve(count):
    until("the instances", lambda: bool(re.search(rf"web +{count} of {count}", run("serf services"))))
    until("Caddy", behind_proxy(80), set(range(1, count + 1)))


def quickly(command):
    """A deploy of the guide, without most of its wait for each server. three_machines.py keeps the default."""
    return as_printed(command).replace("serf deploy", "serf deploy -healthy-time=1s")


def deploy_under_load(command, version, count):
    until_all_serve(count)
    before = processes(count)

    with no_request_lost(f"{command} on {count} servers", 80):
        output = run(quickly(command))
        assert re.search(rf"web +{count} of {count}", run("serf services")), "ok before the last server is available"
        until_all_serve(count)

    assert output.endswith(f"{count} ok, 0 failed, 0 skipped\nThe version of 'web' is {version}.\n"), output
    assert served(count) == [version] * count
    assert all(old != new for old, new in zip(before, processes(count))), "a server has not restarted"


def one_server_tries_a_version():
    with no_request_lost("a deploy to one server", 80):
        output = run(quickly("serf deploy -node=web-1 web v18"))
        until_all_serve(3)

    as_printed("\n".join([*output.splitlines()[-3:], "```"]))
    assert served(3) == ["v18", "v17", "v17"]


def machine_that_was_off_catches_up(agent):
    """`agent` is that of web-3. Its web server keeps running, so Caddy would reach the old version."""
    agent.kill()
    until("the failure", lambda: "web-3" in run("serf members -status=failed"))
    output = run(quickly("serf deploy web v18"))
    assert as_printed("[2/2] web-3 skipped: the member is down, and catches up at its next start\n") in output, output
    assert served(3) == ["v18", "v18", "v17"]

    with no_request_lost("a machine catches up", 80):
        start_agent("web-3")
        until("Caddy", behind_proxy(80), {1, 2, 3})
        assert served(3) == ["v18"] * 3, "the old version is in rotation"

    _, lines = in_terminal("serf deploy web")
    as_printed("\n".join(["$ serf deploy web", *lines]))


def failure_is_reported_and_undone():
    write("/run/web-2.full", "")
    with no_request_lost("a failed deploy", 80):
        code, lines = in_terminal("serf deploy -healthy-time=1s web v19")
        results = [line for line in lines if not line.startswith("web-")]
        assert code == 1 and results[1].startswith("[1/3] web-1 ok"), (code, *lines)
        as_printed("\n".join(results[2:]).replace(" -healthy-time=1s", "") + "\n```")
        seconds = lines[results[2]] - float(Path("/run/web-2.failed").read_text())
        print(f"exit status 3 is reported after {seconds:.3f} s")
        assert "deploy-failed" in run("! serf status")
        assert "no space left" in Path("web-2-data/deploy-logs/web.log").read_text()

        os.remove("/run/web-2.full")
        output = run(quickly("serf deploy -rollback web v18"))
        assert output.startswith("Going back to v18.\n[1/2] web-2 ok") and served(3) == ["v18"] * 3, output
        until_all_serve(3)


def minimum_stops_a_deploy():
    run(as_printed("serf services minimum web 2"))
    run("serf drain -node=web-3 on")
    until("the drain", lambda: bool(re.search(r"web +2 of 3", run("serf services"))))
    before = processes(3)

    for command in "serf deploy -health-timeout=2s web v20", "serf drain -node=web-2 on":
        output = run(f"! {command} 2>&1")
        assert "minimum" in output and "-allow-outage" in output, output
    run("serf drain -node=web-3 off")

    # The refused deploy is the one that a rollback undoes, so the good version stays.
    assert run("serf deploy -rollback web").endswith("The version of 'web' is v18.\n")
    assert processes(3) == before, "a server has restarted"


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
        " && for d in /run /var/log/nginx /var/lib; do mount -t tmpfs -o mode=755 none $d; done"
        " && mkdir /var/lib/nginx /var/lib/serf"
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
    write("/etc/serf/query.json", json.dumps({"event_handlers": ["query:deploy=cat"]}))
    run("umask 077; serf keygen > /etc/serf/key")
    start("lb", "serf agent -node=lb -bind=10.0.0.100 -encrypt-file=/etc/serf/key -dns-addr=:8600")
    until("the agent", lambda: "lb" in run("serf members"), True)
    start("caddy", "caddy run --config /etc/caddy/Caddyfile")

    agents = [start_server(number) for number in (1, 2, 3)]
    deploy_under_load("serf deploy web v17", "v17", 3)
    one_server_tries_a_version()
    machine_that_was_off_catches_up(agents[2])
    failure_is_reported_and_undone()
    minimum_stops_a_deploy()

    for number in 4, 5:
        start_server(number)
    until_all_serve(5)
    assert served(5) == ["v18"] * 5, "a new machine has not caught up"
    deploy_under_load("serf deploy -rollback web v17", "v17", 5)
    only_a_terminal_gets_a_hint()
    if os.path.exists(HASHICORP):
        hashicorp_agent_sees_an_ordinary_query()
    else:
        print(f"skipped: {HASHICORP} is not installed")


if __name__ == "__main__":
    sys.exit(isolate(isolated, "PATH/TO/serf", ["caddy", "curl", "hey", "ip", "nginx"]))
