#!/usr/bin/env python3
"""Compares the advertised address and the lookup of names with those of HashiCorp's agent. See ../README.md."""

import json
import sys

from harness import HASHICORP, isolate, run, start, until, write

# An address of the interface with the default route. A second interface has Docker's address.
ADDRESSES = ["198.19.249.5/24", "192.88.99.5/24", "100.64.0.5/10", "192.0.2.5/24", "240.0.0.5/24",
             "2002::5/64", "2001:db8::5/64", "2600::5/64"]
# The resolver's settings, the host name, and a name that leads to seed.dc1.example.test.
LOOKUPS = [
    ("search example.test", "node", "seed.dc1"),
    ("search other.test example.test", "node", "seed.dc1"),
    ("domain example.test", "node", "seed.dc1"),
    ("search empty.test example.test\noptions ndots:5", "node", "seed.dc1"),
    ("", "node.dc1.example.test", "seed"),
]


def wait_for_member(command: str) -> None:
    until(command, lambda: "alive" in run(command))


def advertised(program: str) -> str:
    agent = start("chooser", f"{program} agent -node=chooser -bind=0.0.0.0:7000 -rpc-addr=127.0.0.1:7001")
    command = f"{program} members -format=json -rpc-addr=127.0.0.1:7001"
    wait_for_member(command)
    [member] = json.loads(run(command))["members"]
    agent.kill()
    agent.wait()
    return str(member["addr"])


def compare_advertised(serf: str) -> None:
    run("ip link add eth0 type veth peer name docker0 && ip link set eth0 up && ip link set docker0 up")
    run("ip address add 172.17.0.1/16 dev docker0")
    # Neither agent takes an address of this block.
    run("ip address add 203.0.113.5/24 dev eth0 && ip route add default via 203.0.113.1")
    until("the link", lambda: "state UP" in run("ip link show eth0"))
    for address in ADDRESSES:
        run(f"ip address add {address} dev eth0 {'nodad' if ':' in address else ''}")
        ours, theirs = advertised(serf), advertised(HASHICORP)
        assert ours == theirs, f"with {address}: {ours}, but HashiCorp's agent advertises {theirs}"
        print(f"ok: {address} advertises {ours}")
        run(f"ip address delete {address} dev eth0")


def compare_lookups(serf: str) -> None:
    write("resolv.conf", "")
    run("mount --bind resolv.conf /etc/resolv.conf")
    start("dnsmasq", "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/"
          " --host-record=seed.dc1.example.test,127.0.0.2 --txt-record=seed.dc1.empty.test,none")
    until("dnsmasq", lambda: run("dig +short @127.0.0.1 seed.dc1.example.test"), "127.0.0.2\n")
    start("seed", f"{serf} agent -node=seed -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373")
    wait_for_member(f"{serf} members -rpc-addr=127.0.0.2:7373")

    for number, (settings, host_name, name) in enumerate(LOOKUPS):
        write("resolv.conf", f"nameserver 127.0.0.1\n{settings}\n")
        on_host = f"unshare --uts sh -c 'hostname {host_name} && exec \"$@\"' sh"
        for index, program in enumerate([HASHICORP, serf]):
            node, ip = f"node-{number}-{index}", f"127.0.{number + 1}.{index + 1}"
            start(node, f"{on_host} {program} agent -node={node} -bind={ip} -rpc-addr={ip}:7373 -join={name}")
            wait_for_member(f"{on_host} {program} members -name={node} -rpc-addr={name}:7373")
        print(f"ok: {name} on {host_name} with {settings!r}")


def test(serf: str) -> None:
    compare_advertised(serf)
    compare_lookups(serf)


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["ip", "dnsmasq", "dig"], [HASHICORP]))
