"""A cluster remembers its absent machines by name, and serves without them. See ../README.md."""

import json
import re
import shutil
import signal
import socket
from pathlib import Path

import pytest
from harness import until, write
from testbed.agents import await_members
from testbed.cases import (
    addresses,
    expect,
    expect_to_stay,
    expect_words,
    failed_members,
    kill,
    names,
)
from testbed.machine import Machine
from testbed.trust import keyring

pytestmark = pytest.mark.faults

VALUE = "k=1"
QUICK_EXPIRY = {"reconnect_timeout": "2s", "gossip": {"reap_interval": "500ms"}}


def absent_members(machine):
    return set(json.loads(machine.attempt("kv status -format=json").stdout).get("absent", []))


def stale_gauge(machine):
    return re.findall(r"(?m)^\w+_possibly_stale (\S+)$", machine.http("GET", "/metrics").body)


def findings(machine):
    report = json.loads(machine.attempt("status -format=json").stdout)
    # A busy test machine causes `overloaded`.
    return [f"{it['code']}: {it['problem']}" for it in report["doctor"]["findings"] if it["code"] != "overloaded"]


def expect_refusal(machine, command, absent):
    result = machine.attempt(command)
    assert result.returncode == 1, f"`serf {command}` exits with {result.returncode} without {absent}: {result.stdout}"
    expect_words(result, [absent.name])


def expect_reported(machine, absent):
    until(f"the exit code of `serf status` on {machine}", lambda: machine.attempt("status").returncode, 2)
    expect([machine], absent_members, names(absent))
    expect_words(machine.attempt("status"), ["Down", *names(absent)])


def expect_serving(machines):
    expect(machines, Machine.readiness, {"ready"})
    expect(machines, Machine.values, {VALUE})
    expect(machines, Machine.dns, addresses(machines))
    expect(machines, Machine.rendered, {VALUE, *addresses(machines)})


def expect_confirmed(machines):
    """Readiness alone proves little, because an agent that misses a majority also becomes ready."""
    expect_serving(machines)
    expect(machines, stale_gauge, ["0"])
    for command in ("status", "kv status"):
        text = machines[0].attempt(command).stdout
        assert text and "possibly stale" not in text, text


def expect_stale(machines, absent):
    expect(machines, stale_gauge, ["1"])
    for command in ("status", "kv status"):
        expect_words(machines[0].attempt(command), ["possibly stale", *names(absent)])


def write_first_value(machines):
    await_members(machines)
    machines[0].command("kv put k 1")


def establish(cluster, count, **settings):
    """Returns the machines of a new cluster, once each has the value and has its peers on disk."""
    cluster.settings |= settings
    cluster.create(count)
    machines = list(cluster.machines)
    write_first_value(machines)
    expect_serving(machines)

    def unsaved_peers(machine):
        return names(machines) - {machine.name, *machine.read("data/snapshot").split()}

    expect(machines, unsaved_peers, set())
    return machines


def scale_in_and_expire(cluster, before, after, **settings):
    machines = establish(cluster, before, **QUICK_EXPIRY, **settings)
    cluster.stop(machines[after:])
    await_members(machines[:after])
    cluster.destroy(machines[after:])
    return machines[:after]


def reboot_in_turn(cluster, machines, peers):
    for machine in machines:
        cluster.reboot([machine])
        expect_serving(peers)


# Absent machines stop counting when they expire or are removed.


def test_expired_members_do_not_count_after_a_reboot(cluster):
    survivors = scale_in_and_expire(cluster, 4, 2)
    cluster.reboot(survivors)
    expect_confirmed(survivors)


def test_force_leave_counts_on_a_peer_that_has_rebooted(cluster):
    n1, n2, *lost = establish(cluster, 4)
    kill(cluster, lost)
    reboot_in_turn(cluster, [n2], [n1, n2])

    for machine in lost:
        n1.command(f"force-leave {machine}")
    expect([n1, n2], absent_members, set())

    cluster.reboot([n1, n2])
    expect_confirmed([n1, n2])
    expect([n1, n2], absent_members, set())


def test_one_accept_counts_everywhere_and_after_a_reboot(cluster):
    n1, n2, *lost = establish(cluster, 4)
    kill(cluster, lost)
    cluster.reboot([n1, n2])
    expect([n1, n2], Machine.dns, addresses([n1, n2]))

    n1.command("kv accept")
    expect_serving([n1, n2])
    expect([n1, n2], absent_members, set())

    cluster.reboot([n1, n2])
    expect_confirmed([n1, n2])
    expect([n1, n2], absent_members, set())


def test_deletions_are_forgotten_once_absent_members_have_expired(cluster):
    n1, n2 = scale_in_and_expire(cluster, 4, 2, deletion_retention="1s")

    # Together, these keys exceed the 16 MiB that deletions may use.
    for batch in range(2):
        values = [{"key": f"old/{batch}/{number}/".ljust(512, "x"), "value": ""} for number in range(16_500)]
        write("values.json", json.dumps({"values": values}))
        n1.command("kv import values.json")
        n1.command("kv delete -prefix old/")

    def refusal_of_a_new_key(machine):
        status, body = machine.http("PUT", f"/v1/kv/new-{machine}", "1")
        return None if status == 200 else body

    def has_forgotten_deletions(machine):
        return bool(re.search(r"(?m)^serf_deletions_forgotten_total [1-9]", machine.http("GET", "/metrics").body))

    expect([n1, n2], refusal_of_a_new_key, None)
    expect([n1, n2], has_forgotten_deletions, True)


def test_cluster_survives_a_power_loss_after_a_scale_in(cluster):
    survivors = scale_in_and_expire(cluster, 7, 3)
    cluster.power_off(survivors)
    cluster.start(survivors)
    expect_confirmed(survivors)


def test_new_machine_gets_values_after_a_scale_in_and_a_power_loss(cluster):
    # With 7 machines before, the new one would complete a majority.
    survivors = scale_in_and_expire(cluster, 8, 3)
    cluster.power_off(survivors)
    newcomer = cluster.add()
    cluster.start([*survivors, newcomer])

    expect([newcomer], Machine.values, {VALUE})
    expect_confirmed([newcomer, *survivors])


# Until then, every member knows their names.


def test_partition_heals_after_reboots_on_both_sides(cluster):
    cluster.settings["reconnect_interval"] = "2s"
    machines = [cluster.add() for _ in range(4)]
    left, right = machines[:2], machines[2:]
    cluster.join_lists = {machine: sorted(addresses(side)) for side in (left, right) for machine in side}
    cluster.start(machines)
    await_members(left)
    await_members(right)
    left[0].command(f"join {right[0].ip}")
    write_first_value(machines)
    expect_serving(machines)

    cluster.cut_off(left)
    expect(left, failed_members, names(right))
    expect(right, failed_members, names(left))
    for side in (left, right):
        reboot_in_turn(cluster, side, side)

    cluster.network.heal()
    await_members(machines)
    expect_confirmed(machines)


def test_key_rotation_refuses_after_reboots(cluster):
    n1, n2, n3 = establish(cluster, 3)
    kill(cluster, [n3])
    reboot_in_turn(cluster, [n1, n2], [n1, n2])
    expect_refusal(n1, "keys -rotate", n3)

    cluster.start([n3])
    await_members([n1, n2, n3])
    n1.command("keys -rotate")


def test_absent_member_is_revoked_after_reboots_but_no_other_is_locked_out(cluster):
    cluster.has_roles = True
    n1, n2, n3, n4, n5 = establish(cluster, 5)
    kill(cluster, [n4, n5])
    reboot_in_turn(cluster, [n1, n2, n3], [n1, n2, n3])
    result = n1.attempt(f"revoke {n5}")
    assert result.returncode == 0, result
    expect_words(result, [n4.name])

    cluster.start([n4])
    expect_serving([n1, n2, n3, n4])
    assert keyring(n4) == keyring(n1) != keyring(n5)
    expect([n1, n2, n3, n4], absent_members, set())


def test_status_names_a_failed_member_after_a_reboot(cluster):
    n1, n2, n3 = establish(cluster, 3)
    kill(cluster, [n3])
    reboot_in_turn(cluster, [n1], [n1, n2])
    expect_reported(n1, [n3])


def test_new_member_learns_the_absent_names(cluster):
    *survivors, lost = establish(cluster, 4)
    kill(cluster, [lost])
    newcomer = cluster.add()
    cluster.start([newcomer])
    expect_serving([*survivors, newcomer])
    expect_reported(newcomer, [lost])

    newcomer.command(f"force-leave {lost}")
    expect(cluster.running, absent_members, set())


# Serving needs no majority.


def test_edge_box_serves_and_renders_after_a_reboot_without_its_peer(cluster):
    box, peer = establish(cluster, 2)
    kill(cluster, [peer])
    expect_serving([box])

    cluster.reboot([box])
    expect([box], Machine.dns, {box.ip})
    expect_serving([box])
    expect_stale([box], [peer])
    assert box.dns("unknown.service.serf") == {"SERVFAIL"}, "an agent without peers cannot deny that a name exists"

    box.command("kv put k 2")
    expect([box], Machine.rendered, {"k=2", box.ip})

    box.command(f"force-leave {peer}")
    expect([box], stale_gauge, ["0"])


def test_edge_box_keeps_its_file_if_its_peer_was_alive_when_it_stopped(cluster):
    box, peer = establish(cluster, 2)
    cluster.stop([box], signal.SIGTERM)
    cluster.cut_off([box])
    cluster.start([box])

    expect([box], Machine.dns, {box.ip})
    expect([box], Machine.readiness, {"ready"})
    expect([box], Machine.values, {VALUE})
    expect_stale([box], [peer])
    assert box.dns("unknown.service.serf") == {"SERVFAIL"}, "an agent without peers cannot deny that a name exists"
    expect_to_stay(box, Machine.rendered, {VALUE, box.ip, peer.ip})

    for path, status in {"web": 200, "web?tag=primary": 503, "unknown": 503}.items():
        assert box.http("GET", f"/v1/services/{path}").status == status, path
    write("value.j2", '{{ kv("k") }}')
    assert box.attempt("render value.j2").stdout.strip() == "1"

    cluster.network.heal()
    expect_confirmed([box, peer])


def test_half_of_the_machines_serve_and_render_after_a_power_loss(cluster):
    n1, n2, n3, n4 = establish(cluster, 4)
    cluster.power_off([n1, n2, n3, n4])
    cluster.start([n1, n2])

    expect([n1, n2], Machine.dns, {n1.ip, n2.ip})
    expect([n1, n2], Machine.rendered, {VALUE, n1.ip, n2.ip})
    expect_serving([n1, n2])
    expect_stale([n1, n2], [n3, n4])

    cluster.start([n3])
    expect_confirmed([n1, n2, n3])


def test_stale_after_lengthens_the_wait(cluster):
    patient, usual = establish(cluster, 2)
    cluster.power_off([patient, usual])
    cluster.cut_off([patient])
    patient.settings["stale_after"] = "1h"
    cluster.start([patient, usual])

    def readiness_status(machine):
        return machine.http("GET", "/readyz").status

    expect([usual], readiness_status, 200)
    expect_to_stay(patient, readiness_status, 503)

    cluster.network.heal()
    expect_confirmed([patient, usual])


# Seeds count as machines, not as addresses.


def check_seeds_with_a_second_address(cluster, prefix):
    hosts = {}
    for number in (1, 2, 3):
        machine = cluster.add()
        machine.host.add_address(f"{prefix}{number}")
        hosts[f"host{number}"] = [machine.ip, f"{prefix}{number}"]
    cluster.network.set_host_names(hosts)
    resolved = {entry[4][0] for entry in socket.getaddrinfo("host1", None)}
    assert resolved == set(hosts["host1"]), f"the test's own resolver returns {resolved}"

    machines = cluster.machines
    cluster.join_lists = {machine: list(hosts) for machine in machines}
    cluster.start(machines)
    write_first_value(machines)
    expect(machines, Machine.values, {VALUE})
    expect_confirmed(machines)

    cluster.reboot(machines)
    expect_confirmed(machines)


def test_seed_with_ipv4_and_ipv6_counts_once(cluster):
    check_seeds_with_a_second_address(cluster, "fd00::")


def test_seed_with_two_ipv4_addresses_counts_once(cluster):
    check_seeds_with_a_second_address(cluster, "10.77.200.")


def test_retired_seeds_do_not_block_an_established_cluster(cluster):
    machines = establish(cluster, 3)
    retired = [cluster.network.add_host() for _ in range(3)]
    cluster.network.set_power(retired, is_on=False)
    cluster.join_lists = {machine: sorted(addresses(machines + retired)) for machine in machines}

    cluster.reboot(machines)
    expect_confirmed(machines)


# A finding ends with its cause.


def test_duplicate_name_ends_once_a_member_has_moved(cluster):
    # The peers must still list the old address when the new one appears, however slowly the agent starts.
    machines = establish(cluster, 3, gossip={"observers": 0, "suspicion_mult": 10})
    cluster.move(machines[2])
    until("a conflict in a log", lambda: any("Conflicting address" in machine.log() for machine in machines))

    expect_serving(machines)
    expect(machines, findings, [])


def test_refused_ends_once_the_revoked_member_is_gone(cluster):
    cluster.has_roles = True
    n1, n2, n3 = establish(cluster, 3)
    # With this setting, n3 goes on writing like a machine that has not heard of its revocation yet.
    n3.settings["trust_audit"] = True
    reboot_in_turn(cluster, [n3], [n1, n2, n3])

    n1.command(f"revoke {n3} -keep-key")
    n3.command("kv put -copies=1 late 1")
    until("the refusal", lambda: any(finding.startswith("refused") for finding in findings(n1)))

    cluster.stop([n3])
    until("the end of n3", lambda: n1.statuses().get(n3.name) != "alive")
    n1.command(f"force-leave {n3}")
    expect([n1, n2], findings, [])


# Expiry ends the waits, but silences no guard.


def expire(cluster, machines):
    cluster.power_off(machines)
    for machine in cluster.running:
        until(f"the expiry at {machine}", lambda it=machine: set(it.statuses()), names(cluster.running))


def test_rotation_names_an_expired_member_but_not_a_removed_one(cluster):
    n1, _, n3, n4 = establish(cluster, 4, **QUICK_EXPIRY)
    expire(cluster, [n3, n4])
    n1.command(f"force-leave -prune {n4}")

    result = n1.attempt("keys -rotate")
    assert result.returncode == 0, result
    expect_words(result, [n3.name])
    assert n4.name not in result.stdout + result.stderr


def test_accept_on_an_admin_that_is_cut_off_makes_no_revocation_a_success(cluster):
    cluster.has_roles = True
    n1, n2, n3 = establish(cluster, 3, stale_after="1s")
    cluster.power_off(cluster.machines)
    cluster.start([n1])
    n1.command("kv accept")
    expect_refusal(n1, f"revoke {n3}", n2)
    expect_words(n1.attempt("keys -rotate"), [n2.name])


def test_admin_that_has_lost_its_cluster_says_so(cluster):
    cluster.has_roles = True
    n1, n2, n3 = establish(cluster, 3, **QUICK_EXPIRY)
    expire(cluster, [n2, n3])

    expect_words(n1.attempt("status"), ["alone", n2.name])
    for command in (f"revoke {n3}", "trust role web -add -event=deploy"):
        expect_refusal(n1, command, n2)

    # Once the other member is known to be gone, nobody is left who could miss the revocation.
    n1.command(f"force-leave {n2}")
    n1.command(f"revoke {n3}")


# New machines don't outvote the old one, and the first machine finds its cluster without seeds.


def test_new_invited_machines_wait_for_their_role(cluster):
    cluster.has_roles = True
    [n1] = establish(cluster, 1, stale_after="1s")
    cluster.stop([n1], signal.SIGINT)

    new = [cluster.add("spot") for _ in range(2)]
    cluster.join_lists |= {machine: [f"exec=echo {new[0].ip} {new[1].ip}"] for machine in new}
    cluster.start(new)
    until("their join", lambda: len(new[0].statuses()), 2)
    for _ in range(2):
        expect_to_stay(new[0], lambda it: it.http("GET", "/v1/kv/k").status, 503)

    cluster.start([n1])
    n1.command(f"join {new[0].ip}")
    expect_serving(cluster.machines)


def test_reinstalled_first_machine_rejoins_after_a_rotation(cluster):
    cluster.has_roles = True
    n1, n2, n3 = establish(cluster, 3, retry_interval="1s")
    n1.command("keys -rotate")
    cluster.stop([n1], signal.SIGINT)
    until("the leave", lambda: n2.statuses()[n1.name], "left")

    shutil.rmtree("n1/data")
    for path in Path("n1").glob("keyring*"):
        path.unlink()
    cluster.join_lists[n1] = []
    cluster.start([n1])
    expect_serving([n1, n2, n3])


def test_machine_without_seeds_rejoins_after_the_leases_are_shuffled(cluster):
    machines = establish(cluster, 4)
    cluster.stop(machines)
    hosts = [machine.host for machine in machines]
    for machine in machines:
        machine.set_healthy(False)
    for machine, host in zip(machines, hosts[1:] + hosts[:1], strict=True):
        machine.move_to(host)
        machine.set_healthy(True)

    cluster.join_lists = {machine: [machines[1].ip] for machine in machines} | {machines[0]: []}
    cluster.start(machines)
    expect_serving(machines)


def test_stranger_with_a_known_name_at_a_remembered_address_is_not_joined_without_a_key(cluster):
    cluster.key = ""
    n1, n2, n3 = establish(cluster, 3, keyring_file="", keyring_create=False, open_network=True)
    cluster.stop(cluster.machines)
    cluster.destroy([n2, n3])

    stranger = cluster.add(host=n2.host)
    stranger.settings["node_name"] = n3.name
    cluster.join_lists = {n1: [], stranger: []}
    cluster.start([stranger])
    cluster.network.set_power([n3.host], is_on=True)
    cluster.start([n1])
    until("two rounds of calls", lambda: n1.log().count("Failed to re-join") >= 2)
    assert set(n1.statuses()) == {n1.name}


def test_absent_member_returns_after_the_signer_of_the_key_is_retired(cluster):
    cluster.has_roles = True
    n1, n2, n3 = establish(cluster, 3)
    successor = cluster.add()
    successor.settings["identity"] = cluster.invite(successor.name, "admin")
    cluster.start([successor])
    expect_serving(cluster.machines)

    n1.command("keys -rotate")
    cluster.stop([n3], signal.SIGINT)
    until("the leave", lambda: n1.statuses()[n3.name], "left")
    n1.command("keys -rotate")
    cluster.stop([n1], signal.SIGINT)
    successor.command(f"revoke {n1} -keep-key")

    cluster.start([n3])
    expect_serving([n2, n3, successor])
