"""The token right `drain`, `serf token add -extend`, `GET /v1/rights`, and the command that each refusal names."""

import json
import re
import shlex
from pathlib import Path
from urllib.parse import quote

import pytest
from harness import until

pytestmark = pytest.mark.security

SETTINGS = {
    "consul_addr": "127.0.0.1:8500",
    "services": [{"name": "web", "port": 80, "deploy": {"run": "true"}}, {"name": "jobs", "port": 81, "checks": [{"ttl": "1h"}]}],
}
PORTS = {"http": 7374, "consul": 8500}
GRANT = re.compile(r"to grant it, run `(serf .+)` (as root on the agent's machine|on an admin machine)")


class Client:
    """Sends requests with one secret. A request is `serf ARGUMENTS`, or `http` or `consul` with a method, a path and a body."""

    def __init__(self, machine, secret):
        self.machine, self.secret = machine, secret

    def attempt(self, request):
        """Returns whether the request has succeeded, and the output or the error."""
        entrance, rest = request.split(" ", 1)
        if entrance == "serf":
            result = self.machine.attempt(f"runuser -u nobody -- env SERF_RPC_AUTH={shlex.quote(self.secret)} {request}")
            return result.returncode == 0, result.stdout

        method, path, *body = rest.split(" ", 2)
        curl = ["curl", "-sg", "--fail-with-body", "-X", method, "-H", f"Authorization: Bearer {self.secret}",
                "-H", "Content-Type: application/json", f"127.0.0.1:{PORTS[entrance]}/v1/{path}"]
        result = self.machine.attempt(shlex.join([*curl, *(["--data-raw", *body] if body else [])]))
        if result.returncode and result.stdout.startswith('{"error"'):
            return False, json.loads(result.stdout)["error"]
        return result.returncode == 0, result.stdout

    def run(self, request):
        has_succeeded, text = self.attempt(request)
        assert has_succeeded, f"{request}: {text}"
        return text

    def refuse(self, request):
        has_succeeded, text = self.attempt(request)
        assert not has_succeeded and "Permission denied" in text, f"{request}: {text}"
        return text

    def rights(self):
        return json.loads(self.run("http GET rights"))


def start(machine, instructions):
    machine.run("cat >/etc/serf/test.json", json.dumps(SETTINGS))
    machine.follow(instructions)
    machine.run("serf services pass jobs")
    return machine


@pytest.fixture
def admin(fresh):
    machine = fresh("ops-1")
    return start(machine, machine.run("serf setup -new"))


@pytest.fixture
def member(admin, fresh):
    """It has the role `default`, which allows all services and nothing else."""
    machine = start(fresh("web-1"), admin.run("serf invite web-1 | ssh web-1 serf setup"))
    for observer in admin, machine:
        until(f"the instances at {observer.name}", lambda it=observer: len(instances(it, "web")), 2)
    return machine


def add_token(machine, arguments):
    return Client(machine, machine.run(f"serf token add {arguments} 2>/dev/null").strip())


def root(machine):
    return Client(machine, json.loads(machine.run("cat /etc/serf/agent.setup.json"))["rpc_auth"])


def instances(machine, service):
    return {it["node"]: it for it in json.loads(root(machine).run(f"http GET services/{service}"))}


def state(machine):
    """The status and the weight of the machine's two services."""
    own = [instances(machine, service)[machine.name] for service in ("web", "jobs")]
    return " ".join(f"{it['status']}:{it['weight']}" for it in own)


def tags(machine):
    return json.loads(root(machine).run("http GET local/tags"))


def log(machine):
    return Path(f"{machine.name}-agent.log").read_text()


IN_ROTATION = "passing:1 passing:1"
# A request, the state that it leads to, and the request that undoes it.
OWN_DRAINS = [
    ("serf drain on", "drained:1 drained:1", "serf drain off"),
    ("serf drain -reason=disk", "drained:1 drained:1", "serf drain off"),
    ("serf drain -service=web on", "drained:1 passing:1", "serf drain -service=web off"),
    ("serf services weight web 5", "passing:5 passing:1", "serf services weight web reset"),
    ("http PUT local/drain", "drained:1 drained:1", "http DELETE local/drain"),
    ("http PUT local/services/web/drain", "drained:1 passing:1", "http DELETE local/services/web/drain"),
    ("consul PUT agent/maintenance?enable=true&reason=disk", "drained:1 drained:1", "consul PUT agent/maintenance?enable=false"),
    ("consul PUT agent/service/maintenance/web?enable=true", "drained:1 passing:1",
     "consul PUT agent/service/maintenance/web?enable=false"),
]


def drains_of(node):
    path = f"members/{node}"
    return [
        (f"serf drain -node={node} on", "drained:1 drained:1", f"serf drain -node={node} off"),
        (f"serf drain -node={node} -service=web on", "drained:1 passing:1", f"serf drain -node={node} -service=web off"),
        (f"serf services weight -node={node} web 5", "passing:5 passing:1", f"serf services weight -node={node} web reset"),
        (f"http PUT {path}/drain?reason=disk", "drained:1 drained:1", f"http DELETE {path}/drain"),
        (f"http PUT {path}/drain?service=web", "drained:1 passing:1", f"http DELETE {path}/drain?service=web"),
        (f"http PUT {path}/weight?service=web&weight=5", "passing:5 passing:1", f"http DELETE {path}/weight?service=web"),
    ]


def drain_and_return(client, target, drains):
    for request, drained, undo in drains:
        for step, wanted in (request, drained), (undo, IN_ROTATION):
            client.run(step)
            until(step, lambda: state(target), wanted)


# The right `drain`


def test_token_drains_and_weights_its_own_member(admin):
    drain_and_return(add_token(admin, "alice -drain=ops-1"), admin, OWN_DRAINS + drains_of("ops-1"))


def test_token_drains_and_weights_another_member(admin, member):
    drain_and_return(add_token(admin, "alice '-drain=web-*'"), member, drains_of("web-1"))


def test_pattern_covers_no_other_member(admin, member):
    # A pattern is compared with the whole name of a member, and never with that of a service.
    alice = add_token(admin, "alice -drain=web -drain=ops -drain=WEB-1 '-drain=web-10*'")
    for request, _, undo in OWN_DRAINS + drains_of("ops-1") + drains_of("web-1"):
        for step in request, undo:
            assert "the token 'alice'" in alice.refuse(step)

    bob, carol = add_token(admin, "bob -drain=web-1"), add_token(admin, "carol -drain=ops-1")
    for client, drains in (bob, OWN_DRAINS + drains_of("ops-1")), (carol, drains_of("web-1")):
        for request, _, _ in drains:
            client.refuse(request)
    assert [state(admin), state(member)] == [IN_ROTATION] * 2


def test_token_needs_the_role_only_for_another_member(admin, member):
    alice = add_token(member, "alice '-drain=*'")
    drain_and_return(alice, member, drains_of("web-1"))

    for request, _, _ in drains_of("ops-1"):
        assert "the role 'default' lacks the right 'maintain' for 'ops-1'" in alice.refuse(request)
    assert state(admin) == IN_ROTATION


def test_right_to_drain_allows_nothing_else(admin, member):
    alice = add_token(admin, "alice '-drain=*'")
    admin.run("serf tags -set rack=7; serf services register -name=api -port=82")
    for request in [
        "serf tags -set role=db", "serf tags -set drained=true -set role=db", "serf tags -set drained=true -delete rack",
        "serf tags -delete drained -delete rack", "serf tags -delete drained -set role=db", "serf tags -set drained=true,role=db",
        'http PATCH local/tags {"drained": "true", "role": "db"}', 'http PATCH local/tags {"drained": null, "rack": null}',
        'http PATCH local/tags {"drained": "true,role=db"}',
        "serf restart", "serf restart -node=web-1", "serf reload", "serf reload -node=web-1", "consul PUT agent/reload",
        "serf leave", "serf force-leave web-1", "http DELETE members/web-1",
        "serf services register -name=new -port=83", 'http PUT local/services/new {"name": "new", "port": 83}',
        'consul PUT agent/service/register {"Name": "new", "Port": 83}',
        "serf services deregister api", "http DELETE local/services/api", "consul PUT agent/service/deregister/api",
        "serf services fail jobs", "serf services pass jobs", "http PUT local/services/jobs/fail",
        "consul PUT agent/check/fail/service:jobs",
        "serf services minimum web 2", "serf deploy web v2", "serf event deploy", "serf kv put a b", "serf kv get a", "serf keys -list",
    ]:
        alice.refuse(request)

    assert tags(admin) == {"rack": "7"}
    assert [state(admin), state(member)] == [IN_ROTATION] * 2
    assert set(instances(admin, "api")) == {"ops-1"}


def test_log_names_the_token_of_each_drain_and_weight(admin, member):
    alice = add_token(admin, "alice '-drain=*'")
    for request, _, undo in OWN_DRAINS + drains_of("web-1"):
        for step in request, undo:
            start = len(log(admin))
            alice.run(step)
            until(f"the log line of `{step}`", lambda start=start: "token=alice" in log(admin)[start:])
    assert alice.secret not in log(admin)


# `serf token add -extend`


def test_extended_token_keeps_its_secret_and_its_rights(admin):
    alice = add_token(admin, "alice '-value=app/*'")
    alice.refuse("serf drain on")
    mode = admin.run("stat -c '%U:%G %a' /etc/serf/token-alice.json")

    for _ in range(2):
        assert "serf_" not in admin.run("serf token add alice -extend -drain=ops-1 -value=motd")
    assert alice.rights()["token"]["rights"] == {"value": ["app/*", "motd"], "drain": ["ops-1"]}
    assert admin.run("stat -c '%U:%G %a' /etc/serf/token-alice.json") == mode
    assert "-drain=ops-1" in admin.run("serf token list")

    admin.run("serf restart")
    for request in "serf drain on", "serf kv put app/a 1", "serf kv put motd 1":
        alice.run(request)


def test_failed_extension_changes_nothing(admin):
    alice = add_token(admin, "alice -event=deploy")
    entry = json.loads(admin.run("serf token own -format=json"))["entry"]
    admin.run("cat >/etc/serf/token-own.json", json.dumps({"tokens": [entry], "tags": {"zone": "a"}}))
    admin.run("echo serf_another-long-secret-0123456789 >other.token")
    before = admin.files()

    for arguments in ["nosuch -drain=ops-1", "../agent -drain=ops-1", "own -drain=ops-1", "alice", "alice '-drain=a*b'", "alice -drain=",
                      "alice -drain=ops-1 -out=new.token", "alice -drain=ops-1 -secret-file=other.token"]:
        admin.refuse(f"serf token add -extend {arguments}")
    assert "Run this as root" in admin.refuse("runuser -u nobody -- serf token add alice -extend -drain=ops-1")
    assert admin.files() == before and not Path("ops-1/new.token").exists()

    # The agent rejects the reload, so the right must not appear at the next one.
    stored = admin.run("cat /etc/serf/token-alice.json")
    admin.run("""echo '{"nosuch": 1}' >/etc/serf/typo.json""")
    admin.refuse("serf token add alice -extend -drain=ops-1")
    admin.run("rm /etc/serf/typo.json; serf reload")
    assert admin.run("cat /etc/serf/token-alice.json") == stored
    assert alice.rights()["token"]["rights"] == {"event": ["deploy"]}


# `GET /v1/rights`


def test_rights_are_those_of_the_token_and_of_the_role(admin, member):
    default = {"name": "default", "rights": {"service": ["*"]}}
    assert root(admin).rights() == {"token": None, "role": None}
    assert root(member).rights() == {"token": None, "role": default}
    assert add_token(admin, "reader").rights() == {"token": {"name": "reader", "rights": {}}, "role": None}

    names = ["service", "event", "query", "deploy", "value", "read_value", "drain"]
    alice = add_token(member, "alice " + " ".join(f"-{name.replace('_', '-')}={name}-1" for name in names))
    assert alice.rights() == {"token": {"name": "alice", "rights": {name: [f"{name}-1"] for name in names}}, "role": default}

    added = {name: [f"{name}=1"] for name in ["tag", "value", "event", "query", "maintain", "deploy"]}
    admin.run("serf trust role default -add " + " ".join(f"-{name}={pattern}" for name, [pattern] in added.items()))
    until("the new role", lambda: alice.rights()["role"]["rights"], default["rights"] | added)


def test_rights_need_a_token_and_the_error_says_how_to_get_one(admin):
    for secret in "", "wrong":
        has_succeeded, text = Client(admin, secret).attempt("http GET rights")
        assert not has_succeeded and "serf token add" in text, text


def test_role_limits_nothing_in_audit_mode(member):
    member.run("""echo '{"trust_audit": true}' >/etc/serf/audit.json; serf restart""")
    assert root(member).rights() == {"token": None, "role": None}


# The command in a refusal


def follow(refusal, machine, admin, **placeholders):
    """Runs the command of a refusal word for word, in the place that it names. It needs Bash for `$'...'`."""
    found = GRANT.search(refusal)
    assert found, f"no command in: {refusal}"

    command = found[1]
    for placeholder, value in placeholders.items():
        command = command.replace(placeholder, shlex.quote(value))
    (admin if "admin" in found[2] else machine).run("bash", command)


def granted(client, holder):
    return {(right, pattern) for right, patterns in client.rights()[holder]["rights"].items() for pattern in patterns}


# A request, with the right and the pattern that it needs. Each pattern is new, because a role keeps its rights.
SHARED_REQUESTS = [
    ("serf event deploy", "event", "deploy"),
    ('http POST events {"name": "purge"}', "event", "purge"),
    ("serf query -timeout=100ms uptime", "query", "uptime"),
    ('http POST queries {"name": "load", "timeout": 0.1}', "query", "load"),
    ("serf kv put app/a 1", "value", "app/a"),
    ("serf kv delete app/b", "value", "app/b"),
    ("http PUT kv/app/c 1", "value", "app/c"),
    ("http DELETE kv/app/d", "value", "app/d"),
    ("consul PUT kv/app/e 1", "value", "app/e"),
    ("serf kv delete -prefix old/", "value", "old/*"),
    ("consul DELETE kv/older/?recurse", "value", "older/*"),
    ("serf services register -name=api -port=82", "service", "api"),
    ('http PUT local/services/shop-1 {"name": "shop", "port": 83}', "service", "shop"),
    ('consul PUT agent/service/register {"ID": "mail-1", "Name": "mail", "Port": 84}', "service", "mail"),
    ("serf deploy -healthy-time=100ms -allow-outage web v2", "deploy", "web"),
    ("serf services minimum jobs 1", "deploy", "jobs"),
]
TOKEN_REQUESTS = [
    ("serf kv get motd", "read_value", "motd"),
    ("http GET kv/motd", "read_value", "motd"),
    ("consul GET kv/motd", "read_value", "motd"),
    ("serf kv list mo", "read_value", "mo*"),
    ("http GET kv?prefix=mo", "read_value", "mo*"),
    ("consul GET kv/mo?recurse", "read_value", "mo*"),
    ("serf services pass jobs", "service", "jobs"),
    ("http PUT local/services/jobs/pass", "service", "jobs"),
    ("consul PUT agent/check/pass/service:jobs", "service", "jobs"),
]
ROLE_REQUESTS = [
    ("serf tags -set rack=7", "tag", "rack=7"),
    ('http PATCH local/tags {"disk": "ssd"}', "tag", "disk=ssd"),
]


@pytest.mark.parametrize("entrance", ["serf", "http", "consul"])
@pytest.mark.parametrize("others", ["", "other"], ids=["without-rights", "with-other-patterns"])
def test_command_of_a_tokens_refusal_grants_exactly_that_request(admin, entrance, others):
    admin.run("serf kv put motd hello")
    # The routes of HTTP refuse a token without any pattern before they have read the name.
    knows_name = others or entrance == "serf"

    for number, (request, right, pattern) in enumerate(SHARED_REQUESTS + TOKEN_REQUESTS):
        if request.startswith(entrance):
            client = add_token(admin, f"t{number} " + (others and f"-{right.replace('_', '-')}={others}"))
            follow(client.refuse(request), admin, admin, **({} if knows_name else {"PATTERN": pattern}))

            client.run(request)
            assert granted(client, "token") == {(right, it) for it in [*others.split(), pattern]}, request


def test_command_of_a_refused_drain_grants_no_more_than_that_member(admin, member):
    cases = [(it, "ops-1") for it in OWN_DRAINS + drains_of("ops-1")] + [(it, "web-1") for it in drains_of("web-1")]
    for number, ((request, _, undo), node) in enumerate(cases):
        client = add_token(admin, f"t{number}")
        follow(client.refuse(request), admin, admin)

        client.run(request)
        client.run(undo)
        assert client.rights()["token"]["rights"] == {"drain": [node]}, request


def test_command_of_a_roles_refusal_grants_exactly_that_request(admin, member):
    client = root(member)
    admin.run("serf trust role default -force -service=web -service=jobs")
    wanted = {("service", "web"), ("service", "jobs")}
    until("the narrow role", lambda: granted(client, "role"), wanted)

    for request, right, pattern in SHARED_REQUESTS + ROLE_REQUESTS:
        # A role's refusal can't tell a prefix from a key that ends with a star.
        follow(client.refuse(request), member, admin, **({"PATTERN": pattern} if pattern.endswith("*") else {}))
        wanted.add((right, pattern))
        until(f"the right for `{request}`", lambda: granted(client, "role"), wanted)
        client.run(request)


def test_command_of_a_roles_refusal_grants_maintenance_of_that_member(admin, member):
    client = root(member)
    for request in [it for it, _, _ in drains_of("ops-1")] + ["serf reload -node=ops-1", "serf restart -node=ops-1"]:
        admin.run("serf trust role default -force '-service=*'")
        until("the narrow role", lambda: granted(client, "role"), {("service", "*")})
        follow(client.refuse(request), member, admin)

        until(f"the right for `{request}`", lambda: granted(client, "role"), {("service", "*"), ("maintain", "ops-1")})
        client.run(request)


def test_two_refusals_lead_the_person_on_call_to_a_drain(admin, member):
    alice = add_token(member, "alice")
    for holder in "token 'alice'", "role 'default'":
        refusal = alice.refuse("serf drain -node=ops-1 on")
        assert holder in refusal
        follow(refusal, member, admin)

    until("the drain", lambda: alice.attempt("serf drain -node=ops-1 on")[0])
    assert tags(admin)["drained"] == "true"


AWKWARD_NAMES = ["two words", "it's", 'say "hi"', "-force", "a -value=b", "$HOME", "a;b", "a,b", "back\\slash", "größe",
                 "line\nbreak", "back`tick", "right\u202eleft"]


def requests_for(name):
    return [
        (f"serf event -- {shlex.quote(name)}", "event"),
        (f"http POST queries {json.dumps({'name': name, 'timeout': 0.1})}", "query"),
        (f"consul PUT kv/{quote(name, safe='')} 1", "value"),
    ]


@pytest.mark.parametrize("holder", ["token", "role"])
def test_command_for_an_awkward_name_grants_only_that_name(admin, member, holder):
    client = add_token(admin, "alice -event=x -query=x -value=x") if holder == "token" else root(member)
    wanted = granted(client, holder)

    for name in AWKWARD_NAMES:
        for request, right in requests_for(name):
            follow(client.refuse(request), client.machine, admin)
            wanted.add((right, name))
            until(f"the right for `{request}`", lambda: granted(client, holder), wanted)
            client.run(request)


@pytest.mark.parametrize("holder", ["token", "role"])
def test_command_for_a_key_with_a_star_is_no_prefix(admin, member, holder):
    client = add_token(admin, "alice -event=x -query=x -value=x") if holder == "token" else root(member)
    for name in "a*b", "app/*", "*":
        for request, right in requests_for(name):
            assert f" -{right}=PATTERN`" in client.refuse(request), request


def test_command_takes_no_name_of_a_token_for_a_subcommand_or_a_flag(admin):
    client = add_token(admin, "list")
    follow(client.refuse("serf event deploy"), admin, admin)
    client.run("serf event deploy")

    assert "`serf token add NAME -extend -event=deploy`" in add_token(admin, "-- -force").refuse("serf event deploy")


def test_refusal_names_no_command_if_none_would_help(admin, member):
    alice = add_token(admin, "alice -query=x -value=x")
    for request in "serf restart", "serf tags -set rack=7", "serf query _serf_ping", "serf kv put _serf_service/minimum/web 1":
        assert not GRANT.search(alice.refuse(request)), request
    assert not GRANT.search(root(member).refuse("serf keys -list"))
