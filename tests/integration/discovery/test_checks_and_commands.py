"""A check tests its service and nothing else, and a command ends with all that it has started."""

import json
import socket
import threading
import uuid
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import get, run, start, until, write
from sandbox import processes
from testbed.agents import Agent

pytestmark = pytest.mark.discovery

QUICK = {"every": "100ms", "rises": 1, "falls": 1}
# Each starts `sleep 1000` outside the process group of its shell.
ESCAPES = [
    "su nobody -s /bin/sh -c 'sleep 1000'",
    "runuser --login nobody -s /bin/sh -c '(sleep 1000 &); trap \"\" TERM; sleep 1000'",
    "timeout 1000 sleep 1000; true",
    "setsid --fork sleep 1000; sleep 1000",
]


def agent_with_checks(serf, native=(), consul=()):
    """Each check belongs to a service of its own."""
    for number, check in enumerate(consul):
        write(f"n1/consul.d/{number}.json", json.dumps({"service": {"name": f"consul-{number}", "port": 80, "check": check}}))
    services = [{"name": f"native-{number}", "port": 80, "checks": [check]} for number, check in enumerate(native)]

    agent = Agent(serf, 1, {"services": services, "log_level": "debug", "consul_config_dir": "consul.d" if consul else ""})
    agent.start()
    return agent


def failed_attempts(agent):
    return agent.log().count("an attempt of check")


def sleepers():
    found = []
    for process in processes():
        with suppress(OSError):
            if Path(f"/proc/{process}/cmdline").read_text() == "sleep\x001000\x00":
                found.append(process)
    return found


@pytest.mark.parametrize("form", ["pgrep -f {}", "ps -ww -eo args | grep -v ^grep | grep {}", "consul"])
def test_check_finds_the_worker_but_not_its_own_shell(serf, form):
    name = f"worker-{uuid.uuid4()}"
    if form == "consul":
        agent = agent_with_checks(serf, consul=[{"args": ["/bin/sh", "-c", f"pgrep -f {name} || exit 2"], "interval": "100ms"}])
    else:
        agent = agent_with_checks(serf, [{"run": form.format(name), **QUICK}])

    until("some attempts", lambda: failed_attempts(agent) >= 3 or "is passing" in agent.log())
    assert "is passing" not in agent.log()

    start("worker", f"sh -c 'sleep 1000; true' {name}")
    until("the worker", lambda: "is passing" in agent.log())


def test_then_command_signals_the_proxy_but_not_its_own_shell(serf):
    name = f"proxy-{uuid.uuid4()}"
    # Under `nohup`, the shell would inherit an ignored SIGHUP, which it can't trap.
    start("proxy", f"env --default-signal=HUP sh -c 'trap \"touch reloaded\" HUP; touch ready; while :; do sleep 0.1; done' {name}")
    until("the proxy", Path("ready").exists)
    write("n1/in", "{{ node.name }}")

    agent = Agent(serf, 1, {"templates": [{"from": "in", "to": "out", "then": f"pkill -HUP -f {name} && true"}]})
    agent.start()

    until("the update", lambda: "updated out" in agent.log() and Path("reloaded").exists())
    assert "'then' failed" not in agent.log()


@pytest.mark.parametrize("kind", ["tcp", "http", "consul-tcp", "consul-udp"])
def test_check_of_a_closed_port_does_not_connect_to_itself(serf, kind):
    # Outside the usual range of source ports, so that no earlier connection leaves it in TIME_WAIT.
    port = 20000
    address = f"127.0.0.1:{port}"
    if kind.startswith("consul"):
        agent = agent_with_checks(serf, consul=[{kind.removeprefix("consul-"): address, "interval": "100ms", "timeout": "50ms"}])
    else:
        agent = agent_with_checks(serf, [{kind: address if kind == "tcp" else f"http://{address}/", **QUICK}])

    # From now on, the closed port is the only one that the system can choose as a source port.
    Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{port} {port}")
    before = failed_attempts(agent)
    until("some attempts", lambda: failed_attempts(agent) >= before + 5 or "is passing" in agent.log())
    assert "is passing" not in agent.log()

    agent.stop()
    with socket.socket() as service:
        service.bind(("127.0.0.1", port))


@pytest.mark.parametrize("command", ESCAPES)
@pytest.mark.parametrize("user", ["check", "then", "handler", "seeds"])
def test_timeout_ends_all_that_a_command_has_started(serf, user, command):
    # Only the first run hangs, so all of its processes must be gone in the end.
    script = f"mkdir ran || exit 0; {command}"
    write("n1/in", "{{ node.name }}")
    settings = {
        "check": {"checks": [{"name": "db", "run": script, "timeout": "2s"}]},
        "then": {"templates": [{"from": "in", "to": "out", "then": script, "timeout": "2s"}]},
        "handler": {"event_handlers": [f"member-join={script}"], "event_handler_timeout": "2s"},
        "seeds": {"retry_join": [f"exec={script}"]},
    }
    agent = Agent(serf, 1, settings[user])
    agent.launch()

    until("the command", lambda: bool(sleepers()))
    if user == "seeds":
        # The limit of that command is long, and the end of the agent ends it too.
        agent.command("leave")
    until("the end of its processes", sleepers, [])


@pytest.mark.parametrize("timeout", ["0s", "2s"])
def test_daemon_of_a_handler_stays_alive_and_later_events_run(serf, timeout):
    daemon = "sh -c 'while sleep 0.1; do echo alive >&2 && echo >>beats; done'"
    write("n1/deploy", f"#!/bin/sh\ncat >>runs\ntest -e beats || {daemon} 2>&1 >/dev/null &\n")
    agent = Agent(serf, 1, {"event_handlers": ["user:deploy=./deploy"], "event_handler_timeout": timeout})
    agent.start()

    agent.command("event -coalesce=false deploy v1")
    agent.command("event -coalesce=false deploy v2")
    until("both runs", lambda: agent.read("runs").split(), ["v1", "v2"])

    beats = len(agent.read("beats"))
    until("the daemon", lambda: len(agent.read("beats")) > beats + 5)
    until("the warning", lambda: "a background process still has its output open" in agent.log())


@pytest.mark.parametrize("source", ["dns", "http", "impatient"])
def test_service_whose_health_page_asks_the_agent_returns_with_the_agent(serf, source):
    def finds_database():
        if source == "http":
            return "5432" in get("http://127.0.0.2:7374/v1/services/db")
        seconds = 1 if source == "impatient" else 10
        return run(f"dig +short +time={seconds} +tries=1 @127.0.0.2 -p 8600 db.service.serf") == "127.0.0.1\n"

    class HealthPage(BaseHTTPRequestHandler):
        def do_GET(self):
            status = 503
            with suppress(Exception):
                status = 200 if finds_database() else 503
            with suppress(OSError):
                self.send_response(status)
                self.end_headers()

    seed = Agent(serf, 1, {"dns_addr": "127.0.0.1:8600", "services": [{"name": "db", "port": 5432}]})
    seed.start()
    with ThreadingHTTPServer(("127.0.0.2", 8080), HealthPage) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        # The second regular attempt would come too late for this test.
        web = {"name": "web", "port": 8080, "checks": [{"http": "http://127.0.0.2:8080/", "every": "1h"}]}
        listeners = {"dns_addr": "127.0.0.2:8600", "http_addr": "127.0.0.2:7374"}
        Agent(serf, 2, {"retry_join": [seed.ip], "services": [web], **listeners}).start()

        try:
            until("the instance", lambda: run("dig +short @127.0.0.1 -p 8600 web.service.serf"), "127.0.0.2\n")
        finally:
            server.shutdown()


def test_check_that_fails_beside_a_ready_agent_needs_all_its_rises(serf):
    script = "test -e healthy && echo >>successes"
    agent = agent_with_checks(serf, [{"run": script, "every": "100ms", "rises": 4}])
    agent.command("services")
    before = failed_attempts(agent)
    until("some attempts", lambda: failed_attempts(agent) >= before + 3)

    write("n1/healthy", "")
    until("the recovery", lambda: "is passing" in agent.log())
    assert len(agent.read("successes")) >= 4
