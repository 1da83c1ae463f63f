#!/usr/bin/env python3
"""Validates deploy/kubernetes against the schema of Kubernetes, and runs its pods in Docker. See README.md."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import kubernetes_validate
import yaml
from harness import UNAVAILABLE, run, statuses, until
from kubelet import Kubernetes, Pod

MANIFEST = Path(__file__).resolve().parents[2] / "deploy/kubernetes/serf.yaml"
# The oldest version that the guide names, and the newest that the validator has.
VERSIONS = ["1.27", "1.37"]


def validate(resources):
    for resource in resources:
        for version in VERSIONS:
            kubernetes_validate.validate(resource, version, strict=True)

    # The schema is in force: it rejects a misspelt field.
    misspelt = {**resources[0], "spec": {"publishNotReadyAdresses": True}}
    try:
        kubernetes_validate.validate(misspelt, VERSIONS[-1], strict=True)
    except kubernetes_validate.ValidationError:
        return
    raise AssertionError("the validator accepts an unknown field")


def alive(pod):
    """The address of each live member by name."""
    members = json.loads(run(f"{pod.serf} members -status=alive -format=json"))["members"]
    return {member["name"]: member["addr"].split(":")[0] for member in members}


def keys(pod):
    return json.loads(run(f"{pod.serf} keys -list -format=json"))["keys"]


def expect_cluster(pods):
    """Each pod is ready, and lists exactly these pods as alive."""
    for pod in pods:
        until(f"the members of {pod.id}", lambda pod=pod: alive(pod), {pod.name: pod.ip for pod in pods})
        until(f"the readiness of {pod.id}", lambda pod=pod: pod.passes("readinessProbe"))


def start_in_parallel(kubernetes):
    print("pods live but are not ready while DNS lists none, and then find each other")
    spec = kubernetes.stateful_set["spec"]
    assert spec["podManagementPolicy"] == "Parallel"
    pods = [Pod(kubernetes, "one", ordinal, 10 + ordinal) for ordinal in range(spec["replicas"])]
    for pod in pods:
        until("the liveness", lambda pod=pod: pod.passes("livenessProbe"))
        until("the failed lookup", lambda pod=pod: "no SRV records" in pod.log())
        assert not pod.passes("readinessProbe")

    started = time.monotonic()
    kubernetes.update_dns()
    expect_cluster(pods)
    print(f"  ready {time.monotonic() - started:.1f} s after the records")

    for pod in pods:
        assert "arning" not in pod.log(), pod.log()
    run(f"{pods[0].serf} kv put colour blue")
    return pods


def reuse_address(kubernetes, pods):
    print("a cluster with the same key takes the address and the name of a crashed pod, and does not merge")
    pods[1].delete("KILL")
    until("the failure", lambda: statuses(pods[0].serf)[pods[1].name], "failed")

    others = [Pod(kubernetes, "two", 0, 20), Pod(kubernetes, "two", 1, 11)]
    assert others[1].ip == pods[1].ip
    kubernetes.update_dns()
    expect_cluster(others)
    until("a rejected call of the first cluster", lambda: "unacceptable label" in others[1].log())
    expect_cluster([pods[0], pods[2]])

    print("the pod returns with a new address")
    pods[1] = Pod(kubernetes, "one", 1, 31)
    kubernetes.update_dns()
    expect_cluster(pods)
    expect_cluster(others)
    assert set(statuses(others[0].serf)) == {pod.name for pod in others}
    for pod in others:
        pod.delete("KILL")


def rotate_and_restart(kubernetes, pods):
    print("a rotated key and a value survive the restart of all pods, although the Secret has the old key")
    run(f"{pods[0].serf} keys -rotate")
    [key] = keys(pods[0])
    assert key != kubernetes.secrets["serf"]["key"].strip()

    assert [pod.delete() for pod in pods] == [0, 0, 0]
    # Each pod gets the former address of another, and DNS is late.
    pods[:] = [Pod(kubernetes, "one", ordinal, host) for ordinal, host in enumerate([12, 10, 31])]
    kubernetes.update_dns()
    expect_cluster(pods)
    assert keys(pods[0]) == {key: 3}
    assert run(f"{pods[2].serf} kv get colour").strip() == "blue"
    return key


def scale(kubernetes, pods, key):
    print("a pod leaves at a scale-down, and a new one joins with the updated Secret")
    assert pods[2].scale_down() == 0
    kubernetes.update_dns()
    for pod in pods[:2]:
        until("the leave", lambda pod=pod: statuses(pod.serf)[pods[2].name], "left")

    kubernetes.secrets["serf"]["key"] = key
    pods[2] = Pod(kubernetes, "one", 2, 42)
    kubernetes.update_dns()
    expect_cluster(pods)
    assert run(f"{pods[2].serf} kv get colour").strip() == "blue"


def test(resources, program, cleanup):
    kubernetes = Kubernetes(resources, program, cleanup)
    kubernetes.secrets["serf"] = {name: run(f"{program} keygen") for name in ("key", "token")}
    try:
        pods = start_in_parallel(kubernetes)
        reuse_address(kubernetes, pods)
        key = rotate_and_restart(kubernetes, pods)
        scale(kubernetes, pods, key)
    except Exception as error:
        for pod in kubernetes.pods:
            lines = [line for line in pod.log().splitlines() if "agent.ipc" not in line]
            print(f"---- {pod.id}", *lines[-20:], sep="\n")
        print(Path("dns.log").read_text()[-500:], getattr(error, "stdout", ""), getattr(error, "stderr", ""))
        raise


def main():
    if len(sys.argv) != 2 or not os.path.exists(sys.argv[1]):
        return "usage: tests/integration/kubernetes.py PATH/TO/serf"
    program = os.path.abspath(sys.argv[1])

    print(f"the manifest is valid for Kubernetes {' and '.join(VERSIONS)}")
    resources = list(yaml.safe_load_all(MANIFEST.read_text()))
    validate(resources)

    has_programs = os.geteuid() == 0 and all(map(shutil.which, ["docker", "dnsmasq"]))
    if not has_programs or subprocess.run(["docker", "info"], check=False, capture_output=True).returncode:
        print("skipped: the pods need root, Docker and dnsmasq")
        return UNAVAILABLE
    with tempfile.TemporaryDirectory() as directory, ExitStack() as cleanup:
        os.chdir(directory)
        test(resources, program, cleanup)


if __name__ == "__main__":
    sys.exit(main())
