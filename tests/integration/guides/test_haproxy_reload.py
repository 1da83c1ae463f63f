"""What a reload does to keep-alive connections and streams, with the HAProxy templates of the guide and the demo."""

import http.client
import re
import signal
import threading
import time
from contextlib import ExitStack, closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest
from harness import TIMEOUT, get, start, until, write
from run import block
from scripts import ROOT
from testbed.agents import Agent

pytestmark = [pytest.mark.guides, pytest.mark.discovery]

TEMPLATES = {
    "guide": block("/etc/serf/haproxy.cfg.j2", "load-balancer"),
    "demo": (ROOT / "deploy/load-balancer/haproxy.cfg.j2").read_text(),
}
OLD_PORT, NEW_PORT = 9001, 9002
# In seconds: the pause after a drain in the guides.
DRAIN_PAUSE = 10


class Application(BaseHTTPRequestHandler):
    """Answers with its own port, or at /stream with a response that never ends."""

    protocol_version = "HTTP/1.1"

    def do_GET(self):
        if self.path == "/stream":
            self.send_endless_response()
            return

        body = str(self.server.server_port).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def send_endless_response(self):
        self.close_connection = True
        self.send_response(200)
        self.end_headers()
        with suppress(OSError):
            while True:
                self.wfile.write(b"tick\n")
                time.sleep(0.1)

    def log_message(self, *_):
        pass


class Proxy:
    """HAProxy in front of the server at OLD_PORT. Its next reload replaces that server with the one at NEW_PORT."""

    def __init__(self, serf, template):
        write("haproxy.j2", template)
        self.port = int(re.search(r"bind :(\d+)", template)[1])
        self.agent = Agent(serf, 1, {})
        self.agent.start()

        self.render(OLD_PORT)
        self.master = start("haproxy", "haproxy -W -db -f haproxy.cfg")
        until("HAProxy", self.server_of_new_connection, OLD_PORT)
        self.render(NEW_PORT)

    def render(self, port):
        self.agent.settings["services"] = [{"name": "web", "port": port}]
        self.agent.reload().check_returncode()
        until("the service", lambda: f":{port}" in self.agent.command("render haproxy.j2"))
        write("haproxy.cfg", self.agent.command("render haproxy.j2"))

    def server_of_new_connection(self):
        return int(get(f"http://127.0.0.1:{self.port}/"))

    def connect(self):
        return closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT))

    def reload(self):
        self.master.send_signal(signal.SIGUSR2)
        until("the stop of the old listener", lambda: bool(re.search(r"Proxy \w+ stopped", log())))
        until("the new process", self.server_of_new_connection, NEW_PORT)


def log():
    return Path("haproxy.log").read_text()


def post(connection):
    """Returns the port of the server. Clients don't repeat a POST if its connection breaks."""
    connection.request("POST", "/")
    return int(connection.getresponse().read())


def has_old_process_ended():
    return bool(re.search(r"Former worker .* exited", log()))


@pytest.fixture(params=TEMPLATES.values(), ids=TEMPLATES)
def template(request):
    return request.param


@pytest.fixture(autouse=True)
def servers(workdir):
    with ExitStack() as stack:
        for port in OLD_PORT, NEW_PORT:
            server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", port), Application))
            threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
            stack.callback(server.shutdown)
        yield


@pytest.fixture
def proxy(serf, template):
    return Proxy(serf, template)


def test_idle_connection_loses_no_request_in_a_reload(proxy):
    with proxy.connect() as connection:
        assert post(connection) == OLD_PORT
        proxy.reload()

        # The old process answers once more, and tells the client to reconnect.
        assert post(connection) == OLD_PORT
        assert post(connection) == NEW_PORT


def test_old_process_ends_before_a_drained_server_stops(proxy):
    """Otherwise an idle connection could still reach that server."""
    with proxy.connect() as connection:
        post(connection)
        proxy.reload()

        connection.sock.settimeout(DRAIN_PAUSE)
        assert connection.sock.recv(1) == b""
        until("the end of the old process", has_old_process_ended)


def test_old_process_with_an_open_stream_ends(serf, template):
    proxy = Proxy(serf, template.replace("hard-stop-after 5m", "hard-stop-after 1s"))
    with proxy.connect() as connection:
        connection.request("GET", "/stream")
        with connection.getresponse() as stream:
            assert stream.readline() == b"tick\n"
            proxy.reload()

            until("the end of the old process", has_old_process_ended)
