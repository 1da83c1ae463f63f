#!/usr/bin/env python3
"""Follows docs/guides/deploys.md word for word under systemd, and then tests the bridge that runs its script. It needs root.

Set DEBIAN_RELEASE=bullseye for Debian 11, which has systemd 247.
"""

import argparse
import json
import shlex
import tempfile
from pathlib import Path

import guide_deploys
from guide_machines import PROGRAMS, machines, mirror
from guide_reader import await_output, enter, follow, rotation_stays
from guide_steps import (
    DOCS,
    NAMES,
    debian_packages,
    first_cluster_without_dns,
    sections,
    steps,
)
from testbed.debian_machines import BASE, RELEASE, image, run

# The guide says that its reboots need a newer polkit than Debian 11 has.
PAGE = [step for step in steps(DOCS / "guides/deploys.md", guide_deploys.NOT_RUN) if (RELEASE, step.heading) != ("bullseye", "Reboots")]
# The commit of 0.5.0, whose package has no bridge.
OLD_RELEASE = "ebb76962"
SOCKET = "/run/serf-deploy/socket"
DEPLOY = "serf deploy -healthy-time=0s"
# Sends its input, and prints the answer.
CLIENT = f"""perl -MIO::Socket::UNIX -e '$s = IO::Socket::UNIX->new("{SOCKET}") or die "$!\\n"; print $s <STDIN>; print <$s>'"""
# Its first run of a version `slow-*` hangs and ignores SIGTERM. All of its processes hold the lock.
SLOW_SCRIPT = """
exec 9> /run/slow.lock
flock -n 9 || echo "$SERF_DEPLOY_VERSION" >> /run/overlaps
case $SERF_DEPLOY_VERSION in slow-*)
    trap '' TERM
    if mkdir /run/$SERF_DEPLOY_VERSION; then setsid sleep 600 & sleep 600; fi
esac
"""
LEFTOVERS_SCRIPT = """
setsid /opt/plain 600 >/dev/null 2>&1 &
su daemon -s /bin/sh -c 'setsid /opt/by-su 600 >/dev/null 2>&1 &'
setsid systemd-run --scope --unit=spared /opt/in-scope -c 'while echo alive; do echo >> /run/beats; sleep 0.1; done' &
for name in plain by-su in-scope; do
    until pgrep -x $name >/dev/null; do sleep 0.1; done
done
"""


def add_service(node, name, script, **settings):
    """A service of this one machine, whose deploys wait for nothing."""
    node.write(f"/etc/serf/deploy.d/{name}", f"#!/bin/sh\nset -e\n{script}\n", "755")
    service = {"name": name, "port": 80, "deploy": {"root_script": name, "drain_time": "0s", **settings}}
    node.write(f"/etc/serf/{name}.json", {"services": [service]}, "644")
    node.run("systemctl reload serf")


def guide_works_word_for_word(nodes):
    guide_deploys.follow_page(nodes, [step for step in PAGE if step.heading != "Write the deploy script"])
    enter(nodes["web-1"], "serf services minimum web 0")


def no_earlier_script_runs_beside_the_next(nodes):
    node = nodes["web-1"]

    def next_deploy_runs_alone(version):
        enter(node, f"{DEPLOY} slow {version}")
        assert node.run("cat /run/overlaps; pgrep -fx 'sleep 600' || true") == "", version

    node.run("touch /run/overlaps")
    add_service(node, "slow", SLOW_SCRIPT, timeout="8s")
    output = enter(node, f"! {DEPLOY} slow slow-timeout")
    assert "8s" in output, output
    next_deploy_runs_alone("after-timeout")

    add_service(node, "slow", SLOW_SCRIPT)
    interruptions = {"restart": "systemctl restart serf", "kill": "kill -9 $(systemctl show -P MainPID serf)"}
    for name, interruption in interruptions.items():
        node.run(f"systemd-run --collect --unit=deploy {DEPLOY} slow slow-{name}")
        node.expect("pgrep -cfx 'sleep 600'", "2")
        node.run(f"{interruption}; systemctl stop deploy || true")
        node.expect("systemctl is-active serf; serf members | grep -c '^web.*alive'", "active 3")
        next_deploy_runs_alone(f"after-{name}")


def leftovers_are_ended_unless_they_have_a_unit(nodes):
    node = nodes["web-1"]
    node.run("cp /bin/sleep /opt/plain; cp /bin/sleep /opt/by-su; cp /bin/dash /opt/in-scope")
    add_service(node, "leftovers", LEFTOVERS_SCRIPT)
    enter(node, f"{DEPLOY} leftovers v1")

    assert node.run("ps -o comm= -C plain,by-su,in-scope") == "in-scope"
    note = node.run("grep -F '[ended what the script left running' /var/lib/serf/deploy-logs/leftovers.log")
    assert "plain" in note and "by-su" in note and "in-scope" not in note, note

    # The spared process still prints to the script's output.
    node.run("rm /run/beats")
    node.expect("test $(wc -l < /run/beats) -ge 5")
    node.run("systemctl stop spared.scope")
    node.expect("systemctl list-units --no-legend 'serf-deploy@*'")


def script_can_upgrade_the_agents_package(nodes):
    node = nodes["web-1"]
    add_service(node, "system", "apt-get install -y --reinstall /mnt/serfdom-amd64.deb")
    enter(node, f"{DEPLOY} system v1")
    assert node.run("dpkg --audit") == ""
    assert "serf restart" in node.run("cat /var/lib/serf/deploy-logs/system.log")


def request(**changes):
    return json.dumps({"script": "probe", "version": "v1", "service": "probe", "id": "probe", "port": 80, "check_only": False} | changes) + "\n"


def only_root_and_the_agent_can_connect(nodes):
    node = nodes["web-2"]
    node.write("/etc/serf/deploy.d/probe", "#!/bin/sh\necho ran as $(id -un)\n", "755")
    node.run("useradd ordinary; useradd --groups serf colleague")

    for user in "root", "serf":
        assert "ran as root" in node.run(f"runuser -u {user} -- {CLIENT}", request())
    for user in "ordinary", "colleague":
        assert node.run(f"! runuser -u {user} -- {CLIENT}", request()) == "Permission denied"


def refusal_leaves_the_server_in_rotation(nodes):
    node = nodes["web-2"]
    for path in "/etc/serf/deploy.d/web", "/etc/serf":
        node.run(f"chmod g+w {path}")
        with rotation_stays(nodes, "1 2 3"):
            output = enter(nodes["web-1"], f"! {DEPLOY} -node=web-2 web refused")
        assert "the deploy bridge refuses" in output and path in output, output
        node.run(f"chmod g-w {path}")


def masked_bridge_fails_only_the_deploy(nodes):
    node = nodes["web-2"]
    units = "serf-deploy.path serf-deploy.socket"
    node.run(f"systemctl mask --now {units}; systemctl stop serf; systemctl start serf")
    for name in NAMES:
        await_output(nodes[name], "serf services web | grep -c passing", "3")

    with rotation_stays(nodes, "1 2 3"):
        output = enter(nodes["web-1"], f"! {DEPLOY} -node=web-2 web masked")
    assert "cannot reach the deploy bridge" in output, output

    node.run(f"systemctl unmask {units}; systemctl restart serf")
    enter(nodes["web-1"], f"{DEPLOY} -node=web-2 web masked")
    guide_deploys.assert_served(nodes, {"web-2": "masked"})


def upgrade_brings_the_bridge(nodes):
    nodes.install("web-4")
    node = nodes["web-4"]
    enter(node, "apt install -y /mnt/old.deb; serf setup -new; test ! -e /etc/serf/deploy.d")
    enter(node, "apt install -y ./serfdom-amd64.deb")
    node.run(f"test -d /etc/serf/deploy.d; test ! -e {SOCKET}")

    add_service(node, "app", "id -un > /run/deployed-by")
    enter(node, f"{DEPLOY} app v1")
    assert node.run("cat /run/deployed-by") == "root"

    node.run("mv /etc/serf/app.json /root/")
    enter(node, "apt install -y --allow-downgrades /mnt/old.deb; apt install -y ./serfdom-amd64.deb")
    node.run("mv /root/app.json /etc/serf/; systemctl reload serf")
    enter(node, f"{DEPLOY} app after-a-rollback")

    enter(node, "apt remove -y serfdom")
    node.expect(f"test ! -e {SOCKET}; systemctl list-units --no-legend 'serf-deploy*'")


def upgrade_grants_no_root_to_earlier_scripts(nodes):
    nodes.install("web-5")
    node = nodes["web-5"]
    enter(node, "apt install -y /mnt/old.deb; serf setup -new")
    node.write("/etc/serf/deploy.d/app", "#!/bin/sh\n", "755")

    output = enter(node, "apt install -y ./serfdom-amd64.deb")
    node.run(f"systemctl is-active serf; test ! -e {SOCKET}")
    enter(node, output.split("To allow it, run: ")[1].splitlines()[0])
    node.expect(f"test -e {SOCKET}")


def program_in_a_scope_outlives_the_agents_unit(nodes):
    node = nodes["web-3"]
    node.run("install -D /usr/share/serfdom/run-as-root.conf /etc/systemd/system/serf.service.d/root.conf; systemctl daemon-reload")
    script = "systemd-run --scope --unit=app sh -c 'while date +%s%N; do sleep 0.1; done' &"
    node.write("/etc/serf/app.json", {"services": [{"name": "app", "port": 80, "deploy": {"run": script, "drain_time": "0s"}}]}, "644")
    node.run("systemctl stop serf; systemctl start serf")
    await_output(nodes["web-1"], "serf services app | grep -c passing", "1")
    enter(nodes["web-1"], f"{DEPLOY} app v1")

    node.run("systemctl stop serf")
    node.expect(f"test $(tail -n 1 /var/lib/serf/deploy-logs/app.log) -gt {node.run('date +%s%N')}")
    node.run("systemctl stop app.scope")
    node.expect("systemctl list-units --no-legend 'serf-output-*'")


CASES = [guide_works_word_for_word, no_earlier_script_runs_beside_the_next, leftovers_are_ended_unless_they_have_a_unit,
         only_root_and_the_agent_can_connect, refusal_leaves_the_server_in_rotation, masked_bridge_fails_only_the_deploy,
         script_can_upgrade_the_agents_package, upgrade_brings_the_bridge, upgrade_grants_no_root_to_earlier_scripts,
         program_in_a_scope_outlives_the_agents_unit]


def old_package(package, directory):
    """The same binary, with the unit and the maintainer scripts of the old release."""
    show = f"git -C {shlex.quote(str(DOCS))} show {OLD_RELEASE}:release/debian"
    run(f"""set -e; cd {shlex.quote(directory)}
        dpkg-deb --raw-extract {shlex.quote(str(package))} old
        rm -f old/lib/systemd/system/serf-deploy* old/DEBIAN/md5sums
        {show}/serf.service > old/lib/systemd/system/serf.service
        for script in preinst postinst prerm postrm; do {show}/$script > old/DEBIAN/$script; done
        sed -i 's/^Version: .*/&~old/' old/DEBIAN/control
        dpkg-deb -Znone --build old old.deb""")
    return Path(directory, "old.deb")


def socket_appears_with_the_first_script(nodes):
    for node in nodes.values():
        node.run(f"test ! -e {SOCKET}")
    follow(nodes, sections(PAGE)["Write the deploy script"])
    for node in nodes.values():
        node.expect(f"stat -c '%U %a' {SOCKET}", "serf 600")


def main():
    cases = {case.__name__: case for case in CASES}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path, help="serfdom-amd64.deb")
    parser.add_argument("case", nargs="*", help=f"default: {' '.join(cases)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.case) - set(cases):
        parser.error(f"unknown case {', '.join(unknown)}; choose from {', '.join(cases)}")

    package = arguments.package.resolve(strict=True)
    with image([*PROGRAMS, "git"]), tempfile.TemporaryDirectory(dir=BASE) as directory:
        files = {"serfdom-amd64.deb": package, "old.deb": old_package(package, directory),
                 "mirror": mirror(debian_packages([first_cluster_without_dns(), PAGE]))}
        with machines(NAMES, files, has_resolved=False) as nodes:
            follow(nodes, first_cluster_without_dns())
            for case in socket_appears_with_the_first_script, *(cases[name] for name in arguments.case or cases):
                case(nodes)
                print(f"ok {case.__name__}", flush=True)


if __name__ == "__main__":
    main()
