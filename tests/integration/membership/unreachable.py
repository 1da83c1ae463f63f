#!/usr/bin/env python3
"""A silent host leaves DNS, and a paused agent does not. HashiCorp's agents see nothing of it. See ../README.md."""

import json
import signal
import subprocess
import sys
import time
from pathlib import Path

from harness import HASHICORP, isolate, run, start, statuses, until, write

OWN = [1, 2, 3]
THEIRS = [4, 5]
ALL = {*OWN, *THEIRS}
DROP = "chain {0} {{ type filter hook {0} priority 0; policy drop; }};"
# Suspicions outlast the test, so only the first verdict can remove a member.
CONFIG = {"dns_addr": "0.0.0.0:8600", "gossip": {"suspicion_mult": 100}}


def start_agent(serf: str, number: int) -> "subprocess.Popen[bytes]":
    name = f"n{number}"
    run(f"ip netns add {name} && ip link add {name} type veth peer name eth0 netns {name}")
    run(f"ip link set {name} master switch up && ip -n {name} address add 10.0.0.{number}/24 dev eth0")
    run(f"ip -n {name} link set eth0 up && ip -n {name} link set lo up")

    program = f"{serf} agent -config-file=config.json" if number in OWN else f"{HASHICORP} agent"
    flags = f"-node={name} -bind=10.0.0.{number} -rpc-addr=0.0.0.0:7373 -tag role=web"
    handler = f"-event-handler='member-failed,member-update,member-leave=echo {name} $SERF_EVENT >>handled'"
    return start(name, f"ip netns exec {name} {program} {flags} {handler} -retry-join=10.0.0.1 -retry-interval=1s")


def in_dns(server: int) -> set[int]:
    addresses = run(f"dig +short +time=1 +tries=1 -p 8600 @10.0.0.{server} web.role.serf").split()
    return {int(address.rpartition(".")[2]) for address in addresses}


def await_dns(what: str, wanted: set[int]) -> None:
    for server in wanted.intersection(OWN):
        until(f"{what}, at n{server}", lambda: in_dns(server), wanted)  # noqa: B023


def check_outage(serf: str, victim: int) -> None:
    run(f"ip netns exec n{victim} nft 'table ip cut {{ {DROP.format('input')} {DROP.format('output')} }}'")
    await_dns(f"n{victim} is cut off", ALL - {victim})
    assert statuses(serf, "-rpc-addr=10.0.0.1:7373")[f"n{victim}"] == "alive"

    run(f"ip netns exec n{victim} nft delete table ip cut")
    await_dns(f"n{victim} is back", ALL)
    assert f"member 'n{victim}' is unreachable: silent, reported by n" in Path("n1.log").read_text()


def check_pause(agent: "subprocess.Popen[bytes]") -> None:
    agent.send_signal(signal.SIGSTOP)
    end = time.monotonic() + 2
    while time.monotonic() < end:
        assert in_dns(1) == ALL
    agent.send_signal(signal.SIGCONT)


def test(serf: str) -> None:
    run("mount -t tmpfs none /run && ip link add switch up type bridge && ip address add 10.0.0.254/24 dev switch")
    write("config.json", json.dumps(CONFIG))
    agents = {number: start_agent(serf, number) for number in sorted(ALL)}
    await_dns("the start", ALL)

    check_outage(serf, OWN[1])
    check_outage(serf, THEIRS[0])
    for number in THEIRS:
        lines = Path(f"n{number}.log").read_text().splitlines()
        unexpected = [line for line in lines if "decode" in line or "not supported" in line or "unknown" in line]
        assert not unexpected, unexpected
        listed = json.loads(run(f"{HASHICORP} members -format=json -rpc-addr=10.0.0.{number}:7373"))["members"]
        assert [member["tags"] for member in listed] == [{"role": "web"}] * len(ALL), listed
    assert not Path("handled").exists(), Path("handled").read_text()

    check_pause(agents[OWN[2]])
    check_pause(agents[THEIRS[1]])

    # HashiCorp's agent must accept a dead message with the key for its evidence.
    agents[OWN[2]].kill()
    until("the failure", lambda: statuses(serf, "-rpc-addr=10.0.0.4:7373")["n3"], "failed")
    print("ok")


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["dig", "ip", "nft"], [HASHICORP]))
