#!/usr/bin/env python3
"""Begins a cluster on three machines with the package. Each new one needs one file and two commands. Then revokes one.

Usage, as root: tests/integration/suite installation/debian_trust.py PACKAGE.deb
"""

import json
from contextlib import ExitStack

from testbed.debian_machines import Container, image_and_network, machine

JOIN = ["install -g serf -m 640 invitation.json /etc/serf/", "systemctl restart serf"]
ALIVE = "serf members -status=alive | cut -d' ' -f1 | sort"
KEYRING = "cat /var/lib/serf/keyring"


def join(node: Container, invitation: str) -> None:
    node.write("invitation.json", json.loads(invitation))
    for command in JOIN:
        node.run(command)


def main() -> None:
    with image_and_network(__doc__) as package, ExitStack() as machines:
        nodes = {name: machines.enter_context(machine(name, {"serfdom.deb": package})) for name in ["ops-1", "web-1", "web-2"]}
        admin, kept, revoked = nodes.values()
        for node in nodes.values():
            node.run("apt install -y ./serfdom.deb")

        join(admin, admin.run("serf trust init -new ops-1 -bind=0.0.0.0 2>/dev/null"))
        admin.run("serf trust role web -value='status/*'")
        for name in "web-1", "web-2":
            join(nodes[name], admin.run(f"serf invite {name} -role=web -bind=0.0.0.0 2>/dev/null"))
        for node in nodes.values():
            node.expect(ALIVE, "ops-1 web-1 web-2")
        admin.expect("serf doctor >/dev/null")
        print("ok one file and two commands join a machine")

        revoked.run("serf kv put -copies=3 status/web-2 up")
        assert "lacks the right 'value'" in revoked.run("! serf kv put config/port 1")
        old_keys = revoked.run(KEYRING)
        admin.show("serf revoke web-2")

        assert admin.run(KEYRING) == kept.run(KEYRING) != old_keys
        assert revoked.run(KEYRING) == old_keys

        # The invitations in /etc/serf still have the old key.
        for node in admin, kept:
            node.run("systemctl stop serf; systemctl start serf")

        # The machine is reinstalled, so it has no record of its revocation.
        revoked.run("systemctl stop serf; rm -r /var/lib/serf; systemctl start serf")
        assert "decrypt" in revoked.run(f"! serf join {admin.name}")
        for node in admin, kept:
            node.expect(ALIVE, "ops-1 web-1")
            node.expect("serf kv get status/web-2", "up")
        print("ok a revoked machine cannot return, and its value stays")


if __name__ == "__main__":
    main()
