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
from concurrent.futures import ThreadPoolExecutor
from contextlib import chdir
from pathlib import Path

import guide_deploys
from guide_machines import PROGRAMS, machines, mirror
from guide_reader import await_output, enter, follow, follow_block, reboot
from guide_steps import DOCS, NAMES, debian_packages, steps
from testbed.debian_machines import image, run
from testbed.engines import IMAGE, pack_image

# In the order of the run. Only canary needs another guide.
GUIDES = ["load-balancer", "canary", "deploys", "nightly-jobs", "dns", "recipes", "containers", "alerts", "two-sites"]
GUIDES_NOT_RUN = {
    "kubernetes": "its cluster consists of pods, and has its own test",
    "machines": "it needs more machines and leased addresses; machine_lifecycle.py runs it",
}
# The beginning of each block, and the reason.
BLOCKS_NOT_RUN = {
    "deploys": guide_deploys.NOT_RUN,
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


def three_machines(nodes, page):
    """Afterwards, the cluster must also stand what the security guide describes."""
    follow(nodes, page)
    assert "lacks the right 'event'" in enter(nodes["web-2"], "! serf event deploy")
    for node in nodes.values():
        node.expect("ufw status | head -n 1", "Status: active")
        assert "encrypted = true" in node.run("env -i /usr/bin/serf info")
        node.expect("serf status | grep -c -e '^No problems' -e arning", "1")
        assert "Authentication required" in enter(node, "! runuser -u daemon -- serf members")
        node.expect("runuser -u daemon -- find /etc/serf -type f -readable 2>/dev/null || true")

    second_run_changes_nothing(nodes)
    token_admits_an_ordinary_user(nodes["web-1"])
    machine_is_replaced(nodes, page)


def second_run_changes_nothing(nodes):
    state = "systemctl show -P MainPID serf; ls -l --full-time /etc/serf"
    before = [node.run(state) for node in nodes.values()]
    enter(nodes["web-1"], "serf setup -new -dns; ssh web-2 serf setup -dns </dev/null")
    assert [node.run(state) for node in nodes.values()] == before


def token_admits_an_ordinary_user(node):
    secret = node.run("serf token add ci -value=motd 2>/dev/null")
    write = f"runuser -u daemon -- env SERF_RPC_AUTH={secret} serf kv put -copies=3 motd hello"
    node.run(write)
    node.run("serf token remove ci")
    assert "Invalid authentication token" in node.run(f"! {write}")


def machine_is_replaced(nodes, page):
    """web-3 is revoked, the whole cluster reboots, and a new machine takes its name."""
    first_key = json.loads(nodes["web-2"].run("cat /etc/serf/invitation.json"))["encrypt_key"]
    enter(nodes["web-1"], "serf revoke web-3")
    assert first_key not in enter(nodes["web-1"], "serf keys -list")

    with ThreadPoolExecutor() as pool:
        list(pool.map(reboot, nodes.values()))
    await_output(nodes["web-2"], "serf services | tail -n 1", "web 2 of 2")
    nodes["web-2"].expect("serf kv get motd", "hello")
    assert "invitation is revoked" in enter(nodes["web-3"], "! serf setup")

    installation, _, _, registration, *_ = page
    nodes.install("web-3")
    follow_block(nodes["web-3"], installation)
    enter(nodes["web-1"], "serf invite web-3 | ssh web-3 serf setup -dns")
    follow_block(nodes["web-3"], registration)


def address_reaches_logins_and_units(node):
    """The reference has this optional step. The guides must work without it."""
    enter(node, re.search(r"(?s)```sh\n(.*?)```", (DOCS / "reference/running.md").read_text())[1])
    for command in "su - -c env", "systemctl show -P Environment serf-render@any", "systemctl show -P Environment serf-containers":
        assert "SERF_RPC_ADDR=unix:/run/serf/rpc.sock" in node.run(command), command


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
    """The other guides expect three members, and no minimum."""
    guide_deploys.follow_page(nodes, page)

    nodes["ci-1"].run("systemctl stop serf")
    nodes.remove("ci-1")
    enter(nodes["web-1"], "serf force-leave -prune ci-1; serf services minimum web 0")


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
    with image([*PROGRAMS, "busybox", "traefik"]):
        traefik = Path(shutil.which("traefik")).resolve()
        files = {"serfdom-amd64.deb": package, "mirror": mirror(debian_packages(pages.values())), "traefik": traefik}
        with machines(NAMES, files) as nodes:
            for name in "three-machines", *(arguments.guide or GUIDES):
                started = time.monotonic()
                READERS.get(name, follow)(nodes, pages[name])
                assert_healthy(nodes)
                print(f"ok {name}.md ({time.monotonic() - started:.0f} s)", flush=True)
            address_reaches_logins_and_units(nodes["web-1"])


if __name__ == "__main__":
    main()
