"""A private router with a network namespace for each host. It has no route to the outside."""

import ctypes
import os
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from harness import run, write

ROUTER = "10.77.0.1"
ROUTER_V6 = "fe80::1"
CLONE_NEWNS = 0x20000
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def system_call(name: str, *arguments: int) -> None:
    if getattr(LIBC, name)(*arguments):
        raise OSError(ctypes.get_errno(), f"{name} failed")


def enter_new_namespace() -> int:
    system_call("unshare", CLONE_NEWNET)
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def enter(namespace: int) -> None:
    system_call("setns", namespace, CLONE_NEWNET)


def ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def nft(*commands: str) -> None:
    subprocess.run(["nft", "-f", "-"], input="\n".join(commands), text=True, check=True)


@dataclass(frozen=True)
class Host:
    ip: str
    link: str
    namespace: int
    router: int

    @contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets and processes that are created in this block belong to the host."""
        enter(self.namespace)
        try:
            yield
        finally:
            enter(self.router)

    def add_address(self, address: str) -> None:
        """Adds an address from 10.77.0.0/16 or fd00::/64. Cuts and power losses do not apply to it."""
        ip(f"route add {address} dev {self.link}")
        if ":" in address:
            Path("/proc/sys/net/ipv6/conf/all/forwarding").write_text("1")
            ip(f"address add {ROUTER_V6}/64 dev {self.link} nodad")
            commands = [f"address add {address} dev eth0 nodad", f"route add fd00::/64 via {ROUTER_V6} dev eth0"]
        else:
            commands = [f"address add {address}/32 dev eth0"]

        with self.inside():
            ip(*commands)


def address_set(hosts: Iterable[Host]) -> str:
    return "{ " + ", ".join(host.ip for host in hosts) + " }"


class Network:
    """The calling process moves into the router's namespace, so a process can have only one network."""

    def __init__(self) -> None:
        self.router = enter_new_namespace()
        self.namespaces = [self.router]
        self.host_count = 0
        self.is_cut = False

        ip("link set lo up", f"address add {ROUTER}/32 dev lo")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        nft("""table ip faults {
            set off { type ipv4_addr; }
            chain power { type filter hook forward priority 0; ip saddr @off drop; ip daddr @off drop; }
            chain cuts { type filter hook forward priority 1; }
        }""")

    def next_address(self) -> str:
        high, low = divmod(self.host_count, 250)
        self.host_count += 1
        return f"10.77.{high + 1}.{low + 1}"

    def add_host(self) -> Host:
        host = Host(self.next_address(), f"v{self.host_count}", enter_new_namespace(), self.router)
        self.namespaces.append(host.namespace)
        enter(self.router)

        ip(
            f"link add {host.link} up type veth peer name eth0 netns /proc/{os.getpid()}/fd/{host.namespace}",
            f"route add {host.ip} dev {host.link}",
        )
        with host.inside():
            ip(
                "link set lo up",
                f"address add {host.ip}/32 dev eth0",
                "link set eth0 up",
                f"route add 10.77.0.0/16 via {ROUTER} dev eth0 onlink",
            )
        return host

    def renew_lease(self, old: Host) -> Host:
        """Replaces the address of a host, as a DHCP client does. Cuts of the old address do not apply to the new one."""
        host = replace(old, ip=self.next_address())
        ip(f"route delete {old.ip}", f"route add {host.ip} dev {host.link}")
        with host.inside():
            ip("address flush dev eth0 scope global", f"address add {host.ip}/32 dev eth0")
            ip(f"route replace 10.77.0.0/16 via {ROUTER} dev eth0 onlink")
        return host

    def set_host_names(self, addresses: dict[str, list[str]]) -> None:
        """Replaces /etc/hosts for this process, and for those that it starts from now on."""
        write("hosts", "".join(f"{address} {name}\n" for name in addresses for address in addresses[name]))
        system_call("unshare", CLONE_NEWNS)
        run("mount --bind hosts /etc/hosts")
        # Otherwise glibc may return only the first line with a name.
        os.environ["RESOLV_MULTI"] = "on"

    def set_power(self, hosts: list[Host], is_on: bool) -> None:
        """A host without power is silent: it does not even refuse connections."""
        if hosts:
            elements = f"element ip faults off {address_set(hosts)}"
            # nft refuses to delete an element that is not in the set.
            nft(f"add {elements}", f"delete {elements}" if is_on else "")

    def drop(self, sources: list[Host], targets: list[Host]) -> None:
        if sources and targets:
            nft(f"add rule ip faults cuts ip saddr {address_set(sources)} ip daddr {address_set(targets)} drop")
            self.is_cut = True

    def drop_tcp(self, hosts: list[Host]) -> None:
        """These hosts still answer each other's probes."""
        nft(f"add rule ip faults cuts ip saddr {address_set(hosts)} ip daddr {address_set(hosts)} ip protocol tcp drop")
        self.is_cut = True

    def heal(self) -> None:
        nft("flush chain ip faults cuts")
        self.is_cut = False

    def close(self) -> None:
        for namespace in self.namespaces:
            os.close(namespace)
