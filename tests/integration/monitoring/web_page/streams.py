"""Applications that follow the streams of the API: the browser's EventSource, and the program of the manual."""

import sys
from pathlib import Path

from harness import start, until

from .agents import CLEANUP, PageAgent, example

FOLLOW = """
    window.seen = arguments[0].map((url) => {
      const source = new EventSource(url);
      const events = [];
      source.onopen = () => events.splice(0, Infinity, "open");
      for (const kind of ["added", "put", "delete", "synced"]) {
        source.addEventListener(kind, ({ data }) => events.push(JSON.parse(data).entry?.value ?? kind));
      }
      return events;
    });"""


def applications_follow_changes_through_restarts(page):
    seed = PageAgent("web-1", services=[{"name": "web", "port": 80}])
    seed.put("flags/a", b"on")
    agent = PageAgent("app-1", data_dir="", retry_join=[seed.ip], retry_interval="1s")

    Path("watch.py").write_text(example("reference/http-api.md", "python").replace("127.0.0.1", agent.ip))
    CLEANUP.callback(CLEANUP.enter_context(start("watch", f"{sys.executable} -u watch.py")).kill)
    page.open(agent)
    page.script(FOLLOW, ["v1/kv-changes?prefix=flags/", "v1/service-changes"])

    def sources_have(*events):
        until("the events", lambda: [" ".join(it) for it in page.script("return seen")], list(events))

    def program_has(flags):
        until("the program's flags", lambda: Path("watch.log").read_text().splitlines()[-1:], [str(flags)])

    sources_have("open on synced", "open added synced")
    program_has({"flags/a": "on"})
    seed.request("DELETE v1/kv/flags/a")
    sources_have("open on synced delete", "open added synced")
    program_has({})

    agent.command("restart")
    sources_have("open synced", "open added synced")

    # The agent returns before its cluster.
    agent.stop()
    seed.stop()
    agent.start()
    sources_have("open", "open")
    seed.start()
    sources_have("open synced", "open added synced")
    seed.put("flags/b", b"new")
    sources_have("open synced new", "open added synced")
    program_has({"flags/b": "new"})
    page.check_console("net::ERR_|status of 503")


TESTS = [applications_follow_changes_through_restarts]
