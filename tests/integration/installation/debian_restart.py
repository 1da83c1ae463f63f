#!/usr/bin/env python3
"""Restarts and upgrades three agents under systemd, while DNS is asked on each.

Usage, as root: tests/integration/suite installation/debian_restart.py PACKAGE.deb
"""

from contextlib import ExitStack

from harness import until
from testbed.debian_machines import Container, image_and_network, machine
from testbed.dns_watch import addresses, no_answer_short

INSTALL = "apt install -y ./serfdom.deb"
WEB = "web.service.serf"
SERF = "SERF_RPC_ADDR=unix:/run/serf/rpc.sock serf"
STARTS = "journalctl -u serf | grep -c 'Serf agent running'"
HANDLED = "/var/lib/serf/handled"


def set_up(node: Container, seed: Container) -> str:
    """Returns the address of the node. Its instance is registered at run time, and is stored nowhere."""
    node.write("/etc/serf/agent.json", {"retry_join": [seed.name], "dns_addr": "0.0.0.0:8600", "rpc_addr": "unix:/run/serf/rpc.sock",
                                        "event_handlers": [f"echo $SERF_EVENT >>{HANDLED}"]}, "644")
    node.write("/etc/serf/web.service", {"name": "web", "port": 80, "checks": [{"ttl": "1h"}]})
    node.run(f"{INSTALL}; {SERF} services register /etc/serf/web.service; {SERF} services pass web")
    return str(node.run("hostname -i"))


def fire(nodes: list[Container]) -> None:
    """The event is coalesced, so it follows all earlier member events."""
    nodes[0].run(f"{SERF} event marker")
    for node in nodes:
        node.expect(f"tail -n 1 {HANDLED}", "user")


def check_reload(node: Container) -> None:
    """The result of `systemctl reload` is that of the agent, also when the files no longer lead to its address."""
    node.write("/etc/serf/more.json", {"services": [{"name": "api", "prot": 80}]}, "644")
    node.run("if systemctl reload serf; then exit 1; fi; systemctl is-active serf")
    node.expect(f"{SERF} status | grep -c reload-rejected", "1")

    for number, settings in enumerate([{}, {"rpc_addr": "127.0.0.1:7400"}]):
        node.write("/etc/serf/more.json", {"tags": {"reload": str(number)}, **settings}, "644")
        node.run("systemctl reload serf")
        node.expect(f"{SERF} members | grep -c reload={number}", "1")
    node.run("rm /etc/serf/more.json; systemctl reload serf; systemctl is-active serf")
    print("ok a rejected reload fails, and the agent runs on")


def check_failed_start(node: Container) -> None:
    """systemd repeats the start for as long as the configuration is broken."""
    node.run("echo broken >/etc/serf/broken.json; if systemctl restart serf; then exit 1; fi")
    assert "connection refused" in node.run("! bash -c ': </dev/tcp/127.0.0.1/8600'").lower()

    node.run("rm /etc/serf/broken.json")
    node.expect("systemctl is-active serf", "active")
    print("ok clients are refused while no agent starts")


def check_watchdog(node: Container) -> None:
    """The join at a silent address takes 10 s, which is twice the time of the watchdog."""
    node.write("/etc/systemd/system/serf.service.d/watchdog.conf", "[Service]\nWatchdogSec=5\n", "644")
    node.run("systemctl daemon-reload; systemctl restart serf")
    process = node.run("systemctl show -P MainPID serf")

    node.run("systemd-run --unit=silent systemd-socket-activate -l 127.0.0.1:7999 sleep infinity")
    node.write("/etc/serf/seed.json", {"start_join": ["127.0.0.1:7999"]}, "644")
    node.run(f"{SERF} restart")
    node.expect("journalctl -u serf | grep -i '127.0.0.1:7999.*time' >/dev/null")
    node.expect("systemctl show -P MainPID serf", process)

    node.run(f"rm /etc/serf/seed.json; kill -STOP {process}")
    node.expect("journalctl -u serf | grep -c 'Watchdog timeout'", "1")
    print("ok the watchdog spares a slow join, and ends an agent that hangs")


def main() -> None:
    with image_and_network(__doc__) as package, ExitStack() as machines:
        nodes = [machines.enter_context(machine(f"web-{n}", {"serfdom.deb": package})) for n in (1, 2, 3)]
        ips = [set_up(node, nodes[0]) for node in nodes]
        until("the instances", lambda: {addresses(ip, WEB) for ip in ips}, {3})
        fire(nodes)
        for node in nodes:
            node.run(f"rm {HANDLED}")

        commands = ["systemctl restart serf", f"{INSTALL} --reinstall", f"{SERF} restart", "systemctl restart serf"]
        with no_answer_short(ips, WEB, 3):
            for starts, command in enumerate(commands, 2):
                for node in nodes:
                    node.run(command)
                    node.expect(STARTS, str(starts))
                print(f"ok {command}")

        # systemd stops the old agent whatever the configuration is. The next one starts when it is corrected.
        with no_answer_short(ips[:2], WEB, 3):
            nodes[2].run("echo broken >/etc/serf/broken.json; ! systemctl restart serf; rm /etc/serf/broken.json")
            nodes[2].expect("systemctl is-active serf", "active")
        print("ok a configuration that is corrected within the pause")

        fire(nodes)
        for node in nodes:
            node.expect(f"cat {HANDLED}", "user")

        check_reload(nodes[0])
        nodes[2].run("systemctl stop serf")
        nodes[0].expect(f"{SERF} members -status=left | cut -d' ' -f1", "web-3")
        print("ok a stop is a leave")

        check_failed_start(nodes[0])
        check_watchdog(nodes[1])


if __name__ == "__main__":
    main()
