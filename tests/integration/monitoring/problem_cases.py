"""The faults of problems.py. Each case injects one, yields, and repairs it. `hunter2` marks what must not leave the machine."""

import signal
import ssl
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from harness import TIMEOUT, run, start, until, write
from testbed.agents import Agent
from testbed.engines import Podman

CASES = []
WEB = {"name": "web", "port": 80}
FAILING = {"name": "probe", "run": "false", "every": "1s", "falls": 1}


def fault(*codes, exit_code=2):
    return lambda inject: CASES.append((contextmanager(inject), set(codes), exit_code))


def warning(code):
    return fault(code, exit_code=0)


class Member(Agent):
    def restart(self):
        self.stop(signal.SIGINT)
        self.start()

    @contextmanager
    def configured(self, apply=Agent.reload, **settings):
        before = self.settings
        self.settings = before | settings
        yield apply(self)
        self.settings = before
        apply(self)


class Victim(Member):
    def __init__(self, serf, observer, group):
        tls = {"http_addr": "127.0.0.2:7374", "tls_cert_file": "cert.pem", "tls_key_file": "key.pem"}
        super().__init__(serf, 2, {"retry_join": [observer.ip], "data_dir": "data", "site": "ams", **tls})
        self.observer = observer
        self.engine = Podman(self.name, group)
        self.engine.enter = ""
        self.issue()

    def issue(self, days=90, when="now", key="key.pem"):
        options = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=n2 -days {days}"
        run(f"faketime '{when}' openssl req -x509 {options} -keyout n2/{key} -out n2/cert.pem")

    def serves_its_file(self):
        return ssl.get_server_certificate((self.ip, 7374)) == self.read("cert.pem")

    @contextmanager
    def running(self, arguments):
        process = start("client", f"{self.program} {arguments} -rpc-addr={self.rpc_address}")
        yield
        process.terminate()
        process.wait(TIMEOUT)

    def await_no_problem(self):
        until("the end of the problem", self.observer.http_codes, set())


@fault("reload-rejected")
def misspelt_field(victim):
    with victim.configured(services=[{**WEB, "hunter2": 80}]) as result:
        assert result.returncode == 1 and "hunter2" in result.stdout, result
        assert "hunter2" in victim.attempt("status").stdout
        yield


@fault("reload-rejected")
def truncated_file_at_sighup(victim):
    write(victim.config_file, "{")
    victim.process.send_signal(signal.SIGHUP)
    yield
    assert victim.reload().returncode == 0


@warning("restart-needed")
def setting_that_needs_a_restart(victim):
    with victim.configured(profile="wan") as result:
        assert result.returncode == 0 and "changes to: profile" in result.stdout, result
        yield


@fault("next-start-fails")
def damaged_tags_file(victim):
    with victim.configured(Victim.restart, tags_file="tags.json"):
        write("n2/tags.json", "[")
        assert victim.reload().returncode == 1
        yield


@fault("certificate-expired")
def expired_certificate(victim):
    victim.issue(when="1 year ago")
    yield
    victim.issue()
    until("the renewed certificate", victim.serves_its_file)


@warning("certificate-expiring")
def expiring_certificate(victim):
    victim.issue(days=1, when="22 hours ago")
    yield
    victim.issue(days=1)


@fault("certificate-invalid")
def certificate_without_its_key(victim):
    served = victim.read("cert.pem")
    victim.issue(key="other.pem")
    yield
    assert ssl.get_server_certificate((victim.ip, 7374)) == served
    victim.issue()


@warning("rpc-open")
def open_command_port(victim):
    with victim.configured(Victim.restart, rpc_addr="0.0.0.0:7400"):
        until("the warning", lambda: "can control the cluster" in victim.log())
        yield


@warning("metrics-unsent")
def collector_is_down(victim):
    with victim.configured(Victim.restart, statsite_addr="127.0.0.2:8125"):
        yield


@fault("check-failing")
def failing_node_check(victim):
    with victim.configured(checks=[FAILING]):
        yield


@fault("service-failing")
def failing_service_check(victim):
    with victim.configured(services=[WEB, {**WEB, "id": "web-2", "checks": [FAILING]}]) as result:
        assert "Changed services: added web, added web-2" in result.stdout, result
        yield


class Redirect(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(301)
        self.send_header("Location", "https://shop.test/up?token=hunter2")
        self.end_headers()

    def log_message(self, *_):
        pass


@warning("check-redirected")
def check_that_only_gets_a_redirect(victim):
    with ThreadingHTTPServer(("127.0.0.1", 0), Redirect) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        check = {"http": f"http://127.0.0.1:{server.server_port}/up", "headers": {"Authorization": "hunter2"}}
        with victim.configured(services=[{**WEB, "checks": [check]}]):
            yield
        server.shutdown()


@fault("service-unavailable")
def only_instance_is_drained(victim):
    with victim.configured(services=[WEB]):
        victim.command("drain on")
        yield
        victim.command("drain off")


def add_database(victim):
    victim.command("services register -name=postgres -port=5432")
    until("the service", lambda: "postgres" in victim.observer.command("services"))


@fault("service-gone")
def only_database_shuts_down(victim):
    add_database(victim)
    victim.stop(signal.SIGINT)
    yield
    victim.observer.command("force-leave -prune n2")
    victim.await_no_problem()
    victim.start()
    victim.command("services deregister postgres")


@fault("service-gone")
def only_database_expires(victim):
    victim.command("services register -name=postgres -port=5432 -ttl=2s -remove-after=1s")
    yield
    victim.observer.command("services forget postgres")


@fault(exit_code=0)
def database_is_retired(victim):
    add_database(victim)
    victim.command("services deregister postgres")
    victim.stop(signal.SIGINT)
    yield
    victim.start()


@fault("member-down")
def crash(victim):
    until("the member", lambda: victim.observer.statuses().get("n2"), "alive")
    victim.stop()
    yield
    victim.start()


@fault("template-failing")
def failing_command_of_a_template(victim):
    write("n2/plain.j2", "text")
    with victim.configured(templates=[{"from": "plain.j2", "to": "plain", "then": "echo hunter2; false"}]):
        yield


@fault("template-failing")
def bad_value_in_serf_render(victim):
    write("number.j2", '{{ kv("number", default="1") | float }}')
    with victim.running("render number.j2 -to=number"):
        until("the file", Path("number").exists)
        victim.command("kv put number hunter2")
        yield
        victim.command("kv put number 2")
        victim.await_no_problem()
    victim.command("render -forget -to=number")
    victim.command("kv delete number")


@warning("values-in-memory")
def only_disk_is_given_up(victim):
    victim.command("kv put password hunter2")
    with victim.configured(Victim.restart, data_dir=""):
        yield
    victim.await_no_problem()
    victim.command("kv delete password")


# Only the agent itself lists the problems of its values, so the observer gets this fault.
@fault("values-off")
def agent_without_a_key_moves_beyond_loopback(victim):
    observer = victim.observer
    run("ip address add 10.0.0.1/32 dev lo")
    settings = observer.settings
    observer.settings = settings | {"retry_join": [victim.ip]}

    with observer.configured(Member.restart, data_dir="data"):
        until("the write", lambda: observer.attempt("kv put password hunter2").returncode, 0)
        with observer.configured(Member.restart, bind="10.0.0.1"):
            yield
    victim.command("kv delete password")
    observer.settings = settings


@warning("template-mistake")
def selection_by_a_field_in_a_template(victim):
    write("n2/field.j2", "{{ members(status='hunter2') | length }}")
    with victim.configured(templates=[{"from": "field.j2", "to": "field"}]):
        yield


@fault("template-failing")
def misspelt_field_in_a_template(victim):
    write("n2/misspelt.j2", "{{ members() | map(attribute='hunter2') | join }}")
    with victim.configured(templates=[{"from": "misspelt.j2", "to": "misspelt"}]):
        yield


@fault("handler-broken")
def missing_handler(victim):
    with victim.configured(event_handlers=["user:ping=./handler hunter2"]):
        victim.command("event -coalesce=false ping")
        yield
        assert victim.reload().returncode == 0 and "handler-broken" in victim.attempt("status").stdout
        write("n2/handler", "#!/bin/sh\n")
        victim.command("event -coalesce=false ping")
        victim.await_no_problem()


@warning("handler-failing")
def failing_handler(victim):
    with victim.configured(event_handlers=["user:ping=false"]):
        victim.command("event -coalesce=false ping")
        yield


@warning("invalid-tag")
def port_that_is_no_number(victim):
    with victim.configured(tags={"port": "http"}):
        yield


@fault("no-site")
def missing_site(victim):
    with victim.configured(Victim.restart, site=""):
        yield


@fault("data-dir")
def damaged_services_file(victim):
    victim.stop(signal.SIGINT)
    write("n2/data/services.json", "{{")
    victim.start()
    yield
    run("rm n2/data/*.damaged-*")


@fault("write-failed")
def full_disk_at_a_drain(victim):
    run("mkdir n2/disk && mount -t tmpfs -o size=16k none n2/disk")
    with victim.configured(Victim.restart, tags_file="disk/tags.json"):
        with suppress(OSError):
            Path("n2/disk/filler").write_bytes(bytes(1 << 20))
        assert victim.attempt("drain on").returncode == 1
        yield
        Path("n2/disk/filler").unlink()
        victim.command("tags -set repaired=yes")
        victim.await_no_problem()


@fault("containers-failing")
def engine_is_down(victim):
    with victim.running(f"containers -engine={victim.engine.socket}"):
        yield
        victim.engine.start()
        victim.await_no_problem()


@fault("containers-failing")
def container_with_a_bad_label(victim):
    labels = "-l SERVICE_NAME=shop -l SERVICE_PORT=8080 -l SERVICE_CHECK_HTTP=/up -l SERVICE_CHECK_INTERVAL=hunter2"
    victim.engine.load_image()
    with victim.running(f"containers -engine={victim.engine.socket}"):
        victim.engine.run("shop", f"--network=host {labels}")
        yield
        assert "container 'shop'" in victim.observer.attempt("status").stdout
        victim.engine.kill_all()
        victim.await_no_problem()
    victim.engine.stop()
