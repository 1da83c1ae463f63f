"""Screenshots of clusters with 3, 40 and 1,000 members. They need python3-pil."""

import io
import json
import signal
import time

from PIL import Image

from .agents import CLEANUP, KEY, Health, PageAgent, behind_relay
from .large_cluster import LargeCluster

# The page shows no exact time for a problem that begins this soon after a join.
FIRST_SIGHT_SECONDS = 6
VALUES = {"flags/dark-mode": "on", "flags/new-checkout": "25%", "release": "v2.4.1", "maintenance": "off",
          "limits/api": json.dumps({"requests_per_second": 500, "burst": 100, "exempt": ["billing"]}, indent=2),
          "limits/uploads": "20 MB"}


def shoot(page, directory, prefix, views):
    page.devtools("Emulation.setScrollbarsHidden", hidden=True)
    for name, view in views.items():
        page.go(view)
        page.shows("h1", "")
        page.driver.execute_async_script("setTimeout(arguments[0], 1200)")
        for suffix, scheme, width, height in [("light", "light", 1440, 900), ("dark", "dark", 1440, 900), ("phone", "light", 390, 1300)]:
            page.use_colours(scheme)
            page.resize(width, height)
            image = Image.open(io.BytesIO(page.driver.get_screenshot_as_png())).convert("RGB")
            # A palette halves the file size.
            image.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1).save(directory / f"{prefix}-{name}-{suffix}.png", optimize=True)
    page.resize(1440, 900)


def deploy(is_broken):
    """A broken server can only install v2.4.1."""
    return {"run": 'test "$SERF_DEPLOY_VERSION" = v2.4.1' if is_broken else "true", "drain_time": "1s"}


def fail_to_deploy(page, agent):
    agent.command("deploy -healthy-time=1s web v2.5.0 || true")
    page.shows("[data-problem]", "Deploy failed")


def three(page):
    local = PageAgent("node-1", services=[{"name": "web", "port": 80, "deploy": deploy(is_broken=False)}])
    for name in "node-2", "node-3":
        web = {"name": "web", "port": 80, "deploy": deploy(is_broken=name == "node-3")}
        PageAgent(name, local, services=[web, {"name": "redis", "port": 6379}])
    page.open(local)
    page.shows(".service", "web 3 of 3")
    local.command("deploy -healthy-time=1s web v2.4.1")
    fail_to_deploy(page, local)
    return {"overview": "", "service": "services/web", "members": "members", "values": "values", "send": "send"}


def forty(page):
    broken = set()
    health = Health.serve(broken=broken)
    ports = {"web": 443, "api": 9000, "auth": 9010, "redis": 6379, "postgres": 5432, "jobs": 9200, "search": 9300}
    roles = {"lb": (2, []), "web": (17, ["web"]), "api": (8, ["api", "auth"]), "cache": (3, ["redis"]), "db": (3, ["postgres"]),
             "worker": (5, ["jobs"]), "search": (2, ["search"])}

    def service(node, name):
        check = {"http": f"{health}/{node}/{name}", "every": "2s", "falls": 1}
        return {"name": name, "port": ports[name], "tags": ["stable"], "meta": {"team": "shop"}, "checks": [check],
                "deploy": deploy(is_broken=node == "web-11")}

    agents = {}
    for role, (count, names) in roles.items():
        for number in range(1, count + 1):
            node = f"{role}-{number}"
            start = behind_relay if node == "worker-4" else PageAgent
            agents[node] = start(node, agents.get("lb-1"), profile="lan", encrypt_key=KEY, data_dir=node,
                                 gossip={"suspicion_mult": 25, "suspicion_max_timeout_mult": 1},
                                 tags={"role": role, "zone": f"eu-{'abc'[number % 3]}"},
                                 services=[service(node, name) for name in names])

    local = agents["lb-1"]
    for key, value in VALUES.items():
        local.put(key, value.encode())
    page.open(local)
    page.shows(".counts", "40 healthy")
    page.shows(".service", "web 17 of 17")
    local.command("services minimum web 12")
    local.command("deploy -at-a-time=5 -healthy-time=1s web v2.4.1")
    fail_to_deploy(page, local)
    time.sleep(FIRST_SIGHT_SECONDS)
    agents["web-7"].stop()
    page.shows(".counts", "1 failed")
    agents["web-12"].request("PUT v1/local/drain")
    local.fire("flush-cache", b"products")
    broken |= {"/web-3/web", "/api-5/api"}
    agents["worker-4"].process.send_signal(signal.SIGSTOP)
    page.shows(".counts", "1 unreachable 3 failing 1 drained")
    page.shows("[data-problem]", "worker-4")
    return {"overview": "", "service": "services/web", "member": "members/api-5", "members": "members", "map": "map",
            "values": "values/limits/api", "activity": "activity"}


def thousand(page):
    cluster = LargeCluster(1000)
    cluster.answer()
    page.open(cluster.agent)
    page.shows(".service", "metrics 999 of 999")
    time.sleep(FIRST_SIGHT_SECONDS)
    for name in "web-31", "web-118", "web-119":
        cluster.fail_check(name, "HTTP status 503 Service Unavailable")
    cluster.fail_check("search-12", "cannot connect to 127.0.0.1:8080: connection refused")
    cluster.drain("db-7")
    for number in range(61, 67):
        cluster.fail(f"worker-{number}")
    page.shows(".counts", "6 failed")
    page.shows(".omitted", "worker-66")
    return {"overview": "", "map": "map?group=tag:rack", "members": "members", "service": "services/worker"}


def take_screenshots(page, directory):
    directory.mkdir(parents=True, exist_ok=True)
    for size, start in {3: three, 40: forty, 1000: thousand}.items():
        with CLEANUP:
            shoot(page, directory, size, start(page))
            page.driver.get("about:blank")
