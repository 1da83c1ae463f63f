#!/usr/bin/python3
"""Tests the agent's web page in headless Chromium. Needs chromium-headless-shell, chromium-driver, nginx, python3-selenium and python3-msgpack."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import chdir
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

from harness import UNAVAILABLE
from web_page.agents import CLEANUP, PageAgent

MODULES = ["access", "proxy", "streams", "views", "writes", "on_call", "rights", "foreign_text", "accessibility", "scale"]


def run_tests(page, modules, word):
    tests = [test for module in modules for test in import_module(f"web_page.{module}").TESTS if word in test.__name__]
    assert tests, f"no test has {word!r} in its name"

    for test in tests:
        start = time.monotonic()
        for log in Path().glob("*.log"):
            log.unlink()
        print(f"{test.__name__}: ", end="", flush=True)
        with CLEANUP:
            result = test(page) or "ok"
            page.driver.get("about:blank")
            page.check_console()
        print(f"{result} ({time.monotonic() - start:.1f} s)", flush=True)


def enter_network_namespace():
    """Restarts this script in a network that has only loopback, if the user may create one."""
    unshare = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    if shutil.which("unshare") and subprocess.run([*unshare, "true"], capture_output=True, check=False).returncode == 0:
        os.execvp("unshare", [*unshare, sys.executable, *sys.argv, "--isolated"])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("serf", type=os.path.abspath, help="path of the serf program")
    parser.add_argument("-k", metavar="WORD", default="", help="run only the tests whose name contains the word")
    parser.add_argument("--module", choices=MODULES, help="run only the tests of this file in web_page/")
    parser.add_argument("--screenshots", metavar="DIR", type=os.path.abspath, help="write the screenshots and exit")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    programs = ["chromium-headless-shell", "chromedriver", "nginx"]
    if not (find_spec("selenium") and find_spec("msgpack") and all(map(shutil.which, programs))):
        print("skipped: the test needs chromium-headless-shell, chromium-driver, nginx, python3-selenium and python3-msgpack")
        return UNAVAILABLE
    if not arguments.isolated:
        enter_network_namespace()

    for name in [name for name in os.environ if name.lower().endswith("_proxy") or name.startswith("SERF_")]:
        del os.environ[name]
    PageAgent.program = arguments.serf
    page = import_module("web_page.browser").Page()
    with tempfile.TemporaryDirectory() as directory, chdir(directory), page.driver:
        try:
            if arguments.screenshots:
                import_module("web_page.screenshots").take_screenshots(page, Path(arguments.screenshots))
            else:
                run_tests(page, [arguments.module] if arguments.module else MODULES, arguments.k)
        except Exception:
            for log in sorted(Path().glob("*.log")):
                print(f"---- {log}", *log.read_text(errors="replace").splitlines()[-5:], sep="\n")
            raise


if __name__ == "__main__":
    sys.exit(main())
