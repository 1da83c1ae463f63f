#!/usr/bin/env python3
"""Runs `dnssrv+NAME` with dnsmasq, and `exec=COMMAND` at its time limit and without a shell. See ../README.md."""

import signal
import sys
from itertools import count
from pathlib import Path

from harness import isolate, run, start, statuses, until, write
from testbed.agents import Agent

NAME = "_serf._tcp.seeds"
PORTS = count(8000)


class SrvAgent(Agent):
    """Each agent has another port, so a join succeeds only with the port of its record."""

    HAS_OWN_DIRECTORY = False

    def __init__(self, program, name, flags=""):
        self.port = next(PORTS)
        super().__init__(program, 1, {"node_name": name, "bind": f"127.0.0.1:{self.port}", "rpc_addr": f"127.0.0.1:{next(PORTS)}"})
        self.name = name
        self.rpc = f"-rpc-addr={self.rpc_address}"
        self.launch(flags)
        self.expect_members(name, only=False)

    def expect_members(self, *names, only=True):
        def alive():
            found = set(statuses(self.program, f"{self.rpc} -status=alive"))
            return found if only else found & set(names)

        return until(f"the members of {self.name}", alive, set(names))

    def expect_log(self, text):
        until(f"{text!r} in {self.name}.log", lambda: text in self.log())

    def record(self, domain="second.test"):
        return f"--srv-host={NAME}.{domain},{self.name}.test,{self.port} --host-record={self.name}.test,127.0.0.1"


class Dns:
    def __init__(self, address):
        self.address, self.process = address, None

    def serve(self, records="", zones="--local=/#/"):
        self.stop()
        self.process = start("dns", f"dnsmasq -d -C /dev/null -R -h -z -a {self.address} {zones} {records}")
        return until("the DNS server", lambda: "status:" in self.dig("ready.test"))

    def dig(self, arguments):
        return run(f"dig +time=1 +tries=1 @{self.address} {arguments}")

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()


def configure(*servers):
    lines = [f"nameserver {server.address}" for server in servers]
    write("resolv.conf", "\n".join([*lines, "search first.test second.test", "options ndots:5 timeout:1", ""]))


def stop(*agents):
    for agent in agents:
        agent.stop()


def lookup_is_repeated_until_the_server_has_records(serf, dns):
    seed = SrvAgent(serf, "seed")
    node = SrvAgent(serf, "node", f"-retry-join=dnssrv+{NAME} -retry-interval=1h")
    node.expect_log(f"seed source dnssrv+{NAME} failed: lookup {NAME}: no answer from 127.0.0.1:53: connection refused")

    dns.serve(zones="")
    node.expect_log(f"127.0.0.1:53 answered REFUSED for {NAME}.first.test.")
    # A record without a target says that the service does not exist.
    dns.serve(f"--srv-host={NAME}.first.test")
    node.expect_log(f"lookup {NAME}: no SRV records\n")
    assert node.attempt("inventory").returncode == 1
    assert f"seed-source: dnssrv+{NAME}: It gives no address" in node.attempt("doctor").stdout

    dns.process.send_signal(signal.SIGSTOP)
    node.expect_log("no answer from 127.0.0.1:53: i/o timeout")

    started = dns.serve(seed.record())
    print(f"  joined {node.expect_members('node', 'seed') - started:.1f} s after the record")
    assert node.attempt("inventory").returncode == 0
    assert '"examined": 1' in run(f"{serf} doctor {node.rpc} -format=json dnssrv+{NAME} || true")
    assert "not a domain name" in run(f"{serf} doctor {node.rpc} dnssrv+a..b || true")

    # Some servers have an address in place of the target's name.
    dns.serve(f"--srv-host={NAME}.second.test,127.0.0.1,{seed.port}")
    assert '"examined": 1' in run(f"{serf} doctor {node.rpc} -format=json dnssrv+{NAME} || true")

    # The port of an entry replaces that of the record.
    dns.serve(f"--srv-host={NAME}.second.test,127.0.0.1,1")
    late = SrvAgent(serf, "late", f"-retry-join=dnssrvnoa+{NAME}:{seed.port}")
    late.expect_members("late", "node", "seed")
    stop(seed, node, late)


def truncated_answer_comes_over_tcp_from_the_second_server(serf, dns):
    silent = Dns("127.0.0.2")
    silent.serve()
    silent.process.send_signal(signal.SIGSTOP)
    configure(silent, dns)

    seeds = [SrvAgent(serf, f"seed-{number}") for number in range(2)]
    gone = [f"--srv-host={NAME}.second.test,seed-0.test,{port}" for port in range(9000, 9030)]
    # One seed is at each end of the answer, so no part of it has both.
    dns.serve(" ".join([seeds[0].record(), *gone, seeds[1].record()]))
    assert " tc " in dns.dig(f"+noedns +ignore {NAME}.second.test SRV")

    node = SrvAgent(serf, "far", f"-retry-join=dnssrvnoa+{NAME} -retry-interval=1h")
    node.expect_log("answered: addresses=32")
    node.expect_members("far", "seed-0", "seed-1")
    stop(node, *seeds)
    silent.stop()
    configure(dns)


def flaw_of_the_resolver_file_is_named(serf, dns):
    dns.stop()
    node = SrvAgent(serf, "alone")
    for content, flaw in [
        (b"", "has no valid line"),
        (b"search a\rnameserver 127.0.0.2\r", "must be saved as ASCII"),
        ("nameserver 127.0.0.2\n".encode("utf-16"), "must be saved as ASCII"),
        ("search a\nnameserver 127.0.0.2\n".encode("utf-8-sig"), "must be saved as ASCII"),
        (b"nameserver 127.0.0.2\n  search a\n", "has a space before 'search'"),
    ]:
        Path("resolv.conf").write_bytes(content)
        assert f"/etc/resolv.conf {flaw}" in node.attempt(f"doctor dnssrv+{NAME}").stdout
        # Host names can come from /etc/hosts, so the join does not blame an empty file.
        joined = node.attempt("join seed.test")
        assert (f"/etc/resolv.conf {flaw}" in joined.stdout + joined.stderr) == bool(content), joined

    configure(dns)
    assert "; /etc/resolv.conf" not in node.attempt(f"doctor dnssrv+{NAME}").stdout
    stop(node)


def new_records_heal_a_split_and_replace_lost_members(serf, dns):
    first, second, third = (SrvAgent(serf, name) for name in ("first", "second", "third"))
    dns.serve(first.record("example"))
    node = SrvAgent(serf, "healer", f"-retry-join=dnssrv+{NAME}.example. -retry-interval=1s")
    node.expect_members("healer", "first")

    dns.serve(f"{first.record('example')} {second.record('example')}")
    node.expect_members("healer", "first", "second")

    stop(first, second)
    node.expect_members("healer")
    dns.serve(third.record("example"))
    node.expect_members("healer", "third")
    stop(node, third)


def command_runs_without_a_shell(serf, _):
    seed = SrvAgent(serf, "target")
    # The image has no /bin/sh either.
    write("no-shell", '#!/bin/sh\ncp bare.json root && exec chroot root /serf "$@"\n')
    run(f"mkdir -p root/dev && cp {serf} root/serf && cp /bin/echo root && cp -a /dev/null /dev/urandom root/dev")
    run(f"for file in {serf} /bin/echo; do ldd $file; done | grep -o '/[^ ]*' | sort -u | xargs cp -L --parents -t root")

    node = SrvAgent("./no-shell", "bare", f"'-retry-join=exec=/echo  127.0.0.1:{seed.port}' -retry-join=exec=/missing")
    node.expect_members("bare", "target")
    node.expect_log("seed source exec=/missing failed: cannot start /missing without /bin/sh: no such file")
    stop(seed, node)


def test(serf):
    dns = Dns("127.0.0.1")
    configure(dns)
    run("mount --bind resolv.conf /etc/resolv.conf")

    # Its first run waits for the time limit beside the other cases. The child keeps the output open after the shell.
    waiting = SrvAgent(serf, "waiting")
    write("slow", f"#!/bin/sh\n[ -e pid ] && exec echo 127.0.0.1:{waiting.port}\n"
                  "echo asking the provider >&2\nsleep 600 &\necho $! >pid\n")
    slow = SrvAgent(serf, "slow", "'-retry-join=exec=./slow --token=s3cret' -retry-interval=1s")

    for case in [
        flaw_of_the_resolver_file_is_named,
        lookup_is_repeated_until_the_server_has_records,
        truncated_answer_comes_over_tcp_from_the_second_server,
        new_records_heal_a_split_and_replace_lost_members,
        command_runs_without_a_shell,
    ]:
        print(case.__name__.replace("_", " "))
        case(serf, dns)

    print("slow command is killed with its child, and runs again")
    slow.expect_log("seed source exec=./slow ... failed: timed out after 30s: asking the provider")
    until("the end of the child", lambda: Path(f"/proc/{int(Path('pid').read_text())}").exists(), False)
    slow.expect_members("slow", "waiting")
    assert "s3cret" not in Path("slow.log").read_text()


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["dig", "dnsmasq", "ip"]))
