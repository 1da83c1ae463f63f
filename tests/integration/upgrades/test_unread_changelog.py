"""An operator upgrades the last release as docs/upgrades.md says, but without reading the changelog.

No healthy instance leaves rotation, no file is emptied and no value is lost. Either the old agent keeps running, or `serf status`
names the step.
"""

import os
import threading
from concurrent.futures import ThreadPoolExecutor, wait
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from harness import TIMEOUT, run, until, write
from releases import DEPLOY, runs_program
from testbed.agents import await_members
from testbed.cases import addresses, expect, expect_to_stay
from testbed.machine import SETTINGS, Machine

pytestmark = pytest.mark.upgrades

[WEB] = SETTINGS["services"]
VALUES = {"key=on"}


class ToHttps(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(301)
        self.send_header("Location", "https://127.0.0.1/")
        self.end_headers()

    def log_message(self, *arguments):
        pass


def install(program):
    run(f"ln -sf {program} installed")


def form(cluster, released, prepare=lambda machine: None, **settings):
    """Starts three servers of the release, which have a value and a rendered file."""
    install(released)
    cluster.program = os.path.abspath("installed")
    cluster.settings |= settings
    machines = [cluster.add() for _ in range(3)]
    for machine in machines:
        prepare(machine)
    cluster.start(machines)
    await_members(machines)
    expect(machines, Machine.readiness, {"ready"})

    machines[0].command("kv put -copies=3 key on")
    expect(machines, Machine.dns, addresses(machines))
    expect(machines, Machine.rendered, addresses(machines) | VALUES)
    return machines


def form_without_key(cluster, released, **settings):
    cluster.key = None
    return form(cluster, released, keyring_file=None, keyring_create=False, **settings)


def served(machine):
    """The time of each file shows a rewrite, even if the next one has undone it."""
    files = [Path(machine.name, template["to"]) for template in machine.settings["templates"]]
    return machine.dns(), machine.values(), [(file.read_text(), file.stat().st_mtime_ns) for file in files]


def upgrade(machines, program):
    """Returns the result of the rolling restart. What the machines serve must not change, neither during it nor afterwards."""
    before = {machine: served(machine) for machine in machines}
    install(program)

    with ThreadPoolExecutor(1) as pool:
        restart = pool.submit(machines[0].attempt, "restart -cluster")
        while not wait([restart], 0.05).done:
            for machine in machines:
                # A query waits for the new agent.
                assert machine.dns(timeout=TIMEOUT) == addresses(machines), f"the DNS of {machine} during the upgrade"

    for machine in machines:
        expect_to_stay(machine, served, before[machine])
    return restart.result()


def expect_upgrade_and_step(machines, program, step):
    result = upgrade(machines, program)
    assert result.returncode == 0, result
    assert all(runs_program(machine, program) for machine in machines)

    for machine in machines:
        until(f"'{step}' in the status of {machine}", lambda it=machine: step in it.attempt("status").stdout)


def test_cluster_without_a_key_keeps_its_values(cluster, serf, released):
    machines = form_without_key(cluster, released)
    expect_upgrade_and_step(machines, serf, "open_network")


def test_cluster_without_a_key_keeps_the_old_agents_if_it_has_deploys(cluster, serf, released):
    machines = form_without_key(cluster, released, services=[WEB | {"deploy": DEPLOY}])

    refusal = upgrade(machines, serf)
    assert refusal.returncode == 1 and "open_network" in refusal.stdout + refusal.stderr, refusal
    assert all(runs_program(machine, released) for machine in machines)

    for machine in machines:
        machine.settings["open_network"] = True
        machine.write_config()
    result = upgrade(machines, serf)
    assert result.returncode == 0, result
    assert all(runs_program(machine, serf) for machine in machines)


def test_cluster_without_a_data_directory_keeps_its_values(cluster, serf, released):
    machines = form(cluster, released, data_dir=None)
    expect_upgrade_and_step(machines, serf, "data_dir")


def test_template_that_warns_keeps_its_file(cluster, serf, released):
    def add_template(machine):
        write(f"{machine}/pool.conf.j2", '{% for s in services("web") if not s.retired %}{{ s.addr }}\n{% endfor %}')

    def pool(machine):
        return set(machine.read("pool.conf").split())

    templates = [*SETTINGS["templates"], {"from": "pool.conf.j2", "to": "pool.conf"}]
    machines = form(cluster, released, add_template, templates=templates)
    expect(machines, pool, addresses(machines))
    until("the warning", lambda: "template-mistake" in machines[0].attempt("status -format=json").stdout)

    expect_upgrade_and_step(machines, serf, "pool.conf")


def test_server_whose_check_sees_a_redirect_stays_in_rotation(cluster, serf, released, request):
    def serve_redirects(machine):
        with machine.host.inside():
            server = HTTPServer(("127.0.0.1", 8080), ToHttps)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        request.addfinalizer(server.server_close)
        request.addfinalizer(server.shutdown)

    check = {"http": "http://127.0.0.1:8080/", "every": "1s"}
    machines = form(cluster, released, serve_redirects, services=[WEB | {"checks": [check]}])
    expect_upgrade_and_step(machines, serf, "redirect")
