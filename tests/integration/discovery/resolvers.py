#!/usr/bin/env python3
"""Runs the DNS server with dig, BIND, Unbound, dnsmasq, HAProxy and systemd-resolved. See ../README.md."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path
from urllib.request import Request

from harness import HTTP, TIMEOUT, get, isolate, run, start, until, write
from run import block
from testbed.resolver_packages import BUS, UNPACKED, environment, unpack

REQUIRED = ["apt-get", "dbus-daemon", "dig", "dnsmasq", "haproxy", "ip", "unbound"]
# The network has addresses for documentation, which the agent treats as public. It has no route to any other.
AGENT, SECOND, OWN, MEMBER, STRANGER = (f"203.0.113.{number}" for number in range(1, 6))
AGENT_6, SECOND_6, MEMBER_6 = (f"2001:db8::{number}" for number in (1, 2, 4))
REMOTE = "ip netns exec remote"


@contextmanager
def running(name, command):
    process = start(name, command)
    try:
        yield
    finally:
        process.kill()
        process.wait()


def dig(arguments, inside=""):
    return run(f"{inside} dig +time=1 +tries=1 {arguments}")


def expect(arguments, wanted, inside=""):
    until(f"dig {arguments}", lambda: sorted(dig(f"+short {arguments}", inside).splitlines()), wanted)


def expect_status(arguments, wanted):
    until(f"dig {arguments}", lambda: re.findall(r"status: (\w+)", dig(arguments)), [wanted])


def responses_come_from_the_address_that_was_asked():
    with running("dual", f"serf agent -node=dual -bind={AGENT}:7947 -rpc-addr=127.0.0.1:7375 -dns-addr=[::]:8601"):
        for port in 8600, 8601:
            for address in AGENT, SECOND:
                expect(f"@{address} -p {port} ns.serf", [address], REMOTE)
        for address in AGENT_6, SECOND_6:
            expect(f"@{address} -p 8601 ns.serf AAAA", [address], REMOTE)
        for address in "fe80::1", "fe80::2":
            expect(f"@{address}%eth0 -p 8601 dual.node.serf", [AGENT], REMOTE)


def own_addresses_and_members_receive_records_over_udp():
    for client, inside in (AGENT, ""), (OWN, ""), (MEMBER, REMOTE):
        expect(f"-b {client} @{AGENT} -p 8600 +ignore web.role.serf", [MEMBER], inside)
    assert re.search(r"flags:[ a-z]* tc", dig(f"-b {STRANGER} @{AGENT} -p 8600 +ignore web.role.serf", REMOTE))
    expect(f"-b {STRANGER} @{AGENT} -p 8600 web.role.serf", [MEMBER], REMOTE)

    write("haproxy.cfg", block("/etc/haproxy/haproxy.cfg", "load-balancer").replace("127.0.0.1:8600", f"{AGENT}:8600"))
    write("www/index.html", "web-1")
    web_server = f"{REMOTE} {sys.executable} -m http.server -d www 8080"
    with running("web", web_server), running("haproxy", "haproxy -f haproxy.cfg"):
        until("HAProxy", lambda: get("http://127.0.0.1:8002/"), "web-1")


def queries_of_rfc_8906_get_their_responses():
    for options, status, edns_flags in [
        ("+noedns soa", "NOERROR", []),
        ("+noedns type1000", "NOERROR", []),
        ("+noedns +zflag +cdflag +adflag soa", "NOERROR", []),
        ("+noedns +opcode=15 +header-only", "NOTIMP", []),
        ("+tcp soa", "NOERROR", [""]),
        ("+header-only", "FORMERR", [""]),
        ("+ednsopt=100 +ednsflags=0x40 soa", "NOERROR", [""]),
        ("+nsid +subnet=0.0.0.0/0 +expire soa", "NOERROR", [""]),
        ("+dnssec soa", "NOERROR", [" do"]),
        ("+edns=1 +ednsopt=100 soa", "BADVERS", [""]),
        ("+edns=1 +dnssec soa", "BADVERS", [" do"]),
    ]:
        output = dig(f"@127.0.0.1 -p 8600 +noednsnegotiation serf {options}")
        assert f"status: {status}" in output and "MBZ" not in output, output
        assert re.findall(r"EDNS: version: 0, flags:(.*?);", output) == edns_flags, output


def expect_zone(resolver):
    """The resolver passes on records and negative answers, and follows a drain, also after a query for NS."""
    expect(f"{resolver} web.role.serf", [MEMBER])
    expect(f"{resolver} serf NS", ["ns.serf."])
    expect(f"{resolver} _http._tcp.web.role.serf SRV", ["1 1 8080 web-1.node.serf."])
    expect_status(f"{resolver} web.role.serf AAAA", "NOERROR")

    run(f"{REMOTE} serf drain on")
    expect_status(f"{resolver} web.role.serf", "NXDOMAIN")
    expect(f"{resolver} web-1.node.serf", [MEMBER])
    run(f"{REMOTE} serf drain off")
    expect(f"{resolver} web.role.serf", [MEMBER])


def bind_resolves_a_forward_zone_and_a_stub_zone():
    options = f"""options {{
        directory "{os.getcwd()}"; listen-on port 5300 {{ 127.0.0.1; }}; listen-on-v6 {{ none; }};
        validate-except {{ "serf"; }};
    }};
    zone "." {{ type hint; file "/etc/root.hints"; }};"""
    stub = f'zone "serf" {{ type stub; primaries {{ {SECOND}; }}; }};'
    flags = f"-bind={AGENT}:7948 -rpc-addr=127.0.0.1:7376 -dns-addr={SECOND}:53 -retry-join={AGENT}:7946"
    with running("port-53", f"serf agent -node=port-53 {flags}"):
        expect(f"@{SECOND} web.role.serf", [MEMBER])
        for zone in block("/etc/bind/named.conf.local"), stub:
            write("named.conf", options + zone)
            with running("named", f"named -g -n 1 -c {os.getcwd()}/named.conf"):
                expect_zone("@127.0.0.1 -p 5300")


def unbound_resolves_a_stub_zone():
    reverse = "113.0.203.in-addr.arpa"
    write("unbound.conf", block("/etc/unbound/unbound.conf.d/serf.conf")
          + f'stub-zone:\n name: "{reverse}"\n stub-addr: 127.0.0.1@8600\n'
          + f'server:\n port: 5301\n do-ip6: no\n root-hints: /etc/root.hints\n local-zone: "{reverse}" nodefault\n')
    with running("unbound", "unbound -d -c unbound.conf"):
        expect_zone("@127.0.0.1 -p 5301")
        expect(f"@127.0.0.1 -p 5301 -x {MEMBER}", ["web-1.node.serf."])


def register(name, address):
    body = json.dumps({"Name": name, "Port": 5432, "Address": address}).encode()
    HTTP.open(Request("http://127.0.0.1:8500/v1/agent/service/register", body, method="PUT"), timeout=TIMEOUT).close()


def addresses_of(name):
    return sorted({entry[4][0] for entry in socket.getaddrinfo(name, None)})


def for_both_domains(path):
    return block(path) + block(path).replace("serf", "consul")


def host_names_resolve_through_unbound_and_dnsmasq():
    write("dnsmasq.conf", for_both_domains("/etc/dnsmasq.d/serf.conf") + f"server={MEMBER}\nlisten-address=127.0.0.53\nbind-interfaces\n")
    write("unbound.conf", for_both_domains("/etc/unbound/unbound.conf.d/serf.conf")
          + f'forward-zone:\n name: "example.org"\n forward-addr: {MEMBER}\n'
          + "server:\n interface: 127.0.0.53\n do-ip6: no\n root-hints: /etc/root.hints\n")
    dnsmasq = "dnsmasq -k --no-resolv --no-hosts --pid-file= -C"

    for resolver, command in ("unbound", "unbound -d -c unbound.conf"), ("dnsmasq", f"{dnsmasq} dnsmasq.conf"):
        outside = f"{resolver}.example.org"
        upstream = f"{REMOTE} {dnsmasq} /dev/null --local=/#/ --host-record={outside},192.0.2.80,2001:db8::80"
        with running("upstream", upstream), running(resolver, command):
            expect(f"@{MEMBER} {outside}", ["192.0.2.80"])
            expect(outside, ["192.0.2.80"])

            for host, addresses in (outside, ["192.0.2.80", "2001:db8::80"]), ("web-1.node.consul", [MEMBER]), ("none.example.org", []):
                register("db", host)
                for domain in "serf", "consul":
                    expect(f"_db._tcp.service.{domain} SRV", [f"1 1 5432 {host}."])
                    expect(f"db.service.{domain} SRV", [f"1 1 5432 {host}."])
                    if addresses:
                        until(f"getaddrinfo through {resolver}", lambda it=domain: addresses_of(f"db.service.{it}"), addresses)

            register("db", "db.service.consul")
            until(f"an alias of itself through {resolver}", lambda: addresses_of("db.service.consul"), [AGENT])
            expect_status(f"@127.0.0.1 -p 8600 {outside}", "REFUSED")


def failed_lookup_is_no_empty_answer():
    write("unbound.conf", block("/etc/unbound/unbound.conf.d/serf.conf") + "server:\n port: 5301\n do-ip6: no\n root-hints: /etc/root.hints\n")
    # Without a server to ask, dnsmasq refuses all other domains.
    resolver = "dnsmasq -k --no-resolv --no-hosts --pid-file= -C /dev/null --listen-address=127.0.0.53 --bind-interfaces --local=/example.net/"

    with running("dnsmasq", resolver), running("unbound", "unbound -d -c unbound.conf"):
        expect_status("@127.0.0.53 gone.example.net", "NXDOMAIN")
        for name, host, status in ("gone", "gone.example.net", "NOERROR"), ("failing", "failing.example.com", "SERVFAIL"):
            register(name, host)
            expect_status(f"@127.0.0.1 -p 8600 +norecurse {name}.service.serf", status)

            # Unbound asks for addresses on its way to the SRV records.
            expect(f"@127.0.0.1 -p 5301 {name}.service.serf SRV", [f"1 1 5432 {host}."])
            expect(f"@127.0.0.1 -p 5301 _{name}._tcp.service.serf SRV", [f"1 1 5432 {host}."])
            expect_status(f"@127.0.0.1 -p 5301 {name}.service.serf", status)


def silent_resolver_delays_only_the_query_that_needs_it():
    def query(id, name):
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        return bytes([0, id, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + labels + bytes([0, 0, 1, 0, 1])

    register("slow", "slow.example.org")
    with socket.socket(type=socket.SOCK_DGRAM) as resolver, socket.socket(type=socket.SOCK_DGRAM) as client:
        resolver.bind(("127.0.0.53", 53))
        client.settimeout(TIMEOUT)
        for id, name in enumerate(["slow.service.serf", "web.service.serf"]):
            client.sendto(query(id, name), ("127.0.0.1", 8600))

        first, second = client.recv(512), client.recv(512)
        assert (first[1], second[1]) == (1, 0) and b"\x04slow\x07example" in second, (first, second)
        expect_status("@127.0.0.1 -p 8600 +norecurse slow.service.serf", "SERVFAIL")


def systemd_resolved_asks_the_agent_only_for_its_domain():
    unit = block("/etc/systemd/system/serf-dns.service")
    run("id systemd-resolve || useradd --system systemd-resolve")
    write("bus.conf", BUS)
    start("dbus", "dbus-daemon --config-file=bus.conf")
    until("the bus", Path("/run/dbus/system_bus_socket").exists)
    # It denies all other names, as a public resolver denies those below `serf`.
    start("upstream", f"{REMOTE} dnsmasq -k -C /dev/null --no-resolv --no-hosts --pid-file= --local=/#/"
                      " --host-record=www.example.org,192.0.2.80")

    for global_server, link_server in (MEMBER, ""), ("", MEMBER), (MEMBER, MEMBER):
        write("/etc/systemd/resolved.conf", f"[Resolve]\nDNS={global_server}\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n")
        with running("resolved", UNPACKED / "lib/systemd/systemd-resolved"):
            until("resolved", lambda: "uplink" in run("resolvectl dns"))
            run(f"resolvectl dns uplink '{link_server}'")
            for command in re.findall("ExecStart=(.*)", unit):
                subprocess.run(command.split(), check=True)

            expect_zone("@127.0.0.53")
            expect("@127.0.0.53 www.example.org", ["192.0.2.80"])
            assert MEMBER in run("resolvectl query web.role.serf")
            run(re.search("ExecStopPost=(.*)", unit)[1])


def create_network():
    run("ip netns add remote && ip link add uplink up type veth peer name eth0 netns remote"
        " && ip -n remote link set eth0 up && ip -n remote link set lo up")
    for address in AGENT, SECOND, OWN:
        run(f"ip address add {address}/24 dev uplink")
    for address in AGENT_6, SECOND_6, "fe80::1", "fe80::2":
        run(f"ip address add {address}/64 dev uplink nodad")
    for address in f"{MEMBER}/24", f"{STRANGER}/24", f"{MEMBER_6}/64 nodad":
        run(f"ip -n remote address add dev eth0 {address}")


def isolated(serf):
    """Runs in new namespaces. The files and the network of the machine do not change."""
    run("cp -a /etc etc && rm -rf etc/resolv.conf etc/systemd/resolved.conf* && mount --bind etc /etc"
        " && mount -t tmpfs -o mode=755 none /run && mkdir bin /run/dbus /run/systemd")
    write("/etc/resolv.conf", "nameserver 127.0.0.53\n")
    # Without this, BIND and Unbound would try to reach the public root servers.
    write("/etc/root.hints", f". 3600 NS root.\nroot. 3600 A {AGENT}\n")
    shutil.copy(serf, "bin/serf")
    variables = environment(f"{os.getcwd()}/bin")
    os.environ.clear()
    os.environ.update(variables, HOME=os.getcwd())
    create_network()

    start("dns", f"serf agent -node=dns -bind={AGENT} -dns-addr=0.0.0.0:8600 -consul-addr=127.0.0.1:8500")
    expect("@127.0.0.1 -p 8600 dns.node.serf", [AGENT])
    start("web-1", f"{REMOTE} serf agent -node=web-1 -bind={MEMBER} -retry-join={AGENT}"
                   " -tag role=web -tag service=web -tag port=8080")
    expect("@127.0.0.1 -p 8600 web.role.serf", [MEMBER])

    for test in [
        responses_come_from_the_address_that_was_asked,
        own_addresses_and_members_receive_records_over_udp,
        queries_of_rfc_8906_get_their_responses,
        bind_resolves_a_forward_zone_and_a_stub_zone,
        unbound_resolves_a_stub_zone,
        host_names_resolve_through_unbound_and_dnsmasq,
        failed_lookup_is_no_empty_answer,
        silent_resolver_delays_only_the_query_that_needs_it,
        systemd_resolved_asks_the_agent_only_for_its_domain,
    ]:
        test()
        print(f"ok: {test.__name__}")


if __name__ == "__main__":
    if shutil.which("apt-get"):
        unpack()
    sys.exit(isolate(isolated, "PATH/TO/serf", REQUIRED))
