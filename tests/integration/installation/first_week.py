#!/usr/bin/env python3
"""Takes the shortest way through the guides to a cluster with names, HAProxy, deploys from CI and Prometheus, and adds a server.

It needs root. Without a package, the test only counts the commands and the files that the reader needs.
"""

import argparse
from dataclasses import replace
from pathlib import Path

import guide_deploys
from guide_machines import OTHER_ADDRESS, OTHER_NAME, PROGRAMS, machines, mirror
from guide_reader import await_output, enter, follow, paste_values, rotation_stays
from guide_steps import (
    DOCS,
    NAMES,
    Block,
    debian_packages,
    first_cluster,
    sections,
    split_at,
    steps,
)
from testbed.debian_machines import image

MAX_COMMANDS = 25
MAX_FILES = 6
SCRAPED = """curl -s 127.0.0.1:9090/api/v1/query -d 'query=up{job="serf"}==1' | jq -r '.data.result[].metric.instance' | sort | xargs"""


def guide(name, not_run=None):
    return sections(steps(DOCS / f"guides/{name}.md", not_run or {}))


DEPLOYS, ALERTS, MACHINES = guide("deploys", guide_deploys.NOT_RUN), guide("alerts"), guide("machines")
HAPROXY = guide("load-balancer")["HAProxy"]
# The load balancer guide has this command in its introduction.
FIREWALL = replace(HAPROXY[0], language="sh", text="ufw allow 8000/tcp\n", path=None)
APPLICATION = DEPLOYS["Write the deploy script"]
CI = DEPLOYS["Deploy from CI"]
TOKEN = ALERTS["1. Give Prometheus a token"]
METRICS = ALERTS["2. Serve the metrics"]
# The page goes on to count three agents, and here the CI machine is a fourth.
RULES, _, _ = split_at(ALERTS["3. Load the rules"], "$ curl")
WEEK = [*first_cluster(), FIREWALL, *HAPROXY, *APPLICATION, *CI, *TOKEN, *METRICS, *RULES]


def on(names, section):
    return [replace(step, machines=names) for step in section]


def count():
    """A command for all machines counts once. A `console` block only shows something."""
    assert f"`{FIREWALL.text.strip()}`" in (DOCS / "guides/load-balancer.md").read_text()
    blocks = [step for step in WEEK if isinstance(step, Block)]
    files = [block.path for block in blocks if block.path]
    commands = [line for block in blocks if block.language == "sh" and not block.path for line in block.text.splitlines()]

    print(*commands, *files, sep="\n")
    packed = [command for command in commands if any(word in command for word in (";", "&&", "<<"))]
    assert not packed, f"these lines have more than one command: {packed}"
    assert len(commands) <= MAX_COMMANDS and len(files) <= MAX_FILES, f"{len(commands)} commands and {len(files)} files"
    print(f"ok {len(commands)} commands and {len(files)} files", flush=True)


def metrics_take_no_server_out_of_dns(nodes):
    """All agents open their port at once."""
    follow(nodes, TOKEN)
    with rotation_stays(nodes, "1 2 3"):
        follow(nodes, on([*NAMES, "ci-1"], METRICS))
        follow(nodes, RULES)
        await_output(nodes["web-2"], SCRAPED, "ci-1 web-1 web-2 web-3")


def drains_raise_an_alert(nodes):
    summary = """curl -s 127.0.0.1:9090/api/v1/alerts | jq -r '.data.alerts[] | select(.labels.service == "web").annotations.summary'"""
    enter(nodes["web-1"], "serf drain on; ssh web-3 serf drain on")
    await_output(nodes["web-2"], summary, "The service web has only 1 of its instances available.")
    enter(nodes["web-1"], "serf drain off; ssh web-3 serf drain off")


def person_on_call_can_only_drain(nodes):
    follow(nodes, ALERTS["Open the web UI"])
    serf = paste_values(nodes, "runuser -u daemon -- env SERF_RPC_AUTH=SECRET serf")

    enter(nodes["web-1"], f"{serf} drain -node=web-3 on")
    await_output(nodes["web-2"], "dig +short web.service.serf | sort", "10.0.0.1\n10.0.0.2")
    enter(nodes["web-1"], f"{serf} drain -node=web-3 off; {serf} services weight -cluster web reset")
    assert "serf token add alice -extend -deploy=web" in enter(nodes["web-1"], f"! {serf} deploy web v21")


def fourth_server_needs_one_line(nodes):
    preparation, _, _ = split_at(MACHINES["Prepare a machine or an image"], "Save an image")
    join, *_ = MACHINES["Add a machine"]
    assert len(join.text.splitlines()) == 1, join.text
    follow(nodes, [*preparation, join, *on(["web-4"], APPLICATION)])

    new = nodes["web-4"]
    await_output(nodes["web-1"], "dig +short web.service.serf | grep -c 10.0.0.4", "1")
    assert nodes["web-1"].run("curl -sS http://web-4.node.serf/version") == "v20"
    new.expect(f"getent hosts web-1.node.serf {OTHER_NAME}", f"10.0.0.1 web-1.node.serf {OTHER_ADDRESS} {OTHER_NAME}")
    await_output(nodes["web-2"], SCRAPED, "ci-1 web-1 web-2 web-3 web-4")
    await_output(nodes["web-1"], "grep -c 10.0.0.4:80 /etc/haproxy/haproxy.cfg", "1")
    await_output(new, "serf status | grep -e ^Warnings -e '^No problems'", "No problems.")


CHECKS = [metrics_take_no_server_out_of_dns, drains_raise_an_alert, person_on_call_can_only_drain, fourth_server_needs_one_line]


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", nargs="?", type=Path, help="serfdom-amd64.deb")
    arguments = parser.parse_args()
    count()
    if not arguments.package:
        return

    with image(PROGRAMS):
        files = {"serfdom-amd64.deb": arguments.package.resolve(strict=True), "mirror": mirror(debian_packages([WEEK]))}
        with machines(NAMES, files) as nodes:
            follow(nodes, [*first_cluster(), FIREWALL, *HAPROXY, *APPLICATION])
            guide_deploys.from_ci(nodes, CI)
            nodes["web-3"].expect("curl -sS http://web-1.node.serf:8000/version", "v20")

            for check in CHECKS:
                check(nodes)
                print(f"ok {check.__name__}", flush=True)


if __name__ == "__main__":
    main()
