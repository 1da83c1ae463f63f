#!/usr/bin/python3
"""Gives one machine a fault at a time. On another member, the commands, HTTP, the page and a metric must name it until its repair."""

import json
import os
import re
import sys
import time
from importlib import import_module

from harness import get, isolate, run, until
from problem_cases import CASES, Member, Victim
from testbed.agents import Agent, await_members
from testbed.engines import private_system

# A busy machine causes these, and so do the restarts of this test. They are warnings that last for some minutes.
AFTERMATH = {"flapping", "overloaded", "clock-jump"}


class Observer(Member):
    url = "http://127.0.0.1:7374/"

    def http_codes(self):
        return {problem["code"] for problem in json.loads(get(f"{self.url}v1/problems"))["problems"]} - AFTERMATH

    def metric_codes(self):
        return set(re.findall(r'^serf_problem\{code="(.*?)"', get(f"{self.url}metrics"), re.MULTILINE)) - AFTERMATH

    def status_codes(self):
        result = self.attempt("status -format=json")
        listed = json.loads(result.stdout)["problem_list"]
        assert all(problem["remedy"] for problem in listed) and "hunter2" not in result.stdout, listed
        return {problem["code"] for problem in listed} - AFTERMATH, result.returncode

    def expect(self, page, codes, exit_code):
        def page_codes():
            return set(page.script("return [...document.querySelectorAll('[data-problem]')].map(it => it.dataset.problem)")) - AFTERMATH

        until("HTTP", self.http_codes, codes)
        until("the metric", self.metric_codes, codes)
        until("serf status", self.status_codes, (codes, exit_code))
        until("the page", page_codes, codes)

        # The text has other words for a member that is down.
        for code in codes - {"member-down"}:
            for command in "status", "doctor -health":
                result = self.attempt(command)
                assert f"{code}: " in result.stdout + result.stderr, result


def test(serf):
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("SERF_")]:
        del os.environ[name]
    run("mkdir -p n2/data && mount -t tmpfs -o size=1m,mode=700 none n2/data")

    with private_system() as group:
        observer = Observer(serf, 1, {"http_addr": "127.0.0.1:7374", "site": "ams"})
        victim = Victim(serf, observer, group)
        agents = [observer, victim, Agent(serf, 3, {"retry_join": [observer.ip], "site": "ams"})]
        for agent in agents:
            agent.start()
        await_members(agents)

        page = import_module("web_page.browser").Page()
        with page.driver:
            page.open(observer)
            observer.expect(page, set(), 0)
            for inject, codes, exit_code in CASES:
                began = time.monotonic()
                with inject(victim):
                    observer.expect(page, codes, exit_code)
                observer.expect(page, set(), 0)
                print(f"ok: {inject.__name__}: {' '.join(sorted(codes))} ({time.monotonic() - began:.1f} s)")


if __name__ == "__main__":
    sys.exit(isolate(test, "PATH/TO/serf", ["ip", "openssl", "faketime"], ["chromium-headless-shell", "chromedriver", "podman", "busybox"]))
