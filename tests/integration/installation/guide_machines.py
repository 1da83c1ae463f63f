"""The machines of docs/three-machines.md: containers with systemd and a closed firewall, on which `apt install` and `ssh` work.

Their switch is in a network namespace of its own. So they reach only each other, and their addresses collide with no other network.
Like a cloud image, they use systemd-resolved. Their usual DNS server runs on the switch, and knows one name.
"""

import hashlib
import shlex
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from testbed.debian_machines import BASE, NAME, RELEASE, ROOT, machine, run

# What the host needs for these machines.
PROGRAMS = ["dnsmasq", "dpkg-scanpackages", "ip", "ssh-keygen"]
USUAL_SERVER = "10.0.0.53"
OTHER_NAME, OTHER_ADDRESS = "www.example.org", "192.0.2.80"
# Debian 11 has it in the package systemd.
RESOLVED_PACKAGES = set() if RELEASE == "bullseye" else {"systemd-resolved"}
# ufw needs NET_ADMIN. Docker and Podman on a machine need pivot_root, and a disk that is no overlay.
# A reboot ends the container, and Docker starts it again.
OPTIONS = ("--cap-add NET_ADMIN --security-opt seccomp=unconfined -v /var/lib/docker -v /var/lib/containers"
           f" --restart unless-stopped -v /run/netns/{NAME}:/switch")
# It runs before each boot. /proc/sys/net has only the settings of the container's own network.
CONNECT = """
nsenter --net=/switch ip link delete {name} 2>/dev/null || true
ip link add eth0 address 02:00:00:00:00:0{number} up type veth peer name {name} netns /switch
nsenter --net=/switch ip link set {name} master switch up
ip address add $(cat /mnt/network/{name}) dev eth0
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
sysctl -qw net.ipv6.conf.lo.disable_ipv6=0
umount /etc/hosts /etc/resolv.conf
"""
# To the kernel, a lease is an address with a finite lifetime.
LEASE = "valid_lft 7200 preferred_lft 7200"
HOSTS = """
printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' $(hostname) > /etc/hosts
for number in $(seq 6); do echo 10.0.0.$number web-$number >> /etc/hosts; done
echo 10.0.0.9 ci-1 >> /etc/hosts
"""
INSTALL = """
install -D -m 600 /mnt/ssh/key /root/.ssh/id_ed25519
install -m 600 /mnt/ssh/key.pub /root/.ssh/authorized_keys
echo 'StrictHostKeyChecking accept-new' > /root/.ssh/config
echo 'deb [trusted=yes] file:/mnt/mirror ./' > /etc/apt/sources.list
echo force-unsafe-io > /etc/dpkg/dpkg.cfg.d/no-sync
apt-get update
ln -s /mnt/serfdom-amd64.deb /root/
[ ! -e /mnt/traefik ] || { ln -s /mnt/traefik /usr/local/bin/; mkdir /etc/traefik; }
ufw allow ssh
ufw --force enable
"""
USE_USUAL_SERVER = f"rm /etc/resolv.conf; echo nameserver {USUAL_SERVER} > /etc/resolv.conf"
USE_RESOLVED = f"""
apt-get install -y {" ".join(RESOLVED_PACKAGES)}
mkdir -p /etc/systemd/resolved.conf.d
printf '[Resolve]\\nDNS={USUAL_SERVER}\\n' > /etc/systemd/resolved.conf.d/usual.conf
systemctl enable systemd-resolved
systemctl restart systemd-resolved
ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
"""


def number_of(name):
    """The last part of a machine's address."""
    return 9 if name == "ci-1" else int(name[-1])


def mirror(packages):
    """A repository with these packages of Debian, and with what they depend on."""
    names = " ".join(sorted({*packages, *RESOLVED_PACKAGES}))
    folder = BASE / f"mirror-{hashlib.sha256(f'{ROOT.name} {names}'.encode()).hexdigest()[:12]}"
    if not folder.exists():
        with tempfile.TemporaryDirectory(dir=BASE) as directory:
            run(f"""set -e; cd {shlex.quote(directory)}
                tar -xf ../{ROOT.name}
                if chroot . dpkg-query -W {names} 2>/dev/null | grep -P '\\t.'; then
                    echo 'A guide installs these packages, so the machines must begin without them.'; exit 1
                fi
                cp /etc/resolv.conf etc/
                chroot . sh -c 'apt-get update && apt-get install -y --download-only --no-install-recommends {names}'
                (cd var/cache/apt/archives
                    for file in *%*; do [ ! -e "$file" ] || mv "$file" "$(echo "$file" | tr % _)"; done
                    dpkg-scanpackages . > Packages)
                mv var/cache/apt/archives ../{folder.name}""", timeout=1800)
    return folder


class Machines(dict):
    """The containers by host name. `files` maps names in their /mnt to paths on the host.

    The machines in `leased` have their addresses from DHCP. The folder `files["network"]` stands in for its server.
    Without `has_resolved`, new machines have no resolver, and ask the usual server directly.
    """

    def __init__(self, files, cleanup, leased, has_resolved):
        self.files, self.cleanup, self.leased, self.has_resolved = files, cleanup, leased, has_resolved
        # What the reader has copied from the screen, by its placeholder.
        self.copied = {}
        self.lifetimes = {}
        # Docker only removes a disk after the machines that use it.
        self.disks = cleanup.enter_context(ExitStack())
        self.image = None

    def install(self, name, disk=None):
        """Boots a new machine, with a fresh system or with a copy of a disk. It replaces one of this name."""
        if name in self:
            self.remove(name)
        self.lifetimes[name] = self.cleanup.enter_context(ExitStack())

        self.assign_address(name, f"10.0.0.{number_of(name)}")
        connect = CONNECT.format(name=name, number=number_of(name))
        new = machine(name, self.files, OPTIONS, network="none", before_boot=connect, disk=disk or NAME)
        self[name] = self.lifetimes[name].enter_context(new)
        self[name].run(HOSTS if disk else HOSTS + INSTALL)
        # Docker replaces /etc/resolv.conf in a copy of a disk too.
        self[name].run(USE_RESOLVED if self.has_resolved else USE_USUAL_SERVER)

    def remove(self, name):
        del self[name]
        self.lifetimes.pop(name).close()

    def copy_disk(self, name):
        """Takes a snapshot of a machine, which keeps running. Returns the disk for `install`."""
        disk = run(f"docker commit --pause=false {self[name].name}", timeout=600)
        self.disks.callback(run, f"docker rmi --no-prune {disk}")
        return disk

    def assign_address(self, name, address):
        """Sets the address for the machine's next boot."""
        Path(self.files["network"], name).write_text(f"{address}/24 {LEASE if name in self.leased else ''}")

    def change_address(self, name):
        """Moves a running machine from 10.0.0.N to 10.0.0.10N. Like a DHCP client, it drops the old address first."""
        self.assign_address(name, f"10.0.0.10{name[-1]}")
        self[name].run(f"ip -4 address flush dev eth0; ip address add $(cat /mnt/network/{name}) dev eth0")


@contextmanager
def usual_server():
    run(f"ip -n {NAME} address add {USUAL_SERVER}/24 dev switch")
    command = (f"ip netns exec {NAME} dnsmasq -k -C /dev/null --no-resolv --no-hosts --pid-file= --local=/#/"
               f" --host-record={OTHER_NAME},{OTHER_ADDRESS}")
    with subprocess.Popen(command.split()) as server:
        try:
            yield
        finally:
            server.terminate()


@contextmanager
def machines(names, files, leased=(), has_resolved=True):
    with ExitStack() as cleanup:
        run(f"ip netns add {NAME}")
        cleanup.callback(run, f"ip netns delete {NAME}")
        run(f"ip -n {NAME} link add switch address 02:00:00:00:00:53 up type bridge")
        cleanup.enter_context(usual_server())

        keys, network = (cleanup.enter_context(tempfile.TemporaryDirectory(dir=BASE)) for _ in range(2))
        run(f"ssh-keygen -q -t ed25519 -N '' -f {shlex.quote(keys)}/key")

        nodes = Machines({**files, "ssh": keys, "network": network}, cleanup, leased, has_resolved)
        for name in names:
            nodes.install(name)
        yield nodes
