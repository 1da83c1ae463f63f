"""A slip reaches no more machines than were meant, and a command says what it has really done."""

import json
import signal
import subprocess
from pathlib import Path

import pytest
from harness import until
from testbed.cases import addresses, expect, expect_to_stay, kill
from testbed.machine import Machine
from testbed.trust import expect_cluster, roles

pytestmark = pytest.mark.monitoring


def form(cluster, count, has_roles=False):
    cluster.has_roles = has_roles
    cluster.settings |= {"templates": [], "tags": {} if has_roles else {"role": "web"}, "event_handlers": ["query:job=cat >> ran"]}
    cluster.create(count)
    expect(cluster.machines, Machine.dns, addresses(cluster.machines))
    return list(cluster.machines)


def on_terminal(machine, line):
    command = ["script", "-qefc", f"SERF_RPC_ADDR={machine.rpc_address} {machine.program} {line}", "/dev/null"]
    with machine.host.inside(), subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        text = process.stdout.read()
        return process.wait(), text


def runs(cluster):
    return {machine.name for machine in cluster.machines if Path(machine.name, "ran").exists()}


def codes(machine):
    return {it["code"] for it in json.loads(machine.attempt("status -format=json").stdout)["problem_list"]}


def test_drain_of_all_instances_stops_a_person_and_a_script(cluster):
    n1, n2, n3 = form(cluster, 3)
    for flags in ("", "-dry-run"):
        code, text = on_terminal(n1, f"drain -where role=web {flags} on")
        assert code == 1 and "-allow-outage" in text, text
        result = n1.attempt(f"drain -where role=web {flags} on")
        assert result.returncode == 1 and "-allow-outage" in result.stdout, result
    assert n1.dns() == addresses([n1, n2, n3])

    assert on_terminal(n1, f"drain -node={n2} -node={n3} on")[0] == 0
    assert on_terminal(n1, "drain -where role=web -allow-outage on")[0] == 0
    n1.command("drain -where role=web off")
    expect([n1], Machine.dns, addresses([n1, n2, n3]))

    result = n1.attempt("drain -where role=web -allow-outage on")
    assert result.returncode == 0 and "no other available instance" in result.stderr, result


def test_name_of_a_member_is_only_sent_as_the_payload_on_purpose(cluster):
    n1, n2 = form(cluster, 2)
    code, text = on_terminal(n1, f"query -at-a-time=1 job {n2}")
    assert code == 1 and f"-node={n2}" in text and not runs(cluster), text

    assert on_terminal(n1, f"query -results -node={n1} job {n2}")[0] == 0
    assert runs(cluster) == {n1.name}
    assert on_terminal(n1, f"query -results job -- {n2}")[0] == 0
    result = n1.attempt(f"query -results job {n2}")
    assert result.returncode == 1 and "doesn't select" in result.stdout, result
    assert n2.read("ran").split() == [n2.name]


def test_empty_tag_starts_no_deploy(cluster):
    n1, n2 = form(cluster, 2)
    for flag in "-at-a-time=1", "-results":
        assert n1.attempt(f"query {flag} -tag role= job").returncode == 1
    assert on_terminal(n1, "query -tag role= job")[0] == 1
    assert not runs(cluster)

    n1.command("query -at-a-time=1 -tag role=.* job")
    assert runs(cluster) == {n1.name, n2.name}


def test_results_name_a_selected_member_that_is_down(cluster):
    n1, n2 = form(cluster, 2)
    kill(cluster, [n2])
    assert f"{n2} skipped" in n1.command("query -results -where role=web job")
    assert "0 skipped" in n1.command(f"query -results -node={n1} job")


def test_deletion_of_a_missing_key_says_so(cluster):
    [n1] = form(cluster, 1)
    n1.command("kv put flags/a 1")
    assert on_terminal(n1, "kv delete flags/") == (0, 'There was no key "flags/". To delete all keys that begin with it, add -prefix.\n')
    assert "Deleted" in on_terminal(n1, "kv delete flags/a")[1]


def test_role_without_rights_is_shown_instead_of_emptied(cluster):
    [n1] = form(cluster, 1, has_roles=True)
    result = n1.attempt("trust role web")
    assert result.returncode == 1 and "-service=*" in result.stdout + result.stderr, result
    assert roles(n1)["web"]

    n1.command("trust role new")
    n1.command("trust role web -force")
    assert roles(n1) == {"admin": {}, "new": {}, "web": {}}


def test_member_without_a_right_is_told_and_alarms_nobody(cluster):
    n1, n2, n3 = form(cluster, 3, has_roles=True)
    expect_cluster([n1, n2, n3])
    result = n2.attempt("restart -cluster")
    assert result.returncode == 1 and "maintain" in result.stdout + result.stderr, result
    assert "refused" not in codes(n1) | codes(n3)

    n1.command("trust role web -service=web -force")
    until("the narrower role", lambda: roles(n2)["web"], {"service": ["web"]})
    assert "Warning" not in n2.command("reload")
    n2.settings["services"] = [{"name": "api", "port": 81}]
    n2.write_config()
    assert "lacks the right 'service' for 'api'" in n2.command("reload")

    assert f"`serf revoke {n3}`" in n1.attempt(f"force-leave {n3}").stderr
    n1.command(f"revoke {n3}")
    assert "imported" not in n1.command("history")


def test_many_deregistrations_during_a_stall_are_no_losses(cluster):
    n1, n2 = form(cluster, 2)
    names = [f"job-{number}" for number in range(200)]
    for name in names:
        assert n1.http("PUT", f"/v1/local/services/{name}", json.dumps({"name": name, "port": 9})).status // 100 == 2
    expect([n2], lambda it: it.instances(names[-1]), {n1.ip})

    n2.send(signal.SIGSTOP)
    for name in sorted(names):
        assert n1.http("DELETE", f"/v1/local/services/{name}").status // 100 == 2
    n2.send(signal.SIGCONT)
    until("the removals", lambda: "job" not in n2.attempt("services").stdout)
    expect_to_stay(n2, lambda it: "service-gone" in codes(it), False)
