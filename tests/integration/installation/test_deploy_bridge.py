"""Deploys with `root_script`, through the real bridge. systemd-socket-activate stands in for the socket unit."""

import json
import os
import select
import shlex
import signal
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from harness import TIMEOUT, until, write
from sandbox import processes
from testbed.agents import KEY
from testbed.deploys import finish

pytestmark = [pytest.mark.discovery, pytest.mark.security]

SCRIPTS = "/etc/serf/deploy.d"
SOCKET = "/run/serf-deploy/socket"
BRIDGE = f"serf deploy -bridge={SCRIPTS}"
AS_AGENT = "exec setpriv --reuid=serf --regid=serf --init-groups"
REFUSES = "the deploy bridge refuses: "
WAITING = "[waiting for an earlier run of this script to end]"
ENDED = "[ended what the script left running: "

# The script's children inherit its lock, so a run fails if anything of an earlier one is left.
PROLOGUE = """#!/bin/bash
cd {directory}
exec 9>$HOSTNAME-{name}.lock
flock -n 9 || {{ echo overlap >>runs; exit 99; }}
"""
HOLD = 'echo "$SERF_DEPLOY_VERSION" >>runs; while [ -e "hold-$SERF_DEPLOY_VERSION" ]; do sleep 0.05; done'
# It takes a moment to clean up, and prints although the agent may be gone.
TIDY = f"trap 'sleep 0.5; echo cleaning up; echo cleaned >>runs; exit 1' TERM; {HOLD}"
STUBBORN = f"trap '' TERM; {HOLD}"

# It sends its standard input, and prints the bridge's output. The last line is the last frame, in JSON.
CLIENT = f"""
import json, socket, struct, sys
with socket.socket(socket.AF_UNIX) as bridge:
    bridge.connect("{SOCKET}")
    bridge.sendall(sys.stdin.buffer.read())
    if "close" in sys.argv:
        bridge.shutdown(socket.SHUT_WR)
    frames = bridge.makefile("rb")
    while True:
        tag, length = struct.unpack(">cI", frames.read(5))
        text = frames.read(length).decode()
        if tag == b"E":
            break
        print(text, end="", flush=True)
    print("\\n" + json.dumps(text))
"""


class Server:
    """A machine with the user `serf` and the script `web`."""

    def __init__(self, machine):
        self.machine, self.run = machine, machine.run
        write("runs", "")
        write("client.py", CLIENT)
        self.run(f"install -d {SCRIPTS} /run/serf-deploy; install -d -o serf /run/serf /var/lib/serf")
        self.install(HOLD)

    def install(self, body, name="web"):
        script = PROLOGUE.format(directory=Path.cwd(), name=name) + body
        self.run(f"install -m 755 /dev/stdin {SCRIPTS}/{name}", script)

    def listen(self):
        self.machine.start(f"systemd-socket-activate --accept --inetd -E OF_THE_BRIDGE=1 -l {SOCKET} {BRIDGE}", "bridge")
        until("the socket", lambda: self.machine.attempt(f"ss -xlH src {SOCKET} | grep -q LISTEN").returncode, 0, interval=0.02)
        self.run(f"chown serf {SOCKET}; chmod 600 {SOCKET}")

    @contextmanager
    def late_bridge(self):
        """Connections wait in the socket's queue, as they do when systemd is busy."""
        [listener] = self.find("systemd-socket-activate")
        os.kill(listener, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(listener, signal.SIGCONT)

    def configure(self, **deploy):
        service = {"name": "web", "id": "web-a", "port": 8080, "deploy": {"drain_time": "10ms", **deploy}}
        settings = {"bind": self.machine.ip, "encrypt_key": KEY, "data_dir": "/var/lib/serf", "rpc_addr": "unix:/run/serf/rpc.sock",
                    "services": [service]}
        self.run("install -m 640 -g serf /dev/stdin /etc/serf/agent.json", json.dumps(settings))

    def start_agent(self, **deploy):
        self.configure(root_script="web", **deploy)
        self.machine.start_agent(f"{AS_AGENT} env OF_THE_AGENT=1 serf agent -config-dir=/etc/serf")

    def launch(self, command, stdin=""):
        process = subprocess.Popen(["./ssh", self.machine.name, command], text=True,
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        with process.stdin:
            process.stdin.write(stdin)
        # Otherwise `communicate` would flush the closed pipe.
        process.stdin = None
        return process

    def begin_deploy(self, arguments):
        return self.launch(f"serf deploy -healthy-time=0 {arguments}")

    def deploy(self, arguments, exit_code=0):
        return finish(self.begin_deploy(arguments), exit_code)

    def send(self, line, flags=""):
        """Talks to the bridge as the agent's user."""
        return self.launch(f"{AS_AGENT} python3 -IS ../client.py {flags}", line)

    def ask(self, line, flags=""):
        """Returns the bridge's error, which is empty after a success."""
        return result(self.send(line, flags))

    def log(self):
        return self.run("cat /var/lib/serf/deploy-logs/web-a.log")

    def in_rotation(self):
        """The versions of the available instances."""
        return [it.get("version") for it in json.loads(self.run("serf services -format=json web")) if it["available"]]

    def drains(self):
        """How often the service has left rotation. Unlike polling, the history misses no short absence."""
        entries = json.loads(self.run(f"serf history -format=json {self.machine.name}"))["entries"]
        return [it["change"] for it in entries].count("service-drained")

    def find(self, text):
        """The machine's processes whose command line begins with the text."""
        found = []
        for process in processes(beside=self.machine.first_process):
            with suppress(OSError):
                if Path(f"/proc/{process}/cmdline").read_text().replace("\0", " ").startswith(text):
                    found.append(process)
        return found

    def scripts(self):
        return self.find("/bin/bash ")


@pytest.fixture
def server(fresh):
    server = Server(fresh("web-1"))
    server.listen()
    return server


def request(**changes):
    return json.dumps({"script": "web", "version": "v1", "service": "web", "id": "web", "port": 8080, "check_only": False} | changes) + "\n"


def result(client):
    return json.loads(finish(client, 0).splitlines()[-1])


def first_line(process):
    assert select.select([process.stdout], [], [], TIMEOUT)[0], "no output"
    return process.stdout.readline()


def runs():
    return Path("runs").read_text().split()


def hold(version):
    """The script waits until you unlink the file."""
    path = Path(f"hold-{version}")
    path.touch()
    return path


def test_script_runs_as_root_with_only_the_documented_variables(server):
    server.install("cp /proc/$$/environ variables; echo $(id -u) $(id -G) $OLDPWD $(readlink /proc/$$/fd/0); echo a warning >&2")
    server.start_agent()

    assert "a warning" not in server.deploy("web 1.2.3+build@sha256:ab")
    assert server.in_rotation() == ["1.2.3+build@sha256:ab"]
    assert "\n0 0 / /dev/null\na warning\n" in server.log()

    variables = dict(it.split("=", 1) for it in Path("variables").read_text().split("\0") if it)
    path = variables.pop("PATH").split(":")
    assert {"/usr/local/bin", "/usr/sbin", "/usr/bin"} <= set(path) and all(it.startswith("/") for it in path)
    assert variables == {
        "LANG": "C.UTF-8", "HOME": "/root", "USER": "root", "LOGNAME": "root", "SERF_DEPLOY_VERSION": "1.2.3+build@sha256:ab",
        "SERF_SERVICE_NAME": "web", "SERF_SERVICE_ID": "web-a", "SERF_SERVICE_PORT": "8080",
    }


@pytest.mark.parametrize("body", [
    pytest.param("echo first; echo second >/dev/stderr; echo third | tee /dev/stderr >/dev/null", id="stderr"),
    pytest.param("echo first; runuser -u serf -- sh -c 'echo second >/dev/stderr'; echo third", id="other_user"),
    pytest.param("exec > >(sleep 0.3; tee copy); echo first; echo second; echo third", id="tee"),
])
def test_failed_script_shows_its_exit_code_and_its_own_error(server, body):
    server.install(f"{body}; exit 3")
    server.start_agent()

    output = server.deploy("web v1", exit_code=1)
    assert "exit status 3\n    | first\n    | second\n    | third\n" in output and ENDED not in output
    assert server.in_rotation() == []


def test_much_output_is_whole_in_the_log_and_its_end_is_shown(server):
    server.install(r"seq 500000; printf 'not UTF-8: \377\nthe cause'; exit 3")
    server.start_agent()

    output = server.deploy("web v1", exit_code=1)
    assert "| 500000\n" in output and "| the cause\n" in output and len(output) < 10_000
    server.run("seq 500000 >wanted; grep -ax '[0-9]\\+' /var/lib/serf/deploy-logs/web-a.log | cmp - wanted")


@pytest.mark.parametrize(("how", "body"), [
    *(pytest.param(how, TIDY, id=how) for how in ["timeout", "kill", "stop", "later_deploy", "stop_of_the_bridge"]),
    *(pytest.param(how, STUBBORN, id=f"{how}-ignoring_sigterm") for how in ["timeout", "kill"]),
])
def test_interrupted_script_has_ended_before_the_next_one_starts(server, how, body):
    server.install(body)
    server.start_agent(timeout="3s" if how == "timeout" else "1h")
    hold("v1")
    first = server.begin_deploy("-health-timeout=1s web v1")
    until("the script", runs, ["v1"], interval=0.02)

    if how == "timeout":
        assert "timed out after 3s" in finish(first, 1)
        server.configure(root_script="web")
        server.run("serf reload")
    elif how in ("kill", "stop"):
        server.machine.agent.send_signal(signal.SIGKILL if how == "kill" else signal.SIGTERM)
        server.machine.agent.wait(TIMEOUT)
        server.start_agent()
    elif how == "stop_of_the_bridge":
        [bridge] = server.find(BRIDGE)
        os.kill(bridge, signal.SIGTERM)
        finish(first, 1)

    server.deploy("web v2")
    assert runs() == (["v1", "cleaned", "v2"] if body == TIDY else ["v1", "v2"])
    assert server.scripts() == [] and server.in_rotation() == ["v2"]
    assert first.wait(TIMEOUT) == 1


def test_script_ends_with_the_agent_even_if_no_deploy_follows(server):
    server.install(f"setsid sleep 600 & {TIDY}")
    server.start_agent()
    hold("v1")
    server.begin_deploy("web v1")
    until("the script", runs, ["v1"])

    server.machine.agent.kill()
    until("the end of the script", lambda: server.scripts() + server.find("sleep 600") + server.find(BRIDGE), [])
    assert runs() == ["v1", "cleaned"]


@pytest.mark.parametrize("second", [{}, {"service": "api", "id": "api"}, {"script": "alias"}], ids=["same", "other_service", "link"])
def test_script_never_runs_twice_at_once_but_holds_up_no_other_script(server, second):
    server.install(HOLD, name="db")
    server.run(f"ln -s web {SCRIPTS}/alias")
    held = hold("v1")
    first = server.send(request())
    until("the script", runs, ["v1"])

    waiting, abandoned = (server.send(request(version=version, **second)) for version in ["v2", "never"])
    for client in waiting, abandoned:
        assert WAITING in first_line(client)
    abandoned.kill()
    until("the end of its bridge", lambda: len(server.find(BRIDGE)), 2)

    assert server.ask(request(check_only=True, **second)) == ""
    assert finish(server.send(request(script="db", version="v3")), 0) == '\n""\n'
    assert runs() == ["v1", "v3"]

    held.unlink()
    assert (result(first), result(waiting)) == ("", "")
    assert runs() == ["v1", "v3", "v2"]


def test_script_that_points_its_name_at_a_new_release_still_runs_alone(server):
    server.install(HOLD, name="new")
    server.run(f"cd {SCRIPTS}; mv web old; ln -s old web")
    held = hold("v1")
    first = server.send(request())
    until("the script", runs, ["v1"])

    server.run(f"ln -sf new {SCRIPTS}/web")
    second = server.send(request(version="v2"))
    assert WAITING in first_line(second)

    held.unlink()
    assert (result(first), result(second), runs()) == ("", "", ["v1", "v2"])


@pytest.mark.parametrize("body", [
    pytest.param("nohup sleep 600 &", id="nohup"),
    pytest.param("setsid sleep 600 >/dev/null 2>&1 &", id="setsid"),
    pytest.param("""(env -i setsid sh -c 'trap "" TERM; /bin/sleep 600 &' <&- >/dev/null 2>&1 &)""", id="daemon_that_ignores_sigterm"),
])
def test_what_the_script_leaves_running_is_ended_and_named(server, body):
    bystander = server.machine.start("exec sleep 700", "bystander")
    server.install(body)
    server.start_agent()

    assert "ended what the script left running: sleep" in server.deploy("web v1")
    assert server.find("sleep 600") + server.find("/bin/sleep 600") == []
    assert f"{ENDED}sleep" in server.log()
    assert bystander.poll() is None and server.in_rotation() == ["v1"]


def test_script_that_leaves_nothing_is_neither_blamed_nor_delayed(server):
    server.install("sleep 0.1 & wait; (true &); exec > >(tee copy); echo done; touch finished")

    # A busy machine can delay one run, but the wait for leftovers would delay all.
    delays = []
    for _ in range(3):
        assert finish(server.send(request()), 0) == 'done\n\n""\n'
        delays.append(time.time() - Path("finished").stat().st_mtime)
    assert min(delays) < 1


# What breaks the script, what the refusal says, and what mends it. The commands run in the directory of the scripts.
FAULTS = [
    ("mv web web.saved", f"{SCRIPTS}/web", "mv web.saved web"),
    ("chmod -x web", "executable", "chmod +x web"),
    ("chmod g+w web", f"{SCRIPTS}/web", "chmod g-w web"),
    ("chown serf web", f"{SCRIPTS}/web", "chown root web"),
    ("chown serf /etc/serf", "/etc/serf ", "chown root /etc/serf"),
    (f"mv {SOCKET} {SOCKET}.saved", "cannot reach the deploy bridge", f"mv {SOCKET}.saved {SOCKET}"),
    (f"chown root {SOCKET}", "cannot reach the deploy bridge", f"chown serf {SOCKET}"),
]


def test_refusal_names_its_cause_and_keeps_the_server_in_rotation(server):
    server.start_agent()
    server.deploy("web v0")

    for number, (fault, cause, remedy) in enumerate(FAULTS, 1):
        server.run(f"cd {SCRIPTS}; {fault}")
        output = server.deploy(f"web v{number}", exit_code=1)
        assert cause in output and (REFUSES in output or SOCKET in fault), fault
        assert "out of rotation" not in output, fault
        assert (server.in_rotation(), server.drains(), len(runs())) == ([f"v{number - 1}"], number, number), fault

        server.run(f"cd {SCRIPTS}; {remedy}")
        server.deploy(f"web v{number}")
        assert server.in_rotation() == [f"v{number}"]


def test_deploy_waits_for_a_late_bridge_with_the_server_in_rotation(server):
    server.start_agent()
    until("the service", server.in_rotation, [None])

    with server.late_bridge():
        deploy = server.begin_deploy("web v1")
        # That is longer than the command waits for one call.
        with pytest.raises(subprocess.TimeoutExpired):
            deploy.wait(7)
        assert (server.in_rotation(), server.drains(), runs()) == ([None], 0, [])

    finish(deploy, 0)
    assert (server.in_rotation(), runs()) == (["v1"], ["v1"])


def test_bridge_that_stays_silent_fails_the_deploy_after_its_timeout(server):
    server.start_agent(timeout="3s")
    until("the service", server.in_rotation, [None])

    with server.late_bridge():
        assert "the deploy bridge has not answered within 3s" in server.deploy("web v1", exit_code=1)
    assert (server.in_rotation(), server.drains(), runs()) == ([None], 0, [])


def test_rollback_goes_on_past_a_server_that_refuses_and_can_be_finished(server, fresh):
    other = Server(fresh("web-2"))
    other.listen()
    for it in server, other:
        it.start_agent()
    other.run(f"serf join {server.machine.ip}")
    until("both instances", lambda: server.in_rotation() + other.in_rotation(), [None] * 4)
    for version in "v1", "v2":
        server.deploy(f"web {version}")

    server.run(f"chmod o+w {SCRIPTS}/web")
    assert f"web-1 failed: {REFUSES}" in server.deploy("-rollback web v1", exit_code=1)
    until("the versions", server.in_rotation, ["v2", "v1"])
    assert server.drains() == 2

    server.run(f"chmod o-w {SCRIPTS}/web")
    server.deploy("-rollback web")
    until("the versions", server.in_rotation, ["v1", "v1"])


def test_agent_starts_and_serves_without_the_bridge(fresh):
    server = Server(fresh("web-1"))
    server.run(f"rm -r {SCRIPTS} /run/serf-deploy")
    server.start_agent()
    until("the service", server.in_rotation, [None])

    assert "cannot reach the deploy bridge" in server.deploy("web v1", exit_code=1)
    assert (server.in_rotation(), server.drains()) == ([None], 0)


def test_outdated_server_catches_up_once_its_bridge_is_there(server):
    server.start_agent()
    server.deploy("web v1")
    server.run(f"mv {SOCKET} {SOCKET}.saved")
    server.deploy("-rollback -force web v0", exit_code=1)
    server.machine.stop_agent()

    server.start_agent()
    until("the cause", lambda: "cannot reach the deploy bridge" in server.machine.attempt("serf status").stdout)
    assert server.in_rotation() == []

    server.run(f"mv {SOCKET}.saved {SOCKET}")
    until("the new version", server.in_rotation, ["v0"])


def test_only_the_configuration_can_name_a_script_and_only_by_its_name(server):
    check = "serf agent -check-config -config-dir=/etc/serf"
    for deploy in {}, {"run": "true", "root_script": "web"}:
        server.configure(**deploy)
        error = server.machine.refuse(check)
        assert "'run'" in error and "'root_script'" in error, error
    for name in f"{SCRIPTS}/web", "../web", "web v1", "":
        server.configure(root_script=name)
        assert "root_script" in server.machine.refuse(check), name

    server.start_agent()
    service = json.dumps({"name": "api", "port": 81, "deploy": {"root_script": "web"}})
    assert "only the agent's configuration" in server.machine.refuse("serf services register -", service)

    server.run("""echo '{"http_addr": "127.0.0.1:7374"}' >/etc/serf/http.json; serf restart""")
    assert "only the agent's configuration" in server.run("curl -s -X PUT -d @- 127.0.0.1:7374/v1/local/services/api", service)
    assert "api" not in server.run("serf services")


def expect_refusal(server, line, cause, flags=""):
    before = runs()
    error = server.ask(line, flags)
    assert error.startswith(REFUSES) and cause in error, f"{line[:200]!r}: {error!r}"
    assert error.isprintable() and len(error) < 1000, repr(error)
    assert runs() == before, line


def expect_run(server, line):
    before = runs()
    assert server.ask(line) == "", line
    assert runs() == [*before, json.loads(line)["version"]]


@pytest.mark.parametrize(("key", "cause", "bad", "good"), [
    pytest.param("script", "has a path", [f"{SCRIPTS}/web", "../deploy.d/web", "./web", "sub/web", "web/"], ["0_Web-a..b"], id="path"),
    pytest.param("script", "not the name of a script", ["..", ".", "", ".web", "web~", "#web#", "-web", "web\0", "web\n", "w" * 65],
                 ["web.sh", "w" * 64], id="name"),
    pytest.param("version", "version", ["", "-rf", "../v1", "v1 v2", "v1;true", "$(true)", "v1\nA=b", "v1\0", "vé", "1" * 129],
                 ["1.2.3+build@sha256:ab", "1" * 128], id="version"),
    pytest.param("service", "'name' is", ["", "-web", "../web", "web api", "$(true)", "web\nA=b"], ["Web-2_a"], id="service"),
    pytest.param("id", "'id' is", ["", "-web", "../web", "web a", "$(true)", "web\nA=b"], ["web-2.a:8080"], id="id"),
])
def test_bridge_refuses_invalid_values(server, key, cause, bad, good):
    # The files exist, so only the name can be the reason.
    names = [".web", "web~", "#web#", "-web", "web\n", "sub/web", "w" * 65, *good] if key == "script" else []
    server.run(f"cd {SCRIPTS}; mkdir sub; for name in {shlex.join(names)}; do cp -- web \"$name\"; done")

    for value in bad:
        expect_refusal(server, request(**{key: value}), cause)
    for value in good:
        expect_run(server, request(**{key: value}))


def test_bridge_refuses_a_malformed_request(server):
    def padded(length):
        return request().rjust(length)

    for line, cause in [
        (request(environment={"A": "b"}), "environment"),
        (request().replace('"version": "v1", ', ""), "version"),
        (request().replace("{", '{"script": "other", '), "script"),
        (request(port=65536), "65536"),
        (request(port="80; true"), "request"),
        ("web v1\n", "request"),
        ("\n", "request"),
        (request().strip() + request(), "request"),
        (padded(4098), "4096"),
        ("{" * 20_000, "4096"),
    ]:
        expect_refusal(server, line, cause)
    for line in "", request()[:30], request().strip():
        expect_refusal(server, line, "request", flags="close")

    assert server.ask(request(check_only=True)) == "" and runs() == []
    expect_run(server, padded(4096))


WITH_OWN_SHELL = "install /bin/bash /run/app/sh; sed 1s,/bin/bash,/run/app/sh, web | install /dev/stdin app"


# Each command makes the script `app` in the directory of the scripts. /run/app/bin/install is a script that only root can change.
@pytest.mark.parametrize("cases", [
    pytest.param([
        ("true", f"{SCRIPTS}/app"),
        ("mkdir app", "regular file"),
        ("mkfifo -m 755 app", "regular file"),
        ("ln -s /dev/null app", "/dev/null"),
        ("install -m 644 web app", "executable"),
        ("ln -s nosuch app", "nosuch"),
        ("ln -s app app", "link"),
        ("sed 1d web | install /dev/stdin app", "names no interpreter"),
        (r"sed 's/$/\r/' web | install /dev/stdin app", "line ends"),
        ("install -m 700 web app", None),
    ], id="kind"),
    pytest.param([
        ("install -o serf web app", f"{SCRIPTS}/app"),
        ("install -m 775 web app", f"{SCRIPTS}/app"),
        ("install -m 757 web app", f"{SCRIPTS}/app"),
        ("install web app; setfacl -m u:serf:rwx app", f"{SCRIPTS}/app"),
        ("install web app; chown serf .", f"{SCRIPTS} "),
        ("install web app; chmod 1777 .", f"{SCRIPTS};"),
        ("install web app; chmod g+w /etc/serf", "/etc/serf "),
        ("install web app; chown serf /etc", "/etc "),
        ("install -g serf -m 750 web app; chgrp serf . /etc/serf", None),
    ], id="owner"),
    pytest.param([
        ("ln -s /run/app/bin/install app; chown serf /run/app/bin/install", "/run/app/bin/install"),
        ("ln -s /run/app/bin/install app; chmod o+w /run/app/bin", "/run/app/bin "),
        ("ln -s ../../../run/app/bin/install app; chown serf /run/app", "/run/app "),
        (f"ln -s {SCRIPTS}/web /run/serf/link; ln -s /run/serf/link app", "/run/serf "),
        ("ln -s /run/serf/../app/bin/install app", "/run/serf "),
        ("ln -s /run/app/bin/install app", None),
        # Only the owner of the directory can replace a link.
        ("ln -s /run/app/bin/install app; chown -h serf app", None),
        ("ln -s bin /run/app/current; ln -s ../../../run/app/current/../bin/install app", None),
    ], id="link"),
    pytest.param([
        (f"{WITH_OWN_SHELL}; rm /run/app/sh", "needs /run/app/sh"),
        (f"{WITH_OWN_SHELL}; chown serf /run/app/sh", "/run/app/sh does not belong to root"),
        (f"{WITH_OWN_SHELL}; chmod g+w /run/app", "/run/app is writable"),
        (WITH_OWN_SHELL, None),
    ], id="interpreter"),
])
def test_bridge_only_runs_a_file_that_only_root_can_change(server, cases):
    restore = """rm -rf app /run/app /run/serf/link; install -D web /run/app/bin/install
                  chown root:root /etc /etc/serf .; chmod 755 /etc/serf .; chmod -t ."""
    for command, cause in cases:
        print(command)
        server.run(f"set -e; cd {SCRIPTS}; {restore}; {command}")
        if cause:
            for check_only in True, False:
                expect_refusal(server, request(script="app", check_only=check_only), cause)
        else:
            expect_run(server, request(script="app"))
