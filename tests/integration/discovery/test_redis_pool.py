"""The recipe for twemproxy, with the changes that it lists for Redis."""

import re
import socket
from pathlib import Path

import pytest
from harness import TIMEOUT, run, start, until, write
from scripts import ROOT

pytestmark = [pytest.mark.guides, pytest.mark.discovery]

RECIPE = (ROOT / "docs/guides/recipes.md").read_text()
KEYS = 100


def as_printed(text):
    assert f"`{text}`" in RECIPE
    return text


def ask(machine, port, *words):
    request = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    with machine.host.inside(), socket.create_connection(("127.0.0.1", port), timeout=5) as connection:
        connection.sendall(request.encode())
        return connection.makefile().readline().strip()


def start_redis(machine):
    # A later line overrides an earlier one.
    changes = ["bind 0.0.0.0", "protected-mode no", 'save ""', "maxmemory 1gb", "maxmemory-policy allkeys-lru"]
    write(f"{machine}/redis.conf", "\n".join([Path("/etc/redis/redis.conf").read_text(), *map(as_printed, changes)]))

    with machine.host.inside():
        options = f"--dir {Path(machine.name).resolve()} --pidfile '' --logfile '' --daemonize no"
        return start(f"{machine}-redis", f"redis-server {machine}/redis.conf {options}")


def test_twemproxy_spreads_keys_over_redis_servers(cluster):
    cluster.create(3)
    proxy, *servers = cluster.machines
    processes = [start_redis(server) for server in servers]
    for server in servers:
        server.command("services register -name=pages -port=6379 -tcp=127.0.0.1:6379")
    until("the pool", lambda: proxy.dns("pages.service.serf"), {server.ip for server in servers})

    [template] = re.findall(r"(?s)nutcracker\.yml\.j2`:\n\n```jinja\n(.*?)```", RECIPE)
    write("pool.j2", template.replace("  servers:", f"  {as_printed('redis: true')}\n  servers:"))
    write("pool.yml", proxy.command(f"render {Path('pool.j2').resolve()}"))
    run("nutcracker -t -c pool.yml")
    with proxy.host.inside():
        start("nutcracker", "nutcracker -c pool.yml")

    for number in range(KEYS):
        until(f"the key {number}", lambda number=number: ask(proxy, 22121, "SET", f"user:{number}", "hello"), "+OK")
    sizes = [int(ask(server, 6379, "DBSIZE").removeprefix(":")) for server in servers]
    assert sum(sizes) == KEYS and min(sizes) >= KEYS / 4, sizes
    with proxy.host.inside():
        assert run(as_printed("redis-cli -p 22121 set greeting hello")) == "OK\n"

    processes[0].terminate()
    processes[0].wait(TIMEOUT)
    start_redis(servers[0])
    until("an empty server after its restart", lambda: ask(servers[0], 6379, "DBSIZE"), ":0")
