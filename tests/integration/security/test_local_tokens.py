"""`serf token add` and `remove`, and the secret that commands take from /etc/serf."""

import json
import shlex
import threading
from pathlib import Path

import pytest
from harness import until

pytestmark = pytest.mark.security

AS_CI = "runuser -u nobody -- env SERF_RPC_AUTH={} serf"
PROMETHEUS = {
    "global": {"scrape_interval": "200ms"},
    "scrape_configs": [{"job_name": "serf", "authorization": {"type": "Bearer", "credentials_file": "serf.token"},
                        "static_configs": [{"targets": ["127.0.0.1:7374"]}]}],
}
# It answers the handshake, and prints whatever follows.
IMPOSTOR = r"""
import socket, sys
server = socket.create_server(("127.0.0.1", 7373)) if sys.argv[1] == "port" else socket.create_server(sys.argv[1], family=socket.AF_UNIX)
print("listening", flush=True)
while True:
    with server.accept()[0] as client:
        if request := client.recv(4096):
            client.sendall(b"\x82\xa5Error\xa0\xa3Seq" + request[request.index(b"Seq") + 3:][:1])
            print(client.recv(4096), flush=True)
"""


@pytest.fixture
def machine(fresh):
    first = fresh("web-1")
    first.follow(first.run("serf setup -new"))
    return first


def add(machine, arguments):
    return machine.run(f"serf token add {arguments} 2>/dev/null").strip()


def query(machine, expression):
    answer = machine.attempt(f"curl -s 127.0.0.1:9090/api/v1/query --data-urlencode {shlex.quote('query=' + expression)}").stdout
    return [result["value"][1] for result in json.loads(answer)["data"]["result"]] if answer.startswith("{") else []


def start_renderer(machine):
    machine.run("cat >motd.j2", '{{ kv("motd") }}')
    machine.run("serf kv put motd first")
    machine.start("serf render -to=motd motd.j2", "render")
    until("the file", Path("web-1/motd").read_text, "first")


def test_token_commands_keep_the_tags_unless_the_configuration_has_new_ones(machine):
    def tags():
        return json.loads(machine.run("serf info -format=json"))["tags"]

    machine.run("cat >/etc/serf/tags.json && serf reload", '{"tags": {"rack": "1", "spare": "yes"}}')
    machine.run("serf tags -set rack=2 -set colour=blue -delete spare")
    add(machine, "ci -value=motd")
    machine.run("serf token remove ci")
    assert tags() == {"rack": "2", "colour": "blue"}

    machine.run("cat >/etc/serf/tags.json", '{"tags": {"rack": "3"}}')
    assert "an earlier edit: tags" in machine.run("serf token add ci -value=motd")
    assert tags() == {"rack": "3"}


def test_token_comes_and_goes_without_interrupting_others(machine):
    add(machine, "prometheus -out=serf.token")
    machine.run("cat >prometheus.yml", json.dumps(PROMETHEUS))
    machine.start("prometheus --config.file=prometheus.yml --storage.tsdb.path=data", "prometheus")
    until("a scrape", lambda: query(machine, "up"), ["1"])
    start_renderer(machine)

    results, is_over = [], threading.Event()

    def keep_asking():
        while not is_over.is_set():
            results.append(machine.attempt("serf members"))

    asking = threading.Thread(target=keep_asking)
    asking.start()
    try:
        ci = AS_CI.format(add(machine, "ci -value=motd"))
        machine.run(f"{ci} kv put motd second")
        until("the file", Path("web-1/motd").read_text, "second")
        assert "lacks the right" in machine.refuse(f"{ci} kv put other x")
        assert machine.run("serf token list").splitlines()[0] == "ci: -value=motd (/etc/serf/token-ci.json)"

        machine.run("serf token remove ci")
        assert "Invalid authentication token" in machine.refuse(f"{ci} kv put motd stolen")
        machine.run("serf kv put motd third")
        until("the file", Path("web-1/motd").read_text, "third")
        scrapes = int(query(machine, "count_over_time(up[10m])")[0])
        until("more scrapes", lambda: int(query(machine, "count_over_time(up[10m])")[0]) > scrapes)
    finally:
        is_over.set()
        asking.join()

    assert results and all(result.returncode == 0 for result in results)
    assert query(machine, "min_over_time(up[10m])") == ["1"]
    assert "keeping the file" not in Path("web-1-render.log").read_text()
    assert "No problems" in machine.run("serf status")


def test_ordinary_user_can_change_nothing_and_read_no_secret(machine):
    secret = add(machine, "ci")
    for command in "members", "kv put a b", "leave", "drain on":
        assert "Authentication required" in machine.refuse(f"runuser -u nobody -- serf {command}")
    for command in "token add mine", "token remove ci", "token list":
        assert "Run this as root" in machine.refuse(f"runuser -u nobody -- serf {command}")
    assert machine.run("curl -s -o /dev/null -w '%{http_code}' -X PUT -d b 127.0.0.1:7374/v1/kv/a") == "401"

    assert machine.run("runuser -u nobody -- find /etc/serf /var/lib/serf -type f -readable 2>/dev/null; true") == ""
    exposed = machine.run("ps axww") + Path("web-1-agent.log").read_text()
    for it in secret, json.loads(machine.run("cat /etc/serf/agent.setup.json"))["rpc_auth"]:
        assert it not in exposed
    # Event handlers run as this user.
    machine.run("runuser -u serf -- serf kv put a b")
    assert "Authentication required" in machine.refuse("serf members -rpc-auth=")


def test_another_users_agent_does_not_stand_in_for_a_stopped_one(machine):
    machine.stop_agent()
    machine.run("rm -f /run/serf/rpc.sock")
    machine.start("runuser -u nobody -- serf agent -bind=127.0.0.1", "other")
    until("the other agent", lambda: machine.attempt("serf members -rpc-addr=127.0.0.1:7373").returncode, 0)

    assert "belongs to another user" in machine.refuse("serf kv put password secret")
    assert "doesn't seem to be running" in machine.refuse("serf members")

    machine.run("sed -i 's/,$//' /etc/serf/agent.setup.json")
    assert "belongs to another user" in machine.refuse("serf kv put password secret")


def test_one_secret_works_on_several_machines(machine, fresh):
    second = fresh("web-2")
    second.follow(machine.run("serf invite web-2 | ssh web-2 serf setup"))
    add(machine, "prometheus -out=serf.token")

    for _ in range(2):
        assert "serf_" not in machine.run("ssh web-2 serf token add prometheus -secret-file=- <serf.token")
    second.run(f"{AS_CI.format(Path('web-1/serf.token').read_text().strip())} members")
    assert "has the secret of another token" in machine.refuse("ssh web-2 serf token add twin -secret-file=- <serf.token")
    assert "No problems" in second.run("serf status")
    assert "one word" in second.refuse("serf token add other -secret-file=-", machine.run("serf token other"))


def test_failed_change_of_a_token_says_what_is_in_effect(machine):
    ci = AS_CI.format(add(machine, "ci"))
    before = machine.files()
    assert "already a token named 'ci'" in machine.refuse("serf token add ci -out=new.token")
    assert "Invalid token" in machine.refuse("serf token remove ../agent")
    assert "There is no token 'nosuch'" in machine.refuse("serf token remove nosuch")
    assert machine.files() == before and not Path("web-1/new.token").exists()

    machine.run("""echo '{"nosuch": 1}' >/etc/serf/typo.json""")
    assert "was not added" in machine.refuse("serf token add other")
    assert "may still accept the token 'ci'" in machine.refuse("serf token remove ci")
    machine.run(f"{ci} members; rm /etc/serf/typo.json; serf token remove ci")
    machine.refuse(f"{ci} members")

    entry = json.loads(machine.run("serf token own -format=json"))["entry"]
    machine.run("cat >/etc/serf/token-own.json", json.dumps({"tokens": [entry], "tags": {"zone": "a"}}))
    assert "your own file" in machine.refuse("serf token remove own")

    machine.stop_agent()
    assert "works once the agent is running" in machine.run("serf token add late -out=late.token")
    machine.run("serf token add other -out=other.token")
    assert "until you run `serf reload`" in machine.refuse("SERF_RPC_ADDR=127.0.0.1:7000 serf token remove other")


def test_adding_rpc_auth_locks_out_neither_root_nor_the_renderer(fresh):
    machine = fresh("web-1", has_user=False)
    machine.run("mkdir /etc/serf /run/serf; cat >/etc/serf/agent.json",
                json.dumps({"bind": "127.0.0.1", "data_dir": "/var/lib/serf", "rpc_addr": "unix:/run/serf/rpc.sock"}))
    machine.start_agent()
    start_renderer(machine)
    assert "has no 'rpc_auth'" in machine.refuse("serf token add ci")

    machine.run("""echo '{"rpc_socket_public": true}' >/etc/serf/public.json""")
    assert "set 'rpc_auth' too" in machine.refuse("serf agent -check-config -config-dir=/etc/serf")
    machine.run("rm /etc/serf/public.json")

    for secret in "a-first-long-secret", "a-second-long-secret":
        machine.run("umask 077; cat >/etc/serf/auth.json", json.dumps({"rpc_auth": secret}))
        if secret.startswith("a-first"):
            machine.run("serf members")
            assert "restart it first" in machine.refuse("serf token add ci")
        machine.run("pkill -INT --ns $$ --nslist mnt -f '^serf agent'")
        machine.agent.wait()
        machine.start_agent()
        machine.run(f"serf kv put motd {secret}")
        until("the file", Path("web-1/motd").read_text, secret)

    # The socket admits nobody new.
    assert "permission denied" in machine.refuse(f"{AS_CI.format(add(machine, 'ci'))} members")


def test_token_is_added_to_an_agent_on_a_port(fresh):
    machine = fresh("web-1")
    settings = {"bind": machine.ip, "data_dir": "/var/lib/serf", "rpc_auth": "the-secret-of-the-agent"}
    machine.run("mkdir /etc/serf; install -d -o serf /var/lib/serf; install -g serf -m 640 /dev/stdin /etc/serf/agent.json",
                json.dumps(settings))
    ci = AS_CI.format(add(machine, "ci"))
    machine.start("runuser -u serf -- serf agent -config-dir=/etc/serf", "agent")
    until("the agent", lambda: machine.attempt(f"{ci} members").returncode, 0)

    machine.run("serf token remove ci")
    assert "Invalid authentication token" in machine.refuse(f"{ci} members")


def test_socket_is_private_again_after_a_restart_in_place(machine):
    assert machine.run("stat -c %a /run/serf/rpc.sock").strip() == "666"
    machine.run("sed -i '/rpc_socket_public/s/true/false/' /etc/serf/agent.setup.json; serf restart")
    assert machine.run("stat -c %a /run/serf/rpc.sock").strip() == "600"


@pytest.mark.parametrize(("configured", "listener", "user", "gets_secret"), [
    ("unix:/run/serf/rpc.sock", "/run/serf/rpc.sock", "serf", True),
    ("unix:/run/serf/rpc.sock", "/run/serf/rpc.sock", "nobody", False),
    ("unix:/run/serf/rpc.sock", "/run/serf/other.sock", "serf", False),
    ("unix:/run/serf/rpc.sock", "port", "root", False),
    ("127.0.0.1:7373", "port", "nobody", False),
])
def test_secret_only_goes_to_the_agents_own_socket(fresh, configured, listener, user, gets_secret):
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; mkdir -m 1777 /run/serf; install -g serf -m 640 /dev/stdin /etc/serf/agent.json",
                json.dumps({"rpc_addr": configured, "rpc_auth": "the-secret-of-the-agent"}))
    machine.start(f"runuser -u {user} -- python3 -c {shlex.quote(IMPOSTOR)} {listener}", "impostor")
    log = Path("web-1-impostor.log")
    until("the impostor", lambda: "listening" in log.read_text())

    machine.refuse("serf members" + ("" if listener == "port" else f" -rpc-addr=unix:{listener}"))
    if user == "nobody":
        assert "belongs to another user" in machine.refuse("serf token add ci")
    until("a request", lambda: "Command" in log.read_text())
    assert ("the-secret-of-the-agent" in log.read_text()) == gets_secret


@pytest.mark.parametrize(("user", "gets_secret"), [("serf", True), ("nobody", False)])
def test_reload_of_the_unit_keeps_the_secret_from_another_users_port(fresh, user, gets_secret):
    machine = fresh("web-1")
    machine.run("mkdir /etc/serf; install -g serf -m 640 /dev/stdin /etc/serf/secret.json", '{"rpc_auth": "the-secret-of-the-agent"}')
    machine.start(f"runuser -u {user} -- python3 -c {shlex.quote(IMPOSTOR)} port", "impostor")
    log = Path("web-1-impostor.log")
    until("the impostor", lambda: "listening" in log.read_text())

    refusal = machine.refuse("runuser -u serf -- serf reload -config-dir=/etc/serf -pid=$$")
    assert ("belongs to another user" in refusal) != gets_secret
    # The impostor takes its clients in turn, so this one comes after the reload.
    machine.refuse("serf members -rpc-auth=last")
    until("the last request", lambda: "last" in log.read_text())
    assert ("the-secret-of-the-agent" in log.read_text()) == gets_secret
