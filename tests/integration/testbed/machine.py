"""An agent on a host of its own, with a data directory, the service `web` and a template."""

import http.client
import json
import re
import signal
import socket
import struct
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

from harness import write

from testbed.agents import Agent
from testbed.network import Host

TEMPLATE = '{"web": {{ services("web") | map(attribute="addr") | list | tojson }}, "kv": {{ kv_list("k") | tojson }}}'
SETTINGS: dict[str, object] = {
    "data_dir": "data",
    "keyring_file": "keyring",
    "keyring_create": True,
    "rejoin_after_leave": True,
    "rpc_addr": "127.0.0.1:7373",
    "http_addr": "127.0.0.1:7374",
    "dns_addr": "127.0.0.1:8600",
    "services": [{"name": "web", "port": 80, "checks": [{"tcp": "127.0.0.1:80", "every": "2s", "falls": 1, "rises": 1}]}],
    "templates": [{"from": "out.j2", "to": "out.json"}],
}
SERVFAIL = 2


class Response(NamedTuple):
    # 0 if the agent did not answer.
    status: int
    body: str


class Machine(Agent):
    """Queries return a set of facts, such as addresses or `KEY=VALUE`. An error is returned as the only fact."""

    def __init__(self, program: str, name: str, host: Host, settings: dict[str, object]) -> None:
        super().__init__(program, 0, {**SETTINGS, "node_name": name, **settings})
        self.name = name
        self.application: socket.socket | None = None
        self.is_frozen = False
        self.is_drained = False
        self.has_job = False
        self.has_full_disk = False
        self.was_wiped = False
        self.has_left = False

        write(f"{name}/out.j2", TEMPLATE)
        self.move_to(host)
        self.set_healthy(True)

    def __repr__(self) -> str:
        return self.name

    def move_to(self, host: Host) -> None:
        self.host = host
        self.ip = host.ip
        if self.settings["bind"] != "0.0.0.0":
            self.settings["bind"] = host.ip
        self.set_healthy(self.is_healthy)

    def launch(self, flags: str = "") -> None:
        with self.host.inside():
            super().launch(flags)

    def assert_no_exit(self) -> None:
        code = self.process.poll() if self.process else None
        assert code is None, f"{self} has exited by itself with {code}: {self.log()[-500:]}"

    def has_started(self) -> bool:
        self.assert_no_exit()
        return self.http("GET", "/healthz").status != 0

    def send(self, how: signal.Signals) -> None:
        if self.process:
            self.process.send_signal(how)
        self.is_frozen = how == signal.SIGSTOP

    @property
    def is_healthy(self) -> bool:
        return self.application is not None

    def set_healthy(self, is_healthy: bool) -> None:
        """Opens or closes the port that the check of `web` connects to."""
        if self.application:
            self.application.close()
        with self.host.inside():
            self.application = socket.create_server(("0.0.0.0", 80), backlog=4096) if is_healthy else None

    def fill_disk(self) -> None:
        """Needs a cluster with `disk_size`."""
        with suppress(OSError), open(f"{self.name}/filler", "ab", buffering=0) as filler:
            while filler.write(bytes(1 << 16)):
                pass
        self.has_full_disk = True

    def free_disk(self) -> None:
        Path(self.name, "filler").unlink(missing_ok=True)
        self.has_full_disk = False

    def attempt(self, arguments: str, program: str | None = None) -> subprocess.CompletedProcess[str]:
        with self.host.inside():
            return super().attempt(arguments, program)

    def command(self, arguments: str, program: str | None = None) -> str:
        result = self.attempt(arguments, program)
        assert result.returncode == 0, f"{self}: serf {arguments}: {result.stdout}{result.stderr}"
        return result.stdout

    def http(self, method: str, path: str, body: str | None = None) -> Response:
        connection = http.client.HTTPConnection(str(self.settings["http_addr"]), timeout=15)
        try:
            with self.host.inside():
                connection.request(method, path, body)
            response = connection.getresponse()
            return Response(response.status, response.read().decode())
        except (OSError, http.client.HTTPException) as error:
            return Response(0, str(error))
        finally:
            connection.close()

    def query(self, path: str, extract: Callable[[Any], set[str]]) -> set[str]:
        status, body = self.http("GET", path)
        if status == 404:
            return set()
        return extract(json.loads(body)) if status == 200 else {f"{status} {body.strip()}"}

    def readiness(self) -> set[str]:
        return self.query("/readyz", lambda _: {"ready"})

    def members(self) -> list[dict[str, Any]]:
        status, body = self.http("GET", "/v1/members")
        return json.loads(body)["members"] if status == 200 else []

    def statuses(self) -> dict[str, str]:
        return {member["name"]: member["status"] for member in self.members()}

    def live_members(self) -> set[str]:
        return {f"{it['name']}@{it['addr']}" for it in self.members() if it["status"] in ("alive", "leaving")}

    def instances(self, service: str) -> set[str]:
        return self.query(f"/v1/services/{service}?available=true", lambda found: {it["addr"] for it in found})

    def values(self) -> set[str]:
        return self.query("/v1/kv", lambda found: {f"{it['key']}={it['value']}" for it in found["values"]})

    def rendered(self) -> set[str]:
        """The template's file has the addresses of `web`, and the values whose keys begin with `k`."""
        if not Path(self.name, "out.json").exists():
            return {"no file"}
        document = json.loads(self.read("out.json"))
        # `kv_list` removes the prefix from the keys.
        return {*document["web"], *(f"k{key}={value}" for key, value in document["kv"].items())}

    def dns(self, name: str = "web.service.serf", timeout: float = 5) -> set[str]:
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        edns = struct.pack("!BHHIH", 0, 41, 8192, 0, 0)
        with self.host.inside(), socket.socket(type=socket.SOCK_DGRAM) as client:
            client.settimeout(timeout)
            try:
                client.connect(("127.0.0.1", 8600))
                client.send(struct.pack("!6H", 1, 0x100, 1, 0, 0, 1) + labels + b"\0\0\1\0\1" + edns)
                reply = client.recv(8192)
            except OSError as error:
                return {str(error)}

        if reply[3] & 15 == SERVFAIL:
            return {"SERVFAIL"}
        # Type A, class IN, any TTL, and four bytes of data.
        return {socket.inet_ntoa(data) for data in re.findall(rb"(?s)\x00\x01\x00\x01.{4}\x00\x04(.{4})", reply)}
