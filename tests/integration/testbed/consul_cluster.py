"""What the tests of Consul's API share: agents of either program at the same addresses, and web servers to check."""

import http.client
import http.server
import json
import threading
from collections.abc import Container
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import TIMEOUT, run, until, write

from testbed.agents import KEY, Agent

GOSSIP_PORT = 8301
WEB_PORT = 8080
RPC_AUTH = "the-secret-of-rpc-auth"


@dataclass
class Answer:
    status: int
    headers: http.client.HTTPMessage
    text: str

    @property
    def index(self) -> int:
        return int(self.headers["X-Consul-Index"])


class ConsulApiAgent(Agent):
    """The node nNUMBER. It gossips at 10.0.0.NUMBER, and serves HTTP and DNS at 127.0.0.NUMBER.

    The program is Consul if its file has that name. The first node is then the only server.
    """

    NETWORK = "10.0.0"
    HAS_OWN_DIRECTORY = False

    def __init__(self, program: str, number: int) -> None:
        super().__init__(program, number, {})
        self.is_consul = Path(program).name == "consul"
        self.number = number
        self.rpc_auth = ""
        self.host = f"127.0.0.{number}"
        self.address = f"{self.host}:8500"
        run(f"ip address replace {self.ip}/32 dev lo")

        join = {"retry_join": [f"10.0.0.1:{GOSSIP_PORT}"], "retry_interval": "1s"} if number > 1 else {}
        common = {"node_name": self.name, "data_dir": str(Path(self.label).absolute()), **join}
        self.settings = common | (self.consul_settings() if self.is_consul else self.serf_settings())

    @property
    def label(self) -> str:
        """Both programs run under one node name, so their files need different names."""
        return f"{'consul' if self.is_consul else 'serf'}-{self.name}"

    def consul_settings(self) -> dict[str, object]:
        server = {"server": True, "bootstrap": True, "performance": {"raft_multiplier": 1}} if self.number == 1 else {}
        return server | {
            "bind_addr": self.ip,
            "client_addr": self.host,
            "node_meta": {"rack": f"r{self.number}"},
            "disable_update_check": True,
            # By default, the output of a check reaches the catalog up to five minutes after its status.
            "check_update_interval": "0s",
            "limits": {"http_max_conns_per_client": 20_000},
        }

    def serf_settings(self) -> dict[str, object]:
        return {
            "bind": f"{self.ip}:{GOSSIP_PORT}",
            "encrypt_key": KEY,
            "rpc_addr": f"{self.host}:7373",
            "http_addr": f"{self.host}:7374",
            "dns_addr": f"{self.host}:8600",
            "consul_addr": self.address,
            "tags": {"rack": f"r{self.number}"},
        }

    def require_tokens(self) -> None:
        """Gives the agent an `rpc_auth` from its next start on, in a directory such as `serf setup` leaves."""
        self.rpc_auth = RPC_AUTH
        write(f"{self.label}.d/agent.json", json.dumps({"rpc_addr": self.rpc_address, "rpc_auth": self.rpc_auth}))

    def launch(self, flags: str = "") -> None:
        super().launch(f"-config-dir={self.label}.d {flags}" if self.rpc_auth else flags)

    def token(self, name: str, rights: str = "") -> str:
        """The secret of the token with this name, which the first call adds. Empty if the agent needs none."""
        if not self.rpc_auth:
            return ""

        secret = Path(f"{self.label}-{name}.token")
        if not secret.exists():
            run(f"{self.program} token add -config-dir={self.label}.d -out={secret} {rights} {name}")
        return secret.read_text().strip()

    def send(self, method: str, path: str, body: object = None, timeout: float = TIMEOUT) -> Answer:
        """Sends a request for a path below /v1/, with all rights. A body that is not text or bytes goes as JSON."""
        if body is not None and not isinstance(body, bytes):
            body = (body if isinstance(body, str) else json.dumps(body)).encode()

        connection = http.client.HTTPConnection(self.address, timeout=timeout)
        try:
            connection.request(method, f"/v1/{path}", body, {"X-Consul-Token": self.rpc_auth} if self.rpc_auth else {})
            response = connection.getresponse()
            return Answer(response.status, response.headers, response.read().decode(errors="backslashreplace"))
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        """The document at a path. An error status raises an OSError, which `until` retries."""
        answer = self.send("GET", path)
        if answer.status != 200:
            raise OSError(f"GET {path} at {self.label}: {answer.status} {answer.text}")
        return json.loads(answer.text)

    def put(self, path: str, body: object = None) -> None:
        answer = self.send("PUT", path, body)
        assert answer.status == 200, f"PUT {path} at {self.label}: {answer.status} {answer.text}"


def start_cluster(program: str, size: int, with_tokens: Container[int] = ()) -> list[ConsulApiAgent]:
    """Returns when each agent lists all nodes as healthy. The nodes with the numbers `with_tokens` need tokens, except with Consul."""
    agents = [ConsulApiAgent(program, number) for number in range(1, size + 1)]
    for agent in agents:
        if agent.number in with_tokens and not agent.is_consul:
            agent.require_tokens()

    agents[0].launch()
    until("the first node", lambda: len(agents[0].get("health/state/passing")), 1)

    for agent in agents[1:]:
        agent.launch()
    for agent in agents:
        until(f"the nodes of {agent.label}", lambda it=agent: len(it.get("health/state/passing")), size)
        until(f"the metadata at {agent.label}", lambda it=agent: all("rack" in (node["Meta"] or {}) for node in it.get("catalog/nodes")))
    return agents


class WebServer(http.server.ThreadingHTTPServer):
    """Responds with the name of its node. /status/N has the status N, and /health has the status in `health`."""

    def __init__(self, number: int) -> None:
        run(f"ip address replace 10.0.0.{number}/32 dev lo")
        super().__init__((f"10.0.0.{number}", WEB_PORT), WebHandler)
        self.node = f"n{number}"
        self.health = 200
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request: object, client_address: object) -> None:
        """Killed agents reset their connections."""


class WebHandler(http.server.BaseHTTPRequestHandler):
    server: WebServer

    def do_GET(self) -> None:
        status = self.server.health if self.path == "/health" else 200
        if self.path.startswith("/status/"):
            status = int(self.path.removeprefix("/status/"))

        self.send_response(status)
        self.send_header("Content-Length", str(len(self.server.node)))
        self.end_headers()
        self.wfile.write(self.server.node.encode())

    def log_message(self, format: str, *args: object) -> None:
        """Checks would fill the output of the test."""
