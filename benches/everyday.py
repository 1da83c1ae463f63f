"""The second part of `crashes.py`: the requests that clients lose in everyday faults and restarts."""

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from applications import INTERVAL, SERVICE, Application, BusyApplication, hosts_of
from balanced_service import Balancer, Service
from busy_server import CAPACITY
from outages import Cluster

HELPER_PORT = 9100
# The clients go on for so many seconds after a case, because a server may leave late or return slowly.
AFTERMATH = 12
# More would need so much processor time that they disturb each other.
CASES_AT_ONCE = 5
PEERS_TEMPLATE = '{% for s in services("web") %}{{ s.endpoint }}\n{% endfor %}'
ROW = "{:12}{:9}{:>9}{:>7}{:>9}{:>7}{:>9}{:>7}{:>10}{:>8}  {}"

Script = Callable[[Service], None]


def disturb(victims: list[Application], fault: Callable[[Application], None], seconds: float) -> None:
    for victim in victims:
        fault(victim)
    time.sleep(seconds)

    with ThreadPoolExecutor(len(victims)) as threads:
        list(threads.map(Application.repair, victims))


def outage(count: int, fault: Callable[[Application], None], seconds: float) -> Script:
    """So many applications have the fault at the same time."""
    return lambda service: disturb(service.applications[:count], fault, seconds)


def restarts(order: list[int], seconds: float, pause: float) -> Script:
    """The applications with these indexes restart, one after the other."""
    def script(service: Service) -> None:
        for index in order:
            disturb([service.applications[index]], Application.crash, seconds)
            time.sleep(pause)

    return script


def restart_helpers(service: Service) -> None:
    disturb(service.helpers, Application.crash, 1.5)


def restart_on_request(service: Service) -> None:
    """Restarts the first application, and then for a minute each one whose template's command asks for it."""
    end = time.monotonic() + 60

    def supervise(application: Application) -> int:
        request = application.host.directory / "restart"
        request.unlink(missing_ok=True)
        if application is service.applications[0]:
            disturb([application], Application.crash, 1)

        count = 0
        while time.monotonic() < end:
            if request.exists():
                request.unlink()
                disturb([application], Application.crash, 1)
                count += 1
            time.sleep(0.05)
        return count

    with ThreadPoolExecutor(len(service.applications)) as threads:
        service.remarks.append(f"{sum(threads.map(supervise, service.applications))} restarts by the command")


def overload(service: Service) -> None:
    capacity = CAPACITY * len(service.applications)
    for share, seconds in (0.9, 5), (1.1, 120), (0.9, 60):
        service.rate = share * capacity
        time.sleep(seconds)
    service.remarks.append(f"{len(service.balancer.addresses())} in DNS a minute after the peak")


@dataclass(frozen=True)
class Case:
    description: str
    script: Script
    size: int = 4
    # The share of the first server's check interval after which the script begins. Both programs get the same one.
    phase: float = 0.5
    # Clients ask for this tag, which only the first server has.
    tag: str | None = None
    # Each machine has a second process, and a node check of its port.
    has_helpers: bool = False
    # Each server has a template that lists the others, and whose command restarts the application.
    has_peer_lists: bool = False
    # The applications have a limited capacity, and begin at 90 % of it.
    is_busy: bool = False


# The long ones come first, so that the short ones can run beside them.
CASES = {
    "overload": Case("a pool of 4 at 90 % of its capacity gets 110 % for 2 minutes", overload, is_busy=True),
    "loop": Case("one of 3 is in a crash loop for 63 s: 6 s up, 1 s down", restarts([0] * 9, 1, pause=6), size=3),
    "command": Case("one of 3 restarts, and a file's command restarts all 3", restart_on_request, size=3, has_peer_lists=True),
    "flaky": Case("one of 4 fails half of its requests for 60 s", outage(1, Application.fail_half, 60)),
    "hang": Case("one of 4 hangs for 35 s", outage(1, Application.hang, 35)),
    "errors": Case("one of 4 answers with errors for 20 s", outage(1, Application.fail_all, 20)),
    "crash": Case("one of 4 crashes for 20 s", outage(1, Application.crash, 20)),
    "crashes": Case("three of 4 crash for 20 s", outage(3, Application.crash, 20)),
    "rolling": Case("4 restart for 1 s each, 3 s apart", restarts([0, 1, 2, 3], 1, pause=2)),
    "database": Case("a shared database is down for 6 s, so all 4 answer with errors", outage(4, Application.fail_all, 6)),
    "pause": Case("one of 4 pauses for 3 s, just before its check", outage(1, Application.hang, 3), phase=0.95),
    "together": Case("all 10 restart together for 1.5 s", outage(10, Application.crash, 1.5), size=10),
    "helper": Case("a checked helper restarts on all 10 for 1.5 s", restart_helpers, size=10, has_helpers=True),
    "primary": Case("the only primary restarts for 1 s, beside a replica", restarts([0], 1, pause=0), size=2, tag="primary"),
    "turns": Case("2 restart in turn for 1 s each, 0.2 s apart", restarts([0, 1], 1, pause=0.2), size=2),
}


def build(case: Case, cluster: Cluster) -> Service:
    """Starts the applications, and prepares the settings of the agents."""
    first, *servers = cluster.agents
    for server in servers:
        server.settings["services"] = [SERVICE | {"tags": [case.tag]} if case.tag and server is servers[0] else SERVICE]
        if case.has_helpers:
            server.settings["checks"] = [{"name": "helper", "tcp": f"127.0.0.1:{HELPER_PORT}"}]
        if case.has_peer_lists:
            (server.directory / "peers.j2").write_text(PEERS_TEMPLATE)
            server.settings["templates"] = [{"from": "peers.j2", "to": "peers", "then": "touch restart"}]

    kind = BusyApplication if case.is_busy else Application
    service = Service(Balancer(first, case.tag), [kind(server) for server in servers])
    if case.has_helpers:
        service.helpers = [Application(server, HELPER_PORT) for server in servers]
    if case.is_busy:
        service.rate = 0.9 * CAPACITY * case.size
    return service


def measure(case: Case, program: str) -> list[object]:
    """Returns the cells of one row."""
    cluster = Cluster(program, case.size + 1)
    with hosts_of(cluster):
        service = build(case, cluster)
        balancer = service.balancer

        with cluster:
            balancer.wait_for(1 if case.tag else case.size)
            if not case.is_busy:
                service.applications[0].wait_for_phase(case.phase, INTERVAL, healthy_since=time.time())

            before = balancer.reloads()
            with service.traffic():
                case.script(service)
                time.sleep(AFTERMATH)
            reloads = [now - then for now, then in zip(balancer.reloads(), before, strict=True)]
            at_end = len(balancer.addresses())

    lost, sent = service.lost(), len(service.requests[0])
    remarks = [f"{sum(lost) / (sent * len(lost)):.1%} of all requests failed"] if case.is_busy else []
    return [sent, *lost, *reloads, len(service.left), at_end, ", ".join(remarks + service.remarks)]


def report(programs: dict[str, str], names: list[str]) -> None:
    """Runs each case with all programs at the same time, and prints the results."""
    print(f"{'':21}{'requests':>9}{'lost through':^27}{'reloads':^14}{'servers':^18}".rstrip())
    print(ROW.format("case", "", "of each", "DNS", "HAProxy", "nginx", "HAProxy", "nginx", "left DNS", "at end", "").rstrip(), flush=True)

    def rows(name: str) -> list[str]:
        with ThreadPoolExecutor(len(programs)) as threads:
            results = {label: threads.submit(measure, CASES[name], program) for label, program in programs.items()}
        return [ROW.format(name, label, *result.result()).rstrip() for label, result in results.items()]

    with ThreadPoolExecutor(CASES_AT_ONCE) as threads:
        for lines in threads.map(rows, names):
            print(*lines, sep="\n", flush=True)
