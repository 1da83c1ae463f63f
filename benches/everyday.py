"""The second part of `crashes.py`: the requests that clients lose in everyday faults and restarts."""

import base64
import os
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field

import faults
from applications import (
    CHECK_PATH,
    CHECK_URL,
    INTERVAL,
    PORT,
    SERVICE,
    UPSTREAM_PORT,
    Application,
    BusyApplication,
    LocalProxy,
    SheddingApplication,
    hosts_of,
)
from balanced_service import Balancer, Service
from busy_server import CAPACITY
from faults import crash_loops, outage, restarts
from outages import Cluster

HELPER_PORT = 9100
CHECK: dict[str, object] = {"http": CHECK_URL}
HELPER_CHECK: dict[str, object] = {"name": "helper", "tcp": f"127.0.0.1:{HELPER_PORT}"}
UPSTREAM_CHECK: dict[str, object] = {"http": f"http://127.0.0.1:{UPSTREAM_PORT}{CHECK_PATH}"}
IMPATIENT_CHECK = CHECK | {"every": f"{faults.LONG_INTERVAL}s", "timeout": "1s"}
# The clients go on for so many seconds after a case, because a server may leave late or return slowly.
AFTERMATH = 12
# More would need so much processor time that they disturb each other.
CASES_AT_ONCE = 5
PEERS_TEMPLATE = '{% for s in services("web") %}{{ s.endpoint }}\n{% endfor %}'
ROW = "{:14}{:9}{:>9}{:>7}{:>9}{:>7}{:>9}{:>7}{:>10}{:>8}  {}"


@dataclass(frozen=True)
class Case:
    description: str
    script: faults.Script
    size: int = 4
    # The share of the first server's check interval after which the script begins. Both programs get the same one.
    phase: float = 0.5
    # Clients ask for this tag, which only the first server has.
    tag: str | None = None
    service_checks: list[dict[str, object]] = field(default_factory=lambda: [CHECK])
    node_checks: list[dict[str, object]] = field(default_factory=list)
    application: type[Application] = Application
    # The share of their capacity at which busy applications begin.
    load: float | None = None
    # Each machine has a second process, on HELPER_PORT.
    has_helpers: bool = False
    # The balancer's host runs a cache, and the service has one more check, of the cache's port.
    has_cache: bool = False
    # The service's port belongs to a local proxy, and the application listens on UPSTREAM_PORT.
    has_proxies: bool = False
    # Each server has a template that lists the others, and whose command restarts the application.
    has_peer_lists: bool = False
    # Makes the service deployable, with a drain of this length.
    drain_time: str | None = None


# The long ones come first, so that the short ones can run beside them.
CASES = {
    "overload": Case("a pool of 4 at 90 % of its capacity gets 110 % for 2 minutes", faults.overload,
                     application=BusyApplication, load=0.9),
    "shedding": Case("like `overload`, but a server with a full queue answers 503 at once, also to checks", faults.overload,
                     application=SheddingApplication, load=0.9),
    "deploy-cache": Case("a checked cache restarts for 6 s during a drain of 20 s, in a deploy to 3", faults.restart_cache_in_drain,
                         size=3, has_cache=True, drain_time="20s"),
    "stalls": Case("one of 3 keeps stalling for 92 s: 22 s stopped, 1 s running",
                   outage(1, Application.hang, 22, times=4, pause=1), size=3),
    "loops": Case("two of 3 are in crash loops for 90 s, out of step: about 3 s up, 1 s down",
                  crash_loops(2, uptime=3, seconds=90), size=3),
    "loop": Case("one of 3 is in a crash loop for 63 s: 6 s up, 1 s down", restarts([0] * 9, 1, pause=6), size=3),
    "command": Case("one of 3 restarts, and a file's command restarts all 3", faults.restart_on_request, size=3, has_peer_lists=True),
    "flaky": Case("one of 4 fails half of its requests for 60 s", outage(1, Application.fail_half, 60)),
    "recovery": Case("a pool of 4 at 50 % of its capacity is in crash loops for 15 s, and then stays up",
                     crash_loops(4, uptime=2, seconds=15, pause=40), application=BusyApplication, load=0.5),
    "slow": Case("one of 2 at 70 % of their capacity pauses twice for 1.5 s, at a check with a timeout of 1 s", faults.pause_at_checks,
                 size=2, service_checks=[IMPATIENT_CHECK], application=BusyApplication, load=0.7),
    "blips": Case("a shared database is down four times for 3 s, 11 s apart", outage(4, Application.fail_all, 3, times=4, pause=8)),
    "deploy-blip": Case("the database is down for 4 s in the healthy time of a deploy to the only server", faults.blip_in_healthy_time,
                        size=1, drain_time="1s"),
    "hang": Case("one of 4 hangs for 35 s", outage(1, Application.hang, 35)),
    "errors": Case("one of 4 answers with errors for 20 s", outage(1, Application.fail_all, 20)),
    "crash": Case("one of 4 crashes for 20 s", outage(1, Application.crash, 20)),
    "crashes": Case("three of 4 crash for 20 s", outage(3, Application.crash, 20)),
    "proxied": Case("two of 3 crash for 20 s, each behind a local nginx", outage(2, Application.crash, 20),
                    size=3, service_checks=[UPSTREAM_CHECK], has_proxies=True),
    "rolling": Case("4 restart for 1 s each, 3 s apart", restarts([0, 1, 2, 3], 1, pause=2)),
    "database": Case("a shared database is down for 6 s, so all 4 answer with errors", outage(4, Application.fail_all, 6)),
    "pause": Case("one of 4 pauses for 3 s, just before its check", outage(1, Application.hang, 3), phase=0.95),
    "together": Case("all 10 restart together for 1.5 s", outage(10, Application.crash, 1.5), size=10),
    "helper": Case("a checked helper restarts on all 10 for 1.5 s", faults.restart_helpers,
                   size=10, node_checks=[HELPER_CHECK], has_helpers=True),
    "sidecar": Case("like `helper`, but the check belongs to the service", faults.restart_helpers,
                    size=10, service_checks=[CHECK, HELPER_CHECK], has_helpers=True),
    "primary": Case("the only primary restarts for 1 s, beside a replica", restarts([0], 1, pause=0), size=2, tag="primary"),
    "turns": Case("2 restart in turn for 1 s each, 0.2 s apart", restarts([0, 1], 1, pause=0.2), size=2),
}


def configure(case: Case, cluster: Cluster) -> None:
    """Prepares the settings of the agents."""
    first, *servers = cluster.agents
    cache_checks = [{"name": "cache", "tcp": f"{first.ip}:{HELPER_PORT}"}] if case.has_cache else []
    definition = SERVICE | {"checks": [*case.service_checks, *cache_checks]}

    if case.drain_time:
        definition["deploy"] = {"run": faults.DEPLOY_SCRIPT, "drain_time": case.drain_time}
        key = base64.b64encode(os.urandom(32)).decode()
        for agent in cluster.agents:
            agent.settings |= {"data_dir": str(agent.directory / "data"), "encrypt_key": key}

    for server in servers:
        server.settings["services"] = [definition | {"tags": [case.tag]} if case.tag and server is servers[0] else definition]
        server.settings["checks"] = case.node_checks
        if case.has_peer_lists:
            (server.directory / "peers.j2").write_text(PEERS_TEMPLATE)
            server.settings["templates"] = [{"from": "peers.j2", "to": "peers", "then": "touch restart"}]


def build(case: Case, cluster: Cluster) -> Service:
    """Starts the applications, and what runs beside them."""
    first, *servers = cluster.agents
    port = UPSTREAM_PORT if case.has_proxies else PORT
    service = Service(Balancer(first, case.tag), [case.application(server, port) for server in servers])

    if case.has_helpers:
        service.helpers = [Application(server, HELPER_PORT) for server in servers]
    if case.has_cache:
        service.helpers = [Application(first, HELPER_PORT)]
    if case.has_proxies:
        service.helpers = [LocalProxy(server) for server in servers]
    if case.load:
        service.rate = case.load * CAPACITY * case.size
    return service


def measure(case: Case, program: str) -> list[object]:
    """Returns the cells of one row."""
    cluster = Cluster(program, case.size + 1)
    with hosts_of(cluster):
        configure(case, cluster)
        service = build(case, cluster)
        balancer = service.balancer

        with cluster:
            balancer.wait_for(1 if case.tag else case.size)
            if not case.load:
                service.applications[0].wait_for_phase(case.phase, INTERVAL, healthy_since=time.time())

            before = balancer.reloads()
            with service.traffic():
                case.script(service)
                time.sleep(AFTERMATH)
            reloads = [now - then for now, then in zip(balancer.reloads(), before, strict=True)]
            at_end = len(balancer.addresses())

    lost, sent = service.lost(), len(service.requests[0])
    remarks = [f"{sum(lost) / (sent * len(lost)):.1%} of all requests failed"] if case.load else []
    return [sent, *lost, *reloads, len(service.seconds_out), at_end, ", ".join(remarks + service.remarks)]


def report(programs: dict[str, str], names: list[str]) -> None:
    """Runs each case with all programs at the same time, and prints the results."""
    print(f"{'':23}{'requests':>9}{'lost through':^27}{'reloads':^14}{'servers':^18}".rstrip())
    print(ROW.format("case", "", "of each", "DNS", "HAProxy", "nginx", "HAProxy", "nginx", "left DNS", "at end", "").rstrip(), flush=True)

    def rows(name: str) -> list[str]:
        with ThreadPoolExecutor(len(programs)) as threads:
            results = {label: threads.submit(measure, CASES[name], program) for label, program in programs.items()}
        return [ROW.format(name, label, *result.result()).rstrip() for label, result in results.items()]

    with ThreadPoolExecutor(CASES_AT_ONCE) as threads:
        for lines in threads.map(rows, names):
            print(*lines, sep="\n", flush=True)
