#!/usr/bin/env python3
"""Follows docs/three-machines.md and then each guide word for word, on one cluster under systemd. It needs root.

guide_steps.py describes how a page is read. Without a package, the test only checks that each block is run or has a reason.
"""

import argparse
import json
import re
import shutil
import tempfile
import time
from contextlib import chdir
from pathlib import Path

from guide_machines import machines, mirror
from guide_reader import await_output, enter, follow, follow_block
from guide_steps import NAMES, steps
from testbed.debian_machines import image, run
from testbed.engines import IMAGE, pack_image

DOCS = Path(__file__).resolve().parents[3] / "docs"
# In the order of the run. Only canary needs another guide.
GUIDES = ["load-balancer", "canary", "deploys", "nightly-jobs", "dns", "recipes", "containers", "alerts", "two-sites"]
GUIDES_NOT_RUN = {"kubernetes": "its cluster consists of pods, and has its own test"}
# The beginning of each block, and the reason.
BLOCKS_NOT_RUN = {
    "deploys": {"[1/3] web-1 ok": "a sample of output; deploy.py causes this failure"},
    "recipes": {"- job_name: web-dns": "it needs a resolver from another guide; run.py runs it"},
}
# A machine in a container may not set Podman's default limits.
PODMAN_LIMITS = '[containers]\npids_limit = 0\ndefault_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]\n'


def read_pages():
    present = {page.stem for page in DOCS.glob("guides/*.md")}
    differing = present ^ {*GUIDES, *GUIDES_NOT_RUN}
    assert not differing, f"docs/guides differs from GUIDES and GUIDES_NOT_RUN in {differing}"

    pages = [DOCS / "three-machines.md", *(DOCS / f"guides/{guide}.md" for guide in GUIDES)]
    return {page.stem: steps(page, BLOCKS_NOT_RUN.get(page.stem, {})) for page in pages}


def debian_packages(pages):
    lines = [line for page in pages.values() for step in page for line in re.findall(r"apt install ([^#\n]*)", step.text)]
    return {word for line in lines for word in line.split() if word[0].isalnum()}


def three_machines(nodes, page):
    """Its last block is optional, and `address_reaches_logins_and_units` runs it. The guides must work without it."""
    follow(nodes, page[:-1])

    first_key = json.loads(nodes["web-2"].run("cat /etc/serf/invitation.json"))["encrypt_key"]
    assert first_key not in enter(nodes["web-1"], "serf keys -list")
    assert "lacks the right 'event'" in enter(nodes["web-2"], "! serf event deploy")
    for name, node in nodes.items():
        node.expect("ufw status | head -n 1", "Status: active")
        assert "encrypted = true" in node.run("env -i /usr/bin/serf info")
        assert first_key not in node.run("cat /var/lib/serf/keyring")
        assert "permission denied" in enter(node, "! runuser -u daemon -- serf members")
        for secret in "/etc/serf/invitation.json", f"/root/{name}.json":
            node.run(f"test -e {secret}; runuser -u daemon -- test ! -r {secret}")


def address_reaches_logins_and_units(nodes, block):
    follow(nodes, [block])
    for command in "su - -c env", "systemctl show -P Environment serf-render@any", "systemctl show -P Environment serf-containers":
        assert "SERF_RPC_ADDR=unix:/run/serf/rpc.sock" in nodes["web-1"].run(command), command


def load_balancer(nodes, page):
    """Each proxy also follows a drain."""
    follow(nodes, page)

    requests = [step for step in page if step.language == "console"]
    enter(nodes["web-3"], "serf drain -service=web on")
    for step in requests:
        await_output(nodes[step.machines[0]], step.text.splitlines()[0].removeprefix("$ "), "web-1\nweb-2")
    enter(nodes["web-3"], "serf drain -service=web off")
    follow(nodes, requests)


def deploys(nodes, page):
    started = "systemctl show -P ExecMainStartTimestampMonotonic nginx"
    before = nodes["web-1"].run(started)
    [power_cut] = [step for step in page if step.text.startswith("Cut the power")]
    next_step = page.index(power_cut) + 1
    follow(nodes, page[:next_step])
    await_output(nodes["web-1"], "serf members -status=failed | grep -c web-3", "1")
    follow(nodes, page[next_step:])

    assert nodes["web-1"].run(started) != before, "nginx has not restarted"
    nodes["web-1"].run("if runuser -u serf -- systemctl --no-ask-password stop nginx; then exit 1; fi")
    # The guide for alerts drains two of the three machines.
    enter(nodes["web-1"], "serf services minimum web 0")


def nightly_jobs(nodes, page):
    """cron also runs the line, at the next minute."""
    follow(nodes, page)
    assert [name for name, node in nodes.items() if "www-" in node.run("ls /var/backups")] == ["web-2"]

    nodes["web-2"].run("rm /var/backups/www-*; sed 's/^0 3/* */' /etc/cron.d/backup > /etc/cron.d/soon")
    await_output(nodes["web-2"], "ls /var/backups | grep -c ^www-", "1")
    nodes["web-2"].run("rm /etc/cron.d/soon")


def load_application(node, engine):
    """The image that the reader brings along."""
    with tempfile.TemporaryDirectory() as directory, chdir(directory):
        Path("image/www").mkdir(parents=True)
        Path("image/www/health").touch()
        pack_image()
        run(f"""docker exec -i {node.name} {engine} import --change 'CMD ["/app"]' - {IMAGE} < image.tar""")


def containers(nodes, page):
    """In the end, Traefik must also reach a container of Podman."""
    [start] = [step for step in page if step.text.startswith("docker run")]
    [request] = [step for step in page if step.language == "console"]
    follow(nodes, page[:page.index(start)])
    for name in start.machines:
        load_application(nodes[name], "docker")
    follow(nodes, page[page.index(start):])

    nodes["web-1"].write("/etc/containers/containers.conf", PODMAN_LIMITS)
    load_application(nodes["web-1"], "podman")
    enter(nodes["web-1"], start.text.replace("docker run", "podman run"))
    follow_block(nodes["web-1"], request)
    its_page = nodes["web-1"].run("podman exec shop-1 hostname")
    await_output(nodes["web-1"], "curl -s -H 'Host: shop.example.com' http://10.0.0.2:8000/", its_page)


# These also check what a page promises without showing it.
READERS = {"three-machines": three_machines, "load-balancer": load_balancer, "deploys": deploys, "nightly-jobs": nightly_jobs,
           "containers": containers}


def assert_healthy(nodes):
    """A guide leaves the cluster fit for the next one."""
    for node in nodes.values():
        node.expect("dig @127.0.0.1 -p 8600 +short web.service.serf | sort", "10.0.0.1 10.0.0.2 10.0.0.3")
        node.expect("systemctl list-units --no-legend --state=failed,auto-restart 'serf*'")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", nargs="?", type=Path, help="serfdom-amd64.deb")
    parser.add_argument("guide", nargs="*", help=f"in the order of the run; default: {' '.join(GUIDES)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.guide) - set(GUIDES):
        parser.error(f"unknown guide {', '.join(unknown)}; choose from {', '.join(GUIDES)}")
    if "canary" in arguments.guide and "load-balancer" not in arguments.guide:
        parser.error("canary continues load-balancer; name that guide before it")

    pages = read_pages()
    print(f"ok {len(pages)} pages have {sum(map(len, pages.values()))} steps", flush=True)
    if not arguments.package:
        return

    package = arguments.package.resolve(strict=True)
    with image(["busybox", "dpkg-scanpackages", "ip", "traefik"]):
        files = {"serfdom-amd64.deb": package, "mirror": mirror(debian_packages(pages)), "traefik": Path(shutil.which("traefik")).resolve()}
        with machines(NAMES, files) as nodes:
            for name in "three-machines", *(arguments.guide or GUIDES):
                started = time.monotonic()
                READERS.get(name, follow)(nodes, pages[name])
                assert_healthy(nodes)
                print(f"ok {name}.md ({time.monotonic() - started:.0f} s)", flush=True)
            address_reaches_logins_and_units(nodes, pages["three-machines"][-1])


if __name__ == "__main__":
    main()
