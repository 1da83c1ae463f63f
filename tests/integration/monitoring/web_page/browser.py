"""Headless Chromium."""

import re
import shutil

from harness import until
from selenium import webdriver
from selenium.webdriver import ActionChains, Keys
from selenium.webdriver.chrome.service import Service

TAB_STOPS_MAX = 80
# The browser treats this name as another machine, but finds it on loopback.
PROXY_HOST = "ops.test"


class Page:
    """The browser. All input comes from the keyboard, and controls are found by their accessible name."""

    def __init__(self):
        options = webdriver.ChromeOptions()
        # The full browser would also run its own user interface, which no test sees.
        options.binary_location = shutil.which("chromium-headless-shell")
        for flag in ["headless", "no-sandbox", "no-proxy-server", "disable-gpu", "disable-dev-shm-usage", "disable-lcd-text"]:
            options.add_argument(f"--{flag}")
        options.add_argument(f"--host-resolver-rules=MAP {PROXY_HOST} 127.0.0.1")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)
        self.script = self.driver.execute_script
        self.resize(1440, 900)

    def devtools(self, command, **parameters):
        return self.driver.execute_cdp_cmd(command, parameters)

    def resize(self, width, height):
        self.devtools("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=False)

    def use_colours(self, scheme):
        self.devtools("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def open(self, agent, view="", connection="Live"):
        self.driver.get("about:blank")
        self.driver.get(f"{agent.url}#/{view}")
        self.shows("#connection", connection)

    def go(self, view):
        """Changes the view without a reload. Returns when the page has drawn it."""
        self.driver.execute_async_script("""
            const [view, done] = arguments;
            if (location.hash === `#/${view}`) done();
            addEventListener("hashchange", () => done(), { once: true });
            location.hash = `#/${view}`;""", view)

    def fragment(self):
        return self.script("return location.hash")

    def count(self, selector):
        return self.script("return document.querySelectorAll(arguments[0]).length", selector)

    def texts(self, selector):
        """The text of each visible element that matches."""
        found = self.script("return [...document.querySelectorAll(arguments[0])]"
                            ".filter(node => node.checkVisibility()).map(node => node.innerText)", selector)
        return [" ".join(text.split()) for text in found]

    def shows(self, selector, *parts):
        """Waits for an element that has all parts."""
        def probe():
            found = self.texts(selector)
            return any(all(part in text for part in parts) for text in found) or found
        until(f"{parts!r} in {selector}", probe)

    def lists(self, *names, selector="tbody th"):
        until(selector, lambda: self.texts(selector), list(names))

    def focused(self):
        return self.driver.switch_to.active_element.accessible_name.strip()

    def press(self, *keys):
        ActionChains(self.driver).send_keys(*keys).perform()

    def tab_to(self, name):
        for _ in range(TAB_STOPS_MAX):
            if self.focused() == name:
                return
            self.press(Keys.TAB)
        raise AssertionError(f"the Tab key does not reach {name!r}")

    def activate(self, name):
        self.tab_to(name)
        self.press(Keys.ENTER)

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
