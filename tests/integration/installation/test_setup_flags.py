"""`serf setup -metrics` and `serf setup -dns`, without systemd."""

import hashlib
import json
import re
from pathlib import Path

import pytest
from harness import until
from test_setup import begin, invite, join, places
from testbed.network import ROUTER

pytestmark = [pytest.mark.guides, pytest.mark.security]

SECRET = "serf_" + "Ab0_" * 10 + "xyz"
HASH = hashlib.sha256(SECRET.encode()).hexdigest()
TOKEN_FILE = "/etc/serf/token-prometheus.json"
ALL_OF_ETC = "find /etc -path /etc/serf -prune -o -printf '%p %u %m %l\\n' -type f -printf '%p %s %T@\\n' | sort"


def status(client, machine, path="metrics", secret=SECRET, flags=""):
    """The HTTP status, which is 000 if the port is closed."""
    header = f"-H 'Authorization: Bearer {secret}'" if secret else ""
    return client.attempt(f"curl -s -o body -w '%{{http_code}}' {header} {flags} {machine.ip}:7374/{path}").stdout


def set_up(machine, flags, stdin=""):
    """Starts the agent as `serf setup` asks. Returns the output of both runs, and the exit code of the second."""
    instructions = machine.run(f"serf setup {flags}", stdin)
    found = re.search(r"at every boot:\n    (.*)\nThen run `(.*)` again", instructions)
    assert found, instructions
    machine.start_agent(found[1])
    result = machine.attempt(found[2])
    return instructions + result.stdout, result.returncode


def test_new_machine_lets_prometheus_read_its_metrics_but_no_values(fresh):
    first, second = begin(fresh("ops-1")), fresh("web-1")
    note = first.run("serf token add prometheus -out=serf.token 2>&1 >/dev/null")
    flag = re.search(r"serf setup (-metrics=[0-9a-f]{64})\b", note)[1]
    secret = Path("ops-1/serf.token").read_text().strip()
    assert flag in first.run("serf token list 2>&1 >/dev/null") and flag not in first.run("serf token list 2>/dev/null")
    invitation = invite(first, "web-1")

    preview = second.run(f"serf setup {flag} -dry-run", invitation)
    assert TOKEN_FILE in preview and "0.0.0.0:7374" in preview
    second.run("test ! -e /etc/serf")

    output, exit_code = set_up(second, flag, invitation)
    assert exit_code == 0 and f"{second.ip}:7374" in output, output
    assert second.run(f"cat {TOKEN_FILE}") == first.run(f"cat {TOKEN_FILE}")
    assert second.files()["token-prometheus.json"].startswith("root:serf 640")

    first.run("serf kv put -copies=2 password hidden")
    assert status(first, second, secret=secret) == "200" and "serf_members" in first.run("cat body")
    assert [status(first, second, secret=it) for it in [None, SECRET, flag.removeprefix("-metrics=")]] == ["401"] * 3
    assert [status(first, second, "v1/kv/password", secret, flags) for flags in ["", "-X PUT -d new"]] == ["403"] * 2
    assert "No problems" in second.run("serf status")

    # The first machine has the token already, so only its port opens.
    assert status(second, first, secret=secret) == "000"
    token = first.files()["token-prometheus.json"]
    first.run(f"serf setup {flag}")
    assert status(second, first, secret=secret) == "200" and first.files()["token-prometheus.json"] == token


def test_member_turns_on_metrics_without_leaving_and_the_token_is_like_any_other(fresh):
    first, member = begin(fresh("ops-1")), fresh("web-1")
    join(first, member)

    before = member.files()
    assert TOKEN_FILE in member.run(f"serf setup -metrics={HASH} -dry-run")
    assert member.files() == before and status(first, member) == "000"

    assert f"{member.ip}:7374" in member.run(f"serf setup -metrics={HASH}")
    assert status(first, member) == "200"
    assert not re.search("EventMember(Leave|Failed)", Path("ops-1-agent.log").read_text())

    before, log = member.files(), Path("web-1-agent.log")
    starts = log.read_text().count("Serf agent running")
    for flags in f"-metrics={HASH}", f"-metrics={HASH.upper()}", "":
        assert "Wrote" not in member.run(f"serf setup {flags}")
    assert member.files() == before and log.read_text().count("Serf agent running") == starts

    assert json.loads(member.run("serf token list -format=json 2>/dev/null"))["tokens"] == [{"name": "prometheus", "file": TOKEN_FILE}]
    member.run("serf token remove prometheus")
    assert status(first, member) == "401"

    # The port is open, so a reload is enough. Some tools leave standard input open and silent.
    member.run(f"mkfifo pipe; serf setup -metrics={HASH} 0<>pipe")
    assert status(first, member) == "200" and log.read_text().count("Serf agent running") == starts


def test_refusal_of_metrics_changes_no_file(fresh):
    member, new = begin(fresh("web-1")), fresh("web-2")
    invitation = invite(member, "web-2")

    def refusal(machine, value, stdin=""):
        before = machine.files()
        error = machine.refuse(f"serf setup -metrics={value}", stdin)
        assert machine.files() == before, error
        return error

    # The likeliest mistake is to pass the secret.
    for value in SECRET, HASH[:-1], f"{HASH}0", f"g{HASH[1:]}", "":
        for error in refusal(member, value), refusal(new, value, invitation):
            assert "64" in error and not (value and value in error), error

    for machine, stdin in (member, ""), (new, invitation):
        for settings, cause in [
            ({"tokens": [{"name": "prometheus", "sha256": "0" * 64}]}, "already has a token named 'prometheus'"),
            ({"http_addr": "127.0.0.1:7374"}, """'http_addr' to "0.0.0.0:7374" in /etc/serf/own.json"""),
        ]:
            machine.run("mkdir -p /etc/serf; cat >/etc/serf/own.json", json.dumps(settings))
            assert cause in refusal(machine, HASH, stdin)
        machine.run("rm /etc/serf/own.json")

    member.start(f"python3 -m http.server --bind {member.ip} 7374", "other")
    until("the other program", lambda: status(new, member), "404")
    assert "7374" in refusal(member, HASH)

    member.run("sed -i /rpc_auth/d /etc/serf/agent.setup.json")
    assert "rpc_auth" in refusal(member, HASH)


def test_metrics_keep_a_reachable_address_and_a_token_of_the_user(fresh):
    machine, client = fresh("web-1"), fresh("ops-1")
    settings = {"http_addr": f"{machine.ip}:7374", "tokens": [{"name": "monitoring", "sha256": HASH}]}
    machine.run("mkdir /etc/serf; cat >/etc/serf/own.json", json.dumps(settings))

    output, exit_code = set_up(machine, f"-new -metrics={HASH}")
    assert exit_code == 0 and status(client, machine) == "200", output
    assert "token-prometheus.json" not in machine.files() and "0.0.0.0:7374" not in machine.run("ss -ltn")


def start_dnsmasq(machine, flags=""):
    machine.run("echo nameserver 127.0.0.1 >/etc/resolv.conf")
    machine.start(f"dnsmasq -k -C /dev/null --no-resolv --log-facility=- --host-record=db.test,10.77.9.9 {flags}", "dnsmasq")
    until("dnsmasq", lambda: machine.attempt("getent hosts db.test").returncode, 0)


@pytest.mark.parametrize("resolver", ["remote", "none", "dnsmasq_without_unit"])
def test_machine_without_a_suitable_resolver_joins_and_says_why_names_do_not_resolve(fresh, resolver):
    first, machine = begin(fresh("ops-1")), fresh("web-1")
    cause = f"/etc/resolv.conf leads to {first.ip if resolver == 'remote' else '127.0.0.1'}"
    if resolver == "remote":
        start_dnsmasq(first)
        machine.run(f"echo nameserver {first.ip} >/etc/resolv.conf")
    elif resolver == "none":
        machine.run("rm /etc/resolv.conf")
    else:
        start_dnsmasq(machine)
    before = machine.run(ALL_OF_ETC)

    output, exit_code = set_up(machine, f"-dns -metrics={HASH}", invite(first, "web-1"))
    assert exit_code == 1 and cause in output and "systemd-resolved" in output and "dnsmasq" in output, output
    assert "web-1 is up" in output and first.live_members() == places(first, machine)
    assert status(first, machine) == "200"

    files = machine.files()
    assert cause in machine.refuse("serf setup -dns")
    assert machine.files() == files and machine.run(ALL_OF_ETC) == before


def test_resolver_that_already_knows_the_names_is_left_alone(fresh):
    machine = fresh("web-1")
    start_dnsmasq(machine, "--server=/serf/127.0.0.1#8600")
    machine.run("mkdir -p /etc/dnsmasq.d; echo 'server=/serf/127.0.0.1#8600' >/etc/dnsmasq.d/serf.conf")
    before = machine.run(ALL_OF_ETC)

    output, exit_code = set_up(machine, "-new -dns")
    assert exit_code == 0 and "web.service.serf work" in output and "dns_address_limit" in output, output
    assert machine.run("getent hosts web-1.node.serf").split()[0] == machine.ip

    files = machine.files()
    for flags in "-dns -dry-run", "-dns":
        machine.run(f"serf setup {flags}")
    assert machine.files() == files and "dns_address_limit" not in machine.run("cat /etc/serf/agent.setup.json")

    machine.run("serf setup -reset -force")
    assert machine.run(ALL_OF_ETC) == before


def test_member_of_a_cluster_without_invitations_gets_names_and_metrics(fresh):
    machine = fresh("web-1")
    settings = {"bind": machine.ip, "encrypt_key": machine.run("serf keygen").strip(), "rpc_auth": "root-secret-of-web-1",
                "dns_addr": "127.0.0.1:8600", "http_addr": "0.0.0.0:7374"}
    machine.run("install -D -m 600 /dev/stdin /etc/serf/agent.json", json.dumps(settings))
    assert "Start the agent" in machine.refuse(f"serf setup -metrics={HASH}")

    machine.start("serf agent -config-dir=/etc/serf", "agent")
    until("the agent", lambda: machine.attempt("serf info -rpc-auth=root-secret-of-web-1").returncode, 0)
    start_dnsmasq(machine, "--server=/serf/127.0.0.1#8600")
    assert "web.service.serf work" in machine.run(f"serf setup -dns -metrics={HASH}")
    assert status(machine, machine) == "200"
    assert set(machine.files()) == {"agent.json", "token-prometheus.json"}


@pytest.mark.parametrize(("header", "advice"), [
    ("# Generated by NetworkManager", "install systemd-resolved"),
    ("# Generated by dhcpcd from eth0.dhcp", "install dnsmasq and resolvconf"),
    ("# Our own servers", "put `nameserver 127.0.0.1` first"),
])
def test_only_a_file_that_nothing_overwrites_is_to_be_edited(fresh, header, advice):
    machine = fresh("web-1")
    machine.run("cat >/etc/resolv.conf", f"{header}\nnameserver 127.0.0.9\n")
    output, exit_code = set_up(machine, "-new -dns")
    assert exit_code == 1 and advice in output, output
    assert ("nameserver 127.0.0.1" in output) != ("Generated" in header)


def test_doctor_notices_that_the_names_no_longer_resolve(fresh):
    machine = begin(fresh("web-1"))
    machine.run(f"echo nameserver {ROUTER} >/etc/resolv.conf; serf doctor")

    start_dnsmasq(machine, "--server=/serf/127.0.0.1#8600")
    machine.run("mkdir -p /etc/dnsmasq.d; touch /etc/dnsmasq.d/serf-resolver.conf; serf doctor")

    machine.run(f"echo nameserver {ROUTER} >/etc/resolv.conf")
    assert "names-unresolved" in machine.refuse("serf doctor")
    assert "getent ahosts web-1.node.serf" in machine.attempt("serf status").stdout


def test_resolver_that_only_gets_some_of_the_lookups_is_refused(fresh):
    machine = fresh("web-1")
    machine.run("printf 'nameserver 127.0.0.1\\nnameserver 127.0.0.2\\noptions rotate\\n' >/etc/resolv.conf")
    output, exit_code = set_up(machine, "-new -dns")
    assert exit_code == 1 and "'rotate'" in output, output


def test_rights_that_are_added_at_once_all_stay(fresh):
    machine = begin(fresh("web-1"))
    machine.run("serf token add alice; for name in a b c d; do serf token add alice -extend -drain=$name & done; wait")
    assert "-drain=a -drain=b -drain=c -drain=d" in machine.run("serf token list")
