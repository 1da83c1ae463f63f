#!/usr/bin/env python3
"""Tests gRPC checks with the real server, and the keys of checks that Consul 1.7.3 lacks. See ../README.md."""

import os
import socket
import sys

from harness import TIMEOUT, isolate, run, until
from testbed.check_servers import GrpcServer, ScriptedServer, make_certificate
from testbed.consul_cluster import ConsulApiAgent

SEEN = {}
NAMED = {"TLSServerName": "cert.test"}
# The keys of a check, its status, and a part of its output.
CASES = [
    ({"GRPC": "127.0.0.1:19111/up", "GRPCUseTLS": True, **NAMED}, "passing", ""),
    ({"GRPC": "127.0.0.1:19111", "GRPCUseTLS": True}, "critical", "set 'TLSServerName'"),
    ({"GRPC": ":19110/missing"}, "critical", "no service 'missing'"),
    ({"GRPC": ":19111"}, "critical", "TLS"),
    ({"GRPC": ":19112"}, "critical", "does not implement"),
    ({"H2PING": "localhost:19111"}, "passing", ""),
    ({"H2PING": ":19110", "H2PingUseTLS": False}, "passing", ""),
    ({"H2PING": ":19110"}, "critical", "TLS with"),
    ({"H2PING": ":19101"}, "critical", "no valid HTTP/2 response"),
    ({"TCP": "127.0.0.1:19101", "TCPUseTLS": True, **NAMED}, "passing", ""),
    ({"TCP": ":19102", "TCPUseTLS": True}, "critical", "SSL_CERT_FILE"),
    ({"TCP": ":19102", "TCPUseTLS": True, "TLSSkipVerify": True, "TLSServerName": "*.test"}, "passing", ""),
    ({"TCP": ":19110", "TCPUseTLS": True}, "critical", "TLS with"),
    ({"UDP": ":9", "Timeout": "1h"}, "critical", "refused"),
    ({"HTTP": "http://:19100/?to=/a", "DisableRedirects": True}, "critical", "302"),
    ({"HTTP": "http://:19100/?hops=99"}, "critical", "10 redirects"),
    ({"HTTP": "http://:19100/?to=/a", "DisableRedirects": False}, "passing", ""),
    ({"HTTP": "http://:0"}, "critical", "its port"),
    ({"HTTP": "https://127.0.0.1:19101", "Header": {"X-Case": ["named"]}, **NAMED}, "passing", ""),
    ({"HTTP": "http://:19100", "Header": {"X-Case": ["head"]}, "Method": "HEAD", "Timeout": "1h"}, "passing", ""),
]


def register(agent, name, keys):
    agent.put("agent/service/register", {"Name": name, "Check": {"Interval": "1h", "Status": "warning", **keys}})


def expect(agent, name, status, text=""):
    """Waits for this result of the check of a service, or of the node's check with this name. Returns its output."""
    def check():
        return next(it for it in agent.get("health/node/n1") if name in (it["ServiceID"], it["CheckID"]))

    def mismatch():
        found = check()
        return None if found["Status"] == status and text in found["Output"] else found

    until(f"{name} is {status}: {text}", mismatch, None)
    return check()["Output"]


def single_attempts(agent):
    for number, (keys, status, text) in enumerate(CASES):
        register(agent, f"case-{number}", keys)
        print(f"ok: {keys}: {status} {expect(agent, f'case-{number}', status, text)}")
    assert SEEN["named"]["Host"] == ["127.0.0.1:19101"], SEEN
    until("the end of the connection after HEAD", lambda: "head closed" in SEEN)

    register(agent, "short", {"TCP": ":9", "OutputMaxSize": 6})
    assert expect(agent, "short", "critical") == "cannot"

    register(agent, "late", {"TCP": ":9", "FailuresBeforeWarning": 3, "FailuresBeforeCritical": 2})
    expect(agent, "late", "critical")


def datagrams(agent):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 19120))
        server.settimeout(TIMEOUT)
        register(agent, "answering", {"UDP": "localhost:19120", "Timeout": "1h"})
        server.sendto(b"hello", server.recvfrom(1)[1])
        expect(agent, "answering", "passing")

        register(agent, "silent", {"UDP": "127.0.0.1:19120", "Interval": "100ms", "Timeout": "100ms"})
        expect(agent, "silent", "passing")
    expect(agent, "silent", "critical", "refused")
    print("ok: a UDP check fails only for a closed port")


def changing_server(agent):
    def expect_all(status, text=""):
        for name in "of-node", "of-file", "of-client":
            expect(agent, name, status, text)
        expect(agent, "patient", "warning" if status == "critical" else status, text)

    server = GrpcServer(19113, "trusted")
    keys = {"GRPC": "localhost:19113/up", "GRPCUseTLS": True, "Interval": "100ms", "Timeout": "1s"}
    register(agent, "of-client", keys)
    register(agent, "patient", {**keys, "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 100_000})
    expect_all("passing")

    server.set("up", "NOT_SERVING")
    expect_all("critical", "NOT_SERVING")
    server.set("up", "SERVING")
    expect_all("passing")

    server.is_slow = True
    expect_all("critical")
    server.is_slow = False
    expect_all("passing")

    server.stop()
    # An attempt during the stop has another error, which a check in Consul's format keeps for minutes.
    expect_all("critical")
    register(agent, "after-stop", keys)
    for name in "of-node", "of-file", "after-stop":
        expect(agent, name, "critical", "refused")
    server = GrpcServer(19113, "trusted")
    expect_all("passing")

    agent.stop()
    agent.launch()
    expect_all("passing")
    server.stop()
    expect_all("critical")
    print("ok: gRPC checks follow a server that stops serving, is slow and restarts, and outlast a restart of the agent")


def command(agent):
    run(f"{agent.program} services register -name=plain -port=1 -grpc=127.0.0.1:19110/up")
    expect(agent, "plain", "passing")
    run(f"{agent.program} services register -name=secure -port=1 -grpc=127.0.0.1:19110/up -grpc-tls")
    expect(agent, "secure", "critical", "TLS with")
    print("ok: the command registers gRPC checks")


def test(serf):
    make_certificate("trusted")
    make_certificate("other")
    os.environ["SSL_CERT_FILE"] = "trusted.pem"
    for port, certificate in {19100: "", 19101: "trusted", 19102: "other"}.items():
        ScriptedServer(port, SEEN, certificate)
    servers = [GrpcServer(19110), GrpcServer(19111, "trusted"), GrpcServer(19112, has_health=False)]

    agent = ConsulApiAgent(serf, 1)
    native = {"grpc": "127.0.0.1:19113/up", "grpc_tls": True, "server_name": "cert.test", "tls_ca_file": "trusted.pem",
              "every": "100ms", "timeout": "1s", "falls": 1}
    agent.settings |= {"checks": [{"name": "of-node", **native}], "services": [{"name": "of-file", "port": 1, "checks": [native]}]}
    agent.launch()
    until("the agent", lambda: "of-file" in agent.get("catalog/services"))

    for part in single_attempts, datagrams, command, changing_server:
        part(agent)
    for server in servers:
        server.stop()


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["ip", "openssl"]))
