"""Large clusters. The times are printed, not asserted."""

import os
import statistics
import time
from pathlib import Path

from harness import until
from selenium.webdriver import Keys

from .agents import PageAgent
from .large_cluster import LargeCluster

RUNS = 5
# `seen(selector)` sets `window.seenAt` to the time of the first frame that has the element.
WATCH = """
    window.seen = selector => {
        window.seenAt = null;
        const look = () => document.querySelector(selector) ? setTimeout(() => window.seenAt = Date.now()) : requestAnimationFrame(look);
        requestAnimationFrame(look);
    };
    seen("main:has(.service):has(.tile)");"""


def seen_at(page):
    until("the element", lambda: page.script("return seenAt") is not None)
    return page.script("return seenAt") / 1000


def report(what, seconds):
    print(f"  {what}: median {statistics.median(seconds):.2f} s, at most {max(seconds):.2f} s")


def processor_seconds(agent):
    fields = Path(f"/proc/{agent.process.pid}/stat").read_text().split()
    return (int(fields[13]) + int(fields[14])) / os.sysconf("SC_CLK_TCK")


def thousand_members_load_and_show_a_failure(page):
    cluster = LargeCluster(1000)
    cluster.answer()
    page.open(cluster.agent)
    page.shows(".service", "metrics 999 of 999")

    watch = page.devtools("Page.addScriptToEvaluateOnNewDocument", source=WATCH)
    loads = []
    for _ in range(RUNS):
        page.open(cluster.agent)
        loads.append(seen_at(page) - page.script("return performance.timeOrigin") / 1000)
    page.devtools("Page.removeScriptToEvaluateOnNewDocument", **watch)
    report("from the request to services and map", loads)
    assert page.count(".tile") == 1000

    start, used = time.monotonic(), processor_seconds(cluster.agent)
    failures = []
    for name in [f"web-{number}" for number in range(11, 11 + RUNS)]:
        page.script("seen(arguments[0])", f".tile[data-state=failed][href$='/{name}']")
        sent = time.time()
        cluster.fail(name)
        failures.append(seen_at(page) - sent)
    report("from the gossip of a failure to its tile", failures)
    print(f"  the agent meanwhile: {(processor_seconds(cluster.agent) - used) / (time.monotonic() - start):.0%} of a core")
    page.shows("[data-problem=member-down]", "web-11")
    page.go("services")
    page.shows(".service", f"web {240 - RUNS} of 240", f"{RUNS} members Member failed", "web-11, web-12")
    page.go("")
    page.shows(".named", "web-11")

    # The map is one tab stop.
    assert page.count(".map a:not([tabindex='-1'])") == 1
    page.tab_to("api-1: healthy")
    page.press(Keys.ARROW_RIGHT)
    assert page.focused() == "api-2: healthy"
    page.press(Keys.ARROW_DOWN, Keys.ARROW_UP)
    cluster.fail_check("api-2", "timed out")
    until("the focus stays", page.focused, "api-2: failing. Check http of api not passing")
    page.press("p", Keys.ENTER)
    page.shows("h1", "web-11 failed")

    page.go("map")
    page.tab_to("Group by")
    page.press("s")
    page.shows(".group h3", "metrics 999")
    assert page.fragment() == "#/map?group=service"
    page.fill("Search members", "rack=r7")
    page.shows(".group h3", "metrics 20")


def long_lists_are_bounded(page):
    agent = PageAgent("lb-1")
    page.open(agent, "members")
    # Only the member list is simulated.
    page.script("""
        const members = Array.from({ length: 10000 }, (_, n) =>
            ({ name: `node-${n}`, addr: "10.0.0.1:7946", tags: { n: `${n}` }, status: n < 9999 ? "alive" : "failed" }));
        const original = fetch;
        window.fetch = (url, options) => url.pathname === "/v1/members" ? Response.json({ members }) : original(url, options);""")
    agent.request("PUT v1/local/drain")

    page.shows(".more", "First 200 of 10,000")
    assert page.texts("tbody th") == [f"node-{number}" for number in [9999, *range(199)]]
    page.script("document.querySelector('.more a').click()")
    page.shows(".more", "First 400 of 10,000")
    page.go("members?q=n=7777")
    page.lists("node-7777")

    page.go("map?group=tag:n")
    assert page.count(".group") == 101
    page.lists("node-9999", selector=".named a")


TESTS = [thousand_members_load_and_show_a_failure, long_lists_are_bounded]
