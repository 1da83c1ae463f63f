"""`serf setup` from the archive, without systemd. three_machines.py runs it with the package."""

import json
import os
import pty
import re
import subprocess
from pathlib import Path

import pytest
from harness import TIMEOUT, until
from scripts import ROOT
from testbed.network import ROUTER, ip, nft

pytestmark = [pytest.mark.guides, pytest.mark.security]


def begin(machine, flags=""):
    machine.follow(machine.run(f"serf setup -new {flags}"))
    return machine


def join(first, machine):
    return machine.follow(first.run(f"serf invite {machine.name} | ssh {machine.name} serf setup"))


def invite(first, arguments):
    return first.run(f"serf invite {arguments} 2>/dev/null")


def places(*machines):
    return {f"{machine.name}@{machine.ip}:7946" for machine in machines}


def add_network(machine, address):
    """The address is on an interface that leads nowhere."""
    machine.run(f"ip link add eth1 up type veth peer name eth2; ip link set eth2 up; ip address add {address}/24 dev eth1")
    until("the link", lambda: "state UP" in machine.run("ip link show eth1"))


@pytest.mark.parametrize("has_user", [True, False])
def test_three_commands_form_a_secure_cluster(fresh, has_user):
    first, *others = machines = [fresh(f"web-{number}", has_user=has_user) for number in (1, 2, 3)]
    begin(first)
    for machine in others:
        assert f"{machine.name} is up at {machine.ip}:7946" in join(first, machine)

    for machine in machines:
        machine.start("python3 -m http.server 80", "web")
        until("the web server", lambda machine=machine: machine.attempt("curl -s 127.0.0.1").returncode, 0)
        machine.run("serf services register -name=web -port=80 -http=http://127.0.0.1/ -every=1s")
    for machine in machines:
        until("DNS", lambda machine=machine: set(machine.run("dig @127.0.0.1 -p 8600 +short web.service.serf").split()),
              {it.ip for it in machines})
        status = machine.run("serf status")
        assert "No problems" in status and "arning" not in status, status
        assert "encrypted = true" in machine.run("serf info")
        assert "[WARN]" not in Path(f"{machine.name}-agent.log").read_text()

    shared = "root:serf 640" if has_user else "root:root 600"
    modes = {name: " ".join(facts.split()[:2]) for name, facts in first.files().items()}
    assert modes == {"admin.key": "root:root 600", "agent.setup.json": shared, "invitation.json": shared}
    assert "admin.key" not in others[0].files()

    for command in "event deploy", "kv put a b", "drain -node=web-1", "keys -list":
        assert "role" in others[0].refuse(f"serf {command}")
    assert json.loads(first.run("serf trust list -format=json"))["roles"] == {"admin": {}, "default": {"service": ["*"]}}


def test_dry_run_and_second_run_change_nothing(fresh):
    first, second = fresh("web-1"), fresh("web-2")
    preview = first.run("serf setup -new -dry-run")
    assert f'"bind": "{first.ip}"' in preview and "serf_" not in preview
    first.run("test ! -e /etc/serf")

    begin(first)
    invitation = invite(first, "web-2")
    assert "Would write /etc/serf/invitation.json" in second.run("serf setup -dry-run", invitation)
    second.run("test ! -e /etc/serf")
    second.follow(second.run("serf setup", invitation))

    first.run("serf trust role default -add -tag=zone=a")
    before = first.files(), second.files(), first.run("serf trust export")
    assert "Wrote" not in first.run("serf setup -new")
    assert "2 live members" in second.run("serf setup", invitation)
    assert (first.files(), second.files(), first.run("serf trust export")) == before

    assert "stays unused" in first.run("serf invite web-2 | ssh web-2 serf setup")
    assert second.files() == before[1]
    second.run("cat >/etc/serf/own.json", json.dumps({"bind": second.ip}))
    assert "own.json sets 'bind'" in second.refuse("serf setup -bind=127.0.0.1")


def test_machine_with_two_networks_binds_the_one_of_its_cluster(fresh):
    first, second = fresh("web-1"), fresh("web-2")
    add_network(first, "192.168.5.1")
    add_network(second, "10.0.0.2")

    error = first.refuse("serf setup -new")
    assert "-bind=ADDRESS" in error and f"{first.ip} on eth0" in error and "192.168.5.1 on eth1" in error
    assert "cannot listen on 10.9.9.9" in first.refuse("serf setup -new -bind=10.9.9.9")
    assert first.files() == {}

    keyboard, terminal = pty.openpty()
    os.write(keyboard, f"7\n{first.ip}\n".encode())
    asked = subprocess.run(["./ssh", "web-1", "serf setup -new"], stdin=terminal, capture_output=True, text=True, timeout=TIMEOUT, check=True)
    assert asked.stderr.count("Type its number") == 2
    first.follow(asked.stdout)

    join(first, second)
    assert first.live_members() == places(first, second)


def test_public_address_is_only_used_on_request(fresh):
    first, second = fresh("web-1"), fresh("web-2")
    add_network(first, "203.0.113.1")
    begin(first)

    ip(f"route add 203.0.113.2 dev {second.host.link}")
    for machine, change in (first, ""), (second, "ip address flush dev eth0; ip address add 203.0.113.2/32 dev eth0;"):
        machine.run(f"ip link delete eth1; {change} ip route replace 10.77.0.0/16 via {ROUTER} dev eth0 onlink")
    first.run(f"ip route add 203.0.113.2 via {ROUTER} dev eth0 onlink")

    invitation = invite(first, "web-2")
    assert "203.0.113.2 on eth0 (public)" in second.refuse("serf setup -new")
    assert "add -bind=203.0.113.2" in second.refuse("serf setup", invitation)
    assert second.files() == {}
    second.follow(second.run("serf setup -bind=203.0.113.2", invitation))
    assert first.live_members() == {*places(first), "web-2@203.0.113.2:7946"}


def test_group_invitation_works_from_a_script_even_after_a_key_rotation(fresh):
    first, fitting, renamed, twin = begin(fresh("ops-1")), fresh("app-1"), fresh("ip-10-0-0-7"), fresh("other")
    invitation = invite(first, f"'app-*' '-join=exec=echo {first.ip}'")
    first.run("serf keys -rotate")

    # As Windows saves it.
    Path("app-1/app.json").write_bytes(invitation.replace("\n", "\r\n").encode("utf-16"))
    fitting.follow(fitting.run("serf setup app.json"))
    assert "-node=NAME" in renamed.refuse("serf setup", invitation)
    renamed.follow(renamed.run("serf setup -node=app-2", invitation))
    assert first.live_members() == {*places(first, fitting), f"app-2@{renamed.ip}:7946"}

    assert "The name 'app-1' is taken" in twin.refuse("serf setup -node=app-1", invitation)
    assert twin.files() == {}


def test_bad_invitation_names_its_cause_and_leaves_nothing(fresh):
    first, foreign, machine = begin(fresh("web-1")), begin(fresh("db-1")), fresh("web-2")
    revoked = invite(first, "web-2")
    first.run("serf revoke web-2")
    good = invite(first, "web-2")
    identity = json.loads(good)["identity"]

    for text, cause in [
        ("", "no invitation on standard input"),
        (good[:len(good) // 2], "cut off"),
        (good.replace(identity, identity[:-9]), "cut off or damaged"),
        (good + good, "not valid JSON"),
        (first.run("cat /etc/serf/admin.key"), "not valid JSON"),
        ('{"bind": "0.0.0.0"}', "no 'identity'"),
        (revoked, "is revoked"),
        (invite(foreign, f"web-2 -join={first.ip}"), "in another cluster"),
        (invite(first, "web-3"), "is for 'web-3', but this machine is named 'web-2'"),
    ]:
        error = machine.refuse("serf setup", text)
        assert cause in error and "serf invite" in error and "serfdom-" not in error, error
    assert "sudo" in machine.refuse("runuser -u nobody -- serf setup", good)
    assert "sudo" in first.refuse("runuser -u nobody -- serf invite web-4")
    machine.run("test ! -e /etc/serf")

    # One seed's address belongs to another cluster by now.
    machine.follow(machine.run("serf setup", invite(first, f"web-2 -join={foreign.ip} -join={first.ip}")))


def test_blocked_port_is_named_and_a_second_run_finishes(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    invitation = invite(first, "web-2")

    nft("add rule ip faults cuts th dport 7946 drop")
    error = second.refuse("serf setup -timeout=1s", invitation)
    assert f"{first.ip}:7946 doesn't answer" in error and "TCP and UDP port 7946" in error
    assert second.files() == {}

    nft("flush chain ip faults cuts", "add rule ip faults cuts udp dport 7946 drop")
    with pytest.raises(AssertionError, match="answers TCP, but not UDP"):
        second.follow(second.run("serf setup", invitation))

    nft("flush chain ip faults cuts")
    until("a good run", lambda: second.attempt("serf setup", invitation).returncode, 0)


def test_firewall_of_the_new_machine_is_named(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    invitation = invite(first, "web-2")
    for protocol in "tcp", "udp":
        nft(f"add rule ip faults cuts ip daddr {second.ip} {protocol} dport 7946 drop")

    second.run("serf setup; mkdir -p /run/serf", invitation)
    second.start_agent()
    until("the join", lambda: second.attempt("serf members").stdout.count("\n"), 2)
    assert "Allow TCP and UDP port 7946 to this machine" in second.refuse("serf setup -timeout=1s")


def test_machine_that_was_invited_repeatedly_can_be_revoked_by_its_name(fresh):
    first, second, third = begin(fresh("web-1")), fresh("web-2"), fresh("web-3")
    for machine in second, third:
        join(first, machine)
        for _ in range(2):
            first.run(f"serf invite {machine.name} | ssh {machine.name} serf setup")

    def names():
        return sorted(it["names"] for it in json.loads(first.run("serf trust list -format=json"))["invitations"])

    # An ID means one invitation, even with -force, because another one may be for a replacement.
    in_use = re.search(r"(\w+) \(in use\)", first.refuse("serf revoke web-2"))[1]
    assert first.run(f"serf revoke {in_use} -force").count("still works") == 2

    assert "add -force to revoke them all" in first.refuse("serf revoke web-3")
    assert first.run("serf revoke web-3 -force -dry-run").count("Would revoke") == 3
    assert names() == ["web-1", "web-2", "web-2", "web-3", "web-3", "web-3"]
    assert "still works" not in first.run("serf revoke web-3 -force")
    assert names() == ["web-1", "web-2", "web-2"]
    until("the members", first.live_members, places(first))
    first.run("serf status")


def assert_blames_only_itself(revoked):
    until("the revocation", lambda: "Its invitation is revoked" in revoked.attempt("serf status").stdout)
    assert "force-leave" not in revoked.attempt("serf status; serf doctor").stdout


def test_machine_that_was_off_during_its_revocation_says_so(fresh):
    first, member = begin(fresh("web-1")), fresh("web-2")
    join(first, member)
    member.stop_agent()
    first.run("serf revoke web-2")

    member.start_agent("runuser -u serf -- serf agent -config-dir=/etc/serf")
    assert_blames_only_itself(member)
    assert "No problems" in first.run("serf status")


def test_problem_of_a_peer_fails_no_setup_and_a_lost_address_names_its_file(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    first.refuse("echo '{' >/etc/serf/broken.json; serf reload; status=$?; rm /etc/serf/broken.json; exit $status")
    join(first, second)
    until("the peer's problem", lambda: "reload-rejected" in second.attempt("serf doctor web-1").stdout)
    second.run("serf setup")

    second.run("cat >/etc/serf/own.json; ip address flush dev eth0", json.dumps({"bind": second.ip}))
    assert "Set 'bind' in /etc/serf/own.json" in second.refuse("serf setup")


def test_member_is_never_moved_to_another_cluster(fresh):
    first, foreign, member = begin(fresh("web-1")), begin(fresh("db-1")), fresh("web-2")
    join(first, member)

    before = member.files()
    assert "already belongs to another cluster" in member.refuse("serf setup", invite(foreign, "web-2"))
    assert "leave out -new" in member.refuse("serf setup -new")
    assert member.files() == before

    first.run("serf revoke web-2")
    assert_blames_only_itself(member)
    invitation = invite(first, "web-2")
    assert "run `serf setup -reset`" in member.refuse("serf setup", invitation)

    member.stop_agent()
    member.run("rm /etc/serf/invitation.json /etc/serf/agent.setup.json")
    assert "it has an encryption key" in member.refuse("serf setup", invitation)
    member.run("serf setup -reset -force")
    member.follow(member.run("serf setup", invitation))


def test_only_a_lone_agent_without_values_is_replaced(fresh):
    machines = one, two, lone, used = [fresh(name, has_user=False) for name in ["one", "two", "lone", "used"]]
    for machine in machines:
        settings = {"bind": machine.ip if machine in (one, two) else "127.0.0.1", "data_dir": "/var/lib/serf", "rejoin_after_leave": True}
        machine.run("mkdir /etc/serf; cat >/etc/serf/agent.json", json.dumps(settings))
        machine.start_agent()

    one.run(f"serf join {two.ip}")
    assert "knows other members" in one.refuse("serf setup -new")
    two.stop_agent()
    assert "knows other members" in two.refuse("serf setup -new")
    # HashiCorp's agent only writes these two lines for a peer that has failed.
    two.run("test -e /var/lib/serf/snapshot && cat >/var/lib/serf/snapshot", f"alive: one {one.ip}:7946\nnot-alive: one\n")
    assert "knows other members" in two.refuse("serf setup -new")

    used.run("serf kv put motd hello")
    assert "serf kv export" in used.refuse("serf setup -new")
    assert all(list(machine.files()) == ["agent.json"] for machine in (one, two, used))

    # A cloud gives a machine its name after the package has started the agent.
    instructions = lone.run("hostname renamed; serf setup -new")
    assert "stop the running agent" in instructions
    lone.stop_agent()
    assert f"renamed is up at {lone.ip}:7946" in lone.follow(instructions)


def test_settings_of_the_user_stay_in_effect(fresh):
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; cat >/etc/serf/10-own.json", json.dumps({"bind": f"{machine.ip}:8000", "dns_addr": "127.0.0.1:5300"}))
    machine.run("echo '{' >/etc/serf/broken.json")
    assert "/etc/serf/broken.json" in machine.refuse("serf setup -new")
    machine.run("rm /etc/serf/broken.json")

    before = machine.files()
    begin(machine)
    assert before.items() <= machine.files().items()
    assert machine.live_members() == {f"web-1@{machine.ip}:8000"}
    assert machine.run("dig @127.0.0.1 -p 5300 +short web-1.node.serf").strip() == machine.ip


def test_interrupted_run_is_finished_by_the_next(fresh):
    """The disk has room for one more file each time."""
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; mount -t tmpfs -o size=4k,mode=755 none /etc/serf")
    for size in 8, 64:
        assert "no space left" in machine.refuse("serf setup -new")
        assert "admin.key" not in machine.files()
        machine.run(f"mount -o remount,size={size}k /etc/serf")

    begin(machine)
    join(machine, fresh("web-2"))


def test_existing_cluster_gains_no_role(fresh):
    machine = fresh("ops-1", has_user=False)
    machine.run("mkdir /etc/serf; serf trust init -new ops-1 -out=/etc/serf/invitation.json")
    machine.run("cat >/etc/serf/cluster.json", json.dumps({"bind": machine.ip, "data_dir": "/var/lib/serf"}))
    machine.start_agent()
    machine.run("serf trust role web -service=web")

    assert "already belongs" in machine.refuse("serf setup -new")
    machine.run("mv admin.key /etc/serf/")
    before = machine.files()
    machine.run("serf setup -new")
    assert machine.files() == before
    assert "no role 'default', so choose one with -role: admin, web" in machine.refuse("serf invite web-2")


def test_cluster_is_rebuilt_from_its_key_and_old_invitations(fresh):
    lost, admin, server = begin(fresh("ops-1")), fresh("ops-2"), fresh("web-1")
    lost.run("serf trust role default -add -tag=db=primary")
    old_invitation, backup, key = invite(lost, "web-1"), lost.run("serf trust export"), lost.run("cat /etc/serf/admin.key")
    lost.stop_agent()

    admin.run("install -D -m 600 /dev/stdin /etc/serf/admin.key", key)
    assert "serf invite NAME -role=admin -new | serf setup" in admin.refuse("serf setup -new")
    admin.follow(admin.run("serf invite ops-2 -role=admin -new | serf setup"))
    admin.run("cat >trust.json; serf trust import trust.json", backup)
    assert json.loads(admin.run("serf trust list -format=json"))["roles"]["default"] == {"service": ["*"], "tag": ["db=primary"]}

    server.run("mkdir /etc/serf; cat >/etc/serf/seeds.json", json.dumps({"retry_join": [admin.ip]}))
    server.follow(server.run("serf setup", old_invitation))
    assert admin.live_members() == places(admin, server)


def test_join_of_a_machine_that_ran_alone_logs_no_warning(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2", has_user=False)
    second.run("mkdir /etc/serf; cat >/etc/serf/agent.json", (ROOT / "release/debian/agent.json").read_text())
    second.start_agent()
    second.stop_agent()

    join(first, second)
    assert "[WARN]" not in Path("web-1-agent.log").read_text()
