"""An agent without a key keeps no values beyond loopback, and one that was meant to have a key doesn't start there."""

import json
import signal
from pathlib import Path

import pytest
from harness import TIMEOUT, until, write
from testbed.cases import addresses, expect, expect_to_stay
from testbed.defaults import Client, PlainMachine, add, boot, has_on_disk, install
from testbed.machine import Machine

pytestmark = pytest.mark.security

WEB = {"name": "web", "port": 80}
DEPLOYED_WEB = {**WEB, "checks": [{"run": "true"}], "deploy": {"run": "echo $SERF_DEPLOY_VERSION >version", "drain_time": "100ms"}}
STEPS = ["'encrypt_key'", '"open_network": true']
# Each line, the words of its refusal, and the line after doing what they say. $KEY and the file `key` have the key.
LOST_KEYS = [
    ("SERF_ENCRYPT_KEY=$KEY {agent}", "pass -config-env", "SERF_ENCRYPT_KEY=$KEY {agent} -config-env"),
    ("SERF_ENCRYPT_KEY_FILE=key {agent}", "set SERF_CONFIG_ENV=true", "SERF_CONFIG_ENV=true SERF_ENCRYPT_KEY_FILE=key {agent}"),
    ("SERF_KEYRING_FILE=keyring {agent}", "pass -config-env", "SERF_KEYRING_FILE=keyring {agent} -config-env"),
    ("SERF_ENCRYPT_KEY= {agent} -config-env", "give it one from `serf keygen`", "SERF_ENCRYPT_KEY=$(serf keygen) {agent} -config-env"),
    ("SERF_ENCRYPT_KEY_FILE= {agent} -config-env", "SERF_ENCRYPT_KEY_FILE", "SERF_ENCRYPT_KEY_FILE=key {agent} -config-env"),
    ("{agent} -rejoin true -encrypt-file=key", "follows 'true', which is no flag; remove that word", "{agent} -rejoin -encrypt-file=key"),
    ("{agent} -rejoin true -encrypt $KEY", "remove that word", "{agent} -rejoin -encrypt $KEY"),
    ("{agent} -node -encrypt=$KEY", "write -node=", "{agent} -node=web-1 -encrypt=$KEY"),
    ("{agent} -encrypt-file=", "write -encrypt-file=PATH", "{agent} -encrypt-file=key"),
    ("{agent} -consul-config-dir=consul", "set 'encrypt_key' to the same key", "{agent} -consul-config-dir=consul -config-file=key.json"),
    ("{agent} -data-dir=used", "pass it with -encrypt-file", "{agent} -data-dir=used -encrypt-file=key"),
]


def test_exposed_agents_serve_services_and_drains_but_no_values(cluster):
    trusting = boot(cluster, data_dir="data", open_network=True)
    until("the values", trusting.is_confirmed)
    trusting.command("kv put k planted")

    write("list.j2", '{{ services("web") | map(attribute="addr") | sort | join(" ") }}')
    settings = {"data_dir": "data", "services": [WEB], "templates": [{"from": "../list.j2", "to": "list"}]}
    first, second = exposed = [boot(cluster, trusting, **settings) for _ in range(2)]
    expect(exposed, Machine.readiness, {"ready"})
    expect(cluster.machines, Machine.dns, addresses(exposed))
    until("the file", lambda: first.read("list").split(), [first.ip, second.ip])

    local = Client(first.host)
    for command in "kv put k own", "kv put -copies=1 k own", "kv delete k", "kv get k":
        refusal = first.refuse(command)
        assert all(step in refusal for step in STEPS), f"{command}: {refusal}"
    for answer in local.http("PUT", "/v1/kv/k", "own"), local.consul("PUT", "/v1/kv/k", "own"):
        assert answer.status >= 500 and "open_network" in answer.body, answer

    # The exposed disks don't count, so this write doesn't wait for them.
    trusting.command("kv put k2 planted")
    first.command(f"drain -node={second} on")
    expect(cluster.machines, Machine.dns, {first.ip})
    until("the file", lambda: first.read("list"), first.ip)
    first.command(f"drain -node={second} off")
    first.command("restart -cluster")
    expect(cluster.machines, Machine.dns, addresses(exposed))

    expect(cluster.machines, PlainMachine.problems, {"values-off"})
    for machine in exposed:
        assert machine.value_status()["keys"] == 0
        assert not has_on_disk(machine, "planted")

    first.restart(open_network=True)
    expect([first], Machine.values, {"k=planted", "k2=planted"})


def test_template_that_reads_values_gets_a_warning_before_it_fails(cluster):
    machine = add(cluster, templates=[{"from": "../out.j2", "to": "out"}])
    for text, warns in ('{{ kv("flag", default="off") }}', True), ('{{ services("kvm") | length }}', False):
        write("out.j2", text)
        result = machine.check_config()
        assert result.returncode == 0 and ("open_network" in result.stdout) == warns, result


def test_rolling_restart_opens_an_empty_agent_before_the_one_with_the_values(cluster):
    holder = add(cluster, data_dir="data", open_network=True)
    holder.start()
    until("the values", holder.is_confirmed)
    holder.command("kv put k v")
    holder.restart(open_network=False)
    empty = boot(cluster, holder)
    expect([empty], PlainMachine.problems, {"values-off"})

    for machine in empty, holder:
        machine.settings["open_network"] = True
        machine.write_config()
    # The agent that gets the command is the last to restart.
    holder.command("restart -cluster")

    expect([empty], Machine.values, {"k=v"})


def test_new_agent_beside_a_closed_holder_names_one_step_for_reads_and_writes(cluster):
    holder = add(cluster, data_dir="data", open_network=True)
    holder.start()
    until("the values", holder.is_confirmed)
    holder.command("kv put k v")
    holder.restart(open_network=False)
    new = boot(cluster, holder, data_dir="data", open_network=True)
    expect([new], PlainMachine.problems, {"values-off"})

    for command in "kv get k", "kv list", "kv export", "kv put k other", "kv put -copies=1 k other", "kv accept":
        refusal = " ".join(new.refuse(command).split())
        assert '"open_network": true there' in refusal and "force-leave" not in refusal, command

    holder.restart(open_network=True)
    expect([new], Machine.values, {"k=v"})


def test_exposed_cluster_that_has_never_had_values_has_no_problem(cluster):
    first = boot(cluster, data_dir="data", services=[WEB])
    boot(cluster, first, services=[WEB])
    expect(cluster.machines, Machine.dns, addresses(cluster.machines))

    expect(cluster.machines, PlainMachine.problems, set())
    expect_to_stay(first, PlainMachine.problems, set())


@pytest.mark.upgrades
def test_upgraded_agent_keeps_its_copy_readable_and_names_the_step(cluster, serf, released):
    settings = {"data_dir": "data", "services": [WEB], "templates": [{"from": "out.j2", "to": "out.json"}]}
    old = boot(cluster, program=released, **settings)
    upgraded = boot(cluster, old, released, **settings)
    expect(cluster.machines, PlainMachine.is_confirmed, True)
    old.command("kv put -copies=2 k old")

    upgraded.program = serf
    assert upgraded.check_config().returncode == 0
    upgraded.restart()
    expect([upgraded], Machine.readiness, {"ready"})
    expect([upgraded], Machine.values, {"k=old"})
    assert upgraded.value_status()["possibly_stale"]
    assert Client(upgraded.host).consul("GET", "/v1/kv/k?raw") == (200, "old")
    assert "open_network" in upgraded.refuse("kv put k own")

    status = upgraded.attempt("status")
    wanted = ["values-off", "Encrypt a running cluster", '"open_network": true']
    assert status.returncode == 2 and all(words in " ".join(status.stdout.split()) for words in wanted), status

    # Its file follows the services, and keeps the old value.
    old.command("kv put k new")
    old.command("drain on")
    expect([upgraded], Machine.rendered, {upgraded.ip, "k=old"})
    expect_to_stay(upgraded, Machine.values, {"k=old"})

    upgraded.settings["open_network"] = True
    upgraded.write_config()
    upgraded.command("restart")
    expect([upgraded], Machine.rendered, {upgraded.ip, "k=new"})
    assert "values-off" not in upgraded.problems()
    upgraded.command("kv put k own")
    assert old.values() == {"k=own"}


@pytest.mark.upgrades
def test_upgraded_agent_without_a_copy_leaves_its_file_alone(cluster, serf, released):
    machine = boot(cluster, program=released, services=[WEB], templates=[{"from": "out.j2", "to": "out.json"}])
    until("the write", lambda: machine.attempt("kv put k old").returncode, 0)
    expect([machine], Machine.rendered, {machine.ip, "k=old"})

    machine.program = serf
    machine.restart()
    expect([machine], Machine.dns, {machine.ip})
    expect_to_stay(machine, Machine.rendered, {machine.ip, "k=old"})
    status = " ".join(machine.attempt("status").stdout.split())
    assert "No problems" not in status and "open_network" in status, status


@pytest.mark.parametrize("step", ["key", "loopback", "open_network"])
def test_deploy_setting_is_an_error_until_the_network_is_safe(cluster, step):
    machine = boot(cluster, data_dir="data", services=[WEB])
    machine.settings["services"] = [DEPLOYED_WEB]
    for result in machine.check_config(), machine.reload():
        assert result.returncode == 1 and all(words in result.stdout for words in ["'deploy'", *STEPS]), result
    assert machine.dns() == {machine.ip}

    steps = {"key": {"encrypt_key": cluster.key}, "loopback": {"bind": "127.0.0.1"}, "open_network": {"open_network": True}}
    machine.settings |= steps[step]
    assert machine.check_config().returncode == 0
    # The running agent is still exposed.
    assert machine.reload().returncode == 1

    machine.restart()
    until("the service", lambda: len(machine.instances("web")), 1)
    until("the values", machine.is_confirmed)
    machine.command("kv put k v")
    machine.command("deploy -healthy-time=0s web v1")
    assert machine.read("version") == "v1\n"


@pytest.fixture
def shell(cluster):
    """Root on a host whose directory has a key in several forms, and a data directory that was used with it."""
    install(cluster.program)
    former = boot(cluster, data_dir="../used", encrypt_key=cluster.key)
    former.stop(signal.SIGINT)

    Path("key").write_text(cluster.key)
    Path("keyring").write_text(json.dumps([cluster.key]))
    Path("key.json").write_text(json.dumps({"encrypt_key": cluster.key}))
    write("consul/consul.hcl", f'encrypt = "{cluster.key}"\n')
    return Client(former.host)


def agent_line(template, flags):
    return "KEY=$(cat key); " + template.format(agent=f"exec serf agent -node=n1 {flags}")


def is_encrypted(shell, line):
    """Runs the agent until it answers."""
    with open("agent.log", "w") as log:
        process = shell.launch(line, log.fileno())

    def answers():
        assert process.poll() is None, f"{line}: {Path('agent.log').read_text()}"
        return shell.attempt("serf info").returncode == 0

    until("the agent", answers)
    info = shell.run("serf info")
    process.kill()
    process.wait(TIMEOUT)
    return "encrypted = true" in info


def test_agent_that_lost_its_key_does_not_start_and_says_how_to_pass_it(cluster, shell):
    exposed = f"-bind={shell.host.ip}"
    unhelpful = {}
    for lost, words, mended in LOST_KEYS:
        for flags in exposed, "-bind=0.0.0.0 -check-config":
            refusal = shell.refuse(agent_line(lost, flags))
            assert cluster.key not in refusal
            if words not in refusal or "open_network" not in refusal:
                unhelpful[lost] = refusal
        assert is_encrypted(shell, agent_line(mended, exposed)), mended
    assert not unhelpful

    assert "pass -config-env" in shell.refuse(agent_line("SERF_ENCRYPT=$KEY {agent}", exposed))
    assert "use SERF_ENCRYPT_KEY" in shell.refuse(agent_line("SERF_ENCRYPT=$KEY {agent} -config-env", exposed))


def test_lost_key_is_no_error_on_loopback_or_with_open_network(shell):
    for lost, _, _ in LOST_KEYS:
        for flags in "-bind=127.0.0.1", f"-bind={shell.host.ip} -open-network":
            shell.run(agent_line(lost, f"{flags} -check-config"))

    write("open.json", '{"open_network": true}')
    assert not is_encrypted(shell, agent_line("{agent} -data-dir=used -config-file=open.json", f"-bind={shell.host.ip}"))


def test_agent_that_was_never_meant_to_have_a_key_starts(shell):
    write("consul/consul.hcl", 'encrypt = ""\n')
    lines = ['{agent} -encrypt=""', '{agent} -encrypt ""', "{agent} -rejoin true -encrypt=", "{agent} -tag encrypt=no",
             "SERF_LOG_LEVEL=info {agent}", "{agent} -consul-config-dir=consul", "{agent} -data-dir=new", "{agent} -data-dir=new"]
    for line in lines:
        assert not is_encrypted(shell, agent_line(line, f"-bind={shell.host.ip}")), line


def test_consul_port_needs_a_token_if_the_acls_of_consul_deny(cluster):
    machine = add(cluster, encrypt_key=cluster.key, data_dir="data", consul_config_dir="consul")

    def check(acls):
        write(f"{machine}/consul/acl.hcl", acls)
        return machine.check_config()

    for acls in 'acl { enabled = true\n default_policy = "allow" }', 'acl { enabled = false\n default_policy = "deny" }', "":
        assert check(acls).returncode == 0, acls
    for acls in 'acl_default_policy = "deny"', 'acl { enabled = true\n default_policy = "deny" }':
        result = check(acls)
        assert result.returncode == 1 and "set 'rpc_auth'" in result.stdout, result

    listener = machine.settings.pop("consul_addr")
    assert machine.check_config().returncode == 0

    machine.settings |= {"consul_addr": listener, "rpc_auth": "the-secret-of-rpc-auth"}
    machine.launch()
    until("the agent", machine.has_started)
    until("the answer", lambda: Client(machine.host, token="the-secret-of-rpc-auth").consul("PUT", "/v1/kv/k", "v"), (200, "true"))
    assert Client(machine.host).consul("GET", "/v1/kv/k").status == 403
