"""The web servers of `crashes.py`, and what can happen to them."""

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from local_agent import until
from outages import Agent, Cluster, run
from power_loss import is_served

PORT = 8080
# Where an application listens if PORT belongs to a local proxy.
UPSTREAM_PORT = 9000
DNS_PORT = 8653
CHECK_PATH = "/health"
CHECK_URL = f"http://127.0.0.1:{PORT}{CHECK_PATH}"
SERVICE: dict[str, object] = {"name": "web", "port": PORT, "checks": [{"http": CHECK_URL}]}
# The time between two attempts of PROGRAM's default check, in seconds.
INTERVAL = 5
NGINX_CONFIG = """daemon off; master_process off; pid {port}.pid; error_log stderr; events {{}}
http {{
    access_log off;
    split_clients $request_id $coin {{ 50% heads; * tails; }}
    server {{
        listen {port};
        if (-f {directory}/errors-$coin) {{ return 500; }}
        location / {{ return 200; }}
        location = {check_path} {{ access_log checks; return 200; }}
    }}
}}
"""
PROXY_CONFIG = """daemon off; master_process off; pid {port}.pid; error_log stderr; events {{}}
http {{ access_log off; server {{ listen {port}; location / {{ proxy_pass http://127.0.0.1:{upstream_port}; }} }} }}
"""


def spawn(host: Agent, *command: str) -> "subprocess.Popen[bytes]":
    with (host.directory / f"{Path(command[0]).name}.log").open("a") as log:
        return subprocess.Popen(["ip", "netns", "exec", host.name, *command], cwd=host.directory, stdout=log, stderr=log)


@contextlib.contextmanager
def hosts_of(cluster: Cluster) -> Iterator[list[Agent]]:
    """Removes the hosts afterwards, with everything that runs on them."""
    try:
        yield cluster.agents
    finally:
        for host in cluster.agents:
            for pid in subprocess.check_output(["ip", "netns", "pids", host.name]).split():
                with contextlib.suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            run(f"ip netns delete {host.name}")


class Application:
    """nginx as a single process. Its faults hit checks and other requests alike."""

    config = NGINX_CONFIG

    def __init__(self, host: Agent, port: int = PORT) -> None:
        self.host = host
        self.port = port
        self.start()

    def command(self) -> list[str]:
        config = self.host.directory / f"{self.port}.conf"
        text = self.config.format(port=self.port, upstream_port=UPSTREAM_PORT, directory=self.host.directory, check_path=CHECK_PATH)
        config.write_text(text)
        return ["nginx", "-p", str(self.host.directory), "-c", str(config)]

    def start(self) -> None:
        """Returns when it is ready."""
        self.process = spawn(self.host, *self.command())
        until(f"the application on {self.host.name}", lambda: is_served(self.host.ip, self.port), pause=0.005)

    def crash(self) -> None:
        self.process.kill()
        self.process.wait()

    def hang(self) -> None:
        self.process.send_signal(signal.SIGSTOP)

    def fail_half(self) -> None:
        (self.host.directory / "errors-heads").touch()

    def fail_all(self) -> None:
        self.fail_half()
        (self.host.directory / "errors-tails").touch()

    def repair(self) -> None:
        for marker in self.host.directory.glob("errors-*"):
            marker.unlink()

        if self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
        else:
            self.start()

    def last_check(self) -> float:
        """When it last passed a check, by the wall clock."""
        status = (self.host.directory / "checks").stat()
        return status.st_mtime if status.st_size else 0

    def wait_for_phase(self, phase: float, interval: float, healthy_since: float) -> None:
        """Returns when this share of the time between two checks has passed."""
        # The attempts right after a fault may be extra ones, which say nothing about the schedule.
        until(f"a check on {self.host.name}", lambda: self.last_check() > healthy_since + 1)
        time.sleep((self.last_check() + phase * interval - time.time()) % interval)


class LocalProxy(Application):
    """nginx in front of the application on UPSTREAM_PORT. It answers with 502 while that is down."""

    config = PROXY_CONFIG


class BusyApplication(Application):
    """A server with a limited capacity."""

    def command(self) -> list[str]:
        return [sys.executable, str(Path(__file__).with_name("busy_server.py")), str(self.port), CHECK_PATH]


class SheddingApplication(BusyApplication):
    """A busy server with a short queue, which also rejects checks while that is full."""

    def command(self) -> list[str]:
        return [*super().command(), "--shed"]
