#!/usr/bin/env python3
"""Follows docs/reference/resolvers.md word for word under systemd, on machines that begin without a resolver. It needs root.

Without a package, the test only checks that it has a step for each block.
"""

import argparse
from pathlib import Path

from guide_machines import OTHER_ADDRESS, OTHER_NAME, PROGRAMS, machines, mirror
from guide_reader import await_output, enter, follow
from guide_steps import (
    DOCS,
    NAMES,
    debian_packages,
    first_cluster_without_dns,
    sections,
    steps,
)
from testbed.debian_machines import image

# The command with which each section's names must resolve afterwards. The last section has its own.
DIG = "dig @127.0.0.1 +short web.service.serf"
LOOKUPS = {"dnsmasq": DIG, "Unbound": DIG, "BIND": DIG, "systemd-resolved": "getent hosts web.service.serf | cut -d' ' -f1"}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", nargs="?", type=Path, help="serfdom-amd64.deb")
    arguments = parser.parse_args()

    cluster = first_cluster_without_dns()
    page = steps(DOCS / "reference/resolvers.md", {})
    assert set(LOOKUPS) < set(sections(page)), f"the page's sections differ from LOOKUPS: {list(sections(page))}"
    print(f"ok the page has {len(page)} steps", flush=True)
    if not arguments.package:
        return

    with image(PROGRAMS):
        files = {"serfdom-amd64.deb": arguments.package.resolve(strict=True), "mirror": mirror(debian_packages([cluster, page]))}
        with machines(NAMES, files, has_resolved=False) as nodes:
            follow(nodes, cluster)
            for heading, section in sections(page).items():
                follow(nodes, section)
                if heading in LOOKUPS:
                    [name] = section[-1].machines
                    await_output(nodes[name], f"{LOOKUPS[heading]} | sort", "10.0.0.1\n10.0.0.2\n10.0.0.3")
            nodes["web-2"].expect(f"getent hosts {OTHER_NAME}", f"{OTHER_ADDRESS} {OTHER_NAME}")
            print("ok resolvers.md", flush=True)

            # web-2 has the unit for systemd-resolved, and web-3 has BIND.
            nodes["web-3"].run("echo nameserver 127.0.0.1 > /etc/resolv.conf")
            for name in "web-2", "web-3":
                enter(nodes[name], "serf setup -dns")
                nodes[name].expect("find /etc -type f -name '*serf-resolver*'", "/etc/systemd/system/serf-resolver-wait.service")
            print("ok -dns leaves a working resolver alone")


if __name__ == "__main__":
    main()
