"""Follows docs/recovery.md word for word, and opens the stored backup and state file. See ../README.md."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from harness import until, write
from testbed.agents import COMMAND_TIMEOUT
from testbed.cases import addresses, expect, expect_to_stay, kill
from testbed.machine import Machine
from testbed.trust import (
    expect_cluster,
    invitation_id,
    keyring,
    records,
    revoked,
    roles,
    trust_findings,
)

pytestmark = [pytest.mark.guides, pytest.mark.security]

ROOT = Path(__file__).resolve().parents[3]
ISSUED = ROOT / "compatibility/0.2.0/issued"
FORMATS = ROOT / "compatibility/formats"
BACKUP = FORMATS / "trust-1.json"
BLOCK = re.compile(r"(?s)(.*?)\*\*On ([^*]+):\*\*\n\n```sh\n(.*?)```")
START = "start the agent\n"
VALUES = {"motd=hello", "status/web-1=up", "status/web-3=up"}


def install(cluster, name, host=None):
    """Returns a new machine. Its shell has its own /etc, and starts in the directory of its name."""
    shutil.rmtree(name, ignore_errors=True)
    machine = Machine(cluster.program, name, host or cluster.network.add_host(), {"retry_interval": "2s"})
    cluster.machines.append(machine)
    cluster.network.set_power([machine.host], is_on=True)

    write(f"{name}/etc/group", "serf:x:0:\n")
    Path(name, "etc/serf").mkdir()
    Path(name, "serf").symlink_to(cluster.program)
    return machine


def start(machine, invitation):
    machine.stop()
    machine.settings |= json.loads(Path(invitation).read_text())
    machine.launch()
    until(f"the start of {machine}", machine.has_started)


def enter(machine, commands):
    """Runs a block in a shell. The test stands in for `serf setup`, which test_setup.py runs with a rebuilt cluster."""
    environment = {"PATH": f".:{os.environ['PATH']}", "SERF_RPC_ADDR": machine.settings["rpc_addr"]}
    commands = re.sub(r"serf setup (.*)\n", rf"cp \1 /etc/serf/invitation.json\n{START}", commands)
    for index, part in enumerate(commands.split(START)):
        if index:
            start(machine, f"{machine}/etc/serf/invitation.json")

        shell = ["unshare", "--mount", "sh", "-exc", f"mount --bind etc /etc\n{part}"]
        with machine.host.inside():
            result = subprocess.run(
                shell, cwd=machine.name, env=environment, input="", capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False
            )
        assert result.returncode == 0, f"{machine}: {result.stderr}{result.stdout}"


def follow(cluster, heading):
    """A machine gets only the files that the page says to copy. They come from the test's directory, which no disaster hits."""
    section = (ROOT / "docs/recovery.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    blocks = BLOCK.findall(section)
    assert blocks and len(blocks) * 2 == section.count("```"), f"a block of '{heading}' has no machine"

    machines = {machine.name: machine for machine in cluster.machines}
    for prose, place, commands in blocks:
        for name in quoted(place):
            for file in quoted("".join(re.findall(r"(?s)Copy\s(.*?)\sto\s", prose))):
                shutil.copy(file, name)
            enter(machines[name], commands)
            for file in re.findall(r"(?:> |-out=)(\S+)", commands):
                shutil.copy(f"{name}/{file}", file)


def quoted(text):
    return re.findall(r"`(.+?)`", text)


def establish(cluster):
    """Returns ops-1 and three web servers. The last one is revoked, so all invitations have an old key."""
    admin, *servers = machines = [install(cluster, name) for name in ["ops-1", "web-1", "web-2", "web-3"]]
    write("ops-1.json", admin.command("trust init -new ops-1"))
    start(admin, "ops-1.json")
    admin.command("trust role web -service=web -value=status/*")
    for server in servers:
        write(f"{server}.json", admin.command(f"invite {server} -role=web"))
        start(server, f"{server}.json")
        expect_cluster(cluster.running)

    admin.command("kv put -copies=4 motd hello")
    for server in servers:
        server.command(f"kv put -copies=4 status/{server} up")
    admin.command("kv delete -copies=4 status/web-2")
    admin.command("revoke web-3")
    cluster.destroy(servers[-1:])
    return machines


def expect_recovered(machines, wanted_roles, wanted_revocations):
    expect_cluster(machines)
    expect(machines, Machine.values, VALUES)
    expect(machines, Machine.dns, addresses(machines))
    expect(machines, roles, wanted_roles)
    expect(machines, revoked, wanted_revocations)
    expect(machines, trust_findings, set())


def test_new_admin_takes_over_from_the_lost_one(cluster):
    lost, web1, web2, _ = establish(cluster)
    before = roles(lost), revoked(lost) | {invitation_id(lost, "ops-1")}
    kill(cluster, [lost])

    admin = install(cluster, "ops-2")
    follow(cluster, "If you lose your only admin machine")
    expect_recovered([admin, web1, web2], *before)
    assert keyring(admin) == keyring(web1) == keyring(web2) != keyring(lost)


def test_cluster_is_rebuilt_from_the_admin_key_and_a_backup(cluster):
    lost, *lost_servers = establish(cluster)
    before = roles(lost), revoked(lost) | {invitation_id(lost, "ops-1")}
    follow(cluster, "Take a backup")
    cluster.destroy(cluster.machines)
    shutil.rmtree(lost.name)

    admin = install(cluster, "ops-2", lost.host)
    web1, web2, stolen = [install(cluster, server.name, server.host) for server in lost_servers]
    for server in (web1, web2):
        shutil.copy(f"{server}.json", f"{server}/invitation.json")
    follow(cluster, "If you lose every machine")
    expect_recovered([admin, web1, web2], *before)
    web1.command("kv put -copies=3 status/web-1 up")
    assert web1.attempt("kv put motd changed").returncode == 1

    start(stolen, "web-3.json")
    until("the refusal", lambda: bool(re.search(rf"refused the encryption key.*{re.escape(stolen.ip)}", admin.log())))
    assert stolen.attempt(f"join {admin.ip}").returncode == 1
    assert not set(keyring(stolen)) & set(keyring(admin))
    assert admin.statuses().get(stolen.name) is None

    cluster.stop([admin, web1, web2])
    for machine in (admin, web1, web2):
        start(machine, f"{machine}.json")
    expect_recovered([admin, web1, web2], *before)


# Stored files keep opening. compatibility/README.md describes them.


def start_issued(cluster, name, state_file=None):
    machine = install(cluster, name)
    if state_file:
        Path(name, "data").mkdir()
        shutil.copyfile(state_file, f"{name}/data/state.log")
    start(machine, ISSUED / f"{name}.invitation")
    return machine


def check_stored_records(admin):
    rights = {"service": ["shop"], "tag": ["rack=*"], "value": ["shop/*", "status/*"], "event": ["shop"], "query": ["shop"]}
    assert roles(admin) == {"admin": {}, "web": rights | {"maintain": ["app-*"]}}
    assert {it["names"] for it in records(admin)["invitations"]} == {"ops", "web"}
    assert revoked(admin) == {"2a342820447e7e25", "efbd4933a60a5f07"}
    # Only an export shows the deleted role.
    assert set(json.loads(admin.command("trust export"))["records"]) == set(json.loads(BACKUP.read_text())["records"])

    # The agent has started with the key that the revocation of `app-*` set out to replace.
    expect([admin], trust_findings, {"revocation-unfinished"})
    shutil.copyfile(ISSUED / "admin.key", "admin.key")
    admin.command("revoke app-*")
    expect([admin], trust_findings, set())


def test_backup_of_format_1_is_imported(cluster):
    admin = start_issued(cluster, "ops")
    shutil.copyfile(BACKUP, "trust.json")
    admin.command("trust import trust.json")
    check_stored_records(admin)


def test_state_file_with_each_kind_of_admin_record_opens(cluster):
    admin = start_issued(cluster, "ops", FORMATS / "state-3-records.bin")
    expect([admin], Machine.values, {"motd=hello"})
    check_stored_records(admin)

    # Both values of this disk are older than the floor, which names only the first.
    web = start_issued(cluster, "web", ISSUED / "ops/state.log")
    expect([web], Machine.values, {"flags/mode=on", "status/stolen=up"})
    until("the join", lambda: web.attempt(f"join {admin.ip}").returncode, 0)
    expect([admin], Machine.values, {"motd=hello", "status/stolen=up"})
    expect_to_stay(admin, Machine.values, {"motd=hello", "status/stolen=up"})
