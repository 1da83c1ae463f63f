"""No admin command loses a value, locks the owner out, or reports a success that did not happen. See ../README.md."""

import glob
import json
import os
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
from harness import until, write
from testbed.cases import (
    expect,
    expect_words,
    failed_members,
    kill,
    names,
)
from testbed.machine import Machine
from testbed.trust import (
    expect_cluster,
    invitation_id,
    keyring,
    revoked,
    roles,
    trust_findings,
    verified,
)

pytestmark = pytest.mark.security

# In seconds.
RETENTION = 1
# Signing and sending this many values takes long enough to be interrupted.
MANY = 1000


def establish(cluster, *other_roles, **settings):
    """Starts the admin n1, and a machine for each role. Later machines named `spotN` have the role `web`."""
    cluster.has_roles = True
    cluster.settings |= {"templates": [], "deletion_retention": f"{RETENTION}s", "reconnect_interval": "2s", **settings}
    cluster.create(1)

    for role in other_roles:
        machine = cluster.add()
        machine.settings["identity"] = cluster.invite(machine.name, role)
    cluster.start(cluster.machines[1:])
    expect_cluster(cluster.machines)
    return list(cluster.machines)


def start_newcomer(cluster, **settings):
    cluster.key = keyring(cluster.running[0])[0]
    newcomer = cluster.add("spot")
    newcomer.settings |= settings
    cluster.join_lists[newcomer] = [machine.ip for machine in cluster.running]
    cluster.start([newcomer])
    return newcomer


def import_values(machine, count, copies):
    keys = [f"k{number}" for number in range(count)]
    write("values.json", json.dumps({"values": [{"key": key, "value": "old"} for key in keys]}))
    machine.command(f"kv import -copies={copies} values.json")
    return {f"{key}=old" for key in keys}


def leave_old_tombstone(machine):
    """A collection reaches up to the newest tombstone that has outlasted its retention. No event shows when it has."""
    machine.command("kv put deleted 1")
    machine.command("kv delete deleted")
    time.sleep(RETENTION + 0.5)


def partition(cluster, side):
    rest = [machine for machine in cluster.running if machine not in side]
    cluster.cut_off(side)
    expect(rest, failed_members, names(side))


def concurrently(*commands):
    with ThreadPoolExecutor(len(commands)) as pool:
        return list(pool.map(lambda command: Machine.attempt(*command), commands))


def interrupt(cluster, admin, command, is_due):
    """Kills the admin's agent as soon as the command has come so far."""
    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(admin.attempt, command)

        # A command that has succeeded may have got its second copy from another member than the one that is watched.
        def has_failed():
            return result.done() and result.result().returncode != 0

        until(f"the progress of `serf {command}`", lambda: has_failed() or bool(is_due()), interval=0.02)
        assert is_due(), result.result()
        cluster.stop([admin])
    return result.result()


def state_file(machine):
    return Path(machine.name, "data/state.log").read_bytes()


def has_stored(machine, record):
    return record.encode() in state_file(machine)


def expect_exit(result, *codes):
    assert result.returncode in codes, f"`serf {' '.join(result.args[3:])}` exits with {result.returncode}: {result.stdout}{result.stderr}"


def expect_values(machines, wanted):
    def wrong_values(machine):
        found = machine.values()
        return None if found == wanted else f"{len(found & wanted)} of {len(wanted)} values, and {sorted(found - wanted)[:5]}"

    expect(machines, wrong_values, None)


def expect_kept(cluster, wanted):
    """A running agent may serve values that it would neither load again nor pass on."""
    expect_values(cluster.running, wanted)
    cluster.reboot(cluster.running)
    expect_values(cluster.running, wanted)

    start_newcomer(cluster)
    expect_values(cluster.running, wanted)
    assert not glob.glob("*/data/dropped-values-*")


# Taking a right away never takes data away.


def test_collection_on_a_reinstalled_admin_keeps_all_values(cluster):
    n1, n2, _ = establish(cluster, "web", "web")
    values = import_values(n2, 50, copies=3)
    kill(cluster, [n1])

    # The first invitation has no seeds, so the empty agent takes itself for the whole cluster.
    shutil.rmtree("n1/data")
    cluster.join_lists[n1] = []
    cluster.move(n1)
    expect([n1], Machine.readiness, {"ready"})
    n1.command("trust collect")
    n1.command("kv put own 1")
    leave_old_tombstone(n1)
    n1.command("trust collect")

    n1.command(f"join {n2.ip}")
    expect_cluster(cluster.machines)
    expect_kept(cluster, values | {"own=1"})


def test_admin_that_dies_during_a_revocation_loses_no_value(cluster):
    n1, n2, _, writer = establish(cluster, "web", "web", "web")
    values = import_values(writer, MANY, copies=4)

    interrupt(cluster, n1, f"revoke {writer} -keep-key", lambda: revoked(n2))
    cluster.destroy([writer])
    n2.command(f"force-leave {writer}")
    expect_kept(cluster, values)


def test_admin_that_dies_during_a_collection_loses_no_value(cluster):
    n1, n2, _ = establish(cluster, "web", "web")
    values = import_values(n2, MANY, copies=3)
    leave_old_tombstone(n1)

    interrupt(cluster, n1, "trust collect", lambda: has_stored(n2, "collected/"))
    expect_kept(cluster, values)


def check_lagging_admin(cluster, command):
    n1, _, writer = establish(cluster, "web", "web")
    n1.send(signal.SIGSTOP)
    # Otherwise the news would wait in its socket.
    cluster.cut_off([n1])
    values = import_values(writer, MANY, copies=2)

    cluster.network.heal()
    n1.send(signal.SIGCONT)
    n1.command(command)
    cluster.destroy([writer])
    expect_kept(cluster, values)


def test_lagging_admin_revokes_without_losing_a_value(cluster):
    check_lagging_admin(cluster, "revoke n3 -keep-key")


def test_lagging_admin_narrows_a_role_without_losing_a_value(cluster):
    check_lagging_admin(cluster, "trust role web -service=* -force")


def check_collection_without_a_member(cluster, is_down):
    n1, n2, n3 = establish(cluster, "web", "web")
    import_values(n2, 3, copies=3)
    partition(cluster, [n3])
    for command in ["put -copies=1 k0 new", "delete -copies=1 k1", "put -copies=1 added new"]:
        n3.command(f"kv {command}")
    cluster.stop([n3] if is_down else [])
    leave_old_tombstone(n1)

    cluster.reboot([n1])
    expect_cluster([n1, n2])
    assert "Collected 1 old deletion" in n1.command("trust collect")

    cluster.network.heal()
    cluster.start([n3] if is_down else [])
    expect_kept(cluster, {"k0=new", "k2=old", "added=new"})


def test_collection_keeps_the_writes_of_a_member_that_is_cut_off(cluster):
    check_collection_without_a_member(cluster, is_down=False)


def test_collection_keeps_the_writes_of_a_member_that_is_down(cluster):
    check_collection_without_a_member(cluster, is_down=True)


def test_large_collection_needs_no_operator_when_a_long_absent_site_returns(cluster):
    n1, n2, *site = establish(cluster, "web", "web", "web", reconnect_timeout="3s", gossip={"reap_interval": "500ms"})
    write("jobs.json", json.dumps({"values": [{"key": f"job/{number}", "value": "x"} for number in range(4100)]}))
    n1.command("kv import -copies=4 jobs.json")
    import_values(n1, 2, copies=4)

    cluster.cut_off(site)
    for command in ["delete -copies=2 k0", "put -copies=2 added new"]:
        site[0].command(f"kv {command}")
    cluster.stop(site)
    n1.command("kv delete -prefix job/")
    leave_old_tombstone(n1)
    until("the expiry of the site", lambda: set(n1.statuses()), names([n1, n2]))
    assert "Collected 4101 old deletions" in n1.command("trust collect")

    cluster.network.heal()
    cluster.start(site)
    expect_kept(cluster, {"k1=old", "added=new"})
    expect(site, trust_findings, set())


def test_admin_that_is_revoked_while_it_collects_loses_no_value(cluster):
    n1, n2, n3 = establish(cluster, "admin", "web")
    values = import_values(n3, MANY, copies=3)
    leave_old_tombstone(n1)

    before = state_file(n2)
    with ThreadPoolExecutor(1) as pool:
        collection = pool.submit(n1.attempt, "trust collect")
        until("the first effect of the collection", lambda: len(state_file(n2)) > len(before), interval=0.005)
        revocation = n2.attempt(f"revoke {n1} -keep-key")

    cluster.destroy([n1])
    expect_kept(cluster, values)
    expect_exit(collection.result(), 0, 1)
    expect_exit(revocation, 0)


def test_end_of_the_audit_mode_keeps_a_write_beyond_the_role(cluster):
    n1, n2 = machines = establish(cluster, "web", trust_audit=True)
    n1.command("trust role web -service=* -force")
    n1.command("kv put -copies=2 config/db old")
    n1.command("trust collect")
    n2.command("kv put -copies=2 config/db new")

    for machine in machines:
        del machine.settings["trust_audit"]
        write(f"{machine}/agent.json", json.dumps(machine.settings))
    n1.command("restart -cluster")
    expect_values(machines, {"config/db=new"})
    expect(machines, trust_findings, {"retained-values"})
    expect_exit(n2.attempt("kv put config/db newer"), 1)

    newcomer = start_newcomer(cluster, trust_audit=False)
    expect([newcomer], trust_findings, {"values-incomplete"})

    n1.command("trust adopt")
    expect_values([newcomer], {"config/db=new"})
    expect(cluster.running, trust_findings, set())


def test_value_that_the_admin_has_missed_stays_until_it_is_adopted_or_replaced(cluster):
    n1, n2, holder, writer = establish(cluster, "web", "web", "web")
    partition(cluster, [holder, writer])
    values = import_values(writer, 3, copies=2)
    cluster.destroy([writer])
    n1.command(f"revoke {writer} -keep-key")
    n1.command(f"force-leave {writer}")

    cluster.network.heal()
    expect([holder], revoked, revoked(n1))
    cluster.stop([holder], signal.SIGTERM)
    assert "stopping with retained values" in holder.log(), holder.log()
    cluster.start([holder])
    expect_values([holder], values)
    expect([holder], trust_findings, {"retained-values"})
    expect([n1, n2], trust_findings, {"values-incomplete"})

    expect_words(n1.attempt(f"trust adopt {holder} -dry-run"), ["k0", "k1", "k2"])
    expect_exit(n2.attempt(f"trust adopt {holder}"), 1)
    assert n1.values() == n2.values() == set()

    n2.command("kv put -copies=3 k0 new")
    holder.command("kv delete -copies=3 k1")
    n1.command(f"trust adopt {holder}")
    expect_kept(cluster, {"k0=new", "k2=old"})
    expect(cluster.running, trust_findings, set())


# The admin key and a backup are enough to recover. test_recovery.py follows the manual's steps.


def test_admin_key_replaces_the_only_admin_through_any_member(cluster):
    n1, n2, n3 = establish(cluster, "web", "web")
    values = import_values(n1, 3, copies=3)
    kill(cluster, [n1])

    successor = cluster.add()
    successor.settings |= json.loads(n2.command(f"invite {successor} -role=admin"))
    cluster.start([successor])
    expect_cluster([n2, n3, successor])

    successor.command(f"revoke {n1}")
    assert keyring(n2) == keyring(n3) == keyring(successor) != keyring(n1)
    expect_kept(cluster, values)


def test_revocations_can_be_repeated_after_a_restore_of_old_disks(cluster):
    n1, n2, stolen = establish(cluster, "web", "web")
    cluster.stop([stolen], signal.SIGINT)
    for machine in (n1, n2):
        shutil.copytree(f"{machine}/data", f"{machine}/backup")

    leaked = cluster.add()
    leaked.settings["identity"] = cluster.invite(leaked.name)
    ids = {invitation_id(n1, machine.name) for machine in (stolen, leaked)}
    n1.command(f"revoke {stolen} -keep-key")

    cluster.stop([n1, n2])
    for machine in (n1, n2):
        shutil.rmtree(f"{machine}/data")
        shutil.move(f"{machine}/backup", f"{machine}/data")
    cluster.start([n1, n2])
    expect_cluster([n1, n2])
    assert not revoked(n1)

    expect_exit(n1.attempt("revoke 0123456789abcdef -keep-key"), 1)
    for invitation in ids:
        n1.command(f"revoke {invitation} -force -keep-key")

    cluster.start([stolen, leaked])
    expect(cluster.machines, revoked, ids)
    expect([n1, n2], verified, names([n1, n2]))
    for machine in (stolen, leaked):
        expect_exit(machine.attempt("kv put k 1"), 1)


# Success means that it happened.


def test_revoke_refuses_a_member_that_runs_with_the_invitation_of_a_group(cluster):
    [n1] = establish(cluster)
    member = start_newcomer(cluster)
    cluster.invite(member.name)
    expect_cluster([n1, member])

    result = n1.attempt(f"revoke {member}")
    expect_exit(result, 1)
    expect_words(result, [invitation_id(n1, "spot*")])
    assert not revoked(n1) and keyring(n1) == [cluster.key] and not trust_findings(n1)


def test_forgotten_audit_mode_shows_everywhere_and_fails_a_revocation(cluster):
    n1, n2, n3 = machines = establish(cluster, "web", "web")
    n2.settings["trust_audit"] = True
    cluster.reboot([n2])
    expect(machines, trust_findings, {"audit-mode"})
    expect_exit(n3.attempt("status"), 2)

    result = n1.attempt(f"revoke {n3}")
    expect_exit(result, 1)
    expect_words(result, [n2.name, "trust_audit"])

    del n2.settings["trust_audit"]
    cluster.reboot([n2])
    until("the end of the audit mode", lambda: "audit-mode" not in trust_findings(n1))
    expect([n2], Machine.readiness, {"ready"})
    n1.command(f"revoke {n3}")
    expect([n1, n2], trust_findings, set())
    assert keyring(n1) == keyring(n2) != keyring(n3)


def grant_concurrently(admins, prefix):
    """Each admin adds the right for an event. Returns the events whose commands have succeeded."""
    events = {f"{prefix}-{number}": admin for number, admin in enumerate(admins)}
    results = concurrently(*((admin, f"trust role web -add -event={event}") for event, admin in events.items()))

    granted = {event for event, result in zip(events, results, strict=True) if result.returncode == 0}
    assert granted, f"no command has succeeded: {results}"
    return granted


def expect_granted(machines, events):
    def lost_rights(machine):
        return events - set(roles(machine)["web"].get("event", []))

    expect(machines, lost_rights, set())


def check_concurrent_grants(cluster, admins):
    granted = set()
    for number in range(10):
        granted |= grant_concurrently(admins, f"round{number}")
    expect_granted(cluster.machines, granted)


def test_concurrent_role_changes_on_one_agent_lose_no_right(cluster):
    n1, _ = establish(cluster, "web")
    check_concurrent_grants(cluster, [n1, n1])


def test_concurrent_role_changes_on_two_admins_lose_no_right(cluster):
    n1, n2, _ = establish(cluster, "admin", "web")
    check_concurrent_grants(cluster, [n1, n2])


def test_role_changes_on_both_sides_of_a_partition_lose_no_right(cluster):
    n1, n2, n3, n4, n5 = establish(cluster, "web", "web", "admin", "web")
    partition(cluster, [n4, n5])
    expect([n4], failed_members, names([n1, n2, n3]))
    granted = grant_concurrently([n1, n4], "apart")

    cluster.network.heal()
    expect_cluster(cluster.machines)
    expect_granted(cluster.machines, granted)


def test_rotation_does_not_lock_out_the_group_of_an_excluded_member(cluster):
    n1, n2, n3 = establish(cluster, "web", "web")
    stolen, absent = start_newcomer(cluster), start_newcomer(cluster)
    expect_cluster(cluster.machines)
    locked_out = [absent.name, "locked out"]

    kill(cluster, [stolen, absent])
    result = n1.attempt(f"keys -rotate -exclude={stolen}")
    expect_exit(result, 1)
    expect_words(result, locked_out)

    cluster.start([absent])
    expect([n1, n2, n3], failed_members, {stolen.name})
    n1.command(f"keys -rotate -exclude={stolen}")
    expect([n1, n2, absent], trust_findings, {"invitation-excluded"})

    kill(cluster, [absent])
    result = n1.attempt("keys -rotate")
    expect_exit(result, 1)
    expect_words(result, locked_out)

    # A revocation is too urgent to wait for it.
    result = n1.attempt(f"revoke {n3}")
    expect_exit(result, 0)
    expect_words(result, [absent.name, "new invitation"])

    n1.command("revoke spot*")
    expect([n1, n2], trust_findings, set())


def test_revoke_names_the_members_that_lack_the_revocation(cluster):
    n1, n2, n3, absent = establish(cluster, "web", "web", "web")
    partition(cluster, [absent])

    result = n1.attempt(f"revoke {n3}")
    output = result.stdout + result.stderr
    assert "-exclude" not in output and "has no rights" not in output, output
    expect_exit(result, 0)
    expect_words(result, [absent.name])

    cluster.network.heal()
    expect([n2, absent], revoked, revoked(n1))
    expect([n2, absent], keyring, keyring(n1))
    expect_cluster([n1, n2, absent])
    assert keyring(n3) == [cluster.key] != keyring(n1)


def test_revocation_and_rotation_finish_although_a_member_has_just_lost_power(cluster):
    n1, n2, n3, n4, *doomed = establish(cluster, *["web"] * 5)

    for machine, command in zip(doomed, ["keys -rotate", f"revoke {n4}"], strict=True):
        before = keyring(n1)
        cluster.power_off([machine])
        expect_exit(n1.attempt(command), 0)
        assert keyring(n1) == keyring(n2) == keyring(n3) != before


def test_collection_on_an_admin_with_a_wrong_clock_ends_only_the_deleted_key(cluster):
    n1, n2, _ = establish(cluster, "web", "web")
    import_values(n2, 3, copies=3)
    [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    with patch.dict(os.environ, LD_PRELOAD=library, FAKETIME="+2h", DONT_FAKE_MONOTONIC="1"):
        cluster.reboot([n1])
    expect([n1], Machine.readiness, {"ready"})
    until("the report of the clock", lambda: "clock" in n1.attempt("kv status").stdout)

    n2.command("kv delete -copies=3 k0")
    until("the deletion", lambda: "k0=old" not in n1.values())
    # Its peers refuse its calls, so they confirm nothing.
    n1.attempt("trust collect -force")
    assert has_stored(n1, "collected/")

    n2.command("kv put k3 new")
    expect_values(cluster.machines, {"k1=old", "k2=old", "k3=new"})


# An interrupted command is visible, and any admin can finish it.


def check_interrupted_revocation(cluster, is_due, by_id):
    n1, n2, n3, stolen = establish(cluster, "admin", "web", "web")
    values = import_values(stolen, 3, copies=4)
    invitation = invitation_id(n1, stolen.name)

    # The new key travels over TCP, so the command cannot end before its agent does.
    cluster.network.drop_tcp([n1.host, n3.host])
    expect_exit(interrupt(cluster, n1, f"revoke {stolen}", lambda: is_due(n2)), 1)
    cluster.network.heal()
    expect([n2, n3], failed_members, {n1.name})
    expect([n2, n3], trust_findings, {"revocation-unfinished"})

    n2.command(f"revoke {invitation if by_id else stolen}")
    cluster.start([n1])
    expect_cluster([n1, n2, n3])
    expect([n1, n2, n3], revoked, {invitation})
    expect([n1, n2, n3], trust_findings, set())
    assert keyring(stolen) == [cluster.key] and cluster.key not in keyring(n1) + keyring(n2) + keyring(n3)

    cluster.destroy([stolen])
    expect_kept(cluster, values)


def test_another_admin_finishes_a_revocation_that_has_just_begun(cluster):
    check_interrupted_revocation(cluster, lambda peer: has_stored(peer, "revoking/") or revoked(peer), by_id=True)


def test_another_admin_finishes_a_revocation_that_has_kept_the_old_key(cluster):
    check_interrupted_revocation(cluster, revoked, by_id=False)
