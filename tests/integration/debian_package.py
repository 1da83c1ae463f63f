#!/usr/bin/env python3
"""Installs, upgrades and removes the Debian package in containers with systemd. Prints a transcript of the upgrade.

Usage, as root: debian_package.py PACKAGE.deb

Needs the packages debootstrap, docker.io and serf. The first run builds a Debian 12 system in target/debian-base.
Set DEBIAN_RELEASE=trixie for Debian 13.
"""

import time
from concurrent.futures import ThreadPoolExecutor

from testbed.debian_machines import BASE, container, image_and_network, machine

KEY = "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg="
INSTALL = "apt install -y ./serfdom.deb"
DROP_INS = "/etc/systemd/system/serf.service.d"
AGENT_USER = "ps -o user= -p $(systemctl show -P MainPID serf)"

# Records the permissions of an event handler.
HANDLER = """#!/bin/sh
{ id; umask; readlink /proc/self/ns/mnt; grep -E '^(Cap|NoNewPrivs|Seccomp)' /proc/self/status; } >>/etc/$SERF_USER_EVENT
"""


def expect_cluster(node, peer, name):
    for member in node, peer:
        member.expect(f"serf members -status=alive -name='(peer|{name})' | cut -d' ' -f1 | sort", f"peer {name}")


def fresh_installation_is_local_and_purge_keeps_only_edits(node, peer):
    node.run(INSTALL)
    node.expect("runuser -u daemon serf members", "machine 127.0.0.1:7946 alive")
    # The addresses of all sockets on the ports 7946 and 7373.
    node.expect("cat /proc/net/tcp* /proc/net/udp* | awk '$2 ~ /:(1F0A|1CCD)/ {print $2}' | cut -d: -f1 | uniq", "0100007F")
    node.expect(f"{AGENT_USER}; systemctl is-enabled serf", "serf enabled")
    node.expect("findmnt -N $(systemctl show -P MainPID serf) -no VFS-OPTIONS / | cut -d, -f1", "ro")
    node.run("cd /usr/share; ls man/man1/serf-agent.1.gz bash-completion/completions/serf zsh/*/_serf fish/*/serf.fish")
    node.run("cd /usr/share/serfdom; ls serf.rules.yml grafana-dashboard.json")
    node.run("""cd /usr/share/doc/serfdom; zgrep 'Upgrade steps' changelog.gz
        zgrep -F "$(dpkg-query -W -f 'serfdom (${Version})' serfdom)" changelog.Debian.gz
        dpkg-query -W -f '${Maintainer}' serfdom | grep -E '^[^<]+ <.+@.+>$'""")

    node.write("/etc/serf/names.j2", "{% for member in members() %}{{ member.name }}{% endfor %}")
    node.write("/etc/serf/names.env", """TO=/etc/names\nCHECK='test -s "$SERF_FILE"'\nTHEN='cp /etc/names /etc/copy'\n""")
    node.run("systemctl enable --now serf-render@names")
    node.expect("cat /etc/copy", "machine")
    # The watcher reports its missing engine only after it has reached the agent.
    node.write("/etc/serf/containers.env", "OPTIONS=-engine=/run/absent.sock\n")
    node.run("systemctl enable --now serf-containers")
    node.expect("journalctl -u serf-containers | grep -c 'cannot connect to /run/absent.sock'", "1")
    node.run("rm /etc/serf/names.* /etc/serf/containers.env; apt purge -y serfdom")
    node.expect("! pgrep -x serf; find /etc /run/serf* /var/lib -name '*serf*' 2>/dev/null | cat")

    node.run(INSTALL)
    node.run(f"""sed -i 's/"bind": "127.0.0.1"/"node_name": "web-0", "encrypt_key": "{KEY}"/' /etc/serf/agent.json""")
    node.run(f"systemctl restart serf; systemctl reload serf; serf join {peer.name}; apt remove -y serfdom")
    peer.expect("serf members -name=web-0 | awk '{print $3}'", "left")
    node.run(INSTALL)
    expect_cluster(node, peer, "web-0")
    # The socket of docs/security.md hides the keys from other users.
    node.write("/etc/serf/socket.json", {"rpc_addr": "unix:/run/serf/rpc.sock"}, "644")
    node.run("systemctl restart serf")
    node.expect(f"serf keys -list | grep -cF {KEY}", "1")
    assert "permission denied" in node.run("! runuser -u daemon -- serf keys -list")
    node.run(f"systemctl stop serf; {INSTALL} --reinstall")
    node.expect("systemctl show -P ActiveState serf", "inactive")
    node.run("apt purge -y serfdom; grep web-0 /etc/serf/agent.json")


def drop_in_lets_checks_see_processes_and_compile_code(node, _peer):
    node.run(INSTALL)
    # mmap of x86-64, for memory that is writable and executable. Java and Node.js do not start without it.
    commands = {"process": "pgrep -x sshd", "compiler": "perl -e 'exit(syscall(9, 0, 4096, 7, 0x22, -1, 0) == -1)'"}
    services = [{"name": name, "port": 80, "checks": [{"run": command, "every": "1s"}]} for name, command in commands.items()]
    node.write("/etc/serf/checks.json", {"services": services}, "644")
    node.run("systemctl reload serf")
    node.expect("(serf services process; serf services compiler) | grep -c 'exit status 1'", "2")

    section = node.run("cat /usr/share/doc/serfdom/README.Debian").split("## Restrictions of checks")[1]
    node.run(section.split("```")[1].removeprefix("sh"))
    node.expect("(serf services process; serf services compiler) | grep -c passing", "2")


def upgrade_from_debian_keeps_cluster_and_permissions(node, peer):
    # Only root can read the files. Only the snapshot has the address of the peer.
    node.write("/etc/serf/agent.json", {"node_name": "web-1", "tags": {"role": "web"}, "event_handlers": ["user=/root/handler"],
                                        "snapshot_path": "/var/lib/serf/snapshot", "keyring_file": "/etc/serf/keyring"})
    node.write("/etc/serf/keyring", [KEY])
    node.write("/root/handler", HANDLER, "700")
    checksums = node.run("sha256sum /etc/serf/*")
    node.run("mkdir /var/lib/serf; apt install -y ./serf.deb")
    node.expect(f"serf join {peer.name} >/dev/null")
    peer.run("serf event -coalesce=false before")
    node.expect("grep -q Seccomp /etc/before")

    for command in "serf version", "serf members", INSTALL:
        node.show(command)
    expect_cluster(node, peer, "web-1")
    for command in "serf version", "serf members":
        node.show(command)
    peer.run("serf event -coalesce=false after")
    node.expect("diff /etc/before /etc/after")
    node.run("apt purge -y serf")
    node.expect("systemctl is-enabled serf; systemctl is-active serf", "enabled active")

    # An upgrade of serfdom restarts the agent only if its configuration is valid.
    pid = node.run("pgrep -x serf")
    node.run(f"echo broken >/etc/serf/broken.json; {INSTALL} --reinstall; rm /etc/serf/broken.json; kill -0 {pid}")
    node.run(f"{INSTALL} --reinstall; ! kill -0 {pid}")
    expect_cluster(node, peer, "web-1")

    # The way back.
    node.run("apt install -y ./serf.deb")
    node.expect(f"serf join {peer.name} >/dev/null")
    node.run(f"apt purge -y serfdom; test -s /var/lib/serf/snapshot; test ! -e {DROP_INS}")
    node.expect("systemctl is-enabled serf; systemctl is-active serf", "enabled active")
    node.run("sha256sum -c", checksums)

    # The steps of "Switch to the user serf" in docs/reference/platforms.md.
    node.run(f"""{INSTALL}; systemctl stop serf
        mv /etc/serf/keyring /var/lib/serf/
        sed -i 's|/etc/serf/keyring"|/var/lib/serf/keyring", "retry_join": ["{peer.name}"]|' /etc/serf/agent.json
        chown -R serf: /var/lib/serf; chgrp -R serf /etc/serf; chmod -R g+rX /etc/serf
        rm {DROP_INS}/00-run-as-root.conf; systemctl daemon-reload; systemctl start serf""")
    expect_cluster(node, peer, "web-1")
    node.expect(AGENT_USER, "serf")


def upgrade_with_dpkg_keeps_user_and_flags_of_a_drop_in(node, peer):
    node.write(f"{DROP_INS}/override.conf", "[Service]\nUser=_serf\nExecStartPre=\nExecStart=\n"
               f"ExecStart=/usr/bin/serf agent -node=web-2 -encrypt={KEY} -snapshot /var/tmp/snapshot\n", "644")
    node.run("dpkg -i serf.deb")
    node.expect(f"serf join {peer.name} >/dev/null")
    node.run("dpkg -i serfdom.deb; test ! -e /etc/serf/agent.json")
    expect_cluster(node, peer, "web-2")
    node.expect(AGENT_USER, "_serf")
    node.run("dpkg --purge serfdom")
    node.expect(f"ls {DROP_INS}", "override.conf")


def restart_completes_a_running_handler_and_keeps_the_drain(node, _peer):
    node.run(INSTALL)
    handler = "user=cd /var/lib/serf; touch started; sleep 5; echo output; touch completed"
    node.write("/etc/serf/handler.json", {"event_handlers": [handler]}, "644")
    node.run("systemctl restart serf; serf drain on; serf event -coalesce=false job")
    node.expect("test -e /var/lib/serf/started")
    node.run("systemctl restart serf; rm /var/lib/serf/started /var/lib/serf/completed")
    node.expect("serf members", "machine 127.0.0.1:7946 alive drained=true")
    node.run("mkdir /var/lib/serf/deploy-logs; cd /var/lib/serf; touch deploy-logs/web.log deploys.reserve")
    node.run("apt purge -y serfdom; test ! -e /var/lib/serf")


def disabled_service_stays_disabled(node, _peer):
    node.run(f"dpkg -i serf.deb; systemctl disable --now serf; {INSTALL}")
    node.expect("systemctl show -P UnitFileState serf; systemctl show -P ActiveState serf", "disabled inactive")
    # The old agent had no configuration, so the new one has the defaults of a fresh installation.
    node.run("systemctl enable --now serf")
    node.expect(f"{AGENT_USER}; serf members", "serf machine 127.0.0.1:7946 alive")


def run_test(test, package):
    started = time.monotonic()
    with (container("peer", "-v /usr/bin/serf:/usr/bin/serf:ro", f"serf agent -encrypt={KEY}") as peer,
          machine("machine", {"serfdom.deb": package, "serf.deb": BASE / "serf.deb"}) as node):
        test(node, peer)
    return f"ok {test.__name__} ({time.monotonic() - started:.0f} s)"


def main():
    with image_and_network(__doc__) as package:
        tests = [upgrade_from_debian_keeps_cluster_and_permissions, fresh_installation_is_local_and_purge_keeps_only_edits,
                 upgrade_with_dpkg_keeps_user_and_flags_of_a_drop_in, disabled_service_stays_disabled,
                 restart_completes_a_running_handler_and_keeps_the_drain, drop_in_lets_checks_see_processes_and_compile_code]
        with ThreadPoolExecutor(len(tests)) as pool:
            print(*pool.map(lambda test: run_test(test, package), tests), sep="\n")


if __name__ == "__main__":
    main()
