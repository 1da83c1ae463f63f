"""The programs of the README, of docs/embedding.md and of examples/compose, run as their pages say."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from pathlib import Path

import pytest
from harness import TIMEOUT, run, start, until, write
from scripts import ROOT
from testbed.engines import Docker, private_system

# The settings of examples/compose/up, so that all of these programs share one build of the library. They have their
# own directory, because `cargo run` would wait for the lock while another test builds the other examples.
BUILD = {
    "RUSTFLAGS": "-Clinker=rust-lld",
    "CARGO_BUILD_TARGET": f"{os.uname().machine}-unknown-linux-musl",
    "CARGO_TARGET_DIR": str(ROOT / "target/embedding"),
}
COPIES = ["one", "two", "three"]

pytestmark = [
    pytest.mark.discovery,
    pytest.mark.guides,
    pytest.mark.builds(f"cd examples && env {shlex.join(map('='.join, BUILD.items()))} cargo build -q --locked -p hello"),
]


def blocks(page, language):
    return re.findall(rf"(?ms)^```{language}\n(.*?)^```$", (ROOT / page).read_text())


def lines(label):
    return Path(f"{label}.log").read_text().splitlines()


def launch(label, command):
    """Runs a command of a page in the crate, without Cargo's own output."""
    return start(label, f"env -C myapp CARGO_TERM_QUIET=true {command}")


def build():
    subprocess.run(["cargo", "build", "--quiet"], cwd="myapp", check=True)


def create_crate():
    """The empty crate of the page, beside a checkout."""
    os.environ.update(BUILD, CARGO_NET_OFFLINE="true")
    os.symlink(ROOT, "serfdom")
    run(f"set -e; {blocks('docs/embedding.md', 'sh')[0]}")

    [dependencies] = blocks("docs/embedding.md", "toml")
    with open("myapp/Cargo.toml", "a") as manifest:
        # Cargo would compile the library again for another path, or with other versions of its dependencies.
        manifest.write(dependencies.replace("../serfdom", str(ROOT)) + "[profile.dev]\ndebug = false\n")
    shutil.copy(ROOT / "examples/Cargo.lock", "myapp")


def program_of_the_readme_forms_a_cluster():
    write("myapp/src/main.rs", blocks("README.md", "rust,no_run")[0])
    build()

    first, second = blocks("README.md", "sh")[-1].splitlines()
    # The second one comes first, because its seed may be slower to start.
    two = launch("two", second)
    one = launch("one", first)
    until("the join at one", lambda: "member-join: two" in lines("one"))
    until("the join at two", lambda: "member-join: one" in lines("two"))

    two.kill()
    until("the failure", lambda: "member-failed: two" in lines("one"))
    one.kill()
    one.wait()


def client_of_the_page_finds_its_server():
    for name, program in zip(["server", "client"], blocks("docs/embedding.md", "rust,no_run"), strict=True):
        write(f"myapp/src/bin/{name}.rs", program)
    build()
    (serve, *served), (find, *found) = (block.removeprefix("$ ").splitlines() for block in blocks("docs/embedding.md", "console"))

    server = launch("server", serve)
    until("the server", lambda: lines("server"), served)
    for attempt in "first", "second":
        assert launch(attempt, find).wait(TIMEOUT) == 0
        assert lines(attempt) == found

    server.send_signal(signal.SIGINT)
    assert server.wait(TIMEOUT) == 0


def test_empty_crate_grows_into_a_cluster_with_a_service():
    create_crate()
    program_of_the_readme_forms_a_cluster()
    client_of_the_page_finds_its_server()


class Project:
    """examples/compose in an engine of the test."""

    def __init__(self, engine):
        self.engine = engine
        self.command = f"docker-compose --file {ROOT}/examples/compose/compose.yaml"

    def compose(self, arguments):
        return run(f"{self.command} {arguments}")

    def inspect(self, copy, field):
        return self.engine.command(f"inspect --format '{field}' {self.container(copy)}").strip()

    def container(self, copy):
        return self.engine.command(f"ps --all --quiet --filter label=com.docker.compose.service={copy}").strip()

    def address(self, copy):
        return self.inspect(copy, "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}")

    def last_line(self, copy, pattern):
        """The last line of the copy's current run that matches."""
        output = self.engine.command(f"logs --since {self.inspect(copy, '{{.State.StartedAt}}')} {self.container(copy)}")
        return ["", *(line for line in output.splitlines() if re.search(pattern, line))][-1]

    def await_event(self, kind, member, copies):
        for copy in copies:
            until(f"the news at {copy}", lambda copy=copy: self.last_line(copy, rf"^member-.*\b{member}\b").split(":")[0], f"member-{kind}")

    def await_instances(self, copies):
        wanted = {f"{copy}={self.address(copy)}:8080" for copy in copies}
        for copy in copies:
            until(f"the instances of {copy}", lambda copy=copy: set(self.last_line(copy, "^instances:").split()[1:]), wanted)

    def bring_back(self, *copies):
        began = time.monotonic()
        for copy in copies:
            self.compose(f"start {copy}")
        self.await_instances(COPIES)
        print(f"{' and '.join(copies)}: back after {time.monotonic() - began:.1f} s")

    def occupy(self, address):
        """Starts another container at an address that has become free."""
        network = self.inspect("one", "{{.HostConfig.NetworkMode}}")
        self.engine.run(f"at-{address}", f"--network {network}")
        assert address in self.engine.command(f"inspect at-{address}")


@pytest.fixture
def project():
    with private_system() as group:
        run("ip netns add host && ip -n host link set lo up")
        engine = Docker("host", group)
        engine.start()
        try:
            engine.load_image()
            os.environ.update(BUILD, DOCKER_HOST=f"unix://{engine.socket}", CARGO_NET_OFFLINE="true")
            subprocess.run([ROOT / "examples/compose/up", "--detach"], check=True)
            yield Project(engine)
        finally:
            engine.kill_all()
            engine.stop()


@pytest.mark.slow
def test_each_copy_under_compose_is_missed_and_returns(project):
    project.await_instances(COPIES)
    assert run(f"{project.engine.enter} busybox nc {project.address('two')} 8080") == "hello from two\n"

    for copy, command, news in [("one", "stop", "leave"), ("two", "kill", "failed"), ("three", "stop", "leave")]:
        others = [other for other in COPIES if other != copy]
        project.compose(f"{command} {copy}")
        project.await_event(news, copy, others)
        project.await_instances(others)

        project.bring_back(copy)
        project.await_event("join", copy, others)

    # Nothing waits here, so a killed copy returns before the others have declared it failed.
    for copy, command in [("one", "stop"), ("one", "kill")]:
        former = project.address(copy)
        project.compose(f"{command} {copy}")
        project.occupy(former)
        project.bring_back(copy)

    # Docker hands out the lowest free address, so these two swap theirs.
    former = {copy: project.address(copy) for copy in ["two", "three"]}
    project.compose("kill two three")
    project.bring_back(*sorted(former, key=former.get, reverse=True))
    assert project.address("two") == former["three"]
