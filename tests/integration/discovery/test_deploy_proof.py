"""A deploy needs proof of health: an open port if there is no check, and a page behind each redirect."""

import socket
import threading
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import until, write
from testbed.agents import await_members
from testbed.cases import expect
from testbed.deploys import (
    arrange,
    await_script,
    deploy,
    expect_status,
    finish,
    in_rotation,
    launch,
    problems,
    running,
    runs,
)

pytestmark = pytest.mark.discovery

SCRIPT = """
echo "$SERF_DEPLOY_VERSION" >> runs
while [ -e "hold-$SERF_DEPLOY_VERSION" ]; do sleep 0.05; done
printf %s "$SERF_DEPLOY_VERSION" > next && mv next installed
"""
CHECK = {"name": "up", "http": "http://127.0.0.1:8000/up", "every": "500ms"}
PROXIED = {"X-Forwarded-Proto": "https", "Authorization": "Bearer hunter2"}


class Application(BaseHTTPRequestHandler):
    """The installed version lists what it does: `secure` insists on HTTPS, `login` on a login, and `broken` gives errors."""

    def do_GET(self):
        version = Path(self.server.directory, "installed").read_text()
        if "secure" in version and self.path != "/plain" and self.headers["X-Forwarded-Proto"] != "https":
            self.answer(301, f"https://{self.headers['Host']}{self.path}")
        elif "login" in version and self.path != "/login":
            self.answer(302, "/login")
        else:
            self.answer(500 if "broken" in version else 200)

    def answer(self, status, location=""):
        self.send_response(status)
        self.send_header("Location", location)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def add_servers(cluster, checks, installed="v0"):
    settings = {"run": SCRIPT, "drain_time": "0s", "health_timeout": "10s"}
    cluster.settings |= {"templates": [], "services": [{"name": "web", "port": 8000, "checks": checks, "deploy": settings}]}
    servers = [cluster.add() for _ in range(2)]
    for server in servers:
        write(f"{server}/installed", installed)
        write(f"{server}/runs", "")
    return servers


def start(cluster, servers):
    cluster.start(servers[:1])
    cluster.start(servers[1:])
    await_members(servers)
    expect(servers, in_rotation, running(servers, None))


def form(cluster, stack, installed):
    servers = add_servers(cluster, [CHECK], installed)
    for server in servers:
        with server.host.inside():
            application = stack.enter_context(ThreadingHTTPServer(("0.0.0.0", 8000), Application))
        application.directory = Path(server.name).resolve()
        threading.Thread(target=application.serve_forever, args=[0.05], daemon=True).start()
        stack.callback(application.shutdown)
    start(cluster, servers)
    return servers


def set_checks(servers, checks):
    for server in servers:
        server.settings["services"] = [server.settings["services"][0] | {"checks": checks}]
        assert server.reload().returncode == 0


def listen(machine, host="0.0.0.0"):
    with machine.host.inside():
        return socket.create_server((host, 8000), backlog=4096)


def test_redirect_to_https_keeps_serving_but_stops_a_new_version_until_the_check_has_headers(cluster, stack):
    n1, n2 = servers = form(cluster, stack, "secure")
    status = expect_status(n1, {("check-redirected", it.name) for it in servers}, 0)
    assert "redirect to https://127.0.0.1:8000" in status

    for flags in "", "-dry-run":
        assert '"headers": {"X-Forwarded-Proto": "https"}' in deploy(n1, f"{flags} web secure-broken", 1)
    assert [runs(n1), runs(n2)] == [[], []]
    assert in_rotation(n1) == running(servers, None)

    set_checks(servers, [CHECK | {"headers": PROXIED}])
    until("the end of the problem", lambda: "check-redirected" in {code for code, _ in problems(n1)}, False)
    output = deploy(n1, "web secure-broken", 1)
    assert "HTTP status 500" in output and runs(n2) == []
    assert "hunter2" not in output + n2.attempt("services -format=json web").stdout + n1.log() + n2.log()


def test_redirect_is_harmless_if_another_check_gets_a_page(cluster, stack):
    n1, _ = servers = form(cluster, stack, "secure")
    set_checks(servers, [CHECK, {"http": "http://127.0.0.1:8000/plain"}])
    deploy(n1, "web secure-2")


def test_release_that_brings_a_redirect_fails_on_the_first_server_but_a_rollback_to_it_does_not(cluster, stack):
    n1, n2 = servers = form(cluster, stack, "v0")
    deploy(n1, "web v1")
    assert "only gets a redirect to https://" in deploy(n1, "web secure", 1)
    assert runs(n2) == ["v1"]

    deploy(n1, "-rollback -force web secure-0")
    expect(servers, in_rotation, running(servers, "secure-0"))
    assert "Catching up" in deploy(n1, "web secure-0")


def test_deploy_follows_a_redirect_to_another_page_and_fails_if_that_is_broken(cluster, stack):
    n1, n2 = form(cluster, stack, "login-broken")
    expect_status(n1, set(), 0)
    deploy(n1, "web login")

    output = deploy(n1, "web login-broken", 1)
    assert "HTTP status 500" in output and "after a redirect" in output and runs(n2) == ["login"]


@pytest.mark.parametrize("host", ["0.0.0.0", "127.0.0.1"])
def test_port_without_a_check_must_stay_open_however_often_the_deploy_is_tried(cluster, host):
    n1, n2 = servers = add_servers(cluster, [])
    with listen(n2, host):
        with listen(n1, host):
            start(cluster, servers)
            # An instance on loopback would go first if only its own agent had noticed that yet.
            for server in servers:
                server.attempt("status")
            expect(servers, in_rotation, running(servers, None))

            assert "Warning" not in deploy(n1, "web v1")
            process = launch(n2, "deploy -healthy-time=1h web v2")
            next(line for line in process.stdout if "stays healthy" in line)
        output = finish(process, 1)
        assert "did not stay healthy" in output and "its port 8000 no longer accepts connections" in output

        expect(servers, in_rotation, running([n2], "v1"))
        until("the failure", lambda: n1.attempt("restart").returncode, 0)
        assert "its port 8000 no longer accepts connections" in deploy(n2, "web v2", 1)
        assert runs(n2) == ["v1"]

        set_checks([n1], [{"run": "true"}])
        deploy(n2, "web v2")


def test_deploy_waits_for_the_port_of_a_service_without_a_check(cluster):
    n1, n2 = servers = add_servers(cluster, [])
    n1.settings["services"] = [n1.settings["services"][0] | {"deploy": {"run": SCRIPT, "drain_time": "0s"}}]
    hold = arrange("hold", n1, "v1")
    with listen(n1):
        start(cluster, servers)
        process = launch(n2, f"deploy -healthy-time=0 -node={n1} web v1")
        await_script(n1, "v1")

    hold.unlink()
    until("the end of the script", lambda: n1.read("installed"), "v1")
    assert n1.name not in in_rotation(n1)
    with listen(n1):
        finish(process, 0)


def test_deploy_without_a_check_does_not_keep_connecting_to_the_port(cluster):
    """MariaDB blocks a host that connects a hundred times without logging in."""
    n1, n2 = servers = add_servers(cluster, [])
    with listen(n1) as listener, listen(n2):
        start(cluster, servers)
        deploy(n2, f"-healthy-time=5s -node={n1} web v1")

        listener.setblocking(False)
        with pytest.raises(BlockingIOError):
            for _ in range(4):
                listener.accept()[0].close()


def test_udp_service_and_worker_without_a_check_are_deployed_with_a_warning(cluster):
    n1, n2 = servers = add_servers(cluster, [])
    with n1.host.inside():
        udp = socket.socket(type=socket.SOCK_DGRAM)
    with udp:
        udp.bind(("0.0.0.0", 8000))
        start(cluster, servers)
        for version in "v1", "v2":
            assert f"no health check and no TCP port to watch on {n1}, {n2}, so" in deploy(n1, f"web {version}")
