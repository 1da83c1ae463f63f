#!/usr/bin/env python3
"""Services behind HAProxy under load, and values and registrations across outages. See ../README.md."""

import functools
import http.client
import itertools
import json
import os
import socket
import subprocess
import sys
import threading
import urllib.request
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from harness import HTTP, get, isolate, run, start, until, write
from testbed.agents import KEY, BridgedAgent, await_members

TOKEN = "token-of-the-test"
PORTS = {"web": 8080, "api": 9000}
SERVICES = [
    {"name": "web", "port": 8080, "checks": [{"http": "http://127.0.0.1:8080/", "every": "200ms"}]},
    {"name": "api", "port": 9000, "checks": [{"tcp": "127.0.0.1:9000", "every": "200ms"}]},
]
# Retries would hide a stopped server that is still in the list.
HAPROXY_CONFIG = """global
    stats socket unix@haproxy.sock level admin expose-fd listeners
defaults
    mode http
    retries 0
    timeout connect 5s
    timeout client 30s
    timeout server 30s
{% for name, port in [("web", 80), ("api", 81)] %}
listen {{ name }}
    bind :{{ port }}
{% for s in services(name) %}
    server {{ s.node.hostname }} {{ s.endpoint }}
{% endfor %}
{% endfor %}
"""
RELOAD = "haproxy -D -f haproxy.cfg -p haproxy.pid $([ -f haproxy.pid ] && echo -x haproxy.sock -sf $(cat haproxy.pid))"
FLAG_TEMPLATE = {"from": "../flag.j2", "to": "flag", "then": "cat flag >>renderings"}
# Each writer has this many confirmations before the agents are killed.
WRITES_MIN = 5
# A writer over HTTP replaces this many registrations in turn. New ones would soon exceed the limit of a node.
SLOTS = 10


class WebHost(BridgedAgent):
    """A machine with web servers."""

    def __init__(self, serf: str, number: int, settings: dict[str, object]) -> None:
        join = {"retry_join": ["10.0.0.1"], "retry_interval": "1s"} if number > 1 else {}
        defaults = {"encrypt_key": KEY, "rpc_auth": TOKEN, "data_dir": "data", "http_addr": "0.0.0.0:7374"}
        super().__init__(serf, number, {**defaults, **join, **settings})
        self.servers: dict[str, subprocess.Popen[bytes]] = {}

    def start_server(self, service: str) -> None:
        """The server responds with its service and its machine."""
        path = Path(self.name, service).absolute()
        server = f"server {{ listen {PORTS[service]}; return 200 '{service} {self.name}'; }}"
        write(f"{path}.conf", f"daemon off; master_process off; pid {path}.pid; events {{}} http {{ access_log off; {server} }}")
        self.servers[service] = start(f"{self.name}-{service}", f"ip netns exec {self.name} nginx -e stderr -c {path}.conf")
        until(f"{service} on {self.name}", lambda: get(f"http://{self.ip}:{PORTS[service]}"), f"{service} {self.name}")

    def request(self, method: str, path: str, body: str | None = None) -> str:
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.ip}:7374{path}", body and body.encode(), headers, method=method)
        with HTTP.open(request, timeout=30) as response:
            return response.read().decode()

    def instances(self, service: str) -> set[tuple[str, int]] | str:
        """The node and the port of each instance in DNS, or the response if it is an error."""
        response = run(f"dig +tcp +time=10 +noall +comments +answer -p 8600 @{self.ip} {service}.service.serf SRV")
        if "status: NOERROR" not in response and "status: NXDOMAIN" not in response:
            return response
        records = [line.split() for line in response.splitlines() if line and not line.startswith(";")]
        return {(target.partition(".")[0], int(port)) for *_, port, target in records}


class Load(threading.Thread):
    """Sends web requests to the proxy until it is stopped."""

    def __init__(self, proxy: WebHost) -> None:
        super().__init__(daemon=True)
        self.url = f"http://{proxy.ip}"
        self.responses: list[str] = []
        self.failures: list[Exception] = []
        self.ends = threading.Event()
        self.start()

    def run(self) -> None:
        while not self.ends.wait(0.002):
            try:
                with HTTP.open(self.url, timeout=30) as response:
                    self.responses.append(response.read().decode())
            except (OSError, http.client.HTTPException) as error:
                self.failures.append(error)

    def await_responses(self, machines: list[WebHost]) -> None:
        """Waits until each of the machines has answered a further request."""
        seen = len(self.responses)
        until("web responses", lambda: set(self.responses[seen:]), {f"web {machine.name}" for machine in machines})


def in_haproxy(proxy: WebHost, service: str) -> set[str]:
    """The servers of the running HAProxy."""
    with socket.socket(socket.AF_UNIX) as control:
        control.connect(f"{proxy.name}/haproxy.sock")
        control.sendall(b"show stat\n")
        rows = [line.split(",") for line in control.makefile()]

    names = {row[1] for row in rows if row[0] == service}
    if "BACKEND" not in names:
        raise ConnectionError("HAProxy has ended before its response")
    return names - {"FRONTEND", "BACKEND"}


def await_service(proxy: WebHost, machines: list[WebHost], service: str, wanted: list[WebHost]) -> None:
    for machine in [proxy, *machines]:
        instances = {(it.name, PORTS[service]) for it in wanted}
        until(f"{service} in the DNS of {machine.name}", functools.partial(machine.instances, service), instances)
    until(f"{service} in HAProxy", lambda: in_haproxy(proxy, service), {it.name for it in wanted})


def stopped_api_fails_no_web_request(proxy: WebHost, machines: list[WebHost]) -> None:
    for service in PORTS:
        await_service(proxy, machines, service, machines)
    assert get(f"http://{proxy.ip}:81").startswith("api n")
    loads = [Load(proxy), Load(proxy)]
    loads[0].await_responses(machines)

    for stopped, running in [(machines[:1], machines[1:]), (machines, [])]:
        for machine in stopped:
            machine.servers["api"].kill()
        await_service(proxy, machines, "api", running)
        await_service(proxy, machines, "web", machines)
        loads[0].await_responses(machines)

        # The last machine has the errors of the others only through gossip.
        listed = machines[-1].command("services api")
        assert listed.lower().count("connection refused") == len(stopped), listed

    machines[0].start_server("api")
    await_service(proxy, machines, "api", machines[:1])
    assert get(f"http://{proxy.ip}:81") == f"api {machines[0].name}"

    for load in loads:
        load.ends.set()
        load.join()
        assert not load.failures, Counter(map(str, load.failures))
    print(f"ok: none of {sum(len(load.responses) for load in loads)} web requests has failed")


class Writer(threading.Thread):
    """Writes one number after the other to an agent, until a write fails."""

    def __init__(self, machine: WebHost, write_number: Callable[[WebHost, int], object], numbers: "itertools.count[int]") -> None:
        super().__init__(daemon=True)
        self.machine = machine
        self.write_number = write_number
        self.numbers = numbers
        self.confirmed: list[int] = []
        self.start()

    def run(self) -> None:
        for number in self.numbers:
            try:
                self.write_number(self.machine, number)
            except (OSError, http.client.HTTPException, subprocess.CalledProcessError) as error:
                self.error = f"{error} {getattr(error, 'stderr', '')}"
                return
            self.confirmed.append(number)

    def has_enough(self) -> bool:
        assert self.is_alive(), f"a write to {self.machine.name} has failed: {self.error}"
        return len(self.confirmed) >= WRITES_MIN


def put_by_command(machine: WebHost, number: int) -> None:
    machine.command(f"kv put written/{number} value-{number}")


def put_by_http(machine: WebHost, number: int) -> None:
    machine.request("PUT", f"/v1/kv/written/{number}", f"value-{number}")


def register_by_command(machine: WebHost, number: int) -> None:
    machine.command(f"services register -name=job -id=job-{number} -port={number}")


def register_by_http(machine: WebHost, number: int) -> None:
    machine.request("PUT", f"/v1/local/services/slot-{number % SLOTS}", json.dumps({"name": "slot", "port": number}))


def confirmed_writes_survive_a_kill_of_all(proxy: WebHost, machines: list[WebHost]) -> None:
    everyone = [proxy, *machines]
    keys, ports = itertools.count(1), itertools.count(1)
    putters = [Writer(machine, put, keys) for machine in machines for put in [put_by_command, put_by_http]]
    registrars = [Writer(machine, register_by_command, ports) for machine in machines]
    replacers = [Writer(machine, register_by_http, itertools.count(1)) for machine in machines]
    writers = [*putters, *registrars, *replacers]
    until("the writes", lambda: all(writer.has_enough() for writer in writers))

    for machine in everyone:
        machine.process.kill()
    for writer in writers:
        writer.join()
    for machine in everyone:
        machine.process.wait()
        machine.launch()
    await_members(everyone)

    values = {f"{number}=value-{number}" for writer in putters for number in writer.confirmed}
    jobs = {(writer.machine.name, port) for writer in registrars for port in writer.confirmed}
    write("values.j2", '{% for key, value in kv_list("written/") | items %}{{ key }}={{ value }} {% endfor %}')
    for machine in everyone:
        until(f"lost values at {machine.name}", lambda it=machine: values - set(it.command("render values.j2").split()), set())
        until(f"lost registrations at {machine.name}", lambda it=machine: jobs.difference(it.instances("job")), set())
        until(f"outdated registrations at {machine.name}", functools.partial(outdated_slots, machine, replacers), set())
    print(f"ok: all {sum(len(writer.confirmed) for writer in writers)} confirmed writes are back")


def outdated_slots(machine: WebHost, replacers: list[Writer]) -> set[tuple[str, int]]:
    """The last confirmed registration of each ID, unless the agent has it or the unconfirmed one that replaces it."""
    found = machine.instances("slot")
    latest = {(writer.machine.name, port) for writer in replacers for port in writer.confirmed[-SLOTS:]}
    return {(node, port) for node, port in latest if not {(node, port), (node, port + SLOTS)}.intersection(found)}


def value_reaches_a_returning_and_a_new_agent(writer: WebHost, returning: WebHost) -> None:
    writer.command("kv put flag off")
    until("the first value", lambda: returning.read("renderings"), "off\n")

    returning.stop()
    until("the failure", lambda: writer.statuses()[returning.name], "failed")
    writer.command("kv put flag on")

    # The agent would not write a rendering that equals the file.
    write(f"{returning.name}/flag", "from before the start\n")
    write(f"{returning.name}/renderings", "")
    new = WebHost(writer.program, 5, {"templates": [FLAG_TEMPLATE]})
    for machine in [returning, new]:
        machine.launch()
    for machine in [returning, new]:
        until(f"the value at {machine.name}", lambda it=machine: "on\n" in it.read("renderings"))
        assert machine.read("renderings") == machine.read("flag") == "on\n", machine.read("renderings")
    print("ok: a value reaches an agent that was down, and a new one")


def test(serf: str) -> None:
    run("mount -t tmpfs none /run && ip link add switch up type bridge && ip address add 10.0.0.254/24 dev switch")
    os.environ["SERF_RPC_AUTH"] = TOKEN
    write("haproxy.cfg.j2", HAPROXY_CONFIG)
    write("flag.j2", '{{ kv("flag") }}\n')

    proxy = WebHost(serf, 1, {"templates": [{"from": "../haproxy.cfg.j2", "to": "haproxy.cfg", "then": RELOAD}]})
    machines = [WebHost(serf, number, {"services": SERVICES, "templates": [FLAG_TEMPLATE]}) for number in [2, 3, 4]]
    proxy.launch()
    for machine in machines:
        for service in PORTS:
            machine.start_server(service)
        machine.launch()
    await_members([proxy, *machines])

    stopped_api_fails_no_web_request(proxy, machines)
    confirmed_writes_survive_a_kill_of_all(proxy, machines)
    value_reaches_a_returning_and_a_new_agent(machines[0], machines[1])


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "haproxy", "ip", "nginx"]))
