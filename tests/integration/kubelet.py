"""Stands in for Kubernetes: runs the pods of a StatefulSet in Docker, and serves the DNS records of headless Services.

All settings come from the manifest. It does not schedule, and runs a probe only when a test asks for it.
"""

import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path

from harness import get, run, start, write

RELEASE = Path(__file__).resolve().parents[2] / "release"


class Kubernetes:
    """A network with a DNS server, and the image of `release/Dockerfile` around a program of this machine."""

    def __init__(self, resources, program, cleanup):
        self.name = f"serf-kubernetes-{os.getpid()}"
        self.services = [resource for resource in resources if resource["kind"] == "Service"]
        [self.stateful_set] = [resource for resource in resources if resource["kind"] == "StatefulSet"]
        self.secrets = {}
        self.pods = []
        self.dns = None

        self.build_image(program)
        cleanup.callback(run, f"docker rmi {self.name}")
        self.prefix = self.create_network()
        cleanup.callback(run, f"docker network rm {self.name}")
        cleanup.callback(run, f"docker ps -aq -f label={self.name} | xargs -r docker rm -fv")
        cleanup.callback(self.stop_dns)
        self.update_dns()

    def build_image(self, program):
        run("mkdir -p image/state/serf image/libraries")
        shutil.copy(program, "image/serf")
        run(f"ldd {program} | grep -o '/[^ ]*' | xargs -r cp -L --parents -t image/libraries")
        write("image/Dockerfile", (RELEASE / "Dockerfile").read_text() + "COPY libraries /\n")
        run(f"docker build -q -t {self.name} image")

    def create_network(self):
        """Fixed addresses need a subnet of our own choice. Another run may have the first one."""
        for number in range(16):
            prefix = f"10.79.{64 + number}"
            command = f"docker network create --internal --subnet {prefix}.0/24 --gateway {prefix}.1 {self.name}"
            if subprocess.run(command.split(), check=False, capture_output=True).returncode == 0:
                return prefix
        raise AssertionError("no free subnet for Docker")

    def update_dns(self):
        """Lists the running pods, as the headless Services select them."""
        records = []
        labels = self.stateful_set["spec"]["template"]["metadata"]["labels"]
        for service in self.services:
            spec = service["spec"]
            if spec.get("clusterIP") != "None" or not spec["selector"].items() <= labels.items():
                continue
            for pod in self.pods:
                if spec.get("publishNotReadyAddresses") or pod.passes("readinessProbe"):
                    records += pod.records(service)

        self.stop_dns()
        self.dns = start("dns", f"dnsmasq -d -C /dev/null -R -h -z -a {self.prefix}.1 --local=/#/ {' '.join(records)}")

    def stop_dns(self):
        if self.dns:
            self.dns.kill()
            self.dns.wait()


class Pod:
    """A running pod. Its claims outlive it. DNS lists it from the next `update_dns`."""

    def __init__(self, kubernetes, namespace, ordinal, host):
        self.kubernetes = kubernetes
        self.namespace = namespace
        self.name = f"{kubernetes.stateful_set['metadata']['name']}-{ordinal}"
        self.ip = f"{kubernetes.prefix}.{host}"
        self.id = f"{kubernetes.name}-{namespace}-{self.name}"
        self.serf = f"docker exec {self.id} serf"
        self.directory = Path(namespace, self.name).resolve()
        self.spec = kubernetes.stateful_set["spec"]["template"]["spec"]
        [self.container] = self.spec["containers"]

        options = ["--name", self.id, "--label", kubernetes.name, "--hostname", self.name, "--no-healthcheck"]
        options += ["--network", kubernetes.name, "--ip", self.ip, *self.security(), *self.mounts()]
        options += [f"--env={name}={value}" for name, value in self.variables().items()]
        run(shlex.join(["docker", "run", "-d", *options, kubernetes.name, *self.container["args"]]))
        kubernetes.pods.append(self)

    def security(self):
        of_pod, of_container = self.spec["securityContext"], self.container["securityContext"]
        options = [f"--user={of_pod['runAsUser']}:{of_pod['runAsGroup']}", f"--group-add={of_pod['fsGroup']}"]
        options += [f"--cap-drop={capability}" for capability in of_container["capabilities"]["drop"]]
        options.append(f"--read-only={of_container['readOnlyRootFilesystem']}")
        options.append(f"--security-opt=no-new-privileges={not of_container['allowPrivilegeEscalation']}")
        options.append(f"--memory={self.container['resources']['limits']['memory'].removesuffix('i')}")
        return options

    def variables(self):
        fields = {"metadata.name": self.name, "metadata.namespace": self.namespace, "status.podIP": self.ip}
        variables = {}
        for variable in self.container["env"]:
            if "valueFrom" in variable:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(r"\$\((\w+)\)", lambda reference: variables[reference[1]], variable["value"])
            variables[variable["name"]] = value
        return variables

    def mounts(self):
        """As in Kubernetes, volumes belong to root and to the group `fsGroup`."""
        group = self.spec["securityContext"]["fsGroup"]
        for claim in self.kubernetes.stateful_set["spec"]["volumeClaimTemplates"]:
            run(f"install -d -g {group} -m 2775 {self.directory / claim['metadata']['name']}")
        for volume in self.spec["volumes"]:
            for name, content in self.kubernetes.secrets[volume["secret"]["secretName"]].items():
                file = self.directory / volume["name"] / name
                write(file, content)
                os.chown(file, 0, group)
                file.chmod(volume["secret"]["defaultMode"])

        search = f"{self.namespace}.svc.cluster.local svc.cluster.local cluster.local"
        write(self.directory / "resolv.conf", f"search {search}\nnameserver {self.kubernetes.prefix}.1\noptions ndots:5\n")
        options = [f"--volume={self.directory}/resolv.conf:/etc/resolv.conf:ro"]
        for mount in self.container["volumeMounts"]:
            mode = "ro" if mount.get("readOnly") else "rw"
            options.append(f"--volume={self.directory / mount['name']}:{mount['mountPath']}:{mode}")
        return options

    def records(self, service):
        """The options of dnsmasq for this pod in a headless Service."""
        assert service["metadata"]["name"] == self.kubernetes.stateful_set["spec"]["serviceName"]
        domain = f"{service['metadata']['name']}.{self.namespace}.svc.cluster.local"
        records = [f"--host-record={self.name}.{domain},{self.ip}"]
        for port in service["spec"]["ports"]:
            owner = f"_{port['name']}._{port['protocol'].lower()}.{domain}"
            records.append(f"--srv-host={owner},{self.name}.{domain},{port['port']}")
        return records

    def url(self, port_name):
        [port] = [port["containerPort"] for port in self.container["ports"] if port["name"] == port_name]
        return f"http://{self.ip}:{port}"

    def passes(self, kind):
        probe = self.container[kind]
        try:
            if "exec" in probe:
                run(shlex.join(["docker", "exec", self.id, *probe["exec"]["command"]]))
            else:
                get(self.url(probe["httpGet"]["port"]) + probe["httpGet"]["path"])
        except (OSError, subprocess.CalledProcessError):
            return False
        return True

    def log(self):
        return run(f"docker logs {self.id} 2>&1")

    def delete(self, signal="TERM"):
        """Returns the exit code. It must come within the grace period."""
        run(f"docker kill -s {signal} {self.id}")
        code = int(run(f"timeout {self.spec['terminationGracePeriodSeconds']} docker wait {self.id}"))
        run(f"docker rm -v {self.id}")
        self.kubernetes.pods.remove(self)
        return code

    def scale_down(self):
        code = self.delete()
        if self.kubernetes.stateful_set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] == "Delete":
            shutil.rmtree(self.directory)
        return code
