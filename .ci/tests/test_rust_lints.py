"""Tests which of cargo's messages .ci/rust-lints reports."""

import json
import runpy
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LINTS = runpy.run_path(str(ROOT / ".ci/rust-lints"))


def reported(level, file):
    message = {"level": level, "rendered": "text", "spans": [{"file_name": file, "is_primary": True}]}
    events = [{"reason": "compiler-message", "message": message}, {"reason": "build-finished"}]
    return list(LINTS["findings"](map(json.dumps, events), "fuzz", {"fuzz/src/new.rs"}))


class RustLints(unittest.TestCase):
    def test_only_warnings_about_checked_files_are_reported(self):
        self.assertEqual(reported("warning", "src/new.rs"), ["text"])
        self.assertEqual(reported("warning", "src/old.rs"), [])
        self.assertEqual(reported("warning", "src/../../crates/proto/src/new.rs"), [])

    def test_error_in_an_exempt_file_is_reported(self):
        self.assertEqual(reported("error", "src/old.rs"), ["text"])

    def test_each_exempt_file_exists(self):
        names = [line for line in (ROOT / LINTS["EXEMPT"]).read_text().splitlines() if not line.startswith("#")]
        self.assertEqual([name for name in names if not (ROOT / name).exists()], [])
