"""The files that release/build and site/build have written, and the long ordeals. .ci/release runs these with the static program."""

import pytest
from harness import run
from pytest import mark
from scripts import ROOT, run_script

pytestmark = mark.release

ARTIFACTS = ROOT / "target/artifacts"
PACKAGE = ARTIFACTS / "serfdom-amd64.deb"
# In seconds. The first test with the package also builds a Debian system.
TIME_LIMIT = 3600


def test_downloads():
    run_script("downloads.py", ROOT / "target/site")


@mark.on_host
def test_image():
    run_script("image.py", ARTIFACTS / "serfdom-image-amd64.tar.gz")


@mark.on_host
@mark.parametrize(("path", "debian"), [
    ("installation/debian_trust.py", "bookworm"),
    ("installation/debian_restart.py", "bookworm"),
    ("installation/three_machines.py", "bookworm"),
    ("installation/machine_lifecycle.py", "bookworm"),
    ("installation/first_week.py", "bookworm"),
    ("installation/debian_bridge.py", "bookworm"),
    ("installation/debian_bridge.py", "bullseye"),
    ("installation/debian_resolver.py", "bookworm"),
    ("installation/debian_resolver.py", "bullseye"),
    ("installation/debian_networks.py", "bookworm"),
    ("installation/resolvers_by_hand.py", "bookworm"),
    ("debian_package.py", "bookworm"),
    ("debian_package.py", "trixie"),
])
def test_package(path, debian):
    run_script(path, PACKAGE, limit=TIME_LIMIT, variables={"DEBIAN_RELEASE": debian})


def test_windows(workdir):
    run(f"unzip -q {ARTIFACTS}/serfdom-windows-x86_64.zip")
    run_script("windows.py", workdir / "serfdom/serf.exe")


def test_kubernetes(serf):
    run_script("installation/kubernetes.py", serf, limit=TIME_LIMIT, tools=["kubernetes/bin"])


@mark.on_host
def test_wasi_node_joins_over_real_sockets(serf):
    run_script("tests/wasi/sockets", serf, limit=TIME_LIMIT)


@mark.faults
@mark.parametrize("options", [
    pytest.param("--runs=10", id="5_agents"),
    pytest.param("--runs=2 --agents=40", id="40_agents", marks=mark.alone),
])
def test_ordeal_with_new_seeds(serf, options):
    run_script("faults/ordeal.py", serf, "--rounds=25", *options.split(), limit=2 * TIME_LIMIT)
