"""Addresses change under running agents, disks are cloned, and names are used twice. See ../README.md."""

import json
import signal
import time
from pathlib import Path

import pytest
from harness import HASHICORP, run, start, statuses, until, write
from testbed.cases import (
    addresses,
    expect,
    expect_to_stay,
    failed_members,
)
from testbed.machine import Machine
from testbed.network import CLONE_NEWNS, ROUTER, ip, system_call

pytestmark = [pytest.mark.faults, pytest.mark.membership]

WILDCARD = {"bind": "0.0.0.0"}
DATABASE = '{"name": "db", "port": 5432}'


def members_of(machines):
    return {f"{it.name}@{it.ip}:7946" for it in machines}


def database(machine):
    return machine.dns("db.service.serf")


def own_address(machine):
    return [it["addr"] for it in machine.members() if it["name"] == machine.name]


def finding_codes(machine):
    report = json.loads(machine.attempt("doctor -format=json").stdout)
    # A busy test machine causes `overloaded`.
    return {it["code"] for it in report["findings"]} - {"overloaded"}


def problem_codes(machine):
    return {it["code"] for it in json.loads(machine.attempt("status -format=json").stdout)["problem_list"]}


def expect_agreement(cluster):
    expect(cluster.machines, Machine.live_members, members_of(cluster.machines))
    expect(cluster.machines, Machine.dns, addresses(cluster.machines))


def form(cluster, settings, has_roles=True):
    cluster.has_roles = has_roles
    cluster.settings |= settings
    cluster.create(4)
    expect_agreement(cluster)
    return cluster.machines[-1]


def add_interface(host, name, address, is_default=False):
    """The interface leads nowhere."""
    with host.inside():
        ip(f"link add {name} up type veth peer name {name}-end", f"link set {name}-end up", f"address add {address} dev {name}")
        until(f"the link {name}", lambda: "state UP" in run(f"ip link show {name}"))
        if is_default:
            ip(f"route add default dev {name}")


def expect_move(cluster, machine):
    began = time.monotonic()
    cluster.renew_lease(machine)
    expect_agreement(cluster)
    print(f"all agents have the new address after {time.monotonic() - began:.1f} s")
    expect_to_stay(cluster.admin, Machine.dns, addresses(cluster.machines))
    expect(cluster.machines, Machine.rendered, addresses(cluster.machines))


def test_new_lease_is_announced_and_survives_a_restart(cluster):
    machine = form(cluster, WILDCARD)
    expect_move(cluster, machine)
    machine.command("restart")
    expect_move(cluster, machine)


def test_sockets_follow_their_interface(cluster):
    machine = form(cluster, WILDCARD | {"interface": "eth0"})
    expect_move(cluster, machine)
    # This needs streams in both directions.
    machine.command("kv put -copies=4 k " + "x" * 5000)
    machine.command("restart")
    expect_agreement(cluster)


def test_agent_without_peers_follows_its_address(cluster):
    cluster.settings |= WILDCARD
    cluster.create(1)
    expect_move(cluster, cluster.admin)


def test_hashicorps_agent_follows_a_move(cluster):
    machine = form(cluster, WILDCARD, has_roles=False)
    host = cluster.network.add_host()
    with host.inside():
        start("hashicorp", f"{HASHICORP} agent -node=old -bind={host.ip} -encrypt={cluster.key} -join={cluster.admin.ip}")
        until("the join", lambda: statuses(HASHICORP).get(machine.name), "alive")

    cluster.renew_lease(machine)
    with host.inside():
        until("the move", lambda: f"{machine.ip}:7946" in run(f"{HASHICORP} members -status=alive"))


def test_gap_between_leases_does_not_move_the_agent_to_a_bridge(cluster):
    machine = form(cluster, WILDCARD)
    add_interface(machine.host, "docker0", "172.17.0.1/16")
    with machine.host.inside():
        ip(f"address delete {machine.ip}/32 dev eth0")

    expect([cluster.admin], failed_members, {machine.name})
    assert "address-gone" in finding_codes(machine)
    assert own_address(machine) == [f"{machine.ip}:7946"]

    expect_move(cluster, machine)
    assert "address-gone" not in finding_codes(machine)


@pytest.mark.parametrize("settings", [{}, {"interface": "eth0"}])
def test_agent_returns_after_a_gap_from_an_address_that_leads_nowhere(cluster, settings):
    machine = form(cluster, WILDCARD | settings)
    with machine.host.inside():
        ip("address add 192.168.50.3/24 dev eth0", f"address delete {machine.ip}/32 dev eth0")
    expect([machine], own_address, ["192.168.50.3:7946"])

    with machine.host.inside():
        ip(f"address add {machine.ip}/32 dev eth0", f"route replace 10.77.0.0/16 via {ROUTER} dev eth0 onlink src {machine.ip}")
    expect([machine], own_address, [f"{machine.ip}:7946"])
    expect_agreement(cluster)


def test_gap_does_not_move_the_agent_to_its_public_address(cluster):
    machine = form(cluster, WILDCARD)
    with machine.host.inside():
        ip(f"address delete {machine.ip}/32 dev eth0", "route flush table main")
    add_interface(machine.host, "public0", "198.51.100.3/24", is_default=True)

    until("the finding", lambda: "address-gone" in finding_codes(machine))
    expect_to_stay(machine, own_address, [f"{machine.ip}:7946"])


def test_restart_gives_up_the_address_of_a_link_that_is_down(cluster):
    cluster.settings |= WILDCARD
    cluster.create(1)
    machine = cluster.admin
    add_interface(machine.host, "docker0", "172.17.0.1/16")
    with machine.host.inside():
        ip("link set eth0 down")

    machine.command("restart")
    assert own_address(machine) == ["172.17.0.1:7946"]


def test_loss_of_a_configured_address_is_named(cluster):
    machine = form(cluster, {})
    cluster.renew_lease(machine)
    until("the finding", lambda: "address-gone" in finding_codes(machine))
    assert finding_codes(machine) <= {"address-gone", "cut-off"}
    until("the log line", lambda: "no longer has the node's address" in machine.log())


def test_container_bridge_and_temporary_address_come_last(cluster):
    cluster.settings |= WILDCARD
    machine = cluster.add()
    add_interface(machine.host, "docker0", "172.17.0.1/16")
    cluster.start([machine])
    expect([machine], own_address, [f"{machine.ip}:7946"])

    cluster.stop([machine])
    with machine.host.inside():
        Path("/proc/sys/net/ipv6/conf/eth0/use_tempaddr").write_text("2")
        ip(f"address delete {machine.ip}/32 dev eth0", "address add fd00::5/64 dev eth0 nodad mngtmpaddr")
        until("a temporary address", lambda: "temporary" in run("ip -6 address show -tentative"))
    for settings in ({}, {"interface": "eth0"}):
        machine.settings |= settings
        cluster.reboot([machine])
        expect([machine], own_address, ["[fd00::5]:7946"])


def test_address_that_no_member_reaches_is_replaced(cluster):
    """Each virtual machine has the same address behind the NAT of its host, and the default route there."""
    cluster.settings |= WILDCARD
    machines = [cluster.add() for _ in range(3)]
    for machine in machines:
        add_interface(machine.host, "nat0", "10.0.2.15/24", is_default=True)
    cluster.start(machines)
    expect_agreement(cluster)

    machines[2].command("restart")
    expect_to_stay(machines[2], own_address, [f"{machines[2].ip}:7946"])


def test_address_that_no_member_reaches_is_replaced_again_after_a_crash(cluster):
    """The members still ping the address of the last run, which proves nothing about the advertised one."""
    form(cluster, {}, has_roles=False)
    machine = cluster.add()
    machine.settings |= WILDCARD
    add_interface(machine.host, "nat0", "10.0.2.15/24", is_default=True)
    cluster.start([machine])
    expect_agreement(cluster)

    cluster.reboot([machine], signal.SIGKILL)
    expect([machine], own_address, [f"{machine.ip}:7946"])
    expect_agreement(cluster)


def test_address_that_works_stays_although_another_leads_to_the_seeds(cluster):
    form(cluster, {}, has_roles=False)
    machine = cluster.add()
    machine.settings |= WILDCARD
    add_interface(machine.host, "front0", "10.77.200.1/24", is_default=True)
    ip(f"route add 10.77.200.1 via {machine.ip} dev {machine.host.link} onlink")
    cluster.start([machine])

    expect([cluster.admin], Machine.dns, addresses(cluster.machines[:-1]) | {"10.77.200.1"})
    # An agent gives an address four seconds.
    for _ in range(2):
        expect_to_stay(machine, own_address, ["10.77.200.1:7946"])


def with_database(cluster):
    original = form(cluster, WILDCARD)
    assert original.http("PUT", "/v1/local/services/db", DATABASE).status // 100 == 2
    expect(cluster.machines, database, {original.ip})
    until("the snapshot", lambda: cluster.admin.name in original.read("data/snapshot"))
    return original


def test_clone_neither_announces_nor_removes_its_original(cluster):
    original = with_database(cluster)
    clone = cluster.clone(original)
    # The image is older than the original's address.
    cluster.renew_lease(original)
    expect([cluster.admin], database, {original.ip})
    cluster.start([clone])
    expect_agreement(cluster)
    expect_to_stay(cluster.admin, database, {original.ip})

    cluster.stop([original])
    expect([cluster.admin, clone], failed_members, {original.name})
    expect_to_stay(cluster.admin, failed_members, {original.name})


def test_clone_with_an_outdated_key_sets_the_registrations_aside_and_stays_drained(cluster):
    original = with_database(cluster)
    original.command("drain on")
    clone = cluster.clone(original)
    original.command("drain off")
    cluster.admin.command("keys -rotate")
    cluster.start([clone])

    until("the report", lambda: "copied-data-dir" in problem_codes(clone))
    assert "5432" in clone.read("data/services.json.copied-1")
    expect_to_stay(cluster.admin, Machine.dns, addresses(cluster.machines[:-1]))

    clone.command("drain off")
    cluster.reboot([clone])
    expect_agreement(cluster)
    expect_to_stay(cluster.admin, database, {original.ip})


def test_clone_keeps_only_its_own_registrations_when_its_original_returns(cluster):
    original = with_database(cluster)
    cache = '{"name": "cache", "port": 6379}'
    assert original.http("PUT", "/v1/local/services/cache", cache).status // 100 == 2
    cluster.stop([original])

    clone = cluster.clone(original)
    cluster.start([clone])
    assert clone.http("PUT", "/v1/local/services/cache", cache).status // 100 == 2
    expect([cluster.admin], database, {clone.ip})
    cluster.start([original])

    expect_agreement(cluster)
    expect(cluster.machines, database, {original.ip})
    expect_to_stay(cluster.admin, lambda it: it.dns("cache.service.serf"), {original.ip, clone.ip})


@pytest.mark.parametrize("replacement_is_first", [False, True])
def test_renamed_machine_keeps_everything_beside_a_replacement_with_its_old_name(cluster, replacement_is_first):
    old = with_database(cluster)
    old.command("drain on")
    cluster.stop([old], signal.SIGINT)

    renamed, replacement = cluster.clone(old), cluster.add("spot")
    cluster.destroy([old])
    replacement.settings |= {key: old.settings[key] for key in ("node_name", "identity")}
    order = [replacement, renamed] if replacement_is_first else [renamed, replacement]
    for machine in order:
        cluster.start([machine])
        expect([machine], Machine.readiness, {"ready"})

    expect_to_stay(cluster.admin, lambda it: renamed.ip in it.dns(), False)
    renamed.command("drain off")
    expect([cluster.admin], database, {renamed.ip})
    assert "copied-data-dir" not in problem_codes(renamed)


def test_copy_with_the_name_of_its_original_never_replaces_it(cluster):
    original = with_database(cluster)
    copy = cluster.clone(original)
    copy.settings |= {key: original.settings[key] for key in ("node_name", "identity")}
    copy.settings |= {"encrypt_key": cluster.key, "retry_join": [cluster.admin.ip]}

    for _ in range(2):
        copy.launch()
        assert copy.process.wait(30) == 1
        copy.process = None
        cluster.stop([original] if original.process else [], signal.SIGINT)
    assert copy.log().count("is a copy") == 2

    # This is the way out that the error names.
    Path(copy.name, "data/owner").unlink()
    cluster.start([copy])
    expect([cluster.admin], database, {copy.ip})


def test_clone_without_join_addresses_stays_apart(cluster):
    clone = cluster.clone(with_database(cluster))
    cluster.join_lists[clone] = []
    cluster.start([clone])
    expect([clone], Machine.live_members, members_of([clone]))
    expect_to_stay(clone, Machine.live_members, members_of([clone]))


def test_clone_with_a_new_machine_id_is_known_while_its_original_is_down(cluster):
    write("machine-id", "1" * 32 + "\n")
    system_call("unshare", CLONE_NEWNS)
    run("mount --bind machine-id /etc/machine-id")
    original = with_database(cluster)
    cluster.stop([original])

    clone = cluster.clone(original)
    write("machine-id", "2" * 32 + "\n")
    cluster.start([clone])
    expect([cluster.admin], Machine.dns, addresses(cluster.running))
    expect_to_stay(cluster.admin, database, set())
    expect([cluster.admin], failed_members, {original.name})


def test_recreated_container_takes_over_its_volume(cluster):
    old = with_database(cluster)
    cluster.destroy([old])
    new = cluster.add("spot")
    Path(old.name, "data").rename(Path(new.name, "data"))
    cluster.start([new])

    expect(cluster.machines, database, {new.ip})
    expect([cluster.admin], Machine.statuses, {it.name: "alive" for it in cluster.machines})


def expect_harmless_twin(cluster, original, stop):
    twin = Machine(cluster.program, "twin", cluster.network.add_host(), {})
    twin.settings |= original.settings | {"bind": twin.ip, "services": []}
    twin.launch()
    until("the conflict", lambda: "Node name conflicts" in twin.log())
    stop(twin)

    expect_to_stay(cluster.admin, Machine.dns, addresses(cluster.machines))
    twin.process.wait(60)
    assert "EventMemberLeave" not in cluster.admin.log()
    assert "outdated or wrong state for this node" not in original.log()


def test_twin_with_the_same_invitation_leaves_without_harm(cluster):
    def stop(twin):
        # The doctor makes peers ping the twin by its name.
        assert "duplicate-name" in finding_codes(twin)
        twin.send(signal.SIGINT)

    expect_harmless_twin(cluster, form(cluster, {}), stop)


def test_twin_that_loses_the_vote_does_no_harm(cluster):
    expect_harmless_twin(cluster, form(cluster, {}, has_roles=False), lambda twin: None)
