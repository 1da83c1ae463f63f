#!/usr/bin/env python3
"""Runs two agents on 127.0.0.1, on Linux, macOS or Windows. It needs only Python, and no privileges.

Usage: two_agents.py PATH/TO/serf
"""

import json
import os
import socket
import struct
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from harness import TIMEOUT, get, until

HOST = "127.0.0.1"
IS_WINDOWS = os.name == "nt"


def free_ports(count):
    """Different ports that are free for both TCP and UDP."""
    ports = []
    with ExitStack() as sockets:
        while len(ports) < count:
            tcp, udp = (sockets.enter_context(socket.socket(type=kind)) for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM))
            udp.bind((HOST, 0))
            try:
                tcp.bind(udp.getsockname())
            except OSError:
                continue
            ports.append(udp.getsockname()[1])
    return ports


class Agent:
    def __init__(self, program, directory, key, ports):
        self.program, self.directory, self.name = program, directory, directory.name
        self.gossip, self.rpc, self.http, self.dns = ports
        self.settings = {
            "node_name": self.name, "encrypt_key": key, "data_dir": "data",
            "bind": f"{HOST}:{self.gossip}", "rpc_addr": f"{HOST}:{self.rpc}",
            "http_addr": f"{HOST}:{self.http}", "dns_addr": f"{HOST}:{self.dns}",
            "event_handlers": ["query:name=echo " + ("%SERF_SELF_NAME%" if IS_WINDOWS else "$SERF_SELF_NAME")],
            "services": [{"name": "web", "port": self.http, "checks": [{"tcp": f"{HOST}:{self.http}", "every": "1s"}]}],
        }
        self.process = None
        directory.mkdir()

    def start(self):
        (self.directory / "agent.json").write_text(json.dumps(self.settings))
        with open(self.directory / "log", "a") as log:
            self.process = subprocess.Popen([self.program, "agent", "-config-file=agent.json"], cwd=self.directory,
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(f"the agent {self.name}", lambda: "alive" in get(f"http://{HOST}:{self.http}/healthz"))

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def command(self, *words):
        environment = os.environ | {"SERF_RPC_ADDR": f"{HOST}:{self.rpc}"}
        return subprocess.run([self.program, *words], env=environment, check=True, text=True, timeout=2 * TIMEOUT,
                              stdin=subprocess.DEVNULL, capture_output=True).stdout

    def status_of(self, other):
        members = json.loads(self.command("members", "-format=json"))["members"]
        return next((member["status"] for member in members if member["name"] == other.name), None)

    def instances(self):
        """The number of SRV records of `web`, asked over UDP."""
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(1)
            client.connect((HOST, self.dns))
            client.send(struct.pack("!6H", 1, 0, 1, 0, 0, 0) + b"\x03web\x07service\x04serf\x00" + struct.pack("!2H", 33, 1))
            return struct.unpack_from("!H", client.recv(512), 6)[0]

    def answers(self):
        """What the handlers of all members print for a query, which travels over UDP."""
        responses = json.loads(self.command("query", "-format=json", "-timeout=2s", "name"))["Responses"] or {}
        return sorted(text.strip() for text in responses.values())


def expect_view(agent, other, value):
    until(f"the member list of {agent.name}", lambda: agent.status_of(other), "alive")
    until(f"DNS on {agent.name}", agent.instances, 2)
    until(f"a query from {agent.name}", agent.answers, ["a", "b"])
    until(f"the value on {agent.name}", lambda: agent.command("kv", "get", "color").strip(), value)


def expect_cluster(a, b, value):
    expect_view(a, b, value)
    expect_view(b, a, value)


def test(a, b):
    a.start()
    b.start()
    b.command("join", f"{HOST}:{a.gossip}")
    until("the first write", lambda: a.command("kv", "put", "color", "red") is not None)
    expect_cluster(a, b, "red")
    print("ok: an encrypted join, a health check, DNS, a query with handlers, and a value")

    # A process cannot replace itself on Windows.
    if not IS_WINDOWS:
        for color in "green", "blue", "red":
            b.command("restart")
            b.command("kv", "put", "color", color)
            expect_cluster(a, b, color)

        former, [b.http] = b.http, free_ports(1)
        b.settings["http_addr"] = b.settings["services"][0]["checks"][0]["tcp"] = f"{HOST}:{b.http}"
        (b.directory / "agent.json").write_text(json.dumps(b.settings))
        b.command("restart")
        with socket.socket() as client:
            assert client.connect_ex((HOST, former)) != 0, "the former HTTP port is still open"
        print("ok: the sockets work after `serf restart`, and an unused one is closed")

    b.kill()
    until("the failure", lambda: a.status_of(b), "failed")
    until("DNS without the failed member", a.instances, 1)
    a.command("kv", "put", "color", "yellow")
    b.start()
    expect_cluster(a, b, "yellow")
    print("ok: a crash is detected, and the member returns from its data directory")

    b.command("leave")
    assert b.process.wait(TIMEOUT) == 0
    until("the leave", lambda: a.status_of(b), "left")
    print("ok: a leave")


def main(program):
    key = subprocess.check_output([program, "keygen"], text=True).strip()
    ports = free_ports(8)

    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        agents = [Agent(program, Path(directory, "a"), key, ports[:4]), Agent(program, Path(directory, "b"), key, ports[4:])]
        try:
            test(*agents)
        except Exception as error:
            for log in Path(directory).glob("*/log"):
                print(f"---- {log}", *log.read_text(errors="replace").splitlines()[-40:], sep="\n")
            print(getattr(error, "stdout", ""), getattr(error, "stderr", ""))
            raise
        finally:
            for agent in agents:
                agent.kill()


if __name__ == "__main__":
    sys.exit(main(os.path.abspath(sys.argv[1])) if len(sys.argv) == 2 else __doc__)
