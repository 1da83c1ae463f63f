#!/usr/bin/env python3
"""Measures how soon real agents agree after kills, restarts and outages. It needs root, iproute2 and nftables.

    benches/outages.py kills PROGRAM...      time until all members report a killed agent
    benches/outages.py outages PROGRAM...    time from the end of an outage until all members list each other
    benches/outages.py lists PROGRAM...      lists of DNS and of a template while each agent restarts in turn
    benches/outages.py throttled PROGRAM...  time until a host without power leaves the DNS of 30 and 40 throttled agents
    benches/outages.py survivor PROGRAM...   time until the last agent of a site has dropped its neighbours from DNS
    benches/outages.py restarted PROGRAM...  time until all members report a kill right after `serf restart -cluster`

Each agent runs in a network namespace of its own, with the default profile. A PROGRAM may be HashiCorp's `serf` for
`kills` and `outages`. The exit code of `lists` is 1 if a list lacks a server whose agent has run for 2 s.
"""

import argparse
import itertools
import json
import os
import random
import re
import signal
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from dns_client import resolve_at_all

# A list must have each server whose agent has run for this many seconds.
BACK_AFTER = 2.0
# Longest wait for a cluster, in seconds.
TIMEOUT = 150.0
MEMBER_EVENT = re.compile(r"EventMember(Join|Failed|Leave): (\S+)")
NETWORKS = itertools.count(1)
WEB_SERVER: dict[str, object] = {"tags": {"role": "web"}, "dns_addr": "0.0.0.0:8600"}
# A throttled agent runs and stands still in turn, for these seconds.
THROTTLE = [(signal.SIGSTOP, 0.15), (signal.SIGCONT, 0.05)]


def run(command: str) -> None:
    subprocess.run(command, shell=True, check=True)


def wait(condition: Callable[[], bool]) -> float:
    """Returns the seconds until the condition holds, at most TIMEOUT."""
    start = time.monotonic()
    while not condition() and time.monotonic() < start + TIMEOUT:
        time.sleep(0.01)
    return time.monotonic() - start


class Agent:
    """An agent on a host of its own. Its log shows which members it lists as alive."""

    def __init__(self, program: str, network: int, number: int, settings: dict[str, object]) -> None:
        self.program = program
        self.name = f"n{network}-{number}"
        self.ip = f"10.{network}.0.{number}"
        self.settings = settings
        self.directory = Path(self.name).absolute()
        self.directory.mkdir()
        self.process: subprocess.Popen[str] | None = None
        self.started = 0.0
        self.alive: set[str] = set()
        run(f"ip netns add {self.name} && ip link add {self.name} type veth peer name eth0 netns {self.name}")
        run(f"ip link set {self.name} master br{network} up")
        self.run("ip link set lo up")
        self.set_address(self.ip)

    def run(self, command: str) -> None:
        run(f"ip netns exec {self.name} {command}")

    def set_address(self, ip: str) -> None:
        self.ip = ip
        self.run("ip address flush dev eth0")
        self.run(f"ip address add {ip}/24 dev eth0")
        self.run("ip link set eth0 up")

    def start(self) -> None:
        (self.directory / "agent.json").write_text(json.dumps(self.settings))
        command = ["ip", "netns", "exec", self.name, self.program, "agent", f"-node={self.name}", f"-bind={self.ip}"]
        self.alive = set()
        self.started = time.monotonic()
        self.process = subprocess.Popen(
            [*command, "-config-file=agent.json"], cwd=self.directory, stdout=subprocess.PIPE, text=True
        )
        threading.Thread(target=self.read_log, args=(self.process, self.alive), daemon=True).start()

    @staticmethod
    def read_log(process: "subprocess.Popen[str]", alive: set[str]) -> None:
        for line in process.stdout or []:
            if found := MEMBER_EVENT.search(line):
                (alive.add if found[1] == "Join" else alive.discard)(found[2])

    def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        process, self.process = self.process, None
        if process:
            process.send_signal(number)
            process.wait()


class Cluster:
    """Agents on one bridge. The first one is the seed: the join address of all others, without one of its own."""

    def __init__(self, program: str, size: int, settings: dict[str, object] | None = None) -> None:
        network = next(NETWORKS)
        run(f"ip link add br{network} up type bridge && ip address add 10.{network}.0.254/24 dev br{network}")
        joins = [[], *[[f"10.{network}.0.1"]] * (size - 1)]
        self.agents = [
            Agent(program, network, number, {"retry_join": join, **(settings or {})})
            for number, join in enumerate(joins, 1)
        ]

    def __enter__(self) -> Self:
        for agent in self.agents:
            agent.start()
            wait(self.agrees)
        # Observers first test the ports of their members.
        time.sleep(4)
        return self

    def __exit__(self, *_: object) -> None:
        for agent in self.agents:
            agent.stop()

    def running(self) -> list[Agent]:
        return [agent for agent in self.agents if agent.process]

    def agrees(self) -> bool:
        """Whether each running agent lists exactly the running agents as alive."""
        names = {agent.name for agent in self.running()}
        return all(agent.alive == names for agent in self.running())


def summary(times: list[float]) -> str:
    return f"median {statistics.median(times):.2f} s, longest {max(times):.2f} s of {len(times)}"


def measure_kills(program: str, size: int, runs: int) -> str:
    first: list[float] = []
    second: list[float] = []
    with Cluster(program, size) as cluster:
        for _ in range(runs):
            victims = random.sample(cluster.agents[1:], 2)
            for victim, times in zip(victims, [first, second], strict=True):
                time.sleep(random.random())
                victim.stop()
                times.append(wait(cluster.agrees))
            for victim in victims:
                victim.start()
            wait(cluster.agrees)
            time.sleep(4)
    return f"{size} nodes: first kill: {summary(first)}; second kill: {summary(second)}"


def reject(cluster: Cluster) -> None:
    agent = cluster.agents[-1]
    agent.run("nft 'table ip test { chain test { type filter hook input priority 0; th dport 7946 reject; }; }'")
    time.sleep(random.uniform(1, 3))
    agent.run("nft delete table ip test")


def link_down(cluster: Cluster) -> None:
    run(f"ip link set {cluster.agents[-1].name} down")
    time.sleep(10)
    run(f"ip link set {cluster.agents[-1].name} up")


def restart_seed(pause: float, number: signal.Signals = signal.SIGKILL) -> Callable[[Cluster], None]:
    def restart(cluster: Cluster) -> None:
        cluster.agents[0].stop(number)
        time.sleep(pause)
        cluster.agents[0].start()

    return restart


def move(cluster: Cluster) -> None:
    agent = cluster.agents[-1]
    agent.stop(signal.SIGTERM)
    wait(cluster.agrees)
    network, _, number = agent.ip.rpartition(".")
    agent.set_address(f"{network}.{int(number) + 1}")
    agent.start()


OUTAGES: dict[str, Callable[[Cluster], None]] = {
    "firewall rejects for 1 to 3 s": reject,
    "link is down for 10 s": link_down,
    "seed is killed, starts at once": restart_seed(0),
    "seed is killed, starts after 2 s": restart_seed(2),
    "seed leaves, starts at once": restart_seed(0, signal.SIGINT),
    "failed member starts at a new address": move,
}


def measure_outage(program: str, name: str, runs: int) -> str:
    times: list[float] = []
    with Cluster(program, 6) as cluster:
        while len(times) < runs and max(times, default=0) < TIMEOUT:
            time.sleep(random.random())
            OUTAGES[name](cluster)
            times.append(wait(cluster.agrees))
            time.sleep(4)
    return f"{name}: {summary(times)}"


def dns_list(agent: Agent) -> set[str] | None:
    """The addresses of the web servers in the DNS of an agent. None if it gives no answer, or an error."""
    question = b"\x03web\x04role\x04serf\x00" + struct.pack(">HH", 1, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(0.2)
        try:
            client.connect((agent.ip, 8600))
            client.send(struct.pack(">6H", 1, 0, 1, 0, 0, 0) + question)
            response = client.recv(4096)
        except OSError:
            return None
    if response[3] & 15 not in (0, 3):
        return None
    records = re.findall(b"\x00\x01\x00\x01....\x00\x04(....)", response[12 + len(question) :], re.DOTALL)
    return {socket.inet_ntoa(record) for record in records}


def file_list(agent: Agent) -> set[str] | None:
    path = agent.directory / "servers"
    return set(path.read_text().split()) if path.exists() else None


class ListWatcher(threading.Thread):
    """Reads the lists of all running agents, again and again."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(daemon=True)
        self.cluster = cluster
        self.lists = 0
        self.short_lists = 0
        self.ends = threading.Event()

    def back(self) -> set[tuple[str, float]]:
        agents = self.cluster.running()
        return {(agent.ip, agent.started) for agent in agents if time.monotonic() > agent.started + BACK_AFTER}

    def run(self) -> None:
        while not self.ends.wait(0.05):
            for agent, read in itertools.product(self.cluster.running(), [dns_list, file_list]):
                before = self.back()
                found = read(agent)
                if found is not None:
                    self.lists += 1
                    self.short_lists += any(ip not in found for ip, _ in before & self.back())


def measure_lists(program: str, has_snapshot: bool, has_seed: bool) -> tuple[str, int]:
    settings: dict[str, object] = {
        **WEB_SERVER,
        "templates": [{"from": "../servers.j2", "to": "servers"}],
        "snapshot_path": "snapshot" if has_snapshot else "",
    }
    with Cluster(program, 8, settings) as cluster:
        if not has_seed:
            cluster.agents[0].stop()
        watcher = ListWatcher(cluster)
        watcher.start()
        restarts = list(itertools.product([signal.SIGTERM, signal.SIGKILL], [0, 2], cluster.running()))
        for number, pause, agent in restarts:
            agent.stop(number)
            time.sleep(pause)
            agent.start()
            time.sleep(BACK_AFTER + 0.5 + random.random())
        watcher.ends.set()
        watcher.join()
        if any(file_list(agent) is None for agent in cluster.running()):
            sys.exit("an agent has not written its template")
    case = f"{'with' if has_snapshot else 'without'} snapshot, seed {'up' if has_seed else 'down'}"
    result = f"{len(restarts)} restarts, {watcher.short_lists} of {watcher.lists} lists lack a server"
    return f"{case}: {result}", watcher.short_lists


@contextmanager
def throttled(cluster: Cluster) -> Iterator[None]:
    """Stops and continues all agents together, as a CPU quota does."""
    processes = [agent.process for agent in cluster.agents if agent.process]
    ends = threading.Event()

    def throttle() -> None:
        while not ends.is_set():
            for number, seconds in THROTTLE:
                for process in processes:
                    process.send_signal(number)
                time.sleep(seconds)

    thread = threading.Thread(target=throttle)
    thread.start()
    try:
        yield
    finally:
        ends.set()
        thread.join()


def lose_power(cluster: Cluster, victims: list[Agent], watchers: list[Agent]) -> float:
    """Returns the seconds until the DNS of each watcher has exactly the remaining agents."""
    run(" && ".join(f"ip link set {victim.name} nomaster" for victim in victims))
    for victim in victims:
        victim.stop()

    remaining = {agent.ip for agent in cluster.running()}
    wanted = {(agent.ip, 8600): remaining for agent in watchers}

    def have_left() -> bool:
        # More frequent queries would take the processor from the agents.
        time.sleep(0.05)
        return resolve_at_all(list(wanted), "web.role.serf") == wanted

    return wait(have_left)


def measure_throttled(program: str, size: int) -> float:
    with Cluster(program, size, WEB_SERVER) as cluster, throttled(cluster):
        # The agents first notice the load.
        time.sleep(10 + random.random())
        victim, *others = random.sample(cluster.agents, size)
        return lose_power(cluster, [victim], others)


def measure_survivor(program: str, size: int) -> float:
    cluster = Cluster(program, size, WEB_SERVER)
    survivor, *victims = site = random.sample(cluster.agents, size // 2)
    for agent in cluster.agents:
        agent.settings["site"] = "ams" if agent in site else "fra"

    with cluster:
        time.sleep(random.random())
        return lose_power(cluster, victims, [survivor])


def measure_restarted(program: str, size: int) -> float:
    with Cluster(program, size) as cluster:
        time.sleep(random.random())
        cluster.agents[0].run(f"{program} restart -cluster -rpc-addr=127.0.0.1:7373 > /dev/null")
        random.choice(cluster.agents).stop()
        return wait(cluster.agrees)


# The measurements that start a new cluster for each run, with the sizes of their clusters.
LOSSES = {
    "throttled": (measure_throttled, [30, 40]),
    "survivor": (measure_survivor, [6, 10]),
    "restarted": (measure_restarted, [3]),
}


def measure(what: str, program: str, runs: int) -> int:
    """Prints the results for one program. Returns the number of short lists."""
    short_lists = 0
    with ThreadPoolExecutor(len(OUTAGES)) as pool:
        if what == "kills":
            lines = list(pool.map(lambda size: measure_kills(program, size, runs), [3, 4, 10, 30]))
        elif what == "outages":
            lines = list(pool.map(lambda name: measure_outage(program, name, runs), OUTAGES))
        elif what in LOSSES:
            measure_loss, sizes = LOSSES[what]
            lines = [f"{size} nodes: {summary([measure_loss(program, size) for _ in range(runs)])}" for size in sizes]
        else:
            Path("servers.j2").write_text("{% for m in members(role='web') %}{{ m.addr }}\n{% endfor %}")
            cases = itertools.product([False, True], repeat=2)
            results = list(pool.map(lambda case: measure_lists(program, case[0], case[1]), cases))
            lines = [line for line, _ in results]
            short_lists = sum(count for _, count in results)
    print(program, *lines, sep="\n  ", flush=True)
    return short_lists


def enter_namespaces() -> None:
    """Runs the script again as process 1 of new namespaces. Its end removes all agents and networks."""
    if os.getpid() != 1:
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        sys.exit(subprocess.run([*unshare, sys.executable, *sys.argv], check=False).returncode)
    run("mkdir -p /run/netns && mount -t tmpfs none /run/netns")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("what", choices=["kills", "outages", "lists", *LOSSES])
    parser.add_argument("programs", metavar="PROGRAM", nargs="+", type=os.path.abspath)
    parser.add_argument("--runs", type=int, default=20, help="repetitions of each case (default: 20)")
    arguments = parser.parse_args()
    enter_namespaces()
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        short_lists = [measure(arguments.what, program, arguments.runs) for program in arguments.programs]
    return int(any(short_lists))


if __name__ == "__main__":
    sys.exit(main())
