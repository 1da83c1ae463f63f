"""What a restart in place does with listeners whose address or access changes."""

import json
import os
import socket
import stat

import pytest
from harness import until, write
from testbed.cases import addresses, expect
from testbed.machine import Machine

pytestmark = pytest.mark.upgrades


def configure(machine, **settings):
    machine.settings |= settings
    write(machine.config_file, json.dumps(machine.settings))


def test_widening_is_a_restart_in_place_unless_another_program_has_the_port(cluster):
    cluster.create(2)
    n1, n2 = cluster.machines
    configure(n2, http_addr="0.0.0.0:7374", dns_addr="0.0.0.0:8600")

    for port, kind in (7374, socket.SOCK_STREAM), (8600, socket.SOCK_DGRAM):
        with n2.host.inside(), socket.socket(type=kind) as rival:
            rival.bind((n2.ip, port))
            if kind == socket.SOCK_STREAM:
                rival.listen()
            refusal = n2.attempt("restart")
        assert f"cannot listen at 0.0.0.0:{port}" in refusal.stdout + refusal.stderr, refusal

    n2.command("restart")
    with n1.host.inside():
        socket.create_connection((n2.ip, 7374)).close()
    expect([n1, n2], Machine.dns, addresses([n1, n2]))
    assert " left " not in n1.command(f"history {n2}")


def test_public_socket_is_closed_for_a_release_that_knows_no_such_setting(cluster, serf):
    machine = cluster.add()
    machine.program, path = os.path.abspath("installed"), os.path.abspath("rpc.sock")
    os.symlink(serf, "installed")
    machine.settings |= {"rpc_addr": f"unix:{path}", "rpc_auth": "a-secret-of-some-length", "rpc_socket_public": True}
    cluster.start([machine])
    restart = f"restart -rpc-addr=unix:{path} -rpc-auth=a-secret-of-some-length"

    def mode():
        return stat.S_IMODE(os.stat(path).st_mode)

    machine.command(restart)
    assert mode() == 0o666

    # It answers the check without that field, and then leaves the socket alone.
    os.unlink("installed")
    write("installed", f"""#!/bin/sh
case "$*" in *-check-config*) {serf} "$@" | sed 's/,"is_socket_public":true//'; exit;; esac
touch replaced
""")
    machine.attempt(restart, program=serf)
    until("the other program", lambda: os.path.exists(f"{machine.name}/replaced"))
    assert mode() == 0o600
