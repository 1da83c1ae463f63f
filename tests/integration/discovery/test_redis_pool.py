"""The recipe for twemproxy, with the changes that it lists for Redis."""

import re
import socket
from pathlib import Path

import pytest
from harness import run, start, until, write
from scripts import ROOT

pytestmark = [pytest.mark.guides, pytest.mark.discovery]

RECIPE = (ROOT / "docs/guides/recipes.md").read_text()
KEYS = 40


def as_printed(text):
    assert f"`{text}`" in RECIPE
    return text


def ask(machine, port, *words):
    request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    with machine.host.inside(), socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(request.encode())
        return connection.makefile().readline().strip()


def start_redis(machine):
    settings = Path("/etc/redis/redis.conf").read_text()
    for line in as_printed("bind 0.0.0.0"), as_printed("protected-mode no"):
        settings, count = re.subn(rf"(?m)^{line.split()[0]} .*", line, settings)
        assert count == 1
    write(f"{machine}/redis.conf", settings)

    with machine.host.inside():
        start(f"{machine}-redis", f"redis-server {machine}/redis.conf --dir {Path(machine.name).resolve()} --pidfile '' --logfile '' --daemonize no")
    machine.command("services register -name=pages -port=6379 -tcp=127.0.0.1:6379")


def test_twemproxy_spreads_keys_over_redis_servers(cluster):
    cluster.create(3)
    proxy, *servers = cluster.machines
    for server in servers:
        start_redis(server)
    until("the pool", lambda: proxy.dns("pages.service.serf"), {server.ip for server in servers})

    [template] = re.findall(r"(?s)nutcracker\.yml\.j2`:\n\n```jinja\n(.*?)```", RECIPE)
    write("pool.j2", template.replace("  servers:", f"  {as_printed('redis: true')}\n  servers:"))
    write("pool.yml", proxy.command(f"render {Path('pool.j2').resolve()}"))
    run("nutcracker -t -c pool.yml")
    with proxy.host.inside():
        start("nutcracker", "nutcracker -c pool.yml")

    for number in range(KEYS):
        until(f"the key {number}", lambda number=number: ask(proxy, 22121, "SET", f"{number}-key", "hello"), "+OK")
    sizes = [int(ask(server, 6379, "DBSIZE").removeprefix(":")) for server in servers]
    assert sum(sizes) == KEYS and min(sizes) > 0, sizes
