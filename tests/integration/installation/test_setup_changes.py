"""What happens to a machine after `serf setup`: leases, purges, clones, copies of invitations, typos and a stopped agent."""

import json
import os
import pty
import re
import select
import subprocess
import termios
from pathlib import Path

import pytest
from harness import TIMEOUT, until
from scripts import ROOT
from test_setup import begin, invite, join, places
from testbed.network import ROUTER, ip

pytestmark = [pytest.mark.guides, pytest.mark.security]

LEASE = "valid_lft 3600 preferred_lft 3600"
START = "runuser -u serf -- serf agent -config-dir=/etc/serf"
SETTINGS = "/etc/serf/agent.setup.json"


def settings(machine):
    return json.loads(machine.run(f"cat {SETTINGS}"))


def set_addresses(machine, *addresses):
    """Each has the form of `ip address add`."""
    machine.run("ip address flush dev eth0 scope global")
    for address in addresses:
        add_address(machine, address)


def add_address(machine, address):
    machine.run(f"ip address add {address} dev eth0")
    if ":" not in address:
        ip(f"route replace {address.split()[0]} dev {machine.host.link}")
        machine.run(f"ip route replace 10.77.0.0/16 via {ROUTER} dev eth0 onlink")


def add_hardware(machine):
    """Makes the MAC address of the virtual link look like that of a network card."""
    machine.run("mount -t sysfs none /sys; echo 0 >permanent; mount --bind permanent /sys/class/net/eth0/addr_assign_type")


def expect_at(first, machine, address):
    until(f"the address of {machine.name}", lambda: f"{machine.name}@{address}:7946" in first.live_members())


def log(machine):
    return Path(f"{machine.name}-agent.log").read_text()


def test_lease_is_followed_but_never_to_another_kind_of_address(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    set_addresses(second, f"{second.ip} {LEASE}")
    instructions = first.run("serf invite web-2 | ssh web-2 serf setup")
    assert f"follows the address of eth0, which is now {second.ip}" in instructions
    second.follow(instructions)
    assert second.ip not in second.run(f"cat {SETTINGS}")

    others = "10.77.9.100", f"203.0.113.2 {LEASE}", f"fd00::2/64 nodad {LEASE}"
    set_addresses(second, *others)
    until("the loss", lambda: "no longer has the node's address" in log(second))
    add_address(second, f"10.77.9.2 {LEASE}")
    expect_at(first, second, "10.77.9.2")

    second.stop_agent()
    set_addresses(second, *others)
    second.agent = second.start(START, "agent")
    until("the wait", lambda: "has no leased private IPv4 address" in log(second))
    add_address(second, f"10.77.9.3 {LEASE}")
    expect_at(first, second, "10.77.9.3")
    assert re.findall(r"new=(\S+)", log(second)) == ["10.77.9.2"]

    # Only the operator knows that this is no floating address.
    second.stop_agent()
    set_addresses(second, "10.77.9.4")
    for command in "serf agent -check-config -config-dir=/etc/serf", "serf setup":
        assert "run `serf setup -bind=ADDRESS`" in second.refuse(command)
    second.follow(second.run("serf setup -bind=10.77.9.4"))
    expect_at(first, second, "10.77.9.4")
    assert "interface" not in settings(second)


def test_lease_may_become_fixed_or_move_to_another_interface(fresh):
    machine = fresh("web-1")
    set_addresses(machine, f"{machine.ip} {LEASE}")
    begin(machine)
    set_addresses(machine, f"10.77.9.1 {LEASE}")
    expect_at(machine, machine, "10.77.9.1")
    machine.stop_agent()

    machine.run("ip link set eth0 down name ens18; ip link set ens18 up; ip address flush dev ens18; ip address add 10.77.9.1 dev ens18")
    machine.start_agent(START)
    assert machine.live_members() == {"web-1@10.77.9.1:7946"}


@pytest.mark.parametrize(("lifetime", "has_hardware"), [(LEASE, True), (LEASE, False), ("", True)])
def test_clone_does_not_replace_its_stopped_original(fresh, lifetime, has_hardware):
    original, clone = fresh("web-1"), fresh("web-2")
    for machine in original, clone:
        set_addresses(machine, f"{machine.ip} {lifetime}")
        if has_hardware:
            machine.run("hostname web-1")
            add_hardware(machine)
    begin(original).stop_agent()
    original.run("tar -cf ../disk.tar /etc/serf /var/lib/serf")
    clone.run("tar -xf ../disk.tar -C /; install -d -o serf /run/serf")

    assert "serf setup" in clone.refuse(START)
    refusal = clone.refuse("serf setup")
    assert "looks like a clone" in refusal and "`serf setup -reset`" in refusal
    clone.run("rm " + re.search(r"delete (\S+)\. If", refusal)[1])
    clone.follow(clone.run("serf setup"))


@pytest.mark.parametrize("command", ["serf setup -bind={new}", f"sed -i s/{{old}}/{{new}}/ {SETTINGS}"])
def test_restored_machine_starts_at_the_address_that_the_operator_gives_it(fresh, command):
    original, restored = begin(fresh("web-1")), fresh("web-2")
    original.run("serf kv put kept yes")
    original.stop_agent()
    original.run("tar -cf ../disk.tar /etc/serf /var/lib/serf")
    restored.run("tar -xf ../disk.tar -C /; install -d -o serf /run/serf")

    restored.run(command.format(old=original.ip, new=restored.ip))
    restored.start_agent(START)
    until("the value", lambda: restored.attempt("serf kv get kept").stdout.strip(), "yes")


def test_new_inodes_and_a_new_lease_make_no_clone(fresh):
    machine = fresh("web-1")
    set_addresses(machine, f"{machine.ip} {LEASE}")
    begin(machine).stop_agent()

    machine.run("cd /var/lib; mv serf former; cp -a former serf")
    set_addresses(machine, f"10.77.9.1 {LEASE}")
    machine.start_agent(START)
    assert machine.live_members() == {"web-1@10.77.9.1:7946"}


def test_new_machine_id_and_a_new_lease_make_a_clone(fresh):
    machine = fresh("web-1")
    # The ID only counts if it is on the file system of the data directory.
    machine.run(f"echo {'1' * 32} >/var/lib/machine-id; touch /etc/machine-id; mount --bind /var/lib/machine-id /etc/machine-id")
    set_addresses(machine, f"{machine.ip} {LEASE}")
    begin(machine).stop_agent()

    machine.run(f"echo {'2' * 32} >/etc/machine-id")
    set_addresses(machine, f"10.77.9.1 {LEASE}")
    assert "looks like a clone" in machine.refuse(START)


def test_machine_that_dhcp_renames_is_no_clone(fresh):
    machine = fresh("web-1")
    add_hardware(machine)
    set_addresses(machine, f"{machine.ip} {LEASE}")
    begin(machine).stop_agent()

    machine.run("hostname dhcp-9-1")
    set_addresses(machine, f"10.77.9.1 {LEASE}")
    machine.start_agent(START)
    assert machine.live_members() == {"web-1@10.77.9.1:7946"}


def test_member_of_a_group_takes_a_name_that_fits_after_its_host_is_renamed(fresh):
    first, member = begin(fresh("ops-1")), fresh("app-1")
    member.follow(member.run("serf setup", invite(first, "'app-*'")))
    member.stop_agent()

    assert "-node=NAME" in member.refuse("hostname debian; serf setup")
    assert "app-1 is up" in member.follow(member.run("serf setup -node=app-1"))


def test_new_invitation_leads_a_member_to_seeds_that_have_moved(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    join(first, second)
    for machine, address in (first, "10.77.9.1"), (second, "10.77.9.2"):
        machine.stop_agent()
        set_addresses(machine, address)
    first.follow(first.run("serf setup"))
    second.run("serf setup")
    second.start_agent(START)

    assert "`serf join ADDRESS`" in second.refuse("serf setup -timeout=1s")
    assert "2 live members" in first.run("serf invite web-2 | ssh web-2 serf setup")


def test_agent_behind_nat_is_restarted_at_its_new_address(fresh):
    machine = begin(fresh("web-1"), "-advertise=10.77.9.200")
    set_addresses(machine, "10.77.9.1")
    for _ in range(2):
        assert "stop the running agent" in machine.run("serf setup")


def test_interface_in_the_users_own_file_takes_any_address(fresh):
    machine = fresh("web-1")
    set_addresses(machine, f"{machine.ip} {LEASE}")
    machine.run("mkdir /etc/serf; cat >/etc/serf/own.json", '{"interface": "eth0"}')
    begin(machine).stop_agent()

    set_addresses(machine, "203.0.113.1")
    machine.start_agent(START)
    assert machine.live_members() == {"web-1@203.0.113.1:7946"}


def test_pinned_address_is_only_replaced_if_it_is_lost_or_on_request(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    set_addresses(second, f"{second.ip} {LEASE}", "10.77.9.100")
    instructions = first.run("serf invite web-2 | ssh web-2 serf setup")
    assert f"pinned to {second.ip}, although that is a lease" in instructions
    second.follow(instructions)

    second.run(f"""sed -i '1a // Ask Kim.\\n"log_level": "debug",' {SETTINGS}""")
    set_addresses(second, "10.77.9.100", second.ip)
    before = second.files()
    until("a good run", lambda: second.attempt("serf setup").returncode, 0)
    assert second.files() == before

    set_addresses(second, "10.77.9.2")
    assert "stop the running agent" in second.run("serf setup")
    instructions = second.run("serf setup")
    second.stop_agent()
    assert "web-2 is up at 10.77.9.2:7946" in second.follow(instructions)
    assert settings(second)["log_level"] == "debug" and "Ask Kim" in second.run(f"cat {SETTINGS}.before-*")
    assert second.files()["agent.setup.json"].startswith("root:serf 640")

    assert "does not exist" in second.refuse("serf setup -iface=eth9")
    second.run("serf setup -iface=eth0")
    assert (settings(second)["interface"], settings(second)["bind"]) == ("eth0", "0.0.0.0")
    second.run("serf setup -bind=10.77.9.2 -advertise=10.77.9.200")
    assert "interface" not in settings(second) and settings(second)["advertise"] == "10.77.9.200"


def test_load_balancer_that_can_bind_any_address_notices_the_loss_of_its_own(fresh):
    first, second = begin(fresh("web-1")), fresh("lb-1")
    second.run("echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind")
    assert "cannot listen on 10.77.9.2" in second.refuse("serf setup -new -bind=10.77.9.2")
    second.follow(first.run("serf invite lb-1 | ssh lb-1 serf setup"))
    second.stop_agent()

    set_addresses(second, "10.77.9.2")
    second.start(START, "agent")
    until("the report", lambda: "address-gone" in second.attempt("serf doctor").stdout)

    instructions = second.run("serf setup")
    second.stop_agent()
    assert "lb-1 is up at 10.77.9.2:7946" in second.follow(instructions)


def test_temporary_address_is_not_pinned(fresh):
    first, second = fresh("web-1"), fresh("web-2")
    first.run(f"ip link add eth1 up type veth peer name eth1 netns {second.first_process}; ip address add fd00::1/64 dev eth1 nodad")
    second.run("sysctl -w net.ipv6.conf.eth1.use_tempaddr=2 net.ipv6.conf.eth1.accept_dad=0; ip link set eth1 up")
    second.run("ip address add fd00::2/64 dev eth1 mngtmpaddr nodad")
    until("a temporary source", lambda: bool(re.search(r"src fd00::(?!2 )", second.run("ip -6 route get fd00::1"))))

    join(begin(first, "-bind=fd00::1"), second)
    assert settings(second)["bind"] == "fd00::2"


def test_settings_need_no_file_of_the_package(fresh):
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; cat >/etc/serf/agent.json", (ROOT / "release/debian/agent.json").read_text())
    begin(machine).stop_agent()
    machine.run("rm /etc/serf/agent.json")
    machine.start_agent(START)

    # As 0.5.0 has written them.
    machine.stop_agent()
    machine.run(f"sed -i '/data_dir\\|rejoin_after_leave/d' {SETTINGS}")
    assert "web-1 is up" in machine.follow(machine.run("serf setup"))


def test_rerun_leaves_the_settings_of_the_last_release_alone(fresh):
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; cat >/etc/serf/agent.json", (ROOT / "release/debian/agent.json").read_text())
    begin(machine)
    machine.run(f"sed -i '/data_dir\\|rejoin_after_leave/d' {SETTINGS}")
    settings = machine.run(f"cat {SETTINGS}")
    machine.run("serf setup")
    assert machine.run(f"cat {SETTINGS}") == settings


def test_secrets_only_go_to_the_group_serf(fresh):
    machine = fresh("web-1", has_user=False)
    machine.run("useradd --system --gid nogroup serf")
    assert "groupadd -f --system serf" in machine.refuse("serf setup -new")
    assert machine.files() == {}

    machine.run("groupadd --system serf; usermod -aG serf serf")
    begin(machine)
    machine.run("runuser -u nobody -- test ! -r /etc/serf/invitation.json")


def test_secrets_that_an_earlier_release_has_shared_are_reported_with_their_remedy(fresh):
    machine = fresh("web-1")
    machine.run("serf setup -new; install -d -o serf /run/serf /var/lib/serf")
    # 0.5.0 gave the files to the user's group, whichever that was.
    machine.run("usermod --gid nogroup serf; find /etc/serf -group serf -exec chgrp nogroup {} +; groupdel serf")
    machine.start_agent(START)
    machine.run("serf token add ci")

    assert "the group 'nogroup' can read" in log(machine)
    remedy = re.search(r"run `(groupadd.*?)`", machine.run("serf doctor"))[1]
    assert remedy in machine.refuse("serf setup")
    machine.stop_agent()
    machine.run(remedy)
    machine.start_agent(START)
    assert "nogroup" not in machine.run("serf doctor; serf status")
    assert machine.run("runuser -u nobody -- find /etc/serf -readable 2>/dev/null || true") == ""


def read_terminal(keyboard, wanted):
    text = b""
    while wanted not in text:
        assert select.select([keyboard], [], [], TIMEOUT)[0], text
        text += os.read(keyboard, 4096)
    return text.decode()


def test_pasted_invitation_is_not_shown_and_the_terminal_gets_its_echo_back(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    invitation = invite(first, "web-2")

    for paste, answer, exit_code in [
        (invitation[:200] + "\x03", b"Nothing was changed", 1),
        (invitation[:200] + "\n\n\n", b"Nothing was changed", 1),
        ("# serf invite web-2\r\n" + invitation.replace("\n", "\r\n"), b"again to finish", 0),
    ]:
        keyboard, terminal = pty.openpty()
        process = subprocess.Popen(["./ssh", "web-2", "serf setup"], stdin=terminal, stdout=terminal, stderr=terminal)
        read_terminal(keyboard, b"Paste the invitation")
        os.write(keyboard, paste.encode())
        screen = read_terminal(keyboard, answer)
        assert process.wait(TIMEOUT) == exit_code
        assert "encrypt_key" not in screen and termios.tcgetattr(terminal)[3] & termios.ECHO
    assert json.loads(second.run("cat /etc/serf/invitation.json")) == json.loads(invitation)


def test_pipe_may_have_pythons_notation_be_slow_or_stay_silent(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    silent = "mkfifo pipe; serf setup -timeout=1s 0<>pipe; status=$?; rm pipe; exit $status"

    invitation = json.loads(invite(first, "web-2"))
    with subprocess.Popen(["./ssh", "web-2", "serf setup -timeout=20s"], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.PIPE, text=True) as slow:
        assert "Waiting up to 600s" in slow.stderr.readline()
        second.follow(slow.communicate(str(invitation), timeout=TIMEOUT)[0])
    assert "web-2 is up" in second.run(silent)


def test_copies_of_invitations_change_nothing_at_the_next_boot(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    for saving in "-out=web-3.json", ">web-3.json":
        assert "Save the invitation outside /etc/serf" in first.refuse(f"cd /etc/serf && serf invite web-3 {saving}")
    first.run("test ! -e /etc/serf/web-3.json && serf invite web-3 -out=/run/web-3.json && serf invite web-4 >/run/web-4.json")
    first.run("serf invite web-2 | cat >/etc/serf/web-2.json")
    first.stop_agent()
    first.start_agent(START)
    assert first.live_members() == places(first) and "because it invites 'web-2'" in log(first)

    assert "won't start while only root can read /etc/serf/web-2.json" in first.run("chmod 600 /etc/serf/web-2.json; serf status")

    invitation = first.run("cat /etc/serf/web-2.json")
    second.run("mkdir /etc/serf; umask 077; cat >/etc/serf/web-2.json", invitation)
    second.follow(second.run("serf setup /etc/serf/web-2.json"))
    second.run("serf setup /etc/serf/web-2.json; rm /etc/serf/web-2.json")
    second.stop_agent()
    second.start_agent(START)
    expect_at(first, second, second.ip)

    # 0.5.0 wrote no file of its own, so deleting the copy lost the invitation.
    second.stop_agent()
    second.run("rm /etc/serf/invitation.json")
    assert "that of another cluster" in second.refuse("serf setup", invite(begin(fresh("db-1")), "web-2"))
    assert "2 live members" in second.follow(second.run("serf setup", invite(first, "web-2")))


def test_member_of_a_group_may_get_its_own_invitation_in_another_file(fresh):
    first, second = begin(fresh("web-1")), fresh("db-2")
    second.follow(second.run("serf setup", invite(first, "'db-*'")))
    second.run("cat >/etc/serf/own.json", invite(first, "db-2"))
    second.stop_agent()
    second.start_agent(START)

    first.run("serf revoke -keep-key 'db-*'")
    second.stop_agent()
    second.start_agent(START)
    assert "is skipped" not in log(second)
    expect_at(first, second, second.ip)


def test_invitation_under_its_final_name_is_shared_with_the_agent(fresh):
    first, second = begin(fresh("web-1")), fresh("web-2")
    second.run("mkdir /etc/serf; umask 077; cat >/etc/serf/invitation.json", invite(first, "web-2"))
    assert "2 live members" in second.follow(second.run("serf setup"))


def test_reset_frees_a_clone_and_deletes_nothing(fresh):
    first, original, clone = begin(fresh("web-1")), fresh("web-2"), fresh("web-3")
    join(first, original)
    original.run("serf token add ci; serf services register -name=web -port=80; echo '{}' >/etc/serf/own.json")
    original.run("tar -cf ../disk.tar /etc/serf /var/lib/serf")
    clone.run("tar -xf ../disk.tar -C /")

    invitation = invite(first, "web-3")
    for flags, stdin in ("", invitation), ("-node=web-3", invitation), ("", ""):
        assert "`serf setup -reset`" in clone.refuse(f"serf setup {flags}", stdin)

    contents = "find /etc/serf /var/lib/serf -type f -exec md5sum {} + | cut -c-32 | sort"
    before, files = clone.run(contents), clone.files()
    assert "/etc/serf/token-ci.json" in clone.run("serf setup -reset -dry-run")
    for answer in "", "n\n", invitation:
        assert "add -force" in clone.refuse("serf setup -reset", answer)
    assert clone.files() == files

    assert "still hold secrets" in clone.run("serf setup -reset", "y\n")
    assert clone.run(contents) == before
    assert clone.run("cd /etc/serf; ls *.json").split() == ["own.json"]
    assert clone.run("runuser -u serf -- find /etc/serf /var/lib/serf -path '*before-reset*' -readable 2>/dev/null || true") == ""
    assert "nothing to reset" in clone.run("serf setup -reset")
    assert "not set up" in clone.refuse("serf members"), "with own.json alone, an agent would run unencrypted"

    clone.follow(clone.run("serf setup", invitation))
    assert first.live_members() == places(first, original, clone)
    assert "web-3" not in first.run("serf services web")


def test_reset_moves_a_directory_that_has_come_with_an_image(fresh):
    machine = begin(fresh("web-1"))
    machine.stop_agent()
    machine.run("cd /var/lib; mkdir -p serf/deploy-logs upper work; echo kept >serf/deploy-logs/web.log; cp -a serf image")
    machine.run("cd /var/lib; mount -t overlay -o lowerdir=image,upperdir=upper,workdir=work,redirect_dir=off none serf")

    machine.run("serf setup -reset -force; test ! -e /var/lib/serf/deploy-logs")
    assert machine.run("cat /var/lib/serf/*before-reset*/deploy-logs/web.log") == "kept\n"


def test_reset_moves_a_running_admin_and_leaves_its_key(fresh):
    old, new = begin(fresh("web-1")), begin(fresh("db-1"))
    old.run("cp /etc/serf/admin.key /var/lib/serf/copy; cat >/etc/serf/seeds.json", json.dumps({"retry_join": [new.ip], "log_level": "info"}))

    output = old.run("serf setup -reset -force")
    assert old.agent.wait(TIMEOUT) == 0
    assert "admin.key stays" in output and "remove 'retry_join' from /etc/serf/seeds.json" in output
    old.run("cmp /etc/serf/admin.key /var/lib/serf/copy")

    join(new, old)
    assert new.live_members() == places(old, new)


def test_second_invitation_names_the_first(fresh):
    first = begin(fresh("web-1"))
    assert "earlier" not in first.run("serf invite web-2 >/dev/null; serf invite web-20 >/dev/null")
    first.run(re.search(r"earlier invitation for 'web-2' still works.*`(serf revoke \w+)`", first.run("serf invite web-2 >/dev/null"))[1])
    assert first.run("serf trust list").count("web-2 ") == 1

    fresh("web-2").run("serf setup -dry-run", first.run("serf invite web-2 2>&1"))


def test_each_command_names_a_typo_and_a_stopped_agent(fresh):
    machine = begin(fresh("web-1"))
    machine.run("serf token add ci; cp -a /etc/serf sound")
    commands = ["status", "members", "doctor", "reload", "restart", "invite web-2", "kv get a", "setup"]

    machine.run(f"sed -i 's/,$//' {SETTINGS}")
    for command in *commands, "token add other":
        assert SETTINGS in machine.refuse(f"serf {command}"), command
    machine.run("cp -a sound/* /etc/serf; echo '{' >/etc/serf/token-ci.json")
    assert "token-ci.json" in machine.refuse("serf token list")
    machine.run("cp -a sound/* /etc/serf")

    machine.stop_agent()
    machine.run("rm -r /run/serf; serf agent -check-config -config-dir=/etc/serf")
    for command in *(f"serf {it}" for it in commands[:-1]), "runuser -u nobody -- serf members":
        advice = machine.refuse(command)
        assert "doesn't seem to be running" in advice and "`serf agent`" not in advice, advice
    machine.follow(machine.run("serf setup"))
