#!/usr/bin/env python3
"""Measures what it costs an idle agent to watch the ports of its checks. It stays on the loopback interface.

    benches/idle_checks.py PROGRAM...

Each agent is alone in its cluster, and all run at the same time. Each `tcp` check has a listening port of its own. With
an interval of an hour no attempt falls into the measurement, so only the watch remains. For comparison, add a PROGRAM
that doesn't watch ports.

Wake-ups are voluntary context switches of all threads. The processor time is that of the whole agent.
"""

import argparse
import functools
import os
import socket
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from local_agent import HOST, LocalAgent, until
from service_changes import is_running

# The seconds after a start until the agent has nothing left to do.
SETTLE_TIME = 25.0


class Case(NamedTuple):
    checks: int
    every: str


CASES = [Case(0, "-"), Case(10, "5s"), Case(10, "1h"), Case(500, "1h")]


class Usage(NamedTuple):
    wake_ups: int
    cpu_seconds: float


def usage(agent: LocalAgent) -> Usage:
    lines = [line for status in Path(f"/proc/{agent.pid}/task").glob("*/status") for line in status.read_text().splitlines()]
    wake_ups = sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))
    # This is the clock of clock_getcpuclockid(3). The times in /proc count only in steps of 10 ms.
    return Usage(wake_ups, time.clock_gettime(~agent.pid << 3 | 2))


def passing(agent: LocalAgent) -> int:
    return agent.command("services", "web").split().count("passing")


def start(agent: LocalAgent, case: Case, ports: list[int]) -> None:
    agent.settings["services"] = [
        {"name": "web", "id": f"web-{port}", "port": port, "checks": [{"tcp": f"{HOST}:{port}", "every": case.every}]}
        for port in ports[: case.checks]
    ]
    agent.start()
    until(f"the start of {agent.name}", functools.partial(is_running, agent))
    if case.checks:
        until(f"the checks of {agent.name}", functools.partial(passing, agent), case.checks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", metavar="PROGRAM", nargs="+", type=os.path.abspath)
    parser.add_argument("--seconds", type=int, default=60, help="length of the measurement (default: 60)")
    arguments = parser.parse_args()
    if arguments.seconds < 1:
        parser.error(f"--seconds is {arguments.seconds}: use 1 or more")

    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        # Nothing accepts the connections of the checks, so they stay in the backlog.
        count = max(case.checks for case in CASES)
        listeners = [stack.enter_context(socket.create_server((HOST, 0), backlog=socket.SOMAXCONN)) for _ in range(count)]
        ports = [listener.getsockname()[1] for listener in listeners]

        agents: dict[LocalAgent, Case] = {}
        for case in CASES:
            for program in arguments.programs:
                agent = LocalAgent(program, directory / f"agent-{len(agents)}", {})
                stack.callback(agent.kill)
                start(agent, case, ports)
                agents[agent] = case

        time.sleep(SETTLE_TIME)
        before = {agent: usage(agent) for agent in agents}
        time.sleep(arguments.seconds)

        print(f"{'checks':>6}{'every':>7}{'wake-ups/s':>12}{'of a core':>11}  program")
        for agent, case in agents.items():
            after = usage(agent)
            wake_ups = (after.wake_ups - before[agent].wake_ups) / arguments.seconds
            share = (after.cpu_seconds - before[agent].cpu_seconds) / arguments.seconds
            print(f"{case.checks:6}{case.every:>7}{wake_ups:12.2f}{share:11.3%}  {agent.program}")


if __name__ == "__main__":
    main()
