#!/usr/bin/env python3
"""Follows docs/reference/resolvers.md word for word under systemd, on machines that begin without a resolver. It needs root.

Without a package, the test only checks that it has a step for each block.
"""

import argparse
from dataclasses import replace
from pathlib import Path

from guide_machines import OTHER_ADDRESS, OTHER_NAME, PROGRAMS, machines, mirror
from guide_reader import enter, follow
from guide_steps import DOCS, NAMES, debian_packages, first_cluster, steps
from testbed.debian_machines import image


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", nargs="?", type=Path, help="serfdom-amd64.deb")
    arguments = parser.parse_args()

    # These readers leave out -dns, so the names don't resolve yet.
    cluster = [replace(step, text=step.text.replace(" -dns", "")) for step in first_cluster() if step.language == "sh"]
    page = steps(DOCS / "reference/resolvers.md", {})
    print(f"ok the page has {len(page)} steps", flush=True)
    if not arguments.package:
        return

    with image(PROGRAMS):
        files = {"serfdom-amd64.deb": arguments.package.resolve(strict=True), "mirror": mirror(debian_packages([cluster, page]))}
        with machines(NAMES, files, has_resolved=False) as nodes:
            follow(nodes, [*cluster, *page])
            nodes["web-2"].expect(f"getent hosts {OTHER_NAME}", f"{OTHER_ADDRESS} {OTHER_NAME}")
            print("ok resolvers.md", flush=True)

            # web-2 has the unit for systemd-resolved, and web-3 has BIND.
            nodes["web-3"].run("echo nameserver 127.0.0.1 > /etc/resolv.conf")
            for name in "web-2", "web-3":
                enter(nodes[name], "serf setup -dns")
                nodes[name].expect("find /etc -name 'serf-resolver*'")
            print("ok -dns leaves a working resolver alone")


if __name__ == "__main__":
    main()
