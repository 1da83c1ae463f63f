#!/usr/bin/env python3
"""Renames, full disks, stops and restarts, with the Docker and the Podman on the path. See ../README.md."""

import json
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path

from containers import Watcher, always_passing, await_status, instances, outlast_ttl
from harness import TIMEOUT, get, isolate, run, start, until
from testbed.agents import BridgedAgent
from testbed.engines import Docker, Podman, private_system

SHOP = "-p 8080 -l SERVICE_NAME=shop"


def states(agent):
    return {name.removesuffix(":8080"): (it["status"], it["weight"]) for name, it in instances(agent).items()}


def await_states(agent, wanted):
    until("the instances", lambda: states(agent), wanted)


def start_shop(watcher, name):
    watcher.engine.run(name, SHOP)
    await_status(watcher.agent, f"{name}:8080", "passing")


def remove_all(watcher):
    # The service of a container that has just ended may vanish meanwhile.
    for name in instances(watcher.agent):
        watcher.agent.attempt(f"drain -service={name} off")
        watcher.agent.attempt(f"services weight {name} reset")
    for name in watcher.engine.command("ps -q").split():
        watcher.engine.command(f"kill {name}")
    watcher.engine.command(f"rm -f {' '.join(watcher.engine.command('ps -aq').split())}")
    await_states(watcher.agent, {})


@contextmanager
def stopped(watcher):
    watcher.process.terminate()
    watcher.process.wait(TIMEOUT)
    yield
    watcher.start()


@contextmanager
def never_available(agent, name):
    """Fails if the agent has ever listed the instance as available, however briefly."""
    log = Path("changes.log")
    log.write_text("")
    watch = start("changes", f"{agent.program} services watch shop -format=json -rpc-addr={agent.rpc_address}")
    until("the watch", lambda: "synced" in log.read_text())
    yield

    def changes():
        found = [json.loads(line).get("instance") or {} for line in log.read_text().splitlines()]
        return [it for it in found if it.get("id") == f"{name}:8080"]

    until("the last change", lambda: [it["status"] for it in changes()][-1:], ["drained"])
    watch.kill()
    assert not any(it["available"] for it in changes()), changes()


def drain_and_weight_follow_a_rename(watcher):
    agent, engine = watcher.agent, watcher.engine
    start_shop(watcher, "shop")
    agent.command("drain -service=shop:8080 -reason='new version' on")
    agent.command("services weight shop:8080 7")

    with never_available(agent, "old"):
        engine.command("rename shop old")
        await_states(agent, {"old": ("drained", 7)})
        engine.run("shop", SHOP)
        await_states(agent, {"old": ("drained", 7), "shop": ("passing", 1)})
    assert "new version" in agent.attempt("checks").stdout

    # The watcher sees only the result: each name belongs to the other container.
    with stopped(watcher):
        for names in "shop spare", "old shop", "spare old":
            engine.command(f"rename {names}")
    await_states(agent, {"shop": ("drained", 7), "old": ("passing", 1)})

    agent.command("drain -service=shop:8080 off")
    agent.command("services weight shop:8080 0")
    engine.command("pause shop")
    engine.command("rename shop paused")
    until("the new ID", lambda: states(agent).keys(), {"paused", "old"})
    engine.command("unpause paused")
    await_states(agent, {"paused": ("drained", 0), "old": ("passing", 1)})
    agent.command("services weight paused:8080 reset")
    await_status(agent, "paused:8080", "passing")

    remove_all(watcher)
    print(f"ok: {watcher.name}: a drain and a weight follow a rename, also of a paused container and without the watcher")


def full_disk_takes_no_container_out(watcher):
    agent, engine = watcher.agent, watcher.engine
    start_shop(watcher, "shop")

    def await_current_port():
        port = int(engine.command("port shop 8080").split()[0].split(":")[1])
        until("the port", lambda: [(it["status"], it["port"]) for it in instances(agent).values()], [("passing", port)])

    # A full disk may still have room in the last block of the log of changes, which a restart merges away.
    agent.stop()
    agent.start()
    await_current_port()
    run(f"cat /dev/zero > {agent.name}/data/filler; true")
    engine.command("restart -t 0 shop")
    await_current_port()
    until("the problem", lambda: "cannot store its services" in agent.attempt("doctor").stdout)

    # The file still has the old port.
    agent.stop()
    agent.start()
    await_current_port()

    run(f"rm {agent.name}/data/filler")
    remove_all(watcher)
    print(f"ok: {watcher.name}: a container restarts on a full disk, and keeps its port after a crash of the agent")


def disk_that_hangs_takes_no_container_out(watcher):
    """Each request that waits for the disk holds the watcher up for 10 s, so it needs a longer `-ttl`."""
    agent, engine, ttl = watcher.agent, watcher.engine, 18
    with stopped(watcher):
        patient = start("patient", f"{watcher.command} -ttl={ttl}s")
        start_shop(watcher, "shop")
        agent.command(f"services register -name=web -id=clock -port=1 -ttl={ttl + 2}s")

        syncs = "fsync,fdatasync"
        tracer = start("strace", f"strace -f -p {agent.process.pid} -e trace={syncs} -e inject={syncs}:delay_enter=100s")
        until("strace", lambda: "attached" in Path("strace.log").read_text())
        with always_passing(agent, 1):
            engine.run("blocked", SHOP)
            agent.command("services pass clock")
            await_status(agent, "clock", "failing")

        tracer.kill()
        await_status(agent, "blocked:8080", "passing")
        patient.kill()

    agent.command("services deregister clock")
    remove_all(watcher)
    print(f"ok: {watcher.name}: a registration that waits for the disk takes no other container out")


def stop_takes_container_out_at_once(watcher):
    agent, engine = watcher.agent, watcher.engine
    engine.run("shop", f"{SHOP} --stop-timeout {2 * TIMEOUT}")
    await_status(agent, "shop:8080", "passing")

    stop = start("stop", f"env {engine.client()} stop shop")
    await_status(agent, "shop:8080", "failing")
    get(f"http://{agent.ip}:{instances(agent)['shop:8080']['port']}/cgi-bin/finish")
    assert stop.wait(TIMEOUT) == 0

    remove_all(watcher)
    print(f"ok: {watcher.name}: a container that stops is out before it ends")


def restart_of_docker_keeps_healthy_container(watcher):
    """Each attempt of the check but the first one hangs, so that the health stays as the restart leaves it."""
    agent, engine = watcher.agent, watcher.engine
    check = "--health-cmd 'if [ -e /checked ]; then sleep 1000; fi; touch /checked' --health-interval 1s --health-timeout 1h"
    engine.run("shop", f"{SHOP} {check}")
    await_status(agent, "shop:8080", "passing")

    with always_passing(agent, 1):
        engine.stop()
        engine.start()
        watcher.await_line("connected to the engine")
        outlast_ttl(agent)

    health = json.loads(engine.command("inspect shop"))[0]["State"]["Health"]["Status"]
    remove_all(watcher)
    print(f"ok: docker: a healthy container stays in service after a restart of Docker, which calls it {health}")


def test(program):
    print(run("dockerd --version; podman --version"), end="")
    with private_system() as group, ExitStack() as cleanup:
        run("ip link add switch type bridge && ip address add 10.0.0.100/24 dev switch && ip link set switch up")
        watchers = []
        for number, kind in enumerate((Docker, Podman), 1):
            agent = BridgedAgent(program, number, {"data_dir": "data", "http_addr": "0.0.0.0:7374"})
            run(f"mkdir {agent.name}/data && mount -t tmpfs -o size=2m,mode=700 none {agent.name}/data")
            agent.start()
            engine = kind(agent.name, group)
            engine.start()
            cleanup.callback(engine.kill_all)
            engine.load_image()
            watchers.append(Watcher(kind.__name__.lower(), agent, engine))

        docker, _ = watchers
        for watcher in watchers:
            drain_and_weight_follow_a_rename(watcher)
            stop_takes_container_out_at_once(watcher)
        full_disk_takes_no_container_out(docker)
        disk_that_hangs_takes_no_container_out(docker)
        restart_of_docker_keeps_healthy_container(docker)


if __name__ == "__main__":
    sys.exit(isolate(test, "PROGRAM", ["busybox", "ip", "nsenter", "strace"], ["docker", "dockerd", "podman"]))
