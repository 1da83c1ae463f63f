#!/usr/bin/env python3
"""Runs the Windows program under Wine, in a cluster with HashiCorp's agent. See README.md."""

import json
import os
import shutil
import signal
import sys
from pathlib import Path

from harness import HASHICORP, TIMEOUT, get, isolate, run, start, statuses, until, write

# Rust's standard library needs this function of Windows 10, which Wine 8 lacks.
RANDOM_DLL = """
unsigned char SystemFunction036(void *, unsigned);
__declspec(dllexport) int ProcessPrng(void *bytes, unsigned long long n) { return SystemFunction036(bytes, n); }
"""
SERF = "wine serf.exe"
PEER = "-rpc-addr=127.0.0.1:7375"
SETTINGS = {
    "node_name": "windows", "bind": "127.0.0.1:7946", "http_addr": ":7374", "dns_addr": ":8600",
    "snapshot_path": "snapshot", "tags_file": "tags", "keyring_file": "keyring", "keyring_create": True,
    "event_handlers": [
        'query:hello=echo "from %SERF_SELF_NAME%"',
        "user=echo %SERF_USER_EVENT%>>events",
        "query:hang=serf.exe monitor >monitor.log",
    ],
    "event_handler_timeout": "5s",
    "checks": [{"name": "disk", "run": "if exist broken exit 3", "every": "1s"}],
    "templates": [{"from": "members.j2", "to": "members", "then": "copy /Y members copied"}],
}


def words(path):
    return Path(path).read_text().split()


def start_wine():
    # Wine's services must not inherit the pipes of a later command.
    start("wine", "sh -c 'mkdir -p wine && wineserver -p && wine wineboot'").wait(5 * TIMEOUT)


def start_agent():
    agent = start("windows", f"{SERF} agent -config-file=agent.json")
    until("the agent", lambda: "alive" in get("http://127.0.0.1:7374/healthz"), True)
    return agent


def main(program):
    os.environ.update(WINEPREFIX=os.path.abspath("wine"), WINEDEBUG="-all", WINEDLLOVERRIDES="mscoree,mshtml=")
    shutil.copy(program, "serf.exe")
    write("random.c", RANDOM_DLL)
    run("x86_64-w64-mingw32-gcc -shared -o bcryptprimitives.dll random.c -ladvapi32")
    start_wine()
    key, new_key = (run(f"{SERF} keygen").strip() for _ in range(2))
    write("agent.json", json.dumps(SETTINGS | {"encrypt_key": key}))
    write("members.j2", "{% for member in members() %}{{ member.name }} {% endfor %}")
    # Long enough to be rewritten.
    write("snapshot", "clock: 1\n" * 20_000)

    print("the configuration is checked")
    run(f"{SERF} agent -check-config -config-file=agent.json")
    assert "not supported on Windows" in run(f"! {SERF} agent -check-config -rpc-addr=unix:rpc.sock")

    print("the agent joins, and serves commands, the web page and DNS")
    peer = start("peer", f"{HASHICORP} agent -node=peer -bind=127.0.0.1:7947 {PEER} -encrypt={key}")
    agent = start_agent()
    until("the join", lambda: bool(run(f"{SERF} join localhost:7947")), True)
    assert statuses(SERF) == {"peer": "alive", "windows": "alive"}
    assert "<title>" in get("http://127.0.0.1:7374/")
    until("DNS", lambda: run("dig +short -p 8600 @127.0.0.1 peer.node.serf"), "127.0.0.1\n")
    report = json.loads(run(f"{SERF} doctor -format=json || true"))
    assert report["examined"] == 1 and {it["code"] for it in report["findings"]} <= {"overloaded"}, report

    print("event handlers run, and an event name runs no command")
    assert '"from windows"' in run(f"{HASHICORP} query {PEER} hello")
    run(f"{HASHICORP} event {PEER} -coalesce=false 'a & echo x'")
    until("the event handler", lambda: words("events"), ["a___echo_x"])

    print("the timeout ends the child of an event handler")
    run(f"{HASHICORP} query {PEER} -timeout=1s hang")
    for count in ["1\n", "0\n"]:
        until("the child", lambda: run("pgrep -cf '^[^ ]*serf.exe +monitor' || true"), count)

    print("checks and templates run")
    until("the template", lambda: words("copied"), ["peer", "windows"])
    write("broken", "")
    until("the failing check", lambda: words("copied"), ["peer"])
    write("endless.j2", "{% set n = namespace(a=[1]) %}{% set n.a = [n] %}{{ n }}")
    assert "Error" in run(f"! {SERF} render endless.j2 2>&1")

    print("snapshot, tags and keys survive a crash")
    run(f"{SERF} tags -set role=web && {SERF} keys -install={new_key}")
    until("the rewritten snapshot", lambda: "peer" in words("snapshot")[:100], True)
    agent.kill()
    until("the failure", lambda: statuses(HASHICORP, PEER)["windows"], "failed")
    # Wine 8 keeps the UDP socket of a program that is killed while it sends.
    run("wineserver -k && wineserver -w")
    start_wine()
    agent = start_agent()
    until("the return", lambda: statuses(HASHICORP, f"{PEER} -tag role=web"), {"windows": "alive"})
    assert f"{new_key}  [2/2]" in run(f"{SERF} keys -list")

    print("Ctrl-C makes the agent leave")
    agent.send_signal(signal.SIGINT)
    assert agent.wait(TIMEOUT) == 0
    until("the leave", lambda: statuses(HASHICORP, PEER)["windows"], "left")

    print("the agent detects a crash")
    start_agent()
    run(f"{SERF} join 127.0.0.1:7947")
    peer.kill()
    until("the failure", lambda: statuses(SERF)["peer"], "failed")


if __name__ == "__main__":
    sys.exit(isolate(main, "PATH/TO/serf.exe", ["dig", "ip", HASHICORP], ["wine", "x86_64-w64-mingw32-gcc"]))
