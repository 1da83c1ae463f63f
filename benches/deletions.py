#!/usr/bin/env python3
"""Measures the memory and the files of real agents that write and delete millions of unique keys.

    benches/deletions.py PROGRAM [--keys N]

Four agents on the loopback interface have data directories, and a `deletion_retention` of 2 s. The fourth stores some keys,
and is killed. The others delete most of those. Then they write and delete N keys, a third of each round on each agent.
An import that is rejected because the budget for deletions is full is counted, and repeated.

The fourth agent then returns. The benchmark exits with 1 unless no deleted key returns, all agents list exactly the keys
that stay, and the fourth has moved its deleted keys to a file.

A cluster forgets deletions only above half of their budget. A run that stays below that uses `serf kv forget`, and prints so.
"""

import argparse
import contextlib
import json
import os
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from local_agent import HOST, TIMEOUT, LocalAgent, until

SETTINGS: dict[str, object] = {"data_dir": "data", "deletion_retention": "2s"}
ROUND_KEYS = 10_000
REPORTS = 10
# The fourth agent has both sets when it is killed.
STAYING = {f"stays/{number}": f"value {number}" for number in range(5)}
OLD = {f"old/{number}": f"value {number}" for number in range(1000)}
# The fourth agent writes this key after its return.
MARKER = "returned"
# A part of the error of a write while the budget for deletions is full.
BUDGET_FULL = "too many deleted keys"
# The pause before a rejected import is repeated, in seconds.
RETRY_PAUSE = 0.2
MEBIBYTE = 1024 * 1024


def kv(agent: LocalAgent, *arguments: str, text: str = "") -> subprocess.CompletedProcess[str]:
    """Runs `serf kv` with this standard input. The command may fail."""
    command = [agent.program, "kv", f"-rpc-addr={agent.rpc_addr}", *arguments]
    return subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT, check=False)


def parse_values(document: str) -> dict[str, str]:
    return {value["key"]: value["value"] for value in json.loads(document)["values"]}


def list_values(agent: LocalAgent) -> dict[str, str]:
    return parse_values(agent.command("kv", "list", "-format=json"))


def status(agent: LocalAgent) -> dict[str, Any]:
    """The document of `serf kv status`. Empty if the agent is not reachable."""
    document: dict[str, Any] = json.loads(kv(agent, "status", "-format=json").stdout or "{}")
    return document


def is_confirmed(agent: LocalAgent) -> bool:
    return "agent running" in agent.read("log") and bool(status(agent).get("confirmed"))


def count_alive(agent: LocalAgent) -> int:
    return len(agent.command("members", "-status=alive").splitlines())


def start(agent: LocalAgent) -> None:
    agent.start()
    until(f"confirmed values at {agent.name}", partial(is_confirmed, agent))


def import_values(agent: LocalAgent, values: dict[str, str], copies: int = 1) -> int:
    """Returns how often the import was rejected because the budget for deletions was full."""
    document = json.dumps({"values": [{"key": key, "value": value} for key, value in values.items()]})
    deadline = time.monotonic() + TIMEOUT
    rejections = 0

    while (result := kv(agent, "import", f"-copies={copies}", "-", text=document)).returncode:
        if BUDGET_FULL not in result.stderr or time.monotonic() > deadline:
            raise SystemExit(f"the import at {agent.name} has failed: {result.stderr}{kv(agent, 'status').stdout}")
        rejections += 1
        time.sleep(RETRY_PAUSE)
    return rejections


def write_and_delete(agent: LocalAgent, numbers: range) -> int:
    """Returns the number of rejected imports."""
    if not numbers:
        return 0

    prefix = f"jobs/{agent.name}/"
    rejections = import_values(agent, {f"{prefix}{number:010}": "done" for number in numbers})
    agent.command("kv", "delete", "-prefix", prefix)
    return rejections


def resident_bytes(agent: LocalAgent) -> int:
    pages = int(Path(f"/proc/{agent.pid}/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE")


def stored_bytes(agent: LocalAgent) -> int:
    size = 0
    for path in (agent.directory / "data").rglob("*"):
        # The agent renames its temporary files.
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size
    return size


def measure(writers: list[LocalAgent], keys: int) -> None:
    print(f"{'keys':>10} {'seconds':>8} {'rejected':>8}   {'resident MiB of each':>23}   {'data MiB of each':>23}", flush=True)
    began = time.monotonic()
    done = 0
    rejections = 0

    with ThreadPoolExecutor(len(writers)) as pool:
        for report in range(1, REPORTS + 1):
            goal = keys * report // REPORTS
            while done < goal:
                numbers = range(done, min(done + ROUND_KEYS, goal))
                shares = [numbers[index :: len(writers)] for index in range(len(writers))]
                rejections += sum(pool.map(write_and_delete, writers, shares))
                done = numbers.stop

            memory = " ".join(f"{resident_bytes(agent) / MEBIBYTE:7.1f}" for agent in writers)
            files = " ".join(f"{stored_bytes(agent) / MEBIBYTE:7.1f}" for agent in writers)
            print(f"{done:10,} {time.monotonic() - began:8.1f} {rejections:8}   {memory}   {files}", flush=True)


def has_forgotten(agent: LocalAgent, date: datetime) -> bool:
    forgotten_until = status(agent).get("forgotten_until")
    return forgotten_until is not None and datetime.fromisoformat(forgotten_until) > date


def await_forgetting(writers: list[LocalAgent], date: datetime) -> None:
    """Waits until the deletions up to this date are forgotten, so that none of them can suppress an old key."""

    def forget() -> str:
        result = kv(writers[0], "forget")
        return "forgotten" if has_forgotten(writers[0], date) else result.stdout + result.stderr

    if not any(has_forgotten(agent, date) for agent in writers):
        print("the cluster has not forgotten the old keys by itself: running `serf kv forget`", flush=True)
        until("`serf kv forget`", forget, "forgotten", RETRY_PAUSE)

    for agent in writers:
        until(f"forgotten deletions at {agent.name}", partial(has_forgotten, agent, date))


def await_watched(agent: LocalAgent, key: str) -> None:
    until(f"{key} in the watch of {agent.name}", lambda: f"put\t{key}\t" in agent.read("watch"))


def start_watch(stack: contextlib.ExitStack, agent: LocalAgent) -> None:
    """Records the agent's values and their changes in its file `watch`."""
    with (agent.directory / "watch").open("w") as output:
        command = [agent.program, "kv", "watch", f"-rpc-addr={agent.rpc_addr}"]
        process = stack.enter_context(subprocess.Popen(command, stdout=output))
    stack.callback(process.kill)
    await_watched(agent, max(STAYING))


def check_return(stack: contextlib.ExitStack, writers: list[LocalAgent], absent: LocalAgent) -> None:
    agents = [*writers, absent]
    for agent in writers:
        until(f"the values at {agent.name} before the return", partial(list_values, agent), STAYING)
        start_watch(stack, agent)

    began = time.monotonic()
    start(absent)
    until(f"the members of {absent.name}", partial(count_alive, absent), len(agents))

    # The copies of this write show that the peers accept values from the agent again.
    absent.command("kv", "put", f"-copies={len(agents)}", MARKER, "yes")
    wanted = {**STAYING, MARKER: "yes"}
    for agent in agents:
        until(f"the values at {agent.name}", partial(list_values, agent), wanted)
    print(f"ok: all agents list exactly the {len(wanted)} keys that stay, {time.monotonic() - began:.1f} s after the return")

    for agent in writers:
        await_watched(agent, MARKER)
        watched = {line.split("\t")[1] for line in agent.read("watch").splitlines() if line.startswith("put\t")}
        if revived := sorted(watched - wanted.keys()):
            raise SystemExit(f"{len(revived)} deleted keys have returned at {agent.name}, such as {revived[0]}")
    print("ok: no watch has shown a deleted key")

    until(f"the dropped values of {absent.name}", partial(read_dropped_values, absent), OLD)
    print(f"ok: {absent.name} has moved its {len(OLD)} deleted keys to a file")


def read_dropped_values(agent: LocalAgent) -> dict[str, str]:
    dropped: dict[str, str] = {}
    for path in (agent.directory / "data").glob("dropped-values-*.json"):
        dropped |= parse_values(path.read_text())
    return dropped


def start_cluster(stack: contextlib.ExitStack, program: str) -> list[LocalAgent]:
    directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    agents: list[LocalAgent] = []
    for number in range(1, 5):
        seeds = [f"{HOST}:{seed.gossip[1]}" for seed in agents]
        agent = LocalAgent(program, directory / f"agent-{number}", {**SETTINGS, "retry_join": seeds})
        stack.callback(agent.kill)
        start(agent)
        agents.append(agent)

    for agent in agents:
        until(f"the members of {agent.name}", partial(count_alive, agent), len(agents))
    return agents


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("program", metavar="PROGRAM", type=os.path.abspath)
    parser.add_argument("--keys", metavar="N", type=int, default=5_000_000, help="keys to write and delete (default: 5000000)")
    options = parser.parse_args()
    if options.keys < REPORTS:
        parser.error(f"--keys must be at least {REPORTS}")

    with contextlib.ExitStack() as stack:
        *writers, absent = agents = start_cluster(stack, options.program)
        import_values(absent, STAYING | OLD, copies=len(agents))
        until(f"the cluster ID at {absent.name}", lambda: status(absent).get("cluster") is not None)
        absent.kill()

        writers[0].command("kv", "delete", "-prefix", "old/")
        deleted_at = datetime.now(UTC)
        measure(writers, options.keys)

        await_forgetting(writers, deleted_at)
        check_return(stack, writers, absent)


if __name__ == "__main__":
    main()
