"""The agent watches the port of a local check. The checks here run once an hour, so nothing else can explain a change."""

import json
import os
import platform
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness import run, start, until, write
from testbed.agents import await_members
from testbed.cases import addresses, expect, expect_to_stay
from testbed.machine import Machine

pytestmark = pytest.mark.discovery

PORT = 8080
CHECK = {"name": "up", "every": "1h"}
TCP = {"tcp": f"127.0.0.1:{PORT}"}
NGINX = f"""
daemon off; pid nginx.pid; error_log stderr; user root;
events {{}}
http {{ access_log requests; server {{ listen {PORT}; return 200; }} }}
"""
# It refuses `socket(AF_NETLINK, _, NETLINK_SOCK_DIAG)`, as a strict sandbox does.
WITHOUT_SOCK_DIAG = """#!{python}
import ctypes, os, struct, sys
LOAD, IS_EQUAL, RETURN = 0x20, 0x15, 6
steps = [(LOAD, 0, 0, 0), (IS_EQUAL, 0, 5, {socket_call}), (LOAD, 0, 0, 16), (IS_EQUAL, 0, 3, 16), (LOAD, 0, 0, 32),
         (IS_EQUAL, 0, 1, 4), (RETURN, 0, 0, 0x50001), (RETURN, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
assert ctypes.CDLL(None).prctl(22, ctypes.c_ulong(2), struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
os.execv("{program}", ["serf", *sys.argv[1:]])
"""


def pair(cluster, check, has_spare=True, **settings):
    """Returns an observer, and a server with this check. Neither runs yet."""
    cluster.settings["templates"] = []
    observer, server = cluster.add(), cluster.add()
    observer.settings["services"] = [{"name": "web", "port": PORT}] if has_spare else []
    server.settings |= {"services": [{"name": "web", "port": PORT, "checks": [CHECK | check] if check else []}], **settings}
    return observer, server


def start_both(cluster, observer, server):
    cluster.start([observer])
    cluster.start([server])
    await_members(cluster.machines)
    until("the server", lambda: server.ip in observer.dns())


def listen(machine, **options):
    with machine.host.inside():
        return socket.create_server(("0.0.0.0", PORT), **options)


def serve_http(machine, host="127.0.0.1"):
    with machine.host.inside():
        return start("application", f"{sys.executable} -m http.server -b {host} {PORT}")


def crash(process):
    process.kill()
    process.wait()


def expect_out(observer):
    expect([observer], Machine.dns, {observer.ip})


def expect_to_stay_in(observer, server):
    expect_to_stay(observer, lambda it: server.ip in it.dns(), True)
    assert "fails" not in server.log().rpartition("passes")[2]


@pytest.mark.parametrize(("bound", "check"), [
    ("127.0.0.1", {"http": f"http://127.0.0.1:{PORT}/"}),
    ("::1", {"http": f"http://localhost:{PORT}/"}),
    ("::", TCP),
    ("0.0.0.0", {"tcp": f"OWN:{PORT}"}),
])
def test_application_is_in_rotation_exactly_while_it_runs(cluster, bound, check):
    observer, server = pair(cluster, check)
    # Clients use another port, so that the checked one may be on loopback.
    server.settings["services"][0]["port"] = 80
    [settings] = server.settings["services"][0]["checks"]
    settings |= {key: target.replace("OWN", server.ip) for key, target in check.items()}
    cluster.start([observer, server])
    until("the first result", lambda: "refused" in observer.attempt("services web").stdout)

    for _ in range(2):
        application = serve_http(server, bound)
        expect([observer], Machine.dns, addresses([observer, server]))
        crash(application)
        expect_out(observer)


@pytest.mark.parametrize("failures", [{}, {"FailuresBeforeCritical": 2}])
def test_consuls_check_is_watched_unless_it_has_its_own_threshold(cluster, failures):
    observer, server = pair(cluster, None, services=[], consul_addr="127.0.0.1:8500")
    cluster.start([observer, server])
    application = listen(server)
    service = {"Name": "web", "Port": PORT, "Check": {"TCP": TCP["tcp"], "Interval": "1h", **failures}}
    with server.host.inside():
        run(f"curl -sf -X PUT -d '{json.dumps(service)}' 127.0.0.1:8500/v1/agent/service/register")
    until("the server", lambda: server.ip in observer.dns())
    expect_to_stay_in(observer, server)

    application.close()
    if failures:
        expect_to_stay_in(observer, server)
    else:
        expect_out(observer)


def test_check_of_the_node_is_watched_too(cluster):
    observer, server = pair(cluster, None, checks=[CHECK | TCP])
    with listen(server):
        start_both(cluster, observer, server)
        expect_to_stay_in(observer, server)
    expect_out(observer)


@pytest.mark.parametrize("how", ["configured", "registered", "last instance"])
def test_own_falls_or_the_last_instance_rides_out_a_restart_also_after_one_of_the_agent(cluster, how):
    check = {"configured": TCP | {"falls": 3}, "registered": None, "last instance": TCP}[how]
    observer, server = pair(cluster, check, has_spare=how != "last instance")
    with listen(server):
        start_both(cluster, observer, server)
        if how == "registered":
            server.settings["services"] = []
            assert server.reload().returncode == 0
            server.command(f"services register -name=web -port={PORT} -tcp={TCP['tcp']} -every=1h -falls=3")
        server.command("restart")
        until("the server", lambda: server.ip in observer.dns())
        expect_to_stay_in(observer, server)
    expect_to_stay_in(observer, server)


def test_watch_goes_on_after_a_restart_of_the_agent(cluster):
    observer, server = pair(cluster, TCP)
    with listen(server):
        start_both(cluster, observer, server)
        server.command("restart")
        expect_to_stay_in(observer, server)
    expect_out(observer)


def test_port_of_another_machine_is_not_watched(cluster):
    observer, server = pair(cluster, TCP)
    server.settings["services"][0]["checks"][0]["tcp"] = f"{observer.ip}:{PORT}"
    with listen(observer), listen(server):
        start_both(cluster, observer, server)
        expect_to_stay_in(observer, server)
    expect_to_stay_in(observer, server)


def test_reload_of_nginx_is_no_crash_and_it_sees_no_extra_request(cluster):
    observer, server = pair(cluster, {"http": f"http://127.0.0.1:{PORT}/"})
    write("nginx.conf", NGINX)
    with server.host.inside():
        nginx = start("nginx", f"nginx -p {os.getcwd()} -c nginx.conf")
    until("nginx", Path("nginx.pid").exists)
    start_both(cluster, observer, server)

    expect_to_stay(observer, lambda it: nginx.send_signal(signal.SIGHUP) or server.ip in it.dns(), True)
    assert len(Path("requests").read_text().splitlines()) == 1


def test_handover_with_so_reuseport_is_no_crash(cluster):
    observer, server = pair(cluster, TCP)
    sockets = [listen(server, reuse_port=True)]
    start_both(cluster, observer, server)

    def hand_over(machine):
        sockets.append(listen(server, reuse_port=True))
        sockets.pop(0).close()
        return server.ip in machine.dns()

    expect_to_stay(observer, hand_over, True)
    sockets.pop().close()
    expect_out(observer)


def test_socket_that_the_service_manager_holds_outlasts_its_application(cluster):
    observer, server = pair(cluster, TCP)
    with listen(server) as held:
        application = subprocess.Popen(["sleep", "600"], pass_fds=[held.fileno()])
        start_both(cluster, observer, server)
        crash(application)
        expect_to_stay_in(observer, server)


def test_full_accept_queue_is_no_crash(cluster):
    observer, server = pair(cluster, TCP | {"timeout": "1s"})
    with listen(server, backlog=1), ExitStack() as clients:
        start_both(cluster, observer, server)
        with server.host.inside(), pytest.raises(TimeoutError):
            for _ in range(10):
                clients.enter_context(socket.create_connection(("127.0.0.1", PORT), timeout=0.5))
        expect_to_stay_in(observer, server)


def test_port_that_is_forwarded_as_docker_does_it_needs_no_listener(cluster):
    observer, server = pair(cluster, TCP)
    with server.host.inside():
        rule = f"table ip nat {{ chain output {{ type nat hook output priority -100; tcp dport {PORT} redirect to :80; }}; }}"
        subprocess.run(["nft", "-f", "-"], input=rule, text=True, check=True)
    # Docker's proxy comes and goes beside the rule.
    with listen(server):
        start_both(cluster, observer, server)
        expect_to_stay_in(observer, server)
    expect_to_stay_in(observer, server)


def test_crash_loop_stays_out_and_status_names_it(cluster):
    observer, server = pair(cluster, TCP)
    with listen(server):
        start_both(cluster, observer, server)
        expect_to_stay_in(observer, server)

    write("application.py", f"import socket, time\nwith socket.create_server(('', {PORT})): time.sleep(1)")
    with server.host.inside():
        loop = start("loop", f"sh -c 'while sleep 1; do {sys.executable} -S application.py; done'")
    until("the status", lambda: "as in a crash loop" in observer.attempt("status").stdout)
    expect_to_stay(observer, Machine.dns, {observer.ip})

    crash(loop)
    with ExitStack() as stack:
        until("the port", lambda: bool(stack.enter_context(listen(server))))
        expect_to_stay(observer, Machine.dns, {observer.ip})
        expect([observer], Machine.dns, addresses([observer, server]))


def test_application_that_a_deploy_has_restarted_returns_when_it_is_ready(cluster):
    observer, server = pair(cluster, {"http": f"http://127.0.0.1:{PORT}/ready"})
    script = f"nohup sh -c 'sleep 1; exec {sys.executable} -m http.server {PORT}' & (sleep 3; touch ready) &"
    server.settings["services"][0]["deploy"] = {"run": script}
    cluster.start([observer, server])
    until("the instance", lambda: " running " in observer.attempt("deploy web").stdout)

    observer.command(f"deploy -healthy-time=0 -skip={observer} web v1")
    expect([observer], Machine.dns, addresses([observer, server]))


def test_agent_that_may_not_ask_the_kernel_says_so_once_and_keeps_its_interval(cluster):
    observer, server = pair(cluster, TCP | {"every": "200ms"})
    socket_call = {"x86_64": 41, "aarch64": 198}[platform.machine()]
    write("confined", WITHOUT_SOCK_DIAG.format(python=sys.executable, socket_call=socket_call, program=server.program))
    server.program = os.path.abspath("confined")

    with listen(server, backlog=4096):
        start_both(cluster, observer, server)
        expect_to_stay_in(observer, server)
    expect_out(observer)
    assert server.log().count("cannot ask the kernel for the listening ports") == 1


def test_agent_only_holds_its_socket_to_the_kernel_while_it_has_a_local_check(cluster):
    def kernel_sockets():
        with server.host.inside():
            sockets = Path("/proc/thread-self/net/netlink").read_text().splitlines()
        # The third column is 0 for the kernel's own socket.
        return sum(line.split()[1] == "4" and line.split()[2] != "0" for line in sockets)

    # The ports for commands and HTTP each have one too, to tell their users apart.
    of_listeners = 2
    observer, server = pair(cluster, TCP)
    with listen(server):
        start_both(cluster, observer, server)
        until("the socket", kernel_sockets, of_listeners + 1)

    server.settings["services"][0]["checks"] = [{"run": "true"}, {"tcp": f"{observer.ip}:7946"}]
    assert server.reload().returncode == 0
    until("the end of the watch", kernel_sockets, of_listeners)
