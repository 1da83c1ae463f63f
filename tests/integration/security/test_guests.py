"""What other users and other hosts may do on an agent without `rpc_auth`."""

import json
import signal
from dataclasses import replace
from pathlib import Path

import pytest
from harness import HASHICORP, TIMEOUT, until, write
from scripts import ROOT
from testbed.cases import expect
from testbed.defaults import Client, boot_with_key, install
from testbed.machine import Machine
from testbed.network import nft

pytestmark = pytest.mark.security

WEB = {"name": "web", "port": 80, "checks": [{"run": "true"}], "deploy": {"run": "echo $SERF_DEPLOY_VERSION >version", "drain_time": "0s"}}
EVERYWHERE = {"rpc_addr": "0.0.0.0:7373", "http_addr": "0.0.0.0:7374", "consul_addr": "0.0.0.0:8500"}
MINIMUM_KEY = "_serf_service/minimum/web"
VERSION_KEY = "_serf_service/version/web"

# {peer} is the name of a second member.
OF_HASHICORP = ["members", "info", "event ping", "query -timeout=200ms ping", "tags -set rack=1", "tags -delete rack", "rtt n1 n1",
                "join {peer.ip}", "force-leave nobody-by-this-name"]
DISCOVERY = ["services", "services list web", "checks", "history", "inventory", "kv status"]
OF_LOCAL_USERS = ["kv get db/password", "kv list", "kv export db/", "kv history db/password", "render -dry secret.j2",
                  "services register -name=jobs -port=9000 -ttl=1m", "services pass jobs", "services fail jobs", "services deregister jobs"]
OF_ROOT = ["kv put db/password stolen", "kv delete db/password", "kv delete -prefix db/", "kv import values.json", "kv revert db/password",
           "kv revert -prefix db/", "kv forget", "deploy -healthy-time=0s web v2", "deploy -rollback -force web v0",
           "services minimum web 2", "keys -list", "keys -rotate", "drain -node={peer} on", "reload", "restart", f"kv get {VERSION_KEY}"]


def start(cluster, **settings):
    """An agent with a value, a version, a minimum and two named templates."""
    install(cluster.program)
    write("secret.j2", '{{ kv("db/password") }}')
    write("list.j2", '{{ services("web") | length }}')
    write("values.json", json.dumps({"values": [{"key": "db/password", "value": "stolen"}]}))
    templates = [{"name": name, "from": f"../{name}.j2"} for name in ("secret", "list")]

    agent = boot_with_key(cluster, data_dir="data", services=[WEB], templates=templates, **settings)
    expect([agent], Machine.dns, {agent.ip})
    for command in "kv put db/password first", "kv put db/password hunter2", "deploy -healthy-time=0s web v1", "services minimum web 1":
        agent.command(command)
    return agent


def wrong_results(client, allowed, refused, step, **names):
    """The output of each command that is not allowed or refused as it should be."""
    results = {command: client.attempt(f"serf {command.format(**names)}") for command in allowed + refused}
    wrong = [command for command in allowed if results[command].returncode]
    wrong += [command for command in refused if not results[command].returncode or step not in " ".join(results[command].stdout.split())]
    return {command: results[command].stdout for command in wrong}


def wrong_statuses(send, wanted):
    answers = {request: send(*request.split(" ", 2)) for request in wanted}
    return {request: answer for request, answer in answers.items() if answer.status != wanted[request]}


def assert_unchanged(agent):
    assert agent.command("kv get db/password").strip() == "hunter2"
    assert agent.command(f"kv get {MINIMUM_KEY}").strip() == "1"
    assert agent.read("version") == "v1\n"


def test_other_user_reads_and_registers_but_changes_no_value_or_version(cluster):
    agent = start(cluster)
    peer = boot_with_key(cluster, agent)
    nobody = Client(agent.host, "nobody")

    wrong = wrong_results(nobody, OF_HASHICORP + DISCOVERY + OF_LOCAL_USERS + ["status", "once -dry job"], OF_ROOT, "use sudo", peer=peer)
    wrong |= wrong_statuses(nobody.http, {
        "GET /v1/kv/db/password": 200, "GET /v1/kv": 200, "GET /v1/render/secret": 200, "GET /v1/kv-history?key=db/password": 200,
        'PUT /v1/local/services/jobs {"name": "jobs", "port": 1, "checks": [{"ttl": "1m"}]}': 200, "PUT /v1/local/services/jobs/pass": 204,
        "DELETE /v1/local/services/jobs": 200, 'POST /v1/events {"name": "ping"}': 204,
        "PUT /v1/kv/db/password stolen": 403, "DELETE /v1/kv/db/password": 403, f"PUT /v1/kv/{MINIMUM_KEY} 0": 403,
        'POST /v1/kv-revert {"key": "db/password", "version": 1}': 403, f"PUT /v1/members/{peer}/drain": 403,
    })
    wrong |= wrong_statuses(nobody.consul, {
        "PUT /v1/kv/flag on": 200, "GET /v1/kv/flag": 200, "DELETE /v1/kv/flag": 200, "GET /v1/health/service/web": 200,
        'PUT /v1/agent/service/register {"Name": "jobs", "Port": 1}': 200, "PUT /v1/agent/service/deregister/jobs": 200,
    })
    assert not wrong, json.dumps(wrong, indent=1)
    assert_unchanged(agent)
    assert "lacks the versions and minimums of services" in nobody.refuse("serf kv export")
    assert json.loads(nobody.http("GET", "/v1/rights").body)["token"]["name"] == "guest"

    for command in OF_HASHICORP:
        nobody.run(f"{HASHICORP} {command.format(peer=peer)}")
    refusal = nobody.refuse(f"{HASHICORP} keys -list")
    assert "use sudo" in refusal and cluster.key not in refusal
    for program in "serf", HASHICORP:
        assert cluster.key not in nobody.refuse(f"{program} query -timeout=200ms _serf_list-keys")
    log = nobody.follow("monitor", f"{HASHICORP} monitor")
    until("the log", lambda: "[INFO]" in log.read_text())

    root = Client(agent.host)
    assert cluster.key in root.run(f"{HASHICORP} keys -list")
    root.run("serf kv put db/password changed && serf deploy -healthy-time=0s -allow-outage web v2")
    assert root.http("PUT", "/v1/kv/db/password", "again").status == 200

    nobody.run(f"{HASHICORP} leave")
    assert agent.process.wait(TIMEOUT) == 0


def test_other_host_keeps_discovery_and_sees_no_values(cluster):
    agent = start(cluster, **EVERYWHERE)
    peer = boot_with_key(cluster, agent)
    remote = Client(peer.host, address=agent.ip)

    wrong = wrong_results(remote, OF_HASHICORP + DISCOVERY + ["render -dry list.j2"], OF_LOCAL_USERS + OF_ROOT, "open_network", peer=peer)
    public = ["/metrics", "/readyz", "/v1/members", "/v1/services/web", "/v1/sd/prometheus", "/v1/sd/traefik", "/v1/render/list",
              "/v1/history", "/v1/problems", "/v1/summary", "/v1/info"]
    private = ["/v1/kv", "/v1/kv/db/password", "/v1/kv-history?key=db/password", "/v1/kv-changes", "/v1/render/secret"]
    wrong |= wrong_statuses(remote.http, {f"GET {path}": 200 for path in public} | {f"GET {path}": 403 for path in private})
    wrong |= wrong_statuses(remote.consul, {"GET /v1/kv/db/password": 200, "GET /v1/health/service/web": 200})
    assert not wrong, json.dumps(wrong, indent=1)
    assert_unchanged(agent)

    for text in remote.run("serf history"), *(remote.http("GET", path).body for path in public):
        assert "hunter2" not in text and "db/password" not in text, text
    for command in OF_HASHICORP:
        remote.run(f"{HASHICORP} {command.format(peer=peer)}")
    for command in "keys -list", "query -timeout=200ms _serf_list-keys":
        assert cluster.key not in remote.refuse(f"{HASHICORP} {command}")

    # Root on the machine itself may use the same address.
    Client(agent.host, address=agent.ip).run("serf kv put motd hello")

    agent.restart(open_network=True)
    until("the values", agent.is_confirmed)
    remote.run("serf kv put db/password changed && serf services minimum web 0")
    assert remote.http("GET", "/v1/render/secret") == (200, "changed")
    assert "use sudo" in Client(agent.host, "nobody").refuse("serf kv put db/password stolen")


def test_log_shows_another_host_no_value_and_no_output(cluster):
    install(cluster.program)
    write("broken.j2", '{{ kv("db/password") }}')
    check = {"name": "leaky", "run": "printf hunter%s 2-of-a-check; exit 2"}
    settings = {"templates": [{"from": "../broken.j2", "to": "out"}], "event_handlers": ["kv:db/=cat"], "checks": [check]}
    agent = boot_with_key(cluster, data_dir="data", **EVERYWHERE, **settings)
    local = Client(agent.host, "nobody").follow("local", f"{HASHICORP} monitor -log-level=debug")
    remote = Client(cluster.network.add_host(), address=agent.ip).follow("remote", f"{HASHICORP} monitor -log-level=debug")
    for log in local, remote:
        until(f"the start of {log}", lambda log=log: "[INFO]" in log.read_text())

    Client(agent.host).run("echo hunter2-of-a-template | serf kv put db/password -")
    for words in "hunter2-of-a-check", "hunter2-of-a-template", "Event 'kv' script output":
        until(f"{words} in the log", lambda words=words: words in local.read_text())
    agent.command("kv put hunter2/key value")
    agent.command("kv delete -prefix hunter2/")
    until("the key in the log", lambda: "key=hunter2/key" in local.read_text())
    agent.command("event last")

    until("the end of the log", lambda: "user-event: last" in remote.read_text())
    assert "hunter2" not in remote.read_text()
    assert "prefix=db/" in local.read_text() and "prefix=db/" not in remote.read_text()


def test_check_that_another_user_registers_only_has_that_users_rights(cluster):
    agent = start(cluster)
    nobody = Client(agent.host, "nobody")
    requests = {"read": ("GET", "db/password"), "peek": ("GET", VERSION_KEY), "write": ("PUT", MINIMUM_KEY)}
    for name, (method, key) in requests.items():
        check = {"Name": name, "Interval": "1s", "Method": method, "HTTP": f"http://127.0.0.1:7374/v1/kv/{key}", "Body": "0"}
        assert nobody.consul("PUT", "/v1/agent/check/register", json.dumps(check)).status == 200

    def results():
        checks = json.loads(nobody.consul("GET", "/v1/agent/checks").body)
        return [(checks[name]["Status"], "403" in checks[name]["Output"]) for name in requests]

    until("the checks", results, [("passing", False), ("critical", True), ("critical", True)])
    assert_unchanged(agent)


def test_client_of_a_proxy_that_says_so_is_another_host(cluster):
    agent = start(cluster)
    root = Client(agent.host)

    def status(header, request):
        return root.run(f"curl -s -o /dev/null -w '%{{http_code}}' -H '{header}' {request}")

    for header in "X-Forwarded-For: 10.0.0.9", "X-Real-IP: 10.0.0.9", "Forwarded: for=10.0.0.9", "Via: 1.1 proxy":
        assert status(header, "127.0.0.1:7374/v1/services/web") == "200", header
        assert status(header, "127.0.0.1:7374/v1/kv/db/password") == "403", header
        assert status(header, "-X PUT -d stolen 127.0.0.1:7374/v1/kv/db/password") == "403", header
    assert status("X-Request-ID: 1", "127.0.0.1:7374/v1/kv/db/password") == "200"
    assert_unchanged(agent)


def test_versions_and_minimums_are_hidden_from_guests_and_from_consuls_api(cluster):
    agent = start(cluster)
    root, nobody = Client(agent.host), Client(agent.host, "nobody")
    write("all.j2", '{{ kv_list("") | tojson }}')
    write("one.j2", f'{{{{ kv("{VERSION_KEY}", default="") }}}}')

    streams = ["serf kv watch", "curl -sN 127.0.0.1:7374/v1/kv-changes"]
    logs = {(client.user, command): client.follow(f"{client.user}-{command[:4]}", command) for client in (root, nobody) for command in streams}
    for log in logs.values():
        until(f"the start of {log}", lambda log=log: "db/password" in log.read_text())
    root.run("serf services minimum web 2 && serf kv put last one")
    for (user, command), log in logs.items():
        until(f"the end of {log}", lambda log=log: "last" in log.read_text())
        assert ("_serf_service" in log.read_text()) == (user == "root"), f"{user}: {command}: {log.read_text()}"

    # The words in each answer that only root may get.
    reads = {"serf kv list": "_serf_service", "serf kv list _serf": "_serf_service", "serf kv export": "_serf_service",
             "serf render -dry all.j2": "_serf_service", "serf render -dry one.j2": "v1", f"serf kv get {VERSION_KEY}": "v1",
             f"serf kv history {VERSION_KEY}": "v1", "curl -s 127.0.0.1:7374/v1/kv": "_serf_service",
             f"curl -s 127.0.0.1:7374/v1/kv/{VERSION_KEY}": '"v1"', f"curl -s 127.0.0.1:7374/v1/kv/%5F{VERSION_KEY[1:]}": '"v1"',
             f"curl -s 127.0.0.1:7374/v1/kv-history?key={VERSION_KEY}": "v1"}
    for command, words in reads.items():
        assert words in root.run(command), command
        assert words not in nobody.attempt(command).stdout, command

    for client in root, nobody:
        for path in "?recurse", "?keys", "?keys&separator=/", "_serf?recurse", "_serf_service?keys":
            assert "_serf_service" not in client.consul("GET", f"/v1/kv/{path}").body, path
        for method, path in ("GET", VERSION_KEY), ("GET", "_serf_service/?recurse"), ("DELETE", MINIMUM_KEY):
            assert client.consul(method, f"/v1/kv/{path}").status == 403

    # A key that only begins alike is an ordinary one.
    assert nobody.consul("PUT", "/v1/kv/_serf_services", "mine") == (200, "true")
    assert nobody.run("serf kv get _serf_services").strip() == "mine"

    for path in "_serf?recurse", "?recurse":
        nobody.consul("DELETE", f"/v1/kv/{path}")
    assert {line.split("=")[0] for line in agent.values()} >= {MINIMUM_KEY, VERSION_KEY}


def test_history_names_no_key_of_a_deploy_to_another_user(cluster):
    agent = start(cluster)
    until("the history", lambda: MINIMUM_KEY in agent.command("history"))

    nobody = Client(agent.host, "nobody")
    for history in nobody.run("serf history"), nobody.http("GET", "/v1/history").body:
        assert "db/password" in history and "_serf_service" not in history, history


@pytest.mark.consul
def test_restore_through_consuls_api_lowers_no_minimum(cluster):
    consul = ROOT / "target/consul/bin/consul"
    if not consul.exists():
        pytest.skip("consul is not installed; run .ci/install")
    agent = start(cluster)
    root = Client(agent.host)

    backup = json.loads(root.run(f"{consul} kv export"))
    assert [entry["key"] for entry in backup] == ["db/password"]
    # The backups of earlier releases have the minimum, here 1, before the other keys.
    write("backup.json", json.dumps([{"key": MINIMUM_KEY, "flags": 0, "value": "MQ=="}, *backup]))
    root.run("serf services minimum web 3 && serf kv put db/password changed")

    root.run(f"{consul} kv import @backup.json")
    assert {"db/password=hunter2", f"{MINIMUM_KEY}=3"} <= agent.values()


def test_user_of_the_agent_has_all_rights_and_its_helpers_keep_theirs(cluster):
    install(cluster.program)
    as_nobody = "setpriv --reuid=nobody --regid=nogroup --clear-groups /usr/local/sbin/serf"
    handler = f"{as_nobody} tags -set seen=$({as_nobody} kv get motd) && {as_nobody} event handled"
    agent = boot_with_key(cluster, write_disks=0, event_handlers=[f"user:ping={handler}"])
    agent.command("kv put motd hello")
    agent.command("event ping")
    until("the handler", lambda: agent.members()[0]["tags"].get("seen"), "hello")
    agent.stop()

    owner, sidecar = Client(agent.host, "daemon"), Client(agent.host, "nobody")
    write("daemon.json", json.dumps({"bind": "127.0.0.1", "write_disks": 0, "http_addr": ":"}))
    owner.follow("daemon", "serf agent -config-file=daemon.json")
    until("the write", lambda: owner.attempt("serf kv put motd first").returncode, 0)
    assert "use sudo" in sidecar.refuse("serf kv put motd stolen")

    Path("out").mkdir()
    Path("out").chmod(0o777)
    write("motd.j2", '{{ kv("motd") }}')
    sidecar.follow("sidecar", "serf render -to=out/motd motd.j2")
    until("the file", Path("out/motd").read_text, "first")
    Client(agent.host).run("serf kv put motd second")
    until("the file", Path("out/motd").read_text, "second")
    assert "ran" in sidecar.run("serf once job -- echo ran")


@pytest.mark.parametrize("listener, addresses", [
    ("[::]", ["[::1]", "127.0.0.1", "[::ffff:127.0.0.1]", "[fd00::1]"]),
    ("0.0.0.0", ["127.0.0.2", "[::ffff:127.0.0.1]"]),
    ("[::ffff:127.0.0.1]", ["127.0.0.1"]),
])
def test_users_are_told_apart_in_each_address_family(cluster, listener, addresses):
    install(cluster.program)
    agent = boot_with_key(cluster, data_dir="data", services=[WEB], rpc_addr=f"{listener}:7373", http_addr=f"{listener}:7374")
    agent.host.add_address("fd00::1")

    for address in addresses:
        root, nobody = Client(agent.host, "root", address), Client(agent.host, "nobody", address)
        root.run("serf kv put k v && serf services minimum web 1")
        assert "use sudo" in nobody.refuse("serf kv put k stolen"), address
        assert [client.http("GET", f"/v1/kv/{key}").status for client in (root, nobody) for key in ("k", MINIMUM_KEY)] == [200, 200, 200, 403]

    if listener == "[::]":
        other = cluster.network.add_host()
        other.add_address("fd00::2")
        for address in "[fd00::1]", agent.ip:
            remote = Client(other, "root", address)
            until("the route", lambda remote=remote: remote.attempt("serf members").returncode, 0)
            assert "another host" in remote.refuse("serf kv get k")
            assert remote.http("GET", "/v1/kv/k").status == 403


def test_client_of_a_published_port_is_another_host(cluster):
    agent = start(cluster)
    with agent.host.inside():
        Path("/proc/sys/net/ipv4/conf/all/route_localnet").write_text("1")
        nft("""table ip published {
            chain ports { type nat hook prerouting priority dstnat; tcp dport { 7373, 7374 } dnat to 127.0.0.1; }
        }""")
    remote = Client(cluster.network.add_host(), address=agent.ip)

    assert not wrong_results(remote, ["members", "services"], ["kv get db/password", "kv put k v", "keys -list"], "another host")
    assert not wrong_statuses(remote.http, {
        "GET /v1/services/web": 200, "GET /v1/kv/db/password": 403, "PUT /v1/kv/db/password stolen": 403,
        'PUT /v1/local/services/db {"name": "db", "port": 1}': 403,
    })
    assert Client(agent.host).http("PUT", "/v1/kv/k", "v").status == 200


def test_client_that_has_hung_up_is_not_taken_for_root(cluster):
    def send(user, ending):
        request = f"PUT /v1/kv/{user} HTTP/1.0\\r\\nContent-Length: 1\\r\\n\\r\\nv"
        program = f"import socket; s = socket.create_connection(('127.0.0.1', 7374)); s.sendall(b'{request}'); print('sent'); {ending}"
        process = Client(agent.host, user).launch(f'python3 -uc "{program}"')
        assert process.stdout.readline() == "sent\n"
        return process

    agent = boot_with_key(cluster, data_dir="data")
    agent.send(signal.SIGSTOP)
    send("nobody", "s.close()").wait(TIMEOUT)
    waiting = send("root", "print(s.recv(100))")
    agent.send(signal.SIGCONT)

    assert " 200 " in waiting.communicate(timeout=TIMEOUT)[0]
    assert agent.values() == {"root=v"}


def test_tokens_give_other_users_and_hosts_their_rights_back(cluster):
    agent = start(cluster, **EVERYWHERE)
    guests = [Client(agent.host, "nobody"), Client(cluster.network.add_host(), address=agent.ip)]
    for guest in guests:
        refusal = " ".join(guest.refuse("serf kv put db/password new").split())
        assert "set 'rpc_auth'" in refusal and "`serf token add`" in refusal, refusal

    agent.stop()
    agent.settings["rpc_auth"] = "the-secret-of-rpc-auth"
    agent.write_config()
    root = Client(agent.host, token="the-secret-of-rpc-auth")
    root.follow("with-tokens", f"cd {agent} && mkdir conf && mv agent.json conf && serf agent -config-dir=conf")
    until("the agent", lambda: root.attempt("serf kv get db/password").returncode, 0)
    root.run(f"serf token add ci -config-dir={agent}/conf -out=ci.token -value='db/*' -deploy=web")

    for number, guest in enumerate(guests, 2):
        assert guest.attempt("serf kv get db/password").returncode == 1
        holder = replace(guest, token=Path("ci.token").read_text().strip())
        holder.run(f"serf kv put db/password new && serf deploy -healthy-time=0s -allow-outage web v{number}")
        assert agent.read("version") == f"v{number}\n"
        assert holder.http("PUT", "/v1/kv/db/password", "newer").status == 200

        assert "Permission denied" in holder.refuse(f"serf kv get {VERSION_KEY}")
        replace(guest, token=root.token).run(f"serf kv get {VERSION_KEY} && serf keys -list")
