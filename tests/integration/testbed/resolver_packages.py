"""BIND and systemd-resolved. Installed, they would replace the resolver of the machine, so their packages are only unpacked."""

import os
import subprocess
import tempfile
from pathlib import Path

PACKAGES = "bind9 bind9-libs libsystemd-shared systemd-resolved"
UNPACKED = Path(__file__).resolve().parents[3] / "target/resolvers"
# For the marker `builds`, which runs it while the test still has the network of the machine.
UNPACK_COMMAND = "python3 tests/integration/testbed/resolver_packages.py"
# The configuration of a system bus, over which resolvectl reaches systemd-resolved.
BUS = """<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen>
<policy context="default"><allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy>
</busconfig>"""


def environment(first_in_path):
    """The variables with which the unpacked programs run."""
    return {
        "PATH": f"{first_in_path}:{UNPACKED}/usr/bin:{UNPACKED}/usr/sbin:{os.environ['PATH']}",
        "LD_LIBRARY_PATH": ":".join(f"{path}:{path}/systemd" for path in UNPACKED.glob("usr/lib/*-linux-*")),
    }


def unpack():
    if UNPACKED.exists():
        return

    UNPACKED.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(dir=UNPACKED.parent) as directory:
        script = f"apt-get download -qq {PACKAGES}; for package in *.deb; do dpkg -x $package root; done"
        subprocess.run(["sh", "-ec", script], cwd=directory, check=True)
        Path(directory, "root").rename(UNPACKED)


if __name__ == "__main__":
    unpack()
