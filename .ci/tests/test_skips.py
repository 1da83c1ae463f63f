"""Tests .ci/skips with commands that print, skip and fail."""

import os
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

CI = Path(__file__).resolve().parent.parent
EXPECTED = '[[skip]]\npattern = "wine: *"\nreason = "No machine has it."'


class Skips(unittest.TestCase):
    def run_shell(self, script, expected=EXPECTED, options=()):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (directory / "expected-skips.toml").write_text(expected)
        command = [shutil.copy(CI / "skips", directory), *options, "sh", "-c", script]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)

    def test_output_without_a_skip_passes_unchanged(self):
        result = self.run_shell("echo '[1/1] a skipped: drained'; echo '0 failed, 1 skipped' >&2")
        self.assertEqual(result.stdout, "[1/1] a skipped: drained\n0 failed, 1 skipped\n== skips: 0\n")
        self.assertEqual(result.returncode, 0)

    def test_expected_skip_is_listed_with_its_reason(self):
        result = self.run_shell("echo 'skipped: wine: not installed'; echo later")
        self.assertIn("later\n== skips: 1\nexpected: wine: not installed\n    No machine has it.\n", result.stdout)
        self.assertEqual(result.returncode, 0)

    def test_unexpected_skip_on_either_stream_fails(self):
        for redirection in ["", ">&2"]:
            result = self.run_shell(f"echo 'skipped: wine: absent'; printf 'skipped: no Docker' {redirection}")
            self.assertIn("UNEXPECTED: no Docker\n", result.stdout)
            self.assertEqual(result.returncode, 1)

    def test_strict_run_expects_no_skip(self):
        result = self.run_shell("echo 'skipped: wine: not installed'", options=["--strict"])
        self.assertIn("UNEXPECTED: wine: not installed\n", result.stdout)
        self.assertEqual(result.returncode, 1)

    def test_failed_command_keeps_its_exit_code(self):
        self.assertEqual(self.run_shell("echo 'skipped: wine: absent'; exit 77").returncode, 77)

    def test_expected_skip_without_a_reason_is_rejected(self):
        result = self.run_shell("true", '[[skip]]\npattern = "*"')
        self.assertIn("needs a pattern and a reason", result.stderr)
        self.assertEqual(result.returncode, 1)

    def test_daemon_with_the_pipe_does_not_block_the_end(self):
        result = self.run_shell("sleep 600 & echo $!")
        os.kill(int(result.stdout.split()[0]), signal.SIGKILL)
        self.assertEqual(result.returncode, 0)

    def test_no_rust_test_reports_a_skip_into_captured_output(self):
        found = subprocess.run(["git", "grep", "-nE", r'println!\(".*skipped[:,]', "*.rs"], cwd=CI.parent, capture_output=True, check=False)
        self.assertEqual(found.stdout.decode(), "", "write the line with `io::stderr()`, which cargo test does not hide")
