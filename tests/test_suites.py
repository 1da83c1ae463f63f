"""The suites that are scripts of their own. integration/README.md says what each one checks."""

import os
import re
from pathlib import Path

import pytest
from pytest import mark
from scripts import ROOT, run_script
from testbed.resolver_packages import UNPACK_COMMAND

INTEGRATION = ROOT / "tests/integration"
TIMED_RESTARTS = ["most_agents_leave_and_return", "power_loss_ends_a_pause"]


def suite(path, *marks, variant=None, **options):
    """`options` are those of `run_script`."""
    name = str(Path(path).with_suffix(""))
    return pytest.param(path, options, marks=marks, id=f"{name}-{variant}" if variant else name)


def consul_parts():
    return ["basics", *sorted(file.stem for file in INTEGRATION.glob("consul_compat/consul_parts/[a-z]*.py"))]


def page_modules():
    files = sorted(INTEGRATION.glob("monitoring/web_page/*.py"))
    return [file.stem for file in files if "\nTESTS = " in file.read_text()]


@mark.parametrize(("path", "options"), [
    suite("consul_compat/consul_clients.py", mark.consul, tools=["consul/bin"]),
    suite("consul_compat/consul_sites.py", mark.consul, tools=["consul/bin"]),
    suite("consul_compat/nomad_and_vault.py", mark.consul),
    suite("deploy/consul/demo.sh", mark.consul, mark.guides, tools=["consul/bin"]),
    suite("discovery/check_kinds.py", mark.discovery),
    suite("discovery/embedded.py", mark.discovery, mark.builds("cd examples && cargo build -q --locked --bins --test async_std")),
    suite("discovery/files.py", mark.discovery),
    suite("discovery/free_names.py", mark.discovery),
    suite("discovery/https.py", mark.discovery),
    suite("discovery/resolvers.py", mark.discovery, mark.builds(UNPACK_COMMAND)),
    suite("discovery/services.py", mark.discovery),
    suite("doctor.py", mark.monitoring),
    suite("guides/canary.py", mark.guides, mark.discovery),
    suite("guides/compose_files.py", mark.containers, mark.slow),
    suite("guides/container_changes.py", mark.containers),
    suite("guides/container_changes.py", mark.containers, variant="newer_engines", tools=["docker/usr/sbin", "podman/bin"]),
    suite("guides/containers.py", mark.containers, mark.guides, mark.slow),
    # Its drain time of 3 s leaves the agents and the proxy only two seconds to wait for a core.
    suite("guides/deploy.py", mark.guides, mark.alone),
    suite("guides/quickstart.py", mark.guides),
    suite("guides/sites.py", mark.guides, mark.membership),
    suite("membership/addresses.py", mark.membership),
    suite("membership/seeds.py", mark.membership),
    suite("membership/silent_neighbours.py", mark.membership, mark.alone),
    suite("membership/unreachable.py", mark.membership),
    suite("monitoring/alerts.py", mark.monitoring),
    suite("monitoring/problems.py", mark.monitoring, mark.web, mark.slow),
    suite("monitoring/system_log.py", mark.monitoring),
    suite("run.py", mark.guides, mark.discovery, mark.slow),
    suite("security/keys.py", mark.security),
    suite("security/revocation.py", mark.security),
    suite("security/trust.py", mark.security),
    suite("two_agents.py", mark.membership),
    suite("upgrades/upgrade.py", mark.upgrades),
])
def test_suite(serf, path, options):
    run_script(path, serf, **options)


@mark.api
def test_documented_interfaces_are_kept(serf):
    run_script("compatibility/check.py", serf)


# It keeps two cores busy, and has a time limit of its own.
@mark.alone
@mark.api
def test_http_api_matches_its_openapi_document(serf):
    run_script(".ci/http-api", serf)


@mark.consul
@mark.parametrize("part", consul_parts())
def test_consul_api(serf, part):
    run_script("consul_compat/consul_api.py", serf, tools=["consul/bin"], variables={"PART": part})


@mark.web
@mark.parametrize("module", page_modules())
def test_web_page(serf, module):
    run_script("monitoring/page.py", serf, f"--module={module}")


# The containers of the Compose demo would need a second, static build.
@mark.guides
@mark.parametrize(("name", "backend"), [("compose", "netns"), ("load-balancer", "netns"), ("load-balancer", "docker")])
def test_demo(serf, name, backend):
    run_script(f"deploy/{name}/demo.sh", f"-with={backend}", serf)


@mark.guides
@mark.parametrize("path", ["three_machines.py", "machine_lifecycle.py", "first_week.py", "resolvers_by_hand.py"])
def test_each_block_of_the_guides_has_a_step(path):
    run_script(f"installation/{path}")


@mark.monitoring
def test_kubernetes_rules_and_annotations():
    run_script("installation/kubernetes_tools.py")


@mark.faults
@mark.parametrize("options", [
    pytest.param("--seed=1 --rounds=3", id="seed-1"),
    pytest.param("--seed=2 --rounds=3", id="seed-2"),
    pytest.param("--seed=4 --rounds=1 --fault=burst --fault=churn --fault=blackout", id="most_vanish_before_a_blackout"),
])
def test_ordeal(serf, options):
    run_script("faults/ordeal.py", serf, *options.split())


@mark.slow
@mark.upgrades
@mark.parametrize("path", ["upgrades/mixed_versions.py", "upgrades/rollback.py"])
def test_with_release(serf, released, path):
    run_script(path, serf, released)


@mark.upgrades
@mark.parametrize("cases", [
    pytest.param(f"^(?!{'|'.join(TIMED_RESTARTS)})", id="untimed"),
    pytest.param("|".join(TIMED_RESTARTS), id="timed", marks=mark.alone),
])
def test_restart(serf, cases):
    output = run_script("upgrades/restart.py", serf, variables={"ONLY": cases})
    assert re.search(r"(?m)^ok ", output), f"no case matches {cases}"


def test_each_script_has_a_test():
    tests = "".join(path.read_text() for path in ROOT.glob("tests/test_*.py"))
    scripts = [path.relative_to(INTEGRATION) for path in INTEGRATION.rglob("*.py") if os.access(path, os.X_OK)]
    forgotten = [script for script in map(str, scripts) if f'"{script}"' not in tests]
    assert scripts and not forgotten
