"""Tests .ci/steps.sh with commands that pass and fail."""

import re
import subprocess
import tempfile
import unittest
from pathlib import Path

STEPS = Path(__file__).resolve().parent.parent / "steps.sh"


class Steps(unittest.TestCase):
    def run_steps(self, script, limit=60, selected=""):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        command = ["bash", "-c", f"set -euo pipefail; CI_TIME_LIMIT={limit}; CI_STEPS='{selected}'; source {STEPS}; {script}; summary"]
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=60, check=False)

    def test_each_step_shows_its_output_and_its_time(self):
        result = self.run_steps("start first echo one; step second sh -c 'echo two >&2'; finish first")
        self.assertRegex(result.stdout, r"second\ntwo\n.*first\none\n.*in all\nsecond +\d+ s, .*\nfirst +\d+ s, .*\n$")
        self.assertEqual(result.returncode, 0)

    def test_failed_test_is_named_last_and_keeps_its_log(self):
        result = self.run_steps("start tests sh -c 'echo FAILED test_dns; seq 100; exit 1'; finish tests; step later echo ran")
        self.assertIn("later\nran\n", result.stdout)
        self.assertTrue(result.stdout.endswith("== FAILED: tests; see target/ci-logs/tests.log\nFAILED test_dns\n"), result.stdout)
        self.assertIn("100\n", (self.directory / "target/ci-logs/tests.log").read_text())
        self.assertEqual(result.returncode, 1)

    def test_failed_test_of_cargo_is_shown_with_its_reason(self):
        lines = ["test dns ... FAILED", "failures:", "thread dns panicked at a.rs:1:", "no answer", "test result: FAILED."]
        output = "\n".join(lines)
        result = self.run_steps(f"step tests sh -c 'echo \"{output}\"; exit 1'")
        self.assertTrue(result.stdout.endswith("thread dns panicked at a.rs:1:\nno answer\ntest dns ... FAILED\n"), result.stdout)

    def test_step_that_a_signal_ends_fails(self):
        result = self.run_steps("step interrupted sh -c 'echo last words; kill -INT $$'")
        self.assertTrue(result.stdout.endswith("interrupted.log\nlast words\n"), result.stdout)
        self.assertEqual(result.returncode, 1)

    def test_step_that_hangs_is_ended_and_named(self):
        result = self.run_steps("step stuck sh -c 'echo last words; exec sleep 600'", limit=2)
        self.assertRegex(result.stdout, r"time limit of 2s .*\n== FAILED: stuck; .*\nlast words\n")
        self.assertEqual(result.returncode, 1)

    def test_only_the_selected_steps_run(self):
        result = self.run_steps("start test false; step test-build echo built; finish test", selected="test-build")
        self.assertRegex(result.stdout, r"^== \d+s: test-build\nbuilt\n.*in all\ntest-build +\d+ s, .*\n$")
        self.assertEqual(result.returncode, 0)

    def test_misspelt_selection_fails(self):
        result = self.run_steps("step lints true", selected="lint")
        self.assertTrue(result.stdout.endswith("CI_STEPS names 'lint', but there is no such step\n"), result.stdout)
        self.assertEqual(result.returncode, 1)

    def test_jobs_of_the_workflow_cover_each_step_of_ci(self):
        steps = re.findall(r"(?m)^(?:start|step) (\S+)", STEPS.with_name("run").read_text())
        workflow = (STEPS.parent.parent / ".github/workflows/ci.yml").read_text()
        jobs = re.findall(r"steps: ([\w -]+) }", workflow)
        self.assertEqual(set(" ".join(jobs).split()), set(steps))

    def test_step_that_nothing_waits_for_still_counts(self):
        self.assertEqual(self.run_steps("start forgotten false").returncode, 1)
