#!/usr/bin/env python3
"""Follows docs/guides/machines.md word for word under systemd, which takes web-5 from an image to its retirement. It needs root.

Without a package, the test only checks that it has a step for each block.
"""

import argparse
import json
import re
import time
from pathlib import Path

from guide_machines import PROGRAMS, machines, mirror
from guide_reader import (
    IN_ROTATION,
    await_output,
    copy_values,
    enter,
    enter_with_answers,
    follow,
    paste_values,
    reboot,
    rotation_stays,
)
from guide_steps import (
    DOCS,
    NAMES,
    debian_packages,
    first_cluster,
    sections,
    split_at,
    steps,
)
from testbed.debian_machines import image

# The other machines have fixed addresses.
LEASED = ["web-5", "web-6"]
PASSWORD = "correct-horse"
ADD_USER = f"""useradd --create-home --groups sudo alice; echo alice:{PASSWORD} | chpasswd
install -D -m 644 /mnt/ssh/key.pub ~alice/.ssh/authorized_keys"""
AGENT_PROCESS = "systemctl show -P MainPID serf"
SECRET_FILES = ["/etc/serf/agent.setup.json", "/etc/serf/invitation.json", "/etc/serf/token-prometheus.json", "/var/lib/serf/keyring"]
# It tells a clone from the machine whose invitation stays.
ADDRESS_FILE = "/var/lib/serf/address.json"


def await_rotation(nodes, numbers):
    for name in NAMES:
        await_output(nodes[name], IN_ROTATION, numbers)


def await_no_problems(nodes, *newcomers):
    for name in *NAMES, *newcomers:
        await_output(nodes[name], "serf status | grep -e ^Warnings -e '^No problems'", "No problems.")


def await_names(node):
    await_output(node, "getent hosts web-1.node.serf", "10.0.0.1 web-1.node.serf")


def secrets_of(invitation):
    settings = json.loads(invitation)
    return [settings["identity"], settings["encrypt_key"]]


def prepare(nodes, section):
    follow(nodes, section)
    nodes["web-5"].expect("ls /etc/serf; serf members | cut -d' ' -f1", "agent.json deploy.d web-5")


def add(nodes, section):
    """The pasted invitation must reach neither the screen nor the journal, in which sudo logs its commands."""
    before, paste, after = split_at(section, "serf invite web-5")
    enter(nodes["web-1"], "serf token add prometheus")
    copy_values(nodes, enter(nodes["web-1"], "serf token list"))
    follow(nodes, before)

    nodes["web-5"].run(ADD_USER)
    invite, set_up = paste_values(nodes, paste.text).splitlines()
    [invitation] = re.findall(r"(?ms)^\{$.*^\}$", enter(nodes["web-1"], invite))
    screen = enter_with_answers(nodes["web-1"], set_up, {"password for alice": PASSWORD, "Paste the invitation": invitation})
    journal = nodes["web-5"].run("journalctl")
    for secret in PASSWORD, *secrets_of(invitation):
        assert secret[-12:] not in screen, screen
        assert secret[-12:] not in journal

    follow(nodes, after)
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-4", "web-5")
    for name, key, value in ("web-4", "bind", "10.0.0.4"), ("web-5", "interface", "eth0"):
        await_names(nodes[name])
        settings = json.loads(nodes[name].run("cat /etc/serf/agent.setup.json"))
        assert settings.get(key) == value, f"{name} has {key}={settings.get(key)}"


def free_a_clone(nodes, section):
    """The clone boots with the identity of web-5, which must stay in rotation throughout."""
    before, reset, after = split_at(section, "serf setup -reset")
    process = nodes["web-5"].run(AGENT_PROCESS)

    with rotation_stays(nodes, "1 2 3 4 5"):
        follow(nodes, before)
        clone = nodes["web-6"]
        clone.expect("test $(systemctl show -P NRestarts serf) -gt 0")
        assert "-reset" in enter(nodes["web-1"], "! serf invite web-6 | ssh web-6 serf setup")
        enter(nodes["web-1"], "serf revoke -keep-key web-6")

        enter_with_answers(clone, reset.text, {"Go on? [y/N]": "y"})
        clone.expect("systemctl show -P ActiveState serf; systemctl show -P UnitFileState serf", "inactive disabled")
        clone.run("ls /etc/serf/before-reset-*/invitation.json /var/lib/serf/before-reset-*/keyring")
        clone.run("rm -r /etc/serf/before-reset-* /var/lib/serf/before-reset-*")

        follow(nodes, after)
        clone.expect("systemctl is-enabled serf", "enabled")
        await_names(clone)
        await_output(nodes["web-1"], "serf members | grep -E '^web-[56]'", "web-5 10.0.0.5:7946 alive\nweb-6 10.0.0.6:7946 alive")
        await_no_problems(nodes, "web-5", "web-6")
    assert nodes["web-5"].run(AGENT_PROCESS) == process


def new_addresses_and_reboots(nodes, section):
    new_lease, restart, after = split_at(section, "reboot")
    process = nodes["web-5"].run(AGENT_PROCESS)
    follow(nodes, new_lease)
    await_rotation(nodes, "1 2 3 4 105")
    assert nodes["web-5"].run(AGENT_PROCESS) == process

    # The machine gets yet another lease while it boots.
    nodes.assign_address("web-5", "10.0.0.205")
    follow(nodes, [restart])
    await_rotation(nodes, "1 2 3 4 205")
    await_no_problems(nodes, "web-5")

    shutdown, switch_on = after
    follow(nodes, [shutdown])
    for name in NAMES:
        await_output(nodes[name], "serf status | grep -c 'member-away: web-5 '", "1")
    nodes.assign_address("web-5", "10.0.0.5")
    follow(nodes, [switch_on])
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-5")

    drained_machine_leaves_quietly(nodes)
    setup_replaces_a_fixed_address(nodes)


def drained_machine_leaves_quietly(nodes):
    nodes["web-5"].run("serf drain on; systemctl stop serf")
    await_output(nodes["web-1"], "serf members -status=left | grep -c ^web-5", "1")
    assert "member-away" not in enter(nodes["web-1"], "serf status")
    nodes["web-5"].run("systemctl start serf; serf drain off")
    await_rotation(nodes, "1 2 3 4 5")


def setup_replaces_a_fixed_address(nodes):
    """The address changes under the running agent, and then during a reboot."""
    nodes.change_address("web-4")
    enter(nodes["web-4"], "serf setup")
    await_rotation(nodes, "1 2 3 5 104")

    nodes.assign_address("web-4", "10.0.0.4")
    reboot(nodes["web-4"])
    enter(nodes["web-4"], "serf setup")
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-4")


def purge(nodes, section):
    follow(nodes, section)
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-5")
    await_names(nodes["web-5"])
    enter(nodes["web-1"], "ssh web-5 serf setup </dev/null")

    # The settings of 0.5.0 rely on the package's file.
    nodes["web-4"].run("sed -i '/data_dir\\|rejoin_after_leave/d' /etc/serf/agent.setup.json")
    [block] = section
    enter(nodes["web-4"], block.text)
    await_rotation(nodes, "1 2 3 4 5")


def replace(nodes, section):
    """Afterwards, web-4 is replaced in the other order, with the command that `serf invite` shows."""
    follow(nodes, section)
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-5")

    _, commands, _ = split_at(section, "serf revoke")
    nodes.install("web-4", nodes.image)
    invite = paste_values(nodes, commands.text).removeprefix("serf revoke web-5\n")
    output = enter(nodes["web-1"], invite.replace("web-5", "web-4"))
    [revoke] = re.findall(r"serf revoke [0-9a-f]+", output)
    enter(nodes["web-1"], revoke)
    await_rotation(nodes, "1 2 3 4 5")
    await_no_problems(nodes, "web-4")


def retire(nodes, section):
    """Afterwards, web-6 is retired as a machine that is already gone."""
    follow(nodes, section)
    await_rotation(nodes, "1 2 3 4")
    await_no_problems(nodes)

    nodes.remove("web-6")
    await_output(nodes["web-2"], "serf members -status=failed | grep -c ^web-6", "1")
    enter(nodes["web-1"], "serf force-leave web-6; serf revoke web-6")
    await_no_problems(nodes)


def uninstall(nodes, section):
    """A purge must leave only the files with secrets and the address, and nothing may remain in the end."""
    [block] = section
    purge_package, delete = block.text.splitlines()
    enter(nodes["web-5"], purge_package)
    nodes["web-5"].expect("find /etc/serf /var/lib/serf -type f ! -name 'keyring.*' | sort", " ".join(sorted([*SECRET_FILES, ADDRESS_FILE])))
    enter(nodes["web-5"], delete)
    nodes["web-5"].expect("! pgrep -x serf; find /etc /run /usr /var/lib -name '*serf*' ! -path '/var/lib/dpkg/*' 2>/dev/null | cat")


# By heading. These also check what the page promises without showing it.
READERS = {
    "Prepare a machine or an image": prepare,
    "Add a machine": add,
    "Free a clone": free_a_clone,
    "New addresses and reboots": new_addresses_and_reboots,
    "Purge and reinstall": purge,
    "Replace a machine": replace,
    "Retire a machine": retire,
    "Uninstall": uninstall,
}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", nargs="?", type=Path, help="serfdom-amd64.deb")
    arguments = parser.parse_args()

    page = steps(DOCS / "guides/machines.md", {})
    parts = sections(page)
    assert list(parts) == list(READERS), f"the page's sections differ from READERS: {list(parts)}"
    print(f"ok {len(parts)} sections have {len(page)} steps", flush=True)
    if not arguments.package:
        return

    package = arguments.package.resolve(strict=True)
    with image(PROGRAMS):
        files = {"serfdom-amd64.deb": package, "mirror": mirror(debian_packages([first_cluster(), page]))}
        with machines(NAMES, files, LEASED) as nodes:
            follow(nodes, first_cluster())
            for heading, section in parts.items():
                started = time.monotonic()
                READERS[heading](nodes, section)
                print(f"ok {heading} ({time.monotonic() - started:.0f} s)", flush=True)


if __name__ == "__main__":
    main()
