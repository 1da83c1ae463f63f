"""Real agents, and the servers around them."""

import base64
import json
import random
import socket
import threading
import urllib.parse
import urllib.request
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import HTTP, TIMEOUT, until
from testbed.agents import Agent

# Random, so that two runs can share a machine.
NETWORK = f"127.77.{random.randrange(1, 255)}"
KEY = "pQGwGlFAbqpQrsPNnTbVz5FNR0cjxOIBH3V9VFOySEg="
# It is closed after each test.
CLEANUP = ExitStack()
NUMBERS = iter(range(1, 255))
ADDRESSES = (f"{NETWORK}.{number}" for number in NUMBERS)


def example(page, language):
    """The first code block in this language on a page of the manual."""
    text = (Path(__file__).parents[4] / "docs" / page).read_text()
    return text.split(f"```{language}\n")[1].split("```")[0]


class PageAgent(Agent):
    """An agent that serves the page until the test ends. Its files are named by its number, because `name` can be any text."""

    NETWORK = NETWORK
    HAS_OWN_DIRECTORY = False
    program = None

    def __init__(self, name, join=None, **config):
        super().__init__(self.program, next(NUMBERS), {"node_name": name})
        self.url = f"http://{self.ip}:7374/"
        self.token = config.get("rpc_auth")
        self.settings |= {
            "http_addr": f"{self.ip}:7374", "profile": "fast", "data_dir": f"{self.label}-data",
            "gossip": {"suspicion_mult": 10, "suspicion_max_timeout_mult": 1, "user_coalesce_period": "0s"},
            "start_join": [join.ip] if join else [], **config}
        self.start()
        # An agent answers requests before it has joined.
        if join:
            until(f"the join of {self.ip}", lambda: name in [it["name"] for it in json.loads(join.request("GET v1/members"))["members"]])

    def start(self):
        self.launch()
        CLEANUP.callback(self.stop)
        until(f"start of {self.ip}", lambda: self.request("GET healthz") is not None)

    def request(self, line, body=None):
        """`line` is a method and a path. A body that is not bytes is sent as JSON."""
        method, path = line.split(" ")
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        request = urllib.request.Request(self.url + path, data, {"Content-Type": "application/json"}, method=method)
        if self.token:
            request.add_header("Authorization", f"Bearer {self.token}".encode())
        with HTTP.open(request, timeout=TIMEOUT) as response:
            return response.read()

    def fire(self, name, payload=b""):
        encoded = base64.b64encode(payload).decode()
        self.request("POST v1/events", {"name": name, "payload_base64": encoded, "coalesce": False})

    def put(self, key, value, flags=0):
        until("a write", lambda: bool(self.request(f"PUT v1/kv/{urllib.parse.quote(key, safe='')}?flags={flags}", value)))

    def values(self):
        """The values by key, without their writers and times."""
        items = json.loads(self.request("GET v1/kv"))["values"]
        return {item["key"]: {name: item[name] for name in item.keys() - {"key", "writer", "time"}} for item in items}


def behind_relay(name, join, **config):
    """An agent that advertises a relay without a TCP port. While it is stopped, it is as silent as a host without power."""
    def forward():
        with suppress(OSError):
            while True:
                relay.sendto(relay.recv(4096), (agent.ip, 7946))

    relay = CLEANUP.enter_context(socket.socket(type=socket.SOCK_DGRAM))
    relay.bind((next(ADDRESSES), 7946))
    agent = PageAgent(name, join, advertise=f"{relay.getsockname()[0]}:7946", **config)
    threading.Thread(target=forward, daemon=True).start()
    return agent


class Handler(BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    @classmethod
    def serve(cls, **attributes):
        """Starts a server whose handlers have these attributes. Returns its URL."""
        server = ThreadingHTTPServer(("127.0.0.1", 0), type(cls.__name__, (cls,), attributes))
        server.socket.listen(128)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        CLEANUP.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}"


class Health(Handler):
    """The target of HTTP checks. The paths in the set `broken` fail."""

    def do_GET(self):
        self.send_response(503 if self.path in self.broken else 200)
        self.end_headers()
