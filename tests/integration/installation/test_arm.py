"""The files that release/build has written for 32-bit ARM, under QEMU."""

import json
import signal
import subprocess
from pathlib import Path

import pytest
from harness import run, start, until, write
from scripts import ROOT
from testbed.agents import Agent, await_members

pytestmark = pytest.mark.release

ARTIFACTS = ROOT / "target/artifacts"
WEB = {"name": "web", "port": 8080, "checks": [{"http": "http://127.0.0.2:8080/", "every": "1s", "falls": 1}]}
# No `usize` of that machine can hold it.
LARGE = 2**63 + 5


@pytest.fixture
def arm(workdir):
    """The command that runs the binary from the archive."""
    run(f"tar -xzf {ARTIFACTS}/serfdom-linux-armv7l.tar.gz")
    write("serf-arm", f'#!/bin/sh\nexec qemu-arm-static {workdir}/serfdom/serf "$@"\n')
    return str(workdir / "serf-arm")


def addresses(agent, service):
    return run(f"dig +short -p 8600 @{agent.ip} {service}.service.serf").split()


def test_agent_joins_a_64_bit_one_and_announces_a_checked_service(serf, arm):
    wide = Agent(serf, 1, {"data_dir": "data", "dns_addr": "127.0.0.1:8600"})
    Path(wide.name).mkdir()
    wide.settings |= json.loads(run(f"cd {wide.name} && {serf} trust init -new -admin-key=admin.key {wide.name}"))
    wide.start()
    wide.command(f"trust role -admin-key={wide.name}/admin.key edge -service=web -value=*")

    invitation = json.loads(wide.command(f"invite -admin-key={wide.name}/admin.key -role=edge n2"))
    small = Agent(arm, 2, {**invitation, "data_dir": "data", "retry_join": [wide.ip], "services": [WEB]})
    application = start("application", "python3 -m http.server --bind 127.0.0.2 8080")
    small.start()
    await_members([wide, small])
    assert json.loads(small.command("info -format=json"))["serf"]["encrypted"] == "true"
    until("the passing service", lambda: addresses(wide, "web"), [small.ip])

    small.command("kv put -copies=2 from/small 1")
    assert wide.command("kv get from/small").strip() == "1"
    application.kill()
    until("the failing service", lambda: "failing" in wide.attempt("services web").stdout)


def test_each_program_opens_the_data_directory_of_the_other(serf, arm):
    agent = Agent(serf, 1, {"data_dir": "data", "http_addr": "127.0.0.1:7374", "consul_addr": "127.0.0.1:8500"})

    def contents():
        values = json.loads(run("curl -sSf 'http://127.0.0.1:8500/v1/kv/?recurse'"))
        services = agent.attempt("services -format=json").stdout
        return [(value["Key"], value["Value"], value["Flags"]) for value in values], json.loads(services)

    agent.start()
    for number, successor in enumerate([arm, serf]):
        run(f"curl -sSf -X PUT -d value 'http://127.0.0.1:8500/v1/kv/key-{number}?flags={LARGE}'")
        agent.command(f"services register -name=api-{number} -port=9000")
        agent.command(f"drain -service=api-{number} -reason=reason-{number}")
        stored = contents()
        agent.stop(signal.SIGINT)

        agent.program = successor
        agent.start()
        until("the stored contents", contents, stored)
        assert stored[0][number] == (f"key-{number}", "dmFsdWU=", LARGE)
        assert f"reason-{number}" in agent.command("history")
    assert "[WARN]" not in agent.log() and "[ERR]" not in agent.log()


def test_simulation_has_the_digest_of_the_64_bit_program(serf, arm):
    wide, small = (json.loads(run(f"{program} simulate -loss=0.1 -runs=2 -format=json"))["digest"] for program in (serf, arm))
    assert small == wide


def test_lookup_of_a_name_loads_no_plugin_of_the_system(arm):
    write("nsswitch.conf", "hosts: mdns4_minimal [NOTFOUND=return] files dns\n")
    write("hosts", "127.0.0.9 seed\n")
    run("mount --bind nsswitch.conf /etc/nsswitch.conf && mount --bind hosts /etc/hosts")

    command = f"QEMU_STRACE=1 {arm} members -rpc-addr=seed:7373"
    result = subprocess.run(command, shell=True, capture_output=True, text=True, check=False)
    assert "dial tcp 127.0.0.9:7373" in result.stdout
    assert "/etc/hosts" in result.stderr and "libnss_" not in result.stderr


@pytest.mark.usefixtures("arm")
def test_package_has_the_same_binary_and_refuses_an_older_processor():
    run(f"dpkg-deb --raw-extract {ARTIFACTS}/serfdom-armhf.deb package && cmp package/usr/bin/serf serfdom/serf")
    assert "Architecture: armhf" in Path("package/DEBIAN/control").read_text()
    assert "==== glibc" in Path("package/usr/share/doc/serfdom/LICENSES.txt").read_text()

    def upgrade_on(machine):
        write("bin/uname", f"#!/bin/sh\necho {machine}\n")
        return subprocess.run("PATH=$PWD/bin:$PATH package/DEBIAN/preinst upgrade", shell=True, capture_output=True, text=True, check=False)

    assert upgrade_on("armv7l").returncode == 0
    refused = upgrade_on("armv6l")
    assert refused.returncode == 1 and "needs an ARMv7" in refused.stderr
