#!/usr/bin/env python3
"""`serf restart` under load, with bad programs and configurations, and beside other agents. See ../README.md."""

import json
import os
import re
import shutil
import signal
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness import HASHICORP, HTTP, TIMEOUT, get, isolate, run, start, until, write
from testbed.agents import Agent, BridgedAgent, await_members
from testbed.dns_watch import addresses, no_answer_short

# How often the whole cluster restarts, and how often four of five agents do.
CLUSTER_ROUNDS = int(os.environ.get("CLUSTER_ROUNDS", "1"))
MASS_ROUNDS = int(os.environ.get("MASS_ROUNDS", "3"))
WEB = "web.service.serf"
RECORD = 'echo "$SERF_EVENT $SERF_USER_EVENT" >>handled'
KEYS = ["MDEyMzQ1Njc4OWFiY2RlZg==", "cg8StVXbQJ0gPvMd9o7yrg=="]

HAPROXY = """defaults
    mode http
    timeout connect 5s
    timeout client 5s
    timeout server 5s
resolvers serf
    nameserver local 127.0.0.1:8600
    accepted_payload_size 4096
    timeout resolve 100ms
    hold valid 100ms
listen web
    bind 127.0.0.1:81
    server-template web 8 _web._tcp.service.serf resolvers serf check inter 500ms init-addr none
"""
CADDY = """{
    admin off
}
http://127.0.0.2:82 {
    bind 127.0.0.2
    reverse_proxy {
        dynamic a web.service.serf 8080 {
            resolvers 127.0.0.2:8600
            refresh 20ms
        }
    }
}
"""


def member(program: str, number: int, **settings: object) -> Agent:
    """An agent with an instance of `web`, and with handlers that record their runs."""
    ip = f"127.0.0.{number}"
    defaults = {
        "retry_join": ["127.0.0.1"],
        "dns_addr": f"{ip}:8600",
        "http_addr": f"{ip}:7380",
        "consul_addr": f"{ip}:8500",
        "services": [{"name": "web", "port": 8080, "checks": [{"tcp": f"{ip}:8080"}]}],
        "event_handlers": [RECORD, f"kv:={RECORD}"],
    }
    return Agent(program, number, defaults | settings)


@contextmanager
def running(agents: list[Agent]) -> Iterator[list[Agent]]:
    for agent in agents:
        agent.start()
    await_members(agents)
    yield agents
    for agent in agents:
        agent.stop()
        shutil.rmtree(agent.name)
        os.remove(f"{agent.name}.log")


def handled(agents: list[Agent]) -> dict[str, list[str]]:
    """Returns the runs of handlers since the last call. It outlasts the coalescing of member events."""
    marker = f"user {time.monotonic_ns()}"
    time.sleep(3)
    agents[0].command(f"event -coalesce=false {marker.split()[1]}")
    runs = {}
    for agent in agents:
        until(f"the event at {agent.name}", lambda agent=agent: marker in agent.read("handled"))
        runs[agent.name] = [line.strip() for line in agent.read("handled").splitlines() if line != marker]
        os.remove(f"{agent.name}/handled")
    return {name: lines for name, lines in runs.items() if lines}


@contextmanager
def no_request_fails(urls: list[str]) -> Iterator[None]:
    """Sends requests to each URL without a pause, each on a new connection."""
    is_over = threading.Event()

    def load(url: str) -> int:
        count = 0
        while not is_over.wait(0.002):
            get(url)
            count += 1
        return count

    with ThreadPoolExecutor(len(urls)) as pool:
        loads = [pool.submit(load, url) for url in urls]
        try:
            yield
        finally:
            is_over.set()
        counts = [load.result() for load in loads]
        assert all(counts), f"an address got no request: {dict(zip(urls, counts, strict=True))}"
        print(f"{sum(counts)} requests, none failed")


def put(url: str, body: object = None) -> None:
    HTTP.open(urllib.request.Request(url, json.dumps(body).encode(), method="PUT"), timeout=5).close()


def fails(agent: Agent, arguments: str) -> str:
    """Returns the output of a command that must fail."""
    return run(f"! SERF_RPC_ADDR={agent.ip}:7373 {os.environ['SERF']} {arguments} 2>&1")


def cluster_restarts_under_load(program: str) -> None:
    agents = [member(program, n, **({"data_dir": "data"} if n % 2 else {})) for n in range(1, 9)]
    with running(agents):
        agents[0].command("kv put colour blue")
        for agent in agents:
            until(f"the instances at {agent.name}", lambda agent=agent: addresses(agent.ip, WEB), 8)
        write("haproxy.cfg", HAPROXY)
        write("Caddyfile", CADDY)
        proxies = [start("haproxy", "haproxy -f haproxy.cfg"), start("caddy", "env HOME=$PWD caddy run --config Caddyfile")]
        urls = ["http://127.0.0.1:81", "http://127.0.0.2:82"]
        for url in urls:
            until(url, lambda url=url: len({get(url) for _ in range(100)}), 8)
        handled(agents)

        urls += ["http://127.0.0.3:8500/v1/kv/colour", "http://127.0.0.4:8500/v1/kv/colour", "http://127.0.0.5:7380/v1/members"]
        with no_answer_short([agent.ip for agent in agents], WEB, 8), no_request_fails(urls):
            for round_ in range(CLUSTER_ROUNDS):
                began = time.monotonic()
                output = agents[round_ % 8].command(f"restart -cluster -at-a-time={1 + round_ % 3} 2>&1")
                print(f"{time.monotonic() - began:.1f} s: {output.splitlines()[-1]}")

        assert handled(agents) == {}
        for agent in agents:
            log = Path(f"{agent.name}.log")
            until("a banner for each start", lambda log=log: log.read_text().count("Serf agent running!"), 1 + CLUSTER_ROUNDS)
            assert agent.process and agent.process.poll() is None, "the process ID has changed"
        for proxy in proxies:
            proxy.kill()


def state_survives(program: str) -> None:
    """The agent has no files, and gets a new configuration."""
    agent = member(program, 1, encrypt_key=KEYS[0], tags={"a": "1"})
    peer = member(program, 2, encrypt_key=KEYS[0], data_dir="data")
    consul = "http://127.0.0.1:8500/v1"
    with running([agent, peer]):
        put(f"{consul}/agent/service/register", {"Name": "api", "Port": 1, "Check": {"TTL": "1h"}})
        put(f"{consul}/agent/service/register", {"Name": "db", "Port": 2, "Check": {"TTL": "1h"}})
        for command in "services pass api", "services fail db -note=full", "drain -service=web -reason=disk", "tags -set b=2":
            agent.command(command)
        for command in f"keys -install={KEYS[1]}", f"keys -use={KEYS[1]}", f"keys -remove={KEYS[0]}", "kv put a 1", "kv put a 2":
            agent.command(command)

        def state() -> list[str]:
            return [agent.command(command) for command in ["checks -format=json", "kv history -format=json a"]]

        def history() -> list[dict[str, object]]:
            return list(json.loads(agent.command("history -format=json"))["entries"])

        # The history follows the changes a moment later.
        until("the last changes", lambda: all(text in json.dumps(history()) for text in ["disk", "encryption key", "(2 changes)"]))
        before, entries = state(), history()
        with HTTP.open(f"{consul}/kv/a") as response:
            blocking = f"{consul}/kv/a?index={response.headers['X-Consul-Index']}"

        with ThreadPoolExecutor() as pool:
            waiting = pool.submit(lambda: HTTP.open(blocking, timeout=TIMEOUT).status)
            until("the query", lambda: bool(re.search(r"blocking_queries 1", get("http://127.0.0.1:7380/metrics"))))
            write("n1/agent.json", json.dumps(agent.settings | {"tags": {"a": "3"}, "http_addr": "0.0.0.0:7381"}))
            agent.command("restart")
            assert waiting.result() == 200

        # The keys in memory are the only valid ones.
        write("n1/agent.json", json.dumps(agent.settings | {"keyring_file": "keyring", "keyring_create": True}))
        assert "cut this member off" in fails(agent, "restart")

        assert state() == before
        after = history()
        assert after[: len(entries)] == entries, (entries, after)
        assert [entry["change"] for entry in after[len(entries) :]] == ["restarted"], after[len(entries) :]
        until("the tags", lambda: json.loads(peer.command("members -name=n1 -format=json"))["members"][0]["tags"],
              {"a": "3", "b": "2"})
        assert "n2" in get("http://127.0.0.1:7381/v1/members")


def bad_successors_are_rejected(program: str) -> None:
    def install(content: str | None = None) -> None:
        shutil.copy(program, "next") if content is None else write("next", content)
        os.chmod("next", 0o755)
        os.rename("next", "installed")

    install()
    run("mkdir -p disk && mount -t tmpfs -o size=1m none disk")
    agent = member(os.path.abspath("installed"), 1, data_dir=os.path.abspath("disk"), encrypt_key=KEYS[0])
    with running([agent, member(program, 2, encrypt_key=KEYS[0])]):
        until("the instances", lambda: addresses(agent.ip, WEB), 2)
        with no_answer_short(["127.0.0.1", "127.0.0.2"], WEB, 2):
            for content, reason in [("#!/bin/sh\necho no library >&2; exit 3", "no library"), ("\x7fELF", "installed"),
                                    ("#!/bin/sh\n", "not a release that can take over")]:
                install(content)
                assert reason in (output := fails(agent, "restart")), output
            os.remove("installed")
            assert "no such file" in fails(agent, "restart")
            install()

            for change, reason in [({"profile": "moon"}, "moon"), ({"node_name": "other"}, "node name has changed"),
                                   ({"http_addr": "127.0.0.2:8080"}, "in use"), ({"encrypt_key": KEYS[1]}, "cut this member off")]:
                write("n1/agent.json", json.dumps(agent.settings | change))
                assert reason in (output := fails(agent, "restart")), output
            write("n1/agent.json", json.dumps(agent.settings))

            run("! cat /dev/zero >disk/filler")
            assert "no space left" in fails(agent, "restart")
            os.remove("disk/filler")
            assert Path("n1.log").read_text().count("Serf agent running!") == 1

            # The program passes its check, and then disappears.
            install(f'#!/bin/sh\nrm "$0"; exec {program} "$@"')
            assert "cannot run" in (output := fails(agent, "restart")), output
            install()
            agent.command("restart")
    run("umount -l disk")


def restart_waits_for_handlers(program: str) -> None:
    handlers = ["user:slow=touch started; until [ -e go ]; do sleep 0.05; done; serf members >done", "user:self=serf restart"]
    agent = member(program, 1, event_handlers=handlers)
    os.environ["SERF_RPC_ADDR"] = "127.0.0.1:7373"
    with running([agent]), ThreadPoolExecutor() as pool:
        log = Path("n1.log")
        agent.command("event -coalesce=false slow")
        until("the handler", lambda: os.path.exists("n1/started"))
        first = pool.submit(agent.command, "restart")
        until("the check", lambda: "Restarting with" in log.read_text())
        assert "under way" in fails(agent, "restart")

        write("n1/go", "")
        first.result()
        assert "n1" in agent.read("done")

        agent.command("event -coalesce=false self")
        until("the restart from a handler", lambda: log.read_text().count("Serf agent running!"), 3)
        assert agent.process and "Z" not in run(f"ps -o stat= --ppid {agent.process.pid} || true")
        agent.stop(signal.SIGINT)
        assert agent.process.returncode == 0
    del os.environ["SERF_RPC_ADDR"]


def signals_and_leaves_win(program: str) -> None:
    agent = member(program, 1, event_handlers=["user=touch started; until [ -e go ]; do sleep 0.05; done"])
    with running([agent, peer := member(program, 2)]), ThreadPoolExecutor() as pool:
        process = agent.process
        assert process
        log = Path("n1.log")
        restart = pool.submit(agent.command, "restart")
        while not restart.done():
            process.send_signal(signal.SIGHUP)
            time.sleep(0.002)
        restart.result()

        agent.command("event -coalesce=false slow")
        until("the handler", lambda: os.path.exists("n1/started"))
        pool.submit(agent.command, "restart -timeout=3s")
        until("the check", lambda: log.read_text().count("Restarting with"), 2)
        leave = pool.submit(agent.command, "leave")
        until("the leave", lambda: "graceful leave" in log.read_text())
        write("n1/go", "")
        leave.result()
        assert process.wait(TIMEOUT) == 0 and peer.statuses()["n1"] == "left"


def other_agents_stay_members(program: str) -> None:
    ours = [member(program, 1), member(program, 2)]
    plain = {"retry_join": ["127.0.0.1"], "event_handlers": [RECORD]}
    with running([*ours, Agent(HASHICORP, 3, plain)]) as agents:
        handled(agents)
        for _ in range(3):
            output = ours[0].command("restart -cluster 2>&1")
            assert "skipped" in output, output
        assert handled(agents) == {}
        await_members(agents)


def power_loss_ends_a_pause(program: str) -> None:
    run("mount -t tmpfs none /run && ip link add switch type bridge && ip address add 10.0.0.100/24 dev switch && ip link set switch up")
    settings = {"retry_join": ["10.0.0.1"], "services": [{"name": "web", "port": 80}]}
    agents: list[Agent] = [BridgedAgent(program, number, dict(settings)) for number in range(1, 5)]
    with running(agents):
        until("the instances", lambda: addresses("10.0.0.1", WEB), 4)
        with no_answer_short(["10.0.0.1", "10.0.0.2", "10.0.0.3"], WEB, 4):
            agents[3].stop(signal.SIGALRM)
            assert agents[3].process and agents[3].process.returncode == 0
            time.sleep(3)

        began = time.monotonic()
        run("ip -n n4 address flush dev eth0")
        ended = until("the verdicts", lambda: {addresses(agent.ip, WEB) for agent in agents[:3]}, {3})
        print(f"a power loss in a pause is out of service after {ended - began:.2f} s")
        assert ended - began < 8, "only the end of the pause has removed the instance"


def most_agents_leave_and_return(program: str) -> None:
    seeds = {"retry_join": ["127.0.0.1", "127.0.0.2", "127.0.0.3"], "data_dir": "data"}
    agents = [Agent(program, number, seeds | {"http_addr": f"127.0.0.{number}:7380"}) for number in range(1, 6)]

    def alive() -> int:
        lists = [json.loads(get(f"http://{agent.ip}:7380/v1/members"))["members"] for agent in agents]
        return sum(listed["status"] == "alive" for members in lists for listed in members)

    def restart(agent: Agent) -> None:
        agent.stop(signal.SIGINT)
        agent.launch()

    slowest = 0.0
    with running(agents), ThreadPoolExecutor(4) as pool:
        for _ in range(MASS_ROUNDS):
            list(pool.map(restart, agents[:4]))
            began = time.monotonic()
            slowest = max(slowest, until("the members", alive, 25) - began)
    print(f"four of five agents returned {MASS_ROUNDS} times: all list all after at most {slowest:.2f} s")
    assert slowest < 10, "only a periodic exchange has repaired the lists"


def test(program: str) -> None:
    os.mkdir("bin")
    os.symlink(program, "bin/serf")
    os.environ |= {"SERF": program, "PATH": f"{os.getcwd()}/bin:{os.environ['PATH']}"}
    write("nginx.conf", "daemon off; master_process off; pid nginx.pid; events {} http { access_log off;"
          " server { listen 8080; return 200 $server_addr; } }")
    start("nginx", "nginx -p $PWD -c nginx.conf")

    for case in [state_survives, bad_successors_are_rejected, restart_waits_for_handlers, signals_and_leaves_win,
                 cluster_restarts_under_load, other_agents_stay_members, most_agents_leave_and_return, power_loss_ends_a_pause]:
        if re.search(os.environ.get("ONLY", ""), case.__name__):
            case(program)
            print(f"ok {case.__name__}")


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["ip", "nginx", "haproxy", "caddy"], [HASHICORP]))
