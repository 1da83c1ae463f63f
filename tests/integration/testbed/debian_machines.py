"""Debian containers with systemd, for the tests of the package. The first use builds a system in target/debian-base."""

import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import HASHICORP, TIMEOUT, UNAVAILABLE

RELEASE = os.environ.get("DEBIAN_RELEASE", "bookworm")
BASE = Path(__file__).resolve().parents[3] / "target/debian-base" / RELEASE
# What a new server has. A package that a guide installs doesn't belong here, or the guide could use it too early.
PACKAGES = ["systemd-sysv", "dbus", "libpam-systemd", "adduser", "procps", "iproute2", "ufw", "openssh-server", "sudo"]
ROOT = BASE / f"{'+'.join(PACKAGES)}.tar"
# The name of the image and the network, and the prefix of the containers.
NAME = f"serfdom-debian-{os.getpid()}"

# The container is not privileged: /proc/sys and /sys are read-only. SYS_ADMIN lets systemd apply the restrictions of the unit.
SYSTEMD_OPTIONS = "--cap-add SYS_ADMIN --security-opt apparmor=unconfined --cgroupns private --tmpfs /run -e container=docker"
BOOT = """
systemctl -q mask systemd-sysctl systemd-binfmt systemd-modules-load systemd-pstore systemd-random-seed getty.target \
    timers.target proc-sys-fs-binfmt_misc.automount proc-sys-fs-binfmt_misc.mount
echo 'Dpkg::Use-Pty false;' >/etc/apt/apt.conf.d/no-progress
umount -R /sys/fs/cgroup
mount -t cgroup2 none /sys/fs/cgroup
mount --make-rshared /
exec /lib/systemd/systemd
"""


def run(command, stdin="", timeout=TIMEOUT):
    result = subprocess.run(command, shell=True, text=True, timeout=timeout, input=stdin, stdout=subprocess.PIPE,
                            stderr=subprocess.STDOUT, check=False)
    assert result.returncode == 0, f"{command}: exit code {result.returncode}\n{result.stdout}"
    return result.stdout.strip()


class Container:
    numbers = itertools.count()

    def __init__(self, name):
        self.name = f"{NAME}-{name}-{next(self.numbers)}"

    def run(self, command, stdin=""):
        return run(f"docker exec -i -w /mnt {self.name} sh -ec {shlex.quote(command)}", stdin)

    def show(self, command):
        print(f"# {command}\n{self.run(command)}", flush=True)

    def write(self, path, content, mode="600"):
        text = content if isinstance(content, str) else json.dumps(content)
        self.run(f"mkdir -p {Path(path).parent}; cat >{path}; chmod {mode} {path}", text)

    def expect(self, command, wanted=""):
        """Polls until the command succeeds and prints the wanted words."""
        deadline = time.monotonic() + TIMEOUT
        while True:
            try:
                found = self.run(command).split()
            except AssertionError as error:
                found = error
            if found == wanted.split():
                return
            assert time.monotonic() < deadline, f"{command}: wanted {wanted!r}, found {found}"
            time.sleep(0.2)

    def await_boot(self):
        self.expect("systemctl is-active multi-user.target", "active")


@contextmanager
def container(name, options, command, network=NAME, disk=NAME):
    created = Container(name)
    try:
        run(f"docker run -d --name {created.name} --hostname {name} --network {network} {options} {disk} {command}")
        yield created
    finally:
        run(f"docker rm -f -v {created.name}")


@contextmanager
def machine(name, files, options="", network=NAME, before_boot="", disk=NAME):
    """A container that has booted from the image `disk`. `files` maps names in its working directory to paths on the host."""
    mounts = " ".join(f"-v {shlex.quote(str(path))}:/mnt/{file}:ro" for file, path in files.items())
    with container(name, f"{SYSTEMD_OPTIONS} {mounts} {options}", f"sh -ec {shlex.quote(before_boot + BOOT)}", network, disk) as node:
        node.await_boot()
        try:
            yield node
        except AssertionError:
            print(f"---- {name}", flush=True)
            subprocess.run(["docker", "exec", node.name, "journalctl", "-n", "40", "-u", "serf*"], check=False, timeout=TIMEOUT)
            raise


def build_base():
    BASE.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=BASE) as directory:
        # The mounts of debootstrap end with its namespace.
        run(f"""set -e; cd {shlex.quote(directory)}
            unshare --mount debootstrap --variant=minbase --include={",".join(PACKAGES)} {RELEASE} root
            chroot root sh -c 'apt-get update && apt-get download serf'
            mv root/serf_*.deb ../serf.deb
            rm -r root/var/cache/apt/archives/*.deb root/var/lib/apt/lists/* root/usr/share/locale/* root/usr/share/doc/*
            tar -C root -cf root.tar .
            mv root.tar ../{ROOT.name}""", timeout=1800)


@contextmanager
def image(programs):
    """Creates the image. Skips the test if the host lacks one of these further programs."""
    try:
        assert os.geteuid() == 0, "the test needs root"
        for program in "debootstrap", "docker", *programs:
            assert shutil.which(program), f"{program} is not installed"
        run("docker info")
    except AssertionError as error:
        print(f"skipped: {error}")
        sys.exit(UNAVAILABLE)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if not ROOT.exists():
        build_base()

    run(f"docker import {shlex.quote(str(ROOT))} {NAME}", timeout=300)
    try:
        yield
    finally:
        run(f"docker rmi {NAME}")


@contextmanager
def image_and_network(usage):
    """Creates the image and a network without a route to the outside. Yields the package from the command line."""
    if len(sys.argv) != 2:
        sys.exit(usage)
    package = Path(sys.argv[1]).resolve(strict=True)

    with image([HASHICORP]), ExitStack() as cleanup:
        run(f"docker network create --internal {NAME}")
        cleanup.callback(run, f"docker network rm {NAME}")
        yield package
