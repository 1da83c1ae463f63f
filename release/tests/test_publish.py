"""Tests release/publish. GitHub is not available to tests, so a script stands in for `gh`."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

PUBLISH = Path(__file__).resolve().parent.parent / "publish"
# Like `gh`, it rejects a second release for a tag, and a second file of a name without --clobber.
GH = """#!/bin/sh
case $2 in
view) test -e created ;;
create) test ! -e created && touch created ;;
upload) { test ! -e uploaded || test "$4" = --clobber; } && echo "$@" >uploaded && test -z "$UPLOAD_FAILS" ;;
list) printf '%s\\n' v0.9.0 v0.2.0 ;;
edit) shift 3 && echo "$@" >published ;;
esac
"""


class Publish(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.directory / "gh").write_text(GH)
        (self.directory / "gh").chmod(0o755)
        (self.directory / "files").mkdir()
        (self.directory / "files/serfdom-amd64.deb").write_text("package")

    def publish(self, tag, **variables):
        """Returns the options with which the release became public, or None."""
        environment = {"PATH": f"{self.directory}:{os.environ['PATH']}", **variables}
        result = subprocess.run([PUBLISH, tag, "files"], cwd=self.directory, env=environment, check=False)
        published = self.directory / "published"
        self.assertEqual(result.returncode == 0, published.exists())
        return published.read_text().strip() if published.exists() else None

    def test_highest_version_becomes_the_latest_release(self):
        self.assertEqual(self.publish("v0.10.0"), "--draft=false --latest")
        self.assertIn("files/SHA256SUMS", (self.directory / "uploaded").read_text())

    def test_release_candidate_is_a_pre_release(self):
        self.assertEqual(self.publish("v1.0.0-rc.1"), "--draft=false --prerelease --latest=false")

    def test_fix_for_an_older_version_is_not_the_latest_release(self):
        self.assertEqual(self.publish("v0.2.1"), "--draft=false --latest=false")

    def test_second_run_completes_a_failed_one(self):
        self.assertIsNone(self.publish("v1.0.0", UPLOAD_FAILS="yes"))
        self.assertEqual(self.publish("v1.0.0"), "--draft=false --latest")
