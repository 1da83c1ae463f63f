#!/usr/bin/env python3
"""Starts the Linux archives on an empty base, and follows the start page of the site. See README.md."""

import html
import platform
import re
import shutil
import sys
import time
from pathlib import Path

from harness import HASHICORP, TIMEOUT, get, isolate, run, start, statuses, until, write


def archive_joins_from_empty_directory(archive):
    machine = archive.name.removeprefix("serfdom-linux-").removesuffix(".tar.gz")
    run(f"mkdir {machine} && tar -xzf {archive} -C {machine} --strip-components=1")
    run(f"cd {machine} && ls man/serf-agent.1 completions/serf.bash serf.service serf.rules.yml grafana-dashboard.json LICENSES.txt *.cdx.json")
    emulator = "" if machine == platform.machine() else f"/qemu-{machine.replace('armv7l', 'arm')}-static"
    if emulator:
        shutil.copy(f"/usr/bin{emulator}", machine)
    serf = f"chroot {machine} {emulator} /serf"
    key = run(f"{serf} keygen").strip()
    peer = start("peer", f"{HASHICORP} agent -node=peer -bind=127.0.0.2 -rpc-addr=127.0.0.2:7373 -encrypt={key}")
    agent = start(machine, f"{serf} agent -node={machine} -bind=127.0.0.1 -encrypt={key}")
    until("the join", lambda: bool(run(f"{serf} join 127.0.0.2")), True)
    assert statuses(serf) == {"peer": "alive", machine: "alive"}
    run(f"{serf} leave")
    assert agent.wait(TIMEOUT) == 0
    until("the leave", lambda: statuses(HASHICORP, "-rpc-addr=127.0.0.2:7373")[machine], "left")
    peer.kill()
    peer.wait()
    print(f"{archive.name} joins and leaves HashiCorp's agent")


def start_page_leads_to_cluster_of_two(site):
    """The machine has only the programs that the page names."""
    for program in map(shutil.which, ["sh", "curl", "tar", "gzip", "uname"]):
        run(f"mkdir -p machine/dev && cp -L --parents {program} $(ldd {program} | grep -o '/[^ ]*') machine")
    run("mount --bind /dev machine/dev")
    start("site", f"{sys.executable} -m http.server --bind 127.0.0.1 --directory {site} 8000")
    until("the site", lambda: bool(get("http://127.0.0.1:8000/")), True)
    blocks = re.findall(r'<code class="language-sh">(.*?)</code>', get("http://127.0.0.1:8000/"), re.S)
    download, agents, members, leave = map(html.unescape, blocks[:4])

    def follow(commands):
        write("machine/commands", commands)
        return run("chroot machine sh -e commands")

    began = time.monotonic()
    follow(download + agents)
    ended = until("two members", lambda: follow("cd serfdom\n" + members).count("alive"), 2)
    assert "<title>" in get("http://127.0.0.1:7374/")
    follow("cd serfdom\n" + leave)
    print(f"the start page leads to a cluster of two in {ended - began:.1f} s")


def main(site):
    run(f"cd {site}/download && sha256sum --check SHA256SUMS")
    for archive in sorted(Path(site).glob("download/serfdom-linux-*.tar.gz")):
        archive_joins_from_empty_directory(archive)
    start_page_leads_to_cluster_of_two(site)


if __name__ == "__main__":
    sys.exit(isolate(main, "target/site", ["curl", "ip", "qemu-aarch64-static", "qemu-arm-static", HASHICORP]))
