#!/usr/bin/env python3
"""Measures what a change of a service costs an agent whose template names many other services.

    benches/templates.py PROGRAM... [--names 1000] [--changes 40]

One agent has two instances of each service. A second agent follows it, without a template, with a template of its own, or with
`serf render`. The template calls `services` once for each name. The table has the second agent's processor time for one change.
"""

import argparse
import http.client
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path

from local_agent import HOST, LocalAgent, free_port, until
from registrations import request

# In seconds. It is longer than the time for which an agent collects changes, so that each change is handled alone.
PAUSE = 0.2
RENDERERS = ["nothing", "the agent", "serf render"]


def processor_time(agent: LocalAgent) -> float:
    """In seconds. This is how Linux numbers the clock of another process."""
    return time.clock_gettime((~agent.pid << 3) | 2)


def start(agent: LocalAgent) -> None:
    agent.start()
    until(f"the start of {agent.name}", lambda: "agent running" in agent.read("log"))


def await_rest(agent: LocalAgent) -> None:
    def is_idle() -> bool:
        before = processor_time(agent)
        time.sleep(1)
        return processor_time(agent) - before < 0.01

    until(f"the rest of {agent.name}", is_idle)


def measure(owner: LocalAgent, renderer: str, names: int, changes: int) -> float:
    """Returns the milliseconds for one change."""
    settings: dict[str, object] = {"start_join": [f"{HOST}:{owner.gossip[1]}"], "log_level": "warn"}
    if renderer == "the agent":
        settings["templates"] = [{"from": "../servers.j2", "to": "servers"}]
    agent = LocalAgent(owner.program, owner.directory.with_name(renderer.replace(" ", "-")), settings)
    command = None

    try:
        start(agent)
        until("the services", lambda: f"svc-{names - 1}" in agent.command("services"))
        if renderer == "serf render":
            arguments = [agent.program, "render", "../servers.j2", "-to=servers", f"-rpc-addr={agent.rpc_addr}"]
            command = subprocess.Popen(arguments, cwd=agent.directory, stdout=subprocess.DEVNULL)
        if renderer != "nothing":
            until("the file", lambda: agent.read("servers").count("\n"), 2 * names)
        await_rest(agent)

        api = http.client.HTTPConnection(str(owner.settings["consul_addr"]))
        before = processor_time(agent)
        for port in range(1, changes + 1):
            request(api, "PUT", "/v1/agent/service/register", {"Name": "other", "Port": port})
            time.sleep(PAUSE)
        await_rest(agent)
        return (processor_time(agent) - before) / changes * 1000
    finally:
        if command:
            command.kill()
        agent.kill()


def run(program: str, names: int, changes: int) -> list[float]:
    services = [{"id": f"s{number}", "name": f"svc-{number // 2}", "port": 1000 + number} for number in range(2 * names)]
    loops = [f"{{% for s in services({json.dumps(f'svc-{number}')}) %}}\n{{{{ s.endpoint }}}}\n{{% endfor %}}\n" for number in range(names)]

    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "servers.j2").write_text("".join(loops))
        settings: dict[str, object] = {"services": services, "consul_addr": f"{HOST}:{free_port()}", "log_level": "warn"}
        owner = LocalAgent(program, Path(directory, "owner"), settings)
        try:
            start(owner)
            return [measure(owner, renderer, names, changes) for renderer in RENDERERS]
        finally:
            owner.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="+", type=os.path.abspath)
    parser.add_argument("--names", type=int, default=1000, help="the number of services in the template")
    parser.add_argument("--changes", type=int, default=40)
    options = parser.parse_args()

    print("| program | no template, ms | the agent's template, ms | `serf render`, ms |")
    print("|---|---:|---:|---:|")
    for program in options.programs:
        alone, *others = run(program, options.names, options.changes)
        cells = " | ".join(f"{cost:.1f} ({cost / alone:.1f} times)" for cost in others)
        print(f"| {program} | {alone:.1f} | {cells} |", flush=True)


if __name__ == "__main__":
    main()
