#!/usr/bin/env python3
"""Sends the log to real syslog daemons: bursts, a frozen daemon, a restart, and the last lines. See ../README.md."""

import signal
import sys
from pathlib import Path

from harness import isolate, run, start, until, write

BURST = 40
SYSLOG_NG = """@version: current
source agent { unix-stream("/dev/log"); };
destination messages { file("%s"); };
log { source(agent); destination(messages); };
"""


def check(serf: str, kind: str, command: str) -> None:
    """Runs an agent with one daemon, which writes to the file with the name `kind`."""

    def count(text: str) -> int:
        return Path(kind).read_text().count(text)

    def log_burst(name: str) -> None:
        run(f"for n in $(seq {BURST}); do {serf} event -coalesce=false {name} || exit; done")

    def stop_daemon() -> None:
        daemon.terminate()
        daemon.wait()
        Path("/dev/log").unlink(missing_ok=True)

    daemon = start(kind, command)
    until("the socket", Path("/dev/log").exists)
    agent = start("agent", f"{serf} agent -bind=127.0.0.1 -syslog")
    until("the first line", lambda: count("Serf agent starting"), 1)
    until("the agent", lambda: bool(run(f"{serf} info")))

    daemon.send_signal(signal.SIGSTOP)
    log_burst("frozen")
    daemon.send_signal(signal.SIGCONT)
    until("the lines for a frozen daemon", lambda: count("user-event: frozen\n"), BURST)

    stop_daemon()
    log_burst("absent")
    daemon = start(kind, command)
    until("the lines for a restarted daemon", lambda: count("user-event: absent\n"), BURST)

    run(f"{serf} leave")
    agent.wait()
    until("the last line", lambda: count("agent: shutdown complete\n"), 1)
    stop_daemon()
    print(f"ok {kind}")


def main(serf: str) -> None:
    # A /dev of its own, in which the daemons can create their socket.
    run("mkdir dev && touch dev/null && mount --bind /dev/null dev/null && mount --rbind dev /dev")
    run("mount -t tmpfs none /run")
    here = Path.cwd()
    check(serf, "datagram", f"busybox syslogd -n -O {here}/datagram")

    write("syslog-ng.conf", SYSLOG_NG % (here / "stream"))
    files = f"-f {here}/syslog-ng.conf -R {here}/persist -p {here}/pid -c {here}/control"
    check(serf, "stream", f"syslog-ng --foreground --no-caps {files}")


if __name__ == "__main__":
    sys.exit(isolate(main, "PATH/TO/serf", ["ip"], ["busybox", "syslog-ng"]))
