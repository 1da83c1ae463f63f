#!/usr/bin/env python3
"""Runs `serf setup -dns` under systemd, each case on a fresh machine. It needs root.

Set DEBIAN_RELEASE=bullseye for Debian 11, whose systemd-resolved only reaches the agent through a route on its link.
"""

import argparse
import re
from pathlib import Path

from guide_machines import (
    OTHER_ADDRESS,
    OTHER_NAME,
    PROGRAMS,
    USUAL_SERVER,
    machines,
    mirror,
)
from guide_reader import enter, reboot
from testbed.debian_machines import RELEASE, image

INSTALL = "apt install -y ./serfdom-amd64.deb"
OUR_NAME = "web-1.node.serf"
# Everything that the command may add.
TRACES = "find /etc /run/systemd /sys/class/net/ -name '*serf-resolver*' | sort"
NETWORKD_FILE = "/etc/systemd/network/00-serf-resolver.network"
RESOLV_CONF = "stat -c '%N %i %y' /etc/resolv.conf; grep -v '^#' /etc/resolv.conf"


def assert_other_names_resolve(node):
    node.expect(f"getent hosts {OTHER_NAME}", f"{OTHER_ADDRESS} {OTHER_NAME}")


def assert_all_names_resolve(node):
    node.expect(f"getent hosts {OUR_NAME}", f"10.0.0.1 {OUR_NAME}")
    assert_other_names_resolve(node)


def assert_restored(node, kept_file=""):
    node.expect(TRACES, kept_file)
    assert "serf" not in node.run("ip route show table all")
    node.expect(f"! getent hosts {OUR_NAME}")
    node.expect("systemctl list-units --all --no-legend 'serf-resolver*'")
    assert_other_names_resolve(node)


def set_up(node, flags=""):
    """The names must work as soon as the command returns."""
    assert "dns_address_limit" in enter(node, f"serf setup {flags} -dns")
    node.run(f"getent hosts {OUR_NAME}")
    assert "dev lo " in node.run("ip route get 127.0.0.1")
    assert_all_names_resolve(node)


def setup_fails_but_joins(node, kept_file=""):
    """Returns the command's output."""
    output = enter(node, "serf setup -new -dns || code=$?; test $code = 1")
    node.expect("serf members | grep ^web-1", "web-1 10.0.0.1:7946 alive")
    assert_restored(node, kept_file)
    return output


def second_run_changes_nothing(node, resolver):
    state = f"systemctl show -P InvocationID serf {resolver}; find /etc -name 'serf-resolver*' -printf '%p %i %T@\\n'"
    before = node.run(state)
    enter(node, "serf setup -dns")
    assert node.run(state) == before


def whole_life(node, resolver):
    """The change lasts until a reset, a removal or a purge."""
    resolv_conf = node.run(RESOLV_CONF)
    set_up(node, "-new")
    assert node.run(RESOLV_CONF) == resolv_conf
    second_run_changes_nothing(node, resolver)

    for command in f"systemctl restart {resolver}", f"systemctl stop {resolver}; systemctl start {resolver}", f"{INSTALL} --reinstall":
        enter(node, command)
        assert_all_names_resolve(node)
    assert node.run(RESOLV_CONF) == resolv_conf

    reboot(node)
    assert_all_names_resolve(node)

    for removal in "apt remove -y serfdom", "apt purge -y serfdom":
        enter(node, removal)
        assert_restored(node)
        enter(node, INSTALL)
        set_up(node)

    enter(node, "serf setup -reset -force")
    assert_restored(node)
    assert node.run(RESOLV_CONF) == resolv_conf


def systemd_resolved_forwards_until_undone(node):
    whole_life(node, "systemd-resolved")


def own_name_still_resolves_to_the_real_address(node):
    node.run("echo '127.0.0.1 localhost' >/etc/hosts")
    set_up(node, "-new")
    node.expect("getent ahostsv4 web-1 | head -n 1 | cut -d ' ' -f 1", "10.0.0.1")


def dnsmasq_forwards_until_undone(node):
    """docs/guides/dns.md suggests these steps for a machine without a resolver."""
    enter(node, "apt install -y dnsmasq; sed -i '1i nameserver 127.0.0.1' /etc/resolv.conf")
    whole_life(node, "dnsmasq")


def outdated_files_are_rewritten_while_names_work(node):
    enter(node, "serf setup -new")
    assert_restored(node)

    set_up(node)
    files = "find /etc -name '*serf-resolver*' | sort | xargs sha256sum"
    link = "systemctl show -P InvocationID serf serf-resolver systemd-resolved; cat /sys/class/net/serf-resolver/ifindex"
    before = node.run(f"{files}; {link}")
    node.run(f"""systemctl disable serf-resolver-wait; rm /etc/systemd/system/serf-resolver-wait.service {NETWORKD_FILE}
        sed -i '/^SyslogIdentifier/a ExecStart=-networkctl reload' /etc/systemd/system/serf-resolver.service
        systemctl daemon-reload""")

    set_up(node)
    assert node.run(f"{files}; {link}") == before
    assert "networkctl" not in node.run("systemctl show -P ExecStart serf-resolver")


def loss_of_the_fallback_server_is_undone(node):
    node.write("/etc/systemd/resolved.conf.d/usual.conf", f"[Resolve]\nFallbackDNS={USUAL_SERVER}\n", "644")
    node.run("systemctl restart systemd-resolved")
    assert_other_names_resolve(node)
    resolv_conf = node.run(RESOLV_CONF)

    output = setup_fails_but_joins(node)
    assert "FallbackDNS" in output, output
    assert node.run(RESOLV_CONF) == resolv_conf

    node.run("sed -i s/FallbackDNS/DNS/ /etc/systemd/resolved.conf.d/usual.conf; systemctl restart systemd-resolved")
    set_up(node)


def undo_does_not_start_a_unit_that_was_stopped(node):
    set_up(node, "-new")
    node.run("systemctl disable --now serf-resolver; sed -i s/^DNS/FallbackDNS/ /etc/systemd/resolved.conf.d/usual.conf")
    node.run("systemctl restart systemd-resolved")
    assert "FallbackDNS" in setup_fails_but_joins(node)


def interruption_does_not_leave_the_machine_without_dns(node):
    node.run("sed -i s/^DNS/FallbackDNS/ /etc/systemd/resolved.conf.d/usual.conf; systemctl restart systemd-resolved")
    enter(node, "serf setup -new")

    for signal in "INT", "HUP", "KILL":
        node.run("systemd-run --collect --unit=setup serf setup -dns")
        node.expect(f"getent hosts {OUR_NAME}", f"10.0.0.1 {OUR_NAME}")
        node.run(f"systemctl kill --signal={signal} setup")
        node.expect("! systemctl -q is-active setup")
        if signal == "KILL":
            assert "FallbackDNS" in setup_fails_but_joins(node)
        assert_restored(node)


def networkd_leaves_the_link_alone(node):
    node.write("/etc/systemd/network/10-eth0.network", "[Match]\nName=eth0\n[Link]\nUnmanaged=yes\n", "644")
    node.write("/etc/systemd/network/90-all.network", "[Match]\nType=ether\n[Network]\nDHCP=yes\n", "644")
    node.run("systemctl enable --now systemd-networkd")

    setup_fails_but_joins(node, NETWORKD_FILE)
    enter(node, "serf setup -reset -force; rm /etc/serf/admin.key")
    assert_restored(node)

    output = setup_fails_but_joins(node, NETWORKD_FILE)
    assert "`networkctl reload`" in output and "reboot" in output, output
    node.run("networkctl reload")
    set_up(node)

    node.run("systemctl restart systemd-networkd")
    node.expect("networkctl --no-legend | grep -c 'serf-resolver.*unmanaged'", "2")
    assert_all_names_resolve(node)


def bypassed_stub_gets_the_command_that_ends_it(node):
    node.run("ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf; sed -i 's/^hosts:.*/hosts: files dns/' /etc/nsswitch.conf")
    node.run(re.search(r"`(ln [^`]+)`", setup_fails_but_joins(node))[1])
    set_up(node)


def bypassed_stub_works_through_nss(node):
    enter(node, "apt install -y libnss-resolve; ln -sf /run/systemd/resolve/resolv.conf /etc/resolv.conf")
    # There, the module doesn't return the agent's answers, so programs need the stub after all.
    if RELEASE == "bullseye":
        node.run(re.search(r"`(ln [^`]+)`", setup_fails_but_joins(node))[1])
    set_up(node, "-new")
    assert "127.0.0.1" not in node.run("cat /etc/resolv.conf")


def machine_without_a_resolver_still_joins(node):
    state = f"{RESOLV_CONF}; dpkg-query -W"
    before = node.run(state)

    output = setup_fails_but_joins(node)
    assert "systemd-resolved" in output and "dnsmasq" in output, output
    assert node.run(state) == before


# Whether the machine begins with systemd-resolved.
CASES = {
    systemd_resolved_forwards_until_undone: True,
    own_name_still_resolves_to_the_real_address: True,
    outdated_files_are_rewritten_while_names_work: True,
    loss_of_the_fallback_server_is_undone: True,
    undo_does_not_start_a_unit_that_was_stopped: True,
    interruption_does_not_leave_the_machine_without_dns: True,
    networkd_leaves_the_link_alone: True,
    bypassed_stub_gets_the_command_that_ends_it: True,
    bypassed_stub_works_through_nss: True,
    dnsmasq_forwards_until_undone: False,
    machine_without_a_resolver_still_joins: False,
}


def run_cases(description, has_resolved, packages):
    """Runs the cases that the command line names. The keys of `has_resolved` are all cases, which may install `packages`."""
    cases = {case.__name__: case for case in has_resolved}
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("package", type=Path, help="serfdom-amd64.deb")
    parser.add_argument("case", nargs="*", help=f"default: {' '.join(cases)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.case) - set(cases):
        parser.error(f"unknown case {', '.join(unknown)}; choose from {', '.join(cases)}")

    with image(PROGRAMS):
        files = {"serfdom-amd64.deb": arguments.package.resolve(strict=True), "mirror": mirror(packages)}
        for name in arguments.case or cases:
            with machines(["web-1"], files, has_resolved=has_resolved[cases[name]]) as nodes:
                enter(nodes["web-1"], INSTALL)
                cases[name](nodes["web-1"])
            print(f"ok {name}", flush=True)


if __name__ == "__main__":
    run_cases(__doc__, CASES, {"dnsmasq", "libnss-resolve"})
