#!/usr/bin/env python3
"""Follows docs/guides/kubernetes.md in a real Kubernetes. See deploy/kubernetes/README.md."""

import base64
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import harness
import kubernetes_cluster as cluster
import kubernetes_validate
import yaml
from harness import get, isolate, run, start, statuses, until, write
from kubernetes_sandbox import cgroup_cleanup

ROOT = Path(__file__).resolve().parents[3]
MANIFEST = Path("deploy/kubernetes/serf.yaml")
AGENTS = "-l app.kubernetes.io/name=serf"
WEB = "-l app=web"
# One command waits for a whole rollout.
harness.TIMEOUT = 180


class Guide:
    """The code blocks of the guide, by heading and position."""

    def __init__(self):
        self.blocks = {}
        for section in (ROOT / "docs/guides/kubernetes.md").read_text().split("\n## "):
            for position, code in enumerate(re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)):
                self.blocks[section.splitlines()[0], position] = code
        self.unused = set(self.blocks)

    def block(self, heading, position=0):
        self.unused.discard((heading, position))
        return self.blocks[heading, position]

    def follow(self, heading, position=0):
        return run(f"set -e\n{self.block(heading, position)}")


guide = Guide()
# Each value that an agent has confirmed.
written = {}


def resource(selection):
    return json.loads(run(f"kubectl get {selection} -o json"))


def pods(selection=""):
    return {pod["metadata"]["name"]: pod for pod in resource(f"pods {selection}")["items"]}


def is_ready(pod):
    return any(it["type"] == "Ready" and it["status"] == "True" for it in pod["status"].get("conditions", []))


def secret(name):
    return base64.b64decode(resource("secret serf")["data"][name]).decode()


def serf(pod):
    return f"kubectl exec {pod} -c serf -- serf"


def report(pod, command):
    return json.loads(run(f"{serf(pod)} {command} -format=json"))


def failure(command):
    """The error output of a command that must fail."""
    return run(f"! {{\n{command}\n}} 2>&1")


def eventually(what, probe, wanted=True):
    """As `until`, but with fewer attempts: each run of kubectl is costly."""

    def slow_probe():
        found = probe()
        if found != wanted:
            time.sleep(1)
        return found

    until(what, slow_probe, wanted)


def put(pod, key):
    run(f"{serf(pod)} kv put {key} {pod}")
    written[key] = pod


def values(pod):
    return {entry["key"]: entry["value"] for entry in report(pod, "kv list")["values"]}


def alive(pod):
    return {member["name"]: member["addr"].split(":")[0] for member in report(pod, "members -status=alive")["members"]}


def expect_cluster(size):
    """Each pod is ready, lists exactly the pods as alive, and has all values."""
    eventually("the readiness", lambda: [is_ready(pod) for pod in pods().values()], [True] * size)

    current = pods()
    addresses = {name: pod["status"]["podIP"] for name, pod in current.items()}
    for name, pod in current.items():
        eventually(f"the members of {name}", lambda name=name: alive(name), addresses)
        eventually(f"the values of {name}", lambda name=name: values(name), written)
        containers = pod["status"]["containerStatuses"] + pod["status"].get("initContainerStatuses", [])
        assert not any(container["restartCount"] for container in containers), containers


def expect_log(pod, text):
    eventually(f"{text!r} in the log of {pod}", lambda: text in run(f"kubectl logs {pod} -c serf"))


def install():
    """the pods live but are not ready while DNS is down, and then find each other"""
    with ThreadPoolExecutor() as pool:
        installation = pool.submit(guide.follow, "Install")
        expect_log("serf-0", f"no answer from {cluster.NODE}:53")
        pod = pods()["serf-0"]
        get(f"http://{pod['status']['podIP']}:7374/healthz")
        assert not is_ready(pod)

        cluster.start_dns()
        assert installation.result().count("alive") == 3

    put("serf-0", "installed")
    expect_cluster(3)
    assert "arning" not in run("kubectl logs serf-0")
    run(f"{serf('serf-0')} doctor")


def forward_port():
    """the forwarded port has the page, and the API needs the token"""
    print_token, forward = guide.block("Install", 1).splitlines()
    token = run(print_token)
    forwarder = start("port-forward", forward)

    until("the page", lambda: "<title>" in get("http://127.0.0.1:7374/"))
    assert "401" in failure("curl -fsS 127.0.0.1:7374/v1/members")
    assert "serf-2" in run(f"curl -fsS --oauth2-bearer {token} 127.0.0.1:7374/v1/members")
    forwarder.kill()


def create_application(variables, registration):
    """The Deployment and the Service `web`. The server has one attempt to register, at its start."""
    cluster.load_image("web", ["busybox", "curl"], "FROM scratch\nCOPY busybox curl /bin/\nUSER 1000\n")
    security = {
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    }
    deployment = json.loads(run("kubectl create deployment web --image=localhost/web --dry-run=client -o json"))
    deployment["spec"]["template"]["spec"]["containers"][0].update(
        variables,
        command=["busybox", "sh", "-c", f"trap exit TERM\nbusybox httpd -f -p 8080 -h /etc &\n{registration}wait"],
        ports=[{"name": "http", "containerPort": 8080}],
        imagePullPolicy="Never",
        securityContext=security,
    )
    write("web.json", json.dumps(deployment))
    run("kubectl create -f web.json && kubectl expose deployment web --port=80 --target-port=http")
    run("kubectl rollout status deployment/web")


def expect_registration():
    for pod in pods(WEB).values():
        address = f"{pod['status']['podIP']}:8080"
        eventually(f"the instance {address}", lambda address=address: address in run(f"{serf('serf-0')} services web"))


def add_sidecar():
    """an application registers with its sidecar"""
    heading = "Add an agent to your own pods"
    create_application(yaml.safe_load(guide.block(heading, 1)), guide.block(heading, 2))
    guide.follow(heading)

    expect_cluster(4)
    expect_registration()
    log = run("kubectl logs deployment/web -c serf")
    assert "arning" not in log, log


def replace_key():
    """the rotation reaches the sidecar and the Secret, and a pod that has missed it returns with a new volume"""
    old = secret("key")
    run("kubectl scale statefulset/serf --replicas=2")
    expect_cluster(3)
    guide.follow("Replace the key")
    assert secret("key") != old

    run("kubectl scale statefulset/serf --replicas=3")
    eventually("the finding", lambda: "wrong-key" in failure(f"{serf('serf-2')} doctor"))
    assert not is_ready(pods()["serf-2"])

    guide.follow("Replace the key", 1)
    expect_cluster(4)
    assert report("serf-0", "keys -list")["keys"] == {secret("key"): 4}


def scale():
    """new pods get the values, and removed pods hand theirs over and leave"""
    guide.follow("Scale")
    expect_cluster(6)

    put("serf-4", "before-scale-down")
    guide.follow("Scale", 1)
    expect_cluster(4)
    members = statuses(serf("serf-0"))
    assert members["serf-3"] == members["serf-4"] == "left", members


def update():
    """a rolling update changes the right port, and loses no write, although the Secret has a wrong key"""
    key = secret("key")
    set_key(run("serf keygen").strip())
    MANIFEST.write_text(MANIFEST.read_text().replace("gossip-udp", "datagrams"))
    before = {pod["metadata"]["uid"] for pod in pods(AGENTS).values()}
    request = f"curl -fsS -m 20 --oauth2-bearer {secret('token')} -X PUT -d on {resource('service serf')['spec']['clusterIP']}:7374"

    with ThreadPoolExecutor() as pool:
        rollout = pool.submit(guide.follow, "Update")
        while wait([rollout], timeout=0.1).not_done:
            name = f"during-update-{len(written)}"
            run(f"{request}/v1/kv/{name}")
            written[name] = "on"
        rollout.result()

    expect_cluster(4)
    assert before.isdisjoint(pod["metadata"]["uid"] for pod in pods(AGENTS).values())
    ports = {port["protocol"]: port["name"] for port in resource("service serf-seeds")["spec"]["ports"]}
    assert ports == {"TCP": "gossip", "UDP": "datagrams"}, ports
    set_key(key)


def set_key(key):
    run(f"kubectl patch secret serf -p {shlex.quote(json.dumps({'stringData': {'key': key}}))}")


def pause():
    guide.follow("Pause")
    eventually("the end of the pods", lambda: list(pods(AGENTS)), [])


def pause_beside_sidecar():
    """after a pause, the ready pods have what a sidecar wrote meanwhile"""
    pause()
    [web] = pods(WEB)
    put(web, "during-pause")

    guide.follow("Pause", 1)
    assert web in alive("serf-0")
    expect_cluster(4)
    expect_registration()


def pause_all():
    """the values survive a stop of all agents, and an application serves while its sidecar has no peer"""
    put("serf-2", "before-pause")
    pause()
    run(f"kubectl delete pod {WEB} && kubectl rollout status deployment/web")
    [web] = pods(WEB)
    url = f"http://{resource('service web')['spec']['clusterIP']}/hostname"
    until("the application", lambda: get(url).strip(), web)
    assert list(alive(web)) == [web]

    # A rotation that fails must not empty the Secret.
    key = secret("key")
    assert "not found" in failure(guide.block("Replace the key"))
    assert secret("key") == key

    guide.follow("Pause", 1)
    expect_cluster(4)
    expect_registration()


def reuse_address():
    """a cluster with the same key takes the address of a crashed pod, and does not merge; the pod returns"""
    crashed = pods()["serf-2"]
    address = crashed["status"]["podIP"]
    cluster.send_signal(crashed, "SIGSTOP")
    eventually("the failure", lambda: statuses(serf("serf-0"))["serf-2"], "failed")
    expect_budget()

    run("kubectl scale statefulset/serf --replicas=2")
    eventually("the stop", lambda: "deletionTimestamp" in pods()["serf-2"]["metadata"])
    cluster.send_signal(crashed, "SIGKILL")
    eventually("the end of the pod", lambda: "serf-2" not in pods())

    cluster.set_next_address(address)
    run("kubectl create namespace two")
    run(f"kubectl -n two create secret generic serf --from-literal=key={secret('key')} --from-literal=token={secret('token')}")
    run(f"kubectl -n two apply --server-side -f {MANIFEST} && kubectl -n two rollout status statefulset/serf")
    others = {name: pod["status"]["podIP"] for name, pod in pods("-n two").items()}
    [heir] = [f"-n two {name}" for name in others if others[name] == address]
    failure(f"{serf('serf-0')} join {address}")
    expect_log(heir, "unacceptable label")

    run("kubectl scale statefulset/serf --replicas=3")
    expect_cluster(4)
    assert alive(heir) == others
    assert values(heir) == {}


def expect_budget():
    """While serf-2 is down, a drain may evict only that pod."""

    def eviction(pod):
        write("eviction.json", json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}))
        return f"kubectl create --raw '/api/v1/namespaces/default/pods/{pod}/eviction?dryRun=All' -f eviction.json"

    eventually("the budget", lambda: resource("pdb serf")["status"]["currentHealthy"], 2)
    assert "disruption budget" in failure(eviction("serf-0"))
    run(eviction("serf-2"))


def validate(manifest):
    """Checks the oldest versions that the guide names, and the newest that the validator has."""
    without_delay = re.sub(r".*preStop:.*", "", manifest)
    for version, text in ("1.27", without_delay), ("1.30", manifest), ("1.37", manifest):
        for document in yaml.safe_load_all(text):
            kubernetes_validate.validate(document, version, strict=True)


def test(program):
    shutil.copytree(ROOT / MANIFEST.parent, MANIFEST.parent)
    validate(MANIFEST.read_text())

    run("mkdir -p bin serfdom/state/serf")
    shutil.copy(program, "bin/serf")
    os.environ["PATH"] = f"{os.getcwd()}/bin:{os.environ['PATH']}"
    cluster.start_cluster()
    cluster.load_image("serfdom", ["serf"], (ROOT / "release/Dockerfile").read_text())
    run("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")

    started = time.monotonic()
    try:
        for step in install, forward_port, add_sidecar, replace_key, scale, update, pause_beside_sidecar, pause_all, reuse_address:
            print(f"{time.monotonic() - started:3.0f} s: {step.__doc__}")
            step()
    except (AssertionError, OSError, subprocess.SubprocessError):
        print(run("kubectl get pods,pvc -A -o wide; kubectl events --types=Warning | tail"))
        for name in pods():
            write(f"{name}.log", run(f"kubectl logs {name} --all-containers 2>&1 || true"))
        raise

    assert not guide.unused, f"blocks of the guide that did not run: {guide.unused}"
    print(f"{time.monotonic() - started:3.0f} s: all agents have all {len(written)} values")


if __name__ == "__main__":
    # The cleanup must also run after `timeout`.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with cgroup_cleanup():
        sys.exit(isolate(test, "PATH/TO/serf", ["ip", "jq"], cluster.PROGRAMS))
