"""What ordinary programs make of the agent's answers and files."""

import json
import sys
from collections import Counter

import pytest
from harness import run, start, until, write
from testbed.agents import Agent

pytestmark = pytest.mark.discovery

DNS = {"dns_addr": "127.0.0.1:53"}


def dig(question):
    return sorted(run(f"dig +short @127.0.0.1 {question}").splitlines())


def use_resolver(settings):
    write("resolv.conf", settings)
    run("mount --bind resolv.conf /etc/resolv.conf")


def add_addresses(*addresses):
    run("ip link add eth0 up type veth peer name peer && ip link set peer up")
    for address in addresses:
        run(f"ip address add {address}/24 dev eth0")


def test_limit_of_one_address_spreads_the_clients_of_glibc(serf):
    def first_addresses():
        code = "import socket; [print(socket.getaddrinfo('web.service.serf', 80)[0][4][0]) for _ in range(200)]"
        return Counter(run(f'{sys.executable} -c "{code}"').split())

    servers = ["10.0.0.1", "10.0.0.11", "10.0.0.2"]
    add_addresses("10.0.0.10")
    use_resolver("nameserver 127.0.0.1\n")
    agent = Agent(serf, 1, {**DNS, "services": [{"name": "web", "id": it, "port": 80, "address": it} for it in servers]})
    agent.start()
    until("all addresses", lambda: dig("web.service.serf"), servers)
    assert first_addresses() == {"10.0.0.11": 200}

    agent.settings["dns_address_limit"] = 1
    assert agent.reload().returncode == 0
    assert sorted(first_addresses()) == servers


def test_target_of_a_member_that_has_left_still_resolves(serf):
    proxy = Agent(serf, 1, DNS)
    server = Agent(serf, 2, {"retry_join": [proxy.ip], "services": [{"name": "web", "port": 80}]})
    proxy.start()
    server.start()
    until("the record", lambda: dig("web.service.serf SRV"), ["1 1 80 n2.node.serf."])

    server.command("leave")
    until("the leave", lambda: proxy.statuses()["n2"], "left")

    assert dig("web.service.serf SRV") == []
    assert dig("n2.node.serf") == [server.ip]


def test_consuls_dns_settings_apply_at_the_start_and_at_a_reload(serf):
    def instance(address, exit_code):
        check = {"args": ["sh", "-c", f"exit {exit_code}"], "interval": "1s"}
        return {"name": "db", "id": address, "address": address, "port": 5432, "check": check}

    write("n1/consul.d/db.json", json.dumps({"services": [instance("10.0.0.1", 0), instance("10.0.0.2", 1)]}))
    write("n1/consul.d/consul.hcl", "dns_config {\n  only_passing = true\n}\n")
    agent = Agent(serf, 1, {**DNS, "consul_addr": ":8500", "consul_config_dir": "consul.d"})
    agent.start()
    assert dig("db.service.consul") == ["10.0.0.1"]

    write("n1/consul.d/consul.hcl", "dns_config {\n  a_record_limit = 1\n}\n")
    assert agent.reload().returncode == 0
    assert {tuple(dig("db.service.consul")) for _ in range(30)} == {("10.0.0.1",), ("10.0.0.2",)}


def test_seed_resolves_after_a_search_domain_of_the_agent_itself(serf):
    """The agent answers SERVFAIL until it has joined. .ci/release also runs this with the static binary, which uses musl."""
    start("dnsmasq", "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/"
          " --server=/consul/127.0.0.2#8600 --host-record=seed.example.test,127.0.0.1")
    until("dnsmasq", lambda: dig("seed.example.test"), ["127.0.0.1"])
    use_resolver("nameserver 127.0.0.1\nsearch node.consul service.consul example.test\n")
    seed = Agent(serf, 1, {})
    seed.start()

    Agent(serf, 2, {"retry_join": ["seed"], "dns_addr": "127.0.0.2:8600", "consul_addr": "127.0.0.2:8500"}).start()

    until("the join", seed.statuses, {"n1": "alive", "n2": "alive"})


def test_then_command_sees_a_certificate_with_its_key(serf):
    def store(version):
        write("pair.json", json.dumps({"values": [{"key": f"tls/{it}", "value": version} for it in ("cert", "key")]}))
        agent.command("kv import pair.json")

    write("n1/cert.j2", '{{ kv("tls/cert") }}')
    write("n1/key.j2", '{{ kv_list("tls/").key }}')
    then = 'echo "$(cat cert) $(cat key)" >>seen'
    check = "touch checking; until test -e stored; do sleep 0.1; done"
    templates = [{"from": "cert.j2", "to": "cert", "then": then, "check": check}, {"from": "key.j2", "to": "key", "then": then}]
    agent = Agent(serf, 1, {"data_dir": "data", "templates": templates})
    agent.start()

    store("v1")
    until("the check", lambda: agent.read("checking"), "")
    store("v2")
    write("n1/stored", "")

    until("both updates", lambda: agent.read("seen").splitlines()[-1], "v2 v2")
    assert agent.read("seen") == "v1 v1\nv2 v2\n"


def test_status_warns_of_a_loopback_address_once_another_machine_gets_it(serf):
    def codes():
        return [it["code"] for it in json.loads(first.command("status -format=json"))["problem_list"]]

    add_addresses("10.0.0.1", "10.0.0.2")
    first = Agent(serf, 1, {"bind": "10.0.0.1", "services": [{"name": "shop", "port": 80, "address": "127.0.0.1"}]})
    first.start()
    first.command("services")
    assert "loopback-service" not in codes()

    Agent(serf, 2, {"bind": "10.0.0.2", "retry_join": ["10.0.0.1"]}).start()
    until("the warning", lambda: "loopback-service" in codes())

    del first.settings["services"][0]["address"]
    assert first.reload().returncode == 0
    until("its end", lambda: "loopback-service" not in codes())
