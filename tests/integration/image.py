#!/usr/bin/env python3
"""Runs the container image in a cluster with HashiCorp's agent. See README.md."""

import json
import os
import shutil
import sys
from contextlib import ExitStack

from harness import HASHICORP, UNAVAILABLE, run, statuses, until

IMAGE = "localhost/serfdom"
NAME = f"serf-image-{os.getpid()}"


def mounts(program, path):
    """Options that add a program of this machine and its libraries to a container."""
    libraries = run(f"ldd {program} | grep -o '/[^ ]*'").split()
    return f"-v {program}:{path}:ro " + " ".join(f"-v {library}:{library}:ro" for library in libraries)


def inspect(name):
    return json.loads(run(f"docker inspect {name}"))[0]


def test(archive, cleanup):
    def container(name, options, command=""):
        cleanup.callback(run, f"docker rm -f {NAME}-{name}")
        run(f"docker run -d --name {NAME}-{name} --network {NAME} --read-only --cap-drop ALL {options} {IMAGE} {command}")
        return f"docker exec {NAME}-{name} serf"

    run(f"docker load -i {archive} && docker network create --internal {NAME} && docker volume create {NAME}")
    cleanup.callback(run, f"docker network rm {NAME} && docker volume rm {NAME}")
    *others, program = sorted(map(int, run(f"docker history --human=false --format '{{{{.Size}}}}' {IMAGE}").split()))
    print(f"the image has {(program + sum(others)) / 1e6:.2f} MB")
    # The image holds almost nothing besides the program.
    assert sum(others) < 100e3

    print("the environment configures the agent and its health check")
    key = run(f"docker run --rm {IMAGE} keygen").strip()
    peer = container("peer", mounts(HASHICORP, "/bin/serf"), f"agent -node=peer -iface=eth0 -encrypt={key}")
    container("web", f"--health-interval=1s -v {NAME}:/var/lib/serf -e SERF_SNAPSHOT_PATH=/var/lib/serf/snapshot"
              f" -e SERF_NODE_NAME=web -e SERF_TAGS=role=web -e SERF_ENCRYPT_KEY={key} -e SERF_RETRY_JOIN={NAME}-peer"
              " -e SERF_RETRY_INTERVAL=1s -e SERF_RPC_ADDR=127.0.0.1:7000 -e SERF_RPC_AUTH=0123456789abcdef")
    until("the join", lambda: statuses(peer, "-tag role=web"), {"web": "alive"})
    until("the health check", lambda: inspect(f"{NAME}-web")["State"]["Health"]["Status"], "healthy")

    print("docker stop makes the agent leave")
    run(f"docker stop {NAME}-web")
    assert inspect(f"{NAME}-web")["State"]["ExitCode"] == 0
    until("the leave", lambda: statuses(peer)["web"], "left")

    print("the agent reaps orphans, and hides its key from scripts")
    serf = container("shell", mounts("/bin/sh", "/bin/sh") + f" -e SERF_ENCRYPT_KEY={key}"
                     " -e 'SERF_EVENT_HANDLERS=query=echo $SERF_ENCRYPT_KEY; serf members &'")
    until("the event handler", lambda: "alive" in run(f"{serf} query -early orphan"), True)
    assert key not in run(f"{serf} query -early orphan")
    until("the children", lambda: run(f"pgrep -P {inspect(f'{NAME}-shell')['State']['Pid']} || true"), "")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: tests/integration/image.py PATH/TO/serfdom-image-amd64.tar.gz")
    if not all(map(shutil.which, ["docker", HASHICORP])):
        print("skipped: the test needs Docker and HashiCorp's agent")
        sys.exit(UNAVAILABLE)
    with ExitStack() as stack:
        test(sys.argv[1], stack)
