"""Counts the requests that nginx loses while two servers restart in turn, with the template of the guide."""

import os
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from guides.canary import block
from harness import get, run, start, until, write
from testbed.agents import Agent

pytestmark = [pytest.mark.guides, pytest.mark.discovery]

PORT = 8080
NGINX = "daemon off; pid nginx.pid; error_log stderr notice; events {} http { access_log off; include web.conf; }"
# In each step of a restart. That is enough for nginx to try both servers.
REQUESTS = 10


class Application(BaseHTTPRequestHandler):
    """Answers with its own address."""

    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.server.server_address[0].encode())

    def log_message(self, *_):
        pass


class WebServer:
    def __init__(self, serf, number, check):
        self.agent = Agent(serf, number, {"retry_join": ["127.0.0.1"]})
        self.ip = self.agent.ip
        self.agent.settings["services"] = [{"name": "web", "port": PORT, "checks": [{"tcp": f"{self.ip}:{PORT}", **check}]}]
        self.open()
        self.agent.start()

    def open(self):
        self.application = HTTPServer((self.ip, PORT), Application)
        threading.Thread(target=self.application.serve_forever, args=[0.01], daemon=True).start()

    def close(self):
        self.application.shutdown()
        self.application.server_close()


def answers():
    """Sends some requests through nginx. Returns the address of the server, or the error, for each of them."""
    def answer():
        try:
            return get("http://127.0.0.1:8001/")
        except OSError as error:
            return str(error)

    return [answer() for _ in range(REQUESTS)]


def reloads():
    """A reload is complete when the old worker has ended."""
    return Path("nginx.log").read_text().count("exited with code 0")


@pytest.fixture
def servers(serf, check):
    """Two servers behind nginx, which reloads whenever its file changes."""
    write("web.j2", block("/etc/serf/nginx.conf.j2"))
    write("nginx.conf", NGINX)
    # nginx changes the owner of its temporary directories.
    run("mount -t tmpfs none /var/lib/nginx")
    proxy = Agent(serf, 1, {})
    proxy.start()

    with ExitStack() as stack:
        servers = [stack.enter_context(closing(WebServer(serf, number, check))) for number in (2, 3)]
        until("both servers", lambda: proxy.command("services web").count("passing"), 2)

        write("web.conf", proxy.command("render web.j2"))
        nginx = start("nginx", f"nginx -e stderr -p {os.getcwd()} -c nginx.conf")
        until("nginx", lambda: set(answers()), {server.ip for server in servers})

        start("render", f"{serf} render -to=web.conf -needs=service=web:1 -then='kill -HUP {nginx.pid}' web.j2")
        yield servers


def assert_none_lost(results, servers):
    lost = [result for result in results if result not in {server.ip for server in servers}]
    assert not lost, f"{len(lost)} of {len(results)} requests failed: {set(lost)}"


@pytest.mark.parametrize("check", [{"falls": 3}])
def test_no_request_is_lost_in_restarts_that_are_too_short_for_the_check(servers):
    """By default, nginx would still avoid the first server when the second one stops."""
    results = []
    for server in servers:
        server.close()
        results += answers()
        server.open()
        results += answers()

    assert_none_lost(results, servers)


@pytest.mark.parametrize("check", [{}])
def test_no_request_is_lost_if_the_second_server_stops_before_the_first_is_back_in_rotation(servers):
    first, second = servers
    results = []

    first.close()
    until("the reload without the first server", lambda: results.extend(answers()) or reloads() > 0)

    first.open()
    second.close()
    results += answers()

    second.open()
    until("the return of both servers", lambda: results.extend(answers()) or set(results[-REQUESTS:]), {first.ip, second.ip})
    assert_none_lost(results, servers)
