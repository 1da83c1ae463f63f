"""A first `serf setup` lets nothing into the cluster that any local user could have announced."""

import json
import re

import pytest
from harness import until

pytestmark = pytest.mark.security

PACKAGE = {"bind": "127.0.0.1", "data_dir": "/var/lib/serf", "rejoin_after_leave": True}


def configure(machine, name, settings):
    machine.run(f"mkdir -p /etc/serf; cat >/etc/serf/{name}", json.dumps(settings))


def addresses(machine, service):
    return machine.run(f"dig @127.0.0.1 -p 8600 +short {service}.service.serf").split()


@pytest.mark.parametrize("mended", [{}, {"rpc_addr": "127.0.0.1:7373", "rpc_auth": "the-secret-of-rpc-auth"}], ids=["socket", "rpc_auth"])
def test_command_port_without_a_secret_is_refused(fresh, mended):
    machine = fresh("web-1", has_user=False)
    configure(machine, "own.json", {"rpc_addr": "127.0.0.1:7373"})
    before = machine.files()

    refusal = " ".join(machine.refuse("serf setup -new").split())
    assert all(words in refusal for words in ["/etc/serf/own.json", "Remove 'rpc_addr'", "set 'rpc_auth' too"]), refusal
    assert machine.files() == before

    configure(machine, "own.json", mended)
    # `follow` would wait for `serf info`, which sends no secret to a port.
    machine.start(re.search(r"at every boot:\n    (.*)", machine.run("serf setup -new"))[1], "agent")
    until("the setup", lambda: f"web-1 is up at {machine.ip}" in machine.attempt("serf setup -new").stdout)
    assert "Authentication required" in machine.refuse("runuser -u nobody -- serf services register -name=db -port=5432")


def test_earlier_registration_is_refused_and_a_configured_service_is_not(fresh):
    machine = fresh("web-1", has_user=False)
    configure(machine, "agent.json", PACKAGE)
    configure(machine, "web.json", {"services": [{"name": "web", "port": 80}]})
    machine.start_agent()
    machine.run("runuser -u nobody -- serf services register -name=db -port=5432 -address=10.77.9.9")
    machine.run("runuser -u nobody -- serf services register -name=cache -id=cache:1 -port=6379")
    before = machine.files()

    refusal = machine.refuse("serf setup -new")
    machine.stop_agent()
    assert machine.refuse("serf setup -new") == refusal
    assert machine.files() == before

    machine.start_agent()
    commands = re.findall(r"(?m)^ +(serf services deregister .*)", refusal)
    assert len(commands) == 2, refusal
    for command in commands:
        machine.run(command)
    instructions = machine.run("serf setup -new")
    machine.stop_agent()
    machine.follow(instructions)
    until("the configured service", lambda: addresses(machine, "web"), [machine.ip])
    assert addresses(machine, "db") == []

    # Only a first setup refuses.
    machine.run("serf services register -name=db -port=5432 && serf setup -new")

    joining = fresh("web-2", has_user=False)
    configure(joining, "agent.json", PACKAGE)
    joining.start_agent()
    joining.run("runuser -u nobody -- serf services register -name=db -port=5432")
    assert "serf services deregister db" in machine.refuse("serf invite web-2 | ssh web-2 serf setup")
