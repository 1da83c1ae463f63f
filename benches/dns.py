#!/usr/bin/env python3
"""Measures the CPU time that an agent spends on one DNS answer over UDP: in its own code + in the kernel.

Usage: benches/dns.py PATH/TO/serf [MEMBERS]      needs dnsperf, dig, and msgpack from PyPI
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "tests/conformance"))
from lib import gossip

HOST = "127.0.78.1"
QUERIES = [
    "member-7.node.serf A",
    "r7.rack.serf A",
    "_http._tcp.r7.rack.serf SRV",
    "web.role.serf A",
    "web.role.west.region.serf A",
    "nearest.web.role.serf A",
    "_http._tcp.web.role.serf SRV",
    "missing.role.serf A",
]


def member(n):
    """All members have one role. Half of them share a region, and ten a rack."""
    tags = {"role": "web", "port": "8080", "region": ["west", "east"][n % 2], "rack": f"r{n // 10}"}
    return gossip.node_state(f"member-{n}", f"127.100.{n // 250}.{n % 250 + 1}", 17946, tags=tags)


def run(command):
    return subprocess.run(command.split(), text=True, capture_output=True, check=True).stdout


def records(query, option):
    return re.search(r"ANSWER: (\d+)", run(f"dig @{HOST} -p 8600 +ignore {option} {query}"))[1]


def microseconds(agent, query, option):
    def ticks():
        return [int(field) for field in Path(f"/proc/{agent.pid}/stat").read_text().split()[13:15]]

    with tempfile.NamedTemporaryFile("w") as file:
        print(query, file=file, flush=True)
        before = ticks()
        report = run(f"dnsperf -s {HOST} -p 8600 -l 3 -q 16 -d {file.name} {option}")
    tick = 1e6 / os.sysconf("SC_CLK_TCK") / int(re.search(r"Queries completed: +(\d+)", report)[1])
    return " + ".join(f"{(end - start) * tick:4.1f}" for start, end in zip(before, ticks()))


def main(serf, members="1000"):
    with tempfile.NamedTemporaryFile("w") as config:
        # The members do not exist, so probes would remove them.
        json.dump({"gossip": {"probe_interval": "1h", "retransmit_mult": 1}}, config)
        config.flush()
        flags = f"-bind={HOST}:17946 -rpc-addr={HOST}:17373 -dns-addr={HOST} -config-file={config.name}"
        agent = subprocess.Popen([serf, "agent", *flags.split()], stdout=subprocess.DEVNULL)
        try:
            while socket.socket().connect_ex((HOST, 17373)) and agent.poll() is None:
                time.sleep(0.05)
            gossip.push_pull(HOST, 17946, map(member, range(int(members))))
            print(f"{members + ' members':30} {'512 bytes':>29} {'4096 bytes':>29} {'TCP':>13}")
            for query in QUERIES:
                cells = [f"{microseconds(agent, query, edns):>13} µs {records(query, size):>4} records"
                         for edns, size in [("", "+noedns"), ("-e", "+bufsize=4096")]]
                print(f"{query:30}", *cells, f"{records(query, '+tcp'):>5} records", flush=True)
        finally:
            agent.kill()


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if len(sys.argv) in (2, 3) else __doc__)
