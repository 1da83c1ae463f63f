#!/usr/bin/python3
"""Tests the agent's web page in headless Chromium. Needs chromium, chromium-driver and python3-selenium."""

import argparse
import base64
import io
import json
import os
import random
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import ExitStack, chdir
from pathlib import Path

from harness import TIMEOUT, UNAVAILABLE, until

try:
    from selenium import webdriver
    from selenium.webdriver import ActionChains, Keys
    from selenium.webdriver.chrome.service import Service
except ImportError:
    webdriver = None

# Random, so that two runs can share a machine.
NETWORK = f"127.77.{random.randrange(1, 255)}"
MARKUP = "<img src=x onerror=window.attacked=1></script><script>window.attacked=1</script>"
HOSTILE = MARKUP + "\u202e\u2028\x1b"
ESCAPED = MARKUP + r"\u{202e}\u{2028}\u{1b}"
CLEANUP = ExitStack()


class Agent:
    program = None
    isolated = False
    count = 0

    def __init__(self, name, join=None, **config):
        Agent.count += 1
        self.ip = ip = f"{NETWORK}.{Agent.count}"
        self.url = f"http://{ip}:7374/"
        Path(f"{ip}.json").write_text(json.dumps({
            "node_name": name, "bind": ip, "rpc_addr": f"{ip}:7373", "http_addr": f"{ip}:7374", "profile": "fast",
            "gossip": {"suspicion_mult": 10, "suspicion_max_timeout_mult": 1, "user_coalesce_period": "0s"},
            "start_join": [join.ip] if join else [], **config}))
        self.start()

    def start(self):
        with open(f"{self.ip}.log", "a") as log:
            self.process = subprocess.Popen([self.program, "agent", f"-config-file={self.ip}.json"],
                                            stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        CLEANUP.callback(self.crash)
        until(f"start of {self.ip}", lambda: self.request("healthz") is not None)

    def crash(self):
        self.process.kill()
        self.process.wait()

    def serf(self, command, *arguments):
        subprocess.run([self.program, command, f"-rpc-addr={self.ip}:7373", *arguments], check=True, timeout=TIMEOUT,
                       stdout=subprocess.DEVNULL)

    def request(self, path, body=None):
        request = urllib.request.Request(self.url + path, body and json.dumps(body).encode(),
                                         {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=TIMEOUT) as response:
            return response.read()

    def fire(self, name, payload=b""):
        encoded = base64.b64encode(payload).decode()
        self.request("v1/events", {"name": name, "payload_base64": encoded, "coalesce": False})


class Page:
    """The browser. All input comes from the keyboard, and controls are found by their accessible name."""

    def __init__(self):
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium")
        for flag in "headless no-sandbox no-proxy-server disable-gpu disable-dev-shm-usage disable-lcd-text".split():
            options.add_argument(f"--{flag}")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)
        CLEANUP.callback(self.driver.quit)
        self.script = self.driver.execute_script
        self.resize(1200, 800)

    def devtools(self, command, **parameters):
        return self.driver.execute_cdp_cmd(command, parameters)

    def resize(self, width, height):
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1,
                      mobile=False)

    def open(self, agent, connection="Live"):
        self.driver.get(agent.url)
        self.shows("#connection", connection)

    def texts(self, selector):
        """The text of each visible element that matches."""
        found = self.script("return [...document.querySelectorAll(arguments[0])]"
                            ".filter(node => node.checkVisibility()).map(node => node.innerText)", selector)
        return [" ".join(text.split()) for text in found]

    def shows(self, selector, part):
        def probe():
            found = self.texts(selector)
            return any(part in text for text in found) or found
        until(f"{part!r} in {selector}", probe)

    def lists(self, *names):
        until("members", lambda: self.texts("#rows th"), list(names))

    def focused(self):
        return self.driver.switch_to.active_element.accessible_name.strip()

    def press(self, *keys):
        ActionChains(self.driver).send_keys(*keys).perform()

    def tab_to(self, name):
        for _ in range(40):
            if self.focused() == name:
                return
            self.press(Keys.TAB)
        raise AssertionError(f"the Tab key does not reach {name!r}")

    def fill(self, name, text):
        self.tab_to(name)
        self.script("document.activeElement.select()")
        self.press(Keys.BACKSPACE)
        self.devtools("Input.insertText", text=text)

    def submit(self, name, text):
        self.fill(name, text)
        self.press(Keys.ENTER)

    def check_console(self, expected=None):
        """Chromium logs each failed request. `expected` matches the failures that a test causes."""
        for entry in self.driver.get_log("browser"):
            assert expected and entry["source"] == "network" and re.search(expected, entry["message"]), entry


def table_follows_join_drain_check_and_failure(page, local):
    page.lists("lb-1")
    service = socket.create_server((local.ip, 8080))
    web = Agent("web-1", local, tags={"role": "web"}, event_handlers=["query:echo=cat"])
    mail = Agent("web-2", local, tags={"role": "webmail"}, event_handlers=["query:echo=cat"],
                 checks=[{"name": "http", "tcp": f"{local.ip}:8080", "every": "500ms", "falls": 1}])
    worker = Agent("worker-1", local)
    page.shows("#counts", "4 ● available")
    page.shows("#rows tr", f"web-1 ● available {web.ip}:7946 role=web")
    page.shows("#rows td:last-child", " ms")
    page.shows("#events li", "member-join")

    page.tab_to("Member list")
    page.script("getSelection().selectAllChildren(document.querySelector('#rows tr:last-child th'))")
    service.close()
    web.serf("drain", "on")
    worker.crash()
    page.shows("#rows tr", "web-1 ◐ drained")
    page.shows("#rows tr", f"web-2 ▲ failing: http {mail.ip}")
    page.shows("#rows tr", "worker-1 ✕ failed")
    page.shows("#events li", "member-failed worker-1")
    page.shows("#events li", "web-1 (drained)")
    page.shows("#summary", "1 failed, 1 failing, 1 drained")
    page.lists("worker-1", "web-2", "web-1", "lb-1")
    assert page.script("return getSelection().toString()") == "worker-1"
    assert page.focused() == "Member list"


def search_and_counts_filter_members(page, _):
    page.tab_to("1 drained")
    page.press(Keys.SPACE)
    page.lists("web-1")
    page.press(Keys.SPACE)
    for search, names in [("role=web", "web-1"), ("role=", "web-2 web-1"), ("WEB failing", "web-2"), ("(", ""),
                          ("", "worker-1 web-2 web-1 lb-1")]:
        page.fill("Search members", search)
        page.lists(*names.split())


def query_shows_responses_of_matching_members(page, _):
    page.fill("Query name", "echo")
    page.fill("Query payload", "hello")
    page.submit("Only with tags", "role")
    page.shows("#query-status", 'Error: invalid tag "role"')
    page.fill("Only with tags", "role=web")
    page.submit("Timeout (s)", "3")
    page.shows("#query-status", "1 node reached, 1 response.")
    assert page.texts("#reply-rows tr") == ["web-1 hello"]


def event_is_fired_or_error_is_shown(page, _):
    page.fill("Event name", "deploy")
    page.submit("Event payload", "v1.2.3")
    page.shows("#events li", "user deploy v1.2.3")
    page.submit("Event payload", "x" * 600)
    page.shows("#event-status.error", "512")
    page.check_console("status of 4")


def accessibility_tree_has_names(page, _):
    nodes = [node for node in page.devtools("Accessibility.getFullAXTree")["nodes"] if not node["ignored"]]
    found = {(node["role"]["value"], node.get("name", {}).get("value", "").strip()) for node in nodes}
    wanted = {("table", "Members"), ("columnheader", "Round trip"), ("rowheader", "web-2"), ("cell", "failing: http"),
              ("log", "Event list"), ("button", "1 failed"), ("form", "Send a query"), ("checkbox", "Pause")}
    assert wanted <= found, wanted - found
    for role in "button checkbox form group region searchbox spinbutton table textbox".split():
        assert (role, "") not in found, f"a {role} has no name"


def hostile_text_stays_text(page, local):
    hostile = Agent(HOSTILE, local, tags={HOSTILE: HOSTILE, "failing": HOSTILE, "__proto__": "x"},
                    event_handlers=["query=cat"])
    page.open(hostile)
    page.shows("h1", ESCAPED)
    page.shows("#rows tr", f"{ESCAPED} ▲ failing: {ESCAPED}")
    page.shows("#rows .tag", f"{ESCAPED}={ESCAPED}")
    page.shows("#rows .tag", "__proto__=x")
    hostile.serf("drain", "on")
    hostile.fire(HOSTILE, f"{HOSTILE}\n\ndata: x".encode())
    hostile.fire("bytes", b"\xff\x00")
    page.fill("Query name", MARKUP)
    page.fill("Query payload", MARKUP + "\u202e")
    page.submit("Timeout (s)", str(TIMEOUT))
    page.shows("#reply-rows tr", rf"{ESCAPED} {MARKUP}\u{{202e}}")
    page.shows("#reply-rows tr", "lb-1 acknowledged, no response")
    for event in (f"user {ESCAPED} {ESCAPED} data: x", "bytes binary, base64: /wA=", f"query {MARKUP} from {ESCAPED}",
                  f"{ESCAPED} (failing: {ESCAPED}, drained)"):
        page.shows("#events li", event)
    assert page.script("return [window.attacked, document.images.length, document.scripts.length]") == [None, 0, 1]
    # The Content-Security-Policy is the second defence.
    assert page.script("try { document.createElement('p').innerHTML = 'x' } catch { return true }")
    assert all("TrustedHTML" in entry["message"] for entry in page.driver.get_log("browser"))


def narrow_screen_has_no_horizontal_scrolling(page, _):
    page.resize(320, 640)
    assert page.script("return [...document.querySelectorAll('html, .scroll')]"
                       ".every(node => node.scrollWidth <= node.clientWidth)")
    page.resize(1200, 800)


def token_is_required_and_not_stored(page, _):
    token = "sécret-0123456789"
    page.open(Agent("vault-1", rpc_auth=token), "Not connected")
    assert page.focused() == "Token" and not page.texts("main")
    page.submit("Token", "wrong")
    page.shows("#login-status", "wrong token")
    page.submit("Token", token)
    page.lists("vault-1")
    page.submit("Event name", "unseal")
    page.shows("#events li", "user unseal")
    assert "0123456789" not in page.script("return JSON.stringify([location, localStorage, sessionStorage,"
                                           " document.cookie, performance.getEntries().map(entry => entry.name)])")
    page.check_console("status of 401")


def page_reconnects_after_restart(page, _):
    agent = Agent("solo-1")
    page.open(agent)
    agent.crash()
    page.shows("#notice", "The data is stale")
    page.lists("solo-1")
    agent.start()
    page.shows("#connection", "Live")
    assert page.texts("#notice") == [""]
    agent.fire("back")
    page.shows("#events li", "user back")
    page.shows("#events li", "Events may be missing")
    page.check_console("net::ERR_")


def table_follows_reachability_without_an_event(page, _):
    def forward(relay, address):
        while True:
            relay.sendto(relay.recv(4096), address)

    # The suspicion outlasts the test.
    gossip = {"suspicion_mult": 1000}
    local = Agent("edge-1", gossip=gossip)
    Agent("edge-2", local, gossip=gossip)
    # The member advertises a relay without a TCP port. While it is stopped, it is as silent as a host without power.
    relay = socket.socket(type=socket.SOCK_DGRAM)
    relay.bind((f"{NETWORK}.254", 7946))
    silent = Agent("edge-3", local, gossip=gossip, advertise=f"{NETWORK}.254:7946")
    threading.Thread(target=forward, args=(relay, (silent.ip, 7946)), daemon=True).start()
    page.open(local)
    page.shows("#counts", "3 ● available")

    silent.process.send_signal(signal.SIGSTOP)
    page.shows("#rows tr:first-child", "edge-3 ◌ unreachable since ")
    page.shows("#rows .reason", ", reported by edge-")
    page.shows("#summary", "1 unreachable")

    silent.process.send_signal(signal.SIGCONT)
    page.shows("#counts", "3 ● available")
    assert not page.texts("#rows .reason")


def long_lists_are_bounded(page, local):
    page.open(local)
    # Only the member list is simulated.
    page.script("""
        const members = Array.from({ length: 10000 }, (_, n) =>
            ({ name: `node-${n}`, addr: "10.0.0.1:7946", tags: { n: `${n}` }, status: n < 9999 ? "alive" : "failed" }));
        const original = fetch;
        window.fetch = (url, options) => url === "v1/members" ? Response.json({ members }) : original(url, options);""")
    for number in range(210):
        local.fire(f"flood-{number}")
    page.shows("#events li:first-child", "flood-209")
    assert len(page.texts("#events li")) == 200
    page.shows("#shown", "First 500 of 10,000")
    assert page.texts("#rows th") == [f"node-{number}" for number in [9999, *range(499)]]
    page.fill("Search members", "n=7777")
    page.lists("node-7777")


def public_listener_is_read_only(page, _):
    if not Agent.isolated:
        return "skipped, needs a network namespace"
    agent = Agent("public-1", http_addr="0.0.0.0:7374")
    page.open(agent)
    page.lists("public-1")
    page.shows("#read-only", "rpc_auth")
    assert not page.texts("form")
    page.driver.get("about:blank")
    agent.crash()


def run_tests(page):
    def run(test, local):
        start = time.monotonic()
        result = test(page, local) or "ok"
        page.check_console()
        print(f"{test.__name__}: {result} ({time.monotonic() - start:.1f} s)", flush=True)

    # This test comes first, because it needs the HTTP port on all addresses.
    run(public_listener_is_read_only, None)
    local = Agent("lb-1")
    page.open(local)
    # Each test continues with the cluster and the page of the previous one.
    for test in (table_follows_join_drain_check_and_failure, search_and_counts_filter_members,
                 query_shows_responses_of_matching_members, event_is_fired_or_error_is_shown,
                 accessibility_tree_has_names, hostile_text_stays_text, narrow_screen_has_no_horizontal_scrolling,
                 token_is_required_and_not_stored, page_reconnects_after_restart,
                 table_follows_reachability_without_an_event, long_lists_are_bounded):
        run(test, local)


def take_screenshots(page, directory):
    from PIL import Image  # Only the screenshots need python3-pil.

    def member(name, zone, join=None, **config):
        return Agent(name, join, tags={"role": name.split("-")[0], "zone": zone},
                     event_handlers=["query:version=echo v2.4.1"], **config)

    local = member("lb-1", "a")
    member("db-1", "a", local, checks=[{"name": "disk", "run": "false"}])
    cache, web = member("cache-1", "b", local), member("web-1", "a", local)
    page.open(local)
    member("web-2", "b", local)
    page.shows("#events", "web-2")
    web.serf("drain", "on")
    page.shows("#events", "drained")
    local.fire("deploy", b"v2.4.1")
    member("db-2", "b", local)
    cache.crash()
    page.shows("#summary", "1 failed, 1 failing, 1 drained")
    page.fill("Query name", "version")
    page.submit("Only with tags", "role=web")
    page.shows("#query-status", "2 responses")
    page.script("document.activeElement.blur()")
    page.resize(1200, page.script("return document.body.offsetHeight + 1"))
    directory.mkdir(parents=True, exist_ok=True)
    for scheme in "light", "dark":
        page.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        image = Image.open(io.BytesIO(page.driver.get_screenshot_as_png())).convert("RGB")
        # A palette halves the file size.
        image.quantize().save(directory / f"page-{scheme}.png", optimize=True)


def enter_network_namespace():
    """Restarts this script in a network that has only loopback, if the user may create one."""
    unshare = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if shutil.which("unshare") and subprocess.run([*unshare, "true"], capture_output=True).returncode == 0:
        os.execvp("unshare", [*unshare, sys.executable, *sys.argv, "--isolated"])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("serf", type=os.path.abspath, help="path of the serf program")
    parser.add_argument("--screenshots", metavar="DIR", type=os.path.abspath, help="write the screenshots and exit")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not (webdriver and shutil.which("chromium") and shutil.which("chromedriver")):
        print("skipped: the test needs chromium, chromium-driver and python3-selenium")
        return UNAVAILABLE
    if not arguments.isolated:
        enter_network_namespace()
    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("SERF_")]:
        del os.environ[name]
    Agent.program, Agent.isolated = arguments.serf, arguments.isolated
    with tempfile.TemporaryDirectory() as directory, chdir(directory), CLEANUP:
        try:
            if arguments.screenshots:
                take_screenshots(Page(), Path(arguments.screenshots))
            else:
                run_tests(Page())
        except Exception:
            for log in sorted(Path().glob("*.log")):
                print(f"---- {log}", *log.read_text(errors="replace").splitlines()[-5:], sep="\n")
            raise


if __name__ == "__main__":
    sys.exit(main())
