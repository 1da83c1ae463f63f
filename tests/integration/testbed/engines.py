"""Docker and Podman for the tests that `harness.isolate` runs. Each has its own socket and folders, and runs on a `BridgedAgent`."""

import json
import os
import shutil
import signal
from contextlib import contextmanager
from pathlib import Path

from harness import TIMEOUT, run, start, until, write

IMAGE = "my-app"
# A web server that answers with its host name. After SIGTERM it serves on until a request for /cgi-bin/finish.
APPLICATION = """#!/bin/sh
trap 'until [ -e /finished ]; do sleep 0.1; done; sleep 0.2; exit' TERM
trap true HUP
hostname > /www/index.html
httpd -p 8080 -h /www
while true; do sleep 1000 & wait; done
"""


def pack_image():
    """Adds the application to the folder `image`, and packs that as image.tar."""
    busybox = shutil.which("busybox")
    write("image/app", APPLICATION)
    write("image/www/cgi-bin/finish", "#!/bin/sh\necho Content-Length: 0; echo; touch /finished\n")
    run(f"mkdir image/bin && cp -L --parents {busybox} $(ldd {busybox} | grep -o '/[^ ]*') image")
    for name in "sh", "hostname", "httpd", "rm", "sleep", "touch", "wget":
        os.symlink(busybox, f"image/bin/{name}")
    run("tar -C image -cf image.tar .")


@contextmanager
def private_system():
    """Hides the files of this machine's own engines, and packs the image. Yields the name of a control group for the containers."""
    for folder in "/run", "/var/lib", "/dev/shm", "/etc/docker", "/etc/cni", "/opt/containerd":
        if os.path.isdir(folder):
            run(f"mount -t tmpfs none {folder}")
    for variable in [name for name in os.environ if name.startswith(("DOCKER_", "CONTAINER_"))]:
        del os.environ[variable]
    os.environ["DOCKER_CONFIG"] = os.path.abspath("client")
    write("client/config.json", "{}")
    pack_image()

    group = f"serf-{Path.cwd().name}"
    try:
        yield group
    finally:
        until("the removal of the control group", lambda: remove_group(group))


def remove_group(group):
    """A control group outlasts the namespaces. Podman leaves a process in it for each `exec`."""
    find = f"find /sys/fs/cgroup -depth -path '*/{group}*'"
    for process in set(run(f"{find} -name cgroup.procs -exec cat {{}} +").split()) - {"0"}:
        os.kill(int(process), signal.SIGKILL)
    return run(f"{find} -type d -delete") == ""


class Engine:
    """What Docker and Podman have in common. `client` is the command that always names this engine's socket."""

    def __init__(self, machine, group):
        self.name = f"{machine}-engine"
        self.folder = os.path.abspath(self.name)
        self.socket = f"{self.folder}/api.sock"
        self.group = group
        # `ip netns exec` would hide the control groups.
        self.enter = f"nsenter --net=/run/netns/{machine}"
        self.process = None
        os.mkdir(self.folder)

    def start(self):
        self.process = start(self.name, f"{self.enter} {self.server()}")
        until(f"the start of {self.name}", lambda: bool(self.command("ps")))

    def stop(self):
        self.process.terminate()
        self.process.wait(TIMEOUT)

    def command(self, arguments):
        return run(f"{self.client()} {arguments}")

    def load_image(self):
        self.command(f"""import --change 'CMD ["/app"]' image.tar {IMAGE}""")

    def run(self, name, options):
        self.command(f"run -d --pull=never --cgroup-parent=/{self.group} --name {name} --hostname {name} {options} {IMAGE}")

    def kill_all(self):
        if self.process.poll() is None and (containers := self.command("ps -q").split()):
            self.command(f"kill {' '.join(containers)}")

    def run_health_check(self, name):
        """Docker runs them by itself."""


class Docker(Engine):
    def server(self):
        settings = {
            "hosts": [f"unix://{self.socket}"],
            "data-root": f"{self.folder}/data",
            "exec-root": f"{self.folder}/run",
            "pidfile": f"{self.folder}/pid",
            "storage-driver": "vfs",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "cgroup-parent": f"/{self.group}",
            "live-restore": True,
        }
        write(f"{self.folder}/daemon.json", json.dumps(settings))
        return f"dockerd --config-file={self.folder}/daemon.json"

    def client(self):
        return f"docker --host=unix://{self.socket}"


class Podman(Engine):
    def server(self):
        # Podman's default limits can be above those that this process may set.
        limits = 'default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]'
        write(f"{self.folder}/containers.conf", f'[containers]\n{limits}\n[network]\nnetwork_config_dir = "{self.folder}/networks"\n')
        folders = f"--root={self.folder}/data --runroot={self.folder}/run --tmpdir={self.folder}/tmp"
        drivers = "--storage-driver=vfs --cgroup-manager=cgroupfs --events-backend=file --runtime=runc"
        return f"env CONTAINERS_CONF={self.folder}/containers.conf podman {folders} {drivers} system service --time=0 unix://{self.socket}"

    def client(self):
        return f"CONTAINERS_CONF={self.folder}/containers.conf podman --url=unix://{self.socket}"

    def run_health_check(self, name):
        """Podman needs the timers of systemd for that."""
        self.command(f"healthcheck run {name}")
