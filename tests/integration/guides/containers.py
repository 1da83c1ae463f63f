#!/usr/bin/env python3
"""Follows docs/guides/containers.md with Docker, Podman and Traefik, on a cluster with roles. See ../README.md."""

import json
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import datetime
from pathlib import Path

from harness import HTTP, TIMEOUT, get, isolate, run, start, until, write
from run import as_printed, block, pages
from testbed.agents import BridgedAgent, await_members
from testbed.engines import IMAGE, Docker, Podman, private_system

# The `-ttl` of the watchers, in seconds.
TTL = 4
# Containers with the commands that end them. The application waits after SIGTERM, so each exits with 137, as in a crash.
STOPS = {"stopped": "stop", "killed": "kill", "removed": "rm -f"}
# Containers with their options.
CRASHES = {"crashed": "", "crashed-rm": "--rm"}
[SHOP] = re.findall(rf"docker run -d --name shop-1 (.*?){IMAGE}\n", pages(), re.DOTALL)


class Watcher:
    def __init__(self, name, agent, engine):
        self.name, self.agent, self.engine = name, agent, engine
        self.command = f"{agent.inside} {agent.program} containers -rpc-addr={agent.ip}:7373 -engine={engine.socket}"
        self.start()

    def start(self):
        self.process = start(self.name, f"{self.command} -ttl={TTL}s")

    def restart(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0
        write(f"{self.name}.log", "")
        self.start()

    def log(self):
        return Path(f"{self.name}.log").read_text()

    def await_line(self, text):
        until(f"'{text}' in the log of {self.name}", lambda: text in self.log())

    def dry(self, flags=""):
        return subprocess.run(f"{self.command} -dry {flags}", shell=True, text=True, capture_output=True, check=False, timeout=TIMEOUT)


def instances(agent):
    """The instances of the agent's cluster by ID."""
    url = f"http://{agent.ip}:7374/v1/services"
    found = {}
    for service in json.loads(get(url)):
        try:
            found |= {it["id"]: it for it in json.loads(get(f"{url}/{service['name']}"))}
        except urllib.error.HTTPError as error:
            # A service can lose its last instance between the two requests.
            if error.code != 404:
                raise
    return found


def await_status(agent, service, status):
    until(f"the status of {service}", lambda: instances(agent).get(service, {}).get("status"), status)


def await_reason(agent, text):
    until(text, lambda: text in agent.command("services shop"))


def outlast_ttl(agent):
    """Returns when a service that gets no reports has failed."""
    agent.command(f"services register -name=web -id=clock -port=1 -ttl={TTL + 1}s")
    await_status(agent, "clock", "failing")
    agent.command("services deregister clock")


@contextmanager
def repeated(step):
    """Runs the step again and again in a thread, and at least once."""
    done = threading.Event()

    def loop():
        step()
        while not done.wait(0.01):
            step()

    with ThreadPoolExecutor() as pool:
        future = pool.submit(loop)
        try:
            yield
        finally:
            done.set()
        future.result()


class Load:
    """The requests through Traefik, which repeats none."""

    def __init__(self):
        self.answers, self.errors = [], []
        self.first, self.last = {}, {}

    def request(self):
        request = urllib.request.Request(as_printed("http://10.0.0.2:8000/"), headers={"Host": "shop.example.com"})
        try:
            with HTTP.open(request, timeout=5) as response:
                name = response.read().decode().strip()
        except OSError as error:
            self.errors.append(error)
            name = "error"
        self.last[name] = time.time()
        self.first.setdefault(name, time.time())
        self.answers.append(name)

    def await_servers(self, *names):
        begin = len(self.answers)
        until("further requests", lambda: len(self.answers) > begin + 12)
        until("the servers behind Traefik", lambda: set(self.answers[-12:]), set(names))


def start_cluster(program):
    """The first two machines of docs/three-machines.md."""
    admin = BridgedAgent(program, 1, {"data_dir": "data", "http_addr": "0.0.0.0:7374"})
    admin.settings |= json.loads(admin.command("trust init -new n1"))
    admin.start()
    admin.command("trust role web -service=web -tag=role=web")

    web = BridgedAgent(program, 2, {"data_dir": "data", "http_addr": "0.0.0.0:7374"} | json.loads(block("/etc/serf/consul-api.json")))
    web.settings |= json.loads(admin.command("invite n2 -role=web"))
    web.start()
    await_members([admin, web])

    write("traefik.yml", block("/etc/traefik/containers.yml") + "global: { checkNewVersion: false, sendAnonymousUsage: false }\n")
    start("traefik", "ip netns exec n2 traefik --configFile=traefik.yml")
    return admin, web


def start_shop(watcher, name):
    """Returns the time at which the engine has found the container healthy."""
    engine = watcher.engine
    engine.run(name, f"{SHOP} --stop-timeout {TIMEOUT}")
    watcher.await_line(f"container '{name}'")
    assert f"{name}:8080" not in instances(watcher.agent)

    def passed_at():
        engine.run_health_check(name)
        attempts = json.loads(engine.command(f"inspect {name}"))[0]["State"]["Health"]["Log"] or []
        times.extend(attempt["End"] for attempt in attempts if attempt["ExitCode"] == 0)
        return bool(times)

    times = []
    engine.command(f"exec {name} touch /www/health")
    until(f"the health of {name}", passed_at)
    return datetime.fromisoformat(times[0]).timestamp()


def role_must_allow_the_service(admin, watcher):
    start_shop(watcher, "shop-1")
    watcher.await_line("container 'shop-1', service 'shop-1:8080': Permission denied")
    admin.command("trust role web -add -service=shop")
    await_status(admin, "shop-1:8080", "passing")


def new_container_gets_traffic(load, watcher, name):
    healthy_at = start_shop(watcher, name)
    until(f"a request to {name}", lambda: name in load.first)
    print(f"ok: {watcher.name}: the first request arrives {load.first[name] - healthy_at:.2f} s after the container is healthy")


def stop_takes_container_out_before_its_end(load, watcher, name, others):
    began = time.time()
    stop = start("stop", f"env {watcher.engine.client()} stop {name}")
    load.await_servers(*others)

    watcher.restart()
    watcher.await_line(f"'{name}:8080': stopping")
    assert f"'{name}:8080': registered" not in watcher.log()

    port = instances(watcher.agent)[f"{name}:8080"]["port"]
    get(f"http://{watcher.agent.ip}:{port}/cgi-bin/finish")
    assert stop.wait(TIMEOUT) == 0
    await_status(watcher.agent, f"{name}:8080", None)
    print(f"ok: {watcher.name}: the last request arrives {load.last[name] - began:.2f} s after the command to stop begins")


def always_passing(agent, count):
    def all_pass():
        found = json.loads(get(f"http://{agent.ip}:7374/v1/services/shop"))
        assert [instance["status"] for instance in found] == ["passing"] * count, found

    return repeated(all_pass)


def restarts_remove_no_container(docker, podman):
    with always_passing(podman.agent, 3):
        for engine, name in (podman.engine, "shop-1"), (docker.engine, "shop-2"):
            engine.command(f"kill -s HUP {name}")

        # One engine hangs. The other is down, and its watcher has never seen it.
        docker.engine.process.send_signal(signal.SIGSTOP)
        podman.engine.stop()
        podman.restart()
        outlast_ttl(docker.agent)
        docker.engine.process.send_signal(signal.SIGCONT)
        podman.engine.start()
        podman.await_line("'shop-1:8080': registered")

        docker.agent.command("restart")
        docker.await_line("connected to the agent again")
    print("ok: HUP, an engine that hangs, and restarts of Podman, watcher and agent take no container out")


def watcher_catches_up_after_restart_of_docker(watcher):
    """It runs without load, because Docker closes the published ports for a moment."""
    agent, engine = watcher.agent, watcher.engine
    for name, service in ("stays", "shop"), ("ends", "web"):
        engine.run(name, f"-p 8080 -l SERVICE_NAME={service}")
        await_status(agent, f"{name}:8080", "passing")
    process = json.loads(engine.command("inspect ends"))[0]["State"]["Pid"]

    with always_passing(agent, 1):
        engine.stop()
        run(f"kill -KILL {process}")
        outlast_ttl(agent)
        engine.start()
        watcher.await_line("service 'ends:8080': removed")

    engine.command("kill stays")
    await_status(agent, "stays:8080", None)
    print("ok: a restart of Docker removes only the container that has ended meanwhile")


def states_and_drain_are_independent(watcher, name):
    agent, engine, service = watcher.agent, watcher.engine, f"{name}:8080"
    engine.run(name, "-p 8080 -l SERVICE_NAME=shop -l SERVICE_CHECK_HTTP=/ -l SERVICE_CHECK_INTERVAL=1s")
    await_status(agent, service, "passing")
    engine.command(f"pause {name}")
    await_reason(agent, "the container is paused")

    agent.command(f"drain -service={service} on")
    engine.command(f"unpause {name}")
    watcher.await_line(f"'{service}': ready")
    engine.command(f"kill {name}")
    watcher.await_line("keeping the drain")
    engine.command(f"start {name}")
    until("the checks", lambda: {check["status"] for check in instances(agent).get(service, {}).get("checks", [])}, {"passing"})
    assert instances(agent)[service]["status"] == "drained"

    agent.command(f"drain -service={service} off")
    await_status(agent, service, "passing")

    agent.command(f"services weight {service} 7")
    engine.command(f"kill {name}")
    watcher.await_line("keeping the weight")
    engine.command(f"start {name}")
    await_status(agent, service, "passing")
    assert instances(agent)[service]["weight"] == 7

    agent.command(f"services weight {service} reset")
    print(f"ok: {watcher.name}: a pause takes a container out, and a drain and a weight outlast a restart")


def forced_stop_is_no_crash(watcher):
    watcher.engine.run("forced", "-p 8080 -l SERVICE_NAME=shop --stop-timeout 1")
    await_status(watcher.agent, "forced:8080", "passing")
    watcher.engine.command("stop forced")
    watcher.await_line("service 'forced:8080': removed")
    print(f"ok: {watcher.name}: a stop that ends in SIGKILL removes the service")


def only_a_crash_leaves_a_problem(watcher):
    agent, engine = watcher.agent, watcher.engine

    def gone():
        problems = json.loads(agent.attempt("status -format=json").stdout)["problem_list"]
        return {it["service"] for it in problems if it["code"] == "service-gone"} & {*CRASHES, *STOPS}

    for name in [*STOPS, *CRASHES]:
        engine.run(name, f"-p 8080 -l SERVICE_NAME={name} --stop-timeout 1 {CRASHES.get(name, '')}")
        await_status(agent, f"{name}:8080", "passing")

    for name, command in STOPS.items():
        engine.command(f"{command} {name}")
        watcher.await_line(f"service '{name}:8080': removed")
    for name in CRASHES:
        run(f"kill -KILL {json.loads(engine.command(f'inspect {name}'))[0]['State']['Pid']}")
        watcher.await_line(f"service '{name}:8080': the container has exited with code 137")
        await_status(agent, f"{name}:8080", "failing")
    for name in CRASHES:
        await_status(agent, f"{name}:8080", None)
    until("the services that are gone", gone, set(CRASHES))

    engine.command("start crashed")
    until("the services that are gone", gone, {"crashed-rm"})
    engine.command("stop crashed")
    watcher.await_line("service 'crashed:8080': removed")
    agent.command("services forget crashed-rm")
    until("the services that are gone", gone, set())
    print(f"ok: {watcher.name}: a crash leaves the problem service-gone, and a stop leaves none")


def bad_container_affects_no_other(watcher):
    agent, engine = watcher.agent, watcher.engine
    agent.command("services register -name=web -port=80")
    engine.run("typo", "-p 8080 -l 'SERVICE_NAME=my shop'")
    engine.run("private", "-p 127.0.0.1::8080 -l SERVICE_NAME=shop")
    engine.run("namesake", "-p 8080 -l SERVICE_NAME=web -l SERVICE_ID=web")
    engine.run("direct", "--network host -l SERVICE_NAME=shop -l SERVICE_PORT=8080")

    await_status(agent, "direct:8080", "passing")
    watcher.await_line("container 'namesake', service 'web': another service")
    assert [instances(agent)[service]["port"] for service in ("direct:8080", "web")] == [8080, 80]

    dry = watcher.dry()
    assert dry.returncode == 1 and f"{agent.ip}:8080" in dry.stdout, dry
    for text in """'typo' is not registered: label "SERVICE_NAME=my shop": """, "'private' is not registered: port 8080":
        assert text in dry.stderr and watcher.log().count(text) == 1, dry
    print("ok: a bad label, a port on loopback and a foreign ID are reported; the network of the host works")


def agent_on_ipv6_without_data_gets_services_again(agent, docker, podman):
    """The agent has two watchers. It is on another machine, so no check of a label passes."""
    podman.command("network create --ipv6 dual")
    podman.run("dual", "--network dual -p 8080 -l SERVICE_NAME=shop")
    watchers = [Watcher(f"ipv6-{engine.name}", agent, engine) for engine in (docker, podman)]
    until("the services of both engines", lambda: {"direct:8080", "dual:8080"} <= instances(agent).keys())
    agent.stop()
    agent.start()
    await_status(agent, "web", "passing")

    found = instances(agent)["web"]
    assert found["addr"] == "fd00::3" and f"[::]:{found['port']}" in docker.command("port namesake"), found
    assert not any("removed" in watcher.log() for watcher in watchers)
    print("ok: two watchers share an agent on IPv6, and register again after its crash")


def test(program):
    with private_system() as group, ExitStack() as cleanup:
        run("ip link add switch type bridge && ip address add 10.0.0.100/24 dev switch && ip link set switch up")
        admin, web = start_cluster(program)
        docker, podman = Watcher("docker", admin, Docker("n1", group)), Watcher("podman", web, Podman("n2", group))
        for watcher in docker, podman:
            assert "start Docker or podman.socket" in watcher.dry().stderr
            watcher.engine.start()
            cleanup.callback(watcher.engine.kill_all)
            watcher.engine.load_image()
            assert json.loads(watcher.dry("-format=json").stdout) == {"services": []}

        watcher_catches_up_after_restart_of_docker(docker)
        role_must_allow_the_service(admin, podman)
        load = Load()
        with repeated(load.request):
            load.await_servers("shop-1")
            load.errors.clear()
            new_container_gets_traffic(load, docker, "shop-2")
            new_container_gets_traffic(load, docker, "shop-3")
            restarts_remove_no_container(docker, podman)
            stop_takes_container_out_before_its_end(load, podman, "shop-1", ["shop-2", "shop-3"])
            new_container_gets_traffic(load, podman, "shop-4")
            stop_takes_container_out_before_its_end(load, docker, "shop-2", ["shop-3", "shop-4"])
            assert not load.errors, load.errors
            print(f"ok: none of {len(load.answers)} requests has failed")

            docker.engine.command("kill shop-3")
            await_status(web, "shop-3:8080", None)
            load.await_servers("shop-4")
            print(f"ok: a kill costs {len(load.errors)} requests")

        states_and_drain_are_independent(podman, "other")
        forced_stop_is_no_crash(podman)
        podman.process.kill()
        only_a_crash_leaves_a_problem(docker)
        states_and_drain_are_independent(docker, "plain")
        bad_container_affects_no_other(docker)

        start_shop(docker, "shop-5")
        await_status(admin, "shop-5:8080", "passing")
        docker.engine.command("exec shop-5 rm /www/health")
        await_reason(admin, "the container is unhealthy")

        docker.process.kill()
        docker.engine.command("kill shop-5")
        docker.start()
        docker.await_line("service 'shop-5:8080': removed")
        print("ok: an unhealthy container fails, and a new watcher removes one that has ended meanwhile")

        alone = BridgedAgent(program, 3, {"bind": "[fd00::3]:7946", "http_addr": "0.0.0.0:7374"})
        run("ip -n n3 address add fd00::3/64 dev eth0 nodad")
        alone.start()
        agent_on_ipv6_without_data_gets_services_again(alone, docker.engine, podman.engine)

        await_status(admin, "shop-4:8080", None)
        print("ok: the agent removes the services of a dead watcher")


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["busybox", "ip", "nsenter"], ["docker", "dockerd", "podman", "traefik"]))
