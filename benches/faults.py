"""What happens to a service in the cases of `everyday.py`."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from applications import Application, spawn
from balanced_service import Service
from busy_server import CAPACITY
from local_agent import until

# Asks `deploy` below to restart the application, and ends when that is done.
DEPLOY_SCRIPT = "touch restart; while [ -e restart ]; do sleep 0.05; done"
# The time between two checks in the case `slow`, in seconds.
LONG_INTERVAL = 10

Script = Callable[[Service], None]


def figures(seconds: list[float]) -> str:
    return " / ".join(f"{value:.1f}" for value in seconds) or "-"


def disturb(victims: list[Application], fault: Callable[[Application], None], seconds: float) -> None:
    for victim in victims:
        fault(victim)
    time.sleep(seconds)

    with ThreadPoolExecutor(len(victims)) as threads:
        list(threads.map(Application.repair, victims))


def outage(count: int, fault: Callable[[Application], None], seconds: float, times: int = 1, pause: float = 0) -> Script:
    """So many applications have the fault at the same time."""
    def script(service: Service) -> None:
        for _ in range(times):
            disturb(service.applications[:count], fault, seconds)
            time.sleep(pause)

    return script


def restarts(order: list[int], seconds: float, pause: float) -> Script:
    """The applications with these indexes restart, one after the other."""
    def script(service: Service) -> None:
        for index in order:
            disturb([service.applications[index]], Application.crash, seconds)
            time.sleep(pause)

    return script


def crash_loops(count: int, uptime: float, seconds: float, pause: float = 0) -> Script:
    """So many applications keep crashing for 1 s. Each runs a little longer than the one before it, so they are out of step."""
    def script(service: Service) -> None:
        end = time.monotonic() + seconds

        def loop(index: int) -> None:
            time.sleep(uptime * index / count)
            while time.monotonic() < end:
                disturb([service.applications[index]], Application.crash, 1)
                time.sleep(uptime * (1 + index / 10))

        with ThreadPoolExecutor(count) as threads:
            list(threads.map(loop, range(count)))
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


def pause_at_checks(service: Service) -> None:
    victim = service.applications[0]
    for _ in range(2):
        victim.wait_for_phase(0.975, LONG_INTERVAL, healthy_since=time.time())
        disturb([victim], Application.hang, 1.5)
        # The extra attempts after a timeout would be mistaken for the schedule.
        time.sleep(4)

    time.sleep(LONG_INTERVAL)
    seconds = [service.seconds_out.get(application.host.ip, 0) for application in service.applications]
    service.remarks.append(f"{figures(seconds)} s out of DNS")


@contextlib.contextmanager
def deploy(service: Service) -> Iterator[list[float]]:
    """Runs `serf deploy` to its end. After each restart, the list gains the seconds for which that server had been out of DNS."""
    host = service.balancer.host
    command = spawn(host, host.program, "deploy", "web", "v2")
    drains: list[float] = []
    stopped = threading.Event()

    def supervise(application: Application) -> None:
        request = application.host.directory / "restart"
        while not stopped.wait(0.05):
            if request.exists():
                drain = service.out_for(application.host.ip)
                disturb([application], Application.crash, 1)
                request.unlink()
                drains.append(drain)

    with ThreadPoolExecutor(len(service.applications)) as threads:
        supervisors = threads.map(supervise, service.applications)
        try:
            yield drains
            service.remarks.append(f"exit code {command.wait()}")
        finally:
            stopped.set()
        list(supervisors)


def blip_in_healthy_time(service: Service) -> None:
    with deploy(service) as drains:
        until("the restarts of the deploy", lambda: len(drains), 1)
        time.sleep(3)
        disturb(service.applications, Application.fail_all, 4)
        time.sleep(30)


def restart_cache_in_drain(service: Service) -> None:
    with deploy(service) as drains:
        until("the first drain of the deploy", lambda: service.out_for(service.applications[0].host.ip) > 1)
        disturb(service.helpers, Application.crash, 6)
    service.remarks.append(f"scripts began {figures(drains)} s into their drains")
