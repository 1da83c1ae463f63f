"""Service files in HCL and JSON, and the keys and forms of definitions."""

import json
import subprocess
from pathlib import Path

from consul_script import Difference, Record, Script, objects, replace
from harness import until

FILES = {
    "a-checks.hcl": """
        check { id = "nameless", service_id = "web", ttl = "10m" }
        checks = [{ name = "disk" ttl = "10m" status = "warning" }, { name = "extra", serviceid = "converted", ttl = "10m" },]
    """,
    "agent.hcl": 'log_level = "INFO"\ndns_config { service_ttl { "*" = "0s" } }\n',
    "empty.hcl": "",
    "empty.json": "",
    "json.hcl": '{"service": {"name": "json", "port": 1}}',
    "many.hcl": """
        service { name = "twice" port = 1 }
        services { name = "twice" port = 2 check { id = "of-earlier" ttl = "10m" } }
        services { name = "octal" port = 010 weights {} check { id = "shared" ttl = "10m" } }
        services = [{ name = "float" port = 80.7 weights = { warning = 0 } check { id = "shared" ttl = "10m" } }]
    """,
    "mesh.hcl": 'service { name = "meshed" port = 3 connect { sidecar_service {} } }',
    "skipped.conf": 'service { name = "skipped" }',
    "sub/below.hcl": 'service { name = "below" }',
    "web.hcl": r"""
        # One comment,
        service { // another,
          name = "web" /* and a
          third. */ port = 0x50
          tags = ["\u00e4\x41\101\"", "${env("A")}"]
          tags = ["more",]
          meta { bare-key = "1", "quoted" = "2" }
          tagged_addresses "wan" { address = "192.0.2.1" port = 81 }
          weights { passing = 5 }
          check {
            ttl = "10m"
            notes = <<-END
              Two
            lines
            END
          }
          checks { name = "first" ttl = "10m" }
        }
    """.replace("\n", "\r\n"),
    "z.json": json.dumps({"service": [{"name": "converted", "meta": [{"a": None}], "check": [{"ttl": "10m"}]}]}),
}

INVALID = ['port = "80"', 'tags = "a"', "meta { a = 1 }", 'tags = ["a" "b"]', "port: 80", "port = 08", "address = null",
           r'address = "\q"', 'address = "${"', "weights { passing = 0 }", "check {", "/*"]


def folder(s: Script, name: str, files: dict[str, str]) -> Path:
    directory = Path(s.first.label, name)
    for file, text in files.items():
        (directory / file).parent.mkdir(parents=True, exist_ok=True)
        (directory / file).write_text(text)
    return directory


def requests(s: Script) -> None:
    ttl = {"TTL": "10m"}
    for fields in [
        {"Tags": ["a", None], "Meta": {"a": None}, "Check": {**ttl, "Header": {"A": None, "B": [None]}}},
        {"Check": {"TTL": "0s", "Interval": "0s", "Timeout": "0s"}},
        {"Check": {**ttl, "Timeout": "-1s", "DeregisterCriticalServiceAfter": -1}},
        {"Check": {"TTL": "-1s"}},
        {"Check": {"TTL": 6e11}},
        {"Checks": [{**ttl, "CheckID": "same", "Notes": notes} for notes in "ab"]},
        {"Port": 1, "port": 2, "Meta": {"a": "1"}, "meta": {"b": "2"}, "enable_tag_override": True, "EnableTagOverride": False},
        {"Port": -1},
        {"Weights": {"Passing": 5}, "Token": "any", "Proxy": {"DestinationServiceName": "other"}},
        {"Weights": {}},
        {"HealthCheck": {"TCP": "127.0.0.1:1", "Interval": "1s"}},
        {"Namespace": "team"},
        {"Partition": "team"},
    ]:
        answer = s.send("PUT", "agent/service/register", json.dumps({"Name": "form", **fields}) + " trailing bytes")
        s.get("agent/services", "agent/checks")
        if answer.status == 200:
            s.put("agent/service/deregister/form")


def newer_keys(s: Script) -> None:
    ports = [{"Name": "admin", "Port": 81, "Default": False}, {"Name": "http", "Port": 80, "Default": True}]
    for fields, added in [({"Ports": ports}, {"Port": 80}), ({"SocketPath": "/run/a", "Locality": {"Region": "eu", "Zone": "a"}}, {})]:
        s.register({"Name": "newer", **fields})
        if not s.first.is_consul:
            service = s.first.get("agent/service/newer")
            assert service | fields | added == service, service
    s.register({"Name": "newer", "Unknown": 1})
    s.first.send("PUT", "agent/service/deregister/newer")


def validation(s: Script) -> None:
    def is_valid(directory: Path) -> bool:
        ours = ["agent", "-check-config", f"-consul-config-dir={directory}"]
        arguments = ["validate", str(s.second.config_file), str(directory)] if s.second.is_consul else ours
        return subprocess.run([s.second.program, *arguments], capture_output=True, check=False).returncode == 0

    assert is_valid(folder(s, "valid", FILES))
    for keys in INVALID:
        s.note(f"{keys} is valid", is_valid(folder(s, "invalid", {"a.hcl": f'service {{ name = "a" {keys} }}'})))


def files(s: Script) -> None:
    agent = s.second
    flag = "-config-dir" if agent.is_consul else "-consul-config-dir"
    agent.stop()
    agent.launch(f"{flag}={folder(s, 'valid', FILES)}")
    until("the services of the files", lambda: "web" in agent.get("agent/services"))

    for path in "agent/services", "agent/checks":
        s.send("GET", path, agent=agent)


def negative_port(request: str, consul: Record, ours: Record) -> None:
    """A negative port is returned as 0."""
    for each in objects(consul):
        if each.get("Port") == -1:
            each["Port"] = 0


def further_keys(request: str, consul: Record, ours: Record) -> None:
    """The keys of newer versions are kept, and an unknown key is logged. Consul 1.7.3 rejects both."""
    if "'newer'" in request and (consul["status"], ours["status"]) == (400, 200):
        replace(consul, ours)


def no_sidecar(request: str, consul: Record, ours: Record) -> None:
    """A service in a file loads without its sidecar."""
    if request.startswith("GET agent/"):
        consul["body"] = {id: each for id, each in consul["body"].items() if "-sidecar-proxy" not in id}
        consul["body"].get("meshed", {}).pop("Connect", None)


def nameless_check(request: str, consul: Record, ours: Record) -> None:
    """A check without a name has its ID as the name."""
    for each in objects(consul):
        if each.get("CheckID") == "nameless":
            each["Name"] = "nameless"


def type_of_check(request: str, consul: Record, ours: Record) -> None:
    """A check outside a service in a file has its `Type`. Consul 1.7.3 leaves it empty."""
    for each in objects(consul):
        if each.get("CheckID") in ("nameless", "disk", "extra"):
            each["Type"] = "ttl"


PARTS = [requests, newer_keys, validation, files]
DIFFERENCES = [Difference.of(each) for each in (negative_port, further_keys, no_sidecar, nameless_check, type_of_check)]
