"""The namespaces of a test, and the processes in them."""

import os
import signal
import tempfile
from contextlib import ExitStack, chdir, contextmanager, suppress
from pathlib import Path

from harness import run, until
from testbed.network import CLONE_NEWNET, CLONE_NEWNS, system_call

CLONE_FS = 0x200
CLONE_NEWUTS = 0x4000000


def processes(beside="thread-self"):
    """All processes that the current test has started, including daemons.

    A process may leave its parent, its session and its network, but it keeps the UTS namespace of the test.
    For a machine with a host name of its own, name one of its processes in `beside`.
    """
    own = os.readlink(f"/proc/{beside}/ns/uts")
    assert own != os.readlink(f"/proc/{os.getppid()}/ns/uts"), "no test is running"

    found = []
    for directory in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            if os.readlink(directory / "ns/uts") == own and int(directory.name) != os.getpid():
                found.append(int(directory.name))
    return found


def kill(found):
    for process in found:
        with suppress(ProcessLookupError):
            os.kill(process, signal.SIGKILL)
    return found


def kill_processes():
    """Returns the processes that were still running."""
    return kill(processes())


def power_off(first):
    """Kills all processes of a machine with a host name of its own. The first one goes last, because it names the namespace."""
    def kill_others():
        return kill([process for process in processes(beside=first) if process != first])

    until("the end of the machine's processes", kill_others, [], interval=0.02)
    kill([first])


def return_to(namespaces):
    # A thread can only change its mounts while it shares its working directory with no other thread.
    system_call("unshare", CLONE_FS)
    for namespace in namespaces:
        system_call("setns", namespace.fileno(), 0)


@contextmanager
def sandbox(is_isolated):
    """Moves this thread into new namespaces and an empty directory. Yields that directory.

    An isolated test has its own network and mounts, and its directory is in memory.
    """
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="serf-test-"))
        stack.enter_context(chdir(directory))
        former = [stack.enter_context(open(f"/proc/thread-self/ns/{kind}")) for kind in ("uts", "net", "mnt")]

        system_call("unshare", CLONE_NEWUTS | (CLONE_NEWNS | CLONE_NEWNET if is_isolated else 0))
        stack.callback(return_to, former)
        stack.callback(until, "the end of the test's processes", kill_processes, [], interval=0.02)

        if is_isolated:
            run(f"mount --make-rslave / && mount -t tmpfs -o mode=755 none {directory}")
            run("ip link set lo up && mkdir -p /run/netns && mount -t tmpfs none /run/netns")
            os.chdir(directory)
        yield Path(directory)
