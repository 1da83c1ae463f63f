"""What stops a deploy, a drain or a weight: bad input, missing rights, and the minimum of a service."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import until, write
from testbed.cases import expect, names
from testbed.deploys import (
    Fleet,
    expect_status,
    finish,
    in_rotation,
    launch,
    refusal,
    running,
    runs,
    state,
    version_of_service,
)

pytestmark = pytest.mark.discovery

VERSION_KEY, MINIMUM_KEY = "_serf_service/version/web", "_serf_service/minimum/web"
# The requests below /v1/members/NAME/ that take an instance out of rotation, each with the `DELETE` that undoes it.
WAYS_OUT = {
    "drain?reason=disk": "drain",
    "drain?service=web": "drain?service=web",
    "weight?service=web&weight=0": "weight?service=web",
}


@pytest.fixture
def fleet(cluster):
    with Fleet(cluster) as fleet:
        yield fleet


def plan(machine):
    document = state(machine)
    return document["version"], document["minimum"]


def available(machine):
    return set(in_rotation(machine))


def spares(machine):
    return {it["node"] for it in json.loads(machine.http("GET", "/v1/services/web").body) if it["fitness"] == "spare"}


def assert_cannot_change_the_plan(machine, flags=""):
    """The service must have the version v2 after v1, and the minimum 1 after 2."""
    forged = json.dumps({"format": 1, "version": "v9", "order": 1 << 60})
    write("forged.json", json.dumps({"values": [{"key": VERSION_KEY, "value": forged}]}))
    write("other.json", json.dumps({"values": [{"key": "other", "value": "1"}]}))
    finish(launch(machine, f"kv put {flags} other 1"), 0)

    for command in "deploy -healthy-time=0 {} web v9", "deploy -healthy-time=0 {} -rollback web", "services minimum {} web 0":
        assert "deploy" in refusal(machine, command.format(flags))
    for verb, arguments in [
        ("put", f"{VERSION_KEY} '{forged}'"),
        ("put", f"{MINIMUM_KEY} 0"),
        ("import", "forged.json _serf_service/"),
        ("delete", VERSION_KEY),
        ("delete", "-prefix _serf_service/"),
        ("delete", "-prefix ''"),
        ("revert", VERSION_KEY),
        ("revert", MINIMUM_KEY),
    ]:
        refusal(machine, f"kv {verb} {flags} {arguments}")

    # These may either fail or leave out the keys.
    for verb, arguments in ("delete", "-prefix _"), ("delete", "-all"), ("revert", "-all"), ("import", "-replace other.json"), ("import", "forged.json"):
        machine.attempt(f"kv {verb} {flags} {arguments}")
        assert plan(machine) == ("v2", 1), f"kv {verb} {arguments}"


def write_plan_twice(machine, flags=""):
    for command in "deploy -healthy-time=0 {} web v2", "services minimum {} web 2", "services minimum {} web 1":
        finish(launch(machine, command.format(flags)), 0)


def test_invalid_version_never_reaches_the_script(fleet):
    [n1] = fleet.create(1, version=None)
    for version in "", "v1;id", "$(id)", "v 1", "../v1", ".v1", "v1\n", "é", "v" * 129:
        assert "not a valid version" in refusal(n1, f"deploy web '{version}'")
    assert runs(n1) == []

    longest = "1.0_a-b+c:d@".ljust(128, "0")
    finish(launch(n1, f"deploy -healthy-time=0 web {longest}"), 0)
    assert n1.read("installed") == version_of_service(n1) == longest


def test_deploy_command_needs_a_data_directory_and_cannot_be_registered(fleet):
    [n1] = fleet.create(1, version=None)
    service = {"name": "api", "port": 81, "deploy": {"run": "true"}}
    write("agent.json", json.dumps({"services": [service]}))
    assert "'data_dir'" in refusal(n1, "agent -config-file=agent.json")

    status, body = n1.http("PUT", "/v1/local/services/api", json.dumps(service))
    assert status // 100 == 4 and "deploy" in body and n1.instances("api") == set()


@pytest.mark.security
def test_only_a_token_with_the_right_deploy_changes_the_version_or_the_minimum(fleet):
    [n1] = fleet.create(1)
    rights = {"ci": "-deploy=web", "other": "-deploy=api", "old": "-value=* -service=* -query=* -event=*"}
    tokens = {name: json.loads(n1.command(f"token -format=json {name} {flags}")) for name, flags in rights.items()}
    ci, other, old = (f"-rpc-auth={token['secret']}" for token in tokens.values())
    n1.settings |= {"rpc_auth": "the-secret-of-the-owner", "tokens": [token["entry"] for token in tokens.values()]}
    fleet.cluster.reboot([n1])
    os.environ["SERF_RPC_AUTH"] = n1.settings["rpc_auth"]

    write_plan_twice(n1, ci)
    assert "'deploy'" in refusal(n1, f"deploy -healthy-time=0 {other} web v9")
    refusal(n1, f"kv put {ci} {MINIMUM_KEY} 0")
    assert_cannot_change_the_plan(n1, old)
    assert "web: started a deploy of v2 (by the token 'ci')" in n1.command("history -service=web")
    assert state(n1, old)["version"] == "v2" and runs(n1) == ["v1", "v2"]


@pytest.mark.security
def test_only_a_role_with_the_right_deploy_changes_the_version_or_the_minimum(cluster, fleet):
    cluster.has_roles = True
    cluster.create(1)
    admin = cluster.admin
    admin.command("trust role old -service=* -value=* -query=* -event=* -maintain=*")
    admin.command("trust role ci -deploy=web")
    server, ci = fleet.add_server(), cluster.add()
    server.settings["identity"] = cluster.invite(server.name, "old")
    ci.settings["identity"] = cluster.invite(ci.name, "ci")
    cluster.start([server, ci])
    expect(cluster.machines, available, {server.name})

    finish(launch(admin, "deploy -healthy-time=0 web v1"), 0)
    expect([ci], version_of_service, "v1")
    write_plan_twice(ci)
    expect(cluster.machines, plan, ("v2", 1))
    until("the sender", lambda: "started a deploy of v2" in admin.command(f"history {ci}"))

    assert_cannot_change_the_plan(server)
    assert plan(admin) == ("v2", 1) and runs(server) == ["v1", "v2"]
    expect_status(admin, set(), 0)


def test_replacing_all_values_keeps_the_version_and_the_minimum(fleet):
    [n1] = fleet.create(1)
    n1.command("services minimum web 1")
    write("values.json", json.dumps({"values": [{"key": "other", "value": "1"}]}))

    for command in "kv delete -all", "kv import -replace values.json":
        n1.command(command)
        assert plan(n1) == ("v1", 1), command


@pytest.mark.parametrize("selection", ["-all", "-prefix _serf", "-prefix _serf_service/"])
def test_dry_run_of_a_deletion_lists_the_keys_that_it_removes(fleet, selection):
    [n1] = fleet.create(1)
    n1.command("kv put _serf_notes kept-by-hand")

    def keys():
        return {value["key"] for value in json.loads(n1.command("kv export"))["values"]}

    before = keys()
    listed = json.loads(n1.command(f"kv delete -dry-run -format=json {selection}"))["delete"]
    n1.command(f"kv delete {selection}")
    assert set(listed) == before - keys()
    assert (VERSION_KEY in listed) == selection.endswith("/")


def test_import_restores_versions_only_by_their_prefix_or_into_an_empty_store(fleet):
    [n1] = fleet.create(1)
    n1.command("kv put flag on")
    n1.command("services minimum web 1")
    write("values.json", n1.command("kv export"))
    n1.command("deploy -healthy-time=0 -allow-outage web v2")

    for flags in "", "-replace", "-replace -dry-run":
        n1.command("kv delete -all")
        output = finish(launch(n1, f"kv import {flags} values.json"), 0)
        assert "skipping 3 keys" in output and "serf kv import values.json _serf_service/" in output
        assert plan(n1) == ("v2", 1) and ("flag=on" in n1.values()) == ("dry" not in flags)

    assert "skipping" not in finish(launch(n1, "kv import values.json _serf_service/"), 0)
    assert plan(n1) == ("v1", 1)

    n1.command("kv delete -prefix _serf_service/")
    assert finish(launch(n1, "kv import values.json"), 0) == "Imported 4 values\n"
    assert plan(n1) == ("v1", 1)


@pytest.mark.security
def test_token_without_the_right_deploy_restores_all_other_values_into_an_empty_store(fleet):
    [n1] = fleet.create(1, version=None)
    token = json.loads(n1.command("token -format=json backup -value=*"))
    n1.settings |= {"rpc_auth": "the-secret-of-the-owner", "tokens": [token["entry"]]}
    fleet.cluster.reboot([n1])
    os.environ["SERF_RPC_AUTH"] = token["secret"]
    until("the values", lambda: json.loads(n1.command("kv status -format=json"))["confirmed"])

    write("values.json", json.dumps({"values": [{"key": MINIMUM_KEY, "value": "1"}, {"key": "flag", "value": "on"}]}))
    output = finish(launch(n1, "kv import -replace values.json"), 0)
    assert "skipping 1 key" in output and "refused" in output and "Imported 1 value" in output
    assert n1.command("kv get flag").strip() == "on" and plan(n1) == (None, 0)

    # The advice must not be a command that the same token can't run.
    assert "serf kv import values.json _serf_service/` with the agent's 'rpc_auth'" in output
    os.environ["SERF_RPC_AUTH"] = n1.settings["rpc_auth"]
    n1.command("kv import values.json _serf_service/")
    assert plan(n1) == (None, 1)


def test_service_without_instances_can_change_its_minimum_but_not_get_one(fleet):
    [n1] = fleet.create(1, version=None)
    n1.command("services register -name=api -port=81")
    until("the service", lambda: "api" in n1.command("services"))
    finish(launch(n1, "services minimum api 2"), 0)
    n1.command("services deregister api")
    until("the end of the service", lambda: launch(n1, "services api").wait() != 0)

    assert "has the minimum 1" in finish(launch(n1, "services minimum api 1"), 0)
    assert "no member has the service" in refusal(n1, "services minimum apy 1")


def test_deploy_that_has_changed_nothing_does_not_advise_a_rollback(fleet):
    [n1] = fleet.create(1)
    n1.command("deploy -healthy-time=0 web v2")
    n1.command("services minimum web 1")

    output = refusal(n1, "deploy -healthy-time=0 -health-timeout=1s web v3")
    assert "minimum" in output and "go back" not in output and "-rollback" not in output


def test_minimum_stops_commands_in_scripts_unless_they_allow_an_outage(cluster, fleet):
    cluster.settings["event_handlers"] = ["query:update=echo update >> runs"]
    n1, n2, _ = servers = fleet.create(3)
    finish(launch(n1, "services minimum web 3"), 0)

    drains = {f"drain -node={n2} {{}} on": f"drain -node={n2} off"}
    drains[f"drain -node={n2} -service=web {{}} on"] = f"drain -node={n2} -service=web off"
    drains[f"services weight -node={n2} {{}} web 0"] = f"services weight -node={n2} web reset"
    rolls = ["deploy -healthy-time=0 -health-timeout=1s {} web v2", "query -service=web -at-a-time=1 -health-timeout=1s {} update"]
    for command in *drains, *rolls:
        for flag in "", "-dry-run":
            assert "minimum" in refusal(n1, command.format(flag))
    assert available(n2) == names(servers) and [runs(it) for it in servers] == [["v1"]] * 3

    for command, undo in drains.items():
        n1.command(command.format("-allow-outage"))
        expect([n1], available, names(servers) - {n2.name})
        n1.command(undo)
        expect([n1], available, names(servers))
    for command in rolls:
        n1.command(command.replace("-health-timeout=1s", "-at-a-time=3").format("-allow-outage"))
    assert [runs(it) for it in servers] == [["v1", "v2", "update"]] * 3


def test_minimum_stops_http_requests_unless_they_allow_an_outage(fleet):
    n1, n2 = servers = fleet.create(2, version=None)
    n1.command("services minimum web 2")

    for request, undo in WAYS_OUT.items():
        expect([n1], spares, names(servers))
        for switch in "", "&allow_outage=false":
            status, body = n1.http("PUT", f"/v1/members/{n2}/{request}{switch}")
            assert status == 409 and "its minimum is 2" in body and "'allow_outage'" in body, body
        assert n1.http("PUT", f"/v1/members/{n2}/{request}&allow_outage=maybe").status == 400
        assert available(n2) == names(servers)

        assert n1.http("PUT", f"/v1/members/{n2}/{request}&allow_outage").status == 200
        expect([n1], available, {n1.name})
        assert n1.http("DELETE", f"/v1/members/{n2}/{undo}").status == 200

    expect([n1], spares, names(servers))
    assert "or add -allow-outage" in refusal(n1, f"drain -node={n2} on")


def test_machine_may_take_itself_below_the_minimum_over_http(fleet):
    n1, n2 = servers = fleet.create(2, version=None)
    n1.command("services minimum web 2")

    for request, undo in WAYS_OUT.items():
        expect([n1], spares, names(servers))
        assert n1.http("PUT", f"/v1/members/{n1}/{request}").status == 200
        expect([n1], available, {n2.name})
        assert n1.http("DELETE", f"/v1/members/{n1}/{undo}").status == 200


def test_parallel_requests_through_one_agent_keep_the_minimum(fleet):
    n1, *others = servers = fleet.create(4, version=None)
    n1.command("services minimum web 3")

    for request, undo in WAYS_OUT.items():
        expect([n1], spares, names(servers))
        with ThreadPoolExecutor() as pool:
            calls = [pool.submit(n1.http, "PUT", f"/v1/members/{it}/{request}") for it in others]
        statuses = [call.result().status for call in calls]
        assert sorted(statuses) == [200, 409, 409], request

        taken = others[statuses.index(200)]
        expect([n1], available, names(servers) - {taken.name})
        assert n1.http("DELETE", f"/v1/members/{taken}/{undo}").status == 200


def test_minimum_allows_the_requests_that_cost_its_service_nothing(fleet):
    n1, n2 = servers = fleet.create(2, version=None)
    n2.command("services register -name=api -port=81")
    until("the other service", lambda: set(in_rotation(n1, "api")), {n2.name})
    n1.command("services minimum web 3")

    for request in "drain?service=api", "weight?service=api&weight=0", "weight?service=web&weight=5":
        assert n1.http("PUT", f"/v1/members/{n2}/{request}").status == 200, request

    n2.command("drain -service=web on")
    expect([n1], available, {n1.name})
    for request in WAYS_OUT:
        assert n1.http("PUT", f"/v1/members/{n2}/{request}").status == 200, request
    for undo in WAYS_OUT.values():
        assert n1.http("DELETE", f"/v1/members/{n2}/{undo}").status == 200, undo
    expect([n1], available, names(servers))


def test_minimum_limits_the_batches_of_a_deploy(fleet):
    n1, *_ = servers = fleet.create(3)
    n1.command("services minimum web 2")

    deploy, counts = launch(n1, "deploy -healthy-time=0 -at-a-time=3 web v2"), set()
    until("the deploy", lambda: counts.add(len(available(n1))) or deploy.poll() is not None, interval=0.02)
    finish(deploy, 0)
    assert min(counts) == 2
    expect([n1], in_rotation, running(servers, "v2"))


def test_machine_may_drain_itself_below_the_minimum_and_that_is_reported(fleet):
    n1, n2 = fleet.create(2, version=None)
    n1.command("services minimum web 2")
    expect([n2], plan, (None, 2))
    assert 'serf_service_minimum_instances{service="web"} 2\n' in n2.http("GET", "/metrics").body
    assert [it["minimum"] for it in json.loads(n2.http("GET", "/v1/services").body)] == [2]

    finish(launch(n2, "drain on"), 0)
    expect_status(n1, {("below-minimum", "")}, 2)
    n1.command("services minimum web 0")
    expect_status(n1, set(), 0)
    until("the metric", lambda: "serf_service_minimum_instances{" in n1.http("GET", "/metrics").body, False)


def test_leftover_weights_are_a_warning_until_one_command_resets_them(fleet):
    n1, n2, n3 = fleet.create(3, version=None)

    def weights(machine):
        return [it["weight"] for it in json.loads(machine.http("GET", "/v1/services/web").body)]

    n1.command(f"services weight -node={n2} -node={n3} web 9")
    assert "serf services weight -cluster web reset" in expect_status(n1, {("leftover-weights", "")}, 0)
    finish(launch(n1, "services weight -cluster -dry-run web reset"), 0)
    assert weights(n1) == [1, 9, 9]

    n1.command("services weight web 0")
    assert "keeps the weight 0" in finish(launch(n1, "services weight -cluster web reset"), 0)
    expect([n1, n2, n3], weights, [0, 1, 1])
    expect_status(n1, set(), 0)
