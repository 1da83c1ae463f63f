"""Web servers with a `deploy` command that a test can hold up or break, and HAProxy in front of them."""

import http.client
import json
import shlex
import subprocess
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import TIMEOUT, start, until, write

from testbed.agents import await_members
from testbed.cases import expect, names

# It runs in the directory of its machine. The application answers with an error until it has ended.
SCRIPT = """
echo $$ > script.pid
echo "$SERF_DEPLOY_VERSION" >> runs
echo "$SERF_SERVICE_NAME $SERF_SERVICE_ID $SERF_SERVICE_PORT" > variables
: > installed
sleep 0.2
while [ -e "hold-$SERF_DEPLOY_VERSION" ]; do sleep 0.05; done
[ ! -e "break-$SERF_DEPLOY_VERSION" ] || { echo "no space left"; exit 3; }
[ -e "spoil-$SERF_DEPLOY_VERSION" ] || printf %s "$SERF_DEPLOY_VERSION" > installed
"""
# Without retries and checks, which would hide a server that is listed by mistake.
HAPROXY = """
global
    stats socket unix@haproxy-SERVICE.sock level admin expose-fd listeners
    maxconn 100
    nbthread 1
    # Otherwise each reload reads all certificates of the system.
    httpclient.ssl.verify none
defaults
    mode http
    retries 0
    timeout connect 5s
    timeout client 10s
    timeout server 10s
listen web
    bind 127.0.0.1:PORT
{% for s in services("SERVICE") %}
    server {{ s.node.name }} {{ s.endpoint }}
{% endfor %}
"""
RELOAD_HAPROXY = """#!/bin/sh
name=haproxy-SERVICE
[ ! -e $name.pid ] || set -- -x "$PWD/$name.sock" -sf "$(cat $name.pid)"
exec haproxy -D -f $name.cfg -p $name.pid "$@"
"""
# A busy machine causes these warnings.
AFTERMATH = {"overloaded", "clock-jump"}
# In seconds.
REQUEST_INTERVAL = 0.03


class Application(BaseHTTPRequestHandler):
    """Answers with the name of its machine and the installed version."""

    def do_GET(self):
        version = Path(self.server.directory, "installed").read_text()
        body = f"{self.server.directory.name} {version}".encode()
        self.send_response(200 if version else 500)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Fleet(ExitStack):
    """Adds machines to a cluster. A new web server has the version `image`."""

    def __init__(self, cluster):
        super().__init__()
        self.cluster = cluster
        self.deploy = {"run": SCRIPT, "drain_time": "100ms"}
        cluster.settings |= {"templates": [], "services": [], "retry_interval": "1s", "reconnect_interval": "1s"}

    def add_server(self):
        """Does not start the agent."""
        machine = self.cluster.add()
        machine.set_healthy(False)
        check = {"name": "up", "http": "http://127.0.0.1/", "every": "500ms", "timeout": "5s", "falls": 1, "rises": 1}
        machine.settings["services"] = [{"name": "web", "port": 80, "checks": [check], "deploy": dict(self.deploy)}]
        write(f"{machine}/installed", "image")
        write(f"{machine}/runs", "")

        with machine.host.inside():
            application = self.enter_context(ThreadingHTTPServer(("0.0.0.0", 80), Application))
        application.directory = Path(machine.name).resolve()
        threading.Thread(target=application.serve_forever, args=[0.05], daemon=True).start()
        self.callback(application.shutdown)
        return machine

    def create(self, count, version="v1"):
        """Starts all machines of the cluster and so many new servers, and deploys the version to all at once."""
        servers = [self.add_server() for _ in range(count)]
        first, *others = self.cluster.machines
        self.cluster.start([first])
        self.cluster.start(others)
        await_members(self.cluster.machines)
        expect(self.cluster.machines, in_rotation, running(servers, None))

        if version:
            first.command(f"deploy -healthy-time=0 -at-a-time={count} -allow-outage web {version}")
            expect(self.cluster.machines, in_rotation, running(servers, version))
            expect(self.cluster.machines, version_of_service, version)
        return servers


class Traffic:
    """HAProxy on a machine, and a client. Each of `responses` is the name of a server with its version, or an error."""

    def __init__(self, machine, service="web", port=8000, interval=REQUEST_INTERVAL):
        name = f"haproxy-{service}"
        write(f"{name}.j2", HAPROXY.replace("SERVICE", service).replace("PORT", str(port)))
        write(f"reload-{name}", RELOAD_HAPROXY.replace("SERVICE", service))
        self.port, self.interval = port, interval
        self.responses, self.errors = [], []
        self.is_over = threading.Event()
        self.client = threading.Thread(target=self.send)

        with machine.host.inside():
            start("render", f"{machine.program} render {name}.j2 -to={name}.cfg -then=./reload-{name} -wait=50ms -needs=service={service}:1")
            until("HAProxy", lambda: self.request()[0], 200)
            self.client.start()

    def request(self):
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=15)) as connection:
            connection.request("GET", "/")
            response = connection.getresponse()
            return response.status, response.read().decode()

    def send(self):
        while not self.is_over.wait(self.interval):
            try:
                status, body = self.request()
            except (OSError, http.client.HTTPException) as error:
                status, body = 0, repr(error)
            self.responses.append(body)
            if status != 200:
                self.errors.append((status, body))

    def mark(self):
        """The number of the next request that is sent."""
        return len(self.responses) + 1

    def expect_only(self, servers, version, since):
        """Waits for an answer from each server. No request since the mark may have got another one."""
        wanted = {f"{server} {version}" for server in servers}
        until("an answer from each server", lambda: wanted - set(self.responses[since:]), set())
        others = [response for response in self.responses[since:] if response not in wanted]
        assert not others, f"wanted only {version}, found {others}"

    def close(self):
        self.is_over.set()
        self.client.join()


def launch(machine, arguments):
    """Starts a command in the background. Unlike `attempt`, it takes quoted arguments."""
    with machine.host.inside():
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen([machine.program, *shlex.split(arguments)], text=True, **pipes)


def finish(process, exit_code, timeout=TIMEOUT):
    """Returns both output streams."""
    output, _ = process.communicate(timeout=timeout)
    print(f"$ serf {shlex.join(process.args[1:])}\n{output}")
    assert process.returncode == exit_code, output
    return output


def deploy(machine, arguments, exit_code=0):
    """Runs `serf deploy` without a healthy time."""
    return finish(launch(machine, f"deploy -healthy-time=0 {arguments}"), exit_code)


def refusal(machine, arguments):
    return finish(launch(machine, arguments), 1)


def advice(output):
    """The arguments of the first command that the output suggests."""
    return output.split("`serf ")[1].split("`")[0]


def arrange(what, machine, version):
    """`hold` makes the script wait, `break` makes it fail, and `spoil` makes the check fail. Unlink the file to end that."""
    path = Path(machine.name, f"{what}-{version}")
    path.touch()
    return path


def await_script(machine, version):
    until(f"the script for {version} on {machine}", lambda: runs(machine)[-1:], [version])


def runs(machine):
    """The versions for which the script has started."""
    return machine.read("runs").split()


def running(servers, version):
    return dict.fromkeys(names(servers), version)


def in_rotation(machine, service="web"):
    """The version of each available instance, by its member."""
    status, body = machine.http("GET", f"/v1/services/{service}?available=true")
    return {it["node"]: it.get("version") for it in json.loads(body)} if status == 200 else body


def outcomes(output):
    """The status of each member in the JSON of a deploy."""
    records = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    return {record["node"]: record["status"] for record in records if "node" in record}


def state(machine, flags=""):
    return json.loads(machine.command(f"deploy -format=json {flags} web"))


def version_of_service(machine):
    return state(machine)["version"]


def problems(machine):
    """Each code with the member that it is about, or an empty name."""
    listed = json.loads(machine.http("GET", "/v1/problems").body)["problems"]
    return {(it["code"], it["node"]) for it in listed if it["code"] not in AFTERMATH}


def expect_status(machine, wanted, exit_code):
    """Returns the text of `serf status`."""
    expect([machine], problems, wanted)
    text = finish(launch(machine, "status"), exit_code)
    assert all(f"{code}: " in text for code, _ in wanted), text
    return text
