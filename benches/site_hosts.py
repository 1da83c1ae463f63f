"""The agents, web servers and HAProxy of docs/guides/two-sites.md, in the sites of site_link.py."""

import json
import re
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from dns_client import resolve
from site_link import Site

GUIDE = Path(__file__).resolve().parent.parent / "docs/guides/two-sites.md"
HTTP = urllib.request.build_opener(urllib.request.ProxyHandler({}))
WEB_PORT = 8080
# The DNS name of all members that are in service.
MEMBERS = "host.role.serf"


def guide_block(language: str) -> str:
    [text] = re.findall(rf"```{language}\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    return str(text)


def proxy_config() -> str:
    """HAProxy's configuration, without retries: they would hide a server that is listed but unreachable."""
    on_own_ports = guide_block("haproxy").replace("bind :8002", "bind :80").replace("serf:80", f"serf:{WEB_PORT}")
    return on_own_ports.replace("option redispatch 1", "retries 0")


class Host:
    """An address in a site, with an agent and a web server. Their files are in the working directory."""

    def __init__(self, program: str, site: Site, number: int) -> None:
        self.program = program
        self.site = site
        self.name = f"{site.namespace}-{number}"
        self.ip = site.add_address(number)
        self.rpc_addr = f"127.0.0.{number}:7373"
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def file(self, name: str) -> Path:
        return Path(f"{self.name}-{name}").absolute()

    def start(self, name: str, config: str, command: list[str]) -> None:
        """Starts a process in the site. The path of its configuration is its last argument."""
        path = self.file(f"{name}.conf")
        path.write_text(config)
        with self.file(f"{name}.log").open("a") as log:
            arguments = [*self.site.launcher, *command, str(path)]
            self.processes[name] = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def guide_settings(self, other: Site) -> dict[str, object]:
        """The settings of the guide for this site, with DNS and the service `web`."""
        check = {"http": f"http://{self.ip}:{WEB_PORT}/", "every": "1s"}
        return {
            **json.loads(guide_block("json")),
            "site": self.site.name,
            "site_failover": [other.name],
            "retry_join": [f"{self.site.network}.1", f"{other.network}.1"],
            "dns_addr": f"{self.ip}:8600",
            "services": [{"name": "web", "port": WEB_PORT, "checks": [check]}],
        }

    def start_agent(self, settings: dict[str, object]) -> None:
        own = {"node_name": self.name, "bind": self.ip, "rpc_addr": self.rpc_addr, "tags": {"role": "host"}}
        self.start("agent", json.dumps({**own, **settings}), [self.program, "agent", "-config-file"])

    def start_web_server(self) -> None:
        """The body of each response is the address of this host."""
        server = f"server {{ listen {self.ip}:{WEB_PORT}; return 200 {self.ip}; }}"
        process = f"daemon off; master_process off; pid {self.file('web.pid')}; events {{}}"
        self.start("web", f"{process} http {{ access_log off; {server} }}", ["nginx", "-e", "stderr", "-c"])

    def start_proxy(self, config: str) -> None:
        self.start("proxy", config.replace("127.0.0.1:8600", f"{self.ip}:8600"), ["haproxy", "-db", "-f"])

    def command(self, *arguments: str, check: bool = True) -> str:
        """Runs a command of the program in the site, against this agent. Returns its output."""
        command = [*self.site.launcher, "env", f"SERF_RPC_ADDR={self.rpc_addr}", self.program, *arguments]
        return subprocess.run(command, check=check, text=True, timeout=60, capture_output=True).stdout

    def resolve(self, name: str) -> set[str] | None:
        """The addresses of a name at this agent. None if it sends no response, or an error."""
        return resolve((self.ip, 8600), name)

    def request(self) -> str:
        """The address of the web server that answers a request to this host's HAProxy, or else the error."""
        try:
            with HTTP.open(f"http://{self.ip}/", timeout=2) as response:
                return str(response.read().decode())
        except OSError as error:
            return str(error)

    def servers_in_use(self, requests: int) -> set[str]:
        """The results of concurrent requests. HAProxy uses its servers in turn, so as many requests reach them all."""
        with ThreadPoolExecutor(requests) as pool:
            return set(pool.map(lambda _: self.request(), range(requests)))


def addresses(hosts: list[Host]) -> set[str]:
    return {host.ip for host in hosts}
