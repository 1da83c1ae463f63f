#!/usr/bin/env python3
"""`serf keys -rotate`: the packets of an exclusion, and an interruption of each step. See ../README.md."""

import contextlib
import itertools
import json
import random
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

from harness import HASHICORP, TIMEOUT, isolate, run, start, until, write
from packets import (
    FRAME_HEADER,
    GOSSIP_PORT,
    Capture,
    contains,
    decrypt,
    encrypt,
    gossip,
)
from testbed.agents import BridgedAgent

BRIDGE = "10.0.0.254"
GATE_PORT = 7000
# A text in the call of each step, and the line that the command has printed by then.
CALLS = [
    (b"keys-check", "Checking"),
    (b"keys-begin", "Installing"),
    (b'"install"', "Installing"),
    (b'"use"', "Changing"),
    (b'"remove"', "Removing all"),
    (b'"prune"', "Removing the excluded"),
    (b'"end"', "Verifying"),
]
PLANTED = "MDEyMzQ1Njc4OWFiY2RlZg=="


class KeyringAgent(BridgedAgent):
    """An agent that is set up as docs/security.md recommends."""

    def __init__(self, serf, number, key, **settings):
        files = {"data_dir": "data", "encrypt_key": key, "keyring_file": "data/keyring", "keyring_create": True}
        super().__init__(serf, number, {**files, "services": [{"name": "web", "port": 80}], **settings})

    def reinstall(self, key, seeds):
        """Starts a new agent with this key, and joins."""
        self.stop()
        run(f"rm -rf {self.name}/data")
        write(f"{self.name}/data/keyring", json.dumps([key]))
        self.start()
        addresses = " ".join(seed.ip for seed in seeds)
        until(f"{self.name} joins", lambda: self.attempt(f"join {addresses}").returncode, 0)

    def spawn(self, arguments):
        command = f"exec env SERF_RPC_ADDR={self.ip}:7373 {self.inside} {self.program} {arguments}"
        return subprocess.Popen(command, shell=True, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def attempt(self, arguments):
        """Runs a command that may fail."""
        process = self.spawn(arguments)
        output, _ = process.communicate(timeout=TIMEOUT)
        return subprocess.CompletedProcess(arguments, process.returncode, output)

    def keyring(self):
        return json.loads(self.read("data/keyring"))

    def query_time(self):
        return int(json.loads(self.attempt("info -format=json").stdout)["serf"]["query_time"])

    def dig(self, question):
        return run(f"dig +short +tcp +time=10 -p 8600 @{self.ip} {question}")


class Gate:
    """A proxy for the streams from one agent to another. It holds back the call that has a given text."""

    def __init__(self, source, target):
        self.source, self.target = source, target
        self.text = None
        self.held = []
        rule = f"ip daddr {target.ip} tcp dport {GOSSIP_PORT} dnat to {BRIDGE}:{GATE_PORT}"
        run(f"ip netns exec {source.name} nft 'table ip gate {{ chain out {{ type nat hook output priority 0; {rule}; }}; }}'")
        self.server = socket.create_server((BRIDGE, GATE_PORT))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            threading.Thread(target=self.serve, args=self.server.accept()[:1], daemon=True).start()

    def serve(self, client):
        with client, contextlib.suppress(OSError):
            header = client.recv(FRAME_HEADER, socket.MSG_WAITALL)
            if len(header) < FRAME_HEADER:
                return
            sealed = client.recv(int.from_bytes(header[1:]), socket.MSG_WAITALL)
            if self.text and self.text in (decrypt(self.source.keyring(), sealed, header) or b""):
                self.held.append(header + sealed)
            else:
                client.sendall(self.forward(header + sealed))

    def forward(self, message):
        """Returns the reply."""
        with socket.create_connection((self.target.ip, GOSSIP_PORT)) as server:
            server.sendall(message)
            server.shutdown(socket.SHUT_WR)
            return server.makefile("rb").read()

    def wait(self):
        until(f"the call {self.text}", lambda: bool(self.held))

    def release(self, next_text=None):
        self.text = next_text
        self.forward(self.held.pop())

    def drop(self):
        self.text = None
        self.held.clear()


class GatedCluster:
    """n1 runs the commands, and its calls to n3 pass the gate. n4 is excluded."""

    def __init__(self, serf):
        key = run(f"{serf} keygen").strip()
        *self.members, self.newcomer = [KeyringAgent(serf, number, key) for number in [1, 2, 3, 5]]
        # Its key commands get no readable response, and should not wait long for one.
        self.outcast = KeyringAgent(serf, 4, key, gossip={"query_timeout_mult": 1})
        self.first = self.members[0]
        self.gate = Gate(self.first, self.members[2])
        for member in self.members:
            member.start()
            until(f"{member.name} joins", lambda: member.attempt(f"join {self.first.ip}").returncode, 0)  # noqa: B023

    def key(self):
        """The only key of all members."""
        keyrings = [member.keyring() for member in self.members]
        assert all(keyring == keyrings[0][:1] for keyring in keyrings), keyrings
        return keyrings[0][0]

    def admit_outcast(self):
        # A member that remembers an earlier incarnation would otherwise list it only after the next push/pull.
        self.outcast.reinstall(self.key(), self.members)
        self.await_service([*self.members, self.outcast])

    def await_service(self, machines):
        """Waits until the machines list each other as alive, and answer a query."""
        names = [machine.name for machine in machines]
        for machine in machines:
            until(f"the list of {machine.name}", lambda: set(map(machine.statuses().get, names)), {"alive"})  # noqa: B023
        query = "query -format=json -timeout=300ms " + " ".join(f"-node={name}" for name in names) + " ping"
        until("the acks", lambda: sorted(json.loads(self.first.attempt(query).stdout)["Acks"] or []), names)

    def rotate(self, hold=None, flags="-exclude=n4"):
        """Starts the command. Returns when the gate holds this call."""
        self.gate.text = hold
        command = self.first.spawn(f"keys -rotate {flags}")
        if hold:
            self.gate.wait()
        return command

    def misbehave(self, key):
        """The excluded agent lists the keys and installs its own. Each member also gets a query for relayed responses."""
        for flag in ["-list", f"-install={PLANTED}"]:
            self.outcast.attempt(f"keys {flag}")

        ltime = max(member.query_time() for member in self.members) + 10
        source = (self.outcast.ip, GOSSIP_PORT, self.outcast.name)
        query = gossip.user(gossip.query(ltime, random.getrandbits(31), source, "_serf_list-keys", ack=False, relay=2))
        with socket.socket(type=socket.SOCK_DGRAM) as sender:
            for member in self.members:
                sender.sendto(encrypt(key, query), (member.ip, GOSSIP_PORT))

        # A member that has removed the key cannot read the query.
        for member in self.members:
            until("the query", lambda: member.query_time() > ltime or key not in member.keyring())  # noqa: B023

    def assert_outcast_is_gone(self):
        """Without waiting: the command has returned."""
        for member in self.members:
            assert sorted(member.statuses()) == ["n1", "n2", "n3"], member.statuses()


def finish(command, code=0):
    output, _ = command.communicate(timeout=TIMEOUT)
    assert command.returncode == code, output
    return output


def read_until(command, line):
    assert any(printed.startswith(f"==> {line}") for printed in command.stdout), f"no line {line}"


def kill(command):
    command.kill()
    command.communicate()


def assert_secret(capture, cluster, old, new_keys):
    """No packet to the excluded agent has a new key. Nor has any other packet that the old key opens."""
    capture.stop()
    received = capture.messages([old, *new_keys], to=cluster.outcast.ip)
    assert received and None not in received
    recorded = [message for message in capture.messages([old]) if message]
    assert any(b"keys-apply" in message for message in recorded)

    for key in new_keys:
        assert not any(contains(message, key) for message in received + recorded)
        assert all(key not in Path(f"{machine.name}.log").read_text() for machine in cluster.members)
    assert cluster.outcast.keyring()[0] == old and not set(new_keys) & set(cluster.outcast.keyring())
    return received


def check_control(cluster):
    """The same search finds the key of a rotation through gossip: raw in a query, and in base64 in a response."""
    cluster.admit_outcast()
    old = cluster.key()
    capture = Capture()
    finish(cluster.rotate(flags=""))
    new = cluster.key()
    until("the list", lambda: cluster.outcast.attempt("keys -list").returncode, 0)
    capture.stop()

    assert any(contains(message, new) for message in capture.messages([old], to=cluster.outcast.ip) if message)
    assert any(new.encode() in message for message in capture.messages([new], to=cluster.outcast.ip) if message)


def check_exclusion(cluster):
    outcast, old = cluster.outcast, cluster.key()
    for member in cluster.members:
        until("the service in DNS", lambda: outcast.ip in member.dig("web.service.serf A"))  # noqa: B023
        assert outcast.ip in member.dig("n4.node.serf A") and "n4" in member.attempt("services web").stdout

    capture = Capture()
    command = cluster.rotate(hold=CALLS[0][0])
    for next_call in [*(call for call, _ in CALLS[1:]), None]:
        cluster.gate.wait()
        cluster.misbehave(old)
        cluster.gate.release(next_call)
    output = finish(command)
    print(output, end="")

    cluster.assert_outcast_is_gone()
    for member in cluster.members:
        assert outcast.ip not in member.dig("web.service.serf A") + member.dig("n4.node.serf A")
        assert "n4" not in member.attempt("services web").stdout
        assert outcast.attempt(f"join {member.ip}").returncode == 1
    cluster.misbehave(old)

    new = cluster.key()
    received = assert_secret(capture, cluster, old, [new])
    assert new not in output and any(b"the keys are locked" in message for message in received)
    assert PLANTED in outcast.keyring() and new != PLANTED
    print(f"the excluded agent has received {len(received)} messages, and none has the new key")


def check_restart_of_all(cluster):
    for member in cluster.members:
        last_record = f"grep 'alive: n4' {member.name}/data/snapshot | tail -1"
        until("the snapshot", lambda: run(last_record), "not-alive: n4\n")  # noqa: B023
    key = cluster.key()

    for machine in [*cluster.members, cluster.outcast]:
        machine.stop()
    for machine in [*cluster.members, cluster.outcast]:
        machine.start()
    cluster.await_service(cluster.members)
    assert cluster.outcast.attempt(f"join {cluster.first.ip}").returncode == 1
    cluster.assert_outcast_is_gone()
    until("the list of keys", lambda: json.loads(cluster.first.attempt("keys -list -format=json").stdout)["keys"], {key: 3})


def check_killed_command(cluster, call, line):
    cluster.admit_outcast()
    old = cluster.key()
    command = cluster.rotate(hold=call)
    read_until(command, line)
    kill(command)
    cluster.await_service(cluster.members)

    command = cluster.rotate()
    read_until(command, line)
    cluster.gate.release()
    finish(command)
    cluster.assert_outcast_is_gone()
    assert cluster.key() != old


def check_killed_agents(cluster, call):
    """The command, its agent and n2 are killed. n3 never receives the call."""
    cluster.admit_outcast()
    old = cluster.key()
    capture = Capture()
    kill(cluster.rotate(hold=call))
    for member in cluster.members[:2]:
        member.stop()
        cluster.gate.drop()
        member.start()
        until("the join", lambda: member.attempt(f"join {cluster.members[2].ip}").returncode, 0)  # noqa: B023
    cluster.await_service(cluster.members)

    abandoned = {key for member in cluster.members for key in member.keyring()} - {old}
    cluster.misbehave(old)
    finish(cluster.rotate())

    cluster.assert_outcast_is_gone()
    assert cluster.key() not in {old, PLANTED, *abandoned}
    assert_secret(capture, cluster, old, [cluster.key(), *abandoned])


def check_restarted_member(cluster):
    cluster.admit_outcast()
    command = cluster.rotate(hold=b'"use"')
    cluster.members[2].stop()
    cluster.members[2].start()
    cluster.await_service(cluster.members)
    cluster.gate.release()
    assert "Error: n3: " in finish(command, code=1)

    finish(cluster.rotate())
    cluster.assert_outcast_is_gone()
    cluster.key()


def check_killed_plain_rotation(cluster, line):
    old = cluster.key()
    command = cluster.rotate(flags="")
    read_until(command, line)
    cluster.first.stop()
    kill(command)

    cluster.first.start()
    until("the join", lambda: cluster.first.attempt(f"join {cluster.members[1].ip}").returncode, 0)
    cluster.await_service(cluster.members)
    finish(cluster.rotate(flags=""))
    assert cluster.key() != old


def check_newcomer(cluster, call, error):
    cluster.admit_outcast()
    old = cluster.key()
    command = cluster.rotate(hold=call)
    cluster.newcomer.reinstall(old, cluster.members[2:])
    until("the newcomer", lambda: "n5" in cluster.first.statuses())
    cluster.gate.release()

    assert f"n5: has joined during the rotation{error}" in finish(command, code=1)
    assert cluster.newcomer.keyring() == [old]
    finish(cluster.rotate(flags="-exclude=n4 -exclude=n5"))
    cluster.assert_outcast_is_gone()
    cluster.newcomer.stop()


def check_firewall(cluster):
    """With HashiCorp's agent as n5, -exclude refuses. The alternative of the manual works."""
    if not Path(HASHICORP).exists():
        print(f"skipped: {HASHICORP} is not installed")
        return

    theirs, outcast, old = cluster.newcomer, cluster.outcast, cluster.key()
    write("n5/data/keyring", json.dumps([old]))
    flags = f"-node=n5 -bind={theirs.ip} -rpc-addr=0.0.0.0:7373 -keyring-file=n5/data/keyring"
    start("n5", f"ip netns exec n5 {HASHICORP} agent {flags} " + " ".join(f"-join={it.ip}" for it in cluster.members))
    cluster.admit_outcast()
    cluster.members.append(theirs)
    cluster.await_service([*cluster.members[:3], outcast, theirs])
    assert "n5: can receive a key only through gossip" in finish(cluster.rotate(), code=1)

    manual = (Path(__file__).resolve().parents[3] / "docs/reference/security.md").read_text()
    rules = [line.replace("10.0.0.3", outcast.ip) for line in manual.splitlines() if line.strip().startswith("nft add")]
    for member, rule in itertools.product(cluster.members, rules):
        run(f"ip netns exec {member.name} {rule}")
    until("the failure", lambda: cluster.first.statuses()["n4"], "failed")
    finish(cluster.first.spawn("force-leave -prune n4"))
    until("the prune", lambda: any("n4" in member.statuses() for member in cluster.members), False)
    finish(cluster.rotate(flags="-assume-keyring-files"))

    for member in cluster.members:
        run(f"ip netns exec {member.name} nft delete table inet serf")
    assert cluster.key() not in outcast.keyring()
    assert outcast.attempt(f"join {theirs.ip} {cluster.first.ip}").returncode == 1


def test(serf):
    run(f"mount -t tmpfs none /run && ip link add switch up type bridge && ip address add {BRIDGE}/24 dev switch")
    cluster = GatedCluster(serf)

    checks = [(check_control,), (check_exclusion,), (check_restart_of_all,), (check_restarted_member,)]
    checks += [(check_killed_command, call, line) for call, line in CALLS]
    checks += [(check_killed_agents, call) for call, _ in CALLS]
    checks += [(check_killed_plain_rotation, line) for line in ["Installing", "Changing", "Removing all", "Verifying"]]
    checks += [(check_newcomer, b'"install"', "; the next one"), (check_newcomer, b'"use"', ", and may lack")]
    checks += [(check_firewall,)]
    for check, *arguments in checks:
        began = time.monotonic()
        check(cluster, *arguments)
        print(f"{check.__name__}{arguments or ''}: ok after {time.monotonic() - began:.1f} s")


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "ip", "nft"]))
