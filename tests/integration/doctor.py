#!/usr/bin/env python3
"""Plants each fault that `serf doctor` knows, and reads its line. See README.md."""

import glob
import itertools
import json
import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

from harness import HASHICORP, TIMEOUT, isolate, run, start, until, write

KEY, OTHER_KEY = "MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA=="
NUMBERS = itertools.count()
CASES = []


class Host:
    """A network namespace for one agent."""

    def __init__(self, name, program):
        self.name, self.program, self.namespace = name, program, f"{name}{next(NUMBERS)}"
        self.processes, self.lines = [], []
        self.inside = f"ip netns exec {self.namespace}"
        run(f"ip netns add {self.namespace} && ip -n {self.namespace} link set lo up")

    def run(self, command):
        return run(f"{self.inside} {command}")

    def connect(self, other, network):
        """Links two hosts. This one gets the address NETWORK.1, the other one NETWORK.2."""
        self.run(f"ip link add to-{other.name} type veth peer name to-{self.name} netns {other.namespace}")
        for host, peer, number in [(self, other, 1), (other, self, 2)]:
            host.run(f"ip address add {network}.{number}/24 dev to-{peer.name}")
            host.run(f"ip link set to-{peer.name} up")
        for host, peer in [(self, other), (other, self)]:
            until("link", lambda: "state UP" in host.run(f"ip link show to-{peer.name}"), True)

    def firewall(self, rules, hook="filter hook input"):
        self.run(f"nft 'table ip test {{ chain test {{ type {hook} priority 0; {rules}; }}; }}'")

    def configure(self, **settings):
        write(f"{self.namespace}.json", json.dumps({"node_name": self.name} | settings))
        return f"-config-file={self.namespace}.json"

    def start(self, environment="", **settings):
        command = f"{self.inside} env {environment} {self.program} agent {self.configure(**settings)}"
        self.processes.append(start(self.namespace, command))
        address = settings.get("rpc_addr", "127.0.0.1:7373")
        until(f"agent {self.name}", lambda: bool(self.run(f"./serf info -rpc-addr={address}")), True)

    def signal(self, number):
        self.processes[-1].send_signal(number)

    def doctor(self, arguments, *wanted):
        """Checks that the findings begin with the wanted texts, and that there are no others."""
        result = subprocess.run(f"{self.inside} ./serf doctor {arguments}", shell=True, text=True,
                                capture_output=True, timeout=TIMEOUT)
        *findings, summary = result.stdout.splitlines()
        assert result.returncode == bool(findings) and not summary.startswith("Error"), result
        # On a busy test machine, this finding is true without being planted.
        findings = [line for line in findings if "It stalled for" not in line or line.startswith(wanted)]
        assert len(findings) == len(wanted) and all(map(str.startswith, findings, wanted)), result
        self.lines += findings or [summary]
        return summary


def case(test):
    CASES.extend((test, peer) for peer in ["./serf", HASHICORP] if peer != HASHICORP or os.path.exists(peer))


def case_without_hashicorp(test):
    CASES.append((test, "./serf"))


def cluster(a, b, **settings):
    b.start(**settings)
    a.start(**settings)
    a.run("./serf join 10.0.0.2")


@case
def healthy_cluster_has_no_finding_after_key_rotation(a, b):
    cluster(a, b, encrypt_key=KEY)
    for step in [f"-install={OTHER_KEY}", f"-use={OTHER_KEY}", f"-remove={KEY}"]:
        a.run(f"./serf keys {step}")
    for host in [a, b]:
        host.firewall("iif lo accept; ct state established accept; th dport 7946 accept; drop")
    for arguments in ["", "b", "10.0.0.2", "127.0.0.1"]:
        assert a.doctor(arguments).endswith("Examined 1 peer.")
    b.doctor(f"{b.configure(encrypt_key=OTHER_KEY)} 10.0.0.1")


@case_without_hashicorp
def strict_settings_and_stateless_firewall_are_no_finding(a, b):
    b.start(gossip={"require_node_names": True, "max_relays": 0})
    a.start()
    a.doctor("10.0.0.2")
    a.run("./serf join b/10.0.0.2")
    a.doctor("")
    a.firewall("udp dport != 7946 drop")
    a.doctor("")


@case_without_hashicorp
def peer_does_not_admit_the_local_node(a, b):
    b.start(gossip={"cidrs_allowed": ["10.0.0.2/32"]})
    a.start()
    a.run("./serf join 10.0.0.2")
    a.doctor("", "not-listed: b (10.0.0.2:7946)")


@case
def probes_join_no_cluster(a, b):
    b.start()
    a.start()
    a.doctor("10.0.0.2")
    assert [len(host.run("./serf members").splitlines()) for host in [a, b]] == [1, 1]


@case
def udp_blocked_at_the_peer(a, b):
    cluster(a, b)
    b.firewall("udp dport 7946 drop")
    a.doctor("", "udp-blocked: b (10.0.0.2:7946): It answers TCP, but not UDP.")
    b.doctor(b.configure(), "udp-blocked: a (10.0.0.1:7946): Its UDP packets do not reach this node.")


@case
def udp_blocked_at_the_local_node(a, b):
    cluster(a, b)
    # Load balancers often have this setting. It must not make the peer's address look like a local one.
    a.run("sh -c 'echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind'")
    a.firewall("udp dport 7946 drop")
    a.doctor("", "udp-blocked: b (10.0.0.2:7946): Its UDP packets do not reach this node.")


@case
def tcp_dropped_or_rejected(a, b):
    cluster(a, b)
    for action in ["drop", "reject with tcp reset"]:
        b.run("nft flush ruleset")
        b.firewall(f"tcp dport 7946 {action}")
        a.doctor("", "tcp-blocked: b (10.0.0.2:7946)")


@case
def keys_differ_or_local_key_is_missing(a, b):
    b.start(encrypt_key=KEY)
    a.doctor(a.configure(start_join=["10.0.0.2"]), "wrong-key: 10.0.0.2:7946: It requires encryption")
    a.doctor(f"{a.configure(encrypt_key=KEY, gossip={'label': 'blue'})} 10.0.0.2", "wrong-label")
    a.start(encrypt_key=OTHER_KEY, retry_join=["10.0.0.1", "10.0.0.2"])
    a.doctor("", "wrong-key: 10.0.0.2:7946: It uses a different encryption key")


@case
def peer_has_no_key_or_no_label(a, b):
    b.start()
    a.doctor(f"{a.configure(encrypt_key=KEY)} 10.0.0.2", "wrong-key: 10.0.0.2:7946: It has no encryption key")
    a.start(gossip={"label": "blue"})
    a.doctor("10.0.0.2", "wrong-label: 10.0.0.2:7946: It has no label")


@case_without_hashicorp
def labels_differ(a, b):
    b.start(gossip={"label": "green"})
    for label in ["", "blue"]:
        a.doctor(f"{a.configure(gossip={'label': label})} 10.0.0.2", "wrong-label: 10.0.0.2:7946: It closes")
    a.doctor(f"{a.configure(gossip={'label': 'green'})} 10.0.0.2")


@case
def two_nodes_have_one_name(a, b):
    b.start(node_name="a")
    finding = "duplicate-name: 10.0.0.2:7946: It knows of another node with the same name as this one"
    a.doctor(f"{a.configure()} 10.0.0.2", finding)
    a.start()
    a.doctor("10.0.0.2", finding)
    a.run("./serf join 10.0.0.2 || true")
    a.doctor("", "duplicate-name: a (10.0.0.1:7946): It saw two addresses")


@case
def local_node_advertises_unreachable_address(a, b):
    b.start()
    a.start(advertise="172.17.0.2")
    a.doctor("10.0.0.2", "wrong-advertise: 10.0.0.2:7946: It cannot reach this node at the advertised address")
    a.doctor(f"{a.configure(bind='127.0.0.1')} 10.0.0.2", "wrong-advertise: 10.0.0.2:7946: It cannot reach this")
    a.run("./serf join 10.0.0.2")
    a.doctor("", "wrong-advertise: b (10.0.0.2:7946): It cannot reach this node at the advertised address")


@case
def peer_advertises_unreachable_address(a, b):
    b.start(advertise="172.17.0.2")
    a.start()
    a.doctor("10.0.0.2", "wrong-advertise: 10.0.0.2:7946: It advertises 172.17.0.2:7946")


@case
def member_advertises_loopback(a, b):
    b.start(advertise="127.0.0.1")
    a.start()
    a.run("./serf join 10.0.0.2")
    a.doctor("", "wrong-advertise: b (127.0.0.1:7946): A node with another name answers")


@case
def local_node_is_behind_nat(a, b):
    container = Host("c", "./serf")
    container.processes, container.lines = a.processes, a.lines
    a.connect(container, "172.17.0")
    a.run("sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'")
    a.firewall("oifname to-b masquerade", hook="nat hook postrouting")
    container.run("ip route add default via 172.17.0.1")
    b.start()
    container.start()
    container.doctor("10.0.0.2", "wrong-advertise: 10.0.0.2:7946: It cannot reach this node, which is behind NAT")


@case
def large_packets_are_lost(a, b):
    cluster(a, b, encrypt_key=KEY)
    b.firewall("ip length gt 1250 drop")
    a.doctor("", "packet-size: b (10.0.0.2:7946): UDP packets of 1232 bytes do not reach it, but packets of 1200")
    a.doctor(f"{a.configure(encrypt_key=KEY, gossip={'udp_buffer_size': 1200})} 10.0.0.2")


@case
def path_of_a_tunnel_is_no_fault(a, b):
    cluster(a, b, encrypt_key=KEY)
    b.firewall("ip length gt 1280 drop")
    a.doctor("")


@case
def ports_are_confused(a, b):
    b.start(rpc_addr="10.0.0.2:7373")
    a.start(http_addr=":7374")
    for source in ["", a.configure(encrypt_key=KEY)]:
        a.doctor(f"{source} 10.0.0.2:7373", "wrong-port: 10.0.0.2:7373: This is the port for commands")
        a.doctor(f"{source} 127.0.0.1:7374", "wrong-port: 127.0.0.1:7374: The reply from this port is not gossip")
    a.doctor("-rpc-addr=10.0.0.2:7946", "wrong-port: 10.0.0.2:7946: This port does not accept commands")


@case_without_hashicorp
def node_gets_no_cpu_time(a, b):
    cluster(a, b)
    b.signal(signal.SIGSTOP)
    a.doctor("", "overloaded: b (10.0.0.2:7946): It accepts connections, but does not reply")
    b.doctor("", "overloaded: 127.0.0.1:7373: The agent does not answer")
    b.signal(signal.SIGCONT)
    b.doctor("", "overloaded: b (10.0.0.2:7946): It stalled for more than 500ms")
    a.lines += b.lines


@case_without_hashicorp
def clock_jumps(a, _):
    [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    write("clock", "+0")
    a.start(f"LD_PRELOAD={library} FAKETIME_TIMESTAMP_FILE=clock FAKETIME_NO_CACHE=1 DONT_FAKE_MONOTONIC=1")
    run("echo -3600 >clock.new && mv clock.new clock")
    a.doctor("", "clock-jump: a (10.0.0.1:7946): Its system clock jumped by -3600s")


@case_without_hashicorp
def peer_has_booted_in_1970(a, b):
    [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    b.start(f"LD_PRELOAD={library} FAKETIME='@1970-01-02 12:00:00' DONT_FAKE_MONOTONIC=1")
    a.start()
    a.run("./serf join 10.0.0.2")
    for host in [a, b]:
        until("the comparison of the clocks", lambda: "wrong-clock" in host.run("./serf doctor || true"))

    a.doctor("", "wrong-clock: b (10.0.0.2:7946): Its system clock differs by -")
    b.doctor("", "wrong-clock: a (10.0.0.1:7946): Its system clock shows 20")
    a.lines += b.lines


@case_without_hashicorp
def nothing_answers(a, b):
    a.doctor("", "no-agent: 127.0.0.1:7373")
    a.start()
    a.doctor("10.0.0", "invalid-address: 10.0.0")
    a.doctor("10.0.0.2", "unreachable: 10.0.0.2:7946: Its machine refuses")
    b.firewall("drop")
    a.doctor("10.0.0.2", "unreachable: 10.0.0.2:7946: It answers neither")


def run_case(test, peer):
    a, b = Host("a", "./serf"), Host("b", peer)
    title = test.__name__ + (" (HashiCorp's agent as peer)" if peer == HASHICORP else "")
    try:
        a.connect(b, "10.0.0")
        test(a, b)
        return "\n    ".join([f"ok: {title}", *(dict.fromkeys(a.lines) if peer != HASHICORP else [])])
    except (AssertionError, subprocess.SubprocessError) as error:
        return f"FAILED: {title}: {error} {getattr(error, 'stdout', '')}{getattr(error, 'stderr', '')}"
    finally:
        for process in a.processes + b.processes:
            process.kill()


def main(serf):
    run("mount -t tmpfs none /run")
    os.symlink(serf, "serf")
    if not os.path.exists(HASHICORP):
        print(f"skipped: the cases with {HASHICORP}, which is not installed")
    with ThreadPoolExecutor(4) as pool:
        results = list(pool.map(run_case, *zip(*CASES)))
    print(*results, sep="\n")
    sys.exit(any(result.startswith("FAILED") for result in results))


if __name__ == "__main__":
    sys.exit(isolate(main, "PATH/TO/serf", ["ip", "nft", "faketime"]))
