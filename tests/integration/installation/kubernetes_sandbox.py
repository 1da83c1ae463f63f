"""Keeps a kubelet away from the machine's cgroups, kernel settings, files and container engines.

It adds to the namespaces of `harness.isolate`.
"""

import ctypes
import os
from contextlib import contextmanager
from pathlib import Path

from harness import run, until, write

CGROUPS = Path("/sys/fs/cgroup")
IS_UNIFIED = (CGROUPS / "cgroup.controllers").exists()
NAME_VARIABLE = "KUBERNETES_TEST_CGROUP"
CLONE_NEWCGROUP = 0x02000000
# The kubelet does not start with other values. They apply to the whole machine, so it gets files in their place.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def own_cgroups():
    """The directory of the test's cgroup, by the controllers of its hierarchy. Version 2 has no such names."""
    name = os.environ[NAME_VARIABLE]
    if IS_UNIFIED:
        # Only the root can have both processes and children with controllers.
        return {"": CGROUPS / name}

    groups = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, parent = line.split(":", 2)
        if controllers:
            groups[controllers] = CGROUPS / controllers.removeprefix("name=") / parent.lstrip("/") / name
    return groups


@contextmanager
def cgroup_cleanup():
    """Surrounds `isolate`: cgroups outlive namespaces, so the process outside names and removes them."""
    if NAME_VARIABLE in os.environ:
        yield
        return

    os.environ[NAME_VARIABLE] = f"serf-kubernetes-{os.getpid()}"
    try:
        yield
    finally:
        for group in own_cgroups().values():
            if group.exists():
                until(f"the removal of {group}", lambda group=group: run(f"find '{group}' -type d -delete"), "")


def enter():
    """Confines this process and its later children."""
    groups = own_cgroups()
    for group in groups.values():
        join_new_cgroup(group)
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWCGROUP):
        raise OSError(ctypes.get_errno(), "cannot create a cgroup namespace")

    run("umount -l /sys && mount -t sysfs -o ro none /sys")
    mount_cgroups(groups)

    for directory in "vm", "kernel", "fs":
        run(f"mount --bind -o ro /proc/sys/{directory} /proc/sys/{directory}")
    for name, value in KERNEL_SETTINGS.items():
        write(f"sysctl/{name}", f"{value}\n")
        run(f"mount --bind sysctl/{name} /proc/sys/{name}")

    for directory in "/run", "/var/lib", "/var/log", "/var/tmp", "/var/cache", "/dev/shm":
        run(f"mount -t tmpfs none {directory}")


def join_new_cgroup(group):
    group.mkdir()
    if (group / "cpuset.cpus").exists() and not IS_UNIFIED:
        for name in "cpuset.cpus", "cpuset.mems":
            (group / name).write_text((group.parent / name).read_text())
    # On a busy machine, the whole cluster would get the time of one process.
    if (group / "cpu.shares").exists():
        (group / "cpu.shares").write_text("4096")
    (group / "cgroup.procs").write_text("0")


def mount_cgroups(hierarchies):
    """The root of each new mount is the test's cgroup."""
    if IS_UNIFIED:
        run(f"mount -t cgroup2 none {CGROUPS}")
        join_new_cgroup(CGROUPS / "test")
        run(f"sed 's/[^ ]*/+&/g' {CGROUPS}/cgroup.controllers > {CGROUPS}/cgroup.subtree_control")
        return

    run(f"mount -t tmpfs none {CGROUPS}")
    for controllers in hierarchies:
        run(f"mount --mkdir -t cgroup -o {controllers} cgroup {CGROUPS / controllers.removeprefix('name=')}")
