"""The machines of docs/three-machines.md: containers with systemd and a closed firewall, on which `apt install` and `ssh` work.

Their switch is in a network namespace of its own. So they reach only each other, and their addresses collide with no other network.
"""

import hashlib
import shlex
import tempfile
from contextlib import ExitStack, contextmanager

from testbed.debian_machines import BASE, NAME, ROOT, machine, run

# ufw needs NET_ADMIN. Docker and Podman on a machine need pivot_root, and a disk that is no overlay.
# A reboot ends the container, and Docker starts it again.
OPTIONS = ("--cap-add NET_ADMIN --security-opt seccomp=unconfined -v /var/lib/docker -v /var/lib/containers"
           f" --restart unless-stopped -v /run/netns/{NAME}:/switch")
# It runs before each boot. /proc/sys/net has only the settings of the container's own network.
CONNECT = """
nsenter --net=/switch ip link delete {name} 2>/dev/null || true
ip link add eth0 address 02:00:00:00:00:0{number} up type veth peer name {name} netns /switch
nsenter --net=/switch ip link set {name} master switch up
ip address add 10.0.0.{number}/24 dev eth0
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
sysctl -qw net.ipv6.conf.lo.disable_ipv6=0
umount /etc/hosts /etc/resolv.conf
"""
INSTALL = """
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' $(hostname) > /etc/hosts
for number in 1 2 3; do echo 10.0.0.$number web-$number >> /etc/hosts; done
install -D -m 600 /mnt/ssh/key /root/.ssh/id_ed25519
install -m 600 /mnt/ssh/key.pub /root/.ssh/authorized_keys
echo 'StrictHostKeyChecking accept-new' > /root/.ssh/config
echo 'deb [trusted=yes] file:/mnt/mirror ./' > /etc/apt/sources.list
echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/no-sync
apt-get update
ln -s /mnt/serfdom-amd64.deb /root/
ln -s /mnt/traefik /usr/local/bin/
ufw allow ssh
ufw --force enable
"""


def mirror(packages):
    """A repository with these packages of Debian, and with what they depend on."""
    names = " ".join(sorted(packages))
    folder = BASE / f"mirror-{hashlib.sha256(f'{ROOT.name} {names}'.encode()).hexdigest()[:12]}"
    if not folder.exists():
        with tempfile.TemporaryDirectory(dir=BASE) as directory:
            run(f"""set -e; cd {shlex.quote(directory)}
                tar -xf ../{ROOT.name}
                cp /etc/resolv.conf etc/
                chroot . sh -c 'apt-get update && apt-get install -y --download-only --no-install-recommends {names}'
                (cd var/cache/apt/archives
                    for file in *%*; do [ ! -e "$file" ] || mv "$file" "$(echo "$file" | tr % _)"; done
                    dpkg-scanpackages . > Packages)
                mv var/cache/apt/archives ../{folder.name}""", timeout=1800)
    return folder


class Machines(dict):
    """The containers by host name. `files` maps names in their /mnt to paths on the host."""

    def __init__(self, files, cleanup):
        self.files, self.cleanup = files, cleanup
        self.lifetimes = {}

    def install(self, name):
        """Boots a new machine. It replaces one of this name."""
        if name in self:
            self.lifetimes[name].close()
        self.lifetimes[name] = self.cleanup.enter_context(ExitStack())

        new = machine(name, self.files, OPTIONS, network="none", before_boot=CONNECT.format(name=name, number=name[-1]))
        self[name] = self.lifetimes[name].enter_context(new)
        self[name].run(INSTALL)


@contextmanager
def machines(names, files):
    with ExitStack() as cleanup:
        run(f"ip netns add {NAME}")
        cleanup.callback(run, f"ip netns delete {NAME}")
        run(f"ip -n {NAME} link add switch up type bridge")

        keys = cleanup.enter_context(tempfile.TemporaryDirectory(dir=BASE))
        run(f"ssh-keygen -q -t ed25519 -N '' -f {shlex.quote(keys)}/key")

        nodes = Machines({**files, "ssh": keys}, cleanup)
        for name in names:
            nodes.install(name)
        yield nodes
